//! The alerts of `daemonset/monitoring/alerts.yaml`.

use serde_json::Value;

const RULES: &str = include_str!("../../../../daemonset/monitoring/alerts.yaml");
const MADE: &str = "# Generated from alerts.yaml by `cargo run -p swimlet-monitoring`.\n";

/// One alerting rule.
#[derive(Clone, Debug)]
pub struct Alert {
    /// Its name, which is also its runbook's heading.
    pub name: String,
    /// Its PromQL expression.
    pub expression: String,
    /// The address of its runbook.
    pub runbook: String,
}

/// Returns every alert, the most urgent first.
///
/// # Errors
/// If the file is not valid YAML.
pub fn all() -> anyhow::Result<Vec<Alert>> {
    let file: Value = serde_saphyr::from_str(RULES)?;
    let groups = file["groups"].as_array().into_iter().flatten();
    let rules = groups.filter_map(|group| group["rules"].as_array());
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let alerts = rules.flatten().filter(|rule| rule["alert"].is_string());
    Ok(Vec::from_iter(alerts.map(|rule| Alert {
        name: text(&rule["alert"]),
        expression: text(&rule["expr"]),
        runbook: text(&rule["annotations"]["runbook_url"]),
    })))
}

/// Wraps the rules in a `PrometheusRule`, without its comments.
pub(crate) fn prometheus_rule() -> String {
    const HEAD: &str = "apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: swimlet
  namespace: swimlet-system
spec:
";
    let lines = RULES
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    lines.fold(format!("{MADE}{HEAD}"), |out, line| {
        out + "  " + line + "\n"
    })
}
