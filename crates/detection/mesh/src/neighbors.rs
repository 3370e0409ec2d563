//! This member's observers and subjects.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_protocol::{MemberKey, Moment};

use crate::constants::{VOLUNTEER_KEPT, VOLUNTEERS_MAX};
use crate::rings::Neighborhood;
use crate::runtime::Runtime;
use crate::table::Table;
use crate::timers::Timer;

/// Caches this member's observers, and tracks when they and its subjects must be recomputed.
#[derive(Debug)]
pub(crate) struct Neighbors {
    stale: bool,
    neighborhood: Neighborhood,
    observers: Vec<MemberKey>,
    /// Extra subjects that asked to be probed, and until when. At most [`VOLUNTEERS_MAX`].
    volunteered: BTreeMap<MemberKey, Moment>,
}

impl Neighbors {
    pub(crate) const fn new() -> Self {
        Self {
            stale: true,
            neighborhood: Neighborhood::ALL,
            observers: Vec::new(),
            volunteered: BTreeMap::new(),
        }
    }

    /// Returns this member's live observers, in key order.
    pub(crate) fn observers(&self) -> &[MemberKey] {
        &self.observers
    }

    /// Returns whether the arrival or departure of this member probably changes the neighbors.
    pub(crate) fn is_near(&self, key: MemberKey) -> bool {
        self.neighborhood.covers(key) || self.volunteered.contains_key(&key)
    }

    pub(crate) const fn invalidate(&mut self) {
        self.stale = true;
    }

    /// If the neighbors are stale, recomputes them and returns the subjects to probe.
    pub(crate) fn refresh(
        &mut self,
        me: MemberKey,
        table: &Table,
        rt: &mut Runtime,
    ) -> Option<BTreeSet<MemberKey>> {
        if !std::mem::take(&mut self.stale) {
            return None;
        }
        rt.timers.cancel(Timer::FarRepair);
        self.neighborhood = table.neighborhood_of(me);
        self.observers = table.live_observers_of(me, me);
        let mut subjects: BTreeSet<_> = table.subjects_of(me).into_iter().collect();
        subjects.extend(self.volunteered.keys());
        Some(subjects)
    }

    /// Adds a subject that asked to be probed.
    pub(crate) fn volunteer(&mut self, now: Moment, subject: MemberKey, rt: &mut Runtime) {
        let known = self.volunteered.contains_key(&subject);
        if !known && self.volunteered.len() >= VOLUNTEERS_MAX {
            rt.stats.dropped_busy += 1;
            return;
        }
        self.volunteered.insert(subject, now + VOLUNTEER_KEPT);
        self.stale |= !known;
    }

    /// Drops the extra subjects that did not renew their request.
    pub(crate) fn expire(&mut self, now: Moment) {
        let before = self.volunteered.len();
        self.volunteered.retain(|_, until| *until > now);
        self.stale |= self.volunteered.len() < before;
    }
}
