//! Checks [`Name::Complete`]: without the node lifecycle controller, no failed node stays Ready for ever.

use std::time::Duration;

use swimlet_checker::{self as checker, Cluster, Held};
use swimlet_judge::{Rule, Verdict};
use swimlet_protocol::Moment;

use super::{Rules, requests::SLOW};
use crate::invariants::{Facts, Name, Reporter};
use crate::record::NodeId;

/// The 15 minutes that the manual promises, the time to read a Lease and ask, and a margin for faults.
pub(crate) const COMPLETE_WITHIN: Duration = Duration::from_secs(18 * 60);

impl Rules {
    pub(super) fn check_complete(
        &mut self,
        facts: &dyn Facts,
        cluster: &Cluster,
        found: &mut Reporter<'_>,
    ) {
        if !facts.topology().in_tree_grace.duration().is_zero() {
            return;
        }
        let now = facts.now();
        let started_at = self.leader.and_then(|leader| self.started.get(&leader));
        let started_at = started_at.copied().unwrap_or(Moment::ORIGIN);
        for (id, node) in (0..).map(NodeId).zip(&cluster.nodes) {
            let has_failed = node.exists && node.can_renew == Held::Never && !node.is_unknown;
            if !has_failed || is_held(facts, cluster, id) || !self.can_ask(facts, cluster, id) {
                self.unmarked_since.remove(&id);
                continue;
            }
            let since = *self.unmarked_since.entry(id).or_insert(now);
            if now.since(since.max(started_at)) > COMPLETE_WITHIN {
                self.unmarked_since.remove(&id);
                let text = format!(
                    "node {} has failed, and nothing has kept it from being marked for \
                     {COMPLETE_WITHIN:?}; the leader's verdict is {:?}",
                    id.0,
                    facts.stands(id)
                );
                found.add(Name::Complete, text);
            }
        }
    }

    /// Whether its silence can be told from that of a live kubelet that reports hourly: its Node accepts a
    /// request, and another kubelet answers one.
    fn can_ask(&self, facts: &dyn Facts, cluster: &Cluster, id: NodeId) -> bool {
        let (now, settings) = (facts.now(), &self.settings);
        let answers = |(other, node): (NodeId, &checker::Node)| {
            node.can_renew == Held::Always
                && node.has_peers
                && node.has_agent_pod
                && !node.on_hold
                && facts.watches_since(other).is_some()
                && settings.kubelet_lag(other, now) < SLOW
                && !settings.denies_node_requests(other, now)
        };
        self.delays(facts).are_bounded
            && !settings.denies_node_requests(id, now)
            && (0..).map(NodeId).zip(&cluster.nodes).any(answers)
    }
}

/// Whether an operator or a circuit breaker keeps the node from being marked, or no aggregator can write.
fn is_held(facts: &dyn Facts, cluster: &Cluster, id: NodeId) -> bool {
    let topology = facts.topology();
    let has_opted_out = (topology.nodes - topology.agentless..topology.nodes).contains(&id.0);
    let breakers = [Rule::BrakeMinority, Rule::BrakeGraded, Rule::PoolLimit];
    let is_breaker = |(verdict, rule)| verdict == Verdict::Withheld && breakers.contains(&rule);
    cluster.paused
        || !cluster.can_write
        || cluster.nodes[id.0 as usize].on_hold
        || has_opted_out
        || facts.stands(id).is_some_and(is_breaker)
}
