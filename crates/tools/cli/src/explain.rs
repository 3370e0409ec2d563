//! `swimlet explain NODE`: one node's verdict, evidence, fence, earlier decisions and Events.

mod evidence;

use std::process::ExitCode;

use anyhow::Context;
use k8s_openapi::api::core::v1::{Event, Node};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::Serialize;
use swimlet_judge::{IN_TREE_REASON, Verdict};
use swimlet_kube_io::{Access, Fault, Hold};
use swimlet_protocol::NodeName;

use super::aggregators::Discovery;
use super::backstop;
use super::cluster::Cluster;
use super::connections::NodeConnections;
use super::down::{describe, is_down, label};
use super::fencing::{self, NodeFencing};
use super::network::node::NodeNetwork;
use super::status::show_errors;
use super::text::{Page, Tone, age, sanitize};
use crate::Detail;
use crate::config::Output;
use evidence::show_evidence;
use swimlet_api::v1;

/// How many of the latest Events are shown.
const EVENTS_MAX: usize = 10;
/// The Events that every kubelet records at its start. They would displace those of the failure.
const ROUTINE_EVENTS: [&str; 5] = [
    "NodeAllocatableEnforced",
    "NodeHasNoDiskPressure",
    "NodeHasSufficientMemory",
    "NodeHasSufficientPID",
    "RegisteredNode",
];

/// Like the Event of a Node's mark, these repeat the evidence of a decision.
const EVENTS_WITH_EVIDENCE: [&str; 3] = [
    "NodeMarkDelayed",
    "WouldMarkPodsNotReady",
    "WouldSetReadyUnknown",
];

/// The command's data, and its JSON output.
#[derive(Debug, Default, Serialize)]
struct Explanation {
    node: String,
    /// The report of the leader, or else of the best standby.
    report: Option<v1::NodeReport>,
    /// Why the leader's latest attempt to mark the node failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    mark_error: Option<String>,
    /// Decisions of all aggregators, oldest first.
    past: Vec<v1::Past>,
    /// The Node as the API server has it.
    api: Option<NodeInfo>,
    #[serde(flatten)]
    fencing: NodeFencing,
    /// Events about it, oldest first.
    events: Vec<EventInfo>,
    /// Whether the user may not list them. The role `swimlet-cli` does not allow it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    events_forbidden: bool,
    /// Absent unless pod-network monitoring is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pod_network: Option<NodeNetwork>,
    /// Absent unless the connection cleaners are on.
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<NodeConnections>,
    #[serde(rename = "sight")]
    discovery: Discovery,
}

/// The Node's Ready condition and hold, from the API server.
#[derive(Debug, Default, Serialize)]
struct NodeInfo {
    uid: String,
    ready: String,
    reason: String,
    message: String,
    /// The time since the condition's last transition. It compares the writer's clock with the API
    /// server's.
    since_s: Option<i64>,
    hold: Option<String>,
}

/// A Kubernetes Event about the Node.
#[derive(Debug, Default, Serialize)]
struct EventInfo {
    ago_s: Option<i64>,
    reason: String,
    note: String,
}

/// Queries the cluster and prints the result.
pub(super) async fn run(
    cluster: &Cluster,
    node: &str,
    detail: Detail,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let name: NodeName = node
        .parse()
        .with_context(|| format!("invalid Node name {:?}", sanitize(node)))?;
    let explanation = gather(cluster, name.as_str()).await;
    super::print(output, &explanation, || match detail {
        Detail::Brief => brief_page(&explanation),
        Detail::Verbose => page(&explanation),
    });
    let known = explanation
        .report
        .as_ref()
        .is_some_and(|report| report.standing.is_some());
    Ok(crate::exit_code(known))
}

