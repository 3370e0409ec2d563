//! `swimlet network`: faults of the pod network, and loss and round-trip time of both networks.

pub(super) mod node;
pub(super) mod overview;

use std::process::ExitCode;

use clap::Command;
use serde::Serialize;
use swimlet_api::v1::network::{Finding, PathQuality, PathTable, PodNetwork, Quality};
use swimlet_process::{SettingsFor, setting_arguments};

use super::aggregators::Discovery;
use super::cluster::Cluster;
use super::status::show_errors;
use super::text::{Page, Tone, age, count};
use crate::config::Output;
use overview::Overview;

/// The maximum number of rows or names printed in one list. It does not apply to `-o json`.
const LISTED_MAX: usize = 20;

/// The JSON output.
#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    overview: Overview,
    #[serde(rename = "sight")]
    discovery: Discovery,
}

/// The subcommand `network` with its flags.
#[must_use]
pub fn command() -> Command {
    Command::new("network")
        .about("Show pod-network faults, and loss and round-trip time by zone, node and node pair")
        .after_help("Exits with 0 if an aggregator returned network data, otherwise with 1.")
        .args(setting_arguments(SettingsFor::Client))
}

/// Queries all aggregators and prints the result.
pub(super) async fn run(cluster: &Cluster, output: Output) -> ExitCode {
    let discovery = Discovery::run(cluster).await;
    let overview = Overview::gather(cluster, &discovery).await;
    let report = Report {
        overview,
        discovery,
    };
    super::print(output, &report, || page(&report));
    crate::exit_code(!report.overview.measured_by.is_empty())
}

/// Whether pod-network monitoring is on, according to the leader, or to a standby if no leader answered.
fn is_enabled(discovery: &Discovery) -> bool {
    let settings = discovery.best_status().map(|status| &status.settings);
    settings.is_some_and(|settings| settings["pod-network"]["value"] == "true")
}

/// Fetches the leader's results, or the reason why there are none; `None` if monitoring is off.
pub(super) async fn pod_network(
    cluster: &Cluster,
    discovery: &Discovery,
) -> Option<Result<PodNetwork, String>> {
    if !is_enabled(discovery) {
        return None;
    }
    let response = discovery.query_best(cluster, "network").await;
    let overview = response.map(|response| Overview::merge(true, vec![Ok(response)]));
    Some(overview.and_then(|overview| overview.pod_network.ok_or(overview.pod_network_note)))
}

/// Renders one aggregator's response, for the fuzz targets.
#[cfg(feature = "test-hooks")]
pub(super) fn page_of(response: swimlet_api::v1::network::Network) -> Page {
    page(&Report {
        overview: Overview::merge(true, vec![Ok(response)]),
        discovery: Discovery::default(),
    })
}

fn page(report: &Report) -> Page {
    let (overview, discovery) = (&report.overview, &report.discovery);
    let mut page = Page::default();
    page.heading("Pod network");
    page.row("Data", &overview.pod_network_note, Tone::Plain);
    if let Some(pods) = &overview.pod_network {
        show_findings(&mut page, pods);
        show_tables(&mut page, "Pod network", &pods.paths);
    }
    page.heading("Host network");
    page.row("Data", &overview.host_network_note, Tone::Plain);
    show_tables(&mut page, "Host network", &overview.host_network);
    if !overview.errors.is_empty() {
        page.heading("Missing data");
        overview.errors.iter().for_each(|error| page.bullet(error));
    }
    show_errors(&mut page, discovery);
    page
}

fn show_findings(page: &mut Page, pods: &PodNetwork) {
    for finding in pods.findings.iter().take(LISTED_MAX) {
        page.row("Finding", &describe(finding), Tone::Bad);
    }
    match pods.findings.len() {
        0 => page.row("Findings", "none", Tone::Plain),
        1..=LISTED_MAX => {}
        all => page.row("", &omitted_rows(all), Tone::Bad),
    }
    let all = count(pods.pods, "pod");
    let text = format!("{} of {all} report", pods.reporting);
    page.row("Probe pods", &text, Tone::Plain);
    for (label, nodes) in [("No report", &pods.silent), ("Via agent", &pods.relayed)] {
        let listed = nodes.iter().take(LISTED_MAX).map(String::as_str);
        let rest = (nodes.len() > LISTED_MAX).then_some("…");
        let names: Vec<_> = listed.chain(rest).collect();
        if !names.is_empty() {
            page.row(label, &names.join(", "), Tone::Warning);
        }
    }
}

fn describe(finding: &Finding) -> String {
    let since = age(finding.since_ms);
    format!("{} for {since}: {}", finding.kind, finding.summary)
}

fn show_tables(page: &mut Page, network: &str, paths: &PathTable) {
    let path = |path: &PathQuality| {
        let [from, to] = [&path.from, &path.to].map(|name| match name.as_str() {
            "" => "(no zone)",
            name => name,
        });
        row(&path.quality, format!("{from} -> {to}"))
    };
    let zones = paths.zones.iter().map(path).collect();
    let nodes = paths.worst_nodes.iter();
    let nodes = nodes
        .map(|node| row(&node.quality, node.node.clone()))
        .collect();
    let pairs = paths.worst_pairs.iter().map(path).collect();
    let tables: [(_, _, Vec<_>); 3] = [
        ("zones", "PATH", zones),
        ("worst nodes", "NODE", nodes),
        ("worst pairs", "PATH", pairs),
    ];
    for (title, column, rows) in tables {
        if rows.is_empty() {
            continue;
        }
        page.heading(&format!("{network}: {title}"));
        let head = ["LOSS", "RTT", "PACKETS", column].map(str::to_owned);
        page.table(&[&[head], &rows[..rows.len().min(LISTED_MAX)]].concat());
        if rows.len() > LISTED_MAX {
            page.bullet(&omitted_rows(rows.len()));
        }
    }
}

/// The names come last, because only the last column wraps.
fn row(quality: &Quality, names: String) -> [String; 4] {
    let loss = quality.loss().map(|loss| format!("{:.2}%", loss * 100.0));
    let rtt = quality.rtt_ms.map(|rtt| format!("{rtt:.2} ms"));
    let [loss, rtt] = [loss, rtt].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
    [loss, rtt, quality.sent.to_string(), names]
}

fn omitted_rows(all: usize) -> String {
    format!("and {} more; use -o json to see all", all - LISTED_MAX)
}
