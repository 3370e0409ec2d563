//! swimlet's Kubernetes client: everything that it reads from and writes to the cluster.
//!
//! This crate makes no liveness decisions. The Node watch, the election and live Lease reads
//! become [`swimlet_verdict::Input`]s. A [`swimlet_verdict::Decision`] becomes one patch of one
//! condition, with preconditions that make a stale patch fail.
//!
//! | module | responsibility |
//! | --- | --- |
//! | [`connection`] | the API client, kubeconfigs, errors and permissions |
//! | [`objects`] | what Nodes, Leases and policies mean |
//! | [`watches`] | the Node watch and its cache, policies, Lease reads and the heartbeat configuration |
//! | [`election`] | leader election over a Lease, with the pause annotation |
//! | [`writes`] | marking Nodes, pods and endpoints; Events |
//! | [`heartbeats`] | watching agent pods, and requesting a heartbeat from their kubelets |
//! | [`certificates`] | the mesh CA, and authenticating ServiceAccount tokens |
//! | [`tasks`] | running all of these behind one [`KubeClient::run`] |
//!
//! The parts that decide do no I/O, so that the simulator can drive them: [`election::Election`],
//! [`connection::health`], [`watches::regime::Observer`], and the rules of [`writes::writer`] and
//! [`writes::pods`].
//!
//! swimlet never writes a node's Lease, a taint, `Ready=True` or `lastHeartbeatTime`.

mod aliases;
pub mod certificates;
pub mod connection;
pub mod election;
#[cfg(feature = "test-hooks")]
pub mod fuzzing;
pub mod heartbeats;
mod limits;
pub mod objects;
pub mod tasks;
pub mod watches;
pub mod writes;

pub use aliases::*;
pub use certificates::trust::{KeptCa, TrustError, TrustStore};
pub use connection::client::{ClientError, Clients, Source, client_of};
pub use connection::fault::Fault;
pub use election::{ElectionConfig, Leadership, PAUSE_ANNOTATION, pause_annotation};
pub use heartbeats::HeartbeatRequests;
pub use objects::hold::{HOLD_ANNOTATION, Hold};
pub use objects::node::{AGENT_LABEL, AGENTLESS_LABELS, readable_time};
pub use objects::policy::PolicyResolver;
pub use swimlet_protocol::Backoff;
pub use swimlet_verdict::Mode;
pub use tasks::{KubeClient, KubeClientConfig, KubeClientError, KubeClientHandle, Readiness};
pub use watches::nodes::{Presence, PresenceCallback};
pub use watches::regime::RegimeReport;
#[cfg(feature = "test-hooks")]
pub use writes::writer::deadlines::Deadlines;

/// The field manager name of swimlet's patches in `managedFields`.
pub const FIELD_MANAGER: &str = "swimlet";
