//! The tick scheduler: when the judge next evaluates its nodes, and whether it was called late.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{
    FEW_SUSPICIONS_MAX, LATE_LOOK, LATE_MAX, TICK_AWAITED, TICK_IDLE, TICK_MIN, TICK_OPEN,
};

#[derive(Clone, Debug)]
pub(crate) struct Scheduler {
    last_tick: Moment,
    next_tick: Moment,
    /// Whether the due tick was postponed because the call came late.
    was_late: bool,
    /// No tick begins earlier, so that queued inputs are handled first.
    inputs_until: Moment,
    next_sweep: Moment,
    /// The CPU time of the last tick.
    tick_took: Duration,
    /// The CPU time that this process has spent since the last call.
    worked: Duration,
}

impl Scheduler {
    pub(crate) const fn new(now: Moment) -> Self {
        Self {
            last_tick: now,
            next_tick: now,
            was_late: false,
            inputs_until: Moment::ORIGIN,
            next_sweep: now,
            tick_took: Duration::ZERO,
            worked: Duration::ZERO,
        }
    }

    #[cfg(feature = "test-hooks")]
    pub(crate) const fn last_tick(&self) -> Moment {
        self.last_tick
    }

    pub(crate) const fn next_tick(&self) -> Moment {
        self.next_tick
    }

    /// Records CPU time spent on the call at `now`, which must not be mistaken for a pause.
    pub(crate) fn record_work(&mut self, now: Moment, took: Duration) {
        self.worked += took;
        if now == self.last_tick {
            self.tick_took += took;
        }
    }

    /// Returns the length of the process pause that ends with the call at `now`, if there was one:
    /// the caller `reported` it, or the call is very late. `before` is the time of the last call.
    pub(crate) fn detect_pause(
        &mut self,
        before: Moment,
        now: Moment,
        reported: Option<Duration>,
    ) -> Option<Duration> {
        let behind = now.since(self.next_tick);
        let late = behind.saturating_sub(std::mem::take(&mut self.worked));
        if let Some(missed) = reported {
            // One pause may be reported twice. Only the time since the last call can be new.
            return Some(missed.min(now.since(before)));
        }
        if late > LATE_MAX {
            return Some(late);
        }
        if behind > LATE_LOOK && !self.was_late {
            // Handle the queued inputs first. Postpone only once, or a coarse clock never ticks.
            self.postpone(now + TICK_OPEN);
            self.was_late = true;
        }
        None
    }

    /// At the first call after a tick, gives inputs as much time as that tick took, up to [`TICK_OPEN`].
    /// A tick that outlasts its gap would otherwise follow every single input.
    pub(crate) fn yield_to_inputs(&mut self, before: Moment, now: Moment) {
        if before == self.last_tick {
            self.postpone(now + self.tick_took.min(TICK_OPEN));
        }
    }

    /// Lets no tick begin before `until`.
    pub(crate) fn postpone(&mut self, until: Moment) {
        self.inputs_until = self.inputs_until.max(until);
        self.next_tick = self.next_tick.max(until);
    }

    /// Starts a tick, and returns whether it includes the sweep over all nodes.
    pub(crate) fn begin_tick(&mut self, now: Moment) -> bool {
        self.last_tick = now;
        self.tick_took = Duration::ZERO;
        self.was_late = false;
        let sweeps = now >= self.next_sweep;
        if sweeps {
            self.next_sweep = now + TICK_IDLE;
        }
        sweeps
    }

    /// Ends a tick, and schedules the next one as close to `wanted` as the minimum gap allows.
    pub(crate) fn end_tick(&mut self, wanted: Moment, suspects: usize) {
        self.next_tick = wanted.max(self.last_tick + min_gap(suspects));
    }

    /// Brings the next tick forward, because an input may change a verdict.
    pub(crate) fn tick_soon(&mut self, now: Moment) {
        self.tick_within(now, TICK_MIN);
    }

    /// Brings the next tick as far forward as possible, because a suspicion was waiting for an input.
    pub(crate) fn tick_for_awaited(&mut self, now: Moment, suspects: usize) {
        self.tick_within(now, min_gap(suspects));
    }

    fn tick_within(&mut self, now: Moment, gap: Duration) {
        let soonest = (self.last_tick + gap).max(now).max(self.inputs_until);
        self.next_tick = self.next_tick.min(soonest);
    }
}

const fn min_gap(suspects: usize) -> Duration {
    if suspects <= FEW_SUSPICIONS_MAX {
        TICK_AWAITED
    } else {
        TICK_MIN
    }
}
