//! The cluster's detected heartbeat configuration.

use std::fmt;

/// The cluster's heartbeat configuration: how often kubelets renew, and which component watches
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Regime {
    /// Kubernetes' defaults: Leases every 10 s, and the in-tree controller acts on them
    /// within a minute.
    Standard,
    /// Slow Leases or none under a long grace period: the in-tree controller is a backstop that
    /// takes minutes.
    Relaxed,
    /// The in-tree controller watches no heartbeats (KEP-6371), as its metrics or flags prove.
    External,
}

/// The regime that the Kubernetes client detected. Sent on each change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegimeSeen {
    /// The regime; `None` while it is unknown or uncertain, in which case no regime-specific
    /// behaviour applies.
    pub regime: Option<Regime>,
    /// Whether live nodes flap because their Leases are slower than the in-tree controller
    /// expects.
    pub unsafe_leases: bool,
}

impl Regime {
    /// Every regime.
    pub const ALL: [Self; 3] = [Self::Standard, Self::Relaxed, Self::External];

    /// The regime's name in metrics and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Standard => "standard",
            Self::Relaxed => "relaxed",
            Self::External => "external",
        }
    }
}

impl fmt::Display for Regime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
