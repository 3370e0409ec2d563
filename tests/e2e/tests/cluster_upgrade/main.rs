//! The manual's upgrade from a released commit to the working tree, on a real cluster.

mod round_trip;

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use anyhow::Result;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::ResourceExt;
use kube::api::Api;
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, Mode, NAMESPACE, Release, SOON, Setup, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, eventually};
use tokio::time::{Instant, sleep_until};

const SIGNED: &str = "swimlet_transport_total{what=\"enrolments_signed\"}";
/// Long enough for the first step, and too short for the second.
const PAUSE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn a_release_is_upgraded_with_helm() {
    let (world, mut former) = (cluster().await, Release::former().unwrap());
    let own_value = ["--set", "heartbeatRequests=auto"];
    former.install.extend(own_value.map(String::from));
    world.install(&former, Mode::Enforce).await;
    upgrade_during_failures(&world, &former).await;
    assert_eq!(setting(&world, "heartbeat-requests").await, "auto");
    the_history_outlives_a_rollback_but_not_an_uninstall(&world).await;
}

async fn cluster() -> World {
    World::without_swimlet(Setup::new(6, 3).with_keyed_toleration()).await
}

/// One worker is down when the upgrade begins. While both versions run, the second pauses and the third fails.
/// No living node is marked, the CA survives, the aggregators stay on the control-plane nodes, and the new agents enrol.
async fn upgrade_during_failures(world: &World, former: &Release) {
    let [down, paused, failing] = [0, 1, 2].map(|index| world.victim(index));
    world.load_image(&Release::current().archive).unwrap();
    world.deploy_web_servers(world.workers()).await;
    world.wait_healthy().await;
    let (ca, marks) = (
        certificate_authority(world).await,
        MarkCounter::start(world),
    );
    world.crash_until_marked(&down).await;

    upgrade_with_helm(world).await;
    // The node that is down stops the agents' rollout. This keeps both versions in the mesh after its return.
    set_update_strategy(world, "OnDelete").await;
    wait_running(world, Role::Aggregator, Release::current(), 3).await;
    world
        .wait_rollout("deployment/swimlet-aggregator", 3 * SOON)
        .await;
    for host in world.aggregator_nodes() {
        world.pod(Role::Aggregator, host).await.unwrap();
    }
    let is_open = json!({"open": true});
    world.wait_incident(down.name(), is_open).await;
    assert!(!world.is_web_pod_ready(&down).await.unwrap());
    // Unless the change of strategy came first, the rollout has already deleted it.
    let delete = format!(
        "-n {NAMESPACE} delete pod --wait=false -l app.kubernetes.io/component=agent --field-selector spec.nodeName={}",
        down.name()
    );
    world.kubectl(&delete).await;
    world.power_on_and_rejoin(&down).await;
    wait_running(world, Role::Agent, Release::current(), 1).await;
    world.wait_healthy().await;
    world.wait_endpoint(&down, true).await;

    let old = nodes_running(world, Role::Agent, former).await.unwrap();
    let is_old = |node: &Node| old.iter().any(|name| name == node.name());
    assert!(is_old(&paused) && is_old(&failing), "{old:?}");
    only_the_replica_leaves_in_a_pause(world, &paused).await;
    the_node_is_marked_after_the_default_delay(world, &failing).await;
    world.power_on_and_rejoin(&failing).await;

    let signed = world.metric_sum(SIGNED).await;
    set_update_strategy(world, "RollingUpdate").await;
    wait_running(world, Role::Agent, Release::current(), world.nodes.len()).await;
    world.wait_healthy().await;
    let enrolled = (world.metric_sum(SIGNED).await - signed) as usize;
    assert!(
        enrolled >= old.len(),
        "{enrolled} of {old:?} enrolled again"
    );
    assert_eq!(certificate_authority(world).await, ca);
    world.assert_no_member_crashed().await;
    let allowed = [(down.name(), 1), (paused.name(), 0), (failing.name(), 1)];
    marks.assert_at_most(world, &allowed);
}

async fn only_the_replica_leaves_in_a_pause(world: &World, node: &Node) {
    let began = Instant::now();
    node.suspend().unwrap();
    world.wait_endpoint(node, false).await;
    sleep_until(began + PAUSE).await;
    node.resume().unwrap();
    world.wait_endpoint(node, true).await;
    let is_restored = async || {
        let restored = world.metric_sum("swimlet_pods_restored_total").await;
        Ok((restored >= 1.0).then_some(()))
    };
    eventually(SOON, "the leader's restore", is_restored)
        .await
        .unwrap();
}

