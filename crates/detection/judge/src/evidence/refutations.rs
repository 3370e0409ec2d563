//! Failure reports that an answer refuted. A member that accuses every node must neither trip the
//! circuit breakers nor keep the verifiers busy.

use std::collections::BTreeMap;

use swimlet_protocol::{MemberKey, Moment};

use crate::constants::{REFUTED_ACCUSERS_MAX, REFUTED_MAX, REFUTED_WINDOW};

#[derive(Clone, Debug, Default)]
pub(crate) struct Refutations {
    /// For each accuser, the subjects that refuted it and when, oldest first. One more than
    /// [`REFUTED_MAX`] is kept, which is enough to distrust it.
    by_accuser: BTreeMap<MemberKey, Vec<(MemberKey, Moment)>>,
}

impl Refutations {
    /// Records that an answer from `subject` proved these members' failure reports false. A member that is wrong about
    /// too many different nodes is then ignored.
    pub(crate) fn record(&mut self, now: Moment, accusers: &[MemberKey], subject: MemberKey) {
        for accuser in accusers {
            let full = self.by_accuser.len() >= REFUTED_ACCUSERS_MAX;
            if full && !self.by_accuser.contains_key(accuser) {
                self.evict_oldest();
            }
            let subjects = self.by_accuser.entry(*accuser).or_default();
            subjects.retain(|(known, _)| *known != subject);
            if subjects.len() > REFUTED_MAX {
                subjects.remove(0);
            }
            subjects.push((subject, now));
        }
    }

    /// Whether to ignore the accuser's failure reports, because they were recently false for more than [`REFUTED_MAX`]
    /// nodes or half of the `monitored` ones. A member that accuses every node must neither trip the circuit breakers
    /// nor keep the verifiers busy.
    pub(crate) fn distrusts(&self, now: Moment, accuser: MemberKey, monitored: usize) -> bool {
        self.by_accuser.get(&accuser).is_some_and(|subjects| {
            let recent = subjects
                .iter()
                .filter(|(_, at)| now.since(*at) <= REFUTED_WINDOW);
            recent.count() > REFUTED_MAX.min(monitored / 2)
        })
    }

    /// Forgets the accuser whose latest false report is the oldest, to keep the map bounded.
    fn evict_oldest(&mut self) {
        let accusers = self.by_accuser.iter();
        let oldest = accusers.min_by_key(|(_, subjects)| subjects.last().map(|(_, at)| *at));
        if let Some(oldest) = oldest.map(|(key, _)| *key) {
            self.by_accuser.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests;
