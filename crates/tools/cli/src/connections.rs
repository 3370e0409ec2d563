//! What the connection cleaners have closed for one node, for `explain`.

use serde::Serialize;
use swimlet_api::v1::connections::{Connections, Order};

use crate::aggregators::Discovery;
use crate::cluster::Cluster;
use crate::text::{Page, Tone, age, count};

/// What it means that a cleaner's data-plane check has failed.
pub(crate) const BACKENDS_HIDDEN: &str = "neither conntrack nor Cilium's connection map (absent, \
    unreadable or of an unknown format; see the cleaner's log) shows the backends of Services, so \
    connections through them are not closed";

/// The orders of all aggregators about one node, oldest first.
#[derive(Debug, Serialize)]
pub(crate) struct NodeConnections(Vec<Order>);

/// Whether the aggregators serve connection cleaners.
pub(crate) fn is_enabled(discovery: &Discovery) -> bool {
    let status = discovery.best_status();
    status.is_some_and(|status| status.settings["connection-cleaner"]["value"] == "true")
}

impl NodeConnections {
    /// Returns `None` if the cleaners are off.
    pub(crate) async fn gather(
        cluster: &Cluster,
        discovery: &mut Discovery,
        node: &str,
    ) -> Option<Self> {
        if !is_enabled(discovery) {
            return None;
        }
        let mut orders = Vec::new();
        for response in discovery
            .query_all::<Connections>(cluster, "connections")
            .await
        {
            match response {
                Ok(connections) => orders.extend(connections.orders),
                Err(why) => discovery.errors.push(format!("connection cleaner: {why}")),
            }
        }
        orders.retain(|order| order.node == node);
        orders.sort_by_key(|order| std::cmp::Reverse(order.ago_ms));
        Some(Self(orders))
    }

    pub(crate) fn show(&self, page: &mut Page) {
        if !self.0.is_empty() {
            page.heading("Connections to it");
        }
        for order in &self.0 {
            let when = format!("{} ago", age(order.ago_ms));
            page.row(&when, &describe(order), Tone::Plain);
        }
    }
}

fn describe(order: &Order) -> String {
    let closed = format!("closed {}", count(order.closed, "connection"));
    let observed = count(order.would_close, "connection");
    let observed = format!("would have closed {observed} (observe mode)");
    let result = match (order.closed, order.would_close) {
        (_, 0) => closed,
        (0, _) => observed,
        _ => format!("{closed} and {observed}"),
    };
    let ongoing = if order.active {
        ", and keep checking for more"
    } else {
        ""
    };
    format!("the cleaners {result}{ongoing}")
}
