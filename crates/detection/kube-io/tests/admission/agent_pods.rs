//! The policy `swimlet-heartbeats`, which restricts the aggregator's `patch` on pods.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_kube_io::{HEARTBEAT_TOLERATION, request_patch};
use swimlet_rig::{ControlPlane, User};

use crate::{merged, refusal};
use swimlet_fixtures::control_plane::{agent_pod, aggregator, control_plane, make_running};
use swimlet_fixtures::kube_client::until;

/// The heartbeat toleration after a request, and one that a node's taint can match.
fn tolerations() -> [Value; 3] {
    [
        json!({"operator": "Exists"}),
        json!({"key": "swimlet.dev/heartbeat", "operator": "Exists", "effect": "NoExecute",
               "tolerationSeconds": 2}),
        json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists",
               "effect": "NoExecute", "tolerationSeconds": 300}),
    ]
}

fn with_tolerations(tolerations: &[&Value]) -> Value {
    json!({"spec": {"tolerations": tolerations}})
}

/// Changes that the API server alone would accept, each together with a heartbeat request.
fn forbidden_changes() -> Vec<(&'static str, Value)> {
    let [all, heartbeat, other] = &tolerations();
    let besides = |more: Value| merged(with_tolerations(&[all, heartbeat, other]), &more);
    let metadata = |fields: Value| besides(json!({"metadata": fields}));
    let spec = |fields: Value| besides(json!({"spec": fields}));
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "b", "uid": "u"});
    let image = json!({"name": "swimlet", "image": "registry.example/other:1"});
    let evicting = merged(other.clone(), &json!({"tolerationSeconds": 0}));
    let added = json!({"key": "more", "operator": "Exists"});
    let twin = merged(heartbeat.clone(), &json!({"operator": "Equal"}));
    let endless = merged(heartbeat.clone(), &json!({"tolerationSeconds": null}));
    let lists: [(_, &[&Value]); 5] = [
        ("another toleration", &[all, heartbeat, &evicting]),
        ("a new toleration", &[all, heartbeat, other, &added]),
        ("a second heartbeat", &[all, heartbeat, other, &twin]),
        ("the order", &[heartbeat, all, other]),
        ("no tolerationSeconds", &[all, &endless, other]),
    ];
    let mut attempts = vec![
        ("the image", spec(json!({"containers": [image]}))),
        ("the deadline", spec(json!({"activeDeadlineSeconds": 1}))),
        ("a label", metadata(json!({"labels": {"more": "y"}}))),
        ("no labels", metadata(json!({"labels": null}))),
        ("annotations", metadata(json!({"annotations": {"a": "y"}}))),
        ("finalizers", metadata(json!({"finalizers": ["a.org/b"]}))),
        ("an owner", metadata(json!({"ownerReferences": [owner]}))),
    ];
    attempts.extend(lists.map(|(what, list)| (what, with_tolerations(list))));
    attempts
}

/// Agent pods run on every node, so a compromised aggregator must not be able to alter them.
#[tokio::test]
async fn an_aggregator_may_change_only_the_heartbeat_toleration_of_agent_pods() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let admin: Api<Pod> = Api::namespaced(admin, "swimlet-system");
    let [all, heartbeat, other] = &tolerations();
    let unused = merged(heartbeat.clone(), &json!({"tolerationSeconds": 0}));
    let pod = |name| {
        merged(
            agent_pod(name, "a"),
            &with_tolerations(&[all, &unused, other]),
        )
    };
    make_running(&admin, pod("agent")).await;
    let labels = json!({"metadata": {"labels": {"app.kubernetes.io/component": "aggregator"}}});
    make_running(&admin, merged(pod("other"), &labels)).await;

    let ours = cluster.client(&aggregator()).await.unwrap();
    let pods: Api<Pod> = Api::namespaced(ours.clone(), "swimlet-system");
    let request = Patch::Strategic(with_tolerations(&[all, heartbeat, other]));
    let (params, dry_run) = (PatchParams::default(), PatchParams::default().dry_run());
    until("the policy is in force", async || {
        pods.patch("other", &dry_run, &request).await.is_err()
    })
    .await;

    let before = admin.get("agent").await.unwrap();
    let mut refusals = vec![refusal(
        "a pod that is no agent",
        pods.patch("other", &params, &request).await,
    )];
    for (what, patch) in forbidden_changes() {
        let patch = Patch::Strategic(patch);
        refusals.push(refusal(what, pods.patch("agent", &params, &patch).await));
    }
    for refused in refusals {
        assert_eq!(refused.code, 403, "{refused:?}");
        let expected = ["swimlet-heartbeats", "swimlet may"];
        let is_by_policy = expected.iter().all(|text| refused.message.contains(text));
        assert!(is_by_policy, "{refused:?}");
    }
    assert_eq!(admin.get("agent").await.unwrap(), before);
    let elsewhere: Api<Pod> = Api::default_namespaced(ours);
    let refused = elsewhere.patch("agent", &params, &request).await;
    assert_eq!(refusal("another namespace", refused).code, 403);

    let patched = pods.patch("agent", &params, &request).await.unwrap();
    assert_eq!(patched.metadata.generation, Some(2));
    let label = Patch::Merge(json!({"metadata": {"labels": {"more": "y"}}}));
    admin.patch("agent", &params, &label).await.unwrap();
}

