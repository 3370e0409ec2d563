//! The state that all tasks of one transport share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use quinn::{Connection, ServerConfig, TransportConfig, VarInt};
use swimlet_protocol::{MemberKey, SyncPart, lock};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::admission::Admission;
use crate::config::Config;
use crate::credentials::Store;
use crate::endpoint::BoundEndpoint;
use crate::event::Event;
use crate::pool::{Pool, PooledConnection};
use crate::priority::{DroppedSignsOfLife, Priority};
use crate::stats::Counters;
use crate::tasks::Tasks;

/// Shared by the handle and its tasks.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) own: MemberKey,
    pub(crate) store: Store,
    pub(crate) transport: Arc<TransportConfig>,
    pub(crate) server: ServerConfig,
    pub(crate) endpoints: Vec<BoundEndpoint>,
    /// The local addresses of `endpoints`, in the same order.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) events: mpsc::Sender<Event>,
    /// Receives datagrams undecoded, in place of frame events.
    pub(crate) opaque: Option<mpsc::Sender<(MemberKey, Bytes)>>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) pool: Mutex<Pool<Connection>>,
    pub(crate) admission: Admission,
    /// The peers with a queued or running dial; bounded by `dial_queue`.
    pub(crate) dialling: Mutex<BTreeSet<MemberKey>>,
    /// Limits dials that are queued or running.
    pub(crate) dial_queue: Arc<Semaphore>,
    /// Limits running dials.
    pub(crate) dials: Semaphore,
    /// Limits the syncs that this member requests.
    pub(crate) outgoing_syncs: Arc<Semaphore>,
    /// Limits the syncs that this member serves.
    pub(crate) incoming_syncs: Arc<Semaphore>,
    /// Limits concurrent enrolments.
    pub(crate) enrolling: Admission,
    /// Syncs that wait for the owner's reply; bounded by `incoming_syncs`.
    pub(crate) replies: Mutex<BTreeMap<u64, oneshot::Sender<Vec<SyncPart>>>>,
    pub(crate) next_token: AtomicU64,
    /// Signals that an aggregator rejected our certificate because its Node was deleted.
    pub(crate) certificate_revoked: tokio::sync::Notify,
    pub(crate) dropped_signs_of_life: DroppedSignsOfLife,
    pub(crate) cancel: CancellationToken,
    pub(crate) tasks: Tasks,
}

impl Shared {
    pub(crate) fn pool(&self) -> MutexGuard<'_, Pool<Connection>> {
        lock(&self.pool)
    }

    /// Queues a frame or a rejection, which may be dropped if the owner is slow. These events never
    /// use the last eighth of the queue. Returns whether the event was queued.
    pub(crate) fn emit_lossy(&self, event: Event) -> bool {
        let priority = match &event {
            Event::Frame { frame, .. } => Priority::of(frame),
            _ => Priority::Maintenance,
        };
        let has_room = self.events.capacity() > priority.reserved(self.config.events_max);
        if has_room && let Ok(permit) = self.events.try_reserve() {
            permit.send(event);
            return true;
        }
        if let (Priority::SignOfLife, Event::Frame { from, frame }) = (priority, event) {
            self.dropped_signs_of_life
                .record(frame.vouches_for().into_iter().chain([from]));
        }
        false
    }

    /// Logs a rejected peer, and reports it if the queue has room.
    pub(crate) fn report_refusal(&self, remote: SocketAddr, reason: crate::event::RefusedReason) {
        tracing::debug!(%remote, %reason, "rejected a connection");
        if !self.emit_lossy(Event::Refused { remote, reason }) {
            self.counters.events_dropped_queue_full.inc();
        }
    }

    /// Queues an event that must not be lost, and waits for capacity if necessary.
    pub(crate) async fn emit(&self, event: Event) {
        if self.events.send(event).await.is_err() {
            self.cancel.cancel();
        }
    }

    /// The endpoint for addresses of the family of `remote`.
    pub(crate) fn endpoint_for(&self, remote: SocketAddr) -> Option<&BoundEndpoint> {
        self.endpoints
            .iter()
            .find(|bound| bound.address.is_ipv6() == remote.is_ipv6())
    }

    pub(crate) fn close_all(&self, code: VarInt) {
        for bound in &self.endpoints {
            bound.endpoint.close(code, b"");
        }
    }
}

impl PooledConnection for Connection {
    fn is_open(&self) -> bool {
        self.close_reason().is_none()
    }
}
