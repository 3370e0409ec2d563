//! What an aggregator tells under `/v1`, as both its server and the command line read it.
//!
//! A command line meets aggregators of the version before and after its own: fields that it does
//! not know are ignored, and fields that are not there have their default. So a field never
//! changes its meaning or its unit, and every enumeration travels as text.
//!
//! There is no time of day in here but those of certificates: everything else is an age in
//! milliseconds, because the clocks of a cluster need not agree.

pub(crate) mod live;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The header that carries a caller's token: the API server's proxy takes `Authorization` away.
pub(crate) const TOKEN_HEADER: &str = "swimlet-token";
/// The header by which an aggregator's own answers are told from those of a proxy on the way.
pub(crate) const VERSION_HEADER: &str = "swimlet-version";
/// The audience that a token must be for. One for the API server is refused, so that nobody is
/// led to hand his own to an aggregator.
pub(crate) const AUDIENCE: &str = "swimlet";
/// The permission that `/v1` asks for: `get aggregators.swimlet.dev` in the Lease's namespace. No
/// such resource exists; RBAC needs none.
pub(crate) const GROUP: &str = "swimlet.dev";
/// See [`GROUP`].
pub(crate) const RESOURCE: &str = "aggregators";

/// `/v1/status`: the state of one aggregator, and its view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub(crate) version: String,
    pub(crate) name: String,
    pub(crate) cluster: String,
    /// Whether this aggregator is the leader.
    pub(crate) leads: bool,
    /// The Lease holder when it was last read; empty after a release.
    pub(crate) holder: Option<String>,
    pub(crate) mode: String,
    pub(crate) profile: String,
    /// Why writes are paused, if they are.
    pub(crate) paused: Option<String>,
    /// Circuit breakers that have tripped. They restrict which nodes are marked.
    pub(crate) brakes: Vec<String>,
    pub(crate) edge: EdgeStatus,
    pub(crate) nodes: Nodes,
    pub(crate) zones: Vec<ZoneStatus>,
    pub(crate) mesh: Mesh,
    pub(crate) writes: Writes,
    pub(crate) silences: SilencesSeen,
    pub(crate) regime: RegimeStatus,
    /// Null if the aggregator's version has no heartbeat requests.
    pub(crate) heartbeat_requests: Option<HeartbeatRequests>,
    /// When its certificate expires, as Unix time in seconds.
    pub(crate) certificate_expires: u64,
    /// Total lifetime of its certificate, in seconds.
    pub(crate) certificate_lifetime_s: u64,
    /// Stage of the mesh CA rotation and when it began; null if none is in progress.
    pub(crate) ca_rotation: Option<String>,
    /// Every setting with its value and where it came from.
    pub(crate) settings: Value,
}

/// The state of an aggregator's Kubernetes client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EdgeStatus {
    pub(crate) api_answers: bool,
    pub(crate) nodes_fresh: bool,
    /// Missing RBAC permissions; null until they have been checked.
    pub(crate) missing_rights: Option<Vec<String>>,
}

/// Node counts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Nodes {
    /// Number of nodes per verdict; verdicts without nodes are omitted.
    pub(crate) by_verdict: BTreeMap<String, u32>,
    /// Nodes that ran an agent in the last 24 h.
    pub(crate) monitored: u64,
    /// Nodes seen alive, out of the `seen_of` whose agent has not left gracefully. The circuit
    /// breaker `minority` uses this ratio.
    pub(crate) seen_alive: u64,
    pub(crate) seen_of: u64,
    /// Nodes that swimlet has marked Ready=Unknown.
    pub(crate) unknown: u64,
    /// Nodes that became unreachable in the last minute.
    pub(crate) fell: u64,
    /// Nodes with a failure report that is still being verified.
    pub(crate) suspected: u64,
    /// Nodes that a label or taint excludes from running an agent.
    pub(crate) agentless: u64,
    /// Ready nodes that should run an agent but have none that responds.
    pub(crate) without_agent: u64,
    /// The first 20 of these.
    pub(crate) without_agent_names: Vec<String>,
}

/// The Nodes of one zone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ZoneStatus {
    /// Empty for Nodes without one.
    pub(crate) name: String,
    pub(crate) nodes: u32,
    /// Nodes with the verdict Alive.
    pub(crate) alive: u32,
    /// Those of the `alive` nodes that are shown as Suspect.
    pub(crate) suspected: u32,
}

