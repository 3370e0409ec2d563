//! What each pod of a failed node should be now. The controller, the simulator and `impact` all ask [`decide`].
//!
//! The first step marks only *replicas*: pods whose Services can spare them, and whose restore undoes all that
//! their mark has caused. [`Obstacle`] lists what else a mark could cause.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::{OrderBasis, PodOrder};
use swimlet_protocol::NodeName;

/// What the judge has ordered for one node, and which hosts it doubts.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The node that runs the pod.
    pub node: &'a NodeName,
    /// The order for its pods.
    pub order: PodOrder,
    /// What the order rests on.
    pub basis: &'a OrderBasis,
    /// The nodes whose endpoints no Service can count on.
    pub suspects: &'a BTreeSet<NodeName>,
}

/// What the cluster says about one pod.
#[derive(Clone, Debug)]
pub struct PodFacts {
    /// Its Ready condition.
    pub readiness: Readiness,
    /// What its own object says about an early mark.
    pub traits: Traits,
    /// `None` if that has not been read, or could not be.
    pub context: Option<PodContext>,
}

/// A pod's Ready condition, and what its other conditions say about that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Its status is not False.
    Ready,
    /// So it is, although `ContainersReady` is False. A kubelet that has read a marked pod leaves the status out
    /// of its patch, and a restore may come between the two.
    Outdated,
    /// It is swimlet's mark, by `managedFields`.
    Marked {
        /// The time since the mark.
        age: Duration,
        /// Whether the kubelet would set the pod to Ready, by its latest report.
        is_healthy: bool,
    },
    /// Another writer has set it to False, or the pod has none.
    NotReady,
}

/// A pod's own conditions for leaving early.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits {
    /// The value of its annotation `wait-for-node`, which overrides everything else.
    pub waits_for_node: Option<bool>,
    /// The kind of its controller.
    pub owner: Owner,
    /// Whether the setting `wait-for-node-selectors` selects it.
    pub is_selected: bool,
    /// Whether it is swimlet's agent.
    pub is_agent: bool,
    /// Whether its priority class is `system-node-critical`.
    pub is_node_critical: bool,
    /// Whether it has a volume claim. A generic ephemeral volume is one too.
    pub has_claim: bool,
    /// Whether it has a readiness gate.
    pub has_gate: bool,
}

/// The kind of a pod's controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Owner {
    /// A ReplicaSet or a ReplicationController.
    ReplicaSet,
    /// A DaemonSet.
    DaemonSet,
    /// Any other kind, or none.
    #[default]
    Other,
}

/// What other objects say about a pod.
#[derive(Clone, Debug, Default)]
pub struct PodContext {
    /// The Services that select it, without those that publish unready addresses.
    pub services: Vec<Arc<Service>>,
    /// Whether its DaemonSet would delete it once it is not Ready.
    pub is_outdated: bool,
}

/// Where a Service's endpoints are.
#[derive(Clone, Debug, Default)]
pub struct Service {
    pub(super) name: Arc<str>,
    is_node_local: bool,
    /// One for each kind of slice. Vectors take a third of the memory of maps, and there may be 10,000 Services.
    groups: Vec<Group>,
}

/// The endpoints of all slices of one kind.
#[derive(Clone, Debug)]
struct Group {
    kind: SliceKind,
    /// The hosts that have an endpoint in order, and whether one of those is ready.
    hosts: Vec<(NodeName, bool)>,
}

/// A proxy chooses among the endpoints of one address family and one port name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SliceKind {
    /// The slice's `addressType`.
    pub family: String,
    /// The names of its ports.
    pub ports: Vec<String>,
}

/// What a pod should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Should {
    /// It should be NotReady.
    Mark(MarkReason),
    /// swimlet's mark should be undone.
    Restore,
    /// It should stay Ready for now.
    Wait(Obstacle),
    /// It is as it should be, or up to its kubelet.
    Stay,
}

/// Why a pod is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkReason {
    /// Its Services can spare it.
    Replica,
    /// Its annotation lets it leave early.
    Annotated,
    /// Its Node is about to be marked, or has been.
    NodeFailed,
    /// It was restored, and its containers are no longer ready.
    ContainersNotReady,
}

/// Why a pod does not leave in the first step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its annotation says so.
    Annotated,
    /// It may have state, so its mark may start a failover, which can lose writes.
    Stateful,
    /// A load balancer would deregister it for minutes.
    ReadinessGate,
    /// It is swimlet's agent, which carries the heartbeat requests that may refute the failure.
    Agent,
    /// Other controllers take its readiness for the health of its node.
    NodeCritical,
    /// A drain may be waiting for it, and could evict it against its disruption budget.
    Drain,
    /// Its Services are not known.
    Unread,
    /// It is no Service's endpoint, so its mark would help nobody.
    NoService,
    /// Only clients on its own node use it through this Service.
    NodeLocal(Arc<str>),
    /// This Service would refuse connections that may yet succeed.
    LastEndpoint(Arc<str>),
    /// Its DaemonSet would delete it, whatever `maxUnavailable` says.
    Outdated,
}

