//! Whose pods to mark and when, as a state machine without I/O. The simulator drives it too.
//!
//! | An outage begins with | Its pods are marked | It ends when |
//! | --- | --- | --- |
//! | swimlet's Unknown | at once, or 15 s after an API outage | the condition changes |
//! | another writer's Unknown | while the judge finds the node unreachable | the condition changes |
//! | a decision whose Node must wait | while the judge keeps confirming it | it is withdrawn, or the Node is Unknown |
//!
//! Followers track outages too, so a new leader finishes what its predecessor left. The driver runs
//! the passes of [`PodMarks::due`], and checks [`PodMarks::may_mark`] before each patch.
//!
//! `restore.rs` undoes the marks after a brief outage.

#![cfg_attr(
    not(feature = "test-hooks"),
    allow(unreachable_pub, reason = "exported only for the simulator")
)]

mod outage;
mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::{Backoff, Moment, NodeName};
use swimlet_verdict::{ApiHealth, Decision, Mode, NodeRef, NodeSeen, NodeUid, Verdict};

use self::outage::Cause;
pub use self::outage::{Check, Outage};
use self::restore::Absence;
pub use self::restore::{MarkedPod, OBSERVE_EVERY, Restore};
use crate::limits::{NODES_AT_ONCE, RETRY_AFTER_MAX};

/// How long a Node's pods are left alone after its agent answers again. A running kubelet reverts
/// the Unknown within about 10 s.
pub const SPARED_FOR: Duration = Duration::from_secs(30);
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
/// How long a decision permits pod writes unless the judge confirms it again. That happens at least
/// every 2 s, so only a stalled judge lets it expire.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);
/// The least delay between two lists of a blocked Node's pods, per unfinished Node. It limits these
/// lists to ten per second, however many Nodes a pause blocks.
const RELIST_SPACING: Duration = Duration::from_millis(100);
/// The time in which a restore's last patch ends, and reaches a lagging watch cache.
const SECOND_LIST_AFTER: Duration = Duration::from_secs(10);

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
    /// It found Ready pods, and writes were not allowed when it began.
    Blocked,
    /// The live read or [`PodMarks::may_mark`] stopped it.
    Interrupted,
    /// A call failed, with this Retry-After.
    Failed(Option<Duration>),
}

/// The outages of all Nodes. The Node cache bounds its size.
#[derive(Debug, Default)]
pub struct PodMarks {
    /// Every Node that exists, which includes those of `outages` and `absences`.
    nodes: BTreeMap<NodeUid, KnownNode>,
    outages: BTreeMap<NodeUid, State>,
    absences: BTreeMap<NodeUid, Absence>,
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

#[derive(Debug)]
struct KnownNode {
    is_on_hold: bool,
}

#[derive(Debug)]
struct State {
    outage: Outage,
    seen_at: Moment,
    /// When the node was last known to have failed; `None` while another writer's Unknown is unconfirmed.
    confirmed_at: Option<Moment>,
    spared_until: Option<Moment>,
    revert_awaited_until: Option<Moment>,
    reverts_awaited: u8,
    /// Whether a list has shown a Ready pod. Another writer may have marked them all.
    had_ready_pods: bool,
    /// Whether a restore has begun since the last complete pass. A cached list may not show it yet.
    needs_second_list: bool,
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
        let (uid, is_on_hold) = (seen.node.uid.clone(), seen.hold);
        self.nodes.insert(uid, KnownNode { is_on_hold });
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
        self.absences.remove(&node.uid);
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
        if is_withdrawn {
            self.confirm_decision(now, node, false);
        } else if self.outage(node).is_none_or(Outage::is_pods_only) {
            self.begin(now, node, Cause::Decision(Arc::new(decision.clone())));
        }
    }

    /// Records a new verdict. `Alive` spares the pods of an Unknown Node for [`SPARED_FOR`], once
    /// per outage. Returns whether pods begin to wait.
    pub fn verdict_reached(&mut self, now: Moment, node: &NodeRef, verdict: Verdict) -> bool {
        if verdict.reason().is_none() {
            self.confirm_decision(now, node, false);
        }
        let Some(state) = self.outages.get_mut(&node.uid) else {
            return false;
        };
        if state.needs_verdict() && verdict != Verdict::Unreachable {
            state.confirmed_at = None;
        }
        if verdict != Verdict::Alive || state.spared_until.is_some() {
            return false;
        }
        state.spared_until = Some(now + SPARED_FOR);
        state.stage != Stage::Done
    }

