//! Partitions, packet loss and mass failures, and what each safeguard prevents.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::{Finding, Generation, MemberKey, MemberState, Moment, Role};

use super::net::{Net, address};
use super::{SECOND, observer_count};
use crate::constants::{ACCUSERS_MIN, DIAL_BURST, INBOUND_MIN, PLACE_KEPT};
use crate::switches::Switches;
use crate::{Event, Input};

/// Returns each transition to Down: its time, the member that made it, and the subject. Those by or
/// about the members in `except` are left out.
pub(super) fn false_positives(
    net: &Net,
    since: Moment,
    except: &[usize],
) -> Vec<(Moment, usize, MemberKey)> {
    let keys: BTreeSet<_> = except.iter().map(|&i| net.key(i)).collect();
    net.events(since)
        .filter_map(|(at, i, event)| match event {
            Event::StateChanged {
                key,
                to: MemberState::Down,
                ..
            } if !keys.contains(key) && !except.contains(&i) => Some((at, i, *key)),
            _ => None,
        })
        .collect()
}

pub(super) fn accusers(net: &Net, since: Moment, subject: usize) -> usize {
    let key = net.key(subject);
    let claims = net.claims(since).into_iter();
    let about = claims.filter(|(_, claim)| claim.subject == key);
    let accusers: BTreeSet<_> = about.map(|(_, claim)| claim.accuser).collect();
    accusers.len()
}

/// Returns whether each running member sees exactly the running members as Alive.
fn has_converged(net: &Net) -> bool {
    let living = net.living();
    living.iter().all(|&i| {
        (0..net.nodes.len()).all(|about| {
            let alive = net.state(i, about) == Some(MemberState::Alive);
            about == i || alive == living.contains(&about)
        })
    })
}

#[test]
fn scenario_2_a_member_with_heavy_packet_loss_causes_no_false_positives() {
    let mut net = Net::formed(51, 3, 40);
    let since = net.now;
    for round in 0..14 {
        if round % 2 == 0 {
            net.lossy.insert(9, 0.8);
        } else {
            net.lossy.clear();
        }
        net.run(20 * SECOND);
    }
    assert_eq!(false_positives(&net, since, &[9]), []);
}

#[test]
fn scenario_3_a_cpu_starved_member_causes_no_false_positives() {
    let mut net = Net::formed(52, 3, 30);
    let since = net.now;
    for _ in 0..120 {
        net.freeze(7);
        net.run(Duration::from_millis(950));
        net.thaw(7);
        net.run(Duration::from_millis(50));
    }
    assert_eq!(false_positives(&net, since, &[7]), []);
    let key = net.key(7);
    let claims = net.claims(since);
    let own_claims = claims.iter().filter(|(_, claim)| claim.accuser == key);
    assert_eq!(own_claims.count(), 0);
}

/// Datagrams are lost in one direction between pairs of members, and all others reach both.
#[test]
fn one_way_loss_between_two_members_causes_no_false_positives() {
    let mut net = Net::formed(53, 3, 30);
    let since = net.now;
    for a in 3..13 {
        net.datagrams_blocked.insert((a, a + 10));
    }
    net.run(120 * SECOND);
    assert_eq!(false_positives(&net, since, &[]), []);
}

#[test]
fn a_one_way_partition_heals() {
    let mut net = Net::formed(54, 3, 21);
    let (left, right): (Vec<_>, Vec<_>) = (0..24).partition(|i| i % 3 == 0);
    for &a in &left {
        for &b in &right {
            net.blocked.insert((a, b));
        }
    }
    net.run(120 * SECOND);
    net.blocked.clear();
    assert!(net.run_until(120 * SECOND, has_converged));
}

#[test]
fn a_partition_heals_after_both_sides_have_forgotten_each_other() {
    let mut net = Net::formed(55, 3, 9);
    let (left, right): (Vec<_>, Vec<_>) = (0..12).partition(|i| i % 2 == 0);
    net.partition(&left, &right);
    net.run(45 * 60 * SECOND);
    assert_eq!(net.state(0, 1), None, "forgotten");
    net.blocked.clear();
    assert!(net.run_until(900 * SECOND, has_converged));
}

