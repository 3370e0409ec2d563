//! Remembers facts from the Node watch that a later version of the Node overwrites: that it has been
//! Ready, and that its kubelet announced a shutdown.

use std::collections::HashSet;

use kube::ResourceExt;
use kube::runtime::reflector::Store;
use kube::runtime::watcher::Event;
use swimlet_fence::Ready;

use crate::cache::CachedNode;
use crate::node_status;
use crate::planned::Shutdowns;

/// Past states of the cached Nodes. It has at most one entry of each kind per Node.
#[derive(Debug, Default)]
pub(crate) struct NodeHistory {
    /// The UIDs of the Nodes that have been Ready.
    pub(crate) ready: HashSet<String>,
    pub(crate) shutdowns: Shutdowns,
}

impl NodeHistory {
    /// Records an event that `cache` has applied. It must see every event: the reconciler skips the
    /// versions that arrive while it is busy.
    pub(crate) fn update(&mut self, event: &Event<CachedNode>, cache: &Store<CachedNode>) {
        match event {
            Event::Init => {}
            Event::InitApply(node) | Event::Apply(node) => {
                if node_status::ready(node) == Ready::True {
                    self.ready.extend(node.uid());
                }
                self.shutdowns.update(node);
            }
            // Never during a list, whose Nodes reach the cache only at its end.
            Event::InitDone | Event::Delete(_) => {
                let uids: HashSet<_> = cache.state().iter().filter_map(|node| node.uid()).collect();
                self.ready.retain(|uid| uids.contains(uid));
                self.shutdowns.retain(&uids);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::reflector;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_node_that_was_ready_is_remembered_until_it_is_gone() {
        let node = |uid: &str, status: &str| -> CachedNode {
            let status = json!({"conditions": [{"type": "Ready", "status": status}]});
            from_value(json!({"metadata": {"name": uid, "uid": uid}, "status": status})).unwrap()
        };
        let (cache, mut writer) = reflector::store();
        let mut history = NodeHistory::default();
        for (step, event, remembered) in [
            ("a list begins", Event::Init, 0),
            ("a is listed", Event::InitApply(node("a", "True")), 1),
            ("b is listed", Event::InitApply(node("b", "True")), 2),
            ("the list ends", Event::InitDone, 2),
            ("a fails", Event::Apply(node("a", "Unknown")), 2),
            ("b is deleted", Event::Delete(node("b", "True")), 1),
            ("a relist begins", Event::Init, 1),
            ("it ends without a", Event::InitDone, 0),
        ] {
            writer.apply_watcher_event(&event);
            history.update(&event, &cache);
            assert_eq!(history.ready.len(), remembered, "{step}");
        }
    }
}
