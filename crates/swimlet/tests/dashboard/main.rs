//! The status page in a headless Chromium, through `swimlet dashboard` and the fake API server. The data comes
//! from a real mesh or from a fake leader.
//!
//! Needs `chromium` (Debian's package) and `setpriv` (util-linux).

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod accounts;
mod fences;
mod incidents;
mod layout;
mod network;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};

use swimlet_fixtures::browser::Browser;
use swimlet_fixtures::leader::{Dashboard, EVIL, Leader};
use swimlet_fixtures::mesh::Mesh;
use swimlet_fixtures::synthetic::{account, change, cluster, episode, name};

const WINDOW: (u32, u32) = (1_280, 900);

fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_swimlet"))
}

/// Opens the page of a fake leader, and waits for its first data.
fn open(leader: &Leader, window: (u32, u32)) -> (Dashboard, Browser) {
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, window);
    browser.until("#pulse", "live");
    (dashboard, browser)
}

/// Records every text that the banner has from now on, however briefly.
fn record_banners(browser: &mut Browser) {
    browser.eval(
        "window.banners = []; {
            const state = document.querySelector('#state');
            const observer = new MutationObserver(() => banners.push(state.innerText));
            observer.observe(state, { subtree: true, childList: true });
        }",
    );
}

fn banners(browser: &mut Browser) -> Vec<String> {
    serde_json::from_value(browser.eval("banners")).unwrap()
}

/// Opens a node's panel through the search.
fn open_panel(browser: &mut Browser, node: &str) {
    browser.eval(&format!(
        "for (const search of [document.querySelector('#search')]) {{
            const find = (text) => {{ search.value = text; search.dispatchEvent(new Event('input')); }};
            find({node:?});
            document.querySelector('#list button').click();
            find('');
        }}"
    ));
    browser.until("#node dl", "Reported by");
}

/// Gives each aggregator a Ready pod on its node.
async fn add_aggregator_pods(mesh: &Mesh, nodes: usize) {
    let pods = Api::<Pod>::namespaced(mesh.fake_api().client().unwrap(), "swimlet-system");
    for (index, address) in mesh.targets().into_iter().skip(nodes).enumerate() {
        let (pod, params) = (format!("aggregator-{}", index + 1), PatchParams::default());
        swimlet_fixtures::leader::pod(mesh.fake_api(), &pod, address).await;
        let patch = Patch::Merge(json!({
            "spec": { "nodeName": swimlet_fixtures::mesh::name(index) },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        }));
        pods.patch(&pod, &params, &patch).await.unwrap();
        pods.patch_status(&pod, &params, &patch).await.unwrap();
    }
}

/// A node crashes, and then the leader's node. The page shows both, and then the new leader.
#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_a_crash_and_a_leader_failover_in_a_real_mesh() {
    const NODES: usize = 6;
    let mesh = Mesh::start(NODES, program()).await;
    add_aggregator_pods(&mesh, NODES).await;
    swimlet_fixtures::leader::kubeconfig(mesh.folder(), mesh.fake_api());
    let dashboard = Dashboard::start(program(), mesh.folder());
    let mut browser = Browser::start(mesh.folder());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#headline", "No node is down (6 in total)");
    browser.until("#legend", "6 alive");
    network::shows_the_hosts_of_a_real_mesh(&mut browser);
    accounts::shows_a_healthy_node_and_its_hold(&mesh, &mut browser).await;

    open_panel(&mut browser, "node-6");
    browser.eval("getSelection().selectAllChildren(document.querySelector('#node strong'))");
    browser.until("#node", "Not updated while text is selected");
    mesh.kill(NODES - 1).await;
    browser.until("#node strong", "Unreachable");
    browser.until("#headline", "1 of 6 nodes is down");
    browser.until("#list", "Unreachable (NoPacketFromHost)");
    browser.until("#down", "node-6: marked Ready=Unknown by swimlet");
    browser.until("#episodes", "(cause: silent host); Node marked; open");
    assert!(browser.text("#episodes").contains("node-6"));
    browser.eval("document.querySelector('#episodes button').click()");
    browser.until("#node", "The host responds to no probe");
    browser.until("#node", "NodeUnreachableFromPeers");
    for place in ["#node dl", "#list", "#incidents"] {
        browser.until(place, "silent host");
    }
    browser.until("#incidents", "node-6");
    for place in ["#node dl", "#episodes", "#incidents"] {
        browser.until(place, "0 pods left early");
    }
    assert!(!browser.text("#node dl").contains("verification round"));

    let leader = browser.text("#facts dd");
    let number = leader.strip_prefix("node-").unwrap();
    let index = number.parse::<usize>().unwrap() - 1;
    record_banners(&mut browser);
    mesh.stop_aggregator(index);
    mesh.kill(index).await;
    browser.until("#headline", "Looking for the new leader");
    browser.until("#state", "2 of 6 nodes are down");
    assert_ne!(browser.text("#facts dd"), leader);
    for banner in banners(&mut browser) {
        let wrong = ["No aggregator", "allow TCP", "renewed", "No node is down"];
        let is_wrong = wrong.iter().any(|text| banner.contains(text));
        assert!(banner.contains("node-6") && !is_wrong, "{banner}");
    }
    browser.until("#host-network", "its node is down");
    assert!(!browser.text("main").contains("allow TCP"));
    assert_eq!(browser.faults(), [&Value::Null; 0]);
}

