//! Checks that generated files are current, and that alerts, panels and pages match the metric
//! catalogue.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod common;
#[path = "common/panels.rs"]
mod panels;

use std::collections::BTreeSet;
use std::path::Path;

use common::{is_history, pages, read};
use serde_json::Value;
use swimlet_judge::{Breaker, Verdict};
use swimlet_monitoring::{
    REFERENCE_PAGE, SWIMLET, Selector, all_alerts, artifacts, grafana_model, renewed_reference,
    selectors,
};
use swimlet_process::catalogue::{
    ALL, IN_MAINTENANCE, Kind, Metric, On, SUSPECT, cleaner, fencer, pod_network,
};

#[test]
fn generated_files_are_current() {
    for artifact in artifacts() {
        let (old, new) = (read(artifact.path), artifact.content);
        let same = match Path::new(artifact.path).extension() {
            // The order of JSON keys does not matter.
            Some(json) if json == "json" => {
                let parsed = |text: &str| serde_json::from_str::<Value>(text).unwrap();
                parsed(&old) == parsed(&new)
            }
            _ => old == new,
        };
        assert!(
            same,
            "{} is out of date: cargo run -p swimlet-monitoring",
            artifact.path
        );
    }
    let page = read(REFERENCE_PAGE);
    let new = renewed_reference(&page).unwrap();
    assert_eq!(
        page, new,
        "the metrics page is out of date: cargo run -p swimlet-monitoring"
    );
}

/// The plain rules file and the `PrometheusRule` object contain the same rules.
#[test]
fn the_prometheus_rule_object_matches_the_rules_file() {
    let yaml = |path: &str| -> Value { serde_saphyr::from_str(&read(path)).unwrap() };
    let plain = yaml("daemonset/monitoring/alerts.yaml");
    let object = yaml("daemonset/monitoring/prometheusrule.yaml");
    assert_eq!(object["spec"]["groups"], plain["groups"]);
}

/// An AlertmanagerConfig matches only the alerts of its own namespace.
#[test]
fn every_alert_has_the_label_namespace() {
    let rules: Value = serde_saphyr::from_str(&read("daemonset/monitoring/alerts.yaml")).unwrap();
    for rule in rules["groups"][0]["rules"].as_array().unwrap() {
        let name = &rule["alert"];
        assert_eq!(rule["labels"]["namespace"], "swimlet-system", "{name}");
    }
}

#[test]
fn each_alert_is_tested_both_ways_and_has_a_runbook() {
    let runbooks = read("docs/operate/alerts.md");
    let tests: Value =
        serde_saphyr::from_str(&read("daemonset/monitoring/alerts.test.yaml")).unwrap();
    let cases = tests["tests"].as_array().unwrap().iter();
    let cases = cases.filter_map(|test| test["alert_rule_test"].as_array());
    let (alerts, mut names) = (all_alerts().unwrap(), BTreeSet::new());
    for alert in &alerts {
        let name = alert.name.as_str();
        assert!(names.insert(name), "two alerts are called {name}");
        assert!(name.starts_with("Swimlet"), "{name}");
        let anchor = format!("/docs/operate/alerts.md#{}", name.to_ascii_lowercase());
        assert!(alert.runbook.ends_with(&anchor), "{name}");
        let fires = |wanted: bool| {
            let mut own = cases.clone().flatten().filter(|it| it["alertname"] == name);
            own.any(|case| case["exp_alerts"][0].is_object() == wanted)
        };
        assert!(fires(true), "{name} has no case in which it fires");
        assert!(fires(false), "{name} has no case in which it is silent");
        let heading = format!("\n## {name}\n");
        assert!(runbooks.contains(&heading), "no runbook for {name}");
    }
    let headings = runbooks
        .lines()
        .filter_map(|line| line.strip_prefix("## Swimlet"));
    assert_eq!(headings.count(), names.len(), "a runbook has no alert");
}

#[test]
fn queries_name_metrics_and_labels_of_the_catalogue() {
    for alert in all_alerts().unwrap() {
        let found = selectors(&alert.expression);
        assert!(
            !found.is_empty(),
            "{} selects no swimlet metric",
            alert.name
        );
        check(&found, &alert.name);
    }
    for panel in panels::all() {
        let title = panel["title"].as_str().unwrap();
        let found = Vec::from_iter(panels::queries(&panel).flat_map(selectors));
        check(&found, title);
        for Selector { metric, matchers } in found {
            let by_cluster = matchers.contains(&("cluster", vec!["$cluster"]));
            assert!(by_cluster, "{title}: {metric} ignores $cluster");
        }
    }
}

/// The label values in the metrics catalogue match the names that the judge uses.
#[test]
fn the_catalogues_label_values_match_the_judges_names() {
    let values = |metric: &str| {
        let metric = ALL.iter().find(|m| m.name == metric).unwrap();
        metric.labels[0].values.to_vec()
    };
    let verdicts: Vec<_> = Verdict::ALL
        .iter()
        .map(|verdict| verdict.as_str())
        .collect();
    assert_eq!(values("swimlet_decisions_total"), verdicts);
    let standings: Vec<_> = verdicts
        .into_iter()
        .chain([IN_MAINTENANCE, SUSPECT])
        .collect();
    assert_eq!(values("swimlet_nodes"), standings);
    let written = Verdict::ALL.iter().filter(|v| v.reason().is_some());
    let written: Vec<_> = written.map(|verdict| verdict.as_str()).collect();
    assert_eq!(values("swimlet_detection_seconds"), written);
    let brakes = [
        Breaker::Quorum,
        Breaker::PoolLimit,
        Breaker::ZoneConfirmation,
        Breaker::AgentsLeft,
    ];
    let brakes: Vec<_> = brakes.iter().map(|breaker| breaker.as_str()).collect();
    assert_eq!(values("swimlet_brake_engaged"), brakes);
}

