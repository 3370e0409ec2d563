//! The fencing section of a policy.
//!
//! Device addresses are listed in the policy by node name. They never come from a Node's labels,
//! annotations or status, which its kubelet can write.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Http, Limit, Mode, NodeDeletion, OBJECT_NAME, Proxmox, UUID, UnhealthyCondition};

/// When and how the nodes of a pool are fenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Fencing {
    /// Observe only reports what the fencer would do. Enforce cuts power and releases pods.
    #[serde(default)]
    pub mode: Mode,
    /// How many nodes of the pool may be fenced at once: a count, or a percentage that rounds up.
    /// A node counts until it returns or its Node is deleted.
    #[serde(default = "one_node", deserialize_with = "limit_or_one_node")]
    pub max_fenced: Limit,
    /// The minimum time between the starts of two fences in the pool. It does not delay a release
    /// by CloudShutdownTaint, whose proof would expire.
    #[serde(default = "number::<60>")]
    #[schemars(with = "i32", range(min = 0, max = 86400))]
    pub cooldown_seconds: u32,
    /// How long a node must stay unreachable, and be read as on, before its power is cut. A machine
    /// that is off already is released without this delay. A repair waits this long after its
    /// condition's duration.
    #[serde(default = "number::<60>")]
    #[schemars(with = "i32", range(min = 0, max = 86400))]
    pub power_off_delay_seconds: u32,
    /// The power-off delay of a node that left on purpose: before its silence, it was cordoned or
    /// being removed, announced a shutdown, or its agent left. powerOffDelaySeconds applies if it is
    /// longer.
    #[serde(default = "number::<1800>")]
    #[schemars(with = "i32", range(min = 0, max = 86400))]
    pub planned_power_off_delay_seconds: u32,
    /// Whether to power a machine on once its pods and volume attachments are gone: Never,
    /// AfterPowerOff (only if the fencer cut its power) or Always. A node that left on purpose or is
    /// being removed is never powered on.
    #[serde(default)]
    pub power_on: PowerOn,
    /// How often one node may be fenced within repeatWindowSeconds. Further fences need an
    /// operator's confirmation.
    #[serde(default = "number::<3>")]
    #[schemars(with = "i32", range(min = 1, max = 32))]
    pub repeat_limit: u32,
    /// The period over which repeatLimit counts.
    #[serde(default = "number::<86400>")]
    #[schemars(with = "i32", range(min = 1, max = 2592000))]
    pub repeat_window_seconds: u32,
    /// The conditions for which a node is fenced although its host answers. This cuts the power of
    /// machines that may be serving. Nothing is cut while another node of the pool matches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type", "status"])
    )]
    pub unhealthy_conditions: Vec<UnhealthyCondition>,
    /// How long after its release a Node that has not returned is deleted, so that its machine is
    /// replaced. By default never. Control-plane Nodes stay, and so do those that powerOn applies
    /// to. The fencer needs the permission: set the Helm value fencer.deleteNodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i32>", range(min = 0, max = 2592000))]
    pub delete_node_after_seconds: Option<u32>,
    /// The minimum time between two Node deletions in the pool.
    #[serde(default = "number::<600>")]
    #[schemars(with = "i32", range(min = 60, max = 2592000))]
    pub delete_node_interval_seconds: u32,
    /// The ways to prove that a machine is off, in order of preference. An operator's confirmation
    /// is accepted too, so the list may be empty. Nothing is released while any method reports
    /// that the machine is on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        extend("x-kubernetes-list-type" = "atomic", "x-kubernetes-validations" = [{
            "rule": "self.all(a, self.exists_one(b, a.name == b.name))",
            "message": "method names must be unique",
        }])
    )]
    pub methods: Vec<Method>,
}

const fn one_node() -> Limit {
    Limit::Count(1)
}

/// kube makes an optional int-or-string nullable, so the API server stores an explicit null.
fn limit_or_one_node<'de, D: Deserializer<'de>>(from: D) -> Result<Limit, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_else(one_node))
}

