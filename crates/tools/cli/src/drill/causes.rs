//! The slow stages, and what to check for each. The drill does not know their causes. No I/O.

use serde::Serialize;
use swimlet_judge::DEFAULT_NODE_MARK_DELAY;

use super::timeline::Entry;
use super::timeline::Stage::{
    self, Endpoint, NewRequests, NodeMark, OpenConnection, PodMark, Unwatched, WouldMark,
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
    if entries(Unwatched).next().is_some() {
        let advice =
            "The leader lost the API server. Repeat the drill once the control plane works.";
        add(Unwatched, advice, "README.md#why-was-a-node-not-marked");
        return slow;
    }
    if detected.is_some_and(|seconds| seconds > DETECTION_MAX_S) {
        let advice =
            "Detection. `swimlet history` says whether a pause or a change of leader delayed it.";
        add(NodeMark, advice, "README.md#why-was-a-node-not-marked");
    }
    if lags_behind(PodMark, WouldMark) {
        let advice = "The marks: swimlet only observes this node, so it made none.";
        add(PodMark, advice, "rollout.md");
    }
    let usual_s = DEFAULT_NODE_MARK_DELAY.as_secs_f64() + STAGE_MAX_S;
    if lags_behind(NodeMark, PodMark) && known_duration(NodeMark) > Some(usual_s) {
        let advice = "The Node's mark came later than with the default delay. Check its delay.";
        add(NodeMark, advice, "rollout.md#the-two-steps");
    }
    if lags_behind(PodMark, NodeMark) {
        let advice = "The pod's mark. Check for a pause, and the admission webhooks for pods.";
        add(PodMark, advice, "README.md#finish-pending-pods");
    }
    if lags_behind(Endpoint, PodMark) {
        let advice =
            "The endpoint. Check the controller manager's load, and whether it had a leader.";
        add(Endpoint, advice, "shorten-outage.md#shorten-long-leases");
    }
    let pings = "shorten-outage.md#shorten-kube-proxys-pings";
    if entries(Endpoint).any(|entry| entry.uncertainty_s() > STAGE_MAX_S) {
        let advice =
            "The API did not answer. Check whether its address still led to the dead node.";
        add(Endpoint, advice, pings);
    }
    if lags_behind(NewRequests, Endpoint) && is_control_plane {
        let advice = "New requests. kube-proxy or its replacement watches a dead API server until \
                      its HTTP/2 ping fails. Shorten its pings.";
        add(NewRequests, advice, pings);
    } else if lags_behind(NewRequests, Endpoint) {
        let advice = "New requests. Check how fast kube-proxy or its replacement syncs, and whether \
                      it reached the API server through the dead node.";
        add(NewRequests, advice, pings);
    }
    if lags_behind(OpenConnection, PodMark) {
        let advice = "Open connections: they hang unless swimlet and its connection cleaner both \
                      enforce, on a data plane that the cleaner supports.";
        add(OpenConnection, advice, "connections.md");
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
