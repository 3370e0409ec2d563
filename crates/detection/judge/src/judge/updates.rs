//! Inputs from the API server: Nodes, Leases, agent pods, the election and the outcomes of writes.

use std::time::Duration;

use swimlet_protocol::NodeName;

use super::Judge;
use crate::constants::{ADDRESSES_MAX, ECHO_WITHIN, HIDES_RECOVERY_FROM, NODES_MAX};
use crate::evidence::nodes::Slot;
use crate::evidence::state::{Node, Write, WriteState};
use crate::evidence::suspicion::Suspicion;
use crate::interface::input::{ApiHealth, LeaseRead, WatchHealth, WriteOutcome};
use crate::interface::node::{NodeRef, NodeSeen, ReadyCondition, ReadyStatus};
use crate::interface::output::Notice;
use crate::interface::regime::RegimeSeen;
use crate::interface::request::AgentPod;
use crate::interface::verdict::{Rule, Verdict};
use crate::time::Happened;

/// How a Ready condition differs from the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadyChange {
    Same,
    /// The kubelet wrote the condition, which is a heartbeat.
    Heartbeat,
    /// swimlet's mark appeared.
    MarkedBySwimlet,
    /// Another controller set the status to Unknown.
    MarkedByOther,
}

impl Judge {
    pub(super) fn on_node(&mut self, mut seen: NodeSeen) {
        seen.addresses.truncate(ADDRESSES_MAX);
        if let Some(slot) = self.world.nodes.slot_by_name(&seen.node.name) {
            let known = &self.world.nodes[slot].seen;
            if known.node == seen.node && known.key == seen.key {
                return self.update_node(slot, seen);
            }
            self.remove_node(slot);
        }
        self.add_node(seen);
    }

    fn add_node(&mut self, seen: NodeSeen) {
        if self.world.nodes.len() >= NODES_MAX {
            self.stats.nodes_overflow += 1;
            return;
        }
        let contact = self.world.members.remove(&seen.key).unwrap_or_default();
        self.world.discard_tls_answers(&seen);
        self.world.add_sockets(&seen);
        let name = seen.node.name.clone();
        let node = Node::new(self.now, seen, contact, self.config.profile);
        let slot = self.world.nodes.insert(node);
        if let Some(pod) = self.requester.take_unplaced(&name) {
            self.on_agent_pod(name, Some(pod));
        }
        if contact.has_left() && contact.is_known() {
            // The agent left before its Node was listed, so the kubelet is checked directly.
            self.open_suspicion(slot);
        }
    }

    fn update_node(&mut self, slot: Slot, seen: NodeSeen) {
        self.world.remove_sockets(slot);
        self.world.add_sockets(&seen);
        let node = &mut self.world.nodes[slot];
        let change = ready_change(node.seen.ready.as_ref(), seen.ready.as_ref());
        node.seen = seen;
        node.track_shutdown(self.now);
        node.track_work(self.now);
        match change {
            ReadyChange::Same => {}
            ReadyChange::Heartbeat => self.on_status_report(slot),
            ReadyChange::MarkedBySwimlet => node.track_mark(self.now),
            ReadyChange::MarkedByOther => {
                node.marked_by_another_at = Some(self.now);
                self.withdraw(slot, Rule::Overtaken, None);
                self.world.nodes[slot].marks.forget();
            }
        }
        // A hold, a removal or a heartbeat must not wait for the next tick.
        self.evaluate_if_pending(slot);
    }

    /// A status of True or False reverts a mark, and the next incident needs new evidence. A kubelet with
    /// a stalled watch only updates its heartbeat time, and leaves the status Unknown.
    fn on_status_report(&mut self, slot: Slot) {
        let node = &mut self.world.nodes[slot];
        node.heartbeats.record_status_report(self.now);
        self.stats.voided += u64::from(node.suspicion.is_some());
        self.scheduler.tick_soon(self.now);
        if !node.is_unknown()
            && let Some(mark) = node.marks.revert()
        {
            node.objections.void_evidence(self.now);
            if mark.state != WriteState::WouldWrite {
                node.restart_rounds(self.now);
                self.count_revert(slot, mark);
            }
        }
    }

