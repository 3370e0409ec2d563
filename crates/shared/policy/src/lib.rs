//! swimlet's custom resources, in the API group `swimlet.dev/v1alpha1`.
//!
//! A [`NodeLivenessPolicy`] configures marking and fencing for a pool of nodes, and [`resolve()`]
//! finds the settings that apply to one node. A [`NodeFence`] records the fencing of one node.
//! This crate does no I/O.
//!
//! The doc comments of the types become the descriptions in `daemonset/crds`. To regenerate those
//! files, run this crate's tests with `RENEW=1`.

#![allow(
    clippy::duplicated_attributes,
    reason = "kube's printer columns repeat their type"
)]

mod condition;
mod control_plane;
mod fence;
mod fencing;
mod http;
mod limit;
mod mode;
mod policy;
mod proxmox;
mod repair;
mod resolve;
mod selector;

pub use condition::{Condition, ConditionStatus};
pub use control_plane::{CONTROL_PLANE_LABELS, is_control_plane};
pub use fence::{Confirmation, NodeFence, NodeFenceSpec, NodeFenceStatus, Phase, Unfence};
pub use fencing::{
    AgentDevice, AgentTarget, DeviceProblem, FenceAgent, Fencing, FencingStatus, Method,
    MethodType, MethodWarning, PowerOn, Redfish, RedfishTarget, Risk,
};
pub use http::{
    Http, HttpAuthentication, HttpCommand, HttpMethod, HttpSetting, HttpStatus, HttpTarget,
};
pub use limit::Limit;
pub use mode::Mode;
pub use policy::{NodeLivenessPolicy, NodeLivenessPolicySpec, NodeLivenessPolicyStatus, Profile};
pub use proxmox::{Proxmox, ProxmoxTarget};
pub use repair::{NodeDeletion, RepairStatus, UnhealthyCondition};
pub use resolve::{Defaults, Resolved, resolve};
pub use selector::{LabelSelector, Operator, Requirement};

/// The pattern of a Kubernetes object's name.
const OBJECT_NAME: &str = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$";
/// The pattern of a UUID.
const UUID: &str = r"^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$";
