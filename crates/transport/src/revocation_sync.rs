//! Fetches the revocation list from aggregators over a stream, and serves it.

use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, SendStream};
use swimlet_protocol::revocation::{HourDigest, REVOKED_HOURS_MAX};
use swimlet_protocol::{Bounded, Role, StreamMessage};
use tokio::time::{Instant, sleep, timeout};

use crate::shared::Shared;
use crate::stream::{SyncError, broke, read, write};

/// Most hours in one answer: all of ours and all of theirs.
const ANSWERS_MAX: usize = 2 * REVOKED_HOURS_MAX;

/// Fetches the list periodically until the transport stops.
pub(crate) async fn keep_current(shared: Arc<Shared>) {
    tokio::select! {
        () = fetch_periodically(&shared) => {}
        () = shared.cancel.cancelled() => {}
    }
}

async fn fetch_periodically(shared: &Shared) {
    let begun = Instant::now();
    let interval = shared.config.revocation_interval;
    let revocations = &shared.config.revocations;
    loop {
        let learnt = learn(shared).await;
        // All aggregators may be new, or there is but one.
        if learnt || begun.elapsed() >= interval / 2 {
            revocations.set_complete();
        }
        if shared.config.identity.role == Role::Aggregator {
            revocations.forget_old();
        }
        sleep(pause(interval, learnt, shared.own.0)).await;
    }
}

/// The delay until the next fetch, spread out among members that started together.
fn pause(interval: Duration, learnt: bool, key: u64) -> Duration {
    if learnt {
        interval.mul_f64(0.5 + key as f64 / u64::MAX as f64)
    } else {
        interval / 15
    }
}

/// Fetches from linked aggregators: an agent from one, an aggregator from all. Returns whether any
/// answered.
async fn learn(shared: &Shared) -> bool {
    let is_agent = shared.config.identity.role == Role::Agent;
    let aggregators = shared.pool().linked(Role::Aggregator);
    let mut learnt = false;
    for connection in aggregators {
        let asked = timeout(shared.config.sync_timeout, ask(shared, &connection)).await;
        match asked.unwrap_or(Err(SyncError::Timeout)) {
            Ok(()) => learnt = true,
            Err(error) => tracing::debug!(%error, "cannot fetch revocations from an aggregator"),
        }
        if learnt && is_agent {
            break;
        }
    }
    learnt
}

async fn ask(shared: &Shared, aggregator: &Connection) -> Result<(), SyncError> {
    let revocations = &shared.config.revocations;
    let is_aggregator = shared.config.identity.role == Role::Aggregator;
    let known = Bounded::fill(&mut revocations.digests().into_iter());
    let (mut send, mut receive) = aggregator.open_bi().await.map_err(broke)?;
    write(&mut send, &StreamMessage::RevokedRequest(known)).await?;
    send.finish().map_err(broke)?;
    for _ in 0..=ANSWERS_MAX {
        match read(&mut receive).await? {
            StreamMessage::Revoked(Some(hour)) => revocations.take(hour, is_aggregator),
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
pub(crate) async fn answer(
    shared: &Shared,
    theirs: &[HourDigest],
    mut send: SendStream,
) -> Result<(), SyncError> {
    if shared.config.identity.role != Role::Aggregator {
        return Err(SyncError::Protocol(
            "revocations were requested from an agent".to_owned(),
        ));
    }
    let revocations = &shared.config.revocations;
    // A new aggregator's list is incomplete. An empty stream makes the member try another one.
    if revocations.is_complete() {
        for hour in revocations.differing(theirs) {
            write(&mut send, &StreamMessage::Revoked(Some(hour))).await?;
        }
        write(&mut send, &StreamMessage::Revoked(None)).await?;
    }
    send.finish().map_err(broke)?;
    send.stopped().await.map_err(broke)?;
    Ok(())
}
