//! KEP-6371's external mode, with the controller manager and the kubelet of `tests/support/controlplane/kep-6371`.
//! `.ci/full external` builds them. The controller manager is no pod, so swimlet cannot read its flags.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, Mode, SOON, Setup, World, is_write};
use swimlet_rig::{Component, Node, NodeSpec, consistently, eventually, output_of};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::chart;
use crate::plugin::run_as_admin;
use crate::proof::{leaders_metric, wait_all_passing};

const EXTERNAL: [&str; 2] = [
    "--feature-gates=ExternalNodeLivenessDetection=true",
    "--node-liveness-source=external",
];
const NODE_CONTROLLER: &str = "system:serviceaccount:kube-system:node-controller";
/// Longer than a controller manager that monitors kubelets takes to mark a node (55 s).
const LONGER_THAN_THE_GRACE_PERIOD: Duration = Duration::from_secs(65);

/// Kubernetes' defaults, and swimlet in observe mode.
pub(crate) async fn cluster() -> World {
    World::with_web_servers(setup(), Mode::Observe).await
}

/// A controller manager in external mode, and kubelets that still renew their Leases. swimlet is not installed.
pub(crate) async fn undeclared_cluster() -> World {
    let mut setup = setup();
    setup.options.controller_manager_flags = EXTERNAL.map(String::from).to_vec();
    World::without_swimlet(setup).await
}

fn setup() -> Setup {
    let help = output_of(
        Component::ControllerManager
            .command()
            .unwrap()
            .arg("--help"),
    );
    assert!(
        help.unwrap().contains("--node-liveness-source"),
        "this Kubernetes lacks KEP-6371: run `.ci/full external`"
    );
    let mut setup = Setup::new(4, 0);
    setup.options.controller_metrics = true;
    setup
}

/// The third stage of docs/operate/relaxed.md, and its way back. The nodes crash by turns, because swimlet
/// delays the mark of one that fails for the third time.
pub(crate) async fn there_and_back(world: World) -> World {
    let nodes = &world.nodes;
    let marks = MarkCounter::start(&world);

    let declared = json!({ "mode": "enforce", "livenessSource": "external" });
    upgrade(&world, declared).await;
    wait_regime(&world, "/regime", "external").await;
    wait_all_passing(&world).await;
    crash(&world, &nodes[3], "the source is declared").await;

    let flags = EXTERNAL.map(String::from);
    world.restart_controller_manager_with(&flags).await.unwrap();
    let events = not_ready_events(&world, &nodes[2]).await.unwrap();
    crash(&world, &nodes[2], "the controller manager is switched").await;
    assert_one_more_event(&world, &nodes[2], events).await;

    let stopped = switch_leases(&world, nodes, false).await;
    let events = not_ready_events(&world, &nodes[1]).await.unwrap();
    crash(&world, &nodes[1], "Leases are off").await;
    assert_one_more_event(&world, &nodes[1], events).await;

    let metrics = format!("https://{}:10257", world.host().address());
    let observing = json!({ "mode": "observe", "controllerMetrics": [metrics] });
    upgrade(&world, observing).await;
    wait_regime(&world, "/liveness_source/gauge", "external").await;
    let doctor = crash_without_a_detector(&world, &nodes[3]).await;
    upgrade(&world, json!({ "mode": "enforce" })).await;
    wait_all_passing(&world).await;
    assert_eq!(lease_writers(&world, stopped), [""; 0]);

    switch_leases(&world, nodes, true).await;
    crash(&world, &nodes[0], "Leases are on again").await;

    world.restart_controller_manager().await.unwrap();
    crash(&world, &nodes[2], "the controller manager is switched back").await;

    upgrade(&world, json!({ "livenessSource": "auto" })).await;
    wait_regime(&world, "/liveness_source/gauge", "kubelet").await;
    wait_regime(&world, "/regime", "standard").await;
    crash(&world, &nodes[3], "the declaration is removed").await;

    let crashes = [("node-1", 1), ("node-2", 1), ("node-3", 2), ("node-4", 2)];
    marks.assert_at_most(&world, &crashes);
    assert_kubernetes_marked_nothing(&world);
    doctor.unwrap();
    world
}

/// swimlet marks the node and no other, its pod leaves the Service, Kubernetes taints it, and it recovers.
async fn crash(world: &World, node: &Node, step: &str) {
    world.wait_fresh_lease(node).await;
    let (marks, began) = (MarkCounter::start(world), Instant::now());
    world.cut_power(node);
    world.wait_marked(node.name()).await;
    let took = began.elapsed();
    eprintln!("{step}: {} was marked after {took:.1?}", node.name());
    fail_over_and_recover(world, node).await;
    marks.assert_at_most(world, &[(node.name(), 1)]);
}

