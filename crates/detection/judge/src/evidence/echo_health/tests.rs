use super::*;
use crate::tests::{TLS, at, each_causes, each_prevents, node, prompt_echo, secs, with};

#[test]
fn the_time_after_a_step_down_counts_only_towards_the_long_wait() {
    let mut echoes = EchoHealth::default();
    echoes.confirm(prompt_echo(3));
    echoes.note_step_down(at(3));
    echoes.note_election(at(15));
    echoes.confirm(prompt_echo(16));
    assert_eq!(echoes.trusted_for(at(0)), secs(0));
    assert_eq!(echoes.worked_for(at(0)), secs(16));
}

fn echo(asked: u64, seen: u64) -> Echo {
    Echo {
        asked_at: at(asked),
        seen_at: at(seen),
    }
}

#[test]
fn time_without_echoes_is_no_evidence_against_a_kubelet() {
    let mut echoes = EchoHealth::default();
    echoes.confirm(prompt_echo(10));
    echoes.confirm(prompt_echo(12));
    assert_eq!(echoes.worked_for(at(0)), secs(2));
}

#[test]
fn slow_echoes_count_up_to_their_requests_and_set_a_minimum_age() {
    let mut echoes = EchoHealth::default();
    for asked in [1, 21, 41] {
        echoes.confirm(echo(asked, asked + 20));
    }
    assert_eq!(echoes.worked_for(at(0)), secs(41));
    assert!(echoes.outlasts_slow_echoes(at(61), at(21)));
    assert!(!echoes.outlasts_slow_echoes(at(61), at(22)));
    assert!(echoes.worked_recently(at(84)) && !echoes.worked_recently(at(85)));
}

#[test]
fn a_stall_restarts_every_silence_once_echoes_are_prompt_again() {
    let mut echoes = EchoHealth::default();
    echoes.confirm(echo(1, 40));
    echoes.confirm(prompt_echo(41));
    assert_eq!(echoes.worked_for(at(0)), secs(3));
    echoes.expire(at(50));
    assert_eq!(echoes.slowest(at(50)), secs(39));
    echoes.expire(at(51));
    assert_eq!(echoes.slowest(at(51)), secs(0));
}

fn with_control_plane(node: &Node) -> EchoHealth {
    let (mut echoes, mut nodes) = (EchoHealth::default(), Nodes::default());
    nodes.insert(with(node, |node| node.control_plane = true));
    echoes.note_live_suspect(at(99), true);
    echoes.check_control_plane(at(100), &nodes);
    echoes
}

#[test]
fn a_missed_control_plane_node_suggests_stalled_watches_until_it_shows_life() {
    each_prevents(
        &with(&node(0), |node| node.miss(51)),
        |node| with_control_plane(node).stalled_watches_are_likely(at(100)),
        &[
            |node| node.verify(60, &[TLS]),
            |node| node.echo(60),
            |node| {
                node.suspicion = None;
                node.miss(50);
            },
        ],
    );
}

#[test]
fn an_api_server_is_not_lost_while_its_kubelet_echoes() {
    let is_lost = |node: &Node| with_control_plane(node).api_server_was_lost(at(100));
    let mut node = with(&node(0), |node| node.confirm(80));
    assert!(is_lost(&node));
    node.echo(85);
    each_causes(&node, is_lost, &[|node| node.ask(97)]);
    node.ask(98);
    assert!(!is_lost(&node));
}

#[test]
fn a_sample_speaks_only_for_an_unasked_node_whose_whole_group_is_silent() {
    let mut suspects: Vec<_> = (0..SAMPLE_MIN as u64 + 2).map(node).collect();
    for suspect in &mut suspects {
        suspect.add_pod();
        suspect.miss(90);
    }
    suspects[2..].iter_mut().for_each(|suspect| suspect.ask(91));
    let speaks_for_first = |suspects: &Vec<Node>| {
        let (mut echoes, mut nodes) = (EchoHealth::default(), Nodes::default());
        for suspect in suspects {
            nodes.insert(suspect.clone());
        }
        echoes.take_samples(at(100), &nodes);
        echoes.sample_unanswered(&suspects[0]).is_some()
    };
    each_prevents(
        &suspects,
        speaks_for_first,
        &[
            |suspects| suspects[0].ask(99),
            |suspects| suspects[0].requests = Default::default(),
            |suspects| suspects[1].echo(95),
            |suspects| {
                suspects[2].suspicion = None;
                suspects[2].miss(92);
            },
            |suspects| {
                suspects.pop();
                suspects[1].ask(99);
            },
        ],
    );
}

#[test]
fn behind_a_backlog_a_sample_speaks_only_after_a_whole_burst() {
    let burst = u64::from(REQUEST_BURST);
    for (asked, speaks) in [(burst - 1, false), (burst, true)] {
        let (mut echoes, mut nodes) = (EchoHealth::default(), Nodes::default());
        let mut suspects: Vec<_> = (0..=asked).map(node).collect();
        for (index, suspect) in suspects.iter_mut().enumerate() {
            suspect.add_pod();
            suspect.miss(90);
            if index > 0 {
                suspect.ask(91);
            }
            nodes.insert(suspect.clone());
        }
        echoes.take_samples(at(100), &nodes);
        assert!(echoes.sample_unanswered(&suspects[0]).is_some());
        echoes.await_burst(&nodes);
        assert_eq!(echoes.sample_unanswered(&suspects[0]).is_some(), speaks);
    }
}

/// Suspects since 90 s, just enough for a sample. All but the first were asked at 91 s.
fn smallest_sample() -> Vec<Node> {
    let mut suspects: Vec<_> = (0..=SAMPLE_MIN as u64).map(node).collect();
    for suspect in &mut suspects {
        suspect.add_pod();
        suspect.miss(90);
    }
    suspects[1..].iter_mut().for_each(|suspect| suspect.ask(91));
    suspects
}

fn sampled(suspects: &[Node]) -> (EchoHealth, Nodes) {
    let (mut echoes, mut nodes) = (EchoHealth::default(), Nodes::default());
    for suspect in suspects {
        nodes.insert(suspect.clone());
    }
    echoes.take_samples(at(100), &nodes);
    (echoes, nodes)
}

#[test]
fn a_sample_has_only_requests_that_followed_the_suspicion_and_had_to_be_echoed() {
    each_prevents(
        &smallest_sample(),
        |suspects| {
            sampled(suspects)
                .0
                .sample_unanswered(&suspects[0])
                .is_some()
        },
        &[
            |suspects| {
                suspects[1].requests.set_container(at(0), false);
                suspects[1].read_lease(89, 1);
                suspects[1].read_lease(100, 1);
            },
            |suspects| {
                suspects[1].requests = Default::default();
                suspects[1].ask(89);
                suspects[1].contact.hear(at(90));
                suspects[1].ask_through_node(91);
            },
        ],
    );
}

#[test]
fn healthy_nodes_do_not_complete_a_burst_of_suspects() {
    let mut cluster = smallest_sample();
    cluster.extend((1_000..).take(REQUEST_BURST as usize).map(node));
    let (mut echoes, nodes) = sampled(&cluster);
    assert!(echoes.sample_unanswered(&cluster[0]).is_some());
    echoes.await_burst(&nodes);
    assert_eq!(echoes.sample_unanswered(&cluster[0]), None);
}
