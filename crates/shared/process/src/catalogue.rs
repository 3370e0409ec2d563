//! Every metric that swimlet exposes. A name that is not here does not exist.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use swimlet_protocol::Role;

/// Counter, gauge or histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows.
    Counter,
    /// A current value.
    Gauge,
    /// A distribution.
    Histogram,
}

/// Which members expose a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum On {
    /// Agents and aggregators.
    All,
    /// Agents alone.
    Agents,
    /// Aggregators alone.
    Aggregators,
}

/// A label and its possible values.
#[derive(Clone, Copy, Debug)]
pub struct Label {
    /// Its name.
    pub name: &'static str,
    /// Its values; empty if they are defined elsewhere (the version, the transport's counters).
    pub values: &'static [&'static str],
}

/// One metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Its name.
    pub name: &'static str,
    /// Its kind.
    pub kind: Kind,
    /// Who exposes it.
    pub on: On,
    /// Its labels; each has a bounded number of values.
    pub labels: &'static [Label],
    /// What it means, and its unit.
    pub help: &'static str,
}

/// The `verdict` of a node that has a hold or a planned outage, and must not trigger alerts.
pub const IN_MAINTENANCE: &str = "InMaintenance";
/// The `verdict` of a node that is not marked or otherwise judged, but has an open suspicion.
pub const SUSPECT: &str = "Suspect";
/// The judge's verdicts, [`IN_MAINTENANCE`] and [`SUSPECT`].
const STANDINGS: &[&str] = &[
    "Alive",
    "Unreachable",
    "KubeletDown",
    "ApiCutOff",
    "HeartbeatSilent",
    "MeshCutOff",
    "AgentMissing",
    "Left",
    "Unverifiable",
    "Unmonitored",
    "Withheld",
    IN_MAINTENANCE,
    SUSPECT,
];
/// The judge's verdicts alone.
const VERDICTS: &[&str] = STANDINGS.split_at(STANDINGS.len() - 2).0;
/// The verdicts that lead to `Ready=Unknown`.
const WRITTEN: &[&str] = &["Unreachable", "KubeletDown", "ApiCutOff", "HeartbeatSilent"];
const NOTICES_OF_THE_JUDGE: &[&str] = &[
    "brake_on",
    "brake_off",
    "agent_missing",
    "mesh_cut_off",
    "unverifiable",
    "withheld",
    "covered_by_none",
    "node_deleted",
    "taken_back",
    "api_cut_off_many",
    "unsafe_leases",
];
const QUEUES: &[&str] = &[
    "unsent",
    "member_events",
    "member_outputs",
    "baseline",
    "verification",
    "port_checks",
    "verifier_outputs",
    "aggregator_outputs",
    "asks",
    "accusers",
    "decisions",
    "events",
    "nodes",
    "lease_reads",
    "endpoints",
    "revocations",
    "unplaced_pods",
];
/// Those of `swimlet_kube_io::STATUS_CODES`.
const API_CODES: &[&str] = &[
    "200", "201", "401", "403", "404", "409", "410", "422", "429", "500", "502", "503", "504",
    "none", "other",
];
const CAUSES: &[&str] = &["silent", "hang", "shutdown", "kubelet", "api", "unknown"];
/// The values of the label `outcome` of [`NODE_PODS`].
pub const POD_OUTCOMES: &[&str] = &[
    "left_early",
    "not_marked",
    "last_endpoint",
    "stateful",
    "drain",
    "readiness_gate",
    "node_local",
    "annotated",
    "outdated",
    "node_critical",
    "no_service",
    "unread",
];
/// The values of the label `state` of [`PROBLEMS`].
pub const PROBLEM_STATES: &[&str] = &[
    "observe",
    "pause",
    "hold",
    "planned",
    "breaker",
    "shared_cause",
    "unwritten",
    "unconfirmed",
    "silent",
    "pods_marked",
    "marked",
    "suspect",
    "running",
    "recovered",
];
/// Values that are defined elsewhere: by the version, by `mesh::Stats`, by `transport::Stats`, or by
/// the cluster's Nodes.
const OPEN: &[&str] = &[];