/// In observe mode nothing marks a dead node. Then the test marks it, as the KEP's integration test does,
/// so that only the controller manager can have marked the pod. Returns an error unless `doctor` failed
/// and named the node, so that a wrong text does not hide the results of the later steps.
async fn crash_without_a_detector(world: &World, node: &Node) -> Result<()> {
    let (name, writes) = (node.name(), world.marking_writes().len());
    let events = not_ready_events(world, node).await.unwrap();
    world.cut_power(node);
    let is_ready = async || Ok(world.ready_condition(name).await?.status == "True");
    consistently(LONGER_THAN_THE_GRACE_PERIOD, "Ready=True", is_ready)
        .await
        .unwrap();
    let doctor = eventually(SOON, "doctor to fail and to name the node", async || {
        let output = world
            .plugin(&["doctor", "-o", "json"])
            .await
            .output()
            .await?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let names_it = |check: &Value| {
            check["health"] == "broken" && check["reason"].to_string().contains(name)
        };
        let checks = report["checks"].as_array().context("no checks")?;
        ensure!(
            !output.status.success() && checks.iter().any(names_it),
            "{report:#}"
        );
        Ok(Some(()))
    })
    .await;
    assert!(world.is_web_pod_ready(node).await.unwrap());

    let unknown = json!({ "status": { "conditions": [{
        "type": "Ready", "status": "Unknown", "reason": "TestWriter", "lastTransitionTime": Timestamp::now().to_string(),
    }] } });
    let patch = format!("patch node {name} --subresource=status -p {unknown}");
    world.kubectl(&patch).await;
    fail_over_and_recover(world, node).await;
    assert_one_more_event(world, node, events).await;
    assert_eq!(world.marking_writes().len(), writes);
    doctor
}

/// What follows the mark of a node that has no power.
async fn fail_over_and_recover(world: &World, node: &Node) {
    let wait_taints = async |wanted: &[&str]| {
        eventually(SOON, "the unreachable taints", async || {
            let mut effects = world.unreachable_taints(node.name()).await?;
            effects.sort();
            ensure!(effects == wanted, "they are {effects:?}, not {wanted:?}");
            Ok(Some(()))
        })
        .await
        .unwrap();
    };
    world.wait_endpoint(node, false).await;
    assert!(!world.is_web_pod_ready(node).await.unwrap());
    wait_taints(&["NoExecute", "NoSchedule"]).await;
    let serving = world.nodes_with_ready_endpoints().await.unwrap();
    assert_eq!(serving.len(), world.nodes.len() - 1, "{serving:?}");

    world.power_on_and_rejoin(node).await;
    wait_taints(&[]).await;
}

/// Two failures that no peer sees, in a cluster whose operator has declared nothing.
pub(crate) async fn last_resort(world: World) -> World {
    /// The promised time until swimlet notices that the Leases have stopped.
    const NOTICED_WITHIN: Duration = Duration::from_mins(3);
    /// The last resort waits 15 minutes from the last heartbeat, which precedes the fault by 5 at most.
    const MARKED_AFTER: std::ops::Range<Duration> =
        Duration::from_mins(10)..Duration::from_mins(17);

    let dead = install_beside_nodes_without_agents(&world).await;
    let (marks, renamed) = (MarkCounter::start(&world), world.victim(0));

    world.cut_power(&dead);
    let power_off = Instant::now();
    wait_regime(&world, "/regime", "standard").await;
    let passing = leaders_metric(&world, "swimlet_proof_nodes{state=\"passing\"}").await;
    assert_eq!(passing.unwrap_or(0.0), 0.0, "proof checks run already");
    let stopped = switch_leases(&world, &world.nodes, false).await;
    let began = Instant::now();
    wait_all_passing(&world).await;
    let noticed = began.elapsed();
    eprintln!("proof checks passed {noticed:.0?} after the Leases stopped");
    assert!(noticed <= NOTICED_WITHIN, "{noticed:?}");

    let host_name = format!("{}.example.test", renamed.name());
    renamed.restart_kubelet_as(&host_name).unwrap();
    let mut pending = vec![
        (dead.name(), power_off, "HeartbeatExpired"),
        (renamed.name(), Instant::now(), "NodeCutOffFromApiServer"),
    ];
    let once = [(dead.name(), 1), (renamed.name(), 1)];
    while let Some(&(name, began, reason)) = pending.first() {
        let (ready, took) = (world.ready_condition(name).await.unwrap(), began.elapsed());
        marks.assert_at_most(&world, &once);
        assert!(took < MARKED_AFTER.end, "{name} is still {ready:?}");
        if ready.status == "Unknown" {
            eprintln!("{name} was marked after {took:.0?}: {:?}", ready.message);
            assert_eq!(ready.reason.as_deref(), Some(reason));
            assert!(took > MARKED_AFTER.start, "{name} after {took:?}");
            pending.remove(0);
        } else {
            pending.rotate_left(1);
            sleep(Duration::from_secs(1)).await;
        }
    }
    let kubelet = TcpStream::connect((renamed.address(), Node::KUBELET_PORT)).await;
    kubelet.expect("the renamed kubelet still runs");
    assert_eq!(lease_writers(&world, stopped), [""; 0]);
    marks.assert_at_most(&world, &once);
    assert_kubernetes_marked_nothing(&world);
    world
}

