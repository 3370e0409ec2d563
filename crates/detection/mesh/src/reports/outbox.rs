//! The queue of claims and self-reports for the aggregators, and the order of claims.
//!
//! A report's age includes its time in the queue. One older than [`CLAIM_AGE_MAX`] is dropped.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimlet_protocol::{
    Bounded, CLAIMS_MAX, Claim, Finding, Frame, Generation, MemberKey, Moment, REPORTS_MAX,
    SelfReport, encoded_len,
};

use crate::constants::{CLAIM_AGE_MAX, CLAIM_ORDER_SLACK, CLAIM_REPEAT_MIN, NEWS_BYTES, RELAY_MAX};
use crate::timers::millis;

/// The reports waiting to be sent.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// This member's newest claim about each subject.
    own_claims: BTreeMap<MemberKey, Aged<Claim>>,
    /// Retractions, repeated until the claim that they retract has expired.
    repeats: BTreeMap<MemberKey, Repeat>,
    /// This member's latest self-report.
    report: Option<Aged<SelfReport>>,
    /// On an aggregator: agents' claims, for the other aggregators.
    relayed_claims: VecDeque<Aged<Claim>>,
    reports: VecDeque<Aged<SelfReport>>,
    claims_dropped: u64,
    reports_dropped: u64,
}

#[derive(Clone, Debug)]
struct Aged<T> {
    item: T,
    /// When it was observed, on the local clock.
    observed_at: Moment,
}

/// A retraction that is repeated.
#[derive(Debug)]
struct Repeat {
    claim: Aged<Claim>,
    due: Moment,
    interval: Duration,
}

/// The last claim of one accuser about one subject.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    finding: Finding,
    generation: Generation,
    /// When it was observed, on the local clock. This is late by the network delay.
    observed_at: Moment,
}

/// How a claim relates to its accuser's previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// It is newer.
    New,
    /// It is the same.
    Repeated,
    /// It was overtaken in transit.
    Older,
}

impl Received {
    pub(super) fn new(now: Moment, claim: &Claim) -> Self {
        Self {
            finding: claim.finding,
            generation: claim.generation,
            observed_at: observed_at(now, claim.age_ms),
        }
    }

    pub(super) const fn observed_at(&self) -> Moment {
        self.observed_at
    }

    /// Compares `next` with this claim, which has the same accuser and subject.
    ///
    /// If the network may have reordered them, the retraction counts as the later one. A real miss
    /// is reported again a second later, but a false one would count for ten seconds.
    pub(super) fn order(&self, next: &Self) -> Order {
        if (next.generation, next.finding) == (self.generation, self.finding) {
            return Order::Repeated;
        }
        let newer = match (self.finding, next.finding) {
            (Finding::Answered, Finding::Missed { .. }) => {
                next.observed_at > self.observed_at + CLAIM_ORDER_SLACK
            }
            _ => next.observed_at + CLAIM_ORDER_SLACK >= self.observed_at,
        };
        if newer || next.generation != self.generation {
            Order::New
        } else {
            Order::Older
        }
    }
}

impl Outbox {
    /// Returns the number of queued claims.
    pub(super) fn claims(&self) -> usize {
        self.own_claims.len() + self.relayed_claims.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.claims() == 0 && self.report.is_none() && self.reports.is_empty()
    }

    pub(super) const fn claims_dropped(&self) -> u64 {
        self.claims_dropped
    }

    pub(super) const fn reports_dropped(&self) -> u64 {
        self.reports_dropped
    }

    /// Queues this member's claim, replacing the last one about the same subject. A retraction is
    /// repeated, because the accusation would stay in force if it were lost.
    pub(super) fn claim(&mut self, now: Moment, claim: Claim) {
        if claim.finding == Finding::Answered {
            let repeat = Repeat {
                claim: Aged {
                    observed_at: observed_at(now, claim.age_ms),
                    item: claim.clone(),
                },
                due: now + CLAIM_REPEAT_MIN,
                interval: CLAIM_REPEAT_MIN,
            };
            self.repeats.insert(claim.subject, repeat);
        } else {
            self.repeats.remove(&claim.subject);
        }
        let aged = Aged {
            observed_at: observed_at(now, claim.age_ms),
            item: claim,
        };
        self.own_claims.insert(aged.item.subject, aged);
    }

