//! Applies membership updates to the table, according to how far their source is trusted.
//!
//! | source | what is accepted |
//! | --- | --- |
//! | the member, over its own link | Everything about itself. That includes a lower generation if the link is newer than the one that confirmed the higher: the member restarted with its clock in the past. |
//! | an aggregator | States and records, unless the local link to the member contradicts them. |
//! | any other member | That a member exists, and incarnations and generations that grow by a bounded step. A state counts as one accusation. |

use std::net::SocketAddr;
use std::sync::Arc;

use swimlet_protocol::{
    Generation, Incarnation, Leave, MemberKey, MemberRecord, MemberState, Moment, Update,
};

use super::Mesh;
use crate::api::Event;
use crate::constants::{
    CONTACT_FRESH, GENERATION_STEP_MAX, INCARNATION_STEP_MAX, OVERRULED_FOR, REPAIR_DELAY,
};
use crate::suspicion::Accusation;
use crate::table::Member;
use crate::timers::Timer;

/// The sender of an update, relative to the member that it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Itself,
    Aggregator,
    Other,
}

impl Mesh {
    /// Applies a member's record, received from any peer. `key` is the record's.
    pub(super) fn apply_record(
        &mut self,
        now: Moment,
        from: MemberKey,
        key: MemberKey,
        record: Arc<MemberRecord>,
        incarnation: Incarnation,
    ) {
        if key == self.key() {
            self.apply_local_record(now, from, &record, incarnation);
            return;
        }
        if from != key && self.table.has_record(key, &record, incarnation) {
            // While thousands join, nearly all updates are duplicates.
            self.rt.stats.dropped_stale += 1;
            return;
        }
        let record = self.table.share(key, record);
        let Some(member) = self.table.member(key) else {
            self.add(now, from, key, record, incarnation);
            return;
        };
        if member.record.name != record.name || member.record.role != record.role {
            self.rt.stats.dropped_generation += 1;
            self.rt.event(Event::NameCollision { key });
            return;
        }
        let known = member.generation();
        let overruled = member.overruled.is_some_and(|(generation, since)| {
            generation == record.generation && now.since(since) < OVERRULED_FOR
        });
        match self.source(from, key) {
            Source::Itself => self.apply_own_record(now, key, record, incarnation),
            _ if record.generation == known => self.apply_incarnation(now, from, key, incarnation),
            _ if overruled => self.rt.stats.dropped_stale += 1,
            Source::Aggregator if !self.is_confirmed(key) => {
                self.replace(now, key, record, incarnation)
            }
            Source::Aggregator => self.apply_hint(now, key, record),
            Source::Other => self.apply_generation(now, key, record, incarnation),
        }
    }

    /// Applies an [`Update::Changed`], received from any peer.
    pub(super) fn apply_state(&mut self, now: Moment, from: MemberKey, update: &Update) {
        let &Update::Changed {
            subject,
            generation,
            incarnation,
            state,
            by,
        } = update
        else {
            return;
        };
        if subject == self.key() {
            let is_old = state == MemberState::Alive && incarnation <= self.local.incarnation();
            if generation == self.local.generation() && !is_old {
                self.refute(now, incarnation);
            }
            return;
        }
        if !self
            .table
            .check_generation(subject, generation, &mut self.rt.stats)
        {
            return;
        }
        match (self.source(from, subject), state) {
            (Source::Itself, MemberState::Alive) => {
                self.apply_own_generation(now, subject, generation, incarnation);
            }
            // A member announces its departure with a `Leave` frame.
            (Source::Itself, _) => self.rt.stats.dropped_role += 1,
            (_, MemberState::Alive) => self.apply_incarnation(now, from, subject, incarnation),
            (Source::Aggregator, MemberState::Down | MemberState::Left) => {
                self.apply_verdict(now, from, subject, incarnation, state);
            }
            (_, MemberState::Suspect) if by != from => self.rt.stats.dropped_role += 1,
            _ => {
                let accusation = Accusation {
                    state,
                    incarnation,
                    made_at: now,
                };
                self.on_accusation(now, from, subject, accusation);
            }
        }
    }

