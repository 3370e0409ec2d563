//! Which members verify a node, and which zones must confirm its failure.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_protocol::{MemberKey, Zone};

use crate::constants::{OBSERVERS_ASKED_MAX, OBSERVERS_INSIDE};
use crate::evidence::state::Node;
use crate::evidence::world::World;
use crate::facts::view::View;

/// Chooses the verifiers of one round: observers from other zones first, one from the node's own
/// zone, and every aggregator.
///
/// The observers that were asked longest ago come first. A frozen verifier then spoils only one
/// round, and the only observer that still reaches the node gets its turn in time.
pub(crate) fn choose(world: &World, node: &Node, turn: usize) -> Vec<MemberKey> {
    let mut outside: BTreeMap<Zone, Vec<MemberKey>> = BTreeMap::new();
    let mut inside = Vec::new();
    for key in candidates(world, node) {
        let verifier = world.nodes.by_key(key);
        let zone = verifier
            .map(|host| host.seen.zone.clone())
            .unwrap_or_default();
        if zone == node.seen.zone {
            inside.push(key);
        } else {
            outside.entry(zone).or_default().push(key);
        }
    }
    let asked = |key: &MemberKey| node.suspicion.as_ref()?.asked_last(*key);
    let in_turn = |keys: &mut Vec<MemberKey>| {
        // The rotation breaks ties differently in each round.
        rotate(keys, turn);
        keys.sort_by_key(asked);
    };
    in_turn(&mut inside);
    let mut outside: Vec<Vec<MemberKey>> = outside.into_values().collect();
    outside.iter_mut().for_each(in_turn);
    // If there are more zones than verifiers, the zones take turns too.
    rotate(&mut outside, turn);
    outside.sort_by_key(|zone| zone.last().and_then(asked));
    let mut chosen = round_robin(outside, OBSERVERS_ASKED_MAX - OBSERVERS_INSIDE);
    let room = OBSERVERS_ASKED_MAX - chosen.len();
    chosen.extend(inside.into_iter().take(room));
    chosen.extend(aggregators(world, node));
    chosen
}

/// Returns how many hosts can still verify a node, if its observers are known and some have failed too.
pub(crate) fn surviving_hosts(world: &World, node: &Node) -> Option<usize> {
    let mut listed = node.observers.members.iter();
    let has_failed = |key: &MemberKey| world.host_node(*key).and_then(Node::confirmed_at).is_some();
    if node.observers.is_stale || !listed.any(has_failed) {
        return None;
    }
    let verifiers = candidates(world, node).into_iter();
    let verifiers = verifiers.chain(aggregators(world, node));
    Some(BTreeSet::from_iter(verifiers.filter_map(|key| world.host_of(key))).len())
}

/// The zones that must confirm a node's failure during a mass failure: those with a possible
/// verifier, and those with a silent observer or aggregator that may be alive. Such a member may be
/// cut off from the leader only, and still reach the node.
pub(crate) fn voting_zones(
    view: &View<'_>,
    node: &Node,
    may_be_alive: impl Fn(&Node) -> bool,
) -> BTreeSet<Zone> {
    let world = view.world;
    let mut zones: BTreeSet<Zone> = candidates(world, node)
        .into_iter()
        .chain(aggregators(world, node))
        .filter_map(|verifier| world.host_node(verifier))
        .map(|host| host.seen.zone.clone())
        .collect();
    let members = observers(node).chain(world.aggregators.keys().copied());
    let hosts = members.filter_map(|member| world.host_node(member));
    let lost = view
        .leadership
        .lost_hosts()
        .filter_map(|host| world.nodes.get(host));
    for host in hosts.chain(lost.filter(|host| host.is_missed())) {
        let zone = &host.seen.zone;
        // The assessment is expensive, so it comes last.
        if *zone != node.seen.zone && !zones.contains(zone) && may_be_alive(host) {
            zones.insert(zone.clone());
        }
    }
    zones.retain(|zone| !zone.is_unknown());
    zones
}

/// Rotates a list of any length to begin at `start`.
pub(crate) fn rotate<T>(items: &mut [T], start: usize) {
    if !items.is_empty() {
        let start = start % items.len();
        items.rotate_left(start);
    }
}

/// The agents that can verify a node.
fn candidates(world: &World, node: &Node) -> BTreeSet<MemberKey> {
    let is_up = |agent: &Node| agent.confirmed_at().is_none() && !agent.contact.has_left();
    let can_verify = |key: &MemberKey| world.nodes.by_key(*key).is_some_and(is_up);
    observers(node).filter(can_verify).collect()
}

/// The members that have or had a path to a node: its current observers, its former ones during the
/// suspicion, and its accusers. A member that the mesh declared down is no longer an observer, but may be
/// the only one that reaches the node.
fn observers(node: &Node) -> impl Iterator<Item = MemberKey> + '_ {
    let of_suspicion = node.suspicion.iter().flat_map(|suspicion| {
        let accusers = suspicion.accusers().map(|(accuser, _)| accuser);
        accusers.chain(suspicion.asked())
    });
    let observers = node.observers.members.iter().copied().chain(of_suspicion);
    observers.filter(|key| *key != node.seen.key)
}

/// The aggregators that can verify a node: not those on its own host or on a silent one.
fn aggregators(world: &World, node: &Node) -> impl Iterator<Item = MemberKey> {
    let keys = world.aggregators.keys().copied();
    keys.filter(move |key| world.accusing_host(*key, node).is_some())
}

/// Takes one verifier from each zone, then a second from each, up to `max`.
fn round_robin(mut zones: Vec<Vec<MemberKey>>, max: usize) -> Vec<MemberKey> {
    let mut chosen = Vec::new();
    while chosen.len() < max && !zones.is_empty() {
        for keys in &mut zones {
            if chosen.len() < max && !keys.is_empty() {
                chosen.push(keys.remove(0));
            }
        }
        zones.retain(|keys| !keys.is_empty());
    }
    chosen
}
