//! What the judge task reports to the recorder.

use std::time::Duration;

use swimlet_cluster::KubeClientHandle;
use swimlet_protocol::{Moment, Zone};
use swimlet_verdict::constants::NODES_MAX;
use swimlet_verdict::table::Port;
use swimlet_verdict::{
    Judge, NodeRef, NodeSeen, Profile, ReadyStatus, RequestStatus, Verdict, WriteOutcome,
};

use crate::unreachable::IN_TREE_REASON;

/// The marks since the last report, and the state of some nodes.
#[derive(Default)]
pub(crate) struct Report {
    /// Each with the node's boot ID.
    pub(crate) marks: Vec<(Mark, String)>,
    /// Marks beyond one for every possible Node. They count as incidents with no known outcome.
    pub(crate) dropped: u64,
    /// `None` for a Node that was deleted.
    pub(crate) samples: Vec<(NodeRef, Option<Sample>)>,
    /// Whether a failure could be marked now.
    pub(crate) is_watching: bool,
    /// [`swimlet_verdict::Silences::as_long_as`].
    pub(crate) silences: [u64; Profile::ALL.len()],
}

/// A mark that was made, or would have been in observe mode.
pub(crate) struct Mark {
    pub(crate) node: NodeRef,
    pub(crate) began: Moment,
    pub(crate) at: Moment,
    pub(crate) by: Marker,
}

#[derive(Clone, Copy)]
pub(crate) enum Marker {
    Swimlet(Verdict, WriteOutcome),
    Kubernetes,
}

/// The state of a node with an open incident.
#[derive(Clone)]
pub(crate) struct Sample {
    pub(crate) zone: Zone,
    pub(crate) boot_id: String,
    /// Whether the Node is `Ready=Unknown`.
    pub(crate) is_unknown: bool,
    /// The verdict that the evidence points to.
    pub(crate) verdict: Option<Verdict>,
    /// When a peer last got an answer from its agent or kubelet.
    pub(crate) reached: Option<Moment>,
    /// The start of the latest check, if peers get no packet from the host.
    pub(crate) missed: Option<Moment>,
    pub(crate) heartbeat: Option<Moment>,
    pub(crate) request: RequestStatus,
}

impl Report {
    /// Queues a mark, unless its write had no effect.
    pub(crate) fn push(&mut self, mark: Mark, kube: &KubeClientHandle) {
        use WriteOutcome::{Conflict, Failed, Gone, Superseded};
        if let Marker::Swimlet(_, Conflict | Failed | Gone | Superseded) = mark.by {
            return;
        }
        if self.marks.len() < NODES_MAX {
            let boot_id = kube.boot_id(&mark.node).unwrap_or_default();
            self.marks.push((mark, boot_id));
        } else {
            self.dropped += 1;
        }
    }

    /// Takes the queued marks, and adds the state of `nodes`.
    pub(crate) fn take(
        &mut self,
        nodes: Vec<NodeRef>,
        judge: &Judge,
        kube: &KubeClientHandle,
    ) -> Self {
        let sample = |node: NodeRef| match kube.boot_id(&node) {
            Some(boot_id) => Sample::of(judge, &node, boot_id).map(|sample| (node, Some(sample))),
            None => Some((node, None)),
        };
        Self {
            samples: nodes.into_iter().filter_map(sample).collect(),
            is_watching: !judge.brakes().paused && judge.seen().is_majority(),
            silences: judge.silences().as_long_as,
            ..std::mem::take(self)
        }
    }
}

impl Mark {
    /// Returns Kubernetes' mark, if this update brings one. The judge must not have seen it yet.
    pub(crate) fn by_kubernetes(judge: &Judge, update: &NodeSeen, now: Moment) -> Option<Self> {
        if !is_unknown(update) || update.ready.as_ref()?.reason != IN_TREE_REASON {
            return None;
        }
        let before = judge.explain(&update.node.name)?;
        let failure = before
            .found
            .filter(|found| found.verdict.reason().is_some());
        (!is_unknown(&before.seen)).then(|| Self {
            node: update.node.clone(),
            began: now.before(failure.map_or(Duration::ZERO, |found| found.evidence.stood)),
            at: now,
            by: Marker::Kubernetes,
        })
    }
}

impl Sample {
    fn of(judge: &Judge, node: &NodeRef, boot_id: String) -> Option<Self> {
        let state = judge.explain(&node.name)?;
        let (found, checks) = (state.found.as_ref(), &state.words);
        let answer = checks
            .iter()
            .find(|check| check.port == Some(Port::AnswersTls));
        let missed = match found.map(|found| found.evidence.port) {
            Some(Port::Silent | Port::NeverReachable) => checks.iter().find(|check| check.has_path),
            _ => None,
        };
        Some(Self {
            boot_id,
            is_unknown: is_unknown(&state.seen),
            verdict: found.map(|found| found.verdict),
            reached: state.standing.heard.max(answer.map(|check| check.asked)),
            missed: missed.map(|check| check.asked),
            heartbeat: state.heartbeat,
            request: crate::request_view::latest(judge, &node.name),
            zone: state.seen.zone,
        })
    }
}

fn is_unknown(node: &NodeSeen) -> bool {
    let ready = node.ready.as_ref();
    ready.is_some_and(|ready| ready.status == ReadyStatus::Unknown)
}
