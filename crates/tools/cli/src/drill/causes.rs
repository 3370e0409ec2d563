//! The likely cause of each slow stage. No I/O.

use serde::Serialize;

use super::timeline::Entry;
use super::timeline::Stage::{
    self, Endpoint, NewRequests, NodeMark, OpenConnection, PodMark, WouldMark,
};
use crate::text::{Page, Tone};

/// The slowest mark that the end-to-end tests accept for a control-plane node.
const DETECTION_MAX_S: f64 = 12.0;
/// Every later stage normally follows the one before within a second or two.
const STAGE_MAX_S: f64 = 5.0;

#[derive(Debug, Serialize)]
pub(super) struct SlowStage {
    pub(super) stage: Stage,
    cause: &'static str,
    pub(super) link: String,
}

/// Counts only the time that a stage is known to have taken, so a gap in the readings is
/// attributed to no stage.
pub(super) fn of(timeline: &[Entry], is_control_plane: bool) -> Vec<SlowStage> {
    let entries = |stage| timeline.iter().filter(move |entry| entry.stage == stage);
    let known_duration = |stage| entries(stage).map(|entry| entry.earliest).reduce(f64::max);
    let lags_behind = |stage, before| {
        let began = entries(before).find_map(|entry| entry.seconds);
        (known_duration(stage).zip(began))
            .is_some_and(|(lasted, began)| lasted - began > STAGE_MAX_S)
    };
    let detected = [WouldMark, NodeMark, PodMark]
        .into_iter()
        .filter_map(known_duration)
        .reduce(f64::min);

    let mut slow = Vec::new();
    let mut add = |stage, cause, page| {
        let link = format!("docs/operate/{page}");
        slow.push(SlowStage { stage, cause, link });
    };
    if detected.is_some_and(|seconds| seconds > DETECTION_MAX_S) {
        let cause = "Detection: a cautious profile, a recent failure, a hold or a circuit breaker \
                     probably delayed swimlet. Run `swimlet explain` while the node is off.";
        add(NodeMark, cause, "README.md#why-was-a-node-not-marked");
    }
    if lags_behind(PodMark, WouldMark) {
        let cause = "The marks: swimlet only observes this node, so it made none.";
        add(PodMark, cause, "rollout.md");
    }
    if lags_behind(NodeMark, PodMark) {
        let cause = "The Node's mark: it probably waited for a node mark delay or a database pod.";
        add(NodeMark, cause, "rollout.md#delay-the-nodes-mark");
    }
    if lags_behind(PodMark, NodeMark) {
        let cause = "The pod's mark: a pause or an admission webhook probably blocked it.";
        add(PodMark, cause, "README.md#finish-pending-pods");
    }
    if lags_behind(Endpoint, PodMark) {
        let cause = "The endpoint: the controller manager was probably busy or had no leader.";
        add(Endpoint, cause, "shorten-outage.md#shorten-long-leases");
    }
    let pings = "shorten-outage.md#shorten-kube-proxys-pings";
    if entries(Endpoint).any(|entry| entry.uncertainty_s() > STAGE_MAX_S) {
        let cause = "The API did not answer: its address probably still led to the dead node.";
        add(Endpoint, cause, pings);
    }
    if lags_behind(NewRequests, Endpoint) && is_control_plane {
        let cause = "New requests: kube-proxy or its replacement probably kept watching the dead \
                     API server until its HTTP/2 ping failed. Shorten its pings.";
        add(NewRequests, cause, pings);
    } else if lags_behind(NewRequests, Endpoint) {
        let cause = "New requests: kube-proxy or its replacement probably syncs slowly, or reached \
                     the API server through the dead node.";
        add(NewRequests, cause, pings);
    }
    if lags_behind(OpenConnection, NodeMark) {
        let cause = "Open connections: they hang unless swimlet and its connection cleaner both \
                     enforce, on a data plane that the cleaner supports.";
        add(OpenConnection, cause, "connections.md");
    }
    slow
}

pub(super) fn page(slow: &[SlowStage]) -> Page {
    let mut page = Page::default();
    for stage in slow {
        page.row("Slow", stage.cause, Tone::Warning);
        page.command(&format!("see {}", stage.link));
    }
    page
}
