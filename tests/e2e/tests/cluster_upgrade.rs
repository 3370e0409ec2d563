//! `helm upgrade` from a released commit to the working tree, on a real cluster.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use anyhow::Result;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::ResourceExt;
use kube::api::Api;
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, Mode, NAMESPACE, Release, SOON, Setup, World};
use swimlet_protocol::Role;
use swimlet_rig::eventually;

const SIGNED: &str = "swimlet_transport_total{what=\"enrolments_signed\"}";

/// No living node is marked, the CA survives, the aggregators stay on the control-plane nodes, the
/// new agents enrol, and a node that fails while both versions run is marked.
#[tokio::test(flavor = "multi_thread")]
async fn a_release_is_upgraded_to_the_working_tree() {
    let former = Release::former().unwrap();
    let current = Release::current();
    let world = World::without_swimlet(Setup::new(6, 3).with_keyed_toleration()).await;
    world.install(&former, Mode::Enforce).await;
    world.wait_healthy().await;
    let ca = certificate_authority(&world).await;
    let marks = MarkCounter::start(&world);

    world.control_plane.load_image(&current.archive).unwrap();
    upgrade_crds(&world).await;
    let image = format!("image={}", current.image);
    let upgrade = [
        "upgrade",
        "swimlet",
        "daemonset",
        "--namespace",
        NAMESPACE,
        "--reuse-values",
        "--set",
        &image,
    ];
    world.helm(current, &upgrade).await;
    // Pausing the roll-out after its first agent keeps both versions in the mesh.
    wait_upgraded(&world, Role::Agent, 1).await;
    set_update_strategy(&world, "OnDelete").await;
    wait_upgraded(&world, Role::Aggregator, 3).await;
    for host in world.aggregator_nodes() {
        world.pod(Role::Aggregator, host).await.unwrap();
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[]);

    let old = nodes_running(&world, Role::Agent, &former).await.unwrap();
    let mut workers = (0..3).map(|index| world.victim(index));
    let victim = workers
        .find(|node| old.iter().any(|name| name == node.name()))
        .unwrap();
    let requests = world.heartbeat_requests_to(&victim).await;
    world.cut_power(&victim);
    world.wait_marked(victim.name()).await;
    assert!(
        world.heartbeat_requests_to(&victim).await > requests,
        "no heartbeat request to the old agent pod was admitted"
    );
    world.power_on_and_rejoin(&victim).await;

    let signed = world.metric_sum(SIGNED).await;
    set_update_strategy(&world, "RollingUpdate").await;
    wait_upgraded(&world, Role::Agent, world.nodes.len()).await;
    world.wait_healthy().await;
    let enrolled = (world.metric_sum(SIGNED).await - signed) as usize;
    assert!(
        enrolled >= old.len(),
        "{enrolled} of {old:?} enrolled again"
    );
    assert_eq!(certificate_authority(&world).await, ca);
    world.assert_no_member_crashed().await;
    marks.assert_at_most(&world, &[(victim.name(), 1)]);
    the_history_outlives_a_rollback_but_not_an_uninstall(&world).await;
}

async fn the_history_outlives_a_rollback_but_not_an_uninstall(world: &World) {
    let incidents = world.wait_incidents_stored().await;
    assert!(!incidents.is_empty());
    let helm = async |verb| {
        world
            .helm(Release::current(), &[verb, "swimlet", "-n", NAMESPACE])
            .await
    };
    helm("rollback").await;
    assert_eq!(world.stored_incidents().await.unwrap(), Some(incidents));
    helm("uninstall").await;
    let deleted = eventually(SOON, "the history to be deleted", async || {
        Ok(world.stored_incidents().await?.is_none().then_some(()))
    });
    deleted.await.unwrap();
}

/// Helm does not upgrade CRDs, so the manual has the operator apply them first.
async fn upgrade_crds(world: &World) {
    let crds = Release::current().tree.join("daemonset/crds");
    let crds = crds.to_str().unwrap();
    let command = ["apply", "--server-side", "--force-conflicts", "-k", crds];
    world.kubectl(&command).await;
}

/// Waits until that many pods of a role have the working tree's image.
async fn wait_upgraded(world: &World, role: Role, count: usize) {
    let what = format!("{count} upgraded {role:?} pods");
    eventually(5 * SOON, &what, async || {
        let nodes = nodes_running(world, role, Release::current()).await?;
        Ok((nodes.len() >= count).then_some(()))
    })
    .await
    .unwrap();
}

/// The nodes on which a role's pod has the image of `release`.
async fn nodes_running(world: &World, role: Role, release: &Release) -> Result<Vec<String>> {
    let node_of = |pod: Pod| {
        let spec = pod.spec?;
        (spec.containers.first()?.image.as_ref()? == &release.image).then_some(spec.node_name?)
    };
    Ok(world
        .pods(role)
        .await?
        .into_iter()
        .filter_map(node_of)
        .collect())
}

async fn set_update_strategy(world: &World, strategy: &str) {
    let patch = json!({ "spec": { "updateStrategy": { "type": strategy } } }).to_string();
    let command = [
        "-n",
        NAMESPACE,
        "patch",
        "daemonset",
        "swimlet-agent",
        "-p",
        &patch,
    ];
    world.kubectl(&command).await;
}

async fn certificate_authority(world: &World) -> Value {
    let secrets = Api::<Secret>::namespaced(world.client.clone(), NAMESPACE);
    let secret = secrets.get("swimlet-ca").await.unwrap();
    let maps = Api::<ConfigMap>::namespaced(world.client.clone(), NAMESPACE);
    let map = maps.get("swimlet-ca").await.unwrap();
    json!([
        secret.uid(),
        secret.data.clone().unwrap(),
        map.uid(),
        map.data.clone().unwrap()["ca.crt"]
    ])
}
