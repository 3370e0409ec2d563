//! Every surface gives the same account of an incident as the test's own clock.

mod surfaces;

use std::time::Duration;

use serde_json::{Value, json};
use swimlet_e2e::World;
use swimlet_protocol::Role;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::sleep;

use self::surfaces::{Outage, Surfaces, TOLERANCE_S};
use crate::drill::{read_until, start_drill, timeline_entry};
use crate::mark_delay::wait_for_renewal;
use crate::policies::{apply_policy, wait_status};

/// Records each text of the banner, so that none can pass unseen.
const WATCH_BANNER: &str = "window.banners = []; new MutationObserver(() => banners.push(state.innerText))\
    .observe(state, { subtree: true, childList: true, characterData: true })";

/// The change of leader falls into the first incident.
pub(crate) async fn four_incidents(world: World) -> World {
    world.deploy_web_servers(world.workers()).await;
    let mut surfaces = Surfaces::open(&world).await;
    let incidents = [
        crash_and_change_of_leader(&world, &mut surfaces).await,
        pause(&world, &mut surfaces).await,
        hang(&world, &mut surfaces).await,
        observed_crash(&world, &mut surfaces).await,
    ];
    assert_eq!(world.incidents().await, incidents);
    let marks = incidents.iter().filter_map(|it| it["marked_ms"].as_f64());
    let (count, sum_s) = (marks.clone().count() as f64, marks.sum::<f64>() / 1_000.0);
    surfaces
        .wait_total("swimlet_detection_seconds_count", count)
        .await;
    surfaces
        .wait_total("swimlet_detection_seconds_sum", sum_s)
        .await;
    surfaces
        .wait_total("swimlet_pods_restored_total", 1.0)
        .await;
    let paged = format!(
        r#"max_over_time(ALERTS{{affected_node="{}"}}[1h])"#,
        world.victim(1).name()
    );
    assert_eq!(
        surfaces.prometheus.query(&paged),
        "",
        "a pause fires no alert"
    );
    drop(surfaces);
    world
}

async fn crash_and_change_of_leader(world: &World, surfaces: &mut Surfaces<'_>) -> Value {
    world.wait_fresh_lease(&world.victim(0)).await;
    let outage = Outage::begin(world.victim(0), "Unreachable", "silent");
    let (node, name) = (&outage.node, outage.node.name());
    world.cut_power(node);
    world.wait_endpoint(node, false).await;
    let left = outage.age_s();
    let marking = async {
        world.wait_marked(name).await;
        outage.age_s()
    };
    let (marked, ()) = tokio::join!(marking, surfaces.agree_on(&outage, "replicas"));
    surfaces.agree_on(&outage, "node").await;
    assert_event(world, &outage, "NodeMarkDelayed", left).await;
    assert_event(world, &outage, "NodeUnreachableFromPeers", marked).await;

    surfaces.browser.eval(WATCH_BANNER);
    let leader = world.leader().await;
    world.crash_member(Role::Aggregator, &leader).await;
    assert_ne!(world.leader().await.name(), leader.name());
    surfaces.agree_on(&outage, "node").await;
    world.start_member(Role::Aggregator, &leader).await;
    let banners = surfaces.browser.eval("banners").to_string();
    assert!(!banners.contains("No node is down"), "{banners}");
    assert_pages(surfaces, name).await;

    node.power_on().unwrap();
    world.wait_ready(name, "True", None).await;
    world.wait_healthy().await;
    let times = [("pods_left_ms", left), ("node_marked_ms", marked)];
    surfaces.agree_on_the_end(&outage, "crash", &times).await
}

