//! Members that leave, restart or are suspended.

use super::*;

#[test]
fn a_leave_is_no_accusation() {
    let mut net = Net::formed(8, 3, 17);
    let since = net.now;
    net.input(6, Input::Leave);
    net.run(SECOND);
    net.kill(6);
    assert!(net.run_until(10 * SECOND, |net| {
        net.who_differs(6, MemberState::Left).is_empty()
    }));
    net.run(30 * SECOND);
    assert_eq!(net.claims(since), []);
    let missed = net
        .events(since)
        .any(|(_, _, event)| matches!(event, Event::Missed { .. }));
    assert!(!missed);
}

/// Scenarios 9 and 11: under the same name, at another address, with an older clock.
#[test]
fn a_restart_with_its_clock_in_the_past_rejoins_within_seconds() {
    for (aggregators, agents) in [(3, 8), (3, 30)] {
        for (generation, host) in [
            (1_000_000_000_000, 5),
            (1_000_000_000_001, 99),
            (1_800_000_000_000, 99),
        ] {
            let mut net = Net::formed(9, aggregators, agents);
            let since = net.now;
            let generation = Generation(generation);
            net.restart(5, generation, host);
            let key = net.key(5);
            let back = net.run_until(10 * SECOND, |net| {
                let mut others = net.living();
                others.retain(|&i| i != 5);
                others.iter().all(|&i| {
                    let member = net.nodes[i].mesh.member(key);
                    member.is_some_and(|m| {
                        m.generation() == generation && m.state == MemberState::Alive
                    })
                })
            });
            assert!(
                back,
                "{agents} agents, generation {generation:?} at host {host}"
            );
            // Longer than what others repeat of the start before is taken for old.
            net.run(60 * SECOND);
            let claims = net.claims(since);
            assert!(
                claims.iter().all(|(_, claim)| claim.subject == key),
                "{claims:?}"
            );
            assert_eq!(net.who_differs(5, MemberState::Alive), [0; 0]);
        }
    }
}

/// An aggregator that was cut off while a member restarted tells of the earlier start. It
/// was believed, and the later start taken for a clock that lied.
#[test]
fn an_aggregator_that_was_cut_off_does_not_bring_an_earlier_start_back() {
    let mut net = Net::formed(18, 3, 27);
    let far = (3..30).find(|&i| i != 7 && !net.nodes[7].mesh.links.is_up(net.key(i)));
    let (aggregator, far) = (net.key(0), far.unwrap());
    let key = net.key(far);
    let earlier = net.nodes[far].mesh.local.record().clone();
    let mut later = (*earlier).clone();
    later.generation.0 += 1_000;
    let known = later.generation;
    let mesh = &mut net.nodes[7].mesh;
    mesh.apply_record(net.now, aggregator, key, Arc::new(later), Incarnation(0));
    assert_eq!(mesh.member(key).unwrap().generation(), known);
    let mut told = |asked, now, heard_s| {
        let told = Response {
            from: aggregator,
            requested_at: asked,
            is_recovery: false,
        };
        let member = SyncMember {
            record: earlier.clone(),
            incarnation: Incarnation(0),
            state: MemberState::Alive,
            heard_s,
        };
        mesh.merge(now, told, key, member);
        mesh.member(key).unwrap().generation()
    };
    let later = net.now + 10 * SECOND;
    assert_eq!(told(later, later, 20), known);
    // Its answer may have been on its way since before the restart.
    assert_eq!(told(net.now.before(SECOND), later, 0), known);
    // What it heard of the member itself since then is true: its clock is in the past.
    assert_eq!(told(later, later, 1), earlier.generation);
}

/// An aggregator that is behind passes an earlier start on, and that it said goodbye. What all
/// others know was then taken for a clock that lied, for as long as the member lived.
#[test]
fn an_aggregator_that_is_behind_leaves_nobody_gone() {
    let mut net = Net::formed(18, 3, 27);
    let far = (3..30).find(|&i| i != 7 && !net.nodes[7].mesh.links.is_up(net.key(i)));
    let (aggregator, far) = (net.key(0), far.unwrap());
    let key = net.key(far);
    let mut earlier = net.nodes[far].record.clone();
    earlier.generation.0 -= 1_000;
    let left = Update::Changed {
        subject: key,
        generation: earlier.generation,
        incarnation: Incarnation(0),
        state: MemberState::Left,
        by: aggregator,
    };
    let mesh = &mut net.nodes[7].mesh;
    mesh.apply_record(net.now, aggregator, key, Arc::new(earlier), Incarnation(0));
    mesh.apply_state(net.now, aggregator, &left);
    assert_eq!(net.state(7, far), Some(MemberState::Left));
    let back = net.run_until(60 * SECOND, |net| {
        net.state(7, far) == Some(MemberState::Alive)
    });
    assert!(back);
}

/// An aggregator that is behind was believed by others, and all of them dropped what the agents
/// knew better for as long as the member lived.
#[test]
fn an_earlier_start_gives_way_to_what_everybody_names() {
    let mut net = Net::formed(18, 3, 27);
    let far = (4..30).find(|&i| i != 7 && !net.nodes[7].mesh.links.is_up(net.key(i)));
    let (aggregator, agent, far) = (net.key(0), net.key(3), far.unwrap());
    let key = net.key(far);
    let known = net.nodes[far].mesh.local.record().clone();
    let mut earlier = (*known).clone();
    earlier.generation.0 -= 1_000;
    let (now, earlier) = (net.now, Arc::new(earlier));
    let mesh = &mut net.nodes[7].mesh;
    let mut told = |after, from, record: &Arc<swimlet_protocol::MemberRecord>| {
        mesh.apply_record(now + after, from, key, record.clone(), Incarnation(0));
        mesh.member(key).unwrap().generation()
    };
    assert_eq!(
        told(Duration::ZERO, aggregator, &earlier),
        earlier.generation
    );
    assert_eq!(told(10 * SECOND, agent, &known), earlier.generation);
    assert_eq!(told(40 * SECOND, agent, &known), known.generation);
}

