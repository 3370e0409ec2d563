//! Gossip, broadcasts and state syncs.

use super::*;

/// Guards the startup of a large mesh: each member learns of each join once, from an aggregator.
#[test]
fn agents_gossip_joins_only_while_they_have_no_aggregator() {
    let mut net = Net::formed(61, 3, 60);
    let before = net.now;
    let waiting = |net: &Net| {
        let agents = net.nodes[3..63].iter();
        agents.map(|node| node.mesh.stats().news_queue).sum::<u64>()
    };
    let all_know =
        |newest: usize| move |net: &Net| net.disagreeing(newest, MemberState::Alive).is_empty();
    for _ in 0..60 {
        let newest = net.add(Role::Agent);
        assert!(net.run_until(2 * SECOND, all_know(newest)), "{newest}");
        assert_eq!(waiting(&net), 0);
    }
    assert_quiet(&net, before);

    for aggregator in 0..3 {
        net.kill(aggregator);
    }
    net.run(30 * SECOND);
    net.seeds = vec![net::address(40)];
    let newest = net.add(Role::Agent);
    assert!(net.run_until(5 * SECOND, all_know(newest)));
}

/// While a mesh starts without aggregators, joins can wait for the rate limit. A refutation cannot.
#[test]
fn continuous_joins_are_rate_limited_but_refutations_are_not() {
    let mut net = Net::formed(61, 0, 33);
    let joins = |net: &mut Net, count: usize| {
        for _ in 0..count {
            net.add(Role::Agent);
            net.run(SECOND / 4);
        }
    };
    joins(&mut net, 40);
    let sent = |net: &Net| net.nodes[3..33].iter().map(|node| node.sent).sum::<u64>();
    let before = sent(&net);
    joins(&mut net, 40);
    let frames = sent(&net) - before;
    let each_second = frames / 30 / 10;
    assert!(each_second < 10, "{each_second}; the full rate is 15");
    let (now, key) = (net.now, net.key(5));
    net.nodes[5].mesh.refute(now, Incarnation(0));
    net.input(5, Input::Wake);
    joins(&mut net, 8);
    let refuted = |i: &usize| {
        let member = net.nodes[*i].mesh.member(key);
        *i == 5 || member.is_some_and(|member| member.incarnation == Incarnation(1))
    };
    // Members that joined in the last ten seconds are still opening links.
    let late: Vec<_> = (0..73).filter(|i| !refuted(i)).collect();
    assert_eq!(late, [], "after two seconds");
}

#[test]
fn a_down_verdict_and_its_reversal_reach_every_member() {
    let mut net = Net::formed(16, 3, 30);
    let (subject, generation) = (net.key(9), net.nodes[9].record.generation);
    let verdict = |down| Input::Verdict {
        subject,
        generation,
        down,
    };
    // Only aggregators accept verdicts.
    net.input(12, verdict(true));
    assert_eq!(net.nodes[12].mesh.stats().dropped_role, 1);
    net.kill(9);
    net.run(Duration::from_millis(3_500));
    net.input(0, verdict(true));
    let down = net.run_until(2 * SECOND, |net| {
        net.disagreeing(9, MemberState::Down).is_empty()
    });
    assert!(down, "{:?}", net.disagreeing(9, MemberState::Down));
    net.run(SECOND);
    net.input(0, verdict(false));
    let alive = net.run_until(2 * SECOND, |net| {
        net.disagreeing(9, MemberState::Alive).is_empty()
    });
    assert!(alive);
    // After the verdict is reversed the member is probed again, so a real failure is detected
    // again.
    assert!(net.run_until(SECOND, |net| observer_count(net, 9) == OBSERVERS));
}

#[test]
fn a_live_member_refutes_a_down_verdict() {
    let mut net = Net::formed(17, 3, 30);
    let (subject, generation) = (net.key(9), net.nodes[9].record.generation);
    net.input(
        0,
        Input::Verdict {
            subject,
            generation,
            down: true,
        },
    );
    let recovered = net.run_until(60 * SECOND, |net| {
        net.disagreeing(9, MemberState::Alive).is_empty()
            && net.nodes[0]
                .mesh
                .member(subject)
                .is_some_and(|member| member.incarnation > Incarnation(0))
    });
    assert!(recovered);
    assert!(
        net.nodes[9]
            .events
            .iter()
            .any(|(_, event)| matches!(event, Event::Refuted { .. }))
    );
}

