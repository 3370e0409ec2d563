//! Limits how many nodes start at once.
//!
//! All nodes share one machine. If too many start together, their handshakes time out and are retried.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swimlet_telemetry::Tempo;

/// Even a busy machine builds the links of so many in time.
const AT_ONCE_MIN: usize = 8;
/// More together are no faster: three aggregators hand out 60 tables of 5,000 in a second.
const AT_ONCE_MAX: usize = 40;
/// A node that took no longer by the members' clocks leaves room for one more: on a machine at rest a
/// member has its links after 0.7 s, most of which it waits for others …
const QUICK: Duration = Duration::from_millis(900);
/// … and where one takes as long there are too many: all others wait for the processor meanwhile, and
/// members that wait longer for an answer hold the others for missing.
const SLOW: Duration = Duration::from_millis(1_500);

/// So many.
#[derive(Debug)]
pub(super) struct Pace(usize);

impl Default for Pace {
    fn default() -> Self {
        Self(AT_ONCE_MIN)
    }
}

impl Pace {
    /// Has each node started by its future, as many at a time as it can be; gives what came of them, in their
    /// order. It is told how many have `begun`.
    pub(super) async fn each<T>(
        &mut self,
        tempo: &Tempo,
        starts: impl Iterator<Item = impl Future<Output = anyhow::Result<T>>>,
        begun: impl Fn(u64),
    ) -> anyhow::Result<Vec<T>> {
        let mut waiting = starts.enumerate();
        let mut starting = FuturesUnordered::new();
        let mut started = Vec::new();
        loop {
            while starting.len() < self.0
                && let Some((place, start)) = waiting.next()
            {
                begun(place as u64);
                let began = tempo.elapsed();
                starting.push(async move { (place, start.await, tempo.elapsed() - began) });
            }
            let Some((place, outcome, time)) = starting.next().await else {
                break;
            };
            // Clocks that cannot go slower leave no room to find out what is too much: members that once miss
            // each other's probes dial still more for it.
            if !tempo.is_fixed() {
                self.took(time);
            }
            started.push((place, outcome?));
        }
        started.sort_unstable_by_key(|(place, _)| *place);
        Ok(started.into_iter().map(|(_, outcome)| outcome).collect())
    }

    /// So long it took until one had its links.
    fn took(&mut self, time: Duration) {
        if time <= QUICK {
            self.0 = (self.0 + 1).min(AT_ONCE_MAX);
        } else if time >= SLOW {
            self.0 = (self.0 - 1).max(AT_ONCE_MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards a machine that cannot build the links of all nodes at once, and one that can.
    #[test]
    fn as_many_start_as_the_machine_carries() {
        let mut pace = Pace::default();
        let mut after = |count, time| {
            for _ in 0..count {
                pace.took(time);
            }
            pace.0
        };
        assert_eq!(after(1_000, QUICK), AT_ONCE_MAX);
        assert_eq!(after(10, SLOW), AT_ONCE_MAX - 10);
        assert_eq!(after(10, (QUICK + SLOW) / 2), AT_ONCE_MAX - 10);
        assert_eq!(after(1_000, SLOW), AT_ONCE_MIN);
    }
}