#[test]
fn survivors_keep_observers_and_get_updates_after_a_third_crashes() {
    let mut net = Net::formed(56, 3, 87);
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(56);
    let mut dead: Vec<_> = (3..90).collect();
    dead.shuffle(&mut rng);
    dead.truncate(30);
    let since = net.now;
    for &i in &dead {
        net.kill(i);
    }
    assert!(net.run_until(40 * SECOND, |net| {
        dead.iter()
            .all(|&i| net.disagreeing(i, MemberState::Down).is_empty())
    }));
    assert_eq!(false_positives(&net, since, &dead), []);
    for i in net.living() {
        assert!(
            observer_count(&net, i) >= ACCUSERS_MIN,
            "{i}, while the dead are still on the rings"
        );
    }
    let dials = |net: &Net| -> Vec<_> {
        net.nodes
            .iter()
            .map(|node| node.mesh.stats().dials)
            .collect()
    };
    let before = dials(&net);
    let repair = PLACE_KEPT + 30 * SECOND;
    net.run(repair);
    for (after, before) in dials(&net).into_iter().zip(before) {
        let paced = u64::from(DIAL_BURST) + repair.as_secs();
        assert!(after - before <= paced, "{} dials", after - before);
    }
    for i in net.living() {
        assert!(observer_count(&net, i) >= INBOUND_MIN, "{i}");
    }
    let restarted = net.living()[20];
    net.restart(restarted, Generation(1_800_000_000_000), restarted);
    let key = net.key(restarted);
    let known = net.run_until(5 * SECOND, |net| {
        let mut others = net.living();
        others.retain(|&i| i != restarted);
        others.iter().all(|&i| {
            let member = net.nodes[i].mesh.member(key);
            member.is_some_and(|member| member.generation() == Generation(1_800_000_000_000))
        })
    });
    assert!(known, "the restart spreads within a few gossip rounds");
}

/// Scenario 36: a network policy blocks some paths permanently.
#[test]
fn blocking_a_tenth_of_the_paths_causes_no_false_positives_and_hides_no_crash() {
    let mut net = Net::with_seeds(57, 3);
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(57);
    for a in 3..50 {
        for b in a + 1..50 {
            if rng.random_bool(0.1) {
                net.partition(&[a], &[b]);
            }
        }
    }
    for i in 0..50 {
        net.add(if i < 3 { Role::Aggregator } else { Role::Agent });
    }
    net.run(240 * SECOND);
    assert_eq!(false_positives(&net, Moment::ORIGIN, &[]), []);
    assert!(has_converged(&net));
    let crashed_at = net.now;
    net.kill(20);
    net.run(5 * SECOND);
    assert!(accusers(&net, crashed_at, 20) >= ACCUSERS_MIN);
    assert!(net.run_until(30 * SECOND, |net| {
        net.disagreeing(20, MemberState::Down).is_empty()
    }));
}

#[test]
fn a_member_cut_off_from_its_observers_recruits_others() {
    for seed in 40..64 {
        // The size decides the new member's name, and with it its observers and its aggregator.
        cut_off_from_observers(seed, 36 + seed as usize % 8);
    }
}

fn cut_off_from_observers(seed: u64, agents: usize) {
    let mut net = Net::formed(seed, 3, agents);
    // Add a member first to learn its observers, which depend on its name.
    let isolated = net.nodes.len();
    let mut observers = {
        let added = net.add(Role::Agent);
        assert_eq!(added, isolated);
        let key = net.key(isolated);
        net.run(SECOND);
        net.nodes[0].mesh.observers_of(key)
    };
    observers.retain(|&key| (3..isolated).any(|i| net.key(i) == key));
    let observers: Vec<_> = (3..isolated)
        .filter(|&i| observers.contains(&net.key(i)))
        .collect();
    assert!(observers.len() >= 7);
    // It restarts behind a network policy that blocks all its agent observers.
    net.partition(&[isolated], &observers);
    net.restart(isolated, Generation(1_800_000_000_000), isolated);
    let since = net.now;
    net.run(150 * SECOND);
    let others = |net: &Net| {
        let key = net.key(isolated);
        let mut living = net.living();
        living.retain(|i| !observers.contains(i));
        living.retain(|&i| net.nodes[i].mesh.subjects().contains(&key));
        living.len()
    };
    assert!(
        others(&net) >= INBOUND_MIN,
        "seed {seed}: {} recruited observers",
        others(&net)
    );
    net.run(60 * SECOND);
    assert_eq!(false_positives(&net, since, &[]), [], "seed {seed}");
    let crashed_at = net.now;
    net.kill(isolated);
    // A recruited observer probes as rarely as an assigned one: once in ten seconds.
    net.run(11 * SECOND);
    // The blocked observers accuse it too, so it can be Down before the other recruits' turns.
    let reporters = accusers(&net, crashed_at, isolated);
    let is_down = net.disagreeing(isolated, MemberState::Down).is_empty();
    assert!(
        reporters >= ACCUSERS_MIN || (reporters > 0 && is_down),
        "seed {seed}"
    );
}

