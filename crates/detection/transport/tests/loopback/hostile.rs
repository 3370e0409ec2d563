//! Garbage, oversized packets and stalled handshakes.

use std::time::Duration;

use bytes::Bytes;
use swimlet_fixtures::transport::raw::{RawMember, first_packets};
use swimlet_fixtures::transport::{
    Member, agent, authority, config, credentials, frame, identity, linked, until,
};
use swimlet_protocol::{WIRE_VERSION, encode_frame};
use swimlet_transport::{Config, Event, LinkLoss, RefusedReason};
use tokio::net::UdpSocket;

/// Scenario 29: invalid packets do not affect an existing link.
#[tokio::test]
async fn garbage_and_oversized_packets_are_dropped_and_counted() {
    let (a, mut b) = linked().await;
    let outsider = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let garbage: [&[u8]; 3] = [b"x", b"GET / HTTP/1.1\r\n\r\n", &[0; 300]];
    for packet in garbage {
        outsider.send_to(packet, b.address()).await.unwrap();
    }
    for len in [1_201, 9_000, 65_000] {
        let packet = vec![0xff; len];
        outsider.send_to(&packet, b.address()).await.unwrap();
    }
    // These pass as QUIC: a short header and a long header, each followed by garbage.
    for first in [0x40, 0xc0] {
        let packet = [&[first][..], &[0xaa; 1_199][..]].concat();
        outsider.send_to(&packet, b.address()).await.unwrap();
    }
    until("all invalid packets are counted", || {
        let stats = b.transport.stats();
        stats.udp_garbage == 3 && stats.udp_oversized == 3
    })
    .await;
    a.reaches(&mut b, 1).await;
    assert_eq!(b.transport.links(), 1);
}