const fn number<const N: u32>() -> u32 {
    N
}

/// When the fencer powers a released machine on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PowerOn {
    /// Leave it off.
    #[default]
    Never,
    /// Only if the fencer cut its power.
    AfterPowerOff,
    /// Also if the fencer found it off.
    Always,
}

/// One way to prove that a machine is off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "(self.type == 'Redfish') == has(self.redfish)",
        "message": "redfish must be set for the type Redfish, and for no other",
    },
    {
        "rule": "(self.type == 'FenceAgent') == has(self.fenceAgent)",
        "message": "fenceAgent must be set for the type FenceAgent, and for no other",
    },
    {
        "rule": "(self.type == 'Proxmox') == has(self.proxmox)",
        "message": "proxmox must be set for the type Proxmox, and for no other",
    },
    {
        "rule": "(self.type == 'HTTP') == has(self.http)",
        "message": "http must be set for the type HTTP, and for no other",
    },
    {
        "rule": "!has(self.http) || self.readOnly || (has(self.http.powerOff) && has(self.http.powerOn))",
        "message": "http needs powerOff and powerOn, unless the method is readOnly",
    },
    {
        "rule": "self.name != 'operator'",
        "message": "the name operator is reserved for an operator's confirmation",
    },
]))]
pub struct Method {
    /// The method's name in status and Events.
    #[schemars(length(max = 63), pattern(OBJECT_NAME))]
    pub name: String,
    /// Redfish, Proxmox, HTTP, FenceAgent or CloudShutdownTaint.
    #[serde(rename = "type")]
    pub type_: MethodType,
    /// Never change the power state: release a node only if its machine is off by itself.
    /// CloudShutdownTaint is always read-only.
    #[serde(default)]
    pub read_only: bool,
    /// How long the machine may take to power off before the next method is tried.
    #[serde(default = "number::<60>")]
    #[schemars(with = "i32", range(min = 5, max = 600))]
    pub timeout_seconds: u32,
    /// The cases in which the method's Off counts as proof, although the machine may run on or
    /// resume. Each can corrupt data. Suspended: the device reports a suspended machine as off.
    /// StaleCache: the cloud controller may taint an instance that has started again. ChassisOn:
    /// the Redfish system is Off, and its chassis is On or unreadable. Unencrypted: the device's
    /// URL is http, so its answers can be forged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "set"))]
    pub accept_risks: Vec<Risk>,
    /// The settings of the type Redfish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redfish: Option<Redfish>,
    /// The settings of the type FenceAgent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence_agent: Option<FenceAgent>,
    /// The settings of the type Proxmox.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxmox: Option<Proxmox>,
    /// The settings of the type HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<Http>,
}

/// A case in which a method's Off is not proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Risk {
    /// The device reports a suspended or hibernated machine as off.
    Suspended,
    /// The cloud controller may taint an instance that has started again.
    StaleCache,
    /// The Redfish system is Off, and its chassis is On or unreadable.
    ChassisOn,
    /// The device's URL is http, so its answers can be forged.
    Unencrypted,
}

/// The kind of a fencing method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MethodType {
    /// A BMC's Redfish API.
    Redfish,
    /// A ClusterLabs fence agent.
    FenceAgent,
    /// The taint that the cloud controller manager sets on a stopped instance.
    CloudShutdownTaint,
    /// The Proxmox VE API.
    Proxmox,
    /// A JSON API that the policy describes.
    #[serde(rename = "HTTP")]
    Http,
}

/// The BMCs of a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Redfish {
    /// A Secret in swimlet's namespace with the keys username, password and ca.crt. The BMC's
    /// certificate is always verified against ca.crt.
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: String,
    /// The BMC of each node. The method does not apply to other nodes.
    #[schemars(
        length(min = 1, max = 5000),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["node"])
    )]
    pub targets: Vec<RedfishTarget>,
}

