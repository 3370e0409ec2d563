//! What the judge task reports to the recorder.

use swimlet_judge::{
    Cause, Decision, IN_TREE_REASON, Judge, NODES_MAX, NodeRef, NodeSeen, Plan, Port, Profile,
    ReadyStatus, RequestStatus, Rule, Verdict, WriteOutcome,
};
use swimlet_kube_io::{KubeClientHandle, PodChange};
use swimlet_protocol::{Moment, NodeName, Zone};

/// The marks since the last report, and the state of some nodes.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) marks: Vec<(Mark, Onset)>,
    /// The node, the time and the kind of each patch of a pod.
    pub(crate) pods: Vec<(NodeRef, Moment, PodChange)>,
    /// The reason of each hold, and of the pause, which has no node.
    pub(crate) restrictions: Vec<(Option<NodeName>, String)>,
    /// When the previous leader last renewed its Lease, as Unix time; 0 if that is not known.
    pub(crate) led_until_ms: u64,
    /// Marks beyond one for every possible Node. They count as incidents with no known outcome.
    pub(crate) dropped: u64,
    /// `None` for a Node that was deleted.
    pub(crate) samples: Vec<(NodeRef, Option<Sample>)>,
    /// Whether a failure could be marked now.
    pub(crate) is_watching: bool,
    /// [`swimlet_judge::Silences::as_long_as`].
    pub(crate) silences: [u64; Profile::ALL.len()],
}

/// A mark that was made, would have been in observe mode, or is suppressed.
pub(crate) struct Mark {
    pub(crate) node: NodeRef,
    pub(crate) began: Moment,
    pub(crate) at: Moment,
    pub(crate) by: Marker,
}

#[derive(Clone, Copy)]
pub(crate) enum Marker {
    Swimlet(Verdict, WriteOutcome),
    Suppressed(Verdict),
    Kubernetes,
}

/// What was known of a node at its mark.
#[derive(Default)]
pub(crate) struct Onset {
    pub(crate) boot_id: String,
    pub(crate) rule: Option<Rule>,
    pub(crate) cause: Option<Cause>,
    pub(crate) plan: Option<Plan>,
    /// Whether its pods wait for a drain.
    pub(crate) was_draining: bool,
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
    pub(crate) cause: Option<Cause>,
    /// When a peer last got an answer from its agent or kubelet.
    pub(crate) reached: Option<Moment>,
    /// The start of the latest check, if peers get no packet from the host.
    pub(crate) missed: Option<Moment>,
    pub(crate) heartbeat: Option<Moment>,
    pub(crate) request: RequestStatus,
}

impl Report {
    /// Queues a mark, unless its write had no effect. `rule` is that of swimlet's decision.
    pub(crate) fn push(
        &mut self,
        mark: Mark,
        rule: Option<Rule>,
        judge: &Judge,
        kube: &KubeClientHandle,
    ) {
        use WriteOutcome::{PodsOnly, WouldMarkPods, WouldWrite, Written};
        if let Marker::Swimlet(_, outcome) = mark.by
            && !matches!(outcome, PodsOnly | WouldMarkPods | WouldWrite | Written)
        {
            return;
        }
        if self.marks.len() < NODES_MAX {
            let seen = judge.node(&mark.node.name);
            let account = judge
                .standing(&mark.node.name)
                .map(|standing| standing.account);
            let plan = account.and_then(|account| account.plan);
            let onset = Onset {
                boot_id: kube.boot_id(&mark.node).unwrap_or_default(),
                rule,
                cause: account.and_then(|account| account.cause),
                plan,
                was_draining: plan
                    .and(seen)
                    .is_some_and(|seen| seen.cordoned || seen.deleting),
            };
            self.marks.push((mark, onset));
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
            is_watching: !judge.breakers().paused && judge.seen().is_majority(),
            silences: judge.silences().as_long_as,
            ..std::mem::take(self)
        }
    }
}

impl Mark {
    /// Returns the mark that this decision suppresses, if it does.
    pub(crate) fn suppressed(judge: &Judge, decision: &Decision, now: Moment) -> Option<Self> {
        if decision.verdict != Verdict::Withheld || decision.rule == Rule::Overtaken {
            return None;
        }
        let account = judge.standing(&decision.node.name)?.account;
        Some(Self {
            node: decision.node.clone(),
            began: account.began?,
            at: now,
            by: Marker::Suppressed(account.verdict),
        })
    }

    /// Returns Kubernetes' mark, if this update brings one. The judge must not have seen it yet.
    pub(crate) fn by_kubernetes(judge: &Judge, update: &NodeSeen, now: Moment) -> Option<Self> {
        if !is_unknown(update) || update.ready.as_ref()?.reason != IN_TREE_REASON {
            return None;
        }
        let (seen, standing) = (
            judge.node(&update.node.name)?,
            judge.standing(&update.node.name)?,
        );
        (!is_unknown(seen)).then(|| Self {
            node: update.node.clone(),
            began: standing.account.began.unwrap_or(now),
            at: now,
            by: Marker::Kubernetes,
        })
    }
}

impl Sample {
    fn of(judge: &Judge, node: &NodeRef, boot_id: String) -> Option<Self> {
        let state = judge.explain(&node.name)?;
        let (found, checks) = (state.found.as_ref(), &state.verifier_results);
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
            cause: state.standing.account.cause,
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
