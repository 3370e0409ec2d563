//! Probing, failure reports and local health.

use super::*;

/// Neighbours probe by turns, so each probe serves two members.
#[test]
fn each_member_has_an_exchange_in_each_interval_and_is_probed_by_all() {
    let mut net = Net::formed(3, 3, 8);
    let before = net.sum(|stats| stats.probes);
    net.run(100 * SECOND);
    let after = net.sum(|stats| stats.probes);
    let intervals = 100.0 / PROBE_INTERVAL.as_secs_f64();
    let exchanges = 2.0 * (after - before) as f64 / 11.0 / intervals;
    assert!((0.9..1.1).contains(&exchanges), "{exchanges}");
    for node in &net.nodes {
        for subject in node.mesh.subjects() {
            let contact = node.mesh.last_contact(subject);
            let silent = contact.map(|contact| net.now - contact);
            // Two turns, each of which comes after five quarters of ten intervals at most.
            assert!(silent < Some(26 * PROBE_INTERVAL), "{silent:?}");
        }
    }
}

/// Scenario 1: its probes are heard, and it is missed all the same.
#[test]
fn who_hears_nothing_and_probes_without_end_is_missed_soon() {
    for (seed, agents) in [8, 17, 60].into_iter().enumerate() {
        let mut net = Net::formed(seed as u64, 3, agents);
        let (since, key) = (net.now, net.key(5));
        net.deafen(5);
        let accusers = |net: &Net| {
            let claims = net.claims(since).into_iter();
            let accusers = claims.filter(|(_, claim)| claim.subject == key);
            accusers
                .map(|(_, claim)| claim.accuser)
                .collect::<BTreeSet<_>>()
        };
        let missed = net.run_until(5 * SECOND, |net| accusers(net).len() >= 3);
        assert!(missed, "{agents} agents: {:?}", accusers(&net));
    }
}

#[test]
fn a_death_is_claimed_by_three_within_seconds_and_nobody_else_is() {
    for (seed, (aggregators, agents)) in [(3, 8), (3, 17), (3, 60)].into_iter().enumerate() {
        let mut net = Net::formed(seed as u64, aggregators, agents);
        let (dead, key) = (aggregators + 2, net.key(aggregators + 2));
        let death = net.now;
        net.kill(dead);
        net.run(3 * SECOND);
        let claims = net.claims(death);
        let accusers: BTreeSet<_> = claims
            .iter()
            .filter(|(_, claim)| claim.subject == key)
            .map(|(_, claim)| claim.accuser)
            .collect();
        assert!(accusers.len() >= 3, "{agents} agents: {accusers:?}");
        // Each aggregator heard of it.
        for aggregator in 0..aggregators {
            let heard = net.nodes[aggregator].events.iter().any(|(at, event)| {
                *at >= death && matches!(event, Event::Claim(claim) if claim.subject == key)
            });
            assert!(heard, "aggregator {aggregator}");
        }
        let down = net.run_until(15 * SECOND, |net| {
            net.who_differs(dead, MemberState::Down).is_empty()
        });
        assert!(
            down,
            "{agents} agents: {:?}",
            net.who_differs(dead, MemberState::Down)
        );
        net.run(60 * SECOND);
        let others: Vec<_> = net
            .claims(death)
            .into_iter()
            .filter(|(_, claim)| claim.subject != key)
            .collect();
        assert_eq!(others, []);
    }
}

#[test]
fn two_and_three_members_notice_a_death() {
    for (aggregators, agents) in [(1, 1), (1, 2)] {
        let mut net = Net::formed(5, aggregators, agents);
        let death = net.now;
        let dead = aggregators + agents - 1;
        net.kill(dead);
        let down = net.run_until(20 * SECOND, |net| {
            net.who_differs(dead, MemberState::Down).is_empty()
        });
        assert!(down);
        assert!(
            net.claims(death)
                .iter()
                .all(|(_, claim)| claim.subject == net.key(dead))
        );
    }
}

#[test]
fn the_first_miss_comes_within_three_seconds() {
    for seed in 0..10 {
        let mut net = Net::formed(seed, 3, 8);
        let death = net.now;
        net.kill(6);
        let missed = |net: &Net| {
            net.events(death)
                .any(|(_, _, event)| matches!(event, Event::Missed { .. }))
        };
        assert!(net.run_until(3 * SECOND, missed), "seed {seed}");
    }
}

