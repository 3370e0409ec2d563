//! Carries a packet from one member's socket to the host of another.

use std::time::Duration;

use swimlet_protocol::encoded_len;

use crate::env::Env;
use crate::event::{Event, LinkTimer, ProcessEvent};
use crate::net::Delivery;
use crate::packet::Packet;
use crate::record::{MemberId, NodeId};
use swimlet_scenario::Port;

/// The bytes of the IPv4 and UDP headers.
pub(super) const UDP_HEADERS: usize = 28;
/// The bytes around each frame: IPv4 20, UDP 8, QUIC's short header with an 8-byte connection ID
/// and a 2-byte packet number 11, the DATAGRAM frame's type and length 3, the AEAD tag 16, and the
/// version 1.
pub(super) const OVERHEAD: usize = 59;
/// The bytes of a datagram that only acknowledges.
pub(super) const ACK_BYTES: usize = 62;
/// The UDP payload of a handshake's first packet, padded (RFC 9000 §14.1).
pub(super) const INITIAL_BYTES: usize = 1_200;
/// QUIC's first probe timeout: three times the initial round trip of 100 ms that the transport
/// sets (RFC 9002 §6.2.2). It doubles with each retransmission.
pub(super) const PTO: Duration = Duration::from_millis(300);
/// The first probe timeout on an established link: the `max_ack_delay` that the transport announces.
const LINK_PTO: Duration = Duration::from_millis(1_100);
/// How often a packet that must arrive is sent, at most.
const ATTEMPTS_MAX: u32 = 5;

/// Sends a packet once. Returns whether it is on its way.
pub(crate) fn send(env: &mut Env, from: MemberId, to: MemberId, packet: Packet) -> bool {
    send_after(env, from, to, packet, Duration::ZERO)
}

/// Like [`send`], but the packet arrives `delay` later.
pub(super) fn send_after(
    env: &mut Env,
    from: MemberId,
    to: MemberId,
    packet: Packet,
    delay: Duration,
) -> bool {
    let (sender, receiver) = (env.members.host(from), env.members.host(to));
    if sender != receiver && env.hosts.is_stalled(sender) {
        return delay_packet(env, sender, from, to, packet);
    }
    // Measuring is slow, and no packet is larger than a handshake's.
    let is_narrow = usize::from(env.net.mtu(sender, receiver)) < INITIAL_BYTES;
    let bytes = is_narrow.then(|| udp_payload(&packet));
    match env.delivery(sender, receiver, Port::Mesh, bytes) {
        Delivery::Arrives(latency) => {
            let arrival = Event::Packet { from, to, packet };
            env.scheduler.after(latency + delay, arrival);
            return true;
        }
        // QUIC ignores ICMP errors.
        Delivery::Lost | Delivery::Rejected(_) => env.recorder.count().frames_lost += 1,
        Delivery::TooLarge => env.recorder.count().frames_too_large += 1,
    }
    false
}

/// Sends a packet, and schedules a retransmission if it is lost. `attempt` counts from 0.
pub(super) fn send_reliably(
    env: &mut Env,
    from: MemberId,
    to: MemberId,
    packet: Packet,
    attempt: u32,
) {
    if attempt >= ATTEMPTS_MAX || send(env, from, to, packet.clone()) {
        return;
    }
    let timeout = match packet {
        Packet::SyncRequest { .. } | Packet::SyncResponse { .. } => LINK_PTO,
        _ => PTO,
    };
    let again = LinkTimer::Transmit {
        to,
        packet: Box::new(packet),
        attempt: attempt + 1,
    };
    env.set_timer(
        from,
        timeout * 2_u32.pow(attempt),
        ProcessEvent::Link(again),
    );
}

/// Returns a packet that has reached the host of `to`, unless that host loses or delays it.
pub(crate) fn arrive(env: &mut Env, from: MemberId, to: MemberId, it: Packet) -> Option<Packet> {
    let (sender, receiver) = (env.members.host(from), env.members.host(to));
    if !env.hosts.has_power(receiver) {
        env.recorder.count().frames_lost += 1;
        return None;
    }
    if sender != receiver && env.hosts.is_stalled(receiver) {
        delay_packet(env, receiver, from, to, it);
        return None;
    }
    Some(it)
}

fn delay_packet(env: &mut Env, host: NodeId, from: MemberId, to: MemberId, packet: Packet) -> bool {
    let queued = env.hosts.delay_packet(host, from, to, packet);
    env.recorder.count().frames_lost += u64::from(!queued);
    queued
}

fn udp_payload(packet: &Packet) -> usize {
    match packet {
        Packet::Frame { frame, .. } => encoded_len(frame) + OVERHEAD - UDP_HEADERS,
        Packet::Initial { .. }
        | Packet::Accept { .. }
        | Packet::Finished { .. }
        | Packet::SyncRequest { .. }
        | Packet::SyncResponse { .. } => INITIAL_BYTES,
        Packet::Retry { .. } | Packet::Close { .. } | Packet::Reset { .. } => ACK_BYTES,
    }
}
