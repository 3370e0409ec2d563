//! QUIC endpoints: sockets, stateless reset keys, and settings that keep memory per link low.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::{CryptoError, HmacKey};
use quinn::{
    AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, Endpoint, EndpointConfig, NoneTokenStore,
    ServerConfig, TransportConfig,
};
use rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::tls13::OkmBlock;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio_util::sync::CancellationToken;

use crate::ack_delay::WithAckDelay;
use crate::certificate::provider;
use crate::config::{Config, StartError};
use crate::credentials::Snapshot;
use crate::icmp_senders::IcmpSenders;
#[cfg(feature = "test-hooks")]
use crate::outage::{Outage, OutageSocket};
use crate::runtime::EndpointRuntime;
use crate::socket::{SegmentingSocket, UDP_PAYLOAD_MAX};
use crate::stats::Counters;
use crate::tls;

/// The size of the stream receive window, the connection receive window and the send window.
const WINDOW_BYTES: u32 = 16 * 1024;
/// A link's datagram buffer in each direction: seven frames of maximum size.
const DATAGRAM_BUFFER_BYTES: usize = 8 * 1024;
/// A benchmark hook that limits the receive buffers of this process, as `net.core.rmem_max` does.
#[cfg(feature = "test-hooks")]
pub static RECEIVE_BUFFER_LIMIT: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
/// The requested `SO_RCVBUF`. Thousands of agents send to an aggregator at once after a broadcast
/// or when they all reconnect, and the kernel charges 768 bytes for even the smallest packet.
const RECEIVE_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// The maximum number of concurrent streams that a peer may open. One sync at a time is normal.
const PEER_STREAMS_MAX: u8 = 2;
/// The RTT estimate before the first sample. QUIC's default of 333 ms would put the first
/// retransmission at 1 s, which is when a dial attempt times out.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// The accept backlog, as a multiple of [`Config::handshakes_max`].
const BACKLOG_FACTOR: usize = 4;
/// The buffer for one handshake in the backlog, which has two or three packets.
const BACKLOG_ENTRY_BYTES_MAX: u64 = 8 * 1024;

/// The length of the connection IDs that this endpoint issues.
const CID_BYTES: usize = 8;

/// A bound endpoint.
#[derive(Clone)]
pub(crate) struct BoundEndpoint {
    pub(crate) endpoint: Endpoint,
    pub(crate) address: SocketAddr,
    /// The receive buffer size that the kernel granted, at most [`RECEIVE_BUFFER_BYTES`].
    pub(crate) receive_buffer: usize,
    pub(crate) icmp_senders: Arc<IcmpSenders>,
    #[cfg(feature = "test-hooks")]
    pub(crate) outage: Arc<Outage>,
    runtime: Arc<EndpointRuntime>,
}

/// An HMAC-SHA256 key, for stateless reset tokens and connection IDs.
struct Key([u8; 32]);

/// Generates connection IDs as the HMAC of a counter.
///
/// The key is random for each start. Otherwise a restarted member would reissue its old IDs, route
/// packets of an old connection to a new one, and send no stateless reset.
struct ConnectionIds {
    key: Key,
    counter: u64,
}

impl BoundEndpoint {
    /// Releases the port immediately. Closed connections would hold it for three probe timeouts
    /// (RFC 9000, §10.2), which is long if CPU starvation has inflated their RTT.
    pub(crate) fn release(&self) {
        self.runtime.abort_all();
    }
}

/// Returns the QUIC transport settings that all links share.
pub(crate) fn transport_config(config: &Config) -> Result<Arc<TransportConfig>, StartError> {
    let idle = config.idle_timeout.try_into().map_err(|_| {
        StartError::Tls(format!(
            "idle timeout {:?} is too long",
            config.idle_timeout
        ))
    })?;
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(PEER_STREAMS_MAX.into())
        .max_concurrent_uni_streams(0_u8.into())
        .stream_receive_window(WINDOW_BYTES.into())
        .receive_window(WINDOW_BYTES.into())
        .send_window(WINDOW_BYTES.into())
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_BYTES)
        .mtu_discovery_config(None)
        .initial_rtt(INITIAL_RTT)
        .max_idle_timeout(Some(idle));
    Ok(Arc::new(transport))
}

