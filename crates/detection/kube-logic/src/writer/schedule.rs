//! The writer's queue and back-off, without I/O: which decisions to write next, and when to write
//! none.
//!
//! The caller supplies the time and whether it may write, runs the attempts that [`Schedule::due`]
//! returns, and reports how each ended. The simulator drives the same code in virtual time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use swimlet_judge::{Decision, IN_TREE_GRACE, NodeUid, WriteOutcome};
use swimlet_protocol::{Backoff, Moment};

use super::WriterStats;
use super::deadlines::Deadlines;
use crate::fault::Fault;
use crate::limits::NODES_MAX;
pub(crate) use crate::limits::WRITES_AT_ONCE;

/// The queue's capacity: one decision for every possible Node, because the judge may find them all
/// failed at once.
const PENDING_MAX: usize = NODES_MAX;
/// The maximum interval between calls to [`Schedule::due`].
pub const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The longest Retry-After that is honoured, before jitter. API Priority and Fairness asks for
/// seconds, and a proxy that asks for an hour must not stop marking for that long.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// The queue of decisions to write, at most one per Node, and the writer's back-off state.
#[derive(Debug)]
pub struct Schedule {
    /// By sequence number, so that the oldest decision is first and none starves.
    waiting: BTreeMap<u64, Waiting>,
    sequence_of: BTreeMap<NodeUid, u64>,
    next_sequence: u64,
    in_flight: BTreeMap<NodeUid, Arc<AtomicBool>>,
    /// When [`Schedule::due`] was last called.
    last_poll: LastPoll,
    backoff_until: Option<Moment>,
    backoff: Backoff,
    /// The last Node whose write was rejected, unless a patch has succeeded since.
    refused: Option<NodeUid>,
    deadlines: Deadlines,
    stats: Arc<WriterStats>,
}

#[derive(Debug)]
struct Waiting {
    decision: Decision,
    since: Moment,
}

/// A decision whose write attempt has started.
#[derive(Clone, Debug)]
pub struct Begun {
    /// The decision to write.
    pub decision: Decision,
    /// The time limits of the attempt.
    pub deadlines: Deadlines,
    began: Moment,
    last_poll: LastPoll,
    withdrawal: Arc<AtomicBool>,
}

/// When the schedule was last polled. Attempts read it, because after a freeze they may run first.
#[derive(Clone, Debug)]
struct LastPoll(Arc<AtomicU64>);

impl LastPoll {
    fn set(&self, now: Moment) {
        self.0.store(now.as_micros(), Ordering::Release);
    }

    fn age(&self, now: Moment) -> Duration {
        now.since(Moment::from_micros(self.0.load(Ordering::Acquire)))
    }
}

/// The work that is due now.
#[derive(Debug, Default)]
#[must_use = "the judge waits for what is given back, and a begun attempt for its end"]
pub struct Due {
    /// The decisions returned to the judge unwritten, each with its outcome.
    pub back: Vec<(Decision, WriteOutcome)>,
    /// The write attempts to start.
    pub begin: Vec<Begun>,
}

/// The action to take after a write attempt ends.
#[derive(Debug)]
#[must_use = "the judge waits for the outcome"]
pub enum Ended {
    /// Report this decision's outcome to the judge.
    Tell(Box<Decision>, WriteOutcome),
    /// The writer backs off until this time. The decision is queued again unless a newer one is,
    /// and the judge is notified only when a retry makes sense.
    Rests(Moment),
}

impl Begun {
    /// Returns whether the patch must not be sent, because the decision was withdrawn or the reads
    /// took too long. Once the failure is as old as Kubernetes' grace period, both reads may take their
    /// whole timeout: otherwise a slow API server would prevent the mark for ever.
    #[must_use]
    pub fn is_void(&self, now: Moment) -> bool {
        let was_frozen = self.last_poll.age(now) > self.deadlines.poll_gap;
        let is_old = self.decision.is_overdue || self.decision.evidence.duration >= IN_TREE_GRACE;
        let limit = if is_old && !was_frozen {
            2 * self.deadlines.read_call
        } else {
            self.deadlines.before_patch
        };
        self.is_withdrawn() || now.since(self.began) > limit
    }

    /// Returns whether the decision was withdrawn.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawal.load(Ordering::Relaxed)
    }
}

