//! The table of the metrics' reference page.

use std::fmt::Write;

use swimlet_process::catalogue::{ALL, Kind, Label, Metric, On, cleaner, fencer, pod_network};

const HEAD: &str = "| name | kind | labels | on | meaning |\n| --- | --- | --- | --- | --- |\n";
/// More values than this are listed under the table.
const INLINE_MAX: usize = 12;

/// Returns the page with its table regenerated, or `None` if it has no table.
#[must_use]
pub fn renewed(page: &str) -> Option<String> {
    let (before, rest) = page.split_once(HEAD)?;
    let after = rest.find("\n\n").map_or("", |end| &rest[end + 1..]);
    let mut table = String::new();
    let members = ALL.iter().chain(pod_network::ALL);
    let members = members.map(|metric| match metric.on {
        On::All => (metric, "all"),
        On::Agents => (metric, "agents"),
        On::Aggregators => (metric, "aggregators"),
    });
    let fencers = fencer::ALL.iter().map(|metric| (metric, "fencers"));
    let cleaners = cleaner::ALL.iter().map(|metric| (metric, "cleaners"));
    for (metric, on) in members.chain(fencers).chain(cleaners) {
        // Writing to a String cannot fail.
        let _ = row(&mut table, metric, on);
    }
    Some(format!("{before}{HEAD}{table}{after}"))
}

fn row(table: &mut String, metric: &Metric, on: &str) -> std::fmt::Result {
    let kind = match metric.kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "histogram",
    };
    let labels: Vec<_> = metric.labels.iter().map(values).collect();
    let labels = labels.join("; ");
    let space = if labels.is_empty() { "" } else { " " };
    let Metric { name, help, .. } = metric;
    writeln!(
        table,
        "| `{name}` | {kind} |{space}{labels} | {on} | {help} |"
    )
}

fn values(label: &Label) -> String {
    let Label { name, values } = label;
    match values.len() {
        0 if ["version", "affected_node"].contains(name) => format!("`{name}`"),
        1..=INLINE_MAX => format!("`{name}`: {}", values.join(", ")),
        _ => format!("`{name}`: see below"),
    }
}
