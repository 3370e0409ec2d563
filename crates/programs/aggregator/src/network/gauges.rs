//! The metrics of the pod network.

use std::sync::Arc;

use metrics::gauge;
use swimlet_api::v1::network::Quality;
use swimlet_process::{
    catalogue::pod_network::FINDINGS, catalogue::pod_network::KINDS, catalogue::pod_network::LOSS,
    catalogue::pod_network::NODE_FINDINGS, catalogue::pod_network::PODS,
    catalogue::pod_network::RELAYED, catalogue::pod_network::ROUND_TRIP,
    catalogue::pod_network::SCOPES, replace_node_series,
};
use tokio::sync::watch;

use super::{Snapshot, quality, scope};

/// Exports each snapshot, and nothing before the first. Never returns.
pub(super) async fn follow(mut snapshots: watch::Receiver<Option<Arc<Snapshot>>>) {
    let mut exported = false;
    while snapshots.changed().await.is_ok() {
        let snapshot = snapshots.borrow_and_update().clone();
        exported |= snapshot.is_some();
        if exported {
            // A series cannot be removed, so a former leader reports an empty snapshot.
            export(&snapshot.unwrap_or_default());
        }
    }
    // With monitoring off there is no publisher, and a task that ends stops the process.
    std::future::pending().await
}

fn export(Snapshot { findings, summary }: &Snapshot) {
    let labels = findings
        .iter()
        .map(|(it, _)| (it.kind.as_str(), scope(&it.scope).0));
    let labels: Vec<_> = labels.collect();
    for &kind in KINDS {
        for &scope in SCOPES {
            let count = labels.iter().filter(|pair| **pair == (kind, scope)).count();
            gauge!(FINDINGS, "kind" => kind, "scope" => scope).set(count as f64);
        }
    }
    let named = findings.iter().flat_map(|(finding, _)| {
        let (scope, nodes) = scope(&finding.scope);
        let labels = [finding.kind.as_str(), scope];
        nodes
            .into_iter()
            .map(move |node| (node.as_str(), labels, 1.0))
    });
    replace_node_series(NODE_FINDINGS, named);
    let not_reporting = summary.pods.saturating_sub(summary.reporting);
    gauge!(PODS, "state" => "reporting").set(summary.reporting as f64);
    gauge!(PODS, "state" => "not_reporting").set(not_reporting as f64);
    gauge!(RELAYED).set(summary.relayed.len() as f64);
    let zones = |same: bool| {
        let rows = summary.table.zones.iter();
        let rows = rows.filter(|(from, to, _)| (from == to) == same);
        Quality::total(rows.map(|(.., measured)| quality(measured)))
    };
    let worst = summary.table.worst_nodes.first().map(|row| quality(&row.1));
    for (paths, quality) in [
        ("within_zones", zones(true)),
        ("between_zones", zones(false)),
        ("worst_node", worst.unwrap_or_default()),
    ] {
        gauge!(LOSS, "paths" => paths).set(quality.loss().unwrap_or(f64::NAN));
        gauge!(ROUND_TRIP, "paths" => paths).set(quality.rtt_ms.unwrap_or(f64::NAN) / 1_000.0);
    }
}
