use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::ServerName;
use swimlet_fake_api::{FakeApi, HollowKubelet, HollowPod, KubeletSpec};
use swimlet_transport::accept_any_certificate;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::{fake_api, within};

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

async fn started(fake_api: &FakeApi, name: &str) -> HollowKubelet {
    fake_api.kubelet(hasty(name)).await.expect("starts")
}

/// Guards the demo's exit after a node died in the middle of a port check.
#[tokio::test]
async fn a_connection_to_a_silent_port_does_not_block_shutdown() {
    let fake_api = fake_api().await;
    let kubelet = started(&fake_api, "n1").await;
    let address = SocketAddr::from(([127, 0, 0, 1], kubelet.port()));
    let _open = within("an answer", probe(address)).await.expect("serves");
    kubelet.stop().await.expect("dies");
    within("the shutdown", fake_api.shutdown()).await;
}

/// Connects with TLS, asks for /healthz, and returns the connection if the answer is 401.
async fn probe(address: SocketAddr) -> std::io::Result<TlsStream<TcpStream>> {
    let config = ClientConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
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
