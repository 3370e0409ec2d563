//! Early takeover: a follower verifies the hosts of the other aggregators, because the leader cannot
//! report its own failure (ADR 6).

use swimlet_protocol::NodeName;

use super::Judge;
use crate::output::Output;
use crate::state::Node;
use crate::suspicion::Suspicion;
use crate::verdict::Verdict;

impl Judge {
    /// Whether this aggregator runs verification rounds for the case.
    pub(super) const fn verifies(&self, case: &Suspicion) -> bool {
        self.leader || case.hosts_aggregator
    }

    pub(super) fn other_aggregator_hosts(&self) -> impl Iterator<Item = &NodeName> {
        let own = self.world.aggregators.get(&self.config.me);
        let own = own.and_then(|me| me.host.as_ref());
        let hosts = self.world.aggregators.values();
        let hosts = hosts.filter_map(|aggregator| aggregator.host.as_ref());
        hosts.filter(move |host| Some(*host) != own)
    }

    /// Flags the cases of other aggregators' hosts. The flag outlasts the aggregator's membership,
    /// which ends within seconds of its host's failure.
    pub(super) fn flag_aggregator_hosts(&mut self) {
        let hosts: Vec<NodeName> = self.other_aggregator_hosts().cloned().collect();
        for name in &hosts {
            let node = self.world.nodes.get_mut(name);
            if let Some(case) = node.and_then(|node| node.suspicion.as_mut())
                && !std::mem::replace(&mut case.hosts_aggregator, true)
                && !self.leader
            {
                case.restart_rounds(self.now);
            }
        }
    }

    /// Tells the election which aggregators' hosts a quorum finds silent, when that changes.
    pub(super) fn report_silent_hosts(&mut self) {
        let mut silent = Vec::new();
        if !self.leader && self.census.open > 0 {
            let nodes = self.world.nodes.values();
            let nodes = nodes.filter(|node| self.is_silent_aggregator_host(node));
            silent.extend(nodes.map(|node| node.seen.node.name.clone()));
            silent.sort_unstable();
        }
        if silent != self.silent_hosts && self.put(Output::SilentHosts(silent.clone())) {
            self.silent_hosts = silent;
        }
    }

    fn is_silent_aggregator_host(&self, node: &Node) -> bool {
        let case = node.suspicion.as_ref();
        case.is_some_and(|case| case.hosts_aggregator)
            && self.view().assess(node).is_some_and(|found| {
                found.verdict == Verdict::Unreachable
                    && found.evidence.rounds > 0
                    && self.majority_is_there(found.evidence.began)
            })
    }

    /// Whether the node's own failure can explain an election or an API outage, so that neither
    /// delays its mark. This aggregator must have verified it for the whole failure threshold.
    pub(super) fn explains_disruption(&self, node: &Node) -> bool {
        node.suspicion.as_ref().is_some_and(|case| {
            (case.hosts_aggregator || node.control_plane)
                && self.now.since(case.fast_since) >= node.profile.persistence()
        })
    }
}