async fn pause(world: &World, surfaces: &mut Surfaces<'_>) -> Value {
    let outage = Outage::begin(world.victim(1), "Unreachable", "silent");
    let node = &outage.node;
    node.suspend().unwrap();
    world.wait_endpoint(node, false).await;
    let left = outage.age_s();
    sleep(Duration::from_secs(6)).await;
    // Otherwise the kubelet may restore the pod before the leader does.
    node.block_root_from(world.address()).unwrap();
    node.resume().unwrap();
    let back = outage.age_s();
    world.wait_endpoint(node, true).await;
    let restored = outage.age_s();
    node.clear_firewall().unwrap();
    surfaces.browser.until("#state", "No node is down");
    surfaces.browser.until("#episodes", "restored");
    assert!(
        outage.age_s() < restored + 2.0 * TOLERANCE_S,
        "the page lags"
    );
    assert_event(world, &outage, "ReplicasRestored", restored).await;
    let times = [
        ("pods_left_ms", left),
        ("away_ms", back),
        ("pods_restored_ms", restored),
    ];
    surfaces
        .agree_on_the_end(&outage, "pause or network", &times)
        .await
}

/// Kubernetes' mark races with swimlet's, so the test takes the time of whichever is first.
async fn hang(world: &World, surfaces: &mut Surfaces<'_>) -> Value {
    let node = world.victim(2);
    wait_for_renewal(world, &node).await;
    let outage = Outage::begin(node, "KubeletDown", "hang");
    outage.node.freeze();
    let ready = world.wait_ready(outage.node.name(), "Unknown", None).await;
    let marked = outage.age_s();
    surfaces.agree_on(&outage, "node").await;
    outage.node.thaw();
    world.wait_healthy().await;
    let field = match ready.reason.as_deref() {
        Some("NodeStatusUnknown") => "kubernetes_ms",
        _ => "node_marked_ms",
    };
    surfaces
        .agree_on_the_end(&outage, "hang", &[(field, marked)])
        .await
}

async fn observed_crash(world: &World, surfaces: &mut Surfaces<'_>) -> Value {
    let node = world.victim(2);
    apply_policy(world, "watched", "Observe", &[node.name()]).await;
    wait_status(world, "watched", "selectedNodes", 1).await;
    let mut drill = start_drill(world, &node).await;
    let mut lines = BufReader::new(drill.stderr.take().unwrap()).lines();
    read_until(&mut lines, "Cut").await;
    let outage = Outage::begin(node, "Unreachable", "silent");
    let name = outage.node.name();
    world.cut_power(&outage.node);
    let marking = async {
        world
            .wait_ready(name, "Unknown", Some("NodeStatusUnknown"))
            .await;
        outage.age_s()
    };
    let observing = async {
        surfaces.agree_on(&outage, "no").await;
        surfaces.browser.until("#state", "not marked");
    };
    let (marked, ()) = tokio::join!(marking, observing);
    read_until(&mut lines, "Removed").await;
    let report = serde_json::from_slice(&drill.wait_with_output().await.unwrap().stdout).unwrap();
    assert_pages(surfaces, name).await;

    world.power_on_and_rejoin(&outage.node).await;
    let times = [("kubernetes_ms", marked)];
    let incident = surfaces
        .agree_on_the_end(&outage, "would: replicas", &times)
        .await;
    assert_eq!(
        (&incident["enforced"], &incident["pods_left_ms"]),
        (&json!(false), &Value::Null)
    );
    let drilled = timeline_entry(&report, "would-mark", None)["seconds"]
        .as_f64()
        .unwrap();
    let recorded = incident["marked_ms"].as_f64().unwrap() / 1_000.0;
    assert!((drilled - recorded).abs() <= 0.051, "{drilled} {recorded}");
    assert_event(world, &outage, "WouldMarkPodsNotReady", recorded).await;
    incident
}

async fn assert_event(world: &World, outage: &Outage, reason: &str, after_s: f64) {
    let event = world.wait_event("Node", outage.node.name(), reason).await;
    let told = event.event_time.unwrap().0.duration_since(outage.began);
    assert!(
        (told.as_secs_f64() - after_s).abs() <= TOLERANCE_S,
        "{reason}: {told}, not {after_s}"
    );
}

async fn assert_pages(surfaces: &Surfaces<'_>, node: &str) {
    let alert = format!(
        r#"ALERTS{{alertname="SwimletNodeDown",alertstate="firing",affected_node="{node}"}}"#
    );
    surfaces
        .wait_value(&format!("count({alert})"), |alerts| alerts == 1.0)
        .await;
}
