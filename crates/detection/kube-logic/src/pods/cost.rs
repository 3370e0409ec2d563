//! What a node's failure costs its pods and their Services, by the same rule that marks them.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::{Pod, PodName};
use super::rule::{Obstacle, Owner, Service, Situation, first_step};

/// What a failure costs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The pods that the first step has marked.
    pub marked: u32,
    /// The other pods that may leave early.
    pub unmarked: u32,
    /// The pods that must wait, by the name of their obstacle.
    pub waiting: BTreeMap<&'static str, u32>,
    /// The Services that have no ready endpoint on another sound host, as `namespace/name`.
    pub lost_services: BTreeSet<String>,
}

impl Cost {
    /// Counts a node's pods, which need their contexts. Each was serving, or has gone with the node's shutdown.
    /// `marked` names those that the first step has marked.
    #[must_use]
    pub fn of(situation: Situation<'_>, pods: &[Pod], marked: &BTreeSet<PodName>) -> Self {
        let mut cost = Self::default();
        for pod in pods {
            // No drain moves such a pod, so its Service goes with its pool.
            let is_expected =
                situation.basis.was_draining && pod.facts.traits.owner == Owner::DaemonSet;
            let services = pod.facts.context.iter().flat_map(|it| &it.services);
            let is_lost = |service: &Service| {
                !service.can_spare(situation)
                    || !(pod.source.was_serving || service.has_sound_host(situation))
            };
            let lost = services.filter(|service| !is_expected && is_lost(service));
            (cost.lost_services)
                .extend(lost.map(|it| format!("{}/{}", pod.name.namespace, it.name)));
            match first_step(situation, &pod.facts) {
                _ if !pod.source.was_serving => {}
                _ if marked.contains(&pod.name) => cost.marked += 1,
                Ok(_) => cost.unmarked += 1,
                Err(obstacle) => *cost.waiting.entry(name(&obstacle)).or_default() += 1,
            }
        }
        cost
    }
}

/// Returns the obstacle's name in the metrics and the history.
const fn name(obstacle: &Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Annotated => "annotated",
        Obstacle::Stateful => "stateful",
        Obstacle::ReadinessGate => "readiness_gate",
        Obstacle::Agent | Obstacle::NodeCritical => "node_critical",
        Obstacle::Drain => "drain",
        Obstacle::Unread => "unread",
        Obstacle::NoService => "no_service",
        Obstacle::NodeLocal(_) => "node_local",
        Obstacle::LastEndpoint(_) => "last_endpoint",
        Obstacle::Outdated => "outdated",
    }
}
