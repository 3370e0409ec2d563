//! The transport's configuration and startup errors.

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
    let random = crate::certificate::provider().secure_random;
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
    /// The UDP addresses to bind, one socket each. IPv6 sockets are IPv6-only, so a dual-stack host
    /// needs one address per family.
    pub listen: Vec<SocketAddr>,
    /// The secret from which the stateless reset key is derived. If it survives a restart, peers
    /// notice the restart in one round trip instead of after the idle timeout. Store it in the
    /// state directory, and do not share it between members.
    pub reset_seed: [u8; 32],
    /// The maximum number of links; default 4,096 for an agent, which needs about 20, and 20,000
    /// for an aggregator, because all agents connect to the last surviving one.
    pub links_max: usize,
    /// The maximum number of concurrent incoming handshakes; default 64. A handshake costs about 1
    /// ms of CPU for both sides together, so these keep one core busy for 32 ms.
    pub handshakes_max: usize,
    /// The number of concurrent incoming handshakes from which an unvalidated address gets a QUIC
    /// Retry; default 16. Below it, a dial saves one round trip.
    pub handshakes_retry_above: usize,
    /// The maximum number of concurrent incoming handshakes from one IP address; default 16. A host
    /// runs an agent and perhaps an aggregator, so this leaves room for restarts, and one host
    /// cannot fill `handshakes_max`. Raise it if many members share an address.
    pub handshakes_per_ip_max: usize,
    /// The timeout of an incoming or outgoing handshake; default 5 s.
    pub handshake_timeout: Duration,
    /// The maximum number of concurrent outgoing dials; default 32 for an agent and 1,024 for an
    /// aggregator. An aggregator must reach thousands of members when a zone is lost, and each dead
    /// one occupies a slot for [`Config::dial_attempt_timeout`] per address.
    pub dials_max: usize,
    /// The maximum number of dials that are queued or in progress; default 1,024 for an agent and
    /// 4,096 for an aggregator. Further dials fail immediately.
    pub dials_queued_max: usize,
    /// How long a dial waits for any response at one address before it tries the next; default 1 s.
    /// A peer that responds has [`Config::handshake_timeout`], measured from the same start.
    pub dial_attempt_timeout: Duration,
    /// The maximum number of concurrent syncs in each direction; default 16. A response with 5,000
    /// members is about 2 MB.
    pub syncs_max: usize,
    /// The timeout of a sync, as requester or responder; default 10 s.
    pub sync_timeout: Duration,
    /// The QUIC idle timeout; default 60 s. QUIC keep-alives are off, because a link carries a
    /// probe every 1 s or 10 s.
    pub idle_timeout: Duration,
    /// The capacity of the event queue; default 8,192. The last eighth is reserved for link events.
    /// Frames that do not fit in the rest are dropped and counted: gossip first, and signs of life last.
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
    /// kubelet takes to update them. While the certificate has expired, it is at most 2 s.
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
    /// The certificate was issued for another member.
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
    /// Returns the default configuration for `identity`, listening on `listen`.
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
