//! Accepts incoming connections.

use std::sync::Arc;

use quinn::{Connection, Incoming};
use swimlet_protocol::Identity;
use tokio::time::{Instant, timeout};

use crate::ack_delay::WithAckDelay;
use crate::admission::{Admit, Permit};
use crate::endpoint::BoundEndpoint;
use crate::enrol;
use crate::event::{Refusal, RefusedReason};
use crate::link;
use crate::shared::Shared;
use crate::tls;

/// How long after an endpoint closes the cancellation may arrive and still count as a shutdown.
const SHUTDOWN_GRACE: std::time::Duration = std::time::Duration::from_millis(500);
/// The number of tasks between a dial's first packet and the response. Each waits about as long for the CPU.
const HANDSHAKE_TASKS: u32 = 4;

/// Accepts connections on one endpoint until the transport stops. If the endpoint fails, this stops
/// the transport.
pub(crate) async fn run(shared: Arc<Shared>, bound: BoundEndpoint) {
    loop {
        let incoming = tokio::select! {
            incoming = bound.endpoint.accept() => incoming,
            () = shared.cancel.cancelled() => return,
        };
        let Some(incoming) = incoming else {
            // A shutdown closes the endpoints right before it cancels their tasks.
            if timeout(SHUTDOWN_GRACE, shared.cancel.cancelled())
                .await
                .is_ok()
            {
                return;
            }
            tracing::error!(address = %bound.address, "the QUIC endpoint stopped");
            return shared.cancel.cancel();
        };
        admit(&shared, incoming);
    }
}

pub(crate) fn admit(shared: &Arc<Shared>, incoming: Incoming) {
    let validated = incoming.remote_address_validated();
    let counters = &shared.counters;
    match shared
        .admission
        .decide(incoming.remote_address().ip(), validated)
    {
        Admit::Begin(permit) => {
            let task = handshake(shared.clone(), incoming, permit, Instant::now());
            shared.tasks.spawn_request(task);
        }
        Admit::Retry => {
            counters.handshakes_retried.inc();
            // `retry` fails only for an address that is already validated.
            let _ = incoming.retry();
        }
        Admit::Refuse => {
            counters.handshakes_refused.inc();
            incoming.refuse();
        }
        Admit::Ignore => {
            counters.handshakes_ignored.inc();
            incoming.ignore();
        }
    }
}

/// The client of a completed handshake.
enum Client {
    /// A member, identified by its certificate.
    Member(Identity, Connection),
    /// A node that is requesting its certificate.
    Enrolling(Connection),
}

async fn handshake(shared: Arc<Shared>, incoming: Incoming, permit: Permit, queued_at: Instant) {
    // The dial would time out before the response. Such wasted handshakes can keep a member late for good.
    if queued_at.elapsed() * HANDSHAKE_TASKS > shared.config.dial_attempt_timeout {
        shared.counters.handshakes_ignored.inc();
        return incoming.ignore();
    }
    shared.counters.handshakes_accepted.inc();
    let remote = incoming.remote_address();
    let accepting = async {
        let credentials = shared.store.current();
        let (crypto, outcome) =
            tls::server(&shared.config, &credentials).map_err(RefusedReason::Handshake)?;
        let mut config = shared.server.clone();
        config.crypto = Arc::new(WithAckDelay(crypto));
        let failed = |error: quinn::ConnectionError| match outcome.get() {
            Some(Err(refusal)) => RefusedReason::Certificate(refusal.clone()),
            Some(Ok(_)) | None => RefusedReason::Handshake(error.to_string()),
        };
        let connecting = incoming.accept_with(Arc::new(config)).map_err(failed)?;
        let connection = connecting.await.map_err(failed)?;
        if tls::is_enrolment(&connection) {
            return Ok(Client::Enrolling(connection));
        }
        match outcome.get() {
            Some(Ok(identity)) => Ok(Client::Member(identity.clone(), connection)),
            // Only enrolment is allowed without a client certificate.
            Some(Err(_)) | None => Err(RefusedReason::Handshake("no certificate".to_owned())),
        }
    };
    let accepted = tokio::select! {
        accepted = timeout(shared.config.handshake_timeout, accepting) => accepted,
        () = shared.cancel.cancelled() => return,
    };
    drop(permit);
    let reason = match accepted {
        Ok(Ok(Client::Enrolling(connection))) => return enrol::serve(&shared, connection).await,
        Ok(Ok(Client::Member(identity, connection))) => {
            match link::establish(&shared, identity, connection, false).await {
                Ok(()) => return,
                Err(link::Full) => RefusedReason::LinksFull,
            }
        }
        Ok(Err(reason)) => {
            shared.counters.handshakes_failed.inc();
            if reason == RefusedReason::Certificate(Refusal::Revoked) {
                shared.counters.handshakes_revoked.inc();
            }
            reason
        }
        Err(_) => {
            shared.counters.handshakes_stalled.inc();
            RefusedReason::Stalled
        }
    };
    shared.report_refusal(remote, reason);
}
