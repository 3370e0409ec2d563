//! Whose pods to mark and when, as a state machine without I/O. The simulator drives it too.
//!
//! The judge gives each node a [`PodOrder`]. While that is [`PodOrder::Mark`], this machine has the pods of
//! the node's *outage* marked:
//!
//! | An outage begins with | It covers | It ends when |
//! | --- | --- | --- |
//! | a decision whose Node must wait | the node's replicas | the order changes, or the Node is Unknown |
//! | swimlet's Unknown | all its pods, and those that become Ready again | the condition changes |
//! | another writer's Unknown | all its pods | the condition changes |
//!
//! Followers track outages too, so a new leader finishes what its predecessor left. The driver runs
//! the passes of [`PodMarks::due`], and checks [`PodMarks::may_mark`] before each patch.
//!
//! Kubernetes marks no pods under swimlet's Unknown, and a kubelet may revert the marks of its pods and fail
//! before it reverts its Node's. So the pods of such a Node are listed again and again.
//!
//! `restore.rs` undoes the marks of replicas.

mod outage;
mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::{ApiHealth, Decision, Mode, NodeRef, NodeSeen, NodeUid, PodOrder};
use swimlet_protocol::{Backoff, Moment, NodeName};

pub(crate) use self::outage::Cause;
pub use self::outage::{Check, Outage};
pub use self::restore::{MarkedPod, Restore};
use crate::limits::{NODES_AT_ONCE, RETRY_AFTER_MAX};

/// The maximum age of the live Node read on which a pod's patch relies. If the kubelet reverts the
/// mark, patches stop within this time even if the watch lags.
pub const NODE_READ_AGE_MAX: Duration = Duration::from_secs(2);
/// The age from which an Unknown has outlasted a live kubelet's status loop and its slow request.
const UNREVERTED_AFTER: Duration = Duration::from_secs(15);
/// The age of a mark from which its kubelet may have worked again for a whole heartbeat period.
const OUTDATED_AFTER: Duration = Duration::from_secs(10);
/// After how many API outages a mark's pods wait for a revert. The loss of one API server can cause two
/// outages, and a flapping one must not postpone the pods for ever.
const REVERTS_AWAITED_MAX: u8 = 3;
/// How long a Node's pods wait for the marks of other Nodes, which can take minutes behind a slow API server.
const BACKLOG_WAIT: Duration = Duration::from_secs(30);
/// How long the judge's orders about replicas count after its latest tick. Only a stalled judge lets that expire.
const ORDERS_VALID_FOR: Duration = Duration::from_secs(3);
/// How long a pod that is Ready again after swimlet's mark stays so. Its kubelet ran, and a running one
/// reverts the Node or shows its life within two status loops.
const REVERTED_WITHIN: Duration = Duration::from_secs(22);
/// How often a marked Node's pods are listed. With [`REVERTED_WITHIN`], it is less than Kubernetes' 40 s.
const RECHECK_EVERY: Duration = Duration::from_secs(10);
/// The least time between those lists, whichever Nodes they are for.
const RECHECK_SPACING: Duration = Duration::from_millis(500);
/// The least delay between two lists of a blocked Node's pods, per unfinished Node. It limits these
/// lists to ten per second, however many Nodes a pause blocks.
const RELIST_SPACING: Duration = Duration::from_millis(100);

/// The driver's clock and permissions.
#[derive(Clone, Copy)]
pub struct Now<'a> {
    /// The time on a monotonic clock.
    pub moment: Moment,
    /// Whether this aggregator is the leader and writes are not paused.
    pub may_act: bool,
    /// Returns a Node's mode.
    pub mode_of: &'a dyn Fn(&NodeName) -> Mode,
}

/// How a pass over a Node's pods ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassEnd {
    /// Every pod was handled, and this many were marked.
    Done(usize),
    /// It found Ready pods, and may not mark them yet.
    Blocked,
    /// The live read or [`PodMarks::may_mark`] stopped it.
    Interrupted,
    /// A call failed, with this Retry-After.
    Failed(Option<Duration>),
}

