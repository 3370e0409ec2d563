//! The tick scheduler: all timers of a member, and the detection of process pauses.

use std::time::Duration;

use swimlet_protocol::{Delay, MemberKey, Moment};

use crate::constants::{PULSE_INTERVAL, SUSPENDED_AFTER, SWEEP_INTERVAL};

/// A timer. Each value is set at most once, so the member table bounds the queue. Timers that are
/// due at the same time fire in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The open probe of this peer times out.
    Timeout(MemberKey),
    /// The next probe of this peer is due.
    Probe(MemberKey),
    /// The indirect probes of this subject time out.
    IndirectTimeout(MemberKey),
    /// This subject is accused unless another observer has reached it.
    Accuse(MemberKey),
    /// The suspicion of this member times out.
    Suspicion(MemberKey),
    /// A refutation that the rate limit delayed is due.
    Refute,
    /// The rings or links changed, so links may be missing.
    Repair,
    /// The rings changed far from this member, which rarely affects it.
    FarRepair,
    /// Queued failure reports and self-reports are due.
    Reports,
    /// The next gossip tick is due.
    Gossip,
    /// An aggregator's next broadcast, or the next slice of one, is due.
    Broadcast,
    /// The next round of joins is due.
    Join,
    /// A repeated join through a seed is due.
    Reseed,
    /// The random probe is due.
    Random,
    /// Housekeeping is due.
    Sweep,
}

/// The timer queue.
///
/// A member has about twenty timers and sets several for each packet. Scanning an unordered list
/// is faster than maintaining two indexes. Only an aggregator that suspects thousands has more.
#[derive(Debug)]
pub(crate) struct Timers {
    set: Vec<(Moment, Timer)>,
    /// The earliest entry of `set`.
    next: Option<(Moment, Timer)>,
    /// A wake-up without a timer, which reveals a pause of an idle process.
    pulse: Moment,
    delay: Delay,
}

impl Timers {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            set: Vec::new(),
            next: None,
            pulse: now + PULSE_INTERVAL,
            delay: Delay::new(now),
        }
    }

    /// Sets the timer, or moves it.
    pub(crate) fn set(&mut self, timer: Timer, at: Moment) {
        match self.find(timer) {
            Some(index) => self.set[index].0 = at,
            None => self.set.push((at, timer)),
        }
        if self.next.is_some_and(|(_, next)| next == timer) {
            self.next = self.set.iter().min().copied();
        } else if self.next.is_none_or(|next| (at, timer) < next) {
            self.next = Some((at, timer));
        }
    }

    /// Sets the timer unless it is due earlier already.
    pub(crate) fn set_at_latest(&mut self, timer: Timer, at: Moment) {
        let due = self.find(timer).map(|index| self.set[index].0);
        if due.is_none_or(|due| at < due) {
            self.set(timer, at);
        }
    }

    /// Removes the timer.
    pub(crate) fn cancel(&mut self, timer: Timer) {
        if let Some(index) = self.find(timer) {
            self.set.swap_remove(index);
            if self.next.is_some_and(|(_, next)| next == timer) {
                self.next = self.set.iter().min().copied();
            }
        }
    }

    /// Removes all timers.
    pub(crate) fn clear(&mut self) {
        (self.set, self.next) = (Vec::new(), None);
    }

    /// Cancels the timers that follow from an open probe of this peer.
    pub(crate) fn cancel_probe(&mut self, peer: MemberKey) {
        self.cancel(Timer::Timeout(peer));
        self.cancel(Timer::IndirectTimeout(peer));
        self.cancel(Timer::Accuse(peer));
    }

    /// Schedules a sweep at that time or earlier.
    pub(crate) fn sweep_by(&mut self, at: Moment) {
        self.set_at_latest(Timer::Sweep, at);
    }

    /// Schedules a sweep within [`SWEEP_INTERVAL`].
    pub(crate) fn sweep_soon(&mut self, now: Moment) {
        self.sweep_by(now + SWEEP_INTERVAL);
    }

    /// Returns when the member must be woken, or `None` if no timer is set.
    pub(crate) fn next_wake(&self) -> Option<Moment> {
        self.next.map(|(at, _)| at.min(self.pulse))
    }

    /// Returns how long the wake-up is overdue, if that is so long that the process was paused.
    pub(crate) fn pause(&self, now: Moment) -> Option<Duration> {
        Some(now.since(self.next_wake()?)).filter(|late| *late > SUSPENDED_AFTER)
    }

    /// Records a wake-up, before its timers fire.
    pub(crate) fn on_wake(&mut self, now: Moment) {
        let late = self
            .next_wake()
            .map_or(Duration::ZERO, |due| now.since(due));
        self.delay.record(now, late);
        self.on_running(now);
    }

    pub(crate) const fn delay(&self) -> Delay {
        self.delay
    }

    /// Records that the process is running.
    pub(crate) fn on_running(&mut self, now: Moment) {
        self.pulse = now + PULSE_INTERVAL;
    }

    /// Takes the next timer that is due at `now`.
    pub(crate) fn pop(&mut self, now: Moment) -> Option<Timer> {
        let (_, timer) = self.next.filter(|&(at, _)| at <= now)?;
        self.cancel(timer);
        Some(timer)
    }

    fn find(&self, timer: Timer) -> Option<usize> {
        self.set.iter().position(|&(_, set)| set == timer)
    }
}

/// Converts a duration to whole milliseconds, saturating at 49 days.
pub(crate) fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_timer_fires_once_and_at_its_new_time() {
        let at = Moment::from_micros;
        let mut timers = Timers::new(at(0));
        timers.set(Timer::Sweep, at(10));
        timers.set(Timer::Gossip, at(20));
        timers.set(Timer::Sweep, at(30));
        timers.set_at_latest(Timer::Gossip, at(25));
        assert_eq!(timers.next_wake(), Some(at(20)));
        assert_eq!(timers.pop(at(15)), None);
        assert_eq!(timers.pop(at(40)), Some(Timer::Gossip));
        assert_eq!(timers.pop(at(40)), Some(Timer::Sweep));
        assert_eq!(timers.pop(at(40)), None);
    }
}
