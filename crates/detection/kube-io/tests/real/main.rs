//! swimlet's client against a real API server, with the shipped permissions.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers may panic"
)]

mod controller_manager;
mod endpoints;
mod priority;

use std::sync::atomic::Ordering;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, Config};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{
    aggregator, apply, base, clients, clients_of, control_plane, make_pod,
};
use swimlet_fixtures::kube_client::{PATIENCE, Running, condition, config, decision, until};
use swimlet_judge::{Input, WriteOutcome};
use swimlet_kube_io::{Mode, Timing};
use swimlet_rig::{AuditEvent, ControlPlane, User};

/// Creates a realistic Node, with several conditions, images, labels and annotations.
async fn make_node(admin: &Client, name: &str) {
    let nodes: Api<Node> = Api::all(admin.clone());
    let node = json!({
        "metadata": {
            "name": name,
            "labels": {"topology.kubernetes.io/zone": "z1", "team": "x"},
            "annotations": {"node.alpha.kubernetes.io/ttl": "0"},
        },
        "spec": {"podCIDR": "10.1.0.0/24"},
    });
    let node: Node = serde_json::from_value(node).unwrap();
    nodes.create(&PostParams::default(), &node).await.unwrap();
    let time = "2026-01-02T03:04:05Z";
    let condition = |kind: &str, status: &str, reason: &str| {
        json!({"type": kind, "status": status, "reason": reason, "message": "as it is",
               "lastHeartbeatTime": time, "lastTransitionTime": time})
    };
    let status = json!({"status": {
        "conditions": [
            condition("MemoryPressure", "False", "KubeletHasSufficientMemory"),
            condition("Ready", "True", "KubeletReady"),
            condition("DiskPressure", "False", "KubeletHasNoDiskPressure"),
            condition("NetworkUnavailable", "False", "RouteCreated"),
        ],
        "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
        "images": [{"names": ["registry.example/a:1"], "sizeBytes": 1}],
        "capacity": {"cpu": "4"},
    }});
    let params = PatchParams::default();
    nodes
        .patch_status(name, &params, &Patch::Strategic(status))
        .await
        .unwrap();
}

async fn node(admin: &Client, name: &str) -> Value {
    let nodes: Api<Node> = Api::all(admin.clone());
    serde_json::to_value(nodes.get(name).await.unwrap()).unwrap()
}

async fn pod(admin: &Client, name: &str) -> Value {
    let pods: Api<Pod> = Api::namespaced(admin.clone(), "default");
    serde_json::to_value(pods.get(name).await.unwrap()).unwrap()
}

/// Removes the fields that every write changes, and those that swimlet is meant to change.
fn without_written_fields(mut object: Value) -> Value {
    let metadata = object["metadata"].as_object_mut().unwrap();
    metadata.remove("resourceVersion");
    metadata.remove("managedFields");
    for condition in object["status"]["conditions"].as_array_mut().unwrap() {
        if condition["type"] == "Ready" {
            let ready = condition.as_object_mut().unwrap();
            for key in ["status", "reason", "message", "lastTransitionTime"] {
                ready.remove(key);
            }
        }
    }
    object
}

/// Returns the aggregator's audited requests, without the probes that [`control_plane`] makes under
/// its name.
fn our_requests(cluster: &ControlPlane) -> Vec<AuditEvent> {
    let events = cluster.audit().unwrap().into_iter();
    events
        .filter(|event| event.user == aggregator().username() && event.name != "probe")
        .collect()
}

/// Asserts that the pod gets `Ready=False` with a new transition time, and no other change.
async fn assert_marked_as_in_tree(admin: &Client, name: &str, before: &Value) {
    until("the pod is marked", async || {
        condition(&pod(admin, name).await, "Ready")["status"] == "False"
    })
    .await;
    let marked = pod(admin, name).await;
    assert_eq!(condition(&marked, "Ready")["reason"], "AsItIs");
    assert_eq!(condition(&marked, "Ready")["message"], "as it is");
    assert_ne!(
        condition(&marked, "Ready")["lastTransitionTime"],
        "2026-01-02T03:04:05Z"
    );
    assert_eq!(
        without_written_fields(marked),
        without_written_fields(before.clone())
    );
}

