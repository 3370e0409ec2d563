//! Regime detection, from the API server to the judge's input.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::json;
use swimlet_fake_api::{KubeletSpec, Verb};
use swimlet_judge::{Input, Regime, RegimeSeen};
use swimlet_kube_io::{Clients, Mode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::server::Server;
use crate::support::{our_requests, start};
use swimlet_fixtures::kube_client::{PATIENCE, Running, config};

async fn detect_regime(server: &Server) -> RegimeSeen {
    let mut kube = start(server, Mode::Observe);
    let seen = kube.next("the regime", |input| match input {
        Input::Regime(seen) => Some(seen),
        _ => None,
    });
    let seen = seen.await;
    let mut shown = kube.handle.regime();
    let reported = shown.wait_for(|report| report.seen() == seen);
    let reported = tokio::time::timeout(PATIENCE, reported).await;
    let report = reported.expect("the report follows").unwrap().clone();
    assert_eq!(report.looked_at, 3);
    seen
}

pub(crate) async fn the_regime_follows_the_kubelets_leases(server: Server) {
    for (lease, regime) in [(40, Regime::Standard), (480, Regime::Relaxed)] {
        let mut kubelets = Vec::new();
        for name in ["a", "b", "c"] {
            let mut spec = KubeletSpec::new(name);
            spec.serve = false;
            spec.port = 10250;
            spec.period = Duration::from_millis(200);
            spec.lease_duration_s = lease;
            kubelets.push(server.kubelet(spec).await.unwrap());
        }
        let seen = detect_regime(&server).await;
        assert_eq!(seen.regime, Some(regime));
        assert!(!seen.unsafe_leases);
    }
}

pub(crate) async fn proof_checks_follow_a_changed_grace_period_in_both_directions(server: Server) {
    let pods = Api::<Pod>::namespaced(server.client().unwrap(), "kube-system");
    let name = "kube-controller-manager-a";
    let run_with = async |grace: &str| {
        let flag = format!("--node-monitor-grace-period={grace}");
        let pod = json!({
            "metadata": {"name": name, "labels": {"component": "kube-controller-manager"}},
            "spec": {"containers": [
                {"name": "c", "image": "i", "command": ["kube-controller-manager", flag]},
            ]},
        });
        let pod = serde_json::from_value(pod).unwrap();
        pods.create(&PostParams::default(), &pod).await.unwrap();
    };
    run_with("3m").await;
    let mut kube = start(&server, Mode::Observe);
    for (suffice, next_grace) in [(false, Some("50s")), (true, Some("10m")), (false, None)] {
        let sent = kube.next("whether Leases suffice", |input| match input {
            Input::LeasesSuffice(sent) => Some(sent),
            _ => None,
        });
        assert_eq!(sent.await, suffice);
        let at_once = DeleteParams::default().grace_period(0);
        pods.delete(name, &at_once).await.unwrap();
        if let Some(grace) = next_grace {
            run_with(grace).await;
        }
    }
    let lists = our_requests(&server, "pods", "", Verb::List).into_iter();
    let lists = Vec::from_iter(lists.filter(|list| list.query.contains("kube-controller-manager")));
    assert!(!lists.is_empty());
    for list in lists {
        assert!(list.query.contains("resourceVersion=0"), "{}", list.query);
    }
}

/// KEP-6371 defines this gauge, but no Kubernetes release has it yet.
pub(crate) async fn the_external_regime_is_detected_from_controller_manager_metrics(
    server: Server,
) {
    for (sources, regime) in [
        (["external", "external"], Some(Regime::External)),
        (["external", "kubelet"], None),
    ] {
        let mut pages = JoinSet::new();
        let mut addresses = Vec::new();
        for source in sources {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            addresses.push(format!("http://{address}").parse().unwrap());
            pages.spawn(serve_gauge(listener, source));
        }
        let clients = Clients::from_config(server.config()).unwrap();
        let clients = clients.with_controllers(&addresses).unwrap();
        let kube = Running::with_clients(clients, config("agg-0", Mode::Observe));
        let mut shown = kube.handle.regime();
        let reported = shown.wait_for(|report| !report.because.is_empty());
        let reported = tokio::time::timeout(PATIENCE, reported).await;
        let report = reported.expect("a report comes").unwrap().clone();
        assert_eq!(report.regime, regime, "{sources:?}: {}", report.because);
        kube.stopped().await.unwrap();
    }
}

/// Serves a controller manager's `/metrics` with this liveness source.
async fn serve_gauge(listener: TcpListener, source: &str) {
    let page = format!(
        "# TYPE node_collector_zone_size gauge\nnode_collector_zone_size{{zone=\"a\"}} 3\n\
         # TYPE node_collector_liveness_source gauge\n\
         node_collector_liveness_source{{source=\"{source}\"}} 1\n"
    );
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = vec![0; 4096];
        let read = stream.read(&mut request).await.unwrap();
        let request = String::from_utf8_lossy(&request[..read]).to_lowercase();
        assert!(request.starts_with("get /metrics "), "{request}");
        assert!(!request.contains("authorization"), "{request}");
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", page.len());
        stream.write_all((head + &page).as_bytes()).await.unwrap();
    }
}
