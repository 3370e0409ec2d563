//! Measures the load of Leases and of swimlet on a real API server and etcd, while another client sends
//! requests too.

use std::sync::Arc;
use std::time::Duration;

use crate::swarm::{Plan, Server, Swarm, Tempo};
use anyhow::Context;
use clap::Args;
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams, WatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use swimlet_rig::{ControlPlane, Options as RigOptions, User, http_get, metric};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::reports;
use super::swarm::{Run, Span};
use crate::figures::{Figure, Findings, Phase, Series, Unit, percentile};
use crate::governor::governed;
use crate::hosts::{BESIDE, MEMBERS, runtime};
use crate::limits::{Limits, within};
use crate::machine::{ProcessWatch, Watch, now};
use crate::progress::Progress;
use crate::suites::How;

/// How often kubelets renew their Leases: a quarter of `nodeLeaseDurationSeconds`.
struct Regime {
    name: &'static str,
    period: Duration,
}

const LEASES: [Regime; 2] = [
    Regime {
        name: "default Leases",
        period: Duration::from_secs(10),
    },
    Regime {
        name: "480 s Leases",
        period: Duration::from_secs(120),
    },
];
/// The kubelet period when swimlet detects failures: long enough that no Lease is renewed during a measurement.
const NO_LEASES: Duration = Duration::from_hours(24);
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The interval between the background client's writes.
const NEIGHBOUR_EVERY: Duration = Duration::from_millis(100);
const NEIGHBOUR: &str = "somebody-else";
/// The interval between two points of the plot, in seconds.
const PICTURE_STEP_S: u32 = 5;
/// The wait before requests are counted, in which etcd compacts earlier writes.
const SETTLED: Duration = Duration::from_secs(20);
const LIMITS: Limits = Limits::of_time(Duration::from_hours(2));

/// The options of the `api` suite.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The number of nodes, each with its Lease and its agent; 5,000, or 60 in a quick run.
    #[arg(long)]
    nodes: Option<usize>,
    /// The duration of each measurement, in seconds; 200, or 20 in a quick run.
    #[arg(long)]
    rest: Option<u64>,
    /// Skip the zone failure.
    #[arg(long)]
    only_rest: bool,
}

pub(crate) fn run(
    how: &How,
    options: &Options,
    progress: &mut Progress,
) -> anyhow::Result<Findings> {
    let mut phases = Vec::new();
    if !how.quick && !options.only_rest {
        phases.push(reports::mass()?);
    }
    let (members, beside) = (runtime(MEMBERS)?, runtime(BESIDE)?);
    let tempo = Tempo::new(1.0);
    let measuring = measure(how, options, beside.handle(), tempo, &mut phases, progress);
    let outcome = members.block_on(within(LIMITS, governed(tempo, 1.0, measuring)));
    for runtime in [members, beside] {
        runtime.shutdown_background();
    }
    let findings = Findings {
        quick: how.quick,
        versions: vec![reports::kubernetes_version()?],
        phases,
        ..Findings::default()
    };
    findings.after(outcome)
}

/// Measures the same Nodes with swimlet, then without failure detection, and then with Leases.
async fn measure(
    how: &How,
    options: &Options,
    beside: &Handle,
    tempo: &'static Tempo,
    phases: &mut Vec<Phase>,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    progress.begin("a real API server starts", 1);
    let stage = Stage::build(how, options, beside).await?;
    let swimlet = stage.with_swimlet(tempo, phases, progress).await?;
    let nobody = stage.with("no failure detection", phases, progress).await?;
    let mut ratio = None;
    for regime in LEASES.iter().take(if how.quick { 1 } else { 2 }) {
        let _renewing = stage.renew_all(regime.period).await?;
        let leases = stage.with(regime.name, phases, progress).await?;
        // A cost below the idle baseline is noise and counts as zero. Slowed clocks send fewer requests, so scale
        // by the slowdown.
        let liveness = |cost: &Cost| (cost.cores() - nobody.cores()).max(0.0) * cost.slower;
        ratio = ratio.or(Some(liveness(&swimlet) / liveness(&leases)));
    }
    let figure = Figure::new(
        "API server and etcd CPU for liveness, relative to default Leases",
        Unit::Ratio,
        ratio,
    );
    phases.push(Phase {
        name: format!("{} nodes side by side", stage.nodes),
        figures: vec![figure.aim(0.02)],
        series: Vec::new(),
        load: phases.last().map(|phase| phase.load).unwrap_or_default(),
    });
    Ok(())
}

/// A real API server, and a background client that writes to it.
struct Stage {
    cluster: ControlPlane,
    client: Client,
    neighbour: Neighbour,
    beside: Handle,
    nodes: usize,
    /// The duration of each measurement.
    rest: Duration,
    only_rest: bool,
}

