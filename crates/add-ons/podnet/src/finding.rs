//! Confirmed faults of the pod network.

use std::fmt;

use swimlet_protocol::{Moment, NodeName};

/// The type of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Pods cannot be reached over the pod network, although their hosts answer.
    Unreachable,
    /// Two pods reach other pods, but not each other.
    NoDirectPath,
    /// Small packets pass and full-sized ones are dropped.
    MtuBlackHole,
}

/// The part of the cluster that a fault affects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// Most nodes at once, so no single node is at fault.
    Cluster,
    /// One node's paths to or from the other nodes.
    Node(NodeName),
    /// The path between two nodes, in either direction. The names are in ascending order.
    Pair(NodeName, NodeName),
}

/// A confirmed fault. Its `Display` is one sentence for an operator, without a full stop.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Finding {
    /// The type of the fault.
    pub kind: Kind,
    /// The nodes that it affects.
    pub scope: Scope,
    /// When this leader raised the finding, or inherited it from a former leader.
    pub since: Moment,
}

impl Kind {
    /// Every kind, for metrics that report zero.
    pub const ALL: [Self; 3] = [Self::Unreachable, Self::NoDirectPath, Self::MtuBlackHole];

    /// The name used in conditions, metrics and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable => "Unreachable",
            Self::NoDirectPath => "NoDirectPath",
            Self::MtuBlackHole => "MtuBlackHole",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DROPS: &str = "passes small packets and drops full-sized ones";
        match (self.kind, &self.scope) {
            (Kind::MtuBlackHole, Scope::Cluster) => {
                write!(f, "The pod network {DROPS} between most nodes")
            }
            (Kind::MtuBlackHole, Scope::Node(node)) => {
                write!(f, "The pod network of node {node} {DROPS}")
            }
            (Kind::MtuBlackHole, Scope::Pair(a, b)) => {
                write!(f, "The pod network between nodes {a} and {b} {DROPS}")
            }
            (_, Scope::Cluster) => {
                f.write_str("Pods on most nodes are unreachable, although their hosts answer")
            }
            (_, Scope::Node(node)) => write!(
                f,
                "Pods on node {node} are unreachable from other nodes, although the host answers"
            ),
            (_, Scope::Pair(a, b)) => {
                write!(
                    f,
                    "Pods on nodes {a} and {b} cannot reach each other directly"
                )
            }
        }
    }
}
