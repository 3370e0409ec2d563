//! The image that the README's script pushes, pulled from a registry by real kubelets.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;

use serde_json::json;
use swimlet_e2e::{Mode, Release, SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{eventually, http_get};

/// containerd uses plain HTTP only on loopback, so each node serves the same storage there.
pub(crate) async fn pushed_and_pulled(world: World) -> World {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let serve = registry(world.control_plane.folder(), address);
    let mut here = tokio::process::Command::new(serve.get_program());
    here.args(serve.get_args());
    let _here = here.kill_on_drop(true).spawn().unwrap();
    let answers = async || http_get(address, "/v2/").await.map(Some);
    eventually(SOON, "the registry", answers).await.unwrap();
    let release = Release::current().push(&address.to_string()).unwrap();

    for node in &world.nodes {
        node.spawn("registry", &serve).unwrap();
        let connect = format!(": </dev/tcp/127.0.0.1/{}", address.port());
        let listens = async || {
            node.run(Command::new("bash").args(["-c", &connect]))
                .map(Some)
        };
        eventually(SOON, "a node's registry", listens)
            .await
            .unwrap();
    }
    world.install(&release, Mode::Enforce).await;
    world.wait_healthy().await;
    for pod in world.pods(Role::Agent).await.unwrap() {
        let status = &pod.status.unwrap().container_statuses.unwrap()[0];
        let pulled = format!("{address}/swimlet@sha256:");
        assert!(status.image_id.starts_with(&pulled), "{status:?}");
    }
    crate::install::crash(world).await
}

fn registry(folder: &Path, address: SocketAddr) -> Command {
    let config = json!({
        "version": "0.1",
        "log": { "level": "error", "accesslog": { "disabled": true } },
        "http": { "addr": address },
        "storage": { "filesystem": { "rootdirectory": folder.join("registry") } },
    });
    let file = folder.join("registry.json");
    fs::write(&file, config.to_string()).unwrap();
    let mut command = Command::new("docker-registry");
    command.arg("serve").arg(file);
    command
}
