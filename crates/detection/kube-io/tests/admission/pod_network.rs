//! The condition `PodNetworkUnhealthy`, which is the only one that an aggregator may add.

use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{aggregator, control_plane};
use swimlet_rig::User;

use super::{make_node_and_pod, node, node_mark, pod, refusal, with_others};

fn condition(status: &str, reason: &str) -> Value {
    json!({"type": "PodNetworkUnhealthy", "status": status, "reason": reason})
}

fn patch(conditions: &[Value]) -> Patch<Value> {
    Patch::Strategic(json!({"status": {"conditions": conditions}}))
}

#[tokio::test]
async fn the_pod_network_condition_is_allowed_only_on_its_own() {
    let cluster = control_plane().await;
    make_node_and_pod(&cluster.client(&User::Admin).await.unwrap(), node(), pod()).await;
    let nodes: Api<Node> = Api::all(cluster.client(&aggregator()).await.unwrap());
    let write = async |patch| {
        nodes
            .patch_status("a", &PatchParams::default(), &patch)
            .await
    };

    let own = || condition("True", "Unreachable");
    let other = |kind: &str, status: &str| json!({"type": kind, "status": status});
    let attempts = [
        (
            "another status",
            patch(&[condition("Unknown", "Unreachable")]),
        ),
        ("another reason", patch(&[condition("True", "Healthy")])),
        ("Ready with it", patch(&[own(), other("Ready", "False")])),
        (
            "Unknown with it",
            Patch::Strategic(with_others(node_mark(), &[own()])),
        ),
        (
            "the CNI's condition",
            patch(&[own(), other("NetworkUnavailable", "True")]),
        ),
    ];
    for (what, attempt) in attempts {
        let refused = refusal(what, write(attempt).await);
        assert!(
            refused.message.contains("swimlet-nodes"),
            "{what}: {refused:?}"
        );
    }

    for allowed in [
        own(),
        condition("True", "MtuBlackHole"),
        condition("False", "Healthy"),
    ] {
        write(patch(&[allowed])).await.unwrap();
    }
    refusal(
        "Ready beside it",
        write(patch(&[other("Ready", "False")])).await,
    );
    // The condition does not get in the way of marking the node.
    write(Patch::Strategic(node_mark())).await.unwrap();
}
