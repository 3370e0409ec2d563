//! A process's one measure of overload: how late its timers fire (ADR 49).
//!
//! A timer fires only after the packets that were queued before it. Its delay therefore covers a CPU limit, a
//! busy host and a backlog alike.

use std::time::Duration;

use crate::Moment;

/// A wake-up that takes this long is late: several time slices of the kernel's scheduler. Work slows down
/// in steps of this size.
const STEP: Duration = Duration::from_millis(20);
/// A longer delay is a stall, which voids evidence instead of slowing work further.
const MAX: Duration = Duration::from_secs(1);
/// The pause between two bursts of work, for each [`STEP`].
const PAUSE_PER_STEP: Duration = Duration::from_millis(50);
/// The longest such pause. A Lease read stays fresh for two of them.
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// A delay is remembered for this many times its length.
const FADES: u32 = 8;
/// Timeouts grow by this many times the delay. A request and its response each wait for the CPU at both ends, if
/// peers are as busy as this member.
const PATIENCE: u32 = 4;
/// The time that one bit of [`Delay::late_slots`] covers, in microseconds. All 64 cover 30 s.
const SLOT_MICROS: u64 = 30_000_000 / u64::BITS as u64;

/// How late a member's timers have fired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delay {
    recent: Duration,
    woken_at: Moment,
    /// For each slot of time, whether the first wake-up since its start was late. The newest is the lowest bit.
    late_slots: u64,
}

impl Delay {
    /// Starts with no delay at `now`.
    #[must_use]
    pub fn new(now: Moment) -> Self {
        Self {
            woken_at: now,
            ..Self::default()
        }
    }

    /// Records that work which was due `late` before `now` begins.
    pub fn record(&mut self, now: Moment, late: Duration) {
        let faded = self.recent.saturating_sub(now.since(self.woken_at) / FADES);
        self.recent = late.min(MAX).max(faded);
        let slot = |time: Moment| time.as_micros() / SLOT_MICROS;
        for _ in (slot(self.woken_at)..slot(now)).take(u64::BITS as usize) {
            self.late_slots = (self.late_slots << 1) | u64::from(late > STEP);
        }
        self.woken_at = now;
    }

    /// Returns the longest recent delay, up to 1 s. It fades within eight times its length.
    #[must_use]
    pub const fn recent(&self) -> Duration {
        self.recent
    }

    /// Returns the factor by which budgets of work shrink. It is 1 while timers fire on time, and grows
    /// by one for every 20 ms, up to 51.
    #[must_use]
    pub const fn slowdown(&self) -> u32 {
        1 + (self.recent.as_millis() / STEP.as_millis()) as u32
    }

    /// Returns the time that bursts of work leave for received packets. It is zero while timers fire on time.
    #[must_use]
    pub fn pause(&self) -> Duration {
        (PAUSE_PER_STEP * (self.slowdown() - 1)).min(PAUSE_MAX)
    }

    /// Returns the share of the last 30 s in which timers fired over 20 ms late.
    #[must_use]
    pub fn late_ratio(&self) -> f64 {
        f64::from(self.late_slots.count_ones()) / f64::from(u64::BITS)
    }

    /// Returns how much longer the member waits for an answer.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.recent * PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_micros(ms * 1_000)
    }

    #[test]
    fn a_delay_slows_work_at_once_and_then_fades() {
        let mut delay = Delay::new(at(0));
        for (now, late, slowdown, pause, patience) in [
            (1_000, 19, 1, 0, 76),
            (2_000, 100, 6, 250, 400),
            (2_400, 0, 3, 100, 200),
            (2_800, 0, 1, 0, 0),
            (20_000, 10_000, 51, 400, 4_000),
        ] {
            delay.record(at(now), Duration::from_millis(late));
            let waits = [delay.pause(), delay.patience()].map(|wait| wait.as_millis());
            assert_eq!(
                (delay.slowdown(), waits),
                (slowdown, [pause, patience]),
                "at {now} ms"
            );
        }
    }

    /// The alert fires above 0.25.
    #[test]
    fn throttling_and_long_stalls_count_until_they_end() {
        let (mut delay, mut now) = (Delay::new(at(0)), 0);
        for (running_ms, stopped_ms, is_overloaded) in [
            (100, 0, false),
            (5, 95, true),
            (70, 30, false),
            (40, 60, true),
            (27_000, 3_000, false),
            (5_000, 10_000, true),
            (100, 0, false),
        ] {
            let (end, period) = (now + 30_000, running_ms + stopped_ms);
            let mut due = now;
            while now < end {
                due = now.max(due + 331);
                let phase = (due + 30_000 - end) % period;
                now = due
                    + if phase < running_ms {
                        0
                    } else {
                        period - phase
                    };
                delay.record(at(now), Duration::from_millis(now - due));
            }
            now = now.next_multiple_of(100);
            let ratio = delay.late_ratio();
            assert_eq!(ratio > 0.25, is_overloaded, "{stopped_ms} ms: {ratio}");
        }
    }
}
