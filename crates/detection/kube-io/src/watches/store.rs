//! The Node store: what this aggregator knows about each Node.
//!
//! The Node watch writes it, and the other tasks read it or subscribe to its changes.
//!
//! The store does no I/O. It keeps a summary of each Node and not the object; policies and holds,
//! which many Nodes lack, are boxed.

mod hosts;
mod labels;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use swimlet_judge::{NodeRef, NodeSeen, NodeUid, Policy, ReadyStatus};
use swimlet_protocol::{NodeName, lock};
use tokio::sync::{Notify, watch};

use self::labels::{InternedLabels, Interner};
use crate::Mode;
use crate::objects::hold::Hold;
use crate::objects::node::NodeView;
use crate::objects::policy::{Labels, PolicyResolver};
use swimlet_kube_logic::NODES_MAX;

/// What the watch knows about the existence of the Node with a given UID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The Node exists.
    There,
    /// The Node was deleted: the watch reported it, or a list shows another Node with its name.
    Deleted,
    /// The Node is no longer listed. It may be deleted, or the list may be from another cluster.
    OutOfSight,
}

/// A change that the watch made to the store.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change<'a> {
    /// The Node was added or updated.
    Applied {
        seen: &'a NodeSeen,
        view: &'a NodeView,
    },
    /// The Node is no longer in the store. A later change may show that it was deleted.
    Removed(&'a NodeRef, Presence),
}

/// Who has set a Node to `Ready=Unknown`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownBy {
    Swimlet,
    Another,
}

