//! Compares swimlet with other membership libraries: detection time, steady-state cost, and the effect
//! of degraded members.
//!
//! Each cluster has its own process, and several run at once. swimlet has detected a failure when the
//! node's replica is marked, and a library when half of its members consider the member dead.

mod cluster;
mod rounds;
mod seen;

use std::cell::Cell;
use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use swimlet_peer_host::Order;
use swimlet_rig::GoProgram;
use tokio::process::Command;
use tokio::sync::{Barrier, Mutex, MutexGuard};
use tokio::time::{sleep, timeout};

use crate::figures::{Figure, Findings, Phase, Series, Unit};
use crate::limits::{Limits, within};
use crate::machine::{Ticks, Watch, cores};
use crate::progress::Progress;
use crate::suites::How;
use crate::suites::reports::cargo;
use cluster::{Anomaly, Cluster, Patience};
use rounds::Entrant;
use seen::{BYTES, CPU_OF_A_MEMBER, MEDIAN, Seen};

/// The maximum number of members that are degraded at once. A small cluster degrades an eighth of its members.
const SICK_MAX: usize = 16;

/// The time allowed for the gossip from startup to reach all members.
const SETTLED: Duration = Duration::from_secs(15);
/// The next cluster starts once this fraction of the CPUs has been free for [`SPARE_FOR`].
const SPARE_TO_START: f64 = 0.4;
/// How long free CPU is sampled. This is longer than any cluster takes to become busy.
const SPARE_FOR: Duration = Duration::from_secs(3);
/// On a machine with other load, the next cluster starts anyway after this time per member of the largest cluster.
const TURN_MAX_EACH: Duration = Duration::from_millis(200);
/// From this size on, a cluster needs a core or more while it forms or gossips a failure. If two do so at once,
/// their members miss probes and never return to a steady state.
const ONE_AT_A_TIME_FROM: usize = 500;
/// swimlet's head start for the crash trials: after another cluster fails to recover, it may be impossible to
/// measure anything.
const HEAD_START: Duration = Duration::from_secs(3);
const LIMITS: Limits = Limits::of_time(Duration::from_hours(6));

/// The options of the `peers` suite.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Sizes of the clusters; 50, 128, 200, 500 and 1000, or 20 in a quick run.
    #[arg(long, value_delimiter = ',')]
    members: Vec<usize>,
    /// Consecutive crashes in each cluster; 10, or 1 in a quick run.
    #[arg(long)]
    deaths: Option<usize>,
    /// The largest cluster in which to test degraded members. The resulting gossip needs many times
    /// the steady-state CPU.
    #[arg(long, default_value_t = 128)]
    sick_up_to: usize,
    /// The implementations to run; by default all, or swimlet, memberlist and foca in a quick run.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Peer>,
}

impl Options {
    fn fall_ill(&self, members: usize) -> bool {
        members <= self.sick_up_to
    }
}

/// The implementations that the suite compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Peer {
    Swimlet,
    Memberlist,
    /// memberlist without compression.
    MemberlistLean,
    /// foca as a library, over UDP.
    Foca,
    Chitchat,
}

/// The workload and faults applied to each cluster.
struct Effort {
    /// The duration of the steady-state measurement.
    rest: Duration,
    /// The faults to inject, in order.
    anomalies: Vec<(String, Anomaly)>,
    patience: Patience,
    /// The number of members to crash, one after the other.
    deaths: usize,
}

/// The state shared by clusters that run at the same time.
struct Round<'a> {
    /// Held by the cluster that starts next.
    turn: Mutex<()>,
    /// The longest time that the next cluster waits for free CPU.
    turn_max: Duration,
    /// Delays all measurements until no cluster is still forming.
    formed: Barrier,
    /// Held by the large cluster that is running its crash trials.
    dying: Mutex<()>,
    steps_done: Cell<u64>,
    progress: &'a Progress,
}

