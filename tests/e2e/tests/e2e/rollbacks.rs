//! A rollback of etcd's data, and one of the Helm release.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use swimlet_e2e::{Mode, NAMESPACE, Release, SOON, Setup, World};
use swimlet_protocol::Role;
use swimlet_rig::eventually;
use tokio::time::{Instant, sleep_until};

use crate::chart::upgrade;
use crate::pause::annotate_lease;
use crate::plugin::run_as_admin;
use crate::policies::wait_status;

const ROLLED_BACK: &str = "swimlet_etcd_rolled_back";
const NOT_REVERTED: &str = "swimlet_mark_not_reverted_nodes";
/// More revisions than the cluster writes by itself during the test.
const BACKUP_AGE: u64 = 2_000;
/// A mark can wait this long after an outage of the API server. A kubelet that is cut off for 45 s drops
/// its connection, and then refreshes the stale cache that the test needs.
const SLOW_MARKS_FOR: Duration = Duration::from_secs(55);

/// Helm's revision 1 observes and revision 2 enforces. No aggregator can move to the fourth node.
pub(crate) async fn cluster() -> World {
    let world = World::start(Setup::new(4, 1), Mode::Observe).await;
    world.deploy_web_servers(&[world.victim(0)]).await;
    world.kubectl("cordon node-4").await;
    upgrade(&world, json!({ "mode": "enforce" }), &[]).await;
    world.wait_healthy().await;
    world
}

/// Two nodes stay marked after a brief outage. Each gets one of the runbook's two fixes.
pub(crate) async fn etcd_restored(mut world: World) -> World {
    // With the default delay, the outages would be long enough to refresh the kubelets' caches.
    let policy = json!({
        "apiVersion": "swimlet.dev/v1alpha1", "kind": "NodeLivenessPolicy", "metadata": {"name": "no-delay"},
        "spec": {"nodeSelector": {}, "mode": "Enforce", "nodeMarkDelaySeconds": 0},
    });
    world.apply(&policy).await.unwrap();
    wait_status(&world, "no-delay", "selectedNodes", 4).await;
    world.control_plane.back_up_etcd().unwrap();
    world
        .control_plane
        .raise_etcd_revision(BACKUP_AGE)
        .await
        .unwrap();
    world
        .kubectl("annotate nodes,pods --all --all-namespaces example.test/aged=yes")
        .await;
    let lost_revision = world.control_plane.raise_etcd_revision(100).await.unwrap();
    assert_eq!(world.metric_sum(ROLLED_BACK).await as u8, 0);
    world.control_plane.restore_etcd().await.unwrap();
    let restored_at = Instant::now();
    world.reconnect().await;
    wait_metric(&world, ROLLED_BACK, 3).await;
    wait_output(&world, &["doctor"], "restart every kubelet").await;

    sleep_until(restored_at + SLOW_MARKS_FOR).await;
    world.wait_healthy().await;
    let standby = if world.leader().await.name() == "node-2" {
        2
    } else {
        1
    };
    let (restarted, bumped) = (world.victim(0), world.nodes[standby].clone());
    for node in [&restarted, &bumped] {
        node.link_down().unwrap();
        world.wait_marked(node.name()).await;
        node.link_up().unwrap();
        wait_output(&world, &["explain", node.name()], "and now Alive").await;
    }
    wait_output(&world, &["explain", bumped.name()], "Restart its kubelet").await;
    wait_output(&world, &["doctor"], "node-4. Restart the kubelet").await;
    wait_metric(&world, NOT_REVERTED, 2).await;
    // Only the kubelet restores a pod under a marked Node, and its cache hides that mark too.
    assert!(!world.is_web_pod_ready(&restarted).await.unwrap());

    annotate_lease(&world, "swimlet.dev/pause=restore").await;
    restarted.restart_kubelet().unwrap();
    world.wait_ready(restarted.name(), "True", None).await;
    world.wait_endpoint(&restarted, true).await;
    wait_metric(&world, NOT_REVERTED, 1).await;

    // This has the effect of etcdutl's --bump-revision and --mark-compacted.
    let revision = world
        .control_plane
        .raise_etcd_revision(BACKUP_AGE + 300)
        .await
        .unwrap();
    assert!(revision > lost_revision);
    world.control_plane.compact_etcd(revision).await.unwrap();
    world.control_plane.restart_api_server().await.unwrap();
    world.reconnect().await;
    wait_metric(&world, ROLLED_BACK, 0).await;
    world.wait_healthy().await;
    wait_metric(&world, NOT_REVERTED, 0).await;
    world.kubectl("delete nodelivenesspolicy no-delay").await;
    annotate_lease(&world, "swimlet.dev/pause-").await;
    world
}

