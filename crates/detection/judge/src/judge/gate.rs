//! What a mark that is due must still wait for, in order.

use swimlet_protocol::Moment;

use super::Judge;
use crate::asking::takeover::explains_disruption;
use crate::asking::verifiers;
use crate::constants::{IN_TREE_GRACE, RENEWAL_SEEN_WITHIN};
use crate::evidence::state::{Node, Write, WriteState};
use crate::facts::view::Awaited;
use crate::facts::{Disruptions, Facts, Limits, Reachability};
use crate::interface::config::Step;
use crate::interface::table::Agent;
use crate::interface::verdict::Rule;
use crate::rules::holds::{self, ChanceToObject, Quorum};
use crate::rules::{self, Ruling};
use crate::time::{Happened, latest};

/// What must happen before a failed node is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    /// Nothing: the node can be marked. Only its replicas are, unless the Node is due and waits for no pod.
    Open,
    /// A wait has not ended yet.
    Wait,
    /// The Node is Unknown already, or has no Ready condition to change.
    Unchanged,
    /// A circuit breaker, hold or pause suppresses the mark, and operators are notified.
    Suppress(Rule),
    /// The replicas are marked, and the Node's delay has not ended.
    Delay,
    /// The replicas are marked, and the Node waits longer than they do after a disruption.
    Settle,
    /// The quorum check must succeed first, or the kubelet must be silent.
    AwaitQuorum,
    /// The kubelet may have seen no request, so its next Lease renewal is awaited.
    AwaitRenewal,
    /// The Lease must be read first.
    ReadLease,
    /// Nothing but the node's other pods, which are to be marked now.
    MarkPods,
    /// The pod controller is marking them.
    AwaitPods,
}

impl Judge {
    /// Returns the first unmet precondition for marking the node.
    pub(super) fn gate(&self, node: &Node, facts: &Facts, mark: Ruling) -> Gate {
        debug_assert!(mark.is_mark());
        if !node.can_become_unknown() {
            return Gate::Unchanged;
        }
        let step = next_step(node);
        if !may_decide(self.now, node, facts, mark)
            || !self.may_write(node, facts, Some(mark), Step::Replicas)
        {
            return Gate::Wait;
        }
        let limits = self.view().limits(node, mark.silence.began());
        if let Some(rule) = self.suppressed_by(node, facts, &limits, mark) {
            return Gate::Suppress(rule);
        }
        if step == Step::Node && self.delay_for(node, facts, mark).is_some() {
            return Gate::Delay;
        }
        if step == Step::Node && !self.is_settled_for_node(node, facts, Some(mark)) {
            return Gate::Settle;
        }
        let waits_for_pods = step == Step::Node && self.waits_for_pods(node);
        if waits_for_pods && node.marks.is_marking_all_pods() {
            return Gate::AwaitPods;
        }
        if holds::quorum(facts, &limits, mark) == Quorum::Unconfirmed {
            return Gate::AwaitQuorum;
        }
        let watched = node.profile.timing(step).lease_window;
        match holds::chance_to_object(facts, mark) {
            ChanceToObject::AwaitsEcho => Gate::Wait,
            ChanceToObject::AwaitsRenewal => Gate::AwaitRenewal,
            ChanceToObject::Given if self.may_renew_unseen(node, facts) => Gate::AwaitRenewal,
            ChanceToObject::Given if !node.heartbeats.has_fresh_read(self.now, watched) => {
                Gate::ReadLease
            }
            ChanceToObject::Given if waits_for_pods => Gate::MarkPods,
            ChanceToObject::Given => Gate::Open,
        }
    }

