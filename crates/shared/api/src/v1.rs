//! The responses under `/v1`.
//!
//! A client may be one version older or newer than the aggregator. It ignores unknown fields, and
//! missing ones get their default. So a field never changes its meaning or unit, and every
//! enumeration is sent as a string.
//!
//! Apart from certificate expiry and the history, times are ages in milliseconds, because clocks in a cluster may differ.

pub mod account;
pub mod backstop;
pub mod connections;
pub mod cost;
pub mod delays;
pub mod election;
pub mod endpoints;
pub mod history;
pub mod live;
pub mod load;
pub mod network;
pub mod reverts;
pub mod workloads;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The header that carries a caller's token: the API server's proxy takes `Authorization` away.
pub const TOKEN_HEADER: &str = "swimlet-token";
/// The header by which an aggregator's own answers are told from those of a proxy on the way.
pub const VERSION_HEADER: &str = "swimlet-version";
/// The audience that a token must be for. One for the API server is refused, so that nobody is
/// led to hand his own to an aggregator.
pub const AUDIENCE: &str = "swimlet";
/// The permission that `/v1` asks for: `get aggregators.swimlet.dev` in the Lease's namespace. No
/// such resource exists; RBAC needs none.
pub const GROUP: &str = "swimlet.dev";
/// See [`GROUP`].
pub const RESOURCE: &str = "aggregators";

/// `/v1/status`: the state of one aggregator, and its view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Status {
    /// The aggregator's version.
    pub version: String,
    /// The aggregator's member name.
    pub name: String,
    /// The cluster ID.
    pub cluster: String,
    /// Whether this aggregator is the leader.
    pub leads: bool,
    /// The Lease holder when it was last read; empty after a release.
    pub holder: Option<String>,
    /// observe or enforce, for nodes that no policy selects.
    pub mode: String,
    /// default, fast or cautious.
    pub profile: String,
    /// The NodeLivenessPolicies, by name.
    pub policies: Vec<Policy>,
    /// Why writes are paused, if they are.
    pub paused: Option<String>,
    /// The nodes on hold.
    pub holds: Holds,
    /// Circuit breakers that have tripped. All but `covered-by-none` restrict which nodes are
    /// marked; `share` is a pool's `maxMarked`.
    pub brakes: Vec<String>,
    /// How many nodes lack proof of life from a shared cause, marked or not; null
    /// unless there is one.
    pub shared_cause: Option<u64>,
    /// The state of its Kubernetes client.
    pub edge: EdgeStatus,
    /// Node counts.
    pub nodes: Nodes,
    /// Node counts by zone.
    pub zones: Vec<ZoneStatus>,
    /// The other mesh members.
    pub mesh: Mesh,
    /// Its decisions to mark a node since it started.
    pub writes: Writes,
    /// Brief outages: nodes that stopped responding and recovered within 40 s.
    pub silences: SilencesSeen,
    /// The cluster's heartbeat configuration.
    pub regime: RegimeStatus,
    /// Heartbeat requests; node counts cover unmarked nodes with an agent.
    pub heartbeat_requests: HeartbeatRequests,
    /// The agents' proof checks.
    pub proof: ProofOfLife,
    /// When its certificate expires, as Unix time in seconds.
    pub certificate_expires: u64,
    /// Total lifetime of its certificate, in seconds.
    pub certificate_lifetime_s: u64,
    /// Stage of the mesh CA rotation and when it began; null if none is in progress.
    pub ca_rotation: Option<String>,
    /// Every setting with its value and where it came from.
    pub settings: Value,
}

/// The nodes on hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Holds {
    /// How many there are.
    pub nodes: usize,
    /// The first 20 by name, each with its expiry and its reason in words.
    pub first: BTreeMap<String, String>,
}

/// One NodeLivenessPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Policy {
    /// The policy's name.
    pub name: String,
    /// observe or enforce.
    pub mode: String,
    /// Its `nodeMarkDelaySeconds`; null if it sets none.
    pub node_mark_delay_s: Option<u64>,
    /// How many nodes it selects.
    pub nodes: usize,
    /// How many of them another policy selects too.
    pub overlapping: usize,
}

/// The state of an aggregator's Kubernetes client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EdgeStatus {
    /// Whether the API server responds.
    pub api_answers: bool,
    /// Whether the Node cache is up to date.
    pub nodes_fresh: bool,
    /// Missing RBAC permissions; null until they have been checked.
    pub missing_rights: Option<Vec<String>>,
}

