//! Which pods the first step marks, by what the API server says about their workloads.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use swimlet_cluster::Mode;
use swimlet_fake_api::{Answer, Verb};
use swimlet_fixtures::kube_client::until;
use swimlet_judge::WriteOutcome;

use crate::server::{Server, TEST_LABEL};
use crate::support::{Setup, dead_node, first_step, our_requests, ready_status, request_to, value};

/// A workload's name, and what sets one of its pods apart.
type Change = (&'static str, fn(&mut Value));

/// Creates a workload that selects the label `app`, and returns the reference of its pods to it.
async fn workload(client: &Client, kind: &str, name: &str, status: Value) -> Value {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", kind));
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), "default", &resource);
    let (labels, spec) = (
        json!({"app": name}),
        json!({"containers": [{"name": "c", "image": "i"}]}),
    );
    let object = json!({
        "apiVersion": "apps/v1", "kind": kind,
        "metadata": {"name": name, "labels": {TEST_LABEL: "yes"}, "annotations": {"deprecated.daemonset.template.generation": "2"}},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}},
    });
    let object = serde_json::from_value(object).unwrap();
    let uid = api
        .create(&PostParams::default(), &object)
        .await
        .unwrap()
        .uid();
    let status = Patch::Merge(json!({"status": status}));
    api.patch_status(name, &PatchParams::default(), &status)
        .await
        .unwrap();
    json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid, "controller": true})
}

async fn replica_set(client: &Client, name: &str, size: usize) -> Value {
    workload(client, "ReplicaSet", name, json!({"replicas": size})).await
}

/// Creates the running pod `WORKLOAD-NODE`, after `change` has had its JSON.
async fn pod_with(client: &Client, owner: &Value, node: &str, change: impl FnOnce(&mut Value)) {
    let app = owner["name"].as_str().unwrap();
    let name = format!("{app}-{node}");
    let mut pod = json!({
        "metadata": {"name": name, "labels": {"app": app}, "ownerReferences": [owner]},
        "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    change(&mut pod);
    let status = Patch::Strategic(json!({"status": pod["status"]}));
    let (pods, pod) = (
        Api::<Pod>::default_namespaced(client.clone()),
        serde_json::from_value(pod),
    );
    pods.create(&PostParams::default(), &pod.unwrap())
        .await
        .unwrap();
    pods.patch_status(&name, &PatchParams::default(), &status)
        .await
        .unwrap();
}

async fn pods(client: &Client, owner: &Value, nodes: &[&str]) {
    for node in nodes {
        pod_with(client, owner, node, |_| {}).await;
    }
}

/// Fails these nodes together, while `suspect` has an open case too, and waits for their passes.
async fn fail(setup: &mut Setup, nodes: &[&str]) {
    let stats = setup.kube.handle.stats().pods.clone();
    let (before, cases) = (value(&stats.nodes), nodes.iter().chain(&["suspect"]));
    let cases = || cases.clone().map(|name| name.parse().unwrap()).collect();
    for name in nodes {
        let mut decision = first_step(&setup.kube.last_seen(name).await);
        decision.evidence.stood = swimlet_fixtures::kube_client::PATIENCE;
        setup.kube.handle.set_open_cases(cases());
        setup.kube.order(name, swimlet_judge::PodOrder::Mark);
        setup.kube.submit(decision);
        assert_eq!(setup.kube.outcome().await, WriteOutcome::PodsOnly);
    }
    until("the passes have ended", async || {
        setup.kube.handle.set_open_cases(cases());
        value(&stats.nodes) == before + nodes.len() as u64
    })
    .await;
}

async fn marked(client: &Client) -> Vec<String> {
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let mut marked = Vec::new();
    for name in pods
        .list(&ListParams::default())
        .await
        .unwrap()
        .iter()
        .map(Pod::name_any)
    {
        if name.ends_with("-a") && ready_status(client, "Pod", &name).await == "False" {
            marked.push(name);
        }
    }
    marked
}

/// Creates workloads on `a` and `b`, each with one reason for its pod on `a` to wait.
async fn workloads_with_one_odd_pod(client: &Client) {
    let elsewhere: [Change; 2] = [
        ("unready", |pod| {
            pod["status"]["conditions"][0]["status"] = json!("False")
        }),
        ("foreign", |pod| {
            pod["metadata"]["ownerReferences"][0]["uid"] = json!("another")
        }),
    ];
    let here: [Change; 3] = [
        (
            "claim",
            |pod| {
                pod["spec"]["volumes"] =
                    json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}])
            },
        ),
        ("ephemeral", |pod| {
            let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            pod["spec"]["volumes"] =
                json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}]);
        }),
        ("gate", |pod| {
            pod["spec"]["readinessGates"] = json!([{"conditionType": "example.com/lb"}])
        }),
    ];
    let changes = elsewhere.map(|it| (it, "b", "a")).into_iter();
    for ((name, change), changed, other) in changes.chain(here.map(|it| (it, "a", "b"))) {
        let owner = replica_set(client, name, 2).await;
        pod_with(client, &owner, changed, change).await;
        pods(client, &owner, &[other]).await;
    }
}

