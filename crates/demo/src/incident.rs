//! What an operator sees while something goes wrong: the leader's decisions, Nodes and Events of the
//! API server, and the leader's metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::{Value, json};
use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::{MemberKey, NodeName};
use swimlet_roles::aggregator::VIEW_EVERY;
use swimlet_telemetry::catalogue;
use swimlet_verdict::{Decision, Verdict};
use tokio::time::{Instant, sleep};

use super::cluster::{DemoAggregator, DemoCluster};
use super::observer::{self, Picture};
use super::outcome::Outcome;
use super::seen::{Seen, Written};
use super::story::Story;
use super::teller::{Tone, millis};
use swimlet_api::v1;
use swimlet_member::activity::{Activity, Notification};

/// How often everything is looked at. What comes in between is told in one line.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Gauges lag by as much at most: a turn, and what a busy machine adds.
const GAUGES_LAG: Duration = VIEW_EVERY.saturating_add(Duration::from_secs(1));
/// What an operator reads first on the leader's `/metrics`, where it is not 0.
const METRICS: [&str; 4] = [
    catalogue::NODES,
    catalogue::BRAKE,
    catalogue::WRITES,
    catalogue::NOTICES,
];

/// An incident under way.
pub(super) struct Incident<'a> {
    pub(super) cluster: &'a DemoCluster,
    pub(super) seen: Seen,
    story: &'a mut Story,
    struck_at: Instant,
    /// Whom the incident hits, until their first missed probe was told.
    struck: BTreeSet<MemberKey>,
    was_verified: bool,
    /// Events that were told, by name.
    events: BTreeSet<String>,
}

impl<'a> Incident<'a> {
    /// Looks at a cluster where all is well.
    pub(super) async fn new(
        story: &'a mut Story,
        cluster: &'a DemoCluster,
    ) -> anyhow::Result<Self> {
        let mut incident = Self {
            cluster,
            seen: Seen::default(),
            story,
            struck_at: Instant::now(),
            struck: BTreeSet::new(),
            was_verified: false,
            events: BTreeSet::new(),
        };
        incident.seen.picture = Picture::take(&incident.story.client).await?;
        Ok(incident)
    }

