//! One pass over the pods of one node: list them, read their Services, check the Node, and send the patches.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use swimlet_judge::{LeaseRead, Mode, NodeRef, OrderBasis, PodOrder, PodReport, ReadyStatus};
use swimlet_protocol::Moment;

use super::calls::{Action, CallId, Change, LiveNode, PassEnd, PassOutcome, Pod, PodName};
use super::patches::Room;
use super::rule::{Obstacle, Readiness, Should, Situation, decide};
use super::{Next, Node, Now, PodController};
use crate::fault::Fault;
use crate::limits::{PODS_AT_ONCE, RETRY_AFTER_MAX};
use crate::staleness::is_unchanged;
use crate::writer::deadlines::CALL_TIMEOUT;

/// The maximum age of the live check on which a pod's patch relies. If the kubelet shows its life, patches stop
/// within this time even if the watch lags.
pub const NODE_READ_AGE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Pass {
    /// Its reads carry this ID.
    pub(super) id: CallId,
    pub(super) node: NodeRef,
    began: Moment,
    stage: Stage,
    /// The pods that it has yet to write; at most those of the node.
    pub(super) queue: VecDeque<Pod>,
    /// The marked pods that may leave early, once they are listed.
    pub(super) replicas: Option<BTreeSet<PodName>>,
    pub(super) changed: usize,
    /// The latest fault, which has left a pod as it should not be.
    pub(super) fault: Option<Fault>,
    /// Whether a pod waits for something that may happen at any moment.
    has_waiting_pod: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The pods or their contexts are being read.
    Reading,
    /// The live check is under way.
    Checking { since: Moment },
    /// Patches are sent, if the age of the latest live check allows.
    Patching { checked_at: Option<Moment> },
}

impl Pass {
    /// Whether it has calls to make. One that only waits for its patches does not keep others from beginning.
    pub(super) fn has_work(&self) -> bool {
        self.stage == Stage::Reading || !self.queue.is_empty()
    }
}

/// The steps of a pass.
impl PodController {
    pub(super) fn begin_pass(&mut self, now: Moment, name: NodeRef) {
        let id = self.next_id();
        let Some(node) = self.nodes.get_mut(&name) else {
            return;
        };
        (node.due, node.has_pass) = (None, true);
        self.actions.push_back(Action::List {
            id,
            node: name.clone(),
            not_older_than: node.version,
        });
        self.passes.push(Pass {
            id,
            node: name,
            began: now,
            stage: Stage::Reading,
            queue: VecDeque::new(),
            replicas: None,
            changed: 0,
            fault: None,
            has_waiting_pod: false,
        });
    }

    pub(super) fn listed(
        &mut self,
        now: Moment,
        index: usize,
        list: Result<(Vec<Pod>, u64), Fault>,
    ) {
        let name = self.passes[index].node.clone();
        let Some(node) = self.nodes.get_mut(&name) else {
            return;
        };
        let pods = match list {
            // A slow patch has been stored since.
            Ok((_, version)) if version < node.version => {
                node.due = Some(now);
                return self.end_pass(now, index, PassOutcome::Interrupted);
            }
            Ok((pods, version)) => {
                node.version = version;
                pods
            }
            Err(fault) => {
                // After a restore of etcd, no list is as new as that.
                if fault.may_be_unreached_version() {
                    node.version = 0;
                }
                return self.end_pass(now, index, PassOutcome::Failed(fault));
            }
        };
        if node.record_list(&pods) {
            self.end_pass(now, index, PassOutcome::Interrupted);
            self.set_order(now, &name, PodOrder::Wait, OrderBasis::default());
            return self.report(&name, PodReport::Reverted);
        }
        let is_marked_replica = |pod: &&Pod| {
            matches!(pod.facts.readiness, Readiness::Marked { .. })
                && pod.facts.traits.obstacle().is_none()
        };
        let replicas = pods.iter().filter(is_marked_replica);
        self.passes[index].replicas = Some(replicas.map(|pod| pod.name.clone()).collect());
        let is_unread = |pod: &Pod| self.decide(&name, pod) == Should::Wait(Obstacle::Unread);
        let (unread, known): (Vec<_>, _) = pods.into_iter().partition(is_unread);
        let pass = &mut self.passes[index];
        pass.queue = known.into();
        if unread.is_empty() {
            return self.planned(now, index, unread, None);
        }
        let (id, pods) = (pass.id, unread);
        self.actions.push_back(Action::ReadContexts { id, pods });
    }

