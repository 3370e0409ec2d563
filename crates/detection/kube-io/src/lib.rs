//! swimlet's Kubernetes client: everything that it reads from and writes to the cluster.
//!
//! This crate makes no liveness decisions. The Node watch, the election and live Lease reads
//! become [`swimlet_judge::Input`]s. A [`swimlet_judge::Decision`] becomes one patch of one
//! condition, with preconditions that make a stale patch fail.
//!
//! | module | responsibility |
//! | --- | --- |
//! | [`connection`] | the API client, kubeconfigs, errors and permissions |
//! | [`objects`] | what Nodes, Leases, pods, Services and policies mean |
//! | [`watches`] | the Node watch and its cache, policies, Lease reads and the heartbeat configuration |
//! | [`election`] | leader election over a Lease, with the pause annotation |
//! | [`writes`] | marking Nodes, pods and endpoints; Events |
//! | [`heartbeats`] | watching agent pods, and requesting a heartbeat from their kubelets |
//! | [`certificates`] | the mesh CA, and authenticating ServiceAccount tokens |
//! | [`tasks`] | running all of these behind one [`KubeClient::run`] |
//!
//! The parts that decide do no I/O, and are in [`swimlet_kube_logic`].
//!
//! swimlet never writes a node's Lease, a taint, `Ready=True` or `lastHeartbeatTime`.

mod certificates;
mod connection;
mod election;
#[cfg(feature = "test-hooks")]
mod fuzzing;
mod heartbeats;
mod objects;
mod tasks;
mod watches;
mod writes;

pub use certificates::tokens::{
    TokenError, is_there as node_exists, node_of as node_of_token, review as review_token,
};
pub use certificates::trust::{
    CERTIFICATES as CA_CERTIFICATES, NEXT_KEY as NEXT_CA_KEY, ROTATE_ANNOTATION,
    ROTATION_ANNOTATION,
};
pub use certificates::trust::{KeptCa, TrustError, TrustStore};
pub use connection::access::{Access, missing as missing_access};
pub use connection::client::{CODES as STATUS_CODES, READ_TIMEOUT};
pub use connection::client::{ClientError, Clients, Source, client_of};
pub use connection::fault::timed;
pub use connection::fault::{Fault, fault_of};
pub use connection::kubeconfig::{
    Error as KubeconfigError, Loaded as LoadedKubeconfig, documents as kubeconfig_documents,
    load as load_kubeconfig, proxy_to, user as kubeconfig_user, without_login,
};
pub use connection::login::{Audience, Login, PluginError};
pub use election::{ElectionConfig, Leadership, PAUSE_ANNOTATION, pause_annotation};
pub use election::{Timing, pause_parts, pause_value, run_for_leader};
#[cfg(feature = "test-hooks")]
pub use fuzzing::answer as fuzz_answer;
pub use heartbeats::{
    AGENTS as AGENT_SELECTOR, HEARTBEAT_TOLERATION, NODE_FIELD_MANAGER,
    QUEUED_MAX as REQUESTS_QUEUED_MAX, REQUESTS_AT_ONCE, node_request_patch, request_patch,
};
pub use objects::hold::{HOLD_ANNOTATION, Hold};
pub use objects::node::{AGENT_LABEL, AGENTLESS_LABELS, WAIT_FOR_NODE_ANNOTATION, readable_time};
pub use objects::node_facts::{DRAIN_CONDITIONS, ZONE_LABEL, is_being_removed, reports_shutdown};
pub use objects::pod_selectors::{PodSelectors, waits_for_node};
pub use objects::pod_traits::{PodParts, Rollout};
pub use objects::policy::PolicyResolver;
pub use objects::pools::PoolSummary;
pub use objects::service::Service as ServiceView;
pub use swimlet_judge::{Mode, SPARED_FOR, WAITING_POD_DELAY};
#[cfg(feature = "test-hooks")]
pub use swimlet_kube_logic::Deadlines;
pub use swimlet_kube_logic::{Cost, Detection, MarkReason, NODES_AT_ONCE, PodChange, Refusal};
pub use swimlet_protocol::Backoff;
pub use tasks::KubeClientStats;
pub use tasks::config::HeartbeatRequests;
pub use tasks::{KubeClient, KubeClientConfig, KubeClientError, KubeClientHandle, Readiness};
pub use watches::nodes::{Presence, PresenceCallback};
pub use watches::regime::RegimeReport;
pub use watches::regime::{
    Controller, ECHO_OVERDUE_AFTER, FLAGS_ARE_CURRENT, REPORT_OVERDUE_AFTER,
    Source as LivenessSource, SourceReport, controller_of, controller_of_arguments, tolerates,
};
pub use writes::endpoints::needed_permissions as endpoint_permissions;
pub use writes::pod_network::{PodNetwork, Problem as PodNetworkProblem};
pub use writes::pods::changes::PodsChanged;
pub use writes::pods::manual::{Outcome as ManualOutcome, UnknownNode, unknown_nodes};
pub use writes::pods::services::needed_permissions as workload_permissions;
pub use writes::pods::survey::Failure;
pub use writes::seeds::{SEEDS as SEEDS_KEY, publish as publish_seeds};

/// The field manager name of swimlet's patches in `managedFields`.
pub const FIELD_MANAGER: &str = "swimlet";
