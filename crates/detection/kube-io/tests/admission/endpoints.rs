//! The policy `swimlet-endpoints`, which lets an aggregator take endpoints out and do nothing else.

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, from_value, json};
use swimlet_fixtures::control_plane::{clients, control_plane};
use swimlet_fixtures::kube_client::{Running, config, decision, until};
use swimlet_kube_io::Mode;
use swimlet_rig::User;

use crate::{make_node_and_pod, merged, node, pod, refusal};

const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";

/// A ready endpoint with every field that the controller sets.
fn endpoint(index: usize) -> Value {
    json!({
        "addresses": [format!("10.1.{}.{}", index / 250, index % 250 + 1)],
        "conditions": {"ready": true, "serving": true, "terminating": false},
        "hostname": format!("web-{index}"),
        "nodeName": "b",
        "zone": "z1",
        "hints": {"forZones": [{"name": "z1"}]},
        "targetRef": {"kind": "Pod", "namespace": "default", "name": format!("web-{index}"), "uid": format!("uid-{index}")},
    })
}

fn slice(name: &str, endpoints: usize) -> Value {
    json!({
        "metadata": {
            "name": name,
            "labels": {MANAGED_BY: "endpointslice-controller.k8s.io", "kubernetes.io/service-name": name},
            "annotations": {"note": "x"},
        },
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": Vec::from_iter((0..endpoints).map(endpoint)),
    })
}

fn not_ready() -> Value {
    json!({"conditions": {"ready": false, "serving": false}})
}

/// The patch that merges `change` into one of the slice's endpoints.
fn change_at(slice: &Value, index: usize, change: &Value) -> Value {
    let mut endpoints = slice["endpoints"].clone();
    endpoints[index] = merged(endpoints[index].take(), change);
    json!({"endpoints": endpoints})
}

/// Forbidden changes of a slice whose third endpoint is already out. Most also take the first out.
fn forbidden_changes(slice: &Value) -> Vec<(&'static str, Value)> {
    let besides = |more: Value| merged(change_at(slice, 0, &not_ready()), &more);
    let metadata = |metadata: Value| besides(json!({"metadata": metadata}));
    let also = |more: Value| change_at(slice, 0, &merged(not_ready(), &more));
    let conditions =
        |index, conditions: Value| change_at(slice, index, &json!({"conditions": conditions}));
    let pick = |indexes: &[usize]| {
        let endpoints = indexes.iter().map(|index| &slice["endpoints"][index]);
        json!({"endpoints": Vec::from_iter(endpoints)})
    };
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "b", "uid": "u"});
    vec![
        (
            "its Service",
            metadata(json!({"labels": {"kubernetes.io/service-name": "other"}})),
        ),
        (
            "its manager",
            metadata(json!({"labels": {MANAGED_BY: null}})),
        ),
        ("its annotations", metadata(json!({"annotations": null}))),
        ("an owner", metadata(json!({"ownerReferences": [owner]}))),
        (
            "a finalizer",
            metadata(json!({"finalizers": ["example.org/more"]})),
        ),
        (
            "a port",
            besides(json!({"ports": [{"name": "http", "port": 22}]})),
        ),
        ("no ports", besides(json!({"ports": null}))),
        ("an address", also(json!({"addresses": ["10.9.9.9"]}))),
        ("a hostname", also(json!({"hostname": "other"}))),
        ("no hostname", also(json!({"hostname": null}))),
        ("a node", also(json!({"nodeName": "other"}))),
        ("a zone", also(json!({"zone": "other"}))),
        (
            "hints",
            also(json!({"hints": {"forZones": [{"name": "other"}]}})),
        ),
        ("a target", also(json!({"targetRef": {"uid": "other"}}))),
        (
            "terminating",
            also(json!({"conditions": {"terminating": true}})),
        ),
        (
            "no terminating",
            also(json!({"conditions": {"terminating": null}})),
        ),
        (
            "a ready address",
            change_at(slice, 0, &json!({"addresses": ["10.9.9.9"]})),
        ),
        ("ready alone", conditions(0, json!({"ready": false}))),
        ("serving alone", conditions(0, json!({"serving": false}))),
        ("ready, back to true", conditions(2, json!({"ready": true}))),
        (
            "serving, back to true",
            conditions(2, json!({"serving": true})),
        ),
        (
            "ready, to its default",
            conditions(2, json!({"ready": null})),
        ),
        ("no conditions", conditions(2, Value::Null)),
        ("the order", pick(&[1, 0, 2])),
        ("an endpoint into a copy of another", pick(&[0, 1, 1])),
        ("the number, upwards", pick(&[0, 1, 2, 2])),
        ("the number, downwards", pick(&[0, 1])),
        ("all endpoints", json!({"endpoints": null})),
    ]
}

async fn create(admin: &Client, slice: &Value) {
    let slices = Api::<EndpointSlice>::default_namespaced(admin.clone());
    let (params, slice) = (PostParams::default(), from_value(slice.clone()).unwrap());
    slices.create(&params, &slice).await.unwrap();
}

/// Sends a merge patch as a dry run.
async fn try_patch(client: &Client, name: &str, patch: &Value) -> kube::Result<EndpointSlice> {
    let slices = Api::<EndpointSlice>::default_namespaced(client.clone());
    let params = PatchParams::default().dry_run();
    slices.patch(name, &params, &Patch::Merge(patch)).await
}

