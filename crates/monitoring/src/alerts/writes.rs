//! Alerts on writes and API server errors.

use super::{EAST, FOLLOWER, LEADER};
use crate::alert::{Alert, Case, Firing, Severity};

pub(super) const UNKNOWN_TAKEN_BACK: Alert = Alert {
    name: "SwimletUnknownTakenBack",
    severity: Severity::Critical,
    // A kubelet that is back before its agent takes an Unknown back, too, rightly: its peers
    // reach it within a minute (verdict::constants::TAKEN_BACK_EXCUSED_WITHIN).
    holds: "2m",
    expr: &[
        r#"sum by (cluster) (increase(swimlet_notices_total{kind="taken_back"}[15m])) > 0"#,
        "and on (cluster)",
        "sum by (cluster) (",
        r#"  swimlet_nodes{verdict="MeshCutOff"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
    ],
    summary: "False positive: swimlet marked a node Ready=Unknown while its kubelet was running",
    description: "The kubelet reverted the condition, and peers still cannot reach the node. Pause \
        swimlet with kubectl annotate lease swimlet-aggregator swimlet.dev/pause=true in its \
        namespace. Then run kubectl swimlet mark-pods, and check the network between the nodes.",
    cases: &[
        Case {
            about: "a kubelet reverts the condition, and no peer reaches it",
            series: &[
                (
                    r#"swimlet_notices_total{cluster="east",instance="a",kind="taken_back"}"#,
                    "0x10 1x30",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="MeshCutOff"}"#,
                    "0x10 1x30",
                ),
                LEADER,
            ],
            at: "10m",
            fires: Some(Firing {
                labels: EAST,
                summary: "False positive: swimlet marked a node Ready=Unknown while its kubelet was running",
            }),
        },
        Case {
            about: "a dead node's kubelet is back before its agent",
            series: &[
                (
                    r#"swimlet_notices_total{cluster="east",instance="a",kind="taken_back"}"#,
                    "0x10 1x30",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="MeshCutOff"}"#,
                    "0x10 1x2 0x30",
                ),
                LEADER,
            ],
            at: "10m",
            fires: None,
        },
    ],
};

/// One node is judged dead.
const DEAD: (&str, &str) = (
    r#"swimlet_nodes{cluster="east",instance="a",verdict="Unreachable"}"#,
    "0x4 1x20",
);

pub(super) const WRITER_STALLED: Alert = Alert {
    name: "SwimletWriterStalled",
    severity: Severity::Critical,
    holds: "1m",
    // An outcome that settles a decision, a refusal by the API server excepted. A decision that
    // the judge takes back while it waits has no outcome, and its node is no longer judged dead.
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_nodes{verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
        "and on (cluster)",
        "sum by (cluster) (",
        r#"  increase(swimlet_decisions_total{verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"}[5m])"#,
        ") > 0",
        "unless on (cluster)",
        "sum by (cluster) (",
        r#"  increase(swimlet_condition_writes_total{outcome=~"written|would_write|superseded|gone"}[5m])"#,
        ") > 0",
    ],
    summary: "swimlet detected failed nodes but is not marking them",
    description: "The leader decided to mark nodes Ready=Unknown, and no write has succeeded in the last 5 minutes. Check its permissions, admission webhooks and the API server.",
    cases: &[
        Case {
            about: "decided, refused and tried again",
            series: &[
                DEAD,
                LEADER,
                (
                    r#"swimlet_decisions_total{cluster="east",instance="a",verdict="Unreachable"}"#,
                    "0x4 1x20",
                ),
                (
                    r#"swimlet_condition_writes_total{cluster="east",instance="a",outcome="written"}"#,
                    "7x24",
                ),
                (
                    r#"swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}"#,
                    "0x4 1+1x20",
                ),
            ],
            at: "5m",
            fires: Some(Firing {
                labels: EAST,
                summary: "swimlet detected failed nodes but is not marking them",
            }),
        },
        Case {
            about: "decided and marked; another cluster is healthy",
            series: &[
                DEAD,
                LEADER,
                (
                    r#"swimlet_decisions_total{cluster="east",instance="a",verdict="Unreachable"}"#,
                    "0x4 1x20",
                ),
                (
                    r#"swimlet_condition_writes_total{cluster="east",instance="a",outcome="written"}"#,
                    "7x4 8x20",
                ),
                (
                    r#"swimlet_decisions_total{cluster="west",instance="c",verdict="Alive"}"#,
                    "0x4 1x20",
                ),
            ],
            at: "5m",
            fires: None,
        },
        Case {
            about: "decided, and withdrawn while queued",
            series: &[
                LEADER,
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Unreachable"}"#,
                    "0x4 1 0x20",
                ),
                (
                    r#"swimlet_decisions_total{cluster="east",instance="a",verdict="Unreachable"}"#,
                    "0x4 1x20",
                ),
                (
                    r#"swimlet_condition_writes_total{cluster="east",instance="a",outcome="written"}"#,
                    "7x24",
                ),
            ],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const WRITES_FAILING: Alert = Alert {
    name: "SwimletWritesFailing",
    severity: Severity::Warning,
    holds: "",
    expr: &[
        r#"sum by (cluster) (increase(swimlet_condition_writes_total{outcome="failed"}[10m])) > 3"#,
    ],
    summary: "{{ printf \"%.0f\" $value }} attempts to mark a node Ready=Unknown failed in 10 minutes",
    description: "The API server rejected the requests or did not respond. swimlet re-evaluates each node and retries, so nodes may be marked late.",
    cases: &[
        Case {
            about: "one a minute fails",
            series: &[(
                r#"swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}"#,
                "0+1x40",
            )],
            at: "10m",
            fires: Some(Firing {
                labels: EAST,
                summary: "20 attempts to mark a node Ready=Unknown failed in 10 minutes",
            }),
        },
        Case {
            about: "one fails, many conflict with the kubelet's own write",
            series: &[
                (
                    r#"swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}"#,
                    "0x5 1x35",
                ),
                (
                    r#"swimlet_condition_writes_total{cluster="east",instance="a",outcome="conflict"}"#,
                    "0+1x40",
                ),
            ],
            at: "10m",
            fires: None,
        },
    ],
};

pub(super) const WRITES_WITHHELD: Alert = Alert {
    name: "SwimletWritesWithheld",
    severity: Severity::Warning,
    holds: "5m",
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_nodes{verdict="Withheld"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
    ],
    summary: "swimlet is suppressing Ready=Unknown for {{ $value }} unresponsive node(s)",
    description: "A circuit breaker has tripped, or writes are paused. Pods on these nodes may still be in Services.",
    cases: &[
        Case {
            about: "the leader suppresses two",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Withheld"}"#,
                    "0x4 2x20",
                ),
                LEADER,
            ],
            at: "9m",
            fires: Some(Firing {
                labels: EAST,
                summary: "swimlet is suppressing Ready=Unknown for 2 unresponsive node(s)",
            }),
        },
        Case {
            about: "a follower's stale state",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="b",verdict="Withheld"}"#,
                    "0x4 2x20",
                ),
                LEADER,
                FOLLOWER,
            ],
            at: "9m",
            fires: None,
        },
    ],
};

