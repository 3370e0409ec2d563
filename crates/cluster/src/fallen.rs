//! The Nodes that are `Ready=Unknown`, and the state of their pods.
//!
//! The Node watch updates this table. So does the writer, so that pods need not wait for the watch.
//! The pod marker works from the table and not from a queue of writes, so a new leader finishes
//! what its predecessor left.
//!
//! A Node is *failed* if swimlet set its Unknown, or if another writer did and the judge currently
//! finds the node unreachable. Only the pods of failed Nodes are marked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use swimlet_verdict::{NodeRef, NodeSeen, NodeUid, ReadyCondition, ReadyStatus};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::node::NodeView;
use crate::pods::SPARED_FOR;

/// See the module. At most as many entries as the watch knows Nodes.
#[derive(Debug, Default)]
pub(crate) struct Fallen {
    nodes: Mutex<BTreeMap<NodeUid, Entry>>,
    changed: Notify,
}

#[derive(Debug)]
struct Entry {
    node: FallenNode,
    /// Whether the judge finds the node unreachable. Used only for another writer's Unknown.
    unreachable: bool,
    held: bool,
    spared_until: Option<Instant>,
    pods: Pods,
}

/// What is known about the pods of an Unknown Node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pods {
    /// Another writer set the Unknown, and may have marked the pods too.
    Unlisted,
    /// Some are Ready, or are assumed to be because swimlet set the Unknown.
    Pending,
    /// None is Ready.
    Done,
}

/// One `Ready=Unknown` condition of one Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FallenNode {
    pub(crate) node: NodeRef,
    /// The condition's `lastTransitionTime`, which tells one failure from the next.
    pub(crate) transition: Option<i64>,
    /// Whether swimlet set the condition.
    pub(crate) ours: bool,
}

impl FallenNode {
    /// Returns the Node's condition if it is Unknown.
    pub(crate) fn of(view: &NodeView) -> Option<Self> {
        Self::new(view.node_ref().ok()?, &view.ready()?.ready())
    }

    fn new(node: NodeRef, ready: &ReadyCondition) -> Option<Self> {
        (ready.status == ReadyStatus::Unknown).then_some(Self {
            node,
            transition: ready.transition,
            ours: ready.ours,
        })
    }
}

impl Entry {
    fn new(node: FallenNode) -> Self {
        Self {
            pods: if node.ours {
                Pods::Pending
            } else {
                Pods::Unlisted
            },
            node,
            unreachable: false,
            held: false,
            spared_until: None,
        }
    }

    const fn is_failed(&self) -> bool {
        self.node.ours || self.unreachable
    }

    fn awaits_verdict(&self) -> bool {
        !self.node.ours && self.pods != Pods::Done
    }
}

impl Fallen {
    /// Records a Node from the watch.
    pub(crate) fn see(&self, seen: &NodeSeen) {
        let ready = seen.ready.as_ref();
        match ready.and_then(|ready| FallenNode::new(seen.node.clone(), ready)) {
            Some(fallen) => self.record(fallen, Some(seen.hold)),
            None => self.forget(&seen.node.uid),
        }
    }

    /// Records that swimlet has just marked this Node.
    pub(crate) fn fell(&self, node: &NodeRef, transition: Option<i64>) {
        let fallen = FallenNode {
            node: node.clone(),
            transition,
            ours: true,
        };
        self.record(fallen, None);
    }

    /// Adds or updates an entry. `held` is `None` if the caller does not know the current hold.
    fn record(&self, fallen: FallenNode, held: Option<bool>) {
        let mut nodes = self.lock();
        let known = nodes.remove(&fallen.node.uid);
        let known = known.filter(|entry| entry.node == fallen);
        let was_held = known.as_ref().map(|entry| entry.held);
        let mut entry = known.unwrap_or_else(|| Entry::new(fallen));
        entry.held = held.unwrap_or(entry.held);
        if was_held != Some(entry.held) {
            self.changed.notify_one();
        }
        nodes.insert(entry.node.node.uid.clone(), entry);
    }

    /// Asks `is_unreachable` about each unfinished Node with another writer's Unknown.
    pub(crate) fn confirm(&self, is_unreachable: impl FnMut(&NodeRef) -> bool) {
        // The callback runs without the lock.
        let mut nodes = self.select(Entry::awaits_verdict);
        nodes.retain(is_unreachable);
        let confirmed: BTreeSet<NodeUid> = nodes.into_iter().map(|node| node.uid).collect();
        for (uid, entry) in self.lock().iter_mut() {
            let unreachable = confirmed.contains(uid);
            if std::mem::replace(&mut entry.unreachable, unreachable) != unreachable {
                self.changed.notify_one();
            }
        }
    }

    /// Records that the node's verdict is no longer `Unreachable`. This ends the marking under
    /// another writer's Unknown, without waiting for the next [`Self::confirm`].
    pub(crate) fn refute(&self, uid: &NodeUid) {
        if let Some(entry) = self.lock().get_mut(uid)
            && std::mem::take(&mut entry.unreachable)
        {
            self.changed.notify_one();
        }
    }

    /// Leaves the Node's pods alone for [`SPARED_FOR`], once per failure, because the judge finds
    /// the node alive although it is still Unknown.
    pub(crate) fn spare(&self, uid: &NodeUid) {
        if let Some(entry) = self.lock().get_mut(uid) {
            let spared = &mut entry.spared_until;
            spared.get_or_insert_with(|| Instant::now() + SPARED_FOR);
        }
    }

    /// Records what a pass over the pods has found, unless the Node has changed since.
    pub(crate) fn set_pods(&self, fallen: &FallenNode, pods: Pods) {
        let mut nodes = self.lock();
        let entry = nodes.get_mut(&fallen.node.uid);
        if let Some(entry) = entry.filter(|entry| entry.node == *fallen) {
            entry.pods = pods;
        }
    }

    /// Drops a Node that has recovered or was deleted.
    pub(crate) fn forget(&self, uid: &NodeUid) {
        if self.lock().remove(uid).is_some() {
            self.changed.notify_one();
        }
    }

    /// Returns the failed Nodes that may still have Ready pods, by UID.
    pub(crate) fn all(&self) -> BTreeMap<NodeUid, FallenNode> {
        let nodes = self.lock();
        let all = nodes.iter();
        all.filter(|(_, entry)| entry.is_failed() && entry.pods != Pods::Done)
            .map(|(uid, entry)| (uid.clone(), entry.node.clone()))
            .collect()
    }

    /// Returns the failed Nodes whose pods are pending.
    pub(crate) fn pending(&self) -> Vec<NodeRef> {
        self.select(|entry| entry.is_failed() && entry.pods == Pods::Pending)
    }

    /// Returns whether the Node is still failed with this condition, and neither held nor spared.
    pub(crate) fn is_to_be_marked(&self, fallen: &FallenNode) -> bool {
        self.lock().get(&fallen.node.uid).is_some_and(|entry| {
            let is_spared = entry
                .spared_until
                .is_some_and(|until| Instant::now() < until);
            entry.node == *fallen && entry.is_failed() && !entry.held && !is_spared
        })
    }

    /// Returns when something changed since the last call. One waiter at most.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    fn select(&self, wanted: impl Fn(&Entry) -> bool) -> Vec<NodeRef> {
        let nodes = self.lock();
        let selected = nodes.values().filter(|entry| wanted(entry));
        selected.map(|entry| entry.node.node.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeUid, Entry>> {
        // Entries are independent of each other, so a poisoned map is still consistent.
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
