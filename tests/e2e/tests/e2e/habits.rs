//! What operators do to clusters without thinking of swimlet: they harden kubelets, and drain nodes.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use swimlet_e2e::{MarkCounter, Mode, NAMESPACE, Release, SOON, Setup, World, is_ready};
use swimlet_protocol::Role;
use swimlet_rig::{Node, consistently, eventually};

/// A liveness probe ends a container after six failures, 10 s apart.
const LIVENESS_LIMIT: Duration = Duration::from_secs(75);

/// Five schedulable nodes with slow Leases, as on a cluster whose control plane runs elsewhere.
pub(crate) async fn cluster() -> World {
    let setup = Setup::new(5, 0).leases(Duration::from_secs(200), Duration::from_mins(3));
    World::without_swimlet(setup).await
}

/// Imitates `IPAddressAllow` in the kubelet's systemd unit, as Kubespray's hardening sets it: no kubelet
/// reaches a pod at its node's own address, and only the control plane reaches one worker's kubelet.
pub(crate) async fn kubelet_address_filter(world: World) -> World {
    let worker = world.victim(0);
    for node in &world.nodes {
        let own = node.address();
        drop_input(
            node,
            &format!("ip saddr {own} tcp dport {{ 10272, 10273, 10277 }}"),
        );
    }
    let trusted = world
        .aggregator_nodes()
        .iter()
        .map(|node| node.address().to_string());
    let (trusted, server) = (Vec::from_iter(trusted).join(", "), world.address().ip());
    drop_input(
        &worker,
        &format!("tcp dport 10250 ip saddr != {{ 127.0.0.0/8, {server}, {trusted} }}"),
    );

    let mut release = Release::current().clone();
    release
        .install
        .push("--set=connectionCleaner.enabled=true".to_owned());
    world.install(&release, Mode::Enforce).await;
    world.deploy_web_servers(world.workers()).await;
    let marks = MarkCounter::start(&world);
    for workload in [
        "deployment/swimlet-aggregator",
        "daemonset/swimlet-connection-cleaner",
    ] {
        world.wait_rollout(workload, 2 * SOON).await;
    }
    for port in [10_250, 10_272] {
        let connect = format!(
            "timeout 2 bash -c ': </dev/tcp/{}/{port}'; echo $?",
            worker.address()
        );
        assert_eq!(
            worker.shell(&connect).unwrap().trim(),
            "124",
            "port {port} is not filtered"
        );
    }
    marks.assert_at_most_for(&world, LIVENESS_LIMIT, &[]).await;
    let restarts = "-o=jsonpath={.items[*].status.containerStatuses[*].restartCount}";
    let restarts = world
        .kubectl(&["-n", NAMESPACE, "get", "pods", restarts])
        .await;
    assert!(
        restarts.split(' ').all(|count| count == "0"),
        "restarts: {restarts}"
    );

    // A first step shows that peers detected it, and not the heartbeats a minute later.
    world.crash_until_replica_marked(&worker).await;
    worker.power_on().unwrap();
    for node in &world.nodes {
        node.clear_firewall().unwrap();
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[(worker.name(), 1)]);
    world
}

fn drop_input(node: &Node, rule: &str) {
    let chain = "chain filter { type filter hook input priority -10;";
    let table = format!("table inet rig {{ {chain} {rule} drop; }}; }}");
    node.run(Command::new("nft").arg(table)).unwrap();
}

/// Every drain ends, in a rolling one and down to one node, and none takes the last aggregator.
pub(crate) async fn drains(world: World) -> World {
    if world.pods(Role::Aggregator).await.unwrap().is_empty() {
        world.install_with(Vec::new()).await;
    }
    let marks = MarkCounter::start(&world);
    let drain = async |node: &Node| {
        let drain = format!("drain {} --ignore-daemonsets --timeout=45s", node.name());
        world.kubectl(&drain).await;
        wait_leader(&world).await;
    };
    let operator = async {
        for node in &world.nodes {
            drain(node).await;
            world.kubectl(&["uncordon", node.name()]).await;
        }
        for node in world.nodes[1..].iter().rev() {
            drain(node).await;
        }
    };
    let is_any_ready = async || Ok(world.pods(Role::Aggregator).await?.iter().any(is_ready));
    tokio::select! {
        () = operator => {}
        lost = consistently(Duration::MAX, "a Ready aggregator", is_any_ready) => lost.unwrap(),
    }

    let last = world.nodes[0].name();
    assert_eq!(wait_leader(&world).await, last);
    let drain = format!("drain {last} --ignore-daemonsets --timeout=3s");
    let refusal = world.try_kubectl(&drain).await.unwrap_err().to_string();
    assert!(refusal.contains("disruption budget"), "{refusal}");
    marks.assert_at_most(&world, &[]);
    world
}

/// Waits until a Ready aggregator holds the Lease, and returns its node.
async fn wait_leader(world: &World) -> String {
    let leases = Api::<Lease>::namespaced(world.client.clone(), NAMESPACE);
    let leader = async || -> Result<_> {
        let lease = leases.get("swimlet-aggregator").await?.spec;
        let holder = lease.and_then(|spec| spec.holder_identity);
        let holder = holder.unwrap_or_default();
        let (name, _) = holder.split_once('_').context("the Lease is free")?;
        let node = world.nodes.iter().find(|node| node.name() == name);
        let pod = world
            .pod(Role::Aggregator, node.context(holder.clone())?)
            .await?;
        ensure!(is_ready(&pod), "{holder} is not Ready");
        Ok(Some(name.to_owned()))
    };
    eventually(SOON, "a leader", leader).await.unwrap()
}
