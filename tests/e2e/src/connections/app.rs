//! One process of `tests/support/controlplane/rig/apps`, and its HTTP interface.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swimlet_rig::{Host, apps_binary, build_image, eventually, http_get, json_of};

use super::{Client, Protocol, Route};
use crate::world::{SOON, World, is_ready};

pub(super) const ECHO_PORT: u16 = 8004;
const CONTROL_PORT: u16 = 8000;
const DOCKERFILE: &str = "FROM scratch\nCOPY apps /apps\nENTRYPOINT [\"/apps\"]\n";
/// What PostgreSQL and Redis need from their node.
const HOST_PATHS: [&str; 5] = ["/bin", "/etc/passwd", "/lib", "/lib64", "/usr"];
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// A process that runs clients on request, and may run servers.
#[derive(Clone)]
pub struct App {
    /// Its name, also that of its pod in the namespace `default`.
    pub name: String,
    /// Its IPv4 address, and in a dual-stack cluster its IPv6 address.
    pub addresses: Vec<IpAddr>,
    /// The test process has no route to pods, so it sends its requests from this host.
    gateway: Host,
}

impl App {
    /// The image with the program `/apps`.
    const IMAGE: &str = "example.test/apps:1";

    /// Loads the pods' image on every node, unless the cluster has it.
    pub fn load_image(world: &World) {
        let context = world.control_plane.folder().join("apps");
        let archive = context.with_extension("tar");
        if archive.exists() {
            return;
        }
        fs::create_dir(&context).unwrap();
        fs::write(context.join("Dockerfile"), DOCKERFILE).unwrap();
        fs::copy(apps_binary().unwrap(), context.join("apps")).unwrap();
        build_image(&context, &[], Self::IMAGE, &archive).unwrap();
        world.control_plane.load_image(&archive).unwrap();
    }

    /// The pod `server-NODE`, which serves `protocols` and the connections of a [`Pool`].
    pub async fn server(world: &World, node: &str, protocols: &[Protocol]) -> Self {
        let mut arguments = vec![format!("server-{node}"), "echo".to_owned()];
        arguments.extend(protocols.iter().map(|protocol| protocol.name()));
        Self::pod(world, &arguments[0], pod_spec(node, protocols, &arguments)).await
    }

    pub(super) async fn client(
        world: &World,
        node: &str,
        protocols: &[Protocol],
        host_network: bool,
    ) -> Self {
        let network = if host_network { "host" } else { "pod" };
        let name = format!("{network}-client-{node}");
        let mut spec = pod_spec(node, protocols, std::slice::from_ref(&name));
        spec["hostNetwork"] = json!(host_network);
        Self::pod(world, &name, spec).await
    }

    /// A process on a new host that is not a node.
    pub async fn outside(world: &World, name: &str) -> Self {
        let host = world.control_plane.add_host(name).unwrap();
        host.spawn("apps", Command::new(apps_binary().unwrap()).arg(name))
            .unwrap();
        let answers = async || Self::find(world, name, addresses_of(&host)).await;
        eventually(SOON, name, answers).await.unwrap()
    }

    /// Creates the pod unless it exists, and waits until it is Ready and answers.
    async fn pod(world: &World, name: &str, spec: Value) -> Self {
        let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
        let pod = json!({ "metadata": { "name": name }, "spec": spec });
        let pod = serde_json::from_value(pod).unwrap();
        if pods.get_opt(name).await.unwrap().is_none() {
            pods.create(&Default::default(), &pod).await.unwrap();
        }
        let answers = async || {
            let pod = pods.get(name).await?;
            ensure!(is_ready(&pod), "{:?}", pod.status);
            let addresses = pod
                .status
                .and_then(|status| status.pod_ips)
                .context("no address")?;
            let addresses = addresses.iter().map(|address| address.ip.parse().unwrap());
            Self::find(world, name, addresses.collect()).await
        };
        eventually(2 * SOON, name, answers).await.unwrap()
    }

    /// After a boot, a pod's status may still show an address that now belongs to another pod.
    async fn find(world: &World, name: &str, addresses: Vec<IpAddr>) -> Result<Option<Self>> {
        let app = Self {
            name: name.to_owned(),
            addresses,
            gateway: world.control_plane.host().clone(),
        };
        Ok((app.get::<String>("/name").await? == name).then_some(app))
    }

    pub(super) async fn label(&self, world: &World, labels: &Value) {
        self.patch_metadata(world, json!({ "labels": labels }))
            .await;
    }

    pub(super) async fn set_leaves_early(&self, world: &World, leaves_early: bool) {
        let annotations = json!({ "swimlet.dev/wait-for-node": leaves_early.then_some("false") });
        self.patch_metadata(world, json!({ "annotations": annotations }))
            .await;
    }

    async fn patch_metadata(&self, world: &World, metadata: Value) {
        let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        pods.patch(&self.name, &PatchParams::default(), &patch)
            .await
            .unwrap();
    }

    pub(super) async fn start(&self, protocol: Protocol, route: Route, address: &str) {
        let protocol = protocol.name();
        self.send(&format!(
            "/start?protocol={protocol}&route={route:?}&address={address}"
        ))
        .await;
    }

