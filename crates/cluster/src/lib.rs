//! swimlet's Kubernetes client: everything that it reads from and writes to the cluster.
//!
//! This crate makes no liveness decisions. The Node watch, the election and live Lease reads
//! become [`swimlet_verdict::Input`]s. A [`swimlet_verdict::Decision`] becomes one patch of one
//! condition, with preconditions that make a stale patch fail.
//!
//! | module | responsibility |
//! | --- | --- |
//! | [`client`] | the API client: no automatic retries, a request limit, Retry-After exposed |
//! | [`nodes`] | the Node watch, which keeps the Node store that the other tasks read |
//! | [`node_facts`] | what a Node's labels, taints and messages mean |
//! | [`policy`] | resolving a Node's labels to its mode and profile |
//! | [`pools`] | the settings and node counts of `NodeLivenessPolicy` objects |
//! | [`election`] | leader election over a Lease, with the pause annotation |
//! | [`writer`] | marking Nodes `Ready=Unknown`, following KEP-6371 |
//! | [`pods`] | setting `Ready=False` on a marked Node's pods, as the in-tree controller would |
//! | [`endpoints`] | marking a failed control-plane node's endpoints, while no controller manager does |
//! | [`events`] | Kubernetes Events for operators |
//! | [`leases`] | live reads of the kubelets' Leases |
//! | [`heartbeats`] | watching agent pods, and requesting a heartbeat from their kubelets |
//! | [`pod_network`] | the roster of network probes, and the `PodNetworkUnhealthy` condition |
//! | [`regime`] | detecting the cluster's heartbeat configuration |
//! | [`seeds`] | publishing the aggregators' addresses, so that members join without DNS |
//! | [`trust`] | the mesh CA in a Secret, and its public certificates for the agents |
//! | [`installation`] | the aggregators' pods, and changes of swimlet's own objects |
//! | [`tokens`] | authenticating ServiceAccount tokens |
//! | [`access`] | checking the aggregator's RBAC permissions |
//! | [`tasks`] | running all of these behind one `run()` |
//!
//! Five parts do no I/O, so that code that models an API server can use them: the election
//! ([`election::Election`]), API server health ([`health::CallHealth`]), regime detection
//! ([`regime::Observer`]), the write queue ([`writer::schedule::Schedule`]), and the check of a
//! decision against a live read of its Node ([`writer::overtaken`]).
//!
//! swimlet never writes a node's Lease, a taint, `Ready=True` or `lastHeartbeatTime`.

pub mod access;
mod aliases;
mod authority;
pub mod client;
mod clock;
mod config;
mod context;
pub mod election;
mod endpoint_queue;
pub mod endpoints;
pub mod events;
pub mod fault;
#[cfg(feature = "test-hooks")]
pub mod fuzzing;
pub mod health;
pub mod heartbeats;
mod hold;
pub mod installation;
pub mod kubeconfig;
mod lease;
pub mod leases;
mod limits;
mod list_watch;
pub mod mode;
mod mode_switch;
mod node;
mod node_condition;
pub mod node_facts;
pub mod nodes;
pub mod pod_network;
mod pod_selectors;
pub mod pods;
pub mod policy;
mod policy_watch;
pub mod pools;
pub mod regime;
pub mod seeds;
mod store;
pub mod tasks;
pub mod tokens;
pub mod trust;
pub mod writer;

pub use aliases::*;
pub use client::{ClientError, Clients, Source, client_of};
pub use election::{ElectionConfig, Leadership, PAUSE_ANNOTATION, pause_annotation};
pub use fault::Fault;
pub use heartbeats::HeartbeatRequests;
pub use hold::{HOLD_ANNOTATION, Hold};
pub use mode::Mode;
pub use node::{AGENT_LABEL, AGENTLESS_LABELS, readable_time};
pub use nodes::{Presence, PresenceCallback};
pub use policy::PolicyResolver;
pub use regime::RegimeReport;
pub use swimlet_protocol::Backoff;
pub use tasks::{KubeClient, KubeClientConfig, KubeClientError, KubeClientHandle, Readiness};
pub use trust::{KeptCa, TrustError, TrustStore};
#[cfg(feature = "test-hooks")]
pub use writer::deadlines::Deadlines;

/// The field manager name of swimlet's patches in `managedFields`.
pub const FIELD_MANAGER: &str = "swimlet";
