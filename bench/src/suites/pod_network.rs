//! What one network probe's process costs in a group of real probes.

use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use swimlet_netprobe::{Change, Leader, LeaderSpec, Ports, Probe, ProbeSpec, identity_for};
use swimlet_podnet::{AnalyzerInput, Pod};
use swimlet_process::Clock;
use swimlet_protocol::{Identity, Zone};
use swimlet_transport::{Authority, Credentials, Revocations, Transport};
use temp_dir::TempDir;
use tokio::task::JoinSet;

use super::agent::Agent;
use crate::figures::{Figure, Findings, Phase, Unit, with_headers};
use crate::hosts::{MEMBERS, runtime};
use crate::limits::{Limits, within};
use crate::machine::{ProcessWatch, Watch, resident_of_mb};
use crate::progress::Progress;
use crate::suites::How;

const LIMITS: Limits = Limits::of_time(Duration::from_hours(1));
const PORT: u16 = 20_275;
const VALIDITY: Duration = Duration::from_hours(72);
/// The time between the starts of two probes.
const START_INTERVAL: Duration = Duration::from_millis(20);

/// The size of the group.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The number of probes; 1,000, or 20 in a quick run.
    #[arg(long, value_parser = clap::value_parser!(u16).range(2..))]
    nodes: Option<u16>,
    /// The measurement time, in seconds; 90, or 5 in a quick run. The warm-up is equally long.
    #[arg(long)]
    rest: Option<u64>,
}

struct Group {
    ca: Authority,
    ports: Ports,
    clock: Clock,
    leader: Leader,
    transports: Vec<Transport>,
    tasks: JoinSet<()>,
    findings: usize,
}

pub(crate) fn run(
    how: &How,
    options: &Options,
    progress: &mut Progress,
) -> anyhow::Result<Findings> {
    let nodes = options.nodes.unwrap_or(if how.quick { 20 } else { 1_000 });
    let rest = Duration::from_secs(options.rest.unwrap_or(if how.quick { 5 } else { 90 }));
    let members = runtime(MEMBERS)?;
    let measuring = measure(nodes, rest, progress);
    let phase = members.block_on(within(LIMITS, measuring));
    members.shutdown_background();
    Ok(Findings {
        quick: how.quick,
        phases: vec![phase?],
        ..Findings::default()
    })
}

async fn measure(nodes: u16, rest: Duration, progress: &mut Progress) -> anyhow::Result<Phase> {
    progress.begin("the probes start", nodes.into());
    let folder = TempDir::new()?;
    let mut group = Group::start(Clock::start()).await?;
    let process = group.add_process(folder.path())?;
    for index in 2..=nodes {
        group.add_probe(index).await?;
        group.serve(tokio::time::sleep(START_INTERVAL)).await?;
        progress.reached(index.into());
    }
    group
        .serve(progress.wait("the group settles", rest))
        .await?;

    let (span, watch, before) = (
        Watch::start(),
        ProcessWatch::start(process.0.id()),
        group.sent(),
    );
    group.serve(progress.wait("the group probes", rest)).await?;
    let seconds = span.seconds();
    let cpu_ms = watch.cpu_s("") * 1_000.0 / seconds;
    let bytes = (group.sent() - before) / seconds / f64::from(nodes - 1);
    let summary = group.leader.analyzer().summary(group.clock.now());
    ensure!(
        summary.reporting == usize::from(nodes),
        "only {} probes report",
        summary.reporting
    );
    let figures = vec![
        Figure::new("memory", Unit::Megabytes, resident_of_mb(process.0.id())).aim(25.0),
        Figure::new("CPU time per second", Unit::CpuMillis, cpu_ms).aim(5.0),
        Figure::new(
            "QUIC bytes sent per probe, with headers",
            Unit::BytesPerSecond,
            bytes,
        )
        .aim(15_000.0),
        Figure::count("findings", group.findings).must(0.0),
    ];
    Ok(Phase {
        name: format!("one network probe among {nodes}"),
        figures,
        series: Vec::new(),
        load: span.load(),
    })
}

