//! A mass failure while etcd is slow and node Leases are off.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use swimlet_e2e::{MarkCounter, World};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::proof::{self, time_to_mark};

const DELAY: Duration = Duration::from_secs(1);
const MARKED_WITHIN: Duration = Duration::from_secs(85);

/// Takes a cluster of eight nodes without swimlet.
pub(crate) async fn three_nodes_crash(mut world: World) -> World {
    let delay = proxy_etcd(&mut world).await.unwrap();
    world.install_with(Vec::new()).await;
    let victims = [0, 1, 2].map(|index| world.victim(index));
    proof::wait_all_passing(&world).await;
    let marks = MarkCounter::start(&world);
    delay.send_replace(DELAY);
    let began = Instant::now();
    victims.iter().for_each(|node| world.cut_power(node));
    for node in &victims {
        let (ready, took) = time_to_mark(&world, node, began, "a crash with a slow etcd").await;
        assert!(took <= MARKED_WITHIN, "{ready:?} after {took:?}");
    }
    let request = world
        .heartbeat_requests()
        .into_iter()
        .rfind(|request| request.code == 200);
    let took = request.map(|request| request.reached_stage.duration_since(request.received));
    assert!(took.unwrap().unsigned_abs() >= DELAY, "etcd was not slow");
    delay.send_replace(Duration::ZERO);
    victims.iter().for_each(|node| node.power_on().unwrap());
    world.wait_healthy().await;
    marks.assert_at_most(&world, &victims.each_ref().map(|node| (node.name(), 1)));
    world
}

/// Puts a proxy between the API server and etcd. Returns the time by which it delays each request.
#[expect(
    clippy::disallowed_methods,
    reason = "the proxy must outlive the test, like its cluster"
)]
async fn proxy_etcd(world: &mut World) -> Result<watch::Sender<Duration>> {
    let (host, etcd) = (
        world.control_plane.host(),
        world.control_plane.etcd_address(),
    );
    let listener = host.in_network(|| Ok(std::net::TcpListener::bind("127.0.0.1:0")?))?;
    let listener = listener.join().unwrap()?;
    listener.set_nonblocking(true)?;
    let (from, to) = (etcd.port(), listener.local_addr()?.port());
    let rule = format!("-t nat -A OUTPUT -p tcp --dport {from} -j REDIRECT --to-ports {to}");
    host.run(Command::new("iptables").args(rule.split(' ')))?;
    let (delay, delays) = watch::channel(Duration::ZERO);
    let listener = TcpListener::from_std(listener)?;
    // The tasks end with the stage's runtime.
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, etcd, delays.clone()));
        }
    });
    world.control_plane.restart_api_server().await?;
    world.reconnect().await;
    Ok(delay)
}

async fn relay(
    mut client: TcpStream,
    etcd: SocketAddr,
    delay: watch::Receiver<Duration>,
) -> Result<()> {
    let mut server = TcpStream::connect(etcd).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let (sender, mut delayed) = mpsc::channel(4_096);
    let receive = async {
        let mut chunk = Vec::with_capacity(16_384);
        while from_client.read_buf(&mut chunk).await? > 0 {
            let due = Instant::now() + *delay.borrow();
            sender.send((due, chunk.split_off(0))).await?;
        }
        Ok(())
    };
    let send = async {
        while let Some((due, chunk)) = delayed.recv().await {
            sleep_until(due).await;
            to_server.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = receive => ended,
        ended = send => ended,
        copied = tokio::io::copy(&mut from_server, &mut to_client) => Ok(copied.map(drop)?),
    }
}
