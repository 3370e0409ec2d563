//! The lifecycle of one established connection to a peer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, ConnectionError};
use swimlet_protocol::{DecodeError, Identity, MemberKey, decode_frame};

use crate::code;
use crate::event::{Event, LinkLoss, Refusal, RefusedReason};
use crate::pool::{Inserted, Link, LinkId, Removed};
use crate::shared::Shared;
use crate::{sync, tls};

/// How long duplicate connections coexist before one is closed. By then the peer has both too, and
/// a live older connection has acknowledged a ping.
const DUPLICATE_GRACE: Duration = Duration::from_secs(1);
/// The pings within that time. QUIC acknowledges the second at once, and would repeat a lost one too late.
const DUPLICATE_PINGS: u32 = 3;
/// The number of strikes at which a link is closed. A malformed datagram adds a strike and a valid
/// one removes one. Correct members send none and QUIC detects corruption, so this only limits the
/// work that a malicious member can cause.
const STRIKES_MAX: u32 = 32;

/// The link table is full.
#[derive(Debug)]
pub(crate) struct Full;

/// Adds a connection to the pool, emits its link events, and spawns its reader task.
pub(crate) async fn establish(
    shared: &Arc<Shared>,
    identity: Identity,
    connection: Connection,
    dialled: bool,
) -> Result<(), Full> {
    // Reserve queue capacity first, so that the events are sent under the pool's lock and keep the
    // order of the pool's changes.
    let Ok(mut permits) = shared.events.reserve_many(2).await else {
        shared.cancel.cancel();
        return Err(Full);
    };
    let key = identity.key();
    let up = Event::LinkUp {
        peer: identity.clone(),
        remote: connection.remote_address(),
        dialled,
    };
    let mut emit = |event| {
        if let Some(permit) = permits.next() {
            permit.send(event);
        }
    };
    let mut pool = shared.pool();
    let id = match pool.insert(&identity, connection.clone(), dialled) {
        Inserted::Up(id) => {
            emit(up);
            shared.counters.links_up.inc();
            id
        }
        Inserted::Replaced { id, dead } => {
            emit(Event::LinkDown {
                peer: key,
                reason: loss_reason(dead.close_reason()),
            });
            emit(up);
            shared.counters.links_down.inc();
            shared.counters.links_up.inc();
            id
        }
        Inserted::Duplicate { id, older, evicted } => {
            if let Some(evicted) = evicted {
                evicted.close(code::DUPLICATE, b"");
            }
            shared.counters.links_doubled.inc();
            shared.tasks.spawn(
                "duplicate link",
                resolve_duplicate(
                    shared.clone(),
                    identity.clone(),
                    older,
                    id,
                    connection.clone(),
                ),
            );
            id
        }
        Inserted::Full => {
            drop(pool);
            connection.close(code::FULL, b"");
            shared.counters.links_refused_full.inc();
            return Err(Full);
        }
    };
    drop(pool);
    let task = run(shared.clone(), identity, id, connection);
    shared.tasks.spawn("link", task);
    Ok(())
}

fn loss_reason(error: Option<ConnectionError>) -> LinkLoss {
    match error {
        None | Some(ConnectionError::LocallyClosed) => LinkLoss::ClosedHere,
        Some(ConnectionError::ApplicationClosed(_) | ConnectionError::ConnectionClosed(_)) => {
            LinkLoss::ClosedByPeer
        }
        Some(ConnectionError::Reset) => LinkLoss::Reset,
        Some(ConnectionError::TimedOut) => LinkLoss::Idle,
        Some(error) => LinkLoss::Failed(error.to_string()),
    }
}

async fn run(shared: Arc<Shared>, identity: Identity, id: LinkId, connection: Connection) {
    let key = identity.key();
    let node_uid = tls::node_uid_of(&connection);
    let reason = tokio::select! {
        reason = read(&shared, &identity, &connection) => reason,
        () = shared.config.revocations.wait_until_revoked(node_uid) => {
            connection.close(code::REVOKED, b"the Node of this certificate was deleted");
            shared.counters.links_closed_revoked.inc();
            shared.report_refusal(connection.remote_address(), Refusal::Revoked.into());
            LinkLoss::Revoked
        }
        () = shared.cancel.cancelled() => return,
    };
    tracing::debug!(peer = %identity, %reason, "connection ended");
    let Ok(permit) = shared.events.reserve().await else {
        return shared.cancel.cancel();
    };
    let mut pool = shared.pool();
    if pool.remove(key, id) == Removed::Last {
        permit.send(Event::LinkDown { peer: key, reason });
        shared.counters.links_down.inc();
    }
}