/// The outages of all Nodes. The Node cache bounds its size.
#[derive(Debug, Default)]
pub struct PodMarks {
    /// Every Node that exists, which includes those of `outages`.
    nodes: BTreeMap<NodeUid, KnownNode>,
    outages: BTreeMap<NodeUid, State>,
    /// The nodes whose order is [`PodOrder::Restore`].
    returned: BTreeSet<NodeRef>,
    /// The nodes with an open case, and when the judge last listed them.
    open_cases: BTreeSet<NodeName>,
    judged_at: Option<Moment>,
    next_recheck: Moment,
    /// The passes in progress. One may outlast its outage.
    running: usize,
    /// The restores in progress.
    restoring: usize,
    /// No pass begins before this time, because of a Retry-After.
    backoff_until: Option<Moment>,
    api_fails_since: Option<Moment>,
    /// The latest time in which this aggregator's API calls failed.
    api_outage: Option<Range<Moment>>,
    seed: u64,
}

#[derive(Debug, Default)]
struct KnownNode {
    is_on_hold: bool,
    order: PodOrder,
    /// The replicas that this leader has marked and not restored; at most the node's pods.
    marked: Vec<MarkedPod>,
    /// No restore begins before this time, after one that did not finish.
    restore_at: Moment,
}

#[derive(Debug)]
struct State {
    outage: Outage,
    seen_at: Moment,
    /// When the latest pass ended, or else `seen_at`.
    listed_at: Moment,
    /// How many pods the latest list showed as Ready, less those marked since.
    ready_pods: Option<usize>,
    /// Whether further Ready pods would be the work of their kubelet.
    may_be_reverted: bool,
    /// Whether the latest pass began only to look for such pods, and no order has come since.
    is_recheck: bool,
    revert_awaited_until: Option<Moment>,
    reverts_awaited: u8,
    stage: Stage,
    backoff: Backoff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting(Moment),
    /// Writes were not allowed. The next pass begins once they are, and at this time at the latest.
    Blocked(Moment),
    Running,
    Done,
}

/// What begins, confirms and ends an outage.
impl PodMarks {
    /// Creates a machine without Nodes. `seed` determines the back-off jitter.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// Records a Node from the watch. Its Ready condition may begin or end an outage.
    pub fn node_updated(&mut self, now: Moment, seen: &NodeSeen) {
        let node = self.nodes.entry(seen.node.uid.clone()).or_default();
        node.is_on_hold = seen.hold;
        if let Some(outage) = Outage::new(&seen.node, seen.ready.as_ref()) {
            self.begin(now, &seen.node, outage.cause);
        } else if !self.outage(&seen.node).is_some_and(Outage::is_pods_only) {
            self.outages.remove(&seen.node.uid);
        }
    }

    /// Forgets a Node that was deleted or replaced.
    pub fn node_removed(&mut self, node: &NodeRef) {
        self.nodes.remove(&node.uid);
        self.outages.remove(&node.uid);
        self.returned.remove(node);
    }

    /// Records this aggregator's mark of a Node, so that its pods need not wait for the watch.
    pub fn node_marked(&mut self, now: Moment, node: &NodeRef, transition: Option<i64>) {
        self.begin(now, node, Cause::OwnMark { transition });
        if let Some(state) = self.outages.get_mut(&node.uid) {
            state.revert_awaited_until = None;
            state.reverts_awaited = 0;
        }
    }

    /// Records whether this aggregator's API calls succeed. A repeat changes nothing.
    pub fn set_api_health(&mut self, now: Moment, health: ApiHealth) {
        if health == ApiHealth::Failing {
            self.api_fails_since.get_or_insert(now);
        } else if let Some(failed_at) = self.api_fails_since.take() {
            let api_outage = self.api_outage.insert(failed_at..now);
            for state in self.outages.values_mut() {
                state.await_revert(api_outage);
            }
        }
    }

    /// Records a decision that has passed the writer's checks, and whose Node must wait.
    pub fn pods_only(&mut self, now: Moment, decision: &Decision, is_withdrawn: bool) {
        let node = &decision.node;
        if !is_withdrawn && self.outage(node).is_none_or(Outage::is_pods_only) {
            self.begin(now, node, Cause::Decision(Arc::new(decision.clone())));
        }
    }