#[test]
fn a_sync_transfers_little_more_than_the_missing_members() {
    let mut net = Net::formed(59, 3, 197);
    net.run(60 * SECOND);
    let digest = |net: &Net, i: usize| net.digest(i);
    assert!((0..200).all(|i| digest(&net, i) == digest(&net, 0)));
    let (requester, responder) = (7, 0);
    let lost: Vec<_> = (150..153).map(|i| net.key(i)).collect();
    for &key in &lost {
        net.nodes[requester].mesh.forget(key);
    }
    let before = net.synced;
    net.sync(requester, responder);
    net.run(Duration::from_millis(50));
    for &key in &lost {
        assert!(net.nodes[requester].mesh.member(key).is_some());
    }
    let sent = net.synced - before;
    assert!(sent < 20, "{sent} of 200");
}

/// Crashes, restarts, graceful leaves, partitions and packet loss occur in random order.
#[test]
fn tables_converge_after_random_faults() {
    for seed in 60..64 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut net = Net::formed(seed, 3, 11);
        for step in 0..60_u64 {
            let node = rng.random_range(3..14);
            let living = net.living().contains(&node);
            match rng.random_range(0..8) {
                0 if living => net.kill(node),
                1 if living => {
                    net.input(node, Input::Leave);
                    net.run(Duration::from_millis(100));
                    net.kill(node);
                }
                2 | 3 => {
                    let host = if rng.random_bool(0.2) {
                        node + 20
                    } else {
                        node
                    };
                    let clock = if rng.random_bool(0.2) {
                        0
                    } else {
                        1_800_000_000_000
                    };
                    net.restart(node, Generation(clock + step), host);
                }
                4 => {
                    let mut all: Vec<_> = (0..14).collect();
                    all.shuffle(&mut rng);
                    let (left, right) = all.split_at(rng.random_range(1..7));
                    net.partition(left, right);
                }
                5 => net.blocked.clear(),
                6 => net.loss = rng.random_range(0.0..0.3),
                _ => net.loss = 0.0,
            }
            let pause = rng.random_range(100..15_000);
            net.run(Duration::from_millis(pause));
        }
        net.blocked.clear();
        net.loss = 0.0;
        let converged = net.run_until(180 * SECOND, has_converged);
        let living = net.living();
        let views: Vec<_> = living
            .iter()
            .map(|&i| (i, (0..14).map(|j| net.state(i, j)).collect::<Vec<_>>()))
            .collect();
        assert!(converged, "seed {seed}: {living:?} {views:#?}");
    }
}

#[test]
fn without_local_health_a_member_that_receives_nothing_accuses_others() {
    let accused = |switches| {
        let mut net = Net::formed(6, 3, 30);
        let (since, key) = (net.now, net.key(4));
        net.nodes[4].mesh.prober.set_switches(switches);
        net.block_ingress(4);
        net.run(60 * SECOND);
        let claims = net.claims(since);
        claims
            .iter()
            .filter(|(_, claim)| claim.accuser == key)
            .count()
    };
    let off = Switches {
        local_health: false,
        ..Switches::default()
    };
    assert_eq!(accused(Switches::default()), 0);
    assert!(accused(off) > 0);
}