    /// The aggregator that leads.
    pub(super) fn leader(&self) -> anyhow::Result<&'a DemoAggregator> {
        self.cluster.leader().context("no aggregator is the leader")
    }

    /// Tells what has just been done to these nodes.
    pub(super) fn strike(&mut self, text: &str, nodes: &[String]) {
        let is_struck = |(_, name): &(&MemberKey, &String)| nodes.contains(name);
        let struck = self.story.names.iter().filter(is_struck);
        self.struck = struck.map(|(key, _)| *key).collect();
        self.was_verified = false;
        self.struck_at = Instant::now();
        self.story
            .say(Tone::Bad, "struck", text, json!({ "nodes": nodes }));
    }

    /// Tells a step.
    pub(super) fn step(&self, event: &str, text: &str, fields: Value) {
        self.story.say(Tone::Step, event, text, fields);
    }

    /// Tells a step with the time since the failure, and returns that time.
    pub(super) fn timed_step(
        &self,
        tone: Tone,
        event: &str,
        text: &str,
        fields: Value,
    ) -> Duration {
        self.story.say(tone, event, text, self.timed(fields));
        self.struck_at.elapsed()
    }

    /// Shows what the demo waits for, and sleeps until the next look is due.
    pub(super) async fn pause(&self, what: &str) {
        self.story.live(&format!("waiting: {what}"));
        sleep(LOOK_EVERY).await;
    }

    /// Looks on until `done`; fails after `limit`.
    pub(super) async fn until(
        &mut self,
        what: &str,
        limit: Duration,
        done: impl Fn(&Seen) -> bool,
    ) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            self.look().await?;
            if done(&self.seen) {
                return Ok(());
            }
            if began.elapsed() > limit {
                bail!("timed out after {limit:?} waiting until {what}");
            }
            self.pause(what).await;
        }
    }

    /// Looks on for so long.
    pub(super) async fn watch(&mut self, time: Duration) -> anyhow::Result<()> {
        let began = Instant::now();
        while began.elapsed() < time {
            self.look().await?;
            self.story.live("watching");
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Tells what `swimlet explain NODE` would: why the leader holds the node to be what it does.
    pub(super) async fn explain(&self, node: &str) -> anyhow::Result<v1::NodeReport> {
        let leader = self.leader()?;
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

    /// Reads the leader's metrics, once they show what is there now.
    pub(super) async fn read_metrics(&mut self) -> anyhow::Result<()> {
        self.watch(GAUGES_LAG).await?;
        self.read_metrics_now()
    }

    /// Reads the leader's metrics, which may lag by some seconds.
    pub(super) fn read_metrics_now(&mut self) -> anyhow::Result<()> {
        let page = self.leader()?.metrics.render();
        self.seen.metrics = telling(&page);
        Ok(())
    }

    /// Ends the story.
    pub(super) fn end(&self, scenario: &str, outcome: &Outcome) {
        let object = outcome.object(scenario, &self.seen);
        self.story.end(&outcome.text(&self.seen), &object);
    }

    /// Tells what is new since the last look.
    pub(super) async fn look(&mut self) -> anyhow::Result<()> {
        self.hear();
        if let Some(leader) = self.cluster.leader()
            && let Some(judged) = leader.process.judged().await
        {
            self.seen.leader.clone_from(&leader.name);
            self.seen.judged = judged;
        }
        let picture = Picture::take(&self.story.client).await?;
        self.compare(&picture);
        self.seen.picture = picture;
        self.read_events().await
    }

    /// Tells what the members noticed and decided.
    fn hear(&mut self) {
        let mut decided: BTreeMap<_, Vec<Decision>> = BTreeMap::new();
        while let Ok(Notification { by, what }) = self.story.noticed.try_recv() {
            match what {
                Activity::Leads(leads) => {
                    let name = self.story.name(by);
                    let (event, does) = if leads {
                        ("leader", "became the leader")
                    } else {
                        ("stepped_down", "stopped leading")
                    };
                    self.step(event, &format!("{name} {does}"), json!({ "leader": name }));
                }
                Activity::Mesh(MeshEvent::Missed { subject, .. })
                    if self.struck.contains(&subject) =>
                {
                    self.struck.clear();
                    let (by, node) = (self.story.name(by), self.story.name(subject));
                    let text = format!("first missed probe: {by} gets no response from {node}");
                    self.step("missed_probe", &text, self.timed(json!({ "node": node })));
                }
                Activity::Round {
                    subjects,
                    verifiers,
                } if !self.was_verified && self.struck.is_empty() => {
                    self.was_verified = true;
                    let text = format!(
                        "first verification round: {verifiers} members probe the agent and the \
                         kubelet of {}",
                        counted(subjects.len())
                    );
                    self.step("verification", &text, self.timed(json!({})));
                }
                Activity::Decided(decision) => {
                    let of_one_kind = decided
                        .entry((by, decision.verdict.as_str(), decision.rule.as_str()))
                        .or_default();
                    of_one_kind.push(*decision);
                }
                Activity::Mesh(_) | Activity::Round { .. } => {}
            }
        }
        for ((by, verdict, rule), decisions) in decided {
            self.tell_decisions(by, verdict, rule, &decisions);
        }
    }

    fn tell_decisions(&self, by: MemberKey, verdict: &str, rule: &str, decisions: &[Decision]) {
        let names: Vec<_> = decisions
            .iter()
            .map(|it| it.node.name.to_string())
            .collect();
        let (is, who) = (be(names.len()), names.join(", "));
        let mut text = format!("verdict: {who} {is} {verdict} (rule {rule})");
        let mut tone = Tone::Step;
        if let Some(first) = decisions.first()
            && first.verdict != Verdict::Alive
        {
            tone = Tone::Bad;
            text = format!("{text}. {}", first.summary());
        }
        let fields = json!({
            "nodes": names, "verdict": verdict, "rule": rule, "by": self.story.name(by),
        });
        self.story.say(tone, "verdict", &text, self.timed(fields));
    }

    /// Tells which Nodes' Ready has changed.
    fn compare(&mut self, now: &Picture) {
        let mut changed: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
        for (node, (status, reason)) in &now.nodes {
            if self.seen.picture.status(node) == status {
                continue;
            }
            changed.entry((status, reason)).or_default().push(node);
            if status == "Unknown" {
                let written = self.seen.written.entry(node.clone());
                let written = written.or_insert_with(|| Written {
                    reason: reason.clone(),
                    after: self.struck_at.elapsed(),
                    times: 0,
                });
                written.times += 1;
            }
        }
        for ((status, reason), nodes) in changed {
            let (who, is) = (nodes.join(", "), be(nodes.len()));
            let (event, text) = if status == "True" {
                let text = format!("{who} {is} Ready again, as reported by the kubelet");
                ("ready_again", text)
            } else {
                let text = format!("{who} {is} Ready={status}, {reason}");
                ("unknown", text)
            };
            let fields = json!({ "nodes": nodes, "reason": reason });
            self.story.say(Tone::Good, event, &text, self.timed(fields));
        }
    }

    /// Tells the aggregators' new Events. What was written on Nodes and pods was told by then.
    async fn read_events(&mut self) -> anyhow::Result<()> {
        let mut new: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
        for event in observer::events(&self.story.client).await? {
            if self.events.insert(event.name) && event.about_kind != "Pod" {
                let same = new.entry((event.reason, event.note)).or_default();
                same.push(event.about);
            }
        }
        for ((reason, note), about) in new {
            // A fence's phases are told from its NodeFence, in order.
            if Verdict::is_reason(&reason) || reason.starts_with("Fence") {
                continue;
            }
            let text = format!("Event {reason} on {}: {note}", about.join(", "));
            let fields = json!({ "reason": reason, "about": about });
            self.step("event", &text, self.timed(fields));
        }
        Ok(())
    }

    /// With the time since the blow.
    fn timed(&self, mut fields: Value) -> Value {
        if let Value::Object(fields) = &mut fields {
            let since = millis(self.struck_at.elapsed());
            fields.insert("since_struck_ms".to_owned(), since.into());
        }
        fields
    }
}

/// The lines that tell something.
fn telling(page: &str) -> Vec<String> {
    let is_one = |line: &&str| {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        METRICS.contains(&name) && !line.ends_with(" 0")
    };
    page.lines().filter(is_one).map(str::to_owned).collect()
}

const fn be(count: usize) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

fn counted(nodes: usize) -> String {
    match nodes {
        1 => "1 node".to_owned(),
        nodes => format!("{nodes} nodes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_metrics_that_say_something_are_shown() {
        let page = "# HELP swimlet_nodes Nodes by verdict.\n\
            swimlet_nodes{verdict=\"Alive\"} 8\nswimlet_nodes{verdict=\"Left\"} 0\n\
            swimlet_nodes_of_others 3\nswimlet_brake_engaged{brake=\"graded\"} 1\n";
        assert_eq!(
            telling(page),
            [
                "swimlet_nodes{verdict=\"Alive\"} 8",
                "swimlet_brake_engaged{brake=\"graded\"} 1"
            ]
        );
    }
}
