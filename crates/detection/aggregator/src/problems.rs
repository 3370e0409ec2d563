//! The gauges that name the nodes that need attention. They only format the [`Accounts`].

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use swimlet_api::v1::account::Marked;
use swimlet_api::v1::backstop::Backstop;
use swimlet_cluster::KubeClientHandle;
use swimlet_judge::{
    Account, Awaits, Cause, Done, Health, Mode, NodeSeen, Rule, Standing, Verdict,
};
use swimlet_process::{catalogue, replace_node_series};
use swimlet_protocol::NodeName;

use crate::accounts::{self, Accounts, Since};
use crate::incident_report::is_planned;
use crate::incidents::{Current, is_brief_mark};
use crate::view;

/// Every rule that needs no Lease has decided by then: the slowest take 50 s.
const UNCONFIRMED_AFTER: Duration = Duration::from_secs(60);
/// The judge marks a silent kubelet after 15 minutes, if it may. That takes two reads of its Lease and a
/// heartbeat request.
const SILENT_AFTER: Duration = Duration::from_mins(16);

/// Three nodes that fail within this time of one of them probably share a cause, and get one alert.
const TOGETHER_WITHIN: SignedDuration = SignedDuration::from_mins(5);

/// The series of the gauges. A standby has none.
#[derive(Default)]
pub(super) struct Problems {
    /// When each problem began, its node, and the labels `verdict` and `state`.
    pub(super) problems: Vec<(Timestamp, NodeName, [&'static str; 2])>,
    /// The same for the nodes that are down, with the labels `verdict`, `cause`, `marked` and `planned`.
    pub(super) down: Vec<(Timestamp, NodeName, [&'static str; 4])>,
    pub(super) findings: Vec<(NodeName, &'static str)>,
}

impl Problems {
    pub(super) fn of(accounts: Accounts<'_>, kube: &KubeClientHandle, backstop: Backstop) -> Self {
        let mut all = Self::default();
        for standing in accounts.judge.standings() {
            let Some(seen) = accounts.judge.node(&standing.node.name) else {
                continue;
            };
            let is_watched = is_silence_a_failure(seen, backstop);
            let (mode, is_planned) = (|| kube.mode(&seen.node.name), || is_planned(seen, kube));
            all.add(accounts, (&standing, seen), is_watched, mode, is_planned);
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
        is_planned: impl FnOnce() -> bool,
    ) {
        let Accounts {
            judge, now, wall, ..
        } = accounts;
        let (name, dated) = (&seen.node.name, accounts.of(standing));
        let (account, current) = (dated.account, accounts.incident(standing));
        let ago = |age| wall.checked_sub(age).unwrap_or(wall);
        let has_recovered = |current: &&Current<'_>| {
            account.health == Health::Up
                || !(current.incident.open || account.health == Health::Down)
        };
        if let Some(current) = current.as_ref().filter(has_recovered) {
            let incident = current.incident;
            let verdict = accounts::verdict(incident).unwrap_or(standing.verdict);
            let labels = [verdict.as_str(), "recovered"];
            self.problems
                .push((accounts::unix(incident.began_ms), name.clone(), labels));
            self.findings
                .extend(is_brief_mark(incident).then(|| (name.clone(), "brief_mark")));
        }
        if judge.is_taken_back(name) {
            self.findings.push((name.clone(), "taken_back"));
        }
        let silence = judge
            .silent_for(name)
            .filter(|it| is_watched && *it >= SILENT_AFTER);
        if let (Some(silence), Health::Up | Health::Impaired) = (silence, account.health) {
            let labels = [Verdict::HeartbeatSilent.as_str(), "silent"];
            return self.problems.push((ago(silence), name.clone(), labels));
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
        let since = dated.since.unwrap_or(Since::Seen(unproven));
        let (age, verdict) = (since.age(now, wall), verdict_label(standing, &account));
        let is_held = seen.hold || seen.deleting;
        let state = state(&account, mode(), is_held, age);
        self.problems
            .push((ago(age), name.clone(), [verdict, state]));
        if account.health == Health::Down {
            let marked = match accounts::marked(account.done) {
                Marked::No => "no",
                Marked::Replicas => "replicas",
                Marked::Node => "node",
            };
            // A controller may cordon a node because it has failed, and a hold may end before the outage.
            let open = current.filter(|current| current.incident.open);
            let is_planned = is_held || (open.is_none_or(|it| it.incident.planned) && is_planned());
            let cause = account.cause.map_or("unknown", Cause::as_str);
            let labels = [
                verdict,
                cause,
                marked,
                if is_planned { "true" } else { "false" },
            ];
            self.down.push((ago(age), name.clone(), labels));
        }
    }

    /// For each node that is down, whether fewer than two others failed with it. Those that have just returned still
    /// count, so that the last to boot gets no alert of its own at once.
    pub(super) fn are_alone(&self) -> impl Iterator<Item = bool> {
        let recovered = (self.problems.iter()).filter(|(.., labels)| labels[1] == "recovered");
        let down = self.down.iter().map(|(since, ..)| *since);
        let mut starts = Vec::from_iter(recovered.map(|(since, ..)| *since).chain(down.clone()));
        starts.sort();
        down.map(move |since| {
            let first =
                starts.partition_point(|other| since.duration_since(*other) > TOGETHER_WITHIN);
            let end =
                starts.partition_point(|other| other.duration_since(since) <= TOGETHER_WITHIN);
            end - first < 3
        })
    }

    /// The oldest come first, so that an alert's node stays listed while others come and go.
    pub(super) fn export(mut self) {
        self.problems.sort();
        self.down.sort();
        for state in catalogue::PROBLEM_STATES {
            let nodes = self
                .problems
                .iter()
                .filter(|(.., labels)| labels[1] == *state);
            metrics::gauge!(catalogue::PROBLEMS, "state" => *state).set(nodes.count() as f64);
        }
        for planned in ["true", "false"] {
            let nodes = self.down.iter().filter(|(.., labels)| labels[3] == planned);
            metrics::gauge!(catalogue::NODES_DOWN, "planned" => planned).set(nodes.count() as f64);
        }
        replace_node_series(catalogue::PROBLEM_START, self.problems.iter().map(series));
        let down = self
            .down
            .iter()
            .zip(self.are_alone())
            .map(|(down, is_alone)| {
                let (node, [verdict, cause, marked, planned], since) = series(down);
                let alone = if is_alone { "true" } else { "false" };
                (node, [verdict, cause, marked, planned, alone], since)
            });
        replace_node_series(catalogue::DOWN_SINCE, down);
        let findings = self.findings.iter();
        let findings = findings.map(|(node, finding)| (node.as_str(), [*finding], 1.0));
        replace_node_series(catalogue::NODE_FINDINGS, findings);
    }
}

fn series<L: Copy>((since, node, labels): &(Timestamp, NodeName, L)) -> (&str, L, f64) {
    (node.as_str(), *labels, since.as_second() as f64)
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
fn state(account: &Account, mode: Mode, is_held: bool, age: Duration) -> &'static str {
    let is_unconfirmed = account.awaits == Awaits::Evidence && account.done == Done::Nothing;
    match account.awaits {
        _ if accounts::marked(account.done) == Marked::Node => "marked",
        Awaits::Nothing => "running",
        _ if is_unconfirmed && age < UNCONFIRMED_AFTER => "suspect",
        _ if is_held => "hold",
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
