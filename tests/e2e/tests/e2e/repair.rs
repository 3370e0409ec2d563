//! Repairs of nodes whose hosts answer, and the deletion of a released Node.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use swimlet_e2e::fencing::{self, Bmcs, Workload, is_tainted, wait_fence};
use swimlet_e2e::{NAMESPACE, SOON, World};
use swimlet_policy::Phase;
use swimlet_rig::{Node, User, consistently, eventually, metric};
use tokio::time::Instant;

/// The conditions' duration and the power-off delay of [`policy`].
const REPAIR_DELAY: Duration = Duration::from_secs(60 + 5);
/// Long enough for a power command that the end of [`REPAIR_DELAY`] would bring.
const MARGIN: Duration = Duration::from_secs(15);

/// Its budget has room for every worker, so that only the rules of repairs stop one.
fn policy(world: &World, bmcs: &Bmcs) -> Value {
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    let mut policy = fencing::policy(&workers, bmcs.redfish_method(0), "Enforce", "AfterPowerOff");
    let listed = [("Ready", "False"), ("Ready", "Unknown")];
    let entry = |(type_, status)| json!({"type": type_, "status": status, "duration": "60s"});
    policy["spec"]["fencing"]["unhealthyConditions"] = json!(listed.map(entry));
    policy["spec"]["fencing"]["maxFenced"] = json!("100%");
    policy
}

async fn database_node(world: &World) -> Node {
    let (_, name) = Workload::named(world, "db").wait_ready(None).await;
    let node = world.nodes.iter().find(|node| node.name() == name);
    node.unwrap().clone()
}

async fn boot_id(world: &World, node: &Node) -> String {
    let status = world.node(node.name()).await.unwrap().status.unwrap();
    status.node_info.unwrap().boot_id
}

pub(crate) async fn dead_kubelet(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-kubelet").await;
    bmcs.control_power_during(world.workers(), async {
        world.set_policy(&policy(&world, &bmcs)).await;
        let (db, node) = (Workload::named(&world, "db"), database_node(&world).await);
        let (boot, began) = (boot_id(&world, &node).await, Instant::now());
        node.kubelet().kill().unwrap();
        let matches = async || Ok((world.ready_condition(node.name()).await?.status == "Unknown").then_some(()));
        let matched = eventually(2 * SOON, "the node to match", matches).await;
        let matched = matched.map(|()| Instant::now()).unwrap();
        let stays_on = async || Ok(bmcs.is_on(node.name()));
        let kept = consistently(REPAIR_DELAY - Duration::from_secs(5), "the power to stay", stays_on);
        kept.await.unwrap();

        db.wait_ready(Some(&node)).await;
        eprintln!(
            "Ready=Unknown after {:.1} s; the pod is Ready elsewhere {:.1} s after the duration and the delay",
            (matched - began).as_secs_f64(),
            matched.elapsed().as_secs_f64() - REPAIR_DELAY.as_secs_f64(),
        );
        let status = world.wait_fence_completed(&node).await;
        assert_eq!(status.repair.unwrap().condition, "Ready=Unknown");
        assert_ne!(boot_id(&world, &node).await, boot);
        world.wait_healthy().await;
        let gap = db.handover().unwrap().as_secs_f64();
        eprintln!("no pod wrote for {gap:.1} s");
    })
    .await;
    world
}

/// Waits for the series of `SwimletRepairsBlocked`.
async fn wait_blocked_repairs(world: &World, count: usize) {
    let blocked = eventually(SOON, "the blocked repairs to be counted", async || {
        let mut most = 0.0_f64;
        let list = format!("-n {NAMESPACE} get pods -l app.kubernetes.io/component=fencer -o name");
        for pod in world.try_kubectl(&list).await?.lines() {
            let pod = pod.trim_start_matches("pod/");
            let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}:10274/proxy/metrics");
            let page = world.try_kubectl(&format!("get --raw {path}")).await;
            let seen = page.and_then(|page| metric(&page, "swimlet_fence_repairs_blocked"));
            most = most.max(seen.unwrap_or(0.0));
        }
        ensure!(most == count as f64, "{most} repairs are blocked");
        Ok(Some(()))
    });
    blocked.await.unwrap();
}

