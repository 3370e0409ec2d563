//! Starts joins and state syncs, and merges their responses into the table.

use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{
    Identity, MemberKey, MemberState, Moment, Role, SyncMember, SyncPart, SyncRequest, Update,
};

use super::Mesh;
use crate::anti_entropy::{self, Response};
use crate::api::{Event, Output};
use crate::constants::DISPUTED_AFTER;
use crate::table::Member;

impl Mesh {
    pub(super) fn join(&mut self, now: Moment) {
        for address in self
            .joins
            .next_round(now, &self.local, &self.table, &mut self.rt)
        {
            self.join_through(now, address);
        }
    }

    /// Joins through a seed again, to merge a split mesh or to find restarted aggregators.
    pub(super) fn reseed(&mut self, now: Moment) {
        if let Some(address) = self
            .joins
            .reseed(now, &self.local, &self.table, &mut self.rt)
        {
            self.join_through(now, address);
        }
    }

    fn join_through(&mut self, now: Moment, address: SocketAddr) {
        if self
            .joins
            .begin(now, address, &self.links, &self.table, &mut self.rt)
        {
            let request = anti_entropy::request(&self.local, &self.table);
            self.rt.output(Output::Join { address, request });
        }
    }

    /// Handles the digest in a peer's probe or answer.
    pub(super) fn compare_digest(&mut self, now: Moment, from: MemberKey, theirs: u64) {
        let (local, table, rt) = (&self.local, &self.table, &mut self.rt);
        if local.is_aggregator() {
            self.anti_entropy
                .recover_from(now, from, local, &self.links, table, rt);
        }
        let ours = local.digest(table);
        if self
            .anti_entropy
            .compare(now, from, ours, theirs, &mut self.links, rt)
        {
            self.anti_entropy
                .sync(now, from, local, &self.links, table, rt);
        }
    }

    pub(super) fn on_sync_request(
        &mut self,
        now: Moment,
        from: &Identity,
        token: u64,
        request: &SyncRequest,
    ) {
        let members = if from.cluster == *self.local.cluster() && request.record.belongs_to(from) {
            let peer = from.key();
            self.apply_record(now, peer, peer, request.record.clone(), request.incarnation);
            self.anti_entropy
                .respond(now, peer, request, &self.local, &self.table, &mut self.rt)
        } else {
            self.rt.stats.dropped_role += 1;
            Vec::new()
        };
        let parts = anti_entropy::parts(members);
        self.rt.output(Output::SyncReply { token, parts });
    }

    pub(super) fn on_sync_part(&mut self, now: Moment, from: MemberKey, part: SyncPart) {
        let is_join = self.joins.awaits_response(from);
        if !is_join && self.anti_entropy.peer() != Some(from) {
            self.rt.stats.dropped_unasked += 1;
            return;
        }
        let role = self.links.role_of(from, &self.table);
        let response = self.anti_entropy.on_part(now, from, role, &part);
        // A new member does not gossip what it learns by joining, because the others know it.
        let is_newcomer = is_join && self.joins.is_newcomer(now);
        // An aggregator's broadcast can replace a newer generation, so it does not repeat an agent's
        // table, or those from which it fills its own after a restart. They may be out of date.
        let is_unverified = self.local.is_aggregator()
            && (role != Some(Role::Aggregator) || self.joins.is_newcomer(now));
        for member in part.members {
            let subject = member.record.key(self.local.cluster());
            let known = self.table.record(subject).map(|record| record.generation);
            let is_muted = (is_newcomer && known.is_none())
                || (is_unverified && subject != from && known != Some(member.record.generation));
            self.gossip.set_muted(is_muted && subject != self.key());
            self.merge(now, response, subject, member);
        }
        self.gossip.set_muted(false);
        if !part.more {
            self.joins.on_synced(now, from, &mut self.rt.timers);
        }
    }

    /// Merges one member of a sync response.
    pub(super) fn merge(
        &mut self,
        now: Moment,
        response: Response,
        key: MemberKey,
        synced: SyncMember,
    ) {
        let known = self.table.member(key);
        let unknown = key != self.key() && known.is_none();
        // Gossip may have arrived first, and does not say when the member was last heard.
        // The state of an older generation says nothing about the known one.
        let only_gossip = response.is_recovery
            && known.as_ref().is_some_and(|known| {
                known.last_contact.is_none() && known.generation() <= synced.record.generation
            });
        let remembered =
            ((unknown || only_gossip) && self.local.is_aggregator()).then(|| Event::Remembered {
                key,
                record: synced.record.clone(),
                state: synced.state,
                heard: Duration::from_secs(synced.heard_s.into()),
            });
        // A gone member is updated only if it is known. An unknown one is only reported to the judge.
        if !synced.state.is_gone() {
            self.merge_live(now, response, key, synced, known);
            if !self.table.contains(key) {
                // The table is full, so no `Joined` event announced the member.
                return;
            }
        } else if !unknown {
            let update = Update::Changed {
                subject: key,
                generation: synced.record.generation,
                incarnation: synced.incarnation,
                state: synced.state,
                by: response.from,
            };
            self.apply_state(now, response.from, &update);
        }
        if let Some(event) = remembered {
            self.rt.event(event);
        }
    }

    fn merge_live(
        &mut self,
        now: Moment,
        response: Response,
        key: MemberKey,
        synced: SyncMember,
        known: Option<Member>,
    ) {
        let age = Duration::from_secs(synced.heard_s.into());
        let generation = synced.record.generation;
        // A lower generation is accepted from an aggregator, because clocks can go backwards. It is
        // outdated if the aggregator last heard it before this member last heard the current one.
        let is_outdated = |known: &Member| {
            generation < known.generation() && response.requested_at.before(age) <= known.heard
        };
        if key != response.from && known.as_ref().is_some_and(is_outdated) {
            self.rt.stats.dropped_stale += 1;
            return;
        }
        self.apply_record(now, response.from, key, synced.record, synced.incarnation);
        let was_known = known.as_ref().map(Member::generation) == Some(generation);
        if !was_known && key != response.from {
            // A second-hand record keeps its age, or the check above would pass at the next member.
            self.table.update(key, |member| {
                if member.generation() == generation {
                    member.heard = now.before(age);
                }
            });
        }
        let Some(known) = known else {
            return;
        };
        // If only this member considers the peer Down, the peer never learns of it and cannot refute
        // it, so it is probed again.
        let disputed = known.state == MemberState::Down
            && known.generation() == generation
            && now.since(known.since) >= DISPUTED_AFTER;
        if disputed && self.table.state(key) == Some(MemberState::Down) {
            self.recheck(now, key);
        }
    }
}
