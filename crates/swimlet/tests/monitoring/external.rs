//! Failures that stay unmarked while the controller managers leave detection to swimlet (KEP-6371).

use std::path::Path;

use kube::api::DeleteParams;
use serde_json::json;
use swimlet_fake_api::{Answer, Matcher, Verb};
use swimlet_fixtures::fencing::{create, objects};
use swimlet_fixtures::mesh::{Mesh, name};
use swimlet_fixtures::prometheus::{Prometheus, SOON};
use swimlet_rig::eventually;

use crate::first_screen::{self, LEADER, TABLE, wait_shows};
use crate::night::{set_controller_manager_flag, speed_up};
use crate::{RULES, is_in_own_network, rerun_in_own_network};

/// The alerts that this test fires.
pub(crate) const ALERTS: [&str; 2] = ["SwimletNoDetector", "SwimletFailedNodeUnmarked"];
const NODES: usize = 8;
const VICTIM: usize = NODES - 1;

#[test]
fn a_dead_node_that_nothing_marks_is_named_by_a_critical_alert() {
    if !is_in_own_network() {
        return rerun_in_own_network(
            "external::a_dead_node_that_nothing_marks_is_named_by_a_critical_alert",
        );
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let program = Path::new(env!("CARGO_BIN_EXE_swimlet"));
        let mesh = Mesh::start_after(NODES, program, async |mesh| {
            set_controller_manager_flag(mesh, "--node-liveness-source=external").await;
            let selector = json!({ "matchLabels": { "kubernetes.io/hostname": name(VICTIM) } });
            let policy = json!({ "nodeSelector": selector, "mode": "Observe" });
            create(mesh.fake_api(), "NodeLivenessPolicy", "new", policy).await;
        });
        let mesh = mesh.await;
        let prometheus = Prometheus::start(&mesh, &speed_up(RULES));
        prometheus.formed(NODES).await;
        let [no_detector, _] = ALERTS;
        wait_firing(&prometheus, no_detector, "reason", &["observe"]).await;
        let tiles = [
            ("Mode", "Observe on 1 node(s) (red)"),
            ("Fallback detector", "None (blue)"),
        ];
        wait_shows(&prometheus, &tiles).await;

        a_node_dies_and_stays_ready(&mesh, &prometheus).await;

        mesh.stop_aggregators();
        wait_firing(&prometheus, no_detector, "reason", &["no_leader"]).await;
        let tiles = [
            (LEADER, "None responds (red)"),
            (first_screen::NODES, "No data (grey)"),
            (TABLE, "No data"),
        ];
        wait_shows(&prometheus, &tiles).await;
    });
}

/// The dead node stays Ready for one reason after another.
async fn a_node_dies_and_stays_ready(mesh: &Mesh, prometheus: &Prometheus) {
    let [no_detector, unmarked] = ALERTS;
    let expect = async |state: &str, named: &[&str]| {
        let row = format!("node-8 silent {state} Unreachable");
        wait_shows(prometheus, &[(TABLE, &row)]).await;
        wait_firing(prometheus, unmarked, "affected_node", named).await;
    };
    mesh.kill(VICTIM).await;
    expect("observe", &["node-8"]).await;

    mesh.hold(VICTIM, Some("a disk swap")).await;
    expect("hold", &[]).await;

    mesh.pause(Some("a drill")).await;
    let policies = objects(mesh.fake_api(), "NodeLivenessPolicy");
    let params = DeleteParams::default();
    policies.delete("new", &params).await.unwrap();
    wait_shows(prometheus, &[("Mode", "Paused (orange)")]).await;
    wait_firing(prometheus, no_detector, "reason", &[]).await;
    mesh.hold(VICTIM, None).await;
    expect("pause", &["node-8"]).await;

    let patches = Matcher::any().user_agent("swimlet/").verb(Verb::Patch);
    let patches = patches.resource("nodes");
    mesh.fake_api()
        .answer_all(patches, Answer::internal_error());
    mesh.pause(None).await;
    expect("unwritten", &["node-8"]).await;
    assert!(mesh.written().is_empty(), "{:?}", mesh.written());

    mesh.fake_api().clear_answers();
    expect("marked", &[]).await;
}

/// Waits until the alert fires, as a critical one, for exactly these values of a label.
async fn wait_firing(prometheus: &Prometheus, alert: &str, label: &str, wanted: &[&str]) {
    let expr = format!(r#"ALERTS{{alertname="{alert}",alertstate="firing",severity="critical"}}"#);
    let what = format!("{alert} for {wanted:?}");
    let seen = eventually(SOON, &what, async || {
        let firing = prometheus.query(&expr).await?;
        let values = Vec::from_iter(firing.iter().map(|series| series.labels[label].as_str()));
        anyhow::ensure!(values == wanted, "it fires for {values:?}");
        Ok(Some(()))
    });
    seen.await.unwrap();
}
