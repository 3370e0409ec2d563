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

const REQUESTS_SUMMARY: &str =
    "Node Leases are slow or off, and swimlet cannot ask every kubelet for a heartbeat";
const RELAXED: (&str, &str) = (
    r#"swimlet_regime{cluster="east",instance="a",regime="relaxed"}"#,
    "1x40",
);
const STANDARD: (&str, &str) = (
    r#"swimlet_regime{cluster="east",instance="a",regime="standard"}"#,
    "1x40",
);
const UNSUPPORTED: &str =
    r#"swimlet_heartbeat_request_nodes{cluster="east",instance="a",state="unsupported"}"#;
const NO_POD: &str =
    r#"swimlet_heartbeat_request_nodes{cluster="east",instance="a",state="no_pod"}"#;
const FAILED: &str = r#"swimlet_heartbeat_requests_failed_total{cluster="east",instance="a"}"#;

pub(super) const REQUESTS_UNAVAILABLE: Alert = Alert {
    name: "SwimletHeartbeatRequestsUnavailable",
    severity: Severity::Warning,
    holds: "10m",
    expr: &[
        "max by (cluster) (",
        "  (",
        r#"    swimlet_heartbeat_request_nodes{state=~"unsupported|no_pod"} > 0"#,
        "    or increase(swimlet_heartbeat_requests_failed_total[30m]) > 3",
        "  )",
        r#"  and on (cluster, instance) swimlet_regime{regime=~"relaxed|external"} == 1"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ")",
    ],
    summary: REQUESTS_SUMMARY,
    description: "Heartbeat requests fail, are off, or are not possible on some nodes. Some failures of these nodes take minutes to detect, and a healthy node that loses its peers can be marked. Fix the requests, or restore the default Leases.",
    cases: &[
        Case {
            about: "two kubelets are too old",
            series: &[(UNSUPPORTED, "2x40"), RELAXED, LEADER, FOLLOWER],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: REQUESTS_SUMMARY,
            }),
        },
        Case {
            about: "a webhook denied ten requests",
            series: &[(FAILED, "0x4 10x35"), RELAXED, LEADER, FOLLOWER],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: REQUESTS_SUMMARY,
            }),
        },
        Case {
            about: "one request failed",
            series: &[(FAILED, "0x4 1x35"), RELAXED, LEADER, FOLLOWER],
            at: "15m",
            fires: None,
        },
        Case {
            about: "the kubelets are too old, but have default Leases",
            series: &[(UNSUPPORTED, "2x40"), STANDARD, LEADER, FOLLOWER],
            at: "15m",
            fires: None,
        },
        Case {
            about: "an agent pod is being replaced",
            series: &[(NO_POD, "0x26 1x13"), RELAXED, LEADER, FOLLOWER],
            at: "15m",
            fires: None,
        },
    ],
};
