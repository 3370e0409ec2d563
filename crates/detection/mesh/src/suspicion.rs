//! Accusations against members, and when they are enough to declare one Down.
//!
//! An accusation counts for the peer whose link it arrived on or, on an aggregator, for the accuser
//! that another aggregator names. One link is therefore one accuser, however much it sends. A
//! restart or refutation of the subject voids the accusations against it.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Incarnation, MemberKey, MemberState, Moment};

use crate::constants::{
    ACCUSERS_KEPT, ACCUSERS_MIN, CLAIM_AGE_MAX, CONFIRMATIONS, GOSSIP_INTERVAL,
    INCARNATION_STEP_MAX, STATE_WORD_KEPT, SUSPICION_PROBES, SUSPICION_RATIO,
};
use crate::runtime::Runtime;
use crate::switches::Switches;
use crate::table::Table;
use crate::timers::{Timer, Timers};

/// log(c + 1) / log(K + 1) for c = 0 to K = [`CONFIRMATIONS`], in millionths. Computed logarithms
/// differ between platforms in their last bits, and a simulated run must not.
const SHARES_PPM: [u32; CONFIRMATIONS as usize + 1] = [0, 500_000, 792_481, 1_000_000];

/// The open suspicions, by subject.
#[derive(Debug, Default)]
pub(crate) struct Suspicions {
    open: BTreeMap<MemberKey, Suspicion>,
    switches: Switches,
}

/// One accuser's statement about a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accusation {
    /// The state that the accuser ascribes to the member.
    pub(crate) state: MemberState,
    pub(crate) incarnation: Incarnation,
    /// When the accuser made it, on the local clock.
    pub(crate) made_at: Moment,
}

/// What the accusations against a member amount to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Assessment {
    /// No accusation is left, or too few and none of this member's own.
    Alive,
    /// This member accuses it, or enough others do. `expired` says whether enough have done so
    /// for the whole suspicion timeout.
    Suspect { expired: bool },
    /// Enough peers report that it left.
    Left,
}

