//! Gives the [`Account`] of a node.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use super::Judge;
use super::gate::Gate;
use crate::constants::{IN_TREE_GRACE, ROUNDS_MIN};
use crate::evidence::self_checks::ProofStatus;
use crate::evidence::state::{Node, WriteState};
use crate::facts::Facts;
use crate::interface::account::{Account, Awaits, Cause, Done, Health, Missing};
use crate::interface::config::Step;
use crate::interface::explain::Found;
use crate::interface::table::{Agent, Heartbeats, Port};
use crate::interface::verdict::{Rule, Verdict};
use crate::interface::wait::Wait;
use crate::rules::Ruling;
use crate::rules::holds::{self, ChanceToObject};

/// A host falls silent within this time of its agent's exit: systemd waits so long for a service to stop.
const SHUTDOWN_TAKES: Duration = Duration::from_secs(90);

impl Judge {
    /// Returns how long the node's kubelet has sent no heartbeat that this judge has seen.
    #[must_use]
    pub fn silent_for(&self, name: &NodeName) -> Option<Duration> {
        let last = self.heard_from_kubelet(name);
        let unreported = self.unreported_for(name)?;
        Some(last.map_or(unreported, |at| unreported.min(self.now.since(at))))
    }

    /// Returns when this judge last saw a heartbeat of the node's kubelet.
    #[must_use]
    pub fn heard_from_kubelet(&self, name: &NodeName) -> Option<Moment> {
        self.world.nodes.get(name)?.heartbeats.last_heartbeat()
    }

    /// Returns whether the node has had a [`crate::Notice::TakenBack`], and no peer has reached it since.
    #[must_use]
    pub fn has_unexplained_revert(&self, name: &NodeName) -> bool {
        let node = self.world.nodes.get(name);
        node.is_some_and(|node| node.revert_reported_at > node.reached_at())
    }

    /// Whether the node's account needs its ruling. Most nodes' does not, which saves most of the time.
    pub(super) fn needs_attention(&self, node: &Node) -> bool {
        !is_quiet(node)
            || node.is_unknown()
            || node.checks.is_failing()
            || self.proof_status(node.name()) == ProofStatus::Failing
    }

    pub(super) fn account(&self, node: &Node, found: Option<&Found>) -> Account {
        let (last, done) = (node.last().verdict, done(node));
        let failure = found.filter(|found| points_to_failure(found));
        let had_failed = last.reason().is_some() || last == Verdict::Withheld;
        // A verdict stays until the next is due, so the current evidence may have overtaken it.
        let newer = found.filter(|_| had_failed && failure.is_none());
        let has_failed = had_failed && newer.is_none();
        let health = if has_failed || node.is_unknown() || failure.is_some_and(is_witnessed) {
            Health::Down
        } else if failure.is_some() || (last == Verdict::Alive && node.suspicion.is_some()) {
            Health::Suspect
        } else if is_quiet(node) || newer.is_some_and(|found| found.verdict == Verdict::Alive) {
            Health::Up
        } else {
            Health::Impaired
        };
        let verdict = match (node.marks.write(), failure.or(newer)) {
            (Some(write), _) if done == Done::Node => write.verdict,
            (_, Some(found)) if had_failed || last == Verdict::Alive => found.verdict,
            (_, Some(found)) if health == Health::Down => found.verdict,
            _ => last,
        };
        let awaits = match (done, failure) {
            (Done::Node | Done::NodeByAnother, None) if node.back_since().is_some() => {
                Awaits::Revert
            }
            (Done::Node | Done::NodeByAnother, _) => Awaits::Return,
            _ if matches!(health, Health::Up | Health::Impaired) => Awaits::Nothing,
            (Done::WouldMarkNode, _) => Awaits::Return,
            _ if node.marks.pending().is_some() => Awaits::Write,
            (_, Some(found)) if found.is_due && found.verdict.reason().is_some() => node.awaits,
            _ if has_failed && last == Verdict::Withheld && node.last().rule != Rule::Overtaken => {
                Awaits::Release(node.last().rule)
            }
            _ => Awaits::Evidence,
        };
        let left = match awaits {
            Awaits::Delay => node.marks.pods().map(|mark| self.delay_left(node, mark)),
            Awaits::Evidence => failure.and_then(time_missing),
            _ => None,
        };
        let began = failure.map(|found| found.evidence.began);
        Account {
            health,
            verdict,
            cause: failure.and_then(|found| cause(node, found)),
            began,
            plan: node.plan(began),
            done,
            awaits,
            until: left.map(|left| self.now + left),
        }
    }

