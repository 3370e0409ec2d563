//! Host checks: how a TCP port responds to an unauthenticated client.
//!
//! They decide whether a silent agent's host is dead, so they distinguish a kernel response
//! (accepts, refuses), a userland response (TLS and HTTP) and silence. Every read is bounded, and
//! each check takes at most its timeout. Only [`ProofClient`] sends a credential, and only to its
//! own host.

#[cfg(target_os = "linux")]
mod connect;
mod proof;
mod reply;

use std::io;
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use swimlet_protocol::{NodeName, PortAnswer, lock};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

#[cfg(target_os = "linux")]
use self::connect::connect;
pub use self::proof::ProofClient;
pub use self::reply::Reply;

/// The length of a status line up to the end of its code: `HTTP/1.1 200`.
const STATUS_BYTES: usize = 12;
/// The maximum number of response bytes that are read.
const RESPONSE_BYTES_MAX: usize = 512;
/// The maximum number of names in a [`Reply`]. A kubelet's own name is among the first few.
const OTHER_NAMES_MAX: usize = 16;
/// The SNI sent to a kubelet. The kubelet's certificate need not match it.
const KUBELET_SERVER_NAME: &str = "kubelet.swimlet.internal";

/// Checks how the kubelet port at `address` responds within `limit`.
///
/// The check completes a TLS handshake, accepting any certificate, and sends `GET /healthz`. Any
/// HTTP status, including 401 and 403, shows that the kubelet process is running. A bare TCP
/// connect would make the kubelet log an error each time.
///
/// | observation | result |
/// | --- | --- |
/// | the TLS handshake completed and an HTTP status line arrived | [`PortAnswer::Tls`] |
/// | TCP connected, but TLS or HTTP failed or timed out | [`PortAnswer::Accepts`] |
/// | a reset, an ICMP "port unreachable", or any ICMP error that `address` itself sent | [`PortAnswer::Refuses`] |
/// | no response in time, or an ICMP "no route" from a router or from our own neighbour lookup | [`PortAnswer::Silent`] |
/// | an ICMP "prohibited" from another sender, or a local error such as `EMFILE` or `ENETUNREACH` | [`PortAnswer::Untried`] |
///
/// The sender of an ICMP error is known on Linux 5.8 and later. Elsewhere `EHOSTUNREACH` counts as
/// [`PortAnswer::Silent`]. `names_node` is true if the certificate names `node` (as
/// `system:node:NAME` in the common name, or as a DNS or IP SAN) and the server holds its key.
pub async fn kubelet_port<'a>(
    address: SocketAddr,
    node: impl Into<Option<&'a NodeName>>,
    limit: Duration,
) -> PortAnswer {
    kubelet_port_until(address, node.into(), sleep(limit)).await
}

/// Like [`kubelet_port`], but times out when `deadline` completes.
pub(crate) async fn kubelet_port_until(
    address: SocketAddr,
    node: Option<&NodeName>,
    deadline: impl Future<Output = ()>,
) -> PortAnswer {
    kubelet_reply(address, node, deadline).await.answer
}

/// Like [`kubelet_port_until`], but also returns what is known about the responder.
pub async fn kubelet_reply(
    address: SocketAddr,
    node: Option<&NodeName>,
    deadline: impl Future<Output = ()>,
) -> Reply {
    let mut connected = false;
    let attempt = async {
        let stream = match connect(address).await {
            Ok(stream) => stream,
            Err(reply) => return reply,
        };
        connected = true;
        let Some(presented) = request_over_tls(stream).await else {
            return PortAnswer::Accepts.into();
        };
        let names = presented.verified_names();
        let names_node = node.is_some_and(|node| names.contains(node));
        let mut reply = Reply::from(PortAnswer::Tls { names_node });
        if node.is_some() && !names_node {
            reply.other_names = names.into_iter().take(OTHER_NAMES_MAX).collect();
        }
        reply
    };
    tokio::select! {
        biased;
        reply = attempt => reply,
        // A server that never stops sending exhausts Tokio's task budget, which would starve the
        // timeout.
        () = unconstrained(deadline) => if connected { PortAnswer::Accepts } else { PortAnswer::Silent }.into(),
    }
}