impl Effort {
    fn of(how: &How, options: &Options, members: usize) -> Self {
        let seconds = |quick, full| Duration::from_secs_f64(if how.quick { quick } else { full });
        let deaf = Anomaly {
            begin: Order::Deafen,
            sick: 1,
            lasts: seconds(12.0, 60.0),
            pause: Duration::ZERO,
            times: 1,
        };
        // The anomalies from Lifeguard (arXiv 1707.00788 §V): a slow process, and a CPU-starved machine.
        let one = Anomaly {
            begin: Order::Hold,
            sick: 1,
            lasts: seconds(5.0, 20.0),
            pause: seconds(2.0, 20.0),
            times: if how.quick { 1 } else { 2 },
        };
        let many = Anomaly {
            sick: (members / 8).clamp(1, SICK_MAX),
            lasts: seconds(5.0, 16.4),
            pause: seconds(0.1, 0.1),
            times: if how.quick { 1 } else { 5 },
            ..one
        };
        let anomalies = if options.fall_ill(members) {
            vec![
                ("a member receives no packets".to_owned(), deaf),
                (one.blocked(), one),
                (many.blocked(), many),
            ]
        } else {
            Vec::new()
        };
        Self {
            rest: seconds(3.0, 60.0),
            anomalies,
            patience: Patience {
                calm: seconds(2.0, 10.0),
                healed_max: seconds(10.0, 180.0),
            },
            deaths: options.deaths.unwrap_or(if how.quick { 1 } else { 10 }),
        }
    }

    /// Returns the number of steps for the progress bar.
    fn steps(&self) -> u64 {
        (1 + self.anomalies.len() + self.deaths) as u64
    }

    /// Returns the largest number of members that are degraded at once.
    fn sick_max(&self) -> usize {
        let sick = self.anomalies.iter().map(|(_, anomaly)| anomaly.sick);
        sick.max().unwrap_or_default()
    }

    /// Returns the minimum cluster size, at which more members stay healthy than are degraded or crashed.
    fn members_min(&self) -> usize {
        2 * (self.deaths + self.sick_max()) + 2
    }
}

impl Round<'_> {
    /// Waits until there is enough free CPU for another cluster to form. Forming costs far more than the steady
    /// state, and clusters that all form at once miss their probes and never finish.
    async fn wait_for_turn(&self) -> MutexGuard<'_, ()> {
        let turn = self.turn.lock().await;
        let room = async {
            loop {
                let before = Ticks::now();
                sleep(SPARE_FOR).await;
                if Ticks::now().spare_since(before) >= SPARE_TO_START {
                    return;
                }
            }
        };
        // On a timeout the cluster starts anyway, and the report shows how busy the machine was.
        let _ = timeout(self.turn_max, room).await;
        turn
    }

    fn step(&self) {
        self.steps_done.update(|done| done + 1);
        self.progress.reached(self.steps_done.get());
    }
}

impl Anomaly {
    /// Returns the label of an anomaly that blocks members.
    fn blocked(&self) -> String {
        let (lasts, all) = (self.lasts, self.lasts + self.pause);
        let [lasts, all] = [lasts, all].map(|time| time.as_secs_f64());
        format!("{} blocked {lasts} s of {all} s", self.sick)
    }
}

impl Peer {
    const QUICK: [Self; 3] = [Self::Swimlet, Self::Memberlist, Self::Foca];

    const fn name(self) -> &'static str {
        match self {
            Self::Swimlet => "swimlet",
            Self::Memberlist => "memberlist 0.7.0",
            Self::MemberlistLean => "memberlist 0.7.0 without compression",
            Self::Foca => "foca 2.0.0",
            Self::Chitchat => "chitchat 0.13.0",
        }
    }

    /// Returns the command that starts a cluster of this implementation, building the program first if necessary.
    /// `place` is the cluster's index in its round.
    fn command(self, members: usize, place: usize) -> anyhow::Result<Command> {
        let host = |of| {
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["host", of]);
            anyhow::Ok(command)
        };
        let mut command = match self {
            Self::Swimlet => host("swimlet")?,
            Self::Foca => host("foca")?,
            Self::Memberlist | Self::MemberlistLean => Command::new(memberlist()?),
            Self::Chitchat => Command::new(chitchat()?),
        };
        if self == Self::MemberlistLean {
            command.arg("--lean");
        }
        // Each cluster gets its own loopback subnet, numbered below those that swimlet's swarms use.
        let network = 1 + (std::process::id() as usize + place) % 63;
        let (members, network) = (members.to_string(), network.to_string());
        command.args(["--members", &members, "--network", &network]);
        Ok(command)
    }
}

/// Returns the path of our wrapper around the released memberlist, and builds it if it is missing.
fn memberlist() -> anyhow::Result<PathBuf> {
    let program = GoProgram {
        name: "memberlist-peers",
        module: &Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/memberlist"),
        package: ".",
        takes: "about a minute",
    };
    program.path()
}

/// Builds our wrapper around the released chitchat, and returns its path. Cargo skips the build if it is current.
fn chitchat() -> anyhow::Result<PathBuf> {
    let bench = Path::new(env!("CARGO_MANIFEST_DIR"));
    let target = bench.join("../target/chitchat-peers");
    let status = cargo()
        .args(["build", "--release", "--locked", "--target-dir"])
        .arg(&target)
        .arg("--manifest-path")
        .arg(bench.join("peers/chitchat/Cargo.toml"))
        .stdout(Stdio::null())
        .status()
        .context("cannot run cargo")?;
    if !status.success() {
        bail!("cannot build chitchat-peers; see the error above");
    }
    Ok(target.join("release/chitchat-peers"))
}

