//! The Kubernetes client, when its server loses power.

use std::pin::pin;

use k8s_openapi::api::core::v1::Node;
use kube::{Api, Config};
use swimlet_kube_io::{Clients, READ_TIMEOUT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::network::Network;

/// TCP keepalive is the fencer's only sign that the server of its watch is gone.
#[tokio::test]
async fn a_request_fails_before_its_read_timeout_when_the_server_loses_power() {
    let network = Network::new();
    network.node.enter();
    let listener = TcpListener::bind("10.0.2.2:6443").await.unwrap();
    network.verifier.enter();
    let clients = Clients::from_config(Config::new("http://10.0.2.2:6443".parse().unwrap()));
    let nodes = Api::<Node>::all(clients.unwrap().main);
    let mut request = pin!(nodes.get("n1"));
    let begin_response = async {
        // On a busy machine, an attempt that lost the race may come first.
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            if stream.read_u8().await.is_ok() {
                let head = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
                stream.write_all(head).await.unwrap();
                return stream;
            }
        }
    };
    let _open = tokio::select! {
        stream = begin_response => stream,
        result = &mut request => panic!("the request ended early: {result:?}"),
    };

    network.router.filter("forward", "drop");
    let end = timeout(READ_TIMEOUT / 2, request).await;
    assert!(matches!(end, Ok(Err(_))), "{end:?}");
}
