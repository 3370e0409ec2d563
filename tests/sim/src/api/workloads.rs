//! The workload pods on each node, and their Services.
//!
//! All replicas are endpoints of one Service. Each [setting](swimlet_scenario::Feature::Service) adds another over
//! the first replica of its nodes. Endpoints follow their pods at once.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_judge::ReadyStatus;
use swimlet_kube_logic::{
    CALL_TIMEOUT, MarkReason, Owner, PodFacts, PodName, PodSource, Readiness, Service, SliceKind,
    Traits,
};
use swimlet_protocol::Moment;

use super::ApiServer;
use crate::env::Env;
use crate::record::{NodeId, PodChange, PodWrite};

pub(crate) const REPLICAS: usize = 3;
/// The last pod has state, so it waits for the second step.
const PODS: usize = REPLICAS + 1;
/// The replica that the settings' Services select, and whose probe can fail.
const PROBED: usize = 0;
/// The longest time from the read of an endpoint to a patch that relies on it: that read, the live check and the patch.
const READ_TO_PATCH: Duration = CALL_TIMEOUT.saturating_mul(3);
/// A kubelet that syncs a pod this soon after its restore has read it while it was marked.
const READS_MARKED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Workloads {
    /// The nodes whose pods have ever changed.
    nodes: BTreeMap<NodeId, [Pod; PODS]>,
    changes: Vec<PodChange>,
    /// The latest resourceVersion.
    version: u64,
    /// When a call about each node's pods last failed or was too slow.
    obstructed_at: BTreeMap<NodeId, Moment>,
}

#[derive(Clone, Copy, Default)]
struct Pod {
    version: u64,
    /// The latest write of its Ready condition, and its time.
    written: Option<(PodWrite, Moment)>,
    /// Whether its kubelet has set `ContainersReady=False`.
    fails_probe: bool,
}

impl Pod {
    fn is_ready(self) -> bool {
        self.written.is_none_or(|(write, _)| write.makes_ready())
    }

    fn readiness(self, now: Moment) -> Readiness {
        match self.written {
            _ if self.is_ready() && self.fails_probe => Readiness::Outdated,
            _ if self.is_ready() => Readiness::Ready,
            Some((PodWrite::Mark, at)) if !self.fails_probe => Readiness::Marked {
                age: now.since(at),
                is_healthy: true,
            },
            _ => Readiness::NotReady,
        }
    }

    /// Whether it is a ready endpoint, or was one when a leader last read it and has been marked by no leader since.
    fn may_seem_ready(self, now: Moment) -> bool {
        let is_recent = |(write, at): (PodWrite, Moment)| {
            write != PodWrite::Mark && now.since(at) <= READ_TO_PATCH
        };
        self.is_ready() || self.written.is_some_and(is_recent)
    }
}

// Reads.
impl ApiServer {
    pub(crate) fn ready_pods(&self, node: NodeId) -> usize {
        self.workloads(node)
            .iter()
            .filter(|it| it.is_ready())
            .count()
    }

    /// Every change of a pod's readiness, in order.
    pub(crate) fn pod_changes(&self) -> &[PodChange] {
        &self.workloads.changes
    }

    pub(crate) fn pods_obstructed_at(&self, node: NodeId) -> Option<Moment> {
        self.workloads.obstructed_at.get(&node).copied()
    }

    /// Lists a node's pods, and returns them with the list's resourceVersion. A pod's UID is its index.
    pub(crate) fn list_pods(
        &self,
        now: Moment,
        node: NodeId,
    ) -> (Vec<swimlet_kube_logic::Pod>, u64) {
        let listed = |(index, pod): (usize, Pod)| swimlet_kube_logic::Pod {
            // A webhook applies to some nodes, so each has a namespace of its own.
            name: PodName {
                namespace: node.0.to_string(),
                name: index.to_string(),
            },
            facts: PodFacts {
                readiness: pod.readiness(now),
                traits: Traits {
                    owner: Owner::ReplicaSet,
                    has_claim: index >= REPLICAS,
                    ..Traits::default()
                },
                context: None,
            },
            source: PodSource {
                uid: index.to_string(),
                version: pod.version.to_string(),
                ..PodSource::default()
            },
        };
        let pods = self.workloads(node).into_iter().enumerate().map(listed);
        (pods.collect(), self.workloads.version)
    }

    /// Reads the Service of all replicas.
    pub(crate) fn common_service(&self, env: &Env) -> Service {
        let serves = |node| {
            self.workloads(node)[..REPLICAS]
                .iter()
                .any(|it| it.is_ready())
        };
        self.service(env, false, env.hosts.ids().map(|node| (node, serves(node))))
    }

    /// Reads the further Services that select a pod.
    pub(crate) fn further_services(&self, env: &Env, node: NodeId, pod: usize) -> Vec<Service> {
        let services = env.settings.services(node, env.now());
        let read = |(setting, is_local): (&swimlet_scenario::Setting, bool)| {
            let nodes = env.hosts.ids().filter(|node| setting.selects(*node));
            let endpoints = nodes.map(|node| (node, self.workloads(node)[PROBED].is_ready()));
            self.service(env, is_local, endpoints)
        };
        services.filter(|_| pod == PROBED).map(read).collect()
    }