    /// Records the judge's new order for a node's pods.
    pub fn set_order(&mut self, now: Moment, node: &NodeRef, order: PodOrder) {
        let Some(known) = self.nodes.get_mut(&node.uid) else {
            return;
        };
        if std::mem::replace(&mut known.order, order) == order {
            return;
        }
        self.returned.remove(node);
        match order {
            PodOrder::Leave => known.marked = Vec::new(),
            PodOrder::Restore => drop(self.returned.insert(node.clone())),
            PodOrder::Mark | PodOrder::Wait => {}
        }
        let Some(state) = self.outages.get_mut(&node.uid) else {
            return;
        };
        state.is_recheck &= order != PodOrder::Mark;
        let is_finished = state.stage == Stage::Done && !state.outage.is_own_mark();
        if order != PodOrder::Mark {
            state.may_be_reverted = true;
            if state.outage.is_pods_only() {
                self.outages.remove(&node.uid);
            }
        } else if state.stage != Stage::Running && !is_finished {
            state.stage = Stage::Waiting(now);
            state.backoff.reset();
        }
    }

    /// Records the nodes that have an open case, and that the judge runs.
    pub fn set_open_cases(&mut self, now: Moment, nodes: BTreeSet<NodeName>) {
        (self.open_cases, self.judged_at) = (nodes, Some(now));
    }

    fn begin(&mut self, now: Moment, node: &NodeRef, cause: Cause) {
        let is_known = self.outage(node).is_some_and(|known| known.cause == cause);
        // The response to a patch may arrive after the watch has seen the Node's deletion.
        if is_known || !self.nodes.contains_key(&node.uid) {
            return;
        }
        self.seed = self.seed.wrapping_add(1);
        let node = node.clone();
        let mut state = State {
            outage: Outage { node, cause },
            seen_at: now,
            listed_at: now,
            ready_pods: None,
            may_be_reverted: false,
            is_recheck: false,
            revert_awaited_until: None,
            reverts_awaited: 0,
            stage: Stage::Waiting(now),
            backoff: Backoff::new(Duration::from_secs(1), Duration::from_secs(30), self.seed),
        };
        // The watch may show a mark only after the outage that followed it.
        if let Some(api_outage) = &self.api_outage {
            state.await_revert(api_outage);
        }
        self.outages.insert(state.outage.node.uid.clone(), state);
    }
}

/// Passes.
impl PodMarks {
    /// Returns the passes to begin, and when to call again if nothing else changes. While a
    /// `backlog` of Nodes waits for the writer, only one pass for an Unknown runs, if that is 30 s old.
    /// A leader that may not write still lists pods.
    pub fn due(&mut self, now: Now, leads: bool, backlog: usize) -> (Vec<Outage>, Option<Moment>) {
        let mut passes = Vec::new();
        let mut wake = self.backoff_until.filter(|until| *until > now.moment);
        if !leads || wake.is_some() {
            return (passes, wake);
        }
        let mut wake_at = |due: Moment| wake = Some(wake.map_or(due, |wake| wake.min(due)));
        let judge_runs = self.judge_runs(now.moment);
        let mut longest_unlisted: Option<&mut State> = None;
        for (uid, state) in &mut self.outages {
            let node = &self.nodes[uid];
            let (at_once, wait) = match backlog {
                1.. if !state.outage.is_pods_only() => (1, BACKLOG_WAIT),
                _ => (NODES_AT_ONCE, Duration::ZERO),
            };
            let due = match state.stage {
                _ if self.running >= NODES_AT_ONCE => break,
                _ if self.running >= at_once => continue,
                Stage::Running => continue,
                Stage::Blocked(_) if state.may_mark(now, node, judge_runs) => {
                    state.backoff.reset();
                    now.moment
                }
                Stage::Waiting(due) | Stage::Blocked(due) if node.order == PodOrder::Mark => due,
                _ => {
                    let is_older = |other: &&mut State| state.listed_at < other.listed_at;
                    if state.outage.is_own_mark() && longest_unlisted.as_ref().is_none_or(is_older)
                    {
                        longest_unlisted = Some(state);
                    }
                    continue;
                }
            };
            let due = due.max(state.seen_at + wait);
            let due = due.max(state.revert_awaited_until.unwrap_or(due));
            if due > now.moment {
                wake_at(due);
            } else {
                self.running += 1;
                passes.push(state.begin_pass(false));
            }
        }
        if let Some(state) = longest_unlisted.filter(|_| self.running < NODES_AT_ONCE) {
            let due = self.next_recheck.max(state.listed_at + RECHECK_EVERY);
            if due > now.moment {
                wake_at(due);
            } else {
                self.next_recheck = now.moment + RECHECK_SPACING;
                wake_at(self.next_recheck);
                self.running += 1;
                passes.push(state.begin_pass(true));
            }
        }
        (passes, wake)
    }

