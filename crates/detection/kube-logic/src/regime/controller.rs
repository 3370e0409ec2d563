//! What is known of the controller managers' settings.

use std::time::Duration;

use super::GRACE_DEFAULT_MAX;

/// What is known of the controller managers' settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Controller {
    /// `--node-monitor-grace-period`: the shortest, where they differ.
    pub grace: Option<Duration>,
    /// The value of `--node-liveness-source` (KEP-6371), if known.
    pub source: Option<Source>,
}

/// The component that detects node failures, as set by `--node-liveness-source` (KEP-6371).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The node lifecycle controller.
    Kubelet,
    /// An external detector, such as swimlet.
    External,
}

/// How fast a controller manager's flags let it detect a failed node. Of several, the slowest counts,
/// because any of them may lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detection {
    /// Within about a minute.
    Default,
    /// After a longer grace period.
    Slow,
    /// Never, because it leaves that to an external detector.
    Off,
}

impl Detection {
    /// Returns the detection by the node lifecycle controller with this grace period.
    #[must_use]
    pub fn with_grace(grace: Duration) -> Self {
        if grace <= GRACE_DEFAULT_MAX {
            Self::Default
        } else {
            Self::Slow
        }
    }
}

impl Controller {
    /// Returns how fast they detect a failed node, if that is known.
    #[must_use]
    pub fn detection(self) -> Option<Detection> {
        match self.source {
            Some(Source::External) => Some(Detection::Off),
            _ => self.grace.map(Detection::with_grace),
        }
    }
}