    fn service(
        &self,
        env: &Env,
        is_node_local: bool,
        endpoints: impl Iterator<Item = (NodeId, bool)>,
    ) -> Service {
        let mut service = Service::new("service", is_node_local);
        let exists = |(node, _): &(NodeId, bool)| self.store.ready(*node).is_some();
        let hosts = endpoints.filter(exists);
        let hosts = hosts.map(|(node, is_ready)| (env.hosts.name(node).clone(), is_ready));
        service.add_slice(SliceKind::default(), hosts);
        service
    }

    fn workloads(&self, node: NodeId) -> [Pod; PODS] {
        self.workloads.nodes.get(&node).copied().unwrap_or_default()
    }

    /// Whether one of a pod's Services has no other endpoint for its clients.
    fn is_last_endpoint(&self, env: &Env, node: NodeId, pod: usize) -> bool {
        let serves = |other: &NodeId, pods: std::ops::Range<usize>| {
            let pods = &self.workloads(*other)[pods];
            *other != node && pods.iter().any(|pod| pod.may_seem_ready(env.now()))
        };
        // A Service that is newer than the read cannot count.
        let since = env.now().before(READ_TO_PATCH);
        let is_old = |it| {
            env.settings
                .services(node, since)
                .any(|(old, _)| std::ptr::eq(old, it))
        };
        let mut further = env.settings.services(node, env.now());
        let needs_pod = |(setting, is_local): (&swimlet_scenario::Setting, bool)| {
            let mut others = env.hosts.ids().filter(|other| setting.selects(*other));
            is_old(setting) && (is_local || !others.any(|it| serves(&it, PROBED..PROBED + 1)))
        };
        !env.hosts.ids().any(|other| serves(&other, 0..REPLICAS))
            || (pod == PROBED && further.any(needs_pod))
    }
}

// Writes.
impl ApiServer {
    /// Applies an aggregator's patch, unless the pod has changed since its list. Returns the new resourceVersion.
    pub(crate) fn patch_pod(
        &mut self,
        env: &Env,
        node: NodeId,
        listed: &PodSource,
        change: swimlet_kube_logic::PodChange,
    ) -> Option<u64> {
        use swimlet_kube_logic::PodChange::{Mark, Restore};
        let index: usize = listed.uid.parse().ok()?;
        let pod = self.workloads(node)[index];
        if pod.version.to_string() != listed.version {
            return None;
        }
        let write = match change {
            Restore => PodWrite::Restore,
            Mark(_) if pod.fails_probe => PodWrite::Correct,
            Mark(_) => PodWrite::Mark,
        };
        let empties_service =
            change == Mark(MarkReason::Replica) && self.is_last_endpoint(env, node, index);
        self.write_pod(env.now(), node, index, write, empties_service);
        Some(self.workloads.version)
    }

    pub(crate) fn obstruct_pods(&mut self, now: Moment, node: NodeId) {
        self.workloads.obstructed_at.insert(node, now);
    }

    /// Marks all pods of a node, as the node lifecycle controller does.
    pub(super) fn mark_pods(&mut self, now: Moment, node: NodeId) {
        for (index, pod) in self.workloads(node).into_iter().enumerate() {
            if pod.is_ready() {
                self.write_pod(now, node, index, PodWrite::InTreeMark, false);
            }
        }
    }

    /// Gives a node's pods the statuses that their kubelet has for them.
    pub(crate) fn sync_pods(&mut self, env: &Env, node: NodeId) {
        let now = env.now();
        for (index, pod) in self.workloads(node).into_iter().enumerate() {
            let fails_probe = index == PROBED && env.settings.fails_probe(node, now);
            // The kubelet's patch is the difference from the pod that it has read.
            let was_marked = matches!(pod.written, Some((PodWrite::Restore, at))
                if now.since(at) < READS_MARKED_WITHIN && !pod.fails_probe);
            if fails_probe != pod.fails_probe {
                self.update_pod(node, index).fails_probe = fails_probe;
            }
            if fails_probe && pod.is_ready() && !was_marked {
                self.write_pod(now, node, index, PodWrite::ProbeFails, false);
            } else if !fails_probe && !pod.is_ready() {
                self.write_pod(now, node, index, PodWrite::Revert, false);
            }
        }
    }

    fn update_pod(&mut self, node: NodeId, index: usize) -> &mut Pod {
        self.workloads.version += 1;
        let pod = &mut self.workloads.nodes.entry(node).or_default()[index];
        pod.version = self.workloads.version;
        pod
    }

    fn write_pod(
        &mut self,
        at: Moment,
        node: NodeId,
        pod: usize,
        write: PodWrite,
        empties_service: bool,
    ) {
        let status = self.store.ready(node).map(|ready| ready.status);
        self.workloads.changes.push(PodChange {
            at,
            node,
            pod,
            is_replica: pod < REPLICAS,
            write,
            node_status: status.unwrap_or(ReadyStatus::Unknown),
            empties_service,
        });
        self.update_pod(node, pod).written = Some((write, at));
    }
}
