//! Fetches the revocation list from aggregators over a stream, and serves it.

use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, SendStream};
use swimlet_protocol::{Bounded, HourDigest, REVOKED_HOURS_MAX, Role, StreamMessage};
use tokio::time::{Instant, sleep, timeout};

use crate::shared::Shared;
use crate::stream::{SyncError, read, stream_failed, write};

/// The maximum number of hours in a response: all of the requester's and all of the responder's.
const RESPONSE_HOURS_MAX: usize = 2 * REVOKED_HOURS_MAX;

/// Fetches the list periodically until the transport stops.
pub(crate) async fn keep_current(shared: Arc<Shared>) {
    tokio::select! {
        () = fetch_periodically(&shared) => {}
        () = shared.cancel.cancelled() => {}
    }
}

async fn fetch_periodically(shared: &Shared) {
    let started = Instant::now();
    let interval = shared.config.revocation_interval;
    let revocations = &shared.config.revocations;
    loop {
        let fetched = fetch(shared).await;
        // Stop waiting eventually: all aggregators may have just started, or this may be the only
        // one.
        if fetched || started.elapsed() >= interval / 2 {
            revocations.set_complete();
        }
        if shared.config.identity.role == Role::Aggregator {
            revocations.remove_expired();
        }
        sleep(next_delay(interval, fetched, shared.own.0)).await;
    }
}

/// The delay until the next fetch, spread out among members that started together.
fn next_delay(interval: Duration, fetched: bool, key: u64) -> Duration {
    if fetched {
        interval.mul_f64(0.5 + key as f64 / u64::MAX as f64)
    } else {
        interval / 15
    }
}

/// Fetches from linked aggregators: an agent from one, an aggregator from all. Returns whether any
/// answered.
async fn fetch(shared: &Shared) -> bool {
    let is_agent = shared.config.identity.role == Role::Agent;
    let aggregators = shared.pool().with_role(Role::Aggregator);
    let mut fetched = false;
    for connection in aggregators {
        let result = timeout(shared.config.sync_timeout, fetch_from(shared, &connection)).await;
        match result.unwrap_or(Err(SyncError::Timeout)) {
            Ok(()) => fetched = true,
            Err(error) => tracing::debug!(%error, "cannot fetch revocations from an aggregator"),
        }
        if fetched && is_agent {
            break;
        }
    }
    fetched
}

async fn fetch_from(shared: &Shared, aggregator: &Connection) -> Result<(), SyncError> {
    let revocations = &shared.config.revocations;
    let is_aggregator = shared.config.identity.role == Role::Aggregator;
    let digests = Bounded::fill(&mut revocations.digests().into_iter());
    let (mut send, mut receive) = aggregator.open_bi().await.map_err(stream_failed)?;
    write(&mut send, &StreamMessage::RevokedRequest(digests)).await?;
    send.finish().map_err(stream_failed)?;
    for _ in 0..=RESPONSE_HOURS_MAX {
        match read(&mut receive).await? {
            StreamMessage::Revoked(Some(hour)) => revocations.apply(hour, is_aggregator),
            StreamMessage::Revoked(None) => return Ok(()),
            _ => {
                return Err(SyncError::Protocol(
                    "unexpected response to a revocation request".to_owned(),
                ));
            }
        }
    }
    Err(SyncError::Protocol(
        "the revocation list is too long".to_owned(),
    ))
}

/// Serves a member's request for the list.
pub(crate) async fn respond(
    shared: &Shared,
    peer_digests: &[HourDigest],
    send: &mut SendStream,
) -> Result<(), SyncError> {
    if shared.config.identity.role != Role::Aggregator {
        return Err(SyncError::Protocol(
            "revocations were requested from an agent".to_owned(),
        ));
    }
    let revocations = &shared.config.revocations;
    // A new aggregator's list is incomplete. An empty stream makes the member try another one.
    if revocations.is_complete() {
        for hour in revocations.differing_hours(peer_digests) {
            write(send, &StreamMessage::Revoked(Some(hour))).await?;
        }
        write(send, &StreamMessage::Revoked(None)).await?;
    }
    Ok(())
}