    /// Applies the generation that a peer states for itself. Returns `false` if it is rejected.
    pub(super) fn apply_own_generation(
        &mut self,
        now: Moment,
        key: MemberKey,
        generation: Generation,
        incarnation: Incarnation,
    ) -> bool {
        let Some(record) = self.table.record(key) else {
            self.rt.stats.dropped_stranger += 1;
            return false;
        };
        if record.generation == generation {
            self.confirm(now, key, incarnation);
            return true;
        }
        let mut record = MemberRecord::clone(record);
        record.generation = generation;
        self.apply_own_record(now, key, Arc::new(record), incarnation);
        let record = self.table.record(key);
        record.is_some_and(|record| record.generation == generation)
    }

    pub(super) fn on_leave(&mut self, now: Moment, from: MemberKey, leave: Leave) {
        if self
            .table
            .check_generation(from, leave.generation, &mut self.rt.stats)
        {
            self.set_state(now, from, MemberState::Left, Some(from));
        }
    }

    fn source(&self, from: MemberKey, about: MemberKey) -> Source {
        if from == about {
            Source::Itself
        } else if self.is_aggregator(from) {
            Source::Aggregator
        } else {
            Source::Other
        }
    }

    /// Returns whether the member confirmed its record over the current link.
    fn is_confirmed(&self, key: MemberKey) -> bool {
        let confirmed = self.table.member(key).map(|member| member.confirmed_by);
        let link = self.links.number(key);
        link.is_some() && link == confirmed
    }

    /// Handles a peer's record of this member. The local generation never changes, so a peer that
    /// knows another one is corrected.
    fn apply_local_record(
        &mut self,
        now: Moment,
        from: MemberKey,
        record: &MemberRecord,
        incarnation: Incarnation,
    ) {
        if record.generation != self.local.generation() {
            self.rt.stats.dropped_generation += 1;
            self.reintroduce(from);
        } else if incarnation > self.local.incarnation() {
            // The judge or a lying peer raised the incarnation, so this member overtakes it.
            self.refute(now, incarnation);
        }
    }

    fn add(
        &mut self,
        now: Moment,
        from: MemberKey,
        key: MemberKey,
        record: Arc<MemberRecord>,
        incarnation: Incarnation,
    ) {
        let mut member = Member::new(key, record, incarnation, now);
        if from == key {
            member.confirmed_by = self.links.number(key).unwrap_or(0);
        }
        if self.table.is_full()
            && let Some(gone) = self.table.longest_gone()
        {
            self.forget(gone);
        }
        if !self.table.insert(member) {
            self.rt.stats.dropped_full += 1;
            return;
        }
        self.announce(now, key, &[]);
    }

    /// Applies a record that came from the member itself.
    fn apply_own_record(
        &mut self,
        now: Moment,
        key: MemberKey,
        record: Arc<MemberRecord>,
        incarnation: Incarnation,
    ) {
        let number = self.links.number(key).unwrap_or(0);
        let Some(member) = self.table.member(key) else {
            return;
        };
        let known = member.generation();
        if record.generation > known || (record.generation < known && number > member.confirmed_by)
        {
            self.replace(now, key, record, incarnation);
            self.table
                .update(key, |member| member.confirmed_by = number);
            return;
        }
        if record.generation < known {
            self.rt.stats.dropped_generation += 1;
            return;
        }
        if member.record.addresses != record.addresses {
            self.move_addresses(now, key, &record);
        }
        self.confirm(now, key, incarnation);
    }

