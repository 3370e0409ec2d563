//! Defines the facts that a repair depends on, and measures how long unhealthy conditions have lasted.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::decide::repair::{is_exempt, is_pool_unhealthy};
use crate::{Facts, Fence, Phase, Ready};

/// A node that was not read for this long may have recovered in between.
const READ_GAP_MAX: Duration = Duration::from_secs(30);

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

/// Times a node's symptoms on the fencer's own monotonic clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct SymptomTimers {
    last_read: Duration,
    /// When each symptom was first read, by its condition, its onset and the last heartbeat of a
    /// node that is Unknown.
    first_read: BTreeMap<[String; 3], Duration>,
    /// Since when the rest of the pool has been healthy.
    alone_since: Option<Duration>,
}

impl SymptomTimers {
    /// Fills in [`Health::overdue`] and [`Health::alone_for`].
    pub(crate) fn update(&mut self, now: Duration, facts: &mut Facts) {
        let mut previous = std::mem::take(self);
        // swimlet marks dead kubelets during a shared cause, which must not bring their power cut forward.
        let has_shared_cause = facts.node.ready == Ready::Unknown
            && facts
                .leader
                .is_some_and(|leader| leader.host == Host::SharedCause);
        if now.saturating_sub(previous.last_read) > READ_GAP_MAX
            || is_exempt(facts)
            || has_shared_cause
        {
            previous = Self::default();
        }
        self.last_read = now;
        self.alone_since = (!is_pool_unhealthy(facts)).then(|| previous.alone_since.unwrap_or(now));
        let heartbeat = match facts.node.ready {
            Ready::True | Ready::False => "",
            Ready::Marked | Ready::Unknown => &facts.node.heartbeat,
        };
        let overdue = facts.health.symptoms.iter().filter_map(|symptom| {
            let key = [&symptom.condition, &symptom.onset, heartbeat].map(str::to_owned);
            let first_read = previous.first_read.get(&key).copied().unwrap_or(now);
            self.first_read.insert(key, first_read);
            now.saturating_sub(first_read).checked_sub(symptom.duration)
        });
        facts.health.overdue = overdue.max();
        facts.health.alone_for = now.saturating_sub(self.alone_since.unwrap_or(now));
    }
}