/// Returns a pod of the shipped DaemonSet.
async fn shipped_pod(cluster: &ControlPlane, name: &str) -> Value {
    let get = "get daemonset/swimlet-agent -n swimlet-system -o=jsonpath={.spec.template}";
    let template = cluster.kubectl(get).await;
    let template = serde_json::from_str(&template).unwrap();
    let place = json!({"metadata": {"name": name}, "spec": {"nodeName": "a"}});
    merged(template, &place)
}

/// Sends a JSON patch as an aggregator; returns the pod's tolerations, or the refusal.
async fn send(cluster: &ControlPlane, pod: &str, patch: &Value) -> Result<Value, String> {
    let command = format!(
        "patch pod/{pod} -n swimlet-system --as={} --type=json --patch={patch} \
         -o=jsonpath={{.spec.tolerations}}",
        aggregator().username()
    );
    match cluster.try_kubectl(&command).await {
        Ok(tolerations) => Ok(serde_json::from_str(&tolerations).unwrap()),
        Err(error) => Err(error.to_string()),
    }
}

/// The previous release's request, without its tests of the UID and the generation.
fn previous_request(index: usize) -> Value {
    let path = |field| format!("/spec/tolerations/{index}/{field}");
    json!([
        {"op": "test", "path": path("key"), "value": HEARTBEAT_TOLERATION},
        {"op": "add", "path": path("tolerationSeconds"), "value": 2},
    ])
}

/// PodTolerationRestriction merges the tolerations of every pod that requests resources.
#[tokio::test]
async fn a_request_survives_pod_toleration_restriction_and_cannot_evict_the_agent() {
    let cluster = &control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let pods: Api<Pod> = Api::namespaced(admin, "swimlet-system");
    make_running(&pods, shipped_pod(cluster, "merged").await).await;
    let mut unmerged = shipped_pod(cluster, "unmerged").await;
    unmerged["spec"]["containers"][0]["resources"] = json!({});
    make_running(&pods, unmerged).await;
    let request = async |name| {
        let patch = request_patch(&pods.get(name).await.unwrap()).unwrap();
        send(cluster, name, &patch).await.unwrap()
    };

    for seconds in [3_000_000_002_u64, 3_000_000_003] {
        let tolerations = request("merged").await;
        assert_eq!(tolerations.as_array().unwrap().len(), 3, "{tolerations}");
        assert_eq!(tolerations[2]["tolerationSeconds"], seconds);
    }
    send(cluster, "merged", &previous_request(2))
        .await
        .unwrap_err();

    // Without the plugin, both releases use the keyed toleration.
    send(cluster, "unmerged", &previous_request(3))
        .await
        .unwrap();
    let tolerations = request("unmerged").await;
    assert_eq!(tolerations[2]["tolerationSeconds"], 3_000_000_000_u64);
    assert_eq!(tolerations[3]["tolerationSeconds"], 3);

    let set = |seconds: Option<i64>| json!([{"op": "add", "path": "/spec/tolerations/2/tolerationSeconds", "value": seconds}]);
    let outside = [-1, 4, 2_999_999_999, 9_000_000_001].map(Some);
    for name in ["merged", "unmerged"] {
        for seconds in outside.into_iter().chain([None]) {
            let refusal = send(cluster, name, &set(seconds)).await.unwrap_err();
            assert!(refusal.contains("between 3000000000 and"), "{refusal}");
        }
        send(cluster, name, &set(Some(9_000_000_000)))
            .await
            .unwrap();
    }
}