async fn the_node_is_marked_after_the_default_delay(world: &World, node: &Node) {
    world.wait_fresh_lease(node).await;
    let (requests, began) = (world.heartbeat_requests_to(node).await, Instant::now());
    world.cut_power(node);
    world.wait_endpoint(node, false).await;
    world.wait_marked(node.name()).await;
    let took = began.elapsed();
    assert!(took >= Duration::from_secs(35), "{took:?}");
    assert!(
        world.heartbeat_requests_to(node).await > requests,
        "no heartbeat request to the old agent pod was admitted"
    );
}

/// Applies the installation guide's kustomization, with the operator's clone at this release.
async fn apply_kustomization(world: &World, release: &Release) {
    let (name, tag) = release.image.rsplit_once(':').unwrap();
    let clone = world.folder().join(release.image.replace(['/', ':'], "-"));
    let folder = clone.join("my-cluster");
    if !clone.exists() {
        fs::create_dir_all(&folder).unwrap();
        symlink(release.tree.join("daemonset"), clone.join("daemonset")).unwrap();
    }
    let settings = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "swimlet", "namespace": NAMESPACE},
        "data": {"cluster-id": "prod-1", "mode": "enforce"},
    });
    let kustomization = json!({
        "resources": ["../daemonset"],
        "components": ["../daemonset/components/control-plane"],
        "images": [{"name": "swimlet", "newName": name, "newTag": tag}],
        "patches": [{"patch": settings.to_string()}],
    });
    fs::write(folder.join("kustomization.yaml"), kustomization.to_string()).unwrap();
    let apply = ["apply", "-k", folder.to_str().unwrap()];
    world.kubectl(&apply).await;
}

async fn setting(world: &World, key: &str) -> String {
    let maps = Api::<ConfigMap>::namespaced(world.client.clone(), NAMESPACE);
    maps.get("swimlet").await.unwrap().data.unwrap()[key].clone()
}

async fn the_history_outlives_a_rollback_but_not_an_uninstall(world: &World) {
    let incidents = world.wait_incidents_stored().await;
    assert!(incidents.iter().any(|it| it["cost"].is_object()));
    let helm = async |verb| {
        world
            .helm(Release::current(), &[verb, "swimlet", "-n", NAMESPACE])
            .await
    };
    helm("rollback").await;
    // The former release drops the fields that it does not know when it next writes.
    let has_them = eventually(
        5 * SOON,
        "the former leader to serve the history",
        async || {
            let output = world
                .plugin(&["history", "-o", "json"])
                .await
                .output()
                .await?;
            let served: Value = serde_json::from_slice(&output.stdout)?;
            let is_former =
                served["warnings"] == json!([]) && !served.to_string().contains("left_early");
            Ok(is_former
                .then(|| served["incidents"].as_array().cloned())
                .flatten())
        },
    );
    let served = has_them.await.unwrap();
    assert_eq!(served.len(), incidents.len());
    for (served, stored) in served.iter().zip(&incidents) {
        for field in ["node", "began_ms", "marked_ms", "pods_left_ms", "cause"] {
            assert_eq!(served[field], stored[field], "{field}");
        }
    }
    helm("uninstall").await;
    let deleted = eventually(SOON, "the history to be deleted", async || {
        Ok(world.stored_incidents().await?.is_none().then_some(()))
    });
    deleted.await.unwrap();
}

/// Helm does not upgrade CRDs, so the manual has the operator apply them first.
async fn upgrade_with_helm(world: &World) {
    let crds = Release::current().tree.join("daemonset/crds");
    let crds = crds.to_str().unwrap();
    let command = ["apply", "--server-side", "--force-conflicts", "-k", crds];
    world.kubectl(&command).await;
    let command = format!(
        "upgrade swimlet daemonset -n {NAMESPACE} --reset-then-reuse-values --set image={}",
        Release::current().image
    );
    let command = Vec::from_iter(command.split(' '));
    world.helm(Release::current(), &command).await;
}

/// Waits until that many pods of a role have the image of `release`.
async fn wait_running(world: &World, role: Role, release: &Release, count: usize) {
    let what = format!("{count} {role:?} pods of {}", release.image);
    eventually(5 * SOON, &what, async || {
        let nodes = nodes_running(world, role, release).await?;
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
