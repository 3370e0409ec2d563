//! The gauges that name the nodes that need attention. They only format the [`Accounts`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use swimlet_api::v1::account::Marked;
use swimlet_api::v1::backstop::Backstop;
use swimlet_api::v1::cost::Cost;
use swimlet_judge::{
    Account, Awaits, Cause, Done, Health, Mode, NodeSeen, Plan, Rule, Standing, Verdict,
};
use swimlet_kube_io::KubeClientHandle;
use swimlet_process::{NODE_SERIES_MAX, catalogue, replace_node_series};
use swimlet_protocol::NodeName;

use crate::accounts::{self, Accounts, Since};
use crate::incidents::{Current, is_brief_mark};
use crate::view;

/// Every rule that needs no Lease has decided by then: the slowest take 50 s.
const UNCONFIRMED_AFTER: Duration = Duration::from_secs(60);
/// The judge marks a silent kubelet after 15 minutes, if it may. That takes two reads of its Lease and a
/// heartbeat request.
const SILENT_AFTER: Duration = Duration::from_mins(16);

/// Three nodes that fail within this time of one of them probably share a cause, and get one alert.
const TOGETHER_WITHIN: SignedDuration = SignedDuration::from_mins(5);

/// The states of a failed node that nothing has marked. Alerts on them skip planned outages.
const UNMARKED_STATES: [&str; 7] = [
    "observe",
    "pause",
    "breaker",
    "shared_cause",
    "unwritten",
    "unconfirmed",
    "silent",
];

