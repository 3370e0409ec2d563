//! Joins the judge's account of a node with the record of its incident, and puts both into words.

use std::time::Duration;

use jiff::Timestamp;
use swimlet_api::v1::account::{self as v1, Marked};
use swimlet_api::v1::cost::Cost;
use swimlet_api::v1::history::Incident;
use swimlet_judge::{
    Account, Awaits, Cause, Done, Health, Judge, NodeSeen, Plan, ReadyStatus, Rule, Standing,
    Verdict,
};
use swimlet_protocol::Moment;

use crate::incidents::{Current, Recorder};
use crate::units::ms;

/// A kubelet that has reverted a mark starts the agent within this time.
const JUST_BACK_FOR: Duration = Duration::from_secs(10);

/// The two sources of everything that is told about a node, at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Accounts<'a> {
    pub(crate) judge: &'a Judge,
    /// `None` unless this aggregator leads, and has read the stored record.
    pub(crate) record: Option<&'a Recorder>,
    pub(crate) now: Moment,
    pub(crate) wall: Timestamp,
}

/// A node's account, and what the record adds to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dated {
    pub(crate) account: Account,
    pub(crate) since: Option<Since>,
    pub(crate) cost: Option<Box<Cost>>,
    /// Whether the record shows that a pod has left.
    pub(crate) has_marked_pod: bool,
}

/// A time as its source has it, so that it does not change from one reading to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    Stored(Timestamp),
    Seen(Moment),
}

impl<'a> Accounts<'a> {
    pub(crate) fn new(judge: &'a Judge, recorder: &'a Recorder, now: Moment) -> Self {
        let record = recorder.is_current(now).then_some(recorder);
        let wall = Timestamp::now();
        Self {
            judge,
            record,
            now,
            wall,
        }
    }

    pub(crate) fn incident(&self, standing: &Standing) -> Option<Current<'a>> {
        self.record?.current(&standing.node)
    }

    /// The record knows what a new leader's judge has yet to find out, and what it has forgotten in a stall.
    pub(crate) fn of(&self, standing: &Standing) -> Dated {
        let mut account = standing.account;
        let answers = matches!(
            (account.health, account.verdict),
            (Health::Up, Verdict::Alive) | (Health::Impaired, Verdict::MeshCutOff)
        );
        let mut open = self
            .incident(standing)
            .filter(|current| current.incident.open);
        if (open.take_if(|current| self.is_just_back(standing, current.incident))).is_some() {
            (account.health, account.verdict) = (Health::Impaired, Verdict::AgentMissing);
            (account.awaits, account.cause, account.until) = (Awaits::Nothing, None, None);
        }
        // A kubelet reverts the mark some seconds after its host's return.
        let current = open.filter(|current| {
            marked(account.done) == Marked::Node || (current.is_away && !answers)
        });
        let Some(Current { incident, .. }) = current else {
            let since = self.marked_at(standing).or(account.began.map(Since::Seen));
            return Dated {
                account,
                since,
                cost: None,
                has_marked_pod: false,
            };
        };
        if account.health != Health::Down {
            (account.health, account.awaits) = (Health::Down, Awaits::Evidence);
        }
        account.verdict = verdict(incident).unwrap_or(account.verdict);
        account.cause = cause(incident).or(account.cause);
        // A new process cannot tell whether a cordon preceded the failure.
        let plan = self
            .judge
            .node(&standing.node.name)
            .and_then(NodeSeen::plan);
        account.plan = plan.filter(|_| incident.planned);
        if account.done == Done::Nothing {
            account.done = match (
                incident.enforced,
                incident.marked_ms,
                incident.node_marked_ms,
            ) {
                (true, Some(_), None) => Done::Replicas,
                (false, Some(_), None) => Done::WouldMarkReplicas,
                (false, _, Some(_)) => Done::WouldMarkNode,
                _ => Done::Nothing,
            };
        }
        Dated {
            account,
            since: Some(Since::Stored(crate::units::unix(incident.began_ms))),
            cost: incident.cost.clone().map(Box::new),
            has_marked_pod: incident.pods_left_ms.is_some(),
        }
    }

    /// Whether the kubelet has just reverted this incident's mark. The judge then only lacks the agent's answer.
    fn is_just_back(&self, standing: &Standing, incident: &Incident) -> bool {
        let was_marked = incident.kubernetes_ms.is_some()
            || (incident.enforced && incident.node_marked_ms.is_some());
        was_marked
            && (standing.account.done, standing.account.awaits) == (Done::Nothing, Awaits::Evidence)
            && (self.judge.heard_from_kubelet(&standing.node.name))
                .is_some_and(|at| self.now.since(at) < JUST_BACK_FOR)
    }

    /// Dates a Node that was Unknown before the record began.
    fn marked_at(&self, standing: &Standing) -> Option<Since> {
        let ready = self.judge.node(&standing.node.name)?.ready.as_ref()?;
        let at = Timestamp::from_microsecond(ready.transition?).ok()?;
        (ready.status == ReadyStatus::Unknown).then_some(Since::Stored(at))
    }

    /// Returns the account of a node that is not up, as `/v1` has it.
    pub(crate) fn report(&self, standing: &Standing) -> Option<v1::Account> {
        self.of(standing).report(self.now, self.wall)
    }
}

