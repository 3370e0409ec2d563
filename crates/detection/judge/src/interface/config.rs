//! The judge's configuration and detection profiles.

use std::str::FromStr;
use std::time::Duration;

use swimlet_protocol::MemberKey;

use crate::constants;
use crate::time::Timing;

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
    /// Whether the replicas of a hung host are marked before its grace period has ended.
    pub marks_hung_hosts: bool,
    /// The mode of nodes without a policy, if nodes in observe mode get no heartbeat requests. They are
    /// then reported as early as enforce mode could mark them with requests.
    pub mode_without_requests: Option<crate::Mode>,
}

/// A detection profile: the trade-off between detection time and the risk of false positives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Profile {
    /// A failure threshold of 1 s for replicas and of 4 s for the Node. p50 detection is about 3 s and 5 s.
    #[default]
    Default,
    /// A failure threshold of 1 s for both steps.
    Fast,
    /// A failure threshold of 15 s for both steps. That exceeds the default Lease renewal interval of
    /// 10 s, so a node that only its peers have lost normally renews in time. With slower or late
    /// renewals it can still be marked.
    Cautious,
}

/// One of the two marks of a failed node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Its replicas leave their Services. That can be undone, so it need not outwait a transient outage.
    Replicas,
    /// Its Node becomes `Ready=Unknown`, which only its kubelet can undo.
    Node,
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
            marks_hung_hosts: true,
            mode_without_requests: None,
        }
    }
}

impl Profile {
    /// Every profile, the fastest first.
    pub const ALL: [Self; 3] = [Self::Fast, Self::Default, Self::Cautious];

    /// Returns the waits of a step.
    #[must_use]
    pub const fn timing(self, step: Step) -> Timing {
        match (self, step) {
            (Self::Fast, _) | (Self::Default, Step::Replicas) => constants::TIMING_FAST,
            (Self::Default, Step::Node) => constants::TIMING_DEFAULT_NODE,
            (Self::Cautious, _) => constants::TIMING_CAUTIOUS,
        }
    }

    /// Time between two rounds of verification.
    #[must_use]
    pub const fn round_interval(self) -> Duration {
        match self {
            Self::Default | Self::Fast => constants::ROUND_INTERVAL,
            Self::Cautious => constants::ROUND_INTERVAL_CAUTIOUS,
        }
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