    /// Returns the Nodes that need [`Self::confirm_decision`] every second.
    #[must_use]
    pub fn decisions(&self) -> Vec<NodeRef> {
        self.select(|state| state.outage.is_pods_only())
    }

    /// Renews or ends a decision to mark only the Node's pods.
    pub fn confirm_decision(&mut self, now: Moment, node: &NodeRef, is_current: bool) {
        let state = self.outages.get_mut(&node.uid);
        match state.filter(|state| state.outage.is_pods_only()) {
            Some(state) if is_current => state.confirmed_at = Some(now),
            Some(_) => drop(self.outages.remove(&node.uid)),
            None => {}
        }
    }

    /// Returns the Nodes that have another writer's Unknown, and may have Ready pods.
    #[must_use]
    pub fn awaiting_verdict(&self) -> Vec<NodeRef> {
        self.select(|state| state.needs_verdict() && state.stage != Stage::Done)
    }

    /// Sets which Nodes of [`Self::awaiting_verdict`] the judge finds unreachable.
    pub fn confirm_unreachable(&mut self, now: Moment, nodes: &[NodeRef]) {
        let confirmed = BTreeSet::from_iter(nodes.iter().map(|node| &node.uid));
        for (uid, state) in &mut self.outages {
            if !state.needs_verdict() {
                continue;
            }
            if state.confirmed_at.is_none() && state.stage != Stage::Done {
                state.stage = Stage::Waiting(now);
                state.backoff.reset();
            }
            state.confirmed_at = confirmed.contains(uid).then_some(now);
        }
    }

