//! Measures swimlet as shipped, with node Leases off: agents that enrol and run the proof check, and three
//! aggregator processes on a real API server.

mod aggregators;
mod server;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum, value_parser};
use futures::FutureExt;
use kube::Api;
use swimlet_checker::MARKED_WITHIN;
use swimlet_rig::{ControlPlane, User, output_of, target_dir};
use tokio::time::sleep;

use super::swarm::{HOSTS, Run, Span};
use super::{How, api, reports};
use crate::figures::{Figure, Findings, Phase, Unit, percentile};
use crate::governor::governed_within;
use crate::hosts::{BESIDE, MEMBERS, runtime};
use crate::limits::{Limits, within};
use crate::machine::{ProcessWatch, Watch, now, resident_of_mb};
use crate::progress::Progress;
use crate::swarm::{Kubelets, Plan, Server, Swarm, Tempo, node_name};
use crate::table;
use aggregators::{Aggregator, Resources, View};

/// The agents' UDP buffer, as in many distributions. In a larger one, a starved agent queues handshakes that have
/// long timed out, and never catches up.
const RECEIVE_BUFFER: usize = 208 * 1_024;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RECOVERY_MAX: Duration = Duration::from_mins(5);
/// For this long after a node recovers, the aggregators are slower to mark it.
const SETTLED: Duration = Duration::from_secs(30);
/// Longer than a proof of life lasts, plus the grace period after which its lack marks a node.
const FALSE_MARK_WINDOW: Duration = Duration::from_secs(90);
const DEFAULT_LEASE: Duration = Duration::from_secs(40);
/// Six renewals of each default Lease.
const LEASES_MEASURED: Duration = Duration::from_mins(1);
const LIMITS: Limits = Limits::of_time(Duration::from_hours(3));

/// The options of the `scale` suite.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The number of nodes; 1,000, or 30 in a quick run.
    #[arg(long, value_parser = value_parser!(u16).range(20..))]
    nodes: Option<u16>,
    /// The duration of the idle phase, in seconds; 600, or 35 in a quick run.
    #[arg(long, value_parser = value_parser!(u64).range(5..))]
    rest: Option<u64>,
    /// The trials of each kind of crash; 3, or 1 in a quick run.
    #[arg(long, value_parser = value_parser!(u8).range(1..))]
    trials: Option<u8>,
    /// The phases after the start [default: all].
    #[arg(long, value_delimiter = ',')]
    phases: Vec<Step>,
    /// The aggregators' binary [default: the release build of `tests/run --prepare`].
    #[arg(long, value_name = "FILE", env = "SWIMLET_E2E_PROGRAM")]
    binary: Option<PathBuf>,
    /// How far a saturated machine may slow the agents' clocks, except while a crash of up to ten nodes is timed.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u8).range(1..=32))]
    max_slowdown: u8,
}

/// The phases, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Nothing fails.
    Idle,
    /// One node crashes.
    One,
    /// Ten nodes crash, but at most a tenth of all.
    Ten,
    /// The leader's node crashes.
    Leader,
    /// Two aggregators are lost, and then all three restart.
    Aggregators,
    /// A zone fails, with a standby aggregator, and returns.
    Zone,
    /// The mesh stops, and the kubelets renew default Leases.
    Leases,
}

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
    /// The number of workers that have crashed. Each trial takes the next ones.
    crashed: usize,
    /// The CPU use of the API server and etcd in the idle phase.
    idle_cores: Option<f64>,
}

impl Options {
    fn includes(&self, step: Step) -> bool {
        self.phases.is_empty() || self.phases.contains(&step)
    }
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
    let outcome = beside.block_on(within(LIMITS, async {
        progress.begin("a real API server starts", 1);
        let cluster = server::install().await?;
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
        versions: vec![reports::KUBERNETES.to_owned(), version.trim().to_owned()],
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
    let (kubelets, serving) = Kubelets::new(cluster, nodes).await?;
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
        noting: false,
        tempo: Tempo::new(1.0),
    })
    .await?;
    swarm.prefer_agents();
    tasks.spawn(kubelets.clone().pace_reports(swarm.tempo()));
    let mut scale = Scale {
        aggregators: Aggregator::start_all(cluster, swarm.hosts(), binary).await?,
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
        let (tempo, options) = (self.run.swarm.tempo(), self.options);
        let slowest = f64::from(options.max_slowdown);
        governed_within(tempo, 1.0..=slowest, self.start().boxed_local()).await?;
        for &step in Step::value_variants()
            .iter()
            .filter(|step| options.includes(**step))
        {
            let phase = match step {
                Step::Idle => self.idle().boxed_local(),
                Step::Aggregators => self.lose_aggregators().boxed_local(),
                Step::One | Step::Ten | Step::Leader | Step::Zone => {
                    self.crashes(step).await?;
                    continue;
                }
                Step::Leases => continue,
            };
            governed_within(tempo, 1.0..=slowest, phase).await?;
        }
        Ok(())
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
            .add_in_waves(nodes, |joined| progress.reached(joined))
            .await?;
        let started = span.watch.seconds();
        let converged = self.recover(SETTLED).await?;
        self.kubelets.finish_start();
        let enrolled = self
            .views()
            .await
            .iter()
            .flatten()
            .map(|view| view.enrolled)
            .sum();
        let mut figures = vec![
            Figure::new("until all nodes are started", Unit::Seconds, started),
            recovery(converged),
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
        self.end("start", span, figures)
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
            recovery(self.recover(Duration::ZERO).await?),
        ]);
        self.end("idle with Leases off", span, figures)
    }

