//! The `NodeFence` resource.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Condition, RepairStatus};

/// The node, and an operator's commands for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, CustomResource)]
#[kube(
    group = "swimlet.dev",
    version = "v1alpha1",
    kind = "NodeFence",
    category = "swimlet",
    status = "NodeFenceStatus",
    derive = "PartialEq",
    doc = "The fencing of the Node with the same name. The fencer creates it when the node first fails, and reuses it for later failures.",
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Method", type_ = "string", json_path = ".status.method"),
    printcolumn(name = "Policy", type_ = "string", json_path = ".status.policy"),
    printcolumn(name = "Since", type_ = "date", json_path = ".status.phaseTime"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase")]
pub struct NodeFenceSpec {
    /// The Node's UID. A Node that is created again under the same name gets a new NodeFence.
    #[serde(rename = "nodeUID")]
    #[schemars(length(min = 1, max = 128), extend("x-kubernetes-validations" = [{
        "rule": "self == oldSelf",
        "message": "nodeUID is immutable",
    }]))]
    pub node_uid: String,
    /// An operator's confirmation that the machine is off. A false confirmation can corrupt data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_off: Option<Confirmation>,
    /// An operator's command to end the fence and remove swimlet's taint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfence: Option<Unfence>,
}

impl NodeFenceSpec {
    /// Returns the spec for the Node with this UID.
    #[must_use]
    pub const fn new(node_uid: String) -> Self {
        Self {
            node_uid,
            confirmed_off: None,
            unfence: None,
        }
    }
}

/// An operator's confirmation that a machine is off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Confirmation {
    /// The status.episode that it applies to.
    pub episode: i64,
    /// When the operator confirmed. The confirmation expires after five minutes.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub time: Time,
}

/// An operator's command to end a fence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unfence {
    /// The status.episode that it applies to.
    pub episode: i64,
}

/// The progress of a fence. The fencer stores each phase before it acts, so that another fencer
/// can continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeFenceStatus {
    /// Pending, Admitted, PoweringOff, Releasing, Released, Returning, Completed or Aborted.
    pub phase: Phase,
    /// When the phase began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub phase_time: Option<Time>,
    /// Why the fence is in this phase, in CamelCase.
    pub reason: String,
    /// Why the fence is in this phase, in words.
    pub message: String,
    /// Identifies one uninterrupted silence of the node. Any sign of life ends the episode, and
    /// with it an operator's commands.
    pub episode: i64,
    /// The node's last heartbeat before this episode. The value is opaque.
    pub heartbeat: String,
    /// The node's boot ID before this episode.
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// The NodeLivenessPolicy whose budget the fence uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The method that cuts the power or gave the proof; operator for a confirmation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// When the fencer last decided to cut the power in this fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub power_off_time: Option<Time>,
    /// When the latest fences of this node started, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>", length(max = 32), extend("items" = {"type": "string", "format": "date-time"}))]
    pub start_times: Vec<Time>,
    /// Set if the fence began for an unhealthy condition of a node whose host answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<RepairStatus>,
    /// When the latest repair of this node that had begun to act ended. For ten minutes after it, no
    /// other node of the pool is repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub last_repair_time: Option<Time>,
    /// The onsets of unhealthy conditions that have had their repair, and start no other. The values
    /// are opaque.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub repaired_onsets: Vec<String>,
    /// True if the node left on purpose: before its silence, it was cordoned or being removed,
    /// announced a shutdown, or its agent left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub planned: bool,
    /// The pods that stay on the node because they tolerate the taint, as NAMESPACE/NAME. At most
    /// 64 are listed, those of DaemonSets last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub remaining_pods: Vec<String>,
    /// Released is True while the node's pods are released. Stalled is True if the fence needs an
    /// operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"])
    )]
    pub conditions: Vec<Condition>,
}

/// The phase of a fence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// The node is unreachable or unhealthy, and nothing has been done to it.
    #[default]
    Pending,
    /// The fence has reserved a place in the budget.
    Admitted,
    /// The fencer is cutting the power.
    PoweringOff,
    /// The machine is off, and the fencer is tainting the node and deleting its pods.
    Releasing,
    /// The pods are released, and the node is tainted.
    Released,
    /// The fencer has powered the machine on.
    Returning,
    /// The fence has ended after a release.
    Completed,
    /// The fence has ended before its release was complete.
    Aborted,
}