#[test]
fn anti_entropy_heals_a_lost_update() {
    let mut net = Net::formed(18, 3, 27);
    // A distant member, so that no link reveals it.
    let far = (0..30).find(|&i| i != 7 && !net.nodes[7].mesh.links.is_up(net.key(i)));
    let far = far.unwrap();
    let key = net.key(far);
    net.nodes[7].mesh.forget(key);
    assert_eq!(net.state(7, far), None);
    let known = net.run_until(20 * SECOND, |net| {
        net.state(7, far) == Some(MemberState::Alive)
    });
    assert!(known);
    net.run(60 * SECOND);
    let digest = |i: usize| net.digest(i);
    assert!(
        (0..30).all(|i| digest(i) == digest(0)),
        "all tables are equal"
    );
}

/// Gossip does not say when a member was last heard. The judge needs that from the recovery sync,
/// or it concludes that the node never had an agent.
#[test]
fn a_restarted_aggregator_learns_the_last_heard_time_of_a_gossiped_member() {
    let mut net = Net::formed(24, 3, 17);
    let (dead, key) = (9, net.key(9));
    for aggregator in 0..3 {
        net.kill(aggregator);
    }
    net.run(2 * SECOND);
    net.kill(dead);
    net.run(2 * SECOND);
    let restart = net.now;
    net.restart(0, Generation(1_800_000_000_000), 0);
    // The first linked agent gossips the member before any sync response arrives.
    let linked = |net: &Net| (3..20).find(|&i| net.nodes[0].mesh.links.is_up(net.key(i)));
    assert!(net.run_until(60 * SECOND, |net| linked(net).is_some()));
    assert_eq!(net.state(0, dead), None);
    let agent = linked(&net).unwrap();
    let from = net.key(agent);
    // The agent's own record comes first, because an unknown peer may introduce only itself.
    let joined = [agent, dead].map(|i| Update::Joined {
        record: net.nodes[i].mesh.local.record().clone(),
        incarnation: Incarnation(0),
    });
    let frame = Frame::Gossip(Bounded::fill(&mut joined.into_iter()));
    let input = Input::Frame { from, frame };
    net.nodes[0].mesh.handle(net.now, input);
    assert_eq!(net.state(0, dead), Some(MemberState::Alive));
    assert!(net.run_until(60 * SECOND, |net| {
        let mut events = net.events(restart).filter(|&(_, i, _)| i == 0);
        events.any(
            |(_, _, event)| matches!(event, Event::Remembered { key: about, .. } if *about == key),
        )
    }));
}

/// A node fails while no aggregator is running. The new aggregators learn of it from the agents.
#[test]
fn restarted_aggregators_learn_of_members_declared_down_in_their_absence() {
    let mut net = Net::formed(24, 3, 17);
    let (dead, key) = (9, net.key(9));
    for aggregator in 0..3 {
        net.kill(aggregator);
    }
    net.kill(dead);
    let crashed_at = net.now;
    assert!(net.run_until(60 * SECOND, |net| {
        (3..20).all(|i| i == dead || net.state(i, dead) == Some(MemberState::Down))
    }));
    let restart = net.now;
    for aggregator in 0..3 {
        // The aggregators' only seeds are each other, so the agents have to find them.
        let generation = Generation(1_800_000_000_000);
        net.restart(aggregator, generation, aggregator);
    }
    let first_remembered = |net: &Net, aggregator: usize, about: MemberKey| {
        let remembered = |event: &Event| match event {
            Event::Remembered {
                key, state, heard, ..
            } if *key == about => Some((*state, *heard)),
            _ => None,
        };
        let mut events = net.events(restart).filter(|&(_, i, _)| i == aggregator);
        events.find_map(|(at, _, event)| remembered(event).map(|found| (at, found)))
    };
    assert!(net.run_until(120 * SECOND, |net| {
        (0..3).all(|aggregator| first_remembered(net, aggregator, key).is_some())
    }));
    for aggregator in 0..3 {
        let (at, (state, heard)) = first_remembered(&net, aggregator, key).unwrap();
        assert_eq!(state, MemberState::Down);
        assert!(heard + SECOND >= at.since(crashed_at), "{heard:?}");
        assert_eq!(
            net.state(aggregator, dead),
            None,
            "a gone member is not added to the table"
        );
        // For a live member, `Remembered` follows `Joined`.
        let events: Vec<_> = net.nodes[aggregator].events.iter().collect();
        for (i, (_, event)) in events.iter().enumerate() {
            if let Event::Remembered {
                key,
                state: MemberState::Alive,
                ..
            } = event
            {
                let joined = |(_, event): &&(Moment, Event)| matches!(event, Event::Joined { key: joined, .. } if joined == key);
                assert!(events[..i].iter().any(joined));
            }
        }
    }
    let agents_remembered = net
        .events(Moment::ORIGIN)
        .any(|(_, i, event)| i >= 3 && matches!(event, Event::Remembered { .. }));
    assert!(!agents_remembered, "agents have no judge");
}

