//! Links, frames and syncs between members on loopback.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swimlet_fixtures::transport::{
    Member, agent, authority, config, credentials, frame, identity, linked, request, until,
};
use swimlet_protocol::{Bounded, Frame, Incarnation, MemberState, Role, SyncMember, SyncPart};
use swimlet_transport::{
    Config, DialError, Event, JoinError, LinkLoss, RefusedReason, SendError, StartError, Transport,
};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The `dial_attempt_timeout` of tests that wait until it has passed.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the agent "c", whose dials time out soon.
async fn impatient_member() -> Member {
    let config = Config {
        dial_attempt_timeout: DIAL_TIMEOUT,
        ..config(&agent("c"))
    };
    start_on(config, &authority()).await
}

#[tokio::test]
async fn frames_are_attributed_to_the_certificate_identity() {
    let (mut a, mut b) = linked().await;
    a.reaches(&mut b, 1).await;
    b.reaches(&mut a, 2).await;
    assert_eq!((a.transport.links(), b.transport.links()), (1, 1));
}

/// The role decides what a peer may do, so it must be authenticated.
#[tokio::test]
async fn an_aggregators_role_comes_from_its_certificate() {
    let authority = authority();
    let aggregator = identity("spiffe://test/aggregator/agg-0");
    let mut node = Member::start(&authority, &agent("a")).await;
    let leader = Member::start(&authority, &aggregator).await;
    leader.dial(&node);
    let (peer, dialled) = node
        .wait(|event| match event {
            Event::LinkUp { peer, dialled, .. } => Some((peer, dialled)),
            _ => None,
        })
        .await;
    assert_eq!(peer.role, Role::Aggregator);
    assert_eq!(peer, aggregator);
    assert!(!dialled);
}

#[tokio::test]
async fn sending_without_a_link_fails_and_is_counted() {
    let a = Member::start(&authority(), &agent("a")).await;
    assert_eq!(
        a.transport.send(agent("b").key(), &frame(1)),
        Err(SendError::NoLink)
    );
    assert_eq!(a.transport.stats().frames_unsent_no_link, 1);
}

/// A new member needs only the seed's address.
#[tokio::test]
async fn a_join_returns_the_seeds_identity_and_member_table() {
    let authority = authority();
    let mut seed = Member::start(&authority, &agent("seed")).await;
    let mut new = Member::start(&authority, &agent("new")).await;
    new.transport.join(seed.address(), request(&agent("new")));

    let (from, token, received) = seed
        .wait(|event| match event {
            Event::SyncRequested {
                from,
                token,
                request,
            } => Some((from, token, request)),
            _ => None,
        })
        .await;
    assert_eq!(from, agent("new"));
    assert_eq!(received, request(&agent("new")));
    seed.transport.reply(token, table(1_200));

    new.link_up(&agent("seed")).await;
    let mut members = 0;
    loop {
        let (from, part) = new
            .wait(|event| match event {
                Event::SyncAnswered { from, part } => Some((from, part)),
                _ => None,
            })
            .await;
        assert_eq!(from, agent("seed").key());
        members += part.members.len();
        if !part.more {
            break;
        }
    }
    assert_eq!(members, 1_200);
    until("the response is counted", || {
        seed.transport.stats().syncs_answered == 1
    })
    .await;
}

#[tokio::test]
async fn a_sync_does_not_wait_for_the_acknowledgement_of_the_last_one() {
    let authority = authority();
    let mut limited = config(&agent("seed"));
    (limited.syncs_max, limited.sync_timeout) = (1, Duration::from_hours(1));
    let mut seed = start_on(limited, &authority).await;
    for name in ["first", "second"] {
        let new = Member::start(&authority, &agent(name)).await;
        new.transport.join(seed.address(), request(&agent(name)));
        let token = seed
            .wait(|event| match event {
                Event::SyncRequested { token, .. } => Some(token),
                _ => None,
            })
            .await;
        new.transport.fall_silent();
        seed.transport.reply(token, table(1));
    }
    let stats = seed.transport.stats();
    assert_eq!((stats.syncs_answered, stats.syncs_over_limit), (0, 0));
}