    /// Whether a silent host stayed Ready through a grace period before this leader's election, as it does if it
    /// renews a default Lease. Only a leader reads Leases, so this one must wait until a renewal is due.
    fn may_renew_unseen(&self, node: &Node, facts: &Facts) -> bool {
        let predates_election = |confirmed_at| {
            let silence = self.view().silence(node, Awaited::Answer, confirmed_at);
            (self.leadership.elected_at()).is_after(silence.began() + IN_TREE_GRACE)
        };
        node.confirmed_at().is_some_and(predates_election)
            && node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN)
            && !facts.kubelet.missed_renewal
    }

    /// Returns the rule that forbids further writes on an earlier decision, if any.
    pub(super) fn rule_against(
        &self,
        node: &Node,
        decision: Write,
        facts: &Facts,
        ruling: Option<Ruling>,
    ) -> Option<Rule> {
        let is_alike = |ruling: &Ruling| {
            (ruling.verdict, ruling.is_for_hang()) == (decision.verdict, decision.is_for_hang)
        };
        let Some(mark) = ruling.filter(|ruling| ruling.is_due && is_alike(ruling)) else {
            return Some(Rule::Overtaken);
        };
        let had_chance = match holds::chance_to_object(facts, mark) {
            ChanceToObject::Given => true,
            // A request sent after the decision does not withdraw it, while its zone's sample is unanswered.
            ChanceToObject::AwaitsEcho => {
                node.requests.asked_at().is_after(decision.at) && self.echoes.has_sample_for(node)
            }
            ChanceToObject::AwaitsRenewal => false,
        };
        let is_overtaken = !node.can_become_unknown()
            || !self.may_write(node, facts, ruling, Step::Replicas)
            || !had_chance;
        self.suppressed_by(
            node,
            facts,
            &self.view().limits(node, mark.silence.began()),
            mark,
        )
        .or(is_overtaken.then_some(Rule::Overtaken))
    }

    pub(super) fn suppressed_by(
        &self,
        node: &Node,
        facts: &Facts,
        limits: &Limits,
        mark: Ruling,
    ) -> Option<Rule> {
        let view = self.view();
        // A zone whose hosts are all dead cannot confirm anything.
        let may_be_alive = |host: &Node| {
            !host.contact.has_left()
                && !host.is_marked()
                && !rules::judge(&view.facts(host))
                    .is_some_and(|it| it.is_mark() && !it.is_for_hang())
        };
        holds::suppressed_by(facts, limits, mark, || {
            view.zones_confirm(node, &verifiers::voting_zones(&view, node, may_be_alive))
        })
    }

    /// Whether this process leads, and its view is current enough for this step.
    pub(super) fn may_write(
        &self,
        node: &Node,
        facts: &Facts,
        ruling: Option<Ruling>,
        step: Step,
    ) -> bool {
        let settling = node.profile.timing(step).settling;
        let is_recent = |at: Option<Moment>| at.is_younger(self.now, settling);
        let disrupted_at = latest([self.leadership.elected_at(), self.api.recovered_at()]);
        let recent = Disruptions {
            stall: is_recent(latest([self.resumed_at, node.resumed_at()])),
            election_or_outage: is_recent(disrupted_at),
            node_explains_it: explains_disruption(self.now, node, step),
            lost_quorum: is_recent(self.breakers.quorum_regained_at()),
        };
        self.leadership.is_leader()
            && self.api.is_current()
            && !holds::stale_view(facts, recent, ruling)
    }
}

/// The step whose waits apply to the node's next decision.
fn next_step(node: &Node) -> Step {
    if node.marks.is_marking_pods() {
        Step::Node
    } else {
        Step::Replicas
    }
}

/// There is one decision at a time. After a refused write, an agent's report must be newer than the
/// refusal.
fn may_decide(now: Moment, node: &Node, facts: &Facts, mark: Ruling) -> bool {
    let agent_reports = facts.peers.reachability == Reachability::AgentAnswers
        && mark.agent(facts) == Agent::Answers;
    let has_news = |since| !agent_reports || node.contact.heard_at().is_after(since);
    node.marks.write().is_none_or(|Write { at, state, .. }| {
        matches!(state, WriteState::RetryAt(from) if now >= from && has_news(at))
    })
}
