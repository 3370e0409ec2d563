//! Chooses the nodes that a fault hits.

use std::collections::BTreeSet;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;

use crate::api::ApiServer;
use crate::env::Env;
use crate::record::NodeId;
use swimlet_scenario::Target;

/// Remembers which nodes were hit, so that random targets prefer the others.
#[derive(Default)]
pub(super) struct Targets {
    hit: BTreeSet<NodeId>,
}

impl Targets {
    pub(super) fn record_targeted(&mut self, nodes: &[NodeId]) {
        self.hit.extend(nodes);
    }

    /// Returns the nodes of a target, in order. Removed nodes are left out.
    pub(super) fn draw(
        &self,
        env: &Env,
        api: &ApiServer,
        target: &Target,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Vec<NodeId> {
        let hosts = &env.hosts;
        let is_present = |node: &NodeId| hosts.has_power(*node) || api.store().exists(*node);
        let all = hosts.ids().filter(is_present);
        let has_aggregator = |node: &NodeId| env.members.aggregator_on(*node).is_some();
        let leader = env.recorder.leader().map(|it| env.members.host(it));
        match target {
            Target::All => all.collect(),
            Target::Nodes(nodes) => all.filter(|node| nodes.contains(&node.0)).collect(),
            Target::Except(nodes) => all.filter(|node| !nodes.contains(&node.0)).collect(),
            Target::Zone(zone) => all.filter(|node| hosts.zone(*node) == *zone).collect(),
            Target::LeaderHost => leader.into_iter().collect(),
            Target::LeaderZone => {
                let zone = leader.map(|leader| hosts.zone(leader));
                all.filter(|node| Some(hosts.zone(*node)) == zone).collect()
            }
            Target::LeaderWith(share) => {
                let mut side: Vec<_> = all.collect();
                let size = share.of(side.len());
                side.retain(|node| Some(*node) != leader);
                side.shuffle(rng);
                side.truncate(size.saturating_sub(1));
                side.extend(leader);
                side.sort_unstable();
                side
            }
            Target::AggregatorHosts => all.filter(has_aggregator).collect(),
            Target::FollowerHosts => all
                .filter(|node| has_aggregator(node) && Some(*node) != leader)
                .collect(),
            Target::Random(count) => self.draw_random(env, *count as usize, rng),
            Target::Share(share) => self.draw_random(env, share.of(all.count()), rng),
        }
    }

    /// Draws among the nodes that have power and an agent but no aggregator.
    fn draw_random(&self, env: &Env, count: usize, rng: &mut Xoshiro256PlusPlus) -> Vec<NodeId> {
        let eligible = env.hosts.ids().filter(|node| {
            env.hosts.has_power(*node)
                && env.members.agent_on(*node).is_some()
                && env.members.aggregator_on(*node).is_none()
        });
        let (mut drawn, mut hit): (Vec<_>, Vec<_>) =
            eligible.partition(|node| !self.hit.contains(node));
        drawn.shuffle(rng);
        hit.shuffle(rng);
        drawn.extend(hit);
        drawn.truncate(count);
        drawn.sort_unstable();
        drawn
    }
}
