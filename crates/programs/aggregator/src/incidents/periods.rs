//! Records the pauses, the holds and the times without a leader, which explain a late or missing mark.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_api::v1::history::{Period, PeriodKind};
use swimlet_kube_io::Hold;
use swimlet_protocol::NodeName;

/// Of each kind, so that a rolling maintenance displaces no pause. A period takes up to 1,200 bytes.
pub(super) const PERIODS_MAX: usize = 50;
/// A handover between two leaders takes less.
const GAP_MIN_MS: u64 = 5_000;

/// The holds and the pause that are in force, each with its node and reason, and when it was first seen.
#[derive(Default)]
pub(super) struct Restrictions(BTreeMap<(String, String), u64>);

impl Restrictions {
    /// Ends and begins periods, so that the open ones are the `current` restrictions. Returns whether any changed.
    /// A hold that found no room gets it later only if its node has `failed`.
    pub(super) fn follow(
        &mut self,
        periods: &mut Vec<Period>,
        now_ms: u64,
        current: &[(Option<NodeName>, String)],
        failed: &BTreeSet<&NodeName>,
    ) -> bool {
        let before = std::mem::take(&mut self.0);
        let mut wanted = BTreeSet::new();
        for (node, reason) in current {
            // JSON would take six bytes for a control character.
            let reason = (reason.chars().take(Hold::REASON_CHARS_MAX))
                .map(|c| if c.is_control() { ' ' } else { c });
            let key = (
                node.as_ref().map(ToString::to_string).unwrap_or_default(),
                reason.collect(),
            );
            if !before.contains_key(&key) || node.as_ref().is_some_and(|node| failed.contains(node))
            {
                wanted.insert(key.clone());
            }
            let since_ms = before.get(&key).copied().unwrap_or(now_ms);
            self.0.insert(key, since_ms);
        }
        let mut has_changed = false;
        for open in periods.iter_mut().filter(|it| it.until_ms.is_none()) {
            let key = (open.node.clone(), open.reason.clone());
            wanted.remove(&key);
            if !self.0.contains_key(&key) {
                (open.until_ms, has_changed) = (Some(now_ms), true);
            }
        }
        for key in wanted {
            let (from_ms, (node, reason)) = (self.0[&key], key);
            let kind = if node.is_empty() {
                PeriodKind::Pause
            } else {
                PeriodKind::Hold
            };
            has_changed |= add(
                periods,
                Period {
                    kind,
                    node,
                    from_ms,
                    until_ms: None,
                    reason,
                },
            );
        }
        has_changed
    }
}

/// Records a time without a leader, unless it is short or its start is not known.
pub(super) fn add_gap(periods: &mut Vec<Period>, from_ms: u64, until_ms: u64) -> bool {
    let gap = Period {
        kind: PeriodKind::Gap,
        from_ms,
        until_ms: Some(until_ms),
        ..Period::default()
    };
    from_ms > 0 && until_ms.saturating_sub(from_ms) > GAP_MIN_MS && add(periods, gap)
}

/// Adds this leader's `own` periods to those that another has `stored` up to `stored_ms`. The next report begins
/// the open ones again.
pub(super) fn adopt(stored: &mut Vec<Period>, stored_ms: u64, own: Vec<Period>) {
    for period in own {
        match (period.kind, period.until_ms) {
            (PeriodKind::Gap, Some(until_ms)) => {
                add_gap(stored, period.from_ms.max(stored_ms), until_ms)
            }
            (_, until_ms) => {
                until_ms.is_some() && period.from_ms > stored_ms && add(stored, period)
            }
        };
    }
}

/// Displaces the oldest ended period of that kind if necessary. Returns false if all of them are open.
fn add(periods: &mut Vec<Period>, period: Period) -> bool {
    if periods.iter().filter(|it| it.kind == period.kind).count() >= PERIODS_MAX {
        let is_ended = |it: &Period| it.kind == period.kind && it.until_ms.is_some();
        let Some(oldest) = periods.iter().position(is_ended) else {
            return false;
        };
        periods.remove(oldest);
    }
    periods.insert(
        periods.partition_point(|it| it.from_ms <= period.from_ms),
        period,
    );
    true
}