/// Names, zones and reasons are untrusted, and stay text in the grid, the lists and the evidence. The page's
/// Content Security Policy also forbids turning text into HTML.
#[tokio::test(flavor = "multi_thread")]
async fn a_hostile_name_stays_text() {
    let mut live = cluster(3, |_| true);
    live["words"][0] = json!(EVIL);
    live["nodes"][0][0] = json!(EVIL);
    for key in ["name", "cluster", "mode", "version"] {
        live["head"][key] = json!(EVIL);
    }
    live["head"]["brakes"] = json!([EVIL]);
    live["accounts"][EVIL] = account("no", EVIL, EVIL);
    live["accounts"][EVIL]["cause"] = json!(EVIL);
    live["episodes"] = json!([{ "verdict": EVIL, "cause": EVIL, "outcome": EVIL, "first_ms_ago": 1, "last_ms_ago": 1,
        "nodes": 1, "ended": 0, "ended_ms_ago": null, "names": [EVIL] }]);
    let leader = Leader::start("hostile", live).await;
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    let shown = "<img src=x onerror=hacked=1>\"'><script>hacked=1</script>\\u{202e}gnp";
    for selector in [
        "#list",
        "#episodes",
        "#zones",
        "#facts",
        "#cluster",
        "#details",
        "#down",
    ] {
        browser.until(selector, shown);
    }
    let node = name(1);
    browser.eval(&format!(
        "document.querySelector('[data-node=\"{node}\"]').click()"
    ));
    browser.until("#node dl", shown);
    let made = "[typeof hacked, document.querySelectorAll('main img, main script').length].join()";
    assert_eq!(browser.eval(made), "undefined,0");
    assert_eq!(browser.faults(), [&Value::Null; 0]);

    let tried =
        browser.eval("try { document.body.innerHTML = '<b>'; 'made' } catch (e) { e.name }");
    assert_eq!(
        tried, "TypeError",
        "the page's policy makes no HTML of texts"
    );
    leader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_nothing_behind_swimlet_an_unmarked_node_is_not_working() {
    for (mode, awaits, down_s, word) in [
        ("enforce", "hold", 600, "Working"),
        ("enforce", "hold", 1_200, "Degraded"),
        ("enforce", "delay", 1_200, "Working"),
        ("enforce", "evidence", 60, "Degraded"),
        ("observe", "hold", 600, "Warning"),
    ] {
        let mut live = cluster(3, |_| false);
        live["accounts"][name(0)] = account("no", awaits, "not marked");
        live["accounts"][name(0)]["for_ms"] = json!(down_s * 1_000);
        live["head"]["regime"] = json!("external");
        live["head"]["mode"] = json!(mode);
        let leader = Leader::start("external", live).await;
        let dashboard = leader.dashboard(program());
        let mut browser = Browser::start(leader.folder.path());
        browser.open(&dashboard.url, WINDOW);
        browser.until("#word", word);
        let warns = browser.text("#details").contains("own detection is off");
        assert_eq!(warns, word != "Working");
        leader.end().await;
    }
}

/// The node is not shown as Alive, and its panel has the heartbeat request.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_an_open_case_is_suspect() {
    let mut live = cluster(3, |_| false);
    live["accounts"][name(0)] = json!({ "health": "suspect", "verdict": "Alive", "marked": "no" });
    let leader = Leader::start("suspect", live).await;
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#list", "Suspect");
    assert!(!browser.text("#list").contains("Alive"));
    browser.eval("document.querySelector('#list button').click()");
    browser.until("#node dl", "Heartbeat request");
    browser.until("#node dl", "sent 4");
    browser.until("#node dl", " after 112 s");
    assert_eq!(browser.faults(), [&Value::Null; 0]);
    leader.end().await;
}

