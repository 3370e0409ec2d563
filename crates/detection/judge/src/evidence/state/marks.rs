//! The decisions to mark one node, and what became of them.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{
    DAMPING_FROM, DAMPING_POWER_MAX, DAMPING_WINDOW, DECIDE_ANEW_AFTER, WRITE_OUTCOME_WITHIN,
};
use crate::interface::input::WriteOutcome;
use crate::interface::pods::PodReport;
use crate::interface::verdict::Verdict;

/// The number of past incidents at which flap damping reaches its maximum.
const INCIDENTS_KEPT: usize = (DAMPING_FROM + DAMPING_POWER_MAX) as usize;

#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    write: Option<Write>,
    pods: Option<PodMark>,
    incidents: Vec<Moment>,
}

/// A decision to mark the node, and the progress of its write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) decision_id: u64,
    pub(crate) verdict: Verdict,
    /// Whether its rule is that for a hung host, which leads to no second step.
    pub(crate) is_for_hang: bool,
    /// When the decision's evidence began.
    pub(crate) began: Moment,
    /// The fingerprint of the node's Lease in that evidence.
    pub(crate) lease: Option<u64>,
    /// When the decision was made or withdrawn, or its outcome arrived.
    pub(crate) at: Moment,
    pub(crate) state: WriteState,
}

/// The progress of a decision's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteState {
    /// Sent to the writer, which has not reported the outcome.
    Pending,
    /// Marked, but the Node watch has not shown it yet.
    Written,
    /// Marked, and shown by the Node watch.
    Shown,
    /// Only reported, because of observe mode.
    WouldWrite,
    /// Rejected, failed or withdrawn. A new decision may be made from this time, on newer evidence.
    RetryAt(Moment),
}

use WriteState::{Pending, RetryAt, Shown, WouldWrite, Written};

/// A mark of a node's pods while the mark of its Node is delayed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PodMark {
    pub(crate) decision: Write,
    /// When the evidence for the first such decision began, plus the length of later process pauses.
    pub(crate) since: Moment,
    /// When the Node first waited for nothing but its settling time.
    pub(crate) settling_since: Option<Moment>,
    /// False if observe mode only reported it.
    pub(crate) is_enforced: bool,
    /// Whether nothing has forbidden the decision since. Only then may further pods be marked.
    pub(crate) is_current: bool,
    pub(crate) progress: Progress,
    /// When a call of the second step was first sent in vain.
    pub(crate) stuck_since: Option<Moment>,
    /// Whether a disruption has ended such a wait. Only the first does, or frequent ones would prevent the Node's mark.
    has_retried: bool,
}

/// Which of a node's pods are marked before its Node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Replicas,
    /// The Node has passed its gate, and waits only for the pods.
    MarkingAll {
        since: Moment,
    },
    AllMarked,
}

impl Marks {
    /// Records a new decision to mark the node, so that its outcome can be tracked and no second one is made meanwhile.
    pub(crate) fn decide(&mut self, write: Write) {
        debug_assert!(self.standing().is_none(), "one decision at a time");
        debug_assert!(write.verdict.reason().is_some() && write.began <= write.at);
        self.write = Some(write);
    }

    /// Records that the Node shows swimlet's mark with this reason. A mark that an earlier leader made is adopted, so
    /// that this one keeps its verdict and notices its revert.
    pub(crate) fn show(&mut self, now: Moment, reason: &str) {
        let mut verdicts = Verdict::WRITTEN.into_iter();
        let verdict = verdicts.find(|verdict| verdict.reason() == Some(reason));
        let inherited = Write {
            decision_id: 0,
            verdict: verdict.unwrap_or(Verdict::Unreachable),
            is_for_hang: false,
            began: now,
            lease: None,
            at: now,
            state: Shown,
        };
        self.write.get_or_insert(inherited).state = Shown;
    }

    /// Gives up a decision that failed or was withdrawn, and allows a new one after [`DECIDE_ANEW_AFTER`]. Its patch
    /// may already have been sent, so its outcome still counts.
    pub(crate) fn abandon(&mut self, now: Moment) {
        if let Some(write) = &mut self.write {
            (write.at, write.state) = (now, RetryAt(now + DECIDE_ANEW_AFTER));
        }
    }

