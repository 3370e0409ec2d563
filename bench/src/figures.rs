//! A suite's measurements and their targets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swimlet_report::Limit;

use crate::machine::Load;

/// The results of one run of a suite.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The random seed, if the suite has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) seed: Option<u64>,
    /// Whether it was a small run, whose figures mean little.
    pub(crate) quick: bool,
    /// Other programs that took part, with their versions.
    pub(crate) versions: Vec<String>,
    /// The phases of the run, in order.
    pub(crate) phases: Vec<Phase>,
    /// What a reader of the figures must know.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
    /// Why the run was aborted, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) broken_off: Option<String>,
}

/// One step of a run, and its results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Phase {
    pub(crate) name: String,
    pub(crate) figures: Vec<Figure>,
    /// The data for plots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) series: Vec<Series>,
    /// The machine's load during the phase.
    pub(crate) load: Load,
}

/// One line of a plot, with its points from left to right.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Series {
    pub(crate) name: String,
    pub(crate) points: Vec<(f64, f64)>,
}

/// One measured value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    /// `None` if there is no measurement, for example because the event never happened.
    pub(crate) value: Option<f64>,
    pub(crate) unit: Unit,
    pub(crate) bar: Option<Bar>,
}

/// The unit of a figure, which also determines the expected noise between two runs of the same code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    /// Events, members, nodes.
    Count,
    /// Wall-clock seconds. A detection time depends on when in the probe period the crash happens.
    Seconds,
    /// Wall-clock milliseconds.
    Millis,
    /// Simulated milliseconds, which do not depend on the machine's load.
    SimulatedMillis,
    /// Busy processor cores.
    Cores,
    /// CPU instructions, which do not depend on the machine's load.
    Instructions,
    /// Milliseconds of one core.
    CpuMillis,
    /// Megabytes of memory.
    Megabytes,
    /// Kilobytes of memory.
    Kilobytes,
    /// Bytes a second.
    BytesPerSecond,
    /// Events per second.
    PerSecond,
    /// Events per second, at the highest rate that the machine can sustain.
    Throughput,
    /// One figure divided by another.
    Ratio,
}

/// The upper limit for a figure.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bar {
    pub(crate) most: f64,
    /// Whether exceeding the limit fails the run. Set only for limits that must hold even on a busy machine.
    pub(crate) must: bool,
}

impl Findings {
    /// Records the run's outcome. An error keeps the results so far; if there are none, the error is returned.
    pub(crate) fn after(self, outcome: anyhow::Result<()>) -> anyhow::Result<Self> {
        match outcome {
            Err(error) if self.phases.is_empty() => Err(error),
            outcome => Ok(Self {
                broken_off: outcome.err().map(|error| format!("{error:#}")),
                ..self
            }),
        }
    }

    /// Returns whether the run used simulated time, so that no figure depends on the machine. Only such runs have a
    /// seed.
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
    /// Returns the value of the figure with this name, if it was measured.
    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.figures.iter().find(|it| it.name == name)?.value
    }
}

impl Series {
    /// Builds the cumulative distribution of these times. An infinite time is an event that never happened: it
    /// counts towards the total, but gets no point.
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

    /// Builds a series of the sum of all y values at each integer x.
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
    /// Creates a figure without a limit. An infinite value means that the event never happened.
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

    /// Sets an upper limit that is a target for an idle machine.
    pub(crate) fn aim(mut self, most: f64) -> Self {
        self.bar = Some(Bar { most, must: false });
        self
    }

    /// Sets an upper limit that must hold on any machine.
    pub(crate) fn must(mut self, most: f64) -> Self {
        self.bar = Some(Bar { most, must: true });
        self
    }

    /// Returns whether the figure meets its limit; true if it has none.
    pub(crate) fn holds(&self) -> bool {
        self.limit().is_none_or(|it| it.holds())
    }

    fn limit(&self) -> Option<Limit> {
        Some(Limit::at_most(&self.name, self.bar?.most, self.value))
    }
}

impl Unit {
    /// The largest relative difference between two runs of the same code, as seen in repeated runs on an otherwise
    /// idle machine with two cores.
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

    /// Returns whether load from other processes affects figures of this unit.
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

    /// Returns the suffix that is printed after the number.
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

/// Returns the bytes on the wire: the payload, plus a 20-byte IPv4 header and an 8-byte UDP header per datagram.
pub(crate) fn with_headers(datagrams: f64, payload_bytes: f64) -> f64 {
    payload_bytes + datagrams * 28.0
}

/// Returns the nearest-rank percentile, which is always one of the values, or `None` if there are none.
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

    /// A target missed on a busy machine must not fail a run, but a false positive must.
    #[test]
    fn only_what_must_hold_fails_a_run() {
        let slow = Figure::new("write", Unit::Seconds, 9.0).aim(6.0);
        assert!(!slow.holds() && !slow.fails());
        assert!(Figure::count("false writes", 1).must(0.0).fails());
        assert!(!Figure::count("false writes", 0).must(0.0).fails());
        assert!(Figure::new("write", Unit::Seconds, None).must(60.0).fails());
    }

    /// An error at the end of an hour-long run must not discard its results.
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
    fn percentiles_are_values_that_were_seen() {
        let values = [4.0, 1.0, 3.0, 2.0];
        assert_eq!(percentile(&values, 50), Some(2.0));
        assert_eq!(percentile(&values, 99), Some(4.0));
        assert_eq!(percentile(&[], 50), None);
    }
}
