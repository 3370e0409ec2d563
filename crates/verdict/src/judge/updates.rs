//! Inputs from the API server: Nodes, Leases, agent pods, the election and the outcomes of writes.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use super::Judge;
use crate::constants::{ADDRESSES_MAX, DECIDE_ANEW_AFTER, NODES_MAX};
use crate::input::{ApiHealth, LeaseRead, WatchHealth, WriteOutcome};
use crate::node::{NodeRef, NodeSeen, ReadyCondition, ReadyStatus};
use crate::output::Notice;
use crate::regime::RegimeSeen;
use crate::request::AgentPod;
use crate::state::{CutOff, Node, PodMark, WriteState, Writing};
use crate::verdict::{Rule, Verdict};

/// How a Ready condition differs from the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadyChange {
    Same,
    /// The kubelet wrote the condition, which is a heartbeat.
    Kubelet {
        /// Whether the status is True or False, which reverts a mark.
        reverts_mark: bool,
    },
    /// swimlet's mark appeared.
    MarkedBySwimlet,
    /// Another controller set the status to Unknown.
    MarkedByOther,
}

impl Judge {
    pub(super) fn on_node(&mut self, mut seen: NodeSeen) {
        seen.addresses.truncate(ADDRESSES_MAX);
        let name = seen.node.name.clone();
        match self.world.nodes.get(&name) {
            Some(node) if node.seen.node == seen.node && node.seen.key == seen.key => {
                self.update_node(&name, seen);
            }
            Some(node) => {
                let old = node.seen.node.clone();
                self.on_node_deleted(&old);
                self.add_node(seen);
            }
            None => self.add_node(seen),
        }
    }

    fn add_node(&mut self, seen: NodeSeen) {
        if self.world.nodes.len() >= NODES_MAX {
            self.stats.nodes_overflow += 1;
            return;
        }
        let agent = self.world.members.remove(&seen.key).unwrap_or_default();
        self.world.add_sockets(seen.key, seen.kubelets());
        let name = seen.node.name.clone();
        let mut node = Node::new(self.now, seen, agent, self.config.profile);
        node.writing = existing_mark(node.seen.ready.as_ref(), self.now);
        node.track_shutdown(self.now);
        let left = agent.left.is_some() && agent.known.is_some();
        if left {
            // The agent left before its Node was listed, so the kubelet is checked directly.
            node.open_case(self.now);
        }
        self.world.nodes.insert(name.clone(), node);
        if let Some(pod) = self.requester.take_unplaced(&name) {
            self.on_agent_pod(name.clone(), Some(pod));
        }
        if left {
            self.on_case_opened(&name);
        }
    }

    fn update_node(&mut self, name: &NodeName, seen: NodeSeen) {
        let now = self.now;
        let Some(node) = self.world.nodes.get_mut(name) else {
            return;
        };
        let change = ready_change(node.seen.ready.as_ref(), seen.ready.as_ref());
        let before = std::mem::replace(&mut node.seen, seen);
        node.track_shutdown(now);
        let kubelets: Vec<_> = node.seen.kubelets().collect();
        match change {
            ReadyChange::Same => {}
            ReadyChange::MarkedBySwimlet => match &mut node.writing {
                Some(writing) => writing.state = WriteState::Shown,
                None => node.writing = existing_mark(node.seen.ready.as_ref(), now),
            },
            ReadyChange::MarkedByOther => {
                self.withdraw(name, Rule::Overtaken, None);
                if let Some(node) = self.world.nodes.get_mut(name) {
                    node.writing = None;
                }
            }
            ReadyChange::Kubelet { reverts_mark } => {
                node.heartbeats.record_status_report(now);
                if node.suspicion.is_some() {
                    self.stats.voided += 1;
                }
                if reverts_mark {
                    self.kubelet_reported(name);
                }
                self.scheduler.tick_soon(self.now);
            }
        }
        self.world.remove_sockets(before.key, before.kubelets());
        self.world.add_sockets(before.key, kubelets.into_iter());
        // A hold, a removal or a heartbeat must not wait for the next tick.
        self.evaluate_if_pending(name);
    }

