//! `swimlet pause` and `swimlet resume`: the emergency stop, for the cluster or for one node.
//!
//! Both only change an annotation, so they need no aggregator. The aggregators are queried
//! afterwards, to say what now detects failures.

use std::fmt::Debug;
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use swimlet_api::v1;
use swimlet_cluster::{Fault, HOLD_ANNOTATION, Hold, PAUSE_ANNOTATION, pause_value};
use swimlet_process::{SettingsFor, setting_arguments};
use swimlet_protocol::NodeName;

use crate::aggregators::Discovery;
use crate::backstop;
use crate::cluster::Cluster;
use crate::config::Output;
use crate::enforcement::{all_are_enforced, all_are_observed};
use crate::text::{Page, Tone, parse_duration, sanitize};

const NOTES: &str = "Works without a leader. Uses your credentials, which need get and patch on \
                     swimlet's Lease, or with --node on the Node. Exits with 0 if the change is \
                     stored, otherwise with 1.";

/// The commands' own arguments.
#[derive(Debug)]
pub(crate) struct Options {
    /// The Node of a hold; `None` for a pause of the whole cluster.
    node: Option<NodeName>,
    request: Request,
}

#[derive(Debug)]
enum Request {
    Pause {
        lasts: Option<SignedDuration>,
        reason: String,
    },
    Resume,
}

/// The output.
#[derive(Debug, Serialize)]
struct Report {
    node: Option<String>,
    /// The annotation's new value; `None` after `resume`.
    annotation: Option<String>,
    /// The value that it replaced.
    previous: Option<String>,
    until: Option<String>,
    /// What now detects failures.
    detection: String,
}

pub(super) fn commands() -> [Command; 2] {
    let node = Arg::new("node").long("node").value_name("NODE");
    let node = node.value_parser(|name: &str| name.parse::<NodeName>());
    let lasts = Arg::new("for").long("for").value_name("DURATION");
    let lasts = lasts.value_parser(parse_duration);
    let reason = Arg::new("reason").value_name("REASON");
    let reason = reason.action(ArgAction::Append);
    [
        Command::new("pause")
            .about("Stop swimlet from marking and fencing nodes")
            .after_help(format!("Replaces an earlier pause or hold. {NOTES}"))
            .arg(reason.help("Who stops it and why, for other operators"))
            .arg(lasts.help("Resume after this time, such as 30m, 1h or 2d"))
            .arg(node.clone().help("Put only this Node on hold"))
            .args(setting_arguments(SettingsFor::Client)),
        Command::new("resume")
            .about("End a pause, or the hold of one node")
            .after_help(NOTES)
            .arg(node.help("End this Node's hold instead of the pause"))
            .args(setting_arguments(SettingsFor::Client)),
    ]
}

impl Options {
    pub(crate) fn parse(command: &str, flags: &ArgMatches) -> Self {
        let request = if command == "pause" {
            let words = flags.get_many::<String>("reason").into_iter().flatten();
            Request::Pause {
                lasts: flags.get_one("for").copied(),
                reason: Vec::from_iter(words.map(String::as_str)).join(" "),
            }
        } else {
            Request::Resume
        };
        let node = flags.get_one("node").cloned();
        Self { node, request }
    }
}

pub(super) async fn run(
    cluster: &Cluster,
    Options { node, request }: Options,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let (annotation, until) = match request {
        Request::Resume => (None, None),
        Request::Pause { lasts, reason } => {
            let until = lasts.map(|lasts| expiry(cluster.now(), lasts));
            let (until, reason) = (until.transpose()?, checked_reason(&reason)?);
            let value = match node {
                Some(_) => Hold::value(until, reason),
                None => pause_value(until, reason),
            };
            (Some(value), until)
        }
    };
    let (client, value) = (cluster.client.clone(), annotation.as_deref());
    let node = node.map(|node| node.to_string());
    let previous = if let Some(node) = &node {
        let nodes = Api::<Node>::all(client);
        let set = annotate(cluster, &nodes, node, HOLD_ANNOTATION, value).await;
        set.map_err(|fault| failure(&format!("Node {node}"), &fault, "check its name"))?
    } else {
        let (name, namespace) = (&cluster.lease, &cluster.namespace);
        let leases = Api::<Lease>::namespaced(client, namespace);
        let set = annotate(cluster, &leases, name, PAUSE_ANNOTATION, value).await;
        let advice = "check --namespace and --lease. Aggregators create it when they start";
        set.map_err(|fault| failure(&format!("Lease {namespace}/{name}"), &fault, advice))?
    };
    let mut report = Report {
        node,
        annotation,
        previous,
        until: until.map(|until| until.to_string()),
        detection: String::new(),
    };
    // Aggregators that are down take seconds to time out, and the operator is waiting for this.
    if matches!(output, Output::Text) {
        change(&report).print();
    }
    report.detection = detection(&report, &Discovery::run(cluster).await);
    super::print(output, &cluster.namespace, &report, || {
        let mut page = Page::default();
        page.row("Detection", &report.detection, Tone::Plain);
        page
    });
    Ok(ExitCode::SUCCESS)
}