impl Stage {
    async fn build(how: &How, options: &Options, beside: &Handle) -> anyhow::Result<Self> {
        let cluster = ControlPlane::start(RigOptions {
            audit_bodies: false,
            // Compact often, so that a phase includes the compaction of its own writes.
            api_server_flags: vec![format!("--etcd-compaction-interval={}s", SETTLED.as_secs())],
            ..RigOptions::machine()
        })
        .await?;
        let namespace = ["create", "namespace", "swimlet-system"];
        cluster.try_kubectl(&namespace).await?;
        let client = cluster.client(&User::Admin).await?;
        let rest = options.rest.unwrap_or(if how.quick { 20 } else { 200 });
        Ok(Self {
            neighbour: Neighbour::start(client.clone(), beside).await?,
            cluster,
            client,
            beside: beside.clone(),
            nodes: options.nodes.unwrap_or(if how.quick { 60 } else { 5_000 }),
            rest: Duration::from_secs(rest),
            only_rest: options.only_rest,
        })
    }

    /// Runs swimlet on the nodes, and then crashes a zone unless `only_rest` is set. Returns the servers'
    /// steady-state cost, measured before the crash.
    async fn with_swimlet(
        &self,
        tempo: &'static Tempo,
        phases: &mut Vec<Phase>,
        progress: &mut Progress,
    ) -> anyhow::Result<Cost> {
        let plan = Plan {
            nodes: self.nodes,
            beside: self.beside.clone(),
            server: Server {
                kubeconfig: Some(self.cluster.kubeconfig(&User::Admin).await?),
                kubelet_period: NO_LEASES,
                shipped: None,
            },
            noting: false,
            threads: MEMBERS,
            threads_per_core: 1,
            tempo,
        };
        let span = Span::begin(tempo);
        let mut run = Run::new(Swarm::start(plan).await?, phases, progress);
        run.form(self.nodes, span).await?;
        run.progress.wait("the servers settle", SETTLED).await;
        let (span, servers) = (run.begin(), self.watch().await?);
        run.progress
            .begin("requests are counted", self.rest.as_secs());
        run.pass(self.rest).await;
        let mut cost = servers.seen(&self.neighbour).await?;
        cost.slower = span.slower();
        run.end_phase(self.phase("swimlet"), span, cost.figures());
        run.picture(cost.writes_over_time("swimlet"));
        if !self.only_rest {
            run.zone_dies().await?;
        }
        run.swarm.stop().await;
        Ok(cost)
    }

    /// Measures the servers' cost in a phase without swimlet.
    async fn with(
        &self,
        what: &str,
        phases: &mut Vec<Phase>,
        progress: &mut Progress,
    ) -> anyhow::Result<Cost> {
        progress.wait("the servers settle", SETTLED).await;
        let (watch, servers) = (Watch::start(), self.watch().await?);
        progress.wait(&self.phase(what), self.rest).await;
        let cost = servers.seen(&self.neighbour).await?;
        phases.push(Phase {
            name: self.phase(what),
            figures: cost.figures(),
            series: vec![cost.writes_over_time(what)],
            load: watch.load(),
        });
        Ok(cost)
    }

    fn phase(&self, watched_by: &str) -> String {
        format!("{} nodes with {watched_by}", self.nodes)
    }

    async fn watch(&self) -> anyhow::Result<Servers<'_>> {
        Servers::watch(&self.cluster, &self.neighbour).await
    }

    /// Renews the Leases of all nodes as their kubelets would, and watches them as the controller manager would,
    /// until the returned set is dropped.
    async fn renew_all(&self, period: Duration) -> anyhow::Result<JoinSet<()>> {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), LEASE_NAMESPACE);
        let all = leases.list(&ListParams::default()).await?.items;
        let count = all.len() as f64;
        let mut renewing = JoinSet::new();
        renewing.spawn_on(follow(leases.clone()), &self.beside);
        for (index, lease) in all.into_iter().enumerate() {
            let first = period.mul_f64(index as f64 / count);
            renewing.spawn_on(renew(leases.clone(), lease, period, first), &self.beside);
        }
        Ok(renewing)
    }
}

pub(super) async fn follow(leases: Api<Lease>) {
    loop {
        if let Ok(renewals) = leases.watch(&WatchParams::default(), "0").await {
            renewals.for_each(|_| std::future::ready(())).await;
        }
        sleep(NEIGHBOUR_EVERY).await;
    }
}

async fn renew(leases: Api<Lease>, mut lease: Lease, period: Duration, first: Duration) {
    let (name, how) = (lease.name_any(), PostParams::default());
    sleep(first).await;
    loop {
        let spec = lease.spec.get_or_insert_default();
        spec.renew_time = Some(MicroTime(Timestamp::now()));
        // A failed renewal is retried one period later, with the server's current version of the Lease.
        let renewed = leases.replace(&name, &how, &lease).await;
        match renewed {
            Ok(renewed) => lease = renewed,
            Err(_) => lease = leases.get(&name).await.unwrap_or(lease),
        }
        sleep(period).await;
    }
}

/// Measures the API server and etcd, starting when this value is created.
struct Servers<'a> {
    cluster: &'a ControlPlane,
    began: Timestamp,
    api_server: ProcessWatch,
    etcd: ProcessWatch,
    logged_bytes: f64,
}

