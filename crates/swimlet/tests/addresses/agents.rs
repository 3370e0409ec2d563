//! Real agents whose hosts' addresses are missing, change, or lead to another kubelet.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use swimlet_fixtures::transport::write_credentials;
use swimlet_rig::{eventually, http_get, metric};
use swimlet_transport::Authority;
use temp_dir::TempDir;

use crate::network::{Host, Network};
use crate::{Running, SOON};

pub(crate) const DAY: Duration = Duration::from_secs(24 * 3_600);
const IGNORED: &str = "ignored another host's answer";

/// A network with the agent `verifier` on the host of that name. It is the seed of all others.
pub(crate) struct Mesh {
    pub(crate) network: Network,
    folder: TempDir,
    pub(crate) authority: Authority,
}

pub(crate) struct Agent<'a> {
    host: &'a Host,
    process: Running,
    log: PathBuf,
}

impl Mesh {
    pub(crate) fn new(test: &str) -> Self {
        let folder = TempDir::with_prefix(test).unwrap();
        Self {
            network: Network::new(),
            folder,
            authority: Authority::new(&"test".parse().unwrap()).unwrap(),
        }
    }

    pub(crate) fn verifier(&self) -> Agent<'_> {
        self.start(&self.network.verifier, "verifier", "10.0.1.2")
    }

    pub(crate) fn node(&self, advertise: &str) -> Agent<'_> {
        self.start(&self.network.node, "node", advertise)
    }

    pub(crate) fn start<'a>(&self, host: &'a Host, name: &str, advertise: &str) -> Agent<'a> {
        let file = |what: &str| self.folder.child(format!("{name}.{what}"));
        write_credentials(&self.authority, self.folder.path(), name);
        let log = File::create(file("log")).unwrap();
        host.enter();
        let process = Command::new(env!("CARGO_BIN_EXE_swimlet"))
            .args(["agent", "--cluster-id=test", "--log-level=debug"])
            .args([
                "--seeds=10.0.1.2:10270,[fd00:1::2]:10270",
                "--admin-bind=127.0.0.1:10272",
            ])
            .arg(format!("--name={name}"))
            .arg(format!("--advertise={advertise}"))
            .arg(format!("--cert-file={}", file("crt").display()))
            .arg(format!("--key-file={}", file("key").display()))
            .arg(format!("--ca-file={}", file("ca").display()))
            .env_clear()
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        Agent {
            host,
            process: Running(process.unwrap()),
            log: file("log"),
        }
    }
}

impl Agent<'_> {
    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    async fn get(&self, path: &str) -> anyhow::Result<String> {
        self.host.enter();
        http_get(SocketAddr::from(([127, 0, 0, 1], 10_272)), path).await
    }

    async fn wait(&self, what: &str, holds: impl AsyncFn() -> anyhow::Result<bool>) {
        let waited = eventually(SOON, what, async || Ok(holds().await?.then_some(()))).await;
        waited.unwrap_or_else(|error| panic!("{error}\n{}", self.log()));
    }

    async fn wait_log(&self, words: &str) {
        self.wait(words, async || Ok(self.log().contains(words)))
            .await;
    }

    pub(crate) async fn wait_metric(&self, series: &str, value: f64) {
        let shows = async || Ok(metric(&self.get("/metrics").await?, series)? == value);
        self.wait(series, shows).await;
    }

    pub(crate) async fn wait_peer(&self) {
        self.wait_metric("swimlet_mesh_members{state=\"alive\"}", 1.0)
            .await;
    }

    /// Waits for the agent to exit with an error, and returns its log.
    async fn wait_exit_with_error(mut self) -> String {
        let exited = async || Ok(self.process.0.try_wait()?);
        let status = eventually(SOON, "the agent to exit", exited).await;
        assert_eq!(status.unwrap().code(), Some(1), "{}", self.log());
        self.log()
    }
}

