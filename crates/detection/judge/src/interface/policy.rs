//! The policy of a pool of nodes: its mode, its profile and its limit on marked nodes.

use std::sync::Arc;
use std::time::Duration;

use crate::config::{Percent, Profile};
use crate::mode::Mode;

/// The settings that apply to one node, after selectors and defaults have been resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// Whether decisions about the node are enforced or only reported. The writer applies it.
    pub mode: Mode,
    /// The detection profile for the node.
    pub profile: Profile,
    /// How long after a failure began the Node is marked. Pods do not wait for it.
    pub node_mark_delay: Duration,
    /// The first of the node's [`Self::pools`]; `None` if there is no limit.
    pub pool: Option<Pool>,
    other_pools: Vec<Pool>,
}

/// A group of nodes that share a limit on marked nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pool {
    /// Nodes whose policies have the same pool name are counted together.
    pub name: Arc<str>,
    /// How many of the pool's nodes may be marked at once.
    ///
    /// It limits the marks that rest on witnesses alone ([`crate::Brake::Share`]). A node whose
    /// heartbeats have stopped, or whose kubelet does not answer a heartbeat request, is marked even
    /// above the limit. So is a dead one after 50 s of failing requests. Kubernetes alone would mark it too.
    pub max_marked: Limit,
    /// The pool's own mode. A node in observe mode does not use up the limit of an enforced pool.
    pub mode: Mode,
}

/// A number of nodes, absolute or relative to the size of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// This many nodes.
    Count(u32),
    /// This share of the pool's nodes, rounded up.
    Percent(Percent),
}

impl Policy {
    /// Creates a policy without a limit on marked nodes.
    #[must_use]
    pub const fn new(mode: Mode, profile: Profile) -> Self {
        Self {
            mode,
            profile,
            node_mark_delay: Duration::ZERO,
            pool: None,
            other_pools: Vec::new(),
        }
    }

    /// Puts the node in the pool `name`, of which at most `max_marked` nodes are marked at once, and
    /// in no other.
    #[must_use]
    pub fn in_pool(mut self, name: &str, max_marked: Limit) -> Self {
        self.pool = None;
        self.other_pools.clear();
        let mode = self.mode;
        self.also_in_pool(name, max_marked, mode)
    }

    /// Adds the node to one more pool, whose own mode is `mode`. Every pool's limit applies.
    #[must_use]
    pub fn also_in_pool(mut self, name: &str, max_marked: Limit, mode: Mode) -> Self {
        let pool = Pool {
            name: name.into(),
            max_marked,
            mode,
        };
        match self.pool {
            None => self.pool = Some(pool),
            Some(_) => self.other_pools.push(pool),
        }
        self
    }

    /// Returns every pool that the node counts towards.
    pub fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.pool.iter().chain(&self.other_pools)
    }
}

impl Limit {
    /// Returns the limit for a pool of `nodes` nodes.
    #[must_use]
    pub const fn of(self, nodes: usize) -> usize {
        match self {
            Self::Count(count) => count as usize,
            Self::Percent(share) => nodes.saturating_mul(share.as_u8() as usize).div_ceil(100),
        }
    }
}
