//! The command table. A command parses all of its settings before it starts anything.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use serde_json::{Value, json};
use swimlet_agent::{AgentConfig, ProbeConfig};
use swimlet_aggregator::AggregatorConfig;
use swimlet_cli::{ClientConfig, Invocation};
use swimlet_fencer::FencerConfig;
use swimlet_process::{
    Layers, LogFormat, LogLevel, SettingErrors, SettingsFor, Shutdown, cleaner_arguments,
    print_text, probe_arguments, raise_descriptor_limit, setting_arguments, start_logging,
};
use swimlet_transport::{multi_threaded_runtime, single_threaded_runtime};
use tokio::runtime::Runtime;

use crate::manual;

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
    if let Some((name, flags)) = matches.subcommand()
        && let Some(invocation) = Invocation::parse(name, flags)
    {
        return run_client(invocation, flags);
    }
    let done = match matches.subcommand() {
        Some(("agent", flags)) => run_agent(flags),
        Some(("aggregator", flags)) => run_aggregator(flags),
        Some(("fencer", flags)) => run_fencer(flags),
        Some(("network-probe", flags)) => run_network_probe(flags),
        Some(("drill-pod", flags)) => run_drill_pod(flags),
        #[cfg(target_os = "linux")]
        Some(("connection-cleaner", flags)) => run_connection_cleaner(flags),
        #[cfg(feature = "demo")]
        Some(("demo", flags)) => run_demo(flags),
        Some(("completions", flags)) => {
            manual::complete(command(false), flags);
            Ok(())
        }
        Some(("man", flags)) => manual::write_man(command(false), flags).map_err(Failure::Run),
        _ => {
            print_text(&format!("swimlet {}\n", env!("CARGO_PKG_VERSION")));
            Ok(())
        }
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Whether kubectl has found us as its plugin: the same binary under the name `kubectl-swimlet`.
fn called_by_kubectl(args: &[OsString]) -> bool {
    let name = args.first().map(Path::new).and_then(Path::file_stem);
    name.is_some_and(|name| name == "kubectl-swimlet")
}

/// The whole command line. `--help` keeps this order: the commands for an incident first, and the server
/// roles last.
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
        .subcommands(swimlet_cli::commands())
        .subcommand(swimlet_cli::history_command())
        .subcommand(swimlet_cli::network_command())
        .subcommand(swimlet_cli::impact_command())
        .subcommands(swimlet_cli::drill_commands())
        .subcommands(cfg_select! { feature = "demo" => Some(swimlet_demo::command()), _ => None::<Command>, })
        .subcommands(manual::commands())
        .subcommand(Command::new("version").about("Print the version"))
        .subcommand(
            Command::new("agent")
                .about(
                    "Run the node agent, which probes its peers and needs no Kubernetes API access",
                )
                .args(setting_arguments(SettingsFor::Agent)),
        )
        .subcommand(
            Command::new("aggregator")
                .about(
                    "Run an aggregator; the elected leader verifies failures and marks nodes \
                     Ready=Unknown",
                )
                .args(setting_arguments(SettingsFor::Aggregator)),
        )
        .subcommand(
            Command::new("fencer")
                .about(
                    "Run a fencer; the elected leader proves that an unreachable machine is off and \
                     releases its pods",
                )
                .args(setting_arguments(SettingsFor::Fencer)),
        )
        .subcommand(
            Command::new("network-probe")
                .about("Run a network probe, which tests the pod network from inside a pod")
                .args(probe_arguments()),
        )
        .subcommand(
            Command::new("connection-cleaner")
                .about("Run a connection cleaner, which closes its node's connections to a dead node")
                .args(cleaner_arguments()),
        )
}

fn run_agent(flags: &ArgMatches) -> Result<(), Failure> {
    let (layers, errors) = layers(SettingsFor::Agent, flags);
    let config = AgentConfig::parse(&layers, errors).map_err(usage)?;
    let runtime = single_threaded_runtime().map_err(|error| Failure::Run(error.into()))?;
    let log = (config.member.log_format, config.member.log_level.clone());
    start(log, runtime, |shutdown| {
        swimlet_agent::run(config, shutdown)
    })
}

fn run_aggregator(flags: &ArgMatches) -> Result<(), Failure> {
    let (layers, errors) = layers(SettingsFor::Aggregator, flags);
    let config = AggregatorConfig::parse(&layers, errors).map_err(usage)?;
    let shown = shown(&layers);
    let log = (config.member.log_format, config.member.log_level.clone());
    start(log, runtime()?, |shutdown| {
        swimlet_aggregator::run(config, shown, shutdown)
    })
}

fn run_fencer(flags: &ArgMatches) -> Result<(), Failure> {
    let (layers, errors) = layers(SettingsFor::Fencer, flags);
    let config = FencerConfig::parse(&layers, errors).map_err(usage)?;
    let log = (config.log_format, config.log_level.clone());
    start(log, runtime()?, |shutdown| {
        swimlet_fencer::run(config, shutdown)
    })
}