async fn gather(cluster: &Cluster, name: &str) -> Explanation {
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    // Nodes have no namespace, so their Events are in `default`.
    let events: Api<Event> = Api::namespaced(cluster.client.clone(), "default");
    let selector = format!("involvedObject.kind=Node,involvedObject.name={name}");
    let selector = ListParams::default().fields(&selector);
    let (mut discovery, policies, fences, node, events) = tokio::join!(
        Discovery::run(cluster),
        fencing::list(cluster),
        fencing::list(cluster),
        cluster.call(nodes.get(name)),
        cluster.call(events.list(&selector)),
    );
    let policies = fencing::or_record_error(policies, &mut discovery);
    let fences = fencing::or_record_error(fences, &mut discovery);
    let labels = node.as_ref().ok().map(ResourceExt::labels);
    let fencing = NodeFencing::of(name, labels, &policies, &fences, cluster.now());
    let path = format!("nodes/{name}");
    let reports = discovery.query_all::<v1::NodeReport>(cluster, &path).await;
    let (reports, failures): (Vec<_>, Vec<_>) = reports.into_iter().partition(Result::is_ok);
    discovery
        .errors
        .extend(failures.into_iter().filter_map(Result::err));
    let reports: Vec<v1::NodeReport> = reports.into_iter().flatten().collect();
    let mut past: Vec<_> = reports
        .iter()
        .flat_map(|report| report.past.clone())
        .collect();
    past.sort_by_key(|past| std::cmp::Reverse(past.ago_ms));
    let best = discovery.best_status().map(|status| status.name.clone());
    let report = reports
        .into_iter()
        .max_by_key(|report| (report.leads, Some(&report.told_by) == best.as_ref()));
    let mark_error = mark_error(cluster, &discovery, name).await;
    let mut forbidden = false;
    let mut record_error = |what: &str, fault: Fault| {
        forbidden |= matches!(fault, Fault::Forbidden { .. });
        discovery.errors.push(format!("{what}: {fault}"));
    };
    let mut explanation = Explanation {
        node: name.to_owned(),
        report,
        mark_error,
        past,
        fencing,
        ..Explanation::default()
    };
    match node {
        Ok(node) => explanation.api = Some(node_info(&node, cluster)),
        Err(fault) => record_error("cannot read the Node", fault),
    }
    match events {
        Ok(events) => explanation.events = recent_events(events.items, cluster),
        Err(Fault::Forbidden { .. }) => explanation.events_forbidden = true,
        Err(fault) => record_error("the Node's Events cannot be listed", fault),
    }
    if forbidden {
        let missing = cluster.missing_permissions(required_access()).await;
        discovery.missing_permissions.extend(missing);
    }
    explanation.pod_network = NodeNetwork::gather(cluster, &mut discovery, name).await;
    explanation.connections = NodeConnections::gather(cluster, &mut discovery, name).await;
    explanation.discovery = discovery;
    explanation
}

async fn mark_error(cluster: &Cluster, discovery: &Discovery, node: &str) -> Option<String> {
    if discovery.best_status()?.writes.failed == 0 {
        return None;
    }
    let live: v1::live::Update = discovery.query_best(cluster, "live").await.ok()?;
    let mut failed_marks = live.failed_marks.into_iter();
    Some(failed_marks.find(|failed| failed.node == node)?.error)
}

/// Returns the permissions that `explain` needs besides those for querying the aggregators.
fn required_access() -> Vec<Access> {
    vec![Access {
        verb: "get",
        group: "",
        resource: "nodes",
        subresource: "",
        namespace: None,
        name: None,
    }]
}

fn node_info(node: &Node, cluster: &Cluster) -> NodeInfo {
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    let ready = conditions
        .into_iter()
        .flatten()
        .find(|condition| condition.type_ == "Ready")
        .cloned();
    let hold = node.metadata.annotations.as_ref();
    let hold = hold.and_then(Hold::among);
    let hold = hold.filter(|hold| hold.stands(cluster.now()));
    let since = ready
        .as_ref()
        .and_then(|ready| ready.last_transition_time.as_ref());
    NodeInfo {
        uid: node.metadata.uid.clone().unwrap_or_default(),
        since_s: since.map(|at| cluster.now().duration_since(at.0).as_secs()),
        hold: hold.map(|hold| hold.to_string()),
        ready: ready
            .as_ref()
            .map_or("absent", |ready| ready.status.as_str())
            .to_owned(),
        reason: ready
            .as_ref()
            .and_then(|ready| ready.reason.clone())
            .unwrap_or_default(),
        message: ready.and_then(|ready| ready.message).unwrap_or_default(),
    }
}

