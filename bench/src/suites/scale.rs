//! Measures swimlet as shipped, in each stage of node Leases: agents that enrol and run the proof check, three
//! aggregator processes with default settings on a real API server, and replicas on each node.

mod aggregators;
mod crashes;
mod endpoints;
mod faults;
mod health;
mod monitor;
mod options;
mod overload;
mod plan;
mod results;
mod run;
mod server;
mod slow_clock;
mod speed;
mod supervisor;
mod worker;

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures::FutureExt;
use kube::Api;
use swimlet_rig::{ControlPlane, User, eventually};

use crate::figures::{Figure, Findings, Phase, Unit};
use crate::machine::{Watch, now, resident_of_all_mb, resident_of_mb};
use crate::progress::Progress;
use crate::swarm::{Kubelets, Plan, Server, Swarm, Volumes, node_name};
use crate::table;
use aggregators::{Aggregator, Resources};
use monitor::Monitor;
pub(crate) use options::Options;
use options::{Leases, Step};
use run::Run;
pub(crate) use supervisor::run;
pub(crate) use worker::run as work;
use worker::{Job, Reporter};

/// The first nodes host the aggregators.
const HOSTS: usize = 3;
const HEALTHY_WITHIN: Duration = Duration::from_mins(3);
/// For this long after a node recovers, the aggregators are slower to mark it.
const SETTLED: Duration = Duration::from_secs(30);
/// Longer than a proof of life lasts, plus the grace period after which its lack marks a node.
const FALSE_MARK_WINDOW: Duration = Duration::from_secs(90);
/// Six renewals of each default Lease.
const LEASES_MEASURED: Duration = Duration::from_mins(1);
/// Some limits hold only up to this many nodes, and are targets beyond.
const SMALL_NODES_MAX: usize = 1_000;

/// A running cluster.
struct Scale<'a> {
    run: Run<'a>,
    options: &'a Options,
    job: &'a Job,
    /// The phase that runs; `None` during the start.
    step: Option<Step>,
    /// When the last phase was recorded.
    recorded_at: Instant,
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

/// Runs the job's phases, and reports each that ends. After an error, `phases` has the figures not reported yet.
async fn measure(
    options: &Options,
    job: &Job,
    cluster: &ControlPlane,
    reporter: &Reporter<'_>,
    phases: &mut Vec<Phase>,
    progress: &mut Progress,
) -> Result<()> {
    let (nodes, leases) = (options.nodes(), job.batch.leases);
    let volumes = Volumes::create()?;
    let (kubelets, serving) =
        Kubelets::new(cluster, nodes, options.shape(), &volumes, leases.duration()).await?;
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(serving);
    server::show_grace_period(&kubelets.admin, leases).await?;
    let swarm = Swarm::start(Plan {
        nodes,
        beside: tokio::runtime::Handle::current(),
        server: Server::Real {
            kubeconfig: cluster.kubeconfig(&User::Admin).await?,
            kubelets: kubelets.clone(),
        },
        threads_per_core: options.threads_per_core.into(),
        noting: false,
    })
    .await?;
    let millicores = options.aggregator_millicores;
    let aggregators = Aggregator::start_all(cluster, swarm.hosts(), job, millicores).await?;
    let mut scale = Scale {
        monitor: Monitor::start(cluster, &aggregators, kubelets.clone())?,
        aggregators,
        idle_traffic: None,
        zone_failures: [0; HOSTS],
        resources: Resources::read(&kubelets.admin).await?,
        run: Run::new(swarm, phases, progress),
        options,
        job,
        step: None,
        recorded_at: now(),
        nodes,
        cluster,
        kubelets: &kubelets,
        crashed: 0,
        idle_cores: None,
    };
    scale.attempt(Scale::start).await?;
    reporter.started()?;
    for &step in job.batch.steps.iter().filter(|step| **step != Step::Leases) {
        scale.step = Some(step);
        // The crashes' trials make one phase.
        let is_crash = matches!(step, Step::One | Step::Ten | Step::Leader);
        for _ in 0..if is_crash { 1 } else { options.trials(step) } {
            scale
                .attempt(async |scale| scale.run_step(step).await)
                .await?;
        }
        reporter.finished(std::mem::take(scale.run.phases), None)?;
    }
    // It comes last, because it stops the mesh.
    if job.batch.steps.contains(&Step::Leases) {
        scale.default_leases().await?;
        reporter.finished(std::mem::take(phases), None)?;
    }
    Ok(())
}