    /// Applies the Kubernetes client's outcome for decision `id`. After the first step, the decision becomes the mark
    /// of the pods, and the Node waits for its delay. After the second, the Node is marked. A failure allows a new
    /// decision.
    ///
    /// Returns the write's new state; `None` if the report is about another decision, or only pods were marked.
    pub(crate) fn complete(
        &mut self,
        now: Moment,
        id: u64,
        outcome: WriteOutcome,
    ) -> Option<WriteState> {
        let write = self
            .write
            .as_mut()
            .filter(|write| write.decision_id == id)?;
        let is_enforced = matches!(outcome, WriteOutcome::Written | WriteOutcome::PodsOnly);
        let is_current = match write.state {
            Pending => true,
            // The writer applied it before it saw the withdrawal.
            RetryAt(_) if is_enforced => false,
            _ => return None,
        };
        match outcome {
            WriteOutcome::PodsOnly | WriteOutcome::WouldMarkPods => {
                // A hang does not count towards the delay of another failure.
                let is_alike = |mark: &PodMark| mark.decision.is_for_hang == write.is_for_hang;
                let earlier = self.pods.filter(is_alike).map(|mark| mark.since);
                let settling_since = self.pods.and_then(|mark| mark.settling_since);
                let stuck_since = self.pods.and_then(|mark| mark.stuck_since);
                let has_retried = self.pods.is_some_and(|mark| mark.has_retried);
                // A second step that is not finished must pass the Node's gate again.
                let progress = self.pods.map(|mark| mark.progress);
                let progress = progress.filter(|it| *it == Progress::AllMarked);
                self.pods = self.write.take().map(|decision| PodMark {
                    decision,
                    since: earlier.map_or(decision.began, |since| since.min(decision.began)),
                    settling_since,
                    is_enforced,
                    is_current,
                    progress: progress.unwrap_or(Progress::Replicas),
                    stuck_since,
                    has_retried,
                });
            }
            WriteOutcome::Written | WriteOutcome::WouldWrite => {
                (write.at, write.state) = (now, if is_enforced { Written } else { WouldWrite });
                self.pods = None;
            }
            _ => self.abandon(now),
        }
        self.write.map(|write| write.state)
    }

    /// Stops waiting for a write's outcome or for the Node watch to show it, so that a lost message does not block the
    /// node's next mark for ever. Returns whether the outcome was lost.
    pub(crate) fn expire(&mut self, now: Moment) -> bool {
        let is_late = |write: Write| now.since(write.at) >= WRITE_OUTCOME_WITHIN;
        // If the watch never shows the mark, the cached Ready condition counts.
        self.end_if(|write| write.state == Written && is_late(write));
        let is_lost = self.pending().is_some_and(is_late);
        if is_lost {
            self.abandon(now);
        }
        is_lost
    }

    /// Forgets the decision, because the Node is gone or another controller has marked it. Nothing is left to write,
    /// and a later revert must not count as swimlet's false positive.
    pub(crate) fn forget(&mut self) {
        self.write = None;
    }

    /// Ends the mark that a kubelet's status report has reverted, and returns it, so that a false positive can be
    /// counted. A write in flight fails by its precondition instead.
    pub(crate) fn revert(&mut self) -> Option<Write> {
        self.end_if(|write| matches!(write.state, Written | Shown | WouldWrite))
    }

    /// Ends a decision that changed no Node, because it failed or observe mode only reported it, once its evidence has
    /// ended. No kubelet would revert it, so it would otherwise stay and block the next one.
    pub(crate) fn end_unapplied(&mut self) {
        self.end_if(|write| matches!(write.state, WouldWrite | RetryAt(_)));
    }

    /// Drops the unwritten decision and the mark of the pods, because only the leader may act on them. The next leader
    /// decides again on its own evidence.
    pub(crate) fn lose_leadership(&mut self) {
        self.end_if(|write| matches!(write.state, Pending | RetryAt(_)));
        self.pods = None;
    }

    /// Removes and returns the decision to mark the node if `ends` accepts it, which allows a new decision.
    fn end_if(&mut self, ends: impl FnOnce(Write) -> bool) -> Option<Write> {
        self.write.take_if(|write| ends(*write))
    }

    /// Lets a decision that observe mode only reported be made again, so that a switch to enforce mode marks a node
    /// that is already down. Returns whether there was one.
    pub(crate) fn change_mode(&mut self, now: Moment) -> bool {
        match &mut self.write {
            Some(write) if write.state == WouldWrite => write.state = RetryAt(now),
            _ => return false,
        }
        true
    }

    /// Forbids marking further pods on the decision that marked the first ones, because the judge would not make it
    /// now, as under a hold or a tripped breaker. Pods that are marked stay so.
    pub(crate) fn stop_marking_pods(&mut self) {
        if let Some(mark) = &mut self.pods {
            mark.is_current = false;
            // Whatever forbids it may also have made the calls fail, so the pods get another try.
            if !mark.has_retried && mark.stuck_since.take().is_some() {
                mark.has_retried = true;
            }
        }
    }

    /// Records when the Node's mark first waited only for the leader's view to be current, as after an election. That
    /// wait counts from then, so that repeated disruptions cannot prevent the mark.
    pub(crate) fn await_settling(&mut self, now: Moment) {
        if let Some(mark) = &mut self.pods {
            mark.settling_since.get_or_insert(now);
        }
    }

