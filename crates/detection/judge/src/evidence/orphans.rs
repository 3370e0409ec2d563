//! Hosts that keep running after their Node was deleted.
//!
//! A kubelet ignores the deletion of its Node and does not register again until it is restarted
//! (`kubelet_node_status.go`, `registerWithAPIServer` runs once). Its pods keep running, and only
//! the mesh still sees the host.

use std::collections::BTreeMap;

use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::constants::{ORPHAN_AFTER, ORPHANS_MAX};
use crate::evidence::state::Node;
use crate::evidence::world::World;
use crate::interface::output::Notice;

/// The agents whose Node was deleted recently; at most [`ORPHANS_MAX`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Orphans {
    /// The Node's name and the time of its deletion.
    agents: BTreeMap<MemberKey, (NodeName, Moment)>,
    dropped: u64,
}

impl Orphans {
    /// Starts to watch the agent of a deleted Node, if it was running. Operators are warned if it keeps running,
    /// because its kubelet does not register again and its pods run on unseen.
    pub(crate) fn watch(&mut self, now: Moment, node: &Node) {
        if node.contact.heard_at().is_none() || node.contact.has_left() {
            return;
        }
        if self.agents.len() >= ORPHANS_MAX {
            self.dropped += 1;
            return;
        }
        let name = node.name().clone();
        self.agents.insert(node.seen.key, (name, now));
    }

    /// Returns one notice for each agent that is still heard long after its Node was deleted. It warns operators of a
    /// host whose pods keep running although Kubernetes no longer knows it.
    pub(crate) fn take_notices(&mut self, now: Moment, world: &World) -> Vec<Notice> {
        let mut notices = Vec::new();
        self.agents.retain(|key, (name, deleted)| {
            if world.nodes.by_key(*key).is_some() || now.since(*deleted) > 2 * ORPHAN_AFTER {
                return false;
            }
            let heard = world
                .members
                .get(key)
                .and_then(|contact| contact.heard_at());
            let runs = heard.is_some_and(|at| at >= *deleted + ORPHAN_AFTER);
            if runs {
                notices.push(Notice::NodeDeleted { node: name.clone() });
            }
            !runs
        });
        notices
    }

    /// How many deleted Nodes' agents were not watched because the list was full, for the metrics.
    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }
}

#[cfg(test)]
mod tests;
