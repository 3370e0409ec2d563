//! Receives membership updates, and chooses how each local change is spread.

use swimlet_protocol::{Frame, MemberKey, MemberState, Moment, News, Update};

use super::Mesh;
use crate::constants::NEWS_BYTES;
use crate::dissemination::send_to;

impl Mesh {
    pub(super) fn on_updates(&mut self, now: Moment, from: MemberKey, updates: News) {
        if updates.is_empty() {
            return;
        }
        // An accusation that waited in the socket during a process pause is stale.
        let stale = self.rt.timers.pause(now).is_some();
        self.gossip.set_source(Some(from));
        for update in updates {
            let about = match &update {
                Update::Joined { record, .. } => record.key(self.local.cluster()),
                Update::Changed { subject, .. } => *subject,
            };
            self.gossip.on_received(from, about, &update);
            match update {
                // An unknown peer may introduce only itself.
                Update::Joined { .. } if about != from && !self.table.contains(from) => {
                    self.rt.stats.dropped_stranger += 1;
                }
                Update::Joined {
                    record,
                    incarnation,
                } => self.apply_record(now, from, about, record, incarnation),
                Update::Changed {
                    state: MemberState::Suspect | MemberState::Down,
                    ..
                } if stale && about != self.key() => self.rt.stats.dropped_stale += 1,
                Update::Changed { .. } => self.apply_state(now, from, &update),
            }
        }
        self.gossip.set_source(None);
    }

    /// Takes the updates for the next frame to `peer`.
    pub(super) fn updates_for(&mut self, peer: MemberKey, bytes: usize) -> News {
        self.gossip.take(peer, bytes, &self.local, &mut self.links)
    }

    /// Sends this member's record over a new link.
    pub(super) fn introduce(&mut self, peer: MemberKey) {
        let updates = self.updates_for(peer, NEWS_BYTES);
        self.rt.send(peer, Frame::Gossip(updates));
    }

    /// Sends this member's record to a peer that knows another generation of it.
    pub(super) fn reintroduce(&mut self, peer: MemberKey) {
        if let Some(link) = self.links.get_mut(peer) {
            link.restart_hellos();
        }
        self.introduce(peer);
    }

    /// Spreads a join.
    ///
    /// Every member joins through an aggregator and keeps a link to one, so a broadcast reaches
    /// each member once. Gossip would deliver it several times, which matters while thousands join,
    /// so an agent gossips a join only while its home aggregator does not answer.
    pub(super) fn spread_join(&mut self, now: Moment, about: MemberKey, update: Update) {
        if self.local.is_aggregator() {
            if !self.gossip.is_muted() {
                self.broadcasts
                    .push_join(now, about, update, &mut self.rt.timers);
            }
        } else if !self.home_answers() {
            self.gossip.push(now, about, update, &mut self.rt.timers);
        }
    }

    fn home_answers(&self) -> bool {
        let answers = |home| self.links.is_up(home) && self.prober.is_responsive(home);
        self.home.healthy().is_some_and(answers)
    }

    /// Spreads a member's current state.
    pub(super) fn spread_state(&mut self, now: Moment, key: MemberKey, state: MemberState) {
        let by = if state.is_gone() { self.key() } else { key };
        let Some(update) = self.state_update(key, state, by) else {
            return;
        };
        if self.local.is_aggregator() {
            self.broadcasts
                .push(now, key, update.clone(), &mut self.rt.timers);
            if state.is_gone() {
                // A member without a link to an aggregator learns it by anti-entropy.
                return;
            }
        }
        self.gossip.push(now, key, update, &mut self.rt.timers);
    }

    /// Sends a member the state that the table has for it, so that it can refute that.
    pub(super) fn notify(&mut self, key: MemberKey, state: MemberState) {
        if let Some(update) = self.state_update(key, state, self.key())
            && self.links.is_up(key)
        {
            send_to(&[key], vec![update], &mut self.rt);
        }
    }

    pub(super) fn state_update(
        &self,
        key: MemberKey,
        state: MemberState,
        by: MemberKey,
    ) -> Option<Update> {
        let (generation, incarnation, _) = self.table.version_and_state(key)?;
        Some(Update::Changed {
            subject: key,
            generation,
            incarnation,
            state,
            by,
        })
    }
}
