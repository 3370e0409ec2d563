//! `/v1/delays`: the node mark delays that are running, and the proof that ends one.

use serde::{Deserialize, Serialize};

/// The most nodes that [`Delays`] lists.
pub const NODES_MAX: usize = 1_000;

/// `/v1/delays`: the unreachable nodes whose replicas are marked, and whose Node waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Delays {
    /// Whether this aggregator is the leader. A standby lists no node.
    pub leads: bool,
    /// The names of the first 1,000 such nodes. Nodes in observe mode are left out.
    pub nodes: Vec<String>,
}

/// The body of `POST /v1/delays/NAME`: the fencer has proof that the node's machine is off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvenOff {
    /// The Node's UID.
    pub uid: String,
    /// How long ago the power reading began.
    pub age_ms: u64,
}