/// For example, a node that does not return from a cluster restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_down_if_kubernetes_marked_it() {
    let mut live = cluster(4, |index| index == 0 || index == 2);
    live["nodes"][2][2] = live["nodes"][3][2].clone();
    let words = live["words"].as_array_mut().unwrap();
    let unmonitored = words.len();
    words.push(json!("Unmonitored"));
    live["nodes"][0][2] = json!(unmonitored);
    live["nodes"][1][2] = json!(unmonitored);
    let leader = Leader::start("unmonitored", live).await;
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#headline", "2 of 4 nodes are down");
    browser.until("#legend", "1 not checked by peers");
    leader.end().await;
}

/// The host is down while its mark waits for more evidence.
#[tokio::test(flavor = "multi_thread")]
async fn a_silent_host_is_down_whatever_its_verdict() {
    let mut live = cluster(3, |_| false);
    live["accounts"][name(0)] = account("no", "evidence", "not marked; waiting for more evidence");
    let leader = Leader::start("silent", live).await;
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#headline", "1 of 3 nodes is down");
    browser.until("#legend", "1 down, not marked");
    browser.until("#list", "not marked; waiting for more evidence");
    browser.until("#list", "silent host");
    leader.end().await;
}

/// The keyboard reaches every node, and the accessibility tree names it.
#[tokio::test(flavor = "multi_thread")]
async fn every_node_is_accessible_by_keyboard_and_screen_reader() {
    // The second node of its zone, sorted by name.
    const SECOND: usize = 102;
    let leader = Leader::start("keys", cluster(5_000, |index| index == SECOND)).await;
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#headline", "1 of 5,000 nodes is down");

    browser.press("Tab");
    assert_eq!(browser.text("#down :focus"), name(SECOND));
    browser.press("Tab");
    browser.press("ArrowRight");
    let tree = browser.call("Accessibility.getFullAXTree", json!({}));
    let nodes = tree["nodes"].as_array().unwrap();
    let named = |role: &str| -> Vec<&str> {
        let nodes = nodes.iter().filter(|node| node["role"]["value"] == role);
        nodes
            .filter_map(|node| node["name"]["value"].as_str())
            .collect()
    };
    assert_eq!(named("listbox").len(), 3);
    assert!(named("listbox")[0].starts_with("zone-a: 1,666 of 1,667 alive."));
    let entry = format!("{}, Unreachable, for", name(SECOND));
    assert!(
        named("option")[0].starts_with(&entry),
        "{:?}",
        named("option")
    );
    assert!(named("status").len() <= 1 && named("heading").contains(&"1 of 5,000 nodes is down"));
    for role in ["button", "searchbox", "columnheader"] {
        assert!(
            !named(role).is_empty() && named(role).iter().all(|name| !name.is_empty()),
            "{role}"
        );
    }

    browser.press("Enter");
    browser.until("#node", "answers nobody");
    assert_eq!(browser.eval("document.activeElement.id"), "node-title");
    assert_eq!(browser.text("#node-title"), name(SECOND));
    browser.press("Escape");
    assert_eq!(
        browser.eval("document.activeElement.getAttribute('role')"),
        "listbox"
    );

    browser.eval("document.querySelector('#search').focus()");
    browser.call("Input.insertText", json!({ "text": "10-0-19-135" }));
    browser.until("#list", &name(4_999));
    assert_eq!(
        browser.eval("document.querySelectorAll('#list tr').length"),
        1
    );
    leader.end().await;
}