const SHARED_CAUSE_SUMMARY: &str = "More than 10% of the nodes lack proof of life at once";

pub(super) const MANY_CUT_OFF_FROM_API: Alert = Alert {
    name: "SwimletManyCutOffFromApi",
    severity: Severity::Warning,
    holds: "",
    // The counter also shows a shared cause that ended between two scrapes.
    expr: &[
        "max by (cluster) (",
        "  swimlet_shared_cause_nodes",
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
        r#"or sum by (cluster) (increase(swimlet_notices_total{kind="api_cut_off_many"}[15m])) > 0"#,
    ],
    summary: SHARED_CAUSE_SUMMARY,
    description: "swimlet assumes a shared cause, such as the API server, its load balancer or failing heartbeat requests, and does not mark the nodes for it. Nodes that answer neither their peers nor a heartbeat request are still marked.",
    cases: &[
        Case {
            about: "a shared cause has lasted for half an hour",
            series: &[
                (
                    r#"swimlet_shared_cause_nodes{cluster="east",instance="a"}"#,
                    "12x80",
                ),
                LEADER,
            ],
            at: "30m",
            fires: Some(Firing {
                labels: EAST,
                summary: SHARED_CAUSE_SUMMARY,
            }),
        },
        Case {
            about: "only a follower counts one",
            series: &[
                (
                    r#"swimlet_shared_cause_nodes{cluster="east",instance="b"}"#,
                    "12x80",
                ),
                LEADER,
                FOLLOWER,
            ],
            at: "30m",
            fires: None,
        },
        Case {
            about: "the load balancer of the API server fails",
            series: &[(
                r#"swimlet_notices_total{cluster="east",instance="a",kind="api_cut_off_many"}"#,
                "0x4 1x20",
            )],
            at: "5m",
            fires: Some(Firing {
                labels: EAST,
                summary: SHARED_CAUSE_SUMMARY,
            }),
        },
        Case {
            about: "it happened before the first scrape",
            series: &[(
                r#"swimlet_notices_total{cluster="east",instance="a",kind="api_cut_off_many"}"#,
                "3x24",
            )],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const API_ERRORS: Alert = Alert {
    name: "SwimletApiErrors",
    severity: Severity::Warning,
    holds: "10m",
    expr: &[
        r#"sum by (cluster) (rate(swimlet_api_requests_total{code=~"429|500|502|503|504|none|other"}[5m]))"#,
        "/ sum by (cluster) (rate(swimlet_api_requests_total[5m]))",
        "> 0.1",
    ],
    summary: "{{ $value | humanizePercentage }} of swimlet's API server requests are failing",
    description: "Requests are throttled, time out or return server errors. swimlet needs a working API server to check heartbeats and mark nodes, so it marks nodes late or not at all.",
    cases: &[
        Case {
            about: "half of them are throttled",
            series: &[
                (
                    r#"swimlet_api_requests_total{cluster="east",instance="a",code="429"}"#,
                    "0+10x40",
                ),
                (
                    r#"swimlet_api_requests_total{cluster="east",instance="a",code="none"}"#,
                    "0x40",
                ),
                (
                    r#"swimlet_api_requests_total{cluster="east",instance="a",code="200"}"#,
                    "0+10x40",
                ),
            ],
            at: "16m",
            fires: Some(Firing {
                labels: EAST,
                summary: "50% of swimlet's API server requests are failing",
            }),
        },
        Case {
            about: "the API server restarts",
            series: &[
                (
                    r#"swimlet_api_requests_total{cluster="east",instance="a",code="503"}"#,
                    "0x10 10x40",
                ),
                (
                    r#"swimlet_api_requests_total{cluster="east",instance="a",code="200"}"#,
                    "0+20x50",
                ),
            ],
            at: "16m",
            fires: None,
        },
    ],
};
