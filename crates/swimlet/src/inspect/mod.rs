//! `status`, `explain`, `doctor` and `dashboard`: what a person asks, with his own kubeconfig.
//!
//! | module | does |
//! | --- | --- |
//! | [`cluster`] | the way to the API server, and what is wrong with it |
//! | [`oidc`] | refreshing a kubeconfig's OIDC tokens |
//! | [`aggregators`] | the Lease, the aggregators' pods, and `/v1` through the pod proxy |
//! | [`status`] | the cluster at a glance |
//! | [`explain`] | everything about one node |
//! | [`doctor`] | checks of the whole roll-out, each with the next command |
//! | [`dashboard`] | the status page, for a browser |
//! | [`mark_pods`] | the one command that writes: it finishes the pods of failed nodes |
//! | [`text`] | pages for people |
//!
//! Each first gathers, with a bound on every wait, and then tells: what cannot be had is said, and
//! keeps nothing else from being shown. These commands are needed most while a part is broken.

mod aggregators;
mod cluster;
mod dashboard;
mod doctor;
mod explain;
mod mark_pods;
mod oidc;
mod requests;
mod status;
mod text;

use std::process::ExitCode;

use clap::{Arg, Command};
use serde::Serialize;

use crate::cli::out;
use crate::config::{For, Output, PersonConfig, arguments};
use cluster::Cluster;
pub(crate) use dashboard::Options as Dashboard;
pub(crate) use mark_pods::Options as MarkPods;
use text::{Page, clean};

/// What is asked.
pub(crate) enum Ask {
    /// The cluster at a glance.
    Status,
    /// Everything about this node.
    Explain(String),
    /// Whether all is as it should be.
    Doctor,
    /// The status page.
    Dashboard(Dashboard),
    /// Mark the pods of failed nodes.
    MarkPods(MarkPods),
}

/// The commands for people.
pub(crate) fn commands() -> [Command; 5] {
    [
        Command::new("status")
            .about("Show members, zones, leader, mode, circuit breakers and verdicts")
            .after_help("Exits with 0 if an aggregator responded, otherwise with 1.")
            .args(arguments(For::Person)),
        Command::new("explain")
            .about(
                "Explain a node's verdict: the evidence, the rule that decided, and what would \
                 change it",
            )
            .after_help("Exits with 0 if an aggregator knows the node, otherwise with 1.")
            .arg(
                Arg::new("node")
                    .value_name("NODE")
                    .required(true)
                    .help("Name of the Node"),
            )
            .args(arguments(For::Person)),
        Command::new("doctor")
            .about("Check the installation, and print the cause and a next step for each finding")
            .after_help(
                "Exits with 0 if all checks pass, 1 if a check warns or cannot run, 2 if a check \
                 fails.",
            )
            .args(arguments(For::Person)),
        dashboard::command(),
        mark_pods::command(),
    ]
}

/// Asks, and prints the answer.
pub(crate) async fn run(ask: Ask, config: PersonConfig) -> anyhow::Result<ExitCode> {
    if let Ask::Doctor = ask {
        return Ok(doctor::run(&config).await);
    }
    // The words may be a server's, or of whatever answers in its place.
    let connected = Cluster::connect(&config).await;
    let cluster = connected.map_err(|error| anyhow::anyhow!(clean(&error.to_string())))?;
    match ask {
        Ask::Explain(node) => explain::run(&cluster, &node, config.output).await,
        Ask::Dashboard(options) => {
            let served = dashboard::run(cluster, options, config.output).await;
            served.map(|()| ExitCode::SUCCESS)
        }
        Ask::MarkPods(options) => mark_pods::run(&cluster, options, config.output).await,
        _ => Ok(status::run(&cluster, config.output).await),
    }
}

/// The pages that people are shown for an answer, whoever sits in an aggregator's place; for the
/// fuzz targets.
pub(crate) fn pages(json: &[u8]) -> Vec<String> {
    let mut pages = Vec::new();
    if let Ok(status) = serde_json::from_slice(json) {
        let verdicts = serde_json::from_slice(json).unwrap_or_default();
        pages.push(status::page_of(status, verdicts));
    }
    if let Ok(report) = serde_json::from_slice(json) {
        pages.push(explain::page_of(report));
    }
    pages.into_iter().map(Page::into_text).collect()
}

/// Prints a document for programs, or a page for people.
fn print(output: Output, document: &impl Serialize, page: impl FnOnce() -> Page) {
    match output {
        Output::Text => page().print(),
        // Plain structures of texts and numbers always have a JSON form.
        Output::Json => out(&format!(
            "{}\n",
            serde_json::to_string_pretty(document).unwrap_or_default()
        )),
    }
}
