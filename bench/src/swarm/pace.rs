//! Limits how many nodes start at once.
//!
//! All nodes share one machine. If too many start together, their handshakes time out and are retried.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swimlet_telemetry::Tempo;

/// Even a busy machine can establish the links of this many nodes in time.
const AT_ONCE_MIN: usize = 8;
/// More concurrency is no faster: three aggregators serve 60 member tables of 5,000 entries per second.
const AT_ONCE_MAX: usize = 40;
/// A start that takes at most this long, by the members' clocks, raises the concurrency by one. On an idle machine
/// a member has its links after 0.7 s, most of it spent waiting for peers.
const QUICK: Duration = Duration::from_millis(900);
/// A start that takes at least this long lowers the concurrency by one. All other members are then waiting for CPU,
/// and a member that waits any longer for a reply counts the probe as missed.
const SLOW: Duration = Duration::from_millis(1_500);

/// The current limit on concurrent node starts.
#[derive(Debug)]
pub(super) struct Pace(usize);

impl Default for Pace {
    fn default() -> Self {
        Self(AT_ONCE_MIN)
    }
}

impl Pace {
    /// Runs the futures in `starts`, up to the current limit at a time, and returns their results in the original
    /// order. Calls `begun` with the number of starts that have begun.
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
            // Adapt the limit only if the clocks can slow down. Otherwise overshooting is unsafe: members that miss
            // each other's probes open even more connections.
            if !tempo.is_fixed() {
                self.took(time);
            }
            started.push((place, outcome?));
        }
        started.sort_unstable_by_key(|(place, _)| *place);
        Ok(started.into_iter().map(|(_, outcome)| outcome).collect())
    }

    /// Adjusts the limit, given how long one node took to establish its links.
    fn took(&mut self, time: Duration) {
        if time <= QUICK {
            self.0 = (self.0 + 1).min(AT_ONCE_MAX);
        } else if time >= SLOW {
            self.0 = (self.0 - 1).max(AT_ONCE_MIN);
        }
    }
}
