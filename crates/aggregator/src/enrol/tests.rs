//! A mesh that enrolled, and whose certificates and CA are replaced while it runs.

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
    Clients, EdgeConfig, ElectionConfig, HeartbeatRequests, Mode, TrustStore, trust,
};
use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::name::NODE_NAME_BYTES_MAX;
use swimlet_protocol::{Identity, Role};
use swimlet_standin::{HollowKubelet, KubeletSpec, Options, Standin, Verb};
use swimlet_telemetry::admin::Readiness;
use swimlet_transport::{Credentials, Transport};
use swimlet_verdict::Profile;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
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
/// User agent by which the stand-in knows the aggregators.
const US: &str = "swimlet-enrolment-test";
const AGGREGATORS: u8 = 3;
const NODES: u8 = 47;
/// Generous: the machine that runs this is shared.
const PATIENCE: Duration = Duration::from_secs(300);

/// Kubelets take their time too.
const PROJECTED_EVERY: Duration = Duration::from_secs(3);

/// Three days in a minute. Each agent has some three certificates of the old CA and the new one.
const LIFETIMES: Lifetimes = Lifetimes {
    validity: Duration::from_secs(50),
    agent_check_interval: Duration::from_secs(1),
    secret_read_interval: Duration::from_secs(1),
    announced: Duration::from_secs(15),
    overlap: Duration::from_secs(55),
    seen: Duration::from_secs(2),
    renewed_before: Lifetimes::SHIPPED.renewed_before,
};