impl Suspicions {
    #[cfg(any(test, feature = "test-hooks"))]
    pub(crate) const fn set_switches(&mut self, switches: Switches) {
        self.switches = switches;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(crate) fn contains(&self, subject: MemberKey) -> bool {
        self.open.contains_key(&subject)
    }

    pub(crate) fn subjects(&self) -> Vec<MemberKey> {
        self.open.keys().copied().collect()
    }

    /// Returns whether a member other than `me` accused the subject within `max_age`.
    pub(crate) fn has_other_accuser(
        &self,
        subject: MemberKey,
        me: MemberKey,
        now: Moment,
        max_age: Duration,
    ) -> bool {
        self.open.get(&subject).is_some_and(|suspicion| {
            let mut all = suspicion.accusations.iter();
            all.any(|(&accuser, it)| accuser != me && now.since(it.made_at) <= max_age)
        })
    }

    /// Records an accusation. Returns `false` if it is stale or its subject is unknown.
    pub(crate) fn record(
        &mut self,
        accuser: MemberKey,
        subject: MemberKey,
        mut accusation: Accusation,
        table: &Table,
        rt: &mut Runtime,
    ) -> bool {
        let Some((_, incarnation, state)) = table.version_and_state(subject) else {
            rt.stats.dropped_unknown += 1;
            return false;
        };
        if state.is_gone() || accusation.incarnation < incarnation {
            rt.stats.dropped_stale += 1;
            return false;
        }
        let limit = Incarnation(incarnation.0.saturating_add(INCARNATION_STEP_MAX));
        accusation.incarnation = accusation.incarnation.min(limit);
        if !self
            .open
            .entry(subject)
            .or_default()
            .add(accuser, accusation)
        {
            rt.stats.dropped_busy += 1;
        }
        true
    }

    /// Removes one accuser's accusation.
    pub(crate) fn retract(&mut self, accuser: MemberKey, subject: MemberKey) {
        if let Some(suspicion) = self.open.get_mut(&subject) {
            suspicion.accusations.remove(&accuser);
        }
    }

    /// Removes the accusations that rest only on missed probes, because other observers reached the
    /// subject. Reports that it is Down or Left had more evidence, and stay.
    pub(crate) fn retract_misses(&mut self, subject: MemberKey) {
        if let Some(suspicion) = self.open.get_mut(&subject) {
            suspicion.accusations.retain(|_, it| it.state.is_gone());
        }
    }

    pub(crate) fn remove(&mut self, subject: MemberKey, timers: &mut Timers) {
        self.open.remove(&subject);
        timers.cancel(Timer::Suspicion(subject));
    }

    /// Expires old accusations, assesses the rest and sets the suspicion timer. Returns `None` if
    /// the subject is not under suspicion.
    pub(crate) fn assess(
        &mut self,
        now: Moment,
        subject: MemberKey,
        me: MemberKey,
        table: &Table,
        timers: &mut Timers,
    ) -> Option<Assessment> {
        let suspicion = self.open.get_mut(&subject)?;
        let live = table
            .version_and_state(subject)
            .filter(|(.., state)| !state.is_gone());
        if !live.is_some_and(|(_, incarnation, _)| suspicion.expire(now, incarnation)) {
            self.remove(subject, timers);
            return Some(Assessment::Alive);
        }
        let needed = if self.switches.distinct_accusers {
            accusers_needed(table.live_observers_of(subject, me).len())
        } else {
            1
        };
        let accusers = suspicion.accusations.len();
        suspicion.quorum_since =
            (accusers >= needed).then(|| suspicion.quorum_since.unwrap_or(now));
        let all = suspicion.accusations.values();
        if all.filter(|it| it.state == MemberState::Left).count() >= needed {
            return Some(Assessment::Left);
        }
        let Some(since) = suspicion.quorum_since else {
            return Some(if suspicion.accusations.contains_key(&me) {
                Assessment::Suspect { expired: false }
            } else {
                Assessment::Alive
            });
        };
        let deadline = since + suspicion_timeout(accusers, table.mesh_size());
        let expired = now >= deadline;
        if !expired {
            timers.set(Timer::Suspicion(subject), deadline);
        }
        Some(Assessment::Suspect { expired })
    }

    /// Extends all suspicions by the length of a process pause.
    pub(crate) fn resume(&mut self, pause: Duration) {
        for suspicion in self.open.values_mut() {
            if let Some(since) = &mut suspicion.quorum_since {
                *since += pause;
            }
            for accusation in suspicion.accusations.values_mut() {
                accusation.made_at += pause;
            }
        }
    }
}

/// The accusations against one generation of one member.
#[derive(Debug, Default)]
struct Suspicion {
    /// Since when there have been enough accusers without interruption.
    quorum_since: Option<Moment>,
    accusations: BTreeMap<MemberKey, Accusation>,
}

impl Suspicion {
    /// Returns `false` if there is no room for another accuser.
    fn add(&mut self, accuser: MemberKey, accusation: Accusation) -> bool {
        if self.accusations.len() >= ACCUSERS_KEPT && !self.accusations.contains_key(&accuser) {
            return false;
        }
        let kept = self.accusations.entry(accuser).or_insert(accusation);
        // Accusations may be reordered in transit.
        if accusation.made_at >= kept.made_at {
            *kept = accusation;
        }
        true
    }

