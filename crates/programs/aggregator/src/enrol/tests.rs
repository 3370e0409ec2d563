//! Enrolment, certificate renewal and CA rotation in a running mesh on loopback.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, ServiceAccount};
use k8s_openapi::api::events::v1::Event;
use kube::Client;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;
use swimlet_fake_api::{FakeApi, HollowKubelet, KubeletSpec, Options, Verb, claim_subnet};
use swimlet_fixtures::wait::Poll;
use swimlet_kube_io::{
    CA_CERTIFICATES, Clients, ElectionConfig, KeptCa, KubeClientConfig, Mode, ROTATE_ANNOTATION,
    Timing, TrustStore,
};
use swimlet_mesh::Event as MeshEvent;
use swimlet_process::Readiness;
use swimlet_protocol::{Identity, NODE_NAME_BYTES_MAX, Role};
use swimlet_transport::{Authority, Credentials, Transport};
use temp_dir::TempDir;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::authority::{CaManager, CurrentCa};
use super::registrar::Registrar;
use super::*;
use crate::{self as aggregator, Aggregator};
use swimlet_agent::{self as agent, Enroller, EnrolmentFiles, SelfChecks};
use swimlet_member::{
    Activity, Handle, Lifetimes, MemberSpec, Notification, Seed, Subscriber, Tasks, mesh_port,
    replace_file, wall_clock,
};

const NAMESPACE: &str = "swimlet-system";
const CA: &str = "swimlet-ca";
/// Identifies the aggregators' requests in the fake API server's log.
const USER_AGENT: &str = "swimlet-enrolment-test";
const AGGREGATORS: u8 = 3;
const NODES: u8 = 47;
/// Generous, because the test machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(300);

/// How often the simulated kubelet updates the mounted ConfigMap.
const PROJECTION_INTERVAL: Duration = Duration::from_millis(200);

/// Only the polls are shortened. Certificates and rotation stages last until a test backdates them, so
/// none ends early on a busy machine.
const LIFETIMES: Lifetimes = Lifetimes {
    agent_check_interval: Duration::from_secs(1),
    secret_read_interval: Duration::from_secs(1),
    seen: Duration::from_secs(1),
    ..Lifetimes::SHIPPED
};

/// A mesh with its fake API server and kubelets.
struct Cluster {
    fake_api: FakeApi,
    admin: Client,
    dir: TempDir,
    octet: u8,
    agent_lifetimes: Lifetimes,
    subscriber: Subscriber,
    notifications: mpsc::Receiver<Notification>,
    tasks: Tasks,
    kubelets: Vec<HollowKubelet>,
    aggregators: Vec<Aggregator>,
    /// The CA with which each aggregator signs.
    signers: Vec<CurrentCa>,
    members: Vec<(Identity, Handle, Transport)>,
}

