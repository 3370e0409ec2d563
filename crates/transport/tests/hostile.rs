//! Garbage, oversized packets and stalled handshakes.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test's helpers fail the test as the test itself would"
)]

use std::time::Duration;

use bytes::Bytes;
use swimlet_fixtures::transport::raw::{RawMember, first_packets};
use swimlet_fixtures::transport::{
    Member, agent, authority, config, credentials, frame, identity, linked, until,
};
use swimlet_protocol::codec::{WIRE_VERSION, encode_frame};
use swimlet_transport::{Config, Event, LinkLoss, RefusedReason};
use tokio::net::UdpSocket;

/// Scenario 29: what is no QUIC packet of a member is dropped and counted, and a
/// link beside it works on.
#[tokio::test]
async fn garbage_and_oversized_packets_are_dropped_and_counted() {
    let (a, mut b) = linked().await;
    let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let garbage: [&[u8]; 3] = [b"x", b"GET / HTTP/1.1\r\n\r\n", &[0; 300]];
    for packet in garbage {
        stranger.send_to(packet, b.address()).await.unwrap();
    }
    for len in [1_201, 9_000, 65_000] {
        let packet = vec![0xff; len];
        stranger.send_to(&packet, b.address()).await.unwrap();
    }
    // These look like QUIC: a short header and a long one with nonsense behind.
    for first in [0x40, 0xc0] {
        let packet = [&[first][..], &[0xaa; 1_199][..]].concat();
        stranger.send_to(&packet, b.address()).await.unwrap();
    }
    until("all of it is counted", || {
        let stats = b.transport.stats();
        stats.udp_garbage == 3 && stats.udp_oversized == 3
    })
    .await;
    a.reaches(&mut b, 1).await;
    assert_eq!(b.transport.links(), 1);
}

