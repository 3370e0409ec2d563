//! The size of each pool and the number of its marked nodes, for the pools' limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::evidence::nodes::Nodes;
use crate::evidence::state::Node;
use crate::interface::mode::Mode;
use crate::interface::policy::Pool;

/// The counts of every pool that has a node, which is at most one entry per policy.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pools {
    counts: BTreeMap<Arc<str>, Counts>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    nodes: usize,
    marked: usize,
}

impl Pools {
    /// Adds the pool to those that [`Self::recount`] counts, so that its limit on marked nodes can be checked.
    pub(crate) fn register(&mut self, pool: &Pool) {
        self.counts.entry(pool.name.clone()).or_default();
    }

    /// Counts each pool's nodes and marked nodes again, for the pool-limit breaker, and drops empty pools. Without
    /// pools it visits no node.
    pub(crate) fn recount(&mut self, nodes: &Nodes) {
        if self.counts.is_empty() {
            return;
        }
        self.counts
            .values_mut()
            .for_each(|counts| *counts = Counts::default());
        for node in nodes.values() {
            for pool in node.pools() {
                if let Some(counts) = self.counts.get_mut(&pool.name) {
                    counts.nodes += 1;
                    counts.marked += usize::from(node.has_any_mark() && uses_limit(node, pool));
                }
            }
        }
        self.counts.retain(|_, counts| counts.nodes > 0);
    }

    /// Counts a mark that was decided after the last [`Self::recount`], so that several marks in one evaluation cannot
    /// together exceed a pool's limit.
    pub(crate) fn add_mark(&mut self, node: &Node) {
        for pool in node.pools().filter(|pool| uses_limit(node, pool)) {
            if let Some(counts) = self.counts.get_mut(&pool.name) {
                counts.marked += 1;
            }
        }
    }

    /// Whether any of the node's pools would exceed its limit with this node marked. The pool-limit breaker then
    /// demands more evidence, which bounds the damage of wrong witnesses.
    pub(crate) fn would_exceed_limit(&self, node: &Node) -> bool {
        let mut pools = node.pools().filter(|pool| uses_limit(node, pool));
        pools.any(|pool| {
            let counts = self.counts.get(&pool.name).copied().unwrap_or_default();
            counts.marked + usize::from(!node.has_any_mark()) > pool.max_marked.of(counts.nodes)
        })
    }
}

/// Whether the node's mark counts towards the pool's limit. A mark that observe mode only reports must not suppress a
/// real one.
fn uses_limit(node: &Node, pool: &Pool) -> bool {
    let is_enforced = node.policy.as_ref().map(|policy| policy.mode) == Some(Mode::Enforce);
    is_enforced || pool.mode == Mode::Observe
}

#[cfg(test)]
mod tests;
