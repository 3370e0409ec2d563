//! `/v1/live`: the cluster as the status page shows it, whole at first, then what has changed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::account::Account;
use super::{EdgeStatus, Holds, RefusedPod, Writes};

/// The whole response of `/v1/live`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    /// The nodes and the cluster-wide state. In JSON, its fields are at the top level.
    #[serde(flatten)]
    pub live: Live,
    /// The account of each of those `nodes` that is not up. `None` from a leader that has not read the record of
    /// incidents yet, and so does not know which nodes are down.
    pub accounts: Option<BTreeMap<String, Account>>,
    /// The names of those `nodes` whose verdict does not say yet that they are down, although
    /// witnesses get no packet from their host and their kubelet has not refuted that.
    pub silent: Vec<String>,
    /// The failed nodes that the leader could not mark, the latest first. It is always the whole
    /// list, up to a limit. Another writer may have marked such a node since.
    pub failed_marks: Vec<FailedMark>,
    /// One pod of each failed node on which a pod's mark is refused or hangs. It is always the whole list, up to a limit.
    pub refused_pods: Vec<RefusedPod>,
}

/// The latest failed attempt to mark a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailedMark {
    /// The node's name.
    pub node: String,
    /// The error, which quotes the API server.
    pub error: String,
}

/// The cluster, or what has changed of it since an earlier answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Live {
    /// Identifies this state. A client that sends it back as `after` gets the changes since.
    pub revision: String,
    /// Whether `nodes` is the complete list.
    pub whole: bool,
    /// The cluster-wide state.
    pub head: Head,
    /// The strings that `nodes` index into, so that a zone's name is sent only once.
    pub words: Vec<String>,
    /// All nodes, or those that changed.
    pub nodes: Vec<Cell>,
    /// Deleted Nodes.
    pub gone: Vec<String>,
    /// The open incidents and those of the last minutes, the latest first; `None` if nothing changed in them.
    pub episodes: Option<Vec<Episode>>,
}

/// What concerns all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Head {
    /// The aggregator's version.
    pub version: String,
    /// The aggregator's member name.
    pub name: String,
    /// The cluster ID.
    pub cluster: String,
    /// Whether it holds the Lease. Only the holder marks nodes.
    pub leads: bool,
    /// The Lease holder when it was last read; empty after a release.
    pub holder: Option<String>,
    /// observe or enforce.
    pub mode: String,
    /// default, fast or cautious.
    pub profile: String,
    /// Why writes are paused, if they are.
    pub paused: Option<String>,
    /// The nodes on hold.
    pub holds: Holds,
    /// Circuit breakers that have tripped.
    pub brakes: Vec<String>,
    /// How many nodes lack proof of life from a shared cause; null unless there is one.
    pub shared_cause: Option<u64>,
    /// How many failed nodes have only their replicas marked, or would in observe mode.
    pub pods_only: u64,
    /// The state of its Kubernetes client.
    pub edge: EdgeStatus,
    /// Nodes seen alive, out of `seen_of`.
    pub seen_alive: u32,
    /// Nodes whose agent has not left gracefully.
    pub seen_of: u32,
    /// standard, relaxed or external; `None` while it is not known.
    pub regime: Option<String>,
    /// Whether Leases are too slow for the grace period, so that live nodes flap.
    pub unsafe_leases: bool,
    /// Its decisions to mark a node.
    pub writes: Writes,
}

/// One Node, without the names of its fields: there may be 20,000.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Cell(
    /// Its name.
    pub String,
    /// Where in `words` its zone stands.
    pub usize,
    /// Its verdict.
    pub usize,
    /// The rule that led to it.
    pub usize,
    /// The status of its Ready condition; an empty text if it has none.
    pub usize,
    /// Whether it is accused, and the matter is open.
    pub bool,
    /// For how many milliseconds it has had this verdict.
    pub u64,
);

/// An incident, or equal ones that began within a minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Episode {
    /// The verdict.
    pub verdict: String,
    /// The rule that led to the verdict.
    pub rule: String,
    /// The cause in words, as `swimlet history` has it.
    pub cause: String,
    /// What was marked and restored, in words.
    pub outcome: Option<String>,
    /// What they cost together, in words; null if that is not known.
    pub cost: Option<String>,
    /// When the first began.
    pub first_ms_ago: u64,
    /// When the last began.
    pub last_ms_ago: u64,
    /// How many nodes it concerns.
    pub nodes: usize,
    /// How many of them are back or deleted.
    pub ended: usize,
    /// When it had ended for all of them.
    pub ended_ms_ago: Option<u64>,
    /// The names of the first few.
    pub names: Vec<String>,
}
