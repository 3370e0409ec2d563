//! The counters of links between members on loopback.

use swimlet_fixtures::transport::{
    DEADLINE, Member, agent, authority, config, credentials, frame, linked, until,
};
use tokio::net::UdpSocket;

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
    let mut patient = config(&agent("a"));
    patient.dial_attempt_timeout = DEADLINE;
    let mut a = Member::with(patient, credentials(&authority, &agent("a"), &[&authority])).await;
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