/// Guards the speed of a verdict, which counts a silence from the second host that finds it.
#[test]
fn a_second_observer_misses_a_dead_member_soon_after_the_first() {
    let mut linked = 0;
    for seed in 0..10 {
        let mut net = Net::formed(seed, 3, 60);
        let (death, key) = (net.now, net.key(20));
        let observers = net.nodes[20].mesh.observers_of(key);
        let meshes = net.nodes.iter().map(|node| &node.mesh);
        let can_ask: Vec<_> = meshes
            .filter(|mesh| observers.iter().any(|other| mesh.links.is_up(*other)))
            .map(|mesh| mesh.key())
            .collect();
        net.kill(20);
        net.run(4 * SECOND);
        let mut silent_since = BTreeMap::new();
        for (at, claim) in net.claims(death) {
            if let Finding::Missed { silent_ms, .. } = claim.finding
                && claim.subject == key
            {
                let ago = u64::from(silent_ms) + u64::from(claim.age_ms);
                let since = at.before(Duration::from_millis(ago));
                let known = silent_since.entry(claim.accuser).or_insert(since);
                *known = since.min(*known);
            }
        }
        let mut since: Vec<_> = silent_since.into_iter().collect();
        since.sort_unstable_by_key(|(_, since)| *since);
        let (first, apart) = (since[0].0, since[1].1 - since[0].1);
        // Nobody builds a link for an answer that is only late.
        let asked_after = if can_ask.contains(&first) {
            linked += 1;
            PROBE_LATE
        } else {
            PROBE_TIMEOUT
        };
        assert!(
            apart < asked_after + Duration::from_millis(100),
            "{apart:?}"
        );
    }
    assert!(linked >= 5, "{linked}");
}

/// Guards the word of a member whose own path is bad: it doubts itself with the first miss that others do not
/// share.
#[test]
fn who_alone_misses_a_member_doubts_itself() {
    let mut net = Net::formed(9, 3, 17);
    let since = net.now;
    let subject = net.nodes[5].mesh.subjects()[0];
    let other = (0..20).find(|&node| net.key(node) == subject).unwrap();
    net.mute.extend([(5, other), (other, 5)]);
    let missed = |net: &Net| {
        let mut own = net.nodes[5].events.iter();
        own.any(|(at, event)| *at >= since && matches!(event, Event::Missed { .. }))
    };
    assert!(net.run_until(60 * SECOND, missed));
    assert_eq!(net.nodes[5].mesh.health(), 1);
}

/// Guards a mesh over long distances, or on machines with much to do: what comes late is not asked after again
/// and again.
#[test]
fn where_all_answers_are_late_others_are_not_asked_each_time() {
    let mut net = Net::formed(10, 3, 17);
    net.distance = Duration::from_millis(150);
    net.run(60 * SECOND);
    let (since, asked) = (net.now, net.sum(|stats| stats.indirect_asked));
    let probes = net.sum(|stats| stats.probes);
    net.run(100 * SECOND);
    assert_eq!(net.sum(|stats| stats.indirect_asked), asked);
    let exchanges = net.sum(|stats| stats.probes) - probes;
    let usual = 20 * 100 / 2 / PROBE_INTERVAL.as_secs() + 20 * 100 / KEEP_INTERVAL.as_secs();
    assert!(
        exchanges < usual * 3 / 2,
        "{exchanges} exchanges, not {usual}"
    );
    assert_eq!(net.claims(since), []);
}

/// Guards machines that are busy for a moment: to build links for what is merely late would keep them so.
#[test]
fn nobody_builds_a_link_for_an_answer_that_is_late() {
    let mut net = Net::formed(12, 3, 60);
    net.run(60 * SECOND);
    let sums = |net: &Net| {
        (
            net.sum(|stats| stats.indirect_asked),
            net.sum(|stats| stats.dials),
        )
    };
    let (asked, dials) = sums(&net);
    net.distance = Duration::from_millis(150);
    net.run(5 * SECOND);
    let (asked, dials) = (sums(&net).0 - asked, sums(&net).1 - dials);
    assert!(asked > 50, "{asked}");
    assert!(dials < 10, "{dials}, and some tries at random");
}

