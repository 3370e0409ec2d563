//! Real probes, of which a firewall cuts one off from everything but its own host.

use std::path::Path;

use swimlet_fixtures::leader::kubeconfig;
use swimlet_fixtures::mesh::pod_network::pod_address;
use swimlet_fixtures::mesh::{AGGREGATORS, Mesh, address};
use swimlet_fixtures::prometheus::Prometheus;
use swimlet_monitoring::{SWIMLET, queries};

use crate::fencing::{pod, wait_prints};
use crate::night::{firewall, speed_up};
use crate::{RULES, is_in_own_network, rerun_in_own_network, wait_panel_has_data};

/// The alert that this test fires.
pub(crate) const ALERT: &str = "SwimletPodNetworkUnhealthy";
const NODES: usize = 6;
const VICTIM: usize = NODES - 1;

/// Whether a query needs pod-network monitoring.
pub(crate) fn is_about_pod_network(query: &str) -> bool {
    query.contains("swimlet_pod_network_")
}

#[test]
fn a_node_without_a_pod_network_fires_the_alert() {
    if !is_in_own_network() {
        return rerun_in_own_network("pod_network::a_node_without_a_pod_network_fires_the_alert");
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut mesh = Mesh::start(NODES, Path::new(env!("CARGO_BIN_EXE_swimlet"))).await;
        let prometheus = Prometheus::start(&mesh, &speed_up(RULES));
        prometheus.formed(NODES).await;
        let _probes = mesh.monitor_pod_network().await;
        for index in 0..AGGREGATORS {
            pod(&mesh, "aggregator", index, 10_273).await;
        }
        kubeconfig(mesh.folder(), mesh.fake_api());
        prometheus.formed(NODES).await;
        let reporting = r#"sum(swimlet_pod_network_pods{state="reporting"})"#;
        prometheus.until(reporting, &NODES.to_string()).await;
        for (panel, query) in queries(&SWIMLET) {
            if is_about_pod_network(query.expr) {
                wait_panel_has_data(&prometheus, panel.title, query.expr).await;
            }
        }
        wait_prints(&mesh, &["doctor"], &["ok pod network: no findings among 6"]).await;
        fail_and_recover(&mesh, &prometheus).await;
    });
}

async fn fail_and_recover(mesh: &Mesh, prometheus: &Prometheus) {
    let (pod, host) = (pod_address(VICTIM), address(VICTIM));
    firewall([
        format!("ip daddr {pod} ip saddr != {host} drop"),
        format!("ip saddr {pod} ip daddr != {host} drop"),
    ]);
    let firing = format!(r#"ALERTS{{alertname="{ALERT}",alertstate="firing"}}"#);
    let node = r#"swimlet_pod_network_findings{kind="Unreachable",scope="node"} == 1"#;
    let both = format!("{firing} and on (kind, scope) {node}");
    prometheus.until_any(&both).await;
    let relayed = "sum(swimlet_pod_network_relayed_pods)";
    prometheus.until(relayed, "1").await;
    let finding = "Pods on node node-6 are unreachable";
    let parts = [finding, "Via agent node-6", "Host network: worst pairs"];
    wait_prints(mesh, &["network"], &parts).await;
    wait_prints(mesh, &["explain", "node-6"], &[finding]).await;
    wait_prints(
        mesh,
        &["explain", "node-5", "--verbose"],
        &["none about this node"],
    )
    .await;
    wait_prints(mesh, &["doctor"], &[finding, "1 finding in total"]).await;

    firewall([]);
    prometheus.until_any(&format!("absent({firing})")).await;
    wait_prints(mesh, &["network"], &["Findings none"]).await;
}
