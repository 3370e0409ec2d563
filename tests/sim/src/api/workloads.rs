//! The readiness of the workload pods on each node.

use std::collections::BTreeMap;

use swimlet_client::PODS_AT_ONCE;
use swimlet_judge::ReadyStatus;
use swimlet_protocol::Moment;

use super::ApiServer;
use crate::record::{NodeId, PodChange, PodWrite};

/// More than the pod marker patches at once, so that a fault can interrupt a pass.
pub(crate) const REPLICAS: usize = PODS_AT_ONCE + 1;
/// The last pod is no replica, so it waits for its Node's mark.
const PODS: usize = REPLICAS + 1;

#[derive(Default)]
pub(super) struct Workloads {
    /// The nodes whose pods have ever changed.
    nodes: BTreeMap<NodeId, [Pod; PODS]>,
    changes: Vec<PodChange>,
}

/// A pod as a list shows it.
#[derive(Clone, Copy)]
pub(crate) struct Pod {
    index: usize,
    /// Its resourceVersion.
    version: usize,
    is_ready: bool,
}

impl Pod {
    pub(crate) const fn is_replica(self) -> bool {
        self.index < REPLICAS
    }

    pub(crate) fn name(self) -> String {
        self.index.to_string()
    }
}

impl ApiServer {
    pub(crate) fn ready_pods(&self, node: NodeId) -> impl Iterator<Item = Pod> + use<> {
        self.workloads(node).into_iter().filter(|pod| pod.is_ready)
    }

    /// Every change of a pod's readiness, in order.
    pub(crate) fn pod_changes(&self) -> &[PodChange] {
        &self.workloads.changes
    }

    /// Applies an aggregator's mark, unless the pod has changed since its list. Returns the new
    /// resourceVersion.
    pub(crate) fn mark_pod(&mut self, now: Moment, node: NodeId, listed: Pod) -> Option<usize> {
        let is_current = self.workloads(node)[listed.index].version == listed.version;
        is_current.then(|| self.write_pod(now, node, listed, PodWrite::Mark))
    }

    /// Applies an aggregator's restore, if a pod still has the resourceVersion of its mark.
    pub(crate) fn restore_pod(&mut self, now: Moment, node: NodeId, version: usize) {
        let mut pods = self.workloads(node).into_iter();
        if let Some(pod) = pods.find(|pod| pod.version == version) {
            self.write_pod(now, node, pod, PodWrite::Restore);
        }
    }

    /// Changes all pods of a node, as its kubelet and the node lifecycle controller do.
    pub(crate) fn write_pods(&mut self, now: Moment, node: NodeId, write: PodWrite) {
        for pod in self.workloads(node) {
            if pod.is_ready != write.makes_ready() {
                self.write_pod(now, node, pod, write);
            }
        }
    }

    fn workloads(&self, node: NodeId) -> [Pod; PODS] {
        let unchanged = |index| Pod {
            index,
            version: 0,
            is_ready: true,
        };
        let stored = self.workloads.nodes.get(&node).copied();
        stored.unwrap_or_else(|| std::array::from_fn(unchanged))
    }

    fn write_pod(&mut self, at: Moment, node: NodeId, pod: Pod, write: PodWrite) -> usize {
        let status = self.store.ready(node).map(|ready| ready.status);
        self.workloads.changes.push(PodChange {
            at,
            node,
            pod: pod.index,
            is_replica: pod.is_replica(),
            write,
            node_status: status.unwrap_or(ReadyStatus::Unknown),
        });
        let (mut pods, version) = (self.workloads(node), self.workloads.changes.len());
        pods[pod.index].version = version;
        pods[pod.index].is_ready = write.makes_ready();
        self.workloads.nodes.insert(node, pods);
        version
    }
}
