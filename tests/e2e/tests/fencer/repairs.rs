//! Repairs of nodes with unhealthy conditions, and Node deletions: the cases that need no long wait.

use std::time::Duration;

use serde_json::{Value, json};
use swimlet_e2e::fencing::{TAINT, wait_fence};
use swimlet_e2e::{NAMESPACE, SOON};
use swimlet_fixtures::control_plane::{self, base};
use swimlet_policy::{CONTROL_PLANE_LABELS, Phase::Aborted, Phase::Pending, Phase::Released};
use swimlet_rig::{User, consistently, eventually};

use crate::lab::Lab;
use crate::machine::{Event, Script, Step};

pub(crate) async fn set_fencing(lab: &Lab, fencing: Value) -> anyhow::Result<String> {
    let patch = json!({"spec": {"fencing": fencing}});
    let command = format!("patch nodelivenesspolicy workers --type=merge -p {patch}");
    lab.cluster.try_kubectl(&command).await
}

fn unhealthy(type_: &str, status: &str, duration: &str) -> Value {
    json!({"unhealthyConditions": [{"type": type_, "status": status, "duration": duration}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn unhealthy_nodes_block_each_other_and_a_recovery_ends_the_fence() {
    let returns = |name: &str| (name.to_owned(), [(Step::Pending, Event::Return)].into());
    let lab = Lab::start(vec![returns("a"), returns("b")]).await;
    lab.set_policy(json!([]), "Never").await;
    for (entry, words) in [
        (unhealthy("Ready", "False", "59s"), "at least 60s"),
        (unhealthy("Ready", "True", "5m"), "not an unhealthy"),
        (unhealthy("PodNetworkUnhealthy", "True", "5m"), "advisory"),
    ] {
        let error = format!("{:#}", set_fencing(&lab, entry).await.unwrap_err());
        assert!(error.contains(words), "{error}");
    }
    let report = async |node: &str, status: &str| {
        let patch = json!({"status": {"conditions": [{"type": "Deadlock", "status": status}]}});
        lab.cluster
            .kubectl(&format!(
                "patch node {node} --subresource=status -p {patch}"
            ))
            .await;
    };
    lab.run(async {
        for node in ["a", "b"] {
            wait_fence(&lab.client, node, Aborted, "NodeAlive").await;
            report(node, "True").await;
        }
        // The nodes match already, and do not change again.
        set_fencing(&lab, unhealthy("Deadlock", "True", "1h"))
            .await
            .unwrap();
        lab.wait_metric("swimlet_fence_repairs_blocked", 2).await;
        let words = "its duration (repair of Deadlock=True)";
        lab.cluster
            .kubectl("annotate node b swimlet.dev/hold=true")
            .await;
        wait_fence(&lab.client, "a", Pending, words).await;
        lab.cluster
            .kubectl("annotate node b swimlet.dev/hold-")
            .await;
        wait_fence(&lab.client, "a", Pending, "OthersUnhealthy").await;
        report("b", "False").await;
        wait_fence(&lab.client, "b", Aborted, "Recovered").await;
        wait_fence(&lab.client, "a", Pending, words).await;
        only_a_new_onset_gets_another_repair(&lab).await;
    })
    .await;
}

/// Skips the condition's duration by storing a repair whose node has rebooted since the command.
async fn only_a_new_onset_gets_another_repair(lab: &Lab) {
    let cut = json!({"status": {"phase": "PoweringOff", "bootID": "earlier"}});
    let patch = format!("patch nodefence a --subresource=status --type=merge -p {cut}");
    lab.cluster.kubectl(&patch).await;
    let ended = wait_fence(&lab.client, "a", Aborted, "Recovered").await;
    let stays = async || Ok(wait_fence(&lab.client, "a", Aborted, "").await == ended);
    consistently(Duration::from_secs(2), "no second repair", stays)
        .await
        .unwrap();
    let again = json!({"type": "Deadlock", "lastTransitionTime": "2026-01-02T03:04:05Z"});
    let again = json!({"status": {"conditions": [again]}});
    lab.cluster
        .kubectl(&format!("patch node a --subresource=status -p {again}"))
        .await;
    wait_fence(&lab.client, "a", Pending, "its duration").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn released_workers_are_deleted_one_at_a_time_and_only_with_the_permission() {
    let names = ["a", "b", "master"];
    let lab = Lab::start(names.map(|name| (name.to_owned(), Script::new())).into()).await;
    lab.cluster
        .kubectl("label node master node.kubernetes.io/microk8s-controlplane=")
        .await;
    lab.set_policy(json!([lab.bmcs.redfish_method(0)]), "Never")
        .await;
    set_fencing(&lab, json!({"deleteNodeAfterSeconds": 0}))
        .await
        .unwrap();
    for name in names {
        lab.bmcs.request_power_off(name);
    }
    lab.run(async {
        for name in ["a", "b"] {
            wait_fence(&lab.client, name, Released, "CannotDelete").await;
        }
        let forbidden = "jsonpath={.status.fencing.nodeDeletionForbidden}=true";
        lab.cluster
            .kubectl(&format!(
                "wait nodelivenesspolicy/workers --for={forbidden}"
            ))
            .await;

        let grant = base().join("../components/node-deletion/fencer-node-deletion.yaml");
        control_plane::apply(&lab.cluster, "-f", &grant).await;
        let survivor = eventually(SOON, "one Node to be deleted", async || {
            let nodes = lab.cluster.kubectl("get nodes -o name").await;
            let mut left = vec!["a", "b"];
            left.retain(|name| nodes.contains(&format!("node/{name}")));
            Ok((left.len() == 1).then(|| left[0]))
        });
        let survivor = survivor.await.unwrap();
        wait_fence(&lab.client, survivor, Released, "DeletionRateLimited").await;
        wait_fence(&lab.client, "master", Released, "AwaitingReturn").await;
        admission_confines_deletions(&lab).await;
    })
    .await;
}

async fn admission_confines_deletions(lab: &Lab) {
    let fencer = User::service_account(NAMESPACE, "swimlet-fencer").username();
    // The fencer would remove its taint from a Node without a fence.
    lab.fencers.lock().await.last().unwrap().freeze().unwrap();
    for (name, value, ready) in [
        ("foreign", "other", "Unknown"),
        ("ready", "swimlet", "True"),
    ] {
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "spec": {"taints": [{"key": TAINT, "value": value, "effect": "NoSchedule"}]},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        });
        lab.cluster.apply(&node).await.unwrap();
    }
    let is_refused = async |name: &str, words: &str| {
        let delete = format!("--as={fencer} delete node {name}");
        let error = format!("{:#}", lab.cluster.try_kubectl(&delete).await.unwrap_err());
        assert!(error.contains(words), "{name}: {error}");
    };
    is_refused("master", "control-plane Node").await;
    is_refused("foreign", "its out-of-service taint").await;
    is_refused("ready", "Ready=Unknown").await;
    for label in CONTROL_PLANE_LABELS {
        lab.cluster
            .kubectl(&format!("label node ready {label}="))
            .await;
        is_refused("ready", "control-plane Node").await;
        lab.cluster
            .kubectl(&format!("label node ready {label}-"))
            .await;
    }
}