/// The other members of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Mesh {
    /// Agents by state: alive, suspect, down, left.
    pub(crate) agents: BTreeMap<String, u32>,
    /// Aggregators, this one not counted, by state.
    pub(crate) aggregators: BTreeMap<String, u32>,
    /// Running agents without a Node of the same name; the first 20.
    pub(crate) without_node: Vec<String>,
    /// Kubelet ports reached in the last 25 minutes, out of `ports`.
    pub(crate) paths: u64,
    pub(crate) ports: u64,
    /// Null if the aggregator's version counts only ports.
    pub(crate) kubelets: Option<Kubelets>,
    /// The UDP receive buffer that the kernel granted to this aggregator; null if its version does
    /// not report it.
    pub(crate) receive_buffer_bytes: Option<u64>,
}

/// Which Nodes' kubelets this aggregator reached in the last 25 minutes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Kubelets {
    /// Nodes that should run an agent.
    pub(crate) nodes: u64,
    /// Those whose kubelet answered on at least one address.
    pub(crate) reached: u64,
    /// The first 20 whose kubelet answered on none of its addresses.
    pub(crate) unreached_names: Vec<String>,
    /// Nodes with neither an InternalIP nor an ExternalIP.
    pub(crate) without_address: u64,
    /// The first 20 of these.
    pub(crate) without_address_names: Vec<String>,
}

/// Decisions to mark a node since this process started, by outcome.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Writes {
    pub(crate) written: u64,
    pub(crate) would_write: u64,
    pub(crate) failed: u64,
    pub(crate) pods_marked: u64,
}

/// Transient outages: nodes that stopped responding and recovered within 40 s.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SilencesSeen {
    /// How long this aggregator has been counting them.
    pub(crate) watched_ms: u64,
    pub(crate) healed: u64,
    /// For each profile, how many outages reached its failure threshold.
    pub(crate) as_long_as: BTreeMap<String, u64>,
    pub(crate) longest_ms: u64,
    pub(crate) longest_of: String,
}

/// The cluster's heartbeat configuration (regime), and the API server load it causes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RegimeStatus {
    /// standard, relaxed or external; null while it is unknown.
    pub(crate) regime: Option<String>,
    pub(crate) because: String,
    /// Lease renewals per second by all kubelets. The next field is the rate with Kubernetes'
    /// defaults.
    pub(crate) leases_per_s: f64,
    pub(crate) leases_standard_per_s: f64,
    /// The longest gap between two heartbeats of a healthy kubelet. `grace_s` is how long the node
    /// lifecycle controller waits for one.
    pub(crate) pause_s: Option<f64>,
    pub(crate) grace_s: Option<f64>,
    /// Whether `pause_s` is safely below `grace_s`; null while that is unknown.
    pub(crate) holds: Option<bool>,
    /// Kubelets that report their status every minute or more often.
    pub(crate) eager_kubelets: u64,
    /// How often Kubernetes recently marked healthy nodes with slow Leases Unknown; null if the
    /// configuration is safe.
    pub(crate) unsafe_flaps: Option<u64>,
    /// Steps that fix an unsafe configuration, in order.
    pub(crate) mend: Vec<String>,
    /// The next safe step towards fewer writes.
    pub(crate) next: String,
    /// Sampled kubelets that still renew a Lease more often than they report their status.
    pub(crate) renewing_kubelets: u64,
}

/// Heartbeat requests in the whole cluster. The node counts cover unmarked nodes with an agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HeartbeatRequests {
    /// Whether the mode and the setting `heartbeat-requests` allow requests.
    pub(crate) enabled: bool,
    /// Nodes whose kubelet can be asked.
    pub(crate) askable: u64,
    /// Nodes whose kubelet cannot answer, as before Kubernetes 1.34.
    pub(crate) unsupported: u64,
    /// Nodes without an agent pod that can carry a request.
    pub(crate) no_pod: u64,
    /// The first 20 nodes that cannot be asked.
    pub(crate) unaskable_names: Vec<String>,
    /// Nodes that peers reach, but whose kubelet has not answered its latest request.
    pub(crate) unanswered: u64,
    /// Whether the most recent request could not be made.
    pub(crate) failing: bool,
    /// Requests sent since this process started, including control requests.
    pub(crate) sent: u64,
    /// Requests that could not be made since this process started.
    pub(crate) failed: u64,
    /// Answers seen since this process started.
    pub(crate) echoes: u64,
}

