//! The counters of links between members on loopback.

use std::time::Duration;

use swimlet_fixtures::transport::{
    DEADLINE, Member, agent, authority, config, credentials, frame, linked, until,
};
use tokio::net::UdpSocket;
use tokio::task::yield_now;
use tokio::time::{Instant, advance, pause};

/// The loss statistics for the host network must include packets that never reached the peer.
#[tokio::test]
async fn dropped_packets_count_as_lost_when_the_link_recovers() {
    let (a, mut b) = linked().await;
    a.reaches(&mut b, 1).await;
    let stats = || a.transport.link_stats().pop().unwrap();
    let before = stats();
    assert_eq!(before.peer, agent("b"));

    a.transport.part_from([b.address().ip()]);
    a.transport.send(b.key(), &frame(2)).unwrap();
    until("three packets are sent", || stats().sent >= before.sent + 3).await;
    a.transport.part_from([]);
    a.reaches(&mut b, 3).await;
    until("the packets are declared lost", || {
        stats().lost >= before.lost + 3
    })
    .await;
    let after = stats();
    assert_eq!(after.connection, before.connection);
    assert!(after.received > before.received && after.sent > after.lost);
}

/// Guards the reason for which the host network's table skips each link's first sample: the
/// handshake packets that a starting member missed stay in the counters.
#[tokio::test]
async fn a_link_to_a_member_that_was_starting_begins_with_loss() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let port = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut config = config(&agent("b"));
    config.listen = vec![port.local_addr().unwrap()];
    let credentials = credentials(&authority, &agent("b"), &[&authority]);

    a.transport.dial(&agent("b"), &config.listen);
    port.recv(&mut [0; 1_500]).await.unwrap();
    drop(port);
    let mut b = Member::with(config, credentials).await;
    a.link_up(&agent("b")).await;
    a.reaches(&mut b, 1).await;
    assert!(a.transport.link_stats().pop().unwrap().lost > 0);
}

/// QUIC may count the peer's delay of an acknowledgement, which is 25 ms, towards a round trip. Members must
/// report no more than that above the path's own time.
#[tokio::test]
async fn the_reported_round_trip_is_within_30_ms_of_the_path() {
    let (sender, receiver) = linked().await;
    pause();
    for path in [0, 80].map(Duration::from_millis) {
        // Each sample has a weight of an eighth, so the earlier ones vanish.
        for number in 0..100 {
            // QUIC counts the delay only if the rest is below the link's minimum, so each frame is faster.
            let jitter = Duration::from_micros(100 - number);
            exchange(&sender, &receiver, number, path + jitter).await;
        }
        let reported = sender.transport.round_trip().unwrap();
        let expected = path.mul_f64(0.99)..=path + Duration::from_millis(30);
        assert!(expected.contains(&reported), "{reported:?} for {path:?}");
    }
}

/// Sends a frame that takes the time `path` to arrive, and waits for its acknowledgement. The paused clock stands
/// still while the kernel has a packet, so the machine's load has no effect.
async fn exchange(sender: &Member, receiver: &Member, number: u64, path: Duration) {
    let stats = |member: &Member| member.transport.link_stats().pop().unwrap();
    let (sender_before, receiver_before) = (stats(sender), stats(receiver));
    receiver.transport.hold();
    let sent = sender.transport.send(receiver.key(), &frame(number));
    sent.unwrap();
    spin_until("the frame is sent", || {
        stats(sender).sent > sender_before.sent
    })
    .await;
    advance(path).await;
    receiver.transport.wake_up();
    spin_until("the frame arrives", || {
        stats(receiver).received > receiver_before.received
    })
    .await;
    let deadline = Instant::now() + DEADLINE;
    while stats(receiver).sent == receiver_before.sent {
        assert!(Instant::now() < deadline, "the frame is not acknowledged");
        advance(Duration::from_millis(1)).await;
        yield_now().await;
    }
    spin_until("the acknowledgement arrives", || {
        stats(sender).received > sender_before.received
    })
    .await;
}

/// Never sleeps, because an idle runtime advances its paused clock.
#[expect(clippy::disallowed_methods, reason = "Tokio's clock is paused")]
async fn spin_until(what: &str, done: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !done() {
        assert!(began.elapsed() < DEADLINE, "timed out waiting until {what}");
        yield_now().await;
    }
}
