//! Generates the monitoring files: run `cargo run -p swimlet-monitoring` after changing a source.
//!
//! | source | generated file |
//! | --- | --- |
//! | `daemonset/monitoring/alerts.yaml` | `prometheusrule.yaml` beside it |
//! | [`dashboard`] | `dashboard.json`, through [`grafana`] |
//! | the metric catalogue | the table in `docs/reference/metrics.md`, through [`mod@reference`] |
//!
//! Tests check that the files are current, and that every [`query`] names existing metrics.

mod alerts;
mod dashboard;
mod grafana;
mod query;
mod reference;

pub use alerts::all as all_alerts;
pub use dashboard::{SWIMLET, queries};
pub use grafana::model as grafana_model;
pub use query::{Selector, selectors};
pub use reference::renewed as renewed_reference;

/// A generated file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Artifact {
    /// Its path from the root of the repository.
    pub path: &'static str,
    /// Its content.
    pub content: String,
}

/// The page whose table is generated from the catalogue; the rest of it is written by hand.
pub const REFERENCE_PAGE: &str = "docs/reference/metrics.md";

/// Every file that is entirely generated.
#[must_use]
pub fn artifacts() -> Vec<Artifact> {
    vec![
        Artifact {
            path: "daemonset/monitoring/prometheusrule.yaml",
            content: alerts::prometheus_rule(),
        },
        Artifact {
            path: "daemonset/monitoring/dashboard.json",
            content: grafana::json(&SWIMLET),
        },
    ]
}
