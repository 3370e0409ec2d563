//! The API server and the node lifecycle controller, as far as liveness depends on them.

mod pods;
mod sessions;
mod store;
mod workloads;

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_judge::{
    Decision, HeartbeatRequest, LeaseRead, NodeRef, NodeRoute, Routes, WriteOutcome,
};
use swimlet_kube_logic::{ElectionAction, LeaseSeen, Look, Timing};
use swimlet_protocol::Moment;

use crate::env::Env;
use crate::event::{Event, Operation, PodStatus, Reply, Request, WatchEvent};
use crate::fault_count::FaultCount;
use crate::host::Stalled;
use crate::record::{MemberId, NodeId, What};
use pods::AgentPods;
use sessions::Sessions;
use store::{NewNode, Reported, Store};
use swimlet_scenario::Span;
pub(crate) use workloads::REPLICAS;
use workloads::Workloads;

/// The period of the node lifecycle controller.
pub(crate) const MONITOR_PERIOD: Duration = Duration::from_secs(5);

/// The stored objects, the connected aggregators, and the faults of the server.
#[derive(Default)]
pub(crate) struct ApiServer {
    store: Store,
    pods: AgentPods,
    workloads: Workloads,
    sessions: Sessions,
    down: FaultCount,
    /// Faults that put the pause annotation on the election's Lease.
    paused: FaultCount,
    requests_denied: FaultCount,
    /// The time that faults add to each request.
    latency: Duration,
    /// The time that faults add to each watch event.
    watch_lag: Duration,
    /// When the watches deliver each node's latest status report.
    status_delivery: BTreeMap<NodeId, Moment>,
}

// State and faults.
impl ApiServer {
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn pods(&self) -> &AgentPods {
        &self.pods
    }

    /// The aggregators' connections, which their clients open and close.
    pub(crate) fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    pub(crate) fn is_down(&self) -> bool {
        self.down.is_active()
    }

    /// Whether the server is up and no firewall blocks a node's path to it.
    pub(crate) fn is_reachable(&self, env: &Env, node: NodeId) -> bool {
        !self.is_down() && env.net.api_open(node)
    }

    pub(crate) fn latency(&self) -> Duration {
        self.latency
    }

    pub(crate) fn watch_caught_up_at(&self, aggregator: MemberId) -> Option<Moment> {
        self.sessions.caught_up_at(aggregator)
    }

    pub(crate) fn status_delivery(&self, node: NodeId) -> Option<Moment> {
        self.status_delivery.get(&node).copied()
    }

    /// The time until a kubelet's watch shows a change.
    pub(crate) fn kubelet_lag(&self, env: &Env, node: NodeId) -> Duration {
        self.watch_lag + env.settings.kubelet_lag(node, env.now())
    }

    pub(crate) fn set_down(&mut self, on: bool) {
        self.down.set(on);
    }

    pub(crate) fn set_paused(&mut self, on: bool) {
        self.paused.set(on);
    }

    pub(crate) fn set_requests_denied(&mut self, on: bool) {
        self.requests_denied.set(on);
    }

    pub(crate) fn set_delays(&mut self, latency: Duration, watch_lag: Duration) {
        self.latency = latency;
        self.watch_lag = watch_lag;
    }
}

// Changes by kubelets, controllers and operators.
impl ApiServer {
    /// Creates a Node object. `instance` counts the objects that have had this name, from 1.
    pub(crate) fn create_node(&mut self, env: &Env, node: NodeId, instance: u32, agentless: bool) {
        let lease = env.topology().lease.duration();
        let new = NewNode {
            cluster: env.members.cluster(),
            name: env.hosts.name(node),
            instance,
            zone: env.hosts.zone(node),
            address: env.hosts.address(node),
            agentless,
            lease: (!lease.is_zero()).then_some(lease),
        };
        self.store.create(node, env.now(), new);
    }

    pub(crate) fn renew_lease(&mut self, env: &Env, node: NodeId) {
        let now = env.now();
        self.store.renew(node, now, env.hosts.wall_clock(node, now));
    }

    /// Resets a heartbeat request, as part of the status report that follows.
    pub(crate) fn reset_request(&mut self, env: &mut Env, node: NodeId) {
        env.recorder.count().heartbeat_echoes += 1;
        self.store.set_request(node, None);
    }

    /// Stores a kubelet's Ready condition.
    pub(crate) fn report_status(&mut self, env: &mut Env, node: NodeId, shutting_down: bool) {
        self.status_delivery
            .insert(node, env.now() + self.watch_lag);
        let (now, address) = (env.now(), env.hosts.address(node));
        let clock_us = env.hosts.wall_clock(node, now);
        if let Reported::Stored { reverted } =
            self.store
                .report(node, now, address, clock_us, shutting_down)
        {
            if let Some(ours) = reverted {
                env.record(What::TakenBack { node, ours });
            }
            self.publish_node(env, node);
        }
    }