impl Since {
    pub(crate) fn age(self, now: Moment, wall: Timestamp) -> Duration {
        match self {
            Self::Stored(at) => wall.duration_since(at).try_into().unwrap_or_default(),
            Self::Seen(at) => now.since(at),
        }
    }
}

impl Dated {
    pub(crate) fn report(&self, now: Moment, wall: Timestamp) -> Option<v1::Account> {
        let account = &self.account;
        let health = match account.health {
            Health::Up => return None,
            Health::Impaired => v1::Health::Impaired,
            Health::Suspect => v1::Health::Suspect,
            Health::Down => v1::Health::Down,
        };
        let (awaits, next) = awaited(account.awaits, account.cause);
        Some(v1::Account {
            health,
            verdict: account.verdict.to_string(),
            cause: account.cause.map_or("", Cause::as_str).to_owned(),
            for_ms: self.since.map(|since| ms(since.age(now, wall))),
            plan: account.plan.map_or("", Plan::as_str).to_owned(),
            cost: self.cost.as_deref().cloned(),
            cost_summary: self.cost.as_deref().map(Cost::describe),
            marked: marked(account.done),
            awaits: awaits.to_owned(),
            awaits_ms: account.until.map(|until| ms(until.since(now))),
            summary: match account.awaits {
                Awaits::Nothing => String::new(),
                Awaits::Write if account.done == Done::Replicas => {
                    format!("its pods are being marked, and then its Node; {next}")
                }
                _ if account.done == Done::Replicas && !self.has_marked_pod => {
                    format!("no pod is marked so far; {next}")
                }
                _ => format!("{}; {next}", done(account.done)),
            },
        })
    }
}

fn cause(incident: &Incident) -> Option<Cause> {
    (Cause::ALL.into_iter()).find(|cause| cause.as_str() == incident.cause)
}

/// Kubernetes may have marked the Node before swimlet's verdict was due.
pub(crate) fn verdict(incident: &Incident) -> Option<Verdict> {
    let own = (Verdict::WRITTEN.into_iter()).find(|verdict| verdict.as_str() == incident.verdict);
    own.or_else(|| cause(incident).map(Cause::verdict))
}

pub(crate) const fn marked(done: Done) -> Marked {
    match done {
        Done::Node | Done::NodeByAnother => Marked::Node,
        Done::Replicas => Marked::Replicas,
        Done::Nothing | Done::WouldMarkReplicas | Done::WouldMarkNode => Marked::No,
    }
}

const fn done(done: Done) -> &'static str {
    match done {
        Done::Nothing => "not marked",
        Done::WouldMarkReplicas => "not marked in observe mode, where its replicas would be",
        Done::WouldMarkNode => "not marked in observe mode, where its Node would be",
        Done::Replicas => "only its replicas are marked",
        Done::Node => "marked Ready=Unknown by swimlet",
        Done::NodeByAnother => "marked Ready=Unknown, but not by swimlet",
    }
}

/// Returns the name in `/v1`, and the words.
const fn awaited(awaits: Awaits, cause: Option<Cause>) -> (&'static str, &'static str) {
    match awaits {
        Awaits::Nothing => ("", ""),
        Awaits::Evidence => ("evidence", "waiting for more evidence"),
        Awaits::Leader => ("leader", "waiting for a leader with a current view"),
        Awaits::Objection => ("objection", "waiting for its kubelet's chance to object"),
        Awaits::Release(Rule::Hold) => (v1::Account::HOLD, "waiting for the end of its hold"),
        Awaits::Release(Rule::Paused) => ("pause", "waiting for the end of the pause"),
        Awaits::Release(Rule::SharedCause) => {
            ("shared_cause", "waiting for the end of a shared cause")
        }
        Awaits::Release(Rule::HangLimit) => (
            "breaker",
            "waiting for its grace period, because too many hosts hang",
        ),
        Awaits::Release(_) => (
            "breaker",
            "waiting for a circuit breaker, or a silent kubelet",
        ),
        Awaits::Delay if matches!(cause, Some(Cause::Hang)) => (
            v1::Account::DELAY,
            "waiting for its grace period and the node mark delay",
        ),
        Awaits::Delay => (
            v1::Account::DELAY,
            "waiting for the end of the node mark delay",
        ),
        Awaits::Write => ("write", "waiting for the API server"),
        Awaits::Return => ("return", "waiting for its return"),
        Awaits::Revert => ("revert", "it is back, and its kubelet has yet to report"),
    }
}