    /// Keeps the pods that need a patch, now that all reads have ended.
    pub(super) fn planned(
        &mut self,
        now: Moment,
        index: usize,
        read: Vec<Pod>,
        fault: Option<Fault>,
    ) {
        if let Some(fault) = fault.clone().filter(|it| it.retry_after().is_some()) {
            return self.end_pass(now, index, PassOutcome::Failed(fault));
        }
        let name = self.passes[index].node.clone();
        let mut queue = std::mem::take(&mut self.passes[index].queue);
        let mut has_waiting_pod = false;
        queue.extend(read);
        queue.retain(|pod| {
            let should = self.decide(&name, pod);
            has_waiting_pod |= matches!(should, Should::Wait(Obstacle::LastEndpoint(_)));
            matches!(should, Should::Mark(_) | Should::Restore)
        });
        // The pods after the latest refused one go first, so that no hanging ones keep the others waiting for ever.
        let node = self.nodes.get_mut(&name);
        if let Some(refusal) = node.map(|node| &mut node.refusal) {
            let is_refused = |pod: &Pod| refusal.as_ref().is_some_and(|it| it.pod == pod.name);
            match queue.iter().position(is_refused) {
                Some(refused) => queue.rotate_left(refused + 1),
                None => *refusal = None,
            }
        }
        queue.retain(|pod| !self.patches.is_in_flight(&pod.name));
        let pass = &mut self.passes[index];
        (pass.queue, pass.has_waiting_pod) = (queue, has_waiting_pod);
        pass.fault = fault.or(pass.fault.take());
        pass.stage = Stage::Patching { checked_at: None };
    }

    /// Sends as many patches as the budgets allow, after a live check if that is due.
    pub(super) fn continue_pass(&mut self, now: Now, index: usize) {
        let name = self.passes[index].node.clone();
        if self.patches.has_hung() {
            let queue = self.passes[index].queue.make_contiguous();
            queue.sort_by_key(|pod| self.patches.may_hang(&pod.name));
        }
        while let Stage::Patching { checked_at } = self.passes[index].stage
            && let Some(pod) = self.passes[index].queue.front()
            && self.patches.awaited_by(self.passes[index].id) < PODS_AT_ONCE
        {
            // The open suspicions may have changed since the plan.
            let change = match (self.decide(&name, pod), self.patches.room_for(&pod.name)) {
                (_, Room::Soon) => return,
                (Should::Mark(reason), Room::Now) => Change::Mark(reason),
                (Should::Restore, Room::Now) => Change::Restore,
                (should, _) => {
                    self.skip_pod(now.moment, index, &should);
                    continue;
                }
            };
            if checked_at.is_none_or(|at| now.moment.since(at) > NODE_READ_AGE_MAX) {
                return self.check(now.moment, index);
            }
            if let Some(pod) = self.passes[index].queue.pop_front() {
                self.send_patch(now.moment, index, pod, change);
            }
        }
    }

    /// Leaves the next pod to a later pass.
    fn skip_pod(&mut self, now: Moment, index: usize, should: &Should) {
        let pass = &mut self.passes[index];
        let (name, pod) = (pass.node.clone(), pass.queue.pop_front());
        if let Should::Wait(_) = should {
            pass.has_waiting_pod = true;
        } else if let Some(pod) = pod {
            let fault = pass.fault.insert(Fault::Timeout(CALL_TIMEOUT)).clone();
            if self
                .nodes
                .get(&name)
                .is_some_and(|node| node.refusal.is_none())
            {
                self.record_refusal(now, now, &name, pod.name, fault);
            }
        }
    }

    fn check(&mut self, now: Moment, index: usize) {
        let pass = &mut self.passes[index];
        pass.stage = Stage::Checking { since: now };
        let (id, node) = (pass.id, pass.node.clone());
        let also = self.also_read(&node);
        self.actions.push_back(Action::Check { id, node, also });
    }

    pub(super) fn checked(
        &mut self,
        now: Moment,
        index: usize,
        live: Result<Option<Box<LiveNode>>, Fault>,
    ) {
        let pass = &self.passes[index];
        let live = match live {
            Ok(Some(live)) if self.is_confirmed(&pass.node, &live) => live,
            Ok(_) => return self.end_pass(now, index, PassOutcome::Overtaken),
            Err(fault) => return self.end_pass(now, index, PassOutcome::Failed(fault)),
        };
        let (Stage::Checking { mut since }, Some(node)) =
            (pass.stage, self.nodes.get_mut(&pass.node))
        else {
            return;
        };
        node.boot_id.get_or_insert(live.boot_id);
        // A slow API server must not keep the pods of an Unknown Node in their Services for ever. Any time beyond
        // the timeout was a freeze of this process.
        if node.order == PodOrder::MarkRemaining {
            since += now.since(since).min(CALL_TIMEOUT);
        }
        if now.since(since) > NODE_READ_AGE_MAX {
            let fault = Fault::Timeout(NODE_READ_AGE_MAX);
            return self.end_pass(now, index, PassOutcome::Failed(fault));
        }
        let checked_at = Some(since);
        self.passes[index].stage = Stage::Patching { checked_at };
    }

    fn decide(&self, name: &NodeRef, pod: &Pod) -> Should {
        let Some(node) = self.nodes.get(name) else {
            return Should::Stay;
        };
        let situation = Situation {
            node: &name.name,
            order: node.order,
            basis: &node.basis,
            suspects: &self.suspects,
        };
        decide(situation, &pod.facts)
    }
}

