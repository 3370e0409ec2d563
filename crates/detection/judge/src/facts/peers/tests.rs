use super::*;
use crate::AnswerSeen;
use crate::constants::{ANSWER_WITHIN, ROUND_SLACK};
use crate::facts::tests::Scene;
use crate::tests::{
    HANG, NO_PATH, ONLY_AGENT, ONLY_PORT, REFUSAL, SILENCE, TLS, at, each_causes, each_prevents,
};

/// Two rounds with these answers, at 96 s and 97 s.
fn verified(answers: &[AnswerSeen]) -> Scene {
    let mut scene = Scene::new(Node::add_pod);
    scene.node.verify(96, answers);
    scene.node.verify(97, answers);
    scene
}

fn is_witnessed(scene: &Scene) -> bool {
    scene.facts().peers.is_witnessed
}

#[test]
fn no_node_is_silent_without_a_verifiers_answer() {
    let reachability = |history| Scene::new(history).facts().peers.reachability;
    assert_eq!(reachability(|_| ()), Reachability::AgentAnswers);
    assert_eq!(
        reachability(|node| node.seen.agentless = true),
        Reachability::NoAgent
    );
    assert_eq!(reachability(Node::set_unheard), Reachability::TooEarly);
    assert_eq!(reachability(|node| node.miss(95)), Reachability::TooEarly);
    assert_eq!(
        reachability(|node| node.miss(94)),
        Reachability::Unverifiable
    );
    let mut scene = Scene::new(|node| node.contact.leave(at(91)));
    scene.node.open_suspicion(at(91));
    assert_eq!(scene.facts().peers.reachability, Reachability::AgentLeft);
}

#[test]
fn two_witnesses_suffice_only_if_no_other_host_has_a_path() {
    assert!(is_witnessed(&verified(&[SILENCE; 3])));
    assert!(!is_witnessed(&verified(&[SILENCE, SILENCE, NO_PATH])));
    assert!(is_witnessed(&verified(&[
        SILENCE, SILENCE, NO_PATH, NO_PATH
    ])));
}

#[test]
fn a_packet_voids_the_earlier_rounds() {
    let scene = verified(&[SILENCE; 3]);
    each_prevents(
        &scene,
        is_witnessed,
        &[|scene| scene.node.contact.record_packet(at(97))],
    );
    let has_full_round = |scene: &Scene| {
        let mut rounds = scene.node.suspicion.iter().flat_map(Suspicion::rounds);
        rounds.any(|round| scene.view().is_full(&scene.node, round))
    };
    each_prevents(
        &scene,
        has_full_round,
        &[|scene| scene.node.contact.record_packet(at(98))],
    );
}

#[test]
fn evicted_rounds_do_not_outlive_their_witnesses() {
    let mut scene = Scene::new(|node| (90..99).for_each(|time| node.verify(time, &[SILENCE; 3])));
    assert!(is_witnessed(&scene));
    (1..=2).for_each(|number| scene.peer(number).confirm(99));
    assert!(!is_witnessed(&scene));
}

#[test]
fn observers_replace_no_round_even_in_a_mass_failure() {
    let mut scene = Scene::new(|node| node.verify(96, &[SILENCE; 3]));
    for observer in (1..=3).map(MemberKey) {
        scene
            .node
            .open_suspicion(at(96))
            .record_report(observer, at(95));
    }
    scene.census.open = 1_000;
    each_causes(
        &scene,
        is_witnessed,
        &[|scene| scene.node.verify(97, &[SILENCE; 3])],
    );
}

#[test]
fn rounds_expire_when_the_next_one_is_long_overdue() {
    let mut scene = verified(&[SILENCE; 3]);
    let due = scene.node.open_suspicion(at(96)).next_round_at();
    scene
        .node
        .open_suspicion(at(96))
        .expire_rounds(due + ANSWER_WITHIN);
    assert!(scene.facts().peers.is_witnessed);
    scene
        .node
        .open_suspicion(at(96))
        .expire_rounds(due + ANSWER_WITHIN + ROUND_SLACK);
    assert!(!scene.facts().peers.is_witnessed);
}

