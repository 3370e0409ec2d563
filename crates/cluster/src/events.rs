//! Kubernetes Events on Nodes and Pods, as shown by `kubectl describe`.
//!
//! Events are best effort: they yield to pending Node writes, are rate-limited and deduplicated,
//! and are dropped and counted if the queue is full. Events about marked Nodes and the whole
//! cluster take priority over informational and pod Events, of which there may be thousands at
//! once.

mod notices;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, PostParams};
use swimlet_protocol::RateLimiter;
use swimlet_verdict::NodeRef;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub(crate) use self::notices::Announcer;
use crate::clock::Clock;
use crate::fault::{self, Fault};
use crate::hold::HOLD_ANNOTATION;
use crate::mode::Mode;
use crate::pod_network::Problem;

/// Events that wait, in each of the two queues: one for each pod of 40 Nodes with 100 pods, as a
/// rack may lose; or one for each Node of four fifths of the largest cluster.
const QUEUE_MAX: usize = 4096;
/// Events a second, when the burst is used up: the QPS of the in-tree node lifecycle controller.
const RATE_PER_SECOND: u32 = 20;
/// Events that go out at once.
const BURST: u32 = 100;
/// The same Event is not repeated within this time.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// Events that are remembered for that: a fall of 2,000 Nodes; beyond it the oldest is forgotten,
/// and repeated at worst.
const REMEMBERED_MAX: usize = 2048;
/// No Node has waited to be written for so long: then it is the Events' turn.
const QUIET: Duration = Duration::from_millis(500);
/// After so long Events go out all the same, until no Node waits again: people are to hear of a
/// brake also while a slow server is written to for minutes.
const PUT_OFF_MAX: Duration = Duration::from_secs(10);
/// Longest wait for the server.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Longest note (`NoteLengthLimit` in `pkg/apis/core/validation/events.go`).
const NOTE_BYTES_MAX: usize = 1024;
/// Longest part of the regarded object's name in the Event's own name, which has 253 in all.
const NAME_BYTES_MAX: usize = 220;
/// Longest instance (`ReportingInstanceLengthLimit`).
const INSTANCE_BYTES_MAX: usize = 128;
/// Who reports, as a qualified name.
const CONTROLLER: &str = "swimlet.dev/aggregator";
/// Where Events about objects without a namespace go.
const CLUSTER_NAMESPACE: &str = "default";

/// Counters of Events.
#[derive(Debug, Default)]
pub struct EventStats {
    /// Events created.
    pub created: AtomicU64,
    /// Events suppressed as duplicates.
    pub repeated: AtomicU64,
    /// Events dropped because 4,096 waited.
    pub overflow: AtomicU64,
    /// Events that the API server did not accept.
    pub failed: AtomicU64,
}

/// What an Event says.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Note {
    kind: &'static str,
    reason: &'static str,
    action: &'static str,
    note: String,
    /// What tells it from others of the same reason about the same object.
    same: String,
    /// Times that it is told within [`REPEAT_AFTER`].
    told_max: u32,
}

/// An Event that waits for its turn.
#[derive(Debug)]
struct Waiting {
    /// When it happened.
    at: Timestamp,
    regarding: ObjectReference,
    note: Note,
}

/// Where Events are handed in.
#[derive(Clone, Debug)]
pub(crate) struct EventSink {
    first: mpsc::Sender<Waiting>,
    second: mpsc::Sender<Waiting>,
    stats: Arc<EventStats>,
}

/// The task that sends them.
pub(crate) struct EventSender {
    client: kube::Client,
    instance: String,
    first: mpsc::Receiver<Waiting>,
    second: mpsc::Receiver<Waiting>,
    nodes_first: NodesFirst,
    memory: Memory,
    stats: Arc<EventStats>,
}

impl Note {
    /// A condition was written.
    pub(crate) fn written(reason: &'static str, message: &str) -> Self {
        Self {
            kind: "Warning",
            reason,
            action: "SetReadyUnknown",
            note: format!("Marked the node Ready=Unknown: {message}"),
            same: message.to_owned(),
            told_max: 1,
        }
    }

    /// A condition would have been written.
    pub(crate) fn would_write(reason: &'static str, message: &str) -> Self {
        Self {
            kind: "Normal",
            reason: "WouldSetReadyUnknown",
            action: "Observe",
            note: format!(
                "Observe mode: nothing was changed. In enforce mode swimlet would have marked the \
                 node Ready=Unknown ({reason}): {message}"
            ),
            same: message.to_owned(),
            told_max: 1,
        }
    }

