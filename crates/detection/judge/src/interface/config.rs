//! The judge's configuration and detection profiles.

use std::str::FromStr;
use std::time::Duration;

use swimlet_protocol::MemberKey;

use crate::constants;
pub use crate::interface::percent::Percent;

/// The configuration of a [`crate::Judge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The detection profile of nodes without a [`crate::Policy`] of their own.
    pub profile: Profile,
    /// The key of the aggregator that owns this judge. That aggregator is also a verifier.
    pub me: MemberKey,
    /// How long after a failure began its Node is marked, for nodes without a [`crate::Policy`].
    /// Replicas do not wait for it.
    pub node_mark_delay: Duration,
    /// Whether marked replicas are restored when their host returns.
    pub restores_pods: bool,
    /// The mode of nodes without a policy, if nodes in observe mode get no heartbeat requests. They are
    /// then reported as early as enforce mode could mark them with requests.
    pub mode_without_requests: Option<crate::Mode>,
}

/// A detection profile: the trade-off between detection time and the risk of false positives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Profile {
    /// A failure threshold of 4 s with one verification round per second; p50 detection is about
    /// 5 s. Replicas leave sooner: see [`Self::for_delay`].
    #[default]
    Default,
    /// A failure threshold of 1 s with two verification rounds per second; p50 detection is about
    /// 3 s.
    Fast,
    /// A failure threshold of 15 s. That exceeds the default Lease renewal interval of 10 s, so a
    /// node that only its peers have lost normally renews in time. With slower or late renewals it
    /// can still be marked.
    Cautious,
}

/// The error for an unknown profile name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid profile {0:?}; use default, fast or cautious")]
pub struct ProfileError(String);

impl Config {
    /// The defaults for the aggregator `me`.
    #[must_use]
    pub const fn new(me: MemberKey) -> Self {
        Self {
            profile: Profile::Default,
            me,
            node_mark_delay: constants::DEFAULT_NODE_MARK_DELAY,
            restores_pods: true,
            mode_without_requests: None,
        }
    }

    /// The profile that times the first mark of a node without a policy.
    pub(crate) const fn first_profile(&self) -> Profile {
        self.profile.for_delay(self.node_mark_delay)
    }
}

impl Profile {
    /// Every profile, the fastest first.
    pub const ALL: [Self; 3] = [Self::Fast, Self::Default, Self::Cautious];

    /// Returns the profile that times a node's first mark. With a node mark delay, that is the mark of its
    /// replicas, which can be undone and so need not outwait a transient outage.
    #[must_use]
    pub const fn for_delay(self, node_mark_delay: Duration) -> Self {
        match self {
            Self::Default if !node_mark_delay.is_zero() => Self::Fast,
            other => other,
        }
    }

    /// Returns the failure threshold: how long a node must be silent, measured from the earliest
    /// unanswered probe that two hosts confirm.
    #[must_use]
    pub const fn persistence(self) -> Duration {
        match self {
            Self::Default => constants::PERSISTENCE_DEFAULT,
            Self::Fast => constants::PERSISTENCE_FAST,
            Self::Cautious => constants::PERSISTENCE_CAUTIOUS,
        }
    }

    /// Returns the minimum time between the two Lease reads that a decision compares.
    #[must_use]
    pub fn lease_watched(self) -> Duration {
        match self {
            Self::Default | Self::Fast => self.persistence() / constants::LEASE_WATCHED_DIVISOR,
            Self::Cautious => constants::LEASE_WATCHED_CAUTIOUS,
        }
    }

    /// Time between two rounds of verification.
    #[must_use]
    pub const fn round_interval(self) -> Duration {
        match self {
            Self::Default | Self::Cautious => constants::ROUND_INTERVAL,
            Self::Fast => constants::ROUND_INTERVAL_FAST,
        }
    }

    /// Returns one detection interval, from the first missed probe to a decision. A new leader
    /// waits this long before it marks a node.
    #[must_use]
    pub fn detection(self) -> Duration {
        self.persistence() + self.round_interval() * constants::ROUNDS_MIN + constants::PROBE_PERIOD
    }

    /// The profile's name in configuration and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Fast => "fast",
            Self::Cautious => "cautious",
        }
    }
}

impl FromStr for Profile {
    type Err = ProfileError;

    fn from_str(text: &str) -> Result<Self, ProfileError> {
        [Self::Default, Self::Fast, Self::Cautious]
            .into_iter()
            .find(|profile| profile.as_str() == text)
            .ok_or_else(|| ProfileError(text.chars().take(64).collect()))
    }
}
