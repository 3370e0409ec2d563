//! The mesh and its members. These panels read a series or two of each agent.

use super::{Kind, Panel, Row, Unit, by};

pub(super) const MESH: Row = Row {
    title: "Mesh and agents",
    panels: &[
        Panel {
            title: "Failed probes",
            about: "The fraction of direct probes that got no response.",
            kind: Kind::Lines,
            unit: Unit::Share,
            width: 8,
            empty: "No data",
            queries: &[by(
                r#"sum(rate(swimlet_mesh_probes_total{cluster="$cluster",result="missed"}[$__rate_interval])) / sum(rate(swimlet_mesh_probes_total{cluster="$cluster"}[$__rate_interval]))"#,
                "missed",
            )],
        },
        Panel {
            title: "Timer delay",
            about: "How late members' timers fire. From 20 ms on, a member is short of CPU and slows its work down. A late leader marks nodes later.",
            kind: Kind::Lines,
            unit: Unit::Seconds,
            width: 8,
            empty: "No data",
            queries: &[
                by(
                    r#"max(swimlet_mesh_delay_seconds{cluster="$cluster"} and on (instance) swimlet_aggregator_leader{cluster="$cluster"} == 1)"#,
                    "leader",
                ),
                by(
                    r#"max(swimlet_mesh_delay_seconds{cluster="$cluster"})"#,
                    "worst member",
                ),
            ],
        },
        Panel {
            title: "Most degraded members",
            about: "The ten worst local health scores, from 0 to 8. Above 4, swimlet ignores the member's failure reports. One degraded member points to its host, many to the network.",
            kind: Kind::Ranked,
            unit: Unit::Count,
            width: 8,
            empty: "Nothing to show",
            queries: &[by(
                r#"topk(10, max by (node) (swimlet_mesh_local_health{cluster="$cluster"})) > 0"#,
                "{{node}}",
            )],
        },
        Panel {
            title: "Failed handshakes",
            about: "They indicate rejected certificates, members of another cluster, or clock skew.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 12,
            empty: "No data",
            queries: &[by(
                r#"sum(rate(swimlet_transport_total{cluster="$cluster",what="handshakes_failed"}[$__rate_interval]))"#,
                "failed",
            )],
        },
        Panel {
            title: "Members by role and version",
            about: "Processes that Prometheus scrapes. Two versions for a long time indicate a stuck rollout.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 12,
            empty: "No data",
            queries: &[by(
                r#"count by (role, version) (swimlet_build_info{cluster="$cluster"})"#,
                "{{role}} {{version}}",
            )],
        },
    ],
};
