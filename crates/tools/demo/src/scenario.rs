//! The scenarios of `--scenario`: each injects a fault, checks swimlet's response and returns a
//! summary.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use serde_json::json;
use swimlet_judge::{DAMPING_FROM, DEFAULT_NODE_MARK_DELAY, Verdict};

use super::cluster::{DemoCluster, DemoNode};
use super::failover;
use super::incident::Incident;
use super::outcome::Outcome;
use super::printer::{format_names, format_seconds};
use super::runner::Runner;
use super::scenario_name::Scenario;
use super::snapshot;

/// The timeout for each step of a mark. It covers missed heartbeats, and the node mark delay.
const MARK_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for reporting a missing agent (30 s), or for a new leader to reach its verdicts.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout for the mesh and the nodes to recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// The length of an outage that flap damping hides. Without damping, it would mark the replica.
const FLAP_DURATION: Duration = Duration::from_millis(6_500);
/// The least time after such an outage, so that peers do not take it and the next for a single one.
const FLAP_GAP: Duration = Duration::from_secs(2);
/// The number of marks after which flap damping has raised the replicas' failure threshold from 1 s
/// to 8 s, which exceeds [`FLAP_DURATION`].
const MARKED_OUTAGES: u32 = DAMPING_FROM + 1;
/// The number of outages between those and the permanent one.
const FLAPS: u32 = 2;

impl Scenario {
    /// Its name on the command line.
    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Runs the scenario. Fails if swimlet does not respond as expected.
    pub(super) async fn run(
        self,
        runner: &mut Runner,
        cluster: &DemoCluster,
    ) -> anyhow::Result<()> {
        let mut incident = Incident::new(runner, cluster).await?;
        let outcome = match self {
            Self::ZoneLoss => zone_loss(&mut incident).await?,
            Self::Partition => partition(&mut incident).await?,
            Self::BadFirewall => bad_firewall(&mut incident).await?,
            Self::Flapping => flapping(&mut incident).await?,
            Self::Failover => failover::run(&mut incident).await?,
        };
        check_marks(cluster, &outcome.failed)?;
        incident.print_summary(&self.name(), &outcome);
        Ok(())
    }
}

/// A third of the cluster fails at once, and both steps follow as for a single node.
async fn zone_loss(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let leader = incident.leader().await?;
    let mut others = incident.cluster.aggregators.iter();
    let lost = others.find(|aggregator| aggregator.zone != leader.zone);
    let lost = lost.context("all aggregators are in one zone")?;
    let nodes = names(incident.cluster.nodes_in_zone(&lost.zone));
    incident.cluster.power_off_zone(&lost.zone).await?;
    let fault = format!(
        "{} lost power: {} of {} nodes, including {}",
        lost.zone,
        nodes.len(),
        incident.cluster.nodes.len(),
        lost.name
    );
    incident.record_fault(&fault, &nodes);
    wait_until_replicas_leave(incident, &nodes).await?;
    explain_first(incident, &nodes).await?;
    wait_until_marked(incident, &nodes).await?;
    incident.read_metrics().await?;
    incident.cluster.power_on_zone(&lost.zone).await?;
    incident.step("returned", "power is restored", json!({ "nodes": nodes }));
    wait_until_serving(incident, &nodes).await?;
    Ok(Outcome {
        fault,
        suppressed:
            "Nothing in the other zones was marked. If one of those zones had still reached \
                   an unresponsive node, the circuit breaker graded would have suppressed marking \
                   it."
            .to_owned(),
        failed: nodes.into_iter().collect(),
        references: &[
            "kubectl swimlet status",
            "docs/operate/alerts.md#swimletmanynodesfell",
        ],
        milestones: Vec::new(),
    })
}

