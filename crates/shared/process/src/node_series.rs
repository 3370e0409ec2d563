//! Gauges that have a node's name as their first label.
//!
//! The recorder of the `metrics` crate keeps a series for as long as the process runs. Names come
//! and go, so these gauges are kept here, and each update replaces all series of a gauge.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use metrics_exporter_prometheus::formatting::{
    sanitize_label_value, write_help_line, write_type_line,
};

use crate::catalogue::{self, Metric};

/// How many nodes a gauge names for each combination of its other labels. Thus many nodes with one
/// problem cannot hide a node with another.
pub const NAMES_MAX: usize = 25;

/// Each gauge in Prometheus' text format, by its name.
static GAUGES: Mutex<BTreeMap<&'static str, String>> = Mutex::new(BTreeMap::new());

/// Replaces all series of a gauge. A series is a node's name, the values of the gauge's other labels,
/// and its value. Of the series that differ only in the node, the first 25 are kept.
///
/// A name that is not in the [`catalogue`] changes nothing.
pub fn replace<'a, const LABELS: usize>(
    gauge: &str,
    series: impl IntoIterator<Item = (&'a str, [&'a str; LABELS], f64)>,
) {
    let all = catalogue::ALL.iter().chain(catalogue::pod_network::ALL);
    let mut all = all.chain(catalogue::fencer::ALL);
    if let Some(metric) = all.find(|metric| metric.name == gauge) {
        let text = format(metric, series);
        let mut gauges = GAUGES.lock().unwrap_or_else(PoisonError::into_inner);
        gauges.insert(metric.name, text);
    }
}

/// Returns all series in Prometheus' text format.
pub(crate) fn render() -> String {
    let gauges = GAUGES.lock().unwrap_or_else(PoisonError::into_inner);
    gauges.values().map(String::as_str).collect()
}

fn format<'a, const LABELS: usize>(
    metric: &Metric,
    series: impl IntoIterator<Item = (&'a str, [&'a str; LABELS], f64)>,
) -> String {
    let mut groups: BTreeMap<_, BTreeMap<&str, f64>> = BTreeMap::new();
    for (node, labels, value) in series {
        let group = groups.entry(labels).or_default();
        if group.len() < NAMES_MAX {
            group.insert(node, value);
        }
    }
    let mut text = String::new();
    if !groups.is_empty() {
        write_help_line(&mut text, metric.name, None, None, metric.help);
        write_type_line(&mut text, metric.name, None, None, "gauge");
    }
    for (labels, nodes) in groups {
        text.extend(nodes.into_iter().map(|(node, value)| {
            let values = std::iter::once(node)
                .chain(labels)
                .map(sanitize_label_value);
            let pairs = metric.labels.iter().zip(values);
            let pairs = pairs.map(|(label, value)| format!("{}=\"{value}\"", label.name));
            let pairs = Vec::from_iter(pairs).join(",");
            format!("{}{{{pairs}}} {value}\n", metric.name)
        }));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::fencer::FINDINGS;

    #[test]
    fn each_finding_names_its_first_nodes_and_an_update_removes_the_others() {
        let series = || {
            let text = render();
            let lines = text.lines().filter_map(|line| line.strip_prefix(FINDINGS));
            Vec::from_iter(lines.map(str::to_owned))
        };
        let names = Vec::from_iter((100..200).rev().map(|index| format!("n{index}")));
        let fenced = names
            .iter()
            .map(|name| (name.as_str(), ["fenced", "false"], 1.0));
        // A policy's status can name any text as a node.
        replace(
            FINDINGS,
            fenced.chain([("a\"b", ["stalled", "true"], 1.0); 2]),
        );
        let listed = series();
        assert_eq!(listed.len(), 26, "{listed:#?}");
        assert_eq!(
            listed[0],
            r#"{affected_node="n175",finding="fenced",planned="false"} 1"#
        );
        assert_eq!(
            listed[25],
            r#"{affected_node="a\"b",finding="stalled",planned="true"} 1"#
        );

        replace(FINDINGS, [("n1", ["fenced", "false"], 1.0)]);
        assert_eq!(
            series(),
            [r#"{affected_node="n1",finding="fenced",planned="false"} 1"#]
        );
    }
}
