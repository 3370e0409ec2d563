//! Follows a scenario as an operator would: through the leader's decisions and metrics, and the
//! Nodes, pods and Events on the API server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::{Value, json};
use swimlet_judge::{Decision, Verdict};
use swimlet_mesh::Event as MeshEvent;
use swimlet_process::catalogue;
use swimlet_protocol::{MemberKey, NodeName};
use swimlet_roles::VIEW_EVERY;
use tokio::time::{Instant, sleep, timeout_at};

use super::cluster::{DemoAggregator, DemoCluster};
use super::observed::{Mark, Observed, ReplicaMark};
use super::outcome::Outcome;
use super::printer::{Tone, format_seconds, millis};
use super::runner::Runner;
use super::snapshot::{self, Snapshot};
use swimlet_api::v1;
use swimlet_member::{Activity, Notification};

/// Similar changes within one interval are printed on one line.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for a new leader. On a busy machine, a leader can fail to renew its Lease.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(90);
/// The maximum age of a gauge: its refresh interval, plus a margin for a busy machine.
const GAUGES_LAG: Duration = VIEW_EVERY.saturating_add(Duration::from_secs(1));
/// The leader's metrics that the summary shows, unless they are 0.
const METRICS: [&str; 5] = [
    catalogue::NODES,
    catalogue::MARK_DELAYED,
    catalogue::BRAKE,
    catalogue::WRITES,
    catalogue::NOTICES,
];

/// A running scenario.
pub(super) struct Incident<'a> {
    pub(super) cluster: &'a DemoCluster,
    pub(super) observed: Observed,
    runner: &'a mut Runner,
    fault_at: Instant,
    /// The members that the fault affects. Cleared once the first missed probe is printed.
    affected: BTreeSet<MemberKey>,
    /// Whether the first verification round since the fault was printed.
    printed_round: bool,
    /// The names of the Events already handled.
    events: BTreeSet<String>,
}

impl<'a> Incident<'a> {
    /// Takes the initial snapshot of the healthy cluster.
    pub(super) async fn new(
        runner: &'a mut Runner,
        cluster: &'a DemoCluster,
    ) -> anyhow::Result<Self> {
        let mut incident = Self {
            cluster,
            observed: Observed::default(),
            runner,
            fault_at: Instant::now(),
            affected: BTreeSet::new(),
            printed_round: false,
            events: BTreeSet::new(),
        };
        incident.observed.snapshot = Snapshot::read(&incident.runner.client).await?;
        Ok(incident)
    }

