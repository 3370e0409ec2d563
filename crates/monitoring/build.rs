//! Converts the alert rules and their unit tests from YAML into the constant `alerts::ALL`.

use std::error::Error;
use std::path::Path;

use serde_json::Value;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let (rules, tests) = (read("alerts.yaml")?, read("alerts.test.yaml")?);
    let alerts = items(&rules["groups"])
        .flat_map(|group| items(&group["rules"]))
        .map(|rule| alert(rule, &tests))
        .collect::<Result<Vec<_>>>()?;
    let path = Path::new(&std::env::var("OUT_DIR")?).join("alerts.rs");
    Ok(std::fs::write(path, format!("&[{}]", alerts.join(",\n")))?)
}

fn read(name: &str) -> Result<Value> {
    let path = format!("../../daemonset/monitoring/{name}");
    println!("cargo::rerun-if-changed={path}");
    let yaml = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    Ok(serde_saphyr::from_str(&yaml).map_err(|error| format!("{path}: {error}"))?)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// An absent field is empty. `promtool` validates the files.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn alert(rule: &Value, tests: &Value) -> Result<String> {
    let name = text(&rule["alert"]);
    let severity = match text(&rule["labels"]["severity"]) {
        "critical" => "Critical",
        "warning" => "Warning",
        "info" => "Info",
        _ => return Err(format!("{name}: severity must be critical, warning or info").into()),
    };
    let cases = items(&tests["tests"]).flat_map(|test| {
        items(&test["alert_rule_test"])
            .filter(|check| check["alertname"] == name)
            .map(move |check| case(test, check))
    });
    Ok(format!(
        "Alert {{ name: {name:?}, severity: Severity::{severity}, holds: {:?}, expr: &{:?}, \
         summary: {:?}, description: {:?}, cases: &[{}] }}",
        text(&rule["for"]),
        text(&rule["expr"]).lines().collect::<Vec<_>>(),
        text(&rule["annotations"]["summary"]),
        text(&rule["annotations"]["description"]),
        cases.collect::<Vec<_>>().join(",\n"),
    ))
}

fn case(test: &Value, check: &Value) -> String {
    let name = text(&test["name"]);
    let about = name.split_once(": ").map_or(name, |(_, about)| about);
    let series: Vec<_> = items(&test["input_series"])
        .map(|input| (text(&input["series"]), text(&input["values"])))
        .collect();
    let at = text(&check["eval_time"]);
    let expected = check["exp_alerts"].get(0);
    let fires = expected.map_or_else(|| "None".to_owned(), firing);
    format!("Case {{ about: {about:?}, series: &{series:?}, at: {at:?}, fires: {fires} }}")
}

fn firing(expected: &Value) -> String {
    let labels = expected["exp_labels"].as_object().into_iter().flatten();
    let labels: Vec<_> = labels
        .filter(|(label, _)| *label != "severity")
        .map(|(label, value)| (label, text(value)))
        .collect();
    let summary = text(&expected["exp_annotations"]["summary"]);
    format!("Some(Firing {{ labels: &{labels:?}, summary: {summary:?} }})")
}