    /// Returns whether a pod may be patched now, given a recent [`Outage::check`].
    #[must_use]
    pub fn may_mark(&self, now: Now, outage: &Outage) -> bool {
        self.state(outage).is_some_and(|state| {
            let node = &self.nodes[&outage.node.uid];
            state.may_mark(now, node, self.judge_runs(now.moment))
        })
    }

    /// Returns whether the node has an open case.
    #[must_use]
    pub fn has_open_case(&self, node: &NodeName) -> bool {
        self.open_cases.contains(node)
    }

    /// Returns when the failure began for which only replicas are marked.
    pub fn failed_at(&self, outage: &Outage) -> Option<Moment> {
        let Cause::Decision(decision) = &outage.cause else {
            return None;
        };
        Some(self.state(outage)?.seen_at.before(decision.evidence.stood))
    }

    /// Returns whether a pass only checks that no pod has become Ready again.
    pub fn is_recheck(&self, outage: &Outage) -> bool {
        self.state(outage).is_some_and(|state| state.is_recheck)
    }

    /// Returns whether a live read's age counts from its response, and not from its request. A slow
    /// API server would otherwise keep the pods of a marked Node in their Services for ever.
    #[must_use]
    pub fn allows_slow_read(&self, now: Now, outage: &Outage) -> bool {
        let is_old = |state: &State| now.moment.since(state.seen_at) >= UNREVERTED_AFTER;
        !outage.is_pods_only() && self.state(outage).is_some_and(is_old)
    }

    /// Records how many Ready pods a pass has listed. Returns whether some have become Ready again, so that
    /// their kubelet first gets the time to revert the Node's mark too.
    pub fn found_ready_pods(&mut self, now: Moment, outage: &Outage, count: usize) -> bool {
        let Some(state) = self.state_mut(outage) else {
            return false;
        };
        let are_more = count > state.ready_pods.replace(count).unwrap_or(0);
        let are_reverted = are_more && state.may_be_reverted && outage.is_own_mark();
        if are_reverted {
            state.revert_awaited_until = Some(now + REVERTED_WITHIN);
        }
        are_reverted
    }

    /// Records the mark of a pod, with what its restore would need if it was `Ready=True`.
    pub fn pod_marked(&mut self, outage: &Outage, pod: Option<MarkedPod>) {
        if let Some(state) = self.state_mut(outage) {
            state.ready_pods = state.ready_pods.map(|count| count.saturating_sub(1));
            state.may_be_reverted = true;
        }
        let node = self.nodes.get_mut(&outage.node.uid);
        if let Some(node) = node.filter(|node| node.order != PodOrder::Leave) {
            node.marked.extend(pod.filter(|_| outage.is_pods_only()));
        }
    }

    /// Forgets the earlier marks of replicas that are Ready again. Returns whether a pass for replicas must
    /// then wait: their kubelet ran, and the judge has not seen the host return.
    pub fn forget_marks(
        &mut self,
        now: Moment,
        outage: &Outage,
        is_ready: impl Fn(&MarkedPod) -> bool,
    ) -> bool {
        let Some(known) = self.nodes.get_mut(&outage.node.uid) else {
            return false;
        };
        let forgotten = known.marked.extract_if(.., |pod| is_ready(pod)).count();
        let are_reverted = forgotten > 0 && outage.is_pods_only();
        if let Some(state) = self.state_mut(outage).filter(|_| are_reverted) {
            state.revert_awaited_until = Some(now + REVERTED_WITHIN);
        }
        are_reverted
    }