#[test]
fn neither_a_firewall_nor_one_verifier_makes_a_port_hung() {
    let hung_since = |answers| {
        verified(answers)
            .facts()
            .peers
            .hung_port
            .map(Silence::began)
    };
    assert_eq!(hung_since(&[HANG; 2]), Some(at(96)));
    assert_eq!(hung_since(&[HANG]), None);
    assert_eq!(hung_since(&[REFUSAL; 2]), None);
}

#[test]
fn a_packet_from_the_agent_voids_the_earlier_rounds_of_a_hang() {
    let mut scene = verified(&[HANG; 2]);
    scene.node.contact.hear(at(98));
    scene.node.verify(98, &[HANG; 2]);
    each_causes(
        &scene,
        |scene| scene.facts().peers.hung_host.is_some(),
        &[|scene| scene.node.verify(99, &[HANG; 2])],
    );
}

#[test]
fn a_host_hangs_only_if_two_witnesses_have_lost_both_programs_in_two_rounds() {
    const fn without_port(answer: AnswerSeen) -> AnswerSeen {
        AnswerSeen {
            port_baseline: false,
            ..answer
        }
    }
    const fn without_agent(answer: AnswerSeen) -> AnswerSeen {
        AnswerSeen {
            agent_reached: None,
            ..answer
        }
    }
    each_prevents(
        &verified(&[HANG; 2]),
        |scene| scene.facts().peers.hung_host.map(Silence::began) == Some(at(96)),
        &[
            |scene| *scene = verified(&[HANG, SILENCE]),
            |scene| *scene = verified(&[HANG, without_port(HANG)]),
            |scene| *scene = verified(&[HANG, without_agent(HANG)]),
            |scene| *scene = verified(&[TLS, HANG, HANG]),
            |scene| *scene = Scene::new(|node| node.verify(96, &[HANG; 2])),
            |scene| scene.node.contact.leave(at(96)),
            |scene| scene.node.echo(97),
            |scene| (98..=99).for_each(|time| scene.node.verify(time, &[SILENCE; 2])),
            |scene| {
                scene.node.verify(98, &[REFUSAL]);
                (99..=100).for_each(|time| scene.node.verify(time, &[HANG; 2]));
            },
        ],
    );
}

#[test]
fn each_failed_path_needs_a_witness_that_counts() {
    each_prevents(
        &verified(&[ONLY_AGENT, ONLY_PORT]),
        |scene| scene.facts().peers.both_paths_failed,
        &[
            |scene| scene.node.contact.leave(at(96)),
            |scene| scene.peer(1).confirm(99),
            |scene| scene.peer(2).confirm(99),
            |scene| *scene = verified(&[REFUSAL, ONLY_PORT]),
        ],
    );
}

#[test]
fn a_zone_without_a_witness_is_exempt_only_if_it_twice_had_no_path() {
    let confirms = |answers: &[AnswerSeen]| {
        let (mut scene, zone) = (Scene::new(Node::add_pod), "b".parse::<Zone>().unwrap());
        scene.peer(1).seen.zone = zone.clone();
        for (time, answer) in (96..).zip(answers) {
            scene.node.verify(time, &[*answer]);
        }
        scene.view().zones_confirm(&scene.node, &[zone].into())
    };
    assert!(confirms(&[SILENCE]));
    assert!(confirms(&[NO_PATH, NO_PATH]));
    assert!(!confirms(&[NO_PATH]));
    assert!(!confirms(&[REFUSAL, NO_PATH]));
}

#[test]
fn a_port_that_refuses_peers_is_not_dead_while_its_kubelet_sends_heartbeats() {
    let mut scene = verified(&[REFUSAL; 2]);
    assert_eq!(scene.facts().peers.reachability, Reachability::DeadPort);
    scene.node.echo(98);
    assert_eq!(scene.facts().peers.reachability, Reachability::AgentMissing);
}

#[test]
fn a_host_is_not_silent_if_its_agent_has_left_and_its_port_was_never_reachable() {
    let mut scene = verified(&[ONLY_AGENT; 3]);
    assert_eq!(scene.facts().peers.reachability, Reachability::Silent);
    scene.node.contact.leave(at(95));
    assert_eq!(scene.facts().peers.reachability, Reachability::Unverifiable);
}
