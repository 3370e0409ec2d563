//! QUIC endpoints: sockets, keys and the lean settings.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::{CryptoError, HmacKey};
use quinn::{
    AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, Endpoint, EndpointConfig, NoneTokenStore,
    ServerConfig, TransportConfig,
};
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::tls13::OkmBlock;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::certificate::provider;
use crate::config::{Config, StartError};
use crate::credentials::Snapshot;
use crate::icmp_senders::IcmpSenders;
#[cfg(feature = "test-hooks")]
use crate::outage::{Outage, OutageSocket};
use crate::runtime::EndpointRuntime;
use crate::socket::{LeanSocket, UDP_PAYLOAD_MAX};
use crate::stats::Counters;
use crate::tls;

/// Window of a stream, of a link's streams together, and of what we send unacknowledged.
const WINDOW_BYTES: u32 = 16 * 1024;
/// Datagram buffer of a link, in each direction: seven full frames.
const DATAGRAM_BUFFER_BYTES: usize = 8 * 1024;
/// A benchmark hook that limits the receive buffers of this process, as `net.core.rmem_max` does.
#[cfg(feature = "test-hooks")]
pub static RECEIVE_BUFFER_LIMIT: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
/// What may wait in the socket. An aggregator hears thousands of agents at once, when it has told all of them
/// something and when they all come back; the kernel counts 768 bytes for the smallest packet.
const RECEIVE_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Streams that a peer may have open towards us: syncs, of which one is usual.
const PEER_STREAMS_MAX: u8 = 2;
/// Round trip assumed before one is measured. QUIC's 333 ms are the internet's:
/// they put the first retransmission at 1 s, where a dial is given up.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// Handshakes that wait for the accept loop, as a multiple of those in progress.
const WAITING_PER_HANDSHAKE: usize = 4;
/// Bytes kept for one waiting handshake: more than its two or three packets.
const WAITING_BYTES_MAX: u64 = 8 * 1024;

/// Length of our connection ids.
const CID_BYTES: usize = 8;

/// A bound endpoint.
#[derive(Clone)]
pub(crate) struct Bound {
    pub(crate) endpoint: Endpoint,
    pub(crate) address: SocketAddr,
    /// The bytes that the kernel granted of [`RECEIVE_BUFFER_BYTES`].
    pub(crate) receive_buffer: usize,
    pub(crate) icmp_senders: Arc<IcmpSenders>,
    #[cfg(feature = "test-hooks")]
    pub(crate) outage: Arc<Outage>,
    runtime: Arc<EndpointRuntime>,
}

/// HMAC-SHA256 with a fixed key: makes the stateless-reset token of a connection id.
struct Key([u8; 32]);

/// Makes connection ids: a keyed hash of a counter.
///
/// The key is fresh with each start. Were it kept, a restarted member would hand
/// out the ids of its former life again, take packets of a former link for those
/// of a new one, and not answer them with a reset.
struct ConnectionIds {
    key: Key,
    made: u64,
}

impl Bound {
    /// Gives the port back at once. Links that were closed would keep it for three times as long as they wait
    /// for an acknowledgement (RFC 9000, §10.2), which is long after the machine was busy.
    pub(crate) fn release(&self) {
        self.runtime.end();
    }
}

/// The settings of all links.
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

/// The server's settings that all incoming handshakes share; each brings its own TLS.
pub(crate) fn server_config(
    config: &Config,
    transport: Arc<TransportConfig>,
    credentials: Arc<Snapshot>,
) -> Result<ServerConfig, StartError> {
    let (crypto, _) = tls::server(config, &credentials).map_err(StartError::Tls)?;
    let waiting = config.handshakes_max.saturating_mul(WAITING_PER_HANDSHAKE);
    let mut server = ServerConfig::with_crypto(crypto);
    server
        .transport_config(transport)
        // Members do not move: a link's address is where its peer is.
        .migration(false)
        .max_incoming(waiting)
        .incoming_buffer_size(WAITING_BYTES_MAX)
        .incoming_buffer_size_total(WAITING_BYTES_MAX.saturating_mul(waiting as u64));
    Ok(server)
}

