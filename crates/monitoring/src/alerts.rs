//! Every alert, with its unit tests.
//!
//! Nodes by verdict are read from the aggregator that leads: the others keep the same
//! state but verify nothing, so their verdicts lag. Sums are by `cluster`, a label that
//! Prometheus adds where it watches several clusters, and that may be absent.
//!
//! Severities: a missed failure, a false positive and a mass failure are critical. With its
//! defaults Kubernetes detects a failed node in 40 to 60 s, so an outage of swimlet itself
//! is only a warning.

mod brakes;
mod cover;
mod fencing;
mod leaders;
mod members;
mod pod_network;
mod pods;
mod regime;
mod writes;

use crate::alert::Alert;

/// Every alert, the most urgent first.
pub const ALL: &[Alert] = &[
    writes::UNKNOWN_TAKEN_BACK,
    brakes::BRAKE_ON,
    brakes::MANY_FELL,
    brakes::COVERED_BY_NONE,
    regime::UNSAFE_LEASES,
    writes::WRITER_STALLED,
    pods::PODS_PENDING,
    fencing::FENCE_STALLED,
    leaders::TWO_LEADERS,
    members::CERTIFICATE_EXPIRED,
    pod_network::UNHEALTHY,
    leaders::NO_LEADER,
    leaders::AGGREGATORS_MISSING,
    leaders::ABSENT,
    writes::WRITES_FAILING,
    writes::WRITES_WITHHELD,
    fencing::NO_FENCER_LEADER,
    fencing::REPAIRS_BLOCKED,
    fencing::FENCE_OVERDUE,
    fencing::ACTIONS_FAILING,
    fencing::DEVICE_FAILING,
    fencing::NODE_FENCED,
    regime::NODES_UNREPORTED,
    regime::REQUESTS_UNAVAILABLE,
    cover::MEMBERS_MISSING,
    cover::AGENT_MISSING,
    cover::AGENT_LEFT,
    cover::MESH_CUT_OFF,
    cover::UNVERIFIABLE,
    cover::KUBELETS_OUT_OF_REACH,
    writes::MANY_CUT_OFF_FROM_API,
    members::VIEWS_DIFFER,
    members::MEMBERS_STARVED,
    members::CERTIFICATE_EXPIRES_SOON,
    writes::API_ERRORS,
    members::RESTART_LOOP,
    members::QUEUE_OVERFLOW,
    members::VERSION_SKEW,
];

const EAST: &[(&str, &str)] = &[("cluster", "east")];
/// Two aggregators; the first one leads.
const LEADER: (&str, &str) = (
    r#"swimlet_aggregator_leader{cluster="east",instance="a"}"#,
    "1x240",
);
const FOLLOWER: (&str, &str) = (
    r#"swimlet_aggregator_leader{cluster="east",instance="b"}"#,
    "0x240",
);