/// Returns the server settings that all incoming handshakes share. Each handshake replaces the TLS
/// configuration with its own.
pub(crate) fn server_config(
    config: &Config,
    transport: Arc<TransportConfig>,
    credentials: Arc<Snapshot>,
) -> Result<ServerConfig, StartError> {
    let (crypto, _) = tls::server(config, &credentials).map_err(StartError::Tls)?;
    let backlog = config.handshakes_max.saturating_mul(BACKLOG_FACTOR);
    let mut server = ServerConfig::with_crypto(crypto);
    server
        .transport_config(transport)
        // A member's address never changes during a connection.
        .migration(false)
        .max_incoming(backlog)
        .incoming_buffer_size(BACKLOG_ENTRY_BYTES_MAX)
        .incoming_buffer_size_total(BACKLOG_ENTRY_BYTES_MAX.saturating_mul(backlog as u64));
    Ok(server)
}

pub(crate) fn client_config(
    crypto: Arc<quinn::crypto::rustls::QuicClientConfig>,
    transport: Arc<TransportConfig>,
) -> quinn::ClientConfig {
    let mut client = quinn::ClientConfig::new(Arc::new(WithAckDelay(crypto)));
    client
        .transport_config(transport)
        .token_store(Arc::new(NoneTokenStore));
    client
}

pub(crate) fn bind(
    config: &Config,
    address: SocketAddr,
    server: ServerConfig,
    counters: Arc<Counters>,
    #[cfg_attr(
        not(target_os = "linux"),
        expect(unused_variables, reason = "no ICMP errors are read")
    )]
    stop: &CancellationToken,
) -> Result<BoundEndpoint, StartError> {
    let failed = |source| StartError::Bind { address, source };
    let runtime = Arc::new(EndpointRuntime::default());
    let socket = udp_socket(address).map_err(failed)?;
    let receive_buffer = receive_buffer_size(&socket).map_err(failed)?;
    let icmp_senders = Arc::new(IcmpSenders::default());
    #[cfg(target_os = "linux")]
    let socket =
        crate::udp::register(&*runtime, socket, icmp_senders.clone(), stop).map_err(failed)?;
    #[cfg(not(target_os = "linux"))]
    let socket = quinn::Runtime::wrap_udp_socket(&*runtime, socket).map_err(failed)?;
    let socket = SegmentingSocket::new(socket, counters);
    #[cfg(feature = "test-hooks")]
    let outage = Arc::new(Outage::default());
    #[cfg(feature = "test-hooks")]
    let socket = OutageSocket::new(Arc::new(socket), outage.clone());
    let bound = socket.local_addr().map_err(failed)?;
    let endpoint = Endpoint::new_with_abstract_socket(
        endpoint_config(&config.reset_seed)?,
        Some(server),
        Arc::new(socket),
        runtime.clone(),
    )
    .map_err(failed)?;
    Ok(BoundEndpoint {
        endpoint,
        address: bound,
        receive_buffer,
        icmp_senders,
        #[cfg(feature = "test-hooks")]
        outage,
        runtime,
    })
}

fn udp_socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    if address.is_ipv6() {
        // Each family has its own socket, and both may use the same port.
        socket.set_only_v6(true)?;
    }
    // Linux silently caps the size at `net.core.rmem_max`.
    let requested = RECEIVE_BUFFER_BYTES;
    #[cfg(feature = "test-hooks")]
    let requested = RECEIVE_BUFFER_LIMIT
        .get()
        .map_or(requested, |limit| requested.min(*limit));
    socket.set_recv_buffer_size(requested)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// The size of the receive buffer, in the unit of `net.core.rmem_max`.
fn receive_buffer_size(socket: &UdpSocket) -> io::Result<usize> {
    // Linux doubles the granted size to cover its own overhead, and reports the result: socket(7).
    let factor = if cfg!(target_os = "linux") { 2 } else { 1 };
    Ok(SockRef::from(socket).recv_buffer_size()? / factor)
}

