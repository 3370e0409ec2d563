//! Even with `nodeMarkDelay=0s`, a pod whose readiness starts a failover delays the mark of its Node, and waits for it.

use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use swimlet_e2e::connections::{App, Protocol, Workload, cleaner_flags, wait_for_cleaners};
use swimlet_e2e::{MarkCounter, Mode, SOON, Setup, World, is_ready};
use swimlet_protocol::Role;
use swimlet_rig::{Node, consistently, eventually};
use tokio::time::Instant;

use crate::mark_delay::wait_for_renewal;
use crate::plugin::admin_output;

/// The time in which replicas leave their Services.
const ENDPOINT_REMOVED_BY: Duration = Duration::from_millis(6_500);
/// A probe that was under way when the node crashed dates the failure a little before 40 s.
const MARKED_FROM: Duration = Duration::from_millis(39_500);
const MARKED_BY: Duration = Duration::from_secs(45);
const PROTOCOLS: &[Protocol] = &[Protocol::Http2, Protocol::Stream];

pub(crate) async fn cluster_without_a_delay() -> World {
    cluster(&["--set=nodeMarkDelay=0s"]).await
}

/// A cluster with the connection cleaner, and these Helm flags. The nodes without an aggregator run a web server.
pub(crate) async fn cluster(flags: &[&str]) -> World {
    let mut setup = Setup::new(6, 1);
    setup.options.dual_stack = true;
    let world = World::without_swimlet(setup).await;
    let mut all = cleaner_flags(Mode::Enforce);
    all.extend(flags.iter().map(|flag| (*flag).to_owned()));
    world.install_with(all).await;
    world.deploy_web_servers(world.workers()).await;
    App::load_image(&world);
    world
}

/// The cable is out for 30 s.
pub(crate) async fn unplugged(world: World) -> World {
    const OUTAGE: Duration = Duration::from_secs(30);
    let (node, marks) = (world.victim(0), MarkCounter::start(&world));
    let trial = workload(&world).await.connect(&world, node.name()).await;
    let database = start_database(&world, &node).await;
    let stays_ready = async |until: Instant| {
        let left = until.saturating_duration_since(Instant::now());
        let is_ready = async || is_pod_ready(&world, &database).await;
        consistently(left, "a Ready database", is_ready)
            .await
            .unwrap();
    };
    // Otherwise Kubernetes may mark the Node before the kubelet has reconnected.
    wait_for_renewal(&world, &node).await;
    let cut = Instant::now();
    node.link_down().unwrap();
    world.wait_endpoint(&node, false).await;
    let left = cut.elapsed();
    eprintln!("cable out for {OUTAGE:?}: the replica left after {left:.1?}");
    stays_ready(cut + OUTAGE).await;
    node.link_up().unwrap();
    stays_ready(cut + MARKED_BY).await;
    world.wait_endpoint(&node, true).await;
    trial.affected.assert_working().await;
    trial.assert_nothing_closed().await;
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[(node.name(), 0)]);
    assert!(left <= ENDPOINT_REMOVED_BY, "{left:?}");
    world
}

/// A node without a database loses power, then one with it, and then another just before the leader
/// crashes.
pub(crate) async fn power_losses(world: World) -> World {
    let (plain, others) = (world.victim(2), [world.victim(0), world.victim(1)]);
    let databases = join_all(others.iter().map(|node| start_database(&world, node))).await;
    let crashed = Instant::now();
    world.cut_power(&plain);
    world.wait_marked(plain.name()).await;
    world.wait_endpoint(&plain, false).await;
    let left = crashed.elapsed();
    eprintln!("without a database: Node and pod marked after {left:.1?}");
    assert!(left <= ENDPOINT_REMOVED_BY, "{left:?}");
    world.power_on_and_rejoin(&plain).await;

    for ((node, database), changes_leader) in others.iter().zip(databases).zip([false, true]) {
        let leader = world.leader().await;
        let crashed = crash(&world, node).await;
        if changes_leader {
            world.crash_member(Role::Aggregator, &leader).await;
        }
        wait_until_marked(&world, &database).await;
        let marked = crashed.elapsed();
        eprintln!("new leader: {changes_leader}; the database was marked after {marked:.1?}");
        assert!((MARKED_FROM..=MARKED_BY).contains(&marked), "{marked:?}");
        world.wait_marked(node.name()).await;
        if changes_leader {
            world.start_member(Role::Aggregator, &leader).await;
        }
        world.power_on_and_rejoin(node).await;
    }
    world
}

/// Every aggregator crashes during the wait. This is its stage's last scenario.
pub(crate) async fn all_aggregators_crash(world: World) -> World {
    let node = world.victim(2);
    let database = start_database(&world, &node).await;
    let crashed = crash(&world, &node).await;
    let hosts = world.aggregator_nodes().iter();
    join_all(hosts.map(|host| world.crash_member(Role::Aggregator, host))).await;
    assert!(is_pod_ready(&world, &database).await.unwrap());
    wait_until_marked(&world, &database).await;
    eprintln!(
        "Kubernetes marked the database after {:.1?}",
        crashed.elapsed()
    );
    let reason = world.ready_condition(node.name()).await.unwrap().reason;
    assert_eq!(reason.as_deref(), Some("NodeStatusUnknown"));
    world
}

/// Clients on the second node, and a server that survives on the first.
pub(crate) async fn workload(world: &World) -> Workload {
    wait_for_cleaners(world).await;
    let (survivor, client) = (world.nodes[0].name(), world.nodes[1].name());
    Workload::deploy(world, PROTOCOLS, survivor, &[client]).await
}

/// Gives the node's server the label of CloudNativePG, and returns its name once `explain` shows it.
async fn start_database(world: &World, node: &Node) -> String {
    let name = App::server(world, node.name(), PROTOCOLS).await.name;
    let label = format!("label --overwrite pod {name} cnpg.io/podRole=instance");
    world.kubectl(&label).await;
    let is_named = async || {
        let output = admin_output(world, &["explain", node.name()]).await;
        anyhow::ensure!(
            output.contains(&format!("default/{name} waits")),
            "{output}"
        );
        Ok(is_pod_ready(world, &name).await?.then_some(()))
    };
    eventually(SOON, "explain to name the pod", is_named)
        .await
        .unwrap();
    name
}

/// Cuts the node's power, and returns that time once its web server has left the Service.
async fn crash(world: &World, node: &Node) -> Instant {
    world.wait_endpoint(node, true).await;
    // Kubernetes counts its 50 s from the last renewal, so it does not mark the Node first.
    wait_for_renewal(world, node).await;
    let crashed = Instant::now();
    world.cut_power(node);
    world.wait_endpoint(node, false).await;
    crashed
}

async fn wait_until_marked(world: &World, pod: &str) {
    let is_marked = async || Ok((!is_pod_ready(world, pod).await?).then_some(()));
    eventually(2 * SOON, "the database's mark", is_marked)
        .await
        .unwrap();
}

async fn is_pod_ready(world: &World, name: &str) -> Result<bool> {
    let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
    Ok(is_ready(&pods.get(name).await?))
}
