//! Injects random faults into a real cluster, and checks the history by the three rules of
//! [`swimlet_checker`]. They apply to both steps: the mark of a node's replica, and that of its Node.
//!
//! `schedule` draws the faults from a seed and `inject` applies them. `observe` adds what the API
//! server and the process table show to the `history`. `truth` turns that history into the checker's
//! input, and `report` prints the result. No part reads a verdict or a metric of swimlet.

mod fault;
mod history;
mod inject;
mod observe;
mod report;
mod schedule;
mod truth;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Parser, ValueEnum};
use futures::FutureExt;
use swimlet_rig::CpuTimes;

use self::history::Recorder;
pub use self::report::Report;
use self::schedule::Schedule;
use crate::{Mode, Release, Setup, World};

/// The fewest with which a pair of faults leaves a majority, and three witnesses.
const NODES: usize = 5;
/// The Lease duration and the grace period with which no kubelet renews a Lease.
const LEASES_OFF: (Duration, Duration) = (Duration::from_hours(24), Duration::from_mins(10));

/// Injects random faults into a real cluster, and checks that swimlet marks failed nodes in time,
/// never marks a healthy node, and never marks a node too early.
#[derive(Clone, Copy, Debug, Parser)]
#[command(bin_name = "tests/run --chaos")]
pub struct Options {
    /// Selects the faults, their targets and their durations
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// How long to start new faults, from 1 to 1440
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1440))]
    pub minutes: u64,
    /// Whether kubelets renew their Leases
    #[arg(long, value_enum, default_value_t = Leases::Default)]
    pub leases: Leases,
}

/// The kubelets' Lease setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Leases {
    /// A renewal every 10 s, and a grace period of 50 s
    Default,
    /// No renewals, and a grace period of 10 minutes
    Off,
}

/// Starts a cluster, injects faults, and checks the history. It prints each event as it happens, and
/// keeps the cluster's logs unless the run passes.
pub async fn run(options: Options) -> Report {
    // Built first, so that the compiler does not starve the cluster.
    Release::current();
    let world = World::start(setup(options.leases), Mode::Enforce).await;
    world.deploy_web_servers(&world.nodes).await;
    let recorder = Recorder::start();
    let _watches = observe::watch_api_server(&world, &recorder);
    let rounds = async {
        play(&world, &recorder, options).await?;
        world.assert_no_member_crashed().await;
        Ok(())
    };
    // The fixtures fail by panicking. The history up to then is still checked.
    let ended = tokio::select! {
        ended = AssertUnwindSafe(rounds).catch_unwind() => ended,
        never = observe::sample_processes(&world, &recorder) => match never {},
    };
    let ended = ended.unwrap_or_else(|_| Err(anyhow!("see the panic above")));
    let report = Report::new(
        recorder.history(),
        recorder.now(),
        options.leases,
        ended.err(),
    );
    if !report.passed() {
        world.control_plane.keep_logs();
    }
    report
}

/// A managed control plane. The nodes count from 0, as they do in the checker's messages.
fn setup(leases: Leases) -> Setup {
    let mut setup = Setup::new(NODES, 0);
    for (index, node) in setup.nodes.iter_mut().enumerate() {
        node.name = node_name(index);
    }
    match leases {
        Leases::Default => setup,
        Leases::Off => setup.leases(LEASES_OFF.0, LEASES_OFF.1),
    }
}

fn node_name(index: usize) -> String {
    format!("node-{index}")
}

async fn play(world: &World, recorder: &Recorder, options: Options) -> Result<()> {
    for (number, round) in (1..).zip(Schedule::new(options.seed)) {
        if recorder.now() >= Duration::from_mins(options.minutes) {
            break;
        }
        let cpu = CpuTimes::now()?;
        tokio::time::sleep(round.rest).await;
        // The leader can change during the rest.
        let targets = observe::wait_recovered(world).await?;
        recorder.print(format_args!("round {number}: {round}"));
        inject::play(world, recorder, &round, &targets).await?;
        observe::wait_recovered(world).await?;
        let idle = CpuTimes::now()?.idle_cores_since(&cpu);
        recorder.print(format_args!("recovered; {idle:.1} cores were idle"));
    }
    Ok(())
}
