use std::net::TcpListener as StdListener;

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::{CipherSuite, HandshakeKind, NamedGroup, ServerConfig};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

/// `LONG` is for checks that expect a response, and `SHORT` for those that expect a timeout.
pub(super) const LONG: Duration = Duration::from_secs(30);
pub(super) const SHORT: Duration = Duration::from_millis(300);

fn node() -> NodeName {
    "node-1".parse().unwrap()
}

pub(super) async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

pub(super) fn certificate(
    common_name: &str,
    names: &[&str],
) -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
    let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    let mut params = rcgen::CertificateParams::new(names).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, common_name);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    (certificate.der().clone(), key)
}

fn acceptor(common_name: &str, names: &[&str]) -> TlsAcceptor {
    acceptor_with(provider(), certificate(common_name, names))
}

fn acceptor_with(
    provider: Arc<CryptoProvider>,
    (certificate, key): (CertificateDer<'static>, PrivateKeyDer<'static>),
) -> TlsAcceptor {
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

/// Checks a TLS server that has a certificate with these names, and sends `response`.
async fn check_server(common_name: &str, names: &[&str], response: &[u8]) -> PortAnswer {
    check_acceptor(acceptor(common_name, names), response).await
}

async fn check_acceptor(acceptor: TlsAcceptor, response: &[u8]) -> PortAnswer {
    let (listener, address) = listen().await;
    let serve = async {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = acceptor.accept(stream).await.unwrap();
        let mut request = [0; 512];
        let len = stream.read(&mut request).await.unwrap();
        assert!(request[..len].starts_with(b"GET /healthz HTTP/1.1\r\n"));
        stream.write_all(response).await.unwrap();
        stream.flush().await.unwrap();
        // Keep the connection open: a kubelet may close it late, or never if it hangs.
        let _ = stream.read(&mut request).await;
    };
    let node = node();
    let (checked, ()) = tokio::join!(kubelet_port(address, &node, LONG), serve);
    checked
}

/// FIPS mode or a kubelet's configuration can restrict the groups. Go's first two choices need no second round trip.
#[tokio::test]
async fn a_kubelet_may_allow_any_one_usual_group() {
    for group in aws_lc_rs::DEFAULT_KX_GROUPS {
        let (listener, address) = listen().await;
        let mut restricted = aws_lc_rs::default_provider();
        restricted.kx_groups = vec![*group];
        let acceptor = acceptor_with(restricted.into(), certificate("node-1", &[]));
        let serve = async { acceptor.accept(listener.accept().await?.0).await };
        let check = async { handshake(TcpStream::connect(address).await?, Arc::default()).await };
        let (_, checked) = tokio::try_join!(serve, check).unwrap();
        assert_eq!(
            checked.get_ref().1.handshake_kind() == Some(HandshakeKind::Full),
            [NamedGroup::X25519, NamedGroup::X25519MLKEM768].contains(&group.name()),
            "{group:?}"
        );
    }
}

#[tokio::test]
async fn members_agree_on_the_cheapest_key_exchange_and_cipher() {
    let (listener, address) = listen().await;
    let members = crate::certificate::provider;
    let acceptor = acceptor_with(members(), certificate("node-1", &[]));
    let client = ClientConfig::builder_with_provider(members())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(accept_any_certificate())
        .with_no_client_auth();
    let serve = async { acceptor.accept(listener.accept().await?.0).await };
    let dial = async {
        let stream = TcpStream::connect(address).await?;
        let connector = TlsConnector::from(Arc::new(client));
        connector.connect(address.ip().into(), stream).await
    };
    let (served, _) = tokio::try_join!(serve, dial).unwrap();
    let (_, tls) = served.get_ref();
    assert_eq!(
        (
            tls.negotiated_key_exchange_group().unwrap().name(),
            tls.negotiated_cipher_suite().unwrap().suite(),
        ),
        (NamedGroup::X25519, CipherSuite::TLS13_AES_128_GCM_SHA256)
    );
}

/// Kubernetes 1.38 can issue such certificates.
#[tokio::test]
async fn a_certificate_with_an_ml_dsa_key_names_its_node() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ML_DSA_65).unwrap();
    let params = rcgen::CertificateParams::new(["node-1".to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap().der().clone();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let acceptor = acceptor_with(provider(), (certificate, key));
    assert_eq!(
        check_acceptor(acceptor, b"HTTP/1.1 200 OK\r\n\r\n").await,
        PortAnswer::Tls { names_node: true }
    );
}

/// A kubelet that requires authentication is alive.
#[tokio::test]
async fn any_http_status_over_tls_counts_as_a_live_kubelet() {
    for response in [
        &b"HTTP/1.1 401 Unauthorized\r\n\r\n"[..],
        b"HTTP/1.1 200 OK\r\n\r\nok",
        b"HTTP/1.0 503 no\r\n\r\n",
    ] {
        assert_eq!(
            check_server("system:node:node-1", &[], response).await,
            PortAnswer::Tls { names_node: true }
        );
    }
}

/// Scenario 34: the certificate identifies the node whose kubelet responded.
#[tokio::test]
async fn the_kubelet_certificate_is_matched_against_the_node_name() {
    let ok = b"HTTP/1.1 200 OK\r\n\r\n";
    for (common_name, names, names_node) in [
        ("node-1@1700000000", &["node-1"][..], true),
        ("node-1@1700000000", &["NODE-1"][..], true),
        ("system:node:node-1", &["other"][..], true),
        ("system:node:node-2", &["node-2"][..], false),
        ("node-1", &["10.0.0.1"][..], false),
        ("system:node:node-11", &["node-1.example.com"][..], false),
    ] {
        assert_eq!(
            check_server(common_name, names, ok).await,
            PortAnswer::Tls { names_node },
            "{common_name} {names:?}"
        );
    }
}

/// Scenario 34: a self-signed kubelet certificate has the host name as a SAN, and a CA-signed one
/// has the Node name in its common name.
#[test]
fn node_names_are_read_from_the_common_name_and_sans() {
    let (certificate, _) = certificate("system:node:a", &["B.example", "*.c", "10.0.0.1"]);
    let names = certificate_names(&certificate);
    let names: Vec<_> = names.iter().map(NodeName::as_str).collect();
    assert_eq!(names, ["a", "b.example", "10.0.0.1"]);
}

/// Neither TLS without HTTP nor HTTP without TLS counts as a kubelet.
#[tokio::test]
async fn a_server_without_https_counts_only_as_an_open_tcp_port() {
    assert_eq!(
        check_server(
            "system:node:node-1",
            &[],
            b"SSH-2.0-OpenSSH\r\n\r\n\r\n\r\n"
        )
        .await,
        PortAnswer::Accepts
    );
    let (listener, address) = listen().await;
    let plain = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    };
    let (checked, ()) = tokio::join!(kubelet_port(address, None, LONG), plain);
    assert_eq!(checked, PortAnswer::Accepts);
}

