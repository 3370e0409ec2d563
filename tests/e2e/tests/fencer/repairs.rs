//! Unhealthy conditions and Node deletions, as far as they need no waiting.

use serde_json::{Value, json};
use swimlet_e2e::fencing::{TAINT, kubectl, wait_fence};
use swimlet_e2e::{NAMESPACE, SOON};
use swimlet_fixtures::control_plane::{self, base};
use swimlet_policy::Phase::{Aborted, Pending, Released};
use swimlet_rig::{User, eventually};

use crate::lab::Lab;
use crate::machine::{Event, Script, Step};

async fn run(lab: &Lab, command: &str) -> String {
    kubectl(&lab.cluster, command).await.unwrap()
}

async fn set_fencing(lab: &Lab, fencing: Value) -> anyhow::Result<String> {
    let patch = json!({"spec": {"fencing": fencing}});
    let command = format!("patch nodelivenesspolicy workers --type=merge -p {patch}");
    kubectl(&lab.cluster, &command).await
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
        run(
            &lab,
            &format!("patch node {node} --subresource=status -p {patch}"),
        )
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
        report("b", "False").await;
        wait_fence(&lab.client, "b", Aborted, "Recovered").await;
        let words = "its duration (repair of Deadlock=True)";
        wait_fence(&lab.client, "a", Pending, words).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn released_workers_are_deleted_one_at_a_time_and_only_with_the_permission() {
    let names = ["a", "b", "master"];
    let lab = Lab::start(names.map(|it| (it.to_owned(), Script::new())).into()).await;
    run(
        &lab,
        "label node master node-role.kubernetes.io/control-plane=",
    )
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
        run(
            &lab,
            &format!("wait nodelivenesspolicy/workers --for={forbidden}"),
        )
        .await;

        let grant = base().join("../components/node-deletion/fencer-node-deletion.yaml");
        control_plane::apply(&lab.cluster, "-f", &grant).await;
        let survivor = eventually(SOON, "one Node to be deleted", async || {
            let nodes = run(&lab, "get nodes -o name").await;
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
        swimlet_e2e::fencing::apply(&lab.cluster, &node)
            .await
            .unwrap();
    }
    for (name, words) in [
        ("master", "control-plane Node"),
        ("foreign", "its out-of-service taint"),
        ("ready", "Ready=Unknown"),
    ] {
        let delete = format!("--as={fencer} delete node {name}");
        let error = format!("{:#}", kubectl(&lab.cluster, &delete).await.unwrap_err());
        assert!(error.contains(words), "{name}: {error}");
    }
}