/// Node counts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Nodes {
    /// Number of nodes per verdict; verdicts without nodes are omitted.
    pub by_verdict: BTreeMap<String, u32>,
    /// Nodes that ran an agent in the last 24 h.
    pub monitored: u64,
    /// Nodes seen alive, out of the `seen_of` whose agent has not left gracefully. The circuit
    /// breaker `minority` uses this ratio.
    pub seen_alive: u64,
    /// The denominator of `seen_alive`.
    pub seen_of: u64,
    /// Nodes that swimlet has marked Ready=Unknown.
    pub unknown: u64,
    /// Nodes that became unreachable in the last minute.
    pub fell: u64,
    /// Nodes with a failure report that is still being verified.
    pub suspected: u64,
    /// Nodes that a label or taint excludes from running an agent.
    pub agentless: u64,
    /// Ready nodes that should run an agent but have none that responds.
    pub without_agent: u64,
    /// The first 20 of these.
    pub without_agent_names: Vec<String>,
}

/// The Nodes of one zone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ZoneStatus {
    /// Empty for Nodes without one.
    pub name: String,
    /// All Nodes in the zone.
    pub nodes: u32,
    /// Nodes with the verdict Alive.
    pub alive: u32,
    /// Those of the `alive` nodes that are shown as Suspect.
    pub suspected: u32,
}

/// The other members of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Mesh {
    /// Agents by state: alive, suspect, down, left.
    pub agents: BTreeMap<String, u32>,
    /// Aggregators, this one not counted, by state.
    pub aggregators: BTreeMap<String, u32>,
    /// Running agents without a Node of the same name; the first 20.
    pub without_node: Vec<String>,
    /// Kubelet ports reached in the last 25 minutes, out of `ports`.
    pub paths: u64,
    /// Kubelet ports of all Nodes.
    pub ports: u64,
    /// Kubelets reached in the last 25 minutes.
    pub kubelets: Kubelets,
    /// The UDP receive buffer that the kernel granted to this aggregator.
    pub receive_buffer_bytes: u64,
}

/// Which Nodes' kubelets this aggregator reached in the last 25 minutes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Kubelets {
    /// Nodes that should run an agent.
    pub nodes: u64,
    /// Those whose kubelet answered on at least one address.
    pub reached: u64,
    /// The first 20 whose kubelet answered on none of its addresses.
    pub unreached_names: Vec<String>,
    /// Nodes with neither an InternalIP nor an ExternalIP.
    pub without_address: u64,
    /// The first 20 of these.
    pub without_address_names: Vec<String>,
}

/// Decisions to mark a node since this process started, by outcome.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Writes {
    /// Nodes marked.
    pub written: u64,
    /// Nodes that would have been marked in `enforce` mode.
    pub would_write: u64,
    /// Writes that failed.
    pub failed: u64,
    /// Pods marked not ready.
    pub pods_marked: u64,
}

/// Brief outages: nodes that stopped responding and recovered within 40 s.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SilencesSeen {
    /// How long this aggregator has been counting them.
    pub watched_ms: u64,
    /// How many there were.
    pub healed: u64,
    /// For each profile, how many outages reached its failure threshold.
    pub as_long_as: BTreeMap<String, u64>,
    /// The duration of the longest one.
    pub longest_ms: u64,
    /// The node that had the longest one.
    pub longest_of: String,
}

/// The cluster's heartbeat configuration (regime), and the API server load it causes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RegimeStatus {
    /// standard, relaxed or external; null while it is unknown.
    pub regime: Option<String>,
    /// The evidence for `regime`.
    pub because: String,
    /// Lease renewals per second by all kubelets.
    pub leases_per_s: f64,
    /// The same rate with Kubernetes' defaults.
    pub leases_standard_per_s: f64,
    /// The longest gap between two heartbeats of a healthy kubelet.
    pub pause_s: Option<f64>,
    /// How long the node lifecycle controller waits for a heartbeat.
    pub grace_s: Option<f64>,
    /// Whether `pause_s` is safely below `grace_s`; null while that is unknown.
    pub holds: Option<bool>,
    /// Kubelets that report their status every minute or more often.
    pub eager_kubelets: u64,
    /// How often Kubernetes recently marked healthy nodes with slow Leases Unknown; null if the
    /// configuration is safe.
    pub unsafe_flaps: Option<u64>,
    /// Steps that fix an unsafe configuration, in order.
    pub mend: Vec<String>,
    /// The next safe step towards fewer writes.
    pub next: String,
    /// Sampled kubelets that still renew a Lease more often than they report their status.
    pub renewing_kubelets: u64,
    /// Whether the controller managers leave detection to swimlet.
    pub liveness_source: backstop::LivenessSource,
}

