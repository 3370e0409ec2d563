//! What the record of incidents says about the mode and the profile, for `history` and `doctor`.

use std::time::Duration;

use serde::Serialize;
use swimlet_api::v1;
use swimlet_api::v1::history::{FAILURE_MS, History, Totals};
use swimlet_judge::{DEFAULT_NODE_MARK_DELAY, Profile, Step};

use crate::backstop::{self, Backstop};
use crate::enforcement::{all_are_enforced, policy_delays, shortest_delay};
use crate::text::{age, count};

pub(crate) const DAY_MS: u64 = 24 * 3_600 * 1_000;
/// Advice is based on this much covered time: enough for weekly jobs, and a cause that was fixed does
/// not count for ever.
const WEEK_MS: u64 = 7 * DAY_MS;

#[derive(Debug, Serialize)]
pub(crate) struct Advice {
    pub(crate) action: Action,
    pub(crate) text: String,
}

/// The serialized names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Investigate,
    Tune,
    Observe,
    Enforce,
    Keep,
}

impl Advice {
    pub(crate) fn new(record: &History, status: Option<&v1::Status>) -> Self {
        let week = last_week(record);
        let flaps = status.and_then(|status| status.regime.unsafe_flaps);
        let (action, text) = if let Some(flaps) = flaps {
            let text = format!(
                "Healthy nodes flap or will flap ({} recently), because their Leases are too slow \
                 for the grace period. Run `swimlet doctor` for the fix",
                count(flaps, "flap")
            );
            (Action::Investigate, text)
        } else if week.live > 0 {
            let text = format!(
                "swimlet took {} for dead. Check the network, and `heartbeat requests` in doctor",
                count(week.live, "live node")
            );
            (Action::Investigate, text)
        } else if status.is_none() {
            let text = "None, because only an aggregator can report the mode and the profile";
            (Action::Keep, text.into())
        } else if backstop::of(status) == Backstop::Nothing && !status.is_some_and(all_are_enforced)
        {
            let text = "Kubernetes' own detection is off, so nothing marks the nodes that swimlet \
                        only observes. Run `swimlet doctor` for the fix";
            (Action::Investigate, text.into())
        } else if let Some((_, text)) = recommended_setting(&week, status) {
            (Action::Tune, text)
        } else if week.covered_ms == 0 && status.is_some_and(all_are_enforced) {
            (
                Action::Keep,
                "None yet, because the record covers no time".into(),
            )
        } else if status.is_some_and(all_are_enforced) {
            (
                Action::Keep,
                "No recorded incident calls for a change".into(),
            )
        } else if week.covered_ms < WEEK_MS {
            (
                Action::Observe,
                "Keep observing until the record covers a week".into(),
            )
        } else if totals_since(record, 0).detected == 0 {
            let text =
                "swimlet has detected no failure yet. To test it, see `swimlet drill --help`";
            (Action::Observe, text.into())
        } else if week.unknown > 0 {
            let unknown = count(week.unknown, "incident");
            (
                Action::Investigate,
                format!("Check the {unknown} with no known outcome first"),
            )
        } else {
            let mut text =
                "The last week had no false positive, so you can switch to enforce".to_owned();
            if week.brief > 0 {
                text.push_str(". With these settings, its brief outages change no Node");
            }
            (Action::Enforce, text)
        };
        Self { action, text }
    }
}

/// Returns the Helm value that would have kept the Nodes Ready in the brief outages, and a sentence
/// about it; `None` if the current settings do. A policy may override the profile, so that counts only
/// without policies.
pub(crate) fn recommended_setting(
    week: &Totals,
    status: Option<&v1::Status>,
) -> Option<(String, String)> {
    let longest = Duration::from_millis(week.longest_brief_ms);
    let avoids_marks = |status: &v1::Status| {
        let profile = status.profile.parse::<Profile>();
        let threshold = profile.map(|profile| profile.timing(Step::Node).threshold);
        longest < shortest_delay(status)
            || (status.policies.is_empty() && longest < threshold.unwrap_or_default())
    };
    if longest.is_zero() || status.is_some_and(avoids_marks) {
        return None;
    }
    // A slower profile would spare the replicas too, but would delay the detection of every crash.
    let seconds = if longest < DEFAULT_NODE_MARK_DELAY {
        DEFAULT_NODE_MARK_DELAY.as_secs()
    } else {
        FAILURE_MS / 1_000
    };
    let value = format!("nodeMarkDelay={seconds}s");
    let policies = status.into_iter().flat_map(policy_delays);
    let too_short = policies.filter(|(_, delay)| *delay <= longest);
    let also = String::from_iter(too_short.map(|(name, _)| format!(", also in policy {name}")));
    let text = format!(
        "Set {value}{also}: in brief outages of up to {}, swimlet would then mark only replicas, \
         and no Node",
        age(week.longest_brief_ms)
    );
    Some((value, text))
}

/// The totals of the latest days that together cover a week, or else of the whole record.
pub(crate) fn last_week(record: &History) -> Totals {
    let starts = record.days.iter().rev().map(|day| day.from_ms);
    let mut periods = starts.map(|from_ms| totals_since(record, from_ms));
    let week = periods.find(|totals| totals.covered_ms >= WEEK_MS);
    week.unwrap_or_else(|| totals_since(record, 0))
}

/// Of a day that began before `from_ms`, this counts all incidents in its daily totals, and only the time
/// that is certain to be covered.
pub(crate) fn totals_since(record: &History, from_ms: u64) -> Totals {
    let mut totals = Totals {
        from_ms: from_ms.max(record.days.first().map_or(0, |day| day.from_ms)),
        ..Totals::default()
    };
    let ends = record.days.iter().skip(1).map(|next| next.from_ms);
    for (mut day, end_ms) in record
        .days
        .iter()
        .copied()
        .zip(ends.chain([record.until_ms]))
    {
        if end_ms > from_ms {
            day.covered_ms = day
                .covered_ms
                .saturating_sub(from_ms.saturating_sub(day.from_ms));
            totals.merge(&day);
        }
    }
    for incident in &record.incidents {
        if incident.began_ms >= from_ms {
            totals.count(incident);
        }
    }
    totals
}