macro_rules! catalogue {
    ($($constant:ident = $on:ident $kind:ident $name:literal { $($label:literal: $values:expr),* } $help:literal;)+) => {
        $(#[doc = $help] pub const $constant: &str = $name;)+

        /// All metrics, in the order of the reference page.
        pub const ALL: &[Metric] = &[$(Metric {
            name: $name,
            kind: Kind::$kind,
            on: On::$on,
            labels: &[$(Label { name: $label, values: $values }),*],
            help: $help,
        }),+];
    };
}

catalogue! {
    BUILD_INFO = All Gauge "swimlet_build_info" { "version": OPEN, "role": &["agent", "aggregator", "fencer", "connection-cleaner"] } "Always 1. The labels give the version and role of this process.";
    START_TIME = All Gauge "swimlet_start_time_seconds" {} "Start time of this process, as Unix time in seconds.";
    HTTP_REFUSED = All Counter "swimlet_http_refused_total" { "reason": &["too_many_connections", "head_too_large", "timeout", "malformed"] } "Connections to the TCP port that were closed for exceeding a limit, or for not being HTTP. Fencers and connection cleaners count theirs too.";
    MEMBERS = All Gauge "swimlet_mesh_members" { "state": &["alive", "suspect", "down", "left"] } "Other mesh members known to this member, by state.";
    LOCAL_HEALTH = All Gauge "swimlet_mesh_local_health" {} "Lifeguard local health score, from 0 (healthy) to 8. Above 4, this member's failure reports are ignored.";
    DELAY = All Gauge "swimlet_mesh_delay_seconds" {} "Longest recent delay of this member's timers, in seconds, up to 1. From 0.02 on, it waits longer for answers and slows down work that can wait.";
    LINKS = All Gauge "swimlet_mesh_links" {} "Open QUIC connections to other members.";
    ROUND_TRIP = All Gauge "swimlet_mesh_round_trip_seconds" {} "Mean QUIC round-trip time to this member's peers, in seconds.";
    PROBES = All Counter "swimlet_mesh_probes_total" { "result": &["acked", "missed"] } "Direct probes sent, by result.";
    MESH_DROPS = All Counter "swimlet_mesh_dropped_total" { "reason": OPEN } "Frames, membership updates and failure reports that the mesh dropped, by reason.";
    TRANSPORT = All Counter "swimlet_transport_total" { "what": OPEN } "Transport activity: frames, packets, handshakes, connections and enrolments.";
    RECEIVE_BUFFER = All Gauge "swimlet_udp_receive_buffer_bytes" {} "UDP receive buffer that the kernel granted, in bytes. Members request 4 MiB, and net.core.rmem_max caps it.";
    PATHS = All Gauge "swimlet_baseline_paths" {} "Kubelet endpoints this member reached in the last 25 minutes. A failed check counts as evidence only for these.";
    CERTIFICATE_EXPIRY = All Gauge "swimlet_certificate_expiry_timestamp_seconds" {} "Expiry of this member's certificate, as Unix time in seconds.";
    CERTIFICATE_LIFETIME = All Gauge "swimlet_certificate_lifetime_seconds" {} "Total validity period of this member's certificate, in seconds.";
    REVOKED = All Gauge "swimlet_revoked_nodes" {} "Nodes deleted in the last three days whose certificates this member rejects.";
    SELF_CHECK = Agents Gauge "swimlet_agent_check_passing" { "check": &["kubelet_healthz", "kubelet_port", "api", "proof"] } "1 if the agent's local check passes; 0 if it fails or is not configured. `proof` runs only while node Leases are slow or off.";
    QUEUE_DROPS = All Counter "swimlet_queue_dropped_total" { "queue": QUEUES } "Items dropped because an internal queue was full.";
    LEADER = Aggregators Gauge "swimlet_aggregator_leader" {} "1 if this aggregator holds the leader election Lease, otherwise 0.";
    LATE_RATIO = Aggregators Gauge "swimlet_aggregator_late_ratio" {} "Share of the last 30 s in which this aggregator ran over 20 ms late.";
    NODES = Aggregators Gauge "swimlet_nodes" { "verdict": STANDINGS } "Nodes by verdict. Use the leader's values; those of other aggregators lag.";
    PROBLEMS = Aggregators Gauge "swimlet_node_problems" { "state": PROBLEM_STATES } "Nodes that need attention, named or not. Standby aggregators report 0.";
    PROBLEM_START = Aggregators Gauge "swimlet_node_problem_start_time_seconds" { "affected_node": OPEN, "verdict": STANDINGS, "state": PROBLEM_STATES } "When a node's problem began, as Unix time in seconds. The leader names the 25 oldest for each verdict and state.";
    NODES_DOWN = Aggregators Gauge "swimlet_nodes_down" { "planned": &["true", "false"] } "Nodes that are down, named or not. `planned`: before it failed, the node was cordoned, on hold, in maintenance, being removed or reclaimed, and it still is. Standby aggregators report 0.";
    DOWN_SINCE = Aggregators Gauge "swimlet_node_down_start_time_seconds" { "affected_node": OPEN, "verdict": STANDINGS, "cause": CAUSES, "marked": &["no", "replicas", "node"], "planned": &["true", "false"], "alone": &["true", "false"], "held": &["true", "false"] } "When a node that is down failed, as Unix time in seconds. `alone` is `false` if three unplanned failures began within 5 minutes of it. `held` is `true` while it has a hold. `marked` is `no` in observe mode, until Kubernetes marks the Node. The leader names the 25 oldest for each combination of the other labels.";
    NODE_FINDINGS = Aggregators Gauge "swimlet_node_findings" { "affected_node": OPEN, "finding": &["pods_pending", "not_reverted", "unreported", "taken_back", "brief_mark", "flapping", "healthy_on_hold"] } "Always 1. The leader names up to 25 nodes for each finding.";
    NODE_PODS = Aggregators Gauge "swimlet_node_pods" { "affected_node": OPEN, "outcome": POD_OUTCOMES } "The pods of a node that is down: those that left early, and the others by why they waited. The leader names the 25 oldest unplanned outages.";
    LOST_SERVICES = Aggregators Gauge "swimlet_node_lost_services" { "affected_node": OPEN, "affected_service": OPEN, "plan": &["none", "hold", "reclaim", "cordon", "maintenance", "removal"] } "The Services of a node that is down that have no ready endpoint elsewhere, read every 30 s. `affected_service` is the first, as `namespace/name`. The leader names the 25 oldest nodes for each plan.";
    MODE_NODES = Aggregators Gauge "swimlet_mode_nodes" { "mode": &["enforce", "observe"] } "Nodes by the mode that applies to them.";
    PAUSED = Aggregators Gauge "swimlet_paused" {} "1 while the pause annotation suppresses all marks.";
    BRIEF_MARKS = Aggregators Counter "swimlet_brief_marks_total" {} "Marks of nodes that were back within a minute of their failure, without a reboot.";
    DECISIONS = Aggregators Counter "swimlet_decisions_total" { "verdict": VERDICTS } "Decisions about nodes, by verdict, except those for the first step.";
    WRITES = Aggregators Counter "swimlet_condition_writes_total" { "outcome": &["written", "would_write", "pods_only", "would_mark_pods", "aged", "superseded", "conflict", "gone", "failed"] } "Decisions to mark a node, by outcome. Each step of a mark has its own.";
    WRITE_TIME = Aggregators Histogram "swimlet_write_seconds" {} "Seconds from a decision until the Node has Ready=Unknown.";
    PODS_MARKED = Aggregators Counter "swimlet_pods_marked_total" {} "Pods on failed nodes that swimlet set to NotReady.";
    PODS_RESTORED = Aggregators Counter "swimlet_pods_restored_total" {} "Replicas that swimlet set Ready again after a brief outage.";
    ENDPOINTS_MARKED = Aggregators Counter "swimlet_endpoints_marked_total" {} "Endpoints on failed control-plane nodes that swimlet set to not ready, because no controller manager did.";
    PODS_PENDING = Aggregators Gauge "swimlet_pods_pending_nodes" {} "Failed nodes that are Ready=Unknown and still have Ready pods. Standby aggregators report 0.";
    POD_REFUSED = Aggregators Gauge "swimlet_pod_mark_refused" { "affected_node": OPEN, "affected_pod": OPEN, "refusal": &["denied", "timeout", "error"] } "Always 1. A failed node's pod, as `namespace/name`, that is still Ready because its mark is refused or hangs. The leader names one pod on each of up to 25 nodes.";
    MARK_NOT_REVERTED = Aggregators Gauge "swimlet_mark_not_reverted_nodes" {} "Nodes that have been alive for a minute and are still marked. Standby aggregators report 0.";
    ETCD_ROLLED_BACK = Aggregators Gauge "swimlet_etcd_rolled_back" {} "1 while etcd's revision is lower than one that this aggregator saw earlier.";
    MARK_DELAYED = Aggregators Gauge "swimlet_mark_delayed_nodes" {} "Failed nodes of which only the replicas are marked, or would be in observe mode. Standby aggregators report 0.";
    BRAKE = Aggregators Gauge "swimlet_brake_engaged" { "brake": &["minority", "share", "graded", "covered-by-none"] } "1 while the circuit breaker is tripped and restricts which nodes can be marked. `share`: a pool has reached its `maxMarked`. `covered-by-none` only warns that most agents shut down.";
    BRAKE_PLANNED = Aggregators Gauge "swimlet_brake_planned" { "brake": &["minority", "share", "graded", "covered-by-none"] } "1 while the circuit breaker is tripped only because of planned outages.";
    SHARED_CAUSE = Aggregators Gauge "swimlet_shared_cause_nodes" {} "Nodes that lack proof of life from a shared cause, marked or not; 0 without one.";
    NOTICES = Aggregators Counter "swimlet_notices_total" { "kind": NOTICES_OF_THE_JUDGE } "Notable events that the leader logged, by kind.";
    HEALED = Aggregators Counter "swimlet_healed_silences_total" { "profile": &["fast", "default", "cautious"] } "Brief outages of up to 40 s that reached the profile's failure threshold: potential false positives with that profile. Only the leader counts them.";
    UNREPORTED = Aggregators Gauge "swimlet_nodes_unreported" {} "Nodes whose Ready condition is not Unknown and has not been updated for 22.5 minutes.";
    DETECTION = Aggregators Histogram "swimlet_detection_seconds" { "verdict": WRITTEN } "Seconds from the first evidence of a failure, such as an unanswered probe, to its first mark, as in the history.";
    REGIME = Aggregators Gauge "swimlet_regime" { "regime": &["standard", "relaxed", "external"] } "1 for the detected heartbeat configuration (regime) of the cluster. All are 0 until it is known.";
    BACKSTOP = Aggregators Gauge "swimlet_backstop" { "backstop": &["kubernetes", "nothing", "unknown"] } "1 for what detects a failed node that swimlet does not mark. `nothing`: the controller managers leave detection to swimlet (KEP-6371).";
    LEASE_KUBELETS = Aggregators Gauge "swimlet_lease_sampled_kubelets" { "lease": &["default", "slow", "off"] } "Sampled kubelets by the stage of their Lease.";
    UNSAFE_LEASES = Aggregators Gauge "swimlet_unsafe_leases" {} "1 while kubelets renew their Leases too slowly for the controller manager's grace period.";
    GRACE_PERIOD = Aggregators Gauge "swimlet_grace_period_seconds" {} "How long the controller manager waits for a heartbeat; 0 if that is unknown, or if it watches none.";
    HEARTBEAT_OVERDUE = Aggregators Gauge "swimlet_heartbeat_overdue_seconds" { "overdue_node": &["other"] } "Seconds without a heartbeat from a Ready node whose checks pass, once one is overdue; otherwise 0. The label is its name, or `other` after 100 different names. Standby aggregators report 0.";
    LEASE_RENEWALS = Aggregators Gauge "swimlet_lease_renewals_per_second" {} "Node Lease renewals per second in the cluster, estimated from a sample of Leases.";
    RENEWALS_AVOIDED = Aggregators Gauge "swimlet_lease_renewals_avoided_per_second" {} "Node Lease renewals per second saved compared with Kubernetes' defaults.";
    HEARTBEAT_REQUESTS = Aggregators Counter "swimlet_heartbeat_requests_total" { "kind": &["suspect", "control"] } "Heartbeat requests sent to the kubelets of suspect nodes, and of reachable nodes as a control.";
    REQUESTS_FAILED = Aggregators Counter "swimlet_heartbeat_requests_failed_total" {} "Heartbeat requests that were denied, timed out or did not change the agent pod.";
    REQUESTS_POSTPONED = Aggregators Counter "swimlet_heartbeat_requests_postponed_total" {} "Times that the rate limit postponed heartbeat requests.";
    ECHOES = Aggregators Counter "swimlet_heartbeat_echoes_total" {} "Kubelet answers to heartbeat requests, including requests of another aggregator.";
    PROOF_NODES = Aggregators Gauge "swimlet_proof_nodes" { "state": &["passing", "failing", "never_passed", "no_answer"] } "Unmarked nodes with an agent, by the state of their proof check. All are 0 while Leases are the proof of life.";
    REQUEST_NODES = Aggregators Gauge "swimlet_heartbeat_request_nodes" { "state": &["askable", "unsupported", "no_pod"] } "Unmarked nodes with an agent, by whether their kubelet can be asked for a heartbeat. `unsupported`: the kubelet is older than 1.34. `no_pod`: no agent pod can carry a request, or requests are off.";
    API_REQUESTS = Aggregators Counter "swimlet_api_requests_total" { "code": API_CODES } "Kubernetes API requests by HTTP status code; `none` means no response.";
    V1_REQUESTS = Aggregators Counter "swimlet_v1_requests_total" { "outcome": &["granted", "no_token", "unknown", "forbidden", "busy", "unreviewed"] } "Requests to /v1, by authentication and authorization outcome.";
}

/// Upper bounds of [`DETECTION`]'s buckets in seconds. Up to a minute, a quantile is off by at most 5 s.
pub(crate) const DETECTION_BOUNDS: &[f64] = &[
    1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 12.0, 15.0, 20.0, 25.0, 30.0, 35.0, 40.0, 45.0, 50.0,
    55.0, 60.0, 70.0, 120.0,
];

/// The bounds that [`DETECTION`] has in every release, in seconds: the three profiles' targets, and
/// in-tree detection's 40 to 60 s.
pub const DETECTION_BUCKETS: [f64; 12] = [
    1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 12.0, 20.0, 40.0, 60.0, 120.0,
];

/// Upper bounds of [`WRITE_TIME`]'s buckets in seconds: a patch takes 10 ms, and a decision is given
/// up after 4 s.
pub const WRITE_TIME_BUCKETS: [f64; 8] = [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 4.0];

/// The metrics of a fencer, which is no member of the mesh. It also has [`BUILD_INFO`] and
/// [`START_TIME`].
pub mod fencer {
    use super::{Kind, Label, Metric, On};

    /// The phases of a `NodeFence`.
    pub const PHASES: &[&str] = &[
        "Pending",
        "Admitted",
        "PoweringOff",
        "Releasing",
        "Released",
        "Returning",
        "Completed",
        "Aborted",
    ];
    /// What a fencer does to a machine, a Node or its pods.
    pub const ACTION_NAMES: &[&str] = &[
        "power_off",
        "power_on",
        "taint",
        "untaint",
        "release_pods",
        "reserve_deletion",
        "delete_node",
    ];
    /// How an action ends.
    pub const OUTCOMES: &[&str] = &["done", "conflict", "failed"];

    catalogue! {
        LEADER = All Gauge "swimlet_fencer_leader" {} "1 if this fencer is the leader, otherwise 0.";
        FENCES = All Gauge "swimlet_fences" { "phase": PHASES } "NodeFence objects by phase, except those with nothing to release. Every fencer reports the same number.";
        STALLED = All Gauge "swimlet_fences_stalled" {} "Fences that are unlikely to continue without an operator, except those that only observe.";
        REPAIRS_BLOCKED = All Gauge "swimlet_fence_repairs_blocked" {} "Repairs that wait because another node of their pool is unhealthy, or has not recovered.";
        DEVICES = All Gauge "swimlet_fence_devices" { "state": &["healthy", "failing"] } "Fence devices, by the result of their latest check.";
        FINDINGS = All Gauge "swimlet_fence_findings" { "affected_node": &[], "finding": &["stalled", "repair_blocked", "device_failing", "waiting", "releasing", "fenced"], "planned": &["true", "false"] } "Always 1. Every fencer names up to 25 nodes for each set of labels. On the leading fencer, `planned` is true for the fence of a node that is planned or on hold.";
        ACTIONS = All Counter "swimlet_fencer_actions_total" { "action": ACTION_NAMES, "outcome": OUTCOMES } "Power commands, taint changes, pod releases and Node deletions, by outcome.";
    }
}

pub mod cleaner;
pub mod pod_network;

/// Describes every metric to the installed recorder.
pub fn describe() {
    for metric in [ALL, pod_network::ALL, fencer::ALL, cleaner::ALL].concat() {
        match metric.kind {
            Kind::Counter => describe_counter!(metric.name, metric.help),
            Kind::Gauge => describe_gauge!(metric.name, metric.help),
            Kind::Histogram => describe_histogram!(metric.name, metric.help),
        }
    }
}

/// Shows what an aggregator counts from the start, at 0.
///
/// A counter that first appears at 1 has not grown by one in the eyes of Prometheus, so the
/// first verdict, write or notice of a process would not show in any rate. Agents need
/// none of this, and there are thousands of them.
pub fn start_at_zero(role: Role) {
    if role != Role::Aggregator {
        return;
    }
    for metric in ALL.iter().filter(|metric| metric.on == On::Aggregators) {
        match metric.labels {
            [] => show_zero(metric.kind, metric.name, Vec::new()),
            [label] => {
                for value in label.values {
                    let labels = vec![metrics::Label::new(label.name, *value)];
                    show_zero(metric.kind, metric.name, labels);
                }
            }
            // The others name nodes, and have no series without one.
            _ => {}
        }
    }
}

fn show_zero(kind: Kind, name: &'static str, labels: Vec<metrics::Label>) {
    match kind {
        Kind::Counter => counter!(name, labels).increment(0),
        Kind::Gauge => gauge!(name, labels).set(0.0),
        // To ask for it is to show it, empty.
        Kind::Histogram => drop(histogram!(name, labels)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_conventions() {
        for metric in ALL {
            let Metric { name, kind, .. } = metric;
            assert!(name.starts_with("swimlet_"), "{name}");
            assert_eq!(*kind == Kind::Counter, name.ends_with("_total"), "{name}");
            assert!(metric.help.ends_with('.'), "{name}");
            assert!(metric.labels.iter().all(|l| l.name != "peer"), "{name}");
            assert_eq!(ALL.iter().filter(|m| m.name == *name).count(), 1, "{name}");
        }
    }

    /// A query may name any bound.
    #[test]
    fn no_bucket_of_the_detection_time_is_lost() {
        for bound in DETECTION_BUCKETS {
            assert!(DETECTION_BOUNDS.contains(&bound), "{bound}");
        }
    }

    /// What an aggregator shows at 0 must be all of its own, or a rate misses its first.
    #[test]
    fn what_starts_at_zero_has_one_closed_label_at_most() {
        for metric in ALL.iter().filter(|metric| metric.on == On::Aggregators) {
            if metric.kind == Kind::Gauge && metric.labels.len() > 1 {
                assert_eq!(metric.labels[0].name, "affected_node");
                continue;
            }
            assert!(metric.labels.len() <= 1, "{}", metric.name);
            let open = |label: &Label| label.values.is_empty();
            assert!(!metric.labels.iter().any(open), "{}", metric.name);
        }
    }
}