    /// Queues the repeats that are due.
    pub(super) fn repeat(&mut self, now: Moment) {
        let own_claims = &mut self.own_claims;
        self.repeats.retain(|&subject, repeat| {
            if repeat.due <= now {
                own_claims
                    .entry(subject)
                    .or_insert_with(|| repeat.claim.clone());
                repeat.interval *= 2;
                repeat.due = now + repeat.interval;
            }
            repeat.due.since(repeat.claim.observed_at) <= CLAIM_AGE_MAX
        });
    }

    /// Returns when the next repeat is due.
    pub(super) fn next_repeat(&self) -> Option<Moment> {
        self.repeats.values().map(|repeat| repeat.due).min()
    }

    /// Queues this member's self-report.
    pub(super) fn report(&mut self, now: Moment, report: SelfReport) {
        let observed_at = now.before(Duration::from_millis(report.age_ms.into()));
        self.report = Some(Aged {
            item: report,
            observed_at,
        });
    }

    /// Queues an agent's claim for the other aggregators. A full queue drops its oldest claim.
    pub(super) fn relay(&mut self, now: Moment, claim: Claim) {
        if self.relayed_claims.len() >= RELAY_MAX {
            self.relayed_claims.pop_front();
            self.claims_dropped += 1;
        }
        let observed_at = observed_at(now, claim.age_ms);
        self.relayed_claims.push_back(Aged {
            item: claim,
            observed_at,
        });
    }

    /// Queues an agent's self-report for the other aggregators. A full queue drops its oldest one.
    pub(super) fn relay_report(&mut self, now: Moment, report: SelfReport) {
        if self.reports.len() >= RELAY_MAX {
            self.reports.pop_front();
            self.reports_dropped += 1;
        }
        let observed_at = now.before(Duration::from_millis(report.age_ms.into()));
        self.reports.push_back(Aged {
            item: report,
            observed_at,
        });
    }

    /// Drops expired reports.
    pub(super) fn expire(&mut self, now: Moment) {
        let fresh = |observed_at: Moment| now.since(observed_at) <= CLAIM_AGE_MAX;
        let before = self.claims();
        self.own_claims.retain(|_, aged| fresh(aged.observed_at));
        self.relayed_claims.retain(|aged| fresh(aged.observed_at));
        self.claims_dropped += (before - self.claims()) as u64;
        let before = self.reports.len() + usize::from(self.report.is_some());
        self.report.take_if(|aged| !fresh(aged.observed_at));
        self.reports.retain(|aged| fresh(aged.observed_at));
        let after = self.reports.len() + usize::from(self.report.is_some());
        self.reports_dropped += (before - after) as u64;
    }

    /// Takes all claims, as frames, and their number.
    pub(super) fn take_claims(&mut self, now: Moment) -> (Vec<Frame>, usize) {
        let own_claims = std::mem::take(&mut self.own_claims).into_values();
        let claims: Vec<_> = own_claims
            .chain(self.relayed_claims.drain(..))
            .map(|aged| Claim {
                age_ms: millis(now.since(aged.observed_at)),
                ..aged.item
            })
            .collect();
        let count = claims.len();
        let frames = batches::<_, CLAIMS_MAX>(claims, encoded_len)
            .map(Frame::Claims)
            .collect();
        (frames, count)
    }

    /// Takes all self-reports, as frames.
    pub(super) fn take_reports(&mut self, now: Moment) -> Vec<Frame> {
        let reports = self.report.take().into_iter().chain(self.reports.drain(..));
        let reports: Vec<_> = reports
            .map(|aged| SelfReport {
                age_ms: millis(now.since(aged.observed_at)),
                ..aged.item
            })
            .collect();
        batches::<_, REPORTS_MAX>(reports, encoded_len)
            .map(Frame::Reports)
            .collect()
    }
}

/// Returns when a report of this age was observed, on the local clock.
fn observed_at(now: Moment, age_ms: u32) -> Moment {
    now.before(Duration::from_millis(age_ms.into()))
}

