//! The record of a run: the faults that were injected, and what the cluster showed.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swimlet_protocol::Role;
use tokio::time::Instant;

use super::fault::Kind;
use super::node_name;

/// The reason with which the controller manager sets `Ready=Unknown`.
pub(super) const KUBERNETES_REASON: &str = "NodeStatusUnknown";

/// Something that changed. A node is named by its index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A fault entered a phase. Without a node, it applies to the cluster.
    Fault(Kind, Option<usize>, Phase),
    /// The reason of a Node's `Ready=Unknown`, or none if it has another status.
    Unknown(usize, Option<String>),
    Replica(usize, Replica),
    AgentPod(usize, AgentPod),
    /// The pid of a member, or none if it does not run.
    Process(usize, Role, Option<u32>),
    /// The node and the identity of the leader Lease's holder.
    Leader(Option<(usize, String)>),
}

/// The progress of a fault. Its effects are certain only while it is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Applying,
    Active,
    Undoing,
    Over,
}

/// The Ready condition of a node's pod of the Service `web`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Replica {
    #[default]
    Ready,
    /// Its kubelet or the controller manager has set it to False.
    NotReady,
    /// Another client has set it to False, which can only be swimlet.
    Marked,
}

/// A node's agent pod, as the API server has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AgentPod {
    /// No pod has the phase Running.
    #[default]
    NotRunning,
    /// It has the phase Running, and is being deleted.
    Terminating,
    Running,
}

/// An event, and its time since the start of the run.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) at: Duration,
    pub(super) event: Event,
}

/// Collects the history in order. Clones share it. It grows by a few dozen entries per round.
#[derive(Clone)]
pub(super) struct Recorder {
    began: Instant,
    entries: Arc<Mutex<Vec<Entry>>>,
}

impl Recorder {
    pub(super) fn start() -> Self {
        Self {
            began: Instant::now(),
            entries: Arc::default(),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn record(&self, event: Event) {
        let line = event.to_string();
        {
            // The clock is read under the lock, so that times never go backwards.
            let mut entries = self.entries.lock().unwrap();
            let at = self.now();
            entries.push(Entry { at, event });
        }
        self.print(format_args!("  {line}"));
    }

    /// Records the events of `current` that `previous` lacks, and replaces `previous`.
    pub(super) fn record_changes(&self, previous: &mut Vec<Event>, current: Vec<Event>) {
        let changes = current.iter().filter(|event| !previous.contains(event));
        changes.for_each(|event| self.record(event.clone()));
        *previous = current;
    }

    pub(super) fn print(&self, line: fmt::Arguments<'_>) {
        println!("{:7.1} s  {line}", self.now().as_secs_f64());
    }

    /// Whether the Node's Ready condition is Unknown now, and its replica is not Ready.
    pub(super) fn is_marked(&self, node: usize) -> bool {
        let entries = self.entries.lock().unwrap();
        let latest_first = || entries.iter().rev().map(|entry| &entry.event);
        let is_unknown = latest_first().find_map(|event| match event {
            Event::Unknown(of, reason) if *of == node => Some(reason.is_some()),
            _ => None,
        });
        let has_left = latest_first().find_map(|event| match event {
            Event::Replica(of, replica) if *of == node => Some(*replica != Replica::Ready),
            _ => None,
        });
        is_unknown == Some(true) && has_left == Some(true)
    }

    pub(super) fn history(&self) -> Vec<Entry> {
        self.entries.lock().unwrap().clone()
    }
}

/// The name of a fault's target.
pub(super) fn target_name(node: Option<usize>) -> String {
    node.map_or_else(|| "cluster".into(), node_name)
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, text) = match self {
            Self::Fault(kind, node, phase) => (*node, format!("{kind}: {phase:?}")),
            Self::Unknown(node, Some(reason)) => (Some(*node), format!("Ready=Unknown, {reason}")),
            Self::Unknown(node, None) => (Some(*node), "Ready is not Unknown".into()),
            Self::Replica(node, replica) => (Some(*node), format!("replica: {replica:?}")),
            Self::AgentPod(node, pod) => (Some(*node), format!("agent pod: {pod:?}")),
            Self::Process(node, role, Some(pid)) => (Some(*node), format!("{role:?} is pid {pid}")),
            Self::Process(node, role, None) => (Some(*node), format!("{role:?} does not run")),
            Self::Leader(Some((node, _))) => (Some(*node), "holds the leader Lease".into()),
            Self::Leader(None) => (None, "the leader Lease is free".into()),
        };
        write!(f, "{:<7}  {text}", target_name(node))
    }
}
