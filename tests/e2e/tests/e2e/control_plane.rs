//! A cluster with three control-plane nodes loses one.

use std::time::Duration;

use jiff::Timestamp;
use swimlet_e2e::{Ledger, Mode, SOON, Setup, World};
use swimlet_rig::{DeadConnections, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Enough that the load balancer's round robin gives each API server some.
const CONNECTIONS: usize = 12;
/// A living API server rejects plain text much sooner.
const SILENCE: Duration = Duration::from_secs(5);

pub(crate) async fn of_three_nodes() -> World {
    let mut setup = Setup::new(6, 3);
    setup.options.dead_connections = DeadConnections::LeftOpen;
    World::start(setup, Mode::Enforce).await
}

/// The node takes an API server, an etcd member and an aggregator with it, and clients of that API
/// server hang. swimlet marks it before Kubernetes does, and marks no other node.
pub(crate) async fn node_fails(mut world: World) -> World {
    let ledger = Ledger::open(&world);
    let (node, leader) = (world.nodes[2].clone(), world.leader().await);
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(
            TcpStream::connect(world.control_plane.address())
                .await
                .unwrap(),
        );
    }
    // Once a later connection has carried a request, each of those has a server.
    world.reconnect().await;
    world.node(node.name()).await.unwrap();
    let (balancer, down) = (
        load_balancer_log(&world),
        format!("api/{} is DOWN", node.name()),
    );
    let before = balancer().matches(&down).count();
    world.kill(&node);
    let noticed = async || Ok((balancer().matches(&down).count() > before).then_some(()));
    eventually(SOON, "the load balancer to notice", noticed)
        .await
        .unwrap();
    let (rerouted, was_leader) = (Timestamp::now(), leader.name() == node.name());
    let checks: JoinSet<_> = connections.into_iter().map(hangs).collect();
    let hanging = checks.join_all().await.into_iter().filter(|it| *it).count();
    assert!(
        (1..CONNECTIONS).contains(&hanging),
        "{hanging} connections hang"
    );

    // The test's own connections would hang too.
    world.reconnect().await;
    world.wait_unreachable(node.name()).await;
    let writes = world.writes().into_iter();
    let mut marks = writes.filter(|it| it.name == node.name() && it.code == 200);
    let took = marks.next_back().unwrap().received.duration_since(rerouted);
    eprintln!(
        "a control-plane node (leader: {was_leader}) was marked {:.1} s after the load balancer dropped it",
        took.as_secs_f64()
    );
    world.revive(&node).await;
    ledger.check(&world, &[(node.name(), 1)]);
    world
}

fn load_balancer_log(world: &World) -> impl Fn() -> String + use<> {
    let mut running = world.control_plane.host().running().into_iter();
    let haproxy = running.find(|it| it.name() == "haproxy").unwrap();
    move || haproxy.log()
}

/// Whether a connection is open and its other end silent.
async fn hangs(mut connection: TcpStream) -> bool {
    let _ = connection.write_all(b"GET / HTTP/1.0\r\n\r\n").await;
    timeout(SILENCE, connection.read(&mut [0])).await.is_err()
}
