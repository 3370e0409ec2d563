//! What detects a failed node if swimlet does not.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::RegimeStatus;

/// What detects a failed node that swimlet does not mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backstop {
    /// The node lifecycle controller, after this grace period.
    Kubernetes(Duration),
    /// The controller managers leave detection to swimlet (KEP-6371).
    Nothing,
    /// Their settings are not known, but the kubelets renew default Leases.
    DefaultLeases,
    /// Nothing is known.
    #[default]
    Unknown,
}

/// What is known of the controller managers' `--node-liveness-source` (KEP-6371).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LivenessSource {
    /// Whether the setting `liveness-source` declares it to be external.
    pub declared_external: bool,
    /// kubelet or external, by the last read of `controller-metrics`; null if no gauge was found.
    pub gauge: Option<String>,
    /// Why the last read of `controller-metrics` failed; null if it did not.
    pub gauge_error: Option<String>,
}

impl RegimeStatus {
    /// What detects a failed node that swimlet does not mark. Every text that promises a detection by
    /// Kubernetes must depend on this.
    #[must_use]
    pub fn backstop(&self) -> Backstop {
        let grace = self.grace_s.map(Duration::try_from_secs_f64);
        match (self.regime.as_deref(), grace) {
            (Some("external"), _) => Backstop::Nothing,
            (_, Some(Ok(grace))) => Backstop::Kubernetes(grace),
            (Some("standard"), _) => Backstop::DefaultLeases,
            _ => Backstop::Unknown,
        }
    }
}