impl Cluster {
    async fn start(name: &str, nodes: u8) -> Self {
        let options = Options {
            namespaces: vec![NAMESPACE.to_owned()],
            ..Options::default()
        };
        let fake_api = FakeApi::start(options).await.unwrap();
        let admin = fake_api.client_named("test").unwrap();
        let dir = TempDir::with_prefix(name).unwrap();
        let (subscriber, notifications) = mpsc::channel(65_536);
        let mut cluster = Self {
            fake_api,
            admin,
            dir,
            octet: claim_subnet(192..=223).unwrap(),
            agent_lifetimes: LIFETIMES,
            subscriber: Subscriber::new(subscriber),
            notifications,
            tasks: Tasks::new(CancellationToken::new()),
            kubelets: Vec::new(),
            aggregators: Vec::new(),
            signers: Vec::new(),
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
                if let Some(text) = data.get(CA_CERTIFICATES) {
                    replace_file(&file, text.as_bytes()).unwrap();
                }
                sleep(PROJECTION_INTERVAL).await;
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
        let client = self.fake_api.client_named(USER_AGENT).unwrap();
        let store = TrustStore::new(client.clone(), NAMESPACE, CA);
        let mut ca = CaManager::new(identity.clone(), store, &dir, LIFETIMES);
        let credentials = ca.obtain().await;
        self.signers.push(ca.current());
        let cluster = identity.cluster.clone();
        let (registrar, enrolments) = Registrar::new(&ca, client, cluster.clone(), NAMESPACE);
        self.tasks.spawn_until_stop("registrar", registrar.run());
        self.tasks.spawn_until_stop("authority", ca.renew_forever());
        let election = ElectionConfig {
            namespace: NAMESPACE.to_owned(),
            lease: "swimlet-aggregator".to_owned(),
            identity: identity.name.to_string(),
            timing: Timing::default(),
        };
        let spec = aggregator::Spec {
            member: MemberSpec {
                enrolments: Some(enrolments),
                ..self.member(&identity, index, credentials, 0)
            },
            host: Some(format!("node-{index}").parse().unwrap()),
            restores_pods: true,
            marks_hung_hosts: true,
            monitors_pod_network: false,
            kube: KubeClientConfig::new(cluster, Mode::Enforce, election, index.into()),
            clients: Clients::from_config(self.fake_api.config(USER_AGENT)).unwrap(),
            subscriber: self.subscriber.clone(),
        };
        let aggregator = aggregator::assemble(spec, &mut self.tasks).await.unwrap();
        let (handle, transport) = (aggregator.member.clone(), aggregator.transport.clone());
        self.members.push((identity, handle, transport));
        self.aggregators.push(aggregator);
    }

    async fn add_node(&mut self, identity: Identity, index: u8) {
        let (enroller, transport) = self.add_node_without_renewal(identity, index).await;
        let renewal = enroller.renew_forever(transport);
        self.tasks.spawn_until_stop("renewal", renewal);
    }

    async fn add_node_without_renewal(
        &mut self,
        identity: Identity,
        index: u8,
    ) -> (Enroller, Transport) {
        let spec = KubeletSpec {
            zone: Some(format!("zone-{}", index % 3)),
            address: self.address(index),
            ..KubeletSpec::new(identity.name.as_str())
        };
        let kubelet = self.fake_api.kubelet(spec).await.unwrap();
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
        self.kubelets.push(kubelet);
        (enroller, transport)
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
    ) -> MemberSpec {
        let address = SocketAddr::new(self.address(index), mesh_port(identity.role));
        MemberSpec {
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

    fn certificate_file(&self, identity: &Identity) -> PathBuf {
        self.dir_of(identity).join("certificate.pem")
    }

    fn certificate(&self, identity: &Identity) -> String {
        std::fs::read_to_string(self.certificate_file(identity)).unwrap()
    }

    fn store(&self) -> TrustStore {
        TrustStore::new(self.admin.clone(), NAMESPACE, CA)
    }

    async fn stored_ca(&self) -> KeptCa {
        let store = self.store();
        store.open(|_| Ok::<_, !>(None)).await.unwrap()
    }

    /// Replaces a member's certificate by one of `ca` that is valid for the time `left`, and returns that.
    fn backdate_certificate(&self, identity: &Identity, ca: &KeptCa, left: Duration) -> String {
        let authority = Authority::from_pem(&ca.certificates, &ca.key).unwrap();
        let until = wall_clock() + left;
        let issued = authority.issue_between(identity, until - LIFETIMES.validity, until);
        let issued = issued.unwrap();
        let text = issued.certificate_pem + &issued.key_pem;
        replace_file(&self.certificate_file(identity), text.as_bytes()).unwrap();
        text
    }

    /// Gives every member a certificate of `ca` that is due, and waits until all use renewed ones.
    async fn renew_all(&self, ca: &KeptCa) {
        let identities = self.members.iter().map(|(identity, ..)| identity);
        let left = LIFETIMES.validity / 2;
        let backdate = |identity| (identity, self.backdate_certificate(identity, ca, left));
        let due = Vec::from_iter(identities.map(backdate));
        wait_until("all certificates are renewed", async || {
            due.iter()
                .all(|(identity, text)| self.certificate(identity) != *text)
        })
        .await;
        self.reload_all().await;
    }

    /// Makes the current stage of the rotation old enough to end.
    async fn backdate_stage(&self) {
        let backdate = |stored: Option<&KeptCa>| {
            let mut ca = stored.unwrap().clone();
            let (stage, _) = ca.rotation.as_ref().unwrap().split_once(' ').unwrap();
            ca.rotation = Some(format!("{stage} since 2000-01-01T00:00:00Z"));
            Ok::<_, !>(Some(ca))
        };
        self.store().open(backdate).await.unwrap();
    }

    /// Waits until the rotation is in `stage`, or over, and every member uses that stage's CAs.
    async fn reach_stage(&self, stage: Option<&str>) -> KeptCa {
        wait_until(&format!("the stage is {stage:?}"), async || {
            let ca = self.stored_ca().await;
            let is_current =
                |signer: &CurrentCa| signer.borrow().as_ref().unwrap().pem() == ca.certificates;
            ca.rotation.as_ref().and_then(|text| text.split(' ').next()) == stage
                && self.signers.iter().all(is_current)
                && std::fs::read_to_string(self.authorities()).unwrap() == ca.certificates
        })
        .await;
        self.reload_all().await;
        self.stored_ca().await
    }

    /// A transport would read its files only within 30 s.
    async fn reload_all(&self) {
        for (.., transport) in &self.members {
            transport.reload().await.unwrap();
        }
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

    /// Asserts that the CAs of each bundle accept every member's certificate.
    fn assert_trusted_by(&self, bundles: &[&KeptCa]) {
        for (identity, ..) in &self.members {
            let text = self.certificate(identity);
            for bundle in bundles {
                let credentials = Credentials::from_pem(&text, &text, &bundle.certificates);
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
        let notifications = notifications.filter(|event| Some(event.by) != ignored);
        let failed_members = notifications.filter_map(|event| match event.what {
            Activity::Mesh(MeshEvent::StateChanged { key, to, .. })
                if to.is_gone() && Some(key) != ignored =>
            {
                Some(format!("{key:?} {to}"))
            }
            _ => None,
        });
        failed_members.collect()
    }

    /// Asserts that neither step of a mark was taken. Without replicas, only its Event shows the first.
    async fn assert_nothing_marked(&self) {
        let mut patches = self.fake_api.requests();
        patches.retain(|request| {
            request.verb == Verb::Patch
                && request.resource == "nodes"
                && !request.user_agent.starts_with("kubelet/")
        });
        assert!(patches.is_empty(), "{patches:#?}");
        let events = Api::<Event>::all(self.admin.clone());
        let mut events = events.list(&ListParams::default()).await.unwrap().items;
        events.retain(|event| event.reason.as_deref() == Some("NodeMarkDelayed"));
        assert!(events.is_empty(), "{events:#?}");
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

/// Scenario 25: the CA is rotated, and every certificate is renewed in each stage. Members that are one
/// stage apart trust each other. No member is declared down, no node is marked, and links stay open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ca_rotation_does_not_disrupt_fifty_members() {
    let mut cluster = Cluster::start("rotation", NODES).await;
    wait_until("the mesh converges", async || cluster.is_converged().await).await;
    let old = cluster.stored_ca().await;
    cluster.failed_members(None);
    let links = cluster.links_opened();

    let rotate = json!({"metadata": {"annotations": {ROTATE_ANNOTATION: "a test"}}});
    let params = PatchParams::default();
    cluster
        .bundles()
        .patch(CA, &params, &Patch::Merge(rotate))
        .await
        .unwrap();
    let announced = cluster.reach_stage(Some("announced")).await;
    cluster.renew_all(&old).await;
    cluster.backdate_stage().await;
    let signing = cluster.reach_stage(Some("signing")).await;
    cluster.assert_trusted_by(&[&old, &announced, &signing]);

    cluster.renew_all(&old).await;
    cluster.backdate_stage().await;
    let new = cluster.reach_stage(None).await;
    assert!(!new.certificates.contains(old.certificates.trim()));
    cluster.assert_trusted_by(&[&announced, &signing, &new]);

    cluster.renew_all(&new).await;
    cluster.assert_trusted_by(&[&new]);
    wait_until("all are alive", async || cluster.is_converged().await).await;
    assert_eq!(cluster.failed_members(None), BTreeSet::new());
    cluster.assert_nothing_marked().await;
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
    let file = cluster.certificate_file(&twin);
    let credentials = Credentials::from_files(&file, &file, cluster.authorities());
    cluster.run_agent(&twin, 105, credentials, 0).await;
    wait_until("the duplicate name is detected 200 times", async || {
        let conflicts = cluster.members.iter();
        let conflicts = conflicts.map(|(_, _, transport)| transport.stats().links_of_namesakes);
        conflicts.sum::<u64>() > 200
    })
    .await;
    assert_eq!(cluster.failed_members(Some(&twin)), BTreeSet::new());
    cluster.assert_nothing_marked().await;

    cluster.tasks.stop.cancel();
}

/// A clock step can expire a certificate between two checks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_replaces_an_expired_certificate_before_its_next_check() {
    let mut cluster = Cluster::start("expiry", 0).await;
    cluster.agent_lifetimes.agent_check_interval = 2 * TIMEOUT;
    let agent = identity(Role::Agent, 1);
    let (enroller, transport) = cluster.add_node_without_renewal(agent.clone(), 1).await;
    let ca = cluster.stored_ca().await;
    let expiring = cluster.backdate_certificate(&agent, &ca, Duration::from_secs(3));
    let renewal = enroller.renew_forever(transport);
    cluster.tasks.spawn_until_stop("renewal", renewal);
    let is_replaced = async || cluster.certificate(&agent) != expiring;
    wait_until("the certificate is replaced", is_replaced).await;
    cluster.tasks.set.shutdown().await;
    std::fs::remove_dir_all(&cluster.dir).unwrap();
}

/// The machine keeps its disk, so its agent starts with the certificate of the deleted Node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_replaces_a_refused_certificate_before_its_next_check() {
    let mut cluster = Cluster::start("refused", 0).await;
    cluster.agent_lifetimes.agent_check_interval = 2 * TIMEOUT;
    let agent = identity(Role::Agent, 1);
    cluster.add_node(agent.clone(), 1).await;
    wait_until("the mesh converges", async || cluster.is_converged().await).await;
    let (old, nodes) = (
        cluster.certificate(&agent),
        Api::<k8s_openapi::api::core::v1::Node>::all(cluster.admin.clone()),
    );
    let mut node = nodes.get(agent.name.as_str()).await.unwrap();
    nodes
        .delete(agent.name.as_str(), &Default::default())
        .await
        .unwrap();
    (node.metadata.uid, node.metadata.resource_version) = (None, None);
    nodes.create(&PostParams::default(), &node).await.unwrap();
    // After a boot, the kubelet gets a token that names the new Node.
    cluster
        .mount_token(agent.name.as_str(), 2, &cluster.dir_of(&agent))
        .await;
    let transport = cluster.members.last().unwrap().2.clone();
    let has_rejoined = async || cluster.certificate(&agent) != old && transport.links() > 0;
    wait_until("the agent has links with a new certificate", has_rejoined).await;
    cluster.tasks.set.shutdown().await;
}
