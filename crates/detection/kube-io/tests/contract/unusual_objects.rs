//! Nodes and Leases that are malformed or unusual.

use kube::api::{Api, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};
use swimlet_judge::{Input, LeaseRead, WriteOutcome};
use swimlet_kube_io::Mode;

use crate::server::Server;
use crate::support::{events, objects, read, start};
use swimlet_fixtures::kube_client::{condition, decision, until};

const THEN: &str = "2026-01-02T03:04:05Z";

fn no_port() -> Value {
    json!({"status": {"conditions": [ready()], "daemonEndpoints": {"kubeletEndpoint": {"Port": 70_000}}}})
}

fn ready() -> Value {
    json!({"type": "Ready", "status": "True", "reason": "KubeletReady",
           "lastHeartbeatTime": THEN, "lastTransitionTime": THEN})
}

/// Each case: a description, a Node without its name, and the outcome of a decision to mark it.
fn unusual_nodes() -> Vec<(&'static str, Value, WriteOutcome)> {
    use WriteOutcome::{Superseded, Written};
    let with = |mut node: Value| {
        if node["status"].is_null() {
            node["status"] = json!({"conditions": [ready()]});
        }
        node
    };
    let held = |hold: &str| with(json!({"metadata": {"annotations": {"swimlet.dev/hold": hold}}}));
    let of = |conditions: Value| json!({"status": {"conditions": conditions}});
    let mut many = vec![ready()];
    many.extend((0..299).map(|index| json!({"type": format!("P{index}"), "status": "False"})));
    let with_times = |mut ready: Value| {
        (ready["type"], ready["status"]) = (json!("Ready"), json!("True"));
        of(json!([ready]))
    };
    let ahead = json!({"lastHeartbeatTime": "2099-01-01T00:00:00Z", "lastTransitionTime": THEN});
    let taint = json!([{"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}]);
    let exempt = json!({"node.kubernetes.io/exclude-disruption": "true"});
    vec![
        ("no times", with_times(json!({})), Written),
        (
            "null times",
            with_times(json!({"lastHeartbeatTime": null, "lastTransitionTime": null})),
            Written,
        ),
        ("a clock decades ahead", with_times(ahead), Written),
        ("an invalid port", no_port(), Written),
        ("300 conditions", of(json!(many)), Written),
        // The startup grace period applies to these.
        (
            "no Ready condition",
            of(json!([{"type": "MemoryPressure", "status": "False"}])),
            Superseded,
        ),
        ("no condition", of(json!([])), Superseded),
        (
            "a hold with an invalid expiry",
            held("until somebody has time"),
            Superseded,
        ),
        (
            "an expired hold",
            held("until 2020-01-01T00:00Z: disk swap"),
            Written,
        ),
        ("a hold set to false", held("false"), Written),
        // A cordoned node's pods fail with it.
        (
            "cordoned",
            with(json!({"spec": {"unschedulable": true}})),
            Written,
        ),
        // The label only excludes it from the controller's zone disruption count.
        (
            "exempt from disruption",
            with(json!({"metadata": {"labels": exempt}})),
            Written,
        ),
        (
            "being scaled down",
            with(json!({"spec": {"taints": taint}})),
            Written,
        ),
    ]
}

/// None of these Nodes may keep the others from being decoded.
pub(crate) async fn unusual_nodes_are_marked_or_skipped_as_their_fields_require(server: Server) {
    let client = server.client().unwrap();
    let nodes = objects(&client, "Node", "nodes", false);
    let odd = unusual_nodes();
    let create = async |mut node: Value, name: String| {
        node["apiVersion"] = json!("v1");
        node["kind"] = json!("Node");
        node["metadata"]["name"] = json!(name);
        let node = serde_json::from_value(node).unwrap();
        nodes.create(&PostParams::default(), &node).await.unwrap();
    };
    for (index, (_, node, _)) in odd.iter().enumerate() {
        create(node.clone(), format!("n{index}")).await;
    }
    let mut kube = start(&server, Mode::Enforce);
    let listed = |input| (input == Input::NodesListed).then_some(());
    kube.next("the end of the list", listed).await;
    kube.leads().await;
    for (index, (what, _, expected)) in odd.iter().enumerate() {
        let name = format!("n{index}");
        let decision = decision(&kube.last_seen(&name).await);
        kube.assert_outcome(&decision, *expected).await;
        if *expected == WriteOutcome::Written {
            let node = read(&client, "Node", &name).await;
            assert_eq!(condition(&node, "Ready")["status"], "Unknown", "{what}");
        }
    }
    // The watch must tolerate them as the list does.
    create(no_port(), "late".to_owned()).await;
    kube.node("late").await;
    until("the invalid expiry has an Event", async || {
        events(&client)
            .await
            .iter()
            .any(|event| event["reason"] == "HoldUnreadable")
    })
    .await;
}

pub(crate) async fn an_unusual_lease_is_in_use_only_with_a_current_renew_time(server: Server) {
    let client = server.client().unwrap();
    let kind = GroupVersionKind::gvk("coordination.k8s.io", "v1", "Lease");
    let leases: Api<DynamicObject> = Api::namespaced_with(
        client.clone(),
        "kube-node-lease",
        &ApiResource::from_gvk(&kind),
    );
    let nodes = objects(&client, "Node", "nodes", false);
    let (renewed, ahead) = ("2026-01-02T03:04:05.000000Z", "2099-01-01T00:00:00.000000Z");
    // Each case: a description, the Lease's spec, and whether it counts as in use.
    let odd = [
        ("no spec", Value::Null, false),
        (
            "no renewTime",
            json!({"holderIdentity": "n", "leaseDurationSeconds": 40}),
            false,
        ),
        ("no duration", json!({"renewTime": renewed}), true),
        (
            "no holder",
            json!({"renewTime": renewed, "leaseDurationSeconds": 40}),
            true,
        ),
        (
            "a clock ahead",
            json!({"renewTime": ahead, "leaseDurationSeconds": 40}),
            true,
        ),
        (
            "a clock behind",
            json!({"renewTime": "2001-01-01T00:00:00.000000Z"}),
            false,
        ),
    ];
    let mut kube = start(&server, Mode::Observe);
    for (index, (what, spec, in_use)) in odd.into_iter().enumerate() {
        let name = format!("n{index}");
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
                          "status": {"conditions": [ready()]}});
        let node = serde_json::from_value(node).unwrap();
        nodes.create(&PostParams::default(), &node).await.unwrap();
        let mut lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                               "metadata": {"name": name}});
        if !spec.is_null() {
            lease["spec"] = spec;
        }
        let lease = serde_json::from_value(lease).unwrap();
        leases.create(&PostParams::default(), &lease).await.unwrap();
        let seen = kube.node(&name).await;
        kube.handle.read_lease(seen.node).unwrap();
        let read = kube.next("the Lease", |input| match input {
            Input::Lease { read, .. } => Some(read),
            _ => None,
        });
        let read = read.await;
        assert_eq!(
            matches!(read, LeaseRead::Renewed { .. }),
            in_use,
            "{what}: {read:?}"
        );
    }
}