/// The message of a validation shows that the policy was evaluated, within its cost limit.
async fn assert_denied(ours: &Client, name: &str, what: &str, patch: &Value) {
    let refused = refusal(what, try_patch(ours, name, patch).await);
    let expected = ["swimlet-endpoints", "denied request: swimlet may"];
    let is_by_policy = expected.iter().all(|text| refused.message.contains(text));
    assert!(refused.code == 403 && is_by_policy, "{what}: {refused:?}");
}

async fn until_in_force(ours: &Client, name: &str) {
    let label = json!({"metadata": {"labels": {"probe": "yes"}}});
    until("the policy is in force", async || {
        let denied = try_patch(ours, name, &label).await.err();
        denied.is_some_and(|error| error.to_string().contains("swimlet may"))
    })
    .await;
}

#[tokio::test]
async fn an_aggregator_may_only_take_endpoints_out() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let ours = clients(&cluster).await.main;
    let mut web = slice("web", 3);
    web["endpoints"] = change_at(&web, 2, &not_ready())["endpoints"].take();
    create(&admin, &web).await;
    until_in_force(&ours, "web").await;
    for (what, patch) in forbidden_changes(&web) {
        assert_denied(&ours, "web", what, &patch).await;
        try_patch(&admin, "web", &patch).await.expect(what);
    }
    try_patch(&ours, "web", &change_at(&web, 0, &not_ready()))
        .await
        .unwrap();

    let headless = merged(slice("headless", 1), &json!({"ports": null}));
    create(&admin, &headless).await;
    let patch = change_at(&headless, 0, &not_ready());
    try_patch(&ours, "headless", &patch).await.unwrap();
    // The slice of the `kubernetes` Service has no manager.
    for (name, labels) in [
        ("foreign", json!({MANAGED_BY: "mesh"})),
        (
            "unmanaged",
            json!({"kubernetes.io/service-name": "kubernetes"}),
        ),
    ] {
        let mut other = slice(name, 1);
        other["metadata"]["labels"] = labels;
        create(&admin, &other).await;
        assert_denied(&ours, name, name, &change_at(&other, 0, &not_ready())).await;
    }

    let slices = Api::<EndpointSlice>::default_namespaced(ours);
    let new = from_value(slice("new", 1)).unwrap();
    let created = slices.create(&PostParams::default(), &new).await;
    assert_eq!(refusal("a slice, by creating it", created).code, 403);
    let deleted = slices.delete("web", &DeleteParams::default()).await;
    assert_eq!(refusal("a slice, by deleting it", deleted).code, 403);
}

/// The API server limits a policy's evaluation cost, which grows with the slice.
#[tokio::test]
async fn a_slice_of_1000_endpoints_is_confined_and_can_be_marked() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let role = json!({"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}});
    make_node_and_pod(&admin, merged(node(), &role), pod()).await;
    let (mut other_node, mut other_pod) = (node(), pod());
    other_node["metadata"]["name"] = json!("b");
    other_pod["metadata"]["name"] = json!("q");
    other_pod["spec"]["nodeName"] = json!("b");
    make_node_and_pod(&admin, other_node, other_pod).await;
    let spec = json!({"selector": {"app": "x"}, "ports": [{"name": "http", "port": 80}]});
    let service = from_value(json!({"metadata": {"name": "web"}, "spec": spec})).unwrap();
    let services = Api::<Service>::default_namespaced(admin.clone());
    services
        .create(&PostParams::default(), &service)
        .await
        .unwrap();
    let pods = Api::<Pod>::default_namespaced(admin.clone());
    let uid = pods.get("p").await.unwrap().uid();
    let mut web = slice("web", 1_000);
    let on_a = json!({"nodeName": "a", "targetRef": {"name": "p", "uid": uid}});
    web["endpoints"] = change_at(&web, 999, &on_a)["endpoints"].take();
    create(&admin, &web).await;
    // These sort first, so that the slice is on the second page of the list.
    for index in 0..20 {
        let mut other = slice("web", 1);
        other["metadata"]["name"] = json!(format!("other-{index}"));
        create(&admin, &other).await;
    }

    let ours = clients(&cluster).await;
    until_in_force(&ours.main, "web").await;
    let moved = merged(not_ready(), &json!({"addresses": ["10.9.9.9"]}));
    for index in [9, 10, 99, 100, 567, 999] {
        let what = format!("address {index}");
        assert_denied(&ours.main, "web", &what, &change_at(&web, index, &moved)).await;
    }
    let all = web["endpoints"].as_array().unwrap().iter();
    let all = Vec::from_iter(all.map(|endpoint| merged(endpoint.clone(), &not_ready())));
    try_patch(&ours.main, "web", &json!({"endpoints": all}))
        .await
        .unwrap();

    let mut kube = Running::with_clients(ours, config("agg-0", Mode::Enforce));
    let seen = kube.last_seen("a").await;
    kube.last_seen("b").await;
    kube.leads().await;
    kube.write(&decision(&seen)).await;
    let expected = change_at(&web, 999, &not_ready());
    let slices = Api::<EndpointSlice>::default_namespaced(admin);
    until("the patch is sent", async || {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        slices.get("web").await.unwrap().metadata.generation > Some(1)
    })
    .await;
    let stored = json!(slices.get("web").await.unwrap().endpoints);
    assert!(stored == expected["endpoints"], "{}", stored[999]);
}
