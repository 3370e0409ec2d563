//! Measures swimlet as shipped, with node Leases off: agents that enrol and run the proof check, and three
//! aggregator processes on a real API server.

mod aggregators;
mod crashes;
mod faults;
mod health;
mod monitor;
mod options;
mod overload;
mod server;

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use futures::FutureExt;
use kube::Api;
use swimlet_rig::{ControlPlane, User, output_of, target_dir};

use super::swarm::{HOSTS, Run, Span};
use super::{How, api};
use crate::figures::{Figure, Findings, Phase, Unit};
use crate::governor::governed_within;
use crate::hosts::{BESIDE, MEMBERS, runtime};
use crate::limits::{Limits, within};
use crate::machine::{ProcessWatch, Watch, resident_of_mb};
use crate::progress::Progress;
use crate::swarm::{Kubelets, Plan, Server, Swarm, Tempo, Volumes, node_name};
use crate::table;
use aggregators::{Aggregator, Resources};
use monitor::Monitor;
pub(crate) use options::Options;
use options::Step;

/// The agents' UDP buffer, as in many distributions. In a larger one, a starved agent queues handshakes that have
/// long timed out, and never catches up.
const RECEIVE_BUFFER: usize = 208 * 1_024;
const RECOVERY_MAX: Duration = Duration::from_mins(5);
/// For this long after a node recovers, the aggregators are slower to mark it.
const SETTLED: Duration = Duration::from_secs(30);
/// Longer than a proof of life lasts, plus the grace period after which its lack marks a node.
const FALSE_MARK_WINDOW: Duration = Duration::from_secs(90);
const DEFAULT_LEASE: Duration = Duration::from_secs(40);
/// Six renewals of each default Lease.
const LEASES_MEASURED: Duration = Duration::from_mins(1);
const LIMITS: Limits = Limits::of_time(Duration::from_hours(3));

/// A running cluster.
struct Scale<'a> {
    run: Run<'a>,
    options: &'a Options,
    quick: bool,
    nodes: usize,
    cluster: &'a ControlPlane,
    kubelets: &'a Kubelets,
    aggregators: Vec<Aggregator>,
    resources: Resources,
    monitor: Monitor,
    /// The datagrams per second of the idle cluster, once a phase has needed them.
    idle_traffic: Option<f64>,
    /// How often each zone has failed.
    zone_failures: [usize; HOSTS],
    /// The number of workers that have crashed. Each trial takes the next ones.
    crashed: usize,
    /// The CPU use of the API server and etcd in the idle phase.
    idle_cores: Option<f64>,
}

pub(crate) fn run(how: &How, options: &Options, progress: &mut Progress) -> Result<Findings> {
    let release = format!(
        "{}-unknown-linux-musl/release/swimlet",
        std::env::consts::ARCH
    );
    let binary = options.binary.clone().unwrap_or(target_dir().join(release));
    let version = output_of(Command::new(&binary).arg("--version"))
        .context("build the aggregators' binary with `tests/run --prepare`, or pass --binary")?;
    swimlet_transport::RECEIVE_BUFFER_LIMIT.get_or_init(|| RECEIVE_BUFFER);
    let (beside, mut phases) = (runtime(BESIDE)?, Vec::new());
    let mut versions = vec![version.trim().to_owned()];
    let outcome = beside.block_on(within(LIMITS, async {
        progress.begin("a real API server starts", 1);
        let cluster = server::install().await?;
        let server = cluster
            .client(&User::Admin)
            .await?
            .apiserver_version()
            .await?;
        versions.insert(0, format!("Kubernetes {}", server.git_version));
        let outcome = measure(how, options, &cluster, &binary, &mut phases, progress).await;
        let mut figures = phases.iter().flat_map(|phase| &phase.figures);
        if outcome.is_err() || !figures.all(Figure::holds) {
            cluster.keep_logs();
        }
        outcome
    }));
    beside.shutdown_background();
    let findings = Findings {
        quick: how.quick,
        versions,
        phases,
        ..Findings::default()
    };
    findings.after(outcome)
}

