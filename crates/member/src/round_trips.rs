//! How long answers to probes take, of all members of a process together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swimlet_protocol::{Few, MemberKey, Moment};

/// Steps of each doubling: what is told is at most a fifth too long.
const STEPS: usize = 4;
/// Doublings of a microsecond that are told apart, up to a minute.
const DOUBLINGS: usize = 26;

/// A histogram of round trips.
#[derive(Debug)]
pub struct RoundTrips([AtomicU64; STEPS * DOUBLINGS]);

/// A member's probes that wait for their answers, one for each subject.
pub(super) struct Stopwatch {
    sent: Few<MemberKey, (u32, Moment)>,
    into: Arc<RoundTrips>,
}

impl Default for RoundTrips {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; STEPS * DOUBLINGS])
    }
}

impl RoundTrips {
    fn count(&self, took: Duration) {
        if let Some(step) = self.0.get(step_of(took)) {
            step.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Takes what was counted since the last call.
    pub fn take(&self) -> Vec<u64> {
        self.0
            .iter()
            .map(|step| step.swap(0, Ordering::Relaxed))
            .collect()
    }
}

/// Within what time so many percent of these round trips were over; `None` if there are none.
pub fn percentile(steps: &[u64], percent: u64) -> Option<Duration> {
    let all: u64 = steps.iter().sum();
    let wanted = (all * percent).div_ceil(100).max(1);
    let mut seen = 0;
    let step = steps.iter().position(|count| {
        seen += count;
        seen >= wanted
    })?;
    Some(end_of(step))
}

/// The first step that ends after `took`.
fn step_of(took: Duration) -> usize {
    let micros = (took.as_secs_f64() * 1_000_000.0).max(1.0);
    let step = (micros.log2() * STEPS as f64) as usize + 1;
    step.min(STEPS * DOUBLINGS - 1)
}

fn end_of(step: usize) -> Duration {
    Duration::from_secs_f64((step as f64 / STEPS as f64).exp2() / 1_000_000.0)
}

impl Stopwatch {
    pub(super) fn new(into: Arc<RoundTrips>) -> Self {
        Self {
            sent: Few::new(),
            into,
        }
    }

    pub(super) fn sent(&mut self, now: Moment, to: MemberKey, seq: u32) {
        self.sent.insert(to, (seq, now));
    }

    /// An answer to an older probe is none: its subject was given up as late.
    pub(super) fn answered(&mut self, now: Moment, from: MemberKey, seq: u32) {
        if let Some((sent_seq, sent)) = self.sent.remove(&from)
            && sent_seq == seq
        {
            self.into.count(now.since(sent));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards the harness: an answer is held against its own probe, and the slow ones show.
    #[test]
    fn each_answer_belongs_to_its_probe() {
        let round_trips = Arc::new(RoundTrips::default());
        let mut stopwatch = Stopwatch::new(round_trips.clone());
        let (peer, at) = (MemberKey(7), |ms: u64| Moment::from_micros(ms * 1_000));
        for seq in 0..99 {
            stopwatch.sent(at(0), peer, seq);
            stopwatch.answered(at(1), peer, seq);
        }
        stopwatch.sent(at(0), peer, 99);
        stopwatch.sent(at(400), peer, 100);
        stopwatch.answered(at(401), peer, 99);
        stopwatch.sent(at(500), peer, 101);
        stopwatch.answered(at(700), peer, 101);
        let steps = round_trips.take();
        assert_eq!(steps.iter().sum::<u64>(), 100, "the late one is left out");
        let within = |percent, ms: std::ops::Range<u64>| {
            let found = percentile(&steps, percent).unwrap();
            let range = Duration::from_millis(ms.start)..Duration::from_millis(ms.end);
            assert!(range.contains(&found), "{percent}: {found:?}");
        };
        within(50, 1..2);
        within(99, 1..2);
        within(100, 200..240);
        assert_eq!(percentile(&round_trips.take(), 50), None);
    }
}
