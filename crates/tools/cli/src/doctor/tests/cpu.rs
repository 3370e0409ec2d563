//! Tests of the checks for overload and CPU limits.

use serde_json::{Value, json};

use super::super::workloads::Workloads;
use super::*;

async fn two_pods(component: &str, spec: &Value, defaulted: &str) -> Workloads {
    let pod = json!({ "spec": spec, "metadata": {
        "labels": { "app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": component },
        "annotations": { "kubernetes.io/limit-ranger": format!("LimitRanger plugin set: {defaulted}") },
    } });
    Workloads::gather(&server::listing(vec![pod; 2])).await
}

#[tokio::test]
async fn a_limit_that_throttles_a_member_is_reported_with_its_origin() {
    let limit = json!({ "limits": { "cpu": "50m" } });
    let own = json!({ "containers": [{ "name": "swimlet", "resources": limit }] });
    let whole_pod = json!({ "containers": [{ "name": "swimlet" }], "resources": limit });
    let sidecar =
        json!({ "containers": [{ "name": "helper", "resources": limit }, { "name": "swimlet" }] });
    let cpu = "cpu, memory limit for container swimlet; cpu limit for container helper";
    let other = "cpu request for container swimlet; memory limit for container swimlet";
    for (component, spec, defaulted, fix) in [
        ("agent", &own, cpu, "A LimitRange set it"),
        ("agent", &own, other, "agent.resources"),
        ("aggregator", &whole_pod, other, "aggregator.resources"),
    ] {
        let workloads = two_pods(component, spec, defaulted).await;
        let found = format!("50m on 2 {component} pods");
        assert_only_finding("CPU", Health::Warning, &[&found, fix], |facts| {
            facts.workloads = workloads;
        });
    }
    for (component, spec) in [("agent", &sidecar), ("fencer", &own)] {
        assert!(two_pods(component, spec, other).await.cpu_limits.is_empty());
    }
}

#[test]
fn a_leader_without_a_status_is_found_by_its_lease_until_that_expires() {
    let mut discovery = healthy().discovery;
    discovery.aggregators[0].status = None;
    discovery.aggregators.reverse();
    assert_eq!(discovery.leader().unwrap().node, "node-1");
    discovery.lease.as_mut().unwrap().renewed_s_ago = Some(11);
    assert!(discovery.leader().is_none());
}
