//! Outgoing connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, ConnectionError, TransportErrorCode};
use swimlet_protocol::{ADDRESSES_MAX, Identity, SyncRequest, lock};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::config::Config;
use crate::endpoint::client_config;
use crate::event::{DialError, Event, JoinError, Refusal};
use crate::link;
use crate::shared::Shared;
use crate::sync;
use crate::tls::{self, Expect, VerifyOutcome};

/// The delay before retrying a peer that refused the connection as busy. It doubles with each
/// refusal, or thousands of retries would keep that peer busy.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The initial and maximum interval between polls for handshake confirmation.
const CONFIRM_POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(64)];

/// Dials `peer` at each address in turn, and emits `LinkUp` or `DialFailed`.
pub(crate) async fn dial(
    shared: Arc<Shared>,
    peer: Identity,
    addresses: Vec<SocketAddr>,
    permit: OwnedSemaphorePermit,
) {
    let key = peer.key();
    let outcome = tokio::select! {
        outcome = dial_each(&shared, &peer, &addresses) => outcome,
        () = shared.cancel.cancelled() => Err(DialError::Stopping),
    };
    // Allow new dials to this peer before the owner learns of a failure.
    lock(&shared.dialling).remove(&key);
    drop(permit);
    if let Err(reason) = outcome {
        record_failure(&shared, &reason);
        tracing::debug!(%peer, %reason, "dial failed");
        shared.emit(Event::DialFailed { peer: key, reason }).await;
    }
}

/// Connects to any member at `address`, and syncs with it.
pub(crate) async fn join(
    shared: Arc<Shared>,
    address: SocketAddr,
    request: SyncRequest,
    permit: OwnedSemaphorePermit,
) {
    let connected = connect(&shared, &Expect::AnyMember, address).await;
    drop(permit);
    let reason = match connected {
        Ok((peer, connection)) => {
            match sync::request_sync(&shared, peer.key(), connection, request).await {
                Ok(()) => return,
                Err(error) => JoinError::Sync(error.to_string()),
            }
        }
        Err(error) => JoinError::Dial(error),
    };
    tracing::debug!(%address, %reason, "join failed");
    shared.emit(Event::JoinFailed { address, reason }).await;
}

/// Establishes a link to the expected peer at one address.
pub(crate) async fn connect(
    shared: &Arc<Shared>,
    expect: &Expect,
    address: SocketAddr,
) -> Result<(Identity, Connection), DialError> {
    let connecting = async {
        let Ok(_permit) = shared.dials.acquire().await else {
            return Err(DialError::Stopping);
        };
        shared.counters.dials.inc();
        let (peer, connection) = attempt(shared, expect, address).await?;
        link::establish(shared, peer.clone(), connection.clone(), true)
            .await
            .map_err(|link::Full| DialError::LinksFull)?;
        Ok((peer, connection))
    };
    let connected = tokio::select! {
        connected = connecting => connected,
        () = shared.cancel.cancelled() => Err(DialError::Stopping),
    };
    connected.inspect_err(|error| record_failure(shared, error))
}

fn record_failure(shared: &Shared, reason: &DialError) {
    shared.counters.dials_failed.inc();
    match reason {
        DialError::LinksFull => {
            tracing::warn!(
                "cannot connect to a new peer: the fixed QUIC connection limit is reached"
            )
        }
        DialError::Certificate(Refusal::Revoked) => shared.counters.handshakes_revoked.inc(),
        _ => {}
    }
}

