//! The rows about failure detection, heartbeats and the API server.

use super::{Kind, NOTHING, Panel, Row, Unit, by};

pub(super) const DETECTION: Row = Row {
    title: "Detection",
    panels: &[
        Panel {
            title: "Outcomes of marks",
            about: "written: marked. would_write: observe mode. pods_only, would_mark_pods: the same for the first step, which marks replicas. aged: queued too long. superseded: newer data cancelled it. conflict: the Node changed. gone: the Node was deleted. failed: error or timeout.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: NOTHING,
            queries: &[by(
                r#"sum by (outcome) (swimlet_condition_writes_total{cluster="$cluster"} - swimlet_condition_writes_total{cluster="$cluster"} offset $__interval >= 0) > 0"#,
                "{{outcome}}",
            )],
        },
        Panel {
            title: "Notices",
            about: "Notable events. taken_back is a kubelet that reverted a mark while no peer reached it. The leader's log and the Kubernetes Events have the details.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: NOTHING,
            queries: &[by(
                r#"sum by (kind) (swimlet_notices_total{cluster="$cluster"} - swimlet_notices_total{cluster="$cluster"} offset $__interval >= 0) > 0"#,
                "{{kind}}",
            )],
        },
        Panel {
            title: "Tripped circuit breakers",
            about: "minority: half of the nodes or fewer are seen alive. share: a pool has reached its maxMarked. graded: more than 10% failed within a minute. covered-by-none: most agents shut down, which is only a warning.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: NOTHING,
            queries: &[by(
                r#"max by (brake) (max_over_time(swimlet_brake_engaged{cluster="$cluster"}[$__interval])) > 0"#,
                "{{brake}}",
            )],
        },
        Panel {
            title: "Leader",
            about: "The node of the leading aggregator. It changes during a rollout, and when the leader fails or sees too few nodes.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: NOTHING,
            queries: &[by(
                r#"max by (node) (swimlet_aggregator_leader{cluster="$cluster"}) > 0"#,
                "{{node}}",
            )],
        },
        Panel {
            title: "Mean detection time by verdict",
            about: "From the first evidence of a failure to the first decision, and from the decision to mark the Node until the Node has Ready=Unknown (write), in this range.",
            kind: Kind::Ranked,
            unit: Unit::Seconds,
            width: 8,
            empty: NOTHING,
            queries: &[
                by(
                    r#"sum by (verdict) (increase(swimlet_detection_seconds_sum{cluster="$cluster"}[$__range])) / (sum by (verdict) (increase(swimlet_detection_seconds_count{cluster="$cluster"}[$__range])) > 0)"#,
                    "{{verdict}}",
                ),
                by(
                    r#"sum(increase(swimlet_write_seconds_sum{cluster="$cluster"}[$__range])) / (sum(increase(swimlet_write_seconds_count{cluster="$cluster"}[$__range])) > 0)"#,
                    "write",
                ),
            ],
        },
        Panel {
            title: "Brief outages by profile",
            about: "Outages in this range that ended within 40 s but exceeded a profile's minimum silence. For replicas, the profile default acts like fast. With a short node mark delay, each could also mark a Node, so choose a profile that shows 0.",
            kind: Kind::Ranked,
            unit: Unit::Count,
            width: 8,
            empty: "No data",
            queries: &[by(
                r#"sum by (profile) (round(increase(swimlet_healed_silences_total{cluster="$cluster"}[$__range])))"#,
                "{{profile}}",
            )],
        },
    ],
};

pub(super) const API: Row = Row {
    title: "Heartbeats and the API server",
    panels: &[
        Panel {
            title: "Proof of life",
            about: "Nodes by the state of their agent's proof check, which runs only while node Leases are slow or off. A node whose check stops passing is asked for a heartbeat every 10 s. One whose check has never passed must keep its Lease.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: "No proof checks",
            queries: &[by(
                r#"max by (state) (swimlet_proof_nodes{cluster="$cluster"} and on (instance) swimlet_aggregator_leader{cluster="$cluster"} == 1) > 0"#,
                "{{state}}",
            )],
        },
        Panel {
            title: "Kubelets that can be asked for a heartbeat",
            about: "Unmarked nodes with an agent. unsupported: the kubelet is older than 1.34. no_pod: no agent pod can carry a request, or requests are off. With Leases off, all must be askable.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: NOTHING,
            queries: &[by(
                r#"max by (state) (swimlet_heartbeat_request_nodes{cluster="$cluster"} and on (instance) swimlet_aggregator_leader{cluster="$cluster"} == 1) > 0"#,
                "{{state}}",
            )],
        },
        Panel {
            title: "Heartbeat requests",
            about: "Requests to the kubelets of suspect nodes, control requests to reachable nodes, and those of both that failed. Expect none in steady state.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "No data",
            queries: &[
                by(
                    r#"sum by (kind) (swimlet_heartbeat_requests_total{cluster="$cluster"} - swimlet_heartbeat_requests_total{cluster="$cluster"} offset $__interval >= 0)"#,
                    "{{kind}}",
                ),
                by(
                    r#"sum(swimlet_heartbeat_requests_failed_total{cluster="$cluster"} - swimlet_heartbeat_requests_failed_total{cluster="$cluster"} offset $__interval >= 0)"#,
                    "failed",
                ),
            ],
        },
        Panel {
            title: "Node Lease renewals",
            about: "Estimated node Lease renewals, and renewals saved by longer Leases. Their sum is the rate with Kubernetes' defaults.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 12,
            empty: "No data",
            queries: &[
                by(
                    r#"max(swimlet_lease_renewals_per_second{cluster="$cluster"} and on (instance) swimlet_aggregator_leader{cluster="$cluster"} == 1)"#,
                    "renewals",
                ),
                by(
                    r#"max(swimlet_lease_renewals_avoided_per_second{cluster="$cluster"} and on (instance) swimlet_aggregator_leader{cluster="$cluster"} == 1)"#,
                    "saved",
                ),
            ],
        },
        Panel {
            title: "The aggregators' API requests by status code",
            about: "In steady state these are mostly leader election requests. 409: the Node or Lease had changed. 429: throttled. 5xx: server error. none: no response.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 12,
            empty: NOTHING,
            queries: &[by(
                r#"sum by (code) (rate(swimlet_api_requests_total{cluster="$cluster"}[$__rate_interval])) > 0"#,
                "{{code}}",
            )],
        },
    ],
};
