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
use swimlet_judge::NodeRef;
use swimlet_kube_logic::{MarkReason, Refusal};
use swimlet_protocol::RateLimiter;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub(crate) use self::notices::NoticeRecorder;
use crate::Mode;
use crate::connection::fault::{self, Fault};
use crate::objects::hold::HOLD_ANNOTATION;
use crate::tasks::clock::Clock;

/// The capacity of each of the two queues: enough for the pods of a rack (40 Nodes with 100 pods),
/// or for the three Events of each Node in a third of the largest cluster.
const QUEUE_MAX: usize = 5120;
/// The sustained rate, equal to the in-tree node lifecycle controller's QPS.
const RATE_PER_SECOND: u32 = 20;
const BURST: u32 = 100;
/// The window within which duplicate Events are suppressed.
const DEDUP_WINDOW: Duration = Duration::from_secs(600);
/// The size of the deduplication cache: enough for 2,000 failed Nodes. Evicting the oldest entry
/// causes at worst a duplicate.
const DEDUP_ENTRIES_MAX: usize = 2048;
/// Events resume once the writer has been idle for this long.
const WRITER_IDLE: Duration = Duration::from_millis(500);
/// The longest time for which Events yield to the writer. Operators must learn of a circuit breaker
/// even if marking takes minutes.
const YIELD_MAX: Duration = Duration::from_secs(10);
/// The timeout for creating one Event.
const TIMEOUT: Duration = Duration::from_secs(3);
/// `NoteLengthLimit` in `pkg/apis/core/validation/events.go`.
const NOTE_BYTES_MAX: usize = 1024;
/// How much of an object's name is used in its Event's name, which is limited to 253 bytes.
const NAME_BYTES_MAX: usize = 220;
/// `ReportingInstanceLengthLimit` in the same file.
const INSTANCE_BYTES_MAX: usize = 128;
/// The Event's `reportingController`.
const CONTROLLER: &str = "swimlet.dev/aggregator";
/// The namespace of Events about cluster-scoped objects.
const CLUSTER_NAMESPACE: &str = "default";

/// The counters of the Event sender.
#[derive(Debug, Default)]
pub struct EventStats {
    /// Events created.
    pub created: AtomicU64,
    /// Events suppressed as duplicates.
    pub repeated: AtomicU64,
    /// Events dropped because their queue was full.
    pub overflow: AtomicU64,
    /// Events that the API server did not accept.
    pub failed: AtomicU64,
}

/// The type, reason, action and message of an Event, and how it is deduplicated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventContent {
    kind: &'static str,
    reason: &'static str,
    action: &'static str,
    note: String,
    /// Distinguishes Events that have the same object and reason.
    dedup_key: String,
    /// How many duplicates may be sent within [`DEDUP_WINDOW`], including the first.
    sends_max: u32,
}

#[derive(Debug)]
struct QueuedEvent {
    /// When it was queued, which becomes its `eventTime`.
    at: Timestamp,
    regarding: ObjectReference,
    note: EventContent,
}

/// The sending side of the two Event queues.
#[derive(Clone, Debug)]
pub(crate) struct EventSink {
    high_priority: mpsc::Sender<QueuedEvent>,
    low_priority: mpsc::Sender<QueuedEvent>,
    stats: Arc<EventStats>,
}

/// The task that creates the queued Events.
pub(crate) struct EventSender {
    client: kube::Client,
    instance: String,
    high_priority: mpsc::Receiver<QueuedEvent>,
    low_priority: mpsc::Receiver<QueuedEvent>,
    writer_priority: WriterPriority,
    dedup: DedupCache,
    stats: Arc<EventStats>,
}

impl EventContent {
    /// A Node was marked.
    pub(crate) fn marked(reason: &'static str, message: &str) -> Self {
        Self {
            kind: "Warning",
            reason,
            action: "SetReadyUnknown",
            note: format!("Marked the node Ready=Unknown: {message}"),
            dedup_key: message.to_owned(),
            sends_max: 1,
        }
    }

