//! What the controllers of Jobs, operators and clouds do.

use super::*;

const JOB: &str = "Job ns/train";

/// A Job with this many pods on `a1`. The API server would set the replacement policy.
fn job(pods: usize, mut spec: Value) -> MockCluster {
    if spec.get("podFailurePolicy").is_some() {
        spec["podReplacementPolicy"] = json!("Failed");
    }
    let mock = MockCluster::new().with("jobs", [object("train", spec)]);
    (0..pods).fold(mock, |mock, _| {
        mock.with("pods.+", pod("batch/v1/Job", "train", "a1"))
    })
}

fn on_disruption(action: &str) -> Value {
    let exit =
        json!({ "action": "FailJob", "onExitCodes": { "operator": "NotIn", "values": [0] } });
    let pattern = json!({ "type": "DisruptionTarget", "status": "True" });
    json!({ "rules": [exit, { "action": action, "onPodConditions": [pattern] }] })
}

#[tokio::test]
async fn a_job_recovers_as_its_controller_allows() {
    let (stuck, ignore) = (UntilOperatorActs, on_disruption("Ignore"));
    let per_index = |limit| json!({ "backoffLimit": i32::MAX, "backoffLimitPerIndex": limit });
    for (pods, spec, marked, fenced, reason) in [
        (1, json!({}), stuck, Timed(18), Cause::Restart),
        (6, json!({}), stuck, Timed(328), Cause::JobBackOff),
        (7, json!({}), stuck, stuck, Cause::JobFails),
        (8, per_index(1), stuck, Timed(18), Cause::Restart),
        (1, per_index(0), stuck, stuck, Cause::JobFails),
        (
            1,
            json!({ "podFailurePolicy": ignore, "backoffLimit": 0 }),
            stuck,
            Timed(18),
            Cause::Restart,
        ),
        (
            80,
            json!({ "podFailurePolicy": ignore }),
            stuck,
            Timed(608),
            Cause::JobBackOff,
        ),
        (
            1,
            json!({ "podFailurePolicy": on_disruption("FailJob") }),
            stuck,
            stuck,
            Cause::JobFails,
        ),
        (
            8,
            json!({ "managedBy": "kueue.x-k8s.io/multikueue" }),
            DependsOnOperator,
            DependsOnOperator,
            Cause::Operator,
        ),
    ] {
        let mock = job(pods, spec.clone());
        assert_eq!(mock.swimlet(JOB).await, marked, "{spec}");
        let found = mock.fenced().find(Scope::AnyNode, JOB).await.unwrap();
        let found = (found.outages.swimlet, found.cause);
        assert_eq!(found, (fenced, reason), "{spec}");
    }
}

#[tokio::test]
async fn earlier_failures_count_and_an_owner_may_restart_a_failed_job() {
    let mock = job(1, json!({})).with("jobs.0.status.failed", 6);
    assert_eq!(mock.swimlet(JOB).await, UntilOperatorActs);
    let owner = json!([{ "kind": "JobSet", "name": "set", "controller": true }]);
    let owned = mock.with("jobs.0.metadata.ownerReferences", owner);
    assert_eq!(owned.swimlet(JOB).await, DependsOnOperator);
}

#[tokio::test]
async fn an_indexed_job_is_down_once_it_loses_one_pod() {
    for (mode, partial) in [("Indexed", false), ("NonIndexed", true)] {
        let mock = job(1, json!({ "completionMode": mode }));
        let mock = mock.with("pods.+", pod("batch/v1/Job", "train", "b1"));
        let found = mock.find(Scope::AnyNode, JOB).await.unwrap();
        assert_eq!((found.partial, found.command), (partial, None));
    }
}

#[tokio::test]
async fn only_a_cluster_that_runs_jobs_needs_the_permission_to_list_them() {
    for (pods, unread) in [(0, 0), (1, 1)] {
        let mock = job(pods, json!({})).with("jobs", 403);
        let report = mock.report(Scope::AnyNode).await.unwrap();
        assert_eq!(report.not_checked.len(), unread);
    }
    let mock = job(1, json!({})).with("jobs", 403);
    assert_eq!(mock.outages(JOB).await, Some([NotChecked; 2]));
}

#[tokio::test]
async fn only_built_in_controllers_get_a_number() {
    for (owner, unfenced) in [
        ("postgresql.cnpg.io/v1/Cluster", DependsOnOperator),
        ("apps.kruise.io/v1beta1/StatefulSet", DependsOnOperator),
        ("kubevirt.io/v1/VirtualMachineInstance", UntilOperatorActs),
    ] {
        let mock = MockCluster::new().with("pods.+", pod(owner, "app", "a1"));
        let name = format!("{} ns/app", owner.rsplit('/').next().unwrap());
        assert_eq!(mock.outages(&name).await, Some([unfenced; 2]));
        assert_eq!(mock.fenced().swimlet(&name).await, DependsOnOperator);
        let report = mock.report(Scope::AnyNode).await.unwrap();
        assert!(report.not_checked.is_empty(), "the exit code stays 0");
    }
    assert_eq!(json!(DependsOnOperator), json!(NotChecked));
}

#[tokio::test]
async fn a_pod_that_belongs_to_its_node_is_listed_only_if_it_has_clients() {
    let mut pinned = pod("ReplicaSet", "collector-b2", "b2");
    pinned["spec"]["nodeSelector"] = json!({ "host": "b2" });
    for (app, pod) in [
        ("gpu", pod("DaemonSet", "gpu", "b2")),
        ("collector-b2", pinned),
    ] {
        let mock = MockCluster::new().with("pods.+", pod);
        assert!(!mock.text().await.contains(app));
        let service = object("front", json!({ "selector": { "app": app } }));
        assert!(mock.with("services", [service]).text().await.contains(app));
    }
}

#[tokio::test]
async fn a_cloud_controllers_taint_ends_no_mark_delay() {
    let methods = "nodelivenesspolicies.0.spec.fencing.methods";
    let cloud = json!({ "name": "cloud", "type": "CloudShutdownTaint" });
    let both = MockCluster::new()
        .fenced()
        .with(
            "services",
            [object("db", json!({ "selector": { "app": "db" } }))],
        )
        .with("status.settings.wait-for-node-selectors.value", "app=db")
        .with(&format!("{methods}.+"), &cloud);
    assert_eq!(both.swimlet(DB).await, Timed(9));
    let uncovered = both.with(&format!("{methods}.0.redfish.targets.0.node"), "a2");
    for mock in [both.with(methods, [cloud]), uncovered] {
        assert_eq!(mock.new_requests("a1").await[1], Timed(40));
        assert_eq!(mock.swimlet(DB).await, Timed(49));
    }
}

#[tokio::test]
async fn a_template_with_a_node_name_gets_no_recovery_and_no_patch() {
    let owning = |field: &str| json!([{ "fieldsV1": { "f:spec": { field: {} } } }]);
    let scheduled = MockCluster::new().fenced();
    for (index, workload) in [WEB, DB].into_iter().enumerate() {
        let path = format!("pods.{index}.metadata.managedFields");
        let movable = scheduled.with(&path, owning("f:containers"));
        assert_eq!(movable.swimlet(workload).await, Timed(9));
        let pinned = scheduled.with(&path, owning("f:nodeName"));
        assert_eq!(pinned.outages(workload).await, Some([UntilNodeReturns; 2]));
    }
    let pinned = MockCluster::new().with("pods.0.metadata.managedFields", owning("f:nodeName"));
    let text = pinned.text().await;
    assert!(
        text.contains("sets nodeName") && !text.contains("patch"),
        "{text}"
    );
}
