//! Accepts incoming connections.

use std::sync::Arc;

use quinn::{Connection, Incoming};
use swimlet_protocol::Identity;
use tokio::time::timeout;

use crate::admission::{Admit, Ticket};
use crate::endpoint::Bound;
use crate::enrol;
use crate::event::{Refusal, RefusedReason};
use crate::link;
use crate::shared::Shared;
use crate::tls;

/// Between the closing of the endpoints and the end of their tasks, at a shutdown.
const SHUTDOWN_GRACE: std::time::Duration = std::time::Duration::from_millis(500);

/// Accepts on one endpoint until the transport stops. Its end stops the transport.
pub(crate) async fn run(shared: Arc<Shared>, bound: Bound) {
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

fn admit(shared: &Arc<Shared>, incoming: Incoming) {
    let proven = incoming.remote_address_validated();
    let counters = &shared.counters;
    match shared
        .admission
        .decide(incoming.remote_address().ip(), proven)
    {
        Admit::Begin(ticket) => {
            counters.handshakes_accepted.inc();
            shared
                .tasks
                .spawn(handshake(shared.clone(), incoming, ticket));
        }
        Admit::Retry => {
            counters.handshakes_retried.inc();
            // An address that is not proven may always be asked to retry.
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

/// Who has come.
enum Arrival {
    /// A member, by its certificate.
    Member(Identity, Connection),
    /// A node that has none yet.
    Enrolling(Connection),
}

async fn handshake(shared: Arc<Shared>, incoming: Incoming, ticket: Ticket) {
    let remote = incoming.remote_address();
    let begun = async {
        let credentials = shared.store.current();
        let (crypto, outcome) =
            tls::server(&shared.config, &credentials).map_err(RefusedReason::Handshake)?;
        let mut config = shared.server.clone();
        config.crypto = crypto;
        let failed = |error: quinn::ConnectionError| match outcome.get() {
            Some(Err(refusal)) => RefusedReason::Certificate(refusal.clone()),
            Some(Ok(_)) | None => RefusedReason::Handshake(error.to_string()),
        };
        let connecting = incoming.accept_with(Arc::new(config)).map_err(failed)?;
        let connection = connecting.await.map_err(failed)?;
        if tls::is_enrolment(&connection) {
            return Ok(Arrival::Enrolling(connection));
        }
        match outcome.get() {
            Some(Ok(identity)) => Ok(Arrival::Member(identity.clone(), connection)),
            // A member has a certificate.
            Some(Err(_)) | None => Err(RefusedReason::Handshake("no certificate".to_owned())),
        }
    };
    let begun = tokio::select! {
        begun = timeout(shared.config.handshake_timeout, begun) => begun,
        () = shared.cancel.cancelled() => return,
    };
    drop(ticket);
    let reason = match begun {
        Ok(Ok(Arrival::Enrolling(connection))) => return enrol::serve(&shared, connection).await,
        Ok(Ok(Arrival::Member(identity, connection))) => {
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
    shared.refused(remote, reason);
}
