//! The record of incidents, from a real aggregator to the ConfigMap and the commands.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::DeleteParams;
use rustix::process::{Pid, Signal, kill_process};
use swimlet_fixtures::kube_client::until;

use super::*;

const NAME: &str = "swimlet-history";

fn prints(place: &Place, command: &str, part: &str) {
    place.until(part, |place| words(&place.ask(&[command])).contains(part));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_record_is_reported_and_kept_until_it_is_deleted() {
    let mut place = Place::new(40).await;
    let client = place.fake_api.client().unwrap();
    let maps = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
    let damaged = json!({ "metadata": { "name": NAME }, "data": { "v1.json": "{\"days\":" } });
    let damaged = serde_json::from_value(damaged).unwrap();
    let damaged = maps.create(&PostParams::default(), &damaged).await.unwrap();
    let kubelet = place.fake_api.kubelet(KubeletSpec::new("node-1")).await;
    place.start_aggregator().await;
    prints(&place, "doctor", "swimlet-history: it is damaged");

    kubelet.unwrap().kill().await.unwrap();
    let unknown = Patch::Strategic(json!({ "status": { "conditions": [
        { "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown" },
    ] } }));
    let (nodes, params) = (Api::<Node>::all(client), PatchParams::default());
    nodes
        .patch_status("node-1", &params, &unknown)
        .await
        .unwrap();
    prints(&place, "history", "node-1 - marked ongoing");
    nodes
        .delete("node-1", &DeleteParams::default())
        .await
        .unwrap();
    prints(&place, "history", "1 failure,");
    assert_eq!(maps.get(NAME).await.unwrap(), damaged);

    maps.delete(NAME, &DeleteParams::default()).await.unwrap();
    until("the record is stored", async || {
        maps.get(NAME).await.is_ok()
    })
    .await;
    place.kill_aggregator();
    let stored = place.json(&["history", "node-1", "--since=1h"]);
    assert_eq!(stored["incidents"][0]["outcome"], "failure", "{stored}");
    assert!(stored["warnings"].to_string().contains("stored copy"));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_permission_the_aggregator_is_ready_and_doctor_says_what_is_lost() {
    let mut place = Place::new(41).await;
    let record = Matcher::any().name(NAME);
    place.fake_api.answer_all(record, Answer::forbidden("no"));
    assert_eq!(place.ask(&["history"]).status.code(), Some(1));
    place.start_aggregator().await;
    let finding = "warning history: the leader cannot use the ConfigMap swimlet-history: \
                   forbidden: no. Detection works, but earlier incidents may be missing";
    prints(&place, "doctor", finding);
    let edge = &place.json(&["status"])["aggregators"][0]["status"]["edge"];
    assert_eq!(
        *edge,
        json!({ "api_answers": true, "nodes_fresh": true, "missing_rights": [] })
    );
}

/// A forced sync re-creates the settings, which deletes the record, and then restarts the aggregators.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_restores_the_record_before_it_exits() {
    let mut place = Place::new(42).await;
    let maps = Api::<ConfigMap>::namespaced(place.fake_api.client().unwrap(), NAMESPACE);
    let record = json!({ "until_ms": 1, "incidents": [{ "node": "node-7", "outcome": "brief" }] });
    let map = json!({ "metadata": { "name": NAME }, "data": { "v1.json": record.to_string() } });
    let map = serde_json::from_value(map).unwrap();
    maps.create(&PostParams::default(), &map).await.unwrap();
    place.start_aggregator().await;
    place.until("the leader's record", |place| {
        place.json(&["history"])["warnings"] == json!([])
    });

    maps.delete(NAME, &DeleteParams::default()).await.unwrap();
    let mut aggregator = place.aggregator.take().unwrap();
    kill_process(Pid::from_child(&aggregator), Signal::TERM).unwrap();
    assert!(aggregator.wait().unwrap().success());
    let stored = words(&place.ask(&["history"]));
    assert!(stored.contains("node-7"), "{stored}");
}
