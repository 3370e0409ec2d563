//! A suite's measurements and their targets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swimlet_report::Limit;

use crate::machine::Load;

/// All that one run of a suite found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The random seed, where that can be decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) seed: Option<u64>,
    /// Whether it was a small run, whose figures mean little.
    pub(crate) quick: bool,
    /// Other programs that took part, with their versions.
    pub(crate) versions: Vec<String>,
    /// What was done, in order.
    pub(crate) phases: Vec<Phase>,
    /// Why it was aborted, if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) broken_off: Option<String>,
}

/// One thing that was done, and what it led to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Phase {
    pub(crate) name: String,
    pub(crate) figures: Vec<Figure>,
    /// What pictures are drawn of.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) series: Vec<Series>,
    /// What the machine did meanwhile.
    pub(crate) load: Load,
}

/// A line of a picture, from left to right.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Series {
    pub(crate) name: String,
    pub(crate) points: Vec<(f64, f64)>,
}

/// A figure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    /// `None`: it never came to it.
    pub(crate) value: Option<f64>,
    pub(crate) unit: Unit,
    pub(crate) bar: Option<Bar>,
}

/// What a figure counts, and so how far two runs of the same code lie apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    /// Events, members, nodes.
    Count,
    /// Seconds on the clock of the wall. How long a death takes to be noticed depends on where it falls in the
    /// probes' periods.
    Seconds,
    /// Milliseconds on the clock of the wall.
    Millis,
    /// Milliseconds of a simulated world, which a machine's mood does not change.
    SimulatedMillis,
    /// Busy processor cores.
    Cores,
    /// Instructions of the processor, which a machine's mood does not change either.
    Instructions,
    /// Milliseconds of one core.
    CpuMillis,
    /// Memory.
    Megabytes,
    /// Kilobytes of memory.
    Kilobytes,
    /// Bytes a second.
    BytesPerSecond,
    /// Anything a second.
    PerSecond,
    /// The same where it is as much as the machine gets done.
    Throughput,
    /// One figure by another.
    Ratio,
}

/// What a figure has to reach.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bar {
    pub(crate) most: f64,
    /// Whether a run fails that does not reach it. Only what no busy machine can excuse does.
    pub(crate) must: bool,
}

impl Findings {
    /// An error does not take away what was found before it. Where that is nothing, there is the error alone.
    pub(crate) fn after(self, outcome: anyhow::Result<()>) -> anyhow::Result<Self> {
        match outcome {
            Err(error) if self.phases.is_empty() => Err(error),
            outcome => Ok(Self {
                broken_off: outcome.err().map(|error| format!("{error:#}")),
                ..self
            }),
        }
    }

    /// Whether it ran in simulated time, of which no machine changes a figure: that alone has a seed.
    pub(crate) const fn is_simulated(&self) -> bool {
        self.seed.is_some()
    }

    /// Returns the limits that must hold on any machine.
    pub(crate) fn limits(&self) -> Vec<Limit> {
        let figures = self.phases.iter().flat_map(|phase| &phase.figures);
        let required = figures.filter(|it| it.bar.is_some_and(|bar| bar.must));
        let aborted = Limit::at_most("aborted phases", 0, self.broken_off.iter().count());
        required
            .filter_map(Figure::limit)
            .chain([aborted])
            .collect()
    }
}

impl Phase {
    /// That of the figure of this name, if it came to it.
    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.figures.iter().find(|it| it.name == name)?.value
    }
}

impl Series {
    /// What part of these had come after how many seconds. What never came took infinitely long.
    pub(crate) fn distribution(name: impl Into<String>, mut seconds: Vec<f64>) -> Self {
        seconds.sort_unstable_by(f64::total_cmp);
        let all = seconds.len() as f64;
        let parts = (1..).map(|count: u32| f64::from(count) / all);
        let points = seconds.into_iter().zip(parts);
        Self {
            name: name.into(),
            points: points.filter(|(seconds, _)| seconds.is_finite()).collect(),
        }
    }

    /// The sum of all y at each x, of which there are whole ones alone.
    pub(crate) fn sums(
        name: impl Into<String>,
        points: impl IntoIterator<Item = (u32, f64)>,
    ) -> Self {
        let mut sums = BTreeMap::new();
        for (x, y) in points {
            *sums.entry(x).or_insert(0.0) += y;
        }
        let points = sums.into_iter().map(|(x, y)| (f64::from(x), y));
        Self {
            name: name.into(),
            points: points.collect(),
        }
    }
}

impl Figure {
    /// A figure that has no bar yet. What took infinitely long never came.
    pub(crate) fn new(name: impl Into<String>, unit: Unit, value: impl Into<Option<f64>>) -> Self {
        Self {
            name: name.into(),
            value: value.into().filter(|value| value.is_finite()),
            unit,
            bar: None,
        }
    }

    /// A count.
    pub(crate) fn count(name: impl Into<String>, value: usize) -> Self {
        Self::new(name, Unit::Count, value as f64)
    }