    /// Drops accusations that are too old or refuted by `incarnation`. Returns whether any is left.
    fn expire(&mut self, now: Moment, incarnation: Incarnation) -> bool {
        self.accusations.retain(|_, it| {
            let lifetime = if it.state.is_gone() {
                STATE_WORD_KEPT
            } else {
                CLAIM_AGE_MAX
            };
            it.incarnation >= incarnation && now.since(it.made_at) <= lifetime
        });
        !self.accusations.is_empty()
    }
}

/// Returns the number of distinct accusers needed against a member with this many live observers.
fn accusers_needed(observers: usize) -> usize {
    observers.clamp(1, ACCUSERS_MIN)
}

/// Returns the minimum suspicion timeout in a mesh of n members, which applies from
/// [`CONFIRMATIONS`] on: [`SUSPICION_PROBES`] + 2 · ⌈log₂(n + 1)⌉ · [`GOSSIP_INTERVAL`].
///
/// That lets each observer probe again, the suspicion reach the member, and its refutation reach
/// the whole mesh. Gossip needs log₂ n rounds to reach n members; SWIM (DSN 2002, §4.2) derives its
/// timeout in the same way.
fn suspicion_min(members: usize) -> Duration {
    let rounds = usize::BITS - members.leading_zeros();
    SUSPICION_PROBES + GOSSIP_INTERVAL * (2 * rounds)
}

/// Returns the maximum suspicion timeout, which applies while there is only one accuser.
fn suspicion_max(members: usize) -> Duration {
    suspicion_min(members) * SUSPICION_RATIO
}

/// Returns the suspicion timeout for this number of accusers and this mesh size, by
/// Lifeguard's formula (arXiv 1707.00788 §IV-B),
/// `max(MIN, MAX − (MAX − MIN) · log(c + 1) / log(K + 1))`, where c counts the
/// confirmations beyond the first accuser.
fn suspicion_timeout(accusers: usize, members: usize) -> Duration {
    let (shortest, longest) = (suspicion_min(members), suspicion_max(members));
    let confirmations = accusers.saturating_sub(1).min(SHARES_PPM.len() - 1);
    let range = longest.saturating_sub(shortest);
    longest.saturating_sub(range * SHARES_PPM[confirmations] / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_micros(seconds * 1_000_000)
    }

    fn accusation(state: MemberState, incarnation: u16, second: u64) -> Accusation {
        Accusation {
            state,
            incarnation: Incarnation(incarnation),
            made_at: at(second),
        }
    }

    #[test]
    fn the_timeout_follows_lifeguard() {
        for members in [2, 11, 60, 5_000] {
            let (shortest, longest) = (suspicion_min(members), suspicion_max(members));
            assert_eq!(suspicion_timeout(0, members), longest);
            assert_eq!(suspicion_timeout(1, members), longest);
            assert_eq!(suspicion_timeout(2, members), (longest + shortest) / 2);
            assert_eq!(suspicion_timeout(4, members), shortest);
            assert_eq!(suspicion_timeout(400, members), shortest);
        }
    }

    #[test]
    fn timeout_bounds_grow_with_the_gossip_propagation_time() {
        let bounds = |members| {
            let of = |bound: Duration| bound.as_millis();
            (of(suspicion_min(members)), of(suspicion_max(members)))
        };
        assert_eq!(bounds(2), (2_800, 8_400));
        assert_eq!(bounds(11), (3_600, 10_800));
        assert_eq!(bounds(5_000), (7_200, 21_600));
    }

    #[test]
    fn quorum_is_three_accusers_or_all_observers_if_fewer() {
        let needed: Vec<_> = [0, 1, 2, 3, 10].map(accusers_needed).into();
        assert_eq!(needed, [1, 1, 2, 3, 3]);
    }

    #[test]
    fn an_accuser_counts_once_and_refuted_or_old_accusations_expire() {
        let mut suspicion = Suspicion::default();
        for second in 0..5 {
            assert!(suspicion.add(MemberKey(1), accusation(MemberState::Suspect, 0, second)));
        }
        assert!(suspicion.add(MemberKey(2), accusation(MemberState::Suspect, 1, 0)));
        assert!(suspicion.add(MemberKey(3), accusation(MemberState::Down, 0, 0)));
        assert_eq!(suspicion.accusations.len(), 3);
        assert!(suspicion.expire(at(11), Incarnation(0)));
        assert_eq!(
            suspicion.accusations.len(),
            2,
            "a Suspect accusation expires before a Down one"
        );
        assert!(
            !suspicion.expire(at(11), Incarnation(2)),
            "a refutation voids the rest"
        );
    }

    #[test]
    fn accusers_are_bounded() {
        let mut suspicion = Suspicion::default();
        let taken = (0..100)
            .filter(|&i| suspicion.add(MemberKey(i), accusation(MemberState::Suspect, 0, 0)))
            .count();
        assert_eq!(taken, ACCUSERS_KEPT);
        assert!(suspicion.add(MemberKey(0), accusation(MemberState::Down, 0, 1)));
    }
}
