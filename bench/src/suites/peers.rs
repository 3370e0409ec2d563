//! Compares swimlet with other membership libraries: detection time, steady-state cost, and the effect
//! of degraded members.
//!
//! Each cluster has its own process, and several run at once. swimlet has detected a failure when the
//! Node is marked, and a library when half of its members consider the member dead.

mod cluster;
mod rounds;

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

use crate::figures::{Figure, Findings, Phase, Series, Unit, percentile};
use crate::limits::{Limits, within};
use crate::machine::{Load, Ticks, Watch, cores};
use crate::progress::Progress;
use crate::suites::How;
use crate::suites::reports::cargo;
use cluster::{Anomaly, Cluster, Harm, Patience, Rest, Wronged};
use rounds::Entrant;

/// Members that are sick at once where many are; an eighth of a small cluster.
const SICK_MAX: usize = 16;

/// Within so many seconds all is well again after an anomaly, on an idle machine.
const HEALED_AIM_S: f64 = 15.0;
/// For the start's news to be told to everybody.
const SETTLED: Duration = Duration::from_secs(15);
/// The next cluster starts when this part of the processors was to spare …
const SPARE_TO_START: f64 = 0.4;
/// … for so long, which is longer than any of them takes to get busy …
const SPARE_FOR: Duration = Duration::from_secs(3);
/// … or after so long for each member of the largest, on a machine that has other work.
const TURN_MAX_EACH: Duration = Duration::from_millis(200);
/// From this size on a cluster that forms, or tells of a death, wants a processor or more. Where two do that at
/// once, their members miss their probes and never come to rest again.
const ONE_AT_A_TIME_FROM: usize = 500;
/// By so much ours is first at that: after another one that did not recover, nothing may be left to measure.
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

/// How much is done to each cluster.
struct Effort {
    /// For how long it is watched at rest.
    rest: Duration,
    /// What its members suffer from, in turn.
    anomalies: Vec<(String, Anomaly)>,
    patience: Patience,
    /// Members that die, one after the other.
    deaths: usize,
}

/// What clusters share that run at the same time.
struct Round<'a> {
    /// Held by the one that starts next.
    turn: Mutex<()>,
    /// For how long that waits for room at most.
    turn_max: Duration,
    /// Nothing is measured while one of them forms.
    formed: Barrier,
    /// Held by the large one whose members die.
    dying: Mutex<()>,
    steps_done: Cell<u64>,
    progress: &'a Progress,
}

/// What one cluster showed; what all figures of it are made of.
struct Seen {
    rest: Rest,
    /// What each anomaly did.
    harms: Vec<(String, Harm)>,
    /// Seconds from each death to its notice; infinitely many if there was none.
    deaths: Vec<f64>,
    /// How many more were planned.
    left_out: usize,
    /// What befell the living at rest, and at each death of another.
    wronged: Vec<Wronged>,
    /// What the machine did while it was measured: at rest, in each anomaly, and while members died.
    loads: Vec<Load>,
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
        // Lifeguard's (arXiv 1707.00788 §V): a slow process, and a machine with no time for it.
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
                ("a deaf member".to_owned(), deaf),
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

    /// What progress is told by.
    fn steps(&self) -> u64 {
        (1 + self.anomalies.len() + self.deaths) as u64
    }

    /// How many are sick at once.
    fn sick_max(&self) -> usize {
        let sick = self.anomalies.iter().map(|(_, anomaly)| anomaly.sick);
        sick.max().unwrap_or_default()
    }

    /// How many members it takes: as many as fall ill or die stay well.
    fn members_min(&self) -> usize {
        2 * (self.deaths + self.sick_max()) + 2
    }
}

impl Round<'_> {
    /// Waits until there is room for one more to form. That takes far more than to rest, and clusters that all
    /// do it at once miss their probes and never come to an end.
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
        // If there is none, the report tells how busy the machine was.
        let _ = timeout(self.turn_max, room).await;
        turn
    }

    fn step(&self) {
        self.steps_done.update(|done| done + 1);
        self.progress.reached(self.steps_done.get());
    }
}

impl Anomaly {
    /// What it is called where members are held.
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

    /// Starts a cluster of them, at that place in its round; builds it first where need be.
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
        // Each has a network of its own, below those of ours.
        let network = 1 + (std::process::id() as usize + place) % 63;
        let (members, network) = (members.to_string(), network.to_string());
        command.args(["--members", &members, "--network", &network]);
        Ok(command)
    }
}

/// The released memberlist in a program of ours, built if it is not there yet.
fn memberlist() -> anyhow::Result<PathBuf> {
    let program = GoProgram {
        name: "memberlist-peers",
        module: &Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/memberlist"),
        package: ".",
        takes: "about a minute",
    };
    program.path()
}

/// The released chitchat in a program of ours. Cargo sees whether there is anything to build.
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
    // What is built for them is not their work.
    let mut ready = Vec::new();
    for (place, &entrant) in entrants.iter().enumerate() {
        let command = entrant.peer.command(entrant.members, place)?;
        ready.push((entrant, command, Effort::of(how, options, entrant.members)));
    }
    // The largest form first, while there is most room; ours last, which does it at an even pace.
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
        name: format!("left out, no room on this machine: {}", entrant.name()),
        ..Phase::default()
    }
}