/// Serves a kubelet port with a self-signed certificate for `name`, on all addresses of `host`.
#[expect(clippy::disallowed_methods, reason = "a thread of a test")]
pub(crate) fn kubelet(host: &Host, name: &str) {
    let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key.into());
    let config = Arc::new(config.unwrap());
    host.enter();
    let listener = TcpListener::bind("0.0.0.0:10250").unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut tls = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
            if tls.read(&mut [0; 512]).is_ok() {
                let _ = tls.write_all(b"HTTP/1.1 401 Unauthorized\r\n\r\n");
            }
        }
    });
}

#[tokio::test]
async fn an_agent_whose_host_changes_its_address_exits_and_rejoins_at_the_new_one() {
    let mesh = Mesh::new("changes");
    let (verifier, node) = (mesh.verifier(), mesh.node("10.0.2.2"));
    let is_ready = async || Ok(node.get("/readyz").await?.contains(" 200 "));
    node.wait("readiness", is_ready).await;
    mesh.network.node.run(
        "ip address del 10.0.2.2/24 dev eth0
         ip address add 10.0.2.3/24 dev eth0
         ip route replace default via 10.0.2.1",
    );
    let misses_it = async || Ok(node.get("/readyz").await?.contains("addresses"));
    node.wait("the end of readiness", misses_it).await;
    let log = node.wait_exit_with_error().await;
    assert!(log.contains("the host's addresses have changed"), "{log}");

    let log = mesh.node("10.0.2.2").wait_exit_with_error().await;
    assert!(log.contains("does not have the address 10.0.2.2"), "{log}");
    let node = mesh.node("10.0.2.3");
    node.wait_peer().await;
    verifier.wait_peer().await;
}

#[tokio::test]
async fn an_agent_runs_without_an_address_that_it_cannot_bind() {
    let mesh = Mesh::new("unbound");
    let (verifier, node) = (mesh.verifier(), mesh.node("fd00:9::9,10.0.9.9,10.0.2.2"));
    node.wait_peer().await;
    // The verifier checks the advertised addresses in order.
    verifier.wait_log("10.0.2.2:10250").await;
    let log = verifier.log();
    assert!(
        !log.contains("fd00:9::9") && !log.contains("10.0.9.9"),
        "{log}"
    );

    let allowed = std::fs::read_to_string("/proc/sys/net/core/rmem_max");
    let granted = metric(
        &node.get("/metrics").await.unwrap(),
        "swimlet_udp_receive_buffer_bytes",
    );
    let granted = granted.unwrap();
    // Older kernels show this setting only in the first network namespace.
    let allowed = allowed.map_or(granted, |text| text.trim().parse().unwrap());
    assert_eq!(granted, allowed.min(4_194_304.0));
}

#[tokio::test]
async fn a_kubelet_with_an_unusual_certificate_is_reached() {
    let mesh = Mesh::new("unusual");
    kubelet(&mesh.network.node, "kubelet.example");
    let (verifier, _node) = (mesh.verifier(), mesh.node("10.0.2.2"));
    verifier.wait_metric("swimlet_baseline_paths", 1.0).await;
}

/// Scenario 34.
#[tokio::test]
async fn a_kubelet_with_another_nodes_certificate_is_ignored() {
    let mesh = Mesh::new("foreign");
    kubelet(&mesh.network.node, "third");
    let verifier = mesh.verifier();
    let _third = mesh.start(&mesh.network.router, "third", "10.0.1.1");
    verifier.wait_peer().await;
    let _node = mesh.node("10.0.2.2");
    verifier.wait_log(IGNORED).await;
    assert!(verifier.log().contains("belongs to node third"));
}

/// Scenario 34: as IPVS does, the verifier's host takes another node's address.
#[tokio::test]
async fn the_own_kubelet_at_another_nodes_address_is_ignored() {
    let mesh = Mesh::new("local");
    let host = &mesh.network.verifier;
    host.run("ip address add fd00:2::2/128 dev lo nodad");
    let (verifier, _node) = (mesh.verifier(), mesh.node("10.0.2.2,fd00:2::2"));
    verifier.wait_log(IGNORED).await;
    assert!(verifier.log().contains("is assigned to this host"));
}
