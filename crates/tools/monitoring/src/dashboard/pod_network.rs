//! The row about the pod network. It has no data while pod-network monitoring is off.

use super::{Kind, NOTHING, Panel, Row, Unit, by};

const EMPTY: &str = "pod-network monitoring is off";

pub(super) const POD_NETWORK: Row = Row {
    title: "Pod network",
    panels: &[
        Panel {
            title: "Pod-network findings",
            about: "Confirmed faults of the pod network. `kubectl swimlet network` names the nodes.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 6,
            empty: NOTHING,
            queries: &[by(
                r#"sum by (kind) (swimlet_pod_network_findings{cluster="$cluster"}) > 0"#,
                "{{kind}}",
            )],
        },
        Panel {
            title: "Probe pods",
            about: "Probe pods. A relayed pod cannot reach the leader directly, and reports through its node's agent.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 6,
            empty: EMPTY,
            queries: &[
                by(
                    r#"sum by (state) (swimlet_pod_network_pods{cluster="$cluster"})"#,
                    "{{state}}",
                ),
                by(
                    r#"sum(swimlet_pod_network_relayed_pods{cluster="$cluster"})"#,
                    "relayed",
                ),
            ],
        },
        Panel {
            title: "Loss between pods",
            about: "The share of probes that were lost in the last 5 to 10 minutes.",
            kind: Kind::Lines,
            unit: Unit::Share,
            width: 6,
            empty: EMPTY,
            // The comparison drops NaN.
            queries: &[by(
                r#"max by (paths) (swimlet_pod_network_loss_ratio{cluster="$cluster"} >= 0)"#,
                "{{paths}}",
            )],
        },
        Panel {
            title: "Round-trip time between pods",
            about: "The mean over the last 5 to 10 minutes. The worst node is the one with the highest loss, or else the slowest.",
            kind: Kind::Lines,
            unit: Unit::Seconds,
            width: 6,
            empty: EMPTY,
            queries: &[by(
                r#"max by (paths) (swimlet_pod_network_round_trip_seconds{cluster="$cluster"} >= 0)"#,
                "{{paths}}",
            )],
        },
    ],
};
