//! The flags of the `scale` suite.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

use crate::swarm::Shape;

/// The nodes, Services and replicas on each node for which the phase `endpoints` has limits.
const DEFAULT_SHAPE: (u16, u16, u8) = (600, 20, 10);

/// The options of the `scale` suite.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Run the whole test, in a network namespace of its own: every phase with Leases off, and three with slow Leases.
    /// Needs root, iproute2 and nftables.
    #[arg(long)]
    pub(super) all: bool,
    /// The number of nodes; 1,000, 5,000 with --all, 600 in the phase `endpoints`, or 30 in a quick run.
    #[arg(long, value_parser = value_parser!(u16).range(20..))]
    nodes: Option<u16>,
    /// The number of Services in the phase `endpoints`.
    #[arg(long, default_value_t = DEFAULT_SHAPE.1, value_parser = value_parser!(u16).range(1..))]
    pub(super) services: u16,
    /// The replicas on each node in that phase.
    #[arg(long, default_value_t = DEFAULT_SHAPE.2, value_parser = value_parser!(u8).range(1..=100))]
    pub(super) replicas: u8,
    /// The duration of the idle phase, in seconds; 600, 120 with --all, or 35 in a quick run.
    #[arg(long, value_parser = value_parser!(u64).range(5..))]
    rest: Option<u64>,
    /// The trials of each fault but `aggregators` and `endpoints`; 1, but 3 for crashes of up to ten nodes without --all or --quick.
    #[arg(long, value_parser = value_parser!(u8).range(1..))]
    trials: Option<u8>,
    /// The phases after the start [default: those that need no root, or those of --all; but none that has passed
    /// in --results].
    #[arg(long, value_delimiter = ',')]
    pub(super) phases: Vec<Step>,
    /// The stage of the node Leases [default: off, or both with --all and no --phases].
    #[arg(long, value_name = "STAGE")]
    pub(super) leases: Option<Leases>,
    /// Keep each phase's result in this folder, and merge them with those of earlier runs
    /// [default with --all: target/reports/scale-COMMIT].
    #[arg(long, value_name = "FOLDER")]
    pub(super) results: Option<PathBuf>,
    /// The aggregators' binary, linked dynamically if the clocks are slowed [default: the one built into this program].
    #[arg(long, value_name = "FILE", env = "SWIMLET_E2E_PROGRAM")]
    pub(super) binary: Option<PathBuf>,
    /// How many times slower all clocks but the API server's run [default: the least at which this machine, by its
    /// measured speed, can run that many nodes]. Above 1, it needs a C compiler.
    #[arg(long, value_name = "FACTOR", value_parser = value_parser!(u8).range(1..=32))]
    pub(super) slowdown: Option<u8>,
    /// The upper limit for the default of --slowdown.
    #[arg(long, value_name = "FACTOR", default_value_t = 32, value_parser = value_parser!(u8).range(1..=32))]
    pub(super) max_slowdown: u8,
    /// The CPU limit of each aggregator after the start. Needs root.
    #[arg(long, value_name = "MILLICORES", value_parser = value_parser!(u16).range(10..))]
    pub(super) aggregator_millicores: Option<u16>,
    /// The threads that run the agents, for each core.
    // The kernel shares a saturated machine among threads, and a shipped agent has its own. On one thread for each
    // core, all agents together would get as much as one aggregator.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u8).range(1..))]
    pub(super) threads_per_core: u8,
    /// The most nodes that join together at the start; a twentieth of all, but at least 50.
    #[arg(long, value_name = "NODES", value_parser = value_parser!(u16).range(1..))]
    wave: Option<u16>,
    /// How long a phase waits for a recovery before it breaks off.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub(super) recovery_timeout: u16,
    /// The job of a process that this suite starts.
    #[arg(long, hide = true)]
    pub(crate) worker: Option<String>,
    /// A copy of the flag that every suite has.
    #[arg(skip)]
    pub(crate) quick: bool,
}

/// The stages of docs/operate/relaxed.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(super) enum Leases {
    /// Leases of a day, and a grace period of 10 minutes.
    Off,
    /// Leases of 200 s, and a grace period of 3 minutes.
    Slow,
    /// Kubernetes' defaults, which only the phase `endpoints` has.
    #[value(skip)]
    Default,
}

/// The phases, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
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
    /// Times the EndpointSlices of a zone that fails or pauses, with swimlet and with Kubernetes alone. It runs only
    /// by itself, in real time, with default Leases and a controller manager.
    Endpoints,
}

impl Leases {
    pub(super) const fn duration(self) -> Duration {
        match self {
            Self::Off => Duration::from_hours(24),
            Self::Slow => Duration::from_secs(200),
            Self::Default => Duration::from_secs(40),
        }
    }

    pub(super) const fn grace_period(self) -> &'static str {
        match self {
            Self::Off => "10m",
            Self::Slow => "3m",
            Self::Default => "50s",
        }
    }
}

impl Options {
    pub(super) fn nodes(&self) -> usize {
        let default = if self.times_endpoints() {
            self.by_size(30, DEFAULT_SHAPE.0, DEFAULT_SHAPE.0)
        } else {
            self.by_size(30, 1_000, 5_000)
        };
        self.nodes.unwrap_or(default).into()
    }

    pub(super) fn times_endpoints(&self) -> bool {
        self.phases.contains(&Step::Endpoints)
    }

    pub(super) fn shape(&self) -> Shape {
        if !self.times_endpoints() {
            return Shape::OneReplica;
        }
        Shape::Services {
            services: self.services.into(),
            replicas: self.replicas.into(),
        }
    }

    /// Names the cluster's size in a file's name.
    pub(super) fn size(&self) -> String {
        match (self.nodes(), self.shape()) {
            (nodes, Shape::OneReplica) => nodes.to_string(),
            (nodes, Shape::Services { services, replicas }) => {
                format!("{nodes}x{replicas}-in-{services}")
            }
        }
    }

    pub(super) fn has_default_shape(&self) -> bool {
        let (nodes, services, replicas) = DEFAULT_SHAPE;
        (self.nodes(), self.services, self.replicas) == (nodes.into(), services, replicas)
    }

    pub(super) fn rest(&self) -> Duration {
        Duration::from_secs(self.rest.unwrap_or(self.by_size(35, 600, 120)))
    }

    pub(super) fn wave(&self) -> usize {
        self.wave.map_or(50.max(self.nodes() / 20), usize::from)
    }

    pub(super) fn trials(&self, step: Step) -> u8 {
        match step {
            Step::Idle | Step::Aggregators | Step::Leases | Step::Endpoints => 1,
            Step::One | Step::Ten | Step::Leader => self.trials.unwrap_or(self.by_size(1, 3, 1)),
            Step::Stall | Step::UdpLoss | Step::Zone | Step::Restart => self.trials.unwrap_or(1),
        }
    }

    fn by_size<T>(&self, quick: T, usual: T, all: T) -> T {
        match (self.quick, self.all) {
            (true, _) => quick,
            (false, false) => usual,
            (false, true) => all,
        }
    }
}

#[cfg(test)]
impl Options {
    pub(super) fn parse(flags: &str) -> Self {
        let command = Self::augment_args(clap::Command::new("scale")).no_binary_name(true);
        let matches = command.try_get_matches_from(flags.split(' ')).unwrap();
        clap::FromArgMatches::from_arg_matches(&matches).unwrap()
    }
}
