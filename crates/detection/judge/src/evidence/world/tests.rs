//! Who owns a kubelet address, what the census counts, and when there is a quorum.

use super::*;
use crate::ReadyStatus;
use crate::tests::{at, each_prevents, node, with};

/// The nodes 0 to 2, whose agents were heard at 0 s.
fn cluster() -> World {
    let mut world = World::default();
    for number in 0..3 {
        world.nodes.insert(node(number));
    }
    world
}

fn member(world: &mut World, number: u64) -> &mut Node {
    world.nodes.by_key_mut(MemberKey(number)).unwrap()
}

/// The nodes 0 and 1 list the same address.
fn shared_address() -> World {
    let mut world = cluster();
    for number in 0..2 {
        let seen = &mut member(&mut world, number).seen;
        seen.addresses = vec![[192, 0, 2, 1].into()];
        let seen = seen.clone();
        world.add_sockets(&seen);
    }
    world
}

#[test]
fn a_shared_address_belongs_to_a_node_only_if_the_other_is_unknown_and_was_heard_earlier() {
    let mut world = shared_address();
    member(&mut world, 0).contact.hear(at(10));
    member(&mut world, 1).set_status(ReadyStatus::Unknown);
    each_prevents(
        &world,
        |world| {
            let owner = world.nodes.by_key(MemberKey(0)).unwrap();
            world.owns(owner, owner.seen.kubelets().next().unwrap())
        },
        &[
            |world| member(world, 1).set_status(ReadyStatus::True),
            |world| member(world, 1).contact.hear(at(10)),
            |world| member(world, 0).set_unheard(),
        ],
    );
}

#[test]
fn a_tls_answer_is_void_once_a_new_node_lists_its_address() {
    let mut world = shared_address();
    let suspicion = member(&mut world, 0).open_suspicion(at(5));
    suspicion.record_packet(at(9), at(9), crate::interface::table::Port::AnswersTls);
    let mut new = member(&mut world, 0).seen.clone();
    let answered = |new: &NodeSeen| {
        let mut world = world.clone();
        world.discard_tls_answers(new);
        member(&mut world, 0).open_suspicion(at(10)).host_answered()
    };
    assert!(!answered(&new));
    new.addresses.clear();
    assert!(answered(&new));
}

#[test]
fn an_address_is_forgotten_with_the_last_node_that_lists_it() {
    let mut world = shared_address();
    for (number, remaining) in [(0, 1), (1, 0)] {
        world.remove_sockets(world.nodes.slot_by_key(MemberKey(number)).unwrap());
        assert_eq!(world.sockets.len(), remaining);
    }
}

#[test]
fn an_agent_that_left_counts_towards_the_quorum_only_for_a_while() {
    let world = with(&cluster(), |world| member(world, 0).contact.leave(at(10)));
    for (time, population) in [(310, 3), (311, 2)] {
        let census = world.census(at(time), 3);
        assert_eq!(census.population(), population);
        assert_eq!((census.left, census.seen.of), (1, 2));
    }
}

#[test]
fn an_aggregator_is_a_witness_unless_its_host_is_confirmed_silent() {
    let mut world = cluster();
    let aggregator = world.aggregators.entry(MemberKey(99)).or_default();
    aggregator.host = Some(node(0).name().clone());
    // No agent was heard recently, so only the aggregator can be a witness.
    each_prevents(
        &world,
        |world| world.census(at(100), 3).hosts.len() == 1,
        &[|world| member(world, 0).confirm(99)],
    );
}

/// Whether there is a quorum at 100 s for a failure at 90 s. The previous census counted 400 nodes,
/// so the ranks below 200 are polled. Those below `fresh` have just answered, and those below
/// `heard` have answered since the failure.
fn has_quorum(ranks: impl Iterator<Item = u64>, fresh: u64, heard: u64) -> bool {
    let mut world = World::default();
    for rank in ranks {
        let mut peer = node(rank * (u64::MAX / 400 + 1));
        peer.contact.hear(at(80));
        if rank < heard {
            let time = if rank < fresh { 100 } else { 95 };
            peer.contact.record_reply(at(time));
        }
        world.nodes.insert(peer);
    }
    world.census(at(100), 400).has_quorum(at(90), at(100))
}

#[test]
fn a_narrow_majority_of_the_sample_also_needs_a_majority_of_all_nodes() {
    for (fresh, heard, expected) in [
        (122, 122, true),
        (121, 200, false),
        (101, 201, true),
        (100, 400, false),
    ] {
        let found = has_quorum(0..400, fresh, heard);
        assert_eq!(found, expected, "{fresh} fresh, {heard} heard");
    }
}

#[test]
fn a_cluster_that_has_shrunk_to_the_sample_size_counts_only_fresh_answers() {
    assert!(!has_quorum((0..400).step_by(2), 102, 400));
}
