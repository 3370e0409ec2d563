//! The shipped admission policies, on a real API server.
//!
//! RBAC grants the aggregator `patch` on nodes/status and pods/status. The policies in
//! `daemonset/base/admission.yaml` narrow that to the fields that swimlet writes.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers may panic"
)]

mod agent_pods;
mod ca;
mod endpoints;
mod node_requests;
mod pod_network;
mod policies;
mod restores;
mod seeds;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Client, core::Status};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{aggregator, clients, control_plane};
use swimlet_fixtures::kube_client::{Running, condition, config, decision, until};
use swimlet_kube_io::Mode;
use swimlet_rig::{ControlPlane, User};

const BEFORE_FAILURE: &str = "2026-01-02T03:04:05Z";
const MARK_TIME: &str = "2026-01-02T03:05:00Z";

fn node() -> Value {
    json!({
        "metadata": {
            "name": "a",
            "labels": {"team": "x"},
            "annotations": {"note": "x"},
            "finalizers": ["example.org/kept"],
        },
        "status": {
            "conditions": [
                {"type": "MemoryPressure", "status": "False", "reason": "KubeletHasSufficientMemory"},
                {"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "as it is",
                 "lastHeartbeatTime": BEFORE_FAILURE, "lastTransitionTime": BEFORE_FAILURE},
            ],
            "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
            "capacity": {"cpu": "4"},
            "allocatable": {"cpu": "4"},
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            "images": [{"names": ["registry.example/a:1"], "sizeBytes": 1}],
        },
    })
}

/// The permitted patch that marks a Node.
fn node_mark() -> Value {
    json!({"status": {"conditions": [{
        "type": "Ready", "status": "Unknown", "reason": "NodeUnreachableFromPeers", "message": "m",
        "lastTransitionTime": MARK_TIME,
    }]}})
}

/// Merges `more` into a patch. A `null` deletes that field.
fn merged(mut patch: Value, more: &Value) -> Value {
    fn merge(into: &mut Value, more: &Value) {
        match (into, more) {
            (Value::Object(into), Value::Object(more)) => {
                for (key, value) in more {
                    merge(into.entry(key.clone()).or_insert(Value::Null), value);
                }
            }
            (into, more) => *into = more.clone(),
        }
    }
    merge(&mut patch, more);
    patch
}

/// Changes these fields of a patch's Ready condition.
fn with_ready(mut patch: Value, fields: &Value) -> Value {
    let ready = patch["status"]["conditions"][0].take();
    patch["status"]["conditions"][0] = merged(ready, fields);
    patch
}

/// Adds other conditions to a patch.
fn with_others(mut patch: Value, others: &[Value]) -> Value {
    let conditions = patch["status"]["conditions"].as_array_mut().unwrap();
    conditions.extend(others.iter().cloned());
    patch
}

/// Forbidden changes of a Node outside its conditions.
fn forbidden_node_changes() -> Vec<(&'static str, Value)> {
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "b", "uid": "u"});
    let besides = |more: Value| merged(node_mark(), &more);
    vec![
        (
            "a label",
            besides(json!({"metadata": {"labels": {"team": "y"}}})),
        ),
        (
            "a removed label",
            besides(json!({"metadata": {"labels": {"team": null}}})),
        ),
        (
            "an annotation",
            besides(json!({"metadata": {"annotations": {"more": "y"}}})),
        ),
        (
            "an owner",
            besides(json!({"metadata": {"ownerReferences": [owner]}})),
        ),
        (
            "a finalizer",
            besides(json!({"metadata": {"finalizers": ["example.org/more"]}})),
        ),
        (
            "a removed finalizer",
            besides(
                json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["example.org/kept"]}}),
            ),
        ),
        (
            "an address",
            besides(
                json!({"status": {"addresses": [{"type": "ExternalIP", "address": "10.0.0.9"}]}}),
            ),
        ),
        (
            "capacity",
            besides(json!({"status": {"capacity": {"cpu": "400"}}})),
        ),
        (
            "allocatable",
            besides(json!({"status": {"allocatable": {"cpu": "0"}}})),
        ),
        (
            "the phase",
            besides(json!({"status": {"phase": "Terminated"}})),
        ),
        (
            "node info",
            besides(json!({"status": {"nodeInfo": {"kernelVersion": "0"}}})),
        ),
        (
            "the port",
            besides(json!({"status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": 1}}}})),
        ),
        ("images", besides(json!({"status": {"images": null}}))),
        (
            "volumes in use",
            besides(json!({"status": {"volumesInUse": ["v"]}})),
        ),
        (
            "attached volumes",
            besides(json!({"status": {"volumesAttached": [{"name": "v", "devicePath": "/d"}]}})),
        ),
    ]
}