/// A member that comes back while its place on the rings was kept, as each one that a
/// roll-out restarts does: its watches were dropped, and nobody's neighbours changed.
#[test]
fn who_comes_back_is_watched_again_and_its_next_death_is_claimed() {
    for leaves in [false, true] {
        let mut net = Net::formed(27, 3, 20);
        assert_eq!(watchers(&net, 6), OBSERVERS);
        let gone = if leaves {
            net.input(6, Input::Leave);
            net.run(SECOND);
            MemberState::Left
        } else {
            MemberState::Down
        };
        net.kill(6);
        assert!(net.run_until(20 * SECOND, |net| net.who_differs(6, gone).is_empty()));
        net.run(2 * SECOND);
        assert_eq!(watchers(&net, 6), 0, "leaves: {leaves}");
        net.restart(6, Generation(1_800_000_000_000), 6);
        net.run(20 * SECOND);
        assert_eq!(net.who_differs(6, MemberState::Alive), [0; 0]);
        assert_eq!(watchers(&net, 6), OBSERVERS, "leaves: {leaves}");
        let (since, key) = (net.now, net.key(6));
        net.kill(6);
        let claimed = net.run_until(5 * SECOND, |net| {
            let claims = net.claims(since).into_iter();
            let about = claims.filter(|(_, claim)| claim.subject == key);
            let accusers: BTreeSet<_> = about.map(|(_, claim)| claim.accuser).collect();
            accusers.len() >= ACCUSERS_MIN
        });
        assert!(claimed, "leaves: {leaves}");
    }
}

/// Scenario 31, of the agent alone: who is back at once after a crash, and was watched for
/// long before, is not accused for what its observers knew of the start before.
#[test]
fn who_restarts_after_a_crash_is_brought_down_by_nobody() {
    for seed in 40..46 {
        let mut net = Net::formed(seed, 3, 20);
        net.run(2 * NEVER_REACHED_AFTER);
        let (since, key) = (net.now, net.key(6));
        net.restart(6, Generation(1_800_000_000_000), 6);
        net.run(20 * SECOND);
        let down = net.events(since).find(|(_, _, event)| {
            matches!(event, Event::StateChanged { key: about, to: MemberState::Suspect | MemberState::Down, .. } if *about == key)
        });
        assert!(down.is_none(), "seed {seed}: {down:?}");
        assert_eq!(net.who_differs(6, MemberState::Alive), [0; 0]);
    }
}

/// Scenario 10.
#[test]
fn restarts_in_a_loop_leave_one_member() {
    let mut net = Net::formed(10, 3, 8);
    for i in 0..400_u64 {
        net.restart(6, Generation(1_700_000_100_000 + i), 6);
        net.run(Duration::from_millis(700));
    }
    net.run(20 * SECOND);
    for &i in &[0, 1, 2, 3, 6, 9] {
        let stats = net.nodes[i].mesh.stats();
        assert_eq!((stats.members, stats.members_alive), (10, 10), "at {i}");
        assert!(stats.news_queue < 100);
    }
    assert_eq!(net.who_differs(6, MemberState::Alive), [0; 0]);
}

/// Scenario 8.
#[test]
fn a_new_node_takes_over_a_dead_ones_address() {
    let mut net = Net::formed(11, 3, 8);
    net.kill(6);
    net.run(2 * SECOND);
    let heir = net.add(Role::Agent);
    let generation = net.nodes[heir].record.generation;
    net.restart(heir, generation, 6);
    net.run(30 * SECOND);
    assert_eq!(net.who_differs(6, MemberState::Down), [0; 0]);
    assert_eq!(net.who_differs(heir, MemberState::Alive), [0; 0]);
    let told = net
        .events(Moment::ORIGIN)
        .any(|(_, _, event)| matches!(event, Event::AddressConflict { .. }));
    assert!(told);
}

/// Scenario 16.
#[test]
fn after_a_suspension_nobody_is_judged_by_timers_that_fired_late() {
    for frozen in [0, 5] {
        let mut net = Net::formed(12, 3, 17);
        net.freeze(frozen);
        net.run(60 * SECOND);
        let since = net.now;
        net.thaw(frozen);
        net.run(30 * SECOND);
        let key = net.key(frozen);
        let claims = net.nodes[frozen]
            .events
            .iter()
            .filter(|(at, _)| *at >= since);
        let wrong: Vec<_> = claims
            .filter(|(_, event)| match event {
                Event::Missed { .. } => true,
                Event::Claim(claim) => claim.subject != key && claim.accuser == key,
                Event::StateChanged { to, .. } => !matches!(to, MemberState::Alive),
                _ => false,
            })
            .collect();
        assert!(wrong.is_empty(), "{wrong:?}");
        assert_eq!(
            net.who_differs(frozen, MemberState::Alive),
            [0; 0],
            "it is back"
        );
        assert_eq!(net.nodes[frozen].mesh.stats().suspensions, 1);
    }
}
