//! Enrolment, certificate renewal and CA rotation in a running mesh on loopback.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, ServiceAccount};
use kube::Client;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::json;
use swimlet_cluster::election::Timing;
use swimlet_cluster::{
    Clients, ElectionConfig, HeartbeatRequests, KubeClientConfig, Mode, TrustStore, trust,
};
use swimlet_fixtures::wait::Poll;
use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::name::NODE_NAME_BYTES_MAX;
use swimlet_protocol::{Identity, Role};
use swimlet_standin::{HollowKubelet, KubeletSpec, Options, Standin, Verb, claim_subnet};
use swimlet_telemetry::admin::Readiness;
use swimlet_transport::{Credentials, Transport};
use swimlet_verdict::Profile;
use temp_dir::TempDir;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::authority::CaManager;
use super::registrar::Registrar;
use super::*;
use crate::{self as aggregator, Aggregator};
use swimlet_agent::config::EnrolmentFiles;
use swimlet_agent::enrol::Enroller;
use swimlet_agent::{self as agent, SelfChecks};
use swimlet_member::activity::{Activity, Notification, Subscriber};
use swimlet_member::certificate::Lifetimes;
use swimlet_member::config::{Seed, mesh_port};
use swimlet_member::handle::Handle;
use swimlet_member::start::{self, Tasks};
use swimlet_member::state::replace_file;

const NAMESPACE: &str = "swimlet-system";
const CA: &str = "swimlet-ca";
/// Identifies the aggregators' requests in the fake API server's log.
const USER_AGENT: &str = "swimlet-enrolment-test";
const AGGREGATORS: u8 = 3;
const NODES: u8 = 47;
/// Generous, because the test machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Simulates a kubelet's delay in updating a mounted ConfigMap.
const PROJECTION_INTERVAL: Duration = Duration::from_secs(3);

/// Compresses three days into 15 s. Each agent renews several times during the rotation.
const LIFETIMES: Lifetimes = Lifetimes {
    validity: Duration::from_secs(15),
    agent_check_interval: Duration::from_secs(1),
    secret_read_interval: Duration::from_secs(1),
    announced: Duration::from_secs(10),
    overlap: Duration::from_secs(17),
    seen: Duration::from_secs(2),
    renewed_before: Lifetimes::SHIPPED.renewed_before,
};

/// A mesh with its fake API server and kubelets.
struct Cluster {
    standin: Standin,
    admin: Client,
    dir: TempDir,
    octet: u8,
    agent_lifetimes: Lifetimes,
    subscriber: Subscriber,
    notifications: mpsc::Receiver<Notification>,
    tasks: Tasks,
    kubelets: Vec<HollowKubelet>,
    aggregators: Vec<Aggregator>,
    members: Vec<(Identity, Handle, Transport)>,
}

impl Cluster {
    async fn start(name: &str, nodes: u8) -> Self {
        let options = Options {
            namespaces: vec![NAMESPACE.to_owned()],
            ..Options::default()
        };
        let standin = Standin::start(options).await.unwrap();
        let admin = standin.client_named("test").unwrap();
        let dir = TempDir::with_prefix(name).unwrap();
        let (subscriber, notifications) = mpsc::channel(65_536);
        let mut cluster = Self {
            standin,
            admin,
            dir,
            octet: claim_subnet(192..=223).unwrap(),
            agent_lifetimes: LIFETIMES,
            subscriber: Subscriber::new(subscriber),
            notifications,
            tasks: Tasks::new(CancellationToken::new()),
            kubelets: Vec::new(),
            aggregators: Vec::new(),
            members: Vec::new(),
        };
        cluster.install().await;
        for index in 1..=AGGREGATORS {
            cluster.add_aggregator(index).await;
        }
        for index in 1..=nodes {
            let identity = identity(Role::Agent, index);
            cluster.add_node(identity, index).await;
        }
        cluster
    }

    /// Creates the objects of the manifests, and projects the CA bundle into a file as kubelets do.
    async fn install(&mut self) {
        let empty = json!({ "metadata": { "name": CA } });
        let secret: Secret = serde_json::from_value(empty.clone()).unwrap();
        let bundle: ConfigMap = serde_json::from_value(empty).unwrap();
        let params = PostParams::default();
        let secrets: Api<Secret> = Api::namespaced(self.admin.clone(), NAMESPACE);
        secrets.create(&params, &secret).await.unwrap();
        let bundles = self.bundles();
        bundles.create(&params, &bundle).await.unwrap();
        let file = self.authorities();
        self.tasks.spawn_until_stop("projection", async move {
            loop {
                let data = bundles.get(CA).await.unwrap().data.unwrap_or_default();
                if let Some(text) = data.get(trust::CERTIFICATES) {
                    replace_file(&file, text.as_bytes()).unwrap();
                    sleep(PROJECTION_INTERVAL).await;
                } else {
                    // The agents start after the first CA, so their first mount is not delayed.
                    sleep(Duration::from_millis(50)).await;
                }
            }
        });
    }

