//! What 5,000 idle nodes cost the API server and etcd with node Leases off, compared with default Leases.
//!
//! It measures the CPU time and the etcd writes of each kind of request on a real control plane, in
//! alternating batches, and multiplies them by the rates at which 5,000 nodes send them.
//! `just proof-report` runs it for about five minutes and writes `target/reports/proof.json`.
//!
//! The targets apply to three API servers and etcd members, as a cluster of that size has. A single
//! one is measured too: it replicates no write, so the Leases that it saves are cheaper.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "a benchmark that cannot go on fails"
)]

use std::process::ExitCode;
use std::time::Duration;

use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenReview};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, ListParams, PostParams, WatchParams};
use kube::{Client, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{agent_pod, control_plane_with};
use swimlet_fixtures::kube_client::until;
use swimlet_report::{Limit, Run};
use swimlet_rig::{ControlPlane, NetworkMode, NodeSpec, Options, User};
use tokio::time::{Instant, sleep};

const NODES: f64 = 5_000.0;
const ROUNDS: u32 = 3;
/// Requests of one kind in a round. CPU time is counted in steps of 10 ms.
const BATCH: u32 = 1_000;
const IDLE: Duration = Duration::from_secs(10);
const NODE: &str = "node-1";
const NAMESPACE: &str = "swimlet-system";
const ACCOUNT: &str = "swimlet-agent";

/// A default Lease is renewed every 10 s, plus 2% of jitter on average.
const DEFAULT_LEASES_PER_S: f64 = NODES / 10.2;
/// Leases of one day are renewed every six hours, and the leader's Lease every 2 s.
const REMAINING_LEASES_PER_S: f64 = NODES / 21_600.0 + 0.5;
/// A kubelet caches a denial for 30 s, and the agent checks every 4 s.
const ACCESS_REVIEWS_PER_S: f64 = NODES / 32.0;
/// A kubelet caches a token for 2 min.
const TOKEN_REVIEWS_PER_S: f64 = NODES / 120.0;
/// A kubelet replaces a token of one hour after 80% of that time.
const TOKEN_REQUESTS_PER_S: f64 = NODES / 2_880.0;

/// What the API server and etcd have used, in total.
#[derive(Clone, Copy, Default)]
struct Usage {
    cpu_s: f64,
    etcd_writes: f64,
    wall_s: f64,
}

/// One node's requests.
struct Bench {
    cluster: ControlPlane,
    admin: Client,
    kubelet: Client,
    pod: Pod,
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Runtime::new().expect("a tokio runtime");
    let servers = |index| NodeSpec::new(&format!("server-{index}"));
    let replicated = Options {
        network: NetworkMode::Namespaces,
        control_plane_nodes: (1..=3).map(servers).collect(),
        controllers: vec!["serviceaccount-controller".to_owned()],
        ..Options::machine()
    };
    let figures = json!({
        "three_servers": runtime.block_on(measure(replicated)),
        "one_server": runtime.block_on(measure(Options::machine())),
    });
    Run::of_recipe("proof", &figures).finish(&limits(&figures["three_servers"]))
}

fn limits(figures: &Value) -> [Limit; 2] {
    let limit = |at: &str, max: f64| Limit::at_most(at, max, figures.pointer(at).cloned());
    [
        limit("/leases_off/etcd_writes_per_s", 1.0),
        limit("/cpu_of_default_leases", 0.15),
    ]
}

async fn measure(options: Options) -> Value {
    let bench = Bench::start(options).await;
    let mut lease = bench.watched_lease().await;
    let [mut idle, mut renewals, mut issued, mut tokens, mut access] = [Usage::default(); 5];
    for _ in 0..ROUNDS {
        bench.add_to(&mut idle, sleep(IDLE)).await;
        bench.add_to(&mut renewals, bench.renew(&mut lease)).await;
        // Each token is reviewed once: the API server's own cache of 10 s never helps a kubelet.
        let new = bench.add_to(&mut issued, bench.request_tokens()).await;
        let user = bench.add_to(&mut tokens, bench.review_tokens(new)).await;
        bench.add_to(&mut access, bench.review_access(&user)).await;
    }
    let kinds = [
        ("lease_renewal", renewals, REMAINING_LEASES_PER_S),
        ("token_request", issued, TOKEN_REQUESTS_PER_S),
        ("token_review", tokens, TOKEN_REVIEWS_PER_S),
        ("subject_access_review", access, ACCESS_REVIEWS_PER_S),
    ];
    let (mut requests, mut cores, mut writes) = (json!({}), 0.0, 0.0);
    for (name, usage, per_s) in kinds {
        let (cpu_s, etcd_writes) = usage.per_request(idle);
        cores += cpu_s * per_s;
        writes += etcd_writes * per_s;
        requests[name] =
            json!({"cpu_ms": cpu_s * 1e3, "etcd_writes": etcd_writes, "per_s_leases_off": per_s});
    }
    let default_cores = renewals.per_request(idle).0 * DEFAULT_LEASES_PER_S;
    let mut figures = json!({
        "requests_of_each_kind": ROUNDS * BATCH,
        "idle_cores": idle.cpu_s / idle.wall_s,
        "requests": requests,
        "default_leases": {"cores": default_cores, "etcd_writes_per_s": DEFAULT_LEASES_PER_S},
        "leases_off": {"cores": cores, "etcd_writes_per_s": writes},
        "cpu_of_default_leases": cores / default_cores,
    });
    figures["meets_targets"] = limits(&figures).iter().all(Limit::holds).into();
    figures
}

impl Usage {
    /// Returns the CPU seconds and the etcd writes of one request, without those of an idle server.
    /// A request makes a whole number of writes.
    fn per_request(self, idle: Self) -> (f64, f64) {
        let (requests, idle_share) = (f64::from(ROUNDS * BATCH), self.wall_s / idle.wall_s);
        let writes = (self.etcd_writes - idle.etcd_writes * idle_share) / requests;
        let cpu_s = (self.cpu_s - idle.cpu_s * idle_share) / requests;
        (cpu_s, writes.round().abs())
    }
}

impl Bench {
    /// Starts a control plane with swimlet's manifests, a Node and its agent pod.
    async fn start(options: Options) -> Self {
        let options = Options {
            audit_bodies: false,
            ..options
        };
        let cluster = control_plane_with(options).await;
        let admin = cluster.client(&User::Admin).await.unwrap();
        let kubelet = cluster.client(&User::node(NODE)).await.unwrap();
        let (nodes, create) = (Api::<Node>::all(admin.clone()), PostParams::default());
        let node = object(json!({"metadata": {"name": NODE}}));
        nodes.create(&create, &node).await.unwrap();
        let mut pod = agent_pod("swimlet-agent-1", NODE);
        let sources = json!([{"serviceAccountToken": {"path": "token"}}]);
        pod["spec"]["volumes"] = json!([{"name": "proof", "projected": {"sources": sources}}]);
        let pods = Api::<Pod>::namespaced(admin.clone(), NAMESPACE);
        let pod = pods.create(&create, &object(pod)).await.unwrap();
        let bench = Self {
            cluster,
            admin,
            kubelet,
            pod,
        };
        let is_known = async || bench.request_token().await.is_ok();
        until("the node authorizer knows the pod", is_known).await;
        bench
    }

    /// Creates the node's Lease, and watches Leases as a controller manager does.
    async fn watched_lease(&self) -> Lease {
        let node = Api::<Node>::all(self.admin.clone())
            .get(NODE)
            .await
            .unwrap();
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": NODE, "uid": node.uid()});
        let lease = object(json!({
            "metadata": {"name": NODE, "ownerReferences": [owner]},
            "spec": {"holderIdentity": NODE, "leaseDurationSeconds": 40},
        }));
        let all = Api::<Lease>::all(self.admin.clone());
        #[expect(clippy::disallowed_methods, reason = "the watch ends with the run")]
        tokio::spawn(async move {
            while let Ok(events) = all.watch(&WatchParams::default(), "0").await {
                events.count().await;
            }
        });
        let (leases, create) = (self.leases(), PostParams::default());
        leases.create(&create, &lease).await.unwrap()
    }

    fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.kubelet.clone(), "kube-node-lease")
    }

    async fn add_to<T>(&self, total: &mut Usage, work: impl Future<Output = T>) -> T {
        let revision = self.revision().await;
        let (cpu_s, began) = (self.cpu_s(), Instant::now());
        let result = work.await;
        total.cpu_s += self.cpu_s() - cpu_s;
        total.wall_s += began.elapsed().as_secs_f64();
        total.etcd_writes += self.revision().await - revision;
        result
    }

    fn cpu_s(&self) -> f64 {
        let processes = self.cluster.server_processes().unwrap().into_iter();
        let stats = processes.map(|it| format!("/proc/{}/stat", it.pid()));
        let stats = stats.map(|path| std::fs::read_to_string(path).unwrap());
        stats.map(|it| swimlet_report::cpu_of_s(&it, 2)).sum()
    }

    /// Returns etcd's revision, which each write raises by one.
    async fn revision(&self) -> f64 {
        let nodes = Api::<Node>::all(self.admin.clone());
        let list = nodes.list(&ListParams::default()).await.unwrap();
        list.metadata.resource_version.unwrap().parse().unwrap()
    }

    async fn renew(&self, lease: &mut Lease) {
        let (leases, update) = (self.leases(), PostParams::default());
        for _ in 0..BATCH {
            lease.spec.get_or_insert_default().renew_time = Some(MicroTime(Timestamp::now()));
            *lease = leases.replace(NODE, &update, lease).await.unwrap();
        }
    }

    async fn request_token(&self) -> kube::Result<String> {
        let (name, uid) = (self.pod.name_any(), self.pod.uid());
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid});
        let spec = json!({"audiences": [], "expirationSeconds": 3_600, "boundObjectRef": pod});
        let request: TokenRequest = object(json!({"metadata": {}, "spec": spec}));
        let accounts = Api::<ServiceAccount>::namespaced(self.kubelet.clone(), NAMESPACE);
        let create = PostParams::default();
        let issued = accounts.create_token_request(ACCOUNT, &create, &request);
        Ok(issued.await?.status.unwrap().token)
    }

    async fn request_tokens(&self) -> Vec<String> {
        let mut tokens = Vec::new();
        for _ in 0..BATCH {
            tokens.push(self.request_token().await.unwrap());
        }
        tokens
    }

    /// Returns the user of the last token.
    async fn review_tokens(&self, tokens: Vec<String>) -> Value {
        let (reviews, mut user) = (Api::<TokenReview>::all(self.kubelet.clone()), None);
        for token in tokens {
            let review = object(json!({"metadata": {}, "spec": {"token": token}}));
            let review = reviews.create(&PostParams::default(), &review).await;
            let status = review.unwrap().status.unwrap();
            assert_eq!(status.authenticated, Some(true), "{status:?}");
            user = status.user;
        }
        json!(user)
    }

    async fn review_access(&self, user: &Value) {
        let reviews = Api::<SubjectAccessReview>::all(self.kubelet.clone());
        let review = object(json!({"metadata": {}, "spec": {
            "user": user["username"], "uid": user["uid"],
            "groups": user["groups"], "extra": user["extra"],
            "resourceAttributes": {"verb": "get", "version": "v1", "resource": "nodes",
                                   "subresource": "stats", "name": NODE},
        }}));
        for _ in 0..BATCH {
            let review = reviews.create(&PostParams::default(), &review).await;
            assert!(!review.unwrap().status.unwrap().allowed);
        }
    }
}

fn object<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}
