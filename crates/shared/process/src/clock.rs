//! The machine's monotonic clock, as the pure cores want it.

use std::time::Duration;

use swimlet_protocol::Moment;
use tokio::time::Instant;

/// A monotonic clock whose origin is its creation.
///
/// Built on tokio's clock, so that tests may pause it. Copies share the origin:
/// moments of two copies can be compared.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
}

impl Clock {
    /// A clock that starts now.
    #[must_use]
    pub fn start() -> Self {
        Self {
            origin: Instant::now(),
        }
    }

    /// The time since the origin.
    #[must_use]
    pub fn now(&self) -> Moment {
        Moment::ORIGIN + self.origin.elapsed()
    }

    /// When a timer for `moment` is to fire.
    #[must_use]
    pub fn instant(&self, moment: Moment) -> Instant {
        self.origin + moment.since(Moment::ORIGIN)
    }
}

/// How long this thread has kept the processor, since it began.
///
/// The difference of two calls is work; what else has passed between them is time in which
/// the thread did not run. Both calls must come from one thread, so nothing may be awaited
/// between them. Always zero on Windows, where no member runs.
#[must_use]
pub fn busy() -> Duration {
    cfg_select! {
        unix => {
            use rustix::time::{ClockId, clock_gettime};
            // It grows from zero, so it is always a duration.
            Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
        }
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards the judge: its own work is no pause, and a pause is no work.
    #[test]
    fn sleep_is_no_work() {
        let began = busy();
        std::thread::sleep(Duration::from_millis(200));
        let slept = busy() - began;
        while busy() - began < slept + Duration::from_millis(20) {
            std::hint::spin_loop();
        }
        assert!(slept < Duration::from_millis(100), "{slept:?}");
    }
}