async fn measure(
    how: &How,
    options: &Options,
    cluster: &ControlPlane,
    binary: &Path,
    phases: &mut Vec<Phase>,
    progress: &mut Progress,
) -> Result<()> {
    let nodes = usize::from(options.nodes.unwrap_or(if how.quick { 30 } else { 1_000 }));
    let tempo = if options.is_real_time() {
        Tempo::of_machine()
    } else {
        Tempo::new(1.0)
    };
    let volumes = Volumes::create()?;
    let (kubelets, serving) = Kubelets::new(cluster, nodes, &volumes, tempo).await?;
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(serving);
    server::raise_grace_period(&kubelets.admin).await?;
    let swarm = Swarm::start(Plan {
        nodes,
        beside: tokio::runtime::Handle::current(),
        server: Server {
            kubeconfig: Some(cluster.kubeconfig(&User::Admin).await?),
            shipped: Some(kubelets.clone()),
            ..Server::default()
        },
        threads: MEMBERS,
        threads_per_core: options.threads_per_core(),
        noting: false,
        tempo,
    })
    .await?;
    if !options.is_real_time() {
        swarm.prefer_agents();
    }
    let millicores = options.aggregator_millicores;
    let aggregators = Aggregator::start_all(cluster, swarm.hosts(), binary, millicores).await?;
    let mut scale = Scale {
        monitor: Monitor::start(cluster, &aggregators, kubelets.clone(), tempo)?,
        aggregators,
        idle_traffic: None,
        zone_failures: [0; HOSTS],
        resources: Resources::read(&kubelets.admin).await?,
        run: Run::new(swarm, phases, progress),
        options,
        quick: how.quick,
        nodes,
        cluster,
        kubelets: &kubelets,
        crashed: 0,
        idle_cores: None,
    };
    let outcome = scale.run_mesh().await;
    // Default Leases need only the Nodes, so they are measured after a failure too.
    if options.includes(Step::Leases) && scale.run.swarm.nodes() == nodes {
        return outcome.and(scale.default_leases().await);
    }
    outcome
}

