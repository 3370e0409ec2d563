//! The parts of a Node object that the judge needs.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use swimlet_protocol::{MemberKey, NodeName, Zone};

use crate::constants::KUBELET_PORT;

/// A Node object's UID, which is opaque and only compared.
///
/// A Node that is re-created under the same name is a different node, and inherits no evidence.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeUid(Arc<str>);

/// A reference to one Node object, by name and UID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeRef {
    /// The Node's name.
    pub name: NodeName,
    /// The Node's UID.
    pub uid: NodeUid,
}

/// A Node as the watch reports it. Sent on every change of the object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSeen {
    /// The Node's name and UID.
    pub node: NodeRef,
    /// The mesh key of the Node's agent. It is derived from the cluster and Node name, never
    /// supplied by the agent.
    pub key: MemberKey,
    /// `topology.kubernetes.io/zone`; empty if unset.
    pub zone: Zone,
    /// Its IP addresses, best first; the first [`crate::constants::ADDRESSES_MAX`] are tried.
    pub addresses: Vec<IpAddr>,
    /// `status.daemonEndpoints.kubeletEndpoint.Port`; 0 if the kubelet never reported.
    pub kubelet_port: u16,
    /// Its Ready condition; `None` until the kubelet wrote one.
    pub ready: Option<ReadyCondition>,
    /// Whether the `swimlet.dev/hold` annotation stops writes for it.
    pub hold: bool,
    /// Whether it is unschedulable, as during and after a drain.
    pub cordoned: bool,
    /// Whether it is being removed: a deletion timestamp, or an autoscaler's deletion taint.
    pub deleting: bool,
    /// Whether its cloud has announced that it takes the machine back.
    pub reclaimed: bool,
    /// The KEP-5683 conditions that are True on it. A kubelet's `Ready=False` that announces a
    /// shutdown counts as [`Lifecycle::GracefulNodeShutdownInProgress`].
    pub lifecycle: Vec<Lifecycle>,
    /// Whether labels or taints say that it runs no agent (virtual kubelets, opt-outs).
    pub agentless: bool,
}

/// A Node's Ready condition, as far as the judge compares it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadyCondition {
    /// The condition's status.
    pub status: ReadyStatus,
    /// The condition's reason.
    pub reason: String,
    /// `lastHeartbeatTime` in µs since the Unix epoch, by the *node's* clock: it is
    /// compared for change and never with any other clock.
    pub heartbeat: Option<i64>,
    /// `lastTransitionTime` in µs since the Unix epoch, likewise opaque.
    pub transition: Option<i64>,
    /// Whether the reason is one of [`crate::Verdict::reason`].
    pub ours: bool,
}

/// The status of a Ready condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReadyStatus {
    /// The kubelet reports that it is ready.
    True,
    /// The kubelet reports that it is not ready, which still shows that it is alive.
    False,
    /// A controller reports that the kubelet is not responding; the kubelet never writes this.
    Unknown,
}

/// The Node lifecycle conditions of KEP-5683. They can explain a silence. Only a shutdown is also
/// evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lifecycle {
    /// The `GracefulNodeShutdownInProgress` condition: the kubelet is shutting the node down.
    GracefulNodeShutdownInProgress,
    /// The `DrainInProgress` condition: the node is being drained.
    DrainInProgress,
    /// The `Drained` condition: the node has been drained.
    Drained,
    /// The `MaintenancePlanned` condition: maintenance is scheduled for the node.
    MaintenancePlanned,
    /// The `MaintenanceInProgress` condition: the node is under maintenance.
    MaintenanceInProgress,
}

/// Why a node's outage would be planned. Of several, the first in this order applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// It has a hold.
    Hold,
    /// Its cloud is taking the machine back.
    Reclaim,
    /// It is unschedulable.
    Cordon,
    /// It has the condition `MaintenanceInProgress`. The other conditions precede the work, or outlast it.
    Maintenance,
    /// It is being removed.
    Removal,
}

impl Plan {
    /// Returns the name in metrics, `/v1` and the history.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Hold => "hold",
            Self::Reclaim => "reclaim",
            Self::Cordon => "cordon",
            Self::Maintenance => "maintenance",
            Self::Removal => "removal",
        }
    }
}

impl NodeSeen {
    /// Returns why an outage that began now would be planned. Alerts, metrics and the history share this definition.
    #[must_use]
    pub fn plan(&self) -> Option<Plan> {
        let is_in_maintenance = self.lifecycle.contains(&Lifecycle::MaintenanceInProgress);
        let plans = [
            (self.hold, Plan::Hold),
            (self.reclaimed, Plan::Reclaim),
            (self.cordoned, Plan::Cordon),
            (is_in_maintenance, Plan::Maintenance),
            (self.deleting, Plan::Removal),
        ];
        plans.into_iter().find(|it| it.0).map(|it| it.1)
    }

    /// Returns the kubelet's socket addresses, one per Node address.
    pub fn kubelets(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        let port = match self.kubelet_port {
            0 => KUBELET_PORT,
            port => port,
        };
        self.addresses
            .iter()
            .map(move |address| SocketAddr::new(*address, port))
    }
}

impl NodeUid {
    /// The UID as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for NodeUid {
    fn from(uid: &str) -> Self {
        Self(uid.into())
    }
}

impl From<String> for NodeUid {
    fn from(uid: String) -> Self {
        Self(uid.into())
    }
}

impl fmt::Display for NodeUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl fmt::Display for NodeRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.name, f)
    }
}

impl Lifecycle {
    /// Every condition, in the order of a node's life.
    pub const ALL: [Self; 5] = [
        Self::MaintenancePlanned,
        Self::DrainInProgress,
        Self::Drained,
        Self::GracefulNodeShutdownInProgress,
        Self::MaintenanceInProgress,
    ];

    /// The condition's type on the Node.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::GracefulNodeShutdownInProgress => "GracefulNodeShutdownInProgress",
            Self::DrainInProgress => "DrainInProgress",
            Self::Drained => "Drained",
            Self::MaintenancePlanned => "MaintenancePlanned",
            Self::MaintenanceInProgress => "MaintenanceInProgress",
        }
    }

    /// The condition with this type, if it is one of them.
    #[must_use]
    pub fn from_condition(condition_type: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|lifecycle| lifecycle.as_str() == condition_type)
    }
}