/// Reads datagrams and accepts streams until the connection ends.
async fn read(shared: &Arc<Shared>, identity: &Identity, connection: &Connection) -> LinkLoss {
    let key = identity.key();
    let mut strikes = 0_u32;
    loop {
        tokio::select! {
            datagram = connection.read_datagram() => match datagram {
                // An empty datagram is a ping from `resolve_duplicate`.
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => match &shared.opaque {
                    Some(queue) => count_received(shared, queue.try_send((key, bytes)).is_ok()),
                    None => strikes = handle_datagram(shared, key, &bytes, strikes),
                },
                Err(error) => return loss_reason(Some(error)),
            },
            stream = connection.accept_bi() => match stream {
                Ok((send, receive)) => sync::serve(shared, identity, connection, send, receive),
                Err(error) => return loss_reason(Some(error)),
            },
        }
        if strikes >= STRIKES_MAX {
            connection.close(code::PROTOCOL, b"malformed datagrams");
            shared.counters.links_closed_malformed.inc();
            shared.report_refusal(
                connection.remote_address(),
                RefusedReason::Handshake(format!("{identity} sent malformed datagrams")),
            );
            return LinkLoss::Malformed;
        }
    }
}

fn count_received(shared: &Shared, is_queued: bool) {
    if is_queued {
        shared.counters.frames_received.inc();
    } else {
        shared.counters.frames_dropped_queue_full.inc();
    }
}

/// Decodes a datagram and queues its frame. Returns the new number of strikes.
fn handle_datagram(shared: &Shared, from: MemberKey, bytes: &[u8], strikes: u32) -> u32 {
    match decode_frame(bytes) {
        Ok(frame) => {
            count_received(shared, shared.emit_lossy(Event::Frame { from, frame }));
            strikes.saturating_sub(1)
        }
        // Version skew is no strike, because links must not flap during a rolling upgrade.
        Err(DecodeError::Version { .. } | DecodeError::Unknown { .. }) => {
            shared.counters.frames_other_version.inc();
            strikes
        }
        Err(_) => {
            shared.counters.frames_malformed.inc();
            strikes + 1
        }
    }
}

/// Closes one of two connections to a peer, once both sides have both.
///
/// It pings the older connection. If that gets no response or a stateless reset, as after a restart
/// of the peer, the newer one is kept regardless of which side dialled it.
async fn resolve_duplicate(
    shared: Arc<Shared>,
    peer: Identity,
    older: Link<Connection>,
    newer: LinkId,
    newer_connection: Connection,
) {
    let datagrams_received = |connection: &Connection| connection.stats().udp_rx.datagrams;
    let before = datagrams_received(&older.connection);
    let pings = async {
        for _ in 0..DUPLICATE_PINGS {
            // A failed send means that the older connection is closed, which the `select!` handles.
            let _ = older.connection.send_datagram(Bytes::new());
            tokio::time::sleep(DUPLICATE_GRACE / DUPLICATE_PINGS).await;
        }
    };
    let both_open = tokio::select! {
        () = pings => true,
        _ = older.connection.closed() => false,
        _ = newer_connection.closed() => false,
        () = shared.cancel.cancelled() => return,
    };
    if both_open {
        let older_is_alive = datagrams_received(&older.connection) > before;
        let loser = shared
            .pool()
            .resolve_duplicate(peer.key(), older.id, newer, older_is_alive);
        if let Some(loser) = loser {
            loser.close(code::DUPLICATE, b"");
        }
        let [first, second] =
            [&older.connection, &newer_connection].map(Connection::remote_address);
        if older_is_alive && first.ip() != second.ip() {
            shared.counters.links_of_namesakes.inc();
            let (peer, elsewhere) = (Box::new(peer), first.ip());
            shared.report_refusal(second, RefusedReason::Namesake { peer, elsewhere });
        }
    }
    shared.counters.links_settled.inc();
}