    pub(crate) fn set_hold(&mut self, env: &mut Env, node: NodeId, on: bool) {
        self.store.set_hold(node, on);
        self.publish_node(env, node);
    }

    pub(crate) fn taint_for_deletion(&mut self, env: &mut Env, node: NodeId) {
        self.store.taint_for_deletion(node);
        self.publish_node(env, node);
    }

    /// Returns whether the Node existed.
    pub(crate) fn delete_node(&mut self, env: &mut Env, node: NodeId) -> bool {
        let Some(deleted) = self.store.delete(node) else {
            return false;
        };
        self.publish(env, &WatchEvent::NodeDeleted(node, deleted));
        env.record(What::Removed { node });
        true
    }

    /// Schedules the node lifecycle controller's next pass, if the topology has the controller.
    pub(crate) fn schedule_monitor(env: &mut Env) {
        if env.topology().in_tree_grace != Span::ZERO {
            env.scheduler.after(MONITOR_PERIOD, Event::MonitorNodes);
        }
    }

    /// Runs one pass of the node lifecycle controller.
    pub(crate) fn monitor_nodes(&mut self, env: &mut Env) {
        let grace = env.topology().in_tree_grace.duration();
        for node in env.hosts.ids() {
            let was_ready = !self.store.announces_shutdown(node);
            if !self.is_down() && self.store.mark_if_expired(node, env.now(), grace) {
                if was_ready {
                    self.mark_pods(env.now(), node);
                }
                env.record(What::InTree { node });
                self.publish_node(env, node);
            }
        }
        Self::schedule_monitor(env);
    }

    /// Deletes a node's agent pod, as a rollout does.
    pub(crate) fn delete_pod(&mut self, env: &mut Env, node: NodeId) {
        self.pods.delete(node);
        self.publish_pod(env, node);
    }

    /// Replaces a deleted agent pod, as the DaemonSet does. Returns whether there was one.
    pub(crate) fn replace_pod(&mut self, node: NodeId) -> bool {
        self.pods.replace(node)
    }

    pub(crate) fn report_pod(&mut self, env: &mut Env, node: NodeId, status: PodStatus) {
        if let Some(is_echo) = self.pods.observe(env.now(), node, status) {
            env.recorder.count().heartbeat_echoes += u64::from(is_echo);
            self.publish_pod(env, node);
        }
    }

    fn routes(&self, node: NodeId) -> Routes {
        let through_node = match self.store.request_visible_at(node) {
            Some(_) => NodeRoute::Requested,
            None => NodeRoute::Idle,
        };
        Routes {
            agent_runs: !self.pods.is_stopped(node),
            node: through_node,
            kubelet_minor: None,
        }
    }

    fn publish_node(&mut self, env: &mut Env, node: NodeId) {
        if let Some((seen, _)) = self.store.get(node) {
            self.publish(env, &WatchEvent::Node(node, seen, self.routes(node)));
        }
    }

    fn publish_pod(&mut self, env: &mut Env, node: NodeId) {
        let pod = self.pods.get(env, node);
        self.publish(env, &WatchEvent::Pod(node, pod, self.routes(node)));
    }

    fn publish(&mut self, env: &mut Env, event: &WatchEvent) {
        let lag = env.net.base().watch_lag.duration() + self.watch_lag;
        self.sessions.publish(env, event, lag);
    }
}

// Requests of aggregators.
impl ApiServer {
    /// Schedules `arrival` for when a request from `node` reaches the server, unless it is blocked.
    pub(crate) fn send_from(&self, env: &mut Env, node: NodeId, arrival: Event) {
        if env.net.api_open(node) {
            let delay = env.net.api_delay(node) + self.latency;
            env.scheduler.after(delay, arrival);
        }
    }

    /// Sends an aggregator's request to the server, or delays it while its host is stalled.
    pub(crate) fn send(&self, env: &mut Env, request: Request) {
        let host = env.members.host(request.from.member);
        if env.hosts.is_stalled(host) {
            env.hosts.stall(host, Stalled::Request(request));
        } else {
            self.send_from(env, host, Event::Request(request));
        }
    }

