//! `swimlet fence` and `swimlet unfence`: an operator's commands for the fencer.
//!
//! Both only write the `NodeFence`'s spec, for the episode that they have read. The fencer decides.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Arg, ArgMatches, Command};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_kube_io::Fault;
use swimlet_policy::{NodeFence, NodeFenceStatus, Phase};
use swimlet_process::{SettingsFor, say, setting_arguments, switch_flag};
use swimlet_protocol::NodeName;

use super::cluster::Cluster;
use super::text::{Page, Tone, sanitize};
use crate::config::Output;

const PERMISSIONS: &str =
    "Uses your credentials, which need get and patch on nodefences.swimlet.dev.";
/// How long to wait for the fencer, which first gives a silent device 10 s per step.
const POLLS: u32 = 120;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The commands' own arguments.
#[derive(Debug)]
pub(crate) struct Options {
    node: String,
    request: Request,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Fence { prompt: bool },
    Unfence,
}

fn node_argument() -> Arg {
    crate::text::node_argument()
        .required(true)
        .help("Name of the Node")
}

pub(super) fn fence_command() -> Command {
    Command::new("fence")
        .about("Confirm that an unreachable node's machine is off, so that the fencer releases its pods")
        .after_help(format!(
            "This command does not cut the power. If the machine is running, two copies of a pod \
             can write to the same data. {PERMISSIONS} Exits with 0 if the pods are released within \
             a minute, otherwise with 1."
        ))
        .arg(node_argument())
        .arg(switch_flag("yes", "Confirm that the machine is off without a prompt"))
        .args(setting_arguments(SettingsFor::Client))
}

pub(super) fn unfence_command() -> Command {
    Command::new("unfence")
        .about("End a node's fence and remove swimlet's out-of-service taint")
        .after_help(format!(
            "The node is not fenced again before its next heartbeat. {PERMISSIONS} Exits with 0 if \
             the fence ends within a minute, otherwise with 1."
        ))
        .arg(node_argument())
        .args(setting_arguments(SettingsFor::Client))
}

impl Options {
    pub(crate) fn parse(command: &str, flags: &ArgMatches) -> Option<Self> {
        let request = match command {
            "fence" => Request::Fence {
                prompt: !flags.get_flag("yes"),
            },
            _ => Request::Unfence,
        };
        Some(Self {
            node: flags.get_one::<String>("node")?.clone(),
            request,
        })
    }
}

impl Request {
    fn is_done(self, phase: Phase) -> bool {
        match self {
            Self::Fence { .. } => matches!(phase, Phase::Released | Phase::Returning),
            Self::Unfence => has_ended(phase),
        }
    }
}

pub(crate) fn has_ended(phase: Phase) -> bool {
    matches!(phase, Phase::Completed | Phase::Aborted)
}

pub(super) async fn run(
    cluster: &Cluster,
    options: Options,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let Options { node, request } = options;
    node.parse::<NodeName>().context("invalid node name")?;
    let api = Api::<NodeFence>::all(cluster.client.clone());
    let (uid, mut status) = read(cluster, &api, &node).await?;
    let episode = status.episode;
    if !request.is_done(status.phase) {
        let spec = match request {
            Request::Unfence => json!({"unfence": {"episode": episode}}),
            Request::Fence { prompt } => {
                ensure_confirmable(&node, &status)?;
                if prompt {
                    confirm(&node)?;
                }
                json!({"confirmedOff": {"episode": episode, "time": Time(cluster.now())}})
            }
        };
        let patch = Patch::Merge(json!({"metadata": {"uid": uid}, "spec": spec}));
        let written = cluster
            .call(api.patch(&node, &PatchParams::default(), &patch))
            .await;
        written.map_err(|fault| {
            anyhow!(
                "cannot update the NodeFence: {}",
                sanitize(&fault.to_string())
            )
        })?;
    }
    for _ in 0..POLLS {
        if request.is_done(status.phase) || has_ended(status.phase) || status.episode != episode {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        (_, status) = read(cluster, &api, &node).await?;
    }
    super::print(output, &status, || page(&node, &status));
    Ok(crate::exit_code(request.is_done(status.phase)))
}

/// Fails unless the fence is open, and its node is unreachable.
fn ensure_confirmable(node: &str, status: &NodeFenceStatus) -> anyhow::Result<()> {
    let is_open = !has_ended(status.phase) && status.reason != "NodeAlive";
    let hint = match &*status.reason {
        "Unfenced" => format!(". To open one, run `kubectl delete nodefence {node}`"),
        _ => String::new(),
    };
    ensure!(
        is_open,
        "{node} has no open fence: {}{hint}",
        sanitize(&status.message)
    );
    let is_reachable = (status.repair.as_ref()).is_some_and(|repair| repair.silent_time.is_none());
    ensure!(
        !is_reachable,
        "{node} is unhealthy, but not unreachable. Switch it off first"
    );
    Ok(())
}

/// Returns the UID and the status of the node's fence.
async fn read(
    cluster: &Cluster,
    api: &Api<NodeFence>,
    node: &str,
) -> anyhow::Result<(Option<String>, NodeFenceStatus)> {
    match cluster.call(api.get(node)).await {
        Ok(NodeFence {
            metadata,
            status: Some(status),
            ..
        }) => Ok((metadata.uid, status)),
        Ok(_) | Err(Fault::NotFound) => bail!(
            "{node} has no NodeFence. The fencer creates one for an unreachable node that exactly \
             one NodeLivenessPolicy selects, if that policy has fencing"
        ),
        Err(fault) => bail!(
            "cannot read the NodeFence: {}",
            sanitize(&fault.to_string())
        ),
    }
}

fn confirm(node: &str) -> anyhow::Result<()> {
    say(&format!(
        "The pods and volumes of {node} will move to other nodes. If its machine is running, data \
         can be corrupted.\nType the node's name to confirm that the machine is off: "
    ));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(answer.trim() == node, "not confirmed; nothing was changed");
    Ok(())
}

fn page(node: &str, status: &NodeFenceStatus) -> Page {
    let mut page = Page::default();
    page.row("Node", node, Tone::Plain);
    page.row("Phase", &format!("{:?}", status.phase), Tone::Plain);
    page.row(
        "Reason",
        &format!("{}: {}", status.reason, status.message),
        Tone::Plain,
    );
    page
}
