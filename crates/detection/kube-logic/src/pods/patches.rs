//! The patches in flight.
//!
//! An admission webhook can hold a patch for 30 s, and meanwhile it occupies a seat of the API server. So a patch
//! is cancelled after [`CALL_TIMEOUT`], unless its Node is due and [`SLOW_PATCHES_AT_ONCE`] has room. Webhooks
//! usually select namespaces, so all patches in a namespace where one has hung go last, and count towards that budget.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_judge::{NodeRef, PodOrder, PodReport};
use swimlet_protocol::Moment;

use super::calls::{Action, CallId, Change, Pod, PodName, Refusal};
use super::rule::MarkReason;
use super::{Now, PodController};
use crate::fault::Fault;
use crate::limits::{POD_PATCHES_AT_ONCE, SLOW_PATCHES_AT_ONCE};
use crate::writer::deadlines::CALL_TIMEOUT;

#[derive(Debug, Default)]
pub(super) struct Patches {
    /// At most [`POD_PATCHES_AT_ONCE`].
    in_flight: BTreeMap<CallId, Patch>,
    /// The namespaces whose latest patch has hung. It is emptied when no node has an order.
    hanging: BTreeSet<String>,
}

#[derive(Debug)]
struct Patch {
    pass: CallId,
    node: NodeRef,
    pod: PodName,
    change: Change,
    sent_at: Moment,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Sent,
    /// It has outlasted [`CALL_TIMEOUT`], and its pass no longer waits for it.
    Slow,
    Cancelled,
}

/// When another patch may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Now,
    /// Once another has ended.
    Soon,
    /// It would probably hang, and the budget for that is used up.
    Later,
}

impl Patches {
    pub(super) fn has_hung(&self) -> bool {
        !self.hanging.is_empty()
    }

    pub(super) fn may_hang(&self, pod: &PodName) -> bool {
        self.hanging.contains(&pod.namespace)
    }

    pub(super) fn room_for(&self, pod: &PodName) -> Room {
        let hanging = self
            .in_flight
            .values()
            .filter(|patch| self.may_hang(&patch.pod));
        if self.may_hang(pod) && hanging.count() >= SLOW_PATCHES_AT_ONCE {
            Room::Later
        } else if self.in_flight.len() < POD_PATCHES_AT_ONCE {
            Room::Now
        } else {
            Room::Soon
        }
    }

    /// How many patches a pass waits for.
    pub(super) fn awaited_by(&self, pass: CallId) -> usize {
        let is_awaited = |patch: &&Patch| patch.pass == pass && patch.state != State::Slow;
        self.in_flight.values().filter(is_awaited).count()
    }

    pub(super) fn is_in_flight(&self, pod: &PodName) -> bool {
        self.in_flight.values().any(|patch| patch.pod == *pod)
    }

    pub(super) fn has_any_on(&self, node: &NodeRef) -> bool {
        self.in_flight.values().any(|patch| patch.node == *node)
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let sent = self.in_flight.values().filter(|it| it.state == State::Sent);
        sent.map(|patch| patch.sent_at + CALL_TIMEOUT).min()
    }

    fn slow(&self) -> usize {
        let slow = self.in_flight.values().filter(|it| it.state == State::Slow);
        slow.count()
    }
}

impl PodController {
    pub(super) fn send_patch(&mut self, now: Moment, index: usize, pod: Pod, change: Change) {
        let (id, pass) = (self.next_id(), &self.passes[index]);
        if let Some(node) = self.nodes.get_mut(&pass.node) {
            node.is_patched = true;
        }
        let patch = Patch {
            pass: pass.id,
            node: pass.node.clone(),
            pod: pod.name.clone(),
            change,
            sent_at: now,
            state: State::Sent,
        };
        self.patches.in_flight.insert(id, patch);
        self.actions.push_back(Action::Patch {
            id,
            node: pass.node.clone(),
            pod: Box::new(pod),
            change,
        });
    }

