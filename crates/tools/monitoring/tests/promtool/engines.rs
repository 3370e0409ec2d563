//! The alerts give the same result on Prometheus and on `VictoriaMetrics`, at every usual interval.
//!
//! Both store the same samples from the past. vmalert evaluates the rules for one moment, which shows its
//! annotations and the `step` of its queries. The test sends those queries for all other moments, and applies
//! `for` itself. vmalert's replay mode is no substitute: it sends other queries, and rejects `query` in templates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::{Value, json};
use temp_dir::TempDir;

use crate::panels::items;
use crate::remote_write::{self, Samples};
use crate::server::Server;
use crate::timelines::{self, INTERVALS_S, LENGTH_S, START_S, Timeline, times};

/// The step of the rules' subqueries, which can delay an alert.
const SUBQUERY_STEP_S: i64 = 15;
/// The moment that vmalert evaluates.
const VMALERT_AT_S: i64 = 420;
/// A timeline, an alert, and the start of one of its annotations at that moment.
const ANNOTATIONS: [(&str, &str, &str); 5] = [
    (
        "one-node",
        "SwimletNodeDown",
        "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)",
    ),
    (
        "one-node",
        "SwimletNodeDown",
        "2 Services, such as shop/db, have no ready endpoint elsewhere. 12 pod(s) left their Services early. \
         Pods that waited, by reason: 1 last_endpoint, 2 stateful. Run `kubectl swimlet explain n1`.",
    ),
    (
        "hold-after-the-page",
        "SwimletNodeDown",
        "Run `kubectl swimlet explain n1`.",
    ),
    (
        "three-nodes",
        "SwimletManyNodesFell",
        "A rack, a zone or the node network may have failed. \
         Services without a ready endpoint include shop/cart, shop/db. Run ",
    ),
    (
        "last-endpoint",
        "SwimletLastEndpointLost",
        "Node n1 is down and had the last ready endpoint of Service shop/db",
    ),
];

/// The times at which a rule's query returns a series, by that series' labels as JSON.
type Matches = BTreeMap<String, BTreeSet<i64>>;
/// When alerts fire, by their `cluster`, name and `affected_node`.
type Spells = BTreeMap<[String; 3], Vec<Range<i64>>>;

/// This covers the rules that no timeline fires. The head of `alerts.yaml` gives the reasons.
#[test]
fn no_rule_has_a_construct_whose_result_depends_on_the_engine() {
    for rule in rules() {
        for construct in [":]", "changes(", "increase(", "delta("] {
            let expr = text(&rule["expr"]);
            assert!(!expr.contains(construct), "{construct} in {expr}");
        }
    }
}

