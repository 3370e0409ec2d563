//! Tells peers to wait for late acknowledgements.
//!
//! QUIC sends two more packets whenever an acknowledgement is overdue, first after the round trip plus
//! the peer's `max_ack_delay`, and then at doubling intervals (RFC 9002, §6.2). With the default of 25 ms,
//! each frame to a throttled member costs it several, and the first probe of a dead one costs twelve
//! packets. They carry nothing, because datagrams are not retransmitted.
//!
//! quinn has no setting for that transport parameter, so it is replaced on its way into the handshake.

use std::sync::Arc;

use quinn::crypto::{ClientConfig, Keys, ServerConfig, Session, UnsupportedVersion};
use quinn::{ConnectError, ConnectionId, Side, VarInt};
use quinn_proto::coding::Codec;
use quinn_proto::transport_parameters::TransportParameters;

/// It covers the delay of a late member's timers (RFC 9000, §18.2). It exceeds the interval between probes of a
/// missing member, so those cause no further packets. The last packet of a sync is retransmitted this much later.
const MAX_ACK_DELAY_MS: u32 = 1_100;
/// The ID of `max_ack_delay`.
const PARAMETER_ID: u32 = 0x0b;

/// A TLS configuration whose handshakes announce [`MAX_ACK_DELAY_MS`].
pub(crate) struct WithAckDelay<Config>(pub(crate) Arc<Config>);

impl<Config: ClientConfig> ClientConfig for WithAckDelay<Config> {
    fn start_session(
        self: Arc<Self>,
        version: u32,
        server_name: &str,
        params: &TransportParameters,
    ) -> Result<Box<dyn Session>, ConnectError> {
        Arc::clone(&self.0).start_session(version, server_name, &with_ack_delay(params))
    }
}

impl<Config: ServerConfig> ServerConfig for WithAckDelay<Config> {
    fn initial_keys(&self, version: u32, id: &ConnectionId) -> Result<Keys, UnsupportedVersion> {
        self.0.initial_keys(version, id)
    }

    fn retry_tag(&self, version: u32, id: &ConnectionId, packet: &[u8]) -> [u8; 16] {
        self.0.retry_tag(version, id, packet)
    }

    fn start_session(
        self: Arc<Self>,
        version: u32,
        params: &TransportParameters,
    ) -> Box<dyn Session> {
        Arc::clone(&self.0).start_session(version, &with_ack_delay(params))
    }
}

/// The encoding omits a parameter that has its default, so this one can be appended.
fn with_ack_delay(params: &TransportParameters) -> TransportParameters {
    let value = VarInt::from_u32(MAX_ACK_DELAY_MS);
    let (mut encoded, mut encoded_value) = (Vec::new(), Vec::new());
    params.write(&mut encoded);
    value.encode(&mut encoded_value);
    VarInt::from_u32(PARAMETER_ID).encode(&mut encoded);
    VarInt::from_u32(encoded_value.len() as u32).encode(&mut encoded);
    encoded.extend(encoded_value);
    // A client accepts the parameters of either side.
    TransportParameters::read(Side::Client, &mut encoded.as_slice()).unwrap_or(*params)
}