    fn bundles(&self) -> Api<ConfigMap> {
        Api::namespaced(self.admin.clone(), NAMESPACE)
    }

    fn authorities(&self) -> PathBuf {
        self.dir.child("ca.crt")
    }

    async fn add_aggregator(&mut self, index: u8) {
        let identity = identity(Role::Aggregator, index);
        let dir = self.dir_of(&identity);
        let client = self.standin.client_named(USER_AGENT).unwrap();
        let store = TrustStore::new(client.clone(), NAMESPACE, CA);
        let mut ca = CaManager::new(identity.clone(), store, &dir, LIFETIMES);
        let credentials = ca.obtain().await;
        let cluster = identity.cluster.clone();
        let (registrar, enrolments) = Registrar::new(&ca, client, cluster.clone(), NAMESPACE);
        self.tasks.spawn_until_stop("registrar", registrar.run());
        self.tasks.spawn_until_stop("authority", ca.renew_forever());
        let spec = aggregator::Spec {
            member: start::Spec {
                enrolments: Some(enrolments),
                ..self.member(&identity, index, credentials, 0)
            },
            host: Some(format!("node-{index}").parse().unwrap()),
            profile: Profile::Default,
            node_mark_delay: Duration::ZERO,
            edge: KubeClientConfig {
                cluster,
                mode: Mode::Enforce,
                election: ElectionConfig {
                    namespace: NAMESPACE.to_owned(),
                    lease: "swimlet-aggregator".to_owned(),
                    identity: identity.name.to_string(),
                    timing: Timing::default(),
                },
                ca: None,
                seed: index.into(),
            },
            heartbeat_requests: HeartbeatRequests::Auto,
            clients: Clients::from_config(self.standin.config(USER_AGENT)).unwrap(),
            subscriber: self.subscriber.clone(),
        };
        let aggregator = aggregator::assemble(spec, &mut self.tasks).await.unwrap();
        let (handle, transport) = (aggregator.member.clone(), aggregator.transport.clone());
        self.reload_every_second(transport.clone());
        self.members.push((identity, handle, transport));
        self.aggregators.push(aggregator);
    }

    /// A transport checks its certificate file every 30 s, which is longer than one is valid here.
    fn reload_every_second(&mut self, transport: Transport) {
        self.tasks.spawn_until_stop("reload", async move {
            loop {
                sleep(Duration::from_secs(1)).await;
                // After an error the old certificate stays in use, and the test fails when it expires.
                let _ = transport.reload().await;
            }
        });
    }

    async fn add_node(&mut self, identity: Identity, index: u8) {
        let spec = KubeletSpec {
            zone: Some(format!("zone-{}", index % 3)),
            address: self.address(index),
            ..KubeletSpec::new(identity.name.as_str())
        };
        let kubelet = self.standin.kubelet(spec).await.unwrap();
        let dir = self.dir_of(&identity);
        self.mount_token(identity.name.as_str(), index, &dir).await;
        let files = EnrolmentFiles {
            token: dir.join("token"),
            authorities: self.authorities(),
            state_dir: dir,
        };
        // Every other agent knows the aggregators only from a file, as without cluster DNS.
        let (mut seeds, seeds_file) = (self.seeds(), files.state_dir.join("seeds"));
        if index.is_multiple_of(2) {
            let lines: Vec<_> = seeds.drain(..).map(|seed| seed.to_string()).collect();
            std::fs::write(&seeds_file, lines.join("\n")).unwrap();
        }
        let mut enroller = Enroller::new(identity.clone(), seeds, files, self.agent_lifetimes)
            .with_seeds_file(Some(seeds_file));
        let credentials = enroller.obtain().await;
        let transport = self
            .run_agent(&identity, index, credentials, kubelet.port())
            .await;
        let renewal = enroller.renew_forever(transport);
        self.tasks.spawn_until_stop("renewal", renewal);
        self.kubelets.push(kubelet);
    }

    async fn run_agent(
        &mut self,
        identity: &Identity,
        index: u8,
        credentials: Credentials,
        kubelet_port: u16,
    ) -> Transport {
        let port = SocketAddr::new(self.address(index), kubelet_port);
        let healthz = SocketAddr::new(self.address(index), 10_248);
        let spec = agent::Spec {
            member: self.member(identity, index, credentials, kubelet_port),
            checks: SelfChecks::of(identity.name.clone(), healthz, port, None),
            readiness: Readiness::default(),
            subscriber: self.subscriber.clone(),
        };
        let (handle, transport) = agent::assemble(spec, &mut self.tasks).await.unwrap();
        self.reload_every_second(transport.clone());
        self.members
            .push((identity.clone(), handle, transport.clone()));
        transport
    }