/// The load on the API server and etcd, per second.
struct Cost {
    /// The time of each write for failure detection, in seconds since the measurement began.
    writes_s: Vec<f64>,
    seconds: f64,
    logged_bytes: f64,
    api_server_cores: f64,
    etcd_cores: f64,
    /// The latencies of the background client's writes, in milliseconds.
    neighbour_ms: Vec<f64>,
    /// How many times slower than the wall clock the clients' clocks ran.
    slower: f64,
}

impl<'a> Servers<'a> {
    async fn watch(cluster: &'a ControlPlane, neighbour: &Neighbour) -> anyhow::Result<Self> {
        neighbour.times().await;
        Ok(Self {
            cluster,
            began: Timestamp::now(),
            api_server: ProcessWatch::start(cluster.api_server()?.pid()),
            etcd: ProcessWatch::start(cluster.etcd()?.pid()),
            logged_bytes: logged_bytes(cluster).await?,
        })
    }

    async fn seen(&self, neighbour: &Neighbour) -> anyhow::Result<Cost> {
        let until = Timestamp::now();
        let since = |at: Timestamp| at.duration_since(self.began).as_secs_f64();
        let seconds = since(until);
        let (api_server, etcd) = (self.api_server.cpu_s(""), self.etcd.cpu_s(""));
        let logged = logged_bytes(self.cluster).await? - self.logged_bytes;
        let audit = self.cluster.audit()?.into_iter();
        let for_liveness = audit.filter(|event| {
            (self.began..until).contains(&event.received)
                && !["get", "list", "watch"].contains(&event.verb.as_str())
                && event.name != NEIGHBOUR
                && event.code < 300
        });
        Ok(Cost {
            writes_s: for_liveness.map(|event| since(event.received)).collect(),
            seconds,
            logged_bytes: logged / seconds,
            api_server_cores: api_server / seconds,
            etcd_cores: etcd / seconds,
            neighbour_ms: neighbour.times().await,
            slower: 1.0,
        })
    }
}

impl Cost {
    fn figures(&self) -> Vec<Figure> {
        let writes = self.writes_s.len() as f64 / self.seconds;
        vec![
            Figure::new("writes for liveness", Unit::PerSecond, writes),
            Figure::new("etcd log growth", Unit::BytesPerSecond, self.logged_bytes),
            Figure::new("API server CPU", Unit::Cores, self.api_server_cores),
            Figure::new("etcd CPU", Unit::Cores, self.etcd_cores),
            Figure::new(
                "background write latency, p99",
                Unit::Millis,
                percentile(&self.neighbour_ms, 99),
            ),
        ]
    }

    fn cores(&self) -> f64 {
        self.api_server_cores + self.etcd_cores
    }

    fn writes_over_time(&self, name: &str) -> Series {
        let step = f64::from(PICTURE_STEP_S);
        let steps = (self.seconds / step) as u32;
        let none = (0..steps).map(|at| (at * PICTURE_STEP_S, 0.0));
        let writes = self.writes_s.iter().map(|at| (at / step) as u32);
        let writes = writes.filter(|at| *at < steps);
        let writes = writes.map(|at| (at * PICTURE_STEP_S, 1.0 / step));
        Series::sums(name, none.chain(writes))
    }
}

/// Returns the bytes that etcd has appended to its write-ahead log since it started.
async fn logged_bytes(cluster: &ControlPlane) -> anyhow::Result<f64> {
    let page = http_get(cluster.etcd_address(), "/metrics").await?;
    metric(&page, "etcd_disk_wal_write_bytes_total")
}

/// A background client that writes to the same API server and records its latency.
struct Neighbour {
    /// The write latencies since they were last read, in milliseconds.
    times: Arc<Mutex<Vec<f64>>>,
    task: JoinHandle<()>,
}

impl Neighbour {
    #[expect(
        clippy::disallowed_methods,
        reason = "the task belongs to a benchmark, and ends with it"
    )]
    async fn start(client: Client, beside: &Handle) -> anyhow::Result<Self> {
        let maps: Api<ConfigMap> = Api::default_namespaced(client);
        let map = serde_json::from_value(json!({ "metadata": { "name": NEIGHBOUR } }))?;
        maps.create(&PostParams::default(), &map)
            .await
            .context("the background client's write failed")?;
        let times = Arc::new(Mutex::new(Vec::new()));
        let task = beside.spawn(write(maps, times.clone()));
        Ok(Self { times, task })
    }

    /// Returns the write latencies since the last call.
    async fn times(&self) -> Vec<f64> {
        std::mem::take(&mut *self.times.lock().await)
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn write(maps: Api<ConfigMap>, times: Arc<Mutex<Vec<f64>>>) {
    for count in 0_u64.. {
        let began = now();
        let patch = Patch::Merge(json!({ "data": { "count": count.to_string() } }));
        let written = maps.patch(NEIGHBOUR, &PatchParams::default(), &patch).await;
        let took = now().duration_since(began).as_secs_f64() * 1_000.0;
        // A failed write counts as infinitely slow.
        let took = written.map_or(f64::INFINITY, |_| took);
        times.lock().await.push(took);
        sleep(NEIGHBOUR_EVERY).await;
    }
}
