//! Reads the Warning Events in swimlet's namespace.

use std::cmp::Reverse;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::{Api, ListParams};

use crate::cluster::Cluster;
use crate::text::span;

const WARNINGS_MAX: usize = 5;
/// The end of a kubelet's `FailedMount` Event while the CA is not published.
const AWAITS_CA: &str = "non-existent config key: ca.crt";

/// Describes the newest ones, of one object or of all. An Event outlives its cause by up to an hour, so
/// each has its age.
pub(super) async fn warnings(cluster: &Cluster, object: Option<&str>) -> Vec<String> {
    let events: Api<Event> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
    let object = object.map(|name| format!(",involvedObject.name={name}"));
    let fields = format!("type=Warning{}", object.unwrap_or_default());
    let params = ListParams::default().fields(&fields).limit(500);
    let mut events = match cluster.call(events.list(&params)).await {
        Ok(events) => events.items,
        Err(_) => return Vec::new(),
    };
    // Every agent reports this until an aggregator has run, which would hide why none does.
    events.retain(|event| !(event.message.as_ref()).is_some_and(|text| text.ends_with(AWAITS_CA)));
    events.sort_by_key(|event| Reverse(last_seen(event)));
    events.dedup_by(|older, newer| {
        (&older.involved_object.name, &older.message)
            == (&newer.involved_object.name, &newer.message)
    });
    let text = |event: Event| {
        let age = last_seen(&event).map(|at| cluster.now().duration_since(at));
        let age = age.map(|age| format!(" ({} ago)", span(age.try_into().unwrap_or_default())));
        format!(
            "{}: {}: {}{}",
            event.involved_object.name.unwrap_or_default(),
            event.reason.unwrap_or_default(),
            event.message.unwrap_or_default(),
            age.unwrap_or_default()
        )
    };
    events.into_iter().take(WARNINGS_MAX).map(text).collect()
}

pub(super) fn last_seen(event: &Event) -> Option<Timestamp> {
    let last = event.last_timestamp.as_ref().map(|at| at.0);
    last.or_else(|| event.event_time.as_ref().map(|at| at.0))
}
