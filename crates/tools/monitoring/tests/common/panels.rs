//! The panels of the dashboard's JSON model.

use serde_json::Value;
use swimlet_monitoring::{SWIMLET, grafana_model};

/// Returns the open panels, and those in collapsed rows.
pub(crate) fn open_and_collapsed() -> (Vec<Value>, Vec<Value>) {
    let model = grafana_model(&SWIMLET);
    let top = items(&model["panels"]).cloned();
    let (rows, open): (Vec<_>, _) = top.partition(|panel| panel["type"] == "row");
    let collapsed = rows.iter().flat_map(|row| items(&row["panels"]));
    (open, collapsed.cloned().collect())
}

pub(crate) fn all() -> Vec<Value> {
    let (open, collapsed) = open_and_collapsed();
    [open, collapsed].concat()
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn queries(panel: &Value) -> impl Iterator<Item = &str> {
    items(&panel["targets"]).map(|target| target["expr"].as_str().unwrap())
}