/// Adds two nodes that have no agent although they have not opted out, and that renew no Lease. Returns
/// the one whose Lease is deleted. The other keeps its old one, and stays alive.
async fn install_beside_nodes_without_agents(world: &World) -> Node {
    world.kubectl("label nodes --all pool=main").await;
    let specs = ["dead-without-agent", "live-without-agent"].map(NodeSpec::new);
    let added = world.add_nodes(&specs).await.unwrap();
    // A Node can be Ready before its Lease exists.
    switch_leases(world, &added, true).await;
    switch_leases(world, &added, false).await;
    let delete = format!("-n kube-node-lease delete lease {}", added[0].name());
    world.kubectl(&delete).await;
    let selectors =
        ["agent", "aggregator"].map(|role| format!("--set={role}.nodeSelector.pool=main"));
    world.install_with(selectors.to_vec()).await;
    added[0].clone()
}

/// Runs `helm upgrade`. The aggregators stay on their nodes.
async fn upgrade(world: &World, values: Value) {
    let worker = world.victim(0);
    world.kubectl(&["cordon", worker.name()]).await;
    chart::upgrade(world, values, &[]).await;
    world.kubectl(&["uncordon", worker.name()]).await;
    world.wait_healthy().await;
}

/// Waits until a field of the leader's `regime` has this value.
async fn wait_regime(world: &World, pointer: &str, value: &str) {
    let what = format!("regime{pointer} to be {value}");
    eventually(3 * SOON, &what, async || {
        let (_, text) = run_as_admin(world, &["status", "-o", "json"]).await;
        let status: Value = serde_json::from_str(&text)?;
        let mut aggregators = status["aggregators"].as_array().into_iter().flatten();
        let leader = aggregators.find(|aggregator| aggregator["status"]["leads"] == true);
        let regime = &leader.context("no leader")?["status"]["regime"];
        let is_shown = regime.pointer(pointer).is_some_and(|shown| shown == value);
        ensure!(is_shown, "{regime:#}");
        Ok(Some(()))
    })
    .await
    .unwrap();
}

/// Restarts the kubelets one by one with `enableNodeLease`, and returns when the last one was up.
async fn switch_leases(world: &World, nodes: &[Node], enabled: bool) -> Timestamp {
    for node in nodes {
        node.restart_kubelet_with_lease(enabled).unwrap();
        let restarted = Timestamp::now();
        eventually(SOON, "the kubelet to start", async || {
            TcpStream::connect((node.address(), Node::KUBELET_PORT)).await?;
            let writers = lease_writers(world, restarted);
            let renews = writers.iter().any(|writer| writer == node.name());
            Ok((renews || !enabled).then_some(()))
        })
        .await
        .unwrap();
    }
    Timestamp::now()
}

/// The node's name for each write to a node Lease since then.
fn lease_writers(world: &World, since: Timestamp) -> Vec<String> {
    let writes = world.audit_where(|request| {
        request.namespace == "kube-node-lease"
            && request.resource == "leases"
            && request.received > since
            && is_write(request)
    });
    Vec::from_iter(writes.unwrap().into_iter().map(|write| write.name))
}

/// How often `NodeNotReady` was recorded for the Node, except by its own kubelet while it booted.
async fn not_ready_events(world: &World, node: &Node) -> Result<i32> {
    let name = node.name();
    let selector = format!("reason=NodeNotReady,involvedObject.name={name},source!=kubelet");
    let api = Api::<Event>::all(world.client.clone());
    let events = api.list(&ListParams::default().fields(&selector)).await?;
    Ok(events.iter().map(|event| event.count.unwrap_or(1)).sum())
}

async fn assert_one_more_event(world: &World, node: &Node, before: i32) {
    let events = not_ready_events(world, node).await.unwrap() - before;
    assert_eq!(events, 1, "NodeNotReady Events for {}", node.name());
}

fn assert_kubernetes_marked_nothing(world: &World) {
    let of_controller = world.audit_where(|request| {
        request.user == NODE_CONTROLLER && request.resource == "nodes" && is_write(request)
    });
    let mut writes = of_controller.unwrap();
    assert!(!writes.is_empty(), "the audit log lacks its taints");
    writes.retain(|write| write.subresource == "status" && write.code == 200);
    assert!(writes.is_empty(), "Kubernetes marked a node: {writes:?}");
}
