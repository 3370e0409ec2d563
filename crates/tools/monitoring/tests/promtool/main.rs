//! Validates the monitoring files with `promtool` and Prometheus, from Debian's package `prometheus`.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod cost;
#[path = "../common/panels.rs"]
mod panels;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use temp_dir::TempDir;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../daemonset/monitoring")
}

fn promtool(args: &[&str]) {
    let output = Command::new("promtool")
        .args(args)
        .current_dir(folder())
        .output();
    let output = output.unwrap_or_else(|error| {
        panic!("cannot run promtool: {error}; install it with: apt-get install --no-install-recommends prometheus")
    });
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success(), "promtool {args:?}:\n{printed}");
}

#[test]
fn the_alert_rules_pass_the_linter() {
    promtool(&["check", "rules", "--lint-fatal", "alerts.yaml"]);
}

/// Each alert fires where it should, with the labels and words that it should, and nowhere else.
#[test]
fn alerts_fire_where_they_should_and_nowhere_else() {
    promtool(&["test", "rules", "alerts.test.yaml"]);
}

/// Debian builds Prometheus without Kubernetes pod discovery, so the check omits that block, which is Prometheus'
/// own example.
#[test]
fn the_scrape_configuration_is_valid() {
    let folder = folder();
    let config = std::fs::read_to_string(folder.join("prometheus.yaml")).unwrap();
    let discovery = "    kubernetes_sd_configs:
      - role: pod
        namespaces:
          names: [swimlet-system]
";
    assert!(config.contains(discovery), "{config}");
    let config = config.replace(discovery, "");
    let rules = folder.join("alerts.yaml");
    let config = config.replace("- alerts.yaml", &format!("- {}", rules.display()));
    let folder = TempDir::new().unwrap();
    let file = folder.child("checked.yaml");
    std::fs::write(&file, config).unwrap();
    promtool(&["check", "config", file.to_str().unwrap()]);
}

#[test]
fn the_table_of_nodes_counts_those_that_are_not_named() {
    let panels = panels::all();
    let table = (panels.iter()).find(|panel| panel["title"] == "Nodes that need attention");
    let expr = panels::queries(table.unwrap()).next().unwrap();
    let input = [
        "swimlet_aggregator_leader",
        r#"swimlet_node_problem_start_time_seconds{affected_node="n1",state="marked"}"#,
        r#"swimlet_node_problems{state="marked"}"#,
    ];
    let input = input.into_iter().zip(["1", "1", "41"]);
    let input = input.map(|(series, values)| json!({"series": series, "values": values}));
    let rows = ["n1", "and 40 more"]
        .map(|node| json!({"labels": format!(r#"{{affected_node="{node}"}}"#), "value": 1}));
    let check = json!({
        "expr": format!("count by (affected_node) ({})", expr.replace("$cluster", "")),
        "eval_time": "0s",
        "exp_samples": rows,
    });
    let test = json!({"interval": "1m", "input_series": Vec::from_iter(input), "promql_expr_test": [check]});
    let folder = TempDir::new().unwrap();
    let file = folder.child("table.test.yaml");
    // JSON is YAML.
    std::fs::write(&file, json!({"tests": [test]}).to_string()).unwrap();
    promtool(&["test", "rules", file.to_str().unwrap()]);
}
