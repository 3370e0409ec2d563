//! Which pods leave their Services in a brief outage, and when they return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::json;
use swimlet_e2e::{Mode, NAMESPACE, SOON, Setup, Traffic, World, is_ready};
use swimlet_protocol::Role;
use swimlet_rig::{Node, Signal, eventually};
use tokio::time::{Instant, sleep, sleep_until};

use crate::defaults::pause;
use crate::defaults::pauses::{pods, service, wait_for_pods, workload};

/// The workloads of [`deploy`] whose pods on the last worker are replicas.
pub(crate) const REPLICAS: &str = "blue ingress web";
/// From the return of the host, or from the election of a new leader.
pub(crate) const RESTORED_WITHIN: Duration = Duration::from_secs(3);
pub(crate) const OUTAGE: Duration = Duration::from_secs(12);

pub(crate) async fn cluster() -> World {
    let world = World::start(Setup::new(6, 0), Mode::Enforce).await;
    deploy(&world).await;
    world
}

/// Starts these workloads, unless they run. All but `blue` and `green` have a pod on every worker.
///
/// | workload | what is special | replica |
/// | --- | --- | --- |
/// | `web` | nothing | yes |
/// | `blue`, `green` | One pod each, on the last two workers, behind one Service | yes |
/// | `ingress` | An outdated `OnDelete` DaemonSet, with `externalTrafficPolicy: Local` | yes |
/// | `leader` | Its Service selects only the pod on the last worker | no |
/// | `local` | `internalTrafficPolicy: Local` | no |
/// | `critical` | `system-node-critical` | no |
/// | `unserved` | It has no Service | no |
pub(crate) async fn deploy(world: &World) {
    if !world.nodes_with_ready_endpoints().await.unwrap().is_empty() {
        return;
    }
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    let [mut ingress, local, mut critical] =
        ["ingress", "local", "critical"].map(|name| workload("DaemonSet", name, &workers));
    ingress["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    critical["spec"]["template"]["spec"]["priorityClassName"] = json!("system-node-critical");
    let mut items = vec![ingress, local, critical, service("critical")];
    items.extend(["leader", "unserved"].map(|name| workload("Deployment", name, &workers)));
    for (index, name) in ["blue", "green"].into_iter().enumerate() {
        let mut single = workload("Deployment", name, &[world.victim(index).name()]);
        single["spec"]["template"]["metadata"]["labels"]["tier"] = json!("shop");
        items.push(single);
    }
    let [mut ingress, mut local, mut leader, mut shop] =
        ["ingress", "local", "leader", "shop"].map(service);
    ingress["spec"]["type"] = json!("NodePort");
    ingress["spec"]["externalTrafficPolicy"] = json!("Local");
    local["spec"]["internalTrafficPolicy"] = json!("Local");
    leader["spec"]["selector"]["role"] = json!("leader");
    shop["spec"]["selector"] = json!({"tier": "shop"});
    items.extend([ingress, local, leader, shop]);
    world.apply_all(&items).await;
    world.deploy_web_servers(world.workers()).await;
    wait_for_pods(world, 6 * workers.len() + 2, 0).await;
    world.kubectl("set env daemonset/ingress V=2").await;
    let on_last = format!("--field-selector=spec.nodeName={}", world.victim(0).name());
    let label = format!("label pods -l app=leader {on_last} role=leader");
    world.kubectl(&label).await;
}

/// The workloads of these pods, in alphabetical order.
pub(crate) fn workloads_of(pods: impl IntoIterator<Item = String>) -> String {
    let workload = |pod: String| pod.split('-').next().unwrap().to_owned();
    Vec::from_iter(BTreeSet::from_iter(pods.into_iter().map(workload))).join(" ")
}

/// Waits until swimlet has set the Ready condition to `status` in pods of exactly these workloads.
pub(crate) async fn wait_set_to(world: &World, status: &str, since: Timestamp, workloads: &str) {
    let are_set = async || {
        let found = workloads_of(world.pods_set_to(status, since));
        ensure!(found == workloads, "it is in {found:?}");
        Ok(Some(()))
    };
    let what = format!("Ready={status} in {workloads}");
    eventually(SOON, &what, are_set).await.unwrap();
}

/// Waits until all of the node's pods that were patched since then are Ready. Returns when the last became so.
pub(crate) async fn wait_restored(world: &World, node: &Node, since: Timestamp) -> Timestamp {
    let restored = eventually(SOON, "the pods to be Ready again", async || {
        let mut back = BTreeMap::new();
        for write in world.pod_writes(node, since) {
            let at: &mut Option<_> = back.entry(write.pod.name_any()).or_insert(Some(since));
            *at = is_ready(&write.pod).then(|| at.unwrap_or(write.at));
        }
        ensure!(back.values().all(Option::is_some), "{back:?}");
        Ok(back.into_values().flatten().max())
    });
    restored.await.unwrap()
}

/// A cable is out for 12 s, and the node keeps running. With Kubernetes alone, no request of these clients fails.
pub(crate) async fn unplugged(world: World) -> World {
    let (node, other) = (world.victim(0), &world.nodes[0]);
    let leader = world.service_address("leader").await;
    let local = world.service_address("local").await;
    Traffic::wait_until_served(other, leader).await;
    Traffic::wait_until_served(&node, local).await;
    let clients = [
        Traffic::with_timeout(other, leader, Duration::from_secs(30)),
        Traffic::start(&node, local),
    ];
    let since = Timestamp::now();
    node.link_down().unwrap();
    sleep(OUTAGE).await;
    node.link_up().unwrap();
    wait_restored(&world, &node, since).await;
    // The node's own kube-proxy learns of the marks only now.
    sleep(OUTAGE).await;
    for requests in clients.map(Traffic::finish) {
        let failed = requests.iter().filter(|request| request.failed).count();
        eprintln!("{failed} of {} requests failed", requests.len());
        assert_eq!(failed, 0);
    }
    wait_set_to(&world, "False", since, REPLICAS).await;
    world.wait_healthy().await;
    world
}

/// The readiness probes of replicas fail from the end of a pause, so their kubelet's reports race with the restore.
pub(crate) async fn probes_fail(world: World) -> World {
    /// The leader checks each second.
    const WRONG_FOR_MAX: Duration = Duration::from_secs(2);
    const THRESHOLDS: [usize; 4] = [1, 2, 3, 4];
    let (node, folder) = (world.victim(1), world.volumes().join("probes"));
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("ready"), "").unwrap();
    let before = pods(&world, &ListParams::default()).await.len();
    for threshold in THRESHOLDS {
        let name = format!("probed-{threshold}");
        let mut probed = workload("Deployment", &name, &[node.name()]);
        let pod = &mut probed["spec"]["template"];
        pod["metadata"]["annotations"] = json!({"swimlet.dev/wait-for-node": "false"});
        pod["spec"]["volumes"] = json!([{"name": "data", "hostPath": {"path": folder}}]);
        let container = &mut pod["spec"]["containers"][0];
        container["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        container["readinessProbe"] = json!({"httpGet": {"port": 80, "path": "/data/ready"},
            "periodSeconds": 1, "failureThreshold": threshold});
        world.apply(&probed).await.unwrap();
    }
    wait_for_pods(&world, before + THRESHOLDS.len(), 0).await;
    let since = Timestamp::now();
    let fail = async || std::fs::remove_file(folder.join("ready")).unwrap();
    pause(&world, &node, OUTAGE, fail).await;
    sleep(OUTAGE).await;
    wait_for_pods(&world, before, THRESHOLDS.len()).await;
    wait_set_to(&world, "False", since, "green ingress probed web").await;
    let mut wrong_since = BTreeMap::new();
    for write in world.pod_writes(&node, since) {
        let (name, status) = (write.pod.name_any(), json!(write.pod.status));
        if is_ready(&write.pod) && status["containerStatuses"][0]["ready"] == false {
            wrong_since.entry(name).or_insert(write.at);
        } else if let Some(began) = wrong_since.remove(&name) {
            let lasted = write.at.duration_since(began).unsigned_abs();
            eprintln!("{name} was Ready with an unready container for {lasted:.1?}");
            assert!(lasted <= WRONG_FOR_MAX, "{name}: {lasted:?}");
        }
    }
    let delete = "delete deployments probed-1 probed-2 probed-3 probed-4";
    world.kubectl(delete).await;
    wait_for_pods(&world, before, 0).await;
    world.wait_healthy().await;
    world
}

