//! The rows about failure detection, swimlet's API writes, and their load on the API server.

use super::{Kind, Panel, Row, Unit, by};

pub(super) const DETECTION: Row = Row {
    title: "Detection",
    panels: &[
        Panel {
            title: "Verdict changes",
            about: "Decisions by verdict. Expect none in steady state.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (verdict) (rate(swimlet_decisions_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                "{{verdict}}",
            )],
        },
        Panel {
            title: "Detection latency",
            about: "Time from the first evidence of a failure to the decision, over the selected range. Unreachable takes at least the profile's minimum silence (4 s by default), other verdicts at least 50 s.",
            kind: Kind::Ranked,
            unit: Unit::Seconds,
            width: 8,
            empty: "no decisions in this range",
            queries: &[
                by(
                    r#"histogram_quantile(0.5, sum by (le, verdict) (increase(swimlet_detection_seconds_bucket{cluster=~"$cluster"}[$__range]))) >= 0"#,
                    "p50 {{verdict}}",
                ),
                by(
                    r#"histogram_quantile(0.99, sum by (le, verdict) (increase(swimlet_detection_seconds_bucket{cluster=~"$cluster"}[$__range]))) >= 0"#,
                    "p99 {{verdict}}",
                ),
            ],
        },
        Panel {
            title: "Outcomes of Ready=Unknown writes",
            about: "written: marked. would_write: observe mode. pods_only, would_mark_pods: the same for pods while the Node mark is delayed. aged: queued too long. superseded: newer data cancelled it. conflict: the Node changed. gone: the Node was deleted. failed: error or timeout.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (outcome) (rate(swimlet_condition_writes_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                "{{outcome}}",
            )],
        },
        Panel {
            title: "Notices",
            about: "Notable events, such as a missing agent or a tripped circuit breaker. The leader's log and the Kubernetes Events have the details.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (kind) (rate(swimlet_notices_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                "{{kind}}",
            )],
        },
        Panel {
            title: "Pods marked NotReady",
            about: "Pods on marked nodes that swimlet set to NotReady, which removes them from their Services. Endpoints are those that it removed itself, because no controller manager did.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[
                by(
                    r#"sum(rate(swimlet_pods_marked_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                    "pods",
                ),
                by(
                    r#"sum(rate(swimlet_endpoints_marked_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                    "endpoints",
                ),
            ],
        },
        Panel {
            title: "Write latency",
            about: "Time from the decision until the Node has Ready=Unknown, over the selected range. It rises when many nodes fail at once or the API server is slow.",
            kind: Kind::Ranked,
            unit: Unit::Seconds,
            width: 8,
            empty: "no writes in this range",
            queries: &[by(
                r#"histogram_quantile(0.99, sum by (le) (increase(swimlet_write_seconds_bucket{cluster=~"$cluster"}[$__range]))) >= 0"#,
                "p99",
            )],
        },
        Panel {
            title: "Transient outages by profile",
            about: "Outages in the selected range that ended within 40 s but exceeded a profile's minimum silence. Each could be a false positive with that profile, so choose a profile that shows 0.",
            kind: Kind::Ranked,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"max by (profile) (increase(swimlet_healed_silences_total{cluster=~"$cluster"}[$__range]))"#,
                "{{profile}}",
            )],
        },
        Panel {
            title: "Nodes with a stale Ready condition",
            about: "Nodes whose Ready condition is not Unknown and has not been updated for 22.5 minutes. Above 0, failure detection has probably stalled.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "no leader",
            queries: &[by(
                r#"sum(swimlet_nodes_unreported{cluster=~"$cluster"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "nodes",
            )],
        },
        Panel {
            title: "Nodes under a shared cause",
            about: "Nodes that lack proof of life together, marked or not. Above 0, swimlet delays marking those whose pods may still serve. Run kubectl swimlet doctor to see which check fails.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "no leader",
            queries: &[by(
                r#"sum(swimlet_shared_cause_nodes{cluster=~"$cluster"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "nodes",
            )],
        },
    ],
};

pub(super) const API: Row = Row {
    title: "Kubernetes API",
    panels: &[
        Panel {
            title: "API requests by aggregator",
            about: "In steady state these are mostly leader election requests. Failed nodes add reads and writes. Agents make no API requests.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (instance) (rate(swimlet_api_requests_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                "{{instance}}",
            )],
        },
        Panel {
            title: "API responses by status code",
            about: "409: the Node or Lease had changed. 429: throttled. 5xx: server error. none: no response.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (code) (rate(swimlet_api_requests_total{cluster=~"$cluster"}[$__rate_interval])) > 0"#,
                "{{code}}",
            )],
        },
        Panel {
            title: "Kubernetes client queue drops",
            about: "Items dropped from an aggregator's full queues. Dropped decisions are retried; dropped Events are lost.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 8,
            empty: "no drops",
            queries: &[by(
                r#"sum by (queue) (rate(swimlet_queue_dropped_total{cluster=~"$cluster",queue=~"decisions|events|nodes|lease_reads"}[$__rate_interval]))"#,
                "{{queue}}",
            )],
        },
        Panel {
            title: "Heartbeat requests",
            about: "Requests to the kubelets of suspect nodes, control requests to reachable nodes, and their results. All are 0 in steady state.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 12,
            empty: "not scraped",
            queries: &[
                by(
                    r#"sum by (kind) (rate(swimlet_heartbeat_requests_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                    "{{kind}}",
                ),
                by(
                    r#"max(rate(swimlet_heartbeat_echoes_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                    "answered",
                ),
                by(
                    r#"sum(rate(swimlet_heartbeat_requests_failed_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                    "failed",
                ),
                by(
                    r#"sum(rate(swimlet_heartbeat_requests_postponed_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                    "postponed",
                ),
            ],
        },
        Panel {
            title: "Kubelets that can be asked for a heartbeat",
            about: "Unmarked nodes with an agent. unsupported: the kubelet is older than 1.34. no_pod: no agent pod can carry a request, or requests are off. With Leases off, all must be askable.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 12,
            empty: "no leader",
            queries: &[by(
                r#"sum by (state) (swimlet_heartbeat_request_nodes{cluster=~"$cluster"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "{{state}}",
            )],
        },
        Panel {
            title: "Proof of life",
            about: "Nodes by the state of their agent's proof check, which runs only while node Leases are slow or off. A node whose check stops passing is asked for a heartbeat every 10 s. One whose check has never passed must keep its Lease.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 12,
            empty: "no leader",
            queries: &[by(
                r#"sum by (state) (swimlet_proof_nodes{cluster=~"$cluster"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "{{state}}",
            )],
        },
        Panel {
            title: "Node Lease renewals",
            about: "Estimated node Lease renewals, and renewals saved by longer Leases. Their sum is the rate with Kubernetes' defaults.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 12,
            empty: "not scraped",
            queries: &[
                by(
                    r#"max by (cluster) (swimlet_lease_renewals_per_second{cluster=~"$cluster"})"#,
                    "renewals {{cluster}}",
                ),
                by(
                    r#"max by (cluster) (swimlet_lease_renewals_avoided_per_second{cluster=~"$cluster"})"#,
                    "saved {{cluster}}",
                ),
            ],
        },
    ],
};
