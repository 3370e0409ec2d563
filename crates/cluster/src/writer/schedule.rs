//! The pure part of the condition writer: which decisions are written next, and when none is.
//!
//! Its driver says what the clock shows and whether we may write, makes the attempts that
//! [`Schedule::due`] begins, and hands in how each ended. The simulator drives the same code in
//! virtual time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use swimlet_protocol::Moment;
use swimlet_verdict::{Decision, NodeUid, Policy, WriteOutcome};

use super::WriterStats;
use crate::fault::Fault;
use crate::limits::NODES_MAX;
pub use crate::limits::WRITES_AT_ONCE;
use swimlet_protocol::Backoff;

/// Decisions that wait, one per Node: as many as there can be Nodes, because a judge may find
/// them all dead in one look.
const PENDING_MAX: usize = NODES_MAX;
/// Longest time from the moment at which a decision is handed in to the begin of its attempt.
///
/// The node may be alive again by then without a trace on its Node object, and the judge, whose
/// word would have withdrawn the decision, may be late itself. The third of 5,000 Nodes that a
/// zone has is begun within this time at 420 Nodes a second, where 660 patches a second were seen
/// of a real API server. Of what remains the judge decides anew at once, on what it knows by then;
/// the oldest go first, so that each time some are written however slow the server is.
const DECISION_AGE_MAX: Duration = Duration::from_secs(4);
/// Longest time from the begin of an attempt to its patch. A read takes some ms; one that takes
/// this long was slow, or this process did not run meanwhile, and then the node may be alive
/// again without its Ready condition having changed.
const READ_AGE_MAX: Duration = Duration::from_secs(2);
/// The maximum interval between calls to [`Schedule::due`].
pub const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A longer gap between two looks at what is due is a pause of this process, not a busy machine.
const PAUSED: Duration = Duration::from_millis(1_500);
/// Longest pause that a server may ask for, before jitter. The API server's own priority and
/// fairness asks for seconds; a proxy that says an hour must not close the writer for as long.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// The queue of decisions to write, at most one per Node, and the writer's back-off state.
#[derive(Debug)]
pub struct Schedule {
    /// Places grow, so that they order by age: the oldest decision is the first, and none is
    /// passed over for ever by others.
    waiting: BTreeMap<u64, Waiting>,
    places: BTreeMap<NodeUid, u64>,
    next_place: u64,
    busy: BTreeMap<NodeUid, Arc<AtomicBool>>,
    /// When [`Schedule::due`] was asked last.
    looked: Moment,
    closed_until: Option<Moment>,
    backoff: Backoff,
    /// The Node that was refused last, if nothing was written since.
    refused: Option<NodeUid>,
    stats: Arc<WriterStats>,
}

#[derive(Debug)]
struct Waiting {
    decision: Decision,
    policy: Option<Policy>,
    since: Moment,
}

/// A decision whose write attempt has started.
#[derive(Clone, Debug)]
pub struct Begun {
    /// The decision to write.
    pub decision: Decision,
    /// The policy under which it was made.
    pub(super) policy: Option<Policy>,
    began: Moment,
    /// Set when the decision is withdrawn meanwhile.
    withdrawn: Arc<AtomicBool>,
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
    /// Whether the patch must not be sent any more: the decision was withdrawn, or the reads
    /// before it took too long.
    #[must_use]
    pub fn is_void(&self, now: Moment) -> bool {
        self.is_withdrawn() || now.since(self.began) > READ_AGE_MAX
    }

    /// Returns whether the decision was withdrawn.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn.load(Ordering::Relaxed)
    }
}

