//! `swimlet explain NODE`: one node's verdict, evidence, fence, earlier decisions and Events.

use std::process::ExitCode;

use anyhow::Context;
use k8s_openapi::api::core::v1::{Event, Node};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::Serialize;
use swimlet_cluster::{Access, Fault, Hold};
use swimlet_judge::{IN_TREE_REASON, Verdict};
use swimlet_protocol::NodeName;

use super::aggregators::Discovery;
use super::backstop;
use super::cluster::Cluster;
use super::connections::NodeConnections;
use super::down::{describe, is_down};
use super::fencing::{self, NodeFencing};
use super::network::node::NodeNetwork;
use super::requests::{self, is_suspect};
use super::status::show_errors;
use super::text::{Page, Tone, age, as_u64, count, sanitize};
use crate::config::Output;
use swimlet_api::v1;

/// How many of the latest Events are shown.
const EVENTS_MAX: usize = 10;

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
pub(super) async fn run(cluster: &Cluster, node: &str, output: Output) -> anyhow::Result<ExitCode> {
    let name: NodeName = node
        .parse()
        .with_context(|| format!("invalid Node name {:?}", sanitize(node)))?;
    let explanation = gather(cluster, name.as_str()).await;
    super::print(output, &cluster.namespace, &explanation, || {
        page(&explanation)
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
    let skipped = recent.len().saturating_sub(EVENTS_MAX);
    recent.split_off(skipped)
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

fn page(explanation: &Explanation) -> Page {
    let mut page = Page::default();
    page.heading(&format!("Node {}", explanation.node));
    if let Some(node) = &explanation.api {
        let since = node
            .since_s
            .map(|seconds| u64::try_from(seconds).unwrap_or_default());
        let since = since.map(|seconds| format!(" for {}", age(seconds * 1_000)));
        let text = format!(
            "{}{}{}: {} {}",
            node.ready,
            since.unwrap_or_default(),
            set_by(node),
            node.reason,
            node.message
        );
        let tone = if node.ready == "True" {
            Tone::Good
        } else {
            Tone::Bad
        };
        page.row("Ready", &text, tone);
        if let Some(reason) = &node.hold {
            let text = format!("{reason}: swimlet will not mark this node");
            page.row("Hold", &text, Tone::Warning);
        }
    }
    if let Some(error) = &explanation.mark_error {
        page.row("Mark failed", error, Tone::Bad);
    }
    if let Some(refused) = (explanation.report.as_ref()).and_then(|it| it.refused_pod.as_ref()) {
        let text = format!("{} is still Ready: {}", refused.pod, refused.error);
        page.row("Pod refused", &text, Tone::Bad);
    }
    explanation.fencing.show_policies(&mut page);
    match &explanation.report {
        Some(report) => {
            show_verdict(&mut page, report);
            if may_stay_unmarked(report, explanation.api.as_ref()) {
                let fallback = backstop::of(explanation.discovery.best_status());
                page.row("Fallback", &backstop::describe(fallback), Tone::Plain);
            }
            show_evidence(&mut page, report);
        }
        None => {
            let why = match explanation.discovery.best_status() {
                Some(_) => "no aggregator returned it",
                None => explanation.discovery.why_no_status(),
            };
            page.row("Verdict", &format!("unknown: {why}"), Tone::Warning);
        }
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
    let tone = match standing.verdict.as_str() {
        "Alive" if !standing.suspected => Tone::Good,
        "Alive" | "Unmonitored" | "Left" => Tone::Warning,
        _ => Tone::Bad,
    };
    if is_suspect(standing) {
        page.row("Verdict", "Suspect", tone);
    } else {
        let text = format!("{} for {}", standing.verdict, age(standing.since_ms));
        page.row("Verdict", &text, tone);
        page.row("Rule", &standing.rule, Tone::Plain);
    }
    page.row("Because", &report.because, Tone::Plain);
    if let Some(account) = standing
        .account
        .as_ref()
        .filter(|it| !it.summary.is_empty())
    {
        page.row("State", &describe(account), Tone::Warning);
    }
    let observes = report.mode == "observe";
    if observes {
        page.row(
            "Mode",
            "observe: swimlet does not mark the node, whatever the verdict",
            Tone::Warning,
        );
    }
    for (index, change) in report.changed_by.iter().enumerate() {
        let label = if index == 0 { "Changes if" } else { "" };
        page.row(label, change, Tone::Plain);
    }
    if !report.marks.is_empty() {
        page.row("Flags", &report.marks.join(", "), Tone::Warning);
    }
    let role = if report.leads {
        "the leader"
    } else {
        "a standby: it does not verify or decide, so its view may lag"
    };
    page.row(
        "Reported by",
        &format!("{}, {role}", report.told_by),
        Tone::Plain,
    );
}

fn show_evidence(page: &mut Page, report: &v1::NodeReport) {
    let Some(standing) = &report.standing else {
        return;
    };
    page.heading("Evidence");
    let last = |verb: &str, ms: Option<u64>| match ms {
        Some(ms) => format!("last {verb} {} ago", age(ms)),
        None => format!("not {verb} since this aggregator started"),
    };
    let mut text = last("seen", standing.heard_ms_ago);
    match &report.member {
        Some(member) => {
            let addresses: Vec<_> = member.addresses.iter().map(ToString::to_string).collect();
            text = format!(
                "{text}; {} in the mesh, at {}",
                member.state,
                addresses.join(", ")
            );
        }
        None => text.push_str("; not in the mesh"),
    }
    page.row("Agent", &text, Tone::Plain);
    let mut text = last("seen to change", report.heartbeat_ms_ago);
    if !standing.suspected {
        text.push_str("; swimlet does not read its Lease while peers can reach it");
    }
    page.row("Heartbeat", &text, Tone::Plain);
    if let Some(request) = &standing.heartbeat_request {
        let text = format!("heartbeat request: {}", requests::of_node(request));
        page.row("Kubelet", &text, Tone::Plain);
    }
    if let Some(proof) = report
        .proof
        .as_ref()
        .filter(|proof| proof.state != "not-needed")
    {
        page.row("Proof check", &proof.summary, Tone::Plain);
    }
    if let Some(checks) = report.found.as_ref().filter(|_| standing.suspected) {
        let text = format!(
            "agent: {}; kubelet port: {}; heartbeats: {}",
            checks.agent, checks.port, checks.heartbeats
        );
        page.row("Checks", &text, Tone::Plain);
        let mut text = format!(
            "{}{} in {} verification rounds; failing for {}",
            count(as_u64(checks.witnesses), "host"),
            required_hosts(checks, standing),
            checks.rounds,
            age(checks.stood_ms)
        );
        if let Some(weakness) = &checks.weakness {
            text.push_str(&format!("; weak evidence: {weakness}"));
        }
        page.row("Confirmed by", &text, Tone::Plain);
    }
    if let Some(self_report) = &report.own_word {
        let fails = |what: &str, ms: Option<u64>| match ms {
            Some(ms) => format!("{what} had been failing for {}", age(ms)),
            None => format!("{what} was working or had not been checked"),
        };
        let text = format!(
            "{} ago: {}; {}",
            age(self_report.ago_ms),
            fails("the kubelet", self_report.kubelet_fails_ms),
            fails("the connection to the API server", self_report.api_fails_ms)
        );
        page.row("Self-report", &text, Tone::Plain);
    }
    show_reporters_and_verifiers(page, report);
}

/// Names the number of required hosts only until it is reached. A round counts with fewer if some hosts
/// have no path to the node, and a node that is down is verified less often.
fn required_hosts(checks: &v1::Found, standing: &v1::Standing) -> String {
    if checks.rounds == 0 && !is_down(standing) {
        format!(" ({} required)", checks.need)
    } else {
        String::new()
    }
}

/// Adds the tables of the members that reported the node's failure, and of those that checked it.
fn show_reporters_and_verifiers(page: &mut Page, report: &v1::NodeReport) {
    if !report.accusers.is_empty() {
        let mut rows = vec![["REPORTED BY", "ZONE", "SINCE"].map(str::to_owned)];
        rows.extend(report.accusers.iter().map(|accuser| {
            let how = if accuser.unasked { "" } else { ", on request" };
            let since = format!("{}{how}", age(accuser.since_ms));
            [accuser.who.clone(), accuser.zone.clone(), since]
        }));
        page.table(&rows);
    }
    if !report.verifiers.is_empty() {
        let mut rows = vec![["VERIFIED BY", "AGO", "RESULT"].map(str::to_owned)];
        rows.extend(report.verifiers.iter().map(|verifier| {
            [
                verifier.who.clone(),
                age(verifier.ago_ms),
                verifier.found.clone(),
            ]
        }));
        page.table(&rows);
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
        for repeats in explanation.past.chunk_by(is_repeat) {
            let past = &repeats[0];
            let outcome = past.outcome.as_ref().map(|outcome| match repeats.len() {
                1 => format!(" [{outcome}]"),
                times => format!(" [{outcome}; {times} times]"),
            });
            page.row(
                &format!("{} ago", age(past.ago_ms)),
                &format!(
                    "{} by {}, rule {}: {}{}",
                    past.verdict,
                    past.by,
                    past.rule,
                    past.summary,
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
        for event in &explanation.events {
            let ago = event
                .ago_s
                .map(|seconds| u64::try_from(seconds).unwrap_or_default());
            let ago = ago.map(|seconds| format!("{} ago", age(seconds * 1_000)));
            let text = format!("{}: {}", event.reason, event.note);
            page.row(&ago.unwrap_or_default(), &text, Tone::Plain);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn page_text(standing: &Value) -> String {
        let report = serde_json::from_value(json!({"standing": standing})).unwrap();
        let page = page_of(report).plain();
        page.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_proof_check_is_shown_only_where_it_is_needed() {
        let is_shown = |state| {
            let report = json!({"standing": {}, "proof": {"state": state, "summary": "in words"}});
            let page = page_of(serde_json::from_value(report).unwrap()).plain();
            page.contains("in words")
        };
        assert_eq!(["failing", "not-needed"].map(is_shown), [true, false]);
    }

    #[test]
    fn a_failed_mark_is_quoted_and_its_repeats_are_counted() {
        let failed = json!({"verdict": "Unreachable", "outcome": "failed, or in doubt"});
        let text = page(&Explanation {
            mark_error: Some("denied by x".to_owned()),
            past: vec![serde_json::from_value(failed).unwrap(); 16],
            ..Explanation::default()
        });
        let text = Vec::from_iter(text.plain().split_whitespace()).join(" ");
        assert!(text.contains("Mark failed denied by x"), "{text}");
        assert_eq!(text.matches("in doubt").count(), 1, "{text}");
        assert!(text.contains("16 times"), "{text}");
    }

    #[test]
    fn hosts_are_required_only_until_they_have_confirmed_the_failure() {
        for (health, rounds, expected) in [
            ("suspect", 0, "2 hosts (3 required) in 0"),
            ("suspect", 1, "2 hosts in 1"),
            ("down", 0, "2 hosts in 0"),
        ] {
            let report = json!({
                "standing": {"account": {"health": health}, "suspected": true},
                "found": {"witnesses": 2, "need": 3, "rounds": rounds},
            });
            let text = page_of(serde_json::from_value(report).unwrap()).plain();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn a_held_node_is_left_to_kubernetes_only_if_that_detects_failures() {
        for (regime, expected) in [
            (json!({"grace_s": 180.0}), "whose grace period is 3 min"),
            (json!({"regime": "external"}), "own detection is off"),
            (json!({}), "may be slow or off"),
        ] {
            let report = json!({"standing": {"verdict": "Alive"}});
            let mut explanation = Explanation {
                report: serde_json::from_value(report).unwrap(),
                api: Some(NodeInfo::default()),
                ..Explanation::default()
            };
            let pod = crate::aggregators::AggregatorPod {
                status: serde_json::from_value(json!({"regime": regime})).unwrap(),
                ..Default::default()
            };
            explanation.discovery.aggregators.push(pod);
            assert!(!page(&explanation).plain().contains("Fallback"));
            explanation.api.as_mut().unwrap().hold = Some("on hold".to_owned());
            let text = Vec::from_iter(page(&explanation).plain().split_whitespace()).join(" ");
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn a_delayed_node_mark_is_shown() {
        let account = json!({
            "health": "down", "for_ms": 37_000, "summary": "only its replicas are marked", "awaits_ms": 3_000,
        });
        let text = page_text(&json!({"verdict": "Unreachable", "account": account}));
        assert!(
            text.contains("State down for 37 s: only its replicas are marked (3.0 s left)"),
            "{text}"
        );
    }

    #[test]
    fn a_node_with_an_open_case_is_suspect_and_shows_its_request() {
        let mut standing = json!({"verdict": "Alive", "suspected": true});
        let old = page_text(&standing);
        assert!(old.contains("Verdict Suspect"), "{old}");
        assert!(!old.contains("Alive") && !old.contains("request"), "{old}");
        standing["heartbeat_request"] = json!({
            "asked_ms_ago": 3_000, "answered_in_ms": 50, "summary": "the kubelet answered",
        });
        let new = page_text(&standing);
        let request = "heartbeat request: sent 3.0 s ago; the kubelet answered in 50 ms";
        assert!(new.contains(request), "{new}");
    }
}