fn run_network_probe(flags: &ArgMatches) -> Result<(), Failure> {
    let mut errors = SettingErrors::default();
    let layers = Layers::collect_for_probe(flags, |name| std::env::var(name).ok(), &mut errors);
    let config = ProbeConfig::parse(&layers, errors).map_err(usage)?;
    let runtime = single_threaded_runtime().map_err(|error| Failure::Run(error.into()))?;
    let log = (config.log_format, config.log_level.clone());
    start(log, runtime, |shutdown| {
        swimlet_agent::run_network_probe(config, shutdown)
    })
}

#[cfg(target_os = "linux")]
fn run_connection_cleaner(flags: &ArgMatches) -> Result<(), Failure> {
    use swimlet_agent::{CleanerConfig, run_cleaner};
    let mut errors = SettingErrors::default();
    let layers = Layers::collect_for_cleaner(flags, |name| std::env::var(name).ok(), &mut errors);
    let config = CleanerConfig::parse(&layers, errors).map_err(usage)?;
    let runtime = single_threaded_runtime().map_err(|error| Failure::Run(error.into()))?;
    let log = (config.log_format, config.log_level.clone());
    start(log, runtime, |shutdown| run_cleaner(config, shutdown))
}

fn run_drill_pod(flags: &ArgMatches) -> Result<(), Failure> {
    let runtime = single_threaded_runtime().map_err(|error| Failure::Run(error.into()))?;
    let done = runtime.block_on(swimlet_cli::run_drill_pod(flags));
    done.map_err(Failure::Run)
}

fn run_client(invocation: Invocation, flags: &ArgMatches) -> Result<ExitCode, Failure> {
    let (layers, errors) = layers(SettingsFor::Client, flags);
    let config = ClientConfig::parse(&layers, errors).map_err(usage)?;
    let runtime = runtime()?;
    let answer = runtime.block_on(swimlet_cli::run(invocation, config));
    // A blocked look-up must not hold up the end.
    runtime.shutdown_background();
    answer.map_err(Failure::Run)
}

#[cfg(feature = "demo")]
fn run_demo(flags: &ArgMatches) -> Result<(), Failure> {
    let options = swimlet_demo::Options::parse(flags).map_err(Failure::Usage)?;
    let runtime = runtime()?;
    runtime
        .block_on(swimlet_demo::run(options))
        .map_err(Failure::Run)
}

/// Settings in order: flags, environment, file, defaults.
fn layers(role: SettingsFor, flags: &ArgMatches) -> (Layers, SettingErrors) {
    let mut errors = SettingErrors::default();
    let layers = Layers::collect(role, flags, |name| std::env::var(name).ok(), &mut errors);
    (layers, errors)
}

fn shown(layers: &Layers) -> Value {
    let setting = |(key, text, source): (&str, &str, &str)| {
        (key.to_owned(), json!({ "value": text, "source": source }))
    };
    Value::Object(layers.shown().map(setting).collect())
}

fn usage(errors: SettingErrors) -> Failure {
    Failure::Usage(format!("swimlet: {errors}"))
}

/// Starts logging and listens for signals, then runs a role: a SIGTERM during its start counts.
fn start<F>(
    (format, level): (LogFormat, LogLevel),
    runtime: Runtime,
    role: impl FnOnce(Shutdown) -> F,
) -> Result<(), Failure>
where
    F: Future<Output = anyhow::Result<()>>,
{
    start_logging(format, &level)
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
    multi_threaded_runtime().map_err(|error| Failure::Run(error.into()))
}

/// Checks that `subcommand` runs on `os`, a value of [`std::env::consts::OS`].
fn supports(os: &str, subcommand: &str) -> Result<(), String> {
    let systems = match (subcommand, os) {
        (_, "linux") | ("demo", "macos") => return Ok(()),
        ("agent" | "aggregator" | "fencer" | "network-probe" | "connection-cleaner", _) => "Linux",
        ("demo", _) => "Linux and macOS",
        _ => return Ok(()),
    };
    Err(format!(
        "swimlet: `{subcommand}` runs only on {systems}, and this is {os}; the client commands, \
         such as `status` and `doctor`, work here\n"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_starts_with_the_commands_for_an_incident_and_ends_with_the_server_roles() {
        let help = command(true).term_width(0).render_help().to_string();
        let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let names = listed.map_while(|line| line.split_whitespace().next());
        let names = Vec::from_iter(names).join(" ");
        assert!(names.starts_with("status explain pause resume "), "{help}");
        let roles = "agent aggregator fencer network-probe connection-cleaner help";
        assert!(names.ends_with(roles), "{help}");
    }

    #[test]
    fn members_need_linux_and_client_commands_run_anywhere() {
        let refused = |os| {
            let command = command(false);
            let names = command.get_subcommands().map(Command::get_name);
            let names: Vec<_> = names.filter(|name| supports(os, name).is_err()).collect();
            names.join(" ")
        };
        assert_eq!(refused("linux"), "");
        assert_eq!(
            refused("macos"),
            "agent aggregator fencer network-probe connection-cleaner"
        );
        assert_eq!(
            refused("windows"),
            if cfg!(feature = "demo") {
                "demo agent aggregator fencer network-probe connection-cleaner"
            } else {
                "agent aggregator fencer network-probe connection-cleaner"
            }
        );
        let message = supports("macos", "agent").unwrap_err();
        assert!(message.contains("`agent` runs only on Linux, and this is macos"));
    }
}