impl Scale<'_> {
    async fn run_step(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Idle => self.idle().boxed_local().await,
            Step::One | Step::Ten | Step::Leader => self.crashes(step).boxed_local().await,
            Step::Aggregators => self.lose_aggregators().boxed_local().await,
            Step::Stall => self.stall().boxed_local().await,
            Step::UdpLoss => self.lose_udp().boxed_local().await,
            Step::Zone => self.lose_zone().boxed_local().await,
            Step::Restart => self.restart_agents().boxed_local().await,
            Step::Endpoints => self.time_endpoints().boxed_local().await,
            Step::Leases => Ok(()),
        }
    }

    /// Runs a phase. If it fails before it has recorded anything, its load and its false marks are still recorded.
    async fn attempt(&mut self, phase: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let watch = Watch::start();
        let recorded = self.run.phases.len();
        let outcome = phase(self).await;
        if outcome.is_err() && self.run.phases.len() == recorded {
            self.record("an aborted phase", watch, Vec::new());
        }
        outcome
    }

    async fn start(&mut self) -> Result<()> {
        let (watch, nodes) = (Watch::start(), self.nodes);
        server::mount_ca(self.kubelets).await?;
        for aggregator in &self.aggregators {
            let answer = async || Ok(aggregator.view());
            eventually(Duration::from_mins(1), "an aggregator's metrics", answer).await?;
            self.job.clock.verify_loaded(aggregator.process.pid())?;
        }
        self.run
            .progress
            .begin("nodes join and enrol", nodes as u64);
        let Run {
            swarm, progress, ..
        } = &mut self.run;
        swarm
            .add_in_waves(nodes, self.options.wave(), |joined| {
                progress.reached(joined)
            })
            .await?;
        let started = watch.seconds();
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
            Figure::new(
                "memory of all processes",
                Unit::Megabytes,
                resident_of_all_mb(),
            ),
        ];
        let node = node_name(0);
        for (what, path) in [
            ("a Node", format!("nodes/{node}")),
            ("a replica", format!("namespaces/default/pods/{node}-0")),
            (
                "an agent pod",
                format!("namespaces/swimlet-system/pods/{node}"),
            ),
        ] {
            let object = self.kubelets.admin.get(&format!("/api/v1/{path}")).await?;
            figures.push(Figure::new(
                format!("{what} as JSON"),
                Unit::Kilobytes,
                object.len() as f64 / 1e3,
            ));
        }
        self.end("start", watch, figures, converged)?;
        if let Some(millicores) = self.options.aggregator_millicores {
            for aggregator in &mut self.aggregators {
                aggregator.limit_cpu(millicores, self.job.clock.factor)?;
            }
        }
        Ok(())
    }

    async fn idle(&mut self) -> Result<()> {
        let watch = Watch::start();
        let (before, time) = (self.views(), self.options.rest());
        let load = server::load(self.cluster, self.kubelets, time, self.run.progress).await?;
        ensure!(
            load.own_lease_writes > 0.0,
            "the audit log shows no renewal of the leader's Lease"
        );
        self.idle_cores = Some(load.cores);
        let requests = before
            .into_iter()
            .zip(self.views())
            .filter_map(|(before, after)| {
                Some((after?.api_requests - before?.api_requests) / watch.seconds())
            });
        let processes = self
            .aggregators
            .iter()
            .map(|aggregator| aggregator.process.pid());
        let memory = processes.map(resident_of_mb).reduce(f64::max);
        let rate = |name: &str, rate: f64| Figure::new(name, Unit::PerSecond, rate);
        let mut figures = vec![
            self.timed(rate("writes for liveness", load.own_writes), 1.0),
            rate("of which to Leases", load.own_lease_writes),
            rate("the kubelets' Lease renewals", load.renewals),
        ];
        figures.extend(load.others);
        figures.extend([
            Figure::new(
                "aggregator API requests, maximum",
                Unit::PerSecond,
                requests.reduce(f64::max),
            ),
            Figure::new("aggregator memory, maximum", Unit::Megabytes, memory)
                .must(self.resources.memory_mb),
        ]);
        let recovered = self.recover(Duration::ZERO).await?;
        let what = match self.job.batch.leases {
            Leases::Off => "idle with Leases off",
            Leases::Slow | Leases::Default => "idle",
        };
        self.end(what, watch, figures, recovered)
    }

    async fn lose_aggregators(&mut self) -> Result<()> {
        let (watch, leader) = (Watch::start(), self.leader().await?);
        for lost in [leader, (leader + 1) % HOSTS] {
            self.aggregators[lost].freeze()?;
        }
        let recovered = self.recover(FALSE_MARK_WINDOW).await?;
        let peak = self.aggregators[(leader + 2) % HOSTS].peak_mb().ok();
        let peak = Figure::new("peak memory of the last aggregator", Unit::Megabytes, peak);
        let figures = vec![peak.must(self.resources.memory_mb)];
        self.end("two aggregators are lost", watch, figures, recovered)?;

        let watch = Watch::start();
        self.kill_aggregators()?;
        self.aggregators
            .iter_mut()
            .try_for_each(Aggregator::restart)?;
        let recovered = self.recover(FALSE_MARK_WINDOW).await?;
        self.end("all aggregators restart", watch, Vec::new(), recovered)
    }

    async fn default_leases(mut self) -> Result<()> {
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
                server::load(self.cluster, self.kubelets, time, progress).await,
            )
        };
        let (watch, load) = tokio::select! {
            measured = measuring => measured,
            () = self.kubelets.renew_leases(Leases::Default.duration()) => bail!("the Lease renewals stopped"),
            () = server::follow(leases) => bail!("the Lease watch stopped"),
        };
        let load = load?;
        let relative = |cores| {
            Figure::new(
                "API server and etcd CPU with Leases off, relative to this",
                Unit::Ratio,
                cores / load.cores,
            )
        };
        ensure!(load.renewals > 0.0, "no kubelet renewed its Lease");
        let mut figures = vec![Figure::new(
            "writes for liveness",
            Unit::PerSecond,
            load.renewals,
        )];
        figures.extend(load.others);
        figures.extend(self.idle_cores.map(relative));
        let slowdown = watch.real_seconds() / watch.seconds();
        figures.extend([
            failed_requests(self.kubelets),
            Figure::new("clock slowdown", Unit::Ratio, slowdown),
        ]);
        phases.push(Phase {
            name: format!("{} nodes: default Leases, without swimlet", self.nodes),
            figures,
            series: Vec::new(),
            load: watch.load(),
        });
        Ok(())
    }

    fn kill_aggregators(&mut self) -> Result<()> {
        self.aggregators.iter_mut().try_for_each(Aggregator::kill)
    }

    /// Returns the highest peak memory of an aggregator. Fails if one has exited.
    fn peak_mb(&self) -> Result<f64> {
        self.aggregators
            .iter()
            .try_fold(0.0, |peak, aggregator| Ok(aggregator.peak_mb()?.max(peak)))
    }

    fn shortened(&self, wait: Duration) -> Duration {
        if self.options.quick { wait / 6 } else { wait }
    }

    /// Sets a limit that depends on the machine's load, except in a quick run.
    fn timed(&self, figure: Figure, max: f64) -> Figure {
        if self.options.quick {
            figure
        } else {
            figure.must(max)
        }
    }

    /// Like [`Self::timed`], for a limit that is only a target in a large cluster.
    fn timed_if_small(&self, figure: Figure, max: f64) -> Figure {
        if self.nodes <= SMALL_NODES_MAX {
            self.timed(figure, max)
        } else {
            figure.aim(max)
        }
    }

    /// Records a phase after which the cluster was healthy in `recovered` seconds. Fails if it never was.
    fn end(
        &mut self,
        what: &str,
        watch: Watch,
        mut figures: Vec<Figure>,
        recovered: f64,
    ) -> Result<()> {
        let recovery = Figure::new(
            "then until the cluster is healthy",
            Unit::Seconds,
            recovered,
        );
        figures.push(recovery.must(HEALTHY_WITHIN.as_secs_f64()));
        self.record(what, watch, figures);
        ensure!(
            recovered.is_finite(),
            "the cluster did not recover in the phase `{what}`"
        );
        Ok(())
    }

    /// Records a phase, with the aggregators' resource use.
    fn record(&mut self, what: &str, watch: Watch, mut figures: Vec<Figure>) {
        let peak = Figure::new(
            "peak memory of an aggregator",
            Unit::Megabytes,
            self.peak_mb().ok(),
        );
        let since = std::mem::replace(&mut self.recorded_at, now());
        let seconds = (self.recorded_at - since).as_secs_f64();
        let cpu_s = self.aggregators.iter_mut().map(Aggregator::take_cpu_s);
        let cores = cpu_s.reduce(f64::max).map(|cpu_s| cpu_s / seconds);
        let cores = Figure::new("aggregator CPU, maximum", Unit::Cores, cores);
        figures.extend([
            self.timed(cores, self.resources.cores),
            peak.must(self.resources.memory_mb),
            failed_requests(self.kubelets),
        ]);
        let mut what = what.to_owned();
        if let Some(millicores) = self.step.and(self.options.aggregator_millicores) {
            what = format!("{what}, with aggregators limited to {millicores}m");
            figures.extend(aggregators::take_throttling(&mut self.aggregators));
        }
        self.publish(&what, watch, figures);
    }

    /// Stores a phase, and prints it at once, because a large run takes long.
    fn publish(&mut self, what: &str, watch: Watch, figures: Vec<Figure>) {
        let name = match self.job.batch.leases {
            Leases::Off => format!("{} nodes: {what}", self.nodes),
            Leases::Slow => format!("{} nodes with slow Leases: {what}", self.nodes),
            Leases::Default => format!("{} nodes with default Leases: {what}", self.nodes),
        };
        self.run.end_phase(name, watch, figures);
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