    /// Records the revert of a mark. It is a likely false positive if no peer has reached the node since.
    pub(super) fn count_revert(&mut self, slot: Slot, mark: Write) {
        let node = &mut self.world.nodes[slot];
        let was_reached = node.contact.packet_at().is_after(mark.at);
        let was_false = mark.verdict == Verdict::Unreachable && !was_reached;
        node.objections.record_revert(self.now, was_false);
        if was_false {
            self.reverts.record(self.now, node.name().clone());
            self.stats.reverts += 1;
        }
    }

    pub(super) fn on_node_deleted(&mut self, gone: &NodeRef) {
        if let Some(slot) = self.world.nodes.slot(gone) {
            let node = &self.world.nodes[slot];
            if node.control_plane {
                self.echoes.delete_control_plane_node(self.now, node);
            }
            self.remove_node(slot);
        }
    }

    fn remove_node(&mut self, slot: Slot) {
        self.withdraw(slot, Rule::Overtaken, None);
        self.world.remove_sockets(slot);
        if let Some(node) = self.world.nodes.remove(slot) {
            self.world.members.remove(&node.seen.key);
            self.leases.release(&node);
            self.reverts.forget(node.name());
            self.orphans.watch(self.now, &node);
            self.on_agent_pod(node.seen.node.name, node.requests.into_pod());
        }
    }

    pub(super) fn on_nodes_listed(&mut self) {
        self.api.finish_list(self.now);
        self.heartbeats_interrupted(Duration::ZERO);
        self.scheduler.tick_soon(self.now);
    }

    pub(super) fn on_watch_health(&mut self, health: WatchHealth) {
        if let Some(stale_for) = self.api.set_watch(self.now, health) {
            self.heartbeats_interrupted(stale_for);
        }
        self.evaluate_pending();
    }

    /// Heartbeats that were missing during an outage are no evidence, so their silence restarts.
    pub(super) fn on_api_health(&mut self, health: ApiHealth) {
        if let Some(outage) = self.api.set_health(self.now, health) {
            self.heartbeats_interrupted(outage);
            if self.api.listed_at().is_some() {
                self.echoes.lose_api_server(self.now);
            }
            for node in self.world.nodes.values_mut() {
                node.requests.forget_failure();
                // A kubelet that has recovered could not revert its mark. Only one outage counts, so that a flapping
                // API server does not keep a dead node's pods Ready.
                if outage >= HIDES_RECOVERY_FROM && node.has_own_unknown() {
                    node.outage_ended_at.get_or_insert(self.now);
                }
            }
        }
        self.evaluate_pending();
    }

    pub(super) fn on_regime(&mut self, seen: RegimeSeen) {
        self.api.set_regime(seen);
        self.evaluate_pending();
        self.scheduler.tick_soon(self.now);
    }

    pub(super) fn on_operator_pause(&mut self, paused: bool) {
        if self.breakers.set_paused(paused) {
            self.announce([Notice::Pause { on: paused }]);
        }
        self.evaluate_pending();
    }

    pub(super) fn on_agent_pod(&mut self, name: NodeName, pod: Option<AgentPod>) {
        let Some(slot) = self.world.nodes.slot_by_name(&name) else {
            return self.requester.store_unplaced(name, pod);
        };
        let node = &mut self.world.nodes[slot];
        if let Some(echo) = self.requester.update_pod(self.now, node, pod) {
            // An echo that waited for its own node or an image pull says nothing about the API server.
            let was_bound = node
                .requests
                .must_echo_since()
                .is_some_and(|since| since <= echo.asked_at);
            let hung_at = self.world.hang_marks.get(&node.seen.key).copied();
            let was_down = node.was_down_since(echo.asked_at) || hung_at.is_after(echo.asked_at);
            if echo.took() <= ECHO_WITHIN || (was_bound && !was_down) {
                self.echoes.confirm(echo);
            }
            self.note_echo(slot);
        }
        self.evaluate_if_pending(slot);
    }

