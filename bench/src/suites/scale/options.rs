//! The flags of the `scale` suite.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

/// The options of the `scale` suite.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The number of nodes; 1,000, or 30 in a quick run.
    #[arg(long, value_parser = value_parser!(u16).range(20..))]
    pub(super) nodes: Option<u16>,
    /// The duration of the idle phase, in seconds; 600, or 35 in a quick run.
    #[arg(long, value_parser = value_parser!(u64).range(5..))]
    pub(super) rest: Option<u64>,
    /// The trials of each fault but `aggregators`; 3 for crashes of up to ten nodes in a full run, and otherwise 1.
    #[arg(long, value_parser = value_parser!(u8).range(1..))]
    pub(super) trials: Option<u8>,
    /// The phases after the start [default: all that need no root].
    #[arg(long, value_delimiter = ',')]
    phases: Vec<Step>,
    /// The aggregators' binary [default: the release build of `tests/run --prepare`].
    #[arg(long, value_name = "FILE", env = "SWIMLET_E2E_PROGRAM")]
    pub(super) binary: Option<PathBuf>,
    /// How far a saturated machine may slow the agents' clocks, except while a crash of up to ten nodes is timed.
    /// Above 1, agents also get a higher priority and send extra probes.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=32))]
    pub(super) max_slowdown: u8,
    /// The CPU limit of each aggregator after the start. Needs root.
    #[arg(long, value_name = "MILLICORES", value_parser = value_parser!(u16).range(10..))]
    pub(super) aggregator_millicores: Option<u16>,
    /// The threads that run the agents, for each core; 8, or 1 with slowed clocks.
    #[arg(long, value_parser = value_parser!(u8).range(1..))]
    threads_per_core: Option<u8>,
    /// The most nodes that join together at the start.
    #[arg(long, value_name = "NODES", default_value_t = 50, value_parser = value_parser!(u16).range(1..))]
    pub(super) wave: u16,
    /// How long the run waits for a recovery before it ends.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub(super) recovery_timeout: u16,
}

/// The phases, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Step {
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
    /// Busy loops take all cores for 10 s, but do not stall aggregators with a CPU limit. Needs root.
    Stall,
    /// All of the cluster's UDP is lost for 20 s. Needs root and nftables.
    UdpLoss,
    /// A zone fails, with a standby aggregator, and returns.
    Zone,
    /// All agents are killed, and start again within 10 s.
    Restart,
    /// The mesh stops, and the kubelets renew default Leases.
    Leases,
}

impl Options {
    pub(super) fn includes(&self, step: Step) -> bool {
        if self.phases.is_empty() {
            !matches!(step, Step::Stall | Step::UdpLoss)
        } else {
            self.phases.contains(&step)
        }
    }

    /// The kernel shares a saturated machine among threads, and a shipped agent has its own. On one thread for each
    /// core, all agents together would get as much as one aggregator. Slowed agents have a higher priority instead.
    pub(super) fn threads_per_core(&self) -> usize {
        self.threads_per_core
            .unwrap_or(if self.is_real_time() { 8 } else { 1 })
            .into()
    }

    pub(super) const fn is_real_time(&self) -> bool {
        self.max_slowdown == 1
    }
}