/// The BMC of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RedfishTarget {
    /// The Node's name.
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub node: String,
    /// The BMC's https URL. If the BMC manages several systems, include the system's path, such as
    /// /redfish/v1/Systems/1.
    #[schemars(length(max = 512), pattern(r"^https://[^/@?#\s]+(/[^?#\s]*)?$"))]
    pub url: String,
    /// The UUID that the BMC must report for the system. Defaults to the Node's
    /// status.nodeInfo.systemUUID.
    #[serde(rename = "systemUUID")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(UUID))]
    pub system_uuid: Option<String>,
    /// The SerialNumber that the BMC must report, for a system without a UUID. It replaces the
    /// default of systemUUID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub serial_number: Option<String>,
    /// Replaces the method's Secret for this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: Option<String>,
}

/// A fence agent and its devices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FenceAgent {
    /// The program, such as fence_ipmilan. It must be in the fencer's image and on its allow-list.
    #[schemars(length(max = 63), pattern(r"^fence_[a-z0-9_]+$"))]
    pub program: String,
    /// The agent's parameters for all nodes. Put credentials into the Secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub parameters: BTreeMap<String, String>,
    /// A Secret in swimlet's namespace. Each of its keys is a parameter, such as password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// The device of each node. The method does not apply to other nodes.
    #[schemars(
        length(min = 1, max = 5000),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["node"])
    )]
    pub targets: Vec<AgentTarget>,
}

/// The fence agent's parameters for one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AgentTarget {
    /// The Node's name.
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub node: String,
    /// The parameters that identify the machine, such as ip or plug. They override the method's.
    /// plug may list several outlets, such as "3,4"; all of them must be off.
    #[schemars(extend("minProperties" = 1, "maxProperties" = 32))]
    pub parameters: BTreeMap<String, String>,
    /// Replaces the method's Secret for this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// Further devices that feed the machine, such as a second PDU. All devices must be off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 3), extend("x-kubernetes-list-type" = "atomic"))]
    pub additional_devices: Vec<AgentDevice>,
}

/// A further device of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AgentDevice {
    /// The parameters that identify the device and its outlets. They override the target's.
    #[schemars(extend("minProperties" = 1, "maxProperties" = 32))]
    pub parameters: BTreeMap<String, String>,
    /// Replaces the target's Secret for this device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: Option<String>,
}

/// The health of a pool's fence devices, which the fencer checks while their nodes are Ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FencingStatus {
    /// The metadata.generation that was checked.
    pub observed_generation: i64,
    /// When the check ended.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub last_check_time: Time,
    /// The number of devices that passed the check.
    pub healthy_devices: i32,
    /// The devices that failed it.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub problems: Vec<DeviceProblem>,
    /// What the methods cannot prove, even if their devices work.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub warnings: Vec<MethodWarning>,
    /// True if the policy sets deleteNodeAfterSeconds, but the fencer may not delete Nodes.
    #[serde(default)]
    pub node_deletion_forbidden: bool,
    /// The latest Node deletion in the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_node_deletion: Option<NodeDeletion>,
}

impl FencingStatus {
    /// Returns the result of a check that has found no device yet.
    #[must_use]
    pub const fn new(observed_generation: i64, last_check_time: Time) -> Self {
        Self {
            observed_generation,
            last_check_time,
            healthy_devices: 0,
            problems: Vec::new(),
            warnings: Vec::new(),
            node_deletion_forbidden: false,
            last_node_deletion: None,
        }
    }
}

/// A fence device that failed its check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceProblem {
    /// The Node's name.
    pub node: String,
    /// The method's name.
    pub method: String,
    /// The cause, in CamelCase. A device with the reason WrongMachine is not used until it passes
    /// a check.
    pub reason: String,
    /// The cause, in words.
    pub message: String,
}

/// A limit of what a method proves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MethodWarning {
    /// The method's name.
    pub method: String,
    /// The limit, in CamelCase: UnknownAgent, or the name of a risk that the method does not accept.
    pub reason: String,
    /// The limit, in words.
    pub message: String,
}
