//! `swimlet impact`: what stays down if a node or zone fails, for how long, and what to change.
//!
//! [`snapshot`] reads the workloads and [`timeline`] the settings. [`findings`] does no I/O.

mod findings;
mod snapshot;
#[cfg(test)]
mod tests;
mod timeline;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{Arg, ArgMatches, Command};
use serde::Serialize;
use swimlet_process::settings::{For, arguments};

use crate::cluster::Cluster;
use crate::config::Output;
use crate::objects::{Node, ZONE_LABEL};
use crate::text::{Page, Tone};
use findings::{Cause, Failure};
use snapshot::{NodeId, Snapshot};
use timeline::Settings;

/// Findings that the text shows; `-o json` has them all.
const LISTED_MAX: usize = 30;

/// The subcommand `impact` with its flags.
#[must_use]
pub fn command() -> Command {
    let node = Arg::new("node").value_name("NODE");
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
        .args(arguments(For::Client))
}

/// What fails.
pub(crate) enum Scope {
    /// Each node in turn.
    AnyNode,
    Node(String),
    Zone(String),
}

/// How long something stays down after the crash, from shortest to longest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "kind", content = "seconds", rename_all = "kebab-case")]
enum Outage {
    Timed(u64),
    NotChecked,
    UntilOperatorActs,
    UntilNodeReturns,
}

#[derive(Debug, Serialize)]
struct Finding {
    /// Such as `Deployment kube-system/coredns`.
    workload: String,
    /// The node whose failure costs it most, in a ranking.
    node: Option<String>,
    /// Whether other replicas or connections keep working.
    partial: bool,
    kubernetes: Outage,
    swimlet: Outage,
    reason: Cause,
    cause: String,
    change: &'static str,
    /// A command that makes the change, where one is safe.
    command: Option<String>,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct Report {
    findings: Vec<Finding>,
    not_checked: Vec<String>,
    assumptions: Vec<String>,
}

pub(crate) async fn run(cluster: &Cluster, scope: &Scope, output: Output) -> Result<ExitCode> {
    let report = Report::gather(cluster, scope).await?;
    crate::print(output, &report, || report.page(scope));
    Ok(ExitCode::from(u8::from(!report.not_checked.is_empty())))
}

impl Scope {
    pub(crate) fn parse(flags: &ArgMatches) -> Self {
        let value = |name| flags.get_one::<String>(name).cloned();
        let zone = value("zone").map_or(Self::AnyNode, Self::Zone);
        value("node").map_or(zone, Self::Node)
    }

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

impl Report {
    async fn gather(cluster: &Cluster, scope: &Scope) -> Result<Self> {
        let mut snapshot = Snapshot::of_nodes(cluster).await;
        if !snapshot.not_checked.is_empty() {
            return Ok(Self {
                findings: Vec::new(),
                not_checked: snapshot.not_checked,
                assumptions: Vec::new(),
            });
        }
        let failures = scope.failures(&snapshot.nodes)?;
        let settings = Settings::gather(cluster, &mut snapshot.not_checked).await;
        snapshot.read_workloads(cluster).await;

        let rank = |it: &Finding| (!it.partial, it.swimlet, it.kubernetes);
        let mut worst = BTreeMap::<String, Finding>::new();
        for lost in &failures {
            let node = lost.first().filter(|_| matches!(scope, Scope::AnyNode));
            for mut finding in Failure::new(&snapshot, &settings, lost).findings() {
                if worst
                    .get(&finding.workload)
                    .is_none_or(|it| rank(it) < rank(&finding))
                {
                    finding.node = node.map(|id| snapshot.nodes[*id].metadata.name.clone());
                    worst.insert(finding.workload.clone(), finding);
                }
            }
        }
        let mut findings = Vec::from_iter(worst.into_values());
        findings.sort_by_key(|it| (Reverse(rank(it)), it.reason));
        Ok(Self {
            findings,
            not_checked: snapshot.not_checked,
            assumptions: settings.assumptions(),
        })
    }

    fn page(&self, scope: &Scope) -> Page {
        let mut page = Page::default();
        page.heading(&match scope {
            Scope::AnyNode => "Single points of failure, worst first".to_owned(),
            Scope::Node(name) => format!("If node {name} fails"),
            Scope::Zone(name) => format!("If zone {name} fails"),
        });
        for why in &self.not_checked {
            page.row("Not checked", why, Tone::Warning);
        }
        for it in self.findings.iter().take(LISTED_MAX) {
            let node = it.node.as_ref().map(|node| format!(", if {node} fails"));
            page.heading(&format!("{}{}", it.workload, node.unwrap_or_default()));
            let (label, tone) = if it.partial {
                ("Partly down", Tone::Warning)
            } else {
                ("Down", Tone::Bad)
            };
            let times = format!(
                "Kubernetes alone: {}; with swimlet: {}",
                it.kubernetes, it.swimlet
            );
            page.row(label, &times, tone);
            page.row("Cause", &it.cause, Tone::Plain);
            page.row("Change", it.change, Tone::Plain);
            if let Some(command) = &it.command {
                page.command(command);
            }
        }
        if self.findings.len() > LISTED_MAX {
            let more = self.findings.len() - LISTED_MAX;
            page.paragraph(&format!("… and {more} more; use -o json to list them all."));
        }
        let guide = ["See docs/operate/shorten-outage.md.".to_owned()];
        page.paragraph(&[&self.assumptions[..], &guide].concat().join(" "));
        page
    }
}

impl Outage {
    const fn plus(self, more: u64) -> Self {
        match self {
            Self::Timed(seconds) => Self::Timed(seconds.saturating_add(more)),
            open_ended => open_ended,
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timed(seconds @ ..900) => write!(f, "{seconds} s"),
            Self::Timed(seconds) => write!(f, "{} min", seconds / 60),
            Self::NotChecked => f.write_str("not checked"),
            Self::UntilOperatorActs => f.write_str("until an operator acts"),
            Self::UntilNodeReturns => f.write_str("until the node returns"),
        }
    }
}
