//! Validates the monitoring files with `promtool` and Prometheus, from Debian's package `prometheus`, and with
//! `VictoriaMetrics` and vmalert, from `victoria-metrics`.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod cost;
mod engines;
#[path = "../common/panels.rs"]
mod panels;
mod remote_write;
mod server;
mod timelines;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use temp_dir::TempDir;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../daemonset/monitoring")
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
fn the_table_of_nodes_has_their_causes_and_counts_those_that_are_not_named() {
    let input = r#"
        swimlet_aggregator_leader 1x2
        swimlet_node_problem_start_time_seconds{affected_node="n1",state="marked"} 1x2
        swimlet_node_problem_start_time_seconds{affected_node="n2",state="suspect"} 1x2
        swimlet_node_down_start_time_seconds{affected_node="n1",cause="silent",marked="node"} 1x2
        swimlet_node_problems{state="marked"} 41x2
        swimlet_node_problems{state="suspect"} 1x2"#;
    let rows = [
        r#"{affected_node="n1",cause="silent",state="marked"}"#,
        r#"{affected_node="n2",state="suspect"}"#,
        r#"{affected_node="and 40 more"}"#,
    ];
    let (title, rows) = ("Nodes that need attention", rows.map(|row| (row, 1)));
    assert_panel(title, "count without ()", input, &rows);
}

#[test]
fn brief_outages_add_up_across_a_change_of_leader() {
    let input = r#"
        swimlet_healed_silences_total{instance="a",profile="fast"} 0 1 1
        swimlet_healed_silences_total{instance="b",profile="fast"} 0 0 1"#;
    for title in ["Brief outages in this range", "Brief outages by profile"] {
        assert_panel(title, "sum", input, &[("{}", 2)]);
    }
}

#[test]
fn lease_figures_come_from_the_leader_and_not_from_a_stale_standby() {
    let input = r#"
        swimlet_aggregator_leader{instance="a"} 1x2
        swimlet_lease_renewals_avoided_per_second{instance="a"} 0x2
        swimlet_lease_renewals_avoided_per_second{instance="b"} 40x2
        swimlet_lease_sampled_kubelets{instance="a",lease="default"} 4x2
        swimlet_lease_sampled_kubelets{instance="b",lease="slow"} 5x2"#;
    assert_panel("Lease writes saved", "sum", input, &[("{}", 0)]);
    let default = [(r#"{text="Default"}"#, 1)];
    assert_panel("Node Leases", "count by (text)", input, &default);
}

/// Checks an aggregation of a panel's query after two minutes. Each line of `input` has a series and
/// its values, one a minute.
fn assert_panel(title: &str, aggregation: &str, input: &str, expected: &[(&str, u32)]) {
    let panels = panels::all();
    let panel = panels.iter().find(|panel| panel["title"] == title);
    let expr = panels::queries(panel.unwrap()).next().unwrap();
    let expr = expr.replace("$cluster", "").replace("$__range", "2m1s");
    let input = input.lines().filter_map(|line| line.trim().split_once(' '));
    let input = input.map(|(series, values)| json!({"series": series, "values": values}));
    let expected = expected.iter();
    let expected = expected.map(|(labels, value)| json!({"labels": labels, "value": value}));
    let check = json!({
        "expr": format!("{aggregation} ({expr})"),
        "eval_time": "2m",
        "exp_samples": Vec::from_iter(expected),
    });
    let test = json!({"interval": "1m", "input_series": Vec::from_iter(input), "promql_expr_test": [check]});
    let folder = TempDir::new().unwrap();
    let file = folder.child("panel.test.yaml");
    // JSON is YAML.
    std::fs::write(&file, json!({"tests": [test]}).to_string()).unwrap();
    promtool(&["test", "rules", file.to_str().unwrap()]);
}