fn recent_events(events: Vec<Event>, cluster: &Cluster) -> Vec<EventInfo> {
    let mut recent: Vec<_> = events
        .into_iter()
        .map(|event| {
            let at = event
                .event_time
                .map(|at| at.0)
                .or_else(|| event.last_timestamp.map(|at| at.0))
                .or_else(|| event.metadata.creation_timestamp.map(|at| at.0));
            EventInfo {
                ago_s: at.map(|at| cluster.now().duration_since(at).as_secs()),
                reason: event.reason.unwrap_or_default(),
                note: event.message.unwrap_or_default(),
            }
        })
        .collect();
    recent.sort_by_key(|event| std::cmp::Reverse(event.ago_s));
    let mut notable = recent
        .iter()
        .enumerate()
        .filter(|(_, event)| !event.is_routine());
    let skipped = notable
        .nth_back(EVENTS_MAX - 1)
        .map_or(0, |(index, _)| index);
    recent.split_off(skipped)
}

impl EventInfo {
    fn is_routine(&self) -> bool {
        ROUTINE_EVENTS.contains(&self.reason.as_str())
    }
}

/// Renders one aggregator's response, for tests and the fuzz targets.
#[cfg(any(test, feature = "test-hooks"))]
pub(super) fn page_of(report: v1::NodeReport) -> Page {
    page(&Explanation {
        past: report.past.clone(),
        report: Some(report),
        ..Explanation::default()
    })
}

/// Leaves out what would change the verdict, unless that fits the screen too.
fn brief_page(explanation: &Explanation) -> Page {
    let build = |has_changes| {
        let mut page = what_is_wrong(explanation, has_changes);
        if explanation.fencing.needs_attention() {
            explanation.fencing.show_policies(&mut page);
            explanation.fencing.show_fence(&mut page);
        }
        if let Some(network) = explanation
            .pod_network
            .as_ref()
            .filter(|it| it.needs_attention())
        {
            network.show(&mut page);
        }
        show_errors(&mut page, &explanation.discovery);
        page.paragraph(&format!(
            "Add --verbose for the evidence, or run `swimlet history {}`.",
            explanation.node
        ));
        page
    };
    Some(build(true))
        .filter(Page::fits_screen)
        .unwrap_or_else(|| build(false))
}

/// The text with `--verbose`.
fn page(explanation: &Explanation) -> Page {
    let mut page = what_is_wrong(explanation, true);
    explanation.fencing.show_policies(&mut page);
    if let Some(node) = explanation
        .api
        .as_ref()
        .filter(|node| node.ready != "False" && !node.message.is_empty())
    {
        page.row("Message", &node.message, Tone::Plain);
    }
    if let Some(report) = &explanation.report {
        if report.leads {
            page.row(
                "Reported by",
                &format!("{}, the leader", report.told_by),
                Tone::Plain,
            );
        }
        show_evidence(&mut page, report);
    }
    explanation.fencing.show_fence(&mut page);
    if let Some(connections) = &explanation.connections {
        connections.show(&mut page);
    }
    if let Some(network) = &explanation.pod_network {
        network.show(&mut page);
    }
    show_decisions_and_events(&mut page, explanation);
    show_errors(&mut page, &explanation.discovery);
    page
}

