//! Every Node, by name and by its agent's key.

use std::collections::HashMap;
use std::ops::{Index, IndexMut};

use foldhash::fast::FixedState;
use swimlet_protocol::{MemberKey, NodeName};

use crate::evidence::state::Node;
use crate::interface::node::NodeRef;

/// A node's place in [`Nodes`]. It is valid until that node is removed, so it is never stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot(usize);

/// A slab of nodes with two indexes. Each tick looks up every accuser and verifier of every suspicion, so they use a
/// fast hash. Nothing depends on their order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes {
    by_name: HashMap<NodeName, Slot, FixedState>,
    by_key: HashMap<MemberKey, Slot, FixedState>,
    slots: Vec<Option<Node>>,
    free: Vec<usize>,
}

impl Nodes {
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn slot_by_name(&self, name: &NodeName) -> Option<Slot> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn slot_by_key(&self, key: MemberKey) -> Option<Slot> {
        self.by_key.get(&key).copied()
    }

    /// The slot of the Node with this name and UID; `None` if it was deleted or re-created. A late result for an old
    /// Node thus never applies to its successor.
    pub(crate) fn slot(&self, node: &NodeRef) -> Option<Slot> {
        let slot = self.slot_by_name(&node.name)?;
        (self[slot].seen.node == *node).then_some(slot)
    }

    /// The Node with this name and UID; `None` if it was deleted or re-created.
    pub(crate) fn find(&self, node: &NodeRef) -> Option<&Node> {
        self.slot(node).map(|slot| &self[slot])
    }

    pub(crate) fn get(&self, name: &NodeName) -> Option<&Node> {
        self.slot_by_name(name).map(|slot| &self[slot])
    }

    pub(crate) fn get_mut(&mut self, name: &NodeName) -> Option<&mut Node> {
        self.slot_by_name(name).map(|slot| &mut self[slot])
    }

    pub(crate) fn by_key(&self, key: MemberKey) -> Option<&Node> {
        self.slot_by_key(key).map(|slot| &self[slot])
    }

    pub(crate) fn by_key_mut(&mut self, key: MemberKey) -> Option<&mut Node> {
        self.slot_by_key(key).map(|slot| &mut self[slot])
    }

    pub(crate) fn insert(&mut self, node: Node) -> Slot {
        debug_assert!(self.get(node.name()).is_none(), "the name is taken");
        let place = self.free.pop().unwrap_or(self.slots.len());
        if place == self.slots.len() {
            self.slots.push(None);
        }
        self.by_key.insert(node.seen.key, Slot(place));
        self.by_name.insert(node.name().clone(), Slot(place));
        self.slots[place] = Some(node);
        Slot(place)
    }

    pub(crate) fn remove(&mut self, Slot(place): Slot) -> Option<Node> {
        let node = self.slots[place].take()?;
        self.by_name.remove(node.name());
        self.by_key.remove(&node.seen.key);
        self.free.push(place);
        Some(node)
    }

    /// Iterates over the nodes that meet a condition, in name order.
    pub(crate) fn sorted(&self, selects: impl Fn(&Node) -> bool) -> impl Iterator<Item = &Node> {
        self.select(selects).into_iter().map(|slot| &self[slot])
    }

    /// The slots of the nodes that meet a condition, in name order. The caller can then change those nodes in a
    /// repeatable order.
    pub(crate) fn select(&self, selects: impl Fn(&Node) -> bool) -> Vec<Slot> {
        let mut slots = self.select_unsorted(selects);
        slots.sort_unstable_by_key(|slot| self[*slot].name());
        slots
    }

    /// The slots of the nodes that meet a condition, in storage order. It saves the sort where the order does not
    /// matter.
    pub(crate) fn select_unsorted(&self, selects: impl Fn(&Node) -> bool) -> Vec<Slot> {
        let selected = self.entries().filter(|(_, node)| selects(node));
        selected.map(|(slot, _)| slot).collect()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (Slot, &Node)> {
        let places = self.slots.iter().enumerate();
        places.filter_map(|(place, node)| Some((Slot(place), node.as_ref()?)))
    }

    /// Iterates in storage order, which avoids one lookup per node in the census of every second.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Node> {
        self.slots.iter().flatten()
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.slots.iter_mut().flatten()
    }
}

#[expect(clippy::expect_used, reason = "no slot is kept past a removal")]
impl Index<Slot> for Nodes {
    type Output = Node;

    fn index(&self, Slot(place): Slot) -> &Node {
        self.slots[place].as_ref().expect("the slot is in use")
    }
}

#[expect(clippy::expect_used, reason = "no slot is kept past a removal")]
impl IndexMut<Slot> for Nodes {
    fn index_mut(&mut self, Slot(place): Slot) -> &mut Node {
        self.slots[place].as_mut().expect("the slot is in use")
    }
}
