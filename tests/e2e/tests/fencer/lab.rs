//! An API server, a fencer, BMCs, and a fake aggregator that lets the machines act.

use std::collections::BTreeMap;
use std::future::ready;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::{StreamExt, stream};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::DeleteParams;
use kube::{Api, Client};
use serde_json::{Value, json};
use swimlet_e2e::fencing::{self, AGENTS, Bmcs, PASSWORD};
use swimlet_e2e::{NAMESPACE, Release, SOON};
use swimlet_fixtures::control_plane::{self, base, make_running};
use swimlet_policy::NodeLivenessPolicy;
use swimlet_rig::{ControlPlane, Options, Process, User, eventually, http_get, metric};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit, mpsc, oneshot, watch};

use crate::machine::{Machine, Script};

/// The name of the fake aggregator and of its node.
const LEADER: &str = "leader";

/// Shares of the machine: a lab takes one, or all.
const SHARES: u32 = 64;
static CPU: Semaphore = Semaphore::const_new(SHARES as usize);

pub(crate) const WRONG_PASSWORD: &str = "wrong-password";

/// The fencer's request for a node's report, and the way to answer it.
type Query = (String, oneshot::Sender<Value>);

pub(crate) struct Lab {
    pub(crate) cluster: ControlPlane,
    pub(crate) client: Client,
    pub(crate) bmcs: Bmcs,
    pub(crate) machines: BTreeMap<String, Mutex<Machine>>,
    /// Every fencer so far. The last one runs.
    pub(crate) fencers: Mutex<Vec<Process>>,
    /// The aggregator's `/v1/verdicts`, whose `brakes` are also those of its status.
    pub(crate) verdicts: watch::Sender<Value>,
    /// The nodes in the aggregator's `/v1/delays`. The fencer's report removes one.
    pub(crate) delayed: watch::Sender<Vec<String>>,
    _cpu: SemaphorePermit<'static>,
}

/// The start of one of three blocks of 100 ports. Clusters in one process are three ports apart.
fn ports(cluster: &ControlPlane, block: u16) -> SocketAddr {
    let api = cluster.address();
    (api.ip(), 21_000 + (api.port() % 100 + block) * 100).into()
}

fn fencer() -> User {
    User::service_account(NAMESPACE, "swimlet-fencer")
}

impl Lab {
    /// Starts with running machines that swimlet has marked, each with one pod.
    pub(crate) async fn start(scripts: Vec<(String, Script)>) -> Self {
        Self::start_with_shares(scripts, 1).await
    }

    /// The same while no other lab runs. Many fence agents at once take a core, and each has 10 s.
    pub(crate) async fn start_alone(scripts: Vec<(String, Script)>) -> Self {
        Self::start_with_shares(scripts, SHARES).await
    }

    async fn start_with_shares(scripts: Vec<(String, Script)>, shares: u32) -> Self {
        Release::current();
        let cpu = CPU.acquire_many(shares).await.unwrap();
        let mut options = Options::machine();
        options.controllers = vec!["garbage-collector-controller".to_owned()];
        let cluster = ControlPlane::start(options).await.unwrap();
        control_plane::apply(&cluster, "-k", &base().join("../overlays/fencer")).await;
        let established = "wait --for=condition=Established crd --all";
        cluster.kubectl(established).await;
        let client = cluster.client(&User::Admin).await.unwrap();
        let names = scripts.iter().map(|(name, _)| name.clone()).collect();
        let bmcs = Bmcs::start(cluster.host(), ports(&cluster, 0).port(), names).await;
        bmcs.store_secrets(&client, "", PASSWORD).await;
        let mut machines = BTreeMap::new();
        for (name, script) in scripts {
            let machine = Machine::create(&client, &name, script).await;
            machines.insert(name, Mutex::new(machine));
        }
        Self {
            cluster,
            client,
            bmcs,
            machines,
            fencers: Mutex::default(),
            verdicts: watch::Sender::new(json!({"brakes": []})),
            delayed: watch::Sender::default(),
            _cpu: cpu,
        }
    }