#[test]
fn each_alert_fires_in_one_spell_on_prometheus_and_on_victoria_metrics() {
    let (timelines, folder) = (timelines::all(), TempDir::new().unwrap());
    let samples = Vec::from_iter(timelines.iter().flat_map(Timeline::samples));
    let mut victoria = Server::victoria_metrics(folder.path());
    store(&mut victoria, &samples);
    let (step_s, alerts) = run_vmalert(&folder, &victoria);
    let mut errors = wrong_annotations(&timelines, &alerts);

    let metrics = BTreeSet::from_iter(samples.iter().map(|(labels, _)| labels["__name__"]));
    let has_data = |rule: &Value| {
        metrics
            .iter()
            .any(|name| text(&rule["expr"]).contains(name))
    };
    let rules = Vec::from_iter(rules().into_iter().filter(has_data));
    let query = |rule| instant_queries(&victoria, rule, &step_s);
    let on_victoria = Vec::from_iter(rules.iter().map(query));

    for every_s in INTERVALS_S {
        let folder = TempDir::new().unwrap();
        let mut prometheus = Server::prometheus(folder.path(), every_s);
        store(&mut prometheus, &samples);
        let query = |rule| range_query(&prometheus, rule, every_s);
        let on_prometheus = Vec::from_iter(rules.iter().map(query));
        for (engine, matches) in [("Prometheus", &on_prometheus), ("vmalert", &on_victoria)] {
            let wrong = wrong_spells(&timelines, spells(&rules, matches, every_s), every_s);
            errors.extend(
                wrong
                    .iter()
                    .map(|it| format!("{engine} every {every_s} s: {it}")),
            );
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

fn rules() -> Vec<Value> {
    let file = std::fs::read_to_string(crate::folder().join("alerts.yaml")).unwrap();
    let file: Value = serde_saphyr::from_str(&file).unwrap();
    items(&file["groups"][0]["rules"]).cloned().collect()
}

/// A missing label is empty.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Writes the samples, and waits until queries see them all.
fn store(server: &mut Server, samples: &[Samples<'_>]) {
    let body = remote_write::encode(samples);
    server.request("POST", "/api/v1/write", &body).unwrap();
    let all = samples.iter().flat_map(|(_, samples)| samples);
    let count = all.filter(|(_, value)| value.is_some()).count().to_string();
    let metrics = BTreeSet::from_iter(samples.iter().map(|(labels, _)| labels["__name__"]));
    let counts = metrics
        .iter()
        .map(|name| format!("sum(count_over_time({name}[1h]))"));
    let expr = Vec::from_iter(counts).join(" + ");
    let path = format!("query?nocache=1&time={}", START_S + LENGTH_S);
    server.wait_for("the samples", |server| {
        // Only VictoriaMetrics has this, and needs it.
        let _ = server.request("GET", "/internal/force_flush", &[]);
        (server.query(&path, &expr)["result"][0]["value"][1] == count).then_some(())
    });
}

/// Lets vmalert evaluate every rule without its `for`. Returns the `step` of its queries, and its alerts.
fn run_vmalert(folder: &TempDir, victoria: &Server) -> (String, Vec<Value>) {
    let mut rules = rules();
    for rule in &mut rules {
        rule.as_object_mut().unwrap().remove("for");
    }
    rules.push(json!({"alert": "Step", "expr": "step()", "annotations": {"step": "{{ $value }}"}}));
    let params = json!({"time": [(START_S + VMALERT_AT_S).to_string()], "nocache": ["1"]});
    let group = json!({"name": "all", "interval": "2s", "params": params, "rules": rules});
    let mut vmalert = Server::vmalert(folder.path(), &json!({"groups": [group]}), victoria);
    // It evaluates a group's rules in order.
    let step = vmalert.wait_for("an evaluation", |vmalert| {
        let alerts = vmalert.api("alerts");
        let last = items(&alerts["alerts"]).find(|alert| alert["name"] == "Step")?;
        Some(text(&last["annotations"]["step"]).to_owned())
    });
    for rule in items(&vmalert.api("rules")["groups"][0]["rules"]) {
        assert_eq!(rule["lastError"], "", "{}", rule["name"]);
    }
    (
        step,
        items(&vmalert.api("alerts")["alerts"]).cloned().collect(),
    )
}

fn wrong_annotations(timelines: &[Timeline], alerts: &[Value]) -> Vec<String> {
    let mut errors = Vec::new();
    for (name, alert, start) in ANNOTATIONS {
        for Timeline { cluster, .. } in timelines.iter().filter(|it| it.name == name) {
            let is_it =
                |it: &&Value| it["name"] == alert && text(&it["labels"]["cluster"]) == cluster;
            let found = alerts.iter().find(is_it).unwrap_or_default();
            let found = ["summary", "description"].map(|key| text(&found["annotations"][key]));
            if !found.iter().any(|it| it.starts_with(start)) {
                errors.push(format!(
                    "vmalert: {name}: {alert} has {found:?}, not {start:?}"
                ));
            }
        }
    }
    errors
}

/// Sends vmalert's query for each moment at the shortest interval, which includes those of the others.
fn instant_queries(victoria: &Server, rule: &Value, step_s: &str) -> Matches {
    let mut matches = Matches::new();
    for time in times(0, INTERVALS_S[0]) {
        let path = format!("query?nocache=1&step={step_s}s&time={}", START_S + time);
        for series in items(&victoria.query(&path, text(&rule["expr"]))["result"]) {
            let labels = series["metric"].to_string();
            matches.entry(labels).or_default().insert(time);
        }
    }
    matches
}

/// On Prometheus, a range query equals an instant query at each step.
fn range_query(prometheus: &Server, rule: &Value, every_s: i64) -> Matches {
    let end = START_S + LENGTH_S;
    let path = format!("query_range?start={START_S}&end={end}&step={every_s}");
    let answer = prometheus.query(&path, text(&rule["expr"]));
    let matches = items(&answer["result"]).map(|series| {
        let times = items(&series["values"]).map(|point| point[0].as_i64().unwrap() - START_S);
        (series["metric"].to_string(), times.collect())
    });
    matches.collect()
}

/// Applies each rule's `for` to an evaluation every `every_s`.
fn spells(rules: &[Value], matches: &[Matches], every_s: i64) -> Spells {
    let mut all = Spells::new();
    for (rule, matches) in rules.iter().zip(matches) {
        let wait_s = rule["for"].as_str().map_or(0, seconds);
        for (labels, at) in matches {
            let labels: Value = serde_json::from_str(labels).unwrap();
            let key = [&labels["cluster"], &rule["alert"], &labels["affected_node"]];
            let at = Vec::from_iter(at.iter().copied().filter(|time| time % every_s == 0));
            let runs = at.chunk_by(|earlier, later| later - earlier == every_s);
            let spells = runs.map(|run| run[0] + wait_s..run[run.len() - 1] + every_s);
            for spell in spells.filter(|spell| !spell.is_empty()) {
                let key = key.map(|part| text(part).to_owned());
                all.entry(key).or_default().push(spell);
            }
        }
    }
    all
}

fn seconds(duration: &str) -> i64 {
    match duration.split_at(duration.len() - 1) {
        (minutes, "m") => minutes.parse::<i64>().unwrap() * 60,
        (hours, "h") => hours.parse::<i64>().unwrap() * 3_600,
        _ => panic!("{duration} is not in minutes or hours"),
    }
}

/// Each expected alert must fire in one spell, and no other may fire. Its start and end may each be late by a
/// scrape, a subquery's step and an evaluation. A range counts from the last sample, so it may also end early.
fn wrong_spells(timelines: &[Timeline], mut fired: Spells, every_s: i64) -> Vec<String> {
    let mut errors = Vec::new();
    for timeline in timelines {
        let Timeline { name, scrape_s, .. } = timeline;
        let sampled_s = scrape_s + SUBQUERY_STEP_S;
        let late_s = sampled_s + every_s;
        for ((alert, node), due) in &timeline.fires {
            let key = [timeline.cluster.as_str(), alert, node].map(str::to_owned);
            let got = fired.remove(&key).unwrap_or_default();
            let is_on_time = |got: &Range<i64>| {
                (0..=late_s).contains(&(got.start - due.start))
                    && (-sampled_s..=late_s).contains(&(got.end - due.end))
            };
            if !matches!(&got[..], [only] if is_on_time(only)) {
                errors.push(format!(
                    "{name}, scraped every {scrape_s} s: {alert} fires at {got:?}, not at {due:?}"
                ));
            }
        }
    }
    errors.extend(
        fired
            .iter()
            .map(|(key, got)| format!("{key:?} fires at {got:?}")),
    );
    errors
}
