//! The page formats the aggregator's accounts and incidents, and derives nothing itself.

use super::*;

pub(crate) async fn shows_a_healthy_node_and_its_hold(mesh: &Mesh, browser: &mut Browser) {
    open_panel(browser, "node-5");
    browser.until("#node strong", "Alive");
    let panel = browser.text("#node");
    for row in ["Confirmed by", "Kubelet port", "Changes if", "Hold"] {
        assert!(!panel.contains(row), "{row}: {panel}");
    }
    mesh.hold(4, Some("new <b>disk</b>")).await;
    browser.until("#node dl", "(new <b>disk</b>)");
    browser.until("#node dl", "swimlet resume --node node-5 --kubeconfig ");
    browser.until(
        "#details",
        "1 node on hold, which swimlet will not mark: node-5",
    );
    mesh.hold(4, None).await;
}

/// The verdict stays for some seconds after a node is back.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_shown_although_the_verdict_lags() {
    let mut live = cluster(3, |index| index == 0);
    live["nodes"][0][4] = live["nodes"][1][4].clone();
    live["accounts"][name(0)] = account("replicas", "delay", "only its replicas are marked");
    live["episodes"] = json!([episode(&[name(0)], "replicas marked")]);
    let leader = Leader::start("restore", live.clone()).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    browser.until("#episodes", "replicas marked; open");

    live["accounts"] = json!({});
    live["episodes"] = json!([episode(&[name(0)], "replicas marked and restored")]);
    live["episodes"][0]["ended"] = json!(1);
    for (ended_ms_ago, end) in [
        (json!(34_100), "ended after 9 s"),
        (Value::Null, "ended, duration not measured"),
    ] {
        live["episodes"][0]["ended_ms_ago"] = ended_ms_ago;
        leader.become_(live.clone());
        let text = format!("replicas marked and restored; {end}");
        browser.until("#episodes", &text);
        assert_eq!(browser.text("#down"), format!("{}: {text}.", name(0)));
        assert_eq!(browser.text("#headline"), "No node is down (3 in total)");
        assert_eq!(browser.text("#list-note"), "None.");
    }
    leader.end().await;
}

/// A slow write makes the leader report a marked node as withheld.
#[tokio::test(flavor = "multi_thread")]
async fn a_marked_node_is_not_shown_as_withheld() {
    let mut live = cluster(3, |index| index == 0);
    (live["words"][6], live["words"][7]) = (json!("Withheld"), json!("Overtaken"));
    live["episodes"] = json!([episode(&[name(0)], "Node marked")]);
    let leader = Leader::start("overtaken", live).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    browser.until("#episodes", "Node marked; open");
    browser.until("#list", "marked Ready=Unknown by swimlet");
    let page = browser.text("main");
    for wrong in ["Withheld", "Overtaken", "not marked", "ended"] {
        assert!(!page.contains(wrong), "{wrong}: {page}");
    }
    leader.end().await;
}

/// Neither the aggregator's mode nor its count of delayed marks says what is marked.
#[tokio::test(flavor = "multi_thread")]
async fn the_banner_says_only_what_is_marked() {
    let leader = Leader::start("observe", cluster(3, |_| false)).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    for (mode, awaits, pods_only) in [
        ("enforce", "return", 0),
        ("observe", "delay", 1),
        ("observe", "hold", 0),
    ] {
        let mut live = cluster(3, |index| index == 0);
        live["nodes"][0][4] = live["nodes"][1][4].clone();
        live["head"]["mode"] = json!(mode);
        live["head"]["pods_only"] = json!(pods_only);
        let summary = format!("not marked; waiting for {awaits}");
        live["accounts"][name(0)] = account("no", awaits, &summary);
        leader.become_(live);
        browser.until("#down", &format!("{}: {summary}.", name(0)));
        assert_eq!(browser.text("#headline"), "1 of 3 nodes is down");
        assert_eq!(browser.text("#details"), "");
        browser.until("#legend", "1 down, not marked");
    }
    leader.end().await;
}