    /// Applies a policy that fences all machines at once.
    pub(crate) async fn set_policy(&self, methods: Value, power_on: &str) {
        self.set_policy_with_cooldown(methods, power_on, 0).await;
    }

    pub(crate) async fn set_policy_with_cooldown(
        &self,
        methods: Value,
        power_on: &str,
        seconds: u32,
    ) {
        let names = Vec::from_iter(self.machines.keys().map(String::as_str));
        let mut policy = fencing::policy(&names, Value::Null, "Enforce", power_on);
        let fencing = &mut policy["spec"]["fencing"];
        fencing["methods"] = methods;
        fencing["maxFenced"] = json!(names.len());
        fencing["powerOffDelaySeconds"] = json!(0);
        fencing["cooldownSeconds"] = json!(seconds);
        self.cluster.apply(&policy).await.unwrap();
    }

    /// Stores the Secrets `swimlet-fencing-wrong` and `ipmi-wrong`, and lets the fencer read them.
    pub(crate) async fn store_wrong_secrets(&self) {
        self.bmcs
            .store_secrets(&self.client, "-wrong", WRONG_PASSWORD)
            .await;
        let secrets = [
            "swimlet-fencing",
            "swimlet-fencing-wrong",
            "ipmi",
            "ipmi-wrong",
        ];
        let rules = json!([{"op": "replace", "path": "/rules/0/resourceNames", "value": secrets}]);
        let allow =
            format!("-n {NAMESPACE} patch role swimlet-fencer-secrets --type=json -p {rules}");
        self.cluster.kubectl(&allow).await;
    }

    /// Waits for the policy to have warnings, and returns each as `METHOD REASON`.
    pub(crate) async fn warnings(&self) -> Vec<String> {
        let policies = Api::<NodeLivenessPolicy>::all(self.client.clone());
        let checked = async || {
            Ok(policies
                .get("workers")
                .await?
                .status
                .and_then(|status| status.fencing))
        };
        let check = eventually(SOON, "the policy to be checked", checked).await;
        let warnings = check.unwrap().warnings.into_iter();
        warnings
            .map(|warning| format!("{} {}", warning.method, warning.reason))
            .collect()
    }

    /// Kills the fencer, if one runs, and starts another that need not wait for the Lease.
    pub(crate) async fn restart_fencer(&self) {
        let mut fencers = self.fencers.lock().await;
        if let Some(old) = fencers.last() {
            assert!(old.is_running(), "the fencer has exited: {}", old.log());
            old.kill().unwrap();
            let leases = Api::<Lease>::namespaced(self.client.clone(), NAMESPACE);
            let _ = leases
                .delete("swimlet-fencer", &DeleteParams::default())
                .await;
        }
        let token = self.cluster.folder().join("token");
        std::fs::write(&token, "unchecked").unwrap();
        let kubeconfig = self.cluster.kubeconfig(&fencer()).await.unwrap();
        let mut command = Command::new(&Release::current().program);
        command.args([
            "fencer",
            "--node-name=fencer",
            "--fence-agents",
            &AGENTS.join(","),
        ]);
        command.arg(format!("--admin-bind={}", ports(&self.cluster, 1)));
        command.arg("--kubeconfig").arg(kubeconfig);
        command.arg("--token-file").arg(token);
        fencers.push(self.cluster.host().spawn("fencer", &command).unwrap());
    }

    /// Waits for one of the fencer's metrics to have this value.
    pub(crate) async fn wait_metric(&self, series: &str, value: usize) {
        eventually(SOON, &format!("{series} to be {value}"), async || {
            let page = http_get(ports(&self.cluster, 1), "/metrics").await?;
            let seen = metric(&page, series)?;
            anyhow::ensure!(seen == value as f64, "the metric is {seen}");
            Ok(Some(()))
        })
        .await
        .unwrap();
    }

