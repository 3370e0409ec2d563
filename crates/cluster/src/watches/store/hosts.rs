//! What the connection cleaners' orders need to know about Nodes.

use std::collections::HashMap;
use std::net::IpAddr;

use swimlet_verdict::NodeRef;

use super::{NodeStore, lock};

impl NodeStore {
    pub(crate) fn has_control_plane_label(&self, node: &NodeRef) -> bool {
        let labels = lock(&self.state)
            .get(node)
            .map(|entry| entry.labels.to_map());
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