/// The leader is on the minority side and still reaches the API server. Nothing may be marked.
async fn partition(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let former = incident.leader().await?;
    let cut_off = names(incident.cluster.nodes_in_zone(&former.zone));
    let outside = incident.cluster.nodes.iter();
    let outside = names(outside.filter(|node| node.zone != former.zone));
    incident.cluster.partition_zone(&former.zone);
    let fault = format!(
        "{} is partitioned from the other zones: {} nodes and the leader, {}, on one side, {} \
         nodes on the other. All of them still reach the API server",
        former.zone,
        cut_off.len(),
        former.name,
        outside.len(),
    );
    incident.record_fault(&fault, &outside);
    incident
        .wait_until(
            "another aggregator is the leader and has identified the partitioned nodes",
            VERDICT_TIMEOUT,
            |observed| {
                let is_known = |node: &String| observed.has_verdict(node, Verdict::MeshCutOff);
                observed.leader != former.name && cut_off.iter().all(is_known)
            },
        )
        .await?;
    explain_first(incident, &cut_off).await?;
    incident.read_metrics().await?;
    incident.cluster.heal_partition();
    incident.step("returned", "the partition has healed", json!({}));
    let all: Vec<_> = cut_off.iter().chain(&outside).cloned().collect();
    wait_until_alive(incident, &all).await?;
    Ok(Outcome {
        fault,
        suppressed: format!(
            "{} saw fewer than half of the nodes, so it marked none and stepped down. The new \
             leader did not mark the partitioned nodes, because their kubelets answered its \
             heartbeat requests.",
            former.name,
        ),
        failed: BTreeSet::new(),
        references: &[
            "kubectl swimlet status",
            "docs/operate/alerts.md#swimletmeshcutoff",
            "docs/operate/alerts.md#swimletbrakeon",
        ],
        milestones: Vec::new(),
    })
}

/// More than half of the agents are unreachable, but every node is healthy.
async fn bad_firewall(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let all = &incident.cluster.nodes;
    let closed: Vec<_> = all.iter().rev().take(all.len() / 2 + 1).collect();
    let nodes = names(closed.iter().copied());
    for node in &closed {
        node.close_mesh_port();
    }
    let fault = format!(
        "A firewall rule blocked UDP 10270 on {} of {} nodes. The nodes are healthy",
        nodes.len(),
        all.len()
    );
    incident.record_fault(&fault, &nodes);
    incident
        .wait_until(
            "the agents are reported missing",
            VERDICT_TIMEOUT,
            |observed| {
                nodes
                    .iter()
                    .all(|node| observed.has_verdict(node, Verdict::AgentMissing))
            },
        )
        .await?;
    explain_first(incident, &nodes).await?;
    incident.read_metrics().await?;
    for node in &closed {
        node.open_mesh_port();
    }
    let text = "the firewall rule is removed";
    incident.step("returned", text, json!({ "nodes": nodes }));
    wait_until_alive(incident, &nodes).await?;
    Ok(Outcome {
        fault,
        suppressed: "Nothing was marked. The kubelet ports responded, so the hosts are up (rule \
                   PortAnswers). While the leader sees half of the nodes or fewer, the circuit \
                   breaker minority also lets it mark only nodes whose heartbeats have stopped."
            .to_owned(),
        failed: BTreeSet::new(),
        references: &[
            "kubectl swimlet status",
            "docs/operate/alerts.md#swimletbrakeon",
            "docs/operate/alerts.md#swimletagentmissing",
        ],
        milestones: Vec::new(),
    })
}

