//! Narrates a running demo: waits for the mesh to form, and prints what the members do about a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use kube::Client;
use serde_json::json;
use swimlet_judge::{Profile, Step, Verdict};
use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::{Finding, MemberKey};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::Options;
use super::cluster::DemoCluster;
use super::printer::{Printer, Tone, millis};
use swimlet_member::{Activity, Notification};

/// The interval while the mesh forms, which needs the CPU.
const FORM_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for forming the mesh, electing a leader and building the baseline. On a busy machine
/// port checks time out, and their retries take up to 150 s. It grows with the number of nodes,
/// because they all share this process.
const FORM_TIMEOUT: Duration = Duration::from_secs(180);
const FORM_TIMEOUT_PER_NODE: Duration = Duration::from_millis(500);
/// The maximum number of failure reports printed per node, each from a different observer.
const REPORTS_PRINTED_MAX: usize = 3;

pub(super) struct Runner {
    pub(super) client: Client,
    pub(super) notifications: mpsc::Receiver<Notification>,
    pub(super) names: BTreeMap<MemberKey, String>,
    options: Options,
    printer: Printer,
    started: Instant,
    history: History,
}

/// What has happened so far, so that each step is printed once.
#[derive(Default)]
struct History {
    /// The nodes that were killed, and when.
    killed: BTreeSet<MemberKey>,
    killed_at: Option<Instant>,
    missed: BTreeSet<MemberKey>,
    accusers: BTreeMap<MemberKey, BTreeSet<MemberKey>>,
    verified: BTreeMap<MemberKey, u32>,
    decided: BTreeSet<MemberKey>,
    leaders: BTreeSet<MemberKey>,
    led_since: Option<Instant>,
}