/// Scenario 29: a few malformed datagrams are tolerated, but a flood closes the link. Datagrams of
/// another wire version never count towards that.
#[tokio::test]
async fn malformed_frames_are_counted_and_a_flood_closes_the_link() {
    let authority = authority();
    let mut b = Member::start(&authority, &agent("b")).await;
    let raw = RawMember::new(&authority, &agent("raw"));
    let connection = raw.connect(b.address()).await;
    b.link_up(&agent("raw")).await;

    let valid = encode_frame(&frame(7)).unwrap();
    let mut trailing = valid.clone();
    trailing.push(0);
    let mut other_version = valid.clone();
    other_version[0] = 99;
    let few = [vec![1], valid[..valid.len() - 1].to_vec(), trailing];
    for bytes in few.iter().chain([&other_version; 20]).chain([&valid]) {
        connection
            .send_datagram_wait(Bytes::from(bytes.clone()))
            .await
            .unwrap();
    }
    let (from, got) = b.frame().await;
    assert_eq!((from, got), (agent("raw").key(), frame(7)));
    until("all invalid frames are counted", || {
        let stats = b.transport.stats();
        stats.frames_malformed == 3 && stats.frames_other_version == 20
    })
    .await;
    assert_eq!(b.transport.links(), 1);

    while connection
        .send_datagram_wait(Bytes::from_static(&[1]))
        .await
        .is_ok()
    {}
    let reason = b
        .wait(|event| match event {
            Event::LinkDown { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(reason, LinkLoss::Malformed);
    assert_eq!(b.transport.stats().links_closed_malformed, 1);
}

/// During a rolling upgrade, unknown frames are counted and skipped. Any number of them leaves the
/// link up, and known frames still arrive.
#[tokio::test]
async fn frames_from_a_newer_release_are_skipped_and_the_link_stays_up() {
    let authority = authority();
    let mut b = Member::start(&authority, &agent("b")).await;
    let newer = RawMember::new(&authority, &agent("later"));
    let connection = newer.connect(b.address()).await;
    b.link_up(&agent("later")).await;
    let unknown = [&[WIRE_VERSION, 200][..], &[7; 60]].concat();
    let known = encode_frame(&frame(7)).unwrap();
    for bytes in [&unknown; 200].into_iter().chain([&known]) {
        let datagram = Bytes::from(bytes.clone());
        connection.send_datagram_wait(datagram).await.unwrap();
    }
    let (from, got) = b.frame().await;
    assert_eq!((from, got), (agent("later").key(), frame(7)));
    let stats = b.transport.stats();
    assert_eq!(stats.frames_malformed, 0);
    assert!(stats.frames_other_version > 32, "{stats:?}");
    // An unknown stream message gets no response, so the requester tries another member.
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    send.write_all(&[0, 0, 0, 2, WIRE_VERSION, 200])
        .await
        .unwrap();
    send.finish().unwrap();
    let response = receive.read_to_end(1_024).await;
    assert!(response.is_err() || response.is_ok_and(|bytes| bytes.is_empty()));
    assert_eq!(b.transport.links(), 1);
}

/// Scenario 29: an oversized, truncated or unknown stream message is rejected without waiting for
/// more data.
#[tokio::test]
async fn broken_sync_streams_are_refused_and_the_link_stays() {
    let authority = authority();
    let mut b = Member::start(&authority, &agent("b")).await;
    let raw = RawMember::new(&authority, &agent("raw"));
    let connection = raw.connect(b.address()).await;
    b.link_up(&agent("raw")).await;
    let messages: [&[u8]; 3] = [&[0xff; 4], &[0, 0, 0, 9, 1], &[0, 0, 0, 2, 1, 200]];
    for message in messages {
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        send.write_all(message).await.unwrap();
        send.finish().unwrap();
        let response = receive.read_to_end(1_024).await;
        assert!(response.is_err() || response.is_ok_and(|bytes| bytes.is_empty()));
    }
    until("all invalid streams are counted", || {
        b.transport.stats().syncs_bad == 3
    })
    .await;
    assert_eq!(b.transport.links(), 1);
}

/// Scenario 28: stalled handshakes hold a bounded number of slots for a bounded time, while members
/// still connect and exchange frames.
#[tokio::test]
async fn stalled_handshakes_are_bounded_and_members_unaffected() {
    /// Long enough for a busy machine, and shorter than the 30 s after which QUIC drops these handshakes.
    const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(25);
    let authority = authority();
    let limited = Config {
        handshakes_max: 8,
        handshakes_retry_above: 4,
        handshake_timeout: HANDSHAKE_TIMEOUT,
        ..config(&agent("hub"))
    };
    let mut hub = Member::with(
        limited,
        credentials(&authority, &agent("hub"), &[&authority]),
    )
    .await;
    let mut a = Member::start(&authority, &agent("a")).await;
    a.dial(&hub);
    hub.link_up(&agent("a")).await;
    a.link_up(&agent("hub")).await;

    let attacker = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for packet in first_packets(&authority, 40).await {
        attacker.send_to(&packet, hub.address()).await.unwrap();
    }
    until("four handshakes stall and the rest get a Retry", || {
        hub.transport.handshakes() == 4 && hub.transport.stats().handshakes_retried >= 36
    })
    .await;

    // The existing link still works, and a member that answers the Retry can connect.
    a.reaches(&mut hub, 1).await;
    let c = Member::start(&authority, &agent("c")).await;
    c.dial(&hub);
    hub.link_up(&agent("c")).await;
    tokio::time::pause();
    until("the stalled handshakes time out", || {
        hub.transport.stats().handshakes_stalled == 4
    })
    .await;
    assert_eq!(hub.transport.handshakes(), 0);
    assert_eq!(hub.transport.links(), 2);
}

/// Scenario 28: a spoofed address receives at most three times the bytes that the attacker sent
/// (RFC 9000, section 8.1), plus one packet: quinn checks whether any budget is left, not whether
/// the packet fits in it.
#[tokio::test]
async fn amplification_to_an_unvalidated_address_is_limited() {
    let authority = authority();
    let hub = Member::start(&authority, &agent("hub")).await;
    let spoofed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let first = first_packets(&authority, 2).await;
    for packet in &first {
        spoofed.send_to(packet, hub.address()).await.unwrap();
    }
    let mut buffer = [0; 2_048];
    let mut received = 0;
    until("both handshakes time out", || {
        received += std::iter::from_fn(|| spoofed.try_recv(&mut buffer).ok()).sum::<usize>();
        hub.transport.stats().handshakes_stalled == 2
    })
    .await;
    let sent: usize = first.iter().map(Vec::len).sum();
    assert!(
        received > sent,
        "the hub should retransmit: {received} bytes for {sent}"
    );
    let one_packet_each: usize = first.iter().map(|_| 1_200).sum();
    assert!(
        received < 3 * sent + one_packet_each,
        "{received} bytes for {sent}"
    );

    // Version negotiation and stateless resets are smaller than the packets that trigger them.
    let mut other_version = first[0].clone();
    other_version[1..5].copy_from_slice(&[0xfa; 4]);
    let unknown_connection = [&[0x40][..], &[0xaa; 1_199]].concat();
    for packet in [other_version, unknown_connection] {
        let spoofed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        spoofed.send_to(&packet, hub.address()).await.unwrap();
        let len = spoofed.recv(&mut buffer).await.unwrap();
        assert!(len < packet.len(), "{len} bytes for {}", packet.len());
    }
}

/// Enrolment makes the client certificate optional. A client without one never gets a link,
/// whichever ALPN protocol it offers.
#[tokio::test]
async fn a_client_without_a_certificate_gets_no_link() {
    let authority = authority();
    let name = identity("spiffe://test/aggregator/hub");
    let (mut hub, mut requests) = Member::enrolling(&authority, name).await;

    let member = RawMember::nameless(b"swimlet/1");
    // The client may complete the handshake before the hub has checked for its certificate.
    if let Ok(connection) = member.dial(hub.address()).await {
        connection.closed().await;
    }
    let refused = hub
        .wait(|event| match event {
            Event::Refused { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert!(matches!(refused, RefusedReason::Handshake(_)), "{refused}");

    // Scenario 29: malformed enrolment requests.
    let outsider = RawMember::nameless(b"swimlet-enrol/1");
    let garbage = [vec![], vec![1], vec![0xff; 300], vec![1; 60_000]];
    for message in &garbage {
        let connection = outsider.connect(hub.address()).await;
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        // The hub may close the connection during the write.
        let _ = send.write_all(message).await;
        let _ = send.finish();
        let response = receive.read_to_end(1_024).await;
        assert!(response.is_err() || response.is_ok_and(|bytes| bytes.is_empty()));
    }
    until("all invalid requests are counted", || {
        hub.transport.stats().enrolments_failed == garbage.len() as u64
    })
    .await;
    assert!(requests.try_recv().is_err(), "no request reaches the owner");

    // Scenario 28: idle clients from one address hold only two slots, until they time out.
    let mut silent = Vec::new();
    for _ in 0..10 {
        silent.push(outsider.connect(hub.address()).await);
    }
    until("eight are rejected and two time out", || {
        let stats = hub.transport.stats();
        stats.enrolments_over_limit == 8 && stats.enrolments_failed == garbage.len() as u64 + 2
    })
    .await;
    assert_eq!(hub.transport.stats().links_up, 0);
}