/// Heartbeat requests in the whole cluster. The node counts cover unmarked nodes with an agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HeartbeatRequests {
    /// Whether the mode and the setting `heartbeat-requests` allow requests.
    pub enabled: bool,
    /// Nodes whose kubelet can be asked.
    pub askable: u64,
    /// Nodes whose kubelet cannot answer, as before Kubernetes 1.34.
    pub unsupported: u64,
    /// Nodes without an agent pod that can carry a request.
    pub no_pod: u64,
    /// The first 20 nodes that cannot be asked.
    pub unaskable_names: Vec<String>,
    /// Nodes that peers reach, but whose kubelet has not answered its latest request.
    pub unanswered: u64,
    /// Whether the most recent request could not be made.
    pub failing: bool,
    /// Requests sent since this process started, including control requests.
    pub sent: u64,
    /// Requests that could not be made since this process started.
    pub failed: u64,
    /// Answers seen since this process started.
    pub echoes: u64,
}

/// The latest heartbeat request to one node's kubelet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HeartbeatRequest {
    /// no-pod, unsupported, not-requested, sent, failed, unanswered or answered.
    pub state: String,
    /// When the request was made; null if none was.
    pub asked_ms_ago: Option<u64>,
    /// How long the kubelet took to answer; null unless it did.
    pub answered_in_ms: Option<u64>,
    /// Whether the missing answer counts as evidence of a failure.
    pub counts: bool,
    /// The state in words.
    pub summary: String,
}

/// Unmarked nodes with an agent, by the state of their proof check. All counts are 0 while Leases
/// are the proof of life.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProofOfLife {
    /// Nodes whose check passes.
    pub passing: u64,
    /// Nodes whose check has passed before, and fails now.
    pub failing: u64,
    /// Nodes whose check has not passed since their agent started.
    pub never_passed: u64,
    /// Nodes whose agent reports no result.
    pub no_answer: u64,
    /// Nodes that must keep the default Lease: their check has never passed or has no result, or
    /// their kubelet cannot be asked for a heartbeat.
    pub keep_lease: u64,
    /// The first 20 of these.
    pub keep_lease_names: Vec<String>,
}

/// An agent's check of whether its kubelet works and reaches the API server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProofCheck {
    /// not-needed, no-answer, never-passed, passing or failing.
    pub state: String,
    /// The state in words.
    pub summary: String,
}

/// `/v1/verdicts`: the verdict for every Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Verdicts {
    /// Nodes seen alive, out of `seen_of`.
    pub seen_alive: u32,
    /// Nodes whose agent has not left gracefully.
    pub seen_of: u32,
    /// Circuit breakers that have tripped.
    pub brakes: Vec<String>,
    /// One entry for each Node.
    pub nodes: Vec<Standing>,
    /// The failed Nodes that are `Ready=Unknown` and still have Ready pods; null on a standby.
    pub pods_pending: Option<Vec<String>>,
}

/// The verdict for one Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Standing {
    /// The Node's name.
    pub name: String,
    /// The Node's UID.
    pub uid: String,
    /// The verdict, such as Alive or Unreachable.
    pub verdict: String,
    /// The rule that led to the verdict.
    pub rule: String,
    /// How long the node has had this verdict.
    pub since_ms: u64,
    /// The status of its Ready condition; empty if it has none.
    pub ready: String,
    /// Whether the node has an open suspicion. If its verdict is Alive, it is shown as Suspect.
    pub suspected: bool,
    /// How many members report failed probes.
    pub accusers: usize,
    /// When the node's agent was last heard from.
    pub heard_ms_ago: Option<u64>,
    /// The verdict in words.
    pub summary: String,
    /// The latest heartbeat request to its kubelet.
    pub heartbeat_request: Option<HeartbeatRequest>,
    /// What remains of the node mark delay; null unless only the node's replicas are marked, or would be
    /// in observe mode.
    pub node_mark_in_ms: Option<u64>,
    /// Whether the node counts towards `proof.keep_lease` of the status.
    pub keep_lease: bool,
    /// What is wrong with the node, what has been done, and what comes next; null if nothing is wrong.
    pub account: Option<account::Account>,
}

