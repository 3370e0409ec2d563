//! Enrolment: a node without a certificate presents a token, and an aggregator has its key signed.
//!
//! It uses a separate connection with its own application protocol and no client certificate: one
//! stream, one request, one response. The aggregator presents its certificate, so the token reaches
//! no other party. The transport's owner decides which name a requester may have: see
//! [`Enrolment`].

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, Endpoint, SendStream, TransportConfig};
use swimlet_protocol::{
    Bounded, CHAIN_BYTES_MAX, ENROL_BYTES_MAX, EnrolMessage, Identity, REASON_BYTES_MAX,
    decode_enrol, encode_enrol,
};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::admission::Admit;
use crate::ca::{self, IssueError, Issued};
use crate::code;
use crate::credentials::{CredentialsError, Trust};
use crate::dial::dial_error;
use crate::endpoint::client_config;
pub use crate::enrol_request::{Enrolment, Proof};
use crate::event::DialError;
use crate::shared::Shared;
use crate::tls;

/// The maximum number of concurrent enrolments. Each holds about 20 KB while it waits for the API
/// server.
pub(crate) const CONCURRENT_MAX: usize = 64;
/// The limit per source address. A node needs only one, and a single pod must not use up all slots.
pub(crate) const CONCURRENT_PER_IP_MAX: usize = 2;
/// The refusal reason when the owner's queue is full or the owner drops the request.
const BUSY_REASON: &str = "too many concurrent enrolments; try again";
/// How long a connected node has to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The handshake timeout. It is short because another aggregator may be reachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a whole enrolment, including the handshake and the API request.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Why a node got no certificate.
#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    /// The CA bundle that authenticates aggregators is invalid.
    #[error(transparent)]
    Authorities(#[from] CredentialsError),
    /// The key or the signing request could not be generated.
    #[error(transparent)]
    Request(#[from] IssueError),
    /// The token is too long, or is not valid UTF-8.
    #[error("invalid token: {0}")]
    Token(String),
    /// The aggregator was unreachable, or the peer is not an aggregator.
    #[error("cannot connect: {0}")]
    Dial(#[from] DialError),
    /// The aggregator refused the request, for the given reason.
    #[error("refused: {0}")]
    Refused(String),
    /// The connection failed, or the response was invalid.
    #[error("invalid response: {0}")]
    Broken(String),
}

/// Requests a certificate for `identity` from the aggregator at `seed`, authenticating with
/// `token`. The private key is generated locally and never sent.
///
/// # Errors
/// See [`EnrolError`]. The call times out after 15 s.
pub async fn enrol(
    identity: &Identity,
    authorities_pem: &[u8],
    seed: SocketAddr,
    token: &str,
) -> Result<Issued, EnrolError> {
    let trust = Arc::new(Trust::parse(authorities_pem)?);
    let (key_pem, csr) = ca::signing_request(identity)?;
    let request = EnrolMessage::Request {
        token: Bounded::try_from(token.as_bytes().to_vec()).map_err(invalid_token)?,
        csr: Bounded::try_from(csr).map_err(invalid_token)?,
    };
    let response = timeout(TIMEOUT, send_request(identity, trust, seed, &request)).await;
    match response.map_err(|_| DialError::Timeout)?? {
        EnrolMessage::Signed { chain } => Ok(Issued {
            certificate_pem: text(&chain),
            key_pem,
        }),
        EnrolMessage::Refused { reason } => Err(EnrolError::Refused(text(&reason))),
        EnrolMessage::Request { .. } => Err(EnrolError::Broken(
            "received a request instead of a response".to_owned(),
        )),
    }
}

async fn send_request(
    identity: &Identity,
    trust: Arc<Trust>,
    seed: SocketAddr,
    request: &EnrolMessage,
) -> Result<EnrolMessage, EnrolError> {
    let (crypto, outcome) = tls::enrolling_client(identity, trust).map_err(DialError::Failed)?;
    let any: IpAddr = if seed.is_ipv6() {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    let endpoint = Endpoint::client(SocketAddr::new(any, 0)).map_err(dial_failed)?;
    let mut transport = TransportConfig::default();
    // Members drop packets above their advertised maximum UDP payload size.
    transport.mtu_discovery_config(None);
    let connecting = endpoint
        .connect_with(
            client_config(crypto, Arc::new(transport)),
            seed,
            tls::SERVER_NAME,
        )
        .map_err(dial_failed)?;
    let connection = timeout(CONNECT_TIMEOUT, connecting)
        .await
        .map_err(|_| DialError::Timeout)?
        .map_err(|error| dial_error(error, &outcome))?;
    let (mut send, mut receive) = connection.open_bi().await.map_err(exchange_failed)?;
    let bytes = encode_enrol(request).map_err(exchange_failed)?;
    send.write_all(&bytes).await.map_err(exchange_failed)?;
    send.finish().map_err(exchange_failed)?;
    let bytes = receive
        .read_to_end(ENROL_BYTES_MAX)
        .await
        .map_err(exchange_failed)?;
    // The endpoint's task sends this, and ends once the connection has drained.
    connection.close(code::NOT_NEEDED, b"");
    decode_enrol(&bytes).map_err(exchange_failed)
}

/// Serves one enrolment connection.
pub(crate) async fn serve(shared: &Shared, connection: Connection) {
    let counters = &shared.counters;
    let ip = connection.remote_address().ip();
    let Admit::Begin(_permit) = shared.enrolling.decide(ip, true) else {
        counters.enrolments_over_limit.inc();
        return connection.close(code::BUSY, b"too many concurrent enrolments");
    };
    let served = tokio::select! {
        served = timeout(TIMEOUT, respond(shared, &connection)) => served,
        () = shared.cancel.cancelled() => return,
    };
    let error = match served {
        Ok(Ok(true)) => return counters.enrolments_signed.inc(),
        Ok(Ok(false)) => return counters.enrolments_refused.inc(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".to_owned(),
    };
    counters.enrolments_failed.inc();
    tracing::debug!(remote = %connection.remote_address(), error, "enrolment failed");
    connection.close(code::PROTOCOL, b"");
}

/// Passes the request to the owner and sends its response. Returns whether a certificate was
/// issued.
async fn respond(shared: &Shared, connection: &Connection) -> Result<bool, EnrolError> {
    let received = timeout(REQUEST_TIMEOUT, read_request(connection)).await;
    let (mut send, proof) = received.map_err(|_| exchange_failed("no request received"))??;
    let (sender, response) = oneshot::channel();
    let enrolment = Enrolment {
        remote: connection.remote_address(),
        proof,
        answer: sender,
    };
    let enrolments = shared.config.enrolments.as_ref();
    let outcome = match enrolments.map(|queue| queue.try_send(enrolment)) {
        Some(Ok(())) => response
            .await
            .unwrap_or_else(|_| Err(BUSY_REASON.to_owned())),
        Some(Err(_)) | None => {
            shared.counters.enrolments_over_limit.inc();
            Err(BUSY_REASON.to_owned())
        }
    };
    let is_signed = outcome.is_ok();
    let message = match outcome {
        Ok(chain) => EnrolMessage::Signed {
            chain: Bounded::<_, CHAIN_BYTES_MAX>::try_from(chain.into_bytes())
                .map_err(exchange_failed)?,
        },
        Err(reason) => EnrolMessage::Refused {
            reason: Bounded::<_, REASON_BYTES_MAX>::fill(&mut reason.into_bytes().into_iter()),
        },
    };
    let bytes = encode_enrol(&message).map_err(exchange_failed)?;
    send.write_all(&bytes).await.map_err(exchange_failed)?;
    send.finish().map_err(exchange_failed)?;
    // Wait until the node has acknowledged the whole response.
    send.stopped().await.map_err(exchange_failed)?;
    Ok(is_signed)
}

async fn read_request(connection: &Connection) -> Result<(SendStream, Proof), EnrolError> {
    let (send, mut receive) = connection.accept_bi().await.map_err(exchange_failed)?;
    let bytes = receive
        .read_to_end(ENROL_BYTES_MAX)
        .await
        .map_err(exchange_failed)?;
    let EnrolMessage::Request { token, csr } = decode_enrol(&bytes).map_err(exchange_failed)?
    else {
        return Err(exchange_failed("received a response instead of a request"));
    };
    let token = String::from_utf8(token.into_vec())
        .map_err(|_| EnrolError::Token("not valid UTF-8".to_owned()))?;
    let csr = csr.into_vec();
    Ok((send, Proof { token, csr }))
}

fn invalid_token(error: impl std::fmt::Display) -> EnrolError {
    EnrolError::Token(error.to_string())
}

fn dial_failed(error: impl std::fmt::Display) -> DialError {
    DialError::Failed(error.to_string())
}

fn exchange_failed(error: impl std::fmt::Display) -> EnrolError {
    EnrolError::Broken(error.to_string())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
