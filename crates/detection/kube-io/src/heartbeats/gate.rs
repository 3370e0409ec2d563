//! Which nodes get heartbeat requests, by the setting and each node's mode.

use std::sync::Arc;

use swimlet_protocol::NodeName;

use crate::Mode;
use crate::tasks::config::HeartbeatRequests;
use crate::watches::store::NodeStore;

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
