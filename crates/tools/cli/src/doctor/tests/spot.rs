//! Aggregators on spot nodes.

use serde_json::{Value, json};

use super::super::nodes::{SPOT_LABELS, list};
use super::*;

#[test]
fn one_aggregator_on_an_on_demand_node_is_enough() {
    let on_spot = |hosts: usize| {
        move |facts: &mut Facts| {
            leases::configure(facts, &[Some(40); 6], 600);
            for node in &mut facts.nodes.as_mut().unwrap()[..hosts] {
                node.is_spot = true;
            }
        }
    };
    assert_eq!(findings(on_spot(2)), []);
    let words = ["node-1, node-2, node-3", "grace period is 10 min"];
    assert_only_finding("spot nodes", Health::Warning, &words, on_spot(3));
}

#[tokio::test]
async fn doctor_knows_the_labels_that_the_aggregators_avoid() {
    let manifest = include_str!("../../../../../../daemonset/base/aggregator.yaml");
    let manifest: Value = serde_saphyr::from_str(manifest).unwrap();
    let affinity = &manifest["spec"]["template"]["spec"]["affinity"]["nodeAffinity"];
    let preferences = &affinity["preferredDuringSchedulingIgnoredDuringExecution"];
    let avoided = SPOT_LABELS
        .map(|(key, value)| json!({ "key": key, "operator": "NotIn", "values": [value] }));
    assert_eq!(
        preferences[2]["preference"]["matchExpressions"],
        json!(avoided)
    );

    let cluster = server::listing(["SPOT", "ON_DEMAND"].map(|capacity| {
        json!({ "metadata": { "name": "n", "labels": { "eks.amazonaws.com/capacityType": capacity } } })
    }).into());
    let nodes = list(&cluster).await.unwrap();
    assert!(nodes[0].is_spot && !nodes[1].is_spot);
}
