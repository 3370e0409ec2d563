//! The command line: one flag table, parsed before anything acts.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::{Value, json};
use swimlet_telemetry::logs;
use swimlet_transport::runtime::single_threaded;
use tokio::runtime::{Builder, Runtime};

use crate::config::{
    AgentConfig, AggregatorConfig, Faults, For, Layers, MemberConfig, PersonConfig, arguments,
};
use crate::inspect::{Ask, Dashboard, MarkPods};
use crate::os::{raise_descriptor_limit, supports};
use crate::process::Shutdown;
use crate::{agent, aggregator, demo, inspect, manual};

/// Why the program ends without success.
pub(crate) enum Failure {
    /// It was called or configured wrongly; nothing was started.
    Usage(String),
    /// It ran and failed.
    Run(anyhow::Error),
}

/// Parses the command line and runs what it asks for.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> Result<ExitCode, Failure> {
    let args: Vec<OsString> = args.into_iter().collect();
    let matches = match command(called_by_kubectl(&args)).try_get_matches_from(args) {
        Ok(matches) => matches,
        // `--help` and `--version` arrive as errors too, and are none.
        Err(error) if !error.use_stderr() => {
            let printed = error.print();
            return printed
                .map(|()| ExitCode::SUCCESS)
                .map_err(|error| Failure::Run(error.into()));
        }
        Err(error) => return Err(Failure::Usage(error.render().ansi().to_string())),
    };
    let subcommand = matches.subcommand_name().unwrap_or_default();
    supports(std::env::consts::OS, subcommand).map_err(Failure::Usage)?;
    let done = match matches.subcommand() {
        Some(("status", flags)) => return run_inspect(Ask::Status, flags),
        Some(("doctor", flags)) => return run_inspect(Ask::Doctor, flags),
        Some(("explain", flags)) => {
            let node = flags.get_one::<String>("node").cloned();
            return run_inspect(Ask::Explain(node.unwrap_or_default()), flags);
        }
        Some(("dashboard", flags)) => {
            return run_inspect(Ask::Dashboard(Dashboard::parse(flags)), flags);
        }
        Some(("mark-pods", flags)) => {
            return run_inspect(Ask::MarkPods(MarkPods::parse(flags)), flags);
        }
        Some(("agent", flags)) => run_agent(flags),
        Some(("aggregator", flags)) => run_aggregator(flags),
        Some(("demo", flags)) => run_demo(flags),
        Some(("completions", flags)) => {
            manual::complete(command(false), flags);
            Ok(())
        }
        Some(("man", flags)) => manual::write_man(command(false), flags).map_err(Failure::Run),
        _ => {
            out(&format!("swimlet {}\n", env!("CARGO_PKG_VERSION")));
            Ok(())
        }
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Writes to standard error, with colours on a terminal alone.
pub(crate) fn say(text: &str) {
    // Nobody is left to tell if standard error is gone.
    drop(anstream::stderr().write_all(text.as_bytes()));
}

/// Writes to standard output.
pub(crate) fn out(text: &str) {
    drop(std::io::stdout().write_all(text.as_bytes()));
}

/// Whether kubectl has found us as its plugin: the same binary under the name `kubectl-swimlet`.
fn called_by_kubectl(args: &[OsString]) -> bool {
    let name = args.first().map(Path::new).and_then(Path::file_stem);
    name.is_some_and(|name| name == "kubectl-swimlet")
}

/// The whole command line.
pub(crate) fn command(by_kubectl: bool) -> Command {
    let name = if by_kubectl {
        "kubectl swimlet"
    } else {
        "swimlet"
    };
    Command::new("swimlet")
        .bin_name(name)
        .version(env!("CARGO_PKG_VERSION"))
        .about(
            "Gossip-based peer liveness for Kubernetes: detects a failed node in seconds, without \
             relying on heartbeats to the API server.",
        )
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("agent")
                .about(
                    "Run the node agent, which probes its peers and needs no Kubernetes API access",
                )
                .args(arguments(For::Agent)),
        )
        .subcommand(
            Command::new("aggregator")
                .about(
                    "Run an aggregator; the elected leader verifies failures and marks nodes \
                     Ready=Unknown",
                )
                .args(arguments(For::Aggregator)),
        )
        .subcommands(inspect::commands())
        .subcommand(demo::command())
        .subcommands(manual::commands())
        .subcommand(Command::new("version").about("Print the version"))
}

fn run_agent(flags: &ArgMatches) -> Result<(), Failure> {
    let (layers, faults) = layers(For::Agent, flags);
    let config = AgentConfig::parse(&layers, faults).map_err(usage)?;
    let runtime = single_threaded().map_err(|error| Failure::Run(error.into()))?;
    start(&config.member.clone(), runtime, |shutdown| {
        agent::run(config, shutdown)
    })
}

fn run_aggregator(flags: &ArgMatches) -> Result<(), Failure> {
    let (layers, faults) = layers(For::Aggregator, flags);
    let config = AggregatorConfig::parse(&layers, faults).map_err(usage)?;
    let shown = shown(&layers);
    start(&config.member.clone(), runtime()?, |shutdown| {
        aggregator::run(config, shown, shutdown)
    })
}

fn run_inspect(ask: Ask, flags: &ArgMatches) -> Result<ExitCode, Failure> {
    let (layers, faults) = layers(For::Person, flags);
    let config = PersonConfig::parse(&layers, faults).map_err(usage)?;
    let runtime = runtime()?;
    let answer = runtime.block_on(inspect::run(ask, config));
    // A blocked look-up must not hold up the end.
    runtime.shutdown_background();
    answer.map_err(Failure::Run)
}

fn run_demo(flags: &ArgMatches) -> Result<(), Failure> {
    let options = demo::Options::parse(flags).map_err(Failure::Usage)?;
    let runtime = runtime()?;
    runtime.block_on(demo::run(options)).map_err(Failure::Run)
}

/// Settings in order: flags, environment, file, defaults.
fn layers(role: For, flags: &ArgMatches) -> (Layers, Faults) {
    let mut faults = Faults::default();
    let layers = Layers::collect(role, flags, |name| std::env::var(name).ok(), &mut faults);
    (layers, faults)
}

fn shown(layers: &Layers) -> Value {
    let setting = |(key, text, source): (&str, &str, &str)| {
        (key.to_owned(), json!({ "value": text, "source": source }))
    };
    Value::Object(layers.shown().map(setting).collect())
}

fn usage(faults: Faults) -> Failure {
    Failure::Usage(format!("swimlet: {faults}"))
}

/// Starts logging and listens for signals, then runs a role: a SIGTERM during its start counts.
fn start<F>(
    config: &MemberConfig,
    runtime: Runtime,
    role: impl FnOnce(Shutdown) -> F,
) -> Result<(), Failure>
where
    F: Future<Output = anyhow::Result<()>>,
{
    logs::start(config.log_format, &config.log_level)
        .map_err(|error| Failure::Run(anyhow::anyhow!("cannot set up logging: {error}")))?;
    raise_descriptor_limit();
    let done = runtime.block_on(async {
        let shutdown = Shutdown::listen()?;
        role(shutdown).await
    });
    // A blocked look-up must not hold up the end.
    runtime.shutdown_background();
    done.map_err(Failure::Run)
}

fn runtime() -> Result<Runtime, Failure> {
    Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Run(error.into()))
}

/// A flag that takes no value.
pub(crate) fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .help(help)
}