/// A member table of `count` entries. `more` is false on every part, because the transport sets it.
fn table(count: usize) -> Vec<SyncPart> {
    let members: Vec<SyncMember> = (0..count)
        .map(|n| SyncMember {
            record: swimlet_fixtures::transport::record(&agent(&format!("n{n}"))).into(),
            incarnation: Incarnation(0),
            state: MemberState::Alive,
            heard_s: 1,
        })
        .collect();
    members
        .chunks(500)
        .map(|chunk| SyncPart {
            members: Bounded::fill(&mut chunk.iter().cloned()),
            more: false,
        })
        .collect()
}

/// A headless Service resolves to every member, including the caller.
#[tokio::test]
async fn joining_itself_fails_with_a_distinct_error() {
    let mut a = Member::start(&authority(), &agent("a")).await;
    a.transport.join(a.address(), request(&agent("a")));
    let reason = a
        .wait(|event| match event {
            Event::JoinFailed { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(reason, JoinError::Dial(DialError::Ourselves));
    assert_eq!(a.transport.links(), 0);
}

/// Each side emits one `LinkUp` and no `LinkDown`, and the remaining connection carries frames.
#[tokio::test]
async fn simultaneous_dials_leave_one_link_without_a_flap() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let mut b = Member::start(&authority, &agent("b")).await;
    a.dial(&b);
    b.dial(&a);
    a.link_up(&agent("b")).await;
    b.link_up(&agent("a")).await;
    until("both sides have resolved the duplicate", || {
        [&a, &b].into_iter().all(|member| {
            let stats = member.transport.stats();
            stats.links_doubled == 1 && stats.links_settled == 1
        })
    })
    .await;
    a.reaches(&mut b, 1).await;
    b.reaches(&mut a, 2).await;
    assert_eq!((a.transport.links(), b.transport.links()), (1, 1));
    for member in [&a, &b] {
        assert_eq!(member.transport.stats().links_up, 1);
        assert_eq!(member.transport.stats().links_down, 0);
    }
}

/// Two hosts can share an identity after a disk is cloned. A member that both connect to reports
/// their addresses.
#[tokio::test]
async fn two_hosts_with_the_same_identity_are_reported() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let twin = agent("b");
    let first = Member::start(&authority, &twin).await;
    let mut second = config(&twin);
    second.listen = vec!["127.0.0.2:0".parse().unwrap()];
    let second = Member::with(second, credentials(&authority, &twin, &[&authority])).await;
    first.dial(&a);
    a.link_up(&twin).await;
    second.dial(&a);
    let refusal = a.wait(|event| match event {
        Event::Refused { remote, reason } => Some((remote, reason)),
        _ => None,
    });
    let (remote, reason) = refusal.await;
    assert_eq!(remote, second.address());
    let (peer, elsewhere) = (Box::new(twin), first.address().ip());
    assert_eq!(reason, RefusedReason::Namesake { peer, elsewhere });
    assert_eq!(a.transport.stats().links_of_namesakes, 1);
}

/// A restarted member has no state for its old connections, and answers their next packet with a
/// stateless reset.
#[tokio::test]
async fn a_restarted_peer_is_noticed_by_its_stateless_reset() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let mut b = Member::start(&authority, &agent("b")).await;
    a.dial(&b);
    a.link_up(&agent("b")).await;
    b.link_up(&agent("a")).await;

    // Crash without closing the link, and restart on the same port with the same reset seed.
    let address = b.address();
    b.transport.fall_silent();
    b.transport.shutdown().await;
    let restarted = Config {
        listen: vec![address],
        ..config(&agent("b"))
    };
    let _b = start_on(restarted, &authority).await;

    let _ = a.transport.send(agent("b").key(), &frame(1));
    let reason = a
        .wait(|event| match event {
            Event::LinkDown { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(reason, LinkLoss::Reset);
}

/// Retries until the port is free, because a task releases the old socket asynchronously.
async fn start_on(config: Config, authority: &swimlet_transport::Authority) -> Member {
    loop {
        let credentials = credentials(authority, &config.identity, &[authority]);
        match Transport::start(config.clone(), credentials).await {
            Ok((transport, events)) => {
                return Member {
                    transport,
                    events,
                    identity: config.identity,
                };
            }
            Err(StartError::Bind { .. }) => sleep(Duration::from_millis(5)).await,
            Err(error) => panic!("{error}"),
        }
    }
}

/// The other side still has the old connection, and the tie-break would prefer it.
#[tokio::test]
async fn a_restarted_peer_that_dials_replaces_its_dead_link() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let mut b = Member::start(&authority, &agent("b")).await;
    // The connection that the smaller key dialled wins the tie-break while it is alive.
    let (smaller, larger) = if a.key() < b.key() {
        (&mut a, &mut b)
    } else {
        (&mut b, &mut a)
    };
    smaller.dial(larger);
    smaller.link_up(&larger.identity).await;
    larger.link_up(&smaller.identity).await;

    larger.transport.fall_silent();
    let restarted = Config {
        // With another seed, it cannot send valid stateless resets for the old connection.
        reset_seed: [8; 32],
        ..config(&larger.identity)
    };
    let mut larger = Member::with(
        restarted,
        credentials(&authority, &larger.identity, &[&authority]),
    )
    .await;
    larger.dial(smaller);
    larger.link_up(&smaller.identity).await;
    until("the duplicate is resolved", || {
        smaller.transport.stats().links_settled == 1
    })
    .await;
    smaller.reaches(&mut larger, 1).await;
    larger.reaches(smaller, 2).await;
    assert_eq!(smaller.transport.links(), 1);
    assert_eq!(smaller.transport.stats().links_down, 0);
}

#[tokio::test]
async fn a_closed_link_goes_down_on_both_sides_and_can_be_dialled_again() {
    let (mut a, mut b) = linked().await;
    a.transport.close(b.key());
    a.dial(&b);
    let mut seen = Vec::new();
    while seen.len() < 2 {
        match a.next().await {
            Event::LinkDown { reason, .. } => {
                assert_eq!(reason, LinkLoss::ClosedHere);
                seen.push("down");
            }
            Event::LinkUp { .. } => seen.push("up"),
            _ => {}
        }
    }
    assert_eq!(seen, ["down", "up"]);
    let down = b
        .wait(|event| match event {
            Event::LinkDown { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(down, LinkLoss::ClosedByPeer);
    b.link_up(&agent("a")).await;
}

/// A simulated crash sends neither a connection close nor a refusal, and the link works again
/// afterwards.
#[tokio::test]
async fn a_simulated_crash_drops_all_packets_and_keeps_the_links() {
    let (mut a, mut b) = linked().await;
    let mut outsider = impatient_member().await;
    b.transport.fall_silent();
    let before = b.transport.stats().frames_received;
    assert_eq!(a.transport.send(b.key(), &frame(1)), Ok(()));
    // The dial times out instead of being refused.
    outsider.dial(&b);
    let reason = outsider
        .wait(|event| match event {
            Event::DialFailed { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(reason, DialError::Timeout);
    assert_eq!(b.transport.stats().frames_received, before);
    assert_eq!(a.transport.links(), 1);

    b.transport.wake_up();
    a.reaches(&mut b, 2).await;
    b.reaches(&mut a, 3).await;
}

#[tokio::test]
async fn a_partitioned_member_reaches_only_its_own_side() {
    let authority = authority();
    let mut members = Vec::new();
    for (name, host) in [("a", 1), ("b", 2), ("c", 3)] {
        let config = Config {
            listen: vec![SocketAddr::from(([127, 0, 0, host], 0))],
            ..config(&agent(name))
        };
        let credentials = credentials(&authority, &config.identity, &[&authority]);
        members.push(Member::with(config, credentials).await);
    }
    let [a, b, c] = &mut members[..] else {
        unreachable!("there are three");
    };
    for (peer, name) in [(&mut *b, "b"), (&mut *c, "c")] {
        a.dial(peer);
        a.link_up(&agent(name)).await;
        peer.link_up(&agent("a")).await;
    }
    a.transport.part_from([b.address().ip()]);
    assert!(a.transport.is_parted_from(b.address().ip()));
    assert!(!a.transport.is_parted_from(c.address().ip()));
    let before = (
        a.transport.stats().frames_received,
        b.transport.stats().frames_received,
    );
    assert_eq!(a.transport.send(b.key(), &frame(1)), Ok(()));
    assert_eq!(b.transport.send(a.key(), &frame(2)), Ok(()));
    a.reaches(c, 3).await;
    let after = (
        a.transport.stats().frames_received,
        b.transport.stats().frames_received,
    );
    assert_eq!(after, before);

    a.transport.part_from([]);
    a.reaches(b, 4).await;
    b.reaches(a, 5).await;
}

/// The packets that it sends are also counted.
#[tokio::test]
async fn a_member_that_drops_incoming_packets_can_still_send() {
    let (mut a, mut b) = linked().await;
    b.transport.fall_deaf();
    let before = b.transport.stats();
    assert_eq!(a.transport.send(b.key(), &frame(1)), Ok(()));
    b.reaches(&mut a, 2).await;
    let after = b.transport.stats();
    assert_eq!(after.frames_received, before.frames_received);
    assert!(after.udp_sent > before.udp_sent);
    let bytes = after.udp_sent_bytes - before.udp_sent_bytes;
    assert!(bytes > after.udp_sent - before.udp_sent, "{bytes} bytes");
    b.transport.wake_up();
    a.reaches(&mut b, 3).await;
}

/// Frames are delayed in both directions. QUIC does not retransmit datagrams, so their arrival
/// shows that they were not dropped.
#[tokio::test]
async fn delayed_packets_arrive_after_release() {
    let (mut a, mut b) = linked().await;
    let mut outsider = impatient_member().await;
    b.transport.hold();
    assert_eq!(a.transport.send(b.key(), &frame(1)), Ok(()));
    assert_eq!(b.transport.send(a.key(), &frame(2)), Ok(()));
    // Use a dial timeout to let time pass while packets are delayed.
    outsider.dial(&b);
    let is_dial_failure = |event| matches!(event, Event::DialFailed { .. }).then_some(());
    outsider.wait(is_dial_failure).await;
    let is_frame = |event: &Event| matches!(event, Event::Frame { .. });
    assert!(!a.queued().iter().chain(&b.queued()).any(is_frame));

    b.transport.wake_up();
    assert_eq!(b.frame().await, (a.key(), frame(1)));
    assert_eq!(a.frame().await, (b.key(), frame(2)));
    a.reaches(&mut b, 3).await;
}

/// The error names the address, and the other socket is released.
#[tokio::test]
async fn startup_fails_if_a_port_is_in_use() {
    let authority = authority();
    let first = Member::start(&authority, &agent("a")).await;
    let free = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let free_address = free.local_addr().unwrap();
    drop(free);
    let second = Config {
        listen: vec![free_address, first.address()],
        ..config(&agent("b"))
    };
    let credentials = credentials(&authority, &agent("b"), &[&authority]);
    let Err(error) = Transport::start(second, credentials).await else {
        panic!("bound a port that is in use");
    };
    let text = error.to_string();
    assert!(text.contains(&first.address().to_string()), "{text}");
    assert!(matches!(error, StartError::Bind { .. }), "{text}");
    until("the other address is free again", || {
        std::net::UdpSocket::bind(free_address).is_ok()
    })
    .await;
}

/// Each address is dialled from the socket of its IP family, and the first one that responds is
/// used.
#[tokio::test]
async fn a_dual_stack_member_dials_either_family() {
    let authority = authority();
    let both = |name: &str| Config {
        listen: vec!["127.0.0.1:0".parse().unwrap(), "[::1]:0".parse().unwrap()],
        dial_attempt_timeout: DIAL_TIMEOUT,
        ..config(&agent(name))
    };
    let start = async |name: &str| {
        Member::with(
            both(name),
            credentials(&authority, &agent(name), &[&authority]),
        )
        .await
    };
    let mut a = start("a").await;
    let b = start("b").await;
    let unresponsive = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addresses = [
        unresponsive.local_addr().unwrap(),
        b.transport.local_addresses()[1],
    ];
    // On a busy machine, the second address may time out too.
    until("the link is up", || {
        a.transport.dial(&agent("b"), &addresses);
        a.transport.links() == 1
    })
    .await;
    let remote = a
        .wait(|event| match event {
            Event::LinkUp { remote, .. } => Some(remote),
            _ => None,
        })
        .await;
    assert_eq!(remote, addresses[1]);
}

/// A link over the limit is refused, and existing links stay up.
#[tokio::test]
async fn links_are_bounded() {
    let authority = authority();
    let small = Config {
        links_max: 1,
        ..config(&agent("hub"))
    };
    let mut hub = Member::with(small, credentials(&authority, &agent("hub"), &[&authority])).await;
    let a = Member::start(&authority, &agent("a")).await;
    let b = Member::start(&authority, &agent("b")).await;
    a.dial(&hub);
    hub.link_up(&agent("a")).await;
    b.dial(&hub);
    until("the second link is refused", || {
        hub.transport.stats().links_refused_full == 1
    })
    .await;
    assert_eq!(hub.transport.links(), 1);
    a.reaches(&mut hub, 1).await;
}

/// Peers learn of a graceful shutdown without waiting for a timeout.
#[tokio::test]
async fn a_shutdown_closes_links_gracefully() {
    let (mut a, b) = linked().await;
    b.transport.shutdown().await;
    let reason = a
        .wait(|event| match event {
            Event::LinkDown { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(reason, LinkLoss::ClosedByPeer);
}

/// Fails if either side stops announcing its `max_ack_delay`. Only a lower bound is asserted, which a busy
/// machine cannot break.
#[tokio::test]
async fn an_unacknowledged_frame_causes_no_packets_within_the_probe_timeout() {
    for from_dialler in [true, false] {
        let (mut dialler, mut listener) = linked().await;
        dialler.reaches(&mut listener, 1).await;
        listener.reaches(&mut dialler, 2).await;
        let (sender, silent) = match from_dialler {
            true => (dialler, listener),
            false => (listener, dialler),
        };
        silent.transport.fall_silent();
        let before = sender.transport.stats().udp_sent;
        let began = tokio::time::Instant::now();
        sender.transport.send(silent.key(), &frame(3)).unwrap();
        // The frame, and two packets for each of two timeouts. A pending acknowledgement may add one.
        until("QUIC probes twice", || {
            sender.transport.stats().udp_sent >= before + 5
        })
        .await;
        assert!(began.elapsed() >= Duration::from_millis(1_100));
    }
}

#[tokio::test]
async fn a_full_event_queue_drops_frames_but_not_link_events() {
    let authority = authority();
    let small = Config {
        events_max: 16,
        ..config(&agent("slow"))
    };
    let mut slow = Member::with(
        small,
        credentials(&authority, &agent("slow"), &[&authority]),
    )
    .await;
    let mut a = Member::start(&authority, &agent("a")).await;
    a.dial(&slow);
    a.link_up(&agent("slow")).await;
    until("gossip is dropped", || {
        let _ = a.transport.send(slow.key(), &Frame::Gossip(Bounded::new()));
        slow.transport.stats().frames_dropped_queue_full > 10
    })
    .await;
    let dropped = slow.transport.dropped_signs_of_life().clone();
    assert_eq!(dropped.take(), Some([].into()));
    let gossip = slow.transport.stats().frames_received;
    let relayed = agent("b").key();
    let proofs = Frame::Proofs(Bounded::fill(
        &mut [(relayed, Default::default())].into_iter(),
    ));
    until("a sign of life is dropped", || {
        let _ = a.transport.send(slow.key(), &proofs);
        dropped.take() == Some([a.key(), relayed].into())
    })
    .await;
    assert_eq!((gossip, slow.transport.stats().frames_received), (7, 13));
    a.transport.close(slow.key());
    let mut links = Vec::new();
    while links.len() < 2 {
        match slow.next().await {
            Event::LinkUp { .. } => links.push("up"),
            Event::LinkDown { .. } => links.push("down"),
            _ => {}
        }
    }
    assert_eq!(links, ["up", "down"]);
}

/// CPU starvation slows handshakes. The dial attempt timeout must not abort one after the peer has
/// responded.
#[tokio::test]
async fn a_slow_handshake_outlasts_the_dial_attempt_timeout() {
    let authority = authority();
    let b = Member::start(&authority, &agent("b")).await;
    let downstream = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let relay_address = downstream.local_addr().unwrap();
    let mut tasks = JoinSet::new();
    // The first response arrives after 1 s, and the handshake completes after 2 s.
    tasks.spawn(delaying_relay(
        downstream,
        b.address(),
        Duration::from_millis(500),
    ));
    let short_timeout = Config {
        dial_attempt_timeout: Duration::from_millis(1_700),
        ..config(&agent("a"))
    };
    let credentials = credentials(&authority, &agent("a"), &[&authority]);
    let a = Member::with(short_timeout, credentials).await;
    until("the link is up", || {
        a.transport.dial(&b.identity, &[relay_address]);
        a.transport.links() == 1
    })
    .await;
}

/// Relays UDP packets between `downstream` and `to`, and delays each one by `delay`.
async fn delaying_relay(downstream: UdpSocket, to: SocketAddr, delay: Duration) {
    let upstream = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let (downstream, mut from) = (Arc::new(downstream), to);
    let (mut from_client, mut from_server) = ([0; 2_048], [0; 2_048]);
    let mut in_flight = JoinSet::new();
    loop {
        let (socket, packet, to) = tokio::select! {
            Ok((len, client)) = downstream.recv_from(&mut from_client) => {
                from = client;
                (upstream.clone(), from_client[..len].to_vec(), to)
            }
            Ok((len, _)) = upstream.recv_from(&mut from_server) => {
                (downstream.clone(), from_server[..len].to_vec(), from)
            }
        };
        in_flight.spawn(async move {
            sleep(delay).await;
            socket.send_to(&packet, to).await.unwrap();
        });
    }
}

/// Scenario 19: after a zone outage, an aggregator must reach live members while it dials thousands
/// of dead ones.
#[tokio::test]
async fn dials_to_a_thousand_dead_members_do_not_block_a_live_one() {
    let authority = authority();
    // Its handshake shares one thread with the thousand dials.
    let patient = Config {
        handshake_timeout: swimlet_fixtures::transport::DEADLINE,
        ..config(&agent("living"))
    };
    let alive = start_on(patient, &authority).await;
    let aggregator = identity("spiffe://test/aggregator/agg-0");
    let config = Config {
        dial_attempt_timeout: swimlet_fixtures::transport::DEADLINE,
        ..config(&aggregator)
    };
    let credentials = credentials(&authority, &aggregator, &[&authority]);
    let mut leader = Member::with(config, credentials).await;
    // This socket is never read.
    let unresponsive = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    for dead in 0..1_000 {
        let dead = agent(&format!("dead-{dead}"));
        leader
            .transport
            .dial(&dead, &[unresponsive.local_addr().unwrap()]);
    }
    leader.dial(&alive);
    let first = leader
        .wait(|event| match event {
            Event::LinkUp { peer, .. } => Some(Ok(peer)),
            Event::DialFailed { reason, .. } => Some(Err(reason)),
            _ => None,
        })
        .await;
    assert_eq!(first, Ok(alive.identity.clone()));
}
