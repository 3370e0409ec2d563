//! Reads `timelines.txt`, which explains its format, and scrapes its series.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::remote_write::Samples;

/// The Unix time at which each timeline starts. It is a full hour, so that steps are aligned with it.
pub(crate) const START_S: i64 = 1_699_999_200;
pub(crate) const LENGTH_S: i64 = 1_200;
/// The usual intervals of scrapes and of evaluations.
pub(crate) const INTERVALS_S: [i64; 3] = [15, 30, 60];
/// A scrape rarely coincides with an evaluation.
const FIRST_SCRAPE_S: i64 = 7;

/// A timeline at one scrape interval.
pub(crate) struct Timeline {
    pub(crate) name: &'static str,
    pub(crate) scrape_s: i64,
    /// The label that separates it from the others. The first has none, like most installations.
    pub(crate) cluster: String,
    /// When each alert fires, by its name and its `affected_node`.
    pub(crate) fires: BTreeMap<(&'static str, &'static str), Range<i64>>,
    series: Vec<&'static str>,
}

pub(crate) fn all() -> Vec<Timeline> {
    let mut all: Vec<Timeline> = Vec::new();
    for scrape_s in INTERVALS_S {
        let lines = include_str!("timelines.txt").lines();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match Vec::from_iter(line.split(' '))[..] {
                ["timeline", name] => all.push(Timeline {
                    name,
                    scrape_s,
                    cluster: if all.is_empty() {
                        String::new()
                    } else {
                        format!("{name}-{scrape_s}")
                    },
                    fires: BTreeMap::new(),
                    series: Vec::new(),
                }),
                ["fires", alert, from, until, ref node @ ..] => {
                    let key = (alert, node.first().copied().unwrap_or_default());
                    let spell = from.parse().unwrap()..until.parse().unwrap();
                    all.last_mut().unwrap().fires.insert(key, spell);
                }
                _ => all.last_mut().unwrap().series.push(line),
            }
        }
    }
    all
}

impl Timeline {
    /// What a scraper stores.
    pub(crate) fn samples(&self) -> impl Iterator<Item = Samples<'_>> {
        self.series.iter().map(|line| self.scrape(line))
    }

    fn scrape(&self, line: &'static str) -> Samples<'_> {
        let (metric, rest) = line.split_once(' ').unwrap();
        let words = rest.split(' ');
        let mut labels = BTreeMap::from([("__name__", metric), ("instance", "a")]);
        labels.extend(words.clone().filter_map(|word| word.split_once('=')));
        if !self.cluster.is_empty() {
            labels.insert("cluster", &self.cluster);
        }
        let changes = words.filter_map(|word| word.split_once(':'));
        let is_time = metric.ends_with("start_time_seconds");
        let mut samples: Vec<(i64, Option<f64>)> = Vec::new();
        for time in times(FIRST_SCRAPE_S, self.scrape_s) {
            let is_past = |(at, _): &(&str, &str)| at.parse::<i64>().unwrap() <= time;
            match changes.clone().rfind(is_past) {
                None | Some((_, "unscraped")) => {}
                Some((_, "-")) => {
                    if samples.last().is_some_and(|(_, value)| value.is_some()) {
                        samples.push((START_S + time, None));
                    }
                }
                Some((_, value)) => {
                    let value = value.parse::<i64>().unwrap() + if is_time { START_S } else { 0 };
                    let value = f64::from(u32::try_from(value).unwrap());
                    samples.push((START_S + time, Some(value)));
                }
            }
        }
        (labels, samples)
    }
}

/// The times of a timeline at which something periodic happens.
pub(crate) fn times(first_s: i64, every_s: i64) -> impl Iterator<Item = i64> {
    (first_s..=LENGTH_S).step_by(usize::try_from(every_s).unwrap())
}
