//! `--scenario failover`: a node is cut off while its machine runs, and the production fencer moves
//! its StatefulSet pod to another node.
//!
//! The demo only cuts the node off. The simulated parts, [`bmc`] and [`workload`], react to the
//! fencer, and every printed step is read from the API server or the machine.

mod bmc;
mod changes;
mod install;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use swimlet_fence::TAINT_KEY;
use swimlet_judge::{DEFAULT_NODE_MARK_DELAY, Verdict};
use swimlet_member::Tasks;
use swimlet_policy::{NodeFence, Phase};
use swimlet_process::Shutdown;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::bmc::{Machine, Power};
use self::changes::{Change, Changes};
use self::install::{Files, POWER_OFF_DELAY_S};
use self::workload::{POD, VOLUME};
use crate::cluster::DemoNode;
use crate::incident::Incident;
use crate::outcome::{Milestone, Outcome};
use crate::printer::{Tone, format_names};
use crate::snapshot::is_ready;

/// From the failure to the node's return, which takes about 40 s more than the node mark delay.
const TIMEOUT: Duration = DEFAULT_NODE_MARK_DELAY.saturating_add(Duration::from_secs(100));
const SIMULATED: &str = "the API server, the kubelets, the machine with its Redfish BMC, and the \
                         StatefulSet, scheduling and volume controllers";
/// The events in the summary: the name, the text, and what Kubernetes does alone.
const MILESTONES: [(&str, &str, &str); 6] = [
    ("unknown", "Node marked", "40 to 60 s"),
    ("powered_off", "machine off", "never"),
    ("tainted", "node out of service", "only by an operator"),
    (
        "pod_deleted",
        "pod deleted",
        "evicted 5 min later, but it stays Terminating",
    ),
    (
        "replacement_ready",
        "replacement Ready",
        "not before the node returns or an operator acts",
    ),
    (
        "untainted",
        "node back, taint removed",
        "only by an operator",
    ),
];

/// Runs the scenario; fails if anything is released while the machine is on.
pub(super) async fn run(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let cluster = incident.cluster;
    let node = cluster.nodes.last().context("there is no node")?;
    let (name, client) = (node.name.as_str(), cluster.fake_api.client()?);
    let mut tasks = Tasks::new(CancellationToken::new());
    for aggregator in &cluster.aggregators {
        install::expose(&client, aggregator, &mut tasks).await?;
    }
    let machine = Machine::start(&mut tasks).await?;
    install::policy(&client, name, &machine).await?;
    let files = Files::new()?;
    let settings = files.settings(&cluster.fake_api).await?;
    let failover = Failover {
        old_uid: workload::start(&client, name).await?,
        changes: Changes::watch(&client, name, &mut tasks).await?,
        incident,
        node,
        client,
        machine,
        fence: None,
        times: BTreeMap::new(),
    };
    let fencer = swimlet_fencer::run(settings, Shutdown::listen()?);
    tokio::select! {
        outcome = failover.run() => outcome,
        ended = fencer => {
            ended.context("the fencer failed")?;
            bail!("interrupted by a signal")
        }
        Some(task) = tasks.set.join_next() => bail!("the task {:?} ended unexpectedly", task?),
    }
}

struct Failover<'a, 'c> {
    incident: &'a mut Incident<'c>,
    node: &'c DemoNode,
    client: Client,
    machine: Machine,
    changes: Changes,
    /// The UID of the pod on the failed node.
    old_uid: String,
    /// The fence's latest phase and reason.
    fence: Option<(Phase, String)>,
    /// The events so far, with their time since the failure.
    times: BTreeMap<&'static str, Duration>,
}

impl Failover<'_, '_> {
    async fn run(mut self) -> anyhow::Result<Outcome> {
        let name = self.node.name.to_string();
        let text = format!("the production fencer runs too. Simulated: {SIMULATED}");
        self.incident.step("fencer", &text, json!({}));
        let text = format!(
            "the StatefulSet pod {POD} runs on {name}, with the volume {VOLUME}. It is no replica, so it \
             waits for the Node's mark"
        );
        let fields = json!({ "node": name, "pod": POD, "uid": self.old_uid });
        self.incident.step("workload", &text, fields);
        let fault = format!(
            "{name} lost its network. Its machine is on, so {POD} may still write to the volume"
        );
        self.incident
            .record_fault(&fault, std::slice::from_ref(&name));
        self.node.crash().await?;
        self.follow().await?;
        let marked = &self.incident.observed.marked;
        ensure!(
            marked.keys().eq([&name]),
            "marked nodes: {}; failed node: {name}",
            format_names(marked.keys())
        );
        self.times
            .extend(marked.values().map(|mark| ("unknown", mark.after)));
        let milestone = |(step, text, without_swimlet)| {
            let after = self.times.get(step).copied();
            let after = after.with_context(|| format!("the step {step} did not happen"))?;
            anyhow::Ok(Milestone {
                step,
                text,
                after,
                without_swimlet,
            })
        };
        Ok(Outcome {
            fault,
            suppressed: format!(
                "{POD} and the fence waited for the Node's mark. Nothing was released until the BMC \
                 reported Off. The power stayed on for powerOffDelaySeconds: {POWER_OFF_DELAY_S} s \
                 here, 60 s by default."
            ),
            failed: [name].into(),
            references: &["kubectl get nodefences -o wide", "docs/operate/fencing.md"],
            milestones: MILESTONES
                .into_iter()
                .map(milestone)
                .collect::<Result<_, _>>()?,
        })
    }