    /// Handles a status of True or False. It reverts a mark, and the next episode needs new
    /// evidence.
    fn kubelet_reported(&mut self, name: &NodeName) {
        let now = self.now;
        let Some(node) = self.world.nodes.get_mut(name) else {
            return;
        };
        let Some(writing) = node.writing else {
            return;
        };
        match writing.state {
            WriteState::Written | WriteState::Shown => {
                node.writing = None;
                node.floor = now;
                if let Some(case) = &mut node.suspicion {
                    case.restart_rounds(now);
                }
                self.count_revert(name, writing.verdict, writing.at);
            }
            WriteState::WouldWrite => {
                node.writing = None;
                node.floor = now;
            }
            // The writer's live read or its precondition rejects a write that is in flight.
            WriteState::Pending | WriteState::RetryAt(_) => {}
        }
    }

    /// Records the revert of a mark that was made at `marked`. It is a likely false positive if no peer
    /// has reached the node since.
    pub(super) fn count_revert(&mut self, name: &NodeName, verdict: Verdict, marked: Moment) {
        let Some(node) = self.world.nodes.get_mut(name) else {
            return;
        };
        node.reverted_at = Some(self.now);
        let reached = node.packet.is_some_and(|packet| packet > marked);
        if !reached && verdict == Verdict::Unreachable {
            node.cut_off = Some(CutOff { after_revert: true });
            self.reverts.record(self.now, name.clone());
            self.stats.taken_back += 1;
        }
    }

