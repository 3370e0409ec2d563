//! Heartbeat requests as `/v1` and the metrics show them.

use serde_json::Value;
use swimlet_judge::{Judge, RequestStats, RequestStatus, Standing, Verdict};
use swimlet_kube_io::Mode;
use swimlet_process::catalogue;
use swimlet_protocol::{Moment, NodeName};

use super::units::{NAMES_MAX, ms};
use swimlet_api::v1;

/// The object that carries a heartbeat request.
#[derive(Clone, Copy)]
pub(super) enum Route {
    Pod,
    Node,
}

/// The state of a node's latest request, by the route that decides.
pub(super) fn latest(judge: &Judge, node: &NodeName) -> RequestStatus {
    latest_with_route(judge, node).0
}

pub(super) fn latest_with_route(judge: &Judge, node: &NodeName) -> (RequestStatus, Route) {
    let through_pod = judge.request_status(node);
    through_node(through_pod, judge.node_request_status(node))
        .map_or((through_pod, Route::Pod), |status| (status, Route::Node))
}

/// Keeps the status of the route through the Node if a request is open there, or the kubelet has no other.
fn through_node(
    through_pod: RequestStatus,
    status: Option<RequestStatus>,
) -> Option<RequestStatus> {
    status.filter(|status| {
        through_pod == RequestStatus::Unsupported
            || matches!(status, RequestStatus::Unanswered { .. })
    })
}

/// Counts nodes by the state of their heartbeat requests.
#[derive(Debug, Default)]
pub(super) struct RequestCounts {
    counts: v1::HeartbeatRequests,
    /// When the most recent request with a known result was made.
    latest: Option<Moment>,
}

impl RequestCounts {
    /// Counts one node, unless it has no agent or is marked.
    pub(super) fn add(&mut self, standing: &Standing, status: RequestStatus) {
        if standing.verdict == Verdict::Unmonitored || standing.verdict.reason().is_some() {
            return;
        }
        let counts = &mut self.counts;
        match status {
            RequestStatus::NoPod => counts.no_pod += 1,
            RequestStatus::Unsupported => counts.unsupported += 1,
            _ => counts.askable += 1,
        }
        let result = match status {
            RequestStatus::NoPod | RequestStatus::Unsupported => {
                if counts.unaskable_names.len() < NAMES_MAX {
                    counts.unaskable_names.push(standing.node.name.to_string());
                }
                None
            }
            RequestStatus::NotRequested | RequestStatus::Sent { .. } => None,
            RequestStatus::Failed { at } => Some((at, true)),
            RequestStatus::Answered { at, .. } => Some((at, false)),
            RequestStatus::Unanswered { at, .. } => {
                let reachable = standing.verdict == Verdict::Alive && !standing.suspected;
                counts.unanswered += u64::from(reachable);
                Some((at, false))
            }
        };
        if let Some((at, failed)) = result.filter(|(at, _)| Some(*at) > self.latest) {
            self.latest = Some(at);
            counts.failing = failed;
        }
    }

    /// Returns the counts for `/v1/status`. The caller sets `enabled`.
    pub(super) fn finish(self, stats: &RequestStats) -> v1::HeartbeatRequests {
        v1::HeartbeatRequests {
            sent: stats.sent + stats.controls,
            failed: stats.failed,
            echoes: stats.echoes,
            ..self.counts
        }
    }

    pub(super) fn export(&self, stats: &RequestStats) {
        for (state, nodes) in [
            ("askable", self.counts.askable),
            ("unsupported", self.counts.unsupported),
            ("no_pod", self.counts.no_pod),
        ] {
            let nodes = f64::from(u32::try_from(nodes).unwrap_or(u32::MAX));
            metrics::gauge!(catalogue::REQUEST_NODES, "state" => state).set(nodes);
        }
        for (kind, count) in [("suspect", stats.sent), ("control", stats.controls)] {
            metrics::counter!(catalogue::HEARTBEAT_REQUESTS, "kind" => kind).absolute(count);
        }
        metrics::counter!(catalogue::REQUESTS_FAILED).absolute(stats.failed);
        metrics::counter!(catalogue::REQUESTS_POSTPONED).absolute(stats.postponed);
        metrics::counter!(catalogue::ECHOES).absolute(stats.echoes);
        metrics::counter!(catalogue::QUEUE_DROPS, "queue" => "unplaced_pods")
            .absolute(stats.pods_overflow);
    }
}

/// Whether an aggregator with this mode and these settings sends heartbeat requests.
pub(super) fn are_enabled(mode: Mode, settings: &Value) -> bool {
    match settings["heartbeat-requests"]["value"].as_str() {
        Some("always") => true,
        Some("never") => false,
        _ => mode == Mode::Enforce,
    }
}

