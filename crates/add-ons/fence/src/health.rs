//! Defines the facts that a repair depends on.

use std::time::Duration;

use crate::{Fence, Phase};

/// What a repair depends on. The default is a healthy node in a healthy pool.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// The policy's unhealthy conditions that the node matches now.
    pub symptoms: Vec<Symptom>,
    /// Whether the Node shows that it has never been Ready, is shutting down or is being removed.
    pub joining_or_leaving: bool,
    /// Whether the fencer that decides runs on the node.
    pub runs_this_fencer: bool,
    /// The other nodes of the pool. Those without a symptom or a fence may be left out.
    pub peers: Vec<Peer>,
    /// The longest time by which a symptom has outlasted its duration; `None` if none has.
    pub overdue: Option<Duration>,
    /// How long the rest of the pool has been healthy.
    pub alone_for: Duration,
}

/// An unhealthy condition that a node matches.
#[derive(Clone, Debug)]
pub struct Symptom {
    /// The condition, as `TYPE=STATUS`.
    pub condition: String,
    /// A value that changes whenever the condition begins again. The node writes it, so it is never
    /// read as a time.
    pub onset: String,
    /// How long the condition must last.
    pub duration: Duration,
}

/// Another node of the pool.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Whether it matches an unhealthy condition now.
    pub matches: bool,
    /// Whether it is `Ready=True`.
    pub ready: bool,
    /// Its latest fence.
    pub fence: Option<Fence>,
}

impl Peer {
    /// Returns a peer that is on hold, in maintenance or gone on purpose. Its conditions say nothing
    /// about the pool, so only a repair that has acted on it counts.
    #[must_use]
    pub fn excused(mut fence: Option<Fence>) -> Self {
        if let Some(fence) = fence.as_mut().filter(|fence| fence.phase == Phase::Pending) {
            fence.repair = None;
        }
        Self {
            matches: false,
            ready: true,
            fence,
        }
    }
}

/// What the leading aggregator knows about a host that is not silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// Its kubelet runs and reaches the API server.
    KubeletRuns,
    /// Its kubelet is dead or hung.
    KubeletDown,
    /// It does not reach the API server.
    CutOffFromApi,
    /// Its agent has left gracefully, as in a shutdown.
    Leaving,
    /// Many nodes lack proof of life together, so their Ready conditions may not show it.
    SharedCause,
    /// None of these is known.
    Unknown,
}
