//! Every Node, by name and by its agent's key.

use std::collections::BTreeMap;

use swimlet_protocol::{MemberKey, NodeName};

use crate::state::Node;

/// A slab of nodes (`places`) with two indexes. Agents' messages arrive hundreds of times per
/// second, and the index by key avoids comparing names for each.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes {
    by_name: BTreeMap<NodeName, usize>,
    by_key: BTreeMap<MemberKey, usize>,
    slots: Vec<Option<Node>>,
    free: Vec<usize>,
}

impl Nodes {
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn get(&self, name: &NodeName) -> Option<&Node> {
        self.slots.get(*self.by_name.get(name)?)?.as_ref()
    }

    pub(crate) fn get_mut(&mut self, name: &NodeName) -> Option<&mut Node> {
        self.slots.get_mut(*self.by_name.get(name)?)?.as_mut()
    }

    pub(crate) fn by_key(&self, key: MemberKey) -> Option<&Node> {
        self.slots.get(*self.by_key.get(&key)?)?.as_ref()
    }

    pub(crate) fn by_key_mut(&mut self, key: MemberKey) -> Option<&mut Node> {
        self.slots.get_mut(*self.by_key.get(&key)?)?.as_mut()
    }

    /// Adds a node, replacing any with the same name.
    pub(crate) fn insert(&mut self, name: NodeName, node: Node) {
        self.remove(&name);
        let place = self.free.pop().unwrap_or(self.slots.len());
        if place == self.slots.len() {
            self.slots.push(None);
        }
        self.by_key.insert(node.seen.key, place);
        self.by_name.insert(name, place);
        self.slots[place] = Some(node);
    }

    pub(crate) fn remove(&mut self, name: &NodeName) -> Option<Node> {
        let place = self.by_name.remove(name)?;
        let node = self.slots.get_mut(place)?.take()?;
        self.by_key.remove(&node.seen.key);
        self.free.push(place);
        Some(node)
    }

    /// Iterates in name order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NodeName, &Node)> {
        let at = |(name, place): (_, &usize)| Some((name, self.slots.get(*place)?.as_ref()?));
        self.by_name.iter().filter_map(at)
    }

    /// Iterates in storage order, which avoids one lookup per node in the census of every second.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Node> {
        self.slots.iter().flatten()
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.slots.iter_mut().flatten()
    }
}