/// Waits for the Events on the Node and on the pod.
async fn events_on_both(admin: &Client) {
    let events: Api<Event> = Api::namespaced(admin.clone(), "default");
    until("the Events exist", async || {
        let events = events.list(&ListParams::default()).await.unwrap().items;
        let count = |reason| {
            (events
                .iter()
                .filter(|it| it.reason.as_deref() == Some(reason)))
            .count()
        };
        count("NodeUnreachableFromPeers") == 1 && count("NodeNotReady") == 2
    })
    .await;
}

/// KEP-6371's contract, with the shipped permissions: only the Ready condition changes, and not its
/// `lastHeartbeatTime`. The pods are marked as the in-tree controller would mark them.
#[tokio::test]
async fn marking_changes_only_the_ready_condition_of_the_node_and_its_pods() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    make_node(&admin, "a").await;
    make_node(&admin, "b").await;
    make_pod(&admin, "a", "ready", Some("True")).await;
    make_pod(&admin, "a", "unready", Some("False")).await;
    make_pod(&admin, "a", "pending", None).await;
    make_pod(&admin, "b", "elsewhere", Some("True")).await;
    let mut kube = Running::with_clients(clients(&cluster).await, config("agg-0", Mode::Enforce));
    let seen = kube.node("a").await;
    kube.leads().await;
    let handle = kube.handle.clone();
    until("the shipped permissions suffice", async || {
        handle.readiness().is_ready()
    })
    .await;
    let before = node(&admin, "a").await;
    let pods = ["ready", "unready", "pending", "elsewhere"];
    let mut pods_before = Vec::new();
    for name in pods {
        pods_before.push(pod(&admin, name).await);
    }

    kube.write(&decision(&seen)).await;

    let after = node(&admin, "a").await;
    let ready = condition(&after, "Ready");
    assert_eq!(ready["status"], "Unknown");
    assert_eq!(ready["reason"], "NodeUnreachableFromPeers");
    assert_eq!(ready["lastHeartbeatTime"], "2026-01-02T03:04:05Z");
    assert_ne!(ready["lastTransitionTime"], "2026-01-02T03:04:05Z");
    assert_eq!(
        without_written_fields(after),
        without_written_fields(before)
    );

    assert_marked_as_in_tree(&admin, "ready", &pods_before[0]).await;
    events_on_both(&admin).await;
    for (name, before) in pods.iter().zip(&pods_before).skip(1) {
        assert_eq!(pod(&admin, name).await, *before, "{name}");
    }
    assert_eq!(
        node(&admin, "b").await["status"]["conditions"][1]["status"],
        "True"
    );
    kube.stopped().await.unwrap();

    let writes: Vec<_> = our_requests(&cluster)
        .into_iter()
        .filter(|event| ["nodes", "pods"].contains(&event.resource.as_str()))
        .filter(|event| !["get", "list", "watch"].contains(&event.verb.as_str()))
        .map(|event| {
            format!(
                "{} {}/{} {}: {}",
                event.verb, event.resource, event.subresource, event.name, event.code
            )
        })
        .collect();
    assert_eq!(
        writes,
        ["patch nodes/status a: 200", "patch pods/status ready: 200"]
    );
}

/// A pause reaches all three. Another candidate takes over after a clean stop, and after a crash.
#[tokio::test]
async fn one_of_three_candidates_leads_through_a_pause_and_two_failovers() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let mut replicas = Vec::new();
    for index in 0..3 {
        let mut config = config(&format!("agg-{index}"), Mode::Observe);
        config.election.timing = Timing::DEFAULT;
        replicas.push(Running::with_clients(clients(&cluster).await, config));
    }
    let leading = |replicas: &[Running]| -> Vec<usize> {
        let leads = |index: &usize| replicas[*index].handle.leadership().leads();
        (0..replicas.len()).filter(leads).collect()
    };
    until("one leads", async || leading(&replicas).len() == 1).await;

    let leases: Api<k8s_openapi::api::coordination::v1::Lease> =
        Api::namespaced(admin.clone(), "swimlet-system");
    let pause = json!({"metadata": {"annotations": {"swimlet.dev/pause": "upgrade"}}});
    let params = PatchParams::default();
    leases
        .patch("swimlet-aggregator", &params, &Patch::Merge(pause))
        .await
        .unwrap();
    for kube in &mut replicas {
        kube.next("the pause", |input| {
            (input == Input::Paused(true)).then_some(())
        })
        .await;
    }
    let lease = leases.get("swimlet-aggregator").await.unwrap();
    assert_eq!(
        leading(&replicas).len(),
        1,
        "a pause must not end leadership: {lease:?}"
    );

    let first = leading(&replicas)[0];
    replicas.remove(first).stopped().await.unwrap();
    until("another leads", async || leading(&replicas).len() == 1).await;
    let lease = leases.get("swimlet-aggregator").await.unwrap();
    let annotations = lease.metadata.annotations.unwrap();
    assert_eq!(
        annotations["swimlet.dev/pause"], "upgrade",
        "renewals keep the annotation"
    );

    // Dropped without releasing the Lease, as after SIGKILL.
    let second = leading(&replicas)[0];
    drop(replicas.remove(second));
    until("the last one leads", async || leading(&replicas) == [0]).await;
    let transitions = leases
        .get("swimlet-aggregator")
        .await
        .unwrap()
        .spec
        .unwrap()
        .lease_transitions;
    assert_eq!(transitions, Some(2));
    let forbidden: Vec<_> = our_requests(&cluster)
        .into_iter()
        .filter(|event| event.code == 403)
        .collect();
    assert!(forbidden.is_empty(), "{forbidden:?}");
}

