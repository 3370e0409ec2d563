//! Which addresses are checked when a Node lists more than [`ADDRESSES_MAX`].
//!
//! Those that its agent advertises come first, because peers are known to use them. An agent can only
//! choose among its Node's addresses, never add one (ADR 3).

use std::net::SocketAddr;

use swimlet_judge::{Input as JudgeInput, NodeSeen};
use swimlet_protocol::{ADDRESSES_MAX, MemberKey, MemberRecord, Moment};

use super::Aggregator;

impl Aggregator {
    /// Moves the agent's addresses to the front.
    pub(super) fn order_addresses(&self, node: &mut NodeSeen) {
        if node.addresses.len() > ADDRESSES_MAX
            && let Some((_, advertised)) = self.advertised.get(&node.key)
        {
            node.addresses.sort_by_key(|ip| !advertised.contains(ip));
        }
    }

    /// Records an agent's process and its addresses, and reorders those of its Node.
    pub(super) fn record_addresses(&mut self, now: Moment, key: MemberKey, agent: &MemberRecord) {
        let advertised = agent.addresses.iter().map(SocketAddr::ip).collect();
        let old = self.advertised.insert(key, (agent.generation, advertised));
        if old.is_none_or(|(generation, _)| generation != agent.generation) {
            self.feed_judge(now, JudgeInput::AgentStarted(key));
        }
        let Some(old) = self.nodes.get(&agent.name) else {
            return;
        };
        let mut node = old.clone();
        self.order_addresses(&mut node);
        if node.addresses != old.addresses {
            self.on_cluster_input(now, JudgeInput::Node(node));
        }
    }
}
