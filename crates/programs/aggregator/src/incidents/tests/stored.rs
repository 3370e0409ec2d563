//! The record's ConfigMap on the fake API server, which has no garbage collector.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::{Value, from_value, json};
use swimlet_api::v1::history::CONFIG_MAP;
use swimlet_fake_api::{FakeApi, Options};
use swimlet_process::catalogue;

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
        for (field, value) in old["days"][0].as_object().unwrap() {
            assert_eq!(&new["days"][0][field], value, "{field}");
        }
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

/// The fields that release 0.6.0 added to an incident. Release 0.5.0 stores those of 0.2.0.
const ADDED_IN_0_6_0: &str = r#"{"rule":"NoPacketFromHost","cause":"silent","planned":true,"pods_left_ms":4300,
"pods_restored_ms":9000,"unwatched_ms":7,"ending":"rebooted"}"#;

/// Release 0.6.0 ignores unknown fields, so it opens a record in which its own are unchanged.
#[test]
fn a_record_of_0_6_0_opens_whole_and_keeps_its_fields_beside_the_new_ones() {
    let mut old: Value = serde_json::from_str(OF_0_2_0).unwrap();
    let added: serde_json::Map<_, _> = serde_json::from_str(ADDED_IN_0_6_0).unwrap();
    old["incidents"][0].as_object_mut().unwrap().extend(added);
    let mut record = History::parse(&[("v1.json".to_owned(), old.to_string())].into()).unwrap();
    record.incidents[0].cost = Some(Default::default());
    record.periods.push(Default::default());
    let new = json!(record);
    for part in ["/incidents/0", "/days/0"] {
        for (field, value) in old.pointer(part).unwrap().as_object().unwrap() {
            assert_eq!(&new.pointer(part).unwrap()[field], value, "{field}");
        }
    }
}

#[test]
fn the_largest_record_fits_a_config_map() {
    let (year_ms, long) = (400 * 24 * HOUR_MS, |length| "n".repeat(length));
    let outcomes = catalogue::POD_OUTCOMES.iter();
    let waited = Value::from_iter(outcomes.map(|reason| (*reason, 100)));
    let incident = json!({
        "node": long(253), "uid": long(36), "zone": long(63), "boot_id": "\"".repeat(64), "began_ms": 480_000 * HOUR_MS,
        "verdict": "HeartbeatSilent", "rule": "PortDeadAndHeartbeatsSilent", "cause": "shutdown", "plan": "maintenance",
        "marked_ms": year_ms, "pods_left_ms": year_ms, "pods_restored_ms": year_ms, "node_marked_ms": year_ms,
        "kubernetes_ms": year_ms, "away_ms": year_ms, "unwatched_ms": year_ms, "ending": "returned", "outcome": "failure",
        "cost": { "left_early": 100, "waited": waited, "lost_services": 100, "lost_service_names": vec![long(127); 3] },
    });
    let fields = json!(Totals::default());
    let day = Value::from_iter(
        fields
            .as_object()
            .unwrap()
            .keys()
            .map(|field| (field, 480_000 * HOUR_MS)),
    );
    let record = json!({ "incidents": vec![incident; INCIDENTS_MAX], "days": vec![day; DAYS_MAX] });
    let mut record: History = from_value(record).unwrap();
    for index in 1..1_000 {
        let (now_ms, reason) = (
            480_000 * HOUR_MS + index,
            format!("{index:03}{}", "\u{10000}".repeat(1_000)),
        );
        let restrictions = [
            (None, reason.clone()),
            (Some(long(253).parse().unwrap()), reason),
        ];
        super::super::periods::Restrictions::default().follow(
            &mut record.periods,
            now_ms,
            &restrictions,
            &[].into(),
        );
        super::super::periods::add_gap(&mut record.periods, now_ms, now_ms + HOUR_MS);
    }
    assert_eq!(record.periods.len(), 150);
    let bytes = serde_json::to_string(&record).unwrap().len();
    assert!((900_000..1 << 20).contains(&bytes), "{bytes}");
}
