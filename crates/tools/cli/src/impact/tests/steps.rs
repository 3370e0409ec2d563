//! The two steps of the default settings: replicas leave first, and the Node's mark follows.

use super::*;

const DELAY: &str = "status.settings.node-mark-delay.value";

/// `web` has a Service, and a second pod on `b1`. `db` has no Service.
fn spread(kind: &str) -> MockCluster {
    let service = object("web", json!({ "selector": { "app": "web" } }));
    MockCluster::new()
        .with(DELAY, "40s")
        .with("services", [service])
        .with("pods.0", pod(kind, "web", "a1"))
        .with("pods.+", pod(kind, "web", "b1"))
}

#[tokio::test]
async fn only_a_replica_leaves_its_service_before_the_nodes_mark() {
    let mock = spread("ReplicaSet");
    assert_eq!(mock.new_requests("a1").await, [Timed(50), Timed(3)]);
    let claim = json!([{ "persistentVolumeClaim": { "claimName": "data" } }]);
    let gate = json!([{ "conditionType": "example.com/registered" }]);
    let waits = json!({ "swimlet.dev/wait-for-node": "true" });
    for (path, value) in [
        ("pods.0.spec.volumes", claim),
        ("pods.0.spec.volumes", json!([{ "ephemeral": {} }])),
        ("pods.0.spec.readinessGates", gate),
        ("pods.0.metadata.annotations", waits),
        ("pods.0.metadata.ownerReferences", json!([])),
        ("pods.2.spec.nodeName", json!("a1")),
        ("pods.2.status.conditions.0.status", json!("False")),
        ("pods.2.metadata.labels.app", json!("standby")),
        (
            "pods.0.spec.priorityClassName",
            json!("system-node-critical"),
        ),
        ("services.0.spec.internalTrafficPolicy", json!("Local")),
        ("nodes.0.spec.unschedulable", json!(true)),
        (
            "nodes.0.spec.taints",
            json!([{ "key": "karpenter.sh/disrupted", "effect": "NoSchedule" }]),
        ),
        (
            "status.settings.wait-for-node-selectors.value",
            json!("app=web"),
        ),
        ("workloads.missing_rights", json!(["list services"])),
    ] {
        let [_, swimlet] = mock.with(path, value).new_requests("a1").await;
        assert_eq!(swimlet, Timed(40), "{path}");
    }
    let stateful = spread("StatefulSet");
    assert_eq!(stateful.new_requests("a1").await[1], Timed(40));
    let exempt = json!({ "swimlet.dev/wait-for-node": "false" });
    let exempt = stateful.with("pods.0.metadata.annotations", exempt);
    assert_eq!(exempt.new_requests("a1").await[1], Timed(3));
}

#[tokio::test]
async fn a_pod_leaves_early_if_each_of_its_services_keeps_an_endpoint_for_each_port() {
    let other_workload = spread("ReplicaSet").with("pods.2", pod("StatefulSet", "web", "b1"));
    assert_eq!(other_workload.new_requests("a1").await[1], Timed(3));

    let leader = object("leader", json!({ "selector": { "role": "leader" } }));
    let mock = spread("ReplicaSet").with("services.+", leader);
    let mock = mock.with("pods.0.metadata.labels.role", "leader");
    assert_eq!(mock.new_requests("a1").await[1], Timed(40));
    let published = mock.with("services.1.spec.publishNotReadyAddresses", true);
    assert_eq!(published.new_requests("a1").await[1], Timed(3));

    let ports = [json!({ "port": 80, "targetPort": "http" })];
    let containers = [json!({ "ports": [{ "name": "http" }] })];
    let mock = spread("ReplicaSet").with("services.0.spec.ports", ports);
    let mock = mock.with("pods.0.spec.containers", &containers);
    assert_eq!(mock.new_requests("a1").await[1], Timed(40));
    let both = mock.with("pods.2.spec.containers", &containers);
    assert_eq!(both.new_requests("a1").await[1], Timed(3));
}

#[tokio::test]
async fn an_endpoint_in_the_failed_zone_spares_no_pod() {
    for (node, seconds) in [("b1", 10), ("a2", 40)] {
        let mock = spread("ReplicaSet").with("pods.2.spec.nodeName", node);
        let report = mock.report(Scope::Zone("a".into())).await.unwrap();
        assert_eq!(report.new_requests[0].steps.outages.swimlet, Timed(seconds));
    }
}