    /// Returns the leader, and waits for one if necessary.
    pub(super) async fn leader(&self) -> anyhow::Result<&'a DemoAggregator> {
        let started = Instant::now();
        loop {
            if let Some(leader) = self.cluster.leader() {
                return Ok(leader);
            }
            if started.elapsed() > ELECTION_TIMEOUT {
                bail!("no aggregator became the leader within {ELECTION_TIMEOUT:?}");
            }
            self.wait_for_next_poll("an aggregator leads").await;
        }
    }

    /// Prints the fault injected on `nodes`, and measures later steps from now.
    pub(super) fn record_fault(&mut self, text: &str, nodes: &[String]) {
        let is_affected = |(_, name): &(&MemberKey, &String)| nodes.contains(name);
        let affected = self.runner.names.iter().filter(is_affected);
        self.affected = affected.map(|(key, _)| *key).collect();
        self.printed_round = false;
        self.fault_at = Instant::now();
        self.runner
            .print(Tone::Bad, "struck", text, json!({ "nodes": nodes }));
    }

    pub(super) fn step(&self, event: &str, text: &str, fields: Value) {
        self.runner.print(Tone::Neutral, event, text, fields);
    }

    /// Prints a step with the time since the fault, and returns that time.
    pub(super) fn timed_step(
        &self,
        tone: Tone,
        event: &str,
        text: &str,
        fields: Value,
    ) -> Duration {
        self.runner
            .print(tone, event, text, self.with_elapsed(fields));
        self.fault_at.elapsed()
    }

    /// Shows what the demo waits for, and sleeps until the next poll.
    pub(super) async fn wait_for_next_poll(&self, what: &str) {
        self.runner.progress(&format!("waiting: {what}"));
        sleep(POLL_INTERVAL).await;
    }

    /// Polls until `done`; fails after `limit`.
    pub(super) async fn wait_until(
        &mut self,
        what: &str,
        limit: Duration,
        done: impl Fn(&Observed) -> bool,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            self.poll().await?;
            if done(&self.observed) {
                return Ok(());
            }
            if started.elapsed() > limit {
                bail!("timed out after {limit:?} waiting until {what}");
            }
            self.wait_for_next_poll(what).await;
        }
    }

    /// Ends on time even if a poll is slow, so that a brief outage stays brief on a busy machine.
    pub(super) async fn poll_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        while let Ok(polled) = timeout_at(end, self.poll()).await {
            polled?;
            self.runner.progress("watching");
            if timeout_at(end, sleep(POLL_INTERVAL)).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Prints the leader's reasons for a node's verdict, like `swimlet explain NODE`.
    pub(super) async fn explain(&self, node: &str) -> anyhow::Result<v1::NodeReport> {
        let leader = self.leader().await?;
        let name: NodeName = node.parse()?;
        let report = leader.process.explain(&name).await;
        let report = report.context("the leader's decision loop has stopped")?;
        let (because, changed_by) = (&report.because, report.changed_by.join(" "));
        self.step(
            "explain",
            &format!("swimlet explain {node}: {because} What would change it: {changed_by}"),
            json!({ "node": node, "because": because, "changed_by": report.changed_by }),
        );
        Ok(report)
    }

    /// Waits for the gauges to refresh, and reads the leader's metrics.
    pub(super) async fn read_metrics(&mut self) -> anyhow::Result<()> {
        self.poll_for(GAUGES_LAG).await?;
        self.read_metrics_now().await
    }

    /// Reads the leader's metrics, which may lag by some seconds.
    pub(super) async fn read_metrics_now(&mut self) -> anyhow::Result<()> {
        let page = self.leader().await?.metrics.render();
        self.observed.metrics = nonzero_metrics(&page);
        Ok(())
    }

    pub(super) fn print_summary(&self, scenario: &str, outcome: &Outcome) {
        let object = outcome.to_json(scenario, &self.observed);
        self.runner
            .print_summary(&outcome.to_text(&self.observed), &object);
    }

    /// Updates the observed state, and prints what changed.
    pub(super) async fn poll(&mut self) -> anyhow::Result<()> {
        self.print_notifications();
        if let Some(leader) = self.cluster.leader()
            && let Some(judged) = leader.process.judged().await
        {
            self.observed.leader.clone_from(&leader.name);
            self.observed.verdicts = judged;
        }
        let snapshot = Snapshot::read(&self.runner.client).await?;
        self.print_replica_changes(&snapshot);
        self.print_ready_changes(&snapshot);
        self.observed.snapshot = snapshot;
        self.print_events().await
    }

    /// Prints the members' notifications, and consecutive decisions of the same kind on one line.
    fn print_notifications(&mut self) {
        let mut decided: Vec<(_, Vec<Decision>)> = Vec::new();
        while let Ok(Notification { by, what }) = self.runner.notifications.try_recv() {
            match what {
                Activity::Leads(leads) => {
                    let name = self.runner.name(by);
                    let (event, change) = if leads {
                        ("leader", "became the leader")
                    } else {
                        ("stepped_down", "stopped leading")
                    };
                    self.step(
                        event,
                        &format!("{name} {change}"),
                        json!({ "leader": name }),
                    );
                }
                Activity::Mesh(MeshEvent::Missed { subject, .. })
                    if self.affected.contains(&subject) =>
                {
                    self.affected.clear();
                    let (by, node) = (self.runner.name(by), self.runner.name(subject));
                    let text = format!("first missed probe: {by} gets no response from {node}");
                    self.step(
                        "missed_probe",
                        &text,
                        self.with_elapsed(json!({ "node": node })),
                    );
                }
                Activity::Round {
                    subjects,
                    verifiers,
                } if !self.printed_round && self.affected.is_empty() => {
                    self.printed_round = true;
                    let text = format!(
                        "first verification round: {verifiers} members probe the agent and the \
                         kubelet of {}",
                        format_node_count(subjects.len())
                    );
                    self.step("verification", &text, self.with_elapsed(json!({})));
                }
                Activity::Decided(decision) => {
                    let key = (by, decision.verdict.as_str(), decision.rule.as_str());
                    match decided.last_mut() {
                        Some((last, group)) if *last == key => group.push(*decision),
                        _ => decided.push((key, vec![*decision])),
                    }
                }
                Activity::Mesh(_) | Activity::Round { .. } => {}
            }
        }
        for ((by, verdict, rule), decisions) in decided {
            self.print_decisions(by, verdict, rule, &decisions);
        }
    }

    fn print_decisions(&self, by: MemberKey, verdict: &str, rule: &str, decisions: &[Decision]) {
        let names: Vec<_> = decisions
            .iter()
            .map(|decision| decision.node.name.to_string())
            .collect();
        let (is, subject) = (is_or_are(names.len()), names.join(", "));
        let mut text = format!("verdict: {subject} {is} {verdict} (rule {rule})");
        let mut tone = Tone::Neutral;
        if let Some(first) = decisions.first()
            && first.verdict != Verdict::Alive
        {
            tone = Tone::Bad;
            text = format!("{text}. {}", first.summary());
        }
        let fields = json!({
            "nodes": names, "verdict": verdict, "rule": rule, "by": self.runner.name(by),
        });
        self.runner
            .print(tone, "verdict", &text, self.with_elapsed(fields));
    }

    /// Prints the replicas that left or rejoined their Service since the last snapshot, and records
    /// new marks.
    fn print_replica_changes(&mut self, now: &Snapshot) {
        let (before, after) = (&self.observed.snapshot.replicas, self.fault_at.elapsed());
        let left = Vec::from_iter(before.difference(&now.replicas).cloned());
        let returned = Vec::from_iter(now.replicas.difference(before).cloned());
        for node in &left {
            let mark = self.observed.marked_replicas.entry(node.clone());
            mark.or_insert(ReplicaMark { after, count: 0 }).count += 1;
        }
        let marked = format!("NotReady after {} (step 1)", format_seconds(after));
        for (event, nodes, state) in [
            ("replicas_not_ready", left, marked.as_str()),
            ("replicas_ready_again", returned, "Ready again"),
        ] {
            let text = match &nodes[..] {
                [] => continue,
                [node] => format!("the replica on {node} is {state}"),
                nodes => format!("the replicas on {} are {state}", nodes.join(", ")),
            };
            self.timed_step(Tone::Good, event, &text, json!({ "nodes": nodes }));
        }
    }

    /// Prints the changes of the Nodes' Ready conditions since the last snapshot, and records new marks.
    fn print_ready_changes(&mut self, now: &Snapshot) {
        let mut changed: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
        for (node, (status, reason)) in &now.nodes {
            if self.observed.snapshot.status(node) == status {
                continue;
            }
            changed.entry((status, reason)).or_default().push(node);
            if status == "Unknown" {
                let mark = self.observed.marked.entry(node.clone());
                let mark = mark.or_insert_with(|| Mark {
                    reason: reason.clone(),
                    after: self.fault_at.elapsed(),
                    count: 0,
                });
                mark.count += 1;
            }
        }
        for ((status, reason), nodes) in changed {
            let (subject, is) = (nodes.join(", "), is_or_are(nodes.len()));
            let (event, text) = if status == "True" {
                let text = format!("{subject} {is} Ready again, as reported by the kubelet");
                ("ready_again", text)
            } else {
                let text = format!("{subject} {is} Ready={status}, {reason} (step 2)");
                ("unknown", text)
            };
            let fields = json!({ "nodes": nodes, "reason": reason });
            self.runner
                .print(Tone::Good, event, &text, self.with_elapsed(fields));
        }
    }

    /// Prints new Events, except those about marked nodes and pods, which repeat earlier lines.
    async fn print_events(&mut self) -> anyhow::Result<()> {
        let mut new: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
        for event in snapshot::events(&self.runner.client).await? {
            if self.events.insert(event.name) && event.regarding_kind != "Pod" {
                let same = new.entry((event.reason, event.note)).or_default();
                same.push(event.regarding);
            }
        }
        for ((reason, note), about) in new {
            // A fence's phases are printed from its NodeFence, in order.
            if Verdict::is_reason(&reason) || reason.starts_with("Fence") {
                continue;
            }
            let text = format!("Event {reason} on {}: {note}", about.join(", "));
            let fields = json!({ "reason": reason, "about": about });
            self.step("event", &text, self.with_elapsed(fields));
        }
        Ok(())
    }

    /// Adds the time since the fault to `fields`.
    fn with_elapsed(&self, mut fields: Value) -> Value {
        if let Value::Object(fields) = &mut fields {
            let since = millis(self.fault_at.elapsed());
            fields.insert("since_struck_ms".to_owned(), since.into());
        }
        fields
    }
}

/// Returns the non-zero samples of [`METRICS`] from a `/metrics` page.
fn nonzero_metrics(page: &str) -> Vec<String> {
    let is_selected = |line: &&str| {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        METRICS.contains(&name) && !line.ends_with(" 0")
    };
    page.lines()
        .filter(is_selected)
        .map(str::to_owned)
        .collect()
}

const fn is_or_are(count: usize) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

fn format_node_count(nodes: usize) -> String {
    match nodes {
        1 => "1 node".to_owned(),
        nodes => format!("{nodes} nodes"),
    }
}
