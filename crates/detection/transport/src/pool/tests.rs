use std::cell::Cell;
use std::rc::Rc;

use super::*;

/// A numbered connection with a flag that says whether it is open.
#[derive(Clone, Debug)]
struct Fake(u32, Rc<Cell<bool>>);

impl PooledConnection for Fake {
    fn is_open(&self) -> bool {
        self.1.get()
    }
}

fn fake(number: u32) -> Fake {
    Fake(number, Rc::new(Cell::new(true)))
}

fn agent(name: &str) -> Identity {
    format!("spiffe://test/node/{name}").parse().unwrap()
}

/// Two members, the one with the smaller key first.
fn ordered() -> (Identity, Identity) {
    let (a, b) = (agent("a"), agent("b"));
    if a.key() < b.key() { (a, b) } else { (b, a) }
}

fn expect_up(inserted: Inserted<Fake>) -> LinkId {
    match inserted {
        Inserted::Up(id) => id,
        other => panic!("{other:?}"),
    }
}

fn expect_duplicate(inserted: Inserted<Fake>) -> (LinkId, LinkId) {
    match inserted {
        Inserted::Duplicate { id, older, .. } => (older.id, id),
        other => panic!("{other:?}"),
    }
}

/// The choice must not depend on the order in which the connections arrived.
#[test]
fn both_sides_keep_the_same_connection_after_simultaneous_dials() {
    let (small, large) = ordered();
    const BY_SMALL: u32 = 1;
    const BY_LARGE: u32 = 2;
    for by_small_first in [true, false] {
        for (own, peer) in [(&small, &large), (&large, &small)] {
            let mut pool = Pool::new(own.key(), 8);
            let mut arrivals = [(BY_SMALL, own == &small), (BY_LARGE, own == &large)];
            if !by_small_first {
                arrivals.reverse();
            }
            let [(first, first_dialled), (second, second_dialled)] = arrivals;
            expect_up(pool.insert(peer, fake(first), first_dialled));
            let (older, newer) = expect_duplicate(pool.insert(peer, fake(second), second_dialled));
            let loser = pool
                .resolve_duplicate(peer.key(), older, newer, true)
                .unwrap();
            assert_eq!(loser.0, BY_LARGE, "at {own}");
            assert_eq!(pool.current(peer.key()).unwrap().0, BY_SMALL);
            assert_eq!(pool.len(), 1);
        }
    }
}

/// Otherwise a restarted peer would be cut off.
#[test]
fn a_dead_older_connection_is_closed_even_if_preferred() {
    let (small, large) = ordered();
    let mut pool = Pool::new(small.key(), 8);
    expect_up(pool.insert(&large, fake(1), true));
    let (older, newer) = expect_duplicate(pool.insert(&large, fake(2), false));
    let loser = pool
        .resolve_duplicate(large.key(), older, newer, false)
        .unwrap();
    assert_eq!(loser.0, 1);
}

/// A member dials again only if it considers the first connection dead.
#[test]
fn the_newer_connection_is_kept_if_one_side_dialled_both() {
    let (small, large) = ordered();
    for dialled in [true, false] {
        let mut pool = Pool::new(small.key(), 8);
        expect_up(pool.insert(&large, fake(1), dialled));
        let (older, newer) = expect_duplicate(pool.insert(&large, fake(2), dialled));
        let loser = pool
            .resolve_duplicate(large.key(), older, newer, true)
            .unwrap();
        assert_eq!(loser.0, 1);
    }
}

/// Traffic moves to the remaining connection immediately.
#[test]
fn closing_a_duplicate_link_emits_no_event() {
    let (small, large) = ordered();
    let mut pool = Pool::new(small.key(), 8);
    let first = fake(1);
    expect_up(pool.insert(&large, first.clone(), true));
    let second = fake(2);
    let (older, newer) = expect_duplicate(pool.insert(&large, second.clone(), false));
    assert_eq!(pool.current(large.key()).unwrap().0, 2);
    second.1.set(false);
    assert_eq!(pool.current(large.key()).unwrap().0, 1);
    assert_eq!(pool.remove(large.key(), newer), Removed::NoEvent);
    assert_eq!(pool.remove(large.key(), newer), Removed::NoEvent);
    assert_eq!(pool.remove(large.key(), older), Removed::Last);
    assert_eq!(pool.len(), 0);
}

/// The old connection is reported down before the new one is reported up, so removing it later
/// emits no event.
#[test]
fn a_new_connection_replaces_a_closed_one() {
    let (small, large) = ordered();
    let mut pool = Pool::new(small.key(), 8);
    let first = fake(1);
    let first_id = expect_up(pool.insert(&large, first.clone(), true));
    first.1.set(false);
    assert!(pool.current(large.key()).is_none());
    match pool.insert(&large, fake(2), true) {
        Inserted::Replaced { dead, .. } => assert_eq!(dead.0, 1),
        other => panic!("{other:?}"),
    }
    assert_eq!(pool.remove(large.key(), first_id), Removed::NoEvent);
    assert_eq!(pool.current(large.key()).unwrap().0, 2);
}

/// A peer has at most two connections, however often it dials. A full pool rejects new peers, but
/// lets existing ones reconnect.
#[test]
fn the_pool_limits_peers_and_connections_per_peer() {
    let (small, large) = ordered();
    let mut pool = Pool::new(small.key(), 1);
    expect_up(pool.insert(&large, fake(1), false));
    for number in 2..10 {
        match pool.insert(&large, fake(number), false) {
            Inserted::Duplicate { evicted, .. } => {
                assert_eq!(evicted.is_some(), number > 2);
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(pool.all(large.key()).len(), 2);
        assert_eq!(pool.current(large.key()).unwrap().0, number);
    }
    assert!(matches!(
        pool.insert(&agent("c"), fake(10), false),
        Inserted::Full
    ));
}