/// The rollout waits for the dead node, so the aggregators that started in enforce mode stay.
pub(crate) async fn to_observe(world: World) -> World {
    world
        .kubectl("-n swimlet-system rollout status deployment/swimlet-aggregator")
        .await;
    let (survivors, dead) = (&world.aggregator_nodes()[..2], &world.aggregator_nodes()[2]);
    let pids = || {
        Vec::from_iter(
            survivors
                .iter()
                .map(|node| world.pid(Role::Aggregator, node).unwrap()),
        )
    };
    let before = pids();
    world.cut_power(dead);
    world.wait_ready(dead.name(), "Unknown", None).await;
    let two_left = "--for=jsonpath={.status.availableReplicas}=2 --timeout=55s";
    world
        .kubectl(&format!(
            "-n {NAMESPACE} wait deployment/swimlet-aggregator {two_left}"
        ))
        .await;

    world
        .helm(
            Release::current(),
            &["rollback", "swimlet", "1", "-n", NAMESPACE],
        )
        .await;
    let began = Instant::now();
    eventually(Duration::from_secs(10), "observe mode", async || {
        for node in survivors {
            let log = world.log(Role::Aggregator, node).await;
            ensure!(log.contains("the ConfigMap changed the mode"), "{log}");
        }
        Ok(Some(()))
    })
    .await
    .unwrap();
    eprintln!(
        "observe mode was in effect {:.1?} after Helm returned",
        began.elapsed()
    );

    // Observe mode sends heartbeat requests too.
    let writes = || world.marking_writes().len();
    wait_output(&world, &["status"], "Mode observe").await;
    let (written, victim) = (writes(), world.victim(0));
    world.wait_fresh_lease(&victim).await;
    victim.link_down().unwrap();
    world
        .wait_event("Node", victim.name(), "WouldSetReadyUnknown")
        .await;
    wait_output(
        &world,
        &["doctor"],
        "Deployment swimlet-aggregator makes no progress",
    )
    .await;
    assert_eq!((writes(), pids()), (written, before));
    victim.link_up().unwrap();

    // kustomize changes only the ConfigMap.
    world
        .kubectl(r#"-n swimlet-system patch configmap swimlet -p {"data":{"profile":"fast"}}"#)
        .await;
    wait_output(&world, &["doctor"], "not in effect yet: profile=fast on").await;
    world
}

async fn wait_metric(world: &World, series: &str, expected: u8) {
    eventually(2 * SOON, series, async || {
        let sum = world.metric_sum(series).await;
        ensure!(sum as u8 == expected, "it is {sum}, not {expected}");
        Ok(Some(()))
    })
    .await
    .unwrap();
    eprintln!("{series} is {expected}");
}

/// Waits until the plugin prints `phrase`, however it wraps them.
async fn wait_output(world: &World, arguments: &[&str], phrase: &str) {
    let output = eventually(2 * SOON, phrase, async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let (_, output) = run_as_admin(world, arguments).await;
        ensure!(
            Vec::from_iter(output.split_whitespace())
                .join(" ")
                .contains(phrase),
            "{output}"
        );
        Ok(Some(output))
    });
    eprintln!("{}", output.await.unwrap());
}
