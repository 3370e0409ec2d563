//! The client commands: `status`, `explain`, `pause`, `resume`, `doctor`, `history`, `impact`, `drill`,
//! `network`, `dashboard`, `bundle`, `mark-pods`, `fence` and `unfence`.
//!
//! They use the operator's kubeconfig, and reach the aggregators' `/v1` through the API server's pod
//! proxy. Operators need them most while something is broken. So each command first gathers its
//! data, with a timeout on every request, and then prints what it has and names what is missing.

mod aggregators;
mod backstop;
mod bundle;
mod caller;
mod cluster;
mod config;
mod connections;
mod dashboard;
mod doctor;
mod down;
mod drill;
mod enforcement;
mod explain;
mod fence;
mod fencing;
mod history;
mod impact;
mod mark_pods;
#[cfg(test)]
mod mock_server;
mod network;
mod objects;
mod oidc;
mod overload;
mod pagination;
mod pause;
mod pod_fault;
mod requests;
mod status;
mod text;
mod webhooks;

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use serde::Serialize;

use crate::config::Output;
use cluster::Cluster;
pub use config::ClientConfig;
pub use drill::{commands as drill_commands, pod::run as run_drill_pod};
pub use history::command as history_command;
pub use impact::command as impact_command;
pub use network::command as network_command;
use swimlet_process::{SettingsFor, print_text, setting_arguments, switch_flag};
use text::{Page, sanitize};

/// A client command with its own arguments.
enum Request {
    Status(Detail),
    Explain(String, Detail),
    Bundle(bundle::Options),
    Pause(pause::Options),
    Doctor,
    History(history::Filter),
    Impact(impact::Options),
    Network,
    Dashboard(dashboard::Options),
    MarkPods(mark_pods::Options),
    Fence(fence::Options),
    Drill(drill::Options),
}

/// How much the text of `status` and `explain` shows. Their JSON always has everything.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    /// What is wrong, on one screen.
    Brief,
    Verbose,
}

impl Detail {
    fn flag() -> Arg {
        switch_flag(
            "verbose",
            "Show everything, instead of one screen with what is wrong",
        )
    }

    fn parse(flags: &ArgMatches) -> Self {
        if flags.get_flag("verbose") {
            Self::Verbose
        } else {
            Self::Brief
        }
    }
}

/// A parsed client command.
pub struct Invocation(Request);

impl Invocation {
    /// Parses the subcommand `name`; `None` if it is not one of this crate's.
    #[must_use]
    pub fn parse(name: &str, flags: &ArgMatches) -> Option<Self> {
        Some(Self(match name {
            "status" => Request::Status(Detail::parse(flags)),
            "bundle" => Request::Bundle(bundle::Options::parse(flags)),
            "explain" => Request::Explain(
                flags.get_one::<String>("node")?.clone(),
                Detail::parse(flags),
            ),
            "pause" | "resume" => Request::Pause(pause::Options::parse(name, flags)),
            "doctor" => Request::Doctor,
            "history" => Request::History(history::Filter::parse(flags)),
            "impact" => Request::Impact(impact::Options::parse(flags)),
            "network" => Request::Network,
            "dashboard" => Request::Dashboard(dashboard::Options::parse(flags)),
            "mark-pods" => Request::MarkPods(mark_pods::Options::parse(flags)),
            "fence" | "unfence" => Request::Fence(fence::Options::parse(name, flags)?),
            "drill" => Request::Drill(drill::Options::parse(flags)?),
            _ => return None,
        }))
    }
}

