//! Setting and reading a node's policy.

use super::Judge;
use crate::interface::node::NodeRef;
use crate::interface::policy::Policy;
use crate::interface::verdict::Rule;

impl Judge {
    /// Returns the policy that was set for a node; `None` if the installation's default applies.
    #[must_use]
    pub fn policy(&self, node: &NodeRef) -> Option<&Policy> {
        self.world.nodes.find(node)?.policy.as_deref()
    }

    pub(super) fn on_policy(&mut self, node: &NodeRef, policy: Option<Policy>) {
        let Some(slot) = self.world.nodes.slot(node) else {
            return;
        };
        let node = &mut self.world.nodes[slot];
        let (old, new) = (node.policy.as_deref(), policy.as_ref());
        if old == new {
            return;
        }
        let mode_changed = old.map(|old| old.mode) != new.map(|new| new.mode);
        node.profile = new.map_or(self.config.profile, |new| new.profile);
        node.policy = policy.map(Box::new);
        for pool in node.pools() {
            self.breakers.pools.register(pool);
        }
        node.marks.stop_marking_pods();
        if mode_changed && node.marks.change_mode(self.now) {
            self.restart_verification(slot);
        }
        self.withdraw(slot, Rule::Overtaken, None);
        self.scheduler.tick_soon(self.now);
    }
}