    /// Handles a request and sends the reply. Calls `pod_changed` if it raised a pod's generation.
    pub(crate) fn serve(
        &mut self,
        env: &mut Env,
        request: Request,
        pod_changed: impl FnOnce(&mut Env, &Self, NodeId),
    ) {
        if self.is_down() {
            return;
        }
        let member = request.from.member;
        let reply = match request.operation {
            Operation::Elect(action, version) => self.elect(env, member, action, version),
            Operation::Heartbeat(heartbeat) => {
                let changed = self.request_heartbeat(env, &heartbeat);
                if let Some(node) = changed {
                    pod_changed(env, self, node);
                }
                let accepted = changed.is_some();
                Reply::Heartbeat { accepted }
            }
            Operation::NodeHeartbeat(node, version) => Reply::Heartbeat {
                accepted: self.request_through_node(env, &node, version).is_some(),
            },
            Operation::List => {
                env.recorder.count().api_reads += 1;
                self.sessions.start_watch(member, request.id);
                let pods = env.hosts.ids();
                let pods = pods.map(|node| (self.pods.get(env, node), self.routes(node)));
                Reply::List(self.store.list(), pods.collect())
            }
            Operation::GetLease(of) => {
                env.recorder.count().api_reads += 1;
                let node = env.hosts.named(&of.name);
                Reply::Lease(node.map_or(LeaseRead::None, |node| self.store.lease(node)))
            }
            Operation::SampleLease(of) => {
                env.recorder.count().api_reads += 1;
                let node = env.hosts.named(&of.name);
                Reply::LeaseSample(node.map_or(Look::None, |node| self.store.sample_lease(node)))
            }
            Operation::GetNode(of) => {
                env.recorder.count().api_reads += 1;
                let node = env.hosts.named(&of.name);
                if let Some(node) = node {
                    self.store.record_read(node, env.now());
                }
                Reply::Node(node.and_then(|node| self.store.get(node)))
            }
            Operation::Patch {
                decision,
                version,
                evidence_began,
            } => Reply::Patch(self.patch(env, member, &decision, version, evidence_began)),
        };
        self.sessions.reply(env, request.from, request.id, reply);
    }

    /// Handles a call of the leader election. It fails if the caller's process has stopped.
    pub(crate) fn elect(
        &mut self,
        env: &mut Env,
        member: MemberId,
        action: ElectionAction,
        version: u64,
    ) -> Reply {
        if action == ElectionAction::Read {
            env.recorder.count().api_reads += 1;
        } else {
            env.recorder.count().api_elections += 1;
        }
        let (seen, version) = match self.sessions.candidate(member) {
            Some(name) => self.store.elect(name, Timing::DEFAULT, action, version),
            None => (LeaseSeen::Failed { after: None }, version),
        };
        Reply::Elect {
            seen,
            version,
            paused: self.paused.is_active(),
        }
    }

    /// Returns the node whose agent pod got a new generation, if the request was accepted.
    fn request_heartbeat(&mut self, env: &mut Env, request: &HeartbeatRequest) -> Option<NodeId> {
        let node = env.hosts.named(&request.node)?;
        let pod = self.pods.get(env, node)?;
        let is_current = pod.uid == request.pod && pod.generation == request.generation;
        if self.requests_denied.is_active() || !is_current {
            return None;
        }
        self.pods.raise_generation(node);
        env.recorder.count().heartbeat_requests += 1;
        self.publish_pod(env, node);
        Some(node)
    }

    /// Returns `None` if the request was refused.
    fn request_through_node(&mut self, env: &mut Env, of: &NodeRef, version: u64) -> Option<()> {
        let (node, now) = (env.hosts.named(&of.name)?, env.now());
        let (seen, stored) = self.store.get(node)?;
        if seen.node != *of || stored != version || env.settings.denies_node_requests(node, now) {
            return None;
        }
        if self.store.request_visible_at(node).is_none() {
            let visible_at = now + self.kubelet_lag(env, node);
            self.store.set_request(node, Some(visible_at));
            env.recorder.count().heartbeat_requests += 1;
            self.publish_node(env, node);
        }
        Some(())
    }

    fn patch(
        &mut self,
        env: &mut Env,
        by: MemberId,
        decision: &Decision,
        version: u64,
        evidence_began: Moment,
    ) -> WriteOutcome {
        let Some(node) = env.hosts.named(&decision.node.name) else {
            return WriteOutcome::Gone;
        };
        let outcome = self.store.patch(node, env.now(), decision, version);
        if outcome == WriteOutcome::Written {
            env.recorder.count().api_patches += 1;
            env.record(What::Written {
                by,
                node,
                verdict: decision.verdict,
                episode: decision.decision_id,
                evidence_began,
                kubelet_wrote: self.store.kubelet_wrote(node),
            });
            self.publish_node(env, node);
        }
        outcome
    }
}
