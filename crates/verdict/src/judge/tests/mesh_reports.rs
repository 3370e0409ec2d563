//! What the mesh's reports, answers and membership changes do to a case.

use super::*;
use crate::Finding;
use crate::MemberChange::{Gone, Joined, Left};
use crate::constants::{AGENT_MEMORY, TICK_MIN};
use crate::suspicion::{Check, Findings};
use crate::tests::{NO_PATH, REFUSAL, TLS, check};

/// The number and the first verifier of the round that was just sent.
fn sent_round(scene: &mut Scene) -> (u32, MemberKey) {
    let sent = scene.outputs().into_iter().find_map(|output| match output {
        Output::Verify { round, asks } => Some((round, asks[0].verifier)),
        _ => None,
    });
    sent.unwrap()
}

fn join_aggregator(scene: &mut Scene, host: u64) {
    let host = Some(node(host).seen.node.name);
    scene
        .judge
        .on_member(MemberKey(98), Joined, true, host, None);
}

#[test]
fn a_missed_probe_adds_nothing_once_the_host_has_answered() {
    each_prevents(
        &with(&crash(), |scene| scene.node_mut().case = None),
        |scene| {
            let mut judge = scene.judge.clone();
            let missed = Finding::Missed { silent: secs(1) };
            judge.on_claim(MemberKey(1), MemberKey(0), missed, secs(0), 0);
            assert_eq!(judge.stats().accusers_overflow, 0);
            let case = judge.world.nodes[scene.slot].case.as_ref();
            case.unwrap().is_accused()
        },
        &[|scene| scene.node_mut().verify(99, &[REFUSAL])],
    );
}

#[test]
fn a_follower_requests_observers_only_for_the_host_of_another_aggregator() {
    let mut scene = with(&crash(), Scene::step_down);
    scene.node_mut().case = None;
    each_causes(
        &scene,
        |scene| {
            let (mut scene, subject) = (scene.clone(), MemberKey(0));
            scene.judge.open_case(scene.slot);
            scene.outputs() == [Output::Observe { subject }]
        },
        &[
            |scene| scene.judge.on_leadership(true),
            |scene| join_aggregator(scene, 0),
        ],
    );
}

#[test]
fn a_known_aggregator_is_not_heard_as_an_agent() {
    let mut scene = crash();
    join_aggregator(&mut scene, 1);
    scene.judge.now = at(110);
    scene.judge.on_heard(MemberKey(98), secs(1));
    let world = &scene.judge.world;
    assert_eq!(world.aggregators[&MemberKey(98)].heard_at, Some(at(109)));
    assert!(world.members.is_empty());
}

#[test]
fn an_answer_that_ends_a_silence_counts_as_a_transient_outage() {
    let mut judge = crash().judge;
    let name = node(0).seen.node.name;
    judge.on_heard(MemberKey(0), secs(0));
    judge.silences.note(&name, secs(0));
    assert_eq!(judge.silences().healed, 1, "a silence of 0 s is none");
    assert_eq!(judge.silences().longest, Some((secs(4), name)));
}

#[test]
fn only_a_member_that_joins_during_a_case_may_be_a_new_observer() {
    for (change, open, is_new) in [(Joined, 1, true), (Joined, 0, false), (Gone, 1, false)] {
        let mut judge = crash().judge;
        judge.census.open = open;
        judge.on_member(MemberKey(1), change, false, None, None);
        assert_eq!(judge.has_new_members, is_new, "{change:?}, {open} open");
    }
}

#[test]
fn a_join_without_an_age_renews_only_an_agent_that_had_left() {
    for (before, is_renewed) in [(Left, true), (Gone, false)] {
        let mut scene = crash();
        for change in [before, Joined] {
            scene
                .judge
                .on_member(MemberKey(0), change, false, None, None);
        }
        assert!(!scene.node().contact.has_left());
        assert_eq!(scene.node().had_agent(at(100) + AGENT_MEMORY), is_renewed);
    }
}

#[test]
fn a_case_keeps_the_previous_observers_as_verifiers() {
    let mut scene = crash();
    for observer in [1, 2].map(MemberKey) {
        scene.judge.on_observers(MemberKey(0), vec![observer]);
    }
    let case = scene.node().case.as_ref().unwrap();
    assert_eq!(case.asked().collect::<Vec<_>>(), [MemberKey(1)]);
}

#[test]
fn a_reply_to_a_quorum_check_keeps_the_usual_gap_between_ticks() {
    let mut scene = crash();
    let judge = &mut scene.judge;
    judge.scheduler.begin_tick(at(100));
    judge
        .rounds
        .start_quorum_check(at(100), &[MemberKey(1)], &mut judge.outbox);
    let (round, verifier) = sent_round(&mut scene);
    scene.judge.on_verified(verifier, round, 0, &[]);
    assert_eq!(scene.judge.next_wake(), Some(at(100) + TICK_MIN));
}

#[test]
fn a_tls_answer_shows_that_a_node_is_not_cut_off_from_its_peers() {
    for (answer, is_cut_off) in [(TLS, false), (REFUSAL, true), (SILENCE, true)] {
        let mut scene = crash();
        let suspect = scene.node_mut();
        suspect.seen.addresses = vec!["192.0.2.7".parse().unwrap()];
        suspect.observers.members = vec![MemberKey(1)];
        suspect.objections.refute_witnesses();
        suspect.restart_rounds(at(100));
        let judge = &mut scene.judge;
        judge.rounds.pace.renew(at(100));
        let plan = judge.rounds.plan(&judge.view(), judge.delay);
        judge
            .rounds
            .start(at(100), &plan, &mut judge.world.nodes, &mut judge.outbox);
        let (round, verifier) = sent_round(&mut scene);
        scene.judge.on_verified(verifier, round, 0, &[answer]);
        assert_eq!(scene.node().objections.cut_off().is_some(), is_cut_off);
    }
}

#[test]
fn silence_on_a_path_that_never_worked_counts_only_without_the_baseline_safeguard() {
    fn is_silence(check: &Check<'_>) -> bool {
        let mut findings = Findings::default();
        findings.add(*check);
        findings.is_silence()
    }
    each_causes(
        &check(&NO_PATH),
        is_silence,
        &[|check| check.switches.baseline = false],
    );
}
