//! The record's ConfigMap on the fake API server, which has no garbage collector.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, from_value, json};
use swimlet_fake_api::{FakeApi, Options};

use super::*;

/// Every field that release 0.2.0 stores.
const OF_0_2_0: &str = r#"{"until_ms":1727999000000,"incidents":[{"node":"a","uid":"u","zone":"z",
"boot_id":"b","began_ms":1727990000000,"verdict":"Unreachable","enforced":true,"marked_ms":4200,
"node_marked_ms":40000,"kubernetes_ms":49000,"away_ms":300000,"open":false,"outcome":"failure"}],
"days":[{"from_ms":1727980000000,"covered_ms":1,"live":2,"failures":3,"brief":4,"unknown":5,
"detected":6,"gained_ms":7,"estimated_ms":8,"longest_brief_ms":9,"threshold_reached_ms":10}],
"error":null}"#;

#[tokio::test]
async fn a_record_of_0_2_0_outlives_its_owner_whole_and_never_without_an_owner() {
    let fake_api = FakeApi::start(Options::default()).await.unwrap();
    let client = fake_api.client().unwrap();
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "default");
    let create = async |map: Value| {
        let map = from_value(map).unwrap();
        let created = maps.create(&PostParams::default(), &map).await.unwrap();
        created.metadata.uid.unwrap()
    };
    let delete = async |name: &str| {
        maps.delete(name, &DeleteParams::default()).await.unwrap();
    };
    let owner =
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": "swimlet", "uid": "deleted" });
    let metadata = json!({ "name": CONFIG_MAP, "ownerReferences": [owner] });
    create(json!({ "metadata": metadata, "data": { "v1.json": OF_0_2_0 } })).await;

    let (recorder, now) = (Mutex::new(Recorder::default()), Moment::ORIGIN);
    lock(&recorder).handle_report(now, 480_000 * HOUR_MS, Report::default());
    let mut store = Store::new(client, "default");
    let mut owner_after_sync = async || {
        store.sync(&recorder, now).await.unwrap();
        lock(&recorder).handle_synced(now, Ok(()));
        let map = maps.get(CONFIG_MAP).await.unwrap();
        let [old, new] = [OF_0_2_0, &map.data.unwrap()["v1.json"]]
            .map(|text| serde_json::from_str::<Value>(text).unwrap());
        assert_eq!(new["incidents"].as_array().unwrap().len(), 1);
        for (field, value) in old["incidents"][0].as_object().unwrap() {
            assert_eq!(&new["incidents"][0][field], value, "{field}");
        }
        assert_eq!(new["days"][0], old["days"][0]);
        map.metadata.owner_references.unwrap().remove(0).uid
    };
    assert_eq!(owner_after_sync().await, "deleted");
    delete(CONFIG_MAP).await;
    assert_eq!(owner_after_sync().await, "deleted", "as in an uninstall");

    let settings = create(json!({ "metadata": { "name": "swimlet" } })).await;
    assert!(lock(&recorder).handle_shutdown(now));
    assert_eq!(
        owner_after_sync().await,
        settings,
        "before the garbage collector acts"
    );
    delete(CONFIG_MAP).await;
    assert_eq!(owner_after_sync().await, settings);
}
