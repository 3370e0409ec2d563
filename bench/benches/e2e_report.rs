//! What a client of a Service sees when a worker loses power: with Kubernetes' defaults, with
//! Kubernetes tuned, and with swimlet's defaults. Each has a real cluster of its own. The tuning is found
//! first, with nothing else running. Then swimlet is measured beside the other two, which take turns, because
//! three clusters saturate two cores.
//!
//! `just report e2e` runs it and writes `target/reports/e2e.json`.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a benchmark that cannot go on fails"
)]

use std::collections::BTreeSet;
use std::process::{Command, ExitCode};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use serde_json::{Value, json};
use swimlet_e2e::{Mode, NAMESPACE, PowerLoss, SOON, Setup, World, is_write, median};
use swimlet_report::{Limit, Run};
use swimlet_rig::{AuditEvent, Node, eventually};
use tokio::time::sleep;

const NODES: usize = 6;
const CONTROL_PLANE_NODES: usize = 3;
/// Each worker loses power twice.
const DEATHS: usize = 6;
/// The values of `--node-monitor-grace-period` to try, in seconds. The first stable one is measured.
const TUNED_GRACE_PERIODS: [u64; 7] = [5, 8, 10, 12, 15, 20, 30];
/// A tuning is stable if no living node is marked in this many losses of an API server.
const STABILITY_TRIALS: usize = 6;
/// How long a kubelet gets to watch again after its connection was closed.
const RECONNECT: Duration = Duration::from_secs(3);
/// How long Lease writes are counted, with all nodes up.
const STEADY: Duration = Duration::from_secs(40);
/// How much longer than the grace period a control-plane node stays off.
const OUTAGE_MARGIN: Duration = Duration::from_secs(15);

/// One cluster and its settings.
struct Candidate {
    world: World,
    lease_duration: Duration,
    grace_period: Duration,
}

#[tokio::main]
async fn main() -> ExitCode {
    let (tuned, tunings) = tune().await;
    let defaults = || Setup::new(NODES, CONTROL_PLANE_NODES);
    let swimlet = start(defaults(), true).await;
    let version = swimlet.world.client.apiserver_version().await;
    let runtime = tokio::runtime::Handle::current();
    let with_swimlet = tokio::task::spawn_blocking(move || runtime.block_on(swimlet.measure()));
    let tuned = tuned.measure().await;
    let in_tree = start(defaults(), false).await.measure().await;
    let with_swimlet = with_swimlet.await.unwrap();
    let figures = json!({
        "kubernetes": version.unwrap().git_version.trim_start_matches('v'),
        "kubelets": NODES,
        "in_tree": in_tree,
        "tunings": tunings,
        "tuned": tuned,
        "with_swimlet": with_swimlet,
    });
    let limits = [
        ("a worker", "false_marks"),
        ("an API server", "living_nodes_marked"),
    ]
    .map(|(victim, key)| {
        let what = format!("false marks with swimlet when {victim} fails");
        Limit::at_most(what, 0, figures["with_swimlet"][key].as_u64())
    });
    Run::of_recipe("e2e", &figures).finish(&limits)
}

/// The fastest stable tuning, and how each tuning that was tried fared.
async fn tune() -> (Candidate, Vec<Value>) {
    let mut tried = Vec::new();
    for seconds in TUNED_GRACE_PERIODS {
        let setup = Setup::new(NODES, CONTROL_PLANE_NODES).tuned(Duration::from_secs(seconds));
        let mut candidate = start(setup, false).await;
        let mut marked = 0;
        for _ in 0..STABILITY_TRIALS {
            if marked == 0 {
                marked = candidate.false_positives().await;
            }
        }
        eprintln!("grace period of {seconds} s: {marked} healthy nodes marked");
        tried.push(json!({ "grace_period_s": seconds, "living_nodes_marked": marked }));
        if marked == 0 {
            return (candidate, tried);
        }
    }
    panic!("no tuning was stable; is the machine busy? {tried:?}")
}

async fn start(setup: Setup, with_swimlet: bool) -> Candidate {
    Candidate {
        lease_duration: setup.nodes[0].lease_duration,
        grace_period: setup.options.node_monitor_grace_period,
        world: if with_swimlet {
            World::start(setup, Mode::Enforce).await
        } else {
            World::without_swimlet(setup).await
        },
    }
}

impl Candidate {
    async fn measure(mut self) -> Value {
        let service = self.world.deploy_web_servers(&self.world.nodes).await;
        let began = Timestamp::now();
        sleep(STEADY).await;
        // The kubelets' Leases, and swimlet's own.
        let is_renewal = |it: &AuditEvent| {
            it.resource == "leases"
                && ["kube-node-lease", NAMESPACE].contains(&&*it.namespace)
                && is_write(it)
        };
        let renewals = self.since(began, is_renewal).len() as f64;
        let lease_writes = renewals / Timestamp::now().duration_since(began).as_secs_f64();

        let (mut losses, mut false_marks, mut counted) = (Vec::new(), 0, began);
        for trial in 0..DEATHS {
            let node = self.world.victim(trial);
            losses.push(PowerLoss::measure(&self.world, &node, service).await);
            node.power_on().unwrap();
            self.world.wait_ready(node.name(), "True", None).await;
            self.world.wait_endpoint(&node, true).await;
            let since = std::mem::replace(&mut counted, Timestamp::now());
            false_marks += self.others_marked(since, &node);
            // So that the losses fall into different phases of the Lease's period.
            sleep(self.lease_duration / 4 * trial as u32 / DEATHS as u32).await;
        }
        let mut figures = figures(&losses);
        figures["lease_duration_s"] = json!(self.lease_duration.as_secs());
        figures["grace_period_s"] = json!(self.grace_period.as_secs());
        figures["lease_writes_per_s"] = json!(lease_writes);
        figures["false_marks"] = json!(false_marks);
        figures["living_nodes_marked"] = json!(self.false_positives().await);
        figures
    }

