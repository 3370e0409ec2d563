//! Bounds the record, by folding incidents into the totals of their day.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use swimlet_api::v1::history::{History, Incident, Totals};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// An incident takes about 550 bytes, and under 1,750 with the longest names. A ConfigMap holds 1 MiB.
pub(super) const INCIDENTS_MAX: usize = 500;
/// The ended incidents that are listed for one zone, hour and outcome. The next leader needs the open ones.
pub(super) const GROUP_MAX: usize = 20;
pub(super) const DAYS_MAX: usize = 90;

/// Returns the totals of the day on which the record ends.
pub(super) fn today(record: &mut History) -> &mut Totals {
    let is_past = |day: &Totals| day.from_ms / DAY_MS != record.until_ms / DAY_MS;
    if record.days.last().is_none_or(is_past) {
        record.days.push(Totals {
            from_ms: record.until_ms,
            ..Totals::default()
        });
    }
    while record.days.len() > DAYS_MAX {
        let second = record.days.remove(1);
        record.days[0].merge(&second);
    }
    let last = record.days.len() - 1;
    &mut record.days[last]
}

/// Sorts the incidents, and folds the oldest of the largest group until the bounds hold. A mass
/// failure or a flapping node therefore displaces its own entries.
pub(super) fn fold(record: &mut History) {
    today(record);
    record.incidents.sort_by_key(|incident| incident.began_ms);
    let mut groups: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
    for incident in record.incidents.drain(..) {
        let hour = incident.began_ms / HOUR_MS;
        let key = (hour, incident.zone.clone(), incident.outcome, incident.open);
        groups.entry(key).or_default().push_back(incident);
    }
    let mut count = |incident: Incident| {
        let has_begun = |day: &Totals| day.from_ms <= incident.began_ms;
        let day = record.days.iter().rposition(has_begun).unwrap_or(0);
        record.days[day].count(&incident);
    };
    for ((.., is_open), group) in &mut groups {
        let most = if *is_open { INCIDENTS_MAX } else { GROUP_MAX };
        group
            .drain(..group.len().saturating_sub(most))
            .for_each(&mut count);
    }
    for _ in INCIDENTS_MAX..groups.values().map(VecDeque::len).sum() {
        let largest = groups.values_mut().min_by_key(|group| Reverse(group.len()));
        if let Some(oldest) = largest.and_then(VecDeque::pop_front) {
            count(oldest);
        }
    }
    record.incidents.extend(groups.into_values().flatten());
    record.incidents.sort_by_key(|incident| incident.began_ms);
}
