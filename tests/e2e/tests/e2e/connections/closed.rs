//! A node fails, and the cleaner closes the clients' stuck connections to its pods.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams};
use serde_json::Value;
use swimlet_api::v1::connections::CLOSED_WITHIN;
use swimlet_e2e::connections::{
    App, CLOSED_SOCKETS, Client, Pool, Protocol, Route, Workload, cut_power,
};
use swimlet_e2e::{Marked, SOON, World, median};
use swimlet_protocol::Role;
use swimlet_rig::{Node, Signal, eventually};
use tokio::time::sleep;

use super::{
    ORDERED_ADDRESSES, SEVERAL_SWEEPS, client_nodes, deploy, power_on_and_end_order,
    wait_explain_counts, wait_metric, workload, workload_without_replicas,
};
use crate::plugin::admin_output;

const CLEANER: [&str; 2] = ["/swimlet", "connection-cleaner"];

/// Every client recovers, connections to a healthy pod stay, and the plugin reports it.
pub(crate) async fn crash(world: World) -> World {
    let node = world.victim(2);
    let trial = workload(&world).await.connect(&world, node.name()).await;
    wait_for_doctor(&world).await;
    trial.assert_nothing_closed().await;
    world.cut_power(&node);
    let clients = trial.wait_recovered().await;
    trial.affected.wait_closed().await;
    trial.healthy.assert_working().await;
    wait_metric(client_nodes(&world), CLOSED_SOCKETS, |closed| closed > 0.0).await;
    let page = wait_explain_counts(&world, &node, "closed", clients.len()).await;
    assert!(!page.contains("would have closed"), "{page}");
    world
}

/// Checks the time from the crash until a replica's slowest client is freed, at the median.
pub(crate) async fn timed_crashes(world: World) -> World {
    let is_pod = |what: &Marked| matches!(what, Marked::Pod(name) if name.starts_with("server-"));
    let times = crash_each_worker(&world, &workload(&world).await, is_pod).await;
    let after_crash = median(times.iter().map(|(_, freed)| *freed));
    assert!(after_crash.unwrap() <= Duration::from_secs(8), "{times:?}");
    world
}

/// The clients of another pod wait for the Node's mark. Checks the time from there, at the median.
pub(crate) async fn timed_node_marks(world: World) -> World {
    let workload = workload_without_replicas(&world).await;
    let times = crash_each_worker(&world, &workload, |what| *what == Marked::Node).await;
    let after_mark = median(times.iter().map(|(marked, freed)| *freed - *marked));
    assert!(after_mark.unwrap() <= CLOSED_WITHIN, "{times:?}");
    world
}

/// For each of three power losses, returns the time until the mark that frees 80 clients, and until the last is free.
async fn crash_each_worker(
    world: &World,
    workload: &Workload,
    frees_clients: fn(&Marked) -> bool,
) -> Vec<(Duration, Duration)> {
    let mut times = Vec::new();
    // The previous scenario's victim comes last: swimlet marks a node later within 30 s of its return.
    for node in (0..3).rev().map(|index| world.victim(index)) {
        let trial = workload.connect(world, node.name()).await;
        world.wait_fresh_lease(&node).await;
        let crashed = cut_power(&node);
        let clients = trial.wait_recovered().await;
        // Five protocols, and two each of proxy modes, networks, routes and address families.
        assert_eq!(clients.len(), 80);
        let mut marks = world.marks().into_iter();
        let mark = marks.find(|mark| {
            mark.node == node.name() && mark.at > crashed && frees_clients(&mark.what)
        });
        let marked = mark.expect("closed without a mark").at;
        let marked = marked.duration_since(crashed).unsigned_abs();
        let (took, client) = slowest(&clients, |client| client.unblocked(crashed));
        eprintln!(
            "crash at {crashed}: marked after {marked:.1?}, last client freed after {took:.1?}: {client:?}"
        );
        assert!(took >= marked, "closed before the mark");
        times.push((marked, took));
        trial.affected.wait_closed().await;
        power_on_and_end_order(world, &node).await;
        trial.healthy.assert_working().await;
    }
    times
}

