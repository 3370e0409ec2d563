//! Commands and flags.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use swimlet_process::{LogFormat, LogLevel, start_logging};
use swimlet_report::{Run, cargo_command};

use crate::hosts::Host;
use crate::progress::Progress;
use crate::suites::How;
use crate::{compare, hosts, plot, suites, table};

/// Bad input, as `sysexits.h` numbers it.
const EXIT_USAGE: u8 = 64;

/// Benchmarks swimlet and its alternatives on this machine.
#[derive(Debug, Parser)]
#[command(
    name = "swimlet-bench",
    version,
    about,
    after_help = "Exit codes: 0 success, 1 an error or a required limit exceeded, 64 bad input."
)]
struct Command {
    /// The members' log level on standard error, such as `warn` or `info,swimlet_transport=debug`.
    #[arg(long, global = true, value_name = "LEVEL")]
    log: Option<LogLevel>,
    #[command(subcommand)]
    suite: Suite,
}

#[derive(Debug, Subcommand)]
enum Suite {
    /// The simulator: detection time by cluster size, load, and false positives compared with plain foca.
    Sim {
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        sim: suites::sim::Options,
    },
    /// The resource use of one agent in meshes of several sizes.
    Agent {
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        agent: suites::agent::Options,
    },
    /// One network probe's process in a group of 1,000: its CPU time, memory and traffic.
    PodNetwork {
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        group: suites::pod_network::Options,
    },
    /// swimlet as shipped, with node Leases off or slow: enrolment, proof checks and aggregator processes on a real API server.
    Scale {
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        scale: suites::scale::Options,
    },
    /// Failed requests and stuck connections after a power loss on a real cluster, with and without swimlet.
    E2e {
        #[command(flatten)]
        how: How,
    },
    /// memberlist, foca and chitchat compared with swimlet: detection time, steady-state cost and degraded members.
    Peers {
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        peers: suites::peers::Options,
    },
    /// Instruction counts of a member's hot paths.
    Micro {
        #[command(flatten)]
        how: How,
    },
    /// A cluster that the suite `peers` starts.
    #[command(hide = true)]
    Host(Host),
    /// Compares two reports, ignoring differences within noise.
    Compare {
        /// The older report.
        old: PathBuf,
        /// The newer one.
        new: PathBuf,
    },
    /// Draws the reports of `sim` and `e2e` in a folder, SUITE.json and SUITE-PART.json, as SVG charts.
    Plot {
        /// The folder with the reports.
        folder: PathBuf,
        /// The folder for the charts [default: beside the reports].
        #[arg(long, value_name = "FOLDER")]
        into: Option<PathBuf>,
    },
}

pub(crate) fn main() -> ExitCode {
    let command = match Command::try_parse() {
        Ok(command) => command,
        Err(error) => {
            // Nobody reads it if it cannot be written.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { EXIT_USAGE } else { 0 });
        }
    };
    let logging = command
        .log
        .map(|level| start_logging(LogFormat::Text, &level));
    match logging
        .transpose()
        .map_err(anyhow::Error::from)
        .and_then(|_| run(command.suite))
    {
        Ok(code) => code,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "swimlet-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(suite: Suite) -> anyhow::Result<ExitCode> {
    let mut progress = Progress::new();
    let (name, how, findings) = match suite {
        Suite::Compare { old, new } => {
            say(&compare::compare(&old, &new)?)?;
            return Ok(ExitCode::SUCCESS);
        }
        Suite::Plot { folder, into } => {
            for path in plot::plot(&folder, into.as_ref().unwrap_or(&folder))? {
                say(&format!("{}\n", path.display()))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        Suite::Host(host) => {
            hosts::run(&host)?;
            return Ok(ExitCode::SUCCESS);
        }
        Suite::Sim { how, sim } => {
            let findings = suites::sim::run(&how, &sim)?;
            ("sim", how, findings)
        }
        Suite::Agent { how, agent } => {
            let findings = suites::agent::run(&how, &agent, &mut progress)?;
            ("agent", how, findings)
        }
        Suite::PodNetwork { how, group } => {
            let findings = suites::pod_network::run(&how, &group, &mut progress)?;
            ("pod-network", how, findings)
        }
        Suite::Scale { how, mut scale } => {
            scale.quick = how.quick;
            if let Some(job) = &scale.worker {
                return suites::scale::work(&scale, job, &mut progress).map(|()| ExitCode::SUCCESS);
            }
            ("scale", how, suites::scale::run(&scale)?)
        }
        Suite::E2e { how } => {
            let findings = suites::reports::e2e(&how)?;
            ("e2e", how, findings)
        }
        Suite::Peers { how, peers } => {
            let findings = suites::peers::run(&how, &peers, &mut progress)?;
            ("peers", how, findings)
        }
        Suite::Micro { how } => {
            let findings = suites::micro::run(&how)?;
            ("micro", how, findings)
        }
    };
    progress.end();
    let (name, figures) = (format!("bench-{name}"), serde_json::to_value(&findings)?);
    let mut run = Run::new(&name, &cargo_command("swimlet-bench"), &figures);
    (run.path, run.summary) = (how.json, table::of(&findings));
    Ok(run.finish(&findings.limits()))
}

fn say(text: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}