/// Scenario 1: ingress dropped, egress fine.
#[test]
fn a_deaf_member_accuses_nobody_into_down() {
    for (aggregators, agents) in [(3, 8), (3, 30)] {
        let mut net = Net::formed(6, aggregators, agents);
        let since = net.now;
        let deaf = aggregators + 1;
        let key = net.key(deaf);
        net.deafen(deaf);
        net.run(300 * SECOND);
        let wronged: Vec<_> = net
            .claims(since)
            .into_iter()
            .filter(|(_, claim)| claim.accuser == key)
            .collect();
        assert_eq!(wronged, [], "a deaf member holds its accusations back");
        for i in net.living().into_iter().filter(|&i| i != deaf) {
            let others = net.living();
            for other in others
                .into_iter()
                .filter(|&other| other != deaf && other != i)
            {
                assert_eq!(
                    net.state(other, i),
                    Some(MemberState::Alive),
                    "{other} about {i}"
                );
            }
        }
        assert!(net.nodes[deaf].mesh.health() > 0);
    }
}

/// The gentle sister of scenario 2: everybody loses one datagram in twenty.
#[test]
fn loss_brings_nobody_down() {
    let mut net = Net::formed(14, 3, 17);
    let since = net.now;
    net.loss = 0.05;
    net.run(600 * SECOND);
    let down: Vec<_> = net
        .events(since)
        .filter(|(_, _, event)| {
            matches!(
                event,
                Event::StateChanged {
                    to: MemberState::Down,
                    ..
                }
            )
        })
        .collect();
    assert!(down.is_empty(), "{down:?}");
    let (probes, misses) = (net.sum(|stats| stats.probes), net.sum(|stats| stats.misses));
    // One probe in ten has no answer. But one of its own accord is sent again before it counts as missed.
    assert!(
        misses > 20 && misses * 13 < probes,
        "{misses} misses of {probes} probes"
    );
    let claims = net.claims(since);
    let accusations = claims
        .iter()
        .filter(|(_, claim)| claim.finding != Finding::Answered);
    // Each aggregator hears each: three times as many as were made.
    let made = accusations.count() as u64 / 3;
    assert!(made * 10 < misses, "{made} accusations, {misses} misses");
}

#[test]
fn active_verification_probes_whom_it_is_told_to() {
    let mut net = Net::formed(20, 3, 30);
    net.kill(9);
    let mesh = |net: &Net, i: usize| net.nodes[i].probed.clone();
    for (token, about) in [(1, 8), (2, 9), (3, 10)] {
        let subject = net.key(about);
        net.input(0, Input::ProbeNow { subject, token });
    }
    net.input(
        0,
        Input::ProbeNow {
            subject: MemberKey(77),
            token: 4,
        },
    );
    net.run(3 * SECOND);
    let mut outcomes = mesh(&net, 0);
    outcomes.sort_by_key(|&(token, _)| token);
    let expected = [
        (1, ProbeOutcome::Reached),
        (2, ProbeOutcome::NotReached),
        (3, ProbeOutcome::Reached),
        (4, ProbeOutcome::NoStatement),
    ];
    assert_eq!(outcomes, expected);
}

/// Two thirds of the members die at once: their observers still report them, and only them.
#[test]
fn a_failing_rack_silences_nobody() {
    let mut net = Net::formed(21, 3, 57);
    let death = net.now;
    let dead: Vec<_> = (20..60).collect();
    for &i in &dead {
        net.kill(i);
    }
    net.run(15 * SECOND);
    let claims = net.claims(death);
    let keys: BTreeSet<_> = dead.iter().map(|&i| net.key(i)).collect();
    for &i in &dead {
        let key = net.key(i);
        let accusers: BTreeSet<_> = claims
            .iter()
            .filter(|(_, c)| c.subject == key)
            .map(|(_, c)| c.accuser)
            .collect();
        let observers = net.nodes[0].mesh.table.observers_of(key);
        let observed = observers.iter().any(|observer| !keys.contains(observer));
        assert_eq!(!accusers.is_empty(), observed, "{i}");
    }
    let missed = |claim: &Claim| matches!(claim.finding, Finding::Missed { .. });
    let wronged: Vec<_> = claims
        .iter()
        .filter(|(_, c)| missed(c) && !keys.contains(&c.subject))
        .collect();
    assert!(wronged.is_empty(), "{wronged:?}");
}
