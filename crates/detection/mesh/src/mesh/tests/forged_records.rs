//! Records forged by a compromised member: members that do not exist, and newer generations of real
//! ones.

use swimlet_protocol::{
    Bounded, Frame, Generation, Incarnation, MemberRecord, MemberState, Role, Update,
};

use super::net::{Net, address};
use super::scenarios::{accusers, false_positives};
use super::{SECOND, observer_count};
use crate::constants::{ACCUSERS_MIN, INBOUND_MIN};

/// Gossips these records from `liar` to all other running members.
fn gossip_records(net: &mut Net, liar: usize, records: &[MemberRecord]) {
    for batch in records.chunks(10) {
        let joined = batch.iter().map(|record| Update::Joined {
            record: record.clone().into(),
            incarnation: Incarnation(0),
        });
        let frame = Frame::Gossip(Bounded::fill(&mut joined.into_iter()));
        for to in net.living().into_iter().filter(|&to| to != liar) {
            net.forge(liar, to, frame.clone());
        }
    }
}

/// A member's own record, sent over its link, overrides a generation that a third party reports.
#[test]
fn forged_generations_do_not_replace_real_ones() {
    let mut net = Net::formed(61, 3, 20);
    let (since, liar) = (net.now, 9);
    for round in 1..=10 {
        let others = net.nodes.iter().enumerate().filter(|(i, _)| *i != liar);
        let later = others.map(|(_, node)| MemberRecord {
            generation: Generation(node.record.generation.0 + round * 1_000),
            addresses: Bounded::fill(&mut [address(999)].into_iter()),
            ..node.record.clone()
        });
        let later: Vec<_> = later.collect();
        gossip_records(&mut net, liar, &later);
        net.run(SECOND);
    }
    net.run(60 * SECOND);
    assert_eq!(false_positives(&net, since, &[]), []);
    for i in net.living() {
        for about in net.living().into_iter().filter(|&about| about != i) {
            let member = net.nodes[i].mesh.member(net.key(about)).unwrap();
            let known = &net.nodes[about].record;
            assert_eq!(member.record.generation, known.generation, "{about} at {i}");
            assert_eq!(member.state, MemberState::Alive, "{about} at {i}");
        }
    }
}

/// Forged members outnumber real ones about ten to one, and never answer. The real ones must keep
/// enough observers for a crash to be detected.
#[test]
fn forged_members_do_not_prevent_failure_detection() {
    let mut net = Net::formed(62, 3, 20);
    let (since, liar) = (net.now, 9);
    let forged = (0..200).map(|i| MemberRecord {
        role: if i % 10 == 0 {
            Role::Aggregator
        } else {
            Role::Agent
        },
        name: format!("invented-{i}").parse().unwrap(),
        addresses: Bounded::fill(&mut [address(1_000 + i)].into_iter()),
        ..net.nodes[liar].record.clone()
    });
    let forged: Vec<_> = forged.collect();
    gossip_records(&mut net, liar, &forged);
    net.run(120 * SECOND);
    let real: Vec<_> = net.living().iter().map(|&i| net.key(i)).collect();
    let downs = false_positives(&net, since, &[]);
    assert!(!downs.iter().any(|(_, _, key)| real.contains(key)));
    for i in net.living() {
        assert!(observer_count(&net, i) >= INBOUND_MIN, "{i}");
    }
    let since = net.now;
    net.kill(12);
    let detected = net.run_until(10 * SECOND, |net| accusers(net, since, 12) >= ACCUSERS_MIN);
    assert!(detected, "{} accusers", accusers(&net, since, 12));
}