/// Scenario 29: a member's malformed datagrams are dropped and counted; a stream
/// of them costs it the link, a few do not, and another version's never do.
#[tokio::test]
async fn malformed_frames_are_counted_and_a_stream_of_them_ends_the_link() {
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
    until("all are counted", || {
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

/// A roll-out: what the release before ours does not know, it counts and passes over. However much
/// of it comes, the link stays, and what both know arrives.
#[tokio::test]
async fn a_later_releases_frames_are_passed_over_and_the_link_stays() {
    let authority = authority();
    let mut b = Member::start(&authority, &agent("b")).await;
    let later = RawMember::new(&authority, &agent("later"));
    let connection = later.connect(b.address()).await;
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
    // A stream is refused, and asked again of somebody else.
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    send.write_all(&[0, 0, 0, 2, WIRE_VERSION, 200])
        .await
        .unwrap();
    send.finish().unwrap();
    let answer = receive.read_to_end(1_024).await;
    assert!(answer.is_err() || answer.is_ok_and(|bytes| bytes.is_empty()));
    assert_eq!(b.transport.links(), 1);
}

/// Scenario 29: a stream message that claims too much, or ends early, is refused
/// without being waited for, and the link stays.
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
        let answer = receive.read_to_end(1_024).await;
        assert!(answer.is_err() || answer.is_ok_and(|bytes| bytes.is_empty()));
    }
    until("all are counted", || b.transport.stats().syncs_bad == 3).await;
    assert_eq!(b.transport.links(), 1);
}

/// Scenario 28: handshakes that stall take a bounded number of places, for a
/// bounded time, while members link and talk as ever.
#[tokio::test]
async fn stalled_handshakes_are_bounded_and_members_unaffected() {
    let authority = authority();
    let narrow = Config {
        handshakes_max: 8,
        handshakes_retry_above: 4,
        handshake_timeout: Duration::from_secs(3),
        ..config(&agent("hub"))
    };
    let mut hub = Member::with(
        narrow,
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
    until("the places are taken and the rest is sent back", || {
        hub.transport.handshakes() == 4 && hub.transport.stats().handshakes_retried >= 36
    })
    .await;

    // A link that is up carries on, and a member that answers the Retry gets in.
    a.reaches(&mut hub, 1).await;
    let c = Member::start(&authority, &agent("c")).await;
    c.dial(&hub);
    hub.link_up(&agent("c")).await;
    until("the stalled ones are given up", || {
        hub.transport.stats().handshakes_stalled == 4
    })
    .await;
    assert_eq!(hub.transport.handshakes(), 0);
    assert_eq!(hub.transport.links(), 2);
}

/// Scenario 28: whoever forges addresses has us send their owners three times what he sent himself
/// (RFC 9000, section 8.1), and at most one packet more: quinn looks whether anything may go, and
/// not how much.
#[tokio::test]
async fn an_address_that_proved_nothing_gets_little_back() {
    let authority = authority();
    let hub = Member::start(&authority, &agent("hub")).await;
    let forged = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let first = first_packets(&authority, 2).await;
    for packet in &first {
        forged.send_to(packet, hub.address()).await.unwrap();
    }
    let mut buffer = [0; 2_048];
    let mut back = 0;
    until("both handshakes are given up", || {
        back += std::iter::from_fn(|| forged.try_recv(&mut buffer).ok()).sum::<usize>();
        hub.transport.stats().handshakes_stalled == 2
    })
    .await;
    let sent: usize = first.iter().map(Vec::len).sum();
    assert!(
        back > sent,
        "the hub repeats itself: {back} bytes for {sent}"
    );
    let one_more: usize = first.iter().map(|_| 1_200).sum();
    assert!(back < 3 * sent + one_more, "{back} bytes for {sent}");

    // Whoever wants another QUIC, or speaks of a link that is none, gets less than he sent.
    let mut other_version = first[0].clone();
    other_version[1..5].copy_from_slice(&[0xfa; 4]);
    let of_no_link = [&[0x40][..], &[0xaa; 1_199]].concat();
    for packet in [other_version, of_no_link] {
        let forged = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        forged.send_to(&packet, hub.address()).await.unwrap();
        let len = forged.recv(&mut buffer).await.unwrap();
        assert!(len < packet.len(), "{len} bytes for {}", packet.len());
    }
}

/// Where nodes may enrol, a client may come without a certificate; it gets an answer, and never a
/// link, whatever it says it has come for.
#[tokio::test]
async fn a_client_without_a_certificate_gets_no_link() {
    let authority = authority();
    let name = identity("spiffe://test/aggregator/hub");
    let (mut hub, mut asked) = Member::enrolling(&authority, name).await;

    let member = RawMember::nameless(b"swimlet/1");
    // For the client the handshake is over before the hub has looked at its certificate.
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

    // Scenario 29, for those who enrol.
    let stranger = RawMember::nameless(b"swimlet-enrol/1");
    let garbage = [vec![], vec![1], vec![0xff; 300], vec![1; 60_000]];
    for message in &garbage {
        let connection = stranger.connect(hub.address()).await;
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        // It may hang up in the middle of it.
        let _ = send.write_all(message).await;
        let _ = send.finish();
        let answer = receive.read_to_end(1_024).await;
        assert!(answer.is_err() || answer.is_ok_and(|bytes| bytes.is_empty()));
    }
    until("all are counted", || {
        hub.transport.stats().enrolments_failed == garbage.len() as u64
    })
    .await;
    assert!(asked.try_recv().is_err(), "nobody is bothered with it");

    // Scenario 28: who says nothing holds two places, and not for long.
    let mut silent = Vec::new();
    for _ in 0..10 {
        silent.push(stranger.connect(hub.address()).await);
    }
    until("most are turned away, and the others time out", || {
        let stats = hub.transport.stats();
        stats.enrolments_over_limit == 8 && stats.enrolments_failed == garbage.len() as u64 + 2
    })
    .await;
    assert_eq!(hub.transport.stats().links_up, 0);
}