/// The end of a pass.
impl PodController {
    pub(super) fn end_if_finished(&mut self, now: Now, index: usize) {
        let pass = &self.passes[index];
        if pass.stage == Stage::Reading {
            return;
        }
        let name = pass.node.clone();
        if !pass.queue.is_empty() && !self.may_write(now, &name) {
            self.end_pass(now.moment, index, PassOutcome::Blocked);
        } else if pass.queue.is_empty() && self.patches.awaited_by(pass.id) == 0 {
            let hangs = self.patches.has_any_on(&name);
            let fault = (pass.fault.clone()).or(hangs.then_some(Fault::Timeout(CALL_TIMEOUT)));
            let outcome = fault.map_or(PassOutcome::Done, PassOutcome::Failed);
            self.end_pass(now.moment, index, outcome);
        }
    }

    pub(super) fn end_pass(&mut self, now: Moment, index: usize, outcome: PassOutcome) {
        let pass = self.passes.remove(index);
        let Some(node) = self.nodes.get(&pass.node) else {
            return;
        };
        let (order, is_repeat) = (node.order, node.next >= Next::Watch);
        let is_watched = pass.has_waiting_pod || (order == PodOrder::Restore && node.is_patched);
        let next = match outcome {
            PassOutcome::Done if is_watched => Next::Watch,
            PassOutcome::Done => Next::Resync,
            PassOutcome::Blocked => Next::Permission,
            PassOutcome::Failed(Fault::Conflict) if node.next != Next::Conflict => Next::Conflict,
            _ => Next::Retry,
        };
        let peers = self.nodes.values().filter(|node| node.next == next).count();
        if let Some(node) = self.nodes.get_mut(&pass.node) {
            if let Some(replicas) = pass.replicas.filter(|_| order == PodOrder::MarkReplicas) {
                node.replicas = replicas;
            }
            if outcome == PassOutcome::Done {
                node.backoff.reset();
            }
            node.awaits_first_step &= outcome == PassOutcome::Interrupted;
            node.schedule(now, next, is_watched, peers);
        }
        let report = match (order, &outcome) {
            (PodOrder::MarkAll, PassOutcome::Done) => Some(PodReport::AllMarked),
            (PodOrder::MarkAll, PassOutcome::Overtaken | PassOutcome::Failed(_))
                if next == Next::Retry =>
            {
                let age = now.since(pass.began);
                Some(PodReport::Stuck { age })
            }
            (PodOrder::Restore, _) if pass.changed > 0 => Some(PodReport::Restored),
            _ => None,
        };
        if let Some(report) = report {
            self.report(&pass.node, report);
        }
        if let PassOutcome::Failed(fault) = &outcome {
            self.throttle(now, fault);
        }
        self.actions.push_back(Action::Ended(PassEnd {
            node: pass.node,
            order,
            is_repeat,
            changed: pass.changed,
            outcome,
        }));
    }

    /// Stops all calls for as long as a Retry-After asks.
    pub(super) fn throttle(&mut self, now: Moment, fault: &Fault) {
        let Some(delay) = fault.retry_after() else {
            return;
        };
        self.throttled_until = self.throttled_until.max(now + delay.min(RETRY_AFTER_MAX));
        for pass in &mut self.passes {
            if matches!(pass.stage, Stage::Patching { .. }) && !pass.queue.is_empty() {
                pass.queue.clear();
                pass.fault = Some(fault.clone());
            }
        }
    }

    pub(super) fn report(&mut self, node: &NodeRef, report: PodReport) {
        self.actions.push_back(Action::Report(node.clone(), report));
    }
}

impl Node {
    /// Notes which pods are Ready. Returns whether one of them was not, although the node has failed.
    fn record_list(&mut self, pods: &[Pod]) -> bool {
        if !self.order.marks() {
            return false;
        }
        let ready = pods.iter().filter(|pod| pod.facts.readiness.is_ready());
        let ready = BTreeSet::from_iter(ready.map(|pod| pod.name.clone()));
        let are_reverted = (self.ready.as_ref()).is_some_and(|known| !ready.is_subset(known));
        self.ready = Some(ready);
        are_reverted
    }

    /// Both steps get the checks that precede the Node's mark.
    pub(super) fn is_confirmed_by(&self, live: &LiveNode) -> bool {
        let (basis, ready) = (&self.basis, live.seen.ready.as_ref());
        let status = ready.map(|ready| ready.status);
        let is_as_ordered = match self.order {
            PodOrder::MarkReplicas | PodOrder::MarkAll => {
                let is_renewed = matches!(live.lease, LeaseRead::Renewed { fingerprint, .. }
                    if basis.lease.is_some_and(|before| before != fingerprint));
                let conditions = ready.zip(basis.ready.as_ref());
                conditions.is_some_and(|(now, then)| is_unchanged(now, then))
                    && !is_renewed
                    && live.seen.agentless == basis.is_agentless
            }
            PodOrder::MarkRemaining => status == Some(ReadyStatus::Unknown),
            PodOrder::Restore => {
                let has_rebooted = (self.boot_id.as_ref()).is_some_and(|id| *id != live.boot_id);
                status == Some(ReadyStatus::True) && !live.is_fenced && !has_rebooted
            }
            PodOrder::Leave | PodOrder::Wait => false,
        };
        is_as_ordered && !live.seen.hold && live.mode == Mode::Enforce
    }
}