/// Splits items into batches that fit a frame, both in number and in bytes.
fn batches<T, const MAX: usize>(
    items: Vec<T>,
    bytes: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Bounded<T, MAX>> {
    let mut batches: Vec<Bounded<T, MAX>> = Vec::new();
    let mut bytes_left = 0;
    for item in items {
        let len = bytes(&item);
        if len > bytes_left || batches.last().is_none_or(|batch| batch.len() >= MAX) {
            batches.push(Bounded::new());
            bytes_left = NEWS_BYTES;
        }
        bytes_left = bytes_left.saturating_sub(len);
        if let Some(batch) = batches.last_mut() {
            // The check above ensures room.
            let _ = batch.push(item);
        }
    }
    batches.into_iter()
}

#[cfg(test)]
mod tests {
    use swimlet_protocol::Check;
    use swimlet_protocol::encode_frame;

    use super::*;

    fn claim(subject: u64, age_ms: u32) -> Claim {
        Claim {
            accuser: MemberKey(1),
            subject: MemberKey(subject),
            generation: Generation(u64::MAX),
            finding: Finding::Missed {
                silent_ms: u32::MAX,
                indirect: false,
            },
            age_ms,
            health: 0,
        }
    }

    #[test]
    fn queue_time_adds_to_a_claims_age_and_expired_claims_are_dropped() {
        let at = |ms: u64| Moment::from_micros(100_000_000 + ms * 1_000);
        let mut outbox = Outbox::default();
        outbox.claim(at(0), claim(1, 0));
        outbox.claim(at(100), claim(1, 0));
        outbox.relay(at(0), claim(2, 9_000));
        outbox.relay(at(0), claim(3, 9_800));
        outbox.expire(at(300));
        assert_eq!(outbox.claims_dropped(), 1);
        let (frames, count) = outbox.take_claims(at(300));
        assert_eq!(count, 2);
        let Frame::Claims(claims) = &frames[0] else {
            panic!("{frames:?}");
        };
        assert_eq!(**claims, [claim(1, 200), claim(2, 9_300)]);
        assert!(outbox.is_empty());
    }

    #[test]
    fn a_retraction_is_repeated_until_the_accusation_expires() {
        let at = |ms: u64| Moment::from_micros(100_000_000 + ms * 1_000);
        let answered = Claim {
            finding: Finding::Answered,
            ..claim(1, 0)
        };
        let mut outbox = Outbox::default();
        outbox.claim(at(0), answered.clone());
        let mut ages = Vec::new();
        let mut now = Some(at(0));
        while let Some(due) = now {
            outbox.repeat(due);
            let (frames, _) = outbox.take_claims(due);
            for frame in frames {
                let Frame::Claims(claims) = frame else {
                    panic!("{frame:?}");
                };
                ages.extend(claims.iter().map(|claim| claim.age_ms));
            }
            now = outbox.next_repeat();
        }
        assert_eq!(ages, [0, 500, 1_500, 3_500, 7_500]);
        outbox.claim(at(0), answered);
        outbox.claim(at(1), claim(1, 0));
        assert_eq!(outbox.next_repeat(), None, "a new miss cancels the repeats");
    }

    #[test]
    fn a_retraction_overrides_an_older_miss_in_any_arrival_order() {
        let at = |ms: u64| Moment::from_micros(100_000_000 + ms * 1_000);
        let missed = |now, age| Received::new(at(now), &claim(1, age));
        let answered = |now, age| {
            let claim = Claim {
                finding: Finding::Answered,
                ..claim(1, age)
            };
            Received::new(at(now), &claim)
        };
        assert_eq!(answered(100, 0).order(&missed(3_000, 2_950)), Order::Older);
        assert_eq!(answered(100, 0).order(&missed(300, 0)), Order::Older);
        assert_eq!(answered(100, 0).order(&missed(900, 0)), Order::New);
        assert_eq!(missed(300, 0).order(&answered(300, 200)), Order::New);
        assert_eq!(
            missed(5_000, 0).order(&answered(5_100, 2_000)),
            Order::Older
        );
        assert_eq!(answered(100, 0).order(&answered(700, 500)), Order::Repeated);
    }

    #[test]
    fn queues_are_bounded_and_frames_fit() {
        let mut outbox = Outbox::default();
        let now = Moment::from_micros(1);
        for i in 0..RELAY_MAX as u64 + 5 {
            outbox.relay(now, claim(i, 0));
            outbox.relay_report(
                now,
                SelfReport {
                    node: MemberKey(i),
                    generation: Generation(u64::MAX),
                    age_ms: 0,
                    kubelet_healthz: Check::Passing,
                    kubelet_port: Check::Passing,
                    api: Check::Passing,
                },
            );
        }
        assert_eq!((outbox.claims_dropped(), outbox.reports_dropped()), (5, 5));
        let later = Moment::from_micros(1_000_000);
        let (frames, count) = outbox.take_claims(later);
        assert_eq!(count, RELAY_MAX);
        for frame in frames.iter().chain(&outbox.take_reports(later)) {
            encode_frame(frame).unwrap();
        }
    }
}
