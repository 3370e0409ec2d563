//! The client's side of the watch of Nodes and agent pods.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_cluster::nodes::STALE_AFTER;
use swimlet_protocol::Moment;
use swimlet_verdict::{AgentPod, NodeRef, NodeSeen, WatchHealth};

use crate::event::WatchEvent;
use crate::record::NodeId;

/// The pause after a list that failed.
const LIST_RETRY: Duration = Duration::from_secs(1);
/// A working watch delivers something within this time: an event, a bookmark, or a reconnect.
const BOOKMARK_PERIOD: Duration = Duration::from_secs(28);

/// A list followed by a watch, and the Nodes that they have shown.
pub(super) struct NodeWatch {
    state: State,
    known: BTreeMap<NodeId, NodeRef>,
    last_received: Option<Moment>,
    /// Events that a blocked path delays, in order. Dropped when the watch goes stale.
    delayed: Vec<WatchEvent>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    ListAt(Moment),
    Listing,
    Open,
}

/// The result of polling the watch.
pub(super) enum Next {
    List,
    /// The watch has gone stale, and lists again at the next poll.
    Lost,
    Deliver(Vec<WatchEvent>),
}

impl NodeWatch {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            state: State::ListAt(now),
            known: BTreeMap::new(),
            last_received: None,
            delayed: Vec::new(),
        }
    }

    fn silence(&self, now: Moment) -> Duration {
        self.last_received.map_or(Duration::MAX, |at| now.since(at))
    }

    pub(super) fn health(&self, now: Moment) -> WatchHealth {
        if self.silence(now) < STALE_AFTER {
            WatchHealth::Fresh
        } else {
            WatchHealth::Stale
        }
    }

    pub(super) fn poll(&mut self, now: Moment, connected: bool) -> Next {
        match self.state {
            State::ListAt(at) if at <= now => {
                self.state = State::Listing;
                Next::List
            }
            // A black-holed connection reports nothing, not even an error.
            State::Open if self.health(now) == WatchHealth::Stale => {
                self.state = State::ListAt(now);
                self.delayed.clear();
                Next::Lost
            }
            State::Open if connected => {
                if self.silence(now) >= BOOKMARK_PERIOD {
                    self.note_received(now);
                }
                Next::Deliver(std::mem::take(&mut self.delayed))
            }
            State::ListAt(_) | State::Listing | State::Open => Next::Deliver(Vec::new()),
        }
    }

    /// Opens the watch, and returns the events that bring the known Nodes up to date with a list.
    pub(super) fn on_listed(
        &mut self,
        nodes: Vec<(NodeId, NodeSeen)>,
        pods: Vec<Option<AgentPod>>,
    ) -> Vec<WatchEvent> {
        self.state = State::Open;
        let listed: BTreeMap<NodeId, &NodeRef> =
            nodes.iter().map(|(id, seen)| (*id, &seen.node)).collect();
        let known = self.known.iter();
        let mut events: Vec<WatchEvent> = known
            .filter(|(id, node)| listed.get(id) != Some(node))
            .map(|(id, node)| WatchEvent::NodeDeleted(*id, node.clone()))
            .collect();
        for (id, seen) in nodes {
            events.push(WatchEvent::Node(id, Box::new(seen)));
        }
        for (id, pod) in (0..).zip(pods) {
            events.push(WatchEvent::Pod(NodeId(id), pod));
        }
        events
    }

    pub(super) fn list_failed(&mut self, now: Moment) {
        self.state = State::ListAt(now + LIST_RETRY);
    }

    /// Returns the event for delivery. It is queued if the path is blocked or others are queued, and
    /// dropped if the watch is not open.
    pub(super) fn receive(&mut self, event: WatchEvent, connected: bool) -> Option<WatchEvent> {
        if self.state != State::Open {
            return None;
        }
        if connected && self.delayed.is_empty() {
            return Some(event);
        }
        self.delayed.push(event);
        None
    }

    pub(super) fn note_received(&mut self, now: Moment) {
        self.last_received = Some(now);
    }

    /// Remembers a Node. Returns the object of the same name that it replaces, if any.
    pub(super) fn insert(&mut self, id: NodeId, node: &NodeRef) -> Option<NodeRef> {
        let before = self.known.insert(id, node.clone());
        before.filter(|before| before != node)
    }

    pub(super) fn remove(&mut self, id: NodeId, node: &NodeRef) {
        if self.known.get(&id) == Some(node) {
            self.known.remove(&id);
        }
    }
}