fn what_is_wrong(explanation: &Explanation, has_changes: bool) -> Page {
    let (mut page, node) = (Page::default(), explanation.api.as_ref());
    page.heading(&format!("Node {}", explanation.node));
    // The verdict of such a node is Alive.
    let is_not_ready = |node: &&NodeInfo| node.ready == "False";
    node.iter()
        .copied()
        .filter(is_not_ready)
        .for_each(|node| show_ready(&mut page, node));
    if let Some(report) = &explanation.report {
        show_verdict(&mut page, report);
    } else {
        let why = match explanation.discovery.best_status() {
            Some(_) => "no aggregator returned it",
            None => explanation.discovery.why_no_status(),
        };
        page.row("Verdict", &format!("unknown: {why}"), Tone::Warning);
    }
    if let Some(error) = &explanation.mark_error {
        page.row("Mark failed", error, Tone::Bad);
    }
    if let Some(refused) = (explanation.report.as_ref()).and_then(|it| it.refused_pod.as_ref()) {
        let text = format!("{} is still Ready: {}", refused.pod, refused.error);
        page.row("Pod refused", &text, Tone::Bad);
    }
    node.iter()
        .filter(|node| !is_not_ready(node))
        .for_each(|node| show_ready(&mut page, node));
    if let Some(hold) = node.and_then(|node| node.hold.as_deref().map(crate::caller::literal)) {
        let text = format!(
            "{hold}: swimlet will not mark this node; end it with `swimlet resume --node {}`",
            explanation.node
        );
        page.row("Hold", &text, Tone::Warning);
    }
    if let Some(report) = &explanation.report {
        show_circumstances(&mut page, report, has_changes);
        if may_stay_unmarked(report, node) {
            let fallback = backstop::of(explanation.discovery.best_status());
            page.row("Fallback", &backstop::describe(fallback), Tone::Plain);
        }
    }
    page
}

fn show_ready(page: &mut Page, node: &NodeInfo) {
    let since = node
        .since_s
        .map(|seconds| u64::try_from(seconds).unwrap_or_default());
    let since = since.map(|seconds| format!(" for {}", age(seconds * 1_000)));
    // swimlet's own message repeats the verdict.
    let message = if node.ready == "False" {
        &node.message
    } else {
        ""
    };
    let text = format!(
        "{}{}{}: {} {message}",
        node.ready,
        since.unwrap_or_default(),
        set_by(node),
        node.reason
    );
    page.row(
        "Ready",
        &text,
        if node.ready == "True" {
            Tone::Good
        } else {
            Tone::Bad
        },
    );
}

/// Whether the Node is not marked, and swimlet would not or could not mark it quickly.
fn may_stay_unmarked(report: &v1::NodeReport, node: Option<&NodeInfo>) -> bool {
    let mut standing = report.standing.iter();
    let is_excepted = report.mode == "observe"
        || standing.any(|standing| standing.verdict != Verdict::Alive.as_str())
        || node.is_some_and(|node| node.hold.is_some());
    is_excepted && node.is_none_or(|node| node.ready != "Unknown")
}

/// Says whether Kubernetes or swimlet set `Ready=Unknown`.
fn set_by(node: &NodeInfo) -> &'static str {
    match node.reason.as_str() {
        _ if node.ready != "Unknown" => "",
        IN_TREE_REASON => ", set by Kubernetes",
        reason if Verdict::is_reason(reason) => ", set by swimlet",
        _ => "",
    }
}

