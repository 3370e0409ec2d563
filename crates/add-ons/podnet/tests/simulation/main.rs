//! Members and the analyzer together, on a simulated network in virtual time.
//!
//! `SWIMLET_PODNET_SWEEP=10` runs ten times the seeds, and adds the largest clusters.
//! `--nocapture` prints the measured times and costs.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "test helpers may panic"
)]

mod faults;
mod network;
mod quiet;
mod scale;
mod world;

use std::time::Duration;

use rand::RngExt;
use swimlet_podnet::{Kind, Scope};

use self::world::{World, name, seconds};

type Found = (Kind, Scope);

fn sweep() -> u64 {
    std::env::var("SWIMLET_PODNET_SWEEP").map_or(1, |factor| factor.parse().unwrap())
}

/// Runs `test` with each of `count` seeds, and names the seed that fails.
fn seeds(count: u64, mut test: impl FnMut(u64)) {
    for seed in 0..count * sweep() {
        let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| test(seed)));
        assert!(run.is_ok(), "failed with seed {seed}");
    }
}

fn node(kind: Kind, index: usize) -> Found {
    (kind, Scope::Node(name(index)))
}

fn pair(kind: Kind, a: usize, b: usize) -> Found {
    (kind, Scope::Pair(name(a), name(b)))
}

/// Runs until the findings are exactly `wanted`, and returns how long that took.
#[track_caller]
fn expect(world: &mut World, limit: u64, wanted: &[Found]) -> Duration {
    let start = world.now;
    while world.findings() != wanted {
        let found = world.findings();
        assert!(
            world.now - start < seconds(limit),
            "{found:?} instead of {wanted:?}"
        );
        world.run(Duration::from_millis(100));
    }
    world.now - start
}

/// The times to raise and to clear a finding, over several runs.
#[derive(Default)]
struct Times(Vec<[Duration; 2]>);

impl Times {
    /// Expects `wanted` and nothing else, repairs the network, and expects no finding.
    #[track_caller]
    fn raise_and_clear(&mut self, world: &mut World, limits: [u64; 2], wanted: &[Found]) {
        let earlier = world.raised.len();
        let raised = expect(world, limits[0], wanted);
        let phase = Duration::from_millis(world.rng.random_range(0..3000));
        world.run(seconds(40) + phase);
        assert_eq!(world.findings(), wanted);
        world.network = network::Network {
            loss: world.network.loss,
            ..Default::default()
        };
        self.0.push([raised, expect(world, limits[1], &[])]);
        world.run(seconds(20));
        let mut all = world.raised[earlier..].to_vec();
        all.sort();
        assert_eq!(all, wanted, "each is raised once, and no other");
    }

    fn print(&self, what: &str) {
        for (step, verb) in ["raised", "cleared"].iter().enumerate() {
            let mut times: Vec<_> = self.0.iter().map(|run| run[step]).collect();
            times.sort();
            let (runs, median, max) = (times.len(), times[times.len() / 2], times[times.len() - 1]);
            println!("{what}: {verb} after {median:?}, at most {max:?}, in {runs} runs");
        }
    }
}