#[test]
fn without_distinct_accusers_one_accuser_can_declare_a_member_down() {
    let down = |switches| {
        let mut net = Net::formed(66, 3, 17);
        net.nodes[0].mesh.suspicions.set_switches(switches);
        let now = net.now;
        let (liar, subject) = (net.key(5), net.key(9));
        for second in 0..25 {
            net.nodes[0]
                .mesh
                .suspect(now + second * SECOND, liar, subject);
            net.run(SECOND);
        }
        net.events(now).any(|(_, i, event)| {
            i == 0 && matches!(event, Event::StateChanged { key, to: MemberState::Down, .. } if *key == subject)
        })
    };
    let off = Switches {
        distinct_accusers: false,
        ..Switches::default()
    };
    assert!(!down(Switches::default()));
    assert!(down(off));
}

/// The two surviving agents are too few to declare the others Down. They keep the aggregators as
/// Suspect at their old addresses, and must find them through the new seeds.
#[test]
fn surviving_agents_find_aggregators_that_restart_at_new_addresses() {
    let mut net = Net::formed(59, 3, 5);
    let moved = 0..6;
    let elsewhere = |node| node + 100;
    for node in moved.clone() {
        net.kill(node);
    }
    net.seeds = (0..3).map(|node| address(elsewhere(node))).collect();
    for node in moved {
        net.restart(node, Generation(1_800_000_000_000), elsewhere(node));
    }
    for survivor in [6, 7] {
        let seeds = Input::Seeds(net.seeds.clone());
        net.input(survivor, seeds);
    }
    assert!(net.run_until(60 * SECOND, has_converged));
}

/// Scenario 17: after a partition, only one member still has others as Down. They are no longer
/// accused, so they have nothing to refute, and random probes would recheck them too slowly.
#[test]
fn members_that_are_down_in_only_one_table_are_rechecked() {
    let mut net = Net::formed(60, 3, 40);
    let outlier = 20;
    let keys = (0..net.nodes.len()).map(|other| net.key(other));
    let is_far = |key: &MemberKey| !net.nodes[outlier].mesh.links.is_up(*key);
    let far: Vec<_> = keys.filter(is_far).collect();
    assert!(far.len() > 9);
    let now = net.now;
    let mesh = &mut net.nodes[outlier].mesh;
    for subject in far {
        mesh.set_state(now, subject, MemberState::Down, None);
        mesh.gossip.remove(subject);
    }
    net.run(20 * SECOND);
    assert!(!has_converged(&net));
    assert!(net.run_until(100 * SECOND, has_converged));
}

/// As above, but the link is up and the one probe over it was lost.
#[test]
fn a_down_member_is_rechecked_over_an_existing_link() {
    let mut net = Net::formed(62, 3, 12);
    let (outlier, subject) = (5, net.key(8));
    assert!(net.nodes[outlier].mesh.links.is_up(subject));
    let now = net.now;
    let mesh = &mut net.nodes[outlier].mesh;
    mesh.set_state(now, subject, MemberState::Down, None);
    mesh.gossip.remove(subject);
    mesh.prober.remove(subject, &mut mesh.rt.timers);
    assert!(!has_converged(&net));
    assert!(net.run_until(100 * SECOND, has_converged));
}

/// If one observer's path fails before the member does, the time in between is not reported as
/// silence.
#[test]
fn reported_silence_starts_at_the_last_successful_indirect_probe() {
    let mut net = Net::formed(61, 3, 12);
    net.partition(&[5], &[8]);
    net.run(12 * SECOND);
    let crashed_at = net.now;
    assert_eq!(net.claims(Moment::ORIGIN), []);
    net.kill(8);
    net.run(8 * SECOND);
    let accuser = net.key(5);
    let claims = net.claims(crashed_at).into_iter();
    let mut claims = claims.filter(|(_, claim)| claim.accuser == accuser);
    let (at, claim) = claims.next().unwrap();
    let Finding::Missed { silent_ms, .. } = claim.finding else {
        panic!("{claim:?}");
    };
    let since = at.before(Duration::from_millis(silent_ms.into()));
    assert!(since + SECOND > crashed_at, "{silent_ms} ms");
}