/// The leader's node takes an API server with it. Until kube-proxy has caught up, a client that
/// reconnects may reach the dead pod again.
pub(crate) async fn leaders_node(mut world: World) -> World {
    const AFTER_KUBE_PROXY_MAX: Duration = Duration::from_secs(3);
    let (node, workers) = (world.leader().await, &world.nodes[3..]);
    let survivor = world
        .aggregator_nodes()
        .iter()
        .find(|host| host.name() != node.name());
    let workload = deploy(&world, survivor.unwrap(), workers).await;
    let trial = workload.connect(&world, node.name()).await;
    let crashed = cut_power(&node);
    let routed = workers
        .iter()
        .map(|worker| wait_unrouted(worker, &trial.victim));
    let routed = futures::future::join_all(routed).await;
    let clients = trial.wait_recovered().await;
    for (worker, routed) in workers.iter().zip(routed) {
        let routed = routed.duration_since(crashed).unsigned_abs();
        let mut clients = clients.clone();
        clients.retain(|client| client.app.ends_with(worker.name()));
        let (freed, client) = slowest(&clients, |client| client.unblocked(crashed));
        let summary = format!(
            "crash at {crashed}: routed for {routed:.1?}, last client freed after {freed:.1?}: {client:?}"
        );
        // After its error, gRPC may wait out a backoff of its own.
        clients
            .retain(|client| client.route == Route::ClusterIp && client.protocol != Protocol::Grpc);
        let (served, client) = slowest(&clients, |client| client.reconnected(crashed));
        eprintln!("{summary}\nlast client reconnected after {served:.1?}: {client:?}");
        assert!(
            freed.max(served) <= routed + AFTER_KUBE_PROXY_MAX,
            "{summary}"
        );
    }
    trial.healthy.assert_working().await;
    world.reconnect().await;
    world
}

/// No cleaner has the socket of an outside client. Without its conntrack entry, the client's next
/// packet reaches the survivor, which resets the connection.
pub(crate) async fn node_port(world: World) -> World {
    let (node, workload) = (world.victim(0), workload(&world).await);
    let mut outside = Vec::new();
    for entry in client_nodes(&world) {
        let name = format!("outside-{}", entry.name());
        outside.push((App::outside(&world, &name).await, entry));
    }
    let trial = workload.connect_with(&world, node.name(), &outside).await;
    let crashed = cut_power(&node);
    let mut clients = trial.wait_recovered().await;
    clients.retain(|client| client.route == Route::NodePort);
    let times = clients
        .iter()
        .map(|client| (client.protocol, client.reconnected(crashed).unwrap()));
    eprintln!("outside clients reconnected: {:.1?}", Vec::from_iter(times));
    assert_eq!(clients.len(), 20);
    let deleted = r#"swimlet_cleaner_closed_total{kind="conntrack",mode="enforce"}"#;
    wait_metric(client_nodes(&world), deleted, |count| count >= 10.0).await;
    for (app, _) in outside {
        app.stop().await;
    }
    power_on_and_end_order(&world, &node).await;
    trial.healthy.assert_working().await;
    world
}