    /// Begins the second step, which marks all of the node's pods before its Node. `lease` is the Lease's fingerprint
    /// from a fresh read, so that a later renewal stops those marks.
    pub(crate) const fn mark_all_pods(&mut self, now: Moment, lease: Option<u64>) {
        if let Some(mark) = &mut self.pods {
            mark.progress = Progress::MarkingAll { since: now };
            mark.decision.lease = lease;
        }
    }

    /// Records the pod controller's progress, which decides whether the Node's mark still waits for its pods. All
    /// marked ends that wait, a stuck pod starts its timeout, and a pod that is Ready again returns to the first step.
    pub(crate) fn record_pod_report(&mut self, now: Moment, report: PodReport) {
        let Some(mark) = &mut self.pods else {
            return;
        };
        match (report, mark.progress) {
            (PodReport::Reverted, _) => mark.progress = Progress::Replicas,
            (PodReport::AllMarked, Progress::MarkingAll { .. }) => {
                mark.progress = Progress::AllMarked;
            }
            (PodReport::Stuck { age }, Progress::MarkingAll { since }) if mark.is_current => {
                mark.stuck_since.get_or_insert(now.before(age).max(since));
            }
            _ => {}
        }
    }

    /// Leaves a stall of this process out of the node mark delay, because the host's return could have been missed in
    /// that time.
    pub(crate) fn skip_pause(&mut self, now: Moment, missed: Duration) {
        if let Some(mark) = &mut self.pods {
            mark.since = (mark.since + missed).min(now);
        }
    }

    /// Ends the mark of the pods and with it the node mark delay, because the node has shown life or its Node is
    /// Unknown. It changes no pod.
    pub(crate) fn end_pod_mark(&mut self) {
        self.pods = None;
    }

    /// Records an incident in which the node or its pods were marked. Repeated ones lengthen its failure threshold.
    pub(crate) fn record_incident(&mut self, now: Moment) {
        if self.incidents.len() >= INCIDENTS_KEPT {
            self.incidents.remove(0);
        }
        self.incidents.push(now);
    }

    /// The latest decision, in any state.
    pub(crate) const fn write(&self) -> Option<Write> {
        self.write
    }

    /// The decision that the Kubernetes client has not reported on yet. The judge withdraws it if it would no longer
    /// make it.
    pub(crate) fn pending(&self) -> Option<Write> {
        self.write.filter(|write| write.state == Pending)
    }

    /// The decision to mark the node, unless it has failed or was withdrawn. While there is one, the node counts as
    /// marked.
    pub(crate) fn standing(&self) -> Option<Write> {
        self.write
            .filter(|write| !matches!(write.state, RetryAt(_)))
    }

    /// The mark of the node's pods, between the first step and the mark of its Node.
    pub(crate) const fn pods(&self) -> Option<PodMark> {
        self.pods
    }

    /// Whether the first step has marked the replicas, and its decision is still valid. The node's next decision is
    /// then that of the second step.
    pub(crate) fn is_marking_pods(&self) -> bool {
        self.pods.is_some_and(|mark| mark.is_current)
    }

    /// Whether the pods are marked because the host hung, and no other rule has marked them since. Such a mark leads to
    /// no second step, and lasts until the kubelet answers.
    pub(crate) fn is_marked_as_hung(&self) -> bool {
        self.pods.is_some_and(|mark| mark.decision.is_for_hang)
    }

    /// Whether the second step is marking all of the node's pods, on a decision that is still valid. The Node's own
    /// mark waits for that, because Kubernetes marks no pods under swimlet's Unknown.
    pub(crate) fn is_marking_all_pods(&self) -> bool {
        let is_marking_all = |mark: PodMark| matches!(mark.progress, Progress::MarkingAll { .. });
        self.is_marking_pods() && self.pods.is_some_and(is_marking_all)
    }

    /// Whether a decision has yet to show on the Node, or to end. The judge evaluates the node on every tick until
    /// then, to finish or withdraw the mark.
    pub(crate) fn is_in_progress(&self) -> bool {
        self.pods.is_some() || self.write.is_some_and(|write| write.state != Shown)
    }

    /// One time per past incident, oldest first: when the Node was marked, or else when the mark of its pods ended. At
    /// most [`INCIDENTS_KEPT`].
    pub(crate) fn incidents(&self) -> &[Moment] {
        &self.incidents
    }

    /// The factor that lengthens the failure threshold of a node that keeps failing, so that it is not marked again and
    /// again: 2 for a third incident within [`DAMPING_WINDOW`], then 4 and 8.
    pub(crate) fn damping(&self, now: Moment) -> u32 {
        let is_recent = |at: &&Moment| now.since(**at) <= DAMPING_WINDOW;
        let this_incident = self.incidents.iter().filter(is_recent).count() + 1;
        let doublings = (this_incident + 1).saturating_sub(DAMPING_FROM as usize);
        1 << doublings.min(DAMPING_POWER_MAX as usize)
    }
}

#[cfg(test)]
mod tests;
