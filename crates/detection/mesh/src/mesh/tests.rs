use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::{
    Bounded, Check, Claim, Finding, Frame, Generation, Incarnation, Leave, MemberKey, MemberState,
    Moment, ProbeOutcome, ProbeReport, ProbeRequest, Role, SelfReport, SyncMember, SyncPart,
    Update, Verify,
};

use self::net::Net;
use crate::anti_entropy::Response;
use crate::constants::{
    ACCUSERS_MIN, KEEP_INTERVAL, NEVER_REACHED_AFTER, OBSERVERS, PROBE_INTERVAL, PROBE_LATE,
    PROBE_TIMEOUT,
};
use crate::{Event, Input};

mod accusations;
mod broadcasts;
mod detection;
mod forged_records;
mod net;
mod restarts;
mod scenarios;
mod steady_state;
mod updates;

const SECOND: Duration = Duration::from_secs(1);

/// Asserts that all members see each other as Alive, and that no probe was missed, no claim was
/// made and no state changed from `since` on.
fn assert_quiet(net: &Net, since: Moment) {
    for i in net.living() {
        assert_eq!(net.disagreeing(i, MemberState::Alive), [0; 0], "about {i}");
    }
    assert_eq!(net.claims(since), []);
    let changed: Vec<_> = net
        .events(since)
        .filter(|(_, _, event)| matches!(event, Event::StateChanged { .. } | Event::Missed { .. }))
        .collect();
    assert!(changed.is_empty(), "{changed:?}");
}

#[test]
fn meshes_of_all_sizes_form_without_misses_or_claims() {
    for (aggregators, agents) in [(0, 2), (1, 1), (0, 3), (3, 8), (3, 17), (3, 60)] {
        let mut net = Net::formed(1, aggregators, agents);
        let formed = net.now;
        net.run(60 * SECOND);
        assert_quiet(&net, formed);
        for node in &net.nodes {
            let stats = node.mesh.stats();
            assert_eq!(stats.members as usize, aggregators + agents - 1);
            assert_eq!(
                (stats.news_queue, stats.claims_queue, stats.dropped_outputs),
                (0, 0, 0)
            );
            assert_eq!(node.mesh.health(), 0);
        }
    }
}

#[test]
fn a_small_mesh_forms_within_seconds() {
    let mut net = Net::formed(2, 3, 0);
    for _ in 0..8 {
        net.add(Role::Agent);
    }
    let formed = net.run_until(8 * SECOND, |net| {
        net.nodes
            .iter()
            .all(|node| node.mesh.stats().members == 10 && node.mesh.subjects().len() == 10)
    });
    assert!(formed);
}

/// After an outage in a small mesh, the link to a seed may be up again before the join starts.
#[test]
fn a_join_through_an_already_linked_seed_completes() {
    let mut net = Net::formed(8, 1, 5);
    let (now, seed) = (net.now, net.key(0));
    let mesh = &mut net.nodes[2].mesh;
    mesh.joins.restart(now, &mut mesh.rt.timers);
    mesh.join(now);
    let part = SyncPart {
        members: Bounded::default(),
        more: false,
    };
    mesh.on_sync_part(now, seed, part);
    assert!(mesh.joins.is_joined());
}