    fn begin(&mut self, now: Moment, node: &NodeRef, cause: Cause) {
        let is_known = self.outage(node).is_some_and(|known| known.cause == cause);
        // The response to a patch may arrive after the watch has seen the Node's deletion.
        if is_known || !self.nodes.contains_key(&node.uid) {
            return;
        }
        if let Some(absence) = self.absences.get_mut(&node.uid) {
            absence.await_return();
        }
        self.seed = self.seed.wrapping_add(1);
        let node = node.clone();
        let mut state = State {
            confirmed_at: (!matches!(cause, Cause::OtherWriter { .. })).then_some(now),
            outage: Outage { node, cause },
            seen_at: now,
            spared_until: None,
            revert_awaited_until: None,
            reverts_awaited: 0,
            had_ready_pods: false,
            needs_second_list: false,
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
    /// `backlog` of Nodes waits for the writer, only one pass runs, for an outage of 30 s or more.
    /// A leader that may not write still lists pods.
    pub fn due(&mut self, now: Now, leads: bool, backlog: usize) -> (Vec<Outage>, Option<Moment>) {
        let mut passes = Vec::new();
        let mut wake = self.backoff_until.filter(|until| *until > now.moment);
        if !leads || wake.is_some() {
            return (passes, wake);
        }
        let (at_once, wait) = match backlog {
            0 => (NODES_AT_ONCE, Duration::ZERO),
            _ => (1, BACKLOG_WAIT),
        };
        for (uid, state) in &mut self.outages {
            let due = match state.stage {
                _ if self.running >= at_once => break,
                _ if state.confirmed_at.is_none() => continue,
                Stage::Running | Stage::Done => continue,
                _ if state.is_spared(now.moment, &self.absences) => continue,
                Stage::Blocked(_) if state.may_mark(now, &self.nodes[uid]) => {
                    state.backoff.reset();
                    now.moment
                }
                Stage::Waiting(due) | Stage::Blocked(due) => due,
            };
            let due = due.max(state.seen_at + wait);
            let due = due.max(state.revert_awaited_until.unwrap_or(due));
            if due > now.moment {
                wake = Some(wake.map_or(due, |wake| wake.min(due)));
            } else {
                state.stage = Stage::Running;
                self.running += 1;
                passes.push(state.outage.clone());
            }
        }
        (passes, wake)
    }

    /// Returns whether a pod may be patched now, given a recent [`Outage::check`].
    #[must_use]
    pub fn may_mark(&self, now: Now, outage: &Outage) -> bool {
        let state = self.state(outage);
        state.is_some_and(|state| {
            state.may_mark(now, &self.nodes[&outage.node.uid])
                && !state.is_spared(now.moment, &self.absences)
        })
    }

    /// Returns whether a live read's age counts from its response, and not from its request. A slow
    /// API server would otherwise keep the pods of a marked Node in their Services for ever.
    #[must_use]
    pub fn allows_slow_read(&self, now: Now, outage: &Outage) -> bool {
        let is_old = |state: &State| now.moment.since(state.seen_at) >= UNREVERTED_AFTER;
        !outage.is_pods_only() && self.state(outage).is_some_and(is_old)
    }

    /// Like [`Self::may_mark`], but never again once the judge has found the node alive: its
    /// kubelet can revert the mark of a pod, but not that of an endpoint.
    pub(crate) fn may_mark_endpoints(&self, now: Now, outage: &Outage) -> bool {
        let spared_until = self.state(outage).and_then(|state| state.spared_until);
        self.may_mark(now, outage) && spared_until.is_none()
    }

    pub(crate) fn found_ready_pods(&mut self, outage: &Outage) {
        if let Some(state) = self.state_mut(outage) {
            state.had_ready_pods = true;
        }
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
        let unfinished = self.outages.values().filter(|state| state.is_unfinished());
        let spacing = RELIST_SPACING * unfinished.count() as u32;
        let state = self.state_mut(outage)?;
        let delay = state.backoff.next(retry_after);
        state.stage = match end {
            _ if state.stage == Stage::Done => Stage::Done,
            PassEnd::Done(_) if state.needs_second_list => {
                state.needs_second_list = false;
                Stage::Waiting(now + SECOND_LIST_AFTER)
            }
            PassEnd::Done(_) => Stage::Done,
            PassEnd::Blocked => {
                let relist = now + delay.max(spacing);
                // No input announces the end of that wait.
                let spared_until = state.spared_until.filter(|until| now < *until);
                Stage::Blocked(relist.min(spared_until.unwrap_or(relist)))
            }
            PassEnd::Interrupted | PassEnd::Failed(_) => Stage::Waiting(now + delay),
        };
        state.is_unfinished().then_some(delay)
    }

    /// Returns the failed Nodes that are Unknown, and whose pods are known or assumed to be Ready.
    pub(crate) fn pending(&self, now: Moment) -> Vec<NodeRef> {
        self.select(|state| {
            let has_ready_pods = state.had_ready_pods || state.outage.is_own_mark();
            let is_due = state.is_unfinished() && !state.is_spared(now, &self.absences);
            is_due && !state.outage.is_pods_only() && has_ready_pods
        })
    }

    pub(crate) fn outage(&self, node: &NodeRef) -> Option<&Outage> {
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

    fn select(&self, is_wanted: impl Fn(&&State) -> bool) -> Vec<NodeRef> {
        let states = self.outages.values().filter(is_wanted);
        let mut nodes = Vec::from_iter(states.map(|state| state.outage.node.clone()));
        nodes.sort_by(|left, right| left.name.cmp(&right.name));
        nodes
    }
}

impl State {
    const fn needs_verdict(&self) -> bool {
        matches!(self.outage.cause, Cause::OtherWriter { .. })
    }

    fn is_unfinished(&self) -> bool {
        self.confirmed_at.is_some() && self.stage != Stage::Done
    }

    /// Whether the host has returned under swimlet's mark, so that its pods stay Ready for now.
    fn is_spared(&self, now: Moment, absences: &BTreeMap<NodeUid, Absence>) -> bool {
        let absence = absences.get(&self.outage.node.uid);
        self.outage.is_own_mark() && absence.is_some_and(|absence| absence.spares(now))
    }

    /// An API outage keeps a kubelet that has recovered from reverting its mark. So the pods of an old mark
    /// wait until a live kubelet has done that.
    fn await_revert(&mut self, api_outage: &Range<Moment>) {
        let age = api_outage.end.since(self.seen_at.min(api_outage.start));
        let until = api_outage.end + UNREVERTED_AFTER;
        let is_outdated = age >= OUTDATED_AFTER && self.seen_at < until;
        if self.outage.is_own_mark() && is_outdated && self.reverts_awaited < REVERTS_AWAITED_MAX {
            self.revert_awaited_until = Some(until);
            self.reverts_awaited += 1;
        }
    }

    fn may_mark(&self, now: Now, node: &KnownNode) -> bool {
        let still_counts =
            |at| !self.outage.is_pods_only() || now.moment.since(at) <= CONFIRMED_FOR;
        now.may_act
            && !node.is_on_hold
            && self.confirmed_at.is_some_and(still_counts)
            && self.spared_until.max(self.revert_awaited_until) <= Some(now.moment)
            && (now.mode_of)(&self.outage.node.name) == Mode::Enforce
    }
}

#[cfg(test)]
mod tests;
