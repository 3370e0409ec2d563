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
    pub(crate) fn decide(&mut self, write: Write) {
        debug_assert!(self.standing().is_none(), "one decision at a time");
        debug_assert!(write.verdict.reason().is_some() && write.began <= write.at);
        self.write = Some(write);
    }

    /// Records that the Node shows swimlet's mark with this reason. An earlier leader may have made it.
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

    /// Gives up the decision. Its patch may already have been sent, so its outcome still counts.
    pub(crate) fn abandon(&mut self, now: Moment) {
        if let Some(write) = &mut self.write {
            (write.at, write.state) = (now, RetryAt(now + DECIDE_ANEW_AFTER));
        }
    }

    /// Applies the writer's report. Returns the write's new state; `None` if the report is about
    /// another decision, or only pods were marked.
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

    /// Stops waiting for the writer or the Node watch. Returns whether the writer's report was lost.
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

    /// Forgets the decision, because the Node is gone or another controller has marked it.
    pub(crate) fn forget(&mut self) {
        self.write = None;
    }

    /// Ends the mark that a kubelet's status report replaces, and returns it. A write in flight
    /// fails by its precondition instead.
    pub(crate) fn revert(&mut self) -> Option<Write> {
        self.end_if(|write| matches!(write.state, Written | Shown | WouldWrite))
    }

    /// Ends a decision that changed no Node, because its evidence has ended. No kubelet would revert it.
    pub(crate) fn end_unapplied(&mut self) {
        self.end_if(|write| matches!(write.state, WouldWrite | RetryAt(_)));
    }

    pub(crate) fn lose_leadership(&mut self) {
        self.end_if(|write| matches!(write.state, Pending | RetryAt(_)));
        self.pods = None;
    }

    fn end_if(&mut self, ends: impl FnOnce(Write) -> bool) -> Option<Write> {
        self.write.take_if(|write| ends(*write))
    }

    /// Lets a decision that observe mode only reported be made again. Returns whether there was one.
    pub(crate) fn change_mode(&mut self, now: Moment) -> bool {
        match &mut self.write {
            Some(write) if write.state == WouldWrite => write.state = RetryAt(now),
            _ => return false,
        }
        true
    }

    /// Forbids marking further pods on the decision that marked the first ones.
    pub(crate) fn stop_marking_pods(&mut self) {
        if let Some(mark) = &mut self.pods {
            mark.is_current = false;
            // Whatever forbids it may also have made the calls fail, so the pods get another try.
            if !mark.has_retried && mark.stuck_since.take().is_some() {
                mark.has_retried = true;
            }
        }
    }

    pub(crate) fn await_settling(&mut self, now: Moment) {
        if let Some(mark) = &mut self.pods {
            mark.settling_since.get_or_insert(now);
        }
    }

    /// Begins the second step, after a fresh read of the Lease has shown this fingerprint.
    pub(crate) const fn mark_all_pods(&mut self, now: Moment, lease: Option<u64>) {
        if let Some(mark) = &mut self.pods {
            mark.progress = Progress::MarkingAll { since: now };
            mark.decision.lease = lease;
        }
    }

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

    /// Leaves a process pause out of the node mark delay.
    pub(crate) fn skip_pause(&mut self, now: Moment, missed: Duration) {
        if let Some(mark) = &mut self.pods {
            mark.since = (mark.since + missed).min(now);
        }
    }

    pub(crate) fn end_pod_mark(&mut self) {
        self.pods = None;
    }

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

    /// The decision that is queued at the writer.
    pub(crate) fn pending(&self) -> Option<Write> {
        self.write.filter(|write| write.state == Pending)
    }

    /// The decision, unless it has failed or was withdrawn.
    pub(crate) fn standing(&self) -> Option<Write> {
        self.write
            .filter(|write| !matches!(write.state, RetryAt(_)))
    }

    pub(crate) const fn pods(&self) -> Option<PodMark> {
        self.pods
    }

    /// Whether the pods are marked on a decision that still holds.
    pub(crate) fn is_marking_pods(&self) -> bool {
        self.pods.is_some_and(|mark| mark.is_current)
    }

    /// Whether the pods are marked because the host hung, and no other rule has marked them since.
    pub(crate) fn is_marked_as_hung(&self) -> bool {
        self.pods.is_some_and(|mark| mark.decision.is_for_hang)
    }

    /// Whether the second step is marking them.
    pub(crate) fn is_marking_all_pods(&self) -> bool {
        let is_marking_all = |mark: PodMark| matches!(mark.progress, Progress::MarkingAll { .. });
        self.is_marking_pods() && self.pods.is_some_and(is_marking_all)
    }

    /// Whether a decision has yet to show on the Node, or to end.
    pub(crate) fn is_in_progress(&self) -> bool {
        self.pods.is_some() || self.write.is_some_and(|write| write.state != Shown)
    }

    /// One time per past incident, oldest first: when the Node was marked, or else when the mark of its pods ended. At
    /// most [`INCIDENTS_KEPT`].
    pub(crate) fn incidents(&self) -> &[Moment] {
        &self.incidents
    }

    /// The factor of flap damping: 2 for a third incident within its window, then 4 and 8.
    pub(crate) fn damping(&self, now: Moment) -> u32 {
        let is_recent = |at: &&Moment| now.since(**at) <= DAMPING_WINDOW;
        let this_incident = self.incidents.iter().filter(is_recent).count() + 1;
        let doublings = (this_incident + 1).saturating_sub(DAMPING_FROM as usize);
        1 << doublings.min(DAMPING_POWER_MAX as usize)
    }
}

#[cfg(test)]
mod tests;
