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

/// Well below the quarter of a second after which a member holds an answer for late.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// With less than this part of the processors to spare the machine is full.
const SPARE_MIN: f64 = 0.075;
/// That happens for a moment now and then, so the clocks go a little slower …
const TOUCH: f64 = 1.1;
/// … and so much with each further look in a row: where a zone dies they all but stand before they have gone on
/// for half a second.
const BRAKE: f64 = 2.0;
/// They go faster by what there is to spare, and by this part at most. Work comes in bursts, as when an aggregator
/// tells everybody something, and between them the machine would idle.
const RELEASE_MAX: f64 = 0.3;

struct Governor {
    fastest: f64,
    /// At the last look.
    was_full: bool,
}

/// Lets a run go on with clocks that go as fast as this machine carries, and slower than its own by that much
/// at least.
pub(crate) async fn governed<T>(tempo: &Tempo, fastest: f64, run: impl Future<Output = T>) -> T {
    tokio::select! {
        outcome = run => outcome,
        never = govern(tempo, fastest) => match never {},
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
        tempo.change(governor.next(tempo.slower(), ticks.spare_since(before)));
        before = ticks;
    }
}

impl Governor {
    /// How many times slower the clocks go after a look that found this part of the processors to spare.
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The pace after each look at members that would keep so many machines busy with clocks like the machine's.
    fn paces(wanted: f64, slower: f64) -> Vec<f64> {
        let mut governor = Governor {
            fastest: 1.0,
            was_full: false,
        };
        let next = |slower: &f64| Some(governor.next(*slower, 1.0 - wanted / slower));
        std::iter::successors(Some(slower), next)
            .take(400)
            .collect()
    }

    /// Guards small machines: members that miss each other's probes for want of processor time never stop.
    #[test]
    fn clocks_go_slower_before_a_probe_is_missed() {
        let braking = paces(100.0, 1.0).into_iter();
        let braking = braking.take_while(|slower| *slower < Tempo::SLOWEST);
        let passed: Duration = braking.map(|slower| LOOK_EVERY.div_f64(slower)).sum();
        assert!(passed < Duration::from_millis(500), "{passed:?}");
    }

    /// Guards figures of rest, which are of no one pace where it swings widely.
    #[test]
    fn clocks_settle_at_what_the_machine_carries() {
        assert_eq!(paces(0.5, Tempo::SLOWEST).last(), Some(&1.0));
        for slower in &paces(1.2, Tempo::SLOWEST)[20..] {
            assert!((1.2..1.6).contains(slower), "{slower}");
        }
    }
}
