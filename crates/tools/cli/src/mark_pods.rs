//! `swimlet mark-pods`: sets the pods of failed nodes to NotReady with the operator's credentials.
//!
//! It works without an aggregator. If a leader responds, its evidence adds the unreachable nodes
//! that another writer set to Unknown, and removes those that have just recovered.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use clap::{ArgAction, ArgMatches, Command};
use futures::{StreamExt, stream};
use serde::Serialize;
use swimlet_judge::Verdict;
use swimlet_kube_io::{Fault, NODES_AT_ONCE, SPARED_FOR, UnknownNode, unknown_nodes};

use super::aggregators::Discovery;
use super::cluster::Cluster;
use super::text::{Page, Tone, as_u64, count, sanitize};
use crate::config::Output;
use swimlet_api::v1;
use swimlet_process::{SettingsFor, setting_arguments, switch_flag};

const PERMISSIONS: &str = "get and list on nodes and pods, and patch on pods/status";

/// The command's own arguments.
#[derive(Debug)]
pub(crate) struct Options {
    /// The Nodes to handle; all if empty.
    nodes: Vec<String>,
    dry_run: bool,
}

/// The output. Without names on the command line, it omits Nodes that have no Ready pods.
#[derive(Debug, Serialize)]
struct Report {
    dry_run: bool,
    nodes: Vec<NodeReport>,
}

#[derive(Debug, Serialize)]
struct NodeReport {
    name: String,
    result: Outcome,
    /// The number of pods that were marked, or in a dry run would be.
    pods: u64,
    /// Why the Node was skipped or failed.
    reason: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Done,
    Skipped,
    Failed,
}

/// The leader's view of a Node.
#[derive(Clone, Copy, Debug, Default)]
struct Evidence {
    /// The node has failed and has Ready pods.
    pending: bool,
    /// The node answers again, so its kubelet is about to revert the condition.
    recovering: bool,
}

pub(super) fn command() -> Command {
    Command::new("mark-pods")
        .about(
            "Set the pods of failed nodes to NotReady, even during a pause or hold, in observe \
             mode or after an uninstall",
        )
        .after_help(format!(
            "Handles Nodes that swimlet marked Ready=Unknown, and other Unknown Nodes if a leader \
             confirms that they are unreachable. Uses your credentials, which need {PERMISSIONS}. \
             Exits with 1 if a Node was skipped or a request failed, otherwise with 0."
        ))
        .arg(
            crate::text::node_argument()
                .action(ArgAction::Append)
                .help("Handle only these Nodes"),
        )
        .arg(switch_flag(
            "dry-run",
            "Count the pods without changing them",
        ))
        .args(setting_arguments(SettingsFor::Client))
}

impl Options {
    pub(crate) fn parse(flags: &ArgMatches) -> Self {
        let nodes = flags.get_many::<String>("node").into_iter().flatten();
        Self {
            nodes: nodes.cloned().collect(),
            dry_run: flags.get_flag("dry-run"),
        }
    }
}

pub(super) async fn run(
    cluster: &Cluster,
    options: Options,
    output: Output,
) -> anyhow::Result<ExitCode> {
    // Nodes first, so that the leader's evidence is newer than their conditions.
    let mut unknown = unknown_nodes(&cluster.client).await.map_err(|fault| {
        anyhow!(
            "cannot list Nodes: {}",
            sanitize(&error_with_advice(&fault))
        )
    })?;
    let discovery = Discovery::run(cluster).await;
    let verdicts = discovery
        .query_best::<v1::Verdicts>(cluster, "verdicts")
        .await;
    let evidence = evidence(&verdicts.unwrap_or_default());

    let why = discovery.why_no_status();
    let unchecked = format!("swimlet did not set its Unknown, and {why}");

    let named = &options.nodes;
    unknown.retain(|node| named.is_empty() || named.contains(&node.node().name.to_string()));
    let reports = stream::iter(&unknown).map(|node| {
        let evidence = evidence.get(node.node().uid.as_str()).copied();
        let skip_reason = skip_reason(node.is_ours(), evidence.unwrap_or_default());
        let skip_reason = skip_reason.map(|reason| {
            if discovery.is_unknown() {
                unchecked.as_str()
            } else {
                reason
            }
        });
        handle_node(cluster, node, skip_reason, options.dry_run)
    });
    let mut nodes: Vec<_> = reports.buffer_unordered(NODES_AT_ONCE).collect().await;
    for name in named {
        if nodes.iter().all(|node| node.name != *name) {
            nodes.push(NodeReport {
                name: name.clone(),
                result: Outcome::Skipped,
                pods: 0,
                reason: Some("no Node of this name is Ready=Unknown".to_owned()),
            });
        }
    }
    nodes.retain(|node| !named.is_empty() || node.pods > 0 || node.result != Outcome::Done);
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let report = Report {
        dry_run: options.dry_run,
        nodes,
    };
    super::print(output, &report, || page(&report));
    let done = report.nodes.iter().all(|node| node.result == Outcome::Done);
    Ok(crate::exit_code(done))
}