/// Returns what a pod should be now.
#[must_use]
pub fn decide(situation: Situation<'_>, pod: &PodFacts) -> Should {
    use PodOrder::{MarkAll, MarkRemaining, MarkReplicas, Restore};
    use Readiness::{Marked, Outdated, Ready};
    let may_leave_early = pod.traits.obstacle().is_none();
    match (situation.order, pod.readiness) {
        (MarkReplicas, Ready | Outdated) => {
            first_step(situation, pod).map_or_else(Should::Wait, Should::Mark)
        }
        (MarkAll | MarkRemaining, Ready | Outdated) => Should::Mark(MarkReason::NodeFailed),
        (Restore, Marked { age, is_healthy })
            if may_leave_early && is_healthy && age < situation.basis.agent_known_for =>
        {
            Should::Restore
        }
        (Restore, Outdated) if may_leave_early => Should::Mark(MarkReason::ContainersNotReady),
        _ => Should::Stay,
    }
}

pub(super) fn first_step(situation: Situation<'_>, pod: &PodFacts) -> Result<MarkReason, Obstacle> {
    if let Some(obstacle) = pod.traits.obstacle() {
        return Err(obstacle);
    }
    if pod.traits.waits_for_node == Some(false) {
        return Ok(MarkReason::Annotated);
    }
    if situation.basis.was_draining && pod.traits.owner != Owner::DaemonSet {
        return Err(Obstacle::Drain);
    }
    let context = pod.context.as_ref().ok_or(Obstacle::Unread)?;
    let services = (context.services.iter()).filter(|service| service.has_endpoint(situation.node));
    if services.clone().next().is_none() {
        Err(Obstacle::NoService)
    } else if let Some(local) = services.clone().find(|service| service.is_node_local) {
        Err(Obstacle::NodeLocal(Arc::clone(&local.name)))
    } else if context.is_outdated {
        Err(Obstacle::Outdated)
    } else if let Some(last) = services.clone().find(|it| !it.can_spare(situation)) {
        Err(Obstacle::LastEndpoint(Arc::clone(&last.name)))
    } else {
        Ok(MarkReason::Replica)
    }
}

impl Readiness {
    /// Returns whether the pod's Ready condition keeps it in its Services.
    #[must_use]
    pub const fn is_ready(self) -> bool {
        matches!(self, Self::Ready | Self::Outdated)
    }
}

impl Traits {
    /// Returns what rules out an early mark and a restore, whatever the pod's Services.
    #[must_use]
    pub fn obstacle(self) -> Option<Obstacle> {
        let is_stateful = self.owner == Owner::Other || self.has_claim || self.is_selected;
        match self.waits_for_node {
            Some(waits) => waits.then_some(Obstacle::Annotated),
            None if self.is_agent => Some(Obstacle::Agent),
            None if self.is_node_critical => Some(Obstacle::NodeCritical),
            None if is_stateful => Some(Obstacle::Stateful),
            None => self.has_gate.then_some(Obstacle::ReadinessGate),
        }
    }
}

impl Service {
    /// Creates a Service without endpoints. It is node-local with `internalTrafficPolicy: Local`.
    #[must_use]
    pub fn new(name: &str, is_node_local: bool) -> Self {
        Self {
            name: name.into(),
            is_node_local,
            groups: Vec::new(),
        }
    }

    /// Adds the endpoints of one slice, each as its host and whether it is ready.
    pub fn add_slice(
        &mut self,
        kind: SliceKind,
        endpoints: impl IntoIterator<Item = (NodeName, bool)>,
    ) {
        let index = self.groups.iter().position(|group| group.kind == kind);
        let index = index.unwrap_or_else(|| {
            let hosts = Vec::new();
            self.groups.reserve_exact(1);
            self.groups.push(Group { kind, hosts });
            self.groups.len() - 1
        });
        let hosts = &mut self.groups[index].hosts;
        for (host, is_ready) in endpoints {
            match hosts.binary_search_by(|known| known.0.cmp(&host)) {
                Ok(known) => hosts[known].1 |= is_ready,
                Err(place) => hosts.insert(place, (host, is_ready)),
            }
        }
    }

    /// Returns the fewest hosts with a ready endpoint that any kind of its slices has.
    #[must_use]
    pub fn ready_hosts(&self) -> usize {
        let ready = |group: &Group| group.hosts.iter().filter(|host| host.1).count();
        self.groups.iter().map(ready).min().unwrap_or(0)
    }

    fn has_endpoint(&self, host: &NodeName) -> bool {
        self.groups.iter().any(|group| group.has(host))
    }

    pub(super) fn has_sound_host(&self, situation: Situation<'_>) -> bool {
        self.groups
            .iter()
            .any(|group| group.has_sound_host(situation))
    }

    /// Whether each family and port name that the failed node serves keeps a ready endpoint on a sound host.
    pub(super) fn can_spare(&self, situation: Situation<'_>) -> bool {
        let mut own = self.groups.iter().filter(|it| it.has(situation.node));
        own.all(|Group { kind: own, .. }| {
            let others = (self.groups.iter())
                .filter(|other| other.kind.family == own.family && other.has_sound_host(situation));
            let is_served = |port| others.clone().any(|other| other.kind.ports.contains(port));
            others.clone().next().is_some() && own.ports.iter().all(is_served)
        })
    }
}

impl Group {
    fn has(&self, host: &NodeName) -> bool {
        self.hosts.binary_search_by(|it| it.0.cmp(host)).is_ok()
    }

    fn has_sound_host(&self, situation: Situation<'_>) -> bool {
        let is_sound = |(host, is_ready): &(NodeName, bool)| {
            *is_ready && host != situation.node && !situation.suspects.contains(host)
        };
        // The names of a lost zone may sort first or last.
        let mut from_both_ends = self.hosts.iter().zip(self.hosts.iter().rev());
        from_both_ends.any(|(early, late)| is_sound(early) || is_sound(late))
    }
}

#[cfg(test)]
mod tests;