/// Scenario 6: a compromised member reports every other member as failed, with every frame type
/// that can.
#[test]
fn false_accusations_from_one_member_change_no_state() {
    let mut net = Net::formed(7, 3, 20);
    let since = net.now;
    let liar = 5;
    for _ in 0..20 {
        for about in (0..net.nodes.len()).filter(|&about| about != liar) {
            let record = net.nodes[about].record.clone();
            let (subject, by) = (net.key(about), net.key(liar));
            let lies = [MemberState::Suspect, MemberState::Down, MemberState::Left].map(|state| {
                Update::Changed {
                    subject,
                    generation: record.generation,
                    incarnation: Incarnation(0),
                    state,
                    by,
                }
            });
            let claim = |accuser| Claim {
                accuser,
                subject,
                generation: record.generation,
                finding: Finding::Missed {
                    silent_ms: 5_000,
                    indirect: false,
                },
                age_ms: 0,
                health: 0,
            };
            let impersonated = net.key((about + 1) % net.nodes.len());
            let request = ProbeRequest {
                seq: 1,
                subject,
                silent_ms: 5_000,
            };
            let frames = [
                Frame::Gossip(Bounded::fill(&mut lies.into_iter())),
                Frame::Claims(Bounded::fill(
                    &mut [claim(by), claim(impersonated)].into_iter(),
                )),
                Frame::ProbeRequest(request),
            ];
            for to in (0..net.nodes.len()).filter(|&to| to != liar) {
                for frame in &frames {
                    net.forge(liar, to, frame.clone());
                }
            }
        }
        net.run(SECOND);
    }
    let changed: Vec<_> = net
        .events(since)
        .filter(|(_, _, event)| matches!(event, Event::StateChanged { .. }))
        .collect();
    assert!(changed.is_empty(), "{changed:?}");
    let accusers: BTreeSet<_> = net
        .claims(since)
        .iter()
        .map(|(_, claim)| claim.accuser)
        .collect();
    assert_eq!(
        accusers,
        [net.key(liar)].into(),
        "claims in another member's name are dropped"
    );
    assert!(net.nodes[0].mesh.stats().dropped_role > 0);
}

/// Returns the number of running members that probe `node` as a subject.
fn observer_count(net: &Net, node: usize) -> usize {
    let key = net.key(node);
    let mut living = net.living();
    living.retain(|&i| net.nodes[i].mesh.subjects().contains(&key));
    living.len()
}

/// Scenario 17.
#[test]
fn a_partitioned_mesh_converges_after_the_partition_heals() {
    let mut net = Net::formed(13, 3, 17);
    let (left, right): (Vec<_>, Vec<_>) = (0..20).partition(|i| i % 2 == 0);
    net.partition(&left, &right);
    net.run(600 * SECOND);
    net.blocked.clear();
    let converged = net.run_until(120 * SECOND, |net| {
        (0..20).all(|i| net.disagreeing(i, MemberState::Alive).is_empty())
    });
    assert!(converged);
}

/// All aggregators restart at once and know no members. The agents find them at the seed addresses.
#[test]
fn agents_rejoin_after_all_aggregators_leave_and_restart() {
    let mut net = Net::formed(16, 3, 17);
    for aggregator in 0..3 {
        net.input(aggregator, Input::Leave);
        net.kill(aggregator);
    }
    net.run(10 * SECOND);
    for aggregator in 0..3 {
        net.restart(aggregator, Generation(1_800_000_000_000), aggregator);
    }
    let converged = net.run_until(40 * SECOND, |net| {
        (0..20).all(|i| net.disagreeing(i, MemberState::Alive).is_empty())
    });
    assert!(converged);
}

#[test]
fn a_self_report_reaches_each_aggregator_exactly_once() {
    let mut net = Net::formed(15, 3, 30);
    let since = net.now;
    let report = SelfReport {
        node: net.key(4),
        generation: net.nodes[4].record.generation,
        age_ms: 0,
        kubelet_healthz: Check::Passing,
        kubelet_port: Check::Failing,
        api: Check::Passing,
    };
    net.input(4, Input::SelfReport(report.clone()));
    net.run(2 * SECOND);
    for (aggregator, node) in net.nodes[..3].iter().enumerate() {
        let received: Vec<_> = node
            .events
            .iter()
            .filter_map(|(at, event)| match event {
                Event::Report(report) if *at >= since => Some(report),
                _ => None,
            })
            .collect();
        let [one] = received[..] else {
            panic!("{aggregator} received {received:?}");
        };
        assert_eq!(one.kubelet_port, Check::Failing);
        assert!(one.age_ms < 1_000);
    }
}

