use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::json;
use swimlet_standin::{HollowKubelet, HollowPod, KubeletSpec, Matcher, Standin, Verb};
use swimlet_transport::check::accept_any_certificate;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::{eventually, nodes, ready, standin, unknown, within};

/// A kubelet with a period of 20 ms instead of 10 s.
fn hasty(name: &str) -> KubeletSpec {
    KubeletSpec {
        zone: Some("zone-a".into()),
        pods: vec![HollowPod {
            namespace: "default".into(),
            name: format!("{name}-pod"),
        }],
        period: Duration::from_millis(20),
        ..KubeletSpec::new(name)
    }
}

async fn started(standin: &Standin, name: &str) -> HollowKubelet {
    standin.kubelet(hasty(name)).await.expect("starts")
}

fn renewals(standin: &Standin, name: &str) -> usize {
    let renewal = Matcher::any()
        .verb(Verb::Update)
        .resource("leases")
        .name(name);
    standin
        .requests()
        .iter()
        .filter(|request| renewal.matches(request) && request.code == 200)
        .count()
}

fn pod_ready(pod: &Pod) -> Option<String> {
    let conditions = pod
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    conditions
        .into_iter()
        .flatten()
        .find(|c| c.type_ == "Ready")
        .map(|c| c.status.clone())
}

/// Guards that a running kubelet renews its Lease, reverts another writer's Unknown by replacing the whole condition,
/// and makes its Pods Ready again.
#[tokio::test]
async fn a_living_kubelet_takes_back_unknown_and_restores_its_pods() {
    let standin = standin().await;
    let _kubelet = started(&standin, "n1").await;
    let nodes = nodes(&standin);
    let first = renewals(&standin, "n1");
    eventually("three renewals", async || {
        (renewals(&standin, "n1") >= first + 3).then_some(())
    })
    .await;

    let pods: Api<Pod> = Api::namespaced(standin.client().expect("client"), "default");
    let not_ready = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    pods.patch_status(
        "n1-pod",
        &PatchParams::default(),
        &Patch::Strategic(not_ready),
    )
    .await
    .expect("patches");
    let patch = Patch::Strategic(unknown());
    let written = nodes
        .patch_status("n1", &PatchParams::default(), &patch)
        .await
        .expect("patches");
    assert_eq!(ready(&written).status, "Unknown");
    let back = eventually("Ready=True again", async || {
        Some(nodes.get("n1").await.expect("reads")).filter(|node| ready(node).status == "True")
    })
    .await;
    assert_eq!(ready(&back).reason.as_deref(), Some("KubeletReady"));
    assert!(ready(&back).last_transition_time > ready(&written).last_transition_time);
    eventually("a Pod ready again", async || {
        let pod = pods.get("n1-pod").await.expect("reads");
        (pod_ready(&pod).as_deref() == Some("True")).then_some(())
    })
    .await;
    let takes_back = Matcher::any()
        .verb(Verb::Patch)
        .resource("nodes")
        .subresource("status")
        .user_agent("kubelet/n1");
    let count = standin
        .requests()
        .iter()
        .filter(|request| takes_back.matches(request))
        .count();
    assert_eq!(count, 1, "the kubelet must revert the mark only once");
}

