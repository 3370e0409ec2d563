//! Member state transitions: from accusations and verdicts, and their effects on the other parts.

use swimlet_protocol::{Generation, Incarnation, MemberKey, MemberState, Moment};

use super::Mesh;
use crate::api::Event;
use crate::constants::{FORGET_AFTER, PLACE_KEPT};
use crate::dissemination::send_to;
use crate::suspicion::{Accusation, Assessment};

impl Mesh {
    pub(super) fn on_accusation(
        &mut self,
        now: Moment,
        accuser: MemberKey,
        subject: MemberKey,
        accusation: Accusation,
    ) {
        if self
            .suspicions
            .record(accuser, subject, accusation, &self.table, &mut self.rt)
        {
            self.rt.timers.sweep_soon(now);
            self.evaluate(now, subject);
        }
    }

    /// Records that `accuser` misses the subject now, at its current incarnation.
    pub(super) fn suspect(&mut self, now: Moment, accuser: MemberKey, subject: MemberKey) {
        if let Some((_, incarnation, _)) = self.table.version_and_state(subject) {
            let accusation = Accusation {
                state: MemberState::Suspect,
                incarnation,
                made_at: now,
            };
            self.on_accusation(now, accuser, subject, accusation);
        }
    }

    /// Voids all accusations against a member that answered. One that is Down must also refute
    /// that, so that all members can tell which state is the later one.
    pub(super) fn clear_suspicion(&mut self, now: Moment, subject: MemberKey) {
        self.suspicions.remove(subject, &mut self.rt.timers);
        match self.table.state(subject) {
            Some(MemberState::Suspect) => {
                self.set_state(now, subject, MemberState::Alive, Some(subject))
            }
            Some(MemberState::Down) => self.notify(subject, MemberState::Down),
            _ => {}
        }
    }

    /// Updates a member's state to match the accusations against it.
    pub(super) fn evaluate(&mut self, now: Moment, subject: MemberKey) {
        let (me, timers) = (self.local.key(), &mut self.rt.timers);
        match self
            .suspicions
            .assess(now, subject, me, &self.table, timers)
        {
            Some(Assessment::Alive) if self.table.state(subject) == Some(MemberState::Suspect) => {
                self.set_state(now, subject, MemberState::Alive, None);
            }
            Some(Assessment::Suspect { expired }) => {
                self.set_state(now, subject, MemberState::Suspect, None);
                if expired {
                    self.set_state(now, subject, MemberState::Down, None);
                }
            }
            Some(Assessment::Left) => self.set_state(now, subject, MemberState::Left, None),
            Some(Assessment::Alive) | None => {}
        }
    }

    /// Refutes a suspicion of this member, or an incarnation of it that is higher than its own.
    pub(super) fn refute(&mut self, now: Moment, accused_at: Incarnation) {
        if self.local.refute(now, accused_at, &mut self.rt) {
            self.prober.worsen_health();
            let update = self.local.announcement();
            self.gossip
                .push(now, self.local.key(), update.clone(), &mut self.rt.timers);
            send_to(
                &self.links.peers().collect::<Vec<_>>(),
                vec![update],
                &mut self.rt,
            );
        }
    }

    /// Applies a verdict of the local judge.
    pub(super) fn on_verdict(
        &mut self,
        now: Moment,
        subject: MemberKey,
        generation: Generation,
        down: bool,
    ) {
        if !self.local.is_aggregator() {
            self.rt.stats.dropped_role += 1;
            return;
        }
        let Some(member) = self
            .table
            .member_in_generation(subject, generation, &mut self.rt.stats)
        else {
            return;
        };
        match (member.state, down) {
            (MemberState::Alive | MemberState::Suspect, true) => {
                self.set_state(now, subject, MemberState::Down, Some(self.key()));
            }
            (MemberState::Down, false) => {
                // The higher incarnation shows all members which of the two verdicts is later.
                let incarnation = Incarnation(member.incarnation.0.saturating_add(1));
                self.apply_refutation(now, subject, incarnation);
                self.set_state(now, subject, MemberState::Alive, Some(self.key()));
            }
            _ => {}
        }
    }

    /// Raises a member's incarnation on the authority of the member itself or an aggregator.
    pub(super) fn apply_refutation(
        &mut self,
        now: Moment,
        key: MemberKey,
        incarnation: Incarnation,
    ) {
        self.table
            .update(key, |member| member.incarnation = incarnation);
        self.reports.on_refutation(now, key, &self.local);
    }

    /// Changes a member's state. `by` is the member that reported the change, if any.
    pub(super) fn set_state(
        &mut self,
        now: Moment,
        key: MemberKey,
        to: MemberState,
        by: Option<MemberKey>,
    ) {
        let Some(from) = self.table.state(key).filter(|&from| from != to) else {
            return;
        };
        self.table
            .update(key, |member| (member.state, member.since) = (to, now));
        self.rt.event(Event::StateChanged { key, from, to, by });
        if to == MemberState::Left {
            self.rt.event(Event::Left { key });
        }
        // An aggregator broadcasts its changes itself, so agents need not gossip them.
        let was_broadcast =
            !self.local.is_aggregator() && by.is_some_and(|by| by != key && self.is_aggregator(by));
        if to.is_gone() {
            self.suspicions.remove(key, &mut self.rt.timers);
            self.links.close(now, key, &mut self.rt);
            self.prober.on_gone(key, &mut self.rt);
            self.home.on_gone(key);
            self.rt.timers.sweep_soon(now);
        } else if from.is_gone() && to == MemberState::Alive {
            self.table.add_to_rings(key);
            self.links.reset_backoff(key);
        } else {
            return;
        }
        self.schedule_repair(now, key);
        if !was_broadcast {
            self.spread_state(now, key, to);
        }
    }

    /// Removes gone members from the rings, and later from the table. Returns when the next one is
    /// due to leave the rings, or a distant time.
    pub(super) fn forget_gone(&mut self, now: Moment) -> Moment {
        let mut next = now + FORGET_AFTER;
        let gone: Vec<_> = self.table.gone().collect();
        for (key, since) in gone {
            let age = now.since(since);
            if age < PLACE_KEPT {
                next = next.min(since + PLACE_KEPT);
            } else if age >= FORGET_AFTER {
                self.forget(key);
            } else if self.table.remove_from_rings(key) {
                self.neighbors.invalidate();
            }
        }
        next
    }

    pub(super) fn forget(&mut self, key: MemberKey) {
        self.table.remove(key);
        if self.table.remove_from_rings(key) {
            self.neighbors.invalidate();
        }
        self.suspicions.remove(key, &mut self.rt.timers);
        self.prober.remove(key, &mut self.rt.timers);
        self.links.reset_backoff(key);
        self.rt.event(Event::Forgotten { key });
    }
}