#[test]
fn a_bad_frame_changes_nothing_and_is_counted() {
    let mut net = Net::formed(19, 1, 4);
    let since = net.now;
    let report = |node| SelfReport {
        node,
        generation: Generation(0),
        age_ms: 0,
        kubelet_healthz: Check::Failing,
        kubelet_port: Check::Failing,
        api: Check::Failing,
    };
    let (other, liar, unknown_key) = (net.key(2), net.key(3), MemberKey(77));
    let mut future = net.nodes[2].record.clone();
    future.generation = Generation(u64::MAX);
    let future = Update::Joined {
        record: future.into(),
        incarnation: Incarnation(0),
    };
    let unknown = Update::Changed {
        subject: unknown_key,
        generation: Generation(0),
        incarnation: Incarnation(0),
        state: MemberState::Down,
        by: liar,
    };
    let leave = Leave {
        generation: Generation(5),
        incarnation: Incarnation(0),
    };
    for frame in [
        Frame::Reports(Bounded::fill(
            &mut [report(other), report(liar)].into_iter(),
        )),
        Frame::Gossip(Bounded::fill(&mut [future, unknown].into_iter())),
        Frame::ProbeRequest(ProbeRequest {
            seq: 0,
            subject: unknown_key,
            silent_ms: 0,
        }),
        Frame::ProbeReport(ProbeReport {
            seq: 0,
            subject: other,
            outcome: ProbeOutcome::NotReached,
        }),
        Frame::Leave(leave),
        Frame::Verify(Verify {
            round: 0,
            subjects: Bounded::new(),
        }),
    ] {
        net.forge(3, 0, frame);
    }
    net.run(5 * SECOND);
    assert_quiet(&net, since);
    let stats = net.nodes[0].mesh.stats();
    assert_eq!(stats.dropped_role, 1, "a self-report for another member");
    assert_eq!(
        stats.dropped_generation, 3,
        "a self-report, a record and a Leave"
    );
    assert_eq!(stats.dropped_unknown, 2);
    assert_eq!(stats.dropped_unasked, 2);
}

#[test]
fn equal_seeds_make_equal_runs() {
    let run = |seed| {
        let mut net = Net::with_seeds(seed, 3);
        net.trace = Some(DefaultHasher::new());
        net.loss = 0.1;
        for i in 0..14 {
            net.add(if i < 3 { Role::Aggregator } else { Role::Agent });
        }
        net.run(20 * SECOND);
        net.kill(5);
        net.run(20 * SECOND);
        net.trace.take().unwrap().finish()
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn a_mesh_of_three_hundred_forms_within_thirty_seconds() {
    let mut net = Net::formed(22, 3, 0);
    for _ in 0..297 {
        net.add(Role::Agent);
    }
    let formed = net.run_until(30 * SECOND, |net| {
        net.nodes
            .iter()
            .all(|node| node.mesh.stats().members == 299)
    });
    assert!(formed);
    net.run(30 * SECOND);
    let since = net.now;
    net.run(10 * SECOND);
    assert_eq!(net.claims(since), []);
    for node in &net.nodes {
        let stats = node.mesh.stats();
        assert!(stats.links >= stats.subjects, "{stats:?}");
    }
}

/// A mesh started from a [`Roster`](crate::Roster) behaves like one that formed by joins.
#[test]
fn a_mesh_started_from_a_roster_needs_no_joins_and_detects_a_crash() {
    let mut net = Net::from_roster(28, 3, 57);
    net.run(20 * SECOND);
    let since = net.now;
    net.run(20 * SECOND);
    assert_quiet(&net, since);
    for i in net.living() {
        assert_eq!(observer_count(&net, i), OBSERVERS, "of {i}");
        let stats = net.nodes[i].mesh.stats();
        assert_eq!(stats.joins, 0);
    }
    net.kill(30);
    assert!(net.run_until(15 * SECOND, |net| {
        net.disagreeing(30, MemberState::Down).is_empty()
    }));
}