/// Whether the IP address of `address` is assigned to this host now. Sends no packet.
///
/// A successful `bind` alone proves nothing, because hosts with floating addresses often set
/// `ip_nonlocal_bind`. Listing the interfaces is slow with the thousands of addresses that IPVS adds.
#[must_use]
pub fn is_local(mut address: SocketAddr) -> bool {
    /// Any port other than 0 would work.
    const DISCARD: u16 = 9;
    let from = match address {
        // IPv4 finds no route from an address that is not local.
        SocketAddr::V4(_) => address.ip(),
        // IPv6 picks the destination as the source if it is local (RFC 6724, section 5, rule 1).
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    address.set_port(DISCARD);
    let source = UdpSocket::bind((from, 0)).and_then(|socket| {
        socket.connect(address)?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address.ip())
}

/// Connects, or classifies the failure.
#[cfg(not(target_os = "linux"))]
async fn connect(address: SocketAddr) -> Result<TcpStream, Reply> {
    let connected = TcpStream::connect(address).await;
    connected.map_err(|error| reply::classify_error(&error).into())
}

/// Whether `GET /healthz` over plain HTTP answers 200 within `limit`.
pub async fn healthz(address: SocketAddr, limit: Duration) -> bool {
    let attempt = async {
        let stream = TcpStream::connect(address).await.ok()?;
        get_status(stream, "/healthz").await
    };
    matches!(timeout(limit, attempt).await, Ok(Some(200)))
}

/// Whether the host at `address` answers a TCP SYN with a SYN-ACK within `limit`.
///
/// Like a load balancer's half-open health check, this sends a RST instead of the final ACK, so the
/// listening process never sees, counts or logs a connection. The kernel completes the handshake
/// only if this process is not scheduled for 200 ms.
pub async fn tcp(address: SocketAddr, limit: Duration) -> bool {
    let attempt = async {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // If the kernel rejects these options, the handshake completes and the result is the same.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&socket).set_tcp_quickack(false);
        let _ = socket.set_zero_linger();
        socket.connect(address).await
    };
    matches!(timeout(limit, attempt).await, Ok(Ok(_)))
}

/// The certificate that a server presented, and whether its handshake signature was valid.
#[derive(Debug, Default)]
struct ServerCertificate {
    certificate: Mutex<Option<CertificateDer<'static>>>,
    signature_valid: OnceLock<bool>,
}

/// Accepts any certificate and records it.
#[derive(Debug)]
struct AcceptAnyCertificate(Arc<ServerCertificate>);

/// Returns the host check's TLS verifier, for tests that need a client without a CA. It
/// authenticates nothing: it accepts any certificate, even with an invalid signature.
#[doc(hidden)]
#[must_use]
pub fn accept_any_certificate() -> Arc<dyn ServerCertVerifier> {
    Arc::new(AcceptAnyCertificate(Arc::default()))
}

impl ServerCertificate {
    /// The names in the certificate, if the server holds its key.
    fn verified_names(&self) -> Vec<NodeName> {
        match (&*lock(&self.certificate), self.signature_valid.get()) {
            (Some(certificate), Some(true)) => certificate_names(certificate),
            _ => Vec::new(),
        }
    }
}

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        *lock(&self.0.certificate) = Some(end_entity.clone().into_owned());
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    /// Accepts an invalid or unsupported signature too: the server is alive, but its names are not
    /// trusted.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = provider().signature_verification_algorithms;
        let verified = rustls::crypto::verify_tls13_signature(message, cert, dss, &algorithms);
        // A connection verifies one signature, so the slot is empty.
        let _ = self.0.signature_valid.set(verified.is_ok());
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Performs the TLS handshake and one request. Returns `None` if either fails.
async fn request_over_tls(stream: TcpStream) -> Option<Arc<ServerCertificate>> {
    let presented = Arc::new(ServerCertificate::default());
    let stream = handshake(stream, presented.clone()).await.ok()?;
    get_status(stream, "/healthz").await?;
    Some(presented)
}

/// Offers every usual group, because a kubelet's configuration or FIPS mode may allow only one. rustls
/// sends key shares for the first classical group and the first post-quantum one.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![X25519, SECP256R1, SECP384R1, X25519MLKEM768],
        ..aws_lc_rs::default_provider()
    })
}

/// Starts TLS with a kubelet. It accepts any certificate (ADR 11), and records it in `presented`.
async fn handshake(
    stream: TcpStream,
    presented: Arc<ServerCertificate>,
) -> io::Result<TlsStream<TcpStream>> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(presented)))
        .with_no_client_auth();
    let name = ServerName::try_from(KUBELET_SERVER_NAME).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await
}

/// Sends `GET path` and returns the status code, or `None` if no status line arrives.
async fn get_status(mut stream: impl AsyncRead + AsyncWrite + Unpin, path: &str) -> Option<u16> {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nUser-Agent: swimlet\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;
    let mut response = Vec::with_capacity(RESPONSE_BYTES_MAX);
    let mut stream = stream.take(RESPONSE_BYTES_MAX as u64);
    // Stop after the status code, so that later errors such as a missing TLS `close_notify` are
    // ignored.
    while response.len() < STATUS_BYTES {
        if stream.read_buf(&mut response).await.ok()? == 0 {
            break;
        }
    }
    parse_status(&response)
}

/// Parses the status code of `HTTP/1.x NNN`. Returns `None` if it is incomplete or malformed.
pub(crate) fn parse_status(response: &[u8]) -> Option<u16> {
    let line = response.strip_prefix(b"HTTP/1.")?;
    let (_minor, line) = line.split_first()?;
    let digits = line.strip_prefix(b" ")?.get(..3)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// The names in a certificate that could be Node names. TLS limits a certificate to 64 KiB.
pub(crate) fn certificate_names(certificate: &CertificateDer<'_>) -> Vec<NodeName> {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else {
        return Vec::new();
    };
    let common = certificate
        .subject()
        .iter_common_name()
        .filter_map(|name| name.as_str().ok()?.strip_prefix("system:node:"))
        .map(str::to_owned);
    let extension = certificate.subject_alternative_name().ok().flatten();
    let alternative = extension
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            GeneralName::IPAddress(bytes) => format_ip(bytes),
            _ => None,
        });
    let names = common.chain(alternative);
    names.filter_map(|name| name.parse().ok()).collect()
}

fn format_ip(bytes: &[u8]) -> Option<String> {
    if let Ok(bytes) = <[u8; 4]>::try_from(bytes) {
        return Some(std::net::Ipv4Addr::from(bytes).to_string());
    }
    let bytes = <[u8; 16]>::try_from(bytes).ok()?;
    Some(Ipv6Addr::from(bytes).to_string())
}

#[cfg(test)]
mod tests;