    async fn crashes(&mut self, step: Step) -> Result<()> {
        let several = 10.min(self.nodes / 10);
        let trials = self
            .options
            .trials
            .unwrap_or(if self.quick { 1 } else { 3 });
        let (what, trials, median_max) = match step {
            Step::One => ("one node crashes".to_owned(), trials, Some(6.5)),
            Step::Ten => (format!("{several} nodes crash"), trials, Some(7.0)),
            Step::Leader => ("the leader's node crashes".to_owned(), trials, Some(10.0)),
            _ => ("a zone fails and returns".to_owned(), 1, None),
        };
        let (span, mut times, mut slowest_recovery) = (self.run.begin(), Vec::new(), 0.0_f64);
        for _ in 0..trials {
            let victims = match step {
                Step::One => self.next_workers(1),
                Step::Ten => self.next_workers(several),
                Step::Leader => vec![self.leader().await?],
                _ => self
                    .run
                    .swarm
                    .zone((self.leader().await? + 1) % HOSTS)
                    .collect(),
            };
            let (marked, recovered) = self.trial(step, &what, &victims).await?;
            times.extend(marked);
            slowest_recovery = slowest_recovery.max(recovered);
            if slowest_recovery.is_infinite() {
                break;
            }
        }
        let median = Figure::new(
            "crash to mark, median",
            Unit::Seconds,
            percentile(&times, 50),
        );
        let unmarked = times.iter().filter(|time| time.is_infinite()).count();
        let mut figures = vec![Figure::count("crashed nodes in all trials", times.len())];
        figures.extend(median_max.map(|max| self.timed(median, max)));
        figures.extend([
            Figure::new(
                "crash to mark, maximum",
                Unit::Seconds,
                percentile(&times, 100),
            )
            .must(MARKED_WITHIN.as_secs_f64()),
            Figure::count("dead nodes never marked", unmarked).must(0.0),
            recovery(slowest_recovery),
        ]);
        self.end(&what, span, figures)?;
        ensure!(
            slowest_recovery.is_finite(),
            "the cluster did not recover after {what}"
        );
        Ok(())
    }

    /// Crashes these nodes, with an aggregator on one of them, and boots them again. Returns the seconds until each was
    /// marked, and those of the recovery.
    async fn trial(
        &mut self,
        step: Step,
        what: &str,
        victims: &[usize],
    ) -> Result<(Vec<f64>, f64)> {
        let (tempo, slowest) = (self.run.swarm.tempo(), self.options.max_slowdown.into());
        // The aggregators' clocks cannot slow down, so a crash is timed with all clocks at full speed.
        tempo.change(1.0);
        let host = victims.iter().copied().find(|node| *node < HOSTS);
        if let Some(host) = host {
            self.aggregators[host].freeze()?;
        }
        let crashing = self.run.crash(what, victims).boxed_local();
        let times = if step == Step::Zone {
            // All other agents dial at once, which takes many cores. Their clocks may slow down, so each mark gets
            // the wall time of the last one.
            let watch = Watch::start();
            let times = governed_within(tempo, 1.0..=slowest, crashing).await?;
            let last = watch.seconds();
            times.into_iter().map(|time| time.max(last)).collect()
        } else {
            crashing.await?
        };
        if let Some(host) = host {
            self.aggregators[host].restart()?;
        }
        let recovering = async {
            self.run.boot(victims).await?;
            if times.iter().all(|time| time.is_finite()) {
                // No mark was still under way, so any further one is false.
                self.run.back.clear();
            }
            self.recover(SETTLED).await
        };
        let recovered = governed_within(tempo, 1.0..=slowest, recovering.boxed_local()).await?;
        Ok((times, recovered))
    }