    /// A node's pods are being marked, and the mark of its Node is delayed.
    pub(crate) fn pods_only(message: &str) -> Self {
        Self {
            kind: "Warning",
            reason: "NodeMarkDelayed",
            action: "MarkPodsNotReady",
            note: format!("Marking the node's pods NotReady: {message}"),
            same: message.to_owned(),
            told_max: 1,
        }
    }

    /// Only a node's pods would have been marked.
    pub(crate) fn would_mark_pods(message: &str) -> Self {
        Self {
            kind: "Normal",
            reason: "WouldMarkPodsNotReady",
            action: "Observe",
            note: format!(
                "Observe mode: nothing was changed. In enforce mode swimlet would have marked the \
                 node's pods NotReady: {message}"
            ),
            same: message.to_owned(),
            told_max: 1,
        }
    }

    /// A hold was given an end that is no time.
    pub(crate) fn hold_without_end(word: &str) -> Self {
        Self {
            kind: "Warning",
            reason: "HoldUnreadable",
            action: "WithholdUnknown",
            note: format!(
                "Invalid expiry {word:?} in the {HOLD_ANNOTATION} annotation; the hold will not \
                 expire, so swimlet will not mark or fence this node. Use a timestamp such as \
                 2026-12-17T20:00:00Z, or remove the annotation when you are done."
            ),
            same: word.to_owned(),
            told_max: 1,
        }
    }

    /// The pod-network condition was set to True or to False, or would have been set to True.
    pub(crate) fn pod_network(problem: Option<&Problem>, mode: Mode) -> Self {
        let message = problem.map_or("", |it| &it.message);
        let (kind, reason, note) = match (problem, mode) {
            (None, _) => (
                "Normal",
                "PodNetworkHealthy",
                "The node no longer has a pod-network finding".to_owned(),
            ),
            (Some(_), Mode::Enforce) => ("Warning", "PodNetworkUnhealthy", message.to_owned()),
            (Some(_), Mode::Observe) => (
                "Normal",
                "WouldSetPodNetworkUnhealthy",
                format!("Observe mode: nothing was changed. {message}"),
            ),
        };
        Self {
            kind,
            reason,
            action: "ReportPodNetwork",
            note,
            same: message.to_owned(),
            told_max: 3,
        }
    }

    /// A pod was marked: the in-tree controller's words (`MarkPodsNotReady`).
    pub(crate) fn pod_marked() -> Self {
        Self {
            kind: "Warning",
            reason: "NodeNotReady",
            action: "MarkPodNotReady",
            note: "Node is not ready".to_owned(),
            same: String::new(),
            told_max: 1,
        }
    }
}

impl EventSink {
    /// A queue and the task that empties it.
    pub(crate) fn new(
        client: kube::Client,
        instance: &str,
        backlog: watch::Receiver<usize>,
        stats: Arc<EventStats>,
    ) -> (Self, EventSender) {
        let (first, first_waiting) = mpsc::channel(QUEUE_MAX);
        let (second, second_waiting) = mpsc::channel(QUEUE_MAX);
        let sender = EventSender {
            client,
            instance: cut(instance, INSTANCE_BYTES_MAX).to_owned(),
            first: first_waiting,
            second: second_waiting,
            nodes_first: NodesFirst::new(backlog),
            memory: Memory::default(),
            stats: Arc::clone(&stats),
        };
        let sink = Self {
            first,
            second,
            stats,
        };
        (sink, sender)
    }

    /// Says what was, or would have been, written to a Node.
    pub(crate) fn node(&self, node: &NodeRef, note: Note) {
        self.put(&self.first, reference_to(node), note);
    }

    /// Says something that concerns the whole cluster, about an object that stands for it.
    pub(crate) fn cluster(&self, regarding: ObjectReference, note: Note) {
        self.put(&self.first, regarding, note);
    }

    /// Remarks on a Node to which nothing was written.
    pub(crate) fn remark(&self, node: &NodeRef, note: Note) {
        self.put(&self.second, reference_to(node), note);
    }

    /// Says what was written to a pod.
    pub(crate) fn pod(&self, pod: ObjectReference, note: Note) {
        self.put(&self.second, pod, note);
    }

