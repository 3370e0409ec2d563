//! This member's own identity and incarnation.

use std::sync::Arc;

use swimlet_protocol::{
    ClusterId, Frame, Generation, Incarnation, Leave, MemberKey, MemberRecord, MemberState, Moment,
    Role, SYNC_RANGES, Update, digest_of, range_of,
};

use crate::api::Event;
use crate::constants::{INCARNATION_STEP_MAX, REFUTE_INTERVAL};
use crate::runtime::Runtime;
use crate::table::Table;
use crate::timers::Timer;

/// The local member, which is not in its own [`Table`].
pub(crate) struct Local {
    cluster: ClusterId,
    record: Arc<MemberRecord>,
    key: MemberKey,
    incarnation: Incarnation,
    /// This member's contribution to the table digest.
    digest: u64,
    refuted_at: Option<Moment>,
    /// The highest suspected incarnation whose refutation waits for the rate limit.
    deferred: Option<Incarnation>,
}

impl Local {
    pub(crate) fn new(cluster: ClusterId, record: MemberRecord) -> Self {
        let key = record.key(&cluster);
        let mut local = Self {
            cluster,
            record: Arc::new(record),
            key,
            incarnation: Incarnation(0),
            digest: 0,
            refuted_at: None,
            deferred: None,
        };
        local.update_digest();
        local
    }

    pub(crate) const fn cluster(&self) -> &ClusterId {
        &self.cluster
    }

    pub(crate) const fn record(&self) -> &Arc<MemberRecord> {
        &self.record
    }

    pub(crate) const fn key(&self) -> MemberKey {
        self.key
    }

    pub(crate) fn generation(&self) -> Generation {
        self.record.generation
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(crate) fn is_aggregator(&self) -> bool {
        self.record.role == Role::Aggregator
    }

    /// Returns the digest of the table and this member.
    pub(crate) const fn digest(&self, table: &Table) -> u64 {
        table.digest() ^ self.digest
    }

    /// Returns the same digest for each range of keys.
    pub(crate) fn range_digests(&self, table: &Table) -> [u64; SYNC_RANGES] {
        let mut ranges = table.ranges();
        ranges[range_of(self.key)] ^= self.digest;
        ranges
    }

    /// Returns the update that announces this member.
    pub(crate) fn announcement(&self) -> Update {
        Update::Joined {
            record: self.record.clone(),
            incarnation: self.incarnation(),
        }
    }

    pub(crate) fn leave_frame(&self) -> Frame {
        Frame::Leave(Leave {
            generation: self.generation(),
            incarnation: self.incarnation(),
        })
    }

    /// Raises the incarnation above `accused_at`, and returns whether it did. A refutation that
    /// exceeds the rate limit waits for [`Timer::Refute`].
    ///
    /// The step is bounded, so a lying peer needs an hour to use up the incarnations. Even then
    /// this member stays alive by answering probes.
    pub(crate) fn refute(
        &mut self,
        now: Moment,
        accused_at: Incarnation,
        rt: &mut Runtime,
    ) -> bool {
        let next = self.refuted_at.map_or(now, |at| at + REFUTE_INTERVAL);
        if next > now {
            self.deferred = self.deferred.max(Some(accused_at));
            rt.timers.set_at_latest(Timer::Refute, next);
            return false;
        }
        let limit = self.incarnation().0.saturating_add(INCARNATION_STEP_MAX);
        let Some(incarnation) =
            refuting_incarnation(self.incarnation, Incarnation(accused_at.0.min(limit)))
        else {
            return false;
        };
        self.incarnation = incarnation;
        self.update_digest();
        self.refuted_at = Some(now);
        rt.stats.refutations += 1;
        rt.event(Event::Refuted { incarnation });
        true
    }

    pub(crate) const fn take_deferred_refutation(&mut self) -> Option<Incarnation> {
        self.deferred.take()
    }

    fn update_digest(&mut self) {
        let (generation, incarnation) = (self.generation(), self.incarnation());
        self.digest = digest_of(self.key, generation, incarnation, MemberState::Alive);
    }
}

/// The incarnation that refutes a suspicion (SWIM §4.2). `None` if `own` refutes it already, or if
/// no higher incarnation exists.
fn refuting_incarnation(own: Incarnation, accused_at: Incarnation) -> Option<Incarnation> {
    let next = Incarnation(accused_at.0.checked_add(1)?);
    (next > own).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refutation_exceeds_the_suspected_incarnation_unless_already_refuted() {
        let refute =
            |own, accused_at| refuting_incarnation(Incarnation(own), Incarnation(accused_at));
        assert_eq!(refute(0, 0), Some(Incarnation(1)));
        assert_eq!(refute(1, 0), None, "already refuted");
        assert_eq!(refute(2, 40), Some(Incarnation(41)), "exceeds a forged one");
        assert_eq!(refute(41, u16::MAX), None, "no higher one exists");
    }
}
