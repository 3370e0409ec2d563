//! Members that leave, restart or are suspended.

use super::*;

#[test]
fn a_graceful_leave_causes_no_misses_or_claims() {
    let mut net = Net::formed(8, 3, 17);
    let since = net.now;
    net.input(6, Input::Leave);
    net.run(SECOND);
    net.kill(6);
    assert!(net.run_until(10 * SECOND, |net| {
        net.disagreeing(6, MemberState::Left).is_empty()
    }));
    net.run(30 * SECOND);
    assert_eq!(net.claims(since), []);
    let missed = net
        .events(since)
        .any(|(_, _, event)| matches!(event, Event::Missed { .. }));
    assert!(!missed);
}

/// Scenarios 9 and 11: a member restarts under the same name, with an older clock, a new address or
/// both.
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
            let recovered = net.run_until(10 * SECOND, |net| {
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
                recovered,
                "{agents} agents, generation {generation:?} at host {host}"
            );
            // Run past `OVERRULED_FOR`, after which reports of the old generation are no longer
            // ignored.
            net.run(60 * SECOND);
            let claims = net.claims(since);
            assert!(
                claims.iter().all(|(_, claim)| claim.subject == key),
                "{claims:?}"
            );
            assert_eq!(net.disagreeing(5, MemberState::Alive), [0; 0]);
        }
    }
}

/// An aggregator that was cut off while a member restarted still lists the old generation. Its sync
/// response must not be mistaken for a restart with a clock in the past.
#[test]
fn a_stale_sync_response_does_not_restore_an_old_generation() {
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
    let mut generation_after = |requested_at, now, heard_s| {
        let response = Response {
            from: aggregator,
            requested_at,
            is_recovery: false,
        };
        let member = SyncMember {
            record: earlier.clone(),
            incarnation: Incarnation(0),
            state: MemberState::Alive,
            heard_s,
        };
        mesh.merge(now, response, key, member);
        mesh.member(key).unwrap().generation()
    };
    let later = net.now + 10 * SECOND;
    assert_eq!(generation_after(later, later, 20), known);
    // The response may have been in flight since before the restart.
    assert_eq!(generation_after(net.now.before(SECOND), later, 0), known);
    // The aggregator heard the lower generation after the restart, so the clock did go backwards.
    assert_eq!(generation_after(later, later, 1), earlier.generation);
}

/// A restarted aggregator fills its table from agents, and some of those have missed a restart.
#[test]
fn a_restarted_aggregator_does_not_spread_an_old_generation_from_an_agents_table() {
    for seed in 0..8 {
        let mut net = Net::formed(seed, 1, 20);
        let (aggregator, key) = (net.key(0), net.key(6));
        let earlier = net.nodes[6].mesh.local.record().clone();
        net.kill(0);
        net.kill(6);
        let mut later = (*earlier).clone();
        later.generation.0 += 1_000;
        let (newest, later) = (later.generation, Arc::new(later));
        let informed = (7..21).rfind(|&agent| !net.nodes[agent].mesh.links.is_up(key));
        let (informed, now) = (informed.unwrap(), net.now);
        let mesh = &mut net.nodes[informed].mesh;
        mesh.apply_record(now + SECOND, aggregator, key, later, Incarnation(0));
        let generation =
            |net: &Net, node: usize| Some(net.nodes[node].mesh.member(key)?.generation());
        assert_eq!(generation(&net, informed), Some(newest));
        net.restart(0, Generation(1_800_000_000_000), 0);
        let went_back = net.run_until(30 * SECOND, |net| generation(net, informed) != Some(newest));
        assert!(!went_back, "seed {seed}");
        assert!(generation(&net, 0).is_some(), "seed {seed}");
    }
}

/// A lagging aggregator reports a member's old generation, and that it left. The current generation
/// must not be ignored for good as the product of a wrong clock.
#[test]
fn a_member_is_alive_again_after_a_lagging_aggregator_reports_it_left() {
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
    let recovered = net.run_until(60 * SECOND, |net| {
        net.state(7, far) == Some(MemberState::Alive)
    });
    assert!(recovered);
}