/// A drain waits for a budget that would let it evict a pod that is not Ready. Only the DaemonSet's replica leaves.
pub(crate) async fn drain(world: World) -> World {
    let (node, since) = (world.victim(2), Timestamp::now());
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "maxUnavailable": 0,
            "unhealthyPodEvictionPolicy": "AlwaysAllow"}});
    world.apply(&budget).await.unwrap();
    world.kubectl(&["cordon", node.name()]).await;
    let drain = format!("drain {} --pod-selector=app=web --timeout=20s", node.name());
    let outage = async {
        sleep(Duration::from_secs(3)).await;
        node.suspend().unwrap();
        sleep(OUTAGE).await;
        node.resume().unwrap();
    };
    let (drained, ()) = tokio::join!(world.try_kubectl(&drain), outage);
    let refusal = drained.unwrap_err().to_string();
    assert!(refusal.contains("disruption budget"), "{refusal}");
    let web = pods(&world, &ListParams::default().labels("app=web")).await;
    let stay = (web.iter()).filter(|pod| pod.metadata.deletion_timestamp.is_none());
    assert_eq!(stay.count(), world.workers().len());
    wait_set_to(&world, "False", since, "ingress").await;
    world.kubectl(&["uncordon", node.name()]).await;
    world.wait_healthy().await;
    world
}