/// The mesh, and what it is made of.
struct Cluster {
    standin: Standin,
    admin: Client,
    folder: PathBuf,
    octet: u8,
    subscriber: Subscriber,
    noticed: mpsc::Receiver<Notification>,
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
        let folder = std::env::temp_dir().join(format!("swimlet-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let place = u32::from(name.as_bytes()[0]).wrapping_add(std::process::id());
        let (subscriber, noticed) = mpsc::channel(65_536);
        let mut cluster = Self {
            standin,
            admin,
            folder,
            octet: 192 + u8::try_from(place % 32).unwrap(),
            subscriber: Subscriber::new(subscriber),
            noticed,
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

    /// What the manifests bring, and the kubelets that bring the CA to the agents.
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
                }
                sleep(PROJECTED_EVERY).await;
            }
        });
    }

    fn bundles(&self) -> Api<ConfigMap> {
        Api::namespaced(self.admin.clone(), NAMESPACE)
    }

    fn authorities(&self) -> PathBuf {
        self.folder.join("ca.crt")
    }

    async fn add_aggregator(&mut self, index: u8) {
        let identity = identity(Role::Aggregator, index);
        let folder = self.folder_of(&identity);
        let client = self.standin.client_named(US).unwrap();
        let store = TrustStore::new(client.clone(), NAMESPACE, CA);
        let mut ca = CaManager::new(identity.clone(), store, &folder, LIFETIMES);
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
            edge: EdgeConfig {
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
            clients: Clients::from_config(self.standin.config(US)).unwrap(),
            subscriber: self.subscriber.clone(),
        };
        let aggregator = aggregator::assemble(spec, &mut self.tasks).await.unwrap();
        let (handle, transport) = (aggregator.member.clone(), aggregator.transport.clone());
        self.members.push((identity, handle, transport));
        self.aggregators.push(aggregator);
    }

    async fn add_node(&mut self, identity: Identity, index: u8) {
        let spec = KubeletSpec {
            zone: Some(format!("zone-{}", index % 3)),
            address: self.address(index),
            ..KubeletSpec::new(identity.name.as_str())
        };
        let kubelet = self.standin.kubelet(spec).await.unwrap();
        let folder = self.folder_of(&identity);
        self.bring_token(identity.name.as_str(), index, &folder)
            .await;
        let files = EnrolmentFiles {
            token: folder.join("token"),
            authorities: self.authorities(),
            state_dir: folder,
        };
        // Every other agent knows the aggregators only from a file, as without cluster DNS.
        let (mut seeds, seeds_file) = (self.seeds(), files.state_dir.join("seeds"));
        if index.is_multiple_of(2) {
            let lines: Vec<_> = seeds.drain(..).map(|seed| seed.to_string()).collect();
            std::fs::write(&seeds_file, lines.join("\n")).unwrap();
        }
        let mut enroller = Enroller::new(identity.clone(), seeds, files, LIFETIMES)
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
        self.members
            .push((identity.clone(), handle, transport.clone()));
        transport
    }

    /// What the kubelet mounts into the agent's pod.
    async fn bring_token(&self, node: &str, index: u8, folder: &Path) {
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
        let answer = accounts.create_token_request(AGENT_ACCOUNT, &params, &request);
        let token = answer.await.unwrap().status.unwrap().token;
        std::fs::write(folder.join("token"), token).unwrap();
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

    fn folder_of(&self, identity: &Identity) -> PathBuf {
        // A file's name is shorter than the longest name of a node.
        let folder = format!("{}-{:.100}", identity.role.as_str(), identity.name.as_str());
        let folder = self.folder.join(folder);
        std::fs::create_dir_all(&folder).unwrap();
        folder
    }

    /// Whether everybody holds everybody else alive, and has links.
    async fn is_whole(&self) -> bool {
        for (_, handle, _) in &self.members {
            let members = handle.view().await;
            let alive = members.iter().filter(|member| member.state == "alive");
            if alive.count() + 1 < self.members.len() {
                return false;
            }
        }
        true
    }

    /// Makes sure that every certificate in use is accepted by whatever bundle anybody has.
    fn all_accept_all(&self) {
        let read = |path: PathBuf| std::fs::read_to_string(path).unwrap();
        let folders = self.members.iter();
        let folders = folders.map(|(identity, ..)| (identity, self.folder_of(identity)));
        let certificates: Vec<_> = folders
            .clone()
            .map(|(identity, folder)| (identity, read(folder.join("certificate.pem"))))
            .collect();
        let aggregators = folders.filter(|(identity, _)| identity.role == Role::Aggregator);
        let mut bundles: Vec<_> = aggregators
            .map(|(_, folder)| read(folder.join("ca.pem")))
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

    /// Links that were made since the start.
    fn links_made(&self) -> u64 {
        let made = self.members.iter();
        made.map(|(_, _, transport)| transport.stats().links_up)
            .sum()
    }

    /// Whom the mesh gave up, by what it noticed since the last call, leaving aside what `odd` says and
    /// what is said of it. A busy machine may well have somebody suspected for a moment.
    fn given_up(&mut self, odd: Option<&Identity>) -> BTreeSet<String> {
        let odd = odd.map(Identity::key);
        let noticed = std::iter::from_fn(|| self.noticed.try_recv().ok());
        let noticed = noticed.filter(|noticed| Some(noticed.by) != odd);
        let given_up = noticed.filter_map(|noticed| match noticed.what {
            Activity::Mesh(MeshEvent::StateChanged { key, to, .. })
                if to.is_gone() && Some(key) != odd =>
            {
                Some(format!("{key:?} {to}"))
            }
            _ => None,
        });
        given_up.collect()
    }

    /// Writes of the aggregators to Nodes.
    fn writes(&self) -> usize {
        let requests = self.standin.requests().into_iter();
        requests
            .filter(|request| {
                request.verb == Verb::Patch
                    && request.resource == "nodes"
                    && request.user_agent.contains(US)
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

async fn until(what: &str, mut done: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !done().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(500)).await;
    }
}

/// Scenario 25: the CA is replaced, and every certificate several times, while 50 members run. None is
/// lost, nobody is written, and links stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_members_notice_nothing_of_another_ca() {
    let mut cluster = Cluster::start("rotation", NODES).await;
    until("everybody knows everybody", async || {
        cluster.is_whole().await
    })
    .await;
    let bundles = cluster.bundles();
    let bundle = async || bundles.get(CA).await.unwrap();
    let certificates = |bundle: &ConfigMap| bundle.data.as_ref().unwrap()["ca.crt"].clone();
    let old = certificates(&bundle().await);
    cluster.given_up(None);
    let links = cluster.links_made();

    let asks = json!({"metadata": {"annotations": {trust::ROTATE_ANNOTATION: "a test"}}});
    let params = PatchParams::default();
    bundles
        .patch(CA, &params, &Patch::Merge(asks))
        .await
        .unwrap();
    until("the old CA is trusted no more", async || {
        cluster.all_accept_all();
        !certificates(&bundle().await).contains(old.trim())
    })
    .await;
    // Nobody trusts the old one any more, and everybody has a certificate of the new one.
    let new = certificates(&bundle().await);
    for (identity, ..) in &cluster.members {
        let file = cluster.folder_of(identity).join("certificate.pem");
        let text = std::fs::read_to_string(file).unwrap();
        let credentials = Credentials::from_pem(&text, &text, &new);
        credentials.examine(identity).unwrap();
    }
    assert!(cluster.is_whole().await);
    assert_eq!(cluster.given_up(None), BTreeSet::new());
    assert_eq!(cluster.writes(), 0);
    // The mesh looks at a far member now and then; a storm would be some 500.
    let made = cluster.links_made() - links;
    assert!(made < 100, "{made} links were made");

    cluster.tasks.stop.cancel();
    std::fs::remove_dir_all(&cluster.folder).unwrap();
}

/// Guards a mesh from odd names, and from two machines that both take themselves for one node, as after a
/// copied disk: the others keep their good name, and nobody who lives is written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_names_and_two_hosts_of_one_harm_nobody() {
    let mut cluster = Cluster::start("namesakes", 8).await;
    let longest = format!("spiffe://test/node/{}", "n".repeat(NODE_NAME_BYTES_MAX));
    cluster.add_node(longest.parse().unwrap(), 9).await;
    until("everybody knows everybody", async || {
        cluster.is_whole().await
    })
    .await;
    cluster.given_up(None);

    let twin = identity(Role::Agent, 5);
    let file = cluster.folder_of(&twin).join("certificate.pem");
    let credentials = Credentials::from_files(&file, &file, cluster.authorities());
    cluster.run_agent(&twin, 105, credentials, 0).await;
    until("the two are told of often enough", async || {
        let told = cluster.members.iter();
        let told = told.map(|(_, _, transport)| transport.stats().links_of_namesakes);
        told.sum::<u64>() > 200
    })
    .await;
    assert_eq!(cluster.given_up(Some(&twin)), BTreeSet::new());
    assert_eq!(cluster.writes(), 0);

    cluster.tasks.stop.cancel();
    std::fs::remove_dir_all(&cluster.folder).unwrap();
}
