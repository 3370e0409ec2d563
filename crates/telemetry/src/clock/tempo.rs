//! A slowable clock, for benchmarks that run more members than the machine has CPU for.

use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use tokio::time::Instant;

use super::Clock;

/// How long a timer may assume that the slowdown stays the same.
const PACE_HOLDS: Duration = Duration::from_millis(250);

/// The slowdown factor shared by the clocks of all members in one process.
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
    /// The same by the slowed clock.
    shown: Duration,
    slower: f64,
}

impl Clock {
    /// A clock that starts now, and runs at `tempo`.
    #[must_use]
    pub fn among(tempo: &'static Tempo) -> Self {
        Self {
            origin: Instant::now(),
            slowed: Some((tempo, tempo.elapsed())),
        }
    }

    /// How long the machine takes for that time of this clock's.
    #[must_use]
    pub fn takes(&self, time: Duration) -> Duration {
        time.mul_f64(self.slowed.map_or(1.0, |(tempo, _)| tempo.slower()))
    }

    /// Returns the longest real time that `time` on this clock can take if its pace changes
    /// meanwhile.
    #[must_use]
    pub fn may_take(&self, time: Duration) -> Duration {
        time.mul_f64(self.slowed.map_or(1.0, |(tempo, _)| tempo.slowest))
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

    /// When to check whether the slowed clock has reached `shown`. It may speed up meanwhile, and a
    /// member that wakes far too late concludes that its host was paused.
    pub(super) fn instant(&self, shown: Duration) -> Instant {
        let (stretch, elapsed) = (self.stretch(), self.origin.elapsed());
        let left = shown.saturating_sub(stretch.at(elapsed));
        self.origin + elapsed + left.mul_f64(stretch.slower).min(left.max(PACE_HOLDS))
    }
}

impl Stretch {
    /// What the slowed clock shows at that time of the machine's.
    fn at(&self, elapsed: Duration) -> Duration {
        self.shown + elapsed.saturating_sub(self.began).div_f64(self.slower)
    }
}

#[cfg(test)]
mod tests {
    use swimlet_protocol::Moment;

    use super::*;

    /// A timer for a moment fires when the slow clock shows it.
    #[tokio::test(start_paused = true)]
    async fn a_slowed_clock_and_its_timers_agree() {
        let clock = Clock::among(Tempo::new(4.0));
        let moment = Moment::ORIGIN + Duration::from_secs(3);
        let began = Instant::now();
        clock.sleep(Duration::from_secs(3)).await;
        assert_eq!(clock.now(), moment);
        assert_eq!(began.elapsed(), Duration::from_secs(12));
    }
}
