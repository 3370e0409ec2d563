//! What the endpoint marker reads from the store.

use super::{NodeStore, Outage, lock};

impl NodeStore {
    /// This visits every Node.
    pub(crate) fn has_control_plane_node(&self) -> bool {
        let mut nodes = self.all().into_iter();
        nodes.any(|node| self.has_control_plane_label(&node))
    }

    /// Returns whether a Node of this name exists, is not Unknown, and its pods are not being marked.
    pub(crate) fn is_up(&self, name: &str) -> bool {
        name.parse().is_ok_and(|name| {
            let state = lock(&self.state);
            let entry = state.nodes.get(&name);
            entry.is_some_and(|entry| entry.outage.is_none())
        })
    }

    /// Like [`Self::may_mark_pods`], but never again once the judge has found the node alive: its
    /// kubelet can revert the mark of a pod, but not that of an endpoint.
    pub(crate) fn may_mark_endpoints(&self, outage: &Outage) -> bool {
        self.may_mark_pods(outage)
            && lock(&self.state)
                .outage(&outage.node)
                .is_some_and(|state| !state.was_spared())
    }
}
