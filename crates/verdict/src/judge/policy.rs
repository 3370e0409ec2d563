//! Setting and reading a node's policy.

use swimlet_protocol::Moment;

use super::Judge;
use crate::node::NodeRef;
use crate::policy::Policy;
use crate::state::WriteState;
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
        let known = self.world.nodes.get(&node.name)?;
        known.policy.as_deref().filter(|_| known.seen.node == *node)
    }

    fn replace_policy(&mut self, node: &NodeRef, policy: Option<Policy>) {
        let Some(known) = self.world.nodes.get_mut(&node.name) else {
            return;
        };
        if known.seen.node != *node || known.policy.as_deref() == policy.as_ref() {
            return;
        }
        let mode = |policy: Option<&Policy>| policy.map(|policy| policy.mode);
        let mode_changed = mode(known.policy.as_deref()) != mode(policy.as_ref());
        known.profile = policy
            .as_ref()
            .map_or(self.config.profile, |policy| policy.profile);
        known.policy = policy.map(Box::new);
        for pool in known.pools() {
            self.breakers.register_pool(pool);
        }
        if let Some(writing) = &mut known.writing
            && writing.state == WriteState::WouldWrite
            && mode_changed
        {
            writing.state = WriteState::RetryAt(self.now);
            self.restart_verification(&node.name);
        }
        if let Some(known) = self.world.nodes.get_mut(&node.name)
            && let Some(mark) = &mut known.pod_mark
        {
            mark.is_current = false;
        }
        self.withdraw(&node.name, Rule::Overtaken, None);
        self.scheduler.tick_soon(self.now);
    }
}
