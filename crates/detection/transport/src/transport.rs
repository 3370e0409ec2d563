//! The public handle, [`Transport`].

#[cfg(feature = "test-hooks")]
mod hooks;
pub(crate) mod link_stats;
mod opaque;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quinn::SendDatagramError;
use swimlet_protocol::{
    Frame, Identity, MemberKey, NodeName, SyncPart, SyncRequest, encode_frame, lock,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use self::opaque::{OpaqueEvent, OpaqueReceiver};
use crate::accept;
use crate::admission::Admission;
use crate::code;
use crate::config::{Config, StartError};
use crate::credentials::{Credentials, CredentialsError, Reloaded, Store, Validity};
use crate::endpoint::{self, BoundEndpoint};
use crate::event::{DialError, Event, EventReceiver, JoinError, SendError};
use crate::pool::Pool;
use crate::priority::DroppedSignsOfLife;
use crate::revocation::Revocations;
use crate::shared::Shared;
use crate::stats::{Counters, Stats};
use crate::tasks::Tasks;
use crate::{check, dial, enrol, revocation_sync, sync};

/// How long a shutdown lets its connections send and repeat their close. They would drain for three probe
/// timeouts, which is over 3 s.
const CLOSE_WAIT: Duration = Duration::from_millis(250);
/// How long a shutdown then waits for its tasks.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(1);
/// The maximum number of links sampled for the mean RTT. It covers all links of an agent.
const RTT_SAMPLES_MAX: usize = 256;
/// The minimum capacity of the event queue, which leaves room for frames beside the reserved
/// eighth.
const EVENTS_MIN: usize = 16;

/// A member's handle to its QUIC endpoints, its links and the tasks that serve them.
///
/// Cheap to clone. Dropping the last handle stops everything at once; [`shutdown`](Self::shutdown)
/// closes the links gracefully first.
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
    _stop: Arc<DropGuard>,
}

impl Transport {
    /// Loads the credentials, binds the addresses and starts accepting connections.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left bound.
    pub async fn start(
        config: Config,
        credentials: Credentials,
    ) -> Result<(Self, EventReceiver), StartError> {
        Self::start_with(config, credentials, None).await
    }

    async fn start_with(
        config: Config,
        credentials: Credentials,
        opaque: Option<mpsc::Sender<(MemberKey, Bytes)>>,
    ) -> Result<(Self, EventReceiver), StartError> {
        let identity = config.identity.clone();
        let store = tokio::task::spawn_blocking(move || Store::open(credentials, identity))
            .await
            .map_err(|error| StartError::Tls(error.to_string()))??;
        let (events, receiver) = mpsc::channel(config.events_max.max(EVENTS_MIN));
        let shared = Arc::new(Shared {
            opaque,
            ..shared(config, store, events)?
        });
        for bound in &shared.endpoints {
            let accept = accept::run(shared.clone(), bound.clone());
            shared.tasks.spawn("accept", accept);
        }
        if !shared.store.is_static() {
            shared
                .tasks
                .spawn("certificate reload", watch_credentials(shared.clone()));
        }
        shared
            .tasks
            .spawn("revocations", revocation_sync::keep_current(shared.clone()));
        let stop = Arc::new(shared.cancel.clone().drop_guard());
        let transport = Self {
            shared,
            _stop: stop,
        };
        Ok((transport, receiver))
    }

    /// The bound addresses, in the order of [`Config::listen`].
    #[must_use]
    pub fn local_addresses(&self) -> &[SocketAddr] {
        &self.shared.addresses
    }

    /// The smallest UDP receive buffer that the kernel granted, in bytes. Each socket requests 4 MiB,
    /// and Linux grants at most `net.core.rmem_max`.
    #[must_use]
    pub fn receive_buffer(&self) -> usize {
        let granted = self.shared.endpoints.iter().map(|it| it.receive_buffer);
        granted.min().unwrap_or_default()
    }