/// Restarts an agent every half second, as a roll-out does, until `joiner` knows all members.
/// Returns how long that took.
fn roll_until_caught_up(net: &mut Net, joiner: usize) -> Duration {
    let start = net.now;
    net.seeds = (0..3).map(net::address).collect();
    for round in 0..180 {
        if net.nodes[joiner].mesh.stats().members as usize + 1 == net.nodes.len() {
            break;
        }
        let node = 3 + round % 20;
        net.restart(node, Generation(1_800_000_000_000 + round as u64), node);
        net.run(SECOND / 2);
    }
    net.now - start
}

/// During a roll-out updates never pause, and they name only the agents that restart.
#[test]
fn an_agent_that_joins_through_a_new_agent_soon_gets_the_whole_table() {
    let catch_up = |seed, trusts_first_table| {
        let mut net = Net::formed(seed, 3, 100);
        // The first agent's join is deferred, so it knows only an aggregator when the second joins
        // through it.
        net.deferred_syncs = 1;
        let first = net.add(Role::Agent);
        net.run(SECOND / 4);
        net.seeds = vec![net::address(first)];
        let second = net.add(Role::Agent);
        net.run(SECOND / 4);
        assert!(net.nodes[second].mesh.stats().members < 10);
        if trusts_first_table {
            net.nodes[second].mesh.anti_entropy.set_caught_up();
        }
        roll_until_caught_up(&mut net, second)
    };
    for seed in 0..5 {
        // A link must show differing digests twice, and its exchanges are up to 12.5 s apart.
        let took = catch_up(seed, false);
        assert!(took <= 15 * SECOND, "seed {seed}: {took:?}");
    }
    let took = catch_up(0, true);
    assert!(took >= 30 * SECOND, "{took:?}");
}

#[test]
fn a_new_agent_retries_deferred_syncs_within_seconds() {
    let mut net = Net::formed(5, 3, 60);
    net.deferred_syncs = 4;
    let joiner = net.add(Role::Agent);
    let knows_all = |net: &Net| net.nodes[joiner].mesh.stats().members == 63;
    assert!(net.run_until(25 * SECOND, knows_all));
    assert_eq!(net.deferred_syncs, 0);
}

/// An aggregator's table is complete, so a roll-out is no reason to fetch it again.
#[test]
fn an_agent_that_joins_through_an_aggregator_needs_no_second_sync() {
    let mut net = Net::formed(6, 3, 60);
    let joiner = net.add(Role::Agent);
    for round in 0..60 {
        // It misses one restart, so its digest differs throughout.
        net.datagrams_blocked = (0..63)
            .filter(|_| round == 2)
            .map(|i| (i, joiner))
            .collect();
        net.restart(3 + round, Generation(1_800_000_000_000), 3 + round);
        net.run(SECOND / 2);
    }
    assert_eq!(net.nodes[joiner].mesh.stats().syncs, 0);
}

#[test]
fn after_an_aggregator_leaves_a_sync_unanswered_the_next_goes_to_an_agent() {
    let mut net = Net::formed(6, 1, 8);
    let (aggregator, agent) = (net.key(0), net.key(2));
    net.kill(0);
    let sync_after_a_timeout = |net: &mut Net| {
        let mesh = &mut net.nodes[1].mesh;
        mesh.anti_entropy.expire(net.now + 10 * SECOND);
        let link = mesh.links.get_mut(aggregator).unwrap();
        link.record_digest(net.now, false);
        net.sync(1, 2);
        net.nodes[1].mesh.anti_entropy.peer()
    };
    assert_eq!(sync_after_a_timeout(&mut net), Some(aggregator));
    assert_eq!(sync_after_a_timeout(&mut net), Some(agent));
    net.run(SECOND / 4);
    assert_eq!(sync_after_a_timeout(&mut net), Some(aggregator));
}

/// Each refutation goes to the whole mesh, so its cost must not grow with the peers that have missed it.
#[test]
fn probes_from_peers_that_missed_a_refutation_cause_no_other() {
    let mut net = Net::formed(17, 3, 8);
    let (now, key) = (net.now, net.key(0));
    for peer in 3..11 {
        net.nodes[peer]
            .mesh
            .table
            .update(key, |member| member.state = MemberState::Down);
        net.nodes[peer].mesh.recheck(now, key);
        net.input(peer, Input::Wake);
    }
    net.run(3 * SECOND);
    assert_eq!(net.disagreeing(0, MemberState::Alive), [0; 0]);
    assert_eq!(net.nodes[0].mesh.stats().refutations, 1);
}
