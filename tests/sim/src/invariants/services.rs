//! The invariants about what each step does to Services.

use std::collections::BTreeSet;
use std::time::Duration;

use swimlet_checker::GRACE;
use swimlet_scenario::Topology;

use super::marks::{LOST_PROBES, last_healthy, mark_delay};
use super::{Checker, Facts, Name, Reporter};
use crate::record::{NodeId, PodChange, PodWrite, Record, What};
use crate::settings::Settings;
use swimlet_protocol::Moment;

/// With default Leases and this delay, a Node waits for its pods until its failure is [`LEFT_TO_KUBERNETES_FOR`] old.
const DEFAULT_DELAY: Duration = Duration::from_secs(40);
const LEFT_TO_KUBERNETES_FOR: Duration = Duration::from_secs(65);

/// Checks [`Name::Spared`] and [`Name::PodsFirst`].
pub(super) struct Services {
    settings: Settings,
    /// The Nodes that announced a shutdown at the latest check. A mark replaces the announcement.
    shutting_down: BTreeSet<NodeId>,
    checked: usize,
}

impl Services {
    pub(super) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            shutting_down: BTreeSet::new(),
            checked: 0,
        }
    }

    /// Whether the manual lets this Node be marked while it has a Ready pod.
    fn may_go_first(&self, facts: &dyn Facts, node: NodeId, now: Moment) -> bool {
        let failed_at = last_healthy(facts, node, now).unwrap_or_default();
        let is_since_failure = |at: Option<Moment>| at.is_some_and(|at| at >= failed_at);
        let is_revert = |it: &&PodChange| it.node == node && it.write == PodWrite::Revert;
        let reverted_at = facts.pod_changes().iter().rfind(is_revert).map(|it| it.at);
        let topology = facts.topology();
        let is_left_to_kubernetes = topology.lease == Topology::default().lease
            && topology.in_tree_grace.duration() == GRACE
            && mark_delay(&self.settings, node, now, topology.node_mark_delay) >= DEFAULT_DELAY
            && now.since(failed_at) + LOST_PROBES < LEFT_TO_KUBERNETES_FOR
            && !self.shutting_down.contains(&node);
        is_since_failure(facts.proven_off_at(node))
            || is_since_failure(reverted_at)
            || (is_since_failure(facts.pods_obstructed_at(node)) && !is_left_to_kubernetes)
    }
}

impl Checker for Services {
    fn record(&mut self, facts: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        if let What::Written { node, .. } = record.what
            && had_ready_pod(facts, node, record.at)
            && !self.may_go_first(facts, node, record.at)
        {
            let text = format!("node {} was marked before its pods", node.0);
            reporter.add(Name::PodsFirst, text);
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let nodes = (0..facts.nodes()).map(NodeId);
        self.shutting_down = nodes.filter(|it| facts.announces_shutdown(*it)).collect();
        let changes = &facts.pod_changes()[self.checked..];
        self.checked += changes.len();
        for change in changes.iter().filter(|change| change.empties_service) {
            let node = change.node.0;
            let text = format!("the first step took a Service's last endpoint from node {node}");
            reporter.add(Name::Spared, text);
        }
    }
}

/// Records are checked a moment after their time, so a pod that was marked since then counts too.
fn had_ready_pod(facts: &dyn Facts, node: NodeId, at: Moment) -> bool {
    let mut later = facts.pod_changes().iter().rev().take_while(|it| it.at > at);
    facts.has_pending_pods(node) || later.any(|it| it.node == node && it.write == PodWrite::Mark)
}
