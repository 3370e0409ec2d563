//! The `/v1/network` responses of all aggregators, merged for the command and the status page.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use swimlet_api::v1::network::{Network, PathQuality, PathTable, PodNetwork, Quality};

use crate::aggregators::Discovery;
use crate::cluster::Cluster;

/// Rows in the lists of the worst nodes and pairs, as in one aggregator's response.
const WORST: usize = 10;

/// Both networks. Every table is sorted with its worst row first.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Overview {
    /// The leader's results.
    pub(super) pod_network: Option<PodNetwork>,
    /// What the results cover, or why there are none.
    pub(super) pod_network_note: String,
    pub(super) host_network: PathTable,
    /// What the table covers, or why it is empty.
    pub(super) host_network_note: String,
    /// The aggregators that returned data.
    pub(super) measured_by: Vec<String>,
    /// Why the others did not.
    pub(crate) errors: Vec<String>,
}

impl Overview {
    /// Queries every aggregator at once.
    pub(crate) async fn gather(cluster: &Cluster, discovery: &Discovery) -> Self {
        let responses = discovery.query_all(cluster, "network").await;
        let queried = discovery
            .aggregators
            .iter()
            .filter(|aggregator| aggregator.status.is_some());
        let responses = queried.zip(responses).map(|(aggregator, response)| {
            response.map_err(|why| format!("aggregator pod {}: {why}", aggregator.pod))
        });
        let unresponsive = discovery.aggregators.iter().filter_map(|aggregator| {
            let why = aggregator.error.as_ref()?;
            Some(Err(format!("aggregator pod {}: {why}", aggregator.pod)))
        });
        let responses = responses.chain(unresponsive).collect();
        let mut overview = Self::merge(super::is_enabled(discovery), responses);
        if discovery.is_unknown() {
            overview.pod_network_note = format!("Unknown: {}.", discovery.why_no_status());
            overview.host_network_note = overview.pod_network_note.clone();
        }
        overview
    }

    /// `enabled` is the aggregators' setting `pod-network`.
    pub(super) fn merge(enabled: bool, responses: Vec<Result<Network, String>>) -> Self {
        let mut overview = Self::default();
        let mut tables = Vec::new();
        for response in responses {
            match response {
                Ok(response) => {
                    overview.pod_network = overview.pod_network.or(response.pod_network);
                    overview.measured_by.push(response.told_by);
                    tables.push(response.host_network);
                }
                Err(why) => overview.errors.push(why),
            }
        }
        if let Some(pods) = &mut overview.pod_network {
            pods.paths = merge_tables(vec![std::mem::take(&mut pods.paths)]);
        }
        overview.host_network = merge_tables(tables);
        overview.pod_network_note = overview.describe_pods(enabled).to_owned();
        overview.host_network_note = overview.describe_hosts();
        overview
    }

    fn describe_pods(&self, enabled: bool) -> &'static str {
        match &self.pod_network {
            Some(pods) if pods.paths.zones.is_empty() => "No probe has been reported yet.",
            Some(_) => "Round trips between the probe pods in the last 5 to 10 minutes.",
            None if self.measured_by.is_empty() => "No aggregator returned network data.",
            None if enabled => "Only the leader has pod-network results, and none reported any.",
            None => {
                "Pod-network monitoring is off. Turn it on with the Helm value \
                 podNetwork.enabled=true or the kustomize component pod-network."
            }
        }
    }

    fn describe_hosts(&self) -> String {
        if self.measured_by.is_empty() {
            return "No aggregator returned network data.".to_owned();
        }
        if self.host_network.zones.is_empty() {
            return "No samples yet: the aggregators sample their connections to the agents of \
                    other nodes every 15 s."
                .to_owned();
        }
        format!(
            "Packets from the aggregators ({}) to the agents they are connected to, in the last 5 \
             to 10 minutes. Paths between other nodes are not covered, and a path that is down \
             shows its loss only when it recovers.",
            self.measured_by.join(", ")
        )
    }
}