impl Scale<'_> {
    async fn run_mesh(&mut self) -> Result<()> {
        let options = self.options;
        self.attempt(async |scale| scale.governed(Self::start).await)
            .await?;
        if let Some(millicores) = options.aggregator_millicores {
            for aggregator in &mut self.aggregators {
                aggregator.limit_cpu(millicores)?;
            }
        }
        for &step in Step::value_variants()
            .iter()
            .filter(|step| options.includes(**step))
        {
            let trials = match step {
                Step::Stall | Step::UdpLoss | Step::Zone | Step::Restart => {
                    options.trials.unwrap_or(1)
                }
                _ => 1,
            };
            for _ in 0..trials {
                self.attempt(async |scale| scale.run_step(step).await)
                    .await?;
            }
        }
        Ok(())
    }

    async fn run_step(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Idle => self.governed(Self::idle).await,
            Step::One | Step::Ten | Step::Leader => self.crashes(step).boxed_local().await,
            Step::Aggregators => self.governed(Self::lose_aggregators).await,
            Step::Stall => self.governed(Self::stall).await,
            Step::UdpLoss => self.governed(Self::lose_udp).await,
            Step::Zone => self.governed(Self::lose_zone).await,
            Step::Restart => self.governed(Self::restart_agents).await,
            Step::Leases => Ok(()),
        }
    }

    /// Runs a phase. If it fails before it has recorded anything, its load and its false marks are still recorded.
    async fn attempt(&mut self, phase: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let span = self.run.begin();
        let recorded = self.run.phases.len();
        let outcome = phase(self).await;
        if outcome.is_err() && self.run.phases.len() == recorded {
            self.record("an aborted phase", span, Vec::new());
        }
        outcome
    }

    /// Runs `work` while a saturated machine slows the agents' clocks, as far as the options allow.
    async fn governed<T>(&mut self, work: impl AsyncFnOnce(&mut Self) -> T) -> T {
        let options = self.options;
        let tempo = self.run.swarm.tempo();
        let working = work(self).boxed_local();
        if options.is_real_time() {
            return working.await;
        }
        governed_within(tempo, 1.0..=options.max_slowdown.into(), working).await
    }

    async fn start(&mut self) -> Result<()> {
        let (span, nodes) = (self.run.begin(), self.nodes);
        server::mount_ca(self.kubelets).await?;
        self.run
            .progress
            .begin("nodes join and enrol", nodes as u64);
        let Run {
            swarm, progress, ..
        } = &mut self.run;
        swarm
            .add_in_waves(nodes, self.options.wave.into(), |joined| {
                progress.reached(joined)
            })
            .await?;
        let started = span.watch.seconds();
        let converged = self.recover(SETTLED).await?;
        self.kubelets.finish_start();
        let enrolled = self
            .views()
            .iter()
            .flatten()
            .map(|view| view.enrolled)
            .sum();
        let mut figures = vec![
            Figure::new("until all nodes are started", Unit::Seconds, started),
            Figure::count("agents not enrolled", nodes.saturating_sub(enrolled)).must(0.0),
        ];
        for (what, kind) in [
            ("a Node", "nodes"),
            ("an agent pod", "namespaces/swimlet-system/pods"),
        ] {
            let object = self
                .kubelets
                .admin
                .get(&format!("/api/v1/{kind}/{}", node_name(0)))
                .await?;
            figures.push(Figure::new(
                format!("{what} as JSON"),
                Unit::Kilobytes,
                object.len() as f64 / 1e3,
            ));
        }
        self.end("start", span, figures, converged)
    }

    async fn idle(&mut self) -> Result<()> {
        let span = self.run.begin();
        let time =
            Duration::from_secs(
                self.options
                    .rest
                    .unwrap_or(if self.quick { 35 } else { 600 }),
            );
        let processes = Vec::from_iter(
            self.aggregators
                .iter()
                .map(|aggregator| aggregator.process.pid()),
        );
        let watches = Vec::from_iter(processes.iter().copied().map(ProcessWatch::start));
        let load =
            server::load(self.cluster, &self.kubelets.admin, time, self.run.progress).await?;
        self.idle_cores = Some(load.cores);
        let cores = watches
            .iter()
            .map(|watch| watch.cpu_s("") / span.watch.seconds());
        let cores = Figure::new(
            "aggregator CPU, maximum",
            Unit::Cores,
            cores.reduce(f64::max),
        );
        let memory = processes.into_iter().map(resident_of_mb).reduce(f64::max);
        let mut figures = vec![self.timed(load.liveness_writes, 1.0)];
        figures.extend(load.others);
        figures.extend([
            self.timed(cores, self.resources.cores),
            Figure::new("aggregator memory, maximum", Unit::Megabytes, memory)
                .must(self.resources.memory_mb),
        ]);
        let recovered = self.recover(Duration::ZERO).await?;
        self.end("idle with Leases off", span, figures, recovered)
    }

    async fn lose_aggregators(&mut self) -> Result<()> {
        let (span, leader) = (self.run.begin(), self.leader().await?);
        for lost in [leader, (leader + 1) % HOSTS] {
            self.aggregators[lost].freeze()?;
        }
        let recovered = self.recover(FALSE_MARK_WINDOW).await?;
        let peak = self.aggregators[(leader + 2) % HOSTS].peak_mb().ok();
        let peak = Figure::new("peak memory of the last aggregator", Unit::Megabytes, peak);
        let figures = vec![peak.must(self.resources.limit_mb / 2.0)];
        self.end("two aggregators are lost", span, figures, recovered)?;

        let span = self.run.begin();
        self.kill_aggregators()?;
        self.aggregators
            .iter_mut()
            .try_for_each(Aggregator::restart)?;
        let recovered = self.recover(FALSE_MARK_WINDOW).await?;
        self.end("all aggregators restart", span, Vec::new(), recovered)
    }

    async fn default_leases(self) -> Result<()> {
        self.kill_aggregators()?;
        let time = self.shortened(LEASES_MEASURED);
        let Run {
            swarm,
            progress,
            phases,
            ..
        } = self.run;
        drop((swarm, self.monitor));
        // A controller manager watches them.
        let leases = Api::all(self.cluster.client(&User::Admin).await?);
        let measuring = async {
            progress.wait("default Leases begin", time / 4).await;
            (
                Watch::start(),
                server::load(self.cluster, &self.kubelets.admin, time, progress).await,
            )
        };
        let (watch, load) = tokio::select! {
            measured = measuring => measured,
            () = self.kubelets.renew_leases(DEFAULT_LEASE) => bail!("the Lease renewals stopped"),
            () = api::follow(leases) => bail!("the Lease watch stopped"),
        };
        let load = load?;
        let relative = |cores| {
            Figure::new(
                "API server and etcd CPU with Leases off, relative to this",
                Unit::Ratio,
                cores / load.cores,
            )
        };
        let mut figures = vec![load.liveness_writes];
        figures.extend(load.others);
        figures.extend(self.idle_cores.map(relative));
        figures.push(failed_requests(self.kubelets));
        phases.push(Phase {
            name: format!("{} nodes: default Leases, without swimlet", self.nodes),
            figures,
            series: Vec::new(),
            load: watch.load(),
        });
        Ok(())
    }

    fn kill_aggregators(&self) -> Result<()> {
        self.aggregators
            .iter()
            .try_for_each(|aggregator| aggregator.process.kill())
    }

    /// Returns the highest peak memory of an aggregator. Fails if one has exited.
    fn peak_mb(&self) -> Result<f64> {
        self.aggregators
            .iter()
            .try_fold(0.0, |peak, aggregator| Ok(aggregator.peak_mb()?.max(peak)))
    }

    fn shortened(&self, wait: Duration) -> Duration {
        if self.quick { wait / 6 } else { wait }
    }

    /// Sets a limit that depends on the machine's load, except in a quick run.
    fn timed(&self, figure: Figure, max: f64) -> Figure {
        if self.quick { figure } else { figure.must(max) }
    }

    /// Records a phase after which the cluster was healthy in `recovered` seconds. Fails if it never was.
    fn end(
        &mut self,
        what: &str,
        span: Span,
        mut figures: Vec<Figure>,
        recovered: f64,
    ) -> Result<()> {
        let recovery = Figure::new(
            "then until the cluster is healthy",
            Unit::Seconds,
            recovered,
        );
        figures.push(recovery.must(RECOVERY_MAX.as_secs_f64()));
        self.record(what, span, figures);
        ensure!(
            recovered.is_finite(),
            "the cluster did not recover in the phase `{what}`"
        );
        Ok(())
    }

    /// Records a phase, and prints it at once, because a large run takes long.
    fn record(&mut self, what: &str, span: Span, mut figures: Vec<Figure>) {
        let peak = Figure::new(
            "peak memory of an aggregator",
            Unit::Megabytes,
            self.peak_mb().ok(),
        );
        figures.extend([
            peak.must(self.resources.limit_mb),
            failed_requests(self.kubelets),
        ]);
        let mut name = format!("{} nodes: {what}", self.nodes);
        if let Some(limit) = &self.aggregators[0].cpu_limit {
            name = format!("{name}, with aggregators limited to {}m", limit.millicores);
            figures.extend(aggregators::take_throttling(&mut self.aggregators));
        }
        let earlier = self
            .run
            .phases
            .iter()
            .filter(|phase| phase.name.starts_with(&name))
            .count();
        if earlier > 0 {
            name = format!("{name}, trial {}", earlier + 1);
        }
        self.run.end_phase(name, span, figures);
        self.run.progress.end();
        log(&table::of(&Findings {
            phases: Vec::from_iter(self.run.phases.last().cloned()),
            ..Findings::default()
        }));
    }
}

fn failed_requests(kubelets: &Kubelets) -> Figure {
    Figure::count("failed requests of kubelets", kubelets.take_failures()).aim(0.0)
}

fn log(text: &str) {
    // A closed pipe must not end the run.
    let _ = std::io::stderr().write_all(text.as_bytes());
}
