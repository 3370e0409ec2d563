//! When accusations count, and when they expire, are refuted or are retracted.

use std::collections::BTreeSet;
use std::time::Duration;

use swimlet_protocol::{
    Bounded, Claim, Finding, Frame, Incarnation, MemberKey, MemberState, Role, Update,
};

use super::SECOND;
use super::net::Net;
use crate::constants::{ASK_ALL_MISSES, MISSING_INTERVAL, REPORT_FRESH};
use crate::{Event, Input};

fn missed(net: &Net, accuser: usize, subject: usize, age_ms: u32) -> Claim {
    Claim {
        accuser: net.key(accuser),
        subject: net.key(subject),
        generation: net.nodes[subject].record.generation,
        finding: Finding::Missed {
            silent_ms: 1_000,
            indirect: false,
        },
        age_ms,
        health: 0,
    }
}

/// Sends the first aggregator a claim against `subject` from each of three agents.
fn accuse(net: &mut Net, subject: usize, age_ms: u32) {
    for accuser in 7..10 {
        let claim = missed(net, accuser, subject, age_ms);
        let claims = Bounded::fill(&mut [claim].into_iter());
        net.forge(accuser, 0, Frame::Claims(claims));
    }
    net.run(Duration::from_millis(100));
}

#[test]
fn a_refutation_overrides_claims_observed_before_it() {
    let mut net = Net::formed(31, 3, 8);
    let (subject, since) = (6, net.now);
    let now = net.now;
    net.nodes[subject].mesh.refute(now, Incarnation(0));
    net.input(subject, Input::Wake);
    net.run(SECOND);
    let key = net.key(subject);
    let known = net.nodes[0].mesh.member(key).unwrap().incarnation;
    assert_eq!(known, Incarnation(1));
    accuse(&mut net, subject, 3_000);
    assert_eq!(net.claims(since), [], "older than the refutation");
    assert_eq!(net.state(0, subject), Some(MemberState::Alive));
    accuse(&mut net, subject, 0);
    assert_eq!(net.claims(since).len(), 9, "three at each aggregator");
    // Check the events, because an ack may have cleared the suspicion already.
    let suspected = net.events(since).any(|(_, node, event)| {
        node == 0
            && matches!(event, Event::StateChanged { key: about, to: MemberState::Suspect, .. } if *about == key)
    });
    assert!(suspected);
}

#[test]
fn a_claim_expires_by_its_age_not_its_arrival_time() {
    let mut net = Net::formed(32, 3, 60);
    // Pick a subject that the aggregator has never probed, so that no ack overrides the claims.
    let never_probed = |&i: &usize| net.nodes[0].mesh.last_contact(net.key(i)).is_none();
    let subject = (10..63).find(never_probed).unwrap();
    for accuser in 7..10 {
        let claim = missed(&net, accuser, subject, 8_000);
        net.input(
            0,
            Input::Frame {
                from: net.key(accuser),
                frame: Frame::Claims(Bounded::fill(&mut [claim].into_iter())),
            },
        );
    }
    assert_eq!(net.state(0, subject), Some(MemberState::Suspect));
    let expired = net.run_until(3 * SECOND, |net| {
        net.state(0, subject) == Some(MemberState::Alive)
    });
    assert!(expired, "the claims expire ten seconds after the miss");
}

#[test]
fn a_lost_retraction_is_repeated_and_reaches_every_aggregator() {
    let mut net = Net::formed(33, 3, 17);
    let (subject, since) = (9, net.now);
    let others: Vec<_> = (0..20).filter(|&i| i != subject).collect();
    net.drop_datagrams(&[subject], &others);
    net.run(3 * SECOND);
    let key = net.key(subject);
    let accusers: BTreeSet<_> = net
        .claims(since)
        .into_iter()
        .map(|(_, claim)| claim.accuser)
        .filter(|accuser| (3..20).any(|i| net.key(i) == *accuser))
        .collect();
    assert!(accusers.len() >= 3, "{accusers:?}");
    // The subject recovers while all datagrams between agents and aggregators are lost.
    net.datagrams_blocked.clear();
    let agents: Vec<_> = (3..20).collect();
    net.drop_datagrams(&agents, &[0, 1, 2]);
    let answered = |net: &Net| (3..20).all(|i| !net.nodes[i].mesh.prober.has_reported(key));
    assert!(net.run_until(5 * SECOND, answered));
    net.run(Duration::from_millis(200));
    net.datagrams_blocked.clear();
    let retracted_at = |net: &Net, aggregator: usize| -> BTreeSet<MemberKey> {
        let own = net.events(since).filter(|&(_, i, _)| i == aggregator);
        let retractor = |event: &Event| match event {
            Event::Claim(claim) if claim.finding == Finding::Answered => Some(claim.accuser),
            _ => None,
        };
        own.filter_map(|(_, _, event)| retractor(event)).collect()
    };
    let all = |net: &Net| (0..3).all(|i| retracted_at(net, i).is_superset(&accusers));
    assert!(
        net.run_until(5 * SECOND, all),
        "{:?}",
        retracted_at(&net, 0)
    );
}