/// The series of the gauges. A standby has none.
#[derive(Default)]
pub(super) struct Problems {
    /// When each problem began, its node, and the labels `verdict` and `state`.
    pub(super) problems: Vec<(Timestamp, NodeName, [&'static str; 2])>,
    pub(super) down: Vec<Down>,
    /// The start of each unplanned outage that lasts, or has just ended.
    pub(super) failures: Vec<Timestamp>,
    pub(super) findings: Vec<(NodeName, &'static str)>,
}

/// A node that is down.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Down {
    pub(super) since: Timestamp,
    pub(super) node: NodeName,
    /// The labels `verdict`, `cause` and `marked`.
    pub(super) labels: [&'static str; 3],
    pub(super) plan: Option<Plan>,
    /// A hold that follows the failure does not make it planned, but shows that an operator knows of it.
    pub(super) is_held: bool,
    pub(super) cost: Option<Box<Cost>>,
    /// The first of its Services that still have no endpoint, and their number.
    pub(super) lost_now: Option<(String, usize)>,
}

impl Problems {
    pub(super) fn of(accounts: Accounts<'_>, kube: &KubeClientHandle, backstop: Backstop) -> Self {
        let mut all = Self::default();
        for standing in accounts.judge.standings() {
            let Some(seen) = accounts.judge.node(&standing.node.name) else {
                continue;
            };
            let is_watched = is_silence_a_failure(seen, backstop);
            all.add(accounts, (&standing, seen), is_watched, || {
                kube.mode(&seen.node.name)
            });
        }
        all
    }

    /// A node that has just returned can have two problems: its outage, and an agent that has yet to start.
    pub(super) fn add(
        &mut self,
        accounts: Accounts<'_>,
        (standing, seen): (&Standing, &NodeSeen),
        is_watched: bool,
        mode: impl FnOnce() -> Mode,
    ) {
        let Accounts {
            judge, now, wall, ..
        } = accounts;
        let (name, dated) = (&seen.node.name, accounts.of(standing));
        let (account, current) = (dated.account, accounts.incident(standing));
        let ago = |age| wall.checked_sub(age).unwrap_or(wall);
        if let Some(current) = &current {
            self.add_incident(accounts, standing, &account, current);
        }
        if judge.has_unexplained_revert(name) && !seen.hold && account.plan.is_none() {
            self.findings.push((name.clone(), "taken_back"));
        }
        let excused = |state| match (seen.hold, account.plan) {
            _ if !UNMARKED_STATES.contains(&state) => state,
            (true, _) => "hold",
            (false, Some(_)) => "planned",
            (false, None) => state,
        };
        let silence = judge
            .silent_for(name)
            .filter(|it| is_watched && *it >= SILENT_AFTER);
        if let (Some(silence), Health::Up | Health::Impaired) = (silence, account.health) {
            let labels = [Verdict::HeartbeatSilent.as_str(), excused("silent")];
            return self.problems.push((ago(silence), name.clone(), labels));
        }
        if account.health == Health::Up && seen.hold && view::is_ready(seen) {
            self.findings.push((name.clone(), "healthy_on_hold"));
        }
        if account.health == Health::Up || seen.ready.is_none() {
            return;
        }
        // The verdict Alive is as old as the process, and must not date a suspicion.
        let unproven = if account.health == Health::Impaired {
            standing.since
        } else {
            now
        };
        let age = dated.since.unwrap_or(Since::Seen(unproven)).age(now, wall);
        let verdict = verdict_label(standing, &account);
        let labels = [verdict, excused(state(&account, mode(), age))];
        self.problems.push((ago(age), name.clone(), labels));
        if account.health == Health::Down {
            let marked = match accounts::marked(account.done) {
                Marked::No => "no",
                Marked::Replicas => "replicas",
                Marked::Node => "node",
            };
            self.failures
                .extend(account.plan.is_none().then(|| ago(age)));
            self.down.push(Down {
                since: ago(age),
                node: name.clone(),
                labels: [
                    verdict,
                    account.cause.map_or("unknown", Cause::as_str),
                    marked,
                ],
                plan: account.plan,
                is_held: seen.hold,
                cost: dated.cost,
                lost_now: current.and_then(|current| current.lost_now.cloned()),
            });
        }
    }

    /// Adds what only the record knows.
    fn add_incident(
        &mut self,
        accounts: Accounts<'_>,
        standing: &Standing,
        account: &Account,
        current: &Current<'_>,
    ) {
        let (name, incident) = (&standing.node.name, current.incident);
        if accounts
            .record
            .is_some_and(|record| record.is_flapping(incident))
        {
            self.findings.push((name.clone(), "flapping"));
        }
        if account.health == Health::Up || !(incident.open || account.health == Health::Down) {
            let verdict = accounts::verdict(incident).unwrap_or(standing.verdict);
            let began = crate::units::unix(incident.began_ms);
            self.problems
                .push((began, name.clone(), [verdict.as_str(), "recovered"]));
            self.failures.extend((!incident.planned).then_some(began));
            self.findings
                .extend(is_brief_mark(incident).then(|| (name.clone(), "brief_mark")));
        }
    }

    /// Adds findings that page, unless an operator expects or knows of their node's outage.
    pub(super) fn add_unless_excused<'a>(
        &mut self,
        findings: impl Iterator<Item = (&'a NodeName, &'static str)>,
    ) {
        let excused = self
            .down
            .iter()
            .filter(|down| down.is_held || down.plan.is_some());
        let excused = BTreeSet::from_iter(excused.map(|down| &down.node));
        let findings = findings.filter(|(name, _)| !excused.contains(name));
        self.findings
            .extend(findings.map(|(name, finding)| (name.clone(), finding)));
    }

    /// Whether fewer than three unplanned outages began around this time. Those that have just ended still count, so
    /// that the last node to boot gets no alert of its own at once. `failures` must be sorted.
    fn is_alone(&self, since: Timestamp) -> bool {
        let first =
            (self.failures).partition_point(|other| since.duration_since(*other) > TOGETHER_WITHIN);
        let end =
            (self.failures).partition_point(|other| other.duration_since(since) <= TOGETHER_WITHIN);
        end - first < 3
    }

    /// The oldest come first, so that an alert's node stays listed while others come and go.
    pub(super) fn export(mut self) {
        self.problems.sort();
        self.failures.sort();
        self.down
            .sort_by(|one, other| (one.since, &one.node).cmp(&(other.since, &other.node)));
        for state in catalogue::PROBLEM_STATES {
            let nodes = self
                .problems
                .iter()
                .filter(|(.., labels)| labels[1] == *state);
            metrics::gauge!(catalogue::PROBLEMS, "state" => *state).set(nodes.count() as f64);
        }
        for is_planned in [true, false] {
            let nodes = self
                .down
                .iter()
                .filter(|down| down.plan.is_some() == is_planned);
            metrics::gauge!(catalogue::NODES_DOWN, "planned" => label(is_planned))
                .set(nodes.count() as f64);
        }
        let problems = self.problems.iter();
        let problems = problems
            .map(|(since, node, labels)| (node.as_str(), *labels, since.as_second() as f64));
        replace_node_series(catalogue::PROBLEM_START, problems);
        let down = self.down.iter().map(|down| {
            let [verdict, cause, marked] = down.labels;
            let [planned, alone, held] =
                [down.plan.is_some(), self.is_alone(down.since), down.is_held].map(label);
            (
                down.node.as_str(),
                [verdict, cause, marked, planned, alone, held],
                down.since.as_second() as f64,
            )
        });
        replace_node_series(catalogue::DOWN_SINCE, down);
        let findings = self.findings.iter();
        let findings = findings.map(|(node, finding)| (node.as_str(), [*finding], 1.0));
        replace_node_series(catalogue::NODE_FINDINGS, findings);
        replace_node_series(catalogue::NODE_PODS, self.pod_series());
        replace_node_series(catalogue::LOST_SERVICES, self.service_series());
    }

    pub(super) fn pod_series(&self) -> impl Iterator<Item = (&str, [&str; 1], f64)> {
        let paged = self
            .down
            .iter()
            .filter(|down| down.plan.is_none() && !down.is_held);
        let costs = paged.filter_map(|down| Some((down.node.as_str(), down.cost.as_deref()?)));
        costs.take(NODE_SERIES_MAX).flat_map(|(node, cost)| {
            let waited = cost
                .waited
                .iter()
                .map(|(reason, pods)| (reason.as_str(), *pods));
            let outcomes = waited
                .chain([("left_early", cost.left_early)])
                .filter(|(_, pods)| *pods > 0);
            outcomes.map(move |(outcome, pods)| (node, [outcome], f64::from(pods)))
        })
    }

    /// Each Service's name makes a group of its own, so the limit for each plan is applied here.
    pub(super) fn service_series(&self) -> impl Iterator<Item = (&str, [&str; 2], f64)> {
        let mut named = BTreeMap::<&str, usize>::new();
        self.down.iter().filter_map(move |down| {
            let (service, count) = down.lost_now.as_ref()?;
            let plan = down
                .is_held
                .then_some(Plan::Hold)
                .or(down.plan)
                .map_or("none", Plan::as_str);
            let nodes = named.entry(plan).or_default();
            *nodes += 1;
            (*nodes <= NODE_SERIES_MAX).then_some((
                down.node.as_str(),
                [service.as_str(), plan],
                *count as f64,
            ))
        })
    }
}

const fn label(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

/// The judge does not read every Lease. A node that Kubernetes would have marked by now therefore
/// renews its Lease, and so may one that has opted out.
const fn is_silence_a_failure(seen: &NodeSeen, backstop: Backstop) -> bool {
    match backstop {
        Backstop::Nothing => true,
        Backstop::Kubernetes(_) => false,
        _ => !seen.agentless,
    }
}

fn verdict_label(standing: &Standing, account: &Account) -> &'static str {
    if account.verdict == standing.verdict {
        view::verdict_label(standing)
    } else {
        account.verdict.as_str()
    }
}

/// The label `state`, whose values docs/reference/metrics.md explains.
fn state(account: &Account, mode: Mode, age: Duration) -> &'static str {
    let is_unconfirmed = account.awaits == Awaits::Evidence && account.done == Done::Nothing;
    match account.awaits {
        _ if accounts::marked(account.done) == Marked::Node => "marked",
        Awaits::Nothing => "running",
        _ if is_unconfirmed && age < UNCONFIRMED_AFTER => "suspect",
        _ if is_unconfirmed => "unconfirmed",
        Awaits::Release(Rule::Hold) => "hold",
        Awaits::Release(Rule::Paused) => "pause",
        Awaits::Release(Rule::SharedCause) => "shared_cause",
        Awaits::Release(_) => "breaker",
        _ if mode == Mode::Observe => "observe",
        Awaits::Delay | Awaits::Evidence if account.done == Done::Replicas => "pods_marked",
        _ => "unwritten",
    }
}

#[cfg(test)]
mod tests;