fn forbidden_condition_changes() -> Vec<(&'static str, Value)> {
    let ready = |fields: Value| with_ready(node_mark(), &fields);
    let others = |others: &[Value]| with_others(node_mark(), others);
    vec![
        (
            "another condition",
            others(&[json!({"type": "MemoryPressure", "status": "True"})]),
        ),
        (
            "a new condition",
            others(&[json!({"type": "Drained", "status": "True"})]),
        ),
        (
            "a removed condition",
            others(&[json!({"type": "MemoryPressure", "$patch": "delete"})]),
        ),
        (
            "the order of conditions",
            merged(
                node_mark(),
                &json!({"status": {
                    "$setElementOrder/conditions": [{"type": "Ready"}, {"type": "MemoryPressure"}],
                }}),
            ),
        ),
        (
            "no Ready",
            json!({"status": {"conditions": [{"type": "Ready", "$patch": "delete"}]}}),
        ),
        ("Ready is True", ready(json!({"status": "True"}))),
        ("Ready is False", ready(json!({"status": "False"}))),
        (
            "the controller's reason",
            ready(json!({"reason": "NodeStatusUnknown"})),
        ),
        ("no reason", ready(json!({"reason": ""}))),
        (
            "a newer heartbeat",
            ready(json!({"lastHeartbeatTime": MARK_TIME})),
        ),
        (
            "an older heartbeat",
            ready(json!({"lastHeartbeatTime": "2025-01-01T00:00:00Z"})),
        ),
        ("no heartbeat", ready(json!({"lastHeartbeatTime": null}))),
        (
            "an older transition",
            ready(json!({"lastTransitionTime": "2026-01-02T03:04:04Z"})),
        ),
        ("no transition", ready(json!({"lastTransitionTime": null}))),
    ]
}

fn pod() -> Value {
    json!({
        "metadata": {"name": "p", "labels": {"app": "x"}, "annotations": {"note": "x"}},
        "spec": {
            "nodeName": "a",
            "automountServiceAccountToken": false,
            "containers": [{"name": "c", "image": "registry.example/a:1"}],
        },
        "status": {
            "phase": "Running",
            "podIP": "10.1.0.1",
            "podIPs": [{"ip": "10.1.0.1"}],
            "conditions": [
                {"type": "PodScheduled", "status": "True", "lastTransitionTime": BEFORE_FAILURE},
                {"type": "Ready", "status": "True", "reason": "R", "message": "m",
                 "lastTransitionTime": BEFORE_FAILURE},
            ],
        },
    })
}

/// The permitted patch that marks a pod.
fn pod_mark() -> Value {
    json!({"status": {"conditions": [
        {"type": "Ready", "status": "False", "lastTransitionTime": MARK_TIME},
    ]}})
}

