//! The services that all parts of a member share: timers, randomness, counters and outputs.

use std::collections::VecDeque;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::{Frame, MemberKey, Moment};

use crate::api::{Event, Output};
use crate::constants::OUTPUTS_MAX;
use crate::stats::Stats;
use crate::timers::Timers;

/// Collects the effects of the parts. It holds no protocol state.
pub(crate) struct Runtime {
    pub(crate) timers: Timers,
    pub(crate) rng: Xoshiro256PlusPlus,
    pub(crate) stats: Stats,
    outputs: VecDeque<Output>,
}

impl Runtime {
    pub(crate) fn new(now: Moment, seed: u64) -> Self {
        Self {
            timers: Timers::new(now),
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            stats: Stats::default(),
            outputs: VecDeque::new(),
        }
    }

    /// Returns a random duration within 25% of `base`.
    pub(crate) fn jittered(&mut self, base: Duration) -> Duration {
        base.mul_f64(self.rng.random_range(0.75..1.25))
    }

    pub(crate) fn send(&mut self, to: MemberKey, frame: Frame) {
        self.output(Output::Send { to, frame });
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.output(Output::Event(event));
    }

    pub(crate) fn output(&mut self, output: Output) {
        if self.outputs.len() >= OUTPUTS_MAX {
            self.stats.dropped_outputs += 1;
            return;
        }
        self.outputs.push_back(output);
    }

    pub(crate) fn poll(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front();
        if output.is_none() && self.outputs.capacity() > 0 {
            // With thousands of members in one process, a fresh allocation is in the CPU cache
            // and a buffer kept per member is not.
            self.outputs = VecDeque::new();
        }
        output
    }
}