async fn dial_each(
    shared: &Arc<Shared>,
    peer: &Identity,
    addresses: &[SocketAddr],
) -> Result<(), DialError> {
    let Ok(_permit) = shared.dials.acquire().await else {
        return Err(DialError::Stopping);
    };
    {
        let pool = shared.pool();
        // While this dial waited, the peer may have dialled us.
        if pool.current(peer.key()).is_some() {
            return Ok(());
        }
        if pool.is_full() {
            return Err(DialError::LinksFull);
        }
    }
    shared.counters.dials.inc();
    let expect = Expect::Exactly(peer.clone());
    let mut last_error = DialError::NoAddress;
    for &address in addresses.iter().take(ADDRESSES_MAX) {
        match attempt(shared, &expect, address).await {
            Ok((peer, connection)) => {
                return link::establish(shared, peer, connection, true)
                    .await
                    .map_err(|link::Full| DialError::LinksFull);
            }
            // Skip an IP family that has no local socket, and keep the error of an address that was
            // tried.
            Err(DialError::NoAddress) => {}
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Tries one address. It waits `dial_attempt_timeout` for a first response, and `handshake_timeout`
/// for the whole handshake.
///
/// Handshakes are slow if either side is starved of CPU. Aborting one wastes the work of both
/// sides, and a retry is no faster, so a member that needs 20 links would never establish any.
async fn attempt(
    shared: &Arc<Shared>,
    expect: &Expect,
    address: SocketAddr,
) -> Result<(Identity, Connection), DialError> {
    let mut busy = false;
    let attempts = async {
        let mut delay = BUSY_RETRY_DELAY;
        loop {
            match handshake(shared, expect, address).await {
                Err(DialError::Busy) => {
                    busy = true;
                    shared.counters.dials_put_off.inc();
                    tokio::time::sleep(delay).await;
                    delay *= 2;
                }
                outcome => return outcome,
            }
        }
    };
    let Config {
        dial_attempt_timeout,
        handshake_timeout,
        ..
    } = shared.config;
    match timeout(handshake_timeout.max(dial_attempt_timeout), attempts).await {
        Ok(outcome) => outcome,
        Err(_) if busy => Err(DialError::Busy),
        Err(_) => Err(DialError::Timeout),
    }
}

async fn handshake(
    shared: &Arc<Shared>,
    expect: &Expect,
    address: SocketAddr,
) -> Result<(Identity, Connection), DialError> {
    let bound = shared.endpoint_for(address).ok_or(DialError::NoAddress)?;
    let credentials = shared.store.current();
    let (crypto, outcome) =
        tls::client(&shared.config, expect.clone(), credentials).map_err(DialError::Failed)?;
    let config = client_config(crypto, shared.transport.clone());
    let mut connecting = bound
        .endpoint
        .connect_with(config, address, tls::SERVER_NAME)
        .map_err(|error| DialError::Failed(error.to_string()))?;
    let failed = |error: ConnectionError| {
        if tls::is_revoked_by_aggregator(&error, &outcome) {
            shared.certificate_revoked.notify_one();
        }
        dial_error(error, &outcome)
    };
    let response = timeout(
        shared.config.dial_attempt_timeout,
        connecting.handshake_data(),
    );
    // The next step reports a failed handshake.
    let _ = response.await.map_err(|_| DialError::Timeout)?;
    let connection = connecting.await.map_err(failed)?;
    wait_for_confirmation(&connection).await.map_err(failed)?;
    match outcome.get() {
        Some(Ok(identity)) => Ok((identity.clone(), connection)),
        // Every handshake that completes has verified the peer's certificate.
        Some(Err(_)) | None => Err(DialError::Failed("no certificate was verified".to_owned())),
    }
}

/// Waits until the peer has accepted our certificate too.
///
/// In TLS 1.3 the client finishes before the server has verified the client certificate. Without
/// this wait, a link to a peer that rejects us would be reported up, and down one round trip later.
/// HANDSHAKE_DONE (RFC 9001, §4.1.2) confirms the handshake, but quinn exposes it only in its
/// statistics, so this polls them.
async fn wait_for_confirmation(connection: &Connection) -> Result<(), ConnectionError> {
    let [mut interval, interval_max] = CONFIRM_POLL_INTERVALS;
    while connection.stats().frame_rx.handshake_done == 0 {
        tokio::select! {
            error = connection.closed() => return Err(error),
            () = tokio::time::sleep(interval) => interval = (interval * 2).min(interval_max),
        }
    }
    Ok(())
}

/// Converts a connection error to a dial error. Our rejection of the peer's certificate takes
/// precedence.
pub(crate) fn dial_error(error: ConnectionError, outcome: &VerifyOutcome) -> DialError {
    match outcome.get() {
        Some(Err(Refusal::Ourselves)) => return DialError::Ourselves,
        Some(Err(refusal)) => return DialError::Certificate(refusal.clone()),
        Some(Ok(_)) | None => {}
    }
    match error {
        ConnectionError::TimedOut => DialError::Timeout,
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
        {
            DialError::Busy
        }
        error @ (ConnectionError::ConnectionClosed(_) | ConnectionError::ApplicationClosed(_)) => {
            DialError::TurnedAway(error.to_string())
        }
        error => DialError::Failed(error.to_string()),
    }
}
