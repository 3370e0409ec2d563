//! Probing, failure reports and local health.

use super::*;

/// Neighbours take turns probing each other, so each exchange serves two members.
#[test]
fn members_average_one_exchange_per_interval_and_probe_every_subject() {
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
            // Each end probes on every second turn, and turns are at most 12.5 intervals apart.
            assert!(silent < Some(26 * PROBE_INTERVAL), "{silent:?}");
        }
    }
}

/// Scenario 1: the member's own probes still arrive, which must not hide that it answers none.
#[test]
fn a_member_that_sends_but_receives_nothing_is_reported_within_seconds() {
    for (seed, agents) in [8, 17, 60].into_iter().enumerate() {
        let mut net = Net::formed(seed as u64, 3, agents);
        let (since, key) = (net.now, net.key(5));
        net.block_ingress(5);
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
fn three_observers_report_a_crash_within_seconds_and_accuse_no_other_member() {
    for (seed, (aggregators, agents)) in [(3, 8), (3, 17), (3, 60)].into_iter().enumerate() {
        let mut net = Net::formed(seed as u64, aggregators, agents);
        let (dead, key) = (aggregators + 2, net.key(aggregators + 2));
        let crashed_at = net.now;
        net.kill(dead);
        net.run(3 * SECOND);
        let claims = net.claims(crashed_at);
        let accusers: BTreeSet<_> = claims
            .iter()
            .filter(|(_, claim)| claim.subject == key)
            .map(|(_, claim)| claim.accuser)
            .collect();
        assert!(accusers.len() >= 3, "{agents} agents: {accusers:?}");
        for (aggregator, node) in net.nodes[..aggregators].iter().enumerate() {
            let received = node.events.iter().any(|(at, event)| {
                *at >= crashed_at && matches!(event, Event::Claim(claim) if claim.subject == key)
            });
            assert!(received, "aggregator {aggregator}");
        }
        let down = net.run_until(15 * SECOND, |net| {
            net.disagreeing(dead, MemberState::Down).is_empty()
        });
        assert!(
            down,
            "{agents} agents: {:?}",
            net.disagreeing(dead, MemberState::Down)
        );
        net.run(60 * SECOND);
        let others: Vec<_> = net
            .claims(crashed_at)
            .into_iter()
            .filter(|(_, claim)| claim.subject != key)
            .collect();
        assert_eq!(others, []);
    }
}

#[test]
fn meshes_of_two_and_three_members_detect_a_crash() {
    for (aggregators, agents) in [(1, 1), (1, 2)] {
        let mut net = Net::formed(5, aggregators, agents);
        let crashed_at = net.now;
        let dead = aggregators + agents - 1;
        net.kill(dead);
        let down = net.run_until(20 * SECOND, |net| {
            net.disagreeing(dead, MemberState::Down).is_empty()
        });
        assert!(down);
        assert!(
            net.claims(crashed_at)
                .iter()
                .all(|(_, claim)| claim.subject == net.key(dead))
        );
    }
}

#[test]
fn a_crash_causes_a_missed_probe_within_three_seconds() {
    for seed in 0..10 {
        let mut net = Net::formed(seed, 3, 8);
        let crashed_at = net.now;
        net.kill(6);
        let missed = |net: &Net| {
            net.events(crashed_at)
                .any(|(_, _, event)| matches!(event, Event::Missed { .. }))
        };
        assert!(net.run_until(3 * SECOND, missed), "seed {seed}");
    }
}

/// Guards detection time: the judge measures silence from the second host's first failed probe.
#[test]
fn a_second_observer_misses_a_dead_member_soon_after_the_first() {
    let mut linked = 0;
    for seed in 0..10 {
        let mut net = Net::formed(seed, 3, 60);
        let (crashed_at, key) = (net.now, net.key(20));
        let observers = net.nodes[20].mesh.observers_of(key);
        let meshes = net.nodes.iter().map(|node| &node.mesh);
        let with_linked_helpers: Vec<_> = meshes
            .filter(|mesh| observers.iter().any(|other| mesh.links.is_up(*other)))
            .map(|mesh| mesh.key())
            .collect();
        net.kill(20);
        net.run(4 * SECOND);
        let mut silent_since = BTreeMap::new();
        for (at, claim) in net.claims(crashed_at) {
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
        // A late ack causes no dials, so an observer without linked co-observers waits for the
        // timeout.
        let request_delay = if with_linked_helpers.contains(&first) {
            linked += 1;
            PROBE_LATE
        } else {
            PROBE_TIMEOUT
        };
        assert!(
            apart < request_delay + Duration::from_millis(100),
            "{apart:?}"
        );
    }
    assert!(linked >= 5, "{linked}");
}

/// A member with a bad network path must count as degraded from the first miss that others do not
/// share, so that its reports carry less weight.
#[test]
fn missing_a_subject_that_others_reach_worsens_local_health() {
    let mut net = Net::formed(9, 3, 17);
    let since = net.now;
    let subject = net.nodes[5].mesh.subjects()[0];
    let other = (0..20).find(|&node| net.key(node) == subject).unwrap();
    net.datagrams_blocked.extend([(5, other), (other, 5)]);
    let missed = |net: &Net| {
        let mut own = net.nodes[5].events.iter();
        own.any(|(at, event)| *at >= since && matches!(event, Event::Missed { .. }))
    };
    assert!(net.run_until(60 * SECOND, missed));
    assert_eq!(net.nodes[5].mesh.health(), 1);
}

/// On high-latency networks or loaded machines every ack is late. That must not cause retries or
/// indirect probes each time.
#[test]
fn consistently_late_acks_cause_no_indirect_probes() {
    let mut net = Net::formed(10, 3, 17);
    net.latency = Duration::from_millis(150);
    net.run(60 * SECOND);
    let (since, requests) = (net.now, net.sum(|stats| stats.indirect_asked));
    let probes = net.sum(|stats| stats.probes);
    net.run(100 * SECOND);
    assert_eq!(net.sum(|stats| stats.indirect_asked), requests);
    let exchanges = net.sum(|stats| stats.probes) - probes;
    let usual = 20 * 100 / 2 / PROBE_INTERVAL.as_secs() + 20 * 100 / KEEP_INTERVAL.as_secs();
    assert!(
        exchanges < usual * 3 / 2,
        "{exchanges} exchanges, not {usual}"
    );
    assert_eq!(net.claims(since), []);
}

/// Handshakes would add load to machines that are already slow.
#[test]
fn late_acks_cause_no_dials() {
    let mut net = Net::formed(12, 3, 60);
    net.run(60 * SECOND);
    let sums = |net: &Net| {
        (
            net.sum(|stats| stats.indirect_asked),
            net.sum(|stats| stats.dials),
        )
    };
    let (requests, dials) = sums(&net);
    net.latency = Duration::from_millis(150);
    net.run(5 * SECOND);
    let (requests, dials) = (sums(&net).0 - requests, sums(&net).1 - dials);
    assert!(requests > 50, "{requests}");
    assert!(dials < 10, "{dials} dials; only random probes may dial");
}

/// Scenario 1: ingress dropped, egress fine.
#[test]
fn a_member_that_receives_no_packets_reports_no_failures() {
    for (aggregators, agents) in [(3, 8), (3, 30)] {
        let mut net = Net::formed(6, aggregators, agents);
        let since = net.now;
        let degraded = aggregators + 1;
        let key = net.key(degraded);
        net.block_ingress(degraded);
        net.run(300 * SECOND);
        let false_claims: Vec<_> = net
            .claims(since)
            .into_iter()
            .filter(|(_, claim)| claim.accuser == key)
            .collect();
        assert_eq!(false_claims, [], "its failure reports are suppressed");
        for i in net.living().into_iter().filter(|&i| i != degraded) {
            let others = net.living();
            for other in others
                .into_iter()
                .filter(|&other| other != degraded && other != i)
            {
                assert_eq!(
                    net.state(other, i),
                    Some(MemberState::Alive),
                    "{other} about {i}"
                );
            }
        }
        assert!(net.nodes[degraded].mesh.health() > 0);
    }
}

/// A milder variant of scenario 2: all links lose 5% of their datagrams.
#[test]
fn five_percent_packet_loss_causes_no_false_positives() {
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
    // One probe in ten gets no ack, but a scheduled probe is retried before it counts as missed.
    assert!(
        misses > 20 && misses * 13 < probes,
        "{misses} misses of {probes} probes"
    );
    let claims = net.claims(since);
    let accusations = claims
        .iter()
        .filter(|(_, claim)| claim.finding != Finding::Answered);
    // All three aggregators receive each claim.
    let made = accusations.count() as u64 / 3;
    assert!(made * 10 < misses, "{made} accusations, {misses} misses");
}

#[test]
fn probe_now_returns_the_outcome_for_live_dead_and_unknown_members() {
    let mut net = Net::formed(20, 3, 30);
    net.kill(9);
    let outcomes_at = |net: &Net, i: usize| net.nodes[i].probed.clone();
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
    let mut outcomes = outcomes_at(&net, 0);
    outcomes.sort_by_key(|&(token, _)| token);
    let expected = [
        (1, ProbeOutcome::Reached),
        (2, ProbeOutcome::NotReached),
        (3, ProbeOutcome::Reached),
        (4, ProbeOutcome::NoStatement),
    ];
    assert_eq!(outcomes, expected);
}

/// Two thirds of the members crash at once. The surviving observers report them, and no others.
#[test]
fn a_mass_failure_does_not_suppress_failure_reports() {
    let mut net = Net::formed(21, 3, 57);
    let crashed_at = net.now;
    let dead: Vec<_> = (20..60).collect();
    for &i in &dead {
        net.kill(i);
    }
    net.run(15 * SECOND);
    let claims = net.claims(crashed_at);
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
    let false_claims: Vec<_> = claims
        .iter()
        .filter(|(_, c)| missed(c) && !keys.contains(&c.subject))
        .collect();
    assert!(false_claims.is_empty(), "{false_claims:?}");
}