impl Runner {
    pub(super) fn new(
        options: Options,
        printer: Printer,
        started: Instant,
        cluster: &DemoCluster,
        notifications: mpsc::Receiver<Notification>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            options,
            printer,
            started,
            client: cluster.fake_api.client()?,
            notifications,
            history: History::default(),
            names: cluster.names.clone(),
        })
    }

    /// Describes the cluster, and waits until it is ready for a fault.
    pub(super) async fn start(&mut self, cluster: &DemoCluster) -> anyhow::Result<()> {
        let nodes = self.options.nodes;
        self.print(
            Tone::Neutral,
            "start",
            &format!(
                "{nodes} nodes in 3 zones, each with an agent; 3 aggregators; one fake API server"
            ),
            json!({ "nodes": nodes }),
        );
        self.wait_until_ready(cluster).await
    }

    /// Records that these agents' nodes have just crashed, so that their detection is narrated.
    pub(super) fn record_crash(&mut self, agents: impl Iterator<Item = MemberKey>) {
        self.history.killed.extend(agents);
        self.history.killed_at = Some(Instant::now());
    }

    /// Waits until the aggregators know every member and have reached every kubelet, and the leader
    /// may mark nodes.
    async fn wait_until_ready(&mut self, cluster: &DemoCluster) -> anyhow::Result<()> {
        let limit = FORM_TIMEOUT + FORM_TIMEOUT_PER_NODE * self.options.nodes.into();
        let deadline = Instant::now() + limit;
        let members = cluster.names.len() - 1;
        let mut formed = false;
        loop {
            self.print_notifications();
            let mut known = Vec::new();
            for aggregator in &cluster.aggregators {
                let view = aggregator.process.member.view().await;
                known.push(view.iter().filter(|m| m.state == "alive").count());
            }
            let known = known.into_iter().min().unwrap_or_default();
            if known == members && !formed {
                formed = true;
                let text = format!(
                    "the mesh has formed: {} members know each other",
                    members + 1
                );
                self.print(
                    Tone::Good,
                    "formed",
                    &text,
                    json!({ "members": members + 1 }),
                );
            }
            if formed && self.leader_has_warmed_up(cluster) && all_nodes_reached(cluster).await {
                let text =
                    "the leader has run for one detection interval and has reached every kubelet";
                self.print(Tone::Neutral, "ready", text, json!({}));
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!(
                    "the mesh was not ready in {limit:?}: an aggregator sees {known} of {members} members"
                );
            }
            self.progress(&format!("forming: {known} of {members} members seen"));
            sleep(FORM_POLL_INTERVAL).await;
        }
    }

    /// Whether there has been a leader for one detection interval, during which it marks no node.
    fn leader_has_warmed_up(&mut self, cluster: &DemoCluster) -> bool {
        if cluster.leader().is_none() {
            self.history.led_since = None;
            return false;
        }
        let since = *self.history.led_since.get_or_insert_with(Instant::now);
        since.elapsed() >= Profile::Default.timing(Step::Node).settling
    }

    /// Prints the members' notifications since the last call.
    pub(super) fn print_notifications(&mut self) {
        while let Ok(Notification { by, what }) = self.notifications.try_recv() {
            match what {
                Activity::Leads(true) if self.history.leaders.insert(by) => {
                    let text = format!("{} became the leader", self.name(by));
                    self.print(
                        Tone::Neutral,
                        "leader",
                        &text,
                        json!({ "leader": self.name(by) }),
                    );
                }
                _ if self.history.killed_at.is_none() => {}
                Activity::Mesh(event) => self.on_mesh(by, &event),
                Activity::Round {
                    subjects,
                    verifiers,
                } => self.on_round(&subjects, verifiers),
                Activity::Decided(decision) => {
                    let node = decision.node.name.to_string();
                    let key = self
                        .names
                        .iter()
                        .find(|(_, name)| **name == node)
                        .map(|(key, _)| *key);
                    let key = key.filter(|key| self.is_victim(*key));
                    let is_first = key.is_some_and(|key| self.history.decided.insert(key));
                    if decision.verdict == Verdict::Unreachable && is_first {
                        let text = format!(
                            "verdict: {node} is {}. {}",
                            decision.verdict,
                            decision.summary()
                        );
                        let fields = json!({ "node": node, "verdict": decision.verdict.as_str(), "rule": decision.rule.as_str(), "since_kill_ms": millis(self.since_kill()) });
                        self.print(Tone::Bad, "verdict", &text, fields);
                    }
                }
                Activity::Leads(_) => {}
            }
        }
    }

    fn on_mesh(&mut self, by: MemberKey, event: &MeshEvent) {
        match event {
            MeshEvent::Missed { subject, .. }
                if self.is_victim(*subject) && self.history.missed.insert(*subject) =>
            {
                let (observer, node) = (self.name(by), self.name(*subject));
                let text = format!("first missed probe: {observer} gets no response from {node}");
                let fields = json!({ "node": node, "observer": observer, "since_kill_ms": millis(self.since_kill()) });
                self.print(Tone::Neutral, "missed_probe", &text, fields);
            }
            MeshEvent::Claim(claim) if matches!(claim.finding, Finding::Missed { .. }) => {
                let subject = claim.subject;
                if !self.is_victim(subject) {
                    return;
                }
                let accusers = self.history.accusers.entry(subject).or_default();
                if accusers.insert(claim.accuser) && accusers.len() <= REPORTS_PRINTED_MAX {
                    let count = accusers.len();
                    let (accuser, node) = (self.name(claim.accuser), self.name(subject));
                    let text = format!("failure report {count}: {accuser} cannot reach {node}");
                    let fields = json!({ "node": node, "accuser": accuser, "since_kill_ms": millis(self.since_kill()) });
                    self.print(Tone::Neutral, "accusation", &text, fields);
                }
            }
            _ => {}
        }
    }

    fn on_round(&mut self, subjects: &[MemberKey], verifiers: usize) {
        let victims: Vec<_> = subjects
            .iter()
            .copied()
            .filter(|key| self.is_victim(*key))
            .collect();
        for subject in victims {
            let rounds = self.history.verified.entry(subject).or_default();
            *rounds += 1;
            if *rounds <= 2 {
                let (round, node) = (*rounds, self.name(subject));
                let text = format!(
                    "verification round {round}: {verifiers} members probe the agent and the \
                     kubelet of {node}"
                );
                let fields = json!({ "node": node, "verifiers": verifiers, "since_kill_ms": millis(self.since_kill()) });
                self.print(Tone::Neutral, "verification", &text, fields);
            }
        }
    }

    fn is_victim(&self, key: MemberKey) -> bool {
        self.history.killed.contains(&key)
    }

    pub(super) fn name(&self, key: MemberKey) -> String {
        self.names
            .get(&key)
            .cloned()
            .unwrap_or_else(|| "an unknown member".to_owned())
    }

    pub(super) fn since_kill(&self) -> Duration {
        self.history
            .killed_at
            .map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Replaces the progress line, on a terminal.
    pub(super) fn progress(&self, text: &str) {
        self.printer.progress(self.started.elapsed(), text);
    }

    pub(super) fn print_summary(&self, text: &str, object: &serde_json::Value) {
        self.printer.summary(text, object);
    }

    /// Prints one step. `event` and `fields` appear only in JSON.
    pub(super) fn print(&self, tone: Tone, event: &str, text: &str, fields: serde_json::Value) {
        self.printer
            .print(self.started.elapsed(), tone, event, text, fields);
    }
}

/// Whether every aggregator considers every node alive, and has reached every kubelet.
async fn all_nodes_reached(cluster: &DemoCluster) -> bool {
    let alive = Verdict::Alive.as_str();
    for aggregator in &cluster.aggregators {
        let judged = aggregator.process.judged().await;
        let nodes = judged.map(|judged| judged.nodes).unwrap_or_default();
        let seen = nodes.iter().filter(|node| node.verdict == alive).count();
        if seen.min(aggregator.process.paths().await) < cluster.nodes.len() {
            return false;
        }
    }
    true
}
