//! The archive for a bug report.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};

use super::*;

const SECRET: &str = "not-for-a-bug-report";

/// Runs the command, and returns the archive's files by name.
fn bundle(place: &Place, name: &str) -> BTreeMap<String, String> {
    let path = place.folder.child(name);
    let report = place.json(&["bundle", path.to_str().unwrap()]);
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(
        std::fs::File::open(path).unwrap(),
    ));
    let read = |mut entry: tar::Entry<'_, _>| {
        let name = entry
            .path()
            .unwrap()
            .to_str()
            .unwrap()
            .split_once('/')
            .unwrap()
            .1
            .to_owned();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        (name, text)
    };
    let files = BTreeMap::from_iter(archive.entries().unwrap().map(Result::unwrap).map(read));
    assert_eq!(report["files"].as_array().unwrap().len(), files.len());
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_has_what_could_be_collected_and_no_secret() {
    let mut place = Place::new(50).await;
    let (client, params) = (place.fake_api.client().unwrap(), PostParams::default());
    let secret = json!({"metadata": {"name": "swimlet-ca"}, "stringData": {"key": SECRET}});
    let secrets = Api::<Secret>::namespaced(client.clone(), NAMESPACE);
    secrets
        .create(&params, &serde_json::from_value(secret).unwrap())
        .await
        .unwrap();
    let settings = json!({"metadata": {"name": "swimlet"}, "data": {"profile": "cautious"}});
    let maps = Api::<ConfigMap>::namespaced(client, NAMESPACE);
    maps.create(&params, &serde_json::from_value(settings).unwrap())
        .await
        .unwrap();
    place.start_aggregator().await;

    let files = bundle(&place, "first.tar.gz");
    for (name, part) in [
        ("versions.json", env!("CARGO_PKG_VERSION")),
        ("settings.json", "cautious"),
        ("status.txt", "aggregator-1"),
        ("doctor.json", "checks"),
        ("pods.json", "node-1"),
        ("metrics/aggregator-1.txt", "swimlet_aggregator_leader"),
    ] {
        assert!(files[name].contains(part), "{name}: {}", files[name]);
    }
    assert!(
        files
            .values()
            .all(|text| !text.contains(SECRET) && !text.contains("PRIVATE KEY"))
    );
    let again = place.ask(&[
        "bundle",
        place.folder.child("first.tar.gz").to_str().unwrap(),
    ]);
    assert!(again.status.code() == Some(1) && words(&again).contains("already exists"));

    place.kill_aggregator();
    let files = bundle(&place, "second.tar.gz");
    assert!(files["settings.json"].contains("cautious") && files.contains_key("doctor.txt"));
    for part in ["the aggregators' state", "metrics/aggregator-1.txt: "] {
        assert!(
            files["missing.txt"].contains(part),
            "{}",
            files["missing.txt"]
        );
    }
}
