//! Measures the resource use of one agent process in a mesh of real members.

use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::swarm::{Plan, Server, Swarm, WAVE};
use anyhow::Context;
use clap::Args;
use futures::FutureExt as _;
use futures::future::try_join_all;
use swimlet_rig::{http_get, metric};
use temp_dir::TempDir;

use crate::figures::{Figure, Findings, Phase, Unit, with_headers};
use crate::hosts::{BESIDE, MEMBERS, runtime};
use crate::limits::{Limits, within};
use crate::machine::{ProcessWatch, Watch, resident_of_mb};
use crate::progress::Progress;
use crate::quic::{self, Alone};
use crate::suites::How;

/// When it is invoked under this name, this program runs as the product.
pub(crate) const PRODUCT: &str = "swimlet";
/// The wait for the steady state: by then the startup links are closed and the kubelets have been reached.
const SETTLED: Duration = Duration::from_mins(1);
const LIMITS: Limits = Limits::of_time(Duration::from_hours(1));

/// The options of the `agent` suite.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The mesh sizes, in nodes; 50, 500 and 5,000, or 20 in a quick run.
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<usize>,
    /// The measurement time for each size, in seconds; 300, or 10 in a quick run.
    #[arg(long)]
    rest: Option<u64>,
    /// Measure this `swimlet` binary instead of the built-in agent. Repeat it to compare several in one mesh.
    #[arg(long = "binary", value_name = "FILE", value_parser = existing_file)]
    binaries: Vec<PathBuf>,
}

fn existing_file(path: &str) -> Result<PathBuf, String> {
    let absolute = std::fs::canonicalize(path).ok();
    (absolute.filter(|path| path.is_file())).ok_or_else(|| "there is no such file".to_owned())
}

/// The agent's process, which is killed on drop.
pub(super) struct Agent(pub(super) Child);

pub(crate) fn run(
    how: &How,
    options: &Options,
    progress: &mut Progress,
) -> anyhow::Result<Findings> {
    let sizes = match &options.nodes[..] {
        [] if how.quick => vec![20],
        [] => vec![50, 500, 5_000],
        sizes => sizes.to_vec(),
    };
    let rest = Duration::from_secs(options.rest.unwrap_or(if how.quick { 10 } else { 300 }));
    let mut phases = Vec::new();
    let measuring = |nodes| {
        let (members, beside) = (runtime(MEMBERS)?, runtime(BESIDE)?);
        let handle = beside.handle().clone();
        let measuring = measure(nodes, rest, &options.binaries, handle, progress);
        let measured = members.block_on(within(LIMITS, measuring));
        members.shutdown_background();
        beside.shutdown_background();
        phases.extend(measured?);
        anyhow::Ok(())
    };
    let outcome = sizes.into_iter().try_for_each(measuring);
    let findings = Findings {
        quick: how.quick,
        phases,
        ..Findings::default()
    };
    findings.after(outcome)
}

