//! The limits on Lease reads, and the fallback's intervals.

use super::*;
use crate::Verdict;
use crate::constants::LEASE_READ_TIMEOUT;
use crate::tests::{at, each_prevents, node, queued, secs, with};

fn request(reads: &mut LeaseReads, node: &mut Node) -> bool {
    reads.request(at(0), node, secs(1), &mut Outbox::default())
}

fn with_budget() -> LeaseReads {
    let mut reads = LeaseReads::default();
    reads.renew_budget(at(0), &Nodes::default());
    reads
}

#[test]
fn a_marked_nodes_lease_is_not_read() {
    each_prevents(
        &node(0),
        |node| request(&mut LeaseReads::default(), &mut node.clone()),
        &[|node| node.marks.decide(queued(Verdict::Unreachable))],
    );
}

#[test]
fn at_the_limit_a_read_waits_until_another_ends() {
    let endings: [fn(&mut LeaseReads, &mut Node); 3] = [
        |reads, node| reads.complete(at(1), node, LeaseRead::None),
        |reads, node| reads.expire(at(0) + LEASE_READ_TIMEOUT, node),
        |reads, node| reads.release(node),
    ];
    for end in endings {
        let (mut reads, mut nodes) = (LeaseReads::default(), vec![node(0); LEASE_READS_MAX]);
        assert!(nodes.iter_mut().all(|node| request(&mut reads, node)));
        assert!(!request(&mut reads, &mut node(1)));
        assert_eq!(reads.postponed, 1);
        end(&mut reads, &mut nodes[0]);
        assert!(request(&mut reads, &mut node(1)));
        assert!(!request(&mut reads, &mut node(2)));
    }
}

#[test]
fn a_late_leader_of_few_nodes_reads_fewer_leases_at_once_but_never_none() {
    let limit = |nodes, late_ms| {
        let (mut reads, mut delay) = (LeaseReads::default(), Delay::default());
        delay.record(at(0), Duration::from_millis(late_ms));
        reads.set_limit(at(0), nodes, delay);
        (0..100)
            .take_while(|_| request(&mut reads, &mut node(0)))
            .count()
    };
    assert_eq!([0, 20, 1_000].map(|late| limit(3, late)), [64, 32, 2]);
    assert_eq!([500, 5_000].map(|nodes| limit(nodes, 1_000)), [10, 64]);
}

#[test]
fn no_read_is_queued_behind_a_slow_api_server() {
    let limit = |took, read, later| {
        let (mut reads, mut first) = (LeaseReads::default(), node(0));
        request(&mut reads, &mut first);
        reads.complete(at(took), &mut first, read);
        reads.set_limit(at(took + later), 3, Delay::default());
        (0..100)
            .take_while(|_| request(&mut reads, &mut node(0)))
            .count()
    };
    assert_eq!(limit(3, LeaseRead::None, 0), 16);
    assert_eq!(limit(2, LeaseRead::None, 0), 64);
    assert_eq!(limit(3, LeaseRead::Failed, 0), 64);
    assert_eq!(limit(3, LeaseRead::None, 25), 64);
}

#[test]
fn the_fallback_keeps_to_its_budget_and_its_share_of_the_reads_in_flight() {
    let budget = 2 * HEARTBEAT_LOOKS_PER_SECOND as usize;
    for (completes, limit) in [(true, budget), (false, HEARTBEAT_READS_MAX)] {
        let (mut reads, mut requested) = (with_budget(), 0);
        for mut node in (0..30).map(node) {
            let is_read = reads.request_for_fallback(at(0), &mut node, &mut Outbox::default());
            requested += usize::from(is_read);
            if completes {
                reads.complete(at(0), &mut node, LeaseRead::None);
            }
        }
        assert_eq!(requested, limit);
    }
}

#[test]
fn the_fallbacks_share_shrinks_with_the_limit() {
    let mut reads = with_budget();
    reads.slow_read_at = Some(at(0));
    reads.set_limit(at(0), 3, Delay::default());
    let is_read = |number: &u64| {
        reads.request_for_fallback(at(0), &mut node(*number), &mut Outbox::default())
    };
    assert_eq!((0..30).filter(is_read).count(), 4);
}

#[test]
fn the_fallback_reads_a_stopped_lease_most_often_and_a_regular_one_least() {
    let new = with(&node(0), |node| node.read_lease(30, 0));
    let stopped = with(&node(0), |node| {
        node.read_lease(0, 0);
        node.read_lease(30, 0);
    });
    let regular = with(&node(0), |node| {
        (1..=3).for_each(|renewal| node.read_lease(10 * renewal, renewal));
    });
    for (node, interval) in [
        (stopped, LEASE_READ_INTERVAL),
        (new, HEARTBEAT_LOOK_FIRST),
        (regular, HEARTBEAT_LOOK),
    ] {
        let is_read = [at(29), at(30)].map(|since| {
            let (mut node, mut outbox) = (node.clone(), Outbox::default());
            with_budget().request_for_fallback(since + interval, &mut node, &mut outbox)
        });
        assert_eq!(is_read, [false, true], "{interval:?}");
    }
}
