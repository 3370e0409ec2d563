//! The Nodes' roles and addresses.

use std::collections::HashMap;
use std::net::IpAddr;

use swimlet_judge::NodeRef;

use super::{NodeStore, lock};

impl NodeStore {
    /// This visits every Node.
    pub(crate) fn has_control_plane_node(&self) -> bool {
        let mut nodes = self.all().into_iter();
        nodes.any(|node| self.has_control_plane_label(&node))
    }

    pub(crate) fn has_control_plane_label(&self, node: &NodeRef) -> bool {
        let labels = self.labels(node);
        labels.is_some_and(|labels| swimlet_policy::is_control_plane(&labels))
    }

    /// Returns how many Nodes list each address.
    pub(crate) fn addresses(&self) -> HashMap<IpAddr, usize> {
        let mut counts = HashMap::new();
        for entry in lock(&self.state).nodes.values() {
            for address in &entry.addresses {
                *counts.entry(*address).or_default() += 1;
            }
        }
        counts
    }
}