/// The latest heartbeat request to one node's kubelet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HeartbeatRequest {
    /// no-pod, unsupported, not-requested, sent, failed, unanswered or answered.
    pub(crate) state: String,
    /// When the request was made; null if none was.
    pub(crate) asked_ms_ago: Option<u64>,
    /// How long the kubelet took to answer; null unless it did.
    pub(crate) answered_in_ms: Option<u64>,
    /// Whether the missing answer counts as evidence of a failure.
    pub(crate) counts: bool,
    /// The state in words.
    pub(crate) summary: String,
}

/// `/v1/verdicts`: the verdict for every Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Verdicts {
    pub(crate) seen_alive: u32,
    pub(crate) seen_of: u32,
    pub(crate) brakes: Vec<String>,
    pub(crate) nodes: Vec<Standing>,
    /// The failed Nodes that are `Ready=Unknown` and still have Ready pods; null on a standby.
    pub(crate) pods_pending: Option<Vec<String>>,
}

/// The verdict for one Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Standing {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) verdict: String,
    pub(crate) rule: String,
    pub(crate) since_ms: u64,
    /// Whether the node has an open case. If its verdict is Alive, it is shown as Suspect.
    pub(crate) suspected: bool,
    pub(crate) accusers: usize,
    pub(crate) heard_ms_ago: Option<u64>,
    pub(crate) summary: String,
    /// Null if the aggregator's version has no heartbeat requests.
    pub(crate) heartbeat_request: Option<HeartbeatRequest>,
}

/// `/v1/nodes/NAME`: everything an aggregator knows about one Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    /// The aggregator that responded. Only the leader (`leads`) verifies and decides.
    pub(crate) told_by: String,
    pub(crate) leads: bool,
    pub(crate) mode: String,
    /// Null if no Node has that name; `past` may still have entries.
    pub(crate) standing: Option<Standing>,
    pub(crate) zone: String,
    /// The Ready condition, as this aggregator's watch shows it.
    pub(crate) ready: Option<Ready>,
    /// The current evaluation and its evidence.
    pub(crate) found: Option<Found>,
    /// The reason for the verdict.
    pub(crate) because: String,
    /// What would change the verdict, one sentence each.
    pub(crate) changed_by: Vec<String>,
    pub(crate) accusers: Vec<Accuser>,
    pub(crate) verifiers: Vec<Verifier>,
    /// The node's agent in the member list.
    pub(crate) member: Option<Member>,
    /// The last heartbeat that was seen, of whatever kind.
    pub(crate) heartbeat_ms_ago: Option<u64>,
    pub(crate) own_word: Option<OwnWord>,
    /// Lifecycle conditions, holds and labels that matter.
    pub(crate) marks: Vec<String>,
    /// Earlier decisions about the node, oldest first.
    pub(crate) past: Vec<Past>,
}

/// A Node's Ready condition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ready {
    pub(crate) status: String,
    pub(crate) reason: String,
}

/// The current evaluation of a Node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Found {
    pub(crate) verdict: String,
    pub(crate) rule: String,
    /// Whether all conditions of the rule are met.
    pub(crate) ripe: bool,
    pub(crate) agent: String,
    pub(crate) port: String,
    pub(crate) heartbeats: String,
    pub(crate) heartbeats_silent_ms: u64,
    /// How long the failure has lasted.
    pub(crate) stood_ms: u64,
    pub(crate) witnesses: usize,
    pub(crate) need: usize,
    pub(crate) rounds: u32,
    pub(crate) weakness: Option<String>,
}

/// A member that reports failed probes of a node's agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Accuser {
    pub(crate) who: String,
    pub(crate) zone: String,
    pub(crate) since_ms: u64,
    /// True if its regular probes failed; false if it probed on request.
    pub(crate) unasked: bool,
}

/// The latest result from one verifier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Verifier {
    pub(crate) who: String,
    pub(crate) zone: String,
    pub(crate) ago_ms: u64,
    pub(crate) found: String,
}

/// An agent's report about its own node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OwnWord {
    pub(crate) ago_ms: u64,
    pub(crate) kubelet_fails_ms: Option<u64>,
    pub(crate) api_fails_ms: Option<u64>,
}

/// An earlier decision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Past {
    pub(crate) ago_ms: u64,
    /// The aggregator that decided.
    pub(crate) by: String,
    pub(crate) episode: u64,
    pub(crate) verdict: String,
    pub(crate) rule: String,
    pub(crate) summary: String,
    /// The outcome, if the decision was to mark the node.
    pub(crate) outcome: Option<String>,
}

/// An entry in the member list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// agent or aggregator.
    pub(crate) role: String,
    /// alive, suspect, down or left.
    pub(crate) state: String,
    pub(crate) zone: String,
    pub(crate) generation: u64,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) heard_ms_ago: Option<u64>,
}