    /// Applies the incarnation that a member states for itself, in the known generation.
    fn confirm(&mut self, now: Moment, key: MemberKey, incarnation: Incarnation) {
        let number = self.links.number(key).unwrap_or(0);
        let Some((_, known, state)) = self.table.version_and_state(key) else {
            return;
        };
        if !self.table.is_confirmed_over(key, number) {
            self.table.update(key, |member| {
                member.confirmed_by = number.max(member.confirmed_by);
                member.hint = None;
            });
        }
        if incarnation < known {
            // A third party raised it. Gossip cannot be recalled, so the member must overtake it.
            self.notify(key, state);
        } else if incarnation > known {
            self.apply_refutation(now, key, incarnation);
            match state {
                MemberState::Down => self.set_state(now, key, MemberState::Alive, Some(key)),
                MemberState::Alive | MemberState::Suspect => {
                    self.evaluate(now, key);
                    self.spread_state(now, key, MemberState::Alive);
                }
                MemberState::Left => {}
            }
        }
    }

    /// Applies an incarnation from a third party, in the known generation.
    fn apply_incarnation(
        &mut self,
        now: Moment,
        from: MemberKey,
        key: MemberKey,
        incarnation: Incarnation,
    ) {
        let Some(member) = self.table.member(key) else {
            return;
        };
        let by_aggregator = self.source(from, key) == Source::Aggregator;
        let (known, state) = (member.incarnation, member.state);
        if state == MemberState::Left {
            // A member that left returns only in a new generation.
            self.rt.stats.dropped_stale += 1;
            return;
        }
        if state == MemberState::Down && by_aggregator && incarnation > known {
            self.apply_refutation(now, key, incarnation);
            self.set_state(now, key, MemberState::Alive, Some(from));
            return;
        }
        let step = incarnation.0.saturating_sub(known.0);
        let harmless = state == MemberState::Alive && !self.suspicions.contains(key);
        let accepted = by_aggregator || (harmless && step <= INCARNATION_STEP_MAX);
        if step == 0 || !accepted {
            self.rt.stats.dropped_stale += 1;
            return;
        }
        if by_aggregator {
            self.apply_refutation(now, key, incarnation);
        } else {
            self.table
                .update(key, |member| member.incarnation = incarnation);
        }
        self.evaluate(now, key);
        if !by_aggregator || self.local.is_aggregator() {
            self.spread_state(now, key, MemberState::Alive);
        }
    }

    /// Applies a different generation from a third party that is not an aggregator.
    fn apply_generation(
        &mut self,
        now: Moment,
        key: MemberKey,
        record: Arc<MemberRecord>,
        incarnation: Incarnation,
    ) {
        let Some(member) = self.table.member(key) else {
            return;
        };
        let known = member.generation();
        if record.generation < known {
            self.rt.stats.dropped_stale += 1;
        } else if record.generation.0 - known.0 > GENERATION_STEP_MAX {
            self.rt.stats.dropped_generation += 1;
        } else if self.prober.is_target(key)
            || self.links.is_up(key)
            || self.table.observers_of(key).contains(&self.key())
        {
            // The member itself will soon confirm or contradict it.
            self.apply_hint(now, key, record);
        } else {
            self.replace(now, key, record, incarnation);
        }
    }

    /// Stores an unconfirmed newer generation, and dials the member at its addresses.
    fn apply_hint(&mut self, now: Moment, key: MemberKey, record: Arc<MemberRecord>) {
        let is_new = self.table.update(key, |member| {
            let is_new =
                member.hint.as_ref() != Some(&record) && record.generation > member.generation();
            if is_new {
                member.hint = Some(record);
            }
            is_new
        });
        if is_new == Some(true) {
            self.links.reset_backoff(key);
            self.try_hint(now, key);
            self.rt
                .timers
                .set_at_latest(Timer::Repair, now + REPAIR_DELAY);
        }
    }

