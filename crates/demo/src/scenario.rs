//! Incidents to rehearse: what goes wrong, what swimlet has to make of it, and where to look.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use serde_json::json;
use swimlet_verdict::Verdict;

use super::cluster::{DemoCluster, DemoNode};
use super::failover;
use super::incident::Incident;
use super::outcome::Outcome;
use super::story::Story;
use super::teller::{joined, shown};

/// For nodes to be written, by the slowest way that a scenario shows: on silent heartbeats.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// For a missing agent to be told (30 s), or another aggregator to lead and to judge.
const JUDGE_TIMEOUT: Duration = Duration::from_secs(90);
/// For everybody to have found each other again.
const RETURN_TIMEOUT: Duration = Duration::from_secs(90);
/// How long they are: a steady node would be written.
const FLAP: Duration = Duration::from_secs(8);
/// Outages of a node that flaps, after the one that is written and before it stays away.
const FLAPS: usize = 2;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// One of three zones loses power
    ZoneLoss,
    /// The leader's zone is partitioned from the others; all nodes still reach the API server
    Partition,
    /// A firewall rule blocks the mesh port on most nodes
    BadFirewall,
    /// A node goes down and recovers several times, then stays down
    Flapping,
    /// A node with a StatefulSet's pod and volume is cut off; the fencer powers it off and releases the pod
    Failover,
}

impl Scenario {
    /// Its name on the command line.
    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Lets it happen; fails if swimlet did what it must not, or not what it must.
    pub(super) async fn play(self, story: &mut Story, cluster: &DemoCluster) -> anyhow::Result<()> {
        let mut incident = Incident::new(story, cluster).await?;
        let outcome = match self {
            Self::ZoneLoss => zone_loss(&mut incident).await?,
            Self::Partition => partition(&mut incident).await?,
            Self::BadFirewall => bad_firewall(&mut incident).await?,
            Self::Flapping => flapping(&mut incident).await?,
            Self::Failover => failover::play(&mut incident).await?,
        };
        incident.end(&self.name(), &outcome);
        Ok(())
    }
}

/// A third of the cluster dies at once, and is written as quickly as one node.
async fn zone_loss(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let leader = incident.leader()?;
    let mut others = incident.cluster.aggregators.iter();
    let lost = others.find(|it| it.zone != leader.zone);
    let lost = lost.context("all aggregators are in one zone")?;
    let nodes = names(incident.cluster.of_zone(&lost.zone));
    incident.cluster.black_out(&lost.zone).await?;
    let happened = format!(
        "{} lost power: {} of {} nodes, including {}",
        lost.zone,
        nodes.len(),
        incident.cluster.nodes.len(),
        lost.name
    );
    incident.strike(&happened, &nodes);
    out(incident, &nodes).await?;
    explain_first(incident, &nodes).await?;
    incident.read_metrics().await?;
    incident.cluster.light_up(&lost.zone).await?;
    incident.step("returned", "power is restored", json!({ "nodes": nodes }));
    serve_again(incident, &nodes).await?;
    let dead: BTreeSet<_> = nodes.into_iter().collect();
    let written: BTreeSet<_> = incident.seen.written.keys().cloned().collect();
    ensure!(
        written == dead,
        "marked nodes: {}; failed nodes: {}",
        joined(&written),
        joined(&dead)
    );
    Ok(Outcome {
        happened,
        withheld: "No node in the other zones was marked. If one of those zones had still reached \
                   an unresponsive node, the circuit breaker graded would have suppressed marking \
                   it."
        .to_owned(),
        gone: dead,
        look_at: &[
            "kubectl swimlet status",
            "docs/operate/alerts.md#swimletmanynodesfell",
        ],
        times: Vec::new(),
    })
}

/// The leader is on the small side, and reaches the API server. It could write all the others.
async fn partition(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let former = incident.leader()?;
    let cut_off = names(incident.cluster.of_zone(&former.zone));
    let outside = incident.cluster.nodes.iter();
    let outside = names(outside.filter(|node| node.zone != former.zone));
    incident.cluster.part(&former.zone);
    let happened = format!(
        "{} is partitioned from the other zones: {} nodes and the leader, {}, on one side, {} \
         nodes on the other. All of them still reach the API server",
        former.zone,
        cut_off.len(),
        former.name,
        outside.len(),
    );
    incident.strike(&happened, &outside);
    incident
        .until(
            "another aggregator is the leader and has identified the partitioned nodes",
            JUDGE_TIMEOUT,
            |seen| {
                let is_known = |node: &String| seen.is(node, Verdict::MeshCutOff);
                seen.leader != former.name && cut_off.iter().all(is_known)
            },
        )
        .await?;
    explain_first(incident, &cut_off).await?;
    incident.read_metrics().await?;
    incident.cluster.join();
    incident.step("returned", "the partition has healed", json!({}));
    let all: Vec<_> = cut_off.iter().chain(&outside).cloned().collect();
    alive_again(incident, &all).await?;
    let wrongly = incident.seen.written.keys();
    let wrongly: Vec<_> = wrongly.filter(|node| outside.contains(node)).collect();
    ensure!(
        wrongly.is_empty(),
        "the minority side marked {}",
        joined(&wrongly)
    );
    Ok(Outcome {
        happened,
        withheld: format!(
            "{} saw fewer than half of the nodes, so it marked none and stepped down. {}",
            former.name,
            left_alone(incident, cut_off.len())
        ),
        gone: BTreeSet::new(),
        look_at: &[
            "kubectl swimlet status",
            "docs/operate/alerts.md#swimletmeshcutoff",
            "docs/operate/alerts.md#swimletbrakeon",
        ],
        times: Vec::new(),
    })
}

