//! The connection cleaner, as real clients see it.

pub(crate) mod closed;
pub(crate) mod kept;

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use swimlet_e2e::connections::{
    Protocol, Workload, cleaner_flags, cleaner_metric, wait_for_cleaners,
};
use swimlet_e2e::{Mode, SOON, Setup, World};
use swimlet_rig::{DeadConnections, Node, ProxyMode, eventually};

use crate::plugin::admin_output;

const ORDERED_ADDRESSES: &str = "swimlet_cleaner_addresses";
/// Long enough for an order to arrive and for several sweeps.
const SEVERAL_SWEEPS: Duration = Duration::from_secs(5);

/// A cluster with one control-plane node.
pub(crate) async fn cluster(nodes: usize, cleaner: Mode) -> World {
    start(Setup::new(nodes, 1), cleaner_flags(cleaner)).await
}

/// A kube-proxy may watch the dead API server until its own connection times out.
pub(crate) async fn cluster_with_three_api_servers() -> World {
    let mut setup = Setup::new(5, 3);
    setup.options.dead_connections = DeadConnections::LeftOpen;
    start(setup, cleaner_flags(Mode::Enforce)).await
}

/// Dual stack, with kube-proxy in nftables mode on every second node.
async fn start(mut setup: Setup, flags: Vec<String>) -> World {
    setup.options.dual_stack = true;
    for node in setup.nodes.iter_mut().skip(1).step_by(2) {
        node.proxy_mode = ProxyMode::Nftables;
    }
    let world = World::without_swimlet(setup).await;
    world.install_with(flags).await;
    let has_table = |node: &Node| {
        node.run(Command::new("nft").arg("list table ip6 kube-proxy"))
            .is_ok()
    };
    let in_nftables_mode = client_nodes(&world).iter().filter(|node| has_table(node));
    assert_eq!(in_nftables_mode.count(), 1);
    world
}

/// One node of each kube-proxy mode. Neither is a victim.
fn client_nodes(world: &World) -> &[Node] {
    &world.nodes[1..3]
}

/// Clients on [`client_nodes`], and the surviving server on the first node.
async fn workload(world: &World) -> Workload {
    deploy(world, &world.nodes[0], client_nodes(world)).await
}

/// The same with victims that wait for their Node's mark.
async fn workload_without_replicas(world: &World) -> Workload {
    let mut workload = workload(world).await;
    workload.leaves_early = false;
    workload
}

/// Its victims count as replicas.
async fn deploy(world: &World, survivor: &Node, clients: &[Node]) -> Workload {
    wait_for_cleaners(world).await;
    let clients: Vec<_> = clients.iter().map(|node| node.name()).collect();
    let mut workload = Workload::deploy(world, Protocol::ALL, survivor.name(), &clients).await;
    workload.leaves_early = true;
    workload
}

/// Waits until `series` satisfies `is_reached` in the cleaner on each of `nodes`.
async fn wait_metric(nodes: &[Node], series: &str, is_reached: impl Fn(f64) -> bool) {
    let reached = async || {
        for node in nodes {
            let value = cleaner_metric(node, series).await?;
            ensure!(is_reached(value), "got {value} on {}", node.name());
        }
        Ok(Some(()))
    };
    eventually(SOON, series, reached).await.unwrap();
}

/// Boots the node, and waits until its order has ended.
async fn power_on_and_end_order(world: &World, node: &Node) {
    world.power_on_and_rejoin(node).await;
    wait_metric(world.aggregator_nodes(), ORDERED_ADDRESSES, |addresses| {
        addresses == 0.0
    })
    .await;
}

/// Waits until the rows "`verb` N connections" of `explain` add up to `at_least`. Each leader has
/// its own row.
async fn wait_explain_counts(world: &World, node: &Node, verb: &str, at_least: usize) -> String {
    let explained = async || {
        let output = admin_output(world, &["explain", node.name(), "--verbose"]).await;
        let count = |rest: &str| {
            rest.split_once(" connection")?
                .0
                .trim()
                .replace(',', "")
                .parse::<usize>()
                .ok()
        };
        let total: usize = output.split(verb).skip(1).filter_map(count).sum();
        ensure!(total >= at_least, "{output}");
        Ok(Some(output))
    };
    eventually(SOON, "explain to count the connections", explained)
        .await
        .unwrap()
}
