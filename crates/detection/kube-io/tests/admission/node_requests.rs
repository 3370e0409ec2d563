//! Heartbeat requests through a Node's status.

use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{aggregator, control_plane};
use swimlet_kube_io::node_request_patch;
use swimlet_rig::User;

use super::{MARK_TIME, merged, node, node_mark, refusal};

#[tokio::test]
async fn a_request_sets_only_its_own_value_and_only_on_a_node_that_is_not_marked() {
    let cluster = control_plane().await;
    let admin: Api<Node> = Api::all(cluster.client(&User::Admin).await.unwrap());
    let ours: Api<Node> = Api::all(cluster.client(&aggregator()).await.unwrap());
    let params = PatchParams::default();
    for (name, version) in [("a", "v1.30.3"), ("b", "v1.34.3+k3s1")] {
        let info = json!({"kubeletVersion": version, "kernelVersion": "6.1"});
        let node = merged(
            node(),
            &json!({"metadata": {"name": name}, "status": {"nodeInfo": info}}),
        );
        let node = serde_json::from_value(node).unwrap();
        admin.create(&PostParams::default(), &node).await.unwrap();
        let patch = async |patch| {
            ours.patch_status(name, &params, &Patch::Strategic(patch))
                .await
        };

        let request = node_request_patch(version);
        let with = |more: Value| merged(request.clone(), &more);
        let with_info = |info: Value| with(json!({"status": {"nodeInfo": info}}));
        for (what, attempt) in [
            ("another value", node_request_patch("v9.9.9")),
            (
                "the kubelet's version",
                merged(
                    node_request_patch("v9.9.9"),
                    &json!({"status": {"nodeInfo": {"kubeletVersion": "v9.9.9"}}}),
                ),
            ),
            ("other node info", with_info(json!({"kernelVersion": "0"}))),
            (
                "capacity",
                with(json!({"status": {"capacity": {"cpu": "400"}}})),
            ),
            (
                "a label",
                with(json!({"metadata": {"labels": {"team": "y"}}})),
            ),
            ("Ready too", with(node_mark())),
        ] {
            let refused = refusal(what, patch(attempt).await);
            assert!(
                refused.message.contains("swimlet-nodes"),
                "{what}: {refused:?}"
            );
        }
        patch(request.clone()).await.unwrap();

        // The open request neither blocks the mark, nor lets other changes pass as a repeat of it.
        let heartbeat =
            json!({"status": {"conditions": [{"type": "Ready", "lastHeartbeatTime": MARK_TIME}]}});
        refusal("the heartbeat", patch(heartbeat).await);
        patch(node_mark()).await.unwrap();
        let reset = Patch::Merge(json!({"status": {"nodeInfo": {"kubeProxyVersion": ""}}}));
        admin.patch_status(name, &params, &reset).await.unwrap();
        refusal("a marked Node", patch(request).await);
    }
}