    /// Returns this member's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.shared.config.identity
    }

    /// Dials `peer` at these addresses in order, and moves on from one that does not respond within
    /// [`Config::dial_attempt_timeout`]. The responder's certificate must name `peer`.
    ///
    /// Results in [`Event::LinkUp`] or [`Event::DialFailed`]. Does nothing if `peer` has an open
    /// link or is already being dialled. At most four addresses are tried.
    pub fn dial(&self, peer: &Identity, addresses: &[SocketAddr]) {
        let shared = &self.shared;
        let key = peer.key();
        if key == shared.own {
            return self.dial_failed(key, DialError::Ourselves);
        }
        if shared.pool().current(key).is_some() || !lock(&shared.dialling).insert(key) {
            return;
        }
        let Ok(permit) = shared.dial_queue.clone().try_acquire_owned() else {
            lock(&shared.dialling).remove(&key);
            shared.counters.dials_queue_full.inc();
            return self.dial_failed(key, DialError::QueueFull);
        };
        let dial = dial::dial(shared.clone(), peer.clone(), addresses.to_vec(), permit);
        shared.tasks.spawn("dial", dial);
    }

    /// Connects to any member of this cluster at `address`, and syncs with it.
    ///
    /// Results in [`Event::LinkUp`] and [`Event::SyncAnswered`], or in [`Event::JoinFailed`].
    pub fn join(&self, address: SocketAddr, request: SyncRequest) {
        let shared = &self.shared;
        let Ok(permit) = shared.dial_queue.clone().try_acquire_owned() else {
            shared.counters.dials_queue_full.inc();
            let reason = JoinError::Dial(DialError::QueueFull);
            return self.try_emit(Event::JoinFailed { address, reason });
        };
        let join = dial::join(shared.clone(), address, request, permit);
        shared.tasks.spawn("join", join);
    }

    /// Sends a frame over the link to `to`.
    ///
    /// # Errors
    /// If the frame was not sent. A frame that was sent may still be lost.
    pub fn send(&self, to: MemberKey, frame: &Frame) -> Result<(), SendError> {
        let bytes = encode_frame(frame).map_err(|_| SendError::TooLarge);
        self.count_send(bytes.and_then(|bytes| self.send_bytes(to, bytes.into())))
    }

    fn count_send(&self, sent: Result<(), SendError>) -> Result<(), SendError> {
        let counters = &self.shared.counters;
        match sent {
            Ok(()) => counters.frames_sent.inc(),
            Err(SendError::NoLink) => counters.frames_unsent_no_link.inc(),
            Err(SendError::Full) => counters.frames_unsent_full.inc(),
            Err(SendError::TooLarge) => counters.frames_unsent_too_large.inc(),
        }
        sent
    }

    /// Requests a sync from `to` over the existing link.
    ///
    /// It results in one [`Event::SyncAnswered`] per part. A failed sync is counted but not
    /// reported; the next digest mismatch retries it.
    pub fn sync(&self, to: MemberKey, request: SyncRequest) {
        let shared = self.shared.clone();
        let Some(connection) = shared.pool().current(to).cloned() else {
            return shared.counters.syncs_failed.inc();
        };
        if shared.outgoing_syncs.available_permits() == 0 {
            return shared.counters.syncs_over_limit.inc();
        }
        self.shared.tasks.spawn("sync", async move {
            // `request_sync` counts and logs failures.
            let _ = sync::request_sync(&shared, to, connection, request).await;
        });
    }

    /// Responds to a sync request, or does nothing if the request has timed out.
    ///
    /// This sets `more` on each part, and sends at most 64 parts.
    pub fn reply(&self, token: u64, parts: Vec<SyncPart>) {
        if let Some(reply) = lock(&self.shared.replies).remove(&token) {
            // The request may have just timed out.
            let _ = reply.send(parts);
        }
    }

    /// Closes the link to `peer`, if there is one, which results in [`Event::LinkDown`].
    pub fn close(&self, peer: MemberKey) {
        for connection in self.shared.pool().all(peer) {
            connection.close(code::NOT_NEEDED, b"");
        }
    }

    /// Returns the number of peers with a link.
    #[must_use]
    pub fn links(&self) -> usize {
        self.shared.pool().len()
    }

    /// Returns the mean RTT of the first 256 links, or `None` if there is no link.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        let links = self.shared.pool().sample(RTT_SAMPLES_MAX);
        let count = u32::try_from(links.len()).unwrap_or(u32::MAX);
        let sum: Duration = links.iter().map(quinn::Connection::rtt).sum();
        sum.checked_div(count)
    }

    /// Checks a kubelet port from this member's host; see [`check::kubelet_reply`].
    pub async fn check_kubelet(
        &self,
        port: SocketAddr,
        node: Option<&NodeName>,
        deadline: impl Future<Output = ()>,
    ) -> check::Reply {
        #[cfg(feature = "test-hooks")]
        if self.is_parted_from(port.ip()) {
            deadline.await;
            return swimlet_protocol::PortAnswer::Silent.into();
        }
        check::kubelet_reply(port, node, deadline).await
    }

    /// Returns when `host` last answered a mesh packet with an ICMP error, which shows that its
    /// kernel was running. An error is kept for at least 10 s. Always `None` for a loopback address,
    /// and on systems other than Linux.
    #[must_use]
    pub fn last_icmp_error(&self, host: IpAddr) -> Option<std::time::Instant> {
        let endpoints = self.shared.endpoints.iter();
        endpoints.filter_map(|it| it.icmp_senders.last(host)).max()
    }

    /// Returns the number of incoming handshakes in progress.
    #[must_use]
    pub fn handshakes(&self) -> usize {
        self.shared.admission.in_progress()
    }

    /// Returns a snapshot of the transport's counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared.counters.snapshot()
    }

    /// Returns the validity period of the certificate in use.
    #[must_use]
    pub fn certificate_validity(&self) -> Validity {
        self.shared.store.current().validity
    }

    /// Returns the revocation list: the deleted Nodes whose certificates this member rejects.
    #[must_use]
    pub fn revocations(&self) -> &Revocations {
        &self.shared.config.revocations
    }

    /// Returns once an aggregator has rejected this member's certificate since the last call, because its Node was
    /// deleted. The member must then request a new one.
    pub async fn disowned(&self) {
        self.shared.certificate_revoked.notified().await;
    }

    /// Returns the record of the members whose signs of life the full event queue has dropped.
    #[must_use]
    pub fn dropped_signs_of_life(&self) -> &DroppedSignsOfLife {
        &self.shared.dropped_signs_of_life
    }

    /// Checks the credential files now instead of within [`Config::reload_interval`], and returns
    /// whether new ones were loaded.
    ///
    /// New handshakes use the new credentials. Links that are up stay up.
    ///
    /// # Errors
    /// If the changed files are unusable. The previous credentials stay in use.
    pub async fn reload(&self) -> Result<bool, CredentialsError> {
        reload(&self.shared).await
    }

    /// Completes when the transport has stopped: by [`shutdown`](Self::shutdown),
    /// because the event receiver was dropped, or because an endpoint or a task failed.
    pub async fn stopped(&self) {
        self.shared.cancel.cancelled().await;
    }

    /// Closes all links gracefully and stops, within about 2 s. The ports are free shortly
    /// afterwards.
    pub async fn shutdown(self) {
        let shared = &self.shared;
        shared.close_all(code::STOPPING);
        shared.cancel.cancel();
        let idle = async {
            for bound in &shared.endpoints {
                bound.endpoint.wait_idle().await;
            }
        };
        let _ = timeout(CLOSE_WAIT, idle).await;
        if timeout(SHUTDOWN_WAIT, shared.tasks.wait()).await.is_err() {
            tracing::warn!("some transport tasks did not stop in time");
        }
        shared.endpoints.iter().for_each(BoundEndpoint::release);
    }

    fn send_bytes(&self, to: MemberKey, bytes: Bytes) -> Result<(), SendError> {
        let Some(connection) = self.shared.pool().current(to).cloned() else {
            return Err(SendError::NoLink);
        };
        // quinn would silently drop the oldest datagram instead. That can still happen to one frame
        // if two senders race on this check.
        if connection.datagram_send_buffer_space() < bytes.len() {
            return Err(SendError::Full);
        }
        connection
            .send_datagram(bytes)
            .map_err(|error| match error {
                SendDatagramError::TooLarge => SendError::TooLarge,
                SendDatagramError::UnsupportedByPeer
                | SendDatagramError::Disabled
                | SendDatagramError::ConnectionLost(_) => SendError::NoLink,
            })
    }

    fn dial_failed(&self, peer: MemberKey, reason: DialError) {
        self.shared.counters.dials_failed.inc();
        self.try_emit(Event::DialFailed { peer, reason });
    }

    /// Queues an event without waiting. It may use the reserved capacity, and is dropped and
    /// counted only if the queue is completely full.
    fn try_emit(&self, event: Event) {
        if self.shared.events.try_send(event).is_err() {
            self.shared.counters.events_dropped_queue_full.inc();
        }
    }
}