#[test]
fn an_agent_replaces_a_home_aggregator_that_is_linked_but_never_acks() {
    // The silent aggregator is not a seed, because a sync stream would prove that the path works.
    let mut net = Net::with_seeds(34, 1);
    for _ in 0..3 {
        net.add(Role::Aggregator);
    }
    net.run(10 * SECOND);
    for _ in 0..8 {
        let agent = net.add(Role::Agent);
        net.drop_datagrams(&[2], &[agent]);
    }
    let (silent, agents) = (net.key(2), 3..11);
    let homes = |net: &Net| -> Vec<_> {
        agents
            .clone()
            .map(|i| net.nodes[i].mesh.home.get())
            .collect()
    };
    let chosen = net.run_until(10 * SECOND, |net| {
        homes(net).iter().all(Option::is_some) && homes(net).contains(&Some(silent))
    });
    assert!(chosen, "an agent chose the silent aggregator as its home");
    let switched = net.run_until(10 * SECOND, |net| {
        homes(net)
            .iter()
            .all(|home| home.is_some_and(|home| home != silent))
    });
    assert!(switched, "{:?}", homes(&net));
}

/// Two of an observer's three subjects crash. Each counts as an observer of the other, so the mesh
/// never has enough accusers to declare either Down. The judge must decide, and needs fresh claims.
#[test]
fn an_observer_keeps_reporting_while_most_of_its_subjects_are_dead() {
    let mut net = Net::formed(35, 1, 3);
    let (observer, dead) = (net.key(1), [2, 3]);
    for i in dead {
        net.kill(i);
    }
    net.run(MISSING_INTERVAL * (ASK_ALL_MISSES + 2) + REPORT_FRESH);
    for _ in 0..5 {
        let since = net.now;
        net.run(3 * SECOND);
        for i in dead {
            let claims = net.claims(since);
            let about = |claim: &Claim| claim.accuser == observer && claim.subject == net.key(i);
            assert!(claims.iter().any(|(_, claim)| about(claim)), "{claims:?}");
        }
    }
}

#[test]
fn one_missed_probe_causes_no_suspicion_even_without_linked_co_observers() {
    let mut net = Net::formed(36, 0, 100);
    // Finds a subject for which the observer has no link to any co-observer.
    let subject_without_helpers = |observer: usize| {
        let mesh = &net.nodes[observer].mesh;
        let has_no_helper = |subject: &MemberKey| {
            let others = mesh.table.observers_of(*subject);
            !others.iter().any(|&key| mesh.links.is_up(key))
        };
        mesh.subjects().into_iter().find(has_no_helper)
    };
    let pairs: Vec<_> = (0..100)
        .filter_map(|observer| Some((observer, subject_without_helpers(observer)?)))
        .take(3)
        .collect();
    assert!(!pairs.is_empty());
    net.handshake = Duration::from_millis(300);
    for (observer, key) in pairs {
        let subject = (0..100).find(|&i| net.key(i) == key).unwrap();
        let since = net.now;
        net.datagrams_blocked.insert((subject, observer));
        let missed = net.run_until(15 * SECOND, |net| {
            net.events(since)
                .any(|(_, i, event)| i == observer && matches!(event, Event::Missed { .. }))
        });
        assert!(missed);
        net.datagrams_blocked.clear();
        net.run(5 * SECOND);
        let suspected = net
            .events(since)
            .find(|(_, _, event)| matches!(event, Event::StateChanged { .. }));
        assert!(suspected.is_none(), "{suspected:?}");
        assert_eq!(net.nodes[observer].mesh.stats().claims_queue, 0);
    }
}

#[test]
fn a_higher_incarnation_does_not_revive_a_member_that_left() {
    let mut net = Net::formed(37, 3, 8);
    net.input(6, Input::Leave);
    net.run(SECOND);
    net.kill(6);
    net.run(5 * SECOND);
    let key = net.key(6);
    let since = |net: &Net, i: usize| net.nodes[i].mesh.member(key).unwrap().since;
    let before: Vec<_> = net.living().iter().map(|&i| since(&net, i)).collect();
    for round in 1..=3 {
        let alive = Update::Changed {
            subject: key,
            generation: net.nodes[6].record.generation,
            incarnation: Incarnation(round),
            state: MemberState::Alive,
            by: key,
        };
        // The sender is an aggregator, whose updates need no confirmation.
        for to in [1, 4, 5] {
            let updates = Bounded::fill(&mut [alive.clone()].into_iter());
            net.forge(0, to, Frame::Gossip(updates));
        }
        net.run(SECOND);
    }
    let after: Vec<_> = net.living().iter().map(|&i| since(&net, i)).collect();
    assert_eq!(before, after);
    for i in net.living() {
        let member = net.nodes[i].mesh.member(key).unwrap();
        assert_eq!(
            (member.state, member.incarnation),
            (MemberState::Left, Incarnation(0))
        );
    }
}