    /// Applies an aggregator's report that a member is Down or Left.
    fn apply_verdict(
        &mut self,
        now: Moment,
        from: MemberKey,
        key: MemberKey,
        incarnation: Incarnation,
        state: MemberState,
    ) {
        let Some(member) = self.table.member(key) else {
            return;
        };
        if member.is_gone() || incarnation < member.incarnation {
            self.rt.stats.dropped_stale += 1;
            return;
        }
        let contact = member
            .last_contact
            .is_some_and(|at| now.since(at) <= CONTACT_FRESH);
        if contact && state == MemberState::Down {
            // The member answers probes, so it only needs to refute this.
            self.notify(key, MemberState::Down);
            return;
        }
        self.set_state(now, key, state, Some(from));
    }

    /// Replaces a member with another generation, which voids all evidence against the old one.
    fn replace(
        &mut self,
        now: Moment,
        key: MemberKey,
        mut record: Arc<MemberRecord>,
        incarnation: Incarnation,
    ) {
        self.suspicions.remove(key, &mut self.rt.timers);
        let changed = self.table.update(key, |member| {
            // The name is shared with the old record, unless the new one is shared already.
            if let Some(record) = Arc::get_mut(&mut record) {
                record.name = member.record.name.clone();
            }
            let old = std::mem::replace(&mut member.record, record.clone());
            let was = member.state;
            member.incarnation = incarnation;
            member.state = MemberState::Alive;
            member.since = now;
            member.heard = now;
            member.last_contact = None;
            member.hint = None;
            member.confirmed_by = 0;
            let backwards = record.generation < old.generation;
            if backwards {
                member.overruled = Some((old.generation, now));
            }
            (old, was, backwards)
        });
        let Some((old, was, backwards)) = changed else {
            return;
        };
        if backwards && self.local.is_aggregator() {
            // Peers accept a lower generation of a third party only from an aggregator.
            let update = Update::Joined {
                record,
                incarnation,
            };
            self.broadcasts.push(now, key, update, &mut self.rt.timers);
        }
        if was != MemberState::Alive {
            self.rt.event(Event::StateChanged {
                key,
                from: was,
                to: MemberState::Alive,
                by: Some(key),
            });
        }
        self.prober.on_restart(now, key, &mut self.rt);
        self.links.reset_backoff(key);
        self.announce(now, key, &old.addresses);
    }

    /// Announces a new member or generation to the caller and the mesh.
    fn announce(&mut self, now: Moment, key: MemberKey, old: &[SocketAddr]) {
        let Some(Member {
            record,
            incarnation,
            ..
        }) = self.table.member(key)
        else {
            return;
        };
        self.subjects_version += 1;
        self.claim_addresses(key, old, &record.addresses);
        self.rt.event(Event::Joined {
            key,
            record: record.clone(),
        });
        self.table.add_to_rings(key);
        // A returning member may have kept its place on the rings, but is no longer probed.
        self.schedule_repair(now, key);
        self.spread_join(
            now,
            key,
            Update::Joined {
                record,
                incarnation,
            },
        );
    }

    fn move_addresses(&mut self, now: Moment, key: MemberKey, record: &MemberRecord) {
        let addresses = record.addresses.clone();
        let moved = self.table.update(key, |member| {
            let record = Arc::make_mut(&mut member.record);
            let old = std::mem::replace(&mut record.addresses, addresses);
            (old, member.record.clone(), member.incarnation)
        });
        if let Some((old, record, incarnation)) = moved {
            self.subjects_version += 1;
            self.claim_addresses(key, &old, &record.addresses);
            let update = Update::Joined {
                record,
                incarnation,
            };
            self.gossip.push(now, key, update, &mut self.rt.timers);
        }
    }

    fn claim_addresses(&mut self, key: MemberKey, old: &[SocketAddr], new: &[SocketAddr]) {
        for (address, before) in self.table.claim_addresses(key, old, new) {
            self.rt.event(Event::AddressConflict {
                before,
                now: key,
                address,
            });
        }
    }
}