/// What the new leader made of nodes whose heartbeats arrive.
fn left_alone(incident: &Incident<'_>, cut_off: usize) -> String {
    match incident.seen.written.len() {
        0 => "The new leader did not mark the partitioned nodes, because it saw their heartbeats \
              in time."
            .to_owned(),
        written => format!(
            "The new leader marked {written} of the {cut_off} partitioned nodes before it saw a \
             heartbeat. Their kubelets reverted that, and they were not marked again."
        ),
    }
}

/// More than half of the agents are silent, and every node lives.
async fn bad_firewall(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let all = &incident.cluster.nodes;
    let closed: Vec<_> = all.iter().rev().take(all.len() / 2 + 1).collect();
    let nodes = names(closed.iter().copied());
    for node in &closed {
        node.close_mesh_port();
    }
    let happened = format!(
        "A firewall rule blocked UDP 10270 on {} of {} nodes. The nodes are healthy",
        nodes.len(),
        all.len()
    );
    incident.strike(&happened, &nodes);
    incident
        .until("the agents are reported missing", JUDGE_TIMEOUT, |seen| {
            nodes
                .iter()
                .all(|node| seen.is(node, Verdict::AgentMissing))
        })
        .await?;
    explain_first(incident, &nodes).await?;
    incident.read_metrics().await?;
    for node in &closed {
        node.open_mesh_port();
    }
    let text = "the firewall rule is removed";
    incident.step("returned", text, json!({ "nodes": nodes }));
    alive_again(incident, &nodes).await?;
    let written = &incident.seen.written;
    ensure!(
        written.is_empty(),
        "false positives: {}",
        joined(written.keys())
    );
    Ok(Outcome {
        happened,
        withheld: "No node was marked. The kubelet ports responded, so the hosts are up (rule \
                   PortAnswers). While the leader sees half of the nodes or fewer, the circuit \
                   breaker minority also lets it mark only nodes whose heartbeats have stopped."
            .to_owned(),
        gone: BTreeSet::new(),
        look_at: &[
            "kubectl swimlet status",
            "docs/operate/alerts.md#swimletbrakeon",
            "docs/operate/alerts.md#swimletagentmissing",
        ],
        times: Vec::new(),
    })
}

/// The first outage is written, the next ones are not, and the death is.
async fn flapping(incident: &mut Incident<'_>) -> anyhow::Result<Outcome> {
    let node = incident.cluster.nodes.last().context("there is no node")?;
    let name = node.name.to_string();
    let nodes = [name.clone()];
    node.die().await?;
    incident.strike(&format!("{name} goes down"), &nodes);
    out(incident, &nodes).await?;
    return_of(incident, node).await?;
    for _ in 0..FLAPS {
        node.die().await?;
        let text = format!("{name} goes down again, for {}", shown(FLAP));
        incident.strike(&text, &nodes);
        incident.watch(FLAP).await?;
        incident.explain(&name).await?;
        return_of(incident, node).await?;
    }
    let written = incident.seen.written.get(&name).map(|it| it.times);
    ensure!(
        written == Some(1),
        "the node was marked {} times, expected once",
        written.unwrap_or_default()
    );
    node.die().await?;
    incident.strike(&format!("{name} goes down and stays down"), &nodes);
    out(incident, &nodes).await?;
    explain_first(incident, &nodes).await?;
    incident.read_metrics().await?;
    Ok(Outcome {
        happened: format!("{name} flapped {} times, then failed for good", FLAPS + 1),
        withheld: "The outages between the first and the last were not marked. For 30 s after a \
                   kubelet reverts Ready=Unknown, swimlet marks its node only if its heartbeats \
                   also stop for two intervals. This keeps pods from leaving and rejoining their \
                   Services on every flap."
            .to_owned(),
        gone: nodes.into_iter().collect(),
        look_at: &[
            "kubectl swimlet explain NODE",
            "docs/operate/README.md#why-was-node-y-not-written",
        ],
        times: Vec::new(),
    })
}

/// One node speaks for all that share its fate.
async fn explain_first(incident: &Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    if let Some(node) = nodes.first() {
        incident.explain(node).await?;
    }
    Ok(())
}

async fn return_of(incident: &mut Incident<'_>, node: &DemoNode) -> anyhow::Result<()> {
    node.come_back().await?;
    let nodes = [node.name.to_string()];
    let text = format!("{} is back up", node.name);
    incident.step("returned", &text, json!({ "nodes": nodes }));
    alive_again(incident, &nodes).await
}

async fn out(incident: &mut Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    let what = "the nodes are Unknown and their pods NotReady";
    incident
        .until(what, WRITE_TIMEOUT, |seen| {
            nodes.iter().all(|node| seen.is_out(node))
        })
        .await
}

async fn serve_again(incident: &mut Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    let what = "the nodes and their pods are Ready";
    incident
        .until(what, RETURN_TIMEOUT, |seen| {
            nodes.iter().all(|node| seen.serves(node))
        })
        .await
}

async fn alive_again(incident: &mut Incident<'_>, nodes: &[String]) -> anyhow::Result<()> {
    let what = "the leader sees the nodes as alive and Ready";
    incident
        .until(what, RETURN_TIMEOUT, |seen| {
            let is_well = |node: &String| seen.is(node, Verdict::Alive) && seen.serves(node);
            nodes.iter().all(is_well)
        })
        .await
}

fn names<'a>(nodes: impl Iterator<Item = &'a DemoNode>) -> Vec<String> {
    nodes.map(|node| node.name.to_string()).collect()
}
