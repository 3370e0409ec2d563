//! The recorded incidents on the status page.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn stored_incidents_are_shown_as_text() {
    let leader = Leader::start("incidents", cluster(3, |_| false)).await;
    let record = json!({ "incidents": [{ "node": EVIL, "outcome": "brief" }] }).to_string();
    let map = json!({ "metadata": { "name": "swimlet-history" }, "data": { "v1.json": record } });
    let maps = Api::<ConfigMap>::namespaced(leader.fake_api().client().unwrap(), "swimlet-system");
    let map = serde_json::from_value(map).unwrap();
    maps.create(&PostParams::default(), &map).await.unwrap();
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#incidents", "<script>hacked=1</script>\\u{202e}gnp");
    browser.until("#incidents-summary", "1 brief outage");
    assert_eq!(
        browser.eval("document.querySelector('#incidents').checkVisibility()"),
        true
    );
    assert_eq!(browser.faults(), [&Value::Null; 0]);
    leader.end().await;
}
