//! Exposes a world's state to the invariant checkers.

use std::time::Duration;

use swimlet_judge::{ReadyStatus, Rule, Verdict};
use swimlet_protocol::{MemberState, Moment};

use super::World;
use crate::invariants::{Facts, NodeFacts};
use crate::record::{MemberId, NodeId, PodChange, Truth};
use swimlet_scenario::{Ppm, Topology};

impl Facts for World {
    fn now(&self) -> Moment {
        self.now()
    }

    fn topology(&self) -> &Topology {
        self.topology()
    }

    fn loss(&self) -> Ppm {
        self.env.net.loss()
    }

    fn api_slow(&self) -> Duration {
        self.api.latency()
    }

    fn nodes(&self) -> u32 {
        self.nodes()
    }

    fn members(&self) -> u32 {
        self.members()
    }

    fn history(&self, node: NodeId) -> &[(Moment, Truth)] {
        self.history(node)
    }

    fn last_answer(&self, node: NodeId) -> Option<Moment> {
        self.last_answer(node)
    }

    fn runs_on(&self, member: MemberId) -> Option<NodeId> {
        let view = self.member_view(member)?;
        view.running.then_some(view.host)
    }

    fn knows(&self, member: MemberId) -> usize {
        self.member_view(member).map_or(0, |view| view.members)
    }

    fn held(&self, by: MemberId, about: MemberId) -> Option<MemberState> {
        self.held(by, about)
    }

    fn age(&self, by: MemberId, about: MemberId) -> Option<(u64, u16)> {
        self.known(by, about)
    }

    fn is_led(&self) -> bool {
        self.leader().is_some()
    }

    fn stands(&self, node: NodeId) -> Option<(Verdict, Rule)> {
        let standing = self.standing(self.leader()?, node)?;
        Some((standing.verdict, standing.rule))
    }

    fn agent_of(&self, node: NodeId) -> Option<MemberId> {
        self.agent_of(node)
    }

    fn is_aggregator(&self, member: MemberId) -> bool {
        self.aggregators().contains(&member)
    }

    fn echoes_since(&self, node: NodeId) -> Option<Moment> {
        self.kubelets.echoes_since(&self.env, &self.api, node)
    }

    fn watches_since(&self, node: NodeId) -> Option<Moment> {
        self.kubelets.watches_since(self.now(), node)
    }

    fn has_outlived_node_request(&self, node: NodeId) -> bool {
        self.api.store().has_outlived_request(node)
    }

    fn has_stopped_agent_pod(&self, node: NodeId) -> bool {
        self.api.pods().is_stopped(node)
    }

    fn node(&self, node: NodeId) -> NodeFacts {
        NodeFacts {
            pod_since: self.api.pods().running_since(node),
            echoed: self.api.pods().echoed(node),
            is_lossy: self.env.net.is_lossy(node, self.env.hosts.powered()),
            is_unknown: self
                .ready(node)
                .is_some_and(|it| it.status == ReadyStatus::Unknown),
        }
    }

    fn leader_host(&self) -> Option<NodeId> {
        let leader = self.leader()?;
        let is_frozen = self.processes.get(leader)?.is_frozen();
        self.runs_on(leader).filter(|_| !is_frozen)
    }

    fn aggregator_hosts(&self) -> Vec<NodeId> {
        let works = |member: &MemberId| {
            let process = self.processes.get(*member);
            process.is_some_and(|it| !it.is_frozen() && !it.is_starved())
        };
        let working = self.aggregators().into_iter().filter(works);
        working.filter_map(|member| self.runs_on(member)).collect()
    }

    fn proven_off_at(&self, node: NodeId) -> Option<Moment> {
        self.env.truth.proven_off_at(node)
    }

    fn has_moved(&self, node: NodeId) -> bool {
        let listed = self.api.store().address(node);
        listed.is_some_and(|listed| listed != self.env.hosts.address(node))
    }

    fn leader_watch_lag(&self) -> Duration {
        let caught_up = self.leader().and_then(|it| self.api.watch_caught_up_at(it));
        caught_up.map_or(Duration::ZERO, |at| at.since(self.now()))
    }

    fn status_delivery(&self, node: NodeId) -> Option<Moment> {
        self.api.status_delivery(node)
    }

    fn is_cut_off_from_api(&self, node: NodeId) -> bool {
        !self.env.net.api_open(node)
    }

    fn loses_api_packets(&self, node: NodeId) -> bool {
        self.env.net.api_loss(node).is_some()
    }

    fn announces_shutdown(&self, node: NodeId) -> bool {
        self.api.store().announces_shutdown(node)
    }

    fn pod_changes(&self) -> &[PodChange] {
        self.api.pod_changes()
    }

    fn has_pending_pods(&self, node: NodeId) -> bool {
        self.ready(node).is_some_and(|ready| ready.ours) && self.api.ready_pods(node) > 0
    }

    fn pod_admission(&self, node: NodeId) -> (Duration, bool) {
        self.env.settings.pod_admission(node, self.env.now())
    }

    fn pods_obstructed_at(&self, node: NodeId) -> Option<Moment> {
        self.api.pods_obstructed_at(node)
    }

    fn datagrams_sent(&self) -> u64 {
        self.counters().datagrams_sent
    }

    fn rejects_checks_of(&self, node: NodeId) -> bool {
        self.env.net.rejects_checks_of(node)
    }
}
