//! A real Prometheus scrapes a real mesh: agents and aggregators as processes of the built binary, over QUIC on
//! loopback, with the fake API server.
//!
//! Needs root, for a network namespace, `prometheus`, `iproute2` and `nftables` (Debian's packages), and
//! `setpriv` and `unshare` (util-linux).

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod external;
mod fencing;
mod first_screen;
mod night;
mod planned;
mod pod_network;

use std::path::Path;
use std::process::Command;

use swimlet_monitoring::{SWIMLET, all_alerts, queries};
use swimlet_rig::{Component, eventually};

use first_screen::{LEADER, TABLE, wait_shows};
use swimlet_fixtures::mesh::Mesh;
use swimlet_fixtures::prometheus::{Prometheus, SOON};

const NODES: usize = 10;
/// Set in the process that runs in its own network namespace.
const IN_OWN_NETWORK: &str = "SWIMLET_TEST_OWN_NETWORK";
const RULES: &str = include_str!("../../../../daemonset/monitoring/alerts.yaml");

#[test]
fn one_crash_fires_no_alert_and_gives_every_panel_data() {
    let test = "one_crash_fires_no_alert_and_gives_every_panel_data";
    after_one_crash(test, three_nodes_hang);
}

#[test]
#[ignore = "takes over ten minutes; .ci/full runs it"]
fn each_alert_fires_in_its_incident_and_resolves_afterwards() {
    let test = "each_alert_fires_in_its_incident_and_resolves_afterwards";
    after_one_crash(test, night::run_incidents);
}

#[test]
#[ignore = "takes five minutes; .ci/full runs it"]
fn planned_work_pages_only_for_a_lost_service() {
    after_one_crash("planned_work_pages_only_for_a_lost_service", planned::run);
}

/// Starts a mesh, checks the alerts and the panels around one crash, and hands the mesh to `then`.
fn after_one_crash(test: &str, then: impl AsyncFnOnce(Mesh, Prometheus)) {
    if !is_in_own_network() {
        return rerun_in_own_network(test);
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mesh = Mesh::start(NODES, Path::new(env!("CARGO_BIN_EXE_swimlet"))).await;
        let prometheus = Prometheus::start(&mesh, &night::speed_up(RULES));
        crash_and_recover_without_alerts(&mesh, &prometheus).await;
        then(mesh, prometheus).await;
    });
}