    pub(super) fn on_node_deleted(&mut self, gone: &NodeRef) {
        let known = self.world.nodes.get(&gone.name);
        if known.is_none_or(|node| node.seen.node != *gone) {
            return;
        }
        self.withdraw(&gone.name, Rule::Overtaken, None);
        if let Some(node) = self.world.nodes.remove(&gone.name) {
            self.world
                .remove_sockets(node.seen.key, node.seen.kubelets());
            self.world.members.remove(&node.seen.key);
            self.leases.release(&node);
            self.reverts.forget(&gone.name);
            self.orphans.watch(self.now, &node);
            self.on_agent_pod(gone.name.clone(), node.requests.into_pod());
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
        if self.api.set_health(self.now, health) {
            self.heartbeats_interrupted(Duration::ZERO);
            if self.api.listed().is_some() {
                self.echoes.lose_api_server(self.now);
            }
            for node in self.world.nodes.values_mut() {
                node.requests.forget_failure();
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
        let Some(node) = self.world.nodes.get_mut(&name) else {
            self.requester.store_unplaced(name, pod);
            return;
        };
        if let Some(echo) = self.requester.update_pod(self.now, node, pod) {
            if node.is_missed() || node.silence_confirmed.is_some() {
                let sees_majority = self.census.seen.is_majority();
                self.echoes.note_live_suspect(self.now, sees_majority);
            }
            self.echoes.confirm(echo);
            self.scheduler.tick_soon(self.now);
        }
        self.evaluate_if_pending(&name);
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
        let now = self.now;
        let Some(known) = self.world.nodes.get_mut(&node.name) else {
            return;
        };
        if known.seen.node != *node {
            return;
        }
        self.leases.complete(now, known, read);
        if known.suspicion.is_some() {
            self.scheduler.tick_for_awaited(now, self.census.open);
        } else {
            self.scheduler.tick_soon(self.now);
        }
    }

    /// A new leader waits one detection interval before its first write, and restarts the cases that
    /// it did not verify as a follower.
    pub(super) fn on_leadership(&mut self, leads: bool) {
        if !self.leadership.set_leader(self.now, leads) {
            return;
        }
        if leads {
            // As a follower it emitted no notices, so it reports the current state now.
            self.breakers.forget_notices();
            self.api.forget_warning();
            self.echoes.note_election(self.now);
            let now = self.now;
            for node in self.world.nodes.values_mut() {
                let case = node.suspicion.as_ref();
                if case.is_some_and(|case| case.hosts_aggregator) {
                    continue;
                }
                node.heartbeats.reset_baseline();
                // The observers from an earlier term are stale; the next round requests them.
                node.observers.clear();
                if let Some(case) = &mut node.suspicion {
                    case.restart_rounds(now);
                }
            }
            self.scheduler.tick_soon(self.now);
        } else {
            self.rounds.cancel();
            self.evaluate_pending();
            for node in self.world.nodes.values_mut() {
                let ends = |writing: &mut Writing| {
                    matches!(writing.state, WriteState::Pending | WriteState::RetryAt(_))
                };
                node.writing.take_if(ends);
                node.pod_mark = None;
            }
        }
    }

    pub(super) fn on_write_outcome(&mut self, node: &NodeRef, episode: u64, outcome: WriteOutcome) {
        let now = self.now;
        let Some(known) = self.world.nodes.get_mut(&node.name) else {
            return;
        };
        if known.seen.node != *node {
            return;
        }
        if outcome == WriteOutcome::Gone {
            known.writing = None;
            self.on_node_deleted(node);
            return;
        }
        if outcome == WriteOutcome::Written {
            known.note_episode(now);
            self.stats.episodes += 1;
        }
        // A withdrawn decision may have been applied before the writer saw the withdrawal.
        let awaited = |state: WriteState| match state {
            WriteState::Pending => true,
            WriteState::RetryAt(_) => {
                matches!(outcome, WriteOutcome::Written | WriteOutcome::PodsOnly)
            }
            WriteState::Written | WriteState::Shown | WriteState::WouldWrite => false,
        };
        let Some(writing) = known
            .writing
            .as_mut()
            .filter(|writing| writing.episode == episode && awaited(writing.state))
        else {
            return;
        };
        let only_reported = outcome == WriteOutcome::WouldWrite;
        writing.state = match outcome {
            WriteOutcome::Written => WriteState::Written,
            WriteOutcome::WouldWrite => WriteState::WouldWrite,
            WriteOutcome::PodsOnly | WriteOutcome::WouldMarkPods => {
                known.pod_mark = Some(PodMark {
                    verdict: writing.verdict,
                    began: writing.began,
                    at: writing.at,
                    is_enforced: outcome == WriteOutcome::PodsOnly,
                    is_current: writing.state == WriteState::Pending,
                });
                known.writing = None;
                return;
            }
            WriteOutcome::Superseded
            | WriteOutcome::Conflict
            | WriteOutcome::Failed
            | WriteOutcome::Gone => WriteState::RetryAt(now + DECIDE_ANEW_AFTER),
        };
        writing.at = now;
        let retries = matches!(writing.state, WriteState::RetryAt(_));
        if only_reported {
            known.note_episode(now);
            self.stats.episodes += 1;
        }
        if retries {
            self.restart_verification(&node.name);
        } else {
            known.pod_mark = None;
        }
    }

    /// Restarts verification after a decision was not applied. A decision is never replayed.
    pub(super) fn restart_verification(&mut self, name: &NodeName) {
        let now = self.now;
        self.stats.voided += 1;
        if let Some(node) = self.world.nodes.get_mut(name)
            && let Some(case) = &mut node.suspicion
        {
            case.restart_rounds(now);
        }
    }
}

/// The state for a mark that an earlier leader wrote, so that a revert is noticed.
fn existing_mark(ready: Option<&ReadyCondition>, now: Moment) -> Option<Writing> {
    let ready = ready.filter(|ready| ready.ours && ready.status == ReadyStatus::Unknown)?;
    let verdict = Verdict::WRITTEN
        .into_iter()
        .find(|verdict| verdict.reason() == Some(&ready.reason));
    Some(Writing {
        episode: 0,
        verdict: verdict.unwrap_or(Verdict::Unreachable),
        began: now,
        at: now,
        state: WriteState::Shown,
        is_overdue: false,
    })
}

/// Classifies a change of the Ready condition. Only its status and heartbeat time matter.
fn ready_change(before: Option<&ReadyCondition>, after: Option<&ReadyCondition>) -> ReadyChange {
    let Some(after) = after else {
        return ReadyChange::Same;
    };
    let heartbeat_changed = before.is_none_or(|before| before.heartbeat != after.heartbeat);
    let status_changed = before.is_none_or(|before| before.status != after.status);
    match after.status {
        // Only the kubelet writes True and False.
        ReadyStatus::True | ReadyStatus::False if heartbeat_changed || status_changed => {
            ReadyChange::Kubelet { reverts_mark: true }
        }
        ReadyStatus::True | ReadyStatus::False => ReadyChange::Same,
        ReadyStatus::Unknown if status_changed && after.ours => ReadyChange::MarkedBySwimlet,
        ReadyStatus::Unknown if status_changed => ReadyChange::MarkedByOther,
        // A kubelet with a stalled watch updates its heartbeat time and leaves the status Unknown.
        ReadyStatus::Unknown if heartbeat_changed => ReadyChange::Kubelet {
            reverts_mark: false,
        },
        ReadyStatus::Unknown => ReadyChange::Same,
    }
}
