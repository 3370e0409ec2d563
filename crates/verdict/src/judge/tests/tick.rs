//! What a tick does: the cases that it opens, the requests that it sends, and when the next one is due.

use std::ops::Range;

use swimlet_protocol::Zone;

use super::*;
use crate::MemberChange::Joined;
use crate::constants::{AGENT_MEMORY, FEW_CASES_MAX, REQUEST_BURST, SAMPLE_MIN, TICK_OPEN};
use crate::echo::{Echo, EchoTrack};
use crate::suspicion::{Round, Suspicion};
use crate::tests::{TLS, agent_pod};

fn tick(scene: &mut Scene) {
    scene.judge.tick();
}

/// A tick that includes the work of each second.
fn sweep(scene: &mut Scene) {
    scene.judge.scheduler = Scheduler::new(scene.judge.now);
    scene.judge.tick();
}

/// The node has no case, and its agent was last heard at 0 s.
fn without_case() -> Scene {
    with(&crash(), |scene| *scene.node_mut() = node(0))
}

fn healthy() -> Scene {
    with(&without_case(), |scene| {
        scene.node_mut().contact.hear(at(100))
    })
}

fn without_agent() -> Scene {
    with(&without_case(), |scene| {
        scene.node_mut().contact = Contact::default()
    })
}

fn add_nodes(scene: &mut Scene, count: usize, history: fn(&mut Node)) {
    for mut added in (5..).take(count).map(node) {
        history(&mut added);
        scene.judge.world.nodes.insert(added);
    }
}

fn has_case_after_sweep(scene: &Scene) -> bool {
    with(scene, sweep).node().case.is_some()
}

#[test]
fn a_slow_api_server_is_not_left_when_its_host_falls_silent() {
    each_prevents(
        &with(&crash(), |scene| scene.node_mut().control_plane = true),
        |scene| with(scene, tick).judge.take_silent_api_host().is_some(),
        &[
            |scene| {
                scene.judge.echoes.confirm(Echo {
                    asked_at: at(96),
                    seen_at: at(100),
                })
            },
            |scene| {
                let mut other = node(9);
                other.heartbeats.start_read(at(96));
                scene
                    .judge
                    .leases
                    .complete(at(100), &mut other, crate::LeaseRead::None);
            },
        ],
    );
}

#[test]
fn an_unlisted_agent_is_forgotten_only_a_day_after_it_was_heard() {
    let day = AGENT_MEMORY;
    for (heard_age, elapsed, is_kept) in [
        (Some(secs(0)), day, true),
        (Some(secs(1)), day, false),
        (None, secs(0), true),
    ] {
        let mut scene = healthy();
        let key = MemberKey(7);
        scene.judge.on_member(key, Joined, false, None, heard_age);
        scene.judge.now = at(100) + elapsed;
        sweep(&mut scene);
        assert_eq!(scene.judge.world.members.contains_key(&key), is_kept);
    }
}

#[test]
fn the_leader_reports_an_unheard_agent_unless_it_left_or_has_a_case() {
    each_prevents(
        &without_case(),
        |scene| {
            let scene = with(scene, sweep);
            let mut accusers = scene.node().case.iter().flat_map(Suspicion::accusers);
            accusers.any(|(accuser, _)| accuser == scene.judge.config.me)
        },
        &[
            Scene::step_down,
            |scene| scene.node_mut().contact.hear(at(75)),
            |scene| scene.node_mut().contact.leave(at(0)),
            |scene| scene.node_mut().miss(99),
        ],
    );
}

#[test]
fn a_node_whose_agent_never_joined_has_a_case_only_while_its_echo_is_overdue() {
    let mut scene = without_agent();
    scene.node_mut().add_pod();
    assert!(!has_case_after_sweep(&scene));
    scene.node_mut().ask(97);
    sweep(&mut scene);
    assert!(scene.node().case.is_some());
    each_prevents(
        &scene,
        has_case_after_sweep,
        &[|scene| scene.node_mut().echo(100)],
    );
}

#[test]
fn an_agent_pod_that_does_not_start_opens_a_case_unless_leases_suffice() {
    fn add_pending_pod(scene: &mut Scene, time: u64) {
        let requests = &mut scene.node_mut().requests;
        *requests = EchoTrack::default();
        requests.update(at(time), agent_pod(1, 1));
        requests.set_container(at(time), false);
    }
    let mut scene = without_agent();
    scene.judge.on_leases_suffice(false);
    add_pending_pod(&mut scene, 88);
    each_prevents(
        &scene,
        has_case_after_sweep,
        &[
            |scene| scene.judge.on_leases_suffice(true),
            |scene| add_pending_pod(scene, 89),
        ],
    );
}