/// The pod is deleted as soon as its Node is marked, as the fencer may do. Connections that the pod
/// had opened stay, because they may hold locks.
pub(crate) async fn pod_deleted(world: World) -> World {
    let (node, workload) = (world.victim(1), workload_without_replicas(&world).await);
    let trial = workload.connect(&world, node.name()).await;
    let (victim, server) = (std::slice::from_ref(&trial.victim), &workload.survivor);
    Pool::open("accepted", 4, victim, &server.addresses, server).await;
    let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
    world.wait_fresh_lease(&node).await;
    world.cut_power(&node);
    let is_marked = async {
        while world.ready_condition(node.name()).await.unwrap().status == "True" {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(SOON, is_marked).await.unwrap();
    let force = DeleteParams::default().grace_period(0);
    pods.delete(&trial.victim.name, &force).await.unwrap();
    trial.wait_recovered().await;
    trial.affected.wait_closed().await;
    wait_metric(world.aggregator_nodes(), ORDERED_ADDRESSES, |addresses| {
        addresses > 0.0
    })
    .await;
    sleep(SEVERAL_SWEEPS).await;
    assert_eq!(
        server.aborted().await,
        0,
        "accepted connections were closed"
    );
    power_on_and_end_order(&world, &node).await;
    trial.healthy.assert_working().await;
    world
}

/// The Node is deleted right after the first order, before the cleaners have fetched the order.
pub(crate) async fn node_deleted(world: World) -> World {
    let node = world.victim(2);
    let trial = workload(&world).await.connect(&world, node.name()).await;
    signal_cleaners(&world, Signal::STOP);
    world.cut_power(&node);
    wait_metric(&world.nodes[..1], ORDERED_ADDRESSES, |addresses| {
        addresses > 0.0
    })
    .await;
    let delete = ["delete", "node", node.name()];
    world.kubectl(&delete).await;
    sleep(SEVERAL_SWEEPS).await;
    trial.affected.assert_open().await;
    signal_cleaners(&world, Signal::CONT);
    trial.affected.wait_closed().await;
    trial.healthy.assert_working().await;
    world
}

/// The cleaners miss the first leader's order, and get it from the next one.
pub(crate) async fn leader_changes(world: World) -> World {
    let (node, leader) = (world.victim(2), world.leader().await);
    let trial = workload(&world).await.connect(&world, node.name()).await;
    signal_cleaners(&world, Signal::STOP);
    world.cut_power(&node);
    wait_metric(&world.nodes[..1], ORDERED_ADDRESSES, |addresses| {
        addresses > 0.0
    })
    .await;
    world.crash_member(Role::Aggregator, &leader).await;
    trial.affected.assert_open().await;
    signal_cleaners(&world, Signal::KILL);
    assert_ne!(world.leader().await.name(), leader.name());
    trial.wait_recovered().await;
    trial.affected.wait_closed().await;
    wait_metric(world.aggregator_nodes(), ORDERED_ADDRESSES, |addresses| {
        addresses > 0.0
    })
    .await;
    world.start_member(Role::Aggregator, &leader).await;
    power_on_and_end_order(&world, &node).await;
    trial.healthy.assert_working().await;
    world
}

async fn wait_for_doctor(world: &World) {
    let is_healthy = async || {
        let report: Value =
            serde_json::from_str(&admin_output(world, &["doctor", "-o", "json"]).await)?;
        let mut checks = report["checks"].as_array().into_iter().flatten();
        let check = checks.find(|check| check["name"] == "connection cleaner");
        ensure!(
            check.is_some_and(|check| check["health"] == "fine"),
            "{report:#}"
        );
        Ok(Some(()))
    };
    eventually(SOON, "doctor to pass the cleaners", is_healthy)
        .await
        .unwrap();
}

fn slowest(clients: &[Client], time: impl Fn(&Client) -> Option<Duration>) -> (Duration, &Client) {
    let times = clients
        .iter()
        .map(|client| (time(client).expect("it recovered after the crash"), client));
    times.max_by_key(|(time, _)| *time).unwrap()
}

/// Waits until kube-proxy on `node` has no rule for `server`, and returns when it last had one.
async fn wait_unrouted(node: &Node, server: &App) -> Timestamp {
    // Only jumps count: the chain of a removed endpoint may linger.
    const RULES: &str = "{ iptables-save -t nat; ip6tables-save -t nat; } | grep -e '-j KUBE-SEP'; \
        for family in ip ip6; do nft list table $family kube-proxy; done | grep numgen; true";
    let mut last = None;
    let is_gone = async || {
        let now = Timestamp::now();
        let rules = node.run(Command::new("sh").args(["-c", RULES]))?;
        if server
            .addresses
            .iter()
            .any(|address| rules.contains(&address.to_string()))
        {
            last = Some(now);
            return Ok(None);
        }
        Ok(Some(rules))
    };
    let rules = eventually(2 * SOON, "kube-proxy to drop the pod", is_gone)
        .await
        .unwrap();
    assert!(
        last.is_some(),
        "{} never routed to the pod:\n{rules}",
        node.name()
    );
    last.unwrap()
}

fn signal_cleaners(world: &World, signal: Signal) {
    for node in client_nodes(world) {
        node.signal(&CLEANER, signal).unwrap();
    }
}