    /// Cancels the patches that hang, unless they may wait.
    pub(super) fn review_patches(&mut self, now: Now) {
        if self.nodes.is_empty() {
            self.patches.hanging.clear();
        }
        for id in Vec::from_iter(self.patches.in_flight.keys().copied()) {
            let patch = &self.patches.in_flight[&id];
            if patch.state == State::Cancelled || now.moment < patch.sent_at + CALL_TIMEOUT {
                continue;
            }
            let order = self.nodes.get(&patch.node).map(|node| node.order);
            let may_wait = matches!(order, Some(PodOrder::MarkAll | PodOrder::MarkRemaining))
                && self.may_write(now, &patch.node)
                && (patch.state == State::Slow || self.patches.slow() < SLOW_PATCHES_AT_ONCE);
            if patch.state == State::Sent {
                let (node, pod, sent_at) = (patch.node.clone(), patch.pod.clone(), patch.sent_at);
                self.patches.hanging.insert(pod.namespace.clone());
                self.record_refusal(
                    now.moment,
                    sent_at,
                    &node,
                    pod,
                    Fault::Timeout(CALL_TIMEOUT),
                );
            }
            if let Some(patch) = self.patches.in_flight.get_mut(&id) {
                patch.state = if may_wait {
                    State::Slow
                } else {
                    State::Cancelled
                };
            }
            self.actions
                .extend((!may_wait).then_some(Action::Cancel(id)));
        }
    }

    pub(super) fn patched(&mut self, now: Moment, id: CallId, result: Result<u64, Fault>) {
        let Some(patch) = self.patches.in_flight.remove(&id) else {
            return;
        };
        if patch.state == State::Sent {
            self.patches.hanging.remove(&patch.pod.namespace);
        }
        match result {
            Ok(version) => self.record_stored(now, &patch, version),
            Err(Fault::NotFound) => {}
            Err(fault) => self.record_failed(now, patch, fault),
        }
    }

    fn record_stored(&mut self, now: Moment, patch: &Patch, version: u64) {
        let Some(node) = self.nodes.get_mut(&patch.node) else {
            return;
        };
        node.version = node.version.max(version);
        node.refusal.take_if(|refusal| refusal.pod == patch.pod);
        match (&mut node.ready, patch.change) {
            (Some(ready), Change::Mark(_)) => drop(ready.remove(&patch.pod)),
            (Some(ready), Change::Restore) => drop(ready.insert(patch.pod.clone())),
            (None, _) => {}
        }
        match self.passes.iter_mut().find(|pass| pass.id == patch.pass) {
            None => node.due = Some(now),
            Some(_) if patch.change == Change::Mark(MarkReason::ContainersNotReady) => {}
            Some(pass) => {
                pass.changed += 1;
                pass.replicas
                    .get_or_insert_default()
                    .insert(patch.pod.clone());
            }
        }
    }

    fn record_failed(&mut self, now: Moment, patch: Patch, fault: Fault) {
        let has_hung = patch.state == State::Cancelled;
        // A later pass has left the pod to this patch.
        if let Some(pass) = self.passes.iter_mut().find(|pass| pass.node == patch.node) {
            pass.fault = Some(fault.clone());
            // The other pods of that namespace wait for the next pass.
            (pass.queue).retain(|pod| !has_hung || pod.name.namespace != patch.pod.namespace);
        }
        self.throttle(now, &fault);
        if fault != Fault::Conflict && !has_hung {
            self.record_refusal(now, patch.sent_at, &patch.node, patch.pod, fault);
        }
    }

    /// Notes that a pod of a failed node stays Ready, and tells operators about the first such pod.
    pub(super) fn record_refusal(
        &mut self,
        now: Moment,
        sent_at: Moment,
        name: &NodeRef,
        pod: PodName,
        fault: Fault,
    ) {
        let Some(node) = self.nodes.get_mut(name).filter(|node| node.order.marks()) else {
            return;
        };
        let refusal = Refusal { pod, fault };
        if node.refusal.replace(refusal.clone()).is_none() {
            self.actions
                .push_back(Action::Refused(name.clone(), refusal));
        }
        if node.order == PodOrder::MarkAll {
            let age = now.since(sent_at);
            self.report(name, PodReport::Stuck { age });
        }
    }
}