impl Schedule {
    /// Creates an empty schedule. `seed` determines the back-off jitter.
    #[must_use]
    pub fn new(now: Moment, stats: Arc<WriterStats>, seed: u64) -> Self {
        Self {
            waiting: BTreeMap::new(),
            places: BTreeMap::new(),
            next_place: 0,
            busy: BTreeMap::new(),
            looked: now,
            closed_until: None,
            backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(10), seed),
            refused: None,
            stats,
        }
    }

    /// Queues a decision; the newest per Node wins. A decision that does not mark the node
    /// withdraws a queued one, and one in progress that has not sent its patch.
    ///
    /// # Errors
    /// Returns the decision if the queue already holds the maximum number of Nodes. A withdrawal
    /// always succeeds.
    pub fn put(&mut self, now: Moment, decision: Decision) -> Result<(), Box<Decision>> {
        self.put_with_policy(now, decision, None)
    }

    /// Like [`Self::put`], for a decision that was made under `policy`.
    pub(super) fn put_with_policy(
        &mut self,
        now: Moment,
        decision: Decision,
        policy: Option<Policy>,
    ) -> Result<(), Box<Decision>> {
        add_one(&self.stats.decisions);
        let writes = decision.verdict.reason().is_some();
        if !writes && let Some(withdrawn) = self.busy.get(&decision.node.uid) {
            withdrawn.store(true, Ordering::Relaxed);
        }
        if self.remove(&decision.node.uid).is_some() {
            add_one(&self.stats.replaced);
        }
        if writes {
            if self.waiting.len() >= PENDING_MAX {
                add_one(&self.stats.overflow);
                return Err(Box::new(decision));
            }
            self.push(now, decision, policy);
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
        let gap = now.since(self.looked);
        self.looked = now;
        if gap > PAUSED {
            // The nodes may have answered meanwhile, and a kubelet that was never written off
            // leaves no trace.
            self.withdraw_busy();
            self.give_back_all(WriteOutcome::Superseded, &mut due);
        }
        let opens = self.closed_until.take_if(|until| *until <= now).is_some();
        if !may_act {
            // Nor when we may write again: a leader waits before its first write, and what was
            // decided before it lost the Lease is not of its time.
            self.withdraw_busy();
            add(&self.stats.unauthorized, self.waiting.len());
            self.give_back_all(WriteOutcome::Failed, &mut due);
            return due;
        }
        if self.closed_until.is_some() {
            return due;
        }
        if opens {
            // What waited was decided on what was known before.
            add(&self.stats.asked_anew, self.waiting.len());
            self.give_back_all(WriteOutcome::Failed, &mut due);
        }
        while let Some(decision) = self.take_aged(now) {
            due.back.push((decision, WriteOutcome::Superseded));
        }
        while self.busy.len() < WRITES_AT_ONCE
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
        self.busy.remove(&decision.node.uid);
        match result {
            Ok(outcome) => {
                self.count(outcome);
                Ended::Tell(Box::new(decision), outcome)
            }
            Err(fault) => {
                add_one(&self.stats.failed);
                self.rest(now, &decision.node.uid, fault);
                let Some(until) = self.closed_until else {
                    return Ended::Tell(Box::new(decision), WriteOutcome::Failed);
                };
                if !self.places.contains_key(&decision.node.uid) {
                    // It needs no policy: it is returned to the judge when the back-off ends.
                    self.push(now, decision, None);
                }
                Ended::Rests(until)
            }
        }
    }

    /// Returns the end of the current back-off, if any.
    #[must_use]
    pub fn rests_until(&self) -> Option<Moment> {
        self.closed_until
    }

    /// How many Nodes wait or are being written.
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiting.len() + self.busy.len()
    }

    /// Whether no Node waits or is being written.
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
            WriteOutcome::Superseded => &stats.superseded,
            WriteOutcome::Conflict => &stats.conflicts,
            WriteOutcome::Gone => &stats.gone,
            WriteOutcome::Failed => &stats.unauthorized,
        });
        // Only a patch that got through shows that patches get through.
        if outcome == WriteOutcome::Written {
            self.refused = None;
        }
        if got_through(outcome) {
            self.backoff.reset();
        }
    }

    /// Closes the writer for a while, unless the fault is one Node's own.
    ///
    /// One object that an admission rule protects, or that is invalid by itself, must not keep
    /// the others from being written, however often the judge decides about it. Two that are
    /// refused, with no write between them, are the server's word to us.
    fn rest(&mut self, now: Moment, node: &NodeUid, fault: &Fault) {
        if matches!(
            fault,
            Fault::Forbidden { .. } | Fault::Refused { .. } | Fault::Unusable(_)
        ) {
            let before = self.refused.replace(node.clone());
            if before.is_none_or(|before| before == *node) {
                return;
            }
        }
        let until = now + self.backoff.next(asked_pause(fault));
        self.closed_until = Some(self.closed_until.map_or(until, |before| before.max(until)));
    }

    /// The oldest decision about a Node that is not being written, to be written now.
    fn begin(&mut self, now: Moment) -> Option<Begun> {
        // Not two attempts on one Node. As many are passed over as attempts are under way.
        let uid = self
            .waiting
            .values()
            .map(|waiting| &waiting.decision.node.uid)
            .find(|uid| !self.busy.contains_key(*uid))?
            .clone();
        let Waiting {
            decision, policy, ..
        } = self.remove(&uid)?;
        let withdrawn = Arc::new(AtomicBool::new(false));
        self.busy.insert(uid, Arc::clone(&withdrawn));
        Some(Begun {
            decision,
            policy,
            began: now,
            withdrawn,
        })
    }

    /// Takes out a decision that is too old to be begun.
    fn take_aged(&mut self, now: Moment) -> Option<Decision> {
        let oldest = self.waiting.first_entry()?;
        if now.since(oldest.get().since) <= DECISION_AGE_MAX {
            return None;
        }
        let uid = oldest.get().decision.node.uid.clone();
        add_one(&self.stats.aged);
        Some(self.remove(&uid)?.decision)
    }

    /// Everything that waits, the oldest first.
    fn give_back_all(&mut self, outcome: WriteOutcome, due: &mut Due) {
        self.places.clear();
        let waiting = std::mem::take(&mut self.waiting).into_values();
        due.back
            .extend(waiting.map(|waiting| (waiting.decision, outcome)));
    }

    /// Withdraws every attempt that has not sent its patch yet.
    fn withdraw_busy(&self) {
        for withdrawn in self.busy.values() {
            withdrawn.store(true, Ordering::Relaxed);
        }
    }

    fn push(&mut self, now: Moment, decision: Decision, policy: Option<Policy>) {
        let place = self.next_place;
        self.next_place += 1;
        self.places.insert(decision.node.uid.clone(), place);
        let since = now;
        self.waiting.insert(
            place,
            Waiting {
                decision,
                policy,
                since,
            },
        );
    }

    fn remove(&mut self, uid: &NodeUid) -> Option<Waiting> {
        let place = self.places.remove(uid)?;
        self.waiting.remove(&place)
    }
}

/// Whether that outcome shows that the server takes what we send it. Reads go on being answered
/// while patches are throttled, so what a read settled shows nothing, and a conflict comes from a
/// server that may be just as busy.
const fn got_through(outcome: WriteOutcome) -> bool {
    matches!(outcome, WriteOutcome::Written | WriteOutcome::WouldWrite)
}

/// How long the server asks to be left alone, as far as we heed it.
fn asked_pause(fault: &Fault) -> Option<Duration> {
    fault.retry_after().map(|asked| asked.min(RETRY_AFTER_MAX))
}

fn add_one(counter: &AtomicU64) {
    add(counter, 1);
}

fn add(counter: &AtomicU64, many: usize) {
    counter.fetch_add(many as u64, Ordering::Relaxed);
}

#[cfg(test)]
mod tests;