    /// The history of each client that it runs.
    pub async fn clients(&self) -> Vec<Client> {
        let mut clients: Vec<Client> = self.get("/clients").await.unwrap();
        for client in &mut clients {
            client.app.clone_from(&self.name);
        }
        clients
    }

    /// How many accepted [`Pool`] connections had their socket destroyed on this side.
    pub async fn aborted(&self) -> usize {
        self.get("/aborted").await.unwrap()
    }

    /// Ends its clients and pools.
    pub async fn stop(&self) {
        self.send("/stop").await;
    }

    async fn send(&self, path: &str) {
        self.get::<()>(path).await.unwrap();
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let (address, path) = ((self.addresses[0], CONTROL_PORT).into(), path.to_owned());
        let runtime = tokio::runtime::Handle::current();
        let request = self
            .gateway
            .in_network(move || runtime.block_on(http_get(address, &path)))?;
        let page = tokio::task::spawn_blocking(|| request.join().unwrap()).await?;
        let page = page.with_context(|| self.name.clone())?;
        Ok(serde_json::from_value(json_of(&page)?)?)
    }
}

/// Plain TCP connections that have no keepalives and never reconnect. Half are idle, and the others
/// exchange a byte each second.
pub struct Pool {
    name: &'static str,
    clients: Vec<App>,
}

impl Pool {
    /// Opens at least `count` connections to `server`, spread evenly over `clients` and `addresses`.
    /// `name` must be unique within a trial.
    pub async fn open(
        name: &'static str,
        count: usize,
        clients: &[App],
        addresses: &[IpAddr],
        server: &App,
    ) -> Self {
        let (each, server) = (
            count.div_ceil(clients.len() * addresses.len()),
            &server.name,
        );
        for client in clients {
            for address in addresses.iter().map(|ip| SocketAddr::new(*ip, ECHO_PORT)) {
                let path =
                    format!("/open?pool={name}&count={each}&address={address}&server={server}");
                client.send(&path).await;
            }
        }
        let pool = Self {
            name,
            clients: clients.to_vec(),
        };
        pool.wait_all("open").await;
        assert!(pool.states().await.len() >= count);
        pool
    }

    /// Fails if a client has seen a connection end.
    pub async fn assert_open(&self) {
        let mut closed = self.states().await;
        closed.retain(|state| state.starts_with("closed"));
        assert!(closed.is_empty(), "{}: {closed:#?}", self.name);
    }

    /// Fails unless every connection still carries data in both directions.
    pub async fn assert_working(&self) {
        self.assert_open().await;
        for client in &self.clients {
            client.send(&format!("/ping?pool={}", self.name)).await;
        }
        self.wait_all("open").await;
    }

    /// Waits until every connection has ended.
    pub async fn wait_closed(&self) {
        self.wait_all("closed").await;
    }

    async fn wait_all(&self, state: &str) {
        let what = format!("the connections of the pool {} to be {state}", self.name);
        let reached = async || {
            let mut others = self.states().await;
            others.retain(|other| !other.starts_with(state));
            ensure!(
                others.is_empty(),
                "{} clients are in another state, such as: {}",
                others.len(),
                others[0]
            );
            Ok(Some(()))
        };
        eventually(SOON, &what, reached).await.unwrap();
    }

    async fn states(&self) -> Vec<String> {
        let (mut all, path) = (Vec::new(), format!("/pool?pool={}", self.name));
        for client in &self.clients {
            let states: Vec<String> = client.get(&path).await.unwrap();
            all.extend(
                states
                    .iter()
                    .map(|state| format!("{state} in {}", client.name)),
            );
        }
        all
    }
}

pub(super) fn addresses_of(host: &Host) -> Vec<IpAddr> {
    std::iter::once(host.into())
        .chain(host.address_v6().map(IpAddr::V6))
        .collect()
}

fn pod_spec(node: &str, protocols: &[Protocol], arguments: &[String]) -> Value {
    let needs_host = protocols
        .iter()
        .any(|protocol| !Protocol::GO.contains(protocol));
    let paths = HOST_PATHS
        .iter()
        .filter(|path| needs_host && Path::new(path).exists());
    let mount = |path: &&str| {
        let name = path.replace('/', "");
        (
            json!({ "name": name, "hostPath": { "path": path } }),
            json!({ "name": name, "mountPath": path, "readOnly": true }),
        )
    };
    let (volumes, mounts): (Vec<_>, Vec<_>) = paths.map(mount).unzip();
    json!({
        "nodeName": node,
        "containers": [{
            "name": "apps",
            "image": App::IMAGE,
            "args": arguments,
            "env": [{ "name": "TMPDIR", "value": "/dev/shm" }],
            // Without a request, the kubelet and kube-proxy starve the clients on a busy machine.
            "resources": { "requests": { "cpu": "250m" } },
            "volumeMounts": mounts,
        }],
        "volumes": volumes,
        "dnsPolicy": "ClusterFirstWithHostNet",
        "securityContext": { "runAsUser": NOBODY },
        "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": 1,
    })
}
