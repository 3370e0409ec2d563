//! The configuration of the Kubernetes client tasks.

use std::str::FromStr;
use std::time::Duration;

use swimlet_judge::{DEFAULT_NODE_MARK_DELAY, Profile};
use swimlet_protocol::ClusterId;

use crate::Mode;
use crate::election::ElectionConfig;
use crate::objects::pod_selectors::PodSelectors;

/// The configuration of the Kubernetes client tasks.
#[derive(Clone, Debug)]
pub struct KubeClientConfig {
    /// The cluster id, from which member keys are derived.
    pub cluster: ClusterId,
    /// Whether to mark nodes or only report, for nodes without a policy.
    pub mode: Mode,
    /// The profile of nodes whose policy sets none.
    pub profile: Profile,
    /// The node mark delay of nodes whose policy sets none.
    pub node_mark_delay: Duration,
    /// The ConfigMap in the Lease's namespace whose `mode` can lower [`Self::mode`].
    pub mode_config_map: Option<String>,
    /// When to watch the agent pods in the Lease's namespace, and send heartbeat requests.
    pub heartbeat_requests: HeartbeatRequests,
    /// Whether heartbeat requests may also go through Nodes.
    pub asks_through_nodes: bool,
    /// Whether to mark the endpoints of a failed control-plane node after its pods.
    pub marks_endpoints: bool,
    /// The pods that wait for their Node.
    pub pod_selectors: PodSelectors,
    /// The leader election's Lease, identity and timing.
    pub election: ElectionConfig,
    /// The name of both the Secret and the ConfigMap that store the mesh CA; `None` if certificates
    /// are issued elsewhere.
    pub ca: Option<String>,
    /// The seed for all random jitter.
    pub seed: u64,
}

impl KubeClientConfig {
    /// Returns the default timing, without any optional task.
    #[must_use]
    pub fn new(cluster: ClusterId, mode: Mode, election: ElectionConfig, seed: u64) -> Self {
        Self {
            cluster,
            mode,
            profile: Profile::Default,
            node_mark_delay: DEFAULT_NODE_MARK_DELAY,
            mode_config_map: None,
            heartbeat_requests: HeartbeatRequests::Auto,
            asks_through_nodes: false,
            marks_endpoints: false,
            pod_selectors: PodSelectors::default(),
            election,
            ca: None,
            seed,
        }
    }
}

/// When the leader sends heartbeat requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatRequests {
    /// Only to nodes in enforce mode.
    Auto,
    /// In observe mode too, so that it reports what enforce mode would do.
    Always,
    /// In neither mode.
    Never,
}

/// The error for an unknown [`HeartbeatRequests`] value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {0:?}; use auto, always or never")]
pub struct HeartbeatRequestsError(String);

impl HeartbeatRequests {
    /// Returns whether requests are sent in `mode`.
    #[must_use]
    pub const fn is_on(self, mode: Mode) -> bool {
        matches!(
            (self, mode),
            (Self::Always, _) | (Self::Auto, Mode::Enforce)
        )
    }
}

impl FromStr for HeartbeatRequests {
    type Err = HeartbeatRequestsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "always" => Ok(Self::Always),
            "never" => Ok(Self::Never),
            other => Err(HeartbeatRequestsError(other.chars().take(64).collect())),
        }
    }
}