#[test]
fn a_silence_is_not_confirmed_within_a_direct_check_of_a_tls_answer() {
    for (answered, confirmed_at) in [(88, Some(at(100))), (89, None)] {
        let mut scene = without_case();
        scene.node_mut().verify(answered, &[TLS]);
        scene.node_mut().verify(99, &[SILENCE; 3]);
        tick(&mut scene);
        assert_eq!(scene.node().confirmed_at(), confirmed_at);
    }
}

#[test]
fn verification_resumes_at_the_full_rate_when_the_heartbeats_that_refuted_it_stop() {
    let mut scene = without_case();
    let cut_off = scene.node_mut();
    cut_off.miss(50);
    cut_off.renew_lease(60);
    cut_off.objections.refute_witnesses();
    cut_off.read_lease(100, 1);
    each_prevents(
        &scene,
        |scene| {
            let case = with(scene, tick).node_mut().case.take();
            case.is_some_and(|case| case.fast_since() == at(100))
        },
        &[
            |scene| scene.node_mut().read_lease(100, 2),
            |scene| scene.node_mut().objections.void_evidence(at(61)),
            |scene| scene.node_mut().case = None,
        ],
    );
}

#[test]
fn a_case_records_how_many_nodes_failed_with_it() {
    for (others, extent) in [(0, Extent::One), (1, Extent::Several), (2, Extent::Many)] {
        let mut scene = crash();
        (1..=others).for_each(|number| scene.peer(number).miss(99));
        tick(&mut scene);
        assert_eq!(scene.node().case.as_ref().unwrap().extent(), extent);
    }
}

#[test]
fn a_mass_failure_of_most_of_a_zone_opens_cases_for_its_unheard_nodes() {
    fn move_to(scene: &mut Scene, numbers: Range<u64>, zone: &str) {
        numbers.for_each(|number| scene.peer(number).seen.zone = zone.parse().unwrap());
    }
    // Zone a has the failed nodes 0 to 2 and the unheard node 3. Node 4 has failed in zone b.
    let mut scene = crash();
    add_nodes(&mut scene, 1, |added| added.contact.hear(at(100)));
    move_to(&mut scene, 4..5, "b");
    move_to(&mut scene, 5..6, "c");
    for number in [1, 2, 4] {
        scene.peer(number).miss(99);
    }
    scene.peer(3).contact = Contact::default();
    scene.peer(3).contact.hear(at(96));
    each_prevents(
        &scene,
        |scene| with(scene, tick).peer(3).case.is_some(),
        &[
            Scene::step_down,
            |scene| move_to(scene, 4..6, "a"),
            |scene| (0..4).for_each(|number| scene.peer(number).seen.zone = Zone::default()),
            // Two of three nodes are most of the zone, but no mass failure.
            |scene| {
                move_to(scene, 2..3, "b");
                scene.peer(2).case = None;
                scene.peer(4).case = None;
            },
            // Node 2 has a case, but no peer misses it.
            |scene| {
                scene.peer(2).case = None;
                scene.peer(2).open_case(at(99));
            },
            |scene| scene.peer(2).marks.decide(queued(Verdict::Unreachable)),
            |scene| scene.peer(3).contact.hear(at(97)),
            |scene| scene.peer(3).contact.leave(at(96)),
            |scene| scene.peer(3).seen.deleting = true,
        ],
    );
}

#[test]
fn a_new_member_makes_the_observers_of_suspects_stale() {
    let mut scene = with(&crash(), tick);
    assert!(!scene.node().observers.is_stale);
    scene
        .judge
        .on_member(MemberKey(7), Joined, false, None, None);
    tick(&mut scene);
    assert!(scene.node().observers.is_stale);
    assert!(!scene.peer(1).observers.is_stale);
}

#[test]
fn only_a_leader_that_reaches_the_api_server_requests_heartbeats() {
    each_prevents(
        &with(&crash(), |scene| scene.node_mut().add_pod()),
        |scene| with(scene, tick).judge.request_stats().sent == 1,
        &[Scene::step_down, Scene::lose_api],
    );
}

