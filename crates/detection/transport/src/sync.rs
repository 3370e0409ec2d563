//! State syncs over streams: one request, followed by a response in several parts.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quinn::{Connection, RecvStream, SendStream};
use swimlet_protocol::{Identity, MemberKey, StreamMessage, SyncPart, SyncRequest, lock};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::code;
use crate::event::{Event, RefusedReason};
use crate::revocation_sync;
use crate::shared::Shared;
use crate::stream::{SyncError, read, stream_failed, write};

/// The maximum number of parts in a response. 64 parts of 512 members hold 32,768, more than the
/// member table's limit.
const PARTS_MAX: usize = 64;

/// Requests a sync from `peer`, and queues each part of the response as an event.
pub(crate) async fn request_sync(
    shared: &Arc<Shared>,
    peer: MemberKey,
    connection: Connection,
    request: SyncRequest,
) -> Result<(), SyncError> {
    let Ok(_permit) = shared.outgoing_syncs.try_acquire() else {
        shared.counters.syncs_over_limit.inc();
        return Err(SyncError::TooMany);
    };
    shared.counters.syncs_asked.inc();
    let remote = connection.remote_address();
    let exchange = async {
        let (mut send, mut receive) = connection.open_bi().await.map_err(stream_failed)?;
        write(&mut send, &StreamMessage::SyncRequest(request)).await?;
        send.finish().map_err(stream_failed)?;
        for _ in 0..PARTS_MAX {
            let StreamMessage::SyncPart(part) = read(&mut receive).await? else {
                return Err(SyncError::Protocol(
                    "received a request instead of a response".to_owned(),
                ));
            };
            let more = part.more;
            shared.emit(Event::SyncAnswered { from: peer, part }).await;
            if !more {
                return Ok(());
            }
        }
        Err(SyncError::Protocol(format!("more than {PARTS_MAX} parts")))
    };
    let outcome = tokio::select! {
        outcome = timeout(shared.config.sync_timeout, exchange) => outcome,
        () = shared.cancel.cancelled() => return Err(SyncError::Stream("stopping".to_owned())),
    };
    let outcome = outcome.unwrap_or(Err(SyncError::Timeout));
    if let Err(error) = &outcome {
        shared.counters.syncs_failed.inc();
        tracing::debug!(%remote, %error, "state sync failed");
    }
    outcome
}

/// Spawns a task that serves a stream opened by a peer.
pub(crate) fn serve(
    shared: &Arc<Shared>,
    identity: &Identity,
    connection: &Connection,
    mut send: SendStream,
    receive: RecvStream,
) {
    // Dropping the streams makes the peer's request fail immediately.
    let Ok(permit) = shared.incoming_syncs.clone().try_acquire_owned() else {
        return shared.counters.syncs_over_limit.inc();
    };
    let (shared, identity, connection) = (shared.clone(), identity.clone(), connection.clone());
    shared.clone().tasks.spawn_request(async move {
        let serving = async {
            respond(&shared, &identity, &mut send, receive).await?;
            // The acknowledgement is delayed, and the next sync need not wait for it.
            drop(permit);
            send.finish().map_err(stream_failed)?;
            send.stopped().await.map(drop).map_err(stream_failed)
        };
        let served = tokio::select! {
            served = timeout(shared.config.sync_timeout, serving) => {
                served.unwrap_or(Err(SyncError::Timeout))
            }
            () = shared.cancel.cancelled() => return,
        };
        let Err(error) = served else {
            return shared.counters.syncs_answered.inc();
        };
        shared.counters.syncs_bad.inc();
        tracing::debug!(peer = %identity, %error, "cannot respond to a state sync");
        if matches!(error, SyncError::Impersonation) {
            connection.close(code::PROTOCOL, b"spoke as another member");
            shared.report_refusal(
                connection.remote_address(),
                RefusedReason::Impersonation {
                    peer: Box::new(identity),
                },
            );
        }
    });
}

/// Removes a request from `Shared::replies` when dropped.
struct PendingReply<'a> {
    shared: &'a Shared,
    token: u64,
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        lock(&self.shared.replies).remove(&self.token);
    }
}

async fn respond(
    shared: &Shared,
    identity: &Identity,
    send: &mut SendStream,
    mut receive: RecvStream,
) -> Result<(), SyncError> {
    let request = match read(&mut receive).await? {
        StreamMessage::SyncRequest(request) => request,
        StreamMessage::RevokedRequest(digests) => {
            return revocation_sync::respond(shared, &digests, send).await;
        }
        _ => {
            return Err(SyncError::Protocol(
                "received a response instead of a request".to_owned(),
            ));
        }
    };
    // A member may send only the record of the identity in its certificate.
    if !request.record.belongs_to(identity) {
        return Err(SyncError::Impersonation);
    }
    let token = shared.next_token.fetch_add(1, Ordering::Relaxed);
    let (reply, replied) = oneshot::channel();
    lock(&shared.replies).insert(token, reply);
    let _pending = PendingReply { shared, token };
    shared
        .emit(Event::SyncRequested {
            from: identity.clone(),
            token,
            request,
        })
        .await;
    let parts = replied.await.map_err(|_| SyncError::NoReply)?;
    for part in with_more_flags(parts) {
        write(send, &StreamMessage::SyncPart(part)).await?;
    }
    Ok(())
}

/// Truncates to `PARTS_MAX` and sets `more` on all parts but the last. An empty response becomes
/// one empty part.
fn with_more_flags(mut parts: Vec<SyncPart>) -> Vec<SyncPart> {
    parts.truncate(PARTS_MAX);
    if parts.is_empty() {
        parts.push(SyncPart {
            members: swimlet_protocol::Bounded::new(),
            more: false,
        });
    }
    let last = parts.len() - 1;
    for (index, part) in parts.iter_mut().enumerate() {
        part.more = index < last;
    }
    parts
}
