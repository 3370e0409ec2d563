//! Takes the screenshot `docs/status-page.png`: `just report page`. Needs `chromium` and `setpriv`.

#![allow(clippy::unwrap_used, reason = "a report that cannot go on fails")]

mod product;

use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use swimlet_fixtures::browser::Browser;
use swimlet_fixtures::leader::Leader;
use swimlet_fixtures::synthetic::{cluster, episode, name};

const NODES: usize = 5_000;

#[tokio::main]
async fn main() {
    let mut zone_lost = cluster(NODES, |index| index % 3 == 1);
    let lost: Vec<String> = (1..NODES).step_by(3).map(name).collect();
    let mut brief = episode(&[name(2_040)], "replicas marked and restored");
    for (key, value) in [
        ("first_ms_ago", 190_000),
        ("last_ms_ago", 190_000),
        ("ended_ms_ago", 181_000),
        ("ended", 1),
    ] {
        brief[key] = json!(value);
    }
    zone_lost["episodes"] = json!([episode(&lost, "Node marked"), brief]);
    zone_lost["episodes"][0]["cost"] = json!(
        "no endpoint elsewhere for shop/db; 16650 pods left early, 20 waited (1 as a last endpoint, 19 stateful)"
    );
    zone_lost["episodes"][1]["cost"] = json!("10 pods left early");
    zone_lost["accounts"][name(1)]["cost"] =
        json!({ "lost_services": 1, "lost_service_names": ["shop/db"] });
    let leader = Leader::start("zone-lost", zone_lost).await;
    let dashboard = leader.dashboard(&product::program());
    let mut browser = Browser::start(leader.folder.path());
    browser.prefer("dark");
    browser.open(&dashboard.url, (1_400, 1_000));
    browser.until("#pulse", "live");
    let picture = BASE64_STANDARD.decode(browser.picture()).unwrap();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/status-page.png");
    std::fs::write(path, picture).unwrap();
    leader.end().await;
}