/// WCAG 2.2 (1.4.3) requires a contrast of 4.5 between text and its background.
#[tokio::test(flavor = "multi_thread")]
async fn text_has_enough_contrast_in_both_colour_schemes() {
    let mut live = cluster(30, |index| index % 3 == 1);
    live["head"]["brakes"] = json!(["minority"]);
    live["episodes"] = json!([episode(&[name(1)], "Node marked")]);
    let leader = Leader::start("contrast", live).await;
    leader.set_network(swimlet_fixtures::synthetic::broken_network(
        "node-1", "zone-a",
    ));
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#list", "Unreachable");
    browser.eval("document.querySelector('#list button').click()");
    browser.until("#node", "answers nobody");
    browser.until("#network-banner", "2 findings");
    let mut backgrounds = Vec::new();
    for scheme in ["light", "dark"] {
        browser.prefer(scheme);
        let found = browser.eval(include_str!("contrast.js"));
        assert!(found["texts"].as_u64().unwrap() > 50, "{found:#}");
        assert_eq!(found["faint"], json!([]), "{scheme}");
        backgrounds.push(found["paper"].clone());
    }
    assert_ne!(backgrounds[0], backgrounds[1]);
    leader.end().await;
}

/// The page shows a single change among more nodes than any aggregator watches, with few DOM elements.
#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_65000_nodes_and_the_loss_of_the_leader() {
    const NODES: usize = 65_000;
    let mut leader = Leader::start("many", cluster(NODES, |_| false)).await;
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#headline", "No node is down (65,000 in total)");
    let mut delta = change([64_999].into_iter(), |_| true);
    delta["head"] = swimlet_fixtures::synthetic::head(NODES, 1);
    leader.change(delta);
    browser.until("#headline", "1 of 65,000 nodes is down");
    browser.until("#list", &name(64_999));
    assert!(
        browser
            .eval("document.querySelectorAll('*').length")
            .as_u64()
            < Some(500)
    );

    leader.die().await;
    browser.until("#word", "Unavailable");
    browser.until("#details", "Failures are left to Kubernetes");
    browser.until("#pulse", "stale");
    drop(dashboard);
    browser.until("#headline", "has exited");
    leader.end().await;
}

/// The command's own timeouts come first, and then the page's.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_api_server_is_retried() {
    let leader = Leader::start("slow", cluster(3, |index| index == 0)).await;
    let (_dashboard, mut browser) = open(&leader, WINDOW);
    open_panel(&mut browser, &name(0));
    record_banners(&mut browser);
    let delay = std::time::Duration::from_secs(30);
    (leader.fake_api()).delay_all(swimlet_fake_api::Matcher::any(), delay);
    browser.until("#word", "Retrying");
    browser.until("#node-body", "Retrying");

    browser.eval(
        "window.timeout = AbortSignal.timeout;
        AbortSignal.timeout = () => timeout.call(AbortSignal, 100)",
    );
    browser.until("#details", "The API server is slow");
    for place in ["#node-body", "#incidents-summary", "#network"] {
        browser.until(place, "Retrying: the API server is slow");
    }
    for banner in banners(&mut browser) {
        assert!(banner.starts_with("Retrying"), "{banner}");
    }

    browser.eval("void (AbortSignal.timeout = timeout)");
    leader.fake_api().clear_answers();
    browser.until("#word", "Working");
    leader.end().await;
}

/// This keeps out the machine's other users, and web pages that use DNS rebinding.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_without_the_secret_path_or_for_another_host_is_rejected() {
    let leader = Leader::start("door", cluster(3, |_| false)).await;
    let dashboard = leader.dashboard(program());
    let address = dashboard.url.trim_start_matches("http://");
    let (host, key) = address.split_once('/').unwrap();
    let get = |name: &str, path: &str| {
        let mut stream = TcpStream::connect(host).unwrap();
        write!(
            stream,
            "GET /{path} HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    for path in [
        "",
        "live",
        "00000000000000000000000000000000/live",
        &key[1..],
    ] {
        let answer = get(host, path);
        assert!(answer.starts_with("HTTP/1.1 404"), "{path}: {answer}");
    }
    let answer = get(host, key.trim_end_matches('/'));
    assert!(
        answer.starts_with("HTTP/1.1 307") && answer.contains(&format!("location: /{key}")),
        "{answer}"
    );
    let live = format!("{key}live");
    assert!(get("evil.example:80", &live).starts_with("HTTP/1.1 421"));
    let answer = get(host, &live);
    assert!(
        answer.starts_with("HTTP/1.1 200") && answer.contains("zone-a"),
        "{answer}"
    );
    assert!(answer.contains("default-src 'none'"), "{answer}");
    let answer = get("localhost:9", &format!("{key}nodes/..%2Fstatus"));
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    leader.end().await;
}