async fn assert_power_stays_on(bmcs: &Bmcs, nodes: &[Node], time: Duration) {
    let are_on = async || Ok(nodes.iter().all(|node| bmcs.is_on(node.name())));
    consistently(time, "the power to stay", are_on)
        .await
        .unwrap();
}

/// Installs the fencer on a cluster with three workers, whose kubelets then all die.
pub(crate) async fn all_kubelets_die(world: World) -> World {
    world.install_fencer().await;
    let (bmcs, workers) = (world.start_bmcs("bmc-all").await, world.workers());
    bmcs.control_power_during(workers, async {
        world.set_policy(&policy(&world, &bmcs)).await;
        let began = Instant::now();
        for node in workers {
            node.kubelet().kill().unwrap();
        }
        for node in workers {
            wait_fence(
                &world.client,
                node.name(),
                Phase::Pending,
                "OthersUnhealthy",
            )
            .await;
        }
        eprintln!("all repairs are blocked after {:.1?}", began.elapsed());
        assert_power_stays_on(&bmcs, workers, REPAIR_DELAY + MARGIN).await;
        wait_blocked_repairs(&world, workers.len()).await;
        for node in workers {
            node.restart_kubelet().unwrap();
        }
        for node in workers {
            let status = wait_fence(&world.client, node.name(), Phase::Aborted, "").await;
            assert_eq!(status.start_times, []);
        }
        world.wait_healthy().await;
    })
    .await;
    world
}

/// A finalizer imitates Karpenter, which removes it once the instance is gone.
pub(crate) async fn released_node_is_deleted(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-deletion").await;
    bmcs.control_power_during(world.workers(), async {
        world.helm_upgrade(&["--set=fencer.deleteNodes=true"]).await;
        let mut policy = policy(&world, &bmcs);
        policy["spec"]["fencing"]["deleteNodeAfterSeconds"] = json!(5);
        assert!(!world.set_policy(&policy).await.node_deletion_forbidden);
        let node = database_node(&world).await;
        let set_finalizers = async |finalizers: Value| {
            let patch = json!({"metadata": {"finalizers": finalizers}});
            let command = format!("patch node {} --type=merge -p {patch}", node.name());
            world.kubectl(&command).await;
        };
        set_finalizers(json!(["example.test/termination"])).await;
        let old = world.node(node.name()).await.unwrap().metadata.uid;

        let began = Instant::now();
        bmcs.switch(&node, false);
        let deleted = async || Ok(world.node(node.name()).await?.metadata.deletion_timestamp);
        eventually(SOON, "the deletion", deleted).await.unwrap();
        eprintln!("crash to the Node's deletion: {:.1?}", began.elapsed());
        let db = Workload::named(&world, "db");
        db.wait_ready(Some(&node)).await;
        db.handover().unwrap();
        let fencer = User::service_account(NAMESPACE, "swimlet-fencer").username();
        let deletions = || {
            let found = world.control_plane.audit_where(|request| {
                request.user == fencer
                    && (&*request.verb, &*request.resource) == ("delete", "nodes")
                    && request.code < 300
            });
            found.unwrap().len()
        };
        let once = async || Ok(deletions() == 1);
        consistently(MARGIN, "one deletion", once).await.unwrap();

        set_finalizers(Value::Null).await;
        bmcs.switch(&node, true);
        world.wait_ready(node.name(), "True", None).await;
        let new = world.node(node.name()).await.unwrap().metadata.uid;
        assert_ne!(new, old);
        let untouched = async || {
            let now = world.node(node.name()).await?;
            Ok(now.metadata.uid == new && !is_tainted(&now) && deletions() == 1)
        };
        consistently(MARGIN, "the new Node to stay", untouched)
            .await
            .unwrap();
    })
    .await;
    world.wait_healthy().await;
    world
}
