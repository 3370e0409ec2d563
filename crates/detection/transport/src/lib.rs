//! The QUIC transport between members: mutual TLS by member identity, one link per peer, datagrams
//! for frames, streams for state sync, and TCP checks of hosts.
//!
//! [`Transport::start`] binds the endpoints and returns a handle and a queue of [`Event`]s. The
//! handle's methods do not wait for the network; their results arrive as events. A frame is
//! attributed to the identity in its link's certificate, never to anything in the frame.
//!
//! | module | contents |
//! | --- | --- |
//! | [`ca`] | a certificate authority, for demos, tests and enrolment |
//! | [`check`] | checks of a kubelet port, a healthz port or any TCP port |
//! | [`credentials`] | certificates from files, reloaded at run time |
//! | [`enrol`] | the exchange by which a node gets its certificate |
//! | [`runtime`] | the async runtime and timers that a member uses |
//!
//! The `test-hooks` feature adds fault injection to [`Transport`], and entry points for fuzzing.

mod accept;
mod ack_delay;
mod admission;
mod ca;
mod certificate;
mod check;
mod code;
mod config;
mod credentials;
mod dial;
mod endpoint;
mod enrol;
mod enrol_request;
mod event;
#[cfg(feature = "test-hooks")]
mod fuzzing;
#[cfg(target_os = "linux")]
mod icmp;
mod icmp_senders;
mod link;
#[cfg(feature = "test-hooks")]
mod outage;
mod pool;
mod priority;
mod revocation;
mod revocation_sync;
mod runtime;
mod shared;
mod socket;
mod stats;
mod stream;
mod sync;
mod tasks;
mod tls;
mod transport;
#[cfg(target_os = "linux")]
mod udp;

pub use ca::{Authority, Issued, Subject};
pub use check::{
    ProofClient, Reply, accept_any_certificate, healthz as check_healthz, is_local,
    kubelet_port as check_kubelet_port, kubelet_reply, tcp as check_tcp,
};
pub use config::{Config, StartError, random_reset_seed};
pub use credentials::{Credentials, CredentialsError, Validity};
#[cfg(feature = "test-hooks")]
pub use endpoint::RECEIVE_BUFFER_LIMIT;
pub use enrol::Enrolment;
pub use enrol::{EnrolError, Proof as EnrolProof, enrol};
pub use event::{
    DialError, Event, EventReceiver, JoinError, LinkLoss, Refusal, RefusedReason, SendError,
};
#[cfg(feature = "test-hooks")]
pub use fuzzing::{certificate as fuzz_certificate, status_line as fuzz_status_line};
pub use priority::{DroppedSignsOfLife, Priority};
pub use revocation::Revocations;
pub use runtime::{
    multi_threaded as multi_threaded_runtime, single_threaded as single_threaded_runtime,
    sleep_until,
};
pub use stats::Stats;
pub use transport::link_stats::LinkStats;
pub use transport::{OpaqueEvent, OpaqueReceiver, Transport};
