//! Slows the members' clocks when the machine is overloaded.
//!
//! Thousands of members can exhaust a few cores during startup or a mass failure. They then miss
//! probes, and the retries add more load. Their clocks therefore run slower until CPU is available, and
//! all times are measured by those clocks.

use std::convert::Infallible;
use std::time::Duration;

use crate::swarm::Tempo;
use tokio::time::sleep;

use crate::machine::Ticks;

/// The sampling interval: well below the 250 ms after which a member considers a reply late.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The machine counts as saturated if less than this fraction of the CPUs is free.
const SPARE_MIN: f64 = 0.075;
/// The slowdown after one saturated sample. It is small, because brief saturation is common.
const TOUCH: f64 = 1.1;
/// The slowdown after each further consecutive saturated sample. When a zone fails, the clocks almost stop before
/// they have advanced half a second.
const BRAKE: f64 = 2.0;
/// The clocks speed up by the free fraction of the CPUs, but at most by this much per sample. Work comes in bursts,
/// as when an aggregator broadcasts an update, and the machine would otherwise idle between them.
const RELEASE_MAX: f64 = 0.3;

struct Governor {
    fastest: f64,
    /// Whether the machine was saturated at the previous sample.
    was_full: bool,
}

/// Drives `run` with the members' clocks as fast as this machine can sustain, but at least `fastest` times slower
/// than the wall clock.
pub(crate) async fn governed<T>(tempo: &Tempo, fastest: f64, run: impl Future<Output = T>) -> T {
    tokio::select! {
        outcome = run => outcome,
        never = govern(tempo, fastest) => match never {},
    }
}

/// Waits until the machine is not saturated for a fortieth of `limit`, but at most for `limit`.
pub(crate) async fn until_spare(limit: Duration) {
    let window = LOOK_EVERY.max(limit / 40);
    for _ in 0..limit.as_millis() / window.as_millis() {
        let before = Ticks::now();
        sleep(window).await;
        if Ticks::now().spare_since(before) >= SPARE_MIN {
            return;
        }
    }
}

async fn govern(tempo: &Tempo, fastest: f64) -> Infallible {
    let mut governor = Governor {
        fastest,
        was_full: false,
    };
    let mut before = Ticks::now();
    loop {
        sleep(LOOK_EVERY).await;
        let ticks = Ticks::now();
        let slower = governor.next(tempo.slower(), ticks.spare_since(before));
        tempo.change(slower);
        before = ticks;
    }
}

impl Governor {
    /// Returns the next slowdown factor, given the current one and the fraction of the CPUs that was free.
    fn next(&mut self, slower: f64, spare: f64) -> f64 {
        let is_full = spare < SPARE_MIN;
        let was_full = std::mem::replace(&mut self.was_full, is_full);
        let factor = match (is_full, was_full) {
            (true, true) => BRAKE,
            (true, false) => TOUCH,
            (false, _) => 1.0 - (spare - SPARE_MIN).min(RELEASE_MAX),
        };
        (slower * factor).clamp(self.fastest, Tempo::SLOWEST)
    }
}
