//! The tick: takes the census, gathers evidence, evaluates nodes and emits notices.

use std::collections::BTreeMap;

use swimlet_protocol::{Moment, Zone};

use super::Judge;
use crate::asking::requester;
use crate::asking::takeover::leads_from_silent_host;
use crate::asking::verifiers::rotate;
use crate::constants::{
    ANSWER_WITHIN, ASK_UNHEARD_AFTER, CONTROL_BURST, DIRECT_CHECK_INTERVAL, ECHO_WITHIN,
    FAST_ROUNDS_FOR, FEW_SUSPICIONS_MAX, HANG_COUNTS_FOR, HEARD_WITHIN, SEVERAL, TICK_IDLE,
    TICK_MARKED, TICK_OPEN,
};
use crate::evidence::nodes::Slot;
use crate::evidence::state::Node;
use crate::evidence::suspicion::{Extent, Suspicion};
use crate::facts::view::{Awaited, View};
use crate::interface::output::{Notice, Output};
use crate::interface::verdict::Verdict;
use crate::interface::wait::Wait;
use crate::time::Happened;

impl Judge {
    pub(super) fn tick(&mut self) {
        let sweeps = self.scheduler.begin_tick(self.now);
        if sweeps {
            self.sweep();
        }
        self.leases
            .set_limit(self.now, self.world.nodes.len(), self.delay);
        self.confirm_silences();
        // Leaving an API server aborts slow writes. While it answers slowly, that would cost the lead.
        if self.echoes.slowest(self.now).is_zero()
            && !self.leases.are_slow(self.now)
            && let Some(host) = self.api_hosts.update(self.now, &self.world.nodes)
        {
            self.outbox.push(Output::ApiHostSilent(host));
        }
        self.take_census();
        self.update_proofs();
        self.verify();
        let is_backed_up = self.request_heartbeats();
        let due = self.nodes_to_evaluate(sweeps);
        for slot in &due {
            self.evaluate(*slot);
        }
        self.report_suspects();
        self.report_changes();
        let next = if is_backed_up {
            self.now + TICK_OPEN
        } else if due.is_empty() {
            self.now + TICK_IDLE
        } else {
            next_deadline(&self.view())
        };
        self.scheduler.end_tick(next, self.census.open);
        self.scheduler.postpone(self.now + self.delay.pause());
        if self.census.is_mostly_marked() {
            self.scheduler.postpone(self.now + TICK_MARKED);
        }
    }

    /// The work that is done once per second.
    fn sweep(&mut self) {
        let now = self.now;
        let members = &mut self.world.members;
        members.retain(|_, contact| !contact.is_known() || contact.is_remembered(now));
        (self.world.hang_marks).retain(|_, at| now.since(*at) < HANG_COUNTS_FOR);
        self.leadership.expire_lost_hosts(now, &self.world.nodes);
        if self.leadership.is_leader() {
            self.suspect_unheard();
        }
        let reverts = self.reverts.take_notices(now);
        for notice in &reverts {
            if let Notice::TakenBack { node } = notice
                && let Some(node) = self.world.nodes.get_mut(node)
            {
                node.revert_reported_at = Some(now);
            }
        }
        self.announce(reverts);
        self.leases.renew_budget(now, &self.world.nodes);
        let orphans = self.orphans.take_notices(now, &self.world);
        self.announce(orphans);
    }

    /// Opens a suspicion for each agent that has not been heard recently. It may have failed while no
    /// aggregator ran, or together with all its observers. Its silence counts from now.
    ///
    /// A node whose agent never joined is suspected only while its kubelet does not echo, or is not bound to, to see
    /// whether its host answers.
    fn suspect_unheard(&mut self) {
        let (now, view) = (self.now, self.view());
        let is_late = |node: &Node| {
            let watched_since = view.counts_from(node, Awaited::Proof);
            if node.had_agent(now) {
                now.since(node.contact.heard_at().at_least(watched_since)) > HEARD_WITHIN
            } else if node.requests.must_echo() {
                let asked_at = node.requests.open_since();
                asked_at.is_some_and(|at| now.since(at) > ECHO_WITHIN)
            } else {
                view.needs_proof(node) && now.since(watched_since) >= ASK_UNHEARD_AFTER
            }
        };
        let nodes = &self.world.nodes;
        let is_cleared =
            |node: &Node| node.suspicion.is_some() && !node.had_agent(now) && !is_late(node);
        let cleared = nodes.select_unsorted(is_cleared);
        let unheard = nodes.select(|node| is_unsuspected(node) && is_late(node));
        for slot in cleared {
            self.world.nodes[slot].suspicion = None;
        }
        for slot in unheard {
            let me = self.config.me;
            self.open_suspicion(slot).accuse(me, now);
        }
    }