    /// Prints each step, until the replacement is Ready and the node is back.
    async fn follow(&mut self) -> anyhow::Result<()> {
        let started = Instant::now();
        while let Some(awaited) = self.awaited() {
            let fence = self.fence.as_ref().map_or("none", |(_, reason)| reason);
            ensure!(
                started.elapsed() < TIMEOUT,
                "timed out after {TIMEOUT:?} waiting until {awaited}; the fence's reason: {fence}"
            );
            self.incident.wait_for_next_poll(awaited).await;
            self.incident.poll().await?;
            // The machine changes only after these, so they happened in its current state.
            for watched in self.changes.take() {
                match watched.change {
                    Change::Fence(fence) => self.on_fence(*fence),
                    Change::Node(node) => self.on_node(&node)?,
                    Change::Pod(pod) => self.on_pod(&pod, watched.deleted).await?,
                }
            }
            if let Some(power) = self.machine.step() {
                self.on_power(power).await?;
            }
        }
        Ok(())
    }

    fn awaited(&self) -> Option<&'static str> {
        let is_alive = self
            .incident
            .observed
            .has_verdict(self.node.name.as_str(), Verdict::Alive);
        if !self.times.contains_key("replacement_ready") {
            Some("the pod is Ready on another node")
        } else if !self.times.contains_key("untainted") || !is_alive {
            Some("the node is back without the taint")
        } else {
            None
        }
    }

    fn record_step(&mut self, tone: Tone, event: &'static str, text: &str, fields: Value) {
        let after = self.incident.timed_step(tone, event, text, fields);
        self.times.entry(event).or_insert(after);
    }

    fn on_fence(&mut self, fence: NodeFence) {
        let Some(status) = fence.status else { return };
        let now = Some((status.phase, status.reason.clone()));
        if std::mem::replace(&mut self.fence, now) != self.fence {
            let phase = json!(status.phase);
            let name = phase.as_str().unwrap_or_default();
            let text = format!("fence {name}: {}", status.message);
            let fields =
                json!({ "node": self.node.name.as_str(), "phase": phase, "reason": status.reason });
            self.record_step(Tone::Neutral, "fence", &text, fields);
        }
    }

    fn on_node(&mut self, node: &Node) -> anyhow::Result<()> {
        let name = node.name_any();
        let fields = json!({ "node": name });
        let was_tainted =
            self.times.contains_key("tainted") && !self.times.contains_key("untainted");
        match (was_tainted, workload::is_tainted(node)) {
            (false, true) => {
                ensure_off(self.machine.power(), "the node was tainted")?;
                let text = format!("{name} has the taint {TAINT_KEY}");
                self.record_step(Tone::Neutral, "tainted", &text, fields);
            }
            (true, false) => {
                let text = format!("the taint is removed from {name}");
                self.record_step(Tone::Good, "untainted", &text, fields);
            }
            _ => {}
        }
        Ok(())
    }

    async fn on_pod(&mut self, pod: &Pod, deleted: bool) -> anyhow::Result<()> {
        let uid = pod.uid().unwrap_or_default();
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let node = node.unwrap_or_default();
        let fields = json!({ "node": node, "pod": POD, "uid": uid });
        let phase = pod
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        // A StatefulSet replaces a Failed pod too.
        if deleted || phase == Some("Failed") {
            ensure!(uid == self.old_uid, "the replacement of {POD} was released");
            ensure_off(self.machine.power(), "the pod was released")?;
        }
        if deleted {
            let text = format!("{POD} is deleted by its UID, {uid}");
            self.record_step(Tone::Neutral, "pod_deleted", &text, fields);
            self.incident.read_metrics_now().await?;
            let to =
                workload::replace(&self.client, &node, &self.incident.observed.snapshot).await?;
            let text = format!("Kubernetes moves {VOLUME} to {to}, and creates a new {POD} there");
            self.record_step(Tone::Neutral, "replaced", &text, json!({ "node": to }));
        } else if uid != self.old_uid && is_ready(pod) {
            let text = format!("{POD} is Ready on {node}");
            self.record_step(Tone::Good, "replacement_ready", &text, fields);
        }
        Ok(())
    }

    async fn on_power(&mut self, power: Power) -> anyhow::Result<()> {
        let (event, change) = match power {
            Power::PoweringOff => (
                "powering_off",
                "still runs, but its BMC has accepted ForceOff",
            ),
            Power::Off => ("powered_off", "is off"),
            Power::Booting => ("powered_on", "is powered on by its BMC"),
            Power::On => {
                self.node.reboot().await?;
                ("returned", "has booted, and its network works again")
            }
        };
        let name = self.node.name.as_str();
        let text = format!("the machine of {name} {change}");
        self.record_step(Tone::Neutral, event, &text, json!({ "nodes": [name] }));
        Ok(())
    }
}

fn ensure_off(power: Power, what: &str) -> anyhow::Result<()> {
    ensure!(power == Power::Off, "{what} while the machine was on");
    Ok(())
}
