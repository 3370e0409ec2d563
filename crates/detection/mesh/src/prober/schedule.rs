//! When the next probe on a link is due, and which end sends it.

use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment};

use super::Prober;
use super::target::Target;
use super::turns::{self, Window};
use crate::constants::{KEEP_INTERVAL, PROBE_INTERVAL, SLOT_MIN, TURN_GRACE};
use crate::table::Table;
use crate::timers::{Timer, Timers};

impl Prober {
    /// Handles an incoming probe, and returns when the next one on that link is due. If this member
    /// observes the sender too, it takes that turn. `retry` says whether the probe repeats one.
    ///
    /// An extra probe leaves the turn where it is. All observers send one at the same time when
    /// they check a report, and turns that moved together would leave the member unprobed for
    /// seconds.
    pub(crate) fn take_turn(
        &mut self,
        now: Moment,
        from: MemberKey,
        retry: bool,
        table: &Table,
        timers: &mut Timers,
    ) -> Moment {
        let target = self.targets.get(&from);
        if let Some(target) = target
            && let Some(due) = target.turn_ahead(now)
        {
            if retry && target.our_turn && target.open.is_none() && !target.is_missing() {
                // The peer may have lost the answer, and may be receiving no packets at all.
                timers.set_at_latest(Timer::Probe(from), now + SLOT_MIN);
            }
            return due;
        }
        let period = period(self.me, self.me, table);
        // After an outage many turns are overdue at once, as at startup.
        let is_first = |target: &Target| {
            target.is_subject && target.due.is_none_or(|due| now.since(due) > period / 4)
        };
        let window = if target.is_some_and(is_first) {
            Window::First
        } else {
            Window::Next
        };
        let others = self.targets.iter();
        let others = others.filter(|&(&key, target)| target.is_subject && key != from);
        let at = turns::next(
            now,
            period,
            window,
            others.filter_map(|(_, target)| target.due),
        );
        let Some(target) = self.targets.get_mut(&from) else {
            return at;
        };
        if !target.is_subject || target.is_missing() {
            // The peer is probed at a different interval.
            return at;
        }
        if !target.has_answered || target.open.is_some() {
            // Both ends probed at once, as at startup. The peer's answer sets the timer.
            (target.crossed, target.due) = (true, Some(at));
        } else if target.our_turn {
            // The peer probed out of turn, so it may be receiving no packets.
            timers.set_at_latest(Timer::Probe(from), now + SLOT_MIN);
        } else {
            (target.our_turn, target.crossed, target.due) = (true, false, Some(at));
            timers.set(Timer::Probe(from), at);
        }
        at
    }

    /// Schedules the next probe after an ack, which set this `delay`.
    pub(super) fn schedule_next(
        &mut self,
        now: Moment,
        peer: MemberKey,
        delay: Duration,
        mutual: bool,
        table: &Table,
        timers: &mut Timers,
    ) {
        let Some(target) = self
            .targets
            .get_mut(&peer)
            .filter(|target| target.is_subject)
        else {
            timers.set(Timer::Probe(peer), now + KEEP_INTERVAL);
            return;
        };
        let period = period(peer, self.me, table);
        let due = now + delay.clamp(SLOT_MIN, period + period / 2);
        // An extra probe does not pass the turn on.
        let keeps_turn = target.our_turn && target.turn_ahead(now).is_some();
        (target.our_turn, target.due) = (keeps_turn || !mutual, Some(due));
        let grace = if target.our_turn {
            Duration::ZERO
        } else {
            TURN_GRACE
        };
        timers.set(Timer::Probe(peer), due + grace);
    }
}

/// Returns the interval between exchanges on each of the subject's links.
fn period(subject: MemberKey, me: MemberKey, table: &Table) -> Duration {
    let observers = table.observer_count();
    let observers = observers.unwrap_or_else(|| table.live_observers_of(subject, me).len());
    PROBE_INTERVAL * u32::try_from(observers).unwrap_or(u32::MAX).max(1)
}
