//! Failures and changes during which the cleaner must close nothing.

use std::process::Command;
use std::time::Duration;

use swimlet_e2e::connections::{Pool, Trial, cleaner_metric};
use swimlet_e2e::{SOON, World};
use swimlet_rig::{Node, consistently, eventually, output_of};
use tokio::time::sleep;

use super::{
    ORDERED_ADDRESSES, SEVERAL_SWEEPS, client_nodes, power_on_and_end_order, wait_explain_counts,
    wait_metric, workload,
};

/// The chart's default mode only counts. This also shows that the clients hang without the cleaner.
pub(crate) async fn observe_mode(world: World) -> World {
    let (node, trial) = connect(&world, 0).await;
    world.cut_power(&node);
    let counted = r#"swimlet_cleaner_closed_total{kind="socket",mode="observe"}"#;
    wait_metric(client_nodes(&world), counted, |count| count > 0.0).await;
    wait_explain_counts(&world, &node, "would have closed", 80).await;
    sleep(SEVERAL_SWEEPS).await;
    trial.assert_nothing_closed().await;
    world
}

/// The Node is Unknown, but its pods still serve.
pub(crate) async fn dead_kubelet(world: World) -> World {
    let (node, trial) = connect(&world, 0).await;
    node.kubelet().kill().unwrap();
    wait_unknown(&world, &node).await;
    assert_no_order_for(&world, SEVERAL_SWEEPS).await;
    assert_all_connections_work(&trial).await;
    node.restart_kubelet().unwrap();
    world.wait_healthy().await;
    world
}

/// A live pod takes the dead pod's addresses. Connections to it stay, whether they were opened before
/// the mark or under the order.
pub(crate) async fn reused_address(world: World) -> World {
    let (node, workload) = (world.victim(1), workload(&world).await);
    let trial = workload.connect(&world, node.name()).await;
    let (addresses, heir, home) = (&trial.victim.addresses, &workload.survivor, &world.nodes[0]);
    let pid = home.pid_of(&["/apps", &heir.name]).unwrap();
    let gateways = [
        home.address().to_string(),
        home.address_v6().unwrap().to_string(),
    ];
    let reroute = |verb: &str| {
        for (address, gateway) in addresses.iter().zip(&gateways) {
            let in_pod = format!("--target {pid} --net ip address {verb} {address} dev eth0 nodad");
            output_of(Command::new("nsenter").args(in_pod.split(' '))).unwrap();
            ip(home, &format!("route {verb} {address} dev cni0"));
            for client in client_nodes(&world) {
                ip(client, &format!("route {verb} {address} via {gateway}"));
            }
        }
    };
    node.link_down().unwrap();
    // swimlet dates a silence from the first unanswered probe, and cannot see a takeover before that.
    let suspects = r#"swimlet_mesh_members{state="suspect"}"#;
    let is_suspected = async || Ok((world.metric_sum(suspects).await > 0.0).then_some(()));
    eventually(SOON, "a suspicion", is_suspected).await.unwrap();
    reroute("add");
    let early = Pool::open("early", 16, &workload.clients, addresses, heir).await;
    world.cut_power(&node);
    wait_metric(client_nodes(&world), ORDERED_ADDRESSES, |count| count > 0.0).await;
    let late = Pool::open("late", 16, &workload.clients, addresses, heir).await;
    trial.affected.wait_closed().await;
    sleep(SEVERAL_SWEEPS).await;
    for pool in [&early, &late, &trial.healthy] {
        pool.assert_working().await;
    }
    reroute("del");
    power_on_and_end_order(&world, &node).await;
    world
}

async fn connect(world: &World, victim: usize) -> (Node, Trial) {
    let node = world.victim(victim);
    let trial = workload(world).await.connect(world, node.name()).await;
    (node, trial)
}

async fn assert_all_connections_work(trial: &Trial) {
    trial.affected.assert_working().await;
    trial.assert_nothing_closed().await;
}

async fn assert_no_order_for(world: &World, duration: Duration) {
    let has_none =
        async || Ok(cleaner_metric(&client_nodes(world)[0], ORDERED_ADDRESSES).await? == 0.0);
    consistently(duration, "a cleaner without orders", has_none)
        .await
        .unwrap();
}

/// Kubernetes alone takes about a minute.
async fn wait_unknown(world: &World, node: &Node) {
    let is_unknown =
        async || Ok((world.ready_condition(node.name()).await?.status == "Unknown").then_some(()));
    eventually(2 * SOON, "the mark", is_unknown).await.unwrap();
}

fn ip(node: &Node, arguments: &str) {
    node.run(Command::new("ip").args(arguments.split(' ')))
        .unwrap();
}