    /// Enforce mode would have marked a Node.
    pub(crate) fn would_write(reason: &'static str, message: &str) -> Self {
        Self {
            kind: "Normal",
            reason: "WouldSetReadyUnknown",
            action: "Observe",
            note: format!(
                "Observe mode: nothing was changed. In enforce mode swimlet would have marked the \
                 node Ready=Unknown ({reason}): {message}"
            ),
            dedup_key: message.to_owned(),
            sends_max: 1,
        }
    }

    /// A node has failed, and the mark of its Node is delayed. No pod has been marked yet.
    pub(crate) fn pods_only(message: &str) -> Self {
        Self {
            kind: "Warning",
            reason: "NodeMarkDelayed",
            action: "MarkPodsNotReady",
            note: format!(
                "The node has failed, so its replicas may leave their Services: {message}"
            ),
            dedup_key: message.to_owned(),
            sends_max: 1,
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
                 node's replicas NotReady: {message}"
            ),
            dedup_key: message.to_owned(),
            sends_max: 1,
        }
    }

    /// A node's replicas were marked.
    pub(crate) fn replicas_marked(pods: usize) -> Self {
        Self {
            kind: "Normal",
            reason: "ReplicasMarked",
            action: "MarkPodsNotReady",
            note: format!("swimlet set {pods} of the node's replicas NotReady"),
            dedup_key: String::new(),
            sends_max: u32::MAX,
        }
    }

    /// A node's replicas were restored.
    pub(crate) fn restored(pods: usize) -> Self {
        Self {
            kind: "Normal",
            reason: "ReplicasRestored",
            action: "MarkPodsReady",
            note: format!("The node is back, so swimlet set {pods} of its replicas Ready again"),
            dedup_key: String::new(),
            // Flap damping limits how often a node's replicas are marked.
            sends_max: u32::MAX,
        }
    }

    /// A hold has an invalid expiry.
    pub(crate) fn invalid_hold_expiry(expiry: &str) -> Self {
        Self {
            kind: "Warning",
            reason: "HoldUnreadable",
            action: "WithholdUnknown",
            note: format!(
                "Invalid expiry {expiry:?} in the {HOLD_ANNOTATION} annotation; the hold will not \
                 expire, so swimlet will not mark or fence this node. Use a timestamp such as \
                 2026-12-17T20:00:00Z, or remove the annotation when you are done."
            ),
            dedup_key: expiry.to_owned(),
            sends_max: 1,
        }
    }

    /// The pod-network condition was set to True or to False, or would have been set to True.
    /// `problem` is the message of a True condition.
    pub(crate) fn pod_network(problem: Option<&str>, mode: Mode) -> Self {
        let message = problem.unwrap_or_default();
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
            dedup_key: message.to_owned(),
            sends_max: 3,
        }
    }

    /// A Node is no longer Ready. This is the node lifecycle controller's Event.
    pub(crate) fn not_ready(node: &str) -> Self {
        Self {
            kind: "Normal",
            reason: "NodeNotReady",
            action: "SetReadyUnknown",
            note: format!("Node {node} status is now: NodeNotReady"),
            dedup_key: String::new(),
            // Flap damping limits how often a Node is marked.
            sends_max: u32::MAX,
        }
    }

    /// A pod was marked. The reason is that of the in-tree `MarkPodsNotReady`.
    pub(crate) fn pod_marked(node: &NodeRef, reason: MarkReason) -> Self {
        let why = match reason {
            MarkReason::Replica => {
                "is not responding, and each of its Services has another endpoint"
            }
            MarkReason::Annotated => "is not responding, and its annotation lets it leave early",
            MarkReason::NodeFailed => "is not ready",
            MarkReason::ContainersNotReady => "is back, but its containers are not ready",
        };
        Self {
            kind: "Warning",
            reason: "NodeNotReady",
            action: "MarkPodNotReady",
            note: format!("swimlet marked the pod NotReady, because its node {node} {why}"),
            dedup_key: String::new(),
            // Each mark is a change that the pod's owner may have to explain.
            sends_max: u32::MAX,
        }
    }

    /// A pod of a failed node cannot be marked.
    pub(crate) fn pod_refused(Refusal { pod, fault }: &Refusal) -> Self {
        Self {
            kind: "Warning",
            reason: "PodMarkRefused",
            action: "MarkPodNotReady",
            note: format!(
                "The pod {pod} is still Ready, because its mark failed: {fault}. Check the admission \
                 webhooks and policies on pods/status. swimlet keeps trying."
            ),
            dedup_key: String::new(),
            sends_max: 3,
        }
    }
}

