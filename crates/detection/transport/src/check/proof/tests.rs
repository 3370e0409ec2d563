use rustls::ServerConfig;
use temp_dir::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::super::tests::{LONG, SHORT, certificate, listen};
use super::*;
use crate::check::provider;

/// A kubelet port that a test serves step by step, and a client for it.
struct Kubelet {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    token_file: PathBuf,
    _folder: TempDir,
}

type Served = BufReader<tokio_rustls::server::TlsStream<TcpStream>>;

impl Kubelet {
    async fn start() -> (Self, ProofClient) {
        let (certificate, key) = certificate("node-1", &[]);
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .unwrap();
        let (listener, address) = listen().await;
        let folder = TempDir::new().unwrap();
        let token_file = folder.child("swimlet-proof-token");
        std::fs::write(&token_file, "first\n").unwrap();
        let client = ProofClient::new(address, token_file.clone());
        let kubelet = Self {
            listener,
            acceptor: TlsAcceptor::from(Arc::new(config)),
            token_file,
            _folder: folder,
        };
        (kubelet, client)
    }

    async fn accept(&self) -> Served {
        let (stream, _) = self.listener.accept().await.unwrap();
        BufReader::new(self.acceptor.accept(stream).await.unwrap())
    }

    /// Runs a check that opens a connection, and answers it with `response`.
    async fn first(&self, client: &mut ProofClient, response: &str) -> (Outcome, Served) {
        let serve = async {
            let mut stream = self.accept().await;
            answer(&mut stream, response).await;
            stream
        };
        tokio::join!(client.check(LONG), serve)
    }

    async fn has_no_connection(&self) -> bool {
        timeout(SHORT, self.listener.accept()).await.is_err()
    }
}

type Outcome = Result<(), ProofError>;

fn response(status: u16) -> String {
    format!("HTTP/1.1 {status} X\r\nContent-Length: 3\r\n\r\nno\n")
}

/// Reads one request, answers it, and returns its head.
async fn answer(stream: &mut Served, response: &str) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "closed");
    }
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    head
}

/// Guards against a false proof: a kubelet that allows everything asks no API server.
#[tokio::test]
async fn only_403_passes_and_one_connection_carries_every_check() {
    let (kubelet, mut client) = Kubelet::start().await;
    let (outcome, mut stream) = kubelet.first(&mut client, &response(403)).await;
    outcome.unwrap();
    for status in [200, 401, 404, 500] {
        let response = response(status);
        let (outcome, _) = tokio::join!(client.check(LONG), answer(&mut stream, &response));
        assert!(matches!(outcome, Err(ProofError::Status(it)) if it == status));
    }
    assert!(kubelet.has_no_connection().await);
}

#[tokio::test]
async fn a_rotated_token_is_sent_with_the_next_check() {
    let (kubelet, mut client) = Kubelet::start().await;
    let denied = response(403);
    let (_, mut stream) = kubelet.first(&mut client, &denied).await;
    std::fs::write(&kubelet.token_file, "second").unwrap();
    let (_, head) = tokio::join!(client.check(LONG), answer(&mut stream, &denied));
    assert!(head.starts_with("GET /stats/ HTTP/1.1\r\n"), "{head}");
    assert!(head.contains("authorization: Bearer second\r\n"), "{head}");
}

#[tokio::test]
async fn a_connection_that_the_kubelet_closed_fails_no_check() {
    let (kubelet, mut client) = Kubelet::start().await;
    let closing = "HTTP/1.1 403 X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    for response in [&response(403), closing, &response(403)] {
        let (outcome, stream) = kubelet.first(&mut client, response).await;
        outcome.unwrap();
        drop(stream);
    }
}

/// Guards the age of a proof: the answer to an earlier check must not pass a later one.
#[tokio::test]
async fn a_late_answer_passes_no_check() {
    let (kubelet, mut client) = Kubelet::start().await;
    let (_, mut stream) = kubelet.first(&mut client, &response(403)).await;
    let outcome = client.check(SHORT).await;
    assert!(matches!(outcome, Err(ProofError::TimedOut)), "{outcome:?}");
    // The client has closed the connection, so this may fail.
    let _ = stream.write_all(response(403).as_bytes()).await;
    let _ = stream.flush().await;
    let outcome = client.check(SHORT).await;
    assert!(matches!(outcome, Err(ProofError::TimedOut)), "{outcome:?}");
}

#[tokio::test]
async fn the_token_follows_no_redirect() {
    let (kubelet, mut client) = Kubelet::start().await;
    let (other, _) = Kubelet::start().await;
    let target = other.listener.local_addr().unwrap();
    let redirect =
        format!("HTTP/1.1 307 X\r\nLocation: https://{target}/\r\nContent-Length: 0\r\n\r\n");
    let (outcome, _) = kubelet.first(&mut client, &redirect).await;
    assert!(matches!(outcome, Err(ProofError::Status(307))));
    assert!(other.has_no_connection().await);
}

/// No interface has the unspecified address, but a connection to it would reach this listener.
#[tokio::test]
async fn the_token_goes_only_to_an_address_of_this_host() {
    let (kubelet, mut client) = Kubelet::start().await;
    client.kubelet.set_ip([0, 0, 0, 0].into());
    let outcome = client.check(SHORT * 10).await;
    assert!(
        matches!(outcome, Err(ProofError::NotLocal(_))),
        "{outcome:?}"
    );
    assert!(kubelet.has_no_connection().await);
}

#[tokio::test]
async fn a_file_without_a_token_is_named_and_nothing_is_sent() {
    let (kubelet, mut client) = Kubelet::start().await;
    let long = "a".repeat(TOKEN_BYTES_MAX + 1);
    for content in [Some("\n"), Some("a\r\nX: b"), Some(&long), None] {
        match content {
            Some(content) => std::fs::write(&kubelet.token_file, content).unwrap(),
            None => std::fs::remove_file(&kubelet.token_file).unwrap(),
        }
        let error = client.check(LONG).await.unwrap_err().to_string();
        assert!(error.contains("swimlet-proof-"), "{error}");
    }
    assert!(kubelet.has_no_connection().await);
}
