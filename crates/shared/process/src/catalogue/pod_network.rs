//! The metrics of pod-network monitoring. An aggregator has them once it has led with monitoring
//! on. Their number has a bound that does not depend on the number of nodes or zones.

use super::{Kind, Label, Metric, On};

/// The kinds of findings.
pub const KINDS: &[&str] = &["Unreachable", "NoDirectPath", "MtuBlackHole"];
/// What a finding affects.
pub const SCOPES: &[&str] = &["cluster", "node", "pair"];
const PATHS: &[&str] = &["within_zones", "between_zones", "worst_node"];

catalogue! {
    FINDINGS = Aggregators Gauge "swimlet_pod_network_findings" { "kind": KINDS, "scope": SCOPES } "Confirmed faults of the pod network.";
    NODE_FINDINGS = Aggregators Gauge "swimlet_pod_network_node_findings" { "affected_node": &[], "kind": KINDS, "scope": SCOPES } "Always 1. The leader names up to 25 nodes for each kind and scope of a fault.";
    PODS = Aggregators Gauge "swimlet_pod_network_pods" { "state": &["reporting", "not_reporting"] } "Probe pods, by whether the leader has a recent report.";
    RELAYED = Aggregators Gauge "swimlet_pod_network_relayed_pods" {} "Probe pods that report through their node's agent, counted up to 100.";
    LOSS = Aggregators Gauge "swimlet_pod_network_loss_ratio" { "paths": PATHS } "Share of probes between pods that were lost in the last 5 to 10 minutes; NaN without samples.";
    ROUND_TRIP = Aggregators Gauge "swimlet_pod_network_round_trip_seconds" { "paths": PATHS } "Mean round-trip time between pods in the last 5 to 10 minutes; NaN without samples.";
}
