//! `NodeLivenessPolicy` objects override the installation's mode for a pool.

use jiff::Timestamp;
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, SOON, World};
use swimlet_rig::eventually;

/// swimlet is installed in observe mode. One policy enforces on two nodes, and another observes one
/// of them. Only the node without an overlap is marked.
pub(crate) async fn overlapping_pools(world: World) -> World {
    let (enforced, shared) = (world.victim(0), world.victim(1));
    apply_policy(&world, "both", "Enforce", &[enforced.name(), shared.name()]).await;
    apply_policy(&world, "one", "Observe", &[shared.name()]).await;
    let status = wait_status(&world, "both", "overlappingNodes", 1).await;
    assert_eq!(status["selectedNodes"], 2);
    let condition = &status["conditions"][0];
    assert_eq!(condition["status"], "True", "{status}");
    assert!(condition["message"].to_string().contains("by: one."));

    let marks = MarkCounter::start(&world);
    world.wait_fresh_lease(&enforced).await;
    world.crash_until_replica_marked(&enforced).await;
    world.wait_fresh_lease(&shared).await;
    let crashed = Timestamp::now();
    world.cut_power(&shared);
    world
        .wait_event("Node", shared.name(), "WouldMarkPodsNotReady")
        .await;
    marks.assert_at_most(&world, &[(enforced.name(), 1)]);

    // Without the overlap, the open suspicion is enforced too.
    let delete = ["delete", "nodelivenesspolicy", "one"];
    world.kubectl(&delete).await;
    world.wait_replica_marked(&shared, crashed).await;
    for node in [&enforced, &shared] {
        world.wait_marked(node.name()).await;
    }
    wait_status(&world, "both", "markedNodes", 2).await;
    wait_status(&world, "both", "overlappingNodes", 0).await;
    world
}

pub(crate) async fn apply_policy(world: &World, name: &str, mode: &str, nodes: &[&str]) {
    let hosts = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": nodes });
    let policy = json!({
        "apiVersion": "swimlet.dev/v1alpha1",
        "kind": "NodeLivenessPolicy",
        "metadata": { "name": name },
        "spec": { "nodeSelector": { "matchExpressions": [hosts] }, "mode": mode },
    });
    world.apply(&policy).await.unwrap();
}

/// Waits until a count in the policy's status has this value, and returns the status.
pub(crate) async fn wait_status(world: &World, name: &str, field: &str, count: u32) -> Value {
    let what = format!("{field} of the policy {name} to be {count}");
    let get = ["get", "nodelivenesspolicy", name, "-o", "json"];
    let status = eventually(SOON, &what, async || {
        let policy: Value = serde_json::from_str(&world.try_kubectl(&get).await?)?;
        Ok((policy["status"][field] == count).then(|| policy["status"].clone()))
    });
    status.await.unwrap()
}
