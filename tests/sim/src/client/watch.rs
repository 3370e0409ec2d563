//! The client's side of the watch of Nodes and agent pods.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_judge::{AgentPod, NodeRef, NodeSeen, Routes, WatchHealth};
use swimlet_kube_logic::{RECONNECT_DELAYS, STALE_AFTER};
use swimlet_protocol::{Backoff, Moment};

use crate::event::WatchEvent;
use crate::record::NodeId;

/// A working watch delivers something within this time: an event, a bookmark, or a reconnect.
const BOOKMARK_PERIOD: Duration = Duration::from_secs(28);

/// A list followed by a watch, and the Nodes that they have shown.
pub(super) struct NodeWatch {
    state: State,
    known: BTreeMap<NodeId, NodeRef>,
    last_received: Option<Moment>,
    /// Events that a blocked path delays, or that the watch gets when it resumes, in order. The server
    /// never forgets its history, so no second list is needed.
    delayed: Vec<WatchEvent>,
    backoff: Backoff,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    ListAt(Moment),
    Listing,
    Open,
    /// Its connection was closed.
    ResumeAt(Moment),
}

/// The result of polling the watch.
pub(super) enum Next {
    List,
    Deliver(Vec<WatchEvent>),
}

impl NodeWatch {
    pub(super) fn new(now: Moment, seed: u64) -> Self {
        Self {
            state: State::ListAt(now),
            known: BTreeMap::new(),
            last_received: None,
            delayed: Vec::new(),
            backoff: Backoff::new(RECONNECT_DELAYS[0], RECONNECT_DELAYS[1], seed),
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
            State::ResumeAt(at) if at <= now && connected => {
                self.state = State::Open;
                self.backoff.reset();
                self.note_received(now);
                Next::Deliver(std::mem::take(&mut self.delayed))
            }
            State::ResumeAt(at) if at <= now => {
                self.state = State::ResumeAt(now + self.backoff.next(None));
                Next::Deliver(Vec::new())
            }
            State::Open if connected => {
                if self.silence(now) >= BOOKMARK_PERIOD {
                    self.note_received(now);
                }
                Next::Deliver(std::mem::take(&mut self.delayed))
            }
            State::ListAt(_) | State::Listing | State::Open | State::ResumeAt(_) => {
                Next::Deliver(Vec::new())
            }
        }
    }

    /// Opens the watch, and returns the events that bring the known Nodes up to date with a list.
    pub(super) fn on_listed(
        &mut self,
        nodes: Vec<(NodeId, NodeSeen)>,
        pods: Vec<(Option<AgentPod>, Routes)>,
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
            let (_, routes) = pods[id.0 as usize];
            events.push(WatchEvent::Node(id, Box::new(seen), routes));
        }
        for (id, (pod, routes)) in (0..).zip(pods) {
            events.push(WatchEvent::Pod(NodeId(id), pod, routes));
        }
        events
    }

    pub(super) fn list_failed(&mut self, now: Moment) {
        self.state = State::ListAt(now + self.backoff.next(None));
    }

    /// Ends an open watch, which resumes on a new connection.
    pub(super) fn reconnect(&mut self, now: Moment) {
        if self.state == State::Open {
            self.state = State::ResumeAt(now);
        }
    }

    /// Returns the event for delivery. It is queued if the path is blocked or others are queued, and
    /// dropped before the list.
    pub(super) fn receive(&mut self, event: WatchEvent, connected: bool) -> Option<WatchEvent> {
        if matches!(self.state, State::ListAt(_) | State::Listing) {
            return None;
        }
        if self.state == State::Open && connected && self.delayed.is_empty() {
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