/// A lagging aggregator's old generation overrules the current one only for `OVERRULED_FOR`. After
/// that, an agent's report restores it.
#[test]
fn an_overruled_generation_is_accepted_again_after_a_delay() {
    let mut net = Net::formed(18, 3, 27);
    let far = (4..30).find(|&i| i != 7 && !net.nodes[7].mesh.links.is_up(net.key(i)));
    let (aggregator, agent, far) = (net.key(0), net.key(3), far.unwrap());
    let key = net.key(far);
    let known = net.nodes[far].mesh.local.record().clone();
    let mut earlier = (*known).clone();
    earlier.generation.0 -= 1_000;
    let (now, earlier) = (net.now, Arc::new(earlier));
    let mesh = &mut net.nodes[7].mesh;
    let mut generation_after = |after, from, record: &Arc<swimlet_protocol::MemberRecord>| {
        mesh.apply_record(now + after, from, key, record.clone(), Incarnation(0));
        mesh.member(key).unwrap().generation()
    };
    assert_eq!(
        generation_after(Duration::ZERO, aggregator, &earlier),
        earlier.generation
    );
    assert_eq!(
        generation_after(10 * SECOND, agent, &known),
        earlier.generation
    );
    assert_eq!(
        generation_after(40 * SECOND, agent, &known),
        known.generation
    );
}

/// In a rollout, a member returns while it is still on the rings. Its observers have stopped
/// probing it, and no ring change prompts them to resume.
#[test]
fn a_returning_member_is_probed_again_and_its_next_crash_is_reported() {
    for leaves in [false, true] {
        let mut net = Net::formed(27, 3, 20);
        assert_eq!(observer_count(&net, 6), OBSERVERS);
        let gone = if leaves {
            net.input(6, Input::Leave);
            net.run(SECOND);
            MemberState::Left
        } else {
            MemberState::Down
        };
        net.kill(6);
        assert!(net.run_until(20 * SECOND, |net| net.disagreeing(6, gone).is_empty()));
        net.run(2 * SECOND);
        assert_eq!(observer_count(&net, 6), 0, "leaves: {leaves}");
        net.restart(6, Generation(1_800_000_000_000), 6);
        net.run(20 * SECOND);
        assert_eq!(net.disagreeing(6, MemberState::Alive), [0; 0]);
        assert_eq!(observer_count(&net, 6), OBSERVERS, "leaves: {leaves}");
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

/// Scenario 31, for the agent only: a long-running member crashes and restarts at once. Its
/// observers' probe state for the old generation must not count against the new one.
#[test]
fn a_member_that_restarts_right_after_a_crash_is_not_suspected() {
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
        assert_eq!(net.disagreeing(6, MemberState::Alive), [0; 0]);
    }
}

/// Scenario 10.
#[test]
fn a_crash_looping_member_has_one_table_entry() {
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
    assert_eq!(net.disagreeing(6, MemberState::Alive), [0; 0]);
}

/// Scenario 8.
#[test]
fn a_new_member_can_reuse_a_dead_members_address() {
    let mut net = Net::formed(11, 3, 8);
    net.kill(6);
    net.run(2 * SECOND);
    let successor = net.add(Role::Agent);
    let generation = net.nodes[successor].record.generation;
    net.restart(successor, generation, 6);
    net.run(30 * SECOND);
    assert_eq!(net.disagreeing(6, MemberState::Down), [0; 0]);
    assert_eq!(net.disagreeing(successor, MemberState::Alive), [0; 0]);
    let conflict_reported = net
        .events(Moment::ORIGIN)
        .any(|(_, _, event)| matches!(event, Event::AddressConflict { .. }));
    assert!(conflict_reported);
}

/// Scenario 16.
#[test]
fn timers_that_expire_during_a_process_pause_cause_no_accusations() {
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
            net.disagreeing(frozen, MemberState::Alive),
            [0; 0],
            "the resumed member is Alive"
        );
        assert_eq!(net.nodes[frozen].mesh.stats().suspensions, 1);
    }
}

/// No later event would correct the judge, because the table has the member as alive throughout.
#[test]
fn a_recovery_sync_does_not_report_an_older_generation_as_down() {
    let mut net = Net::formed(24, 3, 5);
    let response = Response {
        from: net.key(4),
        requested_at: net.now,
        is_recovery: true,
    };
    let (key, record) = (net.key(1), net.nodes[1].record.clone());
    let mesh = &mut net.nodes[0].mesh;
    mesh.table.update(key, |member| member.last_contact = None);
    let reported = [1, 0].map(|age| {
        let mut record = record.clone();
        record.generation.0 -= age;
        let member = SyncMember {
            record: record.into(),
            incarnation: Incarnation(0),
            state: MemberState::Down,
            heard_s: 90,
        };
        mesh.merge(response.requested_at, response, key, member);
        std::iter::from_fn(|| mesh.poll())
            .any(|output| matches!(output, crate::Output::Event(Event::Remembered { .. })))
    });
    assert_eq!(reported, [false, true]);
}
