//! The policy of a pool of nodes: its mode, its profile and its limit on marked nodes.

use std::sync::Arc;
use std::time::Duration;

use crate::constants::DEFAULT_NODE_MARK_DELAY;
use crate::interface::config::Profile;
use crate::interface::mode::Mode;
use crate::percent::Percent;

/// The settings that apply to one node, after selectors and defaults have been resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Whether decisions about the node are enforced or only reported. The writer applies it.
    pub mode: Mode,
    /// The detection profile for the node.
    pub profile: Profile,
    /// How long after a failure began the Node is marked. Replicas do not wait for it.
    pub node_mark_delay: Duration,
    /// Whether a fence follows the Node's mark.
    pub is_fenced: bool,
    /// Every pool that the node counts towards. The limit of each applies.
    pub pools: Vec<Pool>,
}

/// A group of nodes that share a limit on marked nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    /// Nodes whose policies have the same pool name are counted together.
    pub name: Arc<str>,
    /// How many of the pool's nodes may be marked at once.
    ///
    /// It limits the marks that rest on witnesses alone ([`crate::Breaker::PoolLimit`]). A node whose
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
    /// Creates a policy with the default node mark delay, and without a limit on marked nodes.
    #[must_use]
    pub const fn new(mode: Mode, profile: Profile) -> Self {
        Self {
            mode,
            profile,
            node_mark_delay: DEFAULT_NODE_MARK_DELAY,
            is_fenced: false,
            pools: Vec::new(),
        }
    }

    /// Adds the node to a pool, whose own mode is `mode`.
    #[must_use]
    pub fn in_pool(mut self, name: &str, max_marked: Limit, mode: Mode) -> Self {
        self.pools.push(Pool {
            name: name.into(),
            max_marked,
            mode,
        });
        self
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