fn show_verdict(page: &mut Page, report: &v1::NodeReport) {
    let Some(standing) = &report.standing else {
        let text = format!(
            "none: {} has no Node of that name in its cache",
            report.told_by
        );
        page.row("Verdict", &text, Tone::Bad);
        return;
    };
    let label = label(standing);
    let tone = match label.as_str() {
        "Alive" if standing.ready != "False" => Tone::Good,
        "Alive" | "Suspect" | "Unmonitored" | "Left" => Tone::Warning,
        _ => Tone::Bad,
    };
    let is_reported = label == standing.verdict || standing.verdict == Verdict::Withheld.as_str();
    let is_back = (standing.account.iter()).any(|account| account.awaits == "revert");
    let text = match label == standing.verdict {
        // The age of a verdict is not that of a failure.
        true if !is_down(standing) => format!("{label} for {}", age(standing.since_ms)),
        // The rows below give the reasons for the new verdict.
        false if is_back => format!("{label}, and now {}", standing.verdict),
        _ => label,
    };
    page.row("Verdict", &text, tone);
    if let Some(account) = &standing.account {
        if !account.summary.is_empty() {
            page.row("State", &describe(account), Tone::Warning);
        }
        if let Some(cost) = &account.cost {
            page.row(
                "Cost",
                &cost.describe(),
                if cost.lost_services > 0 {
                    Tone::Bad
                } else {
                    Tone::Plain
                },
            );
        }
    }
    page.row("Because", &report.because, Tone::Plain);
    if is_reported {
        page.row("Rule", &standing.rule, Tone::Plain);
    }
}

fn show_circumstances(page: &mut Page, report: &v1::NodeReport, has_changes: bool) {
    let observes = report.mode == "observe";
    if observes {
        page.row(
            "Mode",
            "observe: swimlet does not mark the node, whatever the verdict",
            Tone::Warning,
        );
    }
    for (index, change) in report.changed_by.iter().enumerate().filter(|_| has_changes) {
        let label = if index == 0 { "Changes if" } else { "" };
        page.row(label, change, Tone::Plain);
    }
    if !report.marks.is_empty() {
        page.row("Flags", &report.marks.join(", "), Tone::Warning);
    }
    if !report.leads {
        let text = format!(
            "{}, a standby: it does not verify or decide, so its view may lag",
            report.told_by
        );
        page.row("Reported by", &text, Tone::Plain);
    }
}

fn show_decisions_and_events(page: &mut Page, explanation: &Explanation) {
    if !explanation.past.is_empty() {
        page.heading("Earlier decisions");
        // A failed mark is decided again every few seconds.
        let is_repeat = |one: &v1::Past, other: &v1::Past| {
            (&one.verdict, &one.by, &one.rule, &one.outcome)
                == (&other.verdict, &other.by, &other.rule, &other.outcome)
        };
        let mut last_rule = None;
        for repeats in explanation.past.chunk_by(is_repeat) {
            let past = &repeats[0];
            // Both steps of a mark have the same evidence.
            let is_new = last_rule.replace(&past.rule) != Some(&past.rule);
            let summary = is_new.then(|| format!(": {}", past.summary));
            let outcome = past.outcome.as_ref().map(|outcome| match repeats.len() {
                1 => format!(" [{outcome}]"),
                times => format!(" [{outcome}; {times} times]"),
            });
            page.row(
                &format!("{} ago", age(past.ago_ms)),
                &format!(
                    "{} by {}, rule {}{}{}",
                    past.verdict,
                    past.by,
                    past.rule,
                    summary.unwrap_or_default(),
                    outcome.unwrap_or_default()
                ),
                Tone::Plain,
            );
        }
    }
    if explanation.events_forbidden {
        page.paragraph(
            "The Node's Events are not shown, because they need your own permission to list events \
             in the namespace default.",
        );
    } else if !explanation.events.is_empty() {
        page.heading("Events");
        for event in explanation
            .events
            .iter()
            .filter(|event| !event.is_routine())
        {
            let ago = event
                .ago_s
                .map(|seconds| u64::try_from(seconds).unwrap_or_default());
            let ago = ago.map(|seconds| format!("{} ago", age(seconds * 1_000)));
            let has_evidence = Verdict::is_reason(&event.reason)
                || EVENTS_WITH_EVIDENCE.contains(&event.reason.as_str());
            let text = if has_evidence && !explanation.past.is_empty() {
                event.reason.clone()
            } else {
                format!("{}: {}", event.reason, event.note)
            };
            page.row(&ago.unwrap_or_default(), &text, Tone::Plain);
        }
    }
}

#[cfg(test)]
mod tests;