/// Guards a host crash and the recovery from it: the kubelet sends no request, and its port does not respond.
#[tokio::test]
async fn a_stopped_kubelet_is_silent_until_it_resumes() {
    let standin = standin().await;
    let kubelet = started(&standin, "n1").await;
    let metronome = started(&standin, "n2").await;
    let nodes = nodes(&standin);
    let address = SocketAddr::from(([127, 0, 0, 1], kubelet.port()));
    let mut before = probe(address).await.expect("the port answers");

    kubelet.stop().await.expect("stops");
    let patch = Patch::Strategic(unknown());
    nodes
        .patch_status("n1", &PatchParams::default(), &patch)
        .await
        .expect("patches");
    let (dead, alive) = (renewals(&standin, "n1"), renewals(&standin, "n2"));
    eventually("ten renewals of a living neighbour", async || {
        (renewals(&standin, "n2") >= alive + 10).then_some(())
    })
    .await;
    assert_eq!(renewals(&standin, "n1"), dead);
    assert_eq!(
        ready(&nodes.get("n1").await.expect("reads")).status,
        "Unknown"
    );

    let hang = Duration::from_millis(700);
    for _ in 0..3 {
        let connected = tokio::time::timeout(hang, TcpStream::connect(address)).await;
        assert!(
            connected.is_err(),
            "expected the connection attempt to hang, got {connected:?}"
        );
    }
    before
        .write_all(b"GET /healthz HTTP/1.1\r\n\r\n")
        .await
        .expect("the kernel accepts the data");
    let answer = tokio::time::timeout(hang, before.read_u8()).await;
    assert!(
        answer.is_err(),
        "expected the established connection to stay open without a response, got {answer:?}"
    );

    kubelet.resume().await.expect("resumes");
    eventually("Ready=True again", async || {
        (ready(&nodes.get("n1").await.expect("reads")).status == "True").then_some(())
    })
    .await;
    eventually("a renewal", async || {
        (renewals(&standin, "n1") > dead).then_some(())
    })
    .await;
    assert!(
        within("the old connection's end", before.read_u8())
            .await
            .is_err(),
        "the old connection must be closed, as after a reboot"
    );
    within("an answer", probe(address))
        .await
        .expect("the port answers");
    kubelet.stop().await.expect("stops a second time");
    kubelet.resume().await.expect("resumes a second time");
    within("an answer", probe(address))
        .await
        .expect("the port answers");
    drop(metronome);
}

/// Guards a process crash on a running host, whose port refuses connections (scenario 31).
#[tokio::test]
async fn a_killed_kubelet_refuses() {
    let standin = standin().await;
    let kubelet = started(&standin, "n1").await;
    let address = SocketAddr::from(([127, 0, 0, 1], kubelet.port()));
    let mut before = probe(address).await.expect("the port answers");
    kubelet.kill().await.expect("dies");
    let refused = TcpStream::connect(address)
        .await
        .expect_err("the port is closed");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    assert!(
        within("the connection's end", before.read_u8())
            .await
            .is_err()
    );
    kubelet.stop().await.expect("the host dies too");
    assert!(
        tokio::time::timeout(Duration::from_millis(700), TcpStream::connect(address))
            .await
            .is_err()
    );
    kubelet
        .kill()
        .await
        .expect("the host restarts without its kubelet");
    let refused = TcpStream::connect(address)
        .await
        .expect_err("the port is closed");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    kubelet.resume().await.expect("resumes");
    within("an answer", probe(address))
        .await
        .expect("the port answers");
}

/// Guards the demo's exit after a node died in the middle of a port check.
#[tokio::test]
async fn a_connection_to_a_silent_port_does_not_block_shutdown() {
    let standin = standin().await;
    let kubelet = started(&standin, "n1").await;
    let address = SocketAddr::from(([127, 0, 0, 1], kubelet.port()));
    let _open = within("an answer", probe(address)).await.expect("serves");
    kubelet.stop().await.expect("dies");
    within("the shutdown", standin.shutdown()).await;
}

/// Guards that a kubelet survives an API server outage and reports again afterwards.
#[tokio::test]
async fn a_kubelet_outlives_an_outage() {
    let standin = standin().await;
    let _kubelet = started(&standin, "n1").await;
    standin.away().await.expect("the server stops");
    standin.back().await.expect("the server restarts");
    let before = renewals(&standin, "n1");
    eventually("two renewals", async || {
        (renewals(&standin, "n1") >= before + 2).then_some(())
    })
    .await;
}

/// Connects with TLS, asks for /healthz, and returns the connection if the answer is 401.
async fn probe(address: SocketAddr) -> std::io::Result<TlsStream<TcpStream>> {
    let config =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(accept_any_certificate())
            .with_no_client_auth();
    let stream = TcpStream::connect(address).await?;
    let name = ServerName::IpAddress(address.ip().into());
    let mut stream = TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await?;
    stream
        .write_all(b"GET /healthz HTTP/1.1\r\nHost: n1\r\n\r\n")
        .await?;
    let mut answer = Vec::new();
    while !answer.ends_with(b"Unauthorized") || answer.len() < 40 {
        if stream.read_buf(&mut answer).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
    assert!(
        answer.starts_with(b"HTTP/1.1 401 "),
        "{}",
        String::from_utf8_lossy(&answer)
    );
    Ok(stream)
}
