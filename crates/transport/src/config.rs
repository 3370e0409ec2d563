//! What a transport is started with.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{Identity, Role};
use tokio::sync::mpsc;

use crate::credentials::CredentialsError;
use crate::enrol_request::Enrolment;
use crate::event::Refusal;
use crate::revocation::Revocations;

/// Returns a new [`Config::reset_seed`] from the operating system's random number generator.
#[must_use]
pub fn random_reset_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    let random = rustls::crypto::ring::default_provider().secure_random;
    if random.fill(&mut seed).is_err() {
        tracing::warn!(
            "cannot get random bytes from the operating system; peers will take longer to \
             notice a restart of this process"
        );
    }
    seed
}

/// The configuration of a transport; [`Config::new`] sets the defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's identity. The certificate must name it, including after each rotation.
    pub identity: Identity,
    /// UDP addresses to bind, one socket each; one of either family for a
    /// dual-stack host. An IPv6 socket takes no IPv4.
    pub listen: Vec<SocketAddr>,
    /// Secret from which the stateless-reset key is derived. Kept over restarts,
    /// it lets peers notice a restart in one round trip instead of after the idle
    /// timeout; so keep it in the state directory, and each member its own.
    pub reset_seed: [u8; 32],
    /// Most links; default 4,096 for an agent, which has about 20, and 20,000 for an
    /// aggregator, which the last one of a large cluster needs: all agents go to it.
    pub links_max: usize,
    /// Most incoming handshakes at once; default 64. At about 1 ms of CPU each
    /// for both sides, they keep one core busy for 32 ms.
    pub handshakes_max: usize,
    /// Incoming handshakes above which an unvalidated address must first answer
    /// a Retry; default 16. Below it a dial is one round trip quicker.
    pub handshakes_retry_above: usize,
    /// Most incoming handshakes at once from one IP address; default 16. A host
    /// runs an agent and perhaps an aggregator, so this leaves room for restarts,
    /// and one host cannot fill `handshakes_max`. Raise it where many members
    /// share an address.
    pub handshakes_per_ip_max: usize,
    /// How long a handshake may take, in either role; default 5 s.
    pub handshake_timeout: Duration,
    /// The maximum number of concurrent outgoing dials; default 32 for an agent and 1,024 for an
    /// aggregator. An aggregator must reach thousands of members when a zone is lost, and each dead
    /// one occupies a slot for [`Config::dial_attempt_timeout`] per address.
    pub dials_max: usize,
    /// Most outgoing dials at once or waiting; default 1,024 for an agent and 4,096 for an
    /// aggregator. One more fails at once.
    pub dials_queued_max: usize,
    /// How long a dial waits for any response at one address before it tries the next; default 1 s.
    /// A peer that responds has [`Config::handshake_timeout`], measured from the same start.
    pub dial_attempt_timeout: Duration,
    /// The maximum number of concurrent syncs in each direction; default 16. A response with 5,000
    /// members is about 2 MB.
    pub syncs_max: usize,
    /// How long one sync may take, in either role; default 10 s.
    pub sync_timeout: Duration,
    /// How long a link may carry nothing; default 60 s, at least. Probes come
    /// each second or ten; QUIC's own keep-alive is off.
    pub idle_timeout: Duration,
    /// Capacity of the event queue; default 8,192. Frames leave the last 1,024
    /// places to link events and are dropped, counted, when the rest is full.
    pub events_max: usize,
    /// The queue for certificate requests from enrolling nodes; default `None`, which rejects them.
    /// Only an aggregator that can sign certificates sets it.
    pub enrolments: Option<mpsc::Sender<Enrolment>>,
    /// The revocation list. On an aggregator the owner keeps it current; other members fetch it.
    pub revocations: Revocations,
    /// The average interval between fetches of the revocation list from an aggregator; default
    /// 60 s.
    pub revocation_interval: Duration,
    /// The interval between checks of the credential files; default 30 s, half the time that a
    /// kubelet takes to update them.
    pub reload_interval: Duration,
}

/// Why a transport did not start. Nothing is left bound.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// No address to bind.
    #[error("no listen address is configured; set at least one")]
    NoAddress,
    /// An address could not be bound.
    #[error(
        "cannot bind UDP {address} ({source}); stop the process that uses it or choose another \
         address"
    )]
    Bind {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error, such as "Address already in use".
        source: io::Error,
    },
    /// The certificate cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The certificate names another member.
    #[error("the certificate is not valid for {identity}: {reason}")]
    Identity {
        /// This member's configured identity.
        identity: Box<Identity>,
        /// The reason that the certificate does not match.
        reason: Refusal,
    },
    /// TLS cannot be set up with these credentials.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
}

impl Config {
    /// The defaults for `identity`, listening on `listen`.
    #[must_use]
    pub fn new(identity: Identity, listen: Vec<SocketAddr>, reset_seed: [u8; 32]) -> Self {
        let (links_max, dials_max, dials_queued_max) = match identity.role {
            Role::Agent => (4_096, 32, 1_024),
            Role::Aggregator => (20_000, 1_024, 4_096),
        };
        Self {
            identity,
            listen,
            reset_seed,
            links_max,
            handshakes_max: 64,
            handshakes_retry_above: 16,
            handshakes_per_ip_max: 16,
            handshake_timeout: Duration::from_secs(5),
            dials_max,
            dials_queued_max,
            dial_attempt_timeout: Duration::from_secs(1),
            syncs_max: 16,
            sync_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(60),
            events_max: 8_192,
            enrolments: None,
            revocations: Revocations::default(),
            revocation_interval: Duration::from_secs(60),
            reload_interval: Duration::from_secs(30),
        }
    }
}