    async fn lose_aggregators(&mut self) -> Result<()> {
        let (span, leader) = (self.run.begin(), self.leader().await?);
        for lost in [leader, (leader + 1) % HOSTS] {
            self.aggregators[lost].freeze()?;
        }
        let recovered = self.recover(FALSE_MARK_WINDOW).await?;
        let peak = self.aggregators[(leader + 2) % HOSTS].peak_mb()?;
        let peak = Figure::new("peak memory of the last aggregator", Unit::Megabytes, peak);
        let figures = vec![
            recovery(recovered),
            peak.must(self.resources.limit_mb / 2.0),
        ];
        self.end("two aggregators are lost", span, figures)?;
        ensure!(
            recovered.is_finite(),
            "the cluster did not recover with one aggregator"
        );

        let span = self.run.begin();
        self.kill_aggregators()?;
        self.aggregators
            .iter_mut()
            .try_for_each(Aggregator::restart)?;
        let recovered = self.recover(FALSE_MARK_WINDOW).await?;
        self.end("all aggregators restart", span, vec![recovery(recovered)])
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
        drop(swarm);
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

    /// Waits until the cluster is healthy, but at least for `minimum`. Returns the seconds until it was healthy,
    /// which are infinite after [`RECOVERY_MAX`].
    async fn recover(&mut self, minimum: Duration) -> Result<f64> {
        let (began, nodes) = (now(), self.nodes);
        self.run.progress.begin(
            "nodes pass the proof check, and the mesh converges",
            nodes as u64,
        );
        loop {
            self.peak_mb()?;
            let answers = self.views().await;
            let views = || answers.iter().flatten();
            let running = self
                .aggregators
                .iter()
                .filter(|aggregator| !aggregator.is_frozen)
                .count();
            let leader = views().find(|view| view.leads);
            let healthy = leader.map_or(0, |view| view.alive.min(view.proven).min(view.askable));
            self.run.progress.reached(healthy as u64);
            let (marked, known) = (
                self.kubelets.marked(),
                self.run.swarm.mesh().await.alive_min + 1,
            );
            // As in `Judges::are_ready`, nine tenths of the kubelets suffice.
            let ready = views().filter(|view| view.paths * 10 >= nodes * 9).count();
            let is_linked = views().map(|view| view.links).sum::<usize>() >= nodes;
            if is_linked && (healthy, marked, known, ready) == (nodes, 0, nodes + running, running)
            {
                break;
            }
            if began.elapsed() > RECOVERY_MAX {
                log(&format!(
                    "not healthy: {marked} marked Nodes, an agent sees {known} members, {answers:?}\n"
                ));
                return Ok(f64::INFINITY);
            }
            sleep(POLL_INTERVAL).await;
        }
        let took = began.elapsed();
        let left = self.shortened(minimum).saturating_sub(took);
        self.run
            .progress
            .wait("watching for false marks", left)
            .await;
        Ok(took.as_secs_f64())
    }

    /// Returns each aggregator's view, or `None` if it does not answer.
    async fn views(&self) -> Vec<Option<View>> {
        let mut views = Vec::new();
        for aggregator in &self.aggregators {
            views.push(if aggregator.is_frozen {
                None
            } else {
                aggregator.view().await.ok()
            });
        }
        views
    }

    async fn leader(&self) -> Result<usize> {
        let mut views = self.views().await.into_iter();
        views
            .position(|view| view.is_some_and(|view| view.leads))
            .context("no aggregator leads")
    }

    fn next_workers(&mut self, count: usize) -> Vec<usize> {
        let workers = (HOSTS..self.nodes).cycle().skip(self.crashed);
        self.crashed += count;
        workers.take(count).collect()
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

    /// Records a phase, and prints it at once, because a large run takes long.
    fn end(&mut self, what: &str, span: Span, mut figures: Vec<Figure>) -> Result<()> {
        let peak = Figure::new(
            "peak memory of an aggregator",
            Unit::Megabytes,
            self.peak_mb()?,
        );
        figures.extend([
            peak.must(self.resources.limit_mb),
            failed_requests(self.kubelets),
        ]);
        self.run
            .end_phase(format!("{} nodes: {what}", self.nodes), span, figures);
        self.run.progress.end();
        log(&table::of(&Findings {
            phases: Vec::from_iter(self.run.phases.last().cloned()),
            ..Findings::default()
        }));
        Ok(())
    }
}

fn recovery(seconds: f64) -> Figure {
    Figure::new("then until the cluster is healthy", Unit::Seconds, seconds)
        .must(RECOVERY_MAX.as_secs_f64())
}

fn failed_requests(kubelets: &Kubelets) -> Figure {
    Figure::count("failed requests of kubelets", kubelets.take_failures()).aim(0.0)
}

fn log(text: &str) {
    // A closed pipe must not end the run.
    let _ = std::io::stderr().write_all(text.as_bytes());
}
