//! An upgrade and a rollback, with failures while the permissions and the aggregators differ in version.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::rbac::v1::ClusterRole;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use swimlet_e2e::{MarkCounter, Mode, NAMESPACE, Release, SOON, World, is_ready};
use swimlet_protocol::Role;
use swimlet_rig::{Node, eventually};
use tokio::time::sleep;

use crate::{
    PAUSE, apply_kustomization, certificate_authority, cluster, nodes_running, upgrade_with_helm,
    wait_running,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes seven minutes; .ci/full runs it"]
async fn a_release_is_upgraded_and_rolled_back_with_helm() {
    let (world, former) = (cluster().await, Release::former().unwrap());
    world.install(&former, Mode::Enforce).await;
    let rollback = async || {
        let command = ["rollback", "swimlet", "-n", NAMESPACE];
        world.helm(Release::current(), &command).await;
    };
    let upgrade = async || upgrade_with_helm(&world).await;
    round_trip(&world, &former, upgrade, rollback).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes seven minutes; .ci/full runs it"]
async fn a_release_is_upgraded_and_rolled_back_with_kustomize() {
    let (world, former) = (cluster().await, Release::former().unwrap());
    world.load_image(&former.archive).unwrap();
    apply_kustomization(&world, &former).await;
    world
        .wait_rollout("daemonset/swimlet-agent", 3 * SOON)
        .await;
    let upgrade = async || apply_kustomization(&world, Release::current()).await;
    let rollback = async || apply_kustomization(&world, &former).await;
    round_trip(&world, &former, upgrade, rollback).await;
}

async fn round_trip(
    world: &World,
    former: &Release,
    upgrade: impl AsyncFnOnce(),
    rollback: impl AsyncFnOnce(),
) {
    world.load_image(&Release::current().archive).unwrap();
    world.deploy_web_servers(&world.nodes).await;
    world.wait_healthy().await;
    let ca = certificate_authority(world).await;
    change_release(world, [former, Release::current()], upgrade).await;
    change_release(world, [Release::current(), former], rollback).await;
    assert_eq!(certificate_authority(world).await, ca);
}

/// One worker is down from the start. While the former aggregators have the next release's permissions, a second
/// pauses and a third fails. The second pauses again while the aggregators are replaced.
async fn change_release(world: &World, [from, to]: [&Release; 2], apply: impl AsyncFnOnce()) {
    let [down, paused, failing] = [0, 1, 2].map(|index| world.victim(index));
    let marks = MarkCounter::start(world);
    world.crash_until_marked(&down).await;

    let permissions = aggregator_role(world).await.rules;
    aggregators_rollout(world, "pause").await;
    apply().await;
    assert_ne!(aggregator_role(world).await.rules, permissions);
    pause(world, &paused).await;
    world.crash_until_marked(&failing).await;
    wait_no_pod_is_ready(world, [&down, &failing]).await;
    let unchanged = nodes_running(world, Role::Aggregator, from).await.unwrap();
    assert_eq!(unchanged.len(), 3);

    let later_marks = MarkCounter::start(world);
    let allowed = [(down.name(), 1), (paused.name(), 0), (failing.name(), 1)];
    marks.assert_at_most(world, &allowed);
    aggregators_rollout(world, "resume").await;
    pause(world, &paused).await;
    wait_running(world, Role::Aggregator, to, 3).await;
    world
        .wait_rollout("deployment/swimlet-aggregator", 3 * SOON)
        .await;
    wait_no_pod_is_ready(world, [&down, &failing]).await;

    down.power_on().unwrap();
    failing.power_on().unwrap();
    wait_running(world, Role::Agent, to, world.nodes.len()).await;
    world.wait_healthy().await;
    for node in [&down, &paused, &failing] {
        world.wait_endpoint(node, true).await;
    }
    world.assert_no_member_crashed().await;
    later_marks.assert_at_most(world, &allowed.map(|(node, _)| (node, 0)));
}

async fn pause(world: &World, node: &Node) {
    node.suspend().unwrap();
    sleep(PAUSE).await;
    node.resume().unwrap();
    world.wait_endpoint(node, true).await;
}

async fn aggregators_rollout(world: &World, verb: &str) {
    let command = format!("-n {NAMESPACE} rollout {verb} deployment/swimlet-aggregator");
    world.kubectl(&command).await;
}

async fn aggregator_role(world: &World) -> ClusterRole {
    let roles = Api::all(world.client.clone());
    roles.get("swimlet-aggregator").await.unwrap()
}

async fn wait_no_pod_is_ready(world: &World, dead: [&Node; 2]) {
    let pods = Api::<Pod>::all(world.client.clone());
    for node in dead {
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", node.name()));
        eventually(SOON, "the dead node's pods to be NotReady", async || {
            let pods = pods.list(&on_node).await?;
            anyhow::ensure!(!pods.items.is_empty(), "{} has no pod", node.name());
            match pods.iter().find(|pod| is_ready(pod)) {
                Some(pod) => anyhow::bail!("{} is Ready", pod.name_any()),
                None => Ok(Some(())),
            }
        })
        .await
        .unwrap();
    }
}