/// A peer detects our restart with its next packet if we can reproduce the stateless reset token
/// that we issued. That needs the same reset key, and a connection ID generator that accepts IDs
/// from before the restart, which quinn's default does not.
fn endpoint_config(seed: &[u8; 32]) -> Result<EndpointConfig, StartError> {
    let reset_key = Key(Key(*seed).hmac(b"swimlet stateless reset"));
    let mut cid_key = [0; 32];
    provider().secure_random.fill(&mut cid_key).map_err(|_| {
        StartError::Tls("cannot get random bytes from the operating system".to_owned())
    })?;

    let mut config = EndpointConfig::new(Arc::new(reset_key));
    config
        .cid_generator(move || {
            Box::new(ConnectionIds {
                key: Key(cid_key),
                counter: 0,
            })
        })
        // `SegmentingSocket` uses the fixed bit to drop packets that are not QUIC.
        .grease_quic_bit(false);
    config
        .max_udp_payload_size(UDP_PAYLOAD_MAX as u16)
        .map_err(|error| StartError::Tls(error.to_string()))?;
    Ok(config)
}

impl Key {
    fn hmac(&self, message: &[u8]) -> [u8; 32] {
        let mut out = [0; 32];
        self.sign(message, &mut out);
        out
    }
}

impl HmacKey for Key {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        let Some(suite) = TLS13_AES_128_GCM_SHA256.tls13() else {
            return;
        };
        let tag = suite.hkdf_provider.hmac_sign(&OkmBlock::new(&self.0), data);
        for (to, from) in signature_out.iter_mut().zip(tag.as_ref()) {
            *to = *from;
        }
    }

    fn signature_len(&self) -> usize {
        32
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let expected = self.hmac(data);
        // Compare in constant time.
        let difference = expected
            .iter()
            .zip(signature)
            .fold(expected.len() ^ signature.len(), |difference, (a, b)| {
                difference | usize::from(a ^ b)
            });
        if difference == 0 {
            Ok(())
        } else {
            Err(CryptoError)
        }
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        self.counter += 1;
        let hash = self.key.hmac(&self.counter.to_le_bytes());
        ConnectionId::new(hash.get(..CID_BYTES).unwrap_or_default())
    }

    fn cid_len(&self) -> usize {
        CID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use swimlet_protocol::Identity;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::ca::Authority;
    use crate::credentials::{Credentials, Store};
    use crate::tls::Expect;

    const HOUR: Duration = Duration::from_hours(1);

    /// `doctor` needs the size that the kernel granted, not the size that was requested.
    #[cfg(target_os = "linux")]
    #[test]
    fn the_granted_receive_buffer_is_read_back() {
        let socket = udp_socket((Ipv4Addr::LOCALHOST, 0).into()).expect("a port");
        // Below the cap of any host, and above the kernel's minimum.
        let small = 20_000;
        let resized = SockRef::from(&socket).set_recv_buffer_size(small);
        resized.expect("a smaller buffer");
        assert_eq!(receive_buffer_size(&socket).expect("a size"), small);
    }

    /// A member must be able to restart immediately, although connections with a high RTT take long
    /// to drain.
    #[tokio::test]
    async fn release_frees_the_port_while_a_connection_is_draining() {
        let identity: Identity = "spiffe://test/node/a".parse().expect("an identity");
        let authority = Authority::new(&identity.cluster).expect("an authority");
        let issued = authority.issue(&identity, HOUR).expect("a certificate");
        let credentials =
            Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authority.pem());
        let store = Store::open(credentials, identity.clone()).expect("credentials");
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let config = Config::new(identity, vec![any], [7; 32]);
        let mut transport = TransportConfig::default();
        transport.initial_rtt(HOUR);
        let transport = Arc::new(transport);
        let server = server_config(&config, transport.clone(), store.current()).expect("a server");
        let bound = bind(
            &config,
            any,
            server,
            Arc::default(),
            &CancellationToken::new(),
        )
        .expect("a port");

        let unresponsive = UdpSocket::bind(any).expect("a socket that never responds");
        let (crypto, _) =
            tls::client(&config, Expect::AnyMember, store.current()).expect("a client");
        let (client, address) = (client_config(crypto, transport), unresponsive.local_addr());
        let link = bound
            .endpoint
            .connect_with(client, address.expect("bound"), tls::SERVER_NAME);
        drop(link.expect("a pending connection"));
        bound.release();
        let address = bound.address;
        drop(bound);
        let free = async {
            while UdpSocket::bind(address).is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let released = timeout(Duration::from_secs(30), free).await;
        released.expect("the port is free");
    }
}