    /// Notes an echo by either route.
    pub(super) fn note_echo(&mut self, slot: Slot) {
        let node = &mut self.world.nodes[slot];
        if let Some(suspicion) = &mut node.suspicion {
            suspicion.record_kubelet_answer(self.now);
        }
        if node.is_missed() || node.confirmed_at().is_some() {
            let sees_majority = self.census.seen.is_majority();
            self.echoes.note_live_suspect(self.now, sees_majority);
        }
        self.scheduler.tick_soon(self.now);
    }

    pub(super) fn on_control_plane_node(&mut self, node: &NodeRef) {
        if let Some(known) = self.world.nodes.get_mut(&node.name) {
            known.control_plane |= known.seen.node == *node;
        }
    }

    fn heartbeats_interrupted(&mut self, unseen: Duration) {
        let now = self.now;
        for node in self.world.nodes.values_mut() {
            node.heartbeats.restart_silence(now, unseen);
        }
    }

    pub(super) fn on_lease(&mut self, node: &NodeRef, read: LeaseRead) {
        let Some(slot) = self.world.nodes.slot(node) else {
            return;
        };
        let (now, known) = (self.now, &mut self.world.nodes[slot]);
        self.leases.complete(now, known, read);
        if known.suspicion.is_some() {
            self.scheduler.tick_for_awaited(now, self.census.open);
        } else {
            self.scheduler.tick_soon(self.now);
        }
    }

    /// A new leader waits its settling time before its first write, and restarts the verification of the suspected
    /// nodes that it did not verify as a follower.
    pub(super) fn on_leadership(&mut self, leads: bool) {
        if !self.leadership.set_leader(self.now, leads) {
            return;
        }
        if leads {
            // As a follower it emitted no notices, so it reports the current state now.
            self.breakers.forget_notices();
            self.api.forget_warning();
            self.echoes.note_election(self.now);
            self.inherit_marks();
            for node in self.world.nodes.values_mut() {
                if !node
                    .suspicion
                    .as_ref()
                    .is_some_and(Suspicion::hosts_aggregator)
                {
                    node.heartbeats.reset_baseline();
                    // The observers from an earlier term are stale; the next round requests them.
                    node.observers.members.clear();
                    node.restart_rounds(self.now);
                }
            }
            self.scheduler.tick_soon(self.now);
        } else {
            self.rounds.cancel();
            self.evaluate_pending();
            for node in self.world.nodes.values_mut() {
                node.marks.lose_leadership();
            }
        }
    }

    pub(super) fn on_write_outcome(
        &mut self,
        node: &NodeRef,
        decision_id: u64,
        outcome: WriteOutcome,
    ) {
        let Some(slot) = self.world.nodes.slot(node) else {
            return;
        };
        let marks = &mut self.world.nodes[slot].marks;
        if outcome == WriteOutcome::Gone {
            marks.forget();
            return self.remove_node(slot);
        }
        let state = marks.complete(self.now, decision_id, outcome);
        // The watch may have shown the mark before the writer reported it.
        if outcome == WriteOutcome::Written || state == Some(WriteState::WouldWrite) {
            marks.record_incident(self.now);
            self.stats.incidents += 1;
        } else if let Some(WriteState::RetryAt(_)) = state {
            self.restart_verification(slot);
        } else if outcome == WriteOutcome::PodsOnly {
            self.world.nodes[slot].restore.record_mark();
        }
        // The next tick gives the order for the pods.
        self.scheduler.tick_for_awaited(self.now, self.census.open);
    }
}

/// Classifies a change of the Ready condition. Only its status and heartbeat time matter, and only the
/// kubelet writes True and False.
fn ready_change(before: Option<&ReadyCondition>, after: Option<&ReadyCondition>) -> ReadyChange {
    let Some(after) = after else {
        return ReadyChange::Same;
    };
    let heartbeat_changed = before.is_none_or(|before| before.heartbeat != after.heartbeat);
    let status_changed = before.is_none_or(|before| before.status != after.status);
    match after.status {
        ReadyStatus::Unknown if status_changed && after.ours => ReadyChange::MarkedBySwimlet,
        ReadyStatus::Unknown if status_changed => ReadyChange::MarkedByOther,
        _ if heartbeat_changed || status_changed => ReadyChange::Heartbeat,
        _ => ReadyChange::Same,
    }
}
