//! `swimlet demo`: a whole cluster in one process, with a failure narrated as it happens.
//!
//! Kubernetes is simulated, and the rest is the product: agents and aggregators use QUIC on loopback,
//! and the production client talks HTTP to the fake API server. A crashed demo node keeps its
//! sockets and discards all packets, because a closed port would answer for it.

mod agent_pods;
mod cluster;
mod crash;
mod failover;
mod incident;
mod loopback;
mod observed;
mod outcome;
mod printer;
mod replicas;
mod run;
mod runner;
mod scenario;
mod scenario_name;
mod snapshot;

use clap::{Arg, ArgMatches, Command, value_parser};

use scenario_name::Scenario;
use swimlet_process::switch_flag;

pub use agent_pods::AgentPods;
pub use loopback::{AGGREGATORS, Loopback, NAMESPACE, Place};
pub use replicas::{create_replicas, create_service};
pub use run::run;

/// The minimum cluster size. With two nodes, each is the other's only witness besides the
/// aggregators.
const NODES_MIN: u16 = 2;
/// The maximum cluster size. Each node's agent has its own sockets in this process.
const NODES_MAX: u16 = 500;
/// The minimum cluster size for a scenario: three nodes per zone, so that enough witnesses remain
/// when a zone fails.
const SCENARIO_NODES_MIN: u16 = 9;

/// The validated flags of `swimlet demo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    nodes: u16,
    kill: u16,
    scenario: Option<Scenario>,
    json: bool,
}

/// Returns the definition of the subcommand and its flags.
pub fn command() -> Command {
    let number = |name: &'static str, default: &'static str, help: &'static str| {
        Arg::new(name)
            .long(name)
            .value_name("N")
            .default_value(default)
            .value_parser(value_parser!(u16))
            .help(help)
    };
    Command::new("demo")
        .about("Run a simulated cluster in this process, crash a node and watch swimlet detect it")
        .arg(number("nodes", "12", "Number of nodes, 2 to 500"))
        .arg(number(
            "kill",
            "1",
            "Number of nodes to crash at once; must be less than half",
        ))
        .arg(
            Arg::new("scenario")
                .long("scenario")
                .value_name("NAME")
                .conflicts_with("kill")
                .value_parser(value_parser!(Scenario))
                .help("Run an incident scenario; each takes up to two minutes"),
        )
        .arg(switch_flag(
            "json",
            "Print one JSON object per line; the last one is the summary",
        ))
}

impl Options {
    /// Validates the flags. The error is a usage message.
    pub fn parse(flags: &ArgMatches) -> Result<Self, String> {
        let number = |name| flags.get_one::<u16>(name).copied().unwrap_or_default();
        let (nodes, kill) = (number("nodes"), number("kill"));
        if !(NODES_MIN..=NODES_MAX).contains(&nodes) {
            return Err(format!(
                "swimlet: --nodes is {nodes}; the demo supports {NODES_MIN} to {NODES_MAX} nodes\n"
            ));
        }
        let scenario = flags.get_one::<Scenario>("scenario").copied();
        if scenario.is_some() && nodes < SCENARIO_NODES_MIN {
            return Err(format!(
                "swimlet: --nodes is {nodes}; a scenario needs at least {SCENARIO_NODES_MIN}, \
                 three in each zone\n"
            ));
        }
        // Exactly half is no quorum, so the circuit breaker would suppress marking.
        if kill == 0 || kill * 2 > nodes || (kill * 2 == nodes && nodes > 2) {
            return Err(format!(
                "swimlet: --kill is {kill}; it must be at least 1 and less than half of the \
                 {nodes} nodes, because without a quorum swimlet waits for heartbeats to stop\n"
            ));
        }
        Ok(Self {
            nodes,
            kill,
            scenario,
            json: flags.get_flag("json"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Options, String> {
        let args = std::iter::once("demo").chain(args.iter().copied());
        Options::parse(&command().try_get_matches_from(args).unwrap())
    }

    #[test]
    fn node_and_kill_counts_out_of_range_are_rejected() {
        assert_eq!(parse(&[]).unwrap().nodes, 12);
        assert!(parse(&["--nodes", "1"]).unwrap_err().contains("2 to 500"));
        assert!(parse(&["--kill", "0"]).is_err());
        assert!(
            parse(&["--nodes", "12", "--kill", "6"])
                .unwrap_err()
                .contains("less than half")
        );
        assert!(parse(&["--nodes", "12", "--kill", "5"]).is_ok());
        let few = parse(&["--scenario", "partition", "--nodes", "8"]);
        assert!(few.unwrap_err().contains("three in each zone"));
        assert!(parse(&["--scenario", "partition"]).is_ok());
    }
}