#[tokio::test]
async fn a_daemon_sets_pod_waits_only_if_its_controller_would_delete_it() {
    let set = json!({
        "metadata": { "namespace": "ns", "name": "web",
            "annotations": { "deprecated.daemonset.template.generation": "2" } },
        "status": { "currentNumberScheduled": 2, "updatedNumberScheduled": 1 },
    });
    let mock = spread("DaemonSet").with("daemonsets", [set]);
    for (generation, seconds) in [("2", 3), ("1", 40)] {
        let mock = mock.with("pods.0.metadata.labels.pod-template-generation", generation);
        assert_eq!(mock.new_requests("a1").await[1], Timed(seconds));
    }
    let manual = mock.with("daemonsets.0.spec.updateStrategy.type", "OnDelete");
    let cordoned = manual.with("nodes.0.spec.unschedulable", true);
    assert_eq!(cordoned.new_requests("a1").await[1], Timed(3));
}

#[tokio::test]
async fn dns_caches_expire_after_the_step_at_which_the_pod_leaves() {
    for (kind, left_s) in [("ReplicaSet", 3), ("StatefulSet", 40)] {
        let mock = spread(kind).with("services.0.spec.clusterIP", "None");
        assert_eq!(mock.swimlet("Service ns/web").await, Timed(left_s + 30));
    }
}

#[tokio::test]
async fn both_steps_follow_the_profile_and_the_delay() {
    for (profile, delay, replicas_s, node_s) in [
        ("default", "40s", 3, 40),
        ("fast", "40s", 3, 40),
        ("cautious", "40s", 16, 40),
        ("default", "1s", 3, 5),
        ("default", "2m", 3, 50),
        ("default", "0s", 3, 5),
        ("fast", "0s", 3, 3),
    ] {
        let mock = spread("ReplicaSet").with("status.profile", profile);
        let mock = mock.with(DELAY, delay);
        let report = mock.report(Scope::Node("a1".into()));
        let entry = &json!(report.await.unwrap())["new_requests"][0];
        let seconds = ["replicas", "node_marked"].map(|step| &entry[step]["swimlet"]["seconds"]);
        assert_eq!(seconds, [replicas_s, node_s], "{profile} {delay}");
    }
}

#[tokio::test]
async fn evictions_and_a_jobs_back_off_count_from_the_nodes_mark() {
    let mock = MockCluster::new().with(DELAY, "40s");
    assert_eq!(mock.outages(WEB).await, Some([Timed(356), Timed(346)]));
    let job = (0..6).fold(mock.fenced(), |mock, _| {
        mock.with("pods.+", pod("batch/v1/Job", "train", "a1"))
    });
    let job = job.with("jobs", [object("train", json!({}))]);
    // A fence device that finds the machine off ends the delay after the first step.
    let job = job.with("status.settings.wait-for-node-selectors.value", "");
    assert_eq!(job.swimlet("Job ns/train").await, Timed(5 + 320 + 3));
}

/// On a real cluster, the pod is deleted 6 s after the power cut.
#[tokio::test]
async fn proof_the_nodes_mark_and_the_release_each_follow_the_first_step() {
    let mock = spread("StatefulSet").fenced();
    assert_eq!(mock.new_requests("a1").await[1], Timed(5));
    let published = mock.with("services.0.spec.publishNotReadyAddresses", true);
    assert_eq!(published.swimlet("Service ns/web").await, Timed(6));
    assert_eq!(mock.swimlet(DB).await, Timed(6 + 3));
}

#[tokio::test]
async fn the_guide_shows_both_steps_as_they_are_printed() {
    let scope = Scope::Node("a1".into());
    let report = spread("StatefulSet").report(scope.clone()).await.unwrap();
    let text = page::of(&report, &scope).plain();
    let (_, from_heading) = text.split_once("Time until").unwrap();
    let (section, _) = from_heading.split_once("\n\n").unwrap();
    let guide = include_str!("../../../../../../docs/operate/shorten-outage.md");
    assert!(guide.contains(section), "{section}");
}
