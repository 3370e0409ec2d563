//! Which phases run, on which clusters, how slowly, and for about how long.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::options::{Leases, Options, Step};

/// An idle cluster needs a core for about 2,200 nodes, and the faults need the rest.
const NODES_PER_CORE: f64 = 625.0;
/// When all agents restart, each hears of every other, so the work grows with the square of their number. A lost zone
/// needs about as much. An estimate: two cores sufficed for 1,000 nodes, and eight did not for 5,000.
const RESTARTS_ON_ONE_CORE: f64 = 1_250.0;
/// A machine that is measured this much too slow still gets the same slowdown.
const SPEED_NOISE: f64 = 0.9;
/// What the whole test repeats with slow Leases.
const WITH_SLOW_LEASES: [Step; 3] = [Step::Idle, Step::One, Step::Zone];

/// A phase in one stage of node Leases. Each has a result of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) leases: Leases,
    pub(super) step: Step,
}

/// The phases that one cluster runs in turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) leases: Leases,
    pub(super) slowdown: u8,
    pub(super) steps: Vec<Step>,
}

impl Part {
    const ENDPOINTS: Self = Self {
        leases: Leases::Default,
        step: Step::Endpoints,
    };

    /// Returns every possible part, in the order of a report.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let parts = Leases::value_variants().iter().flat_map(|&leases| {
            let steps = Step::value_variants().iter();
            steps.map(move |&step| Self { leases, step })
        });
        let exists = |part: &Self| match part.step {
            // That phase replaces the stage by default Leases.
            Step::Leases => part.leases == Leases::Off,
            step => step != Step::Endpoints,
        };
        parts.filter(exists).chain([Self::ENDPOINTS])
    }

    /// Returns whether `--all` includes it.
    pub(super) fn is_in_whole_test(self) -> bool {
        self.leases == Leases::Off || WITH_SLOW_LEASES.contains(&self.step)
    }

    pub(super) fn is_selected(self, options: &Options) -> bool {
        if options.times_endpoints() {
            return self == Self::ENDPOINTS;
        }
        let is_named = !options.phases.is_empty();
        let has_stage = match options.leases {
            Some(leases) => self.leases == leases,
            None => self.leases == Leases::Off || (options.all && !is_named),
        };
        let has_step = if is_named {
            options.phases.contains(&self.step)
        } else if options.all {
            self.is_in_whole_test()
        } else {
            !matches!(self.step, Step::Stall | Step::UdpLoss)
        };
        has_stage && has_step
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = self.step.to_possible_value().ok_or(fmt::Error)?;
        f.write_str(step.get_name())?;
        match self.leases {
            Leases::Off | Leases::Default => Ok(()),
            Leases::Slow => f.write_str("-with-slow-leases"),
        }
    }
}

/// Groups the parts into as few clusters as their stages and slowdowns allow. `cores` is the machine's
/// [measured speed](super::speed).
pub(super) fn batches(
    parts: impl IntoIterator<Item = Part>,
    options: &Options,
    cores: f64,
) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    for Part { leases, step } in parts {
        let slowdown = slowdown(step, options, cores);
        let fits = |batch: &&mut Batch| batch.leases == leases && batch.slowdown == slowdown;
        match batches.iter_mut().find(fits) {
            Some(batch) => batch.steps.push(step),
            None => batches.push(Batch {
                leases,
                slowdown,
                steps: vec![step],
            }),
        }
    }
    batches
}

fn slowdown(step: Step, options: &Options, cores: f64) -> u8 {
    if step == Step::Endpoints {
        return 1;
    }
    let nodes = options.nodes() as f64;
    let mut needed = nodes / NODES_PER_CORE;
    if matches!(step, Step::Zone | Step::Restart) {
        needed = needed.max((nodes / RESTARTS_ON_ONE_CORE).powi(2));
    }
    let picked = ((needed / cores * SPEED_NOISE).ceil() as u8).min(options.max_slowdown);
    options.slowdown.unwrap_or(picked)
}

impl Batch {
    /// Estimates the real time of the cluster's start.
    pub(super) fn start_time(&self, options: &Options) -> Duration {
        let replicas = options.nodes() * options.shape().replicas();
        Duration::from_secs(45 + replicas as u64 / 40) * u32::from(self.slowdown)
    }

    /// Estimates the real time of the phases.
    pub(super) fn steps_time(&self, options: &Options) -> Duration {
        let time = |&step: &Step| {
            let trial = match step {
                Step::Idle => options.rest(),
                Step::Stall => Duration::from_secs(60),
                Step::One | Step::Ten | Step::UdpLoss | Step::Leases => Duration::from_secs(75),
                Step::Leader => Duration::from_secs(95),
                Step::Restart => Duration::from_secs(120),
                Step::Zone => Duration::from_secs(150),
                Step::Aggregators => Duration::from_secs(180),
                Step::Endpoints => Duration::from_secs(600 + options.nodes() as u64 / 2),
            };
            trial * u32::from(options.trials(step))
        };
        self.steps.iter().map(time).sum::<Duration>() * u32::from(self.slowdown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each cluster's stage, slowdown and number of phases.
    fn plan(flags: &str, cores: f64) -> Vec<(Leases, u8, usize)> {
        let options = Options::parse(flags);
        let parts = Part::all().filter(|part| part.is_selected(&options));
        let summary = |batch: Batch| (batch.leases, batch.slowdown, batch.steps.len());
        let batches = batches(parts, &options, cores);
        batches.into_iter().map(summary).collect()
    }

    #[test]
    fn only_a_small_machine_slows_the_clocks() {
        use Leases::{Off, Slow};
        assert_eq!(
            plan("--all", 2.0),
            [(Off, 4, 8), (Off, 8, 2), (Slow, 4, 2), (Slow, 8, 1)]
        );
        assert_eq!(plan("--all", 16.0), [(Off, 1, 10), (Slow, 1, 3)]);
        assert_eq!(plan("--nodes=1000", 2.0), [(Off, 1, 8)]);
        assert_eq!(plan("--all --phases=zone", 1.3), [(Off, 12, 1)]);
        let real_time = [(Leases::Default, 1, 1)];
        assert_eq!(plan("--all --phases=endpoints", 0.5), real_time);
    }

    #[test]
    fn flags_override_the_slowdown_and_select_phases() {
        use Leases::{Off, Slow};
        assert_eq!(
            plan("--all --slowdown=6 --leases=off", 16.0),
            [(Off, 6, 10)]
        );
        assert_eq!(plan("--nodes=5000 --max-slowdown=1", 2.0), [(Off, 1, 8)]);
        assert_eq!(plan("--all --phases=idle,stall", 2.0), [(Off, 4, 2)]);
        assert_eq!(
            plan("--all --phases=ten --leases=slow", 2.0),
            [(Slow, 4, 1)]
        );
    }
}