    /// Names what a mark that is due waits for.
    pub(super) fn awaited(&self, node: &Node, facts: &Facts, mark: Ruling, gate: Gate) -> Awaits {
        match gate {
            Gate::Unchanged => Awaits::Return,
            Gate::Suppress(rule) => Awaits::Release(rule),
            Gate::AwaitQuorum => Awaits::Release(Rule::BrakeMinority),
            Gate::Delay => Awaits::Delay,
            Gate::Settle => Awaits::Leader,
            Gate::AwaitRenewal => Awaits::Objection,
            Gate::Wait if !self.may_write(node, facts, Some(mark), Step::Replicas) => {
                Awaits::Leader
            }
            Gate::Wait if holds::chance_to_object(facts, mark) != ChanceToObject::Given => {
                Awaits::Objection
            }
            Gate::Wait | Gate::Open | Gate::ReadLease | Gate::MarkPods | Gate::AwaitPods => {
                Awaits::Write
            }
        }
    }
}

/// Lists the evidence that a ruling for a failure still needs.
pub(super) fn missing(facts: &Facts, ruling: Ruling) -> Vec<Missing> {
    if ruling.is_due || ruling.verdict.reason().is_none() {
        return Vec::new();
    }
    if ruling.rule == Rule::HeartbeatExpired {
        return vec![Missing::Expiry];
    }
    let host_answers = matches!(facts.peers.port, Port::Refuses | Port::AcceptsOnly)
        || ruling.agent(facts) == Agent::Answers;
    let (time, limit) = if host_answers {
        (Missing::Grace(IN_TREE_GRACE), IN_TREE_GRACE)
    } else {
        (Missing::Threshold(facts.threshold), facts.threshold)
    };
    let wait = match ruling.verdict {
        Verdict::Unreachable => Wait::Witness,
        _ => Wait::Full,
    };
    let parts = [
        (facts.peers.rounds < ROUNDS_MIN).then_some(Missing::Rounds),
        (!ruling.silence.has_lasted(limit)).then_some(time),
        (ruling.needs_silence(facts)).then_some(Missing::Silence(wait)),
    ];
    let mut missing = Vec::from_iter(parts.into_iter().flatten());
    if missing.is_empty() {
        missing.push(Missing::LeaseRead);
    }
    missing
}

fn time_missing(found: &Found) -> Option<Duration> {
    found.missing.iter().find_map(|missing| match missing {
        Missing::Threshold(time) | Missing::Grace(time) => {
            time.checked_sub(found.evidence.duration)
        }
        _ => None,
    })
}

fn is_quiet(node: &Node) -> bool {
    matches!(node.last().verdict, Verdict::Alive | Verdict::Unmonitored) && node.suspicion.is_none()
}

/// Whether the evidence is that of a failure, complete or not, and no heartbeat has refuted it.
fn points_to_failure(found: &Found) -> bool {
    let is_failure = found.verdict.reason().is_some();
    (is_failure && found.is_due)
        || ((is_failure || found.verdict == Verdict::Unverifiable)
            && found.evidence.heartbeats != Heartbeats::Moving)
}

/// Whether witnesses get no packet from the host. A mark may need minutes more.
fn is_witnessed(found: &Found) -> bool {
    matches!(found.evidence.port, Port::Silent | Port::NeverReachable)
        && found.evidence.rounds >= ROUNDS_MIN
}

fn done(node: &Node) -> Done {
    let is_observed = (node.marks.write()).is_some_and(|it| it.state == WriteState::WouldWrite);
    match node.marks.pods() {
        _ if node.has_own_unknown() => Done::Node,
        _ if node.is_unknown() => Done::NodeByAnother,
        _ if is_observed => Done::WouldMarkNode,
        Some(mark) if mark.is_enforced => Done::Replicas,
        Some(_) => Done::WouldMarkReplicas,
        None => Done::Nothing,
    }
}

fn cause(node: &Node, found: &Found) -> Option<Cause> {
    let evidence = &found.evidence;
    let left_at = node.contact.left_at();
    let has_just_left = left_at.is_some_and(|at| evidence.began.since(at) <= SHUTDOWN_TAKES);
    Some(match found.verdict {
        _ if (evidence.agent, evidence.port) == (Agent::Silent, Port::AcceptsOnly) => Cause::Hang,
        Verdict::Unreachable if node.is_shutting_down() || has_just_left => Cause::Shutdown,
        Verdict::Unreachable => Cause::Silent,
        Verdict::KubeletDown => Cause::Kubelet,
        Verdict::ApiCutOff => Cause::Api,
        _ => return None,
    })
}