pub(crate) async fn only_pods_whose_workload_keeps_a_ready_pod_on_a_healthy_host_leave_early(
    server: Server,
) {
    let mut setup = Setup::of(server, Mode::Enforce, &["bare-a"]).await;
    let client = &setup.client.clone();
    pods(client, &replica_set(client, "web", 2).await, &["a", "b"]).await;
    pods(client, &replica_set(client, "large", 65).await, &["a", "b"]).await;
    pods(client, &replica_set(client, "single", 1).await, &["a"]).await;
    pods(
        client,
        &replica_set(client, "doubtful", 2).await,
        &["a", "suspect"],
    )
    .await;
    workloads_with_one_odd_pod(client).await;
    for (name, generation) in [("current", "2"), ("outdated", "1")] {
        let status = json!({"currentNumberScheduled": 2, "updatedNumberScheduled": 1,
                            "desiredNumberScheduled": 2, "numberMisscheduled": 0, "numberReady": 2});
        let owner = workload(client, "DaemonSet", name, status).await;
        let label = |pod: &mut Value| {
            pod["metadata"]["labels"]["pod-template-generation"] = json!(generation)
        };
        pod_with(client, &owner, "a", label).await;
        pods(client, &owner, &["b"]).await;
    }
    fail(&mut setup, &["a"]).await;
    assert_eq!(marked(client).await, ["current-a", "large-a", "web-a"]);
    assert_eq!(setup.kube.handle.marked_replicas(&setup.seen.node).len(), 3);
    let mut lists = our_requests(&setup.server, "pods", "", Verb::List);
    // The client also looks for the controller managers.
    lists.retain(|list| list.namespace.as_deref() != Some("kube-system"));
    for list in lists {
        let is_of_node = list.query.contains("spec.nodeName");
        assert!(
            is_of_node || list.query.contains("labelSelector=app"),
            "{list}"
        );
        assert_eq!(
            list.query.contains("limit=64"),
            list.query.contains("large"),
            "{list}"
        );
    }
}

pub(crate) async fn one_read_of_a_workload_serves_all_nodes_that_had_failed(server: Server) {
    for node in ["c", "d"] {
        dead_node(&server, node, &[]).await;
    }
    let mut setup = Setup::of(server, Mode::Enforce, &[]).await;
    let client = &setup.client.clone();
    pods(
        client,
        &replica_set(client, "web", 4).await,
        &["a", "b", "c", "d"],
    )
    .await;
    fail(&mut setup, &["a", "c", "d"]).await;
    assert_eq!(value(&setup.kube.handle.stats().pods.marked), 3);
    assert_eq!(
        our_requests(&setup.server, "replicasets", "", Verb::Get).len(),
        1
    );
}

pub(crate) async fn pods_wait_if_their_workload_may_not_be_read(server: Server) {
    let mut setup = Setup::of(server, Mode::Enforce, &[]).await;
    let client = &setup.client.clone();
    pods(client, &replica_set(client, "web", 2).await, &["a", "b"]).await;
    let denial = Answer::forbidden("no role allows it");
    setup
        .server
        .answer_all(request_to(Verb::Get, "replicasets"), denial);
    fail(&mut setup, &["a"]).await;
    assert_eq!(
        our_requests(&setup.server, "replicasets", "", Verb::Get).len(),
        1
    );
    assert_eq!(marked(client).await, [""; 0]);
    assert!(
        setup
            .kube
            .handle
            .readiness()
            .missing
            .is_none_or(|missing| missing.is_empty())
    );
}

/// The first host's case has closed, but its pod is still marked.
pub(crate) async fn a_pod_that_was_marked_since_the_read_does_not_count(server: Server) {
    dead_node(&server, "b", &[]).await;
    let mut setup = Setup::of(server, Mode::Enforce, &[]).await;
    let client = &setup.client.clone();
    pods(client, &replica_set(client, "web", 2).await, &["a", "b"]).await;
    fail(&mut setup, &["b"]).await;
    assert_eq!(ready_status(client, "Pod", "web-b").await, "False");
    fail(&mut setup, &["a"]).await;
    assert_eq!(marked(client).await, [""; 0]);
}