/// `/v1/nodes/NAME`: everything an aggregator knows about one Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeReport {
    /// The aggregator that responded. Only the leader (`leads`) marks nodes.
    pub told_by: String,
    /// Whether that aggregator is the leader.
    pub leads: bool,
    /// observe or enforce: the mode of the node's policy, or else the aggregator's.
    pub mode: String,
    /// Null if no Node has that name; `past` may still have entries.
    pub standing: Option<Standing>,
    /// The node's zone; empty if it has none.
    pub zone: String,
    /// The Ready condition, as this aggregator's watch shows it.
    pub ready: Option<Ready>,
    /// The current evaluation and its evidence.
    pub found: Option<Found>,
    /// The reason for the verdict.
    pub because: String,
    /// What would change the verdict, one sentence each.
    pub changed_by: Vec<String>,
    /// The members that report failed probes.
    pub accusers: Vec<Accuser>,
    /// The latest result from each verifier.
    pub verifiers: Vec<Verifier>,
    /// The node's agent in the member list.
    pub member: Option<Member>,
    /// The last heartbeat that was seen, of whatever kind.
    pub heartbeat_ms_ago: Option<u64>,
    /// The agent's last report about its own node.
    pub own_word: Option<OwnWord>,
    /// The agent's proof check.
    pub proof: Option<ProofCheck>,
    /// Lifecycle conditions, holds and labels that matter.
    pub marks: Vec<String>,
    /// Whether the node is planned or on hold, so that its outage fires no critical alert.
    pub planned: bool,
    /// One of its pods that is still Ready, because its mark is refused or hangs.
    pub refused_pod: Option<RefusedPod>,
    /// Earlier decisions about the node, oldest first.
    pub past: Vec<Past>,
}

/// A failed node's pod that the leader cannot mark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RefusedPod {
    /// The node's name.
    pub node: String,
    /// The pod, as `namespace/name`.
    pub pod: String,
    /// The error, which quotes the API server.
    pub error: String,
}

/// A Node's Ready condition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Ready {
    /// True, False or Unknown.
    pub status: String,
    /// The condition's reason.
    pub reason: String,
}

/// The current evaluation of a Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Found {
    /// The verdict that the evidence points to.
    pub verdict: String,
    /// The rule that applies.
    pub rule: String,
    /// Whether all conditions of the rule are met.
    pub ripe: bool,
    /// What is known about the node's agent.
    pub agent: String,
    /// What is known about its kubelet port.
    pub port: String,
    /// What is known about its heartbeats.
    pub heartbeats: String,
    /// How long no heartbeat has been seen.
    pub heartbeats_silent_ms: u64,
    /// How long the failure has lasted.
    pub stood_ms: u64,
    /// How many hosts confirm the failure.
    pub witnesses: usize,
    /// How many must confirm it.
    pub need: usize,
    /// Completed verification rounds.
    pub rounds: u32,
    /// Why the evidence is weak; null if it is not.
    pub weakness: Option<String>,
}

impl Found {
    /// The value of [`agent`](Self::agent) if the agent has left gracefully.
    pub const AGENT_LEFT: &str = "said goodbye";
}

/// A member that reports failed probes of a node's agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Accuser {
    /// The member's name.
    pub who: String,
    /// The member's zone.
    pub zone: String,
    /// How long it has reported the failure.
    pub since_ms: u64,
    /// True if its regular probes failed; false if it probed on request.
    pub unasked: bool,
}

/// The latest result from one verifier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Verifier {
    /// The verifier's name.
    pub who: String,
    /// The verifier's zone.
    pub zone: String,
    /// The age of the result.
    pub ago_ms: u64,
    /// The result in words.
    pub found: String,
}

/// An agent's report about its own node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OwnWord {
    /// The age of the report.
    pub ago_ms: u64,
    /// How long the kubelet's health check has failed; null unless it fails.
    pub kubelet_fails_ms: Option<u64>,
    /// How long the API server has been unreachable; null unless it is.
    pub api_fails_ms: Option<u64>,
}

/// An earlier decision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Past {
    /// The age of the decision.
    pub ago_ms: u64,
    /// The aggregator that decided.
    pub by: String,
    /// Decisions about the same failure share this number.
    pub episode: u64,
    /// The verdict.
    pub verdict: String,
    /// The rule that led to the verdict.
    pub rule: String,
    /// The decision in words.
    pub summary: String,
    /// The outcome, if the decision was to mark the node.
    pub outcome: Option<String>,
}

/// An entry in the member list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Member {
    /// The member's name.
    pub name: String,
    /// agent or aggregator.
    pub role: String,
    /// alive, suspect, down or left.
    pub state: String,
    /// The member's zone.
    pub zone: String,
    /// Increases each time the member restarts.
    pub generation: u64,
    /// Its mesh addresses, as `IP:PORT`.
    pub addresses: Vec<SocketAddr>,
    /// When a packet from it last arrived; null if none has.
    pub heard_ms_ago: Option<u64>,
}