fn shared(config: Config, store: Store, events: mpsc::Sender<Event>) -> Result<Shared, StartError> {
    if config.listen.is_empty() {
        return Err(StartError::NoAddress);
    }
    let transport = endpoint::transport_config(&config)?;
    let server = endpoint::server_config(&config, transport.clone(), store.current())?;
    let counters = Arc::new(Counters::default());
    let cancel = CancellationToken::new();
    let endpoints = config
        .listen
        .iter()
        .map(|&address| endpoint::bind(&config, address, server.clone(), counters.clone(), &cancel))
        .collect::<Result<Vec<BoundEndpoint>, StartError>>()?;
    let own = config.identity.key();
    Ok(Shared {
        own,
        store,
        transport,
        server,
        addresses: endpoints.iter().map(|bound| bound.address).collect(),
        endpoints,
        events,
        counters,
        pool: Mutex::new(Pool::new(own, config.links_max)),
        admission: Admission::new(&config),
        dialling: Mutex::new(BTreeSet::new()),
        dial_queue: Arc::new(Semaphore::new(config.dials_queued_max)),
        dials: Semaphore::new(config.dials_max),
        outgoing_syncs: Arc::new(Semaphore::new(config.syncs_max)),
        incoming_syncs: Arc::new(Semaphore::new(config.syncs_max)),
        enrolling: Admission::for_validated(enrol::CONCURRENT_MAX, enrol::CONCURRENT_PER_IP_MAX),
        replies: Mutex::new(BTreeMap::new()),
        next_token: AtomicU64::new(1),
        certificate_revoked: tokio::sync::Notify::new(),
        dropped_signs_of_life: DroppedSignsOfLife::default(),
        opaque: None,
        tasks: Tasks::new(cancel.clone()),
        cancel,
        config,
    })
}