/// One cluster, from its start to its end.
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

/// What is told of a cluster that did not form: on a small machine large ones need not, but ours.
fn unformed(peer: Peer) -> Figure {
    let formed = Figure::new("until everybody knew everybody", Unit::Seconds, None);
    match peer {
        Peer::Swimlet => formed.must(cluster::FORMED_MAX.as_secs_f64()),
        _ => formed,
    }
}

/// Ours by memberlist's: what a busy machine changes least.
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
            format!("{what}, swimlet's by memberlist's"),
            Unit::Ratio,
            ratio,
        )
    };
    // Its detection slows with the logarithm of its size, ours does not.
    let most = if members >= 500 { 0.45 } else { 0.65 };
    let busier = theirs.load.distrust().map_or(ours.load, |_| theirs.load);
    Some(Phase {
        name: format!("{members} members side by side"),
        figures: vec![
            ratio("crash to verdict", MEDIAN).aim(most),
            ratio("processor time", CPU_OF_A_MEMBER).aim(1.0),
            ratio("bytes sent", BYTES),
        ],
        series: Vec::new(),
        load: busier,
    })
}

const CPU_OF_A_MEMBER: &str = "processor time of a member in a second";
const MEDIAN: &str = "death to notice, median";
const BYTES: &str = "bytes that it sends, IP and UDP headers included";

impl Seen {
    /// That of the first part of which nothing is to be trusted, if there is one.
    fn load(&self) -> Load {
        let mut loads = self.loads.iter().copied();
        let distrusted = loads.find(|load| load.distrust().is_some());
        distrusted
            .or(self.loads.first().copied())
            .unwrap_or_default()
    }

    fn figures(&self, peer: Peer) -> Vec<Figure> {
        let unnoticed = self.deaths.iter().filter(|time| time.is_infinite());
        let unnoticed = Figure::count("deaths that went unnoticed", unnoticed.count());
        let mut figures = vec![
            Figure::count("deaths left out, which filled the machine", self.left_out),
            Figure::new(MEDIAN, Unit::Seconds, percentile(&self.deaths, 50)),
            Figure::new(
                "death to notice, the last",
                Unit::Seconds,
                percentile(&self.deaths, 100),
            ),
            match peer {
                Peer::Swimlet => unnoticed.must(0.0),
                _ => unnoticed,
            },
            Figure::new(
                "datagrams that a member sends",
                Unit::PerSecond,
                self.rest.datagrams,
            ),
            Figure::new(BYTES, Unit::BytesPerSecond, self.rest.bytes),
            Figure::new(CPU_OF_A_MEMBER, Unit::CpuMillis, self.rest.cpu_ms),
        ];
        let all = self.wronged.iter();
        let all = all.fold(Wronged::default(), |sum, next| Wronged {
            held_dead: sum.held_dead + next.held_dead,
            written: sum.written + next.written,
        });
        figures.extend(wrongs("nobody sick", all, peer));
        for (what, harm) in &self.harms {
            figures.extend(wrongs(what, harm.wronged, peer));
            if peer == Peer::Swimlet {
                let name = format!("{what}: sick Nodes written");
                figures.push(Figure::count(name, harm.sick_written));
            }
            let healed = format!("{what}: healed so long after its end");
            let healed = Figure::new(healed, Unit::Seconds, harm.healed_s);
            figures.push(match peer {
                Peer::Swimlet => healed.aim(HEALED_AIM_S),
                _ => healed,
            });
        }
        figures
    }
}

/// Whom the healthy ones took for dead while that happened, and who was written. Members do miss each
/// other on a machine that cannot carry them all; a write has to be right there too.
fn wrongs(what: &str, wronged: Wronged, peer: Peer) -> Vec<Figure> {
    let held = format!("{what}: healthy members held dead");
    let held = Figure::count(held, wronged.held_dead);
    let written = format!("{what}: healthy Nodes written");
    match peer {
        Peer::Swimlet => vec![
            held.aim(0.0),
            Figure::count(written, wronged.written).must(0.0),
        ],
        _ => vec![held],
    }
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
        left_out: effort.deaths,
        wronged: vec![at_rest],
        loads,
    };
    // foca's news costs little.
    let turn = if is_large && peer != Peer::Foca {
        if peer != Peer::Swimlet {
            cluster.wait(HEAD_START).await?;
        }
        Some(cluster.during(round.dying.lock()).await?)
    } else {
        None
    };
    let (watch, mut load) = (Watch::start(), None);
    // Neither the seeds and hosts of our aggregators, which are the first, nor who was sick.
    for victim in (0..members - effort.sick_max()).rev().take(effort.deaths) {
        let meanwhile = Watch::start();
        let noticed = cluster.kill(victim, peer == Peer::Swimlet).await?;
        // It would only get worse. Ours has to be right on a full machine too.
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
    cluster.stop().await?;
    Ok(Some(seen))
}
