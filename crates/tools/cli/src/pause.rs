//! `swimlet pause` and `swimlet resume`: the emergency stop, for the cluster or for some nodes.
//!
//! Both only change an annotation, so they need no aggregator. The aggregators are queried
//! afterwards, to say what now detects failures.

mod mistakes;

use std::fmt::Debug;
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command};
use futures::{StreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use swimlet_api::v1;
use swimlet_kube_io::{Fault, HOLD_ANNOTATION, Hold, PAUSE_ANNOTATION, pause_parts, pause_value};
use swimlet_process::{SettingsFor, setting_arguments};
use swimlet_protocol::NodeName;

use crate::aggregators::Discovery;
use crate::backstop;
use crate::cluster::Cluster;
use crate::config::Output;
use crate::enforcement::{all_are_enforced, all_are_observed};
use crate::text::{Page, Tone, node_name, parse_duration, sanitize};

const NOTES: &str = "Works without a leader. Uses your credentials, which need get and patch on \
                     swimlet's Lease, or for a hold on its Nodes. Exits with 0 if every change is \
                     stored, otherwise with 1.";

/// The Nodes that are read or patched at once.
const NODES_AT_ONCE: usize = 8;

/// The commands' own arguments.
#[derive(Debug)]
pub(crate) struct Options {
    /// The Nodes of a hold. With neither these nor a selector, it is a pause of the whole cluster.
    nodes: Vec<String>,
    selector: Option<String>,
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
#[derive(Debug, Default, Serialize)]
struct Report {
    /// The first of `changes`.
    #[serde(flatten)]
    first: Change,
    /// One for the pause, or one for each Node.
    changes: Vec<Change>,
    /// The annotation's new value; `None` after `resume`.
    annotation: Option<String>,
    until: Option<String>,
    /// Why other Nodes were not changed.
    errors: Vec<String>,
    /// What now detects failures.
    detection: String,
}

/// A change that is stored.
#[derive(Clone, Debug, Default, Serialize)]
struct Change {
    node: Option<String>,
    /// The value that the annotation had.
    previous: Option<String>,
}

pub(super) fn commands() -> [Command; 2] {
    let nodes = |id| {
        let name = |text: &str| node_name(text).parse::<NodeName>();
        Arg::new(id)
            .value_name("NODE")
            .value_parser(name)
            .value_delimiter(',')
            .action(ArgAction::Append)
    };
    let node = nodes("node").long("node");
    let selector = Arg::new("selector")
        .short('l')
        .long("selector")
        .value_name("SELECTOR");
    let selector = selector.value_parser(NonEmptyStringValueParser::new());
    let lasts = Arg::new("for").long("for").value_name("DURATION");
    let lasts = lasts.value_parser(parse_duration);
    let reason = Arg::new("reason").value_name("REASON");
    let reason = reason.action(ArgAction::Append);
    [
        Command::new("pause")
            .about("Stop swimlet from marking and fencing nodes")
            .after_help(format!("Replaces an earlier pause or hold. {NOTES}"))
            .arg(reason.help(
                "Who stops it and why, for other operators; not only Node names or a duration",
            ))
            .arg(lasts.help("Resume after this time, such as 30m, 1h or 2d"))
            .arg(
                node.clone()
                    .help("Put only these Nodes on hold; repeat it, or separate them with commas"),
            )
            .arg(
                selector
                    .clone()
                    .help("Put only the Nodes with these labels on hold"),
            )
            .args(setting_arguments(SettingsFor::Client)),
        Command::new("resume")
            .about("End a pause, or the holds of some nodes")
            .after_help(NOTES)
            .arg(nodes("nodes").help("The same as --node"))
            .arg(node.help("End these Nodes' holds instead of the pause"))
            .arg(selector.help("End the holds of the Nodes with these labels instead of the pause"))
            .args(setting_arguments(SettingsFor::Client)),
    ]
}

impl Options {
    pub(crate) fn parse(command: &str, flags: &ArgMatches) -> Self {
        let names = |id| {
            flags
                .get_many::<NodeName>(id)
                .into_iter()
                .flatten()
                .map(ToString::to_string)
        };
        let mut nodes = Vec::from_iter(names("node"));
        let request = if command == "pause" {
            let words = flags.get_many::<String>("reason").into_iter().flatten();
            Request::Pause {
                lasts: flags.get_one("for").copied(),
                reason: Vec::from_iter(words.map(String::as_str)).join(" "),
            }
        } else {
            nodes.extend(names("nodes"));
            Request::Resume
        };
        let selector = flags.get_one("selector").cloned();
        Self {
            nodes,
            selector,
            request,
        }
    }

    const fn is_for_nodes(&self) -> bool {
        !self.nodes.is_empty() || self.selector.is_some()
    }
}

pub(super) async fn run(
    cluster: &Cluster,
    options: Options,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let mut report = Report::default();
    if let Request::Pause { lasts, reason } = &options.request {
        mistakes::check(cluster, &options, *lasts, reason).await?;
        let until = lasts.map(|lasts| expiry(cluster.now(), lasts));
        let (until, reason) = (until.transpose()?, checked_reason(reason)?);
        let value = if options.is_for_nodes() {
            Hold::value(until, reason)
        } else {
            pause_value(until, reason)
        };
        (report.annotation, report.until) = (Some(value), until.map(|until| until.to_string()));
    }
    let value = report.annotation.as_deref();
    if options.is_for_nodes() {
        (report.changes, report.errors) = set_holds(cluster, options, value).await?;
    } else {
        report.changes.push(set_pause(cluster, value).await?);
    }
    report.first =
        (report.changes.first().cloned()).ok_or_else(|| anyhow!(report.errors.join("\n")))?;
    // Aggregators that are down take seconds to time out, and the operator is waiting for this.
    if matches!(output, Output::Text) {
        change(&report).print();
    }
    report.detection = detection(&report, &Discovery::run(cluster).await);
    super::print(output, &report, || {
        let mut page = Page::default();
        page.row("Detection", &report.detection, Tone::Plain);
        page
    });
    Ok(crate::exit_code(report.errors.is_empty()))
}

async fn set_pause(cluster: &Cluster, value: Option<&str>) -> anyhow::Result<Change> {
    let (name, namespace) = (&cluster.lease, &cluster.namespace);
    let leases = Api::<Lease>::namespaced(cluster.client.clone(), namespace);
    let set = annotate(cluster, &leases, name, PAUSE_ANNOTATION, value).await;
    let advice = "check --namespace and --lease. Aggregators create it when they start";
    let previous = set.map_err(|fault| {
        anyhow!(failure(
            &format!("Lease {namespace}/{name}"),
            &fault,
            advice
        ))
    })?;
    Ok(Change {
        node: None,
        previous,
    })
}

/// Returns the changes and the errors. One misspelt name must not leave the other nodes unprotected.
async fn set_holds(
    cluster: &Cluster,
    options: Options,
    value: Option<&str>,
) -> anyhow::Result<(Vec<Change>, Vec<String>)> {
    let (api, mut names) = (&Api::<Node>::all(cluster.client.clone()), options.nodes);
    if let Some(selector) = &options.selector {
        let listed = cluster
            .call(api.list(&ListParams::default().labels(selector)))
            .await;
        let listed = listed
            .map_err(|fault| anyhow!(sanitize(&format!("cannot list the Nodes: {fault}"))))?;
        ensure!(
            !listed.items.is_empty(),
            "no Node has the labels {selector:?}; nothing was changed"
        );
        names.extend(listed.iter().map(ResourceExt::name_any));
    }
    names.sort();
    names.dedup();
    let set = async |name: String| match annotate(cluster, api, &name, HOLD_ANNOTATION, value).await
    {
        Ok(previous) => Ok(Change {
            node: Some(name),
            previous,
        }),
        Err(fault) => Err(failure(&format!("Node {name}"), &fault, "check its name")),
    };
    let results: Vec<_> = stream::iter(names)
        .map(set)
        .buffered(NODES_AT_ONCE)
        .collect()
        .await;
    let errors = results
        .iter()
        .filter_map(|result| result.clone().err())
        .collect();
    Ok((results.into_iter().flatten().collect(), errors))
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

fn failure(object: &str, fault: &Fault, if_absent: &str) -> String {
    let why = match fault {
        Fault::NotFound => format!("it does not exist; {if_absent}"),
        Fault::Forbidden { .. } => format!("{fault}; you need get and patch on it"),
        _ => format!("{fault}; the change may not be stored, so run the command again"),
    };
    sanitize(&format!("cannot annotate the {object}: {why}"))
}

fn change(report: &Report) -> Page {
    let nodes = Vec::from_iter(report.changes.iter().filter_map(|it| it.node.as_deref()));
    let (label, what, names, resume) = match nodes[..] {
        [] => ("Paused", "pause", "any node".to_owned(), String::new()),
        _ => (
            "On hold",
            "hold",
            nodes.join(", "),
            format!(" --node {}", nodes.join(",")),
        ),
    };
    let mut page = Page::default();
    if report.annotation.is_some() {
        let until = report
            .until
            .clone()
            .unwrap_or_else(|| format!("you run `swimlet resume{resume}`"));
        page.row(
            label,
            &format!("swimlet will not mark or fence {names} until {until}"),
            Tone::Warning,
        );
    }
    for Change { node, previous } in &report.changes {
        let of = node
            .as_ref()
            .map(|node| format!(" of {node}"))
            .unwrap_or_default();
        match (&report.annotation, previous) {
            (Some(_), _) => {}
            (None, Some(_)) => {
                page.row("Resumed", &format!("the {what}{of} is removed"), Tone::Good)
            }
            (None, None) => page.row(
                "Unchanged",
                &format!("there was no {what}{of}"),
                Tone::Plain,
            ),
        }
        if let Some(previous) = previous {
            let text = match (node, pause_parts(previous)) {
                (Some(node), _) => format!("{node}: {previous}"),
                (None, (Some(until), reason)) => format!("until {until}: {reason}"),
                (None, (None, reason)) => reason.to_owned(),
            };
            page.row(
                &format!("Former {what}"),
                &crate::caller::literal(&text),
                Tone::Plain,
            );
        }
    }
    for error in &report.errors {
        page.row("Failed", error, Tone::Bad);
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
        _ if is_paused => "swimlet is paused for all nodes, until you run `swimlet resume`",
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
        let report = Report::default();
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
