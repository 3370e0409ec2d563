//! Alerts on node heartbeats.

use super::{EAST, FOLLOWER, LEADER};
use crate::alert::{Alert, Case, Firing, Severity};

pub(super) const UNSAFE_LEASES: Alert = Alert {
    name: "SwimletUnsafeLeases",
    severity: Severity::Critical,
    holds: "1m",
    expr: &[
        "max by (cluster) (",
        "  swimlet_unsafe_leases",
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") == 1",
    ],
    summary: "Kubelets renew their Leases too slowly for the controller manager's grace period",
    description: "Kubernetes marks healthy nodes Ready=Unknown between heartbeats, so nodes flap and their pods drop out of Services. Raise node-monitor-grace-period on every controller manager, or restore the default Lease duration.",
    cases: &[
        Case {
            about: "the leader has seen two flaps",
            series: &[
                (
                    r#"swimlet_unsafe_leases{cluster="east",instance="a"}"#,
                    "0x4 1x20",
                ),
                LEADER,
                FOLLOWER,
            ],
            at: "5m",
            fires: Some(Firing {
                labels: EAST,
                summary: "Kubelets renew their Leases too slowly for the controller manager's grace period",
            }),
        },
        Case {
            about: "only a follower saw flaps",
            series: &[
                (
                    r#"swimlet_unsafe_leases{cluster="east",instance="a"}"#,
                    "0x24",
                ),
                (
                    r#"swimlet_unsafe_leases{cluster="east",instance="b"}"#,
                    "1x24",
                ),
                LEADER,
                FOLLOWER,
            ],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const NODES_UNREPORTED: Alert = Alert {
    name: "SwimletNodesUnreported",
    severity: Severity::Warning,
    holds: "5m",
    expr: &[
        "max by (cluster) (",
        "  swimlet_nodes_unreported",
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
    ],
    summary: "The Ready condition of {{ $value }} node(s) has not been updated for over 20 minutes",
    description: "By default a healthy kubelet updates it at least every 7.5 minutes, and a failed node is marked Ready=Unknown. Neither happened. The nodes may be down while their pods are still in Services.",
    cases: &[
        Case {
            about: "two nodes died while writes were paused in the external regime",
            series: &[
                (
                    r#"swimlet_nodes_unreported{cluster="east",instance="a"}"#,
                    "0x4 2x30",
                ),
                LEADER,
                FOLLOWER,
            ],
            at: "10m",
            fires: Some(Firing {
                labels: EAST,
                summary: "The Ready condition of 2 node(s) has not been updated for over 20 minutes",
            }),
        },
        Case {
            about: "only a follower counts some",
            series: &[
                (
                    r#"swimlet_nodes_unreported{cluster="east",instance="a"}"#,
                    "0x34",
                ),
                (
                    r#"swimlet_nodes_unreported{cluster="east",instance="b"}"#,
                    "5x34",
                ),
                LEADER,
                FOLLOWER,
            ],
            at: "10m",
            fires: None,
        },
    ],
};