/// The first four outages and the permanent failure mark the replica; the outages in between do not.
/// The scenario ends before the Node's delay does.
async fn flapping(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let node = incident.cluster.nodes.last().context("there is no node")?;
    let name = node.name.to_string();
    let nodes = [name.clone()];
    for _ in 0..MARKED_OUTAGES {
        node.crash().await?;
        incident.record_fault(&format!("{name} goes down"), &nodes);
        wait_until_replicas_leave(incident, &nodes).await?;
        recover_node(incident, node).await?;
    }
    for _ in 0..FLAPS {
        node.crash().await?;
        let text = format!(
            "{name} goes down again, for {}",
            format_seconds(FLAP_DURATION)
        );
        incident.record_fault(&text, &nodes);
        incident.poll_for(FLAP_DURATION).await?;
        incident.explain(&name).await?;
        recover_node(incident, node).await?;
        incident.poll_for(FLAP_GAP).await?;
    }
    let marks = incident.observed.marked_replicas.get(&name);
    let marks = marks.map_or(0, |mark| mark.count);
    ensure!(
        marks == MARKED_OUTAGES,
        "the replica on {name} was marked {marks} times, expected {MARKED_OUTAGES}"
    );
    ensure!(
        !incident.observed.marked.contains_key(&name),
        "a brief outage marked the Node {name}"
    );
    node.crash().await?;
    incident.record_fault(&format!("{name} goes down and stays down"), &nodes);
    wait_until_replicas_leave(incident, &nodes).await?;
    incident.read_metrics().await?;
    explain_first(incident, &nodes).await?;
    Ok(Outcome {
        fault: format!(
            "{name} flapped {} times, then failed for good",
            MARKED_OUTAGES + FLAPS
        ),
        suppressed: format!(
            "The fifth and sixth outages marked nothing. After two marks within 30 minutes, \
             swimlet doubles a node's failure threshold, and again with each further mark, up to \
             eight times its length. This keeps replicas from leaving and rejoining their Services \
             on every flap. The Node waits until a failure is {} s old, so no flap changed it. \
             The demo does not wait for that.",
            DEFAULT_NODE_MARK_DELAY.as_secs()
        ),
        failed: nodes.into_iter().collect(),
        references: &[
            "kubectl swimlet explain NODE",
            "docs/operate/README.md#why-was-a-node-not-marked",
        ],
        milestones: Vec::new(),
    })
}

/// Fails unless the replicas of exactly the `failed` nodes were marked, and no Node of another.
fn check_marks(cluster: &DemoCluster, failed: &BTreeSet<String>) -> anyhow::Result<()> {
    let replicas = snapshot::nodes_of_marked_replicas(&cluster.fake_api);
    let nodes = snapshot::marked_nodes(&cluster.fake_api);
    ensure!(
        replicas == *failed && nodes.is_subset(failed),
        "nodes with marked replicas: {}; marked Nodes: {}; failed nodes: {}",
        format_names(&replicas),
        format_names(&nodes),
        format_names(failed)
    );
    Ok(())
}

/// Explains only the first node, because the others have the same verdict.
async fn explain_first(incident: &Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    if let Some(node) = nodes.first() {
        incident.explain(node).await?;
    }
    Ok(())
}

async fn recover_node(incident: &mut Incident<'_>, node: &DemoNode) -> anyhow::Result<()> {
    node.thaw().await?;
    let nodes = [node.name.to_string()];
    let text = format!("{} is back up", node.name);
    incident.step("returned", &text, json!({ "nodes": nodes }));
    wait_until_alive(incident, &nodes).await
}

async fn wait_until_replicas_leave(
    incident: &mut Incident<'_>,
    nodes: &[String],
) -> anyhow::Result<()> {
    incident
        .wait_until("the replicas are NotReady", MARK_TIMEOUT, |observed| {
            !nodes.iter().any(|node| observed.has_ready_replica(node))
        })
        .await
}

async fn wait_until_marked(incident: &mut Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    let what = format!("the Nodes are Unknown, {DEFAULT_NODE_MARK_DELAY:?} after the failure");
    incident
        .wait_until(&what, MARK_TIMEOUT, |observed| {
            nodes.iter().all(|node| observed.is_marked_with_pods(node))
        })
        .await
}

async fn wait_until_serving(incident: &mut Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    let what = "the nodes and their replicas are Ready";
    incident
        .wait_until(what, RECOVERY_TIMEOUT, |observed| {
            nodes.iter().all(|node| observed.is_serving(node))
        })
        .await
}

async fn wait_until_alive(incident: &mut Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    let what = "the leader sees the nodes as alive and Ready";
    incident
        .wait_until(what, RECOVERY_TIMEOUT, |observed| {
            let is_healthy = |node: &String| {
                observed.has_verdict(node, Verdict::Alive) && observed.is_serving(node)
            };
            nodes.iter().all(is_healthy)
        })
        .await
}

fn names<'a>(nodes: impl Iterator<Item = &'a DemoNode>) -> Vec<String> {
    nodes.map(|node| node.name.to_string()).collect()
}
