//! The configuration of the Kubernetes client tasks.

use swimlet_protocol::ClusterId;

use crate::Mode;
use crate::election::ElectionConfig;

/// The configuration of the Kubernetes client tasks.
#[derive(Clone, Debug)]
pub struct KubeClientConfig {
    /// The cluster id, from which member keys are derived.
    pub cluster: ClusterId,
    /// Whether to mark nodes or only report, for nodes without a policy.
    pub mode: Mode,
    /// The leader election's Lease, identity and timing.
    pub election: ElectionConfig,
    /// The name of both the Secret and the ConfigMap that store the mesh CA; `None` if certificates
    /// are issued elsewhere.
    pub ca: Option<String>,
    /// The seed for all random jitter.
    pub seed: u64,
}