/// Reloads the files periodically, and at every tick while the certificate in use has expired: after
/// a clock step, no handshake succeeds until its replacement is loaded.
async fn watch_credentials(shared: Arc<Shared>) {
    const TICK: Duration = Duration::from_secs(2);
    let period = shared.config.reload_interval;
    let mut last_reload = Instant::now();
    loop {
        tokio::select! {
            () = sleep(period.min(TICK)) => {}
            () = shared.cancel.cancelled() => return,
        }
        if last_reload.elapsed() >= period || shared.store.current().validity.has_ended() {
            last_reload = Instant::now();
            // `reload` counts and logs the outcome.
            let _ = reload(&shared).await;
        }
    }
}

async fn reload(shared: &Arc<Shared>) -> Result<bool, CredentialsError> {
    let reader = shared.clone();
    // Tokio panics if it has no thread and cannot start one, as on a host without free PIDs. Exiting
    // would not help, because the container could not start again either.
    let read = || tokio::task::spawn_blocking(move || reader.store.reload());
    let Ok(reading) = catch_unwind(AssertUnwindSafe(read)) else {
        shared.counters.credentials_rejected.inc();
        tracing::warn!("cannot start a thread to reload the TLS credentials; retrying");
        return Ok(false);
    };
    let reloaded = match reading.await {
        Ok(reloaded) => reloaded,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => return Ok(false),
    };
    match reloaded {
        Ok(Reloaded::Unchanged) => Ok(false),
        Ok(Reloaded::Updated) => {
            shared.counters.credentials_reloaded.inc();
            tracing::info!("loaded new TLS credentials");
            Ok(true)
        }
        Err(error) => {
            shared.counters.credentials_rejected.inc();
            tracing::warn!(%error, "cannot load the changed TLS credentials; keeping the previous ones");
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests;