fn forbidden_pod_changes() -> Vec<(&'static str, Value)> {
    let besides = |more: Value| merged(pod_mark(), &more);
    let ready = |fields: Value| with_ready(pod_mark(), &fields);
    let others = |others: &[Value]| with_others(pod_mark(), others);
    let waiting =
        json!([{"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 1}]);
    vec![
        (
            "a label",
            besides(json!({"metadata": {"labels": {"app": "y"}}})),
        ),
        (
            "an annotation",
            besides(json!({"metadata": {"annotations": {"more": "y"}}})),
        ),
        (
            "a finalizer",
            besides(json!({"metadata": {"finalizers": ["example.org/more"]}})),
        ),
        ("the phase", besides(json!({"status": {"phase": "Failed"}}))),
        (
            "its address",
            besides(
                json!({"status": {"podIP": "10.1.0.9", "podIPs": [{"ip": "10.1.0.9"}, {"ip": "10.1.0.1", "$patch": "delete"}]}}),
            ),
        ),
        (
            "its host",
            besides(json!({"status": {"hostIP": "10.0.0.9"}})),
        ),
        (
            "its message",
            besides(json!({"status": {"message": "m", "reason": "r"}})),
        ),
        (
            "its containers",
            besides(json!({"status": {"containerStatuses": waiting}})),
        ),
        (
            "another condition",
            others(&[json!({"type": "PodScheduled", "status": "False"})]),
        ),
        (
            "a new condition",
            others(&[json!({"type": "DisruptionTarget", "status": "True"})]),
        ),
        (
            "a removed condition",
            others(&[json!({"type": "PodScheduled", "$patch": "delete"})]),
        ),
        (
            "no Ready",
            json!({"status": {"conditions": [{"type": "Ready", "$patch": "delete"}]}}),
        ),
        ("Ready is Unknown", ready(json!({"status": "Unknown"}))),
        ("Ready's reason", ready(json!({"reason": "Other"}))),
        ("Ready's message", ready(json!({"message": "other"}))),
        ("Ready's probe", ready(json!({"lastProbeTime": MARK_TIME}))),
    ]
}

async fn make_node_and_pod(admin: &Client, node: Value, pod: Value) {
    let nodes: Api<Node> = Api::all(admin.clone());
    let node = serde_json::from_value(node).unwrap();
    nodes.create(&PostParams::default(), &node).await.unwrap();
    make_pod(admin, pod).await;
}

async fn make_pod(admin: &Client, pod: Value) {
    let pods: Api<Pod> = Api::default_namespaced(admin.clone());
    let status = Patch::Strategic(json!({"status": pod["status"]}));
    let pod: Pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    let name = pod.metadata.name.unwrap();
    pods.patch_status(&name, &PatchParams::default(), &status)
        .await
        .unwrap();
}

/// Returns the status of a request that must have been rejected.
fn refusal<T>(what: &str, answer: Result<T, kube::Error>) -> Status {
    match answer {
        Err(kube::Error::Api(status)) => *status,
        Err(other) => panic!("{what}: {other}"),
        Ok(_) => panic!("an aggregator may change {what}"),
    }
}

/// Limits a compromised aggregator: the right policy denies each change and the objects stay
/// unchanged, while swimlet's own patches are accepted.
#[tokio::test]
async fn an_aggregator_cannot_change_any_other_field_of_a_node_or_pod() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    make_node_and_pod(&admin, node(), pod()).await;
    let ours = cluster.client(&aggregator()).await.unwrap();
    let (nodes, pods): (Api<Node>, Api<Pod>) = (
        Api::all(ours.clone()),
        Api::default_namespaced(ours.clone()),
    );
    let (node, pod) = (nodes.get("a").await.unwrap(), pods.get("p").await.unwrap());
    let params = PatchParams::default();

    let attempts = forbidden_node_changes()
        .into_iter()
        .chain(forbidden_condition_changes());
    for (what, patch) in attempts {
        let patch = Patch::Strategic(patch);
        let refused = refusal(what, nodes.patch_status("a", &params, &patch).await);
        assert_eq!(refused.code, 403, "{what}: {refused:?}");
        assert!(
            refused.message.contains("swimlet-nodes"),
            "{what}: {refused:?}"
        );
    }
    // A merge patch replaces the whole list of conditions.
    let merge = Patch::Merge(node_mark());
    let refused = refusal(
        "all conditions",
        nodes.patch_status("a", &params, &merge).await,
    );
    assert!(refused.message.contains("swimlet-nodes"), "{refused:?}");
    assert_eq!(nodes.get("a").await.unwrap(), node);

    for (what, patch) in forbidden_pod_changes() {
        let patch = Patch::Strategic(patch);
        let refused = refusal(what, pods.patch_status("p", &params, &patch).await);
        assert_eq!(refused.code, 403, "{what}: {refused:?}");
        assert!(
            refused.message.contains("swimlet-pods"),
            "{what}: {refused:?}"
        );
    }
    assert_eq!(pods.get("p").await.unwrap(), pod);
    assert_denied_by_rbac(&ours).await;

    let unready = Patch::Strategic(pod_mark());
    pods.patch_status("p", &params, &unready).await.unwrap();
    let unknown = Patch::Strategic(node_mark());
    nodes.patch_status("a", &params, &unknown).await.unwrap();
    let again = merged(node_mark(), &json!({}));
    let again = Patch::Strategic(with_ready(again, &json!({"message": "another"})));
    refusal(
        "an existing Unknown",
        nodes.patch_status("a", &params, &again).await,
    );
    assert_others_are_unrestricted(&cluster).await;
}

/// Asserts that RBAC denies changes outside the status, and deletions.
async fn assert_denied_by_rbac(ours: &Client) {
    let nodes: Api<Node> = Api::all(ours.clone());
    let pods: Api<Pod> = Api::default_namespaced(ours.clone());
    let params = PatchParams::default();
    let cordon = Patch::Merge(json!({"spec": {"unschedulable": true}}));
    let attempts = [
        refusal("a Node's spec", nodes.patch("a", &params, &cordon).await),
        refusal(
            "a Node, by deleting it",
            nodes.delete("a", &DeleteParams::default()).await,
        ),
        refusal(
            "a pod, by deleting it",
            pods.delete("p", &DeleteParams::default()).await,
        ),
    ];
    for refused in attempts {
        assert_eq!(refused.code, 403, "{refused:?}");
    }
}

/// Asserts that the policies do not restrict a kubelet or an administrator.
async fn assert_others_are_unrestricted(cluster: &ControlPlane) {
    let heartbeat = json!({"status": {"capacity": {"cpu": "8"}, "conditions": [
        {"type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": MARK_TIME},
    ]}});
    for user in [User::node("a"), User::Admin] {
        let nodes: Api<Node> = Api::all(cluster.client(&user).await.unwrap());
        let patch = Patch::Strategic(heartbeat.clone());
        let params = PatchParams::default();
        nodes.patch_status("a", &params, &patch).await.unwrap();
    }
}

/// The API server limits a policy's evaluation cost, which grows with the object. Also covers a
/// Ready condition without timestamps.
#[tokio::test]
async fn very_large_nodes_and_pods_can_still_be_marked() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    make_node_and_pod(&admin, large_node(), large_pod()).await;
    // A terminating pod, which stays on a dead node because no kubelet confirms its deletion.
    let mut leaving = pod();
    leaving["metadata"]["name"] = json!("leaving");
    make_pod(&admin, leaving).await;
    let pods: Api<Pod> = Api::default_namespaced(admin.clone());
    let params = DeleteParams::default();
    pods.delete("leaving", &params).await.unwrap();
    let mut bare = node();
    bare["metadata"]["name"] = json!("bare");
    bare["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    let nodes: Api<Node> = Api::all(admin.clone());
    let bare = serde_json::from_value(bare).unwrap();
    nodes.create(&PostParams::default(), &bare).await.unwrap();

    let mut kube = Running::with_clients(clients(&cluster).await, config("agg-0", Mode::Enforce));
    let mut seen = Vec::new();
    while seen.len() < 2 {
        let node = kube.next("a Node", |input| match input {
            swimlet_judge::Input::Node(seen) => Some(seen),
            _ => None,
        });
        seen.push(node.await);
    }
    kube.leads().await;
    for node in &seen {
        kube.write(&decision(node)).await;
    }
    for name in ["p", "leaving"] {
        until("the pod is marked", async || {
            let pod = serde_json::to_value(pods.get(name).await.unwrap()).unwrap();
            condition(&pod, "Ready")["status"] == "False"
        })
        .await;
    }
    kube.stopped().await.unwrap();
}

/// A Node with 50 images of five names each, and 300 conditions, labels and annotations.
fn large_node() -> Value {
    let mut node = node();
    let images: Vec<_> = (0..50)
        .map(|image| {
            let names: Vec<_> = (0..5)
                .map(|name| format!("registry.example/team/{image}@sha256:{name:064}"))
                .collect();
            json!({"names": names, "sizeBytes": image})
        })
        .collect();
    node["status"]["images"] = json!(images);
    for index in 0..300 {
        let condition = json!({
            "type": format!("Problem{index}"), "status": "False", "reason": "NoProblem",
            "message": "node-problem-detector has seen nothing of this kind, and says so at length",
            "lastHeartbeatTime": BEFORE_FAILURE, "lastTransitionTime": BEFORE_FAILURE,
        });
        node["status"]["conditions"]
            .as_array_mut()
            .unwrap()
            .push(condition);
        node["metadata"]["annotations"][format!("example.org/{index}")] = json!("x".repeat(200));
        node["metadata"]["labels"][format!("example.org/{index}")] = json!("x");
    }
    node
}

fn large_pod() -> Value {
    let mut pod = pod();
    let names: Vec<_> = (0..100).map(|index| format!("c{index}")).collect();
    let containers: Vec<_> = names
        .iter()
        .map(|name| json!({"name": name, "image": "registry.example/a:1"}))
        .collect();
    let statuses: Vec<_> = names
        .iter()
        .map(|name| {
            json!({"name": name, "image": "registry.example/a:1", "imageID": "sha256:0",
                   "ready": true, "restartCount": 0, "state": {"running": {"startedAt": BEFORE_FAILURE}}})
        })
        .collect();
    pod["spec"]["containers"] = json!(containers);
    pod["status"]["containerStatuses"] = json!(statuses);
    pod
}