/// Returns a time in whole seconds, because operators read it.
fn expiry(now: Timestamp, lasts: SignedDuration) -> anyhow::Result<Timestamp> {
    let until = Timestamp::from_second(now.as_second().saturating_add(lasts.as_secs()));
    until.ok().context("--for is too long; nothing was changed")
}

fn checked_reason(reason: &str) -> anyhow::Result<&str> {
    ensure!(
        reason.chars().count() <= Hold::REASON_CHARS_MAX,
        "the reason has more than {} characters; nothing was changed",
        Hold::REASON_CHARS_MAX
    );
    Ok(match reason.trim() {
        "" => "no reason given",
        reason => reason,
    })
}

/// Sets or removes an annotation, and returns its former value. The patch has no precondition,
/// because the leader renews its Lease every 2 s.
async fn annotate<K: Resource + Clone + Debug + DeserializeOwned>(
    cluster: &Cluster,
    api: &Api<K>,
    name: &str,
    key: &str,
    value: Option<&str>,
) -> Result<Option<String>, Fault> {
    let before = cluster.call(api.get(name)).await?;
    let patch = Patch::Merge(json!({"metadata": {"annotations": {key: value}}}));
    let params = PatchParams::default();
    cluster.call(api.patch(name, &params, &patch)).await?;
    let previous = before.annotations().get(key);
    Ok(previous.filter(|value| *value != "false").cloned())
}

fn failure(object: &str, fault: &Fault, if_absent: &str) -> anyhow::Error {
    let why = match fault {
        Fault::NotFound => format!("it does not exist; {if_absent}"),
        Fault::Forbidden { .. } => format!("{fault}; you need get and patch on it"),
        _ => format!("{fault}; the change may not be stored, so run the command again"),
    };
    anyhow!(sanitize(&format!("cannot annotate the {object}: {why}")))
}

fn change(report: &Report) -> Page {
    let (label, what, nodes, resume) = match &report.node {
        Some(node) => ("On hold", "hold", node.as_str(), " with this --node"),
        None => ("Paused", "pause", "any node", ""),
    };
    let mut page = Page::default();
    match (&report.annotation, &report.previous) {
        (Some(_), _) => {
            let until = report.until.clone();
            let until = until.unwrap_or_else(|| format!("you run the command resume{resume}"));
            let text = format!("swimlet will not mark or fence {nodes} until {until}");
            page.row(label, &text, Tone::Warning);
        }
        (None, Some(_)) => page.row("Resumed", &format!("the {what} is removed"), Tone::Good),
        (None, None) => page.row("Unchanged", &format!("there was no {what}"), Tone::Plain),
    }
    if let Some(previous) = &report.previous {
        page.row(&format!("Former {what}"), previous, Tone::Plain);
    }
    page
}

/// Says what detects a failure after the change. The pause is taken from the Lease, because the
/// leader may not have read it yet.
fn detection(report: &Report, discovery: &Discovery) -> String {
    let status = discovery.best_status();
    let fallback = backstop::describe(backstop::of(status));
    let is_paused = (discovery.lease.as_ref()).is_some_and(|lease| lease.paused.is_some());
    let own = match status {
        _ if report.annotation.is_some() => return fallback,
        _ if is_paused => "swimlet is paused for all nodes",
        Some(status) => own_detection(status),
        None => &format!(
            "swimlet may mark nothing, because {}",
            discovery.why_no_status()
        ),
    };
    format!("{own}. {fallback}")
}

fn own_detection(status: &v1::Status) -> &'static str {
    if !status.leads {
        "swimlet may mark nothing, because no leader responds"
    } else if all_are_observed(status) {
        "swimlet is in observe mode, and marks nothing"
    } else if all_are_enforced(status) {
        "swimlet marks failed nodes that are not on hold"
    } else {
        "swimlet marks failed nodes that are not on hold or in observe mode"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aggregators::{AggregatorPod, LeaseInfo};

    #[test]
    fn resume_promises_marks_only_if_an_enforcing_leader_is_not_paused() {
        let report = Report {
            node: Some("a".to_owned()),
            annotation: None,
            previous: None,
            until: None,
            detection: String::new(),
        };
        for (leads, mode, paused, expected) in [
            (true, "enforce", None, "swimlet marks failed nodes"),
            (true, "enforce", Some("why"), "swimlet is paused"),
            (true, "observe", None, "swimlet is in observe mode"),
            (false, "enforce", None, "swimlet may mark nothing"),
        ] {
            let status = json!({"leads": leads, "mode": mode, "regime": {"regime": "external"}});
            let mut discovery = Discovery::default();
            discovery.lease = Some(LeaseInfo {
                paused: paused.map(str::to_owned),
                ..LeaseInfo::default()
            });
            discovery.aggregators.push(AggregatorPod {
                status: Some(serde_json::from_value(status).unwrap()),
                ..AggregatorPod::default()
            });
            let text = detection(&report, &discovery);
            assert!(text.starts_with(expected), "{text}");
            assert!(text.contains("own detection is off"), "{text}");
        }
    }
}