    /// Ends a pass of [`Self::due`]. Returns the back-off before the next one, if one is needed.
    pub fn ended(&mut self, now: Moment, outage: &Outage, end: PassEnd) -> Option<Duration> {
        self.running -= 1;
        let mut retry_after = None;
        if let PassEnd::Failed(Some(delay)) = end {
            retry_after = Some(delay);
            let until = now + delay.min(RETRY_AFTER_MAX);
            self.backoff_until = self.backoff_until.max(Some(until));
        }
        let is_unfinished = |state: &&State| state.stage != Stage::Done;
        let spacing = match end {
            PassEnd::Blocked => self.outages.values().filter(is_unfinished).count() as u32,
            _ => 0,
        };
        let state = self.state_mut(outage)?;
        // The same outage may have ended and begun again meanwhile.
        if state.stage == Stage::Done {
            return None;
        }
        state.listed_at = now;
        if let PassEnd::Done(_) = end {
            (state.stage, state.ready_pods) = (Stage::Done, Some(0));
            state.may_be_reverted = true;
            state.backoff.reset();
            return None;
        }
        let delay = state.backoff.next(retry_after);
        state.stage = match end {
            PassEnd::Blocked => Stage::Blocked(now + delay.max(RELIST_SPACING * spacing)),
            _ => Stage::Waiting(now + delay),
        };
        Some(delay)
    }

    /// Returns the failed Nodes that are Unknown, and whose pods are known or assumed to be Ready.
    pub fn pending(&self) -> Vec<NodeRef> {
        let is_pending = |state: &&State| {
            let outage = &state.outage;
            self.nodes[&outage.node.uid].order == PodOrder::Mark
                && !outage.is_pods_only()
                && (state.ready_pods).map_or(outage.is_own_mark(), |count| count > 0)
        };
        let states = self.outages.values().filter(is_pending);
        let mut nodes = Vec::from_iter(states.map(|state| state.outage.node.clone()));
        nodes.sort_by(|left, right| left.name.cmp(&right.name));
        nodes
    }

    /// Returns the replicas that this leader has marked on the node, unless a pass is marking more.
    pub fn marked_replicas(&self, node: &NodeRef) -> &[MarkedPod] {
        let state = self.outages.get(&node.uid);
        let is_running = state.is_some_and(|state| state.stage == Stage::Running);
        let known = self.nodes.get(&node.uid).filter(|_| !is_running);
        known.map_or(&[], |known| &known.marked)
    }

    /// Returns the Node's current outage.
    #[must_use]
    pub fn outage(&self, node: &NodeRef) -> Option<&Outage> {
        Some(&self.outages.get(&node.uid)?.outage)
    }

    fn state(&self, outage: &Outage) -> Option<&State> {
        let state = self.outages.get(&outage.node.uid);
        state.filter(|state| state.outage == *outage)
    }

    fn state_mut(&mut self, outage: &Outage) -> Option<&mut State> {
        let state = self.outages.get_mut(&outage.node.uid);
        state.filter(|state| state.outage == *outage)
    }

    fn judge_runs(&self, now: Moment) -> bool {
        (self.judged_at).is_some_and(|at| now.since(at) <= ORDERS_VALID_FOR)
    }
}

impl KnownNode {
    fn may_write(&self, now: Now, name: &NodeName) -> bool {
        now.may_act && !self.is_on_hold && (now.mode_of)(name) == Mode::Enforce
    }
}

impl State {
    fn begin_pass(&mut self, is_recheck: bool) -> Outage {
        (self.stage, self.is_recheck) = (Stage::Running, is_recheck);
        self.may_be_reverted |= is_recheck;
        self.outage.clone()
    }

    /// An API outage keeps a kubelet that has recovered from reverting its mark. So the pods of an old mark
    /// wait until a live kubelet has done that.
    fn await_revert(&mut self, api_outage: &Range<Moment>) {
        let age = api_outage.end.since(self.seen_at.min(api_outage.start));
        let until = api_outage.end + UNREVERTED_AFTER;
        let is_outdated = age >= OUTDATED_AFTER && self.seen_at < until;
        if self.outage.is_own_mark() && is_outdated && self.reverts_awaited < REVERTS_AWAITED_MAX {
            self.revert_awaited_until = self.revert_awaited_until.max(Some(until));
            self.reverts_awaited += 1;
        }
    }

    fn may_mark(&self, now: Now, node: &KnownNode, judge_runs: bool) -> bool {
        node.order == PodOrder::Mark
            && (judge_runs || !self.outage.is_pods_only())
            && self.revert_awaited_until <= Some(now.moment)
            && node.may_write(now, &self.outage.node.name)
    }
}

#[cfg(test)]
mod tests;