    /// Creates the agent's pod, and writes its bound token to a file as the kubelet does.
    async fn mount_token(&self, node: &str, index: u8, dir: &Path) {
        let name = format!("agent-{index}");
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": name },
            "spec": { "nodeName": node, "containers": [{ "name": "agent", "image": "swimlet" }] },
        }))
        .unwrap();
        let pods: Api<Pod> = Api::namespaced(self.admin.clone(), NAMESPACE);
        let params = PostParams::default();
        let pod = pods.create(&params, &pod).await.unwrap();
        let request: TokenRequest = serde_json::from_value(json!({
            "metadata": {},
            "spec": { "audiences": [AUDIENCE], "boundObjectRef": {
                "apiVersion": "v1", "kind": "Pod", "name": name, "uid": pod.metadata.uid,
            }},
        }))
        .unwrap();
        let accounts: Api<ServiceAccount> = Api::namespaced(self.admin.clone(), NAMESPACE);
        let response = accounts.create_token_request(AGENT_ACCOUNT, &params, &request);
        let token = response.await.unwrap().status.unwrap().token;
        std::fs::write(dir.join("token"), token).unwrap();
    }

    fn member(
        &self,
        identity: &Identity,
        index: u8,
        credentials: Credentials,
        kubelet_port: u16,
    ) -> start::Spec {
        let address = SocketAddr::new(self.address(index), mesh_port(identity.role));
        start::Spec {
            identity: identity.clone(),
            zone: format!("Zone {} 🌋", index % 3).parse().unwrap(),
            bind: vec![address],
            advertise: vec![address],
            seeds: self.seeds(),
            listed_seeds: None,
            state_dir: None,
            credentials,
            enrolments: None,
            kubelet_port,
        }
    }

    fn seeds(&self) -> Vec<Seed> {
        let seeds = (1..=AGGREGATORS).map(|index| Seed {
            host: self.address(index).to_string(),
            port: mesh_port(Role::Aggregator),
        });
        seeds.collect()
    }

    fn address(&self, index: u8) -> IpAddr {
        Ipv4Addr::new(127, self.octet, 0, index).into()
    }

    fn dir_of(&self, identity: &Identity) -> PathBuf {
        // A node name can be longer than a file name may be.
        let dir = format!("{}-{:.100}", identity.role.as_str(), identity.name.as_str());
        let dir = self.dir.child(dir);
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }

    /// Whether every member considers all others alive.
    async fn is_converged(&self) -> bool {
        for (_, handle, _) in &self.members {
            let members = handle.view().await;
            let alive = members.iter().filter(|member| member.state == "alive");
            if alive.count() + 1 < self.members.len() {
                return false;
            }
        }
        true
    }

    /// Asserts that every CA bundle in use accepts every certificate in use.
    fn assert_mutual_trust(&self) {
        let read = |path: PathBuf| std::fs::read_to_string(path).unwrap();
        let dirs = self.members.iter();
        let dirs = dirs.map(|(identity, ..)| (identity, self.dir_of(identity)));
        let certificates: Vec<_> = dirs
            .clone()
            .map(|(identity, dir)| (identity, read(dir.join("certificate.pem"))))
            .collect();
        let aggregators = dirs.filter(|(identity, _)| identity.role == Role::Aggregator);
        let mut bundles: Vec<_> = aggregators
            .map(|(_, dir)| read(dir.join("ca.pem")))
            .collect();
        bundles.push(read(self.authorities()));
        for (identity, text) in &certificates {
            for bundle in &bundles {
                let credentials = Credentials::from_pem(text, text, bundle);
                let accepted = credentials.examine(identity);
                accepted.unwrap_or_else(|error| panic!("{identity}: {error}"));
            }
        }
    }

    fn links_opened(&self) -> u64 {
        let opened = self.members.iter();
        opened
            .map(|(_, _, transport)| transport.stats().links_up)
            .sum()
    }

    /// Returns the members declared down or left since the last call, except for reports by or
    /// about `ignored`. Suspicions do not count, because a busy machine causes brief ones.
    fn failed_members(&mut self, ignored: Option<&Identity>) -> BTreeSet<String> {
        let ignored = ignored.map(Identity::key);
        let notifications = std::iter::from_fn(|| self.notifications.try_recv().ok());
        let notifications = notifications.filter(|it| Some(it.by) != ignored);
        let failed_members = notifications.filter_map(|it| match it.what {
            Activity::Mesh(MeshEvent::StateChanged { key, to, .. })
                if to.is_gone() && Some(key) != ignored =>
            {
                Some(format!("{key:?} {to}"))
            }
            _ => None,
        });
        failed_members.collect()
    }

    fn node_patches(&self) -> usize {
        let requests = self.standin.requests().into_iter();
        requests
            .filter(|request| {
                request.verb == Verb::Patch
                    && request.resource == "nodes"
                    && request.user_agent.contains(USER_AGENT)
            })
            .count()
    }
}

