//! Setting and reading a node's policy.

use swimlet_protocol::Moment;

use super::Judge;
use crate::node::NodeRef;
use crate::policy::Policy;
use crate::verdict::Rule;

impl Judge {
    /// Sets a node's policy; `None` restores the installation's default. Like [`Self::handle`], it
    /// may produce outputs.
    ///
    /// Call it after the node's [`crate::Input::Node`]: an unknown Node is ignored, and a re-created
    /// one starts without a policy. Repeating the current policy has no effect.
    ///
    /// An open case continues under the new policy. A decision that is still queued at the writer is
    /// withdrawn, and one that observe mode only reported is made again if the mode changes. A mark
    /// that was written stays.
    pub fn set_policy(&mut self, now: Moment, node: &NodeRef, policy: Option<Policy>) {
        self.step(now, None, |judge| judge.replace_policy(node, policy));
    }

    /// Returns the policy that was set for a node; `None` if the installation's default applies.
    ///
    /// For a decision that [`Self::poll`] has just returned, this is the policy to apply to it: a
    /// later change of policy withdraws the decision.
    #[must_use]
    pub fn policy(&self, node: &NodeRef) -> Option<&Policy> {
        self.world.nodes.find(node)?.policy.as_deref()
    }

    fn replace_policy(&mut self, node: &NodeRef, policy: Option<Policy>) {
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
