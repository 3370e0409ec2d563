//! Agent pods at the API server, and the kubelets' echoes of heartbeat requests.
//!
//! The times are those of real kubelets: an echo takes 50 ms in the median and 200 ms at most, or up
//! to 1.2 s while the pod's container is crash-looping. A watch whose API server lost power stays
//! deaf until the HTTP/2 health check closes it, after 30 to 45 s.

use std::time::Duration;

use swimlet_protocol::Moment;
use swimlet_verdict::{AgentPod, HeartbeatRequest};

use crate::edge::Shown;
use crate::kubelet::Beat;
use crate::record::NodeId;
use crate::world::World;

const ECHO_USUAL: Duration = Duration::from_millis(80);
const ECHO_SLOW: Duration = Duration::from_millis(200);
const ECHO_CRASH_LOOP: Duration = Duration::from_millis(1_150);
/// How soon a kubelet looks again while its pod's status is behind.
const SYNC_AGAIN: Duration = Duration::from_secs(1);
const DEAF_MIN: Duration = Duration::from_secs(30);
const DEAF_SPREAD: Duration = Duration::from_secs(15);

/// A node's agent pod, and its kubelet's view of it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pod {
    /// Counts the node's agent pods.
    life: u32,
    /// The number of accepted requests.
    requests: u64,
    /// `status.observedGeneration`; 0 until the kubelet has started the pod.
    observed: u64,
    deleting: bool,
    /// When the kubelet started it.
    started: Moment,
    /// Faults that keep the kubelet's watch deaf.
    deaf: u32,
    /// When the watch last became deaf.
    deaf_from: Moment,
    /// When the watch hears again, or did the last time.
    deaf_until: Moment,
}

impl Pod {
    fn hears(&self, now: Moment) -> bool {
        self.deaf == 0 && self.deaf_until <= now
    }

    fn deafen(&mut self, now: Moment, until: Moment) {
        if self.hears(now) {
            self.deaf_from = now;
        }
        self.deaf_until = self.deaf_until.max(until);
    }

    const fn generation(&self) -> u64 {
        self.requests + 1
    }
}

impl World {
    /// A node's agent pod as the pod watch reports it.
    pub(crate) fn agent_pod(&self, node: NodeId) -> Option<AgentPod> {
        let host = self.host(node);
        let pod = &host.pod;
        (pod.observed > 0 && !pod.deleting).then(|| AgentPod {
            uid: format!("{}-agent-{}", host.name, pod.life).into(),
            generation: pod.generation(),
            requested: if pod.requests > 0 {
                pod.generation()
            } else {
                0
            },
            observed: self.topology().kubelets_echo.then_some(pod.observed),
        })
    }

    fn publish_pod(&mut self, node: NodeId) {
        self.publish_shown(&Shown::Pod(node, self.agent_pod(node)));
    }

    /// A rollout deletes the pod.
    pub(crate) fn delete_pod(&mut self, node: NodeId) {
        self.host_mut(node).pod.deleting = true;
        self.publish_pod(node);
    }

    /// The DaemonSet replaces a deleted pod.
    pub(crate) fn replace_pod(&mut self, node: NodeId) {
        let pod = &mut self.host_mut(node).pod;
        if std::mem::take(&mut pod.deleting) {
            (pod.life, pod.requests, pod.observed) = (pod.life + 1, 0, 0);
            self.sync_pod_soon(node);
        }
    }

    /// A heartbeat request arrives at the API server. Returns whether it raised the generation.
    pub(crate) fn serve_request(&mut self, request: &HeartbeatRequest) -> bool {
        let Some(node) = self.node_named(&request.node) else {
            return false;
        };
        let is_meant =
            |pod: AgentPod| pod.uid == request.pod && pod.generation == request.generation;
        if self.api.requests_denied > 0 || !self.agent_pod(node).is_some_and(is_meant) {
            return false;
        }
        self.host_mut(node).pod.requests += 1;
        self.counters.heartbeat_requests += 1;
        self.publish_pod(node);
        self.sync_pod_soon(node);
        true
    }

    /// The kubelet's sync loop takes up the pod.
    pub(crate) fn sync_pod_soon(&mut self, node: NodeId) {
        let host = self.host(node);
        let Some(agent) = host.agent else {
            return;
        };
        let start = host.kubelet.start;
        let longest = if self.life(agent).is_none() {
            ECHO_CRASH_LOOP
        } else if self.net.number().is_multiple_of(10) {
            ECHO_SLOW
        } else {
            ECHO_USUAL
        };
        let wait = self.net.random(longest) + self.api.watch_lag;
        self.beat_later(node, start, Beat::Sync, wait);
    }

    /// A running kubelet reports the generation that it has seen, until the API server has it.
    pub(crate) fn sync_pod(&mut self, node: NodeId, start: u32) {
        let pod = self.host(node).pod;
        if pod.deleting || pod.observed == pod.generation() {
            return;
        }
        self.beat_later(node, start, Beat::Sync, SYNC_AGAIN);
        if pod.hears(self.now()) && self.condition(node).sick == 0 {
            self.kubelet_asks(node, start, Beat::Echo(pod.life, pod.generation()));
        }
    }

    /// A kubelet's pod status arrives at the API server.
    pub(crate) fn serve_echo(&mut self, node: NodeId, life: u32, generation: u64) {
        let now = self.now();
        let pod = &mut self.host_mut(node).pod;
        if pod.life != life || pod.observed >= generation {
            return;
        }
        if std::mem::replace(&mut pod.observed, generation) == 0 {
            pod.started = now;
        } else {
            self.counters.heartbeat_echoes += 1;
        }
        self.publish_pod(node);
    }

    /// A fault that deafens these kubelets' watches begins or ends.
    pub(crate) fn deafen(&mut self, nodes: &[NodeId], begins: bool) {
        let now = self.now();
        for node in nodes {
            let pod = &mut self.host_mut(*node).pod;
            pod.deafen(now, now);
            pod.deaf = if begins { pod.deaf + 1 } else { pod.deaf - 1 };
        }
    }

    /// Whether an API server runs on this node.
    pub(crate) fn is_control_plane(&self, node: NodeId) -> bool {
        node.0 < u32::from(self.topology().api_servers)
    }

    /// If an API server ran on this node, the kubelets that were connected to it hear nothing.
    pub(crate) fn lose_api_server(&mut self, lost: NodeId) {
        if !self.is_control_plane(lost) {
            return;
        }
        let servers = usize::from(self.topology().api_servers);
        for node in (lost.0..self.nodes()).step_by(servers).skip(1).map(NodeId) {
            let now = self.now();
            let until = now + DEAF_MIN + self.net.random(DEAF_SPREAD);
            self.host_mut(node).pod.deafen(now, until);
        }
    }

    /// Since when a node has had a running agent pod and a live watch.
    pub(crate) fn echoes_since(&self, node: NodeId) -> Option<Moment> {
        let pod = &self.host(node).pod;
        let runs = pod.observed > 0 && !pod.deleting && self.topology().kubelets_echo;
        (runs && pod.hears(self.now())).then(|| pod.started.max(pod.deaf_until))
    }

    /// When the node's watch was last deaf, if that was for longer than a lost connection explains.
    pub(crate) fn watch_broken_at(&self, node: NodeId) -> Option<Moment> {
        let pod = &self.host(node).pod;
        let now = self.now();
        let until = if pod.hears(now) { pod.deaf_until } else { now };
        (until.since(pod.deaf_from) > DEAF_MIN + DEAF_SPREAD).then_some(until)
    }
}