fn identity(role: Role, index: u8) -> Identity {
    let role = role.as_str();
    format!("spiffe://test/{role}/node-{index}")
        .parse()
        .unwrap()
}

async fn wait_until(what: &str, done: impl AsyncFnMut() -> bool) {
    Poll::every_ms(500, TIMEOUT).until(what, done).await;
}

/// Scenario 25: the CA is rotated once and every certificate several times. No member is declared
/// down, no node is marked, and links stay open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ca_rotation_does_not_disrupt_fifty_members() {
    let mut cluster = Cluster::start("rotation", NODES).await;
    wait_until("the mesh converges", async || cluster.is_converged().await).await;
    let bundles = cluster.bundles();
    let bundle = async || bundles.get(CA).await.unwrap();
    let certificates = |bundle: &ConfigMap| bundle.data.as_ref().unwrap()["ca.crt"].clone();
    let old = certificates(&bundle().await);
    cluster.failed_members(None);
    let links = cluster.links_opened();

    let rotate = json!({"metadata": {"annotations": {trust::ROTATE_ANNOTATION: "a test"}}});
    let params = PatchParams::default();
    bundles
        .patch(CA, &params, &Patch::Merge(rotate))
        .await
        .unwrap();
    wait_until("the old CA is removed", async || {
        cluster.assert_mutual_trust();
        !certificates(&bundle().await).contains(old.trim())
    })
    .await;
    // Every member's certificate is valid without the old CA.
    let new = certificates(&bundle().await);
    for (identity, ..) in &cluster.members {
        let file = cluster.dir_of(identity).join("certificate.pem");
        let text = std::fs::read_to_string(file).unwrap();
        let credentials = Credentials::from_pem(&text, &text, &new);
        credentials.examine(identity).unwrap();
    }
    assert!(cluster.is_converged().await);
    assert_eq!(cluster.failed_members(None), BTreeSet::new());
    assert_eq!(cluster.node_patches(), 0);
    // The mesh occasionally opens a link to a distant member. Reconnecting all links would open
    // about 500.
    let opened = cluster.links_opened() - links;
    assert!(opened < 100, "{opened} links were opened");

    cluster.tasks.stop.cancel();
}

/// One node has the longest valid name, and two hosts share an identity, as after cloning a disk.
/// No other member is declared down, and no node is marked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_and_duplicate_node_names_cause_no_false_positives() {
    let mut cluster = Cluster::start("namesakes", 8).await;
    let longest = format!("spiffe://test/node/{}", "n".repeat(NODE_NAME_BYTES_MAX));
    cluster.add_node(longest.parse().unwrap(), 9).await;
    wait_until("the mesh converges", async || cluster.is_converged().await).await;
    cluster.failed_members(None);

    let twin = identity(Role::Agent, 5);
    let file = cluster.dir_of(&twin).join("certificate.pem");
    let credentials = Credentials::from_files(&file, &file, cluster.authorities());
    cluster.run_agent(&twin, 105, credentials, 0).await;
    wait_until("the duplicate name is detected 200 times", async || {
        let conflicts = cluster.members.iter();
        let conflicts = conflicts.map(|(_, _, transport)| transport.stats().links_of_namesakes);
        conflicts.sum::<u64>() > 200
    })
    .await;
    assert_eq!(cluster.failed_members(Some(&twin)), BTreeSet::new());
    assert_eq!(cluster.node_patches(), 0);

    cluster.tasks.stop.cancel();
}

/// A clock step can expire a certificate between two checks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_replaces_an_expired_certificate_before_its_next_check() {
    let mut cluster = Cluster::start("expiry", 0).await;
    cluster.agent_lifetimes.agent_check_interval = 2 * TIMEOUT;
    cluster.add_node(identity(Role::Agent, 1), 1).await;
    let (.., transport) = cluster.members.last().unwrap();
    let first = transport.certificate_validity();
    let is_replaced = async || transport.certificate_validity() != first;
    wait_until("the certificate is replaced", is_replaced).await;
    cluster.tasks.set.shutdown().await;
    std::fs::remove_dir_all(&cluster.dir).unwrap();
}
