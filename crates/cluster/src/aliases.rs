//! Former names and paths, which programs may still use.
//!
//! An enum is re-exported, because a type alias does not allow imports of its variants.

#![allow(deprecated, reason = "the aliases refer to one another")]

use crate::{KubeClient, PresenceCallback};

#[doc(hidden)]
pub use self::edge::{Edge, EdgeConfig, EdgeError, EdgeHandle};
#[doc(hidden)]
#[deprecated(note = "use `Presence`")]
pub use crate::Presence as Fate;
#[doc(hidden)]
pub use crate::{
    certificates::{tokens, trust},
    connection::{access, client, fault, health, kubeconfig},
    objects::{node_facts, policy, pools},
    watches::{installation, leases, nodes, regime},
    writes::{endpoints, events, pod_network, pods, seeds, writer},
};
#[doc(hidden)]
pub use swimlet_verdict::mode;

#[doc(hidden)]
#[deprecated(note = "use `PresenceCallback`")]
pub type FateTeller = PresenceCallback;

#[doc(hidden)]
pub mod edge {
    #[deprecated(note = "use `KubeClientError`")]
    pub use crate::KubeClientError as EdgeError;
    pub use crate::Readiness;

    #[deprecated(note = "use `KubeClient`")]
    pub type Edge = crate::tasks::KubeClient;
    #[deprecated(note = "use `KubeClientConfig`")]
    pub type EdgeConfig = crate::tasks::KubeClientConfig;
    #[deprecated(note = "use `KubeClientHandle`")]
    pub type EdgeHandle = crate::tasks::KubeClientHandle;
    #[deprecated(note = "use `KubeClientStats`")]
    pub type EdgeStats = crate::tasks::KubeClientStats;
}

impl KubeClient {
    #[doc(hidden)]
    #[deprecated(note = "use `with_presence_callback`")]
    pub fn telling(self, callback: PresenceCallback) -> Self {
        self.with_presence_callback(callback)
    }
}
