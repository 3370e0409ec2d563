//! The overview row, which an on-call operator reads first.

use super::{Bound, Colour, Kind, Panel, Row, Unit, by};

/// Green at 0, otherwise orange.
const NONE_IS_RIGHT: Kind = Kind::Stat(&[
    Bound(f64::NEG_INFINITY, Colour::Right),
    Bound(1.0, Colour::Doubtful),
]);
/// Green at 0, otherwise red.
const ANY_IS_WRONG: Kind = Kind::Stat(&[
    Bound(f64::NEG_INFINITY, Colour::Right),
    Bound(1.0, Colour::Wrong),
]);
const NEUTRAL: Kind = Kind::Stat(&[Bound(f64::NEG_INFINITY, Colour::Neutral)]);

pub(super) const GLANCE: Row = Row {
    title: "Overview",
    panels: &[
        Panel {
            title: "Leaders",
            about: "Aggregators that hold the leader election Lease. Expect 1. With 0, swimlet marks no nodes and only Kubernetes detects failures.",
            kind: Kind::Stat(&[
                Bound(f64::NEG_INFINITY, Colour::Wrong),
                Bound(1.0, Colour::Right),
                Bound(2.0, Colour::Wrong),
            ]),
            unit: Unit::Count,
            width: 3,
            empty: "not scraped",
            queries: &[by(
                r#"sum(swimlet_aggregator_leader{cluster=~"$cluster"})"#,
                "leaders",
            )],
        },
        Panel {
            title: "Alerts firing",
            about: "swimlet alerts that are firing. The runbooks are in docs/operate/alerts.md.",
            kind: ANY_IS_WRONG,
            unit: Unit::Count,
            width: 3,
            empty: "no rules",
            queries: &[by(
                r#"count(ALERTS{alertname=~"Swimlet.+",alertstate="firing",cluster=~"$cluster"}) or vector(0)"#,
                "alerts",
            )],
        },
        Panel {
            title: "Failed nodes",
            about: "Nodes with a verdict that leads to Ready=Unknown: Unreachable, KubeletDown, ApiCutOff or HeartbeatSilent.",
            kind: NONE_IS_RIGHT,
            unit: Unit::Count,
            width: 3,
            empty: "no leader",
            queries: &[by(
                r#"sum(swimlet_nodes{cluster=~"$cluster",verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "nodes",
            )],
        },
        Panel {
            title: "Suppressed",
            about: "Unresponsive nodes that swimlet does not mark (verdict Withheld) because of a circuit breaker, a pause or a Node deletion in progress.",
            kind: NONE_IS_RIGHT,
            unit: Unit::Count,
            width: 3,
            empty: "no leader",
            queries: &[by(
                r#"sum(swimlet_nodes{cluster=~"$cluster",verdict="Withheld"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "nodes",
            )],
        },
        Panel {
            title: "Tripped breakers",
            about: "Circuit breakers that have tripped on any aggregator. They trip when many nodes or agents are lost at once. Some nodes can still be marked.",
            kind: ANY_IS_WRONG,
            unit: Unit::Count,
            width: 3,
            empty: "not scraped",
            queries: &[by(
                r#"sum(max by (cluster, brake) (swimlet_brake_engaged{cluster=~"$cluster"}))"#,
                "tripped",
            )],
        },
        Panel {
            title: "Reverted, 24 h",
            about: "Times a kubelet reverted swimlet's Ready=Unknown and no peer reached the node within the next minute. These are false positives, unless the node rebooted and its agent started late.",
            kind: NONE_IS_RIGHT,
            unit: Unit::Count,
            width: 3,
            empty: "not scraped",
            queries: &[by(
                r#"ceil(sum(increase(swimlet_notices_total{cluster=~"$cluster",kind="taken_back"}[24h])))"#,
                "reverted",
            )],
        },
        Panel {
            title: "Marked, 24 h",
            about: "Times swimlet marked a node Ready=Unknown (written), or would have in observe mode (would_write).",
            kind: NEUTRAL,
            unit: Unit::Count,
            width: 3,
            empty: "not scraped",
            queries: &[by(
                r#"ceil(sum by (outcome) (increase(swimlet_condition_writes_total{cluster=~"$cluster",outcome=~"written|would_write"}[24h])))"#,
                "{{outcome}}",
            )],
        },
        Panel {
            title: "Next certificate expiry",
            about: "The earliest certificate expiry among all agents and aggregators.",
            kind: NEUTRAL,
            unit: Unit::FromNow,
            width: 3,
            empty: "not scraped",
            queries: &[by(
                r#"1000 * min(swimlet_certificate_expiry_timestamp_seconds{cluster=~"$cluster"})"#,
                "expiry",
            )],
        },
        Panel {
            title: "Nodes that need attention",
            about: "Nodes by the leader's verdict, except Alive. Only Unreachable, KubeletDown, ApiCutOff and HeartbeatSilent lead to Ready=Unknown. Suspect nodes are being verified. Unmonitored nodes have no agent.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 12,
            empty: "no leader",
            queries: &[by(
                r#"sum by (verdict) (swimlet_nodes{cluster=~"$cluster",verdict!="Alive"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "{{verdict}}",
            )],
        },
        Panel {
            title: "Circuit breakers",
            about: "1 while tripped. minority: half of the nodes or fewer are seen alive. share: a pool has reached its maxMarked. graded: more than 10% failed within a minute. covered-by-none: most agents shut down, which is only a warning.",
            kind: Kind::Lines,
            unit: Unit::YesNo,
            width: 6,
            empty: "not scraped",
            queries: &[by(
                r#"max by (brake) (swimlet_brake_engaged{cluster=~"$cluster"})"#,
                "{{brake}}",
            )],
        },
        Panel {
            title: "Leader",
            about: "The aggregator that holds the leader election Lease. It changes during a rollout, and when the leader fails or sees too few nodes.",
            kind: Kind::Lines,
            unit: Unit::YesNo,
            width: 6,
            empty: "not scraped",
            queries: &[by(
                r#"swimlet_aggregator_leader{cluster=~"$cluster"}"#,
                "{{instance}}",
            )],
        },
    ],
};