type Subscriber = Box<dyn Fn(Change<'_>) + Send>;

/// The store already holds [`NODES_MAX`] other Nodes.
#[derive(Debug)]
pub(crate) struct Full;

/// At most [`NODES_MAX`] Nodes, by name.
pub(crate) struct NodeStore {
    /// The mode that the process started with, which applies to Nodes without a policy.
    initial_mode: Mode,
    state: Mutex<State>,
    subscribers: Mutex<Vec<Subscriber>>,
    ever_enforced: watch::Sender<bool>,
    /// Signals that [`Self::take_policy_changes`] has news.
    pub(crate) policy_changed: Notify,
    /// Whether the API server's revision is lower than one that the Node watch saw earlier.
    pub(crate) is_rolled_back: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct State {
    nodes: BTreeMap<NodeName, Entry>,
    interner: Interner,
    resolver: PolicyResolver,
    /// The policy of the Nodes for which the resolver has none; see [`crate::watches::mode_switch`].
    fallback: Option<Policy>,
    /// The stored Nodes whose policy changed since [`NodeStore::take_policy_changes`].
    policy_changes: BTreeSet<NodeName>,
}

#[derive(Debug)]
struct Entry {
    uid: NodeUid,
    /// `lastHeartbeatTime` of the Ready condition, in µs by the node's clock.
    heartbeat: Option<i64>,
    unknown: Option<UnknownBy>,
    boot_id: Box<str>,
    /// Whether its status has a heartbeat request.
    has_request: bool,
    kubelet_minor: u8,
    labels: InternedLabels,
    /// Every IP address in its status.
    addresses: Box<[IpAddr]>,
    policy: Option<Box<Policy>>,
    hold: Option<Box<HoldState>>,
}

#[derive(Debug)]
struct HoldState {
    hold: Hold,
    /// The Node, to be applied again when the hold expires: no watch event announces that.
    view: NodeView,
    /// Whether an invalid expiry was reported.
    reported: bool,
}

/// Updates from the watch.
impl NodeStore {
    pub(crate) fn new(initial_mode: Mode) -> Self {
        Self {
            initial_mode,
            state: Mutex::default(),
            subscribers: Mutex::default(),
            ever_enforced: watch::Sender::new(initial_mode == Mode::Enforce),
            policy_changed: Notify::new(),
            is_rolled_back: Arc::default(),
        }
    }

    /// Calls `subscriber` after each change, in order and on the watch's task. It must not block.
    pub(crate) fn subscribe(&self, subscriber: impl Fn(Change<'_>) + Send + 'static) {
        lock(&self.subscribers).push(Box::new(subscriber));
    }

    /// Adds or updates a Node; `seen` is the summary of `view`. Returns the Node of the same name
    /// that it replaced.
    pub(crate) fn apply(&self, seen: &NodeSeen, view: &NodeView) -> Result<Option<NodeRef>, Full> {
        let NodeRef { name, uid } = &seen.node;
        let replaced = self.find(name).filter(|known| known.uid != *uid);
        if let Some(old) = &replaced {
            self.remove(old, Presence::OutOfSight);
        }
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        if state.nodes.len() >= NODES_MAX && !state.nodes.contains_key(name) {
            return Err(Full);
        }
        let policy = state.resolve(view.labels());
        let entry = state.nodes.entry(name.clone());
        let entry = entry.or_insert_with(|| Entry::new(uid.clone()));
        let ready = seen.ready.as_ref();
        entry.heartbeat = ready.and_then(|ready| ready.heartbeat);
        let unknown = ready.filter(|ready| ready.status == ReadyStatus::Unknown);
        entry.unknown = unknown.map(|ready| {
            if ready.ours {
                UnknownBy::Swimlet
            } else {
                UnknownBy::Another
            }
        });
        entry.boot_id = view.boot_id();
        entry.has_request = view.has_request();
        entry.kubelet_minor = view.kubelet_minor();
        entry.set_hold(seen, view);
        state.interner.assign(&mut entry.labels, view.labels());
        entry.addresses = view.listed_addresses().into_iter().collect();
        if self.set_policy(entry, policy) {
            state.policy_changes.insert(name.clone());
            self.policy_changed.notify_one();
        }
        drop(guard);
        self.publish(Change::Applied { seen, view });
        Ok(replaced)
    }

    /// Removes a Node. A newer Node of the same name stays.
    pub(crate) fn remove(&self, node: &NodeRef, presence: Presence) {
        let mut state = lock(&self.state);
        if state.get(node).is_some()
            && let Some(mut entry) = state.nodes.remove(&node.name)
        {
            state.interner.assign(&mut entry.labels, &Labels::new());
            state.policy_changes.remove(&node.name);
            self.set_policy(&mut entry, None);
        }
        drop(state);
        self.publish(Change::Removed(node, presence));
    }

    fn publish(&self, change: Change<'_>) {
        for subscriber in lock(&self.subscribers).iter() {
            subscriber(change);
        }
    }
}

/// Identities, heartbeats and holds.
impl NodeStore {
    /// Returns the Node that has this name now.
    pub(crate) fn find(&self, name: &NodeName) -> Option<NodeRef> {
        Some(lock(&self.state).nodes.get(name)?.node_ref(name))
    }

    /// Returns every Node, sorted by name.
    pub(crate) fn all(&self) -> Vec<NodeRef> {
        self.collect(|name, entry| Some(entry.node_ref(name)))
    }

    /// Returns when the kubelet last wrote the Ready condition, in µs by the node's clock.
    pub(crate) fn heartbeat(&self, node: &NodeRef) -> Option<i64> {
        lock(&self.state).get(node)?.heartbeat
    }

    pub(crate) fn unknown(&self, node: &NodeRef) -> Option<UnknownBy> {
        lock(&self.state).get(node)?.unknown
    }

    pub(crate) fn boot_id(&self, node: &NodeRef) -> Option<String> {
        Some(lock(&self.state).get(node)?.boot_id.to_string())
    }

    pub(crate) fn has_request(&self, name: &NodeName) -> bool {
        let state = lock(&self.state);
        state.nodes.get(name).is_some_and(|entry| entry.has_request)
    }

    pub(crate) fn kubelet_minor(&self, name: &NodeName) -> Option<u8> {
        Some(lock(&self.state).nodes.get(name)?.kubelet_minor)
    }

    pub(crate) fn hold(&self, name: &NodeName) -> Option<Hold> {
        let state = lock(&self.state);
        Some(state.nodes.get(name)?.hold.as_ref()?.hold.clone())
    }

    /// Returns every hold with its Node's name. This visits every Node.
    pub(crate) fn holds(&self) -> Vec<(NodeName, Hold)> {
        self.collect(|name, entry| {
            entry
                .hold
                .as_ref()
                .map(|it| (name.clone(), it.hold.clone()))
        })
    }

    /// Returns the earliest expiry of a hold. This visits every Node.
    pub(crate) fn next_hold_expiry(&self) -> Option<Timestamp> {
        let state = lock(&self.state);
        let holds = state.nodes.values().filter_map(|node| node.hold.as_ref());
        holds.filter_map(|held| held.hold.until).min()
    }

    /// Returns the Nodes whose hold has expired since they were applied.
    pub(crate) fn expired_holds(&self, now: Timestamp) -> Vec<NodeView> {
        self.collect(|_, entry| {
            let held = entry.hold.as_ref()?;
            (!held.hold.stands(now)).then(|| held.view.clone())
        })
    }

    /// Returns each hold with an invalid expiry once, with the text of that expiry.
    pub(crate) fn take_invalid_holds(&self) -> Vec<(NodeRef, String)> {
        self.collect(|name, entry| {
            let held = entry.hold.as_mut().filter(|held| !held.reported)?;
            let expiry = held.hold.unreadable.clone()?;
            held.reported = true;
            Some((entry.node_ref(name), expiry))
        })
    }

    fn collect<T>(&self, mut pick: impl FnMut(&NodeName, &mut Entry) -> Option<T>) -> Vec<T> {
        let mut state = lock(&self.state);
        let nodes = state.nodes.iter_mut();
        nodes.filter_map(|(name, it)| pick(name, it)).collect()
    }
}

/// Policies.
impl NodeStore {
    /// Replaces the resolver, and resolves every Node again.
    pub(crate) fn set_resolver(&self, resolver: PolicyResolver) {
        lock(&self.state).resolver = resolver;
        self.resolve_all();
    }

    /// Sets the policy of the Nodes for which the resolver has none.
    pub(crate) fn set_fallback(&self, policy: Option<Policy>) {
        lock(&self.state).fallback = policy;
        self.resolve_all();
    }

    /// Returns the current mode of the Nodes that no `NodeLivenessPolicy` selects.
    pub(crate) fn default_mode(&self) -> Mode {
        self.mode_of(lock(&self.state).fallback.as_ref())
    }

    pub(crate) fn is_mode_lowered(&self) -> bool {
        self.default_mode() != self.initial_mode
    }

    fn resolve_all(&self) {
        // The lock is released between Nodes, so that a large cluster does not stall the judge.
        for NodeRef { name, .. } in self.all() {
            let state = &mut *lock(&self.state);
            if let Some(entry) = state.nodes.get_mut(&name) {
                let policy = state.resolver.resolve(&entry.labels.to_map());
                let policy = policy.or_else(|| state.fallback.clone());
                if self.set_policy(entry, policy) {
                    state.policy_changes.insert(name);
                    self.policy_changed.notify_one();
                }
            }
        }
    }

    pub(crate) fn labels(&self, node: &NodeRef) -> Option<Labels> {
        Some(lock(&self.state).get(node)?.labels.to_map())
    }

    /// Resolves the policy of a Node that was read live, and may be newer than the stored one.
    pub(crate) fn resolve(&self, labels: &Labels) -> Option<Policy> {
        lock(&self.state).resolve(labels)
    }

    /// Returns a Node's policy; `None` if it has none or is not stored.
    pub(crate) fn policy(&self, node: &NodeRef) -> Option<Policy> {
        lock(&self.state).get(node)?.policy.as_deref().cloned()
    }

    /// Returns the Nodes whose policy changed since the last call.
    pub(crate) fn take_policy_changes(&self) -> Vec<NodeRef> {
        let mut state = lock(&self.state);
        let names = std::mem::take(&mut state.policy_changes).into_iter();
        let nodes = names.filter_map(|name| Some(state.nodes.get(&name)?.node_ref(&name)));
        nodes.collect()
    }

    /// Returns the mode that applies under `policy`.
    pub(crate) fn mode_of(&self, policy: Option<&Policy>) -> Mode {
        policy.map_or(self.initial_mode, |policy| policy.mode)
    }

    /// Returns the mode of the Node that has this name now.
    pub(crate) fn mode(&self, name: &NodeName) -> Mode {
        let state = lock(&self.state);
        let policy = state
            .nodes
            .get(name)
            .and_then(|entry| entry.policy.as_deref());
        self.mode_of(policy.or(state.fallback.as_ref()))
    }

    /// Returns whether neither a hold nor observe mode protects the Node that has this name now.
    pub(crate) fn allows_writes(&self, name: &NodeName) -> bool {
        self.hold(name).is_none() && self.mode(name) == Mode::Enforce
    }

    /// Returns a channel that says whether enforce mode has ever applied. It also signals each change
    /// of a Node's mode.
    pub(crate) fn ever_enforced(&self) -> watch::Receiver<bool> {
        self.ever_enforced.subscribe()
    }

    /// Returns whether the policy changed.
    fn set_policy(&self, entry: &mut Entry, policy: Option<Policy>) -> bool {
        let old = std::mem::replace(&mut entry.policy, policy.map(Box::new));
        let mode = self.mode_of(entry.policy.as_deref());
        if mode != self.mode_of(old.as_deref()) {
            // There are two modes, so one of these is `Enforce`.
            self.ever_enforced.send_replace(true);
        }
        old != entry.policy
    }
}

impl fmt::Debug for NodeStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeStore").finish_non_exhaustive()
    }
}

impl State {
    fn resolve(&self, labels: &Labels) -> Option<Policy> {
        self.resolver
            .resolve(labels)
            .or_else(|| self.fallback.clone())
    }

    /// Returns the entry of this very Node, and not that of another with the same name.
    fn get(&mut self, node: &NodeRef) -> Option<&mut Entry> {
        let entry = self.nodes.get_mut(&node.name);
        entry.filter(|entry| entry.uid == node.uid)
    }
}

impl Entry {
    fn new(uid: NodeUid) -> Self {
        Self {
            uid,
            heartbeat: None,
            unknown: None,
            boot_id: Box::default(),
            has_request: false,
            kubelet_minor: u8::MAX,
            labels: InternedLabels::default(),
            addresses: Box::default(),
            policy: None,
            hold: None,
        }
    }

    fn node_ref(&self, name: &NodeName) -> NodeRef {
        NodeRef {
            name: name.clone(),
            uid: self.uid.clone(),
        }
    }

    /// `seen` decides, so that the store agrees with the judge about a hold that expires just now.
    fn set_hold(&mut self, seen: &NodeSeen, view: &NodeView) {
        let old = self.hold.take();
        let hold = view.annotated_hold().filter(|_| seen.hold);
        self.hold = hold.map(|hold| {
            Box::new(HoldState {
                reported: old
                    .as_ref()
                    .is_some_and(|known| known.reported && known.hold == hold),
                view: view.clone(),
                hold,
            })
        });
    }
}

#[cfg(test)]
mod tests;