/// Returns the Nodes that swimlet marked and that still have Ready pods, without an aggregator.
pub(super) async fn pending(cluster: &Cluster) -> Result<Vec<String>, Fault> {
    let mut marked = unknown_nodes(&cluster.client).await?;
    marked.retain(UnknownNode::is_ours);
    let mut counts = stream::iter(&marked)
        .map(async |node| (node, node.ready_pods(&cluster.client).await))
        .buffered(NODES_AT_ONCE);
    let mut pending = Vec::new();
    while let Some((node, pods)) = counts.next().await {
        if pods? > 0 {
            pending.push(node.node().name.to_string());
        }
    }
    Ok(pending)
}

/// Returns the evidence by Node UID. It is empty for a standby aggregator, which verifies nothing.
fn evidence(verdicts: &v1::Verdicts) -> BTreeMap<String, Evidence> {
    let Some(pending) = &verdicts.pods_pending else {
        return BTreeMap::new();
    };
    let nodes = verdicts.nodes.iter().map(|node| {
        let alive = node.verdict == Verdict::Alive.as_str() && !node.suspected;
        let evidence = Evidence {
            pending: pending.contains(&node.name),
            recovering: alive && Duration::from_millis(node.since_ms) < SPARED_FOR,
        };
        (node.uid.clone(), evidence)
    });
    nodes.collect()
}

/// Returns why an Unknown Node's pods must be left alone. These are the aggregator's rules.
const fn skip_reason(is_marked_by_swimlet: bool, evidence: Evidence) -> Option<&'static str> {
    if evidence.recovering {
        Some("its agent responds again, so its kubelet should soon set it Ready")
    } else if is_marked_by_swimlet || evidence.pending {
        None
    } else {
        Some("swimlet did not set its Unknown, and no leader confirms that it is unreachable")
    }
}

async fn handle_node(
    cluster: &Cluster,
    node: &UnknownNode,
    skip_reason: Option<&str>,
    dry_run: bool,
) -> NodeReport {
    let (pods, result, reason) = if skip_reason.is_some() || dry_run {
        match node.ready_pods(&cluster.client).await {
            Ok(ready) if ready == 0 || skip_reason.is_none() => {
                (as_u64(ready), Outcome::Done, None)
            }
            Ok(_) => (0, Outcome::Skipped, skip_reason.map(str::to_owned)),
            Err(fault) => (0, Outcome::Failed, Some(error_with_advice(&fault))),
        }
    } else {
        let outcome = node.mark_pods(&cluster.client).await;
        let changed = "the Node recovered, changed or was deleted meanwhile";
        let pods = outcome.marked;
        match outcome.complete {
            Ok(true) => (pods, Outcome::Done, None),
            Ok(false) => (pods, Outcome::Skipped, Some(changed.to_owned())),
            Err(fault) => (pods, Outcome::Failed, Some(error_with_advice(&fault))),
        }
    };
    NodeReport {
        name: node.node().name.to_string(),
        result,
        pods,
        reason,
    }
}

fn error_with_advice(fault: &Fault) -> String {
    match fault {
        Fault::Forbidden { .. } => format!("{fault}; you need {PERMISSIONS}"),
        _ => format!("{fault}; run the command again"),
    }
}

fn page(report: &Report) -> Page {
    let verb = if report.dry_run { "would be" } else { "now" };
    let marked = |pods| format!("{} {verb} NotReady", count(pods, "pod"));
    let mut page = Page::default();
    for node in &report.nodes {
        let (label, tone) = match node.result {
            Outcome::Done => ("ok", Tone::Good),
            Outcome::Skipped => ("skipped", Tone::Warning),
            Outcome::Failed => ("FAILED", Tone::Bad),
        };
        let text = node.reason.clone().unwrap_or_else(|| marked(node.pods));
        page.row(label, &format!("{}: {text}", node.name), tone);
    }
    if report.nodes.is_empty() {
        page.heading("No Unknown node has Ready pods.");
    } else {
        let pods = report.nodes.iter().map(|node| node.pods).sum();
        page.heading(&format!("In total, {}.", marked(pods)));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leaders_evidence_decides_as_it_does_for_the_aggregator() {
        // Set by swimlet, verdict, its age in seconds, pending, and whether pods are marked.
        for (is_marked_by_swimlet, verdict, age, pending, marks) in [
            (true, "Unreachable", 5, true, true),
            (true, "KubeletDown", 5, false, true),
            (true, "Alive", 5, true, false),
            (true, "Alive", 31, true, true),
            (false, "Unreachable", 5, true, true),
            (false, "Unreachable", 5, false, false),
            (false, "AgentMissing", 31, false, false),
        ] {
            let mut verdicts = v1::Verdicts {
                nodes: vec![v1::Standing {
                    name: "a".to_owned(),
                    uid: "u".to_owned(),
                    verdict: verdict.to_owned(),
                    since_ms: age * 1_000,
                    ..v1::Standing::default()
                }],
                pods_pending: Some(pending.then(|| "a".to_owned()).into_iter().collect()),
                ..v1::Verdicts::default()
            };
            let skip_reason = skip_reason(is_marked_by_swimlet, evidence(&verdicts)["u"]);
            assert_eq!(
                skip_reason.is_none(),
                marks,
                "{is_marked_by_swimlet} {verdict} {age}"
            );
            verdicts.pods_pending = None;
            assert!(
                evidence(&verdicts).is_empty(),
                "a standby's verdict counted"
            );
        }
    }
}
