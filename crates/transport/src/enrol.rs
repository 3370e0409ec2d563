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
use swimlet_protocol::codec::{decode_enrol, encode_enrol};
use swimlet_protocol::enrol::{CHAIN_BYTES_MAX, ENROL_BYTES_MAX, EnrolMessage, REASON_BYTES_MAX};
use swimlet_protocol::{Bounded, Identity};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::admission::Admit;
use crate::ca::{self, IssueError, Issued};
use crate::code;
use crate::credentials::{CredentialsError, Trust};
use crate::dial::error_of;
use crate::endpoint::client_config;
pub use crate::enrol_request::{Enrolment, Proof};
use crate::event::DialError;
use crate::shared::Shared;
use crate::tls;

/// Enrolments that an aggregator has under way: each holds some 20 KB, and waits for the API server.
pub(crate) const AT_ONCE: usize = 64;
/// The same from one address: a node needs one, and no pod may take the places of all nodes.
pub(crate) const AT_ONCE_FROM_ONE_IP: usize = 2;
/// What those are told for whom there is no place.
const LATER: &str = "too many concurrent enrolments; try again";
/// How long a node may take to ask, once it is connected.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an aggregator has to answer at all: the next one may be alive.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long one may take, a handshake and a question to the API server included.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Why a node got no certificate.
#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    /// The CA bundle by which aggregators are known cannot be used.
    #[error(transparent)]
    Authorities(#[from] CredentialsError),
    /// No key or no signing request could be made.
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

/// Asks the aggregator at `seed` for a certificate of `who`, whose proof is `token`. The private
/// key is made here and stays here.
///
/// # Errors
/// See [`EnrolError`]. It takes 15 s at most.
pub async fn enrol(
    who: &Identity,
    authorities_pem: &[u8],
    seed: SocketAddr,
    token: &str,
) -> Result<Issued, EnrolError> {
    let trust = Arc::new(Trust::parse(authorities_pem)?);
    let (key_pem, csr) = ca::request(who)?;
    let question = EnrolMessage::Request {
        token: Bounded::try_from(token.as_bytes().to_vec()).map_err(too_long)?,
        csr: Bounded::try_from(csr).map_err(too_long)?,
    };
    let answer = timeout(TIMEOUT, ask(who, trust, seed, &question)).await;
    match answer.map_err(|_| DialError::Timeout)?? {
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

async fn ask(
    who: &Identity,
    trust: Arc<Trust>,
    seed: SocketAddr,
    question: &EnrolMessage,
) -> Result<EnrolMessage, EnrolError> {
    let (crypto, outcome) = tls::enrolling_client(who, trust).map_err(DialError::Failed)?;
    let any: IpAddr = if seed.is_ipv6() {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    let endpoint = Endpoint::client(SocketAddr::new(any, 0)).map_err(unstarted)?;
    let mut transport = TransportConfig::default();
    // Members take no larger packets than they announce.
    transport.mtu_discovery_config(None);
    let connecting = endpoint
        .connect_with(
            client_config(crypto, Arc::new(transport)),
            seed,
            tls::SERVER_NAME,
        )
        .map_err(unstarted)?;
    let connection = timeout(CONNECT_TIMEOUT, connecting)
        .await
        .map_err(|_| DialError::Timeout)?
        .map_err(|error| error_of(error, &outcome))?;
    let (mut send, mut receive) = connection.open_bi().await.map_err(broke)?;
    let bytes = encode_enrol(question).map_err(broke)?;
    send.write_all(&bytes).await.map_err(broke)?;
    send.finish().map_err(broke)?;
    let bytes = receive.read_to_end(ENROL_BYTES_MAX).await.map_err(broke)?;
    connection.close(code::UNWANTED, b"");
    endpoint.wait_idle().await;
    decode_enrol(&bytes).map_err(broke)
}

/// Serves a node that has come to enrol.
pub(crate) async fn serve(shared: &Shared, connection: Connection) {
    let counters = &shared.counters;
    let ip = connection.remote_address().ip();
    let Admit::Begin(_place) = shared.enrolling.decide(ip, true) else {
        counters.enrolments_over_limit.inc();
        return connection.close(code::BUSY, b"too many concurrent enrolments");
    };
    let served = tokio::select! {
        served = timeout(TIMEOUT, answer(shared, &connection)) => served,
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

/// Reads the question, has it answered, and says whether it was with a certificate.
async fn answer(shared: &Shared, connection: &Connection) -> Result<bool, EnrolError> {
    let asked = timeout(QUESTION_TIMEOUT, question(connection)).await;
    let (mut send, proof) = asked.map_err(|_| broke("no request received"))??;
    let (sender, answered) = oneshot::channel();
    let enrolment = Enrolment {
        remote: connection.remote_address(),
        proof,
        answer: sender,
    };
    let enrolments = shared.config.enrolments.as_ref();
    let outcome = match enrolments.map(|queue| queue.try_send(enrolment)) {
        Some(Ok(())) => answered.await.unwrap_or_else(|_| Err(LATER.to_owned())),
        Some(Err(_)) | None => {
            shared.counters.enrolments_over_limit.inc();
            Err(LATER.to_owned())
        }
    };
    let is_signed = outcome.is_ok();
    let message = match outcome {
        Ok(chain) => EnrolMessage::Signed {
            chain: Bounded::<_, CHAIN_BYTES_MAX>::try_from(chain.into_bytes()).map_err(broke)?,
        },
        Err(reason) => EnrolMessage::Refused {
            reason: Bounded::<_, REASON_BYTES_MAX>::fill(&mut reason.into_bytes().into_iter()),
        },
    };
    let bytes = encode_enrol(&message).map_err(broke)?;
    send.write_all(&bytes).await.map_err(broke)?;
    send.finish().map_err(broke)?;
    // Until the node has all of it.
    send.stopped().await.map_err(broke)?;
    Ok(is_signed)
}

async fn question(connection: &Connection) -> Result<(SendStream, Proof), EnrolError> {
    let (send, mut receive) = connection.accept_bi().await.map_err(broke)?;
    let bytes = receive.read_to_end(ENROL_BYTES_MAX).await.map_err(broke)?;
    let EnrolMessage::Request { token, csr } = decode_enrol(&bytes).map_err(broke)? else {
        return Err(broke("received a response instead of a request"));
    };
    let token = String::from_utf8(token.into_vec())
        .map_err(|_| EnrolError::Token("not valid UTF-8".to_owned()))?;
    let csr = csr.into_vec();
    Ok((send, Proof { token, csr }))
}

fn too_long(error: impl std::fmt::Display) -> EnrolError {
    EnrolError::Token(error.to_string())
}

fn unstarted(error: impl std::fmt::Display) -> DialError {
    DialError::Failed(error.to_string())
}

fn broke(error: impl std::fmt::Display) -> EnrolError {
    EnrolError::Broken(error.to_string())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
