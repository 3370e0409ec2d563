//! Alerts on circuit breakers.

use super::{EAST, LEADER};
use crate::alert::{Alert, Case, Firing, Severity};

pub(super) const BRAKE_ON: Alert = Alert {
    name: "SwimletBrakeOn",
    severity: Severity::Critical,
    holds: "1m",
    expr: &[r#"max by (cluster, brake) (swimlet_brake_engaged{brake=~"minority|share"}) == 1"#],
    summary: "Circuit breaker {{ $labels.brake }} has tripped: swimlet marks only nodes whose heartbeats have also stopped",
    description: "An aggregator sees half of the nodes or fewer (minority), which is a large outage or a network partition, or a pool has reached the maxMarked of its NodeLivenessPolicy (share). While this applies to the leader, it marks an unreachable node only after its kubelet has left a heartbeat request unanswered for at least 15 s, or has sent no heartbeat for two heartbeat periods.",
    cases: &[
        Case {
            about: "one aggregator sees a minority",
            series: &[
                (
                    r#"swimlet_brake_engaged{cluster="east",instance="a",brake="minority"}"#,
                    "0x4 1x20",
                ),
                (
                    r#"swimlet_brake_engaged{cluster="east",instance="b",brake="minority"}"#,
                    "0x24",
                ),
            ],
            at: "5m",
            fires: Some(Firing {
                labels: &[("cluster", "east"), ("brake", "minority")],
                summary: "Circuit breaker minority has tripped: swimlet marks only nodes whose heartbeats have also stopped",
            }),
        },
        Case {
            about: "tripped for one scrape, and other circuit breakers",
            series: &[
                (
                    r#"swimlet_brake_engaged{cluster="east",instance="a",brake="minority"}"#,
                    "0x4 1 0x20",
                ),
                (
                    r#"swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}"#,
                    "1x20",
                ),
            ],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const MANY_FELL: Alert = Alert {
    name: "SwimletManyNodesFell",
    severity: Severity::Critical,
    holds: "",
    // It is on while many fell within the last minute: a scrape may miss it later.
    expr: &[r#"max by (cluster) (max_over_time(swimlet_brake_engaged{brake="graded"}[5m])) == 1"#],
    summary: "More than 10% of the nodes became unreachable within a minute",
    description: "A rack, a zone or the node network has failed. swimlet marks these nodes only after every other reachable zone confirms the failure. It also marks nodes whose kubelets do not answer a heartbeat request. If a kubelet cannot be asked, it waits for its heartbeats to stop.",
    cases: &[
        Case {
            about: "a rack failed a few minutes ago",
            series: &[(
                r#"swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}"#,
                "0x4 1x2 0x20",
            )],
            at: "6m",
            fires: Some(Firing {
                labels: EAST,
                summary: "More than 10% of the nodes became unreachable within a minute",
            }),
        },
        Case {
            about: "a rack failed more than 5 minutes ago",
            series: &[(
                r#"swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}"#,
                "0x4 1x2 0x40",
            )],
            at: "12m",
            fires: None,
        },
    ],
};

pub(super) const COVERED_BY_NONE: Alert = Alert {
    name: "SwimletCoveredByNone",
    severity: Severity::Critical,
    holds: "",
    expr: &[r#"max by (cluster) (swimlet_brake_engaged{brake="covered-by-none"}) == 1"#],
    summary: "More than half of the agents shut down within 5 minutes",
    description: "The DaemonSet was deleted or a rollout is failing. Failures of these nodes take longer to detect, because fewer peers probe them and kubelets without an agent pod cannot be asked for a heartbeat. Marking is not restricted, and Kubernetes' own detection is unaffected.",
    cases: &[
        Case {
            about: "the agents were deleted",
            series: &[(
                r#"swimlet_brake_engaged{cluster="east",instance="a",brake="covered-by-none"}"#,
                "0x4 1x20",
            )],
            at: "4m",
            fires: Some(Firing {
                labels: EAST,
                summary: "More than half of the agents shut down within 5 minutes",
            }),
        },
        Case {
            about: "a rolling update of the agents",
            series: &[
                (
                    r#"swimlet_brake_engaged{cluster="east",instance="a",brake="covered-by-none"}"#,
                    "0x20",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Left"}"#,
                    "0x4 3x16",
                ),
                LEADER,
            ],
            at: "4m",
            fires: None,
        },
    ],
};
