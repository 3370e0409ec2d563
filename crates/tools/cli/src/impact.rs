//! `swimlet impact`: what stays down if a node or zone fails, for how long, and what to change.
//!
//! [`snapshot`] reads the workloads and [`settings`] the configuration. The rest does no I/O:
//! [`findings`] says what a failure takes down, [`forecast`] when each part is back, and [`report`]
//! groups and ranks the result for [`page`].

mod dns;
mod findings;
mod forecast;
mod job;
mod kube_proxy;
mod page;
mod report;
mod settings;
mod snapshot;
#[cfg(test)]
mod tests;
mod timeline;
mod workload;

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command};
use swimlet_process::{SettingsFor, setting_arguments};

use crate::cluster::Cluster;
use crate::config::Output;
use crate::objects::{Node, ZONE_LABEL};
use crate::text::Page;
use findings::Assessment;
use forecast::Failure;
use report::{Cause, Ranking, Report};
use settings::Settings;
use snapshot::Snapshot;
use workload::NodeId;

const ASSUMPTIONS: &str = "assumptions";

/// The subcommand `impact` with its flags.
#[must_use]
pub fn command() -> Command {
    let node = crate::text::node_argument();
    let zone = Arg::new("zone").long("zone").value_name("ZONE");
    Command::new("impact")
        .about("Show what stays down if a node or zone fails, for how long, and what to change")
        .after_help(
            "Changes nothing, and works before swimlet is installed. Exits with 0 if everything \
             was checked, otherwise with 1.",
        )
        .arg(node.help("The Node that fails; without it, rank all single points of failure"))
        .arg(
            zone.conflicts_with("node")
                .help("The zone whose nodes all fail"),
        )
        .arg(assumptions_flag())
        .args(setting_arguments(SettingsFor::Client))
}

pub(crate) fn assumptions_flag() -> Arg {
    let flag = Arg::new(ASSUMPTIONS)
        .long(ASSUMPTIONS)
        .action(ArgAction::SetTrue);
    flag.help("Print all assumptions, also those that do not apply here")
}

/// What to estimate, and how much to print.
pub(crate) struct Options {
    scope: Scope,
    all_assumptions: bool,
}

/// What fails.
#[derive(Clone)]
enum Scope {
    /// Each node in turn.
    AnyNode,
    Node(String),
    Zone(String),
}

pub(crate) async fn run(cluster: &Cluster, options: &Options, output: Output) -> Result<ExitCode> {
    let report = options.report(cluster).await?;
    crate::print(output, &report, || page::of(&report, &options.scope));
    Ok(crate::exit_code(report.not_checked.is_empty()))
}

async fn gather(cluster: &Cluster, scope: &Scope) -> Result<Report> {
    let mut snapshot = Snapshot::of_nodes(cluster).await;
    if !snapshot.not_checked.is_empty() {
        return Ok(Ranking::default().into_report(snapshot.not_checked, Vec::new()));
    }
    let failures = scope.failures(&snapshot.nodes)?;
    let settings = Settings::gather(cluster, &mut snapshot).await;
    snapshot
        .read_workloads(cluster, &settings.waiting_pods())
        .await;

    let mut ranking = Ranking::default();
    for lost in &failures {
        let node = lost.first().filter(|_| matches!(scope, Scope::AnyNode));
        let node = node.map(|id| snapshot.nodes[*id].metadata.name.as_str());
        let failure = Failure::new(&snapshot, &settings, lost);
        let assessment = Assessment::new(&failure);
        ranking.add(node, assessment.findings(), assessment.new_requests());
    }
    let lost = Vec::from_iter(failures.into_iter().flatten());
    let assumptions = settings.assumptions(&snapshot, &lost);
    Ok(ranking.into_report(snapshot.not_checked, assumptions))
}

/// The report for one node, which a drill shows before the cut.
#[derive(serde::Serialize)]
#[serde(transparent)]
pub(crate) struct Expectation {
    report: Report,
    #[serde(skip)]
    scope: Scope,
}

impl Expectation {
    pub(crate) async fn gather(cluster: &Cluster, options: &Options) -> Result<Self> {
        let scope = options.scope.clone();
        let report = options.report(cluster).await?;
        Ok(Self { report, scope })
    }

    pub(crate) fn page(&self) -> Page {
        page::of(&self.report, &self.scope)
    }

    /// Returns why the control plane would not survive.
    pub(crate) fn control_plane_loss(&self) -> Option<&str> {
        let mut findings = self.report.findings.iter();
        let loss = findings.find(|finding| finding.cause == Cause::ControlPlane)?;
        Some(&loss.detail)
    }
}

impl Options {
    pub(crate) fn parse(flags: &ArgMatches) -> Self {
        let value = |name| flags.get_one::<String>(name).cloned();
        let zone = value("zone").map_or(Scope::AnyNode, Scope::Zone);
        Self::new(value("node").map_or(zone, Scope::Node), flags)
    }

    /// For a command that has [`assumptions_flag`].
    pub(crate) fn for_node(node: &str, flags: &ArgMatches) -> Self {
        Self::new(Scope::Node(node.to_owned()), flags)
    }

    fn new(scope: Scope, flags: &ArgMatches) -> Self {
        Self {
            scope,
            all_assumptions: flags.get_flag(ASSUMPTIONS),
        }
    }

    async fn report(&self, cluster: &Cluster) -> Result<Report> {
        let mut report = gather(cluster, &self.scope).await?;
        if self.all_assumptions {
            report.show_all_assumptions();
        }
        Ok(report)
    }
}

impl Scope {
    /// Returns the sets of nodes that fail together.
    fn failures(&self, nodes: &[Node]) -> Result<Vec<BTreeSet<NodeId>>> {
        let (all, metadata) = (0..nodes.len(), |id: &NodeId| &nodes[*id].metadata);
        let (lost, kind, name): (BTreeSet<_>, _, _) = match self {
            Self::AnyNode => return Ok(all.map(|id| [id].into()).collect()),
            Self::Node(name) => (
                all.filter(|id| metadata(id).name == *name).collect(),
                "Node",
                name,
            ),
            Self::Zone(name) => {
                let in_zone = all.filter(|id| metadata(id).labels.get(ZONE_LABEL) == Some(name));
                (in_zone.collect(), "zone", name)
            }
        };
        ensure!(
            !lost.is_empty(),
            "there is no {kind} {name:?}; list them with `kubectl get nodes -L {ZONE_LABEL}`"
        );
        Ok(vec![lost])
    }
}