/// The leader ends between the marks and the host's return, and its kubelet starts it again. The host returns before
/// there is a new leader, and then after that.
pub(crate) async fn leader_changes(world: World) -> World {
    let leases = Api::<Lease>::namespaced(world.client.clone(), NAMESPACE);
    for (node, replicas, signal, returns_after_s) in [
        (world.victim(0), REPLICAS, Signal::KILL, 0),
        (world.victim(1), "green ingress web", Signal::TERM, 6),
    ] {
        let (leader, since) = (world.leader().await, Timestamp::now());
        node.suspend().unwrap();
        wait_set_to(&world, "False", since, replicas).await;
        world.signal(Role::Aggregator, &leader, signal);
        sleep(Duration::from_secs(returns_after_s)).await;
        // So only a leader can restore the pods.
        node.block_root_from(world.address()).unwrap();
        node.resume().unwrap();
        let (returned, restored) = (Timestamp::now(), wait_restored(&world, &node, since).await);
        let lease = leases.get("swimlet-aggregator").await.unwrap();
        let elected = lease.spec.unwrap().acquire_time.unwrap().0;
        let [after_host, after_leader] =
            [returned, elected].map(|at| restored.duration_since(at).unsigned_abs());
        eprintln!(
            "{signal:?}: restored {after_host:.1?} after the host, {after_leader:.1?} after the new leader"
        );
        assert!(elected > since && elected < restored, "{elected}");
        assert!(after_host.min(after_leader) <= RESTORED_WITHIN);
        node.clear_firewall().unwrap();
        world.wait_healthy().await;
    }
    world
}

/// The hosts of `green` and `blue` stop a second apart, and the first returns.
pub(crate) async fn two_hosts(world: World) -> World {
    /// The other pod is back, and the leader has read its Service again.
    const LEAVES_WITHIN: Duration = RESTORED_WITHIN.saturating_add(Duration::from_secs(2));
    let (returns, stays_away) = (world.victim(1), world.victim(0));
    world.reset_flap_damping().await;
    let (since, began) = (Timestamp::now(), Instant::now());
    returns.suspend().unwrap();
    sleep(Duration::from_secs(1)).await;
    stays_away.suspend().unwrap();
    world.wait_endpoint(&stays_away, false).await;
    sleep_until(began + OUTAGE).await;
    let has_left = || workloads_of(world.pods_set_to("False", since)).contains("blue");
    assert!(!has_left(), "its Service could not spare it");
    returns.resume().unwrap();
    let returned = Instant::now();
    let leaves = async || Ok(has_left().then(|| returned.elapsed()));
    let took = eventually(SOON, "the pod's mark", leaves).await.unwrap();
    eprintln!("the dead pod left {took:.1?} after the other host's return");
    assert!(took <= LEAVES_WITHIN, "{took:?}");
    stays_away.resume().unwrap();
    world.wait_healthy().await;
    world
}