/// The leader has the index 0.
fn address(index: u16) -> IpAddr {
    let [high, low] = index.to_be_bytes();
    [127, 77, high, low].into()
}

fn identity(path: &str) -> anyhow::Result<Identity> {
    Ok(identity_for(&format!("spiffe://bench/{path}").parse()?))
}

fn credentials(ca: &Authority, who: &Identity) -> anyhow::Result<Credentials> {
    let issued = ca.issue(who, VALIDITY)?;
    Ok(Credentials::from_pem(
        &issued.certificate_pem,
        &issued.key_pem,
        &ca.pem(),
    ))
}

impl Group {
    async fn start(clock: Clock) -> anyhow::Result<Self> {
        let identity = identity("aggregator/leader")?;
        let ca = Authority::new(&identity.cluster)?;
        let spec = LeaderSpec {
            credentials: credentials(&ca, &identity)?,
            identity,
            bind: vec![SocketAddr::new(address(0), PORT)],
            enrolments: None,
            revocations: Revocations::default(),
            clock,
        };
        Ok(Self {
            ca,
            ports: PORT.to_string().parse().map_err(anyhow::Error::msg)?,
            clock,
            leader: Leader::start(spec).await?,
            transports: Vec::new(),
            tasks: JoinSet::new(),
            findings: 0,
        })
    }

    fn register(&mut self, index: u16) -> anyhow::Result<Identity> {
        let identity = identity(&format!("node/node-{index}"))?;
        self.leader.handle(AnalyzerInput::Pod(Pod {
            node: identity.name.clone(),
            key: identity.key(),
            zone: Zone::default(),
            address: Some(address(index)),
            host_answers: true,
        }));
        Ok(identity)
    }

    /// Starts the product's command, with the certificate of an earlier enrolment.
    fn add_process(&mut self, folder: &Path) -> anyhow::Result<Agent> {
        let identity = self.register(1)?;
        let issued = self.ca.issue(&identity, VALIDITY)?;
        std::fs::write(
            folder.join("certificate.pem"),
            issued.certificate_pem + &issued.key_pem,
        )?;
        std::fs::write(folder.join("ca.pem"), self.ca.pem())?;
        let state = folder.display();
        let arguments = [
            "network-probe".to_owned(),
            "--cluster-id=bench".to_owned(),
            format!("--name={}", identity.name),
            format!("--pod-ip={}", address(1)),
            format!("--pod-network-port={PORT}"),
            format!("--seeds={}:{PORT}", address(0)),
            format!("--state-dir={state}"),
            format!("--ca-file={state}/ca.pem"),
            format!("--token-file={state}/token"),
        ];
        Agent::start(folder, &arguments)
    }

    async fn add_probe(&mut self, index: u16) -> anyhow::Result<()> {
        let identity = self.register(index)?;
        let spec = ProbeSpec {
            credentials: credentials(&self.ca, &identity)?,
            identity,
            address: address(index),
            ports: self.ports,
            seeds: vec![format!("{}:{PORT}", address(0)).parse()?],
            relay: None,
            clock: self.clock,
        };
        let probe = Probe::start(spec).await?;
        self.transports.push(probe.transport().clone());
        self.tasks.spawn(probe.run(pending()));
        Ok(())
    }

    /// Runs the leader until `until` completes.
    async fn serve(&mut self, until: impl Future<Output = ()>) -> anyhow::Result<()> {
        let mut until = std::pin::pin!(until);
        loop {
            tokio::select! {
                () = &mut until => return Ok(()),
                change = self.leader.next() => {
                    let change = change.context("the leader's endpoint stopped")?;
                    self.findings += usize::from(matches!(change, Change::Raised(_)));
                }
            }
        }
    }

    fn sent(&self) -> f64 {
        let stats = self.transports.iter().map(Transport::stats);
        stats
            .map(|it| with_headers(it.udp_sent as f64, it.udp_sent_bytes as f64))
            .sum()
    }
}
