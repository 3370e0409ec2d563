//! The `NodeLivenessPolicy` resource.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Condition, Fencing, FencingStatus, LabelSelector, Limit, Mode};

/// How swimlet treats the failed nodes of one pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, CustomResource)]
#[kube(
    group = "swimlet.dev",
    version = "v1alpha1",
    kind = "NodeLivenessPolicy",
    plural = "nodelivenesspolicies",
    shortname = "nlp",
    category = "swimlet",
    status = "NodeLivenessPolicyStatus",
    derive = "PartialEq",
    doc = "Configures how swimlet marks and fences the nodes of one pool.",
    printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"),
    printcolumn(name = "Profile", type_ = "string", json_path = ".spec.profile"),
    printcolumn(name = "Fencing", type_ = "string", json_path = ".spec.fencing.mode"),
    printcolumn(name = "Nodes", type_ = "integer", json_path = ".status.selectedNodes"),
    printcolumn(name = "Marked", type_ = "integer", json_path = ".status.markedNodes"),
    printcolumn(
        name = "Overlapping",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Overlapping\")].status"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "self.mode == 'Enforce' || !has(self.fencing) || self.fencing.mode == 'Observe'",
    "message": "fencing.mode Enforce needs mode Enforce, because swimlet changes no node that it only observes",
}]))]
pub struct NodeLivenessPolicySpec {
    /// The nodes of the pool; {} selects all nodes. A node that several policies select gets the
    /// most cautious settings and is never fenced. A kubelet can change its own labels, except for
    /// those under node-restriction.kubernetes.io/ and node-role.kubernetes.io/.
    pub node_selector: LabelSelector,
    /// Observe only reports failed nodes. Enforce marks them Ready=Unknown. Replaces the
    /// aggregators' mode for this pool.
    pub mode: Mode,
    /// How long a node must be unreachable before anything is marked: Fast (1 s), Default (1 s, and at
    /// least 4 s for the Node) or Cautious (15 s). If unset, the aggregators' profile applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<Profile>,
    /// How long after a failure began the Node is marked Ready=Unknown. Its replicas are marked NotReady
    /// without this delay. If unset, the aggregators' node-mark-delay applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i32>", range(min = 0, max = 300))]
    pub node_mark_delay_seconds: Option<u32>,
    /// How many nodes of the pool may be marked on their peers' evidence alone: a count, or a
    /// percentage that rounds up. It delays further marks and does not cap them: a node is marked
    /// beyond the limit once its kubelet has left a heartbeat request unanswered for 15 s, or has
    /// missed two Lease renewals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_marked: Option<Limit>,
    /// Releases the pods and volumes of an unreachable node once its machine is proven to be off.
    /// Needs the fencer. If unset, the pool is never fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing: Option<Fencing>,
}

/// A detection profile. Profiles are ordered from the least to the most cautious.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum Profile {
    /// A failure threshold of 1 s.
    Fast,
    /// A failure threshold of 1 s for replicas, and 4 s for the Node.
    Default,
    /// A failure threshold of 15 s.
    Cautious,
}

/// The state of the pool. The fencer writes `fencing`, and the leading aggregator the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeLivenessPolicyStatus {
    /// The metadata.generation that the node counts describe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of nodes that the policy selects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selected_nodes: Option<i32>,
    /// The number of selected nodes that swimlet has marked Ready=Unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marked_nodes: Option<i32>,
    /// The number of selected nodes that another policy selects too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlapping_nodes: Option<i32>,
    /// The result of the latest check of the fence devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing: Option<FencingStatus>,
    /// Overlapping is True if another policy selects some of the same nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"])
    )]
    pub conditions: Vec<Condition>,
}

impl NodeLivenessPolicyStatus {
    /// The type of the condition that reports overlapping policies.
    pub const OVERLAPPING: &str = "Overlapping";
}