    /// Records which nodes two hosts find silent, and restarts the evidence where heartbeats that
    /// contradicted it have stopped.
    fn confirm_silences(&mut self) {
        let (now, view) = (self.now, self.view());
        let silent = self.world.nodes.select_unsorted(|node| {
            let answered_at = node.suspicion.as_ref().and_then(Suspicion::tls_answered_at);
            node.confirmed_at().is_none()
                && !answered_at.is_within(now, DIRECT_CHECK_INTERVAL + TICK_IDLE)
                && view.silence_began(node).is_some()
        });
        let stopped = self.world.nodes.select_unsorted(|node| {
            // A revert sets both times at once, and the kubelet may have died right after it.
            let is_objection = |at| at >= node.objections.voided_at();
            node.suspicion.is_some()
                && node.heartbeats.last_heartbeat().is_some_and(is_objection)
                && view.unanswered(node).is_silent_by(Wait::Witness)
        });
        for slot in silent {
            self.world.nodes[slot].open_suspicion(now).confirm(now);
        }
        for slot in stopped {
            let node = &mut self.world.nodes[slot];
            let last_heartbeat = node.after_heartbeats(Moment::ORIGIN);
            node.objections.void_evidence(last_heartbeat);
            if node.objections.trust_witnesses() {
                // It was verified at the slow rate while its kubelet answered.
                node.open_suspicion(now).verify_at_full_rate(now);
            }
        }
    }

    /// Takes a new census, and passes it to the parts that depend on it.
    fn take_census(&mut self) {
        let (now, before) = (self.now, self.census.seen);
        self.census = self.world.census(now, self.census.population());
        self.breakers
            .update(now, before, &self.census, &self.world.nodes);
        let extent = match self.census.failed_recently {
            _ if self.census.is_mass_failure() => Extent::Many,
            SEVERAL.. => Extent::Several,
            _ => return,
        };
        for node in self.world.nodes.values_mut() {
            if node.failed_recently(now) {
                node.open_suspicion(now).widen(extent);
            }
        }
        if extent == Extent::Many && self.leadership.is_leader() && self.census.several_zones {
            self.suspect_failing_zones();
        }
    }

    /// If most of a zone is failing, verifies the rest of it at once. Most of their observers failed
    /// too, and the next probe from a live one may be seconds away.
    fn suspect_failing_zones(&mut self) {
        let now = self.now;
        let mut zones: BTreeMap<&Zone, ZoneFailure> = BTreeMap::new();
        let nodes = &self.world.nodes;
        for node in nodes.values().filter(|node| node.is_monitored(now)) {
            let zone = zones.entry(&node.seen.zone).or_insert(ZoneFailure {
                nodes: 0,
                failing: 0,
                since: now,
            });
            zone.nodes += 1;
            if let Some(suspicion) = &node.suspicion
                && node.failed_recently(now)
                && !node.is_marked()
            {
                zone.failing += 1;
                zone.since = zone.since.min(suspicion.opened_at());
            }
        }
        zones.retain(|name, zone| !name.is_unknown() && zone.failing * 2 > zone.nodes);
        let is_unheard = |node: &Node| {
            let is_silent = |zone: &ZoneFailure| !node.contact.heard_at().is_after(zone.since);
            node.is_monitored(now)
                && is_unsuspected(node)
                && zones.get(&node.seen.zone).is_some_and(is_silent)
        };
        for slot in nodes.select_unsorted(is_unheard) {
            self.open_suspicion(slot);
        }
    }

    /// Sends the verification round and the quorum check that are due, and reports silent hosts of
    /// other aggregators.
    fn verify(&mut self) {
        let (now, leader) = (self.now, self.leadership.is_leader());
        self.takeover
            .flag_hosts(now, self.config.me, leader, &mut self.world);
        if std::mem::take(&mut self.has_new_members) {
            // A new member may be the only observer that reaches a suspect.
            for node in self.world.nodes.values_mut() {
                node.observers.is_stale |= node.suspicion.is_some();
            }
        }
        self.rounds.expire(now);
        self.rounds.pace.renew(now);
        if (leader && self.census.open > 0) || self.takeover.has_suspects() {
            self.expire_rounds();
            let plan = self.rounds.plan(&self.view(), self.delay);
            self.rounds
                .start(now, &plan, &mut self.world.nodes, &mut self.outbox);
            if let Some(agents) = self.rounds.plan_quorum_check(&self.view()) {
                self.rounds
                    .start_quorum_check(now, &agents, &mut self.outbox);
            }
        }
        let silent = self.takeover.silent_hosts(&self.view());
        self.takeover.report(silent, &mut self.outbox);
    }

    /// Expires the rounds of the undecided suspicions that have waited too long for their turn. A node whose
    /// replicas are marked needs no recent rounds until its delay is about to end.
    fn expire_rounds(&mut self) {
        let needs_rounds = |node: &Node| {
            let left = node.marks.pods().map(|mark| self.delay_left(node, mark));
            node.suspicion.is_some() && node.is_undecided() && left <= Some(ANSWER_WITHIN)
        };
        for slot in self.world.nodes.select_unsorted(needs_rounds) {
            if let Some(suspicion) = &mut self.world.nodes[slot].suspicion {
                suspicion.expire_rounds(self.now);
            }
        }
    }