    /// Starts the fencer, and runs `test` while the aggregator and the machines respond.
    pub(crate) async fn run(&self, test: impl Future<Output = ()>) {
        let listener = TcpListener::bind((self.cluster.address().ip(), 0)).await;
        let listener = listener.unwrap();
        self.announce_aggregator(listener.local_addr().unwrap())
            .await;
        self.restart_fencer().await;
        let (sender, mut queries) = mpsc::channel::<Query>(64);
        let (verdicts, breakers) = (self.verdicts.subscribe(), self.verdicts.subscribe());
        let status = move || {
            let edge = json!({"api_answers": true, "nodes_fresh": true});
            json!({"edge": edge, "brakes": breakers.borrow()["brakes"]})
        };
        let router = Router::new()
            .route("/v1/status", get(move || ready(Json(status()))))
            .route(
                "/v1/verdicts",
                get(move || ready(Json(verdicts.borrow().clone()))),
            )
            .route("/v1/nodes/{name}", get(report))
            .with_state(sender)
            .route("/v1/delays", get(list_delays))
            .route("/v1/delays/{name}", post(end_delay))
            .with_state(self.delayed.clone());
        // Not in the handler, which is cancelled when the fencer is killed.
        let queries = stream::poll_fn(|context| queries.poll_recv(context));
        let answers = queries.for_each_concurrent(None, |(name, reply)| async move {
            let mut machine = self.machines[&name].lock().await;
            let standing = machine.on_query(self).await;
            let member = machine.agent_left_ms.map(|_| json!({"state": "left"}));
            let report = json!({
                "told_by": LEADER, "leads": true, "standing": standing, "member": member,
                "planned": machine.is_planned,
            });
            let _ = reply.send(report);
        });
        let power = async {
            loop {
                for machine in self.machines.values() {
                    machine.lock().await.apply_bmc_command(self).await;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = test => {}
            result = axum::serve(listener, router) => result.unwrap(),
            () = answers => unreachable!("the router has a sender"),
            () = power => {}
        }
        for machine in self.machines.values() {
            machine.lock().await.assert_no_double_run().await;
        }
    }

    async fn announce_aggregator(&self, address: SocketAddr) {
        let pods = Api::namespaced(self.client.clone(), NAMESPACE);
        let labels = json!({"app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": "aggregator"});
        let port = json!({"name": "admin", "containerPort": address.port()});
        let pod = json!({"metadata": {"name": LEADER, "labels": labels}, "spec": {
            "nodeName": LEADER,
            "containers": [{"name": "swimlet", "image": "registry.example/a:1", "ports": [port]}],
        }});
        make_running(&pods, pod).await;
        let ip = json!({"status": {"podIP": address.ip(), "podIPs": [{"ip": address.ip()}]}});
        let patch = format!("-n {NAMESPACE} patch pod {LEADER} --subresource=status -p {ip}");
        self.cluster.kubectl(&patch).await;
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": "swimlet-aggregator", "namespace": NAMESPACE},
            "spec": {"holderIdentity": format!("{LEADER}_0")},
        });
        self.cluster.apply(&lease).await.unwrap();
    }
}

async fn report(
    State(queries): State<mpsc::Sender<Query>>,
    Path(name): Path<String>,
) -> Json<Value> {
    let (reply, answer) = oneshot::channel();
    let _ = queries.send((name, reply)).await;
    Json(answer.await.unwrap_or_default())
}

async fn list_delays(State(delayed): State<watch::Sender<Vec<String>>>) -> Json<Value> {
    Json(json!({"leads": true, "nodes": *delayed.borrow()}))
}

async fn end_delay(State(delayed): State<watch::Sender<Vec<String>>>, Path(name): Path<String>) {
    delayed.send_modify(|nodes| nodes.retain(|node| *node != name));
}