impl EventSink {
    pub(crate) fn new(
        client: kube::Client,
        instance: &str,
        backlog: watch::Receiver<usize>,
        stats: Arc<EventStats>,
    ) -> (Self, EventSender) {
        let (high_priority, high_receiver) = mpsc::channel(QUEUE_MAX);
        let (low_priority, low_receiver) = mpsc::channel(QUEUE_MAX);
        let sender = EventSender {
            client,
            instance: truncate(instance, INSTANCE_BYTES_MAX).to_owned(),
            high_priority: high_receiver,
            low_priority: low_receiver,
            writer_priority: WriterPriority::new(backlog),
            dedup: DedupCache::default(),
            stats: Arc::clone(&stats),
        };
        let sink = Self {
            high_priority,
            low_priority,
            stats,
        };
        (sink, sender)
    }

    /// Queues a high-priority Event about a Node that was marked, or would have been.
    pub(crate) fn node(&self, node: &NodeRef, note: EventContent) {
        self.put(&self.high_priority, reference_to(node), note);
    }

    /// Queues a high-priority Event about the whole cluster, recorded on `regarding`.
    pub(crate) fn cluster(&self, regarding: ObjectReference, note: EventContent) {
        self.put(&self.high_priority, regarding, note);
    }

    /// Queues a low-priority Event about a Node.
    pub(crate) fn node_info(&self, node: &NodeRef, note: EventContent) {
        self.put(&self.low_priority, reference_to(node), note);
    }

    /// Queues a low-priority Event about a pod.
    pub(crate) fn pod(&self, pod: ObjectReference, note: EventContent) {
        self.put(&self.low_priority, pod, note);
    }

    fn put(
        &self,
        queue: &mpsc::Sender<QueuedEvent>,
        regarding: ObjectReference,
        note: EventContent,
    ) {
        let queued = QueuedEvent {
            at: Timestamp::now(),
            regarding,
            note,
        };
        if queue.try_send(queued).is_err() {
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
                next = self.high_priority.recv() => next,
                next = self.low_priority.recv() => next,
            };
            let Some(next) = next else {
                return;
            };
            let note = &next.note;
            let uid = next.regarding.uid.clone().unwrap_or_default();
            let key = (uid, note.reason, note.dedup_key.clone());
            if !self.dedup.admit(Instant::now(), key, note.sends_max) {
                self.stats.repeated.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            self.writer_priority.wait().await;
            tokio::time::sleep(limiter.reserve(clock.now(), 1)).await;
            self.send(next).await;
        }
    }

    async fn send(&self, queued: QueuedEvent) {
        let namespace = queued.regarding.namespace.clone();
        let namespace = namespace.as_deref().unwrap_or(CLUSTER_NAMESPACE);
        let event = self.event(namespace, queued);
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

    fn event(&self, namespace: &str, queued: QueuedEvent) -> Event {
        let QueuedEvent {
            at,
            regarding,
            note,
        } = queued;
        let now = Timestamp::now();
        let regarded = truncate(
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
            note: Some(truncate(&note.note, NOTE_BYTES_MAX).to_owned()),
            reason: Some(note.reason.to_owned()),
            regarding: Some(regarding),
            reporting_controller: Some(CONTROLLER.to_owned()),
            reporting_instance: Some(self.instance.clone()),
            type_: Some(note.kind.to_owned()),
            ..Event::default()
        }
    }
}

/// Delays Events while the writer has Nodes to mark.
#[derive(Debug)]
struct WriterPriority {
    /// The number of Nodes that are queued or being marked.
    backlog: watch::Receiver<usize>,
    /// When Events stop yielding to the current backlog.
    until: Option<Instant>,
}

impl WriterPriority {
    fn new(backlog: watch::Receiver<usize>) -> Self {
        Self {
            backlog,
            until: None,
        }
    }