/// The documentation must not refer operators to a metric that does not exist.
#[test]
fn pages_name_metrics_of_the_catalogue() {
    for (page, text) in pages().into_iter().filter(|(page, _)| !is_history(page)) {
        check(&selectors(&text), &page);
    }
}

#[test]
fn panels_fill_the_grid_without_overlap() {
    let model = grafana_model(&SWIMLET);
    let top = &model["panels"];
    let mut ids = BTreeSet::new();
    for grid in panels::items(top).map(|row| &row["panels"]).chain([top]) {
        let mut taken = BTreeSet::new();
        for panel in panels::items(grid) {
            assert!(ids.insert(panel["id"].as_u64()), "{panel:#}");
            let at = |side: &str| panel["gridPos"][side].as_u64().unwrap();
            assert!(at("x") + at("w") <= 24, "{panel:#}");
            for x in at("x")..at("x") + at("w") {
                for y in at("y")..at("y") + at("h") {
                    assert!(taken.insert((x, y)), "{} overlaps", panel["title"]);
                }
            }
        }
    }
}

#[test]
fn at_most_15_panels_are_open_and_they_read_no_series_of_an_agent() {
    let model = grafana_model(&SWIMLET);
    for row in panels::items(&model["panels"]).filter(|panel| panel["type"] == "row") {
        assert_eq!(row["collapsed"], true, "{}", row["title"]);
    }
    let (open, _) = panels::open_and_collapsed();
    assert!(open.len() <= 15, "{} panels are open", open.len());
    for used in open.iter().flat_map(panels::queries).flat_map(selectors) {
        let on = known(used.metric).unwrap().on;
        assert_eq!(on, On::Aggregators, "{}", used.metric);
    }
}

/// Grafana draws a tile without data in the colour of its first threshold. An add-on that is off has
/// no data.
#[test]
fn missing_data_is_neither_green_nor_red() {
    let tiles = Vec::from_iter(
        panels::all()
            .into_iter()
            .filter(|panel| panel["type"] == "stat"),
    );
    assert!(!tiles.is_empty());
    for tile in tiles {
        let first = &tile["fieldConfig"]["defaults"]["thresholds"]["steps"][0];
        let is_neutral = first["color"] == "text" || first["color"] == "#6e7079";
        assert!(is_neutral, "{}: {first}", tile["title"]);
    }
}

/// The outline of a stacked area, or of a series of zeros, would cover a short incident.
#[test]
fn stacked_series_are_bars_without_zeros_and_failures_are_red() {
    let mut failures = BTreeSet::new();
    for panel in panels::all() {
        let (title, config) = (&panel["title"], &panel["fieldConfig"]);
        let custom = &config["defaults"]["custom"];
        if custom["stacking"]["mode"] == "normal" {
            assert_eq!(custom["drawStyle"], "bars", "{title}");
            let has_no_zeros = |query: &str| query.contains("> 0") || query.starts_with("count");
            assert!(panels::queries(&panel).all(has_no_zeros), "{title}");
        }
        for rule in panels::items(&config["overrides"]) {
            let colour = rule["properties"][0]["value"]["fixedColor"].as_str();
            if colour.is_some_and(|colour| colour.ends_with("red")) {
                failures.insert(rule["matcher"]["options"].as_str().unwrap().to_owned());
            }
        }
    }
    for name in ["Unreachable", "KubeletDown", "failing", "failed"] {
        assert!(failures.contains(name), "{name} is not red");
    }
}

#[test]
fn the_table_of_nodes_has_words_for_every_verdict_and_state() {
    let (open, _) = panels::open_and_collapsed();
    let table = open
        .iter()
        .find(|panel| panel["title"] == "Nodes that need attention");
    let columns = table.unwrap()["fieldConfig"]["overrides"].to_string();
    let labels = [
        "swimlet_node_problem_start_time_seconds",
        "swimlet_node_down_start_time_seconds",
    ];
    let labels = labels.iter().flat_map(|name| known(name).unwrap().labels);
    let shown = labels.filter(|label| ["verdict", "cause", "state"].contains(&label.name));
    for value in shown.flat_map(|label| label.values) {
        assert!(columns.contains(&format!("\"{value}\":{{")), "{value}");
    }
}

fn check(found: &[Selector<'_>], at: &str) {
    for Selector { metric, matchers } in found {
        let known = known(metric).unwrap_or_else(|| panic!("{at}: there is no {metric}"));
        for (label, values) in matchers {
            // Prometheus adds these labels when it scrapes.
            if ["cluster", "instance"].contains(label) {
                continue;
            }
            let label = known.labels.iter().find(|l| l.name == *label);
            let label = label.unwrap_or_else(|| panic!("{at}: {metric} has no such label"));
            for value in values {
                let is_one = label.values.is_empty() || label.values.contains(value);
                assert!(is_one, "{at}: {metric} has no {}={value:?}", label.name);
            }
        }
    }
}

/// Returns the metric to which a series belongs. A histogram has three series names.
fn known(series: &str) -> Option<&'static Metric> {
    let mut all = ALL
        .iter()
        .chain(pod_network::ALL)
        .chain(fencer::ALL)
        .chain(cleaner::ALL);
    all.find(|metric| {
        let rest = series.strip_prefix(metric.name);
        match metric.kind {
            Kind::Histogram => matches!(rest, Some("" | "_bucket" | "_sum" | "_count")),
            _ => rest == Some(""),
        }
    })
}
