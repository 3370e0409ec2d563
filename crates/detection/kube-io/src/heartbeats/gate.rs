//! Which nodes get heartbeat requests, by the setting and each node's mode.

use std::str::FromStr;
use std::sync::Arc;

use swimlet_protocol::NodeName;

use crate::Mode;
use crate::watches::store::NodeStore;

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

/// The setting, applied to the modes in the Node store.
#[derive(Clone)]
pub(super) struct Gate {
    pub(super) when: HeartbeatRequests,
    pub(super) through_nodes: bool,
    pub(super) store: Arc<NodeStore>,
}

impl Gate {
    pub(super) fn allows(&self, node: &NodeName) -> bool {
        self.allows_in(self.store.mode(node))
    }

    pub(super) fn allows_in(&self, mode: Mode) -> bool {
        self.when.is_on(mode)
    }

    pub(super) fn allows_through_node(&self, node: &NodeName) -> bool {
        self.through_nodes && self.allows(node)
    }

    /// Returns once requests may be allowed for any node.
    pub(super) async fn opened(&self) {
        let is_open = |&enforced: &bool| {
            self.allows_in(if enforced {
                Mode::Enforce
            } else {
                Mode::Observe
            })
        };
        // The store holds the sender, so the channel stays open.
        let _ = self.store.ever_enforced().wait_for(is_open).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observe_mode_sends_requests_only_if_the_setting_says_always() {
        let modes = |text: &str| {
            let setting: HeartbeatRequests = text.parse().unwrap();
            [Mode::Observe, Mode::Enforce].map(|mode| setting.is_on(mode))
        };
        assert_eq!(modes("auto"), [false, true]);
        assert_eq!(modes("always"), [true, true]);
        assert_eq!(modes("never"), [false, false]);
        assert!("true".parse::<HeartbeatRequests>().is_err());
    }
}