    /// Updates how far missing echoes can be trusted, and sends the heartbeat requests that are due.
    /// Returns whether some must wait for the Kubernetes client.
    fn request_heartbeats(&mut self) -> bool {
        let now = self.now;
        let mut is_backed_up = false;
        self.echoes.expire(now);
        self.requester
            .check_controls(now, &self.world.nodes, &mut self.echoes);
        self.echoes.check_control_plane(now, &self.world.nodes);
        if leads_from_silent_host(&self.view()) {
            self.echoes.note_live_suspect(now, true);
        }
        if self.leadership.is_leader() && !self.breakers.is_paused() && self.api.works() {
            for _ in 0..CONTROL_BURST {
                let Some(control) = self.requester.next_control(&self.view()) else {
                    break;
                };
                let node = &mut self.world.nodes[control];
                if !self.requester.send_control(now, node, &mut self.outbox) {
                    break;
                }
            }
            let suspects = requester::suspects(&self.view());
            let room = self.requester.room(&self.view(), self.delay);
            is_backed_up = suspects.len() > room;
            for suspect in suspects.into_iter().take(room) {
                let node = &mut self.world.nodes[suspect];
                if !self.requester.ask(now, node, &mut self.outbox) {
                    break;
                }
            }
            self.request_through_nodes();
        }
        self.echoes.take_samples(now, &self.world.nodes);
        if is_backed_up {
            self.echoes.await_burst(&self.world.nodes);
        }
        is_backed_up
    }

    /// The nodes whose verdict may change. Their order rotates, so that the limited Lease reads do
    /// not always go to the same names.
    fn nodes_to_evaluate(&self, sweeps: bool) -> Vec<Slot> {
        let (now, view) = (self.now, self.view());
        let mut due = self.world.nodes.select(|node| {
            (sweeps && !node.is_steady(now))
                || node.needs_evaluation()
                || node.lacks_proof()
                // The Lease read that a decision needs is fresh for only a second.
                || (self.api.is_only_detector() && node.heartbeats.missed_two_periods(now))
                || view.overdue_since(node).is_some()
                || !matches!(node.last().verdict, Verdict::Alive | Verdict::Unmonitored)
        });
        rotate(&mut due, self.rounds.turn());
        due
    }

    /// Reports changes of the circuit breakers and the regime, and steps down if necessary.
    fn report_changes(&mut self) {
        let (now, seen) = (self.now, self.census.seen);
        // Until then, not every live agent has been heard.
        let warmed_up = now.since(self.view().running_since) > HEARD_WITHIN;
        let notices = self
            .breakers
            .take_notices(now, warmed_up, &self.census, &self.world.nodes);
        let own_host = self.world.host_node(self.config.me);
        self.breakers
            .attribute(now, &self.census, &self.world.nodes, own_host);
        self.announce(notices);
        let is_leader = self.leadership.is_leader();
        if self.api.take_unsafe_leases_warning(is_leader) {
            self.outbox.notify([Notice::UnsafeLeases]);
        }
        // If requests work and no suspect echoes, no larger side exists that another could lead.
        let others_are_dead = self.echoes.worked_recently(now) && !self.echoes.is_partitioned(now);
        if let Some(reason) =
            self.leadership
                .check_step_down(now, seen, warmed_up, others_are_dead, &self.world)
        {
            self.echoes.note_step_down(now);
            self.outbox.push(Output::StepDown { reason });
        }
    }
}

/// Whether the node's agent should be running, and the node is not suspected yet.
fn is_unsuspected(node: &Node) -> bool {
    node.suspicion.is_none() && !node.contact.has_left()
}

/// How many of a zone's nodes are failing, and since when.
struct ZoneFailure {
    nodes: usize,
    failing: usize,
    since: Moment,
}

/// When the open suspicions need the next tick, if no input arrives.
fn next_deadline(view: &View<'_>) -> Moment {
    let now = view.now;
    let mut next = now + TICK_IDLE;
    // The next round of a suspicion that this aggregator does not verify stays overdue.
    let is_verified = |suspicion: &&Suspicion| view.verifies(suspicion);
    for node in view.world.nodes.values() {
        if is_urgent(node, now) {
            if view.census.open > FEW_SUSPICIONS_MAX {
                // With so many suspicions, some round is always about to be due.
                return now + TICK_OPEN;
            }
            next = next.min(now + TICK_OPEN);
        }
        if let Some(suspicion) = node.suspicion.as_ref().filter(is_verified) {
            next = next.min(suspicion.next_round_at());
        }
    }
    next
}

/// Whether the node may reach its failure threshold, or its replicas be restored, at any moment.
fn is_urgent(node: &Node, now: Moment) -> bool {
    let suspicion = node.suspicion.as_ref();
    let fast =
        suspicion.is_some_and(|suspicion| now.since(suspicion.fast_since()) < FAST_ROUNDS_FOR);
    (fast && !node.is_marked() && !node.contact.has_left()) || node.restore.is_imminent(now)
}