async fn crash_and_recover_without_alerts(mesh: &Mesh, prometheus: &Prometheus) {
    prometheus.formed(NODES).await;
    wait_no_alert_matches(prometheus).await;
    first_screen_is_at_rest(prometheus).await;

    let killed_at = prometheus.query("vector(time())").await.unwrap();
    mesh.kill(NODES - 1).await;
    let replicas_left = [
        (TABLE, "node-10 silent pods_marked Unreachable"),
        ("Marks in this range", "0"),
    ];
    wait_shows(prometheus, &replicas_left).await;
    let written = r#"sum(swimlet_condition_writes_total{outcome="written"})"#;
    prometheus.until(written, "1").await;
    let crashed = [
        (first_screen::NODES, "9 of 10 alive (red)"),
        (TABLE, "node-10 silent marked Unreachable"),
        ("Nodes by verdict, except Alive", "Unreachable 1"),
        ("Marks in this range", "1"),
    ];
    wait_shows(prometheus, &crashed).await;
    // A busy machine rightly fires these two.
    let others = r#"alertname!~"SwimletLeaderOverloaded|SwimletMembersStarved""#;
    // The test's rules wait for less than the 5 s between two refreshes of the gauges, so a gauge that was read
    // during the Node's mark could fire one. The delay ends 40 s after the crash at the earliest.
    let delay = format!(
        "[38s] @ {}",
        killed_at[0].value.parse::<f64>().unwrap() + 38.0
    );
    let fired = format!(r#"max_over_time(ALERTS{{alertstate="firing",{others}}}{delay})"#);
    let fired = prometheus.query(&fired).await.unwrap();
    assert!(fired.is_empty(), "during the node mark delay: {fired:?}");
    // The unanswered probe may precede the crash by its timeout, and the time is in whole seconds.
    let began = "swimlet_node_problem_start_time_seconds";
    let began = format!("{began} >= {} - 3", killed_at[0].value);
    prometheus.until_any(&began).await;
    wait_all_panels_have_data(prometheus).await;
    wait_no_alert_matches(prometheus).await;
    // docs/operate says how many series there are.
    let series = r#"max(scrape_samples_scraped{instance=~".+:10272"}) <= 87"#;
    prometheus.until_any(series).await;
    let series = r#"max(scrape_samples_scraped{instance=~".+:10273"}) <= 340"#;
    prometheus.until_any(series).await;

    // The kubelet returns before the agent, and reverts the mark.
    mesh.revive(NODES - 1).await;
    prometheus.formed(NODES).await;
    wait_no_alert_matches(prometheus).await;
    let recovered = [
        (first_screen::NODES, "10 of 10 alive (green)"),
        (TABLE, "node-10 recovered Unreachable"),
    ];
    wait_shows(prometheus, &recovered).await;
}

async fn first_screen_is_at_rest(prometheus: &Prometheus) {
    let leader = prometheus.query("swimlet_aggregator_leader == 1").await;
    let leader = format!("{} (green)", leader.unwrap()[0].labels["node"]);
    let at_rest = [
        (first_screen::NODES, "10 of 10 alive (green)"),
        (LEADER, &leader),
        ("Mode", "Enforce (green)"),
        ("Node Leases", "Default (blue)"),
        (TABLE, "None"),
        ("Firing alerts", "None"),
        ("Marks in this range", "0"),
    ];
    wait_shows(prometheus, &at_rest).await;
}

/// Such nodes get no verdict for 50 s, and the first screen must not wait for one.
async fn three_nodes_hang(mesh: Mesh, prometheus: Prometheus) {
    let _ports = [mesh.hang(5).await, mesh.hang(6).await, mesh.hang(7).await];
    let rows = "node-10 recovered Unreachable; node-6 suspect KubeletDown; \
                node-7 suspect KubeletDown; node-8 suspect KubeletDown";
    let hung = [
        (first_screen::NODES, "7 of 10 alive (orange)"),
        (TABLE, rows),
    ];
    wait_shows(&prometheus, &hung).await;
}

/// Whether this process runs in its own network namespace.
fn is_in_own_network() -> bool {
    std::env::var_os(IN_OWN_NETWORK).is_some()
}

/// Runs this test again in a new network namespace, so that its firewall rules affect no other process.
fn rerun_in_own_network(test: &str) {
    let status = Command::new("unshare")
        .args(["--net", "setpriv", "--pdeathsig", "KILL"])
        .args(["sh", "-c", "ip link set lo up && exec \"$0\" \"$@\""])
        .arg(std::env::current_exe().unwrap())
        .args([test, "--exact", "--include-ignored", "--nocapture"])
        .env(IN_OWN_NETWORK, "1")
        .status();
    let status = status.expect("unshare (util-linux) cannot be run");
    assert!(status.success(), "{test}: {status}");
}

/// What `kubectl apply -k daemonset/monitoring` would send.
#[test]
fn the_monitoring_kustomization_has_the_expected_objects() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../daemonset/monitoring");
    let output = Component::Kubectl
        .command()
        .unwrap()
        .args(["kustomize", folder])
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{error}");
    let text = String::from_utf8(output.stdout).unwrap();
    let kinds: Vec<_> = text
        .lines()
        .filter_map(|l| l.strip_prefix("kind: "))
        .collect();
    assert_eq!(
        kinds,
        [
            "ConfigMap",
            "PodMonitor",
            "PodMonitor",
            "PodMonitor",
            "PodMonitor",
            "PrometheusRule"
        ]
    );
}

/// Waits until no alert's expression returns a series.
async fn wait_no_alert_matches(prometheus: &Prometheus) {
    let seen = eventually(SOON, "no alert", async || {
        let mut found = Vec::new();
        for alert in all_alerts()? {
            // On a slow machine, a test's outage lasts long enough for this one.
            let may_hold = alert.name == "SwimletNodeDown";
            if !may_hold && !prometheus.query(&alert.expression).await?.is_empty() {
                found.push(alert.name);
            }
        }
        anyhow::ensure!(found.is_empty(), "these hold: {found:?}");
        Ok(Some(()))
    });
    seen.await.unwrap();
}

async fn wait_all_panels_have_data(prometheus: &Prometheus) {
    for (panel, query) in queries(&SWIMLET) {
        if fencing::is_about_fencing(query.expr)
            || pod_network::is_about_pod_network(query.expr)
            || query.expr.contains("swimlet_cleaner_")
        {
            // These features are off in this mesh, so their series must not exist.
            let expr = expand_variables(query.expr);
            assert!(prometheus.query(&expr).await.unwrap().is_empty(), "{expr}");
        } else {
            wait_panel_has_data(prometheus, panel.title, query.expr).await;
        }
    }
}

/// Replaces Grafana's variables.
fn expand_variables(query: &str) -> String {
    query
        .replace("$cluster", "")
        .replace("$__interval", "3s")
        .replace("$__rate_interval", "20s")
        .replace("$__range", "1h")
}

async fn wait_panel_has_data(prometheus: &Prometheus, title: &str, query: &str) {
    // A panel may drop its zeros.
    let expr = expand_variables(query.trim_end_matches(" > 0"));
    let what = format!("data in {title:?}: {expr}");
    let seen = eventually(SOON, &what, async || {
        let found = prometheus.query(&expr).await?;
        let numbers = found.iter().all(|series| series.value != "NaN");
        Ok((!found.is_empty() && numbers).then_some(()))
    });
    seen.await.unwrap();
}
