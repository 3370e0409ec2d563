//! The counters of links between members on loopback.

use swimlet_fixtures::transport::{agent, frame, linked, until};

/// Guards the host network's table: packets that the peer never got count as lost.
#[tokio::test]
async fn dropped_packets_count_as_lost_when_the_link_recovers() {
    let (a, mut b) = linked().await;
    a.reaches(&mut b, 1).await;
    let stats = || a.transport.link_stats().pop().unwrap();
    let before = stats();
    assert_eq!(before.peer, agent("b"));

    a.transport.part_from([b.address().ip()]);
    a.transport.send(b.key(), &frame(2)).unwrap();
    until("three packets", || stats().sent >= before.sent + 3).await;
    a.transport.part_from([]);
    a.reaches(&mut b, 3).await;
    until("the loss", || stats().lost >= before.lost + 3).await;
    let after = stats();
    assert_eq!(after.connection, before.connection);
    assert!(after.received > before.received && after.sent > after.lost);
}