    /// Returns at once if the writer has been idle since the last call. Otherwise waits until it
    /// has been idle for [`WRITER_IDLE`], or until Events have yielded for [`YIELD_MAX`].
    async fn wait(&mut self) {
        while self.backlog.has_changed().unwrap_or(false) || *self.backlog.borrow() > 0 {
            let until = *self.until.get_or_insert(Instant::now() + YIELD_MAX);
            let written = self.backlog.wait_for(|queued| *queued == 0);
            // The channel closes only at shutdown.
            let Ok(Ok(_)) = tokio::time::timeout_at(until, written).await else {
                return;
            };
            tokio::time::sleep(WRITER_IDLE).await;
        }
        self.until = None;
    }
}

/// An Event's identity: the object's UID, the reason and [`EventContent::dedup_key`].
type Key = (String, &'static str, String);

/// The Events of the last [`DEDUP_WINDOW`].
#[derive(Debug, Default)]
struct DedupCache {
    /// How often each occurred in its window.
    counts: BTreeMap<Key, u32>,
    /// When each window began, oldest first.
    order: VecDeque<(Instant, Key)>,
}

impl DedupCache {
    /// Counts an occurrence, and returns whether it is within the limit.
    fn admit(&mut self, now: Instant, key: Key, sends_max: u32) -> bool {
        while let Some((began, _)) = self.order.front()
            && now.duration_since(*began) >= DEDUP_WINDOW
        {
            self.forget_oldest();
        }
        if let Some(count) = self.counts.get_mut(&key) {
            *count = count.saturating_add(1);
            return *count <= sends_max;
        }
        while self.order.len() >= DEDUP_ENTRIES_MAX {
            self.forget_oldest();
        }
        self.counts.insert(key.clone(), 1);
        self.order.push_back((now, key));
        true
    }

    fn forget_oldest(&mut self) {
        if let Some((_, oldest)) = self.order.pop_front() {
            self.counts.remove(&oldest);
        }
    }
}

/// Truncates `text` at a character boundary.
fn truncate(text: &str, bytes_max: usize) -> &str {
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
    fn duplicates_are_suppressed_within_the_window_and_the_cache_is_bounded() {
        let start = Instant::now();
        let mut dedup = DedupCache::default();
        let key = |uid: usize| (uid.to_string(), "NodeNotReady", String::new());
        assert!(dedup.admit(start, key(0), 1));
        assert!(!dedup.admit(start + Duration::from_secs(599), key(0), 1));
        assert!(dedup.admit(start + DEDUP_WINDOW, key(0), 1));
        for uid in 1..5000 {
            assert!(dedup.admit(start + DEDUP_WINDOW, key(uid), 1));
        }
        assert!(dedup.counts.len() <= DEDUP_ENTRIES_MAX && dedup.order.len() <= DEDUP_ENTRIES_MAX);
    }

    #[test]
    fn an_event_may_repeat_up_to_its_limit() {
        let start = Instant::now();
        let mut dedup = DedupCache::default();
        let key = || ("u".to_owned(), "BrakeOn", "share".to_owned());
        let sent = (0..100).filter(|_| dedup.admit(start, key(), 5)).count();
        assert_eq!(sent, 5);
        assert!(dedup.admit(start + DEDUP_WINDOW, key(), 5));
    }

    /// The limit applies once per backlog, not once per Event.
    #[tokio::test(start_paused = true)]
    async fn events_yield_to_a_busy_writer_for_a_limited_time() {
        let (backlog, queued) = watch::channel(0);
        let mut writer_priority = WriterPriority::new(queued);
        let start = Instant::now();
        backlog.send_replace(7);
        for _ in 0..3 {
            writer_priority.wait().await;
            assert_eq!(start.elapsed(), YIELD_MAX);
        }
        backlog.send_replace(0);
        writer_priority.wait().await;
        assert_eq!(start.elapsed(), YIELD_MAX + WRITER_IDLE);
        backlog.send_replace(7);
        writer_priority.wait().await;
        assert_eq!(start.elapsed(), YIELD_MAX * 2 + WRITER_IDLE);
    }

    #[test]
    fn text_is_truncated_at_a_character_boundary() {
        assert_eq!(truncate("aü", 2), "a");
        assert_eq!(truncate("aü", 3), "aü");
    }
}