/// The client's settings of one dial.
pub(crate) fn client_config(
    crypto: Arc<quinn::crypto::rustls::QuicClientConfig>,
    transport: Arc<TransportConfig>,
) -> quinn::ClientConfig {
    let mut client = quinn::ClientConfig::new(crypto);
    client
        .transport_config(transport)
        .token_store(Arc::new(NoneTokenStore));
    client
}

/// Binds `address`.
pub(crate) fn bind(
    config: &Config,
    address: SocketAddr,
    server: ServerConfig,
    counters: Arc<Counters>,
) -> Result<Bound, StartError> {
    let failed = |source| StartError::Bind { address, source };
    let runtime = Arc::new(EndpointRuntime::default());
    let socket = udp_socket(address).map_err(failed)?;
    let receive_buffer = granted(&socket).map_err(failed)?;
    let icmp_senders = Arc::new(IcmpSenders::default());
    #[cfg(target_os = "linux")]
    let socket = crate::udp::register(&*runtime, socket, icmp_senders.clone()).map_err(failed)?;
    #[cfg(not(target_os = "linux"))]
    let socket = quinn::Runtime::wrap_udp_socket(&*runtime, socket).map_err(failed)?;
    let socket = LeanSocket::new(socket, counters);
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
    Ok(Bound {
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
    // Linux grants what `net.core.rmem_max` allows, and says nothing of the rest.
    let wanted = RECEIVE_BUFFER_BYTES;
    #[cfg(feature = "test-hooks")]
    let wanted = RECEIVE_BUFFER_LIMIT
        .get()
        .map_or(wanted, |limit| wanted.min(*limit));
    socket.set_recv_buffer_size(wanted)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// The size of the receive buffer, in the unit of `net.core.rmem_max`.
fn granted(socket: &UdpSocket) -> io::Result<usize> {
    // Linux doubles the granted size to cover its own overhead, and reports the result: socket(7).
    let factor = if cfg!(target_os = "linux") { 2 } else { 1 };
    Ok(SockRef::from(socket).recv_buffer_size()? / factor)
}

/// A peer notices our restart at its next packet, if we can still make the reset
/// token that we gave it. That takes the same token key, and a connection-id
/// generator that disowns no id it does not remember, as quinn's own would.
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
                made: 0,
            })
        })
        // The socket tells QUIC from garbage by the fixed bit.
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
        // All bytes are looked at, so the time tells nothing.
        let differ = expected
            .iter()
            .zip(signature)
            .fold(expected.len() ^ signature.len(), |differ, (a, b)| {
                differ | usize::from(a ^ b)
            });
        if differ == 0 {
            Ok(())
        } else {
            Err(CryptoError)
        }
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        self.made += 1;
        let hash = self.key.hmac(&self.made.to_le_bytes());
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

    /// Guards the advice of `doctor`: the size is what the host allows, not what was requested.
    #[cfg(target_os = "linux")]
    #[test]
    fn the_granted_receive_buffer_is_read_back() {
        let socket = udp_socket((Ipv4Addr::LOCALHOST, 0).into()).expect("a port");
        // Below the cap of any host, and above the kernel's minimum.
        let small = 20_000;
        let resized = SockRef::from(&socket).set_recv_buffer_size(small);
        resized.expect("a smaller buffer");
        assert_eq!(granted(&socket).expect("a size"), small);
    }

    /// Guards a member that starts again at once: links of its former life may take long to end, after round
    /// trips that took long.
    #[tokio::test]
    async fn a_port_is_given_back_while_a_link_is_left() {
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
        let bound = bind(&config, any, server, Arc::default()).expect("a port");

        let nobody = UdpSocket::bind(any).expect("a port that answers nothing");
        let (crypto, _) =
            tls::client(&config, Expect::AnyMember, store.current()).expect("a client");
        let (client, address) = (client_config(crypto, transport), nobody.local_addr());
        let link = bound
            .endpoint
            .connect_with(client, address.expect("bound"), tls::SERVER_NAME);
        drop(link.expect("a link under way"));
        bound.release();
        let address = bound.address;
        drop(bound);
        let free = async {
            while UdpSocket::bind(address).is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let given_back = timeout(Duration::from_secs(30), free).await;
        given_back.expect("the port is free");
    }
}
