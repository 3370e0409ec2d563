//! A real Prometheus scrapes a real mesh: agents and aggregators as processes of the built
//! binary, over QUIC on loopback, with the stand-in for the API server.
//!
//! Needs root, for a network namespace, `prometheus`, `iproute2` and `nftables` (Debian's packages), and
//! `setpriv` and `unshare` (util-linux).

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod fencing;
mod night;
mod pod_network;

use std::path::Path;
use std::process::Command;

use swimlet_monitoring::alerts;
use swimlet_monitoring::dashboard::{self, SWIMLET};
use swimlet_rig::{Component, eventually};

use swimlet_fixtures::mesh::Mesh;
use swimlet_fixtures::prometheus::{Prometheus, SOON};

const NODES: usize = 10;
/// Set in the process that has a network of its own.
const APART: &str = "SWIMLET_TEST_APART";
const RULES: &str = include_str!("../../../../daemonset/monitoring/alerts.yaml");

#[test]
fn one_crash_fires_no_alert_and_gives_every_panel_data() {
    let test = "one_crash_fires_no_alert_and_gives_every_panel_data";
    after_one_crash(test, async |_, _| ());
}

#[test]
#[ignore = "takes over ten minutes; .ci/full runs it"]
fn a_real_prometheus_sees_a_real_mesh_through_a_bad_night() {
    let test = "a_real_prometheus_sees_a_real_mesh_through_a_bad_night";
    after_one_crash(test, night::pass);
}

/// Starts a mesh, checks the alerts and the panels around one crash, and hands the mesh to `then`.
fn after_one_crash(test: &str, then: impl AsyncFnOnce(Mesh, Prometheus)) {
    if !is_apart() {
        return repeat_apart(test);
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mesh = Mesh::start(NODES, Path::new(env!("CARGO_BIN_EXE_swimlet"))).await;
        let prometheus = Prometheus::start(&mesh, &night::faster(RULES));
        all_is_well(&mesh, &prometheus).await;
        then(mesh, prometheus).await;
    });
}

async fn all_is_well(mesh: &Mesh, prometheus: &Prometheus) {
    prometheus.formed(NODES).await;
    none_holds(prometheus).await;

    mesh.kill(NODES - 1).await;
    let written = r#"sum(swimlet_condition_writes_total{outcome="written"})"#;
    prometheus.until(written, "1").await;
    panels_have_data(prometheus).await;
    none_holds(prometheus).await;
    // docs/operate says how many series there are.
    let series = r#"max(scrape_samples_scraped{instance=~".+:10272"}) <= 86"#;
    prometheus.until_any(series).await;
    let series = r#"max(scrape_samples_scraped{instance=~".+:10273"}) <= 261"#;
    prometheus.until_any(series).await;

    // Its kubelet is back before its agent, and takes the Unknown back by itself.
    mesh.revive(NODES - 1).await;
    prometheus.formed(NODES).await;
    none_holds(prometheus).await;
}

/// Whether this process has a network of its own.
fn is_apart() -> bool {
    std::env::var_os(APART).is_some()
}

/// Runs this test once more in a network namespace of its own, where its firewall is nobody else's.
fn repeat_apart(test: &str) {
    let status = Command::new("unshare")
        .args(["--net", "setpriv", "--pdeathsig", "KILL"])
        .args(["sh", "-c", "ip link set lo up && exec \"$0\" \"$@\""])
        .arg(std::env::current_exe().unwrap())
        .args([test, "--exact", "--include-ignored", "--nocapture"])
        .env(APART, "1")
        .status();
    let status = status.expect("unshare (util-linux) cannot be run");
    assert!(status.success(), "{test}: {status}");
}

/// What `kubectl apply -k daemonset/monitoring` would send.
#[test]
fn the_manifests_are_what_they_say() {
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

/// No alert's expression holds.
async fn none_holds(prometheus: &Prometheus) {
    let seen = eventually(SOON, "no alert", async || {
        let mut found = Vec::new();
        for alert in alerts::ALL {
            if !prometheus.query(&alert.expression()).await?.is_empty() {
                found.push(alert.name);
            }
        }
        anyhow::ensure!(found.is_empty(), "these hold: {found:?}");
        Ok(Some(()))
    });
    seen.await.unwrap();
}

async fn panels_have_data(prometheus: &Prometheus) {
    for (panel, query) in dashboard::queries(&SWIMLET) {
        if fencing::is_about_fencing(query.expr)
            || pod_network::is_about_pod_network(query.expr)
            || query.expr.contains("swimlet_cleaner_")
        {
            // These features are off in this mesh, so their series must not exist.
            let expr = filled_in(query.expr);
            assert!(prometheus.query(&expr).await.unwrap().is_empty(), "{expr}");
        } else {
            panel_has_data(prometheus, panel.title, query.expr).await;
        }
    }
}

/// Replaces Grafana's variables.
fn filled_in(query: &str) -> String {
    query
        .replace("$cluster", ".*")
        .replace("$__rate_interval", "20s")
        .replace("$__range", "1h")
}

async fn panel_has_data(prometheus: &Prometheus, title: &str, query: &str) {
    let expr = filled_in(query);
    let what = format!("data in {title:?}: {expr}");
    let seen = eventually(SOON, &what, async || {
        let found = prometheus.query(&expr).await?;
        let numbers = found.iter().all(|series| series.value != "NaN");
        Ok((!found.is_empty() && numbers).then_some(()))
    });
    seen.await.unwrap();
}
