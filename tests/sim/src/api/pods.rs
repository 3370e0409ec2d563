//! The agent pods that the API server stores.

use swimlet_judge::AgentPod;
use swimlet_protocol::Moment;

use crate::env::Env;
use crate::event::PodStatus;
use crate::record::NodeId;

/// Each node's agent pod. A node beyond the end of the list has a pod that was never started.
#[derive(Default)]
pub(crate) struct AgentPods(Vec<Pod>);

#[derive(Clone, Copy, Default)]
struct Pod {
    /// The number of agent pods that the node had before this one.
    number: u32,
    /// The number of accepted heartbeat requests.
    requests: u64,
    /// `status.observedGeneration`; 0 until the kubelet has started the pod.
    observed: u64,
    deleted: bool,
    /// Whether its status shows a container that does not run.
    is_stopped: bool,
    /// When the kubelet started it.
    started: Moment,
    /// When the kubelet last echoed a request.
    echoed: Option<Moment>,
}

impl Pod {
    const fn generation(&self) -> u64 {
        self.requests + 1
    }

    /// Whether its kubelet has reported it, and it is not deleted.
    const fn exists(&self) -> bool {
        self.observed > 0 && !self.deleted
    }
}

impl AgentPods {
    fn pod(&self, node: NodeId) -> Pod {
        self.0.get(node.0 as usize).copied().unwrap_or_default()
    }

    fn pod_mut(&mut self, node: NodeId) -> &mut Pod {
        let index = node.0 as usize;
        self.0.resize(self.0.len().max(index + 1), Pod::default());
        &mut self.0[index]
    }

    /// A node's agent pod, as the pod watch reports it.
    pub(super) fn get(&self, env: &Env, node: NodeId) -> Option<AgentPod> {
        let pod = self.pod(node);
        pod.exists().then(|| AgentPod {
            uid: format!("{}-agent-{}", env.hosts.name(node), pod.number).into(),
            generation: pod.generation(),
            requested: if pod.requests > 0 {
                pod.generation()
            } else {
                0
            },
            observed: env.topology().kubelets_echo.then_some(pod.observed),
        })
    }

    pub(crate) fn running_since(&self, node: NodeId) -> Option<Moment> {
        let pod = self.pod(node);
        (pod.exists() && !pod.is_stopped).then_some(pod.started)
    }

    pub(crate) fn is_stopped(&self, node: NodeId) -> bool {
        let pod = self.pod(node);
        pod.exists() && pod.is_stopped
    }

    pub(crate) fn echoed(&self, node: NodeId) -> Option<Moment> {
        self.pod(node).echoed
    }

    /// The status that the kubelet has yet to report, if any.
    pub(crate) fn unreported(&self, node: NodeId, is_stopped: bool) -> Option<PodStatus> {
        let pod = self.pod(node);
        let differs = pod.observed != pod.generation() || pod.is_stopped != is_stopped;
        (!pod.deleted && differs).then(|| PodStatus {
            pod: pod.number,
            generation: pod.generation(),
            is_stopped,
        })
    }

    pub(super) fn raise_generation(&mut self, node: NodeId) {
        self.pod_mut(node).requests += 1;
    }

    /// Stores a status, and returns whether it echoes a request; `None` for a stale report.
    pub(super) fn observe(&mut self, now: Moment, node: NodeId, status: PodStatus) -> Option<bool> {
        let pod = self.pod_mut(node);
        let is_same = pod.observed == status.generation && pod.is_stopped == status.is_stopped;
        if pod.number != status.pod || pod.observed > status.generation || is_same {
            return None;
        }
        if pod.observed == 0 || pod.is_stopped {
            pod.started = now;
        }
        let is_echo = (1..status.generation).contains(&pod.observed);
        if is_echo {
            pod.echoed = Some(now);
        }
        pod.observed = status.generation;
        pod.is_stopped = status.is_stopped;
        Some(is_echo)
    }

    pub(super) fn delete(&mut self, node: NodeId) {
        self.pod_mut(node).deleted = true;
    }

    /// Replaces the pod if it was deleted, and returns whether it was.
    pub(super) fn replace(&mut self, node: NodeId) -> bool {
        let old = self.pod(node);
        if old.deleted {
            *self.pod_mut(node) = Pod {
                number: old.number + 1,
                ..Pod::default()
            };
        }
        old.deleted
    }
}