    /// It is to be at most this on an idle machine.
    pub(crate) fn aim(mut self, most: f64) -> Self {
        self.bar = Some(Bar { most, must: false });
        self
    }

    /// It is to be at most this on any machine.
    pub(crate) fn must(mut self, most: f64) -> Self {
        self.bar = Some(Bar { most, must: true });
        self
    }

    /// Whether it is as it should be; true without a bar.
    pub(crate) fn holds(&self) -> bool {
        self.limit().is_none_or(|it| it.holds())
    }

    fn limit(&self) -> Option<Limit> {
        Some(Limit::at_most(&self.name, self.bar?.most, self.value))
    }
}

impl Unit {
    /// Two figures of the same code differ by up to this part of them. Seen in repeated runs on
    /// an otherwise idle machine with two cores.
    pub(crate) const fn noise(self) -> f64 {
        match self {
            Self::SimulatedMillis => 0.0,
            Self::Instructions => 0.01,
            Self::Count | Self::BytesPerSecond | Self::PerSecond => 0.05,
            Self::Megabytes | Self::Kilobytes => 0.10,
            Self::Cores | Self::CpuMillis | Self::Millis | Self::Throughput | Self::Ratio => 0.20,
            Self::Seconds => 0.35,
        }
    }

    /// Whether other programs' work changes it.
    pub(crate) const fn is_disturbed(self) -> bool {
        matches!(
            self,
            Self::Cores
                | Self::CpuMillis
                | Self::Seconds
                | Self::Millis
                | Self::Throughput
                | Self::Ratio
        )
    }

    /// What stands behind the number.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Count | Self::Instructions | Self::Ratio => "",
            Self::Seconds => " s",
            Self::Millis => " ms",
            Self::SimulatedMillis => " ms simulated",
            Self::Cores => " cores",
            Self::CpuMillis => " ms CPU",
            Self::Megabytes => " MB",
            Self::Kilobytes => " KB",
            Self::BytesPerSecond => " B/s",
            Self::PerSecond | Self::Throughput => " /s",
        }
    }
}

/// Bytes on the wire of so many datagrams: 20 of IPv4's and 8 of UDP's headers stand before each payload.
pub(crate) fn with_headers(datagrams: f64, payload_bytes: f64) -> f64 {
    payload_bytes + datagrams * 28.0
}

/// The nearest rank: one of the values. `None` if there are none.
pub(crate) fn percentile(values: &[f64], percent: usize) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    let rank = (sorted.len() * percent).div_ceil(100).max(1) - 1;
    sorted.get(rank).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Findings {
        fn fails(&self) -> bool {
            !self.limits().iter().all(Limit::holds)
        }
    }

    impl Figure {
        fn fails(self) -> bool {
            let phases = vec![Phase {
                figures: vec![self],
                ..Phase::default()
            }];
            Findings {
                phases,
                ..Findings::default()
            }
            .fails()
        }
    }

    /// Guards a run that fails for what a busy machine excuses, or passes with a false write.
    #[test]
    fn only_what_must_hold_fails_a_run() {
        let slow = Figure::new("write", Unit::Seconds, 9.0).aim(6.0);
        assert!(!slow.holds() && !slow.fails());
        assert!(Figure::count("false writes", 1).must(0.0).fails());
        assert!(!Figure::count("false writes", 0).must(0.0).fails());
        assert!(Figure::new("write", Unit::Seconds, None).must(60.0).fails());
    }

    /// Guards who waits an hour for a run that breaks off at its end.
    #[test]
    fn an_error_leaves_what_was_found_before() {
        let error = || Err(anyhow::anyhow!("the mesh has not converged"));
        assert!(Findings::default().after(error()).is_err());
        let found = Findings {
            phases: vec![Phase::default()],
            ..Findings::default()
        };
        let done = found.clone().after(Ok(())).unwrap();
        assert!(!done.fails());
        let broken = found.after(error()).unwrap();
        assert_eq!((broken.phases.len(), broken.fails()), (1, true));
    }

    #[test]
    fn a_distribution_ends_with_all_of_them() {
        let series = Series::distribution("writes", vec![3.0, 1.0]);
        assert_eq!(series.points, [(1.0, 0.5), (3.0, 1.0)]);
        let series = Series::distribution("writes", vec![f64::INFINITY, 1.0]);
        assert_eq!(series.points, [(1.0, 0.5)], "one was never marked");
        let series = Series::sums("falls", [(4, 1.0), (1, 2.0), (4, 5.0)]);
        assert_eq!(series.points, [(1.0, 2.0), (4.0, 6.0)]);
    }

    #[test]
    fn percentiles_are_values_that_were_seen() {
        let values = [4.0, 1.0, 3.0, 2.0];
        assert_eq!(percentile(&values, 50), Some(2.0));
        assert_eq!(percentile(&values, 99), Some(4.0));
        assert_eq!(percentile(&[], 50), None);
    }
}
