//! The machine's monotonic clock, as the pure cores want it.

use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use swimlet_protocol::Moment;
use tokio::time::Instant;

/// For so long a timer counts on the pace of a crowd's clocks.
const PACE_HOLDS: Duration = Duration::from_millis(250);

/// A monotonic clock whose origin is its creation.
///
/// Built on tokio's clock, so that tests may pause it. Copies share the origin:
/// moments of two copies can be compared.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
    /// What its crowd's clock showed at the origin, if it is one of many.
    crowd: Option<(&'static Tempo, Duration)>,
}

/// How much slower than the machine's the clocks of a crowd go: of members that share one machine, and would
/// each want a processor.
#[derive(Debug)]
pub struct Tempo {
    origin: Instant,
    /// How much slower they ever go.
    slowest: f64,
    stretch: RwLock<Stretch>,
}

/// The time since the tempo was last changed.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    /// When that was, by the machine's clock.
    began: Duration,
    /// The same by the crowd's.
    shown: Duration,
    slower: f64,
}

impl Clock {
    /// A clock that starts now.
    #[must_use]
    pub fn start() -> Self {
        Self {
            origin: Instant::now(),
            crowd: None,
        }
    }

    /// A clock that starts now, and goes as fast as those of its crowd.
    #[must_use]
    pub fn among(crowd: &'static Tempo) -> Self {
        Self {
            origin: Instant::now(),
            crowd: Some((crowd, crowd.elapsed())),
        }
    }

    /// The time since the origin.
    #[must_use]
    pub fn now(&self) -> Moment {
        let elapsed = match self.crowd {
            None => self.origin.elapsed(),
            Some((crowd, origin)) => crowd.elapsed().saturating_sub(origin),
        };
        Moment::ORIGIN + elapsed
    }

    /// When a timer for `moment` is to fire. In a crowd that may be too early, and then it is to be set again.
    #[must_use]
    pub fn instant(&self, moment: Moment) -> Instant {
        let since = moment.since(Moment::ORIGIN);
        match self.crowd {
            None => self.origin + since,
            Some((crowd, origin)) => crowd.instant(origin + since),
        }
    }

    /// Completes when that time has passed by this clock.
    pub async fn sleep(self, time: Duration) {
        let until = self.now() + time;
        while self.now() < until {
            tokio::time::sleep_until(self.instant(until)).await;
        }
    }

    /// How long the machine takes for that time of this clock's.
    #[must_use]
    pub fn takes(&self, time: Duration) -> Duration {
        time.mul_f64(self.crowd.map_or(1.0, |(crowd, _)| crowd.slower()))
    }

    /// Returns the longest real time that `time` on this clock can take if its pace changes
    /// meanwhile.
    #[must_use]
    pub fn may_take(&self, time: Duration) -> Duration {
        time.mul_f64(self.crowd.map_or(1.0, |(crowd, _)| crowd.slowest))
    }
}

impl Tempo {
    /// So many times slower than the machine's the clocks go at most.
    pub const SLOWEST: f64 = 32.0;

    /// The tempo of clocks that go so many times slower than the machine's. It lasts as long as the process.
    #[must_use]
    pub fn new(slower: f64) -> &'static Self {
        Self::within(slower, Self::SLOWEST)
    }

    /// The machine's own tempo, which does not change.
    #[must_use]
    pub fn of_machine() -> &'static Self {
        Self::within(1.0, 1.0)
    }

    fn within(slower: f64, slowest: f64) -> &'static Self {
        Box::leak(Box::new(Self {
            origin: Instant::now(),
            slowest,
            stretch: RwLock::new(Stretch {
                began: Duration::ZERO,
                shown: Duration::ZERO,
                slower: slower.clamp(1.0, slowest),
            }),
        }))
    }

    /// How many times slower than the machine's the clocks go.
    #[must_use]
    pub fn slower(&self) -> f64 {
        self.stretch().slower
    }

    /// Whether [`Self::change`] changes nothing.
    #[must_use]
    pub fn is_fixed(&self) -> bool {
        self.slowest <= 1.0
    }

    /// Lets the clocks go so many times slower than the machine's from now on. Timers that were set before
    /// by [`Clock::instant`] are late by a quarter of a second at most.
    pub fn change(&self, slower: f64) {
        let mut stretch = self.stretch.write().unwrap_or_else(PoisonError::into_inner);
        let began = self.origin.elapsed();
        *stretch = Stretch {
            began,
            shown: stretch.at(began),
            slower: slower.clamp(1.0, self.slowest),
        };
    }

    fn stretch(&self) -> Stretch {
        *self.stretch.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time since this tempo was created, as measured by the members' slowed clocks.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        // The pace may not change between the two, or the clock would go back.
        let stretch = self.stretch.read().unwrap_or_else(PoisonError::into_inner);
        stretch.at(self.origin.elapsed())
    }

    /// When to look whether the crowd's clock shows that. It may go faster by then, and a member that wakes much
    /// too late holds its machine for one that stood still.
    fn instant(&self, shown: Duration) -> Instant {
        let (stretch, elapsed) = (self.stretch(), self.origin.elapsed());
        let left = shown.saturating_sub(stretch.at(elapsed));
        self.origin + elapsed + left.mul_f64(stretch.slower).min(left.max(PACE_HOLDS))
    }
}

impl Stretch {
    /// What the crowd's clock shows at that time of the machine's.
    fn at(&self, elapsed: Duration) -> Duration {
        self.shown + elapsed.saturating_sub(self.began).div_f64(self.slower)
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

    /// Guards crowds: a timer for a moment fires when the slow clock shows it.
    #[tokio::test(start_paused = true)]
    async fn a_slowed_clock_and_its_timers_agree() {
        let clock = Clock::among(Tempo::new(4.0));
        let moment = Moment::ORIGIN + Duration::from_secs(3);
        let began = Instant::now();
        clock.sleep(Duration::from_secs(3)).await;
        assert_eq!(clock.now(), moment);
        assert_eq!(began.elapsed(), Duration::from_secs(12));
    }

    /// Guards crowds: agents whose next report is minutes late are all accused.
    #[tokio::test(start_paused = true)]
    async fn a_timer_is_not_late_where_the_clocks_go_faster_again() {
        let tempo = Tempo::new(16.0);
        let clock = Clock::among(tempo);
        let moment = Moment::ORIGIN + Duration::from_secs(10);
        let timer = tokio::time::sleep_until(clock.instant(moment));
        tempo.change(1.0);
        timer.await;
        assert_eq!(clock.now(), moment);
    }

    /// Guards crowds: no clock jumps when the tempo changes.
    #[tokio::test(start_paused = true)]
    async fn a_clock_goes_on_from_what_it_showed() {
        let tempo = Tempo::new(10.0);
        tokio::time::sleep(Duration::from_secs(50)).await;
        let clock = Clock::among(tempo);
        tokio::time::sleep(Duration::from_secs(20)).await;
        tempo.change(1.0);
        assert_eq!(clock.now(), Moment::ORIGIN + Duration::from_secs(2));
        let moment = Moment::ORIGIN + Duration::from_secs(5);
        let began = Instant::now();
        tokio::time::sleep_until(clock.instant(moment)).await;
        assert_eq!(clock.now(), moment);
        assert_eq!(began.elapsed(), Duration::from_secs(3));
    }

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