/// A standby, and a leader that has not read the record, may take a failed node to be alive.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_stays_down_while_the_leader_changes() {
    let down = cluster(3, |index| index == 0);
    let mut standby = cluster(3, |_| false);
    standby["head"]["leads"] = json!(false);
    let mut elected = cluster(3, |_| false);
    elected["accounts"] = Value::Null;
    let leader = Leader::start("change", down.clone()).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    record_banners(&mut browser);
    for live in [standby, elected] {
        leader.become_(live);
        browser.until("#headline", "Looking for the new leader");
        assert!(browser.text("#list").contains(&name(0)));
        leader.become_(down.clone());
        browser.until("#headline", "1 of 3 nodes is down");
    }
    for banner in banners(&mut browser) {
        assert!(banner.contains(&name(0)), "{banner}");
    }

    // After a minute without a leader, the page shows the standby's whole view.
    let mut standby = cluster(3, |index| index < 2);
    standby["head"]["leads"] = json!(false);
    leader.become_(standby);
    browser.until("#headline", "Looking for the new leader");
    browser.eval(
        "window.clock = performance.now.bind(performance);
        void (performance.now = () => clock() + 60_000)",
    );
    browser.until("#headline", "There is no leader");
    browser.until("#list", &name(1));
    leader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aggregator_without_accounts_does_not_pass_for_a_healthy_cluster() {
    let mut live = cluster(3, |index| index == 2);
    live.as_object_mut().unwrap().remove("accounts");
    let leader = Leader::start("older", live).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    browser.until("#headline", "does not say which nodes are down");
    browser.until("#legend", "3 not known");
    browser.until("#list tr", "Unreachable (NoPacketFromHost)");
    assert_eq!(browser.faults(), [&Value::Null; 0]);
    leader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_is_no_circuit_breaker_and_says_how_to_resume() {
    let mut live = cluster(3, |index| index == 0);
    live["head"]["paused"] = json!("expires=2030-01-02T03:04:05Z new switch");
    live["head"]["brakes"] = json!(["paused"]);
    let leader = Leader::start("paused", live).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    for part in [
        "2030",
        "Reason: new switch",
        &format!("{} resume --kubeconfig", program().display()),
        &name(0),
    ] {
        browser.until("#state", part);
    }
    browser.until("#facts", "Circuit breakers\nnone");
    leader.end().await;
}

/// In observe mode and under a tripped breaker, no pod leaves, and the Service is lost all the same.
#[tokio::test(flavor = "multi_thread")]
async fn the_cost_is_in_the_banner_the_list_and_the_incident() {
    const COST: &str = "no endpoint elsewhere for shop/db; 0 pods left early";
    let leader = Leader::start("cost", cluster(3, |_| false)).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    for (mode, brakes, word) in [
        ("observe", json!([]), "Working"),
        ("enforce", json!(["minority"]), "Restricted"),
    ] {
        let mut live = cluster(3, |index| index == 0);
        (live["head"]["mode"], live["head"]["brakes"]) = (json!(mode), brakes);
        let mut account = account("no", "breaker", mode);
        account["cost"] = json!({ "lost_services": 1, "lost_service_names": ["shop/db"] });
        (account["cost_summary"], account["plan"]) = (json!(COST), json!("cordon"));
        live["accounts"][name(0)] = account;
        live["episodes"] = json!([episode(&[name(0)], mode)]);
        live["episodes"][0]["cost"] = json!(COST);
        leader.become_(live);
        browser.until("#list", &format!("{mode}; {COST}"));
        browser.until("#list", "silent host, planned (cordon)");
        browser.until("#down", "no endpoint was left for shop/db.");
        browser.until("#episodes", COST);
        assert_eq!(browser.text("#word"), word);
    }
    assert_eq!(browser.faults(), [&Value::Null; 0]);
    leader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_reports_not_ready_is_no_all_clear() {
    let mut live = cluster(3, |_| false);
    (live["words"][8], live["nodes"][0][4]) = (json!("False"), json!(8));
    let leader = Leader::start("unready", live).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    browser.until("#headline", "1 of 3 nodes is not Ready");
    leader.end().await;
}