    fn put(&self, queue: &mpsc::Sender<Waiting>, regarding: ObjectReference, note: Note) {
        let waiting = Waiting {
            at: Timestamp::now(),
            regarding,
            note,
        };
        if queue.try_send(waiting).is_err() {
            self.stats.overflow.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn reference_to(node: &NodeRef) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: Some(node.name.as_str().to_owned()),
        uid: Some(node.uid.as_str().to_owned()),
        ..ObjectReference::default()
    }
}

impl EventSender {
    /// Sends until every sink is dropped.
    pub(crate) async fn run(mut self) {
        let clock = Clock::new();
        let mut limiter = RateLimiter::new(Duration::from_secs(1) / RATE_PER_SECOND, BURST);
        loop {
            let next = tokio::select! {
                biased;
                next = self.first.recv() => next,
                next = self.second.recv() => next,
            };
            let Some(next) = next else {
                return;
            };
            let note = &next.note;
            let uid = next.regarding.uid.clone().unwrap_or_default();
            let key = (uid, note.reason, note.same.clone());
            if !self.memory.may_tell(Instant::now(), key, note.told_max) {
                self.stats.repeated.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            self.nodes_first.pass().await;
            tokio::time::sleep(limiter.reserve(clock.now(), 1)).await;
            self.send(next).await;
        }
    }

    async fn send(&self, waiting: Waiting) {
        let namespace = waiting.regarding.namespace.clone();
        let namespace = namespace.as_deref().unwrap_or(CLUSTER_NAMESPACE);
        let event = self.event(namespace, waiting);
        let api: Api<Event> = Api::namespaced(self.client.clone(), namespace);
        match fault::timed(TIMEOUT, api.create(&PostParams::default(), &event)).await {
            Ok(_) => {
                self.stats.created.fetch_add(1, Ordering::Relaxed);
            }
            Err(fault) => {
                self.stats.failed.fetch_add(1, Ordering::Relaxed);
                if let Fault::Forbidden { message } = &fault {
                    tracing::error!(
                        "creating Events is forbidden; grant create on events.events.k8s.io: \
                         {message}"
                    );
                } else {
                    tracing::warn!("cannot create an Event; dropping it: {fault}");
                }
            }
        }
    }

    fn event(&self, namespace: &str, waiting: Waiting) -> Event {
        let Waiting {
            at,
            regarding,
            note,
        } = waiting;
        let now = Timestamp::now();
        let regarded = cut(
            regarding.name.as_deref().unwrap_or("object"),
            NAME_BYTES_MAX,
        );
        Event {
            metadata: ObjectMeta {
                name: Some(format!("{regarded}.{:x}", now.as_nanosecond())),
                namespace: Some(namespace.to_owned()),
                ..ObjectMeta::default()
            },
            action: Some(note.action.to_owned()),
            event_time: Some(MicroTime(at)),
            note: Some(cut(&note.note, NOTE_BYTES_MAX).to_owned()),
            reason: Some(note.reason.to_owned()),
            regarding: Some(regarding),
            reporting_controller: Some(CONTROLLER.to_owned()),
            reporting_instance: Some(self.instance.clone()),
            type_: Some(note.kind.to_owned()),
            ..Event::default()
        }
    }
}

/// Lets the Nodes that wait to be written go before Events.
#[derive(Debug)]
struct NodesFirst {
    /// How many wait, or are being written.
    backlog: watch::Receiver<usize>,
    /// When Events no longer stand back, if they do.
    until: Option<Instant>,
}

impl NodesFirst {
    fn new(backlog: watch::Receiver<usize>) -> Self {
        Self {
            backlog,
            until: None,
        }
    }