    /// The test of stability: how many living nodes become Unknown when one API server of three
    /// loses power. The load balancer closes its connections after about 6 s, and the active
    /// controller manager is on another node. Afterwards the cluster is whole again.
    async fn false_positives(&mut self) -> usize {
        let node = self.standby_control_plane_node().await;
        self.connect_a_worker_to(&node).await;
        let began = Timestamp::now();
        node.cut_power().unwrap();
        sleep(self.grace_period + OUTAGE_MARGIN).await;
        // Until the dead node is marked, no living one was at risk either.
        self.world.wait_ready(node.name(), "Unknown", None).await;
        let marked = self.others_marked(began, &node);
        node.power_on().unwrap();
        self.world.reconnect().await;
        self.world.control_plane.wait_api_servers().await.unwrap();
        for node in &self.world.nodes {
            self.world.wait_ready(node.name(), "True", None).await;
        }
        marked
    }

    /// Reconnects the workers until one's kubelet uses the API server on `server`. Only such a kubelet
    /// is at risk, and none returns by itself to a server that has failed.
    async fn connect_a_worker_to(&self, server: &Node) {
        let control_plane = &self.world.control_plane;
        let workers = self.world.workers();
        let balancer = control_plane.address().to_string();
        let is_from_a_worker = |watch: &AuditEvent| {
            let node = watch.user.strip_prefix("system:node:");
            workers.iter().any(|worker| node == Some(worker.name()))
        };
        let reconnect = async || {
            let earlier = control_plane.watches_begun(server)?.len();
            for worker in workers {
                worker.run(Command::new("ss").args(["--kill", "--tcp", "dst", &balancer]))?;
            }
            sleep(RECONNECT).await;
            let watches = control_plane.watches_begun(server)?.split_off(earlier);
            Ok(watches.iter().any(is_from_a_worker).then_some(()))
        };
        let what = format!("a worker's kubelet to connect to {}", server.name());
        eventually(SOON, &what, reconnect).await.unwrap();
    }

    /// Counts the nodes that became Unknown since `began`, except for the dead one.
    fn others_marked(&self, began: Timestamp, dead: &Node) -> usize {
        let sets_unknown = |it: &AuditEvent| {
            let conditions = it
                .response
                .as_ref()
                .map(|node| &node["status"]["conditions"]);
            let mut conditions = conditions.and_then(Value::as_array).into_iter().flatten();
            it.resource == "nodes"
                && conditions.any(|it| it["type"] == "Ready" && it["status"] == "Unknown")
        };
        let marked = self.since(began, sets_unknown).into_iter();
        let mut marked: BTreeSet<_> = marked.map(|it| it.name).collect();
        assert!(marked.remove(dead.name()), "the audit log lacks the mark");
        marked.len()
    }

    async fn standby_control_plane_node(&self) -> Node {
        let leases = Api::<Lease>::namespaced(self.world.client.clone(), "kube-system");
        let lease = leases.get("kube-controller-manager").await.unwrap();
        let active = lease.spec.unwrap().holder_identity.unwrap();
        let mut nodes = self.world.nodes[..CONTROL_PLANE_NODES].iter();
        nodes
            .rfind(|it| !active.starts_with(it.name()))
            .unwrap()
            .clone()
    }

    fn since(&self, began: Timestamp, wanted: impl Fn(&AuditEvent) -> bool) -> Vec<AuditEvent> {
        let audit = self
            .world
            .control_plane
            .audit_where(|it| it.received >= began && wanted(it));
        audit.unwrap()
    }
}

fn figures(losses: &[PowerLoss]) -> Value {
    let figure = |of: &dyn Fn(&PowerLoss) -> u128| {
        let mut all: Vec<_> = losses.iter().map(of).collect();
        all.sort_unstable();
        json!({ "p50": median(&all), "max": all.last(), "all": all })
    };
    let milliseconds =
        |it: &PowerLoss| Vec::from_iter(it.failed_requests.iter().map(Duration::as_millis));
    json!({
        "deaths": losses.len(),
        "crash_to_unknown_ms": figure(&|it| it.unknown.as_millis()),
        "crash_to_tainted_ms": figure(&|it| it.tainted.as_millis()),
        "crash_to_pod_not_ready_ms": figure(&|it| it.pod_not_ready.as_millis()),
        "crash_to_endpoint_gone_ms": figure(&|it| it.endpoint_gone.as_millis()),
        "failed_requests": figure(&|it| it.failed_requests.len() as u128),
        "failed_requests_at_ms": Vec::from_iter(losses.iter().map(milliseconds)),
    })
}