/// Describes one node's latest request.
pub(super) fn request(status: RequestStatus, now: Moment) -> v1::HeartbeatRequest {
    let (state, sent_at, summary) = match status {
        RequestStatus::NoPod => (
            "no-pod",
            None,
            "not possible: requests are off, or the node has no agent pod that can carry one",
        ),
        RequestStatus::Unsupported => (
            "unsupported",
            None,
            "not possible: it needs kubelet 1.34 or later",
        ),
        RequestStatus::NotRequested => ("not-requested", None, "none so far"),
        RequestStatus::Sent { at } => ("sent", Some(at), "waiting for the API server"),
        RequestStatus::Failed { at } => (
            "failed",
            Some(at),
            "the request failed, which says nothing about the node",
        ),
        RequestStatus::Unanswered { at, counts: true } => (
            "unanswered",
            Some(at),
            "no answer, which counts as evidence",
        ),
        RequestStatus::Unanswered { at, counts: false } => (
            "unanswered",
            Some(at),
            "no answer, which does not count as evidence now",
        ),
        RequestStatus::Answered { at, .. } => ("answered", Some(at), "the kubelet answered"),
    };
    v1::HeartbeatRequest {
        state: state.to_owned(),
        asked_ms_ago: sent_at.map(|at| ms(now.since(at))),
        answered_in_ms: match status {
            RequestStatus::Answered { at, echoed } => Some(ms(echoed.since(at))),
            _ => None,
        },
        counts: matches!(status, RequestStatus::Unanswered { counts: true, .. }),
        summary: summary.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;
    use swimlet_judge::{NodeRef, Rule};
    use swimlet_protocol::MemberKey;

    use super::*;

    fn at(second: u64) -> Moment {
        Moment::ORIGIN + Duration::from_secs(second)
    }

    fn count_nodes(nodes: &[(Verdict, RequestStatus)]) -> v1::HeartbeatRequests {
        let mut counts = RequestCounts::default();
        for (index, (verdict, status)) in nodes.iter().enumerate() {
            let standing = Standing {
                node: NodeRef {
                    name: format!("n{index}").parse().unwrap(),
                    uid: "u".into(),
                },
                key: MemberKey(1),
                verdict: *verdict,
                rule: Rule::AgentAnswers,
                since: Moment::ORIGIN,
                suspected: false,
                accusers: 0,
                is_held: false,
                heard: None,
                summary: String::new(),
                ..crate::suspect::tests::explained("", Verdict::Alive).standing
            };
            counts.add(&standing, *status);
        }
        counts.finish(&RequestStats::default())
    }

    #[test]
    fn the_node_route_stands_in_for_an_old_kubelet_and_for_a_missing_pod_only_while_asked() {
        let (at, counts) = (at(1), false);
        let open = Some(RequestStatus::Unanswered { at, counts });
        let idle = Some(RequestStatus::NotRequested);
        assert_eq!(through_node(RequestStatus::Unsupported, idle), idle);
        assert_eq!(through_node(RequestStatus::NoPod, idle), None);
        assert_eq!(through_node(RequestStatus::NoPod, open), open);
    }

    /// `doctor` and the alert must ignore nodes that need no request.
    #[test]
    fn only_unmarked_nodes_with_an_agent_are_counted() {
        let (at, counts) = (at(1), false);
        let found = count_nodes(&[
            (Verdict::Unmonitored, RequestStatus::NoPod),
            (Verdict::Unreachable, RequestStatus::NoPod),
            (Verdict::Left, RequestStatus::NoPod),
            (Verdict::Alive, RequestStatus::Unsupported),
            (Verdict::Alive, RequestStatus::NotRequested),
            (Verdict::Alive, RequestStatus::Unanswered { at, counts }),
            (Verdict::Withheld, RequestStatus::Unanswered { at, counts }),
        ]);
        assert_eq!((found.askable, found.unsupported, found.no_pod), (3, 1, 1));
        assert_eq!(found.unaskable_names, ["n2", "n3"]);
        assert_eq!(found.unanswered, 1);
    }

    /// `doctor` must report a current failure, and not one that is long over.
    #[test]
    fn requests_are_failing_if_the_most_recent_one_failed() {
        let failed = |second| (Verdict::Alive, RequestStatus::Failed { at: at(second) });
        let (at, echoed) = (at(5), at(6));
        let answered = (Verdict::Alive, RequestStatus::Answered { at, echoed });
        assert!(count_nodes(&[failed(9), answered]).failing);
        assert!(!count_nodes(&[answered, failed(1)]).failing);
    }

    #[test]
    fn a_request_is_described_with_its_ages() {
        let (sent_at, echoed) = (at(5), at(6));
        let found = request(
            RequestStatus::Answered {
                at: sent_at,
                echoed,
            },
            at(8),
        );
        assert_eq!(found.state, "answered");
        assert_eq!(found.asked_ms_ago, Some(3_000));
        assert_eq!(found.answered_in_ms, Some(1_000));
        for counts in [false, true] {
            let found = request(
                RequestStatus::Unanswered {
                    at: sent_at,
                    counts,
                },
                at(8),
            );
            assert_eq!((found.counts, found.answered_in_ms), (counts, None));
        }
    }

    #[test]
    fn the_setting_and_the_mode_decide_whether_requests_are_enabled() {
        let enabled = |value| {
            let settings = json!({"heartbeat-requests": {"value": value}});
            [Mode::Observe, Mode::Enforce].map(|mode| are_enabled(mode, &settings))
        };
        assert_eq!(enabled("auto"), [false, true]);
        assert_eq!(enabled("always"), [true, true]);
        assert_eq!(enabled("never"), [false, false]);
    }
}
