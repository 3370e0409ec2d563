//! What the dashboard's queries cost a real Prometheus that has the series of 5,000 agents.

use std::fmt::Write as _;

use serde_json::Value;
use swimlet_monitoring::selectors;
use swimlet_process::catalogue::{self, Metric, On};
use temp_dir::TempDir;

use crate::server::Server;
use crate::{panels, promtool};

const AGENTS: usize = 5_000;
const SAMPLES_MAX: u64 = 5_000_000;
/// A graph's cost depends on its steps, not on their length. So a step is a second, and a few samples
/// cover them all: two in each range of 5 minutes.
const SAMPLE_EVERY_S: usize = 150;
const END_S: u64 = 3_000;
/// More than the transport or the mesh has counters.
const OPEN_VALUES: usize = 50;

#[test]
fn no_query_holds_five_million_samples_with_5000_agents() {
    let panels = panels::all();
    let queries = Vec::from_iter(panels.iter().flat_map(panels::queries));
    let folder = TempDir::new().unwrap();
    let (file, data) = (folder.child("series"), folder.child("data"));
    let first = END_S - panels.iter().filter_map(steps).max().unwrap() - 300;
    let times = Vec::from_iter((first..=END_S).step_by(SAMPLE_EVERY_S));
    std::fs::write(&file, series_of_agents(&queries, &times)).unwrap();
    let (file_name, data_name) = (file.to_str().unwrap(), data.to_str().unwrap());
    promtool(&[
        "tsdb",
        "create-blocks-from",
        "openmetrics",
        file_name,
        data_name,
    ]);
    let prometheus = Server::prometheus(folder.path(), 60);

    let mut peaks = Vec::new();
    for panel in &panels {
        for target in panels::items(&panel["targets"]) {
            peaks.push((peak(&prometheus, panel, target), panel["title"].to_string()));
        }
    }
    let (most, title) = peaks.iter().max().unwrap();
    println!("{title} holds the most samples: {most}");
    assert!(*most <= SAMPLES_MAX, "{title} holds {most} samples");
    assert!(*most > 100 * AGENTS as u64, "the agents were not read");
}

/// The most steps of a graph. Grafana may round the length of a step down.
fn steps(panel: &Value) -> Option<u64> {
    Some(panel["maxDataPoints"].as_u64()? * 3 / 2)
}

/// The most samples that one query holds at a time.
fn peak(prometheus: &Server, panel: &Value, target: &Value) -> u64 {
    let expr = (target["expr"].as_str().unwrap())
        .replace("$cluster", "")
        .replace("$__rate_interval", "5m")
        .replace("$__interval", "1s")
        .replace("$__range", "5m");
    let (path, when) = if target["instant"] == true {
        ("query", format!("time={END_S}"))
    } else {
        // Without a limit, Grafana would ask for a step for each pixel.
        let start = END_S - steps(panel).unwrap();
        ("query_range", format!("start={start}&end={END_S}&step=1"))
    };
    let answer = prometheus.query(&format!("{path}?stats=all&{when}"), &expr);
    let peak = answer["stats"]["samples"]["peakSamples"].as_u64();
    peak.unwrap_or_else(|| panic!("{expr}: {answer}"))
}

/// Every series of an agent or a connection cleaner that one of the queries can select.
fn series_of_agents(queries: &[&str], times: &[u64]) -> String {
    let selected = Vec::from_iter(queries.iter().flat_map(|query| selectors(query)));
    let metrics = catalogue::ALL.iter().chain(catalogue::cleaner::ALL);
    let mut text = String::new();
    for metric in metrics.filter(|metric| metric.on != On::Aggregators) {
        let uses = Vec::from_iter(selected.iter().filter(|used| used.metric == metric.name));
        if uses.is_empty() {
            continue;
        }
        // The values of an open label that the queries name, unless one of them takes all.
        let named = |label: &str| -> Option<Vec<String>> {
            let values = uses.iter().map(|used| {
                let matcher = used.matchers.iter().find(|(name, _)| *name == label);
                matcher.map(|(_, values)| values.iter().map(|value| (*value).to_owned()))
            });
            Some(
                values
                    .collect::<Option<Vec<_>>>()?
                    .into_iter()
                    .flatten()
                    .collect(),
            )
        };
        for labels in label_sets(metric, named) {
            for (agent, time) in
                (0..AGENTS).flat_map(|agent| times.iter().map(move |time| (agent, time)))
            {
                let name = metric.name;
                writeln!(
                    text,
                    "{name}{{instance=\"a{agent}\",node=\"n{agent}\"{labels}}} {time} {time}"
                )
                .unwrap();
            }
        }
    }
    text + "# EOF\n"
}

fn label_sets(metric: &Metric, named: impl Fn(&str) -> Option<Vec<String>>) -> Vec<String> {
    let mut sets = vec![String::new()];
    for label in metric.labels {
        let values = match (label.name, label.values) {
            // A node has an agent and a cleaner, each of one version.
            ("version", _) => vec!["1".to_owned()],
            ("role", _) => vec!["agent".to_owned(), "connection-cleaner".to_owned()],
            (name, []) => named(name)
                .unwrap_or_else(|| (0..OPEN_VALUES).map(|value| value.to_string()).collect()),
            (_, values) => values.iter().map(|value| (*value).to_owned()).collect(),
        };
        let longer = sets.iter().flat_map(|set| {
            let values = values.iter();
            values.map(move |value| format!("{set},{}=\"{value}\"", label.name))
        });
        sets = longer.collect();
    }
    sets
}