/// An account without any permission gets the whole list, and not a report that the server is down.
#[tokio::test]
async fn readiness_lists_missing_permissions() {
    let cluster = control_plane().await;
    let nobody = User::service_account("swimlet-system", "nobody");
    let mut all = config("agg-0", Mode::Enforce);
    all.ca = Some("swimlet-ca".to_owned());
    let kube = Running::with_clients(clients_of(&cluster, &nobody).await, all);
    let handle = kube.handle.clone();
    until("every missing permission is listed", async || {
        handle.readiness().to_string()
            == "missing RBAC permissions: get nodes; list nodes; watch nodes; get \
                leases.coordination.k8s.io in namespace kube-node-lease; get \
                leases.coordination.k8s.io \"swimlet-aggregator\" in namespace swimlet-system; \
                update leases.coordination.k8s.io \"swimlet-aggregator\" in namespace \
                swimlet-system; create leases.coordination.k8s.io in namespace swimlet-system; \
                create events.events.k8s.io; patch nodes/status; get pods; list pods; patch \
                pods/status; create tokenreviews.authentication.k8s.io; get secrets \
                \"swimlet-ca\" in namespace swimlet-system; get configmaps \"swimlet-ca\" in \
                namespace swimlet-system; update secrets \"swimlet-ca\" in namespace \
                swimlet-system; update configmaps \"swimlet-ca\" in namespace swimlet-system"
    })
    .await;
    kube.stopped().await.unwrap();

    let admin = cluster.client(&User::Admin).await.unwrap();
    make_node(&admin, "a").await;
    let roles: Api<k8s_openapi::api::rbac::v1::ClusterRole> = Api::all(admin.clone());
    let mut role = roles.get("swimlet-aggregator").await.unwrap();
    let rules = role.rules.as_mut().unwrap();
    rules.retain(|rule| rule.resources != Some(vec!["nodes/status".to_owned()]));
    roles
        .replace("swimlet-aggregator", &PostParams::default(), &role)
        .await
        .unwrap();

    let mut kube = Running::with_clients(clients(&cluster).await, config("agg-0", Mode::Enforce));
    let seen = kube.node("a").await;
    kube.leads().await;
    let handle = kube.handle.clone();
    until("the missing permission is listed", async || {
        handle.readiness().to_string() == "missing RBAC permissions: patch nodes/status"
    })
    .await;
    kube.assert_outcome(&decision(&seen), WriteOutcome::Failed)
        .await;
    assert_eq!(
        condition(&node(&admin, "a").await, "Ready")["status"],
        "True"
    );

    apply(&cluster, "-f", &base().join("rbac.yaml")).await;
    until("the permission is restored", async || {
        handle.readiness().is_ready()
    })
    .await;
    kube.write(&decision(&seen)).await;
}

#[tokio::test]
async fn an_unreachable_server_makes_the_client_unready_but_is_not_fatal() {
    let nobody = Config::new("http://127.0.0.1:1".parse().unwrap());
    let kube = Running::start(nobody, config("agg-0", Mode::Observe));
    let stats = kube.handle.stats().watch.clone();
    until("a request has failed", async || {
        stats.failures.load(Ordering::Relaxed) > 0
    })
    .await;
    assert!(!kube.handle.readiness().is_ready());
    let stopped = tokio::time::timeout(PATIENCE, kube.stopped())
        .await
        .unwrap();
    stopped.unwrap();
}
