//! The size of each pool and the number of its marked nodes, for the pools' limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::nodes::Nodes;
use crate::policy::Pool;
use crate::state::Node;

/// The counts of every pool that has a node, so there are never more pools than nodes.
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
    /// Makes sure that the next [`Self::recount`] counts this pool.
    pub(crate) fn register(&mut self, pool: &Pool) {
        self.counts.entry(pool.name.clone()).or_default();
    }

    /// Counts all pools again. Without pools it visits no node.
    pub(crate) fn recount(&mut self, nodes: &Nodes) {
        if self.counts.is_empty() {
            return;
        }
        self.counts
            .values_mut()
            .for_each(|counts| *counts = Counts::default());
        for node in nodes.values() {
            if let Some(counts) = self.counts_mut(node) {
                counts.nodes += 1;
                counts.marked += usize::from(node.bears_ours());
            }
        }
        self.counts.retain(|_, counts| counts.nodes > 0);
    }

    /// Counts a mark that was decided after the last [`Self::recount`].
    pub(crate) fn add_mark(&mut self, node: &Node) {
        if let Some(counts) = self.counts_mut(node) {
            counts.marked += 1;
        }
    }

    /// Whether the node's pool would exceed its limit with this node marked.
    pub(crate) fn would_exceed_limit(&self, node: &Node) -> bool {
        node.pool().is_some_and(|pool| {
            let counts = self.counts.get(&pool.name).copied().unwrap_or_default();
            counts.marked + usize::from(!node.bears_ours()) > pool.max_marked.of(counts.nodes)
        })
    }

    fn counts_mut(&mut self, node: &Node) -> Option<&mut Counts> {
        self.counts.get_mut(&node.pool()?.name)
    }
}