/// A hung process: the kernel accepts the connection, but the process never reads it.
#[tokio::test]
async fn a_hung_server_is_reported_as_accepting() {
    let (_listener, address) = listen().await;
    assert_eq!(
        kubelet_port(address, None, SHORT).await,
        PortAnswer::Accepts
    );
    assert!(tcp(address, LONG).await);
    assert!(!healthz(address, SHORT).await);
}

/// Every node checks the API server, which would count each completed connection as a failed TLS
/// handshake.
#[tokio::test]
async fn a_tcp_check_does_not_complete_the_handshake() {
    const CHECKS: usize = 20;
    let (listener, address) = listen().await;
    for _ in 0..CHECKS {
        assert!(tcp(address, LONG).await);
    }
    let last = TcpStream::connect(address).await.unwrap();
    let mut accepted = 0;
    while listener.accept().await.unwrap().1 != last.local_addr().unwrap() {
        accepted += 1;
    }
    // Some handshakes complete if a busy machine delays this process.
    assert!(
        accepted < CHECKS / 2,
        "{accepted} checks completed the TCP handshake"
    );
}

/// Scenario 31: a TCP reset shows that the host is alive.
#[tokio::test]
async fn a_closed_port_refuses() {
    let listener = StdListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    assert_eq!(kubelet_port(address, None, LONG).await, PortAnswer::Refuses);
    assert!(!tcp(address, LONG).await);
}

/// Dropped packets must not count as a refusal. A full accept queue makes the kernel drop SYNs.
#[tokio::test]
async fn a_port_that_drops_packets_is_silent() {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    socket.bind(&any.into()).unwrap();
    socket.listen(0).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let mut backlog = Vec::new();
    while let Ok(Ok(stream)) = timeout(SHORT, TcpStream::connect(address)).await {
        backlog.push(stream);
    }
    assert_eq!(kubelet_port(address, None, SHORT).await, PortAnswer::Silent);
    assert!(!tcp(address, SHORT).await);
}

#[tokio::test]
async fn healthz_passes_only_on_status_200() {
    for (response, healthy) in [
        (&b"HTTP/1.1 200 OK\r\n\r\nok"[..], true),
        (b"HTTP/1.1 500 Internal Server Error\r\n\r\n", false),
        (b"HTTP/1.1 2", false),
        (b"nonsense", false),
        (b"", false),
    ] {
        let (listener, address) = listen().await;
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(response).await.unwrap();
        };
        let (found, ()) = tokio::join!(healthz(address, LONG), serve);
        assert_eq!(found, healthy, "{}", String::from_utf8_lossy(response));
    }
}

/// A local failure must never count as evidence against another host.
#[test]
fn local_connect_errors_are_reported_as_untried() {
    let classify = |errno| reply::classify_error(&io::Error::from_raw_os_error(errno));
    // Linux: EPERM, ENFILE, EMFILE, EADDRNOTAVAIL, ENETUNREACH, ENOBUFS.
    for errno in [1, 23, 24, 99, 101, 105] {
        assert_eq!(classify(errno), PortAnswer::Untried, "{errno}");
    }
    // EHOSTUNREACH, ETIMEDOUT; ECONNREFUSED.
    assert_eq!([classify(113), classify(110)], [PortAnswer::Silent; 2]);
    assert_eq!(classify(111), PortAnswer::Refuses);
}