    /// Returns when no Node waits, and none has for [`QUIET`] if any did; or when Events have
    /// stood back for [`PUT_OFF_MAX`].
    async fn pass(&mut self) {
        while self.backlog.has_changed().unwrap_or(false) || *self.backlog.borrow() > 0 {
            let until = *self.until.get_or_insert(Instant::now() + PUT_OFF_MAX);
            let written = self.backlog.wait_for(|waiting| *waiting == 0);
            // A closed channel is one of a process on its way out.
            let Ok(Ok(_)) = tokio::time::timeout_at(until, written).await else {
                return;
            };
            tokio::time::sleep(QUIET).await;
        }
        self.until = None;
    }
}

/// What tells Events apart: the object's UID, the reason, and [`Note::same`].
type Key = (String, &'static str, String);

/// Which Events went out lately.
#[derive(Debug, Default)]
struct Memory {
    /// How often each was told since it was first.
    told: BTreeMap<Key, u32>,
    /// When each was first told, the oldest first.
    order: VecDeque<(Instant, Key)>,
}

impl Memory {
    /// Whether this may be told, once more; if so, it is noted as told.
    fn may_tell(&mut self, now: Instant, key: Key, told_max: u32) -> bool {
        while let Some((first, _)) = self.order.front()
            && now.duration_since(*first) >= REPEAT_AFTER
        {
            self.forget_oldest();
        }
        if let Some(told) = self.told.get_mut(&key) {
            *told = told.saturating_add(1);
            return *told <= told_max;
        }
        while self.order.len() >= REMEMBERED_MAX {
            self.forget_oldest();
        }
        self.told.insert(key.clone(), 1);
        self.order.push_back((now, key));
        true
    }

    fn forget_oldest(&mut self) {
        if let Some((_, oldest)) = self.order.pop_front() {
            self.told.remove(&oldest);
        }
    }
}

/// The beginning of a text, at a character's boundary.
fn cut(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_not_repeated_within_its_time_and_the_memory_is_bounded() {
        let start = Instant::now();
        let mut memory = Memory::default();
        let key = |uid: usize| (uid.to_string(), "NodeNotReady", String::new());
        assert!(memory.may_tell(start, key(0), 1));
        assert!(!memory.may_tell(start + Duration::from_secs(599), key(0), 1));
        assert!(memory.may_tell(start + REPEAT_AFTER, key(0), 1));
        for uid in 1..5000 {
            assert!(memory.may_tell(start + REPEAT_AFTER, key(uid), 1));
        }
        assert!(memory.told.len() <= REMEMBERED_MAX && memory.order.len() <= REMEMBERED_MAX);
    }

    /// Guards what goes on and off: it is told a few times, and a flutter is silenced.
    #[test]
    fn what_may_be_told_more_often_is_told_that_often() {
        let start = Instant::now();
        let mut memory = Memory::default();
        let key = || ("u".to_owned(), "BrakeOn", "share".to_owned());
        let told = (0..100)
            .filter(|_| memory.may_tell(start, key(), 5))
            .count();
        assert_eq!(told, 5);
        assert!(memory.may_tell(start + REPEAT_AFTER, key(), 5));
    }

    /// Guards the Nodes: those that fall together are written first, also if there is a moment
    /// between two of them.
    #[tokio::test(start_paused = true)]
    async fn an_event_waits_until_the_nodes_are_written() {
        let (backlog, waiting) = watch::channel(0);
        let mut nodes_first = NodesFirst::new(waiting);
        let start = Instant::now();
        nodes_first.pass().await;
        assert_eq!(start.elapsed(), Duration::ZERO, "none waits");
        backlog.send_replace(1);
        let write = async {
            for (after_ms, nodes) in [(2_000, 0), (100, 7), (2_000, 0)] {
                tokio::time::sleep(Duration::from_millis(after_ms)).await;
                backlog.send_replace(nodes);
            }
        };
        tokio::join!(nodes_first.pass(), write);
        assert_eq!(start.elapsed(), Duration::from_millis(4_100) + QUIET);
    }

    /// Guards the Events behind a server that never has a moment: they stand back once, and not
    /// each for itself.
    #[tokio::test(start_paused = true)]
    async fn events_do_not_wait_for_ever() {
        let (backlog, waiting) = watch::channel(0);
        let mut nodes_first = NodesFirst::new(waiting);
        let start = Instant::now();
        backlog.send_replace(7);
        for _ in 0..3 {
            nodes_first.pass().await;
            assert_eq!(start.elapsed(), PUT_OFF_MAX);
        }
        backlog.send_replace(0);
        nodes_first.pass().await;
        assert_eq!(start.elapsed(), PUT_OFF_MAX + QUIET);
        backlog.send_replace(7);
        nodes_first.pass().await;
        assert_eq!(start.elapsed(), PUT_OFF_MAX * 2 + QUIET);
    }

    #[test]
    fn a_text_is_cut_between_characters() {
        assert_eq!(cut("aü", 2), "a");
        assert_eq!(cut("aü", 3), "aü");
    }
}