pub(crate) fn run(
    how: &How,
    options: &Options,
    progress: &mut Progress,
) -> anyhow::Result<Findings> {
    let sizes = match &options.members[..] {
        [] if how.quick => vec![20],
        [] => vec![50, 128, 200, 500, 1_000],
        sizes => sizes.to_vec(),
    };
    let peers = match &options.only[..] {
        [] if how.quick => Peer::QUICK.to_vec(),
        [] => Peer::value_variants().to_vec(),
        only => only.to_vec(),
    };
    let mut entrants = Vec::new();
    for &members in &sizes {
        let members_min = Effort::of(how, options, members).members_min();
        if members < members_min {
            bail!("{members} members are too few for these faults; use at least {members_min}");
        }
        entrants.extend(peers.iter().map(|&peer| Entrant { members, peer }));
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (rounds, too_large) = rounds::deal(entrants, |size| options.fall_ill(size), cores());
    let mut measured: Vec<_> = too_large.into_iter().map(|it| (it, left_out(it))).collect();
    let measuring = async {
        for entrants in rounds {
            round(&entrants, how, options, &mut measured, progress).await?;
        }
        Ok(())
    };
    let outcome = runtime.block_on(within(LIMITS, measuring));
    measured.sort_by_key(|(entrant, _)| *entrant);
    let mut phases: Vec<_> = measured.into_iter().map(|(_, phase)| phase).collect();
    for members in sizes {
        phases.extend(side_by_side(members, &phases));
    }
    let versions = peers.iter().map(|peer| peer.name().to_owned()).collect();
    let findings = Findings {
        quick: how.quick,
        versions,
        phases,
        ..Findings::default()
    };
    findings.after(outcome)
}

/// Measures these clusters at the same time.
async fn round(
    entrants: &[Entrant],
    how: &How,
    options: &Options,
    measured: &mut Vec<(Entrant, Phase)>,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    // Build the programs first, so that the build is not counted as the clusters' load.
    let mut ready = Vec::new();
    for (place, &entrant) in entrants.iter().enumerate() {
        let command = entrant.peer.command(entrant.members, place)?;
        ready.push((entrant, command, Effort::of(how, options, entrant.members)));
    }
    // The largest clusters form first, while most CPU is free. swimlet goes last, because it paces its startup.
    ready.sort_by_key(|(entrant, ..)| Reverse(*entrant));
    let largest = ready.first().map_or(0, |(entrant, ..)| entrant.members);
    let what = format!("{} clusters of up to {largest} members", entrants.len());
    progress.begin(&what, ready.iter().map(|(.., effort)| effort.steps()).sum());
    let round = Round {
        turn: Mutex::new(()),
        turn_max: TURN_MAX_EACH.mul_f64(largest as f64),
        formed: Barrier::new(entrants.len()),
        dying: Mutex::new(()),
        steps_done: Cell::new(0),
        progress,
    };
    let run = |(entrant, command, effort)| {
        cluster(entrant, command, effort, &round).map(move |phase| (entrant, phase))
    };
    let mut running: FuturesUnordered<_> = ready.into_iter().map(run).collect();
    while let Some((entrant, phase)) = running.next().await {
        measured.push((entrant, phase?));
    }
    Ok(())
}

fn left_out(entrant: Entrant) -> Phase {
    Phase {
        name: format!("skipped, too large for this machine: {}", entrant.name()),
        ..Phase::default()
    }
}

/// Starts, measures and stops one cluster.
async fn cluster(
    entrant: Entrant,
    command: Command,
    effort: Effort,
    round: &Round<'_>,
) -> anyhow::Result<Phase> {
    let (name, Entrant { members, peer }) = (entrant.name(), entrant);
    let watch = Watch::start();
    let measuring = measure(peer, command, members, &effort, round);
    let seen = measuring.await.with_context(|| name.clone())?;
    Ok(match seen {
        Some(seen) => Phase {
            name,
            figures: seen.figures(peer),
            series: vec![Series::distribution(peer.name(), seen.deaths.clone())],
            load: seen.load(),
        },
        None => Phase {
            name,
            figures: vec![unformed(peer)],
            series: Vec::new(),
            load: watch.load(),
        },
    })
}

/// Returns the figure for a cluster that did not form. That fails the run only for swimlet: large clusters of the
/// other libraries may not form on a small machine.
fn unformed(peer: Peer) -> Figure {
    let formed = Figure::new("until the mesh converges", Unit::Seconds, None);
    match peer {
        Peer::Swimlet => formed.must(cluster::FORMED_MAX.as_secs_f64()),
        _ => formed,
    }
}

/// Returns swimlet's figures divided by memberlist's. A busy machine affects these ratios least.
fn side_by_side(members: usize, phases: &[Phase]) -> Option<Phase> {
    let of = |peer| {
        let name = Entrant { members, peer }.name();
        phases.iter().find(|phase| phase.name == name)
    };
    let (ours, theirs) = (of(Peer::Swimlet)?, of(Peer::Memberlist)?);
    let ratio = |what, name| {
        let values = ours.value(name).zip(theirs.value(name));
        let ratio = values.map(|(ours, theirs)| ours / theirs);
        Figure::new(
            format!("{what}, relative to memberlist"),
            Unit::Ratio,
            ratio,
        )
    };
    // memberlist's detection time grows with the logarithm of the cluster size; swimlet's does not.
    let most = if members >= 500 { 0.45 } else { 0.65 };
    let busier = theirs.load.distrust().map_or(ours.load, |_| theirs.load);
    Some(Phase {
        name: format!("{members} members side by side"),
        figures: vec![
            ratio("detection time", MEDIAN).aim(most),
            ratio("CPU time", CPU_OF_A_MEMBER).aim(1.0),
            ratio("bytes sent", BYTES),
        ],
        series: Vec::new(),
        load: busier,
    })
}

async fn measure(
    peer: Peer,
    command: Command,
    members: usize,
    effort: &Effort,
    round: &Round<'_>,
) -> anyhow::Result<Option<Seen>> {
    let is_large = members >= ONE_AT_A_TIME_FROM;
    let turn = is_large.then_some(round.wait_for_turn().await);
    let started = Cluster::start(command, members).await?;
    drop(turn);
    let Some(mut cluster) = started else {
        round.formed.wait().await;
        return Ok(None);
    };
    cluster.during(round.formed.wait()).await?;
    cluster.wait(SETTLED).await?;
    cluster.wronged();
    let watch = Watch::start();
    let rest = cluster.rest(effort.rest).await?;
    let at_rest = cluster.wronged();
    let mut loads = vec![watch.load()];
    round.step();
    let mut harms = Vec::new();
    for (what, anomaly) in &effort.anomalies {
        let watch = Watch::start();
        let harm = cluster.suffer(anomaly, effort.patience).await?;
        harms.push((what.clone(), harm));
        loads.push(watch.load());
        round.step();
    }
    let mut seen = Seen {
        rest,
        harms,
        deaths: Vec::new(),
        unmarked_nodes: None,
        left_out: effort.deaths,
        wronged: vec![at_rest],
        loads,
    };
    crash_members(&mut cluster, peer, members, effort, round, &mut seen).await?;
    if peer == Peer::Swimlet {
        seen.unmarked_nodes = Some(cluster.unmarked_nodes().await?);
        seen.wronged.push(cluster.wronged());
    }
    cluster.stop().await?;
    Ok(Some(seen))
}

/// Crashes members one after the other, and adds the results to `seen`.
async fn crash_members(
    cluster: &mut Cluster,
    peer: Peer,
    members: usize,
    effort: &Effort,
    round: &Round<'_>,
    seen: &mut Seen,
) -> anyhow::Result<()> {
    // foca's gossip is cheap, so it need not wait for its turn.
    let turn = if members >= ONE_AT_A_TIME_FROM && peer != Peer::Foca {
        if peer != Peer::Swimlet {
            cluster.wait(HEAD_START).await?;
        }
        Some(cluster.during(round.dying.lock()).await?)
    } else {
        None
    };
    let (watch, mut load) = (Watch::start(), None);
    // Spare the first members, which are the seeds and host swimlet's aggregators, and those that were degraded.
    for victim in (0..members - effort.sick_max()).rev().take(effort.deaths) {
        let meanwhile = Watch::start();
        let noticed = cluster.kill(victim, peer == Peer::Swimlet).await?;
        // More crashes would only worsen the overload. swimlet continues, because it must be correct under overload
        // too.
        if turn.is_some() && peer != Peer::Swimlet && meanwhile.load().fills_the_machine() {
            break;
        }
        seen.deaths.push(noticed);
        seen.left_out -= 1;
        seen.wronged.push(cluster.wronged());
        load = Some(watch.load());
        round.step();
    }
    seen.loads.extend(load);
    Ok(())
}