/// Sums the zone rows. For a node or pair, keeps its worst row instead: each table lists only its own
/// worst nodes and pairs, so a sum would be incomplete.
fn merge_tables(tables: Vec<PathTable>) -> PathTable {
    let mut all = PathTable::default();
    let mut zones = BTreeMap::<_, Vec<_>>::new();
    for table in tables {
        for PathQuality { from, to, quality } in table.zones {
            zones.entry((from, to)).or_default().push(quality);
        }
        all.worst_nodes.extend(table.worst_nodes);
        all.worst_pairs.extend(table.worst_pairs);
    }
    for ((from, to), parts) in zones {
        let quality = Quality::total(parts);
        all.zones.push(PathQuality { from, to, quality });
    }
    all.zones
        .sort_by(|a, b| worst_first(&a.quality, &b.quality));
    keep_worst(
        &mut all.worst_nodes,
        |row| row.node.clone(),
        |row| row.quality,
    );
    keep_worst(
        &mut all.worst_pairs,
        |row| (row.from.clone(), row.to.clone()),
        |row| row.quality,
    );
    all
}

/// Keeps the worst row of each key, and of those the [`WORST`] worst.
fn keep_worst<T, K: Ord>(
    rows: &mut Vec<T>,
    key: impl Fn(&T) -> K,
    quality: impl Fn(&T) -> Quality,
) {
    rows.sort_by(|a, b| worst_first(&quality(a), &quality(b)));
    let mut seen = BTreeSet::new();
    rows.retain(|row| seen.insert(key(row)));
    rows.truncate(WORST);
}

fn worst_first(a: &Quality, b: &Quality) -> Ordering {
    let order = |a: Option<f64>, b: Option<f64>| b.unwrap_or(0.0).total_cmp(&a.unwrap_or(0.0));
    order(a.loss(), b.loss()).then(order(a.rtt_ms, b.rtt_ms))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn quality(sent: u64, lost: u64, rtt_ms: f64) -> Value {
        json!({ "sent": sent, "lost": lost, "rtt_ms": rtt_ms })
    }

    fn response(by: &str, to_west: &Value, nodes: &[(String, Value)]) -> Result<Network, String> {
        let nodes = nodes.iter();
        let nodes: Value = nodes
            .map(|(node, quality)| json!({ "node": node, "quality": quality }))
            .collect();
        let zones = json!([
            { "from": "east", "to": "east", "quality": quality(5, 0, 9.0) },
            { "from": "east", "to": "west", "quality": to_west },
        ]);
        let host = json!({ "zones": zones, "worst_nodes": nodes });
        Ok(serde_json::from_value(json!({ "told_by": by, "host_network": host })).unwrap())
    }

    #[test]
    fn zones_add_up_and_a_node_keeps_its_worst_row() {
        let node = |index: u64, lost| (format!("n{index}"), quality(100, lost, 1.0));
        let first: Vec<_> = (0..10).map(|index| node(index, index)).collect();
        let responses = vec![
            response("a", &quality(4, 1, 1.0), &first),
            Err("timed out".to_owned()),
            response("b", &quality(2, 1, 5.0), &[node(3, 50), node(10, 20)]),
        ];
        let overview = Overview::merge(false, responses);
        let hosts = &overview.host_network;
        assert_eq!(json!(hosts.zones[0].quality), quality(6, 2, 2.0));
        let nodes: Vec<_> = hosts.worst_nodes.iter().map(|row| &*row.node).collect();
        assert_eq!(nodes.join(" "), "n3 n10 n9 n8 n7 n6 n5 n4 n2 n1");
        assert!(overview.host_network_note.contains("(a, b)"));
        assert_eq!(overview.errors, ["timed out"]);
    }

    #[test]
    fn a_missing_leader_is_not_reported_as_monitoring_off() {
        let note =
            |enabled| Overview::merge(enabled, vec![Ok(Network::default())]).pod_network_note;
        assert!(note(true).contains("Only the leader"));
        assert!(note(false).contains("is off"));
    }
}