/// The subcommands with their flags.
#[must_use]
pub fn commands() -> [Command; 10] {
    let [pause, resume] = pause::commands();
    [
        Command::new("status")
            .about("Show what is wrong: failed nodes and their cost, holds, pauses and circuit breakers")
            .arg(Detail::flag())
            .after_help("Exits with 0 if an aggregator responded, otherwise with 1.")
            .args(setting_arguments(SettingsFor::Client)),
        Command::new("explain")
            .about(
                "Explain a node's verdict: the evidence, the rule that decided, and what would \
                 change it",
            )
            .after_help("Exits with 0 if an aggregator knows the node, otherwise with 1.")
            .arg(text::node_argument().required(true).help("Name of the Node"))
            .arg(Detail::flag())
            .args(setting_arguments(SettingsFor::Client)),
        pause,
        resume,
        Command::new("doctor")
            .about("Check the installation, and print the cause and a next step for each finding")
            .after_help(
                "Exits with 0 if all checks pass, 1 if a check warns or cannot run, 2 if a check \
                 fails.",
            )
            .args(setting_arguments(SettingsFor::Client)),
        dashboard::command(),
        bundle::command(),
        mark_pods::command(),
        fence::fence_command(),
        fence::unfence_command(),
    ]
}

/// Runs a command and prints its output.
pub async fn run(
    Invocation(request): Invocation,
    config: ClientConfig,
) -> anyhow::Result<ExitCode> {
    caller::remember(&config);
    let result = dispatch(request, config).await;
    result.map_err(|error| anyhow::anyhow!(caller::in_text(&format!("{error:#}"), " ")))
}

async fn dispatch(request: Request, config: ClientConfig) -> anyhow::Result<ExitCode> {
    if let Request::Doctor = request {
        return Ok(doctor::run(&config).await);
    }
    // The message may contain text from the server.
    let connected = Cluster::connect(&config).await;
    let cluster = connected.map_err(|error| anyhow::anyhow!(sanitize(&error.to_string())))?;
    match request {
        Request::Status(detail) => Ok(status::run(&cluster, detail, config.output).await),
        Request::Explain(node, detail) => {
            explain::run(&cluster, &node, detail, config.output).await
        }
        Request::Bundle(options) => bundle::run(&cluster, options, config.output).await,
        Request::Pause(options) => pause::run(&cluster, options, config.output).await,
        Request::History(filter) => history::run(&cluster, &filter, config.output).await,
        Request::Impact(options) => impact::run(&cluster, &options, config.output).await,
        Request::Network => Ok(network::run(&cluster, config.output).await),
        Request::Dashboard(options) => {
            let served = dashboard::run(cluster, options, config.output).await;
            served.map(|()| ExitCode::SUCCESS)
        }
        Request::MarkPods(options) => mark_pods::run(&cluster, options, config.output).await,
        Request::Fence(options) => fence::run(&cluster, options, config.output).await,
        Request::Drill(options) => drill::run(&cluster, options, config.output).await,
        Request::Doctor => Ok(doctor::run(&config).await),
    }
}

/// A fuzzing hook: the text that `status` and `explain` print for any response of an aggregator.
#[cfg(feature = "test-hooks")]
#[must_use]
pub fn pages(json: &[u8]) -> Vec<String> {
    let mut pages = Vec::new();
    if let Ok(status) = serde_json::from_slice(json) {
        let verdicts = serde_json::from_slice(json).unwrap_or_default();
        pages.push(status::page_of(status, verdicts));
    }
    if let Ok(report) = serde_json::from_slice(json) {
        pages.push(explain::page_of(report));
    }
    pages.extend(serde_json::from_slice(json).map(network::page_of));
    pages.into_iter().map(Page::into_text).collect()
}

/// Returns 0 for success, and otherwise 1.
const fn exit_code(is_success: bool) -> ExitCode {
    if is_success {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints `document` as JSON, or `page` as text.
fn print(output: Output, document: &impl Serialize, page: impl FnOnce() -> Page) {
    match output {
        Output::Text => page().print(),
        // These types have only strings, numbers and string keys, so serializing cannot fail.
        Output::Json => print_text(&format!(
            "{}\n",
            serde_json::to_string_pretty(document).unwrap_or_default()
        )),
    }
}
