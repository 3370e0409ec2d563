//! The fencer's row. As in the alerts, the gauges come from the leading fencer.

use super::{Bound, Colour, Kind, NOTHING, Panel, Row, Unit, by};

pub(super) const FENCING: Row = Row {
    title: "Fencing",
    panels: &[
        Panel {
            title: "Fencer leaders",
            about: "Fencers that hold their leader election Lease. Expect 1 if fencing is enabled. With 0, no node is fenced.",
            kind: Kind::Stat(&[
                Bound(f64::NEG_INFINITY, Colour::Neutral),
                Bound(0.0, Colour::Wrong),
                Bound(1.0, Colour::Right),
            ]),
            unit: Unit::Count,
            width: 8,
            empty: "no fencer",
            queries: &[by(
                r#"sum(swimlet_fencer_leader{cluster="$cluster"})"#,
                "leaders",
            )],
        },
        Panel {
            title: "Stalled fences",
            about: "Fences that are unlikely to continue without an operator. kubectl get nodefences -o wide shows why.",
            kind: Kind::Stat(&[
                Bound(f64::NEG_INFINITY, Colour::Neutral),
                Bound(0.0, Colour::Right),
                Bound(1.0, Colour::Wrong),
            ]),
            unit: Unit::Count,
            width: 8,
            empty: "no fencer",
            queries: &[by(
                r#"sum(swimlet_fences_stalled{cluster="$cluster"} and on (instance) swimlet_fencer_leader{cluster="$cluster"} == 1)"#,
                "fences",
            )],
        },
        Panel {
            title: "Fence devices",
            about: "BMCs and other devices, by the result of their latest check. The fencer checks the devices of Ready nodes every five minutes.",
            kind: Kind::Stat(&[Bound(f64::NEG_INFINITY, Colour::Neutral)]),
            unit: Unit::Count,
            width: 8,
            empty: "no fencer",
            queries: &[by(
                r#"sum by (state) (swimlet_fence_devices{cluster="$cluster"} and on (instance) swimlet_fencer_leader{cluster="$cluster"} == 1)"#,
                "{{state}}",
            )],
        },
        Panel {
            title: "Open fences",
            about: "Fences that have not ended, by phase. In Released and Returning, the node's pods have been released and the node is tainted.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 12,
            empty: NOTHING,
            queries: &[by(
                r#"sum by (phase) (swimlet_fences{cluster="$cluster",phase!~"Completed|Aborted"} and on (instance) swimlet_fencer_leader{cluster="$cluster"} == 1) > 0"#,
                "{{phase}}",
            )],
        },
        Panel {
            title: "Fence actions",
            about: "Power commands, taint changes, pod releases and Node deletions. The fencer retries an action after a conflict or a failure.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 12,
            empty: NOTHING,
            queries: &[by(
                r#"sum by (action, outcome) (swimlet_fencer_actions_total{cluster="$cluster"} - swimlet_fencer_actions_total{cluster="$cluster"} offset $__interval >= 0) > 0"#,
                "{{action}} {{outcome}}",
            )],
        },
    ],
};