impl Schedule {
    /// Creates an empty schedule. `seed` determines the back-off jitter.
    #[must_use]
    pub fn new(now: Moment, stats: Arc<WriterStats>, seed: u64) -> Self {
        Self {
            waiting: BTreeMap::new(),
            sequence_of: BTreeMap::new(),
            next_sequence: 0,
            in_flight: BTreeMap::new(),
            last_poll: LastPoll(Arc::new(now.as_micros().into())),
            backoff_until: None,
            backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(10), seed),
            refused: None,
            deadlines: Deadlines::DEFAULT,
            stats,
        }
    }

    /// Replaces the default time limits.
    #[must_use]
    pub fn with_deadlines(self, deadlines: Deadlines) -> Self {
        Self { deadlines, ..self }
    }

    /// Queues a decision; the newest per Node wins. A decision that does not mark the node
    /// withdraws a queued one, and one in progress that has not sent its patch.
    ///
    /// # Errors
    /// Returns the decision if the queue already holds the maximum number of Nodes. A withdrawal
    /// always succeeds.
    pub fn put(&mut self, now: Moment, decision: Decision) -> Result<(), Box<Decision>> {
        let writes = decision.verdict.reason().is_some();
        if !writes && let Some(withdrawal) = self.in_flight.get(&decision.node.uid) {
            withdrawal.store(true, Ordering::Relaxed);
        }
        if self.remove(&decision.node.uid).is_some() {
            add_one(&self.stats.replaced);
        }
        if writes {
            if self.waiting.len() >= PENDING_MAX {
                add_one(&self.stats.overflow);
                return Err(Box::new(decision));
            }
            self.push(now, decision);
        }
        Ok(())
    }

    /// Returns the work that is due. No attempt starts without leadership, while marking is paused
    /// or while the writer backs off. Decisions queued too long are returned even if no write slot
    /// is free, so that the judge decides again at once.
    ///
    /// Call it at least every [`LOOK_EVERY`], and whenever something may have changed.
    pub fn due(&mut self, now: Moment, may_act: bool) -> Due {
        let mut due = Due::default();
        if self.last_poll.age(now) > self.deadlines.poll_gap {
            // This process was frozen. Nodes may have recovered meanwhile, which does not show on a
            // Node that was never marked.
            self.withdraw_in_flight();
            self.return_all(WriteOutcome::Late, &mut due);
        }
        // Only after withdrawing: a write in flight takes a recent poll to mean that there was no freeze.
        self.last_poll.set(now);
        let backoff_ended = self.backoff_until.take_if(|until| *until <= now).is_some();
        if !may_act {
            // Decisions must not survive until the next leadership, because a new leader waits
            // before its first write.
            self.withdraw_in_flight();
            add(&self.stats.unauthorized, self.waiting.len());
            self.return_all(WriteOutcome::Failed, &mut due);
            return due;
        }
        if self.backoff_until.is_some() {
            return due;
        }
        if backoff_ended {
            // Decisions queued during the back-off rest on old evidence.
            add(&self.stats.asked_anew, self.waiting.len());
            self.return_all(WriteOutcome::Failed, &mut due);
        }
        while let Some(decision) = self.take_aged(now) {
            due.back.push((decision, WriteOutcome::Late));
        }
        while self.in_flight.len() < WRITES_AT_ONCE
            && let Some(begun) = self.begin(now)
        {
            due.begin.push(begun);
        }
        due
    }

    /// Records how a write attempt ended. After an API server fault the writer backs off, unless
    /// the fault is specific to one Node.
    pub fn ended(
        &mut self,
        now: Moment,
        decision: Decision,
        result: Result<WriteOutcome, &Fault>,
    ) -> Ended {
        self.in_flight.remove(&decision.node.uid);
        match result {
            Ok(outcome) => {
                self.count(outcome);
                Ended::Tell(Box::new(decision), outcome)
            }
            Err(fault) => {
                add_one(&self.stats.failed);
                self.back_off(now, &decision.node.uid, fault);
                let Some(until) = self.backoff_until else {
                    return Ended::Tell(Box::new(decision), WriteOutcome::Failed);
                };
                if !self.sequence_of.contains_key(&decision.node.uid) {
                    // It is returned to the judge when the back-off ends.
                    self.push(now, decision);
                }
                Ended::Rests(until)
            }
        }
    }

    /// Returns the end of the current back-off, if any.
    #[must_use]
    pub fn rests_until(&self) -> Option<Moment> {
        self.backoff_until
    }

    /// Returns the number of decisions that are queued or being written.
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiting.len() + self.in_flight.len()
    }

    /// Returns whether no decision is queued or being written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn count(&mut self, outcome: WriteOutcome) {
        let stats = &self.stats;
        add_one(match outcome {
            WriteOutcome::Written => &stats.written,
            WriteOutcome::WouldWrite => &stats.would_write,
            WriteOutcome::PodsOnly => &stats.pods_only,
            WriteOutcome::WouldMarkPods => &stats.would_mark_pods,
            WriteOutcome::Superseded | WriteOutcome::Withdrawn | WriteOutcome::Late => {
                &stats.superseded
            }
            WriteOutcome::Conflict => &stats.conflicts,
            WriteOutcome::Gone => &stats.gone,
            WriteOutcome::Failed => &stats.unauthorized,
        });
        if outcome == WriteOutcome::Written {
            self.refused = None;
        }
        if ends_backoff(outcome) {
            self.backoff.reset();
        }
    }

    /// Starts a back-off, unless the fault is specific to one Node.
    ///
    /// One Node that is invalid or protected by an admission rule must not block the others,
    /// however often the judge retries it. Rejections of two different Nodes without a successful
    /// patch between them indicate a general fault.
    fn back_off(&mut self, now: Moment, node: &NodeUid, fault: &Fault) {
        if matches!(
            fault,
            Fault::Forbidden { .. } | Fault::Refused { .. } | Fault::Unusable(_)
        ) {
            let before = self.refused.replace(node.clone());
            if before.is_none_or(|before| before == *node) {
                return;
            }
        }
        let until = now + self.backoff.next(capped_retry_after(fault));
        self.backoff_until = Some(self.backoff_until.map_or(until, |before| before.max(until)));
    }

    /// Starts the oldest decision whose Node has no attempt in flight. Replicas come first: they still
    /// get traffic, and the marks of a zone's Nodes keep the API server busy for many seconds.
    fn begin(&mut self, now: Moment) -> Option<Begun> {
        let mut ready = (self.waiting.values())
            .map(|waiting| &waiting.decision)
            .filter(|decision| !self.in_flight.contains_key(&decision.node.uid));
        let for_replicas = (ready.clone()).find(|decision| decision.node_mark_in.is_some());
        let uid = for_replicas.or_else(|| ready.next())?.node.uid.clone();
        let decision = self.remove(&uid)?;
        let withdrawal = Arc::<AtomicBool>::default();
        self.in_flight.insert(uid, Arc::clone(&withdrawal));
        Some(Begun {
            decision,
            deadlines: self.deadlines,
            began: now,
            last_poll: self.last_poll.clone(),
            withdrawal,
        })
    }

    /// Removes the oldest decision if it has been queued too long.
    fn take_aged(&mut self, now: Moment) -> Option<Decision> {
        let oldest = self.waiting.first_entry()?;
        if now.since(oldest.get().since) <= self.deadlines.queued {
            return None;
        }
        let uid = oldest.get().decision.node.uid.clone();
        add_one(&self.stats.aged);
        self.remove(&uid)
    }

    /// Moves every queued decision to `due.back`, oldest first.
    fn return_all(&mut self, outcome: WriteOutcome, due: &mut Due) {
        self.sequence_of.clear();
        let waiting = std::mem::take(&mut self.waiting).into_values();
        due.back
            .extend(waiting.map(|waiting| (waiting.decision, outcome)));
    }

    /// Withdraws every attempt that has not sent its patch yet.
    fn withdraw_in_flight(&self) {
        for withdrawal in self.in_flight.values() {
            withdrawal.store(true, Ordering::Relaxed);
        }
    }

    fn push(&mut self, since: Moment, decision: Decision) {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.sequence_of.insert(decision.node.uid.clone(), sequence);
        self.waiting.insert(sequence, Waiting { decision, since });
    }

    fn remove(&mut self, uid: &NodeUid) -> Option<Decision> {
        let sequence = self.sequence_of.remove(uid)?;
        Some(self.waiting.remove(&sequence)?.decision)
    }
}

/// Returns whether an outcome ends the back-off. Reads may succeed while patches are throttled, and
/// an overloaded server returns conflicts too, so neither counts.
const fn ends_backoff(outcome: WriteOutcome) -> bool {
    matches!(outcome, WriteOutcome::Written | WriteOutcome::WouldWrite)
}

fn capped_retry_after(fault: &Fault) -> Option<Duration> {
    fault.retry_after().map(|delay| delay.min(RETRY_AFTER_MAX))
}

fn add_one(counter: &AtomicU64) {
    add(counter, 1);
}

fn add(counter: &AtomicU64, many: usize) {
    counter.fetch_add(many as u64, Ordering::Relaxed);
}

#[cfg(test)]
mod tests;
