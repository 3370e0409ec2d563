//! The agent pods that the API server stores.

use swimlet_protocol::Moment;
use swimlet_verdict::AgentPod;

use crate::env::Env;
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
    /// When the kubelet started it.
    started: Moment,
    /// When the kubelet last echoed a request.
    echoed: Option<Moment>,
}

impl Pod {
    const fn generation(&self) -> u64 {
        self.requests + 1
    }

    const fn is_running(&self) -> bool {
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

    /// A node's running agent pod, as the pod watch reports it.
    pub(super) fn get(&self, env: &Env, node: NodeId) -> Option<AgentPod> {
        let pod = self.pod(node);
        pod.is_running().then(|| AgentPod {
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
        pod.is_running().then_some(pod.started)
    }

    pub(crate) fn echoed(&self, node: NodeId) -> Option<Moment> {
        self.pod(node).echoed
    }

    /// The pod's number and generation, if the kubelet has yet to report that generation.
    pub(crate) fn unobserved(&self, node: NodeId) -> Option<(u32, u64)> {
        let pod = self.pod(node);
        (!pod.deleted && pod.observed != pod.generation()).then(|| (pod.number, pod.generation()))
    }

    pub(super) fn raise_generation(&mut self, node: NodeId) {
        self.pod_mut(node).requests += 1;
    }

    /// Stores an observed generation and returns the previous one, or `None` for a stale report.
    pub(super) fn observe(
        &mut self,
        now: Moment,
        node: NodeId,
        number: u32,
        generation: u64,
    ) -> Option<u64> {
        let pod = self.pod_mut(node);
        if pod.number != number || pod.observed >= generation {
            return None;
        }
        if pod.observed == 0 {
            pod.started = now;
        } else {
            pod.echoed = Some(now);
        }
        Some(std::mem::replace(&mut pod.observed, generation))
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
