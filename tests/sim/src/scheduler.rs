//! The virtual clock and the order of events.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::event::Event;
use crate::queue::{Queue, Wakes};
use crate::record::MemberId;

/// The clock, the event queue, and each member's next wake-up.
pub(crate) struct Scheduler {
    now: Moment,
    queue: Queue<Event>,
    wakes: Wakes,
    last_id: u64,
}

impl Scheduler {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            now,
            queue: Queue::new(),
            wakes: Wakes::new(),
            last_id: 0,
        }
    }

    pub(crate) fn now(&self) -> Moment {
        self.now
    }

    /// Schedules an event. A time in the past means now.
    pub(crate) fn at(&mut self, at: Moment, event: Event) {
        self.queue.push(at.max(self.now), event);
    }

    pub(crate) fn after(&mut self, delay: Duration, event: Event) {
        self.queue.push(self.now + delay, event);
    }

    /// Sets or cancels a member's wake-up. [`Event::Wake`] repeats until its handler calls this.
    pub(crate) fn set_wake(&mut self, member: MemberId, at: Option<Moment>) {
        self.wakes.set(member.0 as usize, at);
    }

    /// Advances the clock to the next event and returns it, or to `end` if none is due by then.
    pub(crate) fn advance(&mut self, end: Moment) -> Option<Event> {
        let queued = self.queue.next_at();
        let due = queued.into_iter().chain(self.wakes.next_at()).min();
        let due = due.filter(|due| *due <= end);
        self.now = self.now.max(due.unwrap_or(end));
        // Packets that have arrived are delivered before timers fire.
        if queued == Some(due?) {
            self.queue.pop()
        } else {
            Some(Event::Wake(MemberId(self.wakes.first()? as u32)))
        }
    }

    /// Returns a new ID for a connection, stream or call. IDs increase and are never 0.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// The largest number of events that were queued at once.
    pub(crate) fn queue_peak(&self) -> usize {
        self.queue.peak()
    }
}

/// A process's monotonic clock, which runs a fixed time ahead of the world's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalClock(Duration);

impl LocalClock {
    pub(crate) const fn ahead_by(offset: Duration) -> Self {
        Self(offset)
    }

    /// Converts a moment of the world's clock to this clock.
    pub(crate) fn local(self, at: Moment) -> Moment {
        at + self.0
    }

    /// Converts a moment of this clock to the world's.
    pub(crate) fn global(self, at: Moment) -> Moment {
        at.before(self.0)
    }
}
