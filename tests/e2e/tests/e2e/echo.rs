//! An echo server on every node, and idle connections to it that the connection cleaner can close.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use swimlet_e2e::connections::{cleaner_flags, wait_for_cleaners};
use swimlet_e2e::{Mode, SOON, Setup, World};
use swimlet_rig::{BUSYBOX_IMAGE, Node, eventually};

pub(crate) const PORT: u16 = 7;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a cluster with swimlet and its connection cleaner, both in enforce mode.
pub(crate) async fn cluster_with_cleaner(setup: Setup) -> World {
    let world = World::without_swimlet(setup).await;
    world.install_with(cleaner_flags(Mode::Enforce)).await;
    wait_for_cleaners(&world).await;
    world
}

/// Creates the servers' DaemonSet.
pub(crate) async fn install(world: &World) {
    let (labels, port) = (json!({"app": "echo"}), PORT.to_string());
    let command = [
        "/bin/busybox",
        "nc",
        "-ll",
        "-p",
        &port,
        "-e",
        "/bin/busybox",
        "cat",
    ];
    let pod = json!({"metadata": {"labels": labels}, "spec": {
        "containers": [{"name": "echo", "image": BUSYBOX_IMAGE, "command": command}],
        "terminationGracePeriodSeconds": 1,
    }});
    let set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "echo"},
        "spec": {"selector": {"matchLabels": labels}, "template": pod}});
    world.apply(&set).await.unwrap();
}

/// Waits until the server on `node` answers, and returns its address.
pub(crate) async fn address(world: &World, node: &Node) -> SocketAddr {
    let pod = format!("-l app=echo --field-selector=spec.nodeName={}", node.name());
    let get = format!("get pods {pod} -o jsonpath={{.items[0].status.podIP}}");
    let answers = eventually(2 * SOON, &pod, async || {
        let address = SocketAddr::new(world.try_kubectl(&get).await?.parse()?, PORT);
        connect(node, address).map(|_| Some(address))
    });
    answers.await.unwrap()
}

/// Opens a connection from the host network of `client`.
pub(crate) fn connect(client: &Node, server: SocketAddr) -> Result<TcpStream> {
    let thread = client.in_network(move || Ok(TcpStream::connect_timeout(&server, TIMEOUT)?))?;
    let stream = thread.join().unwrap()?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    ping(&stream)?;
    Ok(stream)
}

pub(crate) fn ping(mut stream: &TcpStream) -> std::io::Result<()> {
    stream.write_all(b".")?;
    stream.read_exact(&mut [0])
}