#[test]
fn a_control_request_that_the_outbox_dropped_is_the_last_of_its_tick() {
    let mut scene = crash();
    scene.node_mut().ask(97);
    (1..=4).for_each(|number| scene.peer(number).add_pod());
    while scene.judge.outbox.push(Output::RequestProof(MemberKey(1))) {}
    tick(&mut scene);
    let asked = (1..=4).filter_map(|number| scene.peer(number).requests.asked_at());
    assert_eq!(asked.count(), 1);
}

#[test]
fn the_rate_limit_counts_one_postponement_in_a_tick() {
    let mut scene = healthy();
    add_nodes(&mut scene, REQUEST_BURST as usize + 3, |suspect| {
        suspect.add_pod();
        suspect.miss(99);
    });
    tick(&mut scene);
    let stats = scene.judge.request_stats();
    assert_eq!((stats.sent, stats.postponed), (u64::from(REQUEST_BURST), 1));
}

#[test]
fn a_sample_does_not_answer_for_a_suspect_whose_request_waits_for_the_client() {
    let mut scene = crash();
    scene.node_mut().add_pod();
    add_nodes(&mut scene, SAMPLE_MIN, |suspect| {
        suspect.miss(96);
        suspect.ask(97);
    });
    each_prevents(
        &scene,
        |scene| {
            let echoes = with(scene, tick).judge.echoes;
            echoes.sample_unanswered(scene.node()).is_some()
        },
        &[|scene| scene.judge.set_request_backlog(true)],
    );
}

fn ticks_again_within_a_second(scene: &Scene) -> bool {
    with(scene, tick).judge.next_wake() < Some(at(101))
}

#[test]
fn a_request_that_waits_for_the_client_brings_the_next_tick_forward() {
    let mut scene = healthy();
    scene.node_mut().add_pod();
    scene.node_mut().fail_api_check(90);
    each_causes(
        &scene,
        ticks_again_within_a_second,
        &[|scene| scene.judge.set_request_backlog(true)],
    );
}

/// Gives the node a case from `opened` whose next round is due `due_in` after 100 s.
fn await_round(suspect: &mut Node, opened: u64, due_in: Duration) {
    suspect.case = None;
    let round = Round::new(1, at(100), 1, true);
    suspect
        .open_case(at(opened))
        .open_round(round, true, due_in);
}

#[test]
fn only_a_case_that_may_soon_lead_to_a_mark_needs_frequent_ticks() {
    let mut scene = healthy();
    await_round(scene.node_mut(), 31, secs(10));
    each_prevents(
        &scene,
        ticks_again_within_a_second,
        &[
            |scene| await_round(scene.node_mut(), 30, secs(10)),
            |scene| scene.node_mut().contact.leave(at(100)),
            |scene| {
                scene.node_mut().set_status(ReadyStatus::Unknown);
                scene.node_mut().seen.ready.as_mut().unwrap().ours = true;
            },
        ],
    );
}

#[test]
fn a_round_brings_the_next_tick_forward_only_among_few_cases() {
    const DUE_IN: Duration = Duration::from_millis(60);
    for (cases, gap) in [(FEW_CASES_MAX, DUE_IN), (FEW_CASES_MAX + 1, TICK_OPEN)] {
        let mut scene = healthy();
        add_nodes(&mut scene, cases, |suspect| {
            await_round(suspect, 99, DUE_IN)
        });
        tick(&mut scene);
        assert_eq!(scene.judge.next_wake(), Some(at(100) + gap));
    }
}

#[test]
fn a_recovered_node_is_reported_alive_without_waiting_for_the_sweep() {
    let mut scene = healthy();
    let recovered = scene.node_mut();
    recovered.record_verdict(at(90), Verdict::AgentMissing, Rule::PortAnswers);
    tick(&mut scene);
    assert_eq!(scene.node().last().verdict, Verdict::Alive);
}

#[test]
fn an_isolated_leader_steps_down_unless_echoes_show_that_the_others_are_dead() {
    fn steps_down(scene: &Scene) -> bool {
        let outputs = with(scene, tick).outputs();
        (outputs.iter()).any(|output| matches!(output, Output::StepDown { .. }))
    }
    let mut scene = crash();
    (1..=3).for_each(|number| scene.peer(number).miss(99));
    scene.judge.leadership.lose_peer(at(99), None);
    tick(&mut scene);
    scene.judge.now = at(110);
    assert!(steps_down(&scene));
    scene.judge.echoes.confirm(prompt_echo(110));
    each_causes(
        &scene,
        steps_down,
        &[|scene| scene.judge.echoes.note_live_suspect(at(110), false)],
    );
}