async fn measure(
    nodes: usize,
    rest: Duration,
    binaries: &[PathBuf],
    beside: tokio::runtime::Handle,
    progress: &mut Progress,
) -> anyhow::Result<Vec<Phase>> {
    let what = format!("one agent among {nodes} nodes");
    let mut programs: Vec<_> = (binaries.iter())
        .map(|binary| (format!("{what}: {}", binary.display()), binary.clone()))
        .collect();
    if programs.is_empty() {
        programs.push((what.clone(), std::env::current_exe()?));
    }
    progress.begin(&format!("{what}: the mesh forms"), nodes as u64);
    let folder = TempDir::new()?;
    let others = beside.clone();
    let mut swarm = Swarm::start(Plan {
        nodes,
        beside,
        noting: false,
        server: Server::Fake,
        threads_per_core: 1,
    })
    .await?;
    let mut agents = Vec::new();
    for (index, (_, program)) in programs.iter().enumerate() {
        let state = folder.child(index.to_string());
        std::fs::create_dir(&state).with_context(|| shown(&state))?;
        let outside = swarm.add_process(&state).await?;
        let agent = Agent::spawn(program, &state, &outside.arguments)?;
        agents.push((agent, outside.admin));
    }
    let joined = |nodes| progress.reached(nodes);
    swarm.add_in_waves(nodes, WAVE, joined).await?;
    while !swarm.mesh().await.is_whole() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let bare = Alone::start(&others)?;
    progress.wait("the mesh settles", SETTLED.min(rest)).await;
    let span = Watch::start();
    let rest = progress.wait("measuring the steady state", rest).shared();
    let watches = (agents.iter())
        .map(|(agent, admin)| rested(agent.0.id(), *admin, nodes, rest.clone(), &span));
    let figures = try_join_all(watches).await?;
    let load = span.load();
    bare.end()?;
    drop(agents);
    swarm.stop().await;
    let phases = (programs.into_iter().zip(figures)).map(|((name, _), figures)| Phase {
        name,
        figures,
        series: Vec::new(),
        load,
    });
    Ok(phases.collect())
}

/// Measures the agent process's resource use in steady state.
async fn rested(
    process: u32,
    admin: SocketAddr,
    nodes: usize,
    rest: impl Future<Output = ()>,
    span: &Watch,
) -> anyhow::Result<Vec<Figure>> {
    let watch = ProcessWatch::start(process);
    let before = Sent::ask(admin).await?;
    rest.await;
    let after = Sent::ask(admin).await?;
    let seconds = span.seconds();
    let descriptors = procfs::process::Process::new(process.cast_signed())?.fd_count()?;
    let memory_most = if nodes <= 500 { 25.0 } else { 40.0 };
    let datagrams = after.datagrams - before.datagrams;
    let own_ms = watch.cpu_s("") * 1_000.0 / seconds;
    let bare_ms = span.threads(Alone::THREAD) * 1_000.0;
    let mut figures = vec![
        Figure::new("memory", Unit::Megabytes, resident_of_mb(process)).aim(memory_most),
        Figure::new("CPU time per second", Unit::CpuMillis, own_ms).aim(0.5),
    ];
    figures.extend(quic::beside(own_ms, bare_ms));
    figures.extend([
        Figure::new("datagrams sent", Unit::PerSecond, datagrams / seconds),
        Figure::new(
            "bytes sent, IP and UDP headers included",
            Unit::BytesPerSecond,
            with_headers(datagrams, after.bytes - before.bytes) / seconds,
        )
        .aim(swimlet_sim::STEADY_BYTES_PER_S_MAX as f64),
        Figure::count("open files", descriptors),
    ]);
    Ok(figures)
}

impl Agent {
    /// Starts the built-in product.
    pub(super) fn start(folder: &Path, arguments: &[String]) -> anyhow::Result<Self> {
        Self::spawn(&std::env::current_exe()?, folder, arguments)
    }

    /// Starts `program` so that the kernel kills it when this process exits for any reason.
    fn spawn(program: &Path, folder: &Path, arguments: &[String]) -> anyhow::Result<Self> {
        let product = folder.join(PRODUCT);
        symlink(program, &product)?;
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(product)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        child
            .map(Self)
            .context("cannot start the agent; is util-linux, which has setpriv, installed?")
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn shown(path: &Path) -> String {
    format!("{} cannot be made", path.display())
}

/// The traffic counters that a process reports.
struct Sent {
    datagrams: f64,
    bytes: f64,
}

impl Sent {
    /// Reads the counters from the process's `/metrics`.
    async fn ask(admin: SocketAddr) -> anyhow::Result<Self> {
        let page = http_get(admin, "/metrics").await?;
        let value = |what| {
            metric(
                &page,
                &format!("swimlet_transport_total{{what=\"{what}\"}}"),
            )
        };
        Ok(Self {
            datagrams: value("udp_sent")?,
            bytes: value("udp_sent_bytes")?,
        })
    }
}
