use super::*;
use crate::WriteOutcome;
use crate::tests::{
    REFUSAL, SILENCE, TLS, at, each_causes, each_prevents, node, queued, secs, with,
};

fn after(history: fn(&mut Node)) -> Node {
    with(&node(0), history)
}

fn case(node: &Node) -> &Suspicion {
    node.case.as_ref().unwrap()
}

fn announce_shutdown(node: &mut Node) {
    node.set_status(ReadyStatus::False);
    node.seen.lifecycle = vec![Lifecycle::GracefulNodeShutdownInProgress];
    node.track_shutdown(at(10));
}

fn mark_pods(node: &mut Node) {
    node.marks.decide(queued(Verdict::Unreachable));
    node.marks.complete(at(100), 1, WriteOutcome::PodsOnly);
}

#[test]
fn only_swimlets_own_unknown_is_inherited_as_a_mark() {
    let mut node = after(|node| node.set_status(ReadyStatus::Unknown));
    node.seen.ready.as_mut().unwrap().ours = true;
    each_prevents(
        &node,
        Node::is_marked,
        &[
            |node| node.seen.ready.as_mut().unwrap().ours = false,
            |node| node.seen.ready.as_mut().unwrap().status = ReadyStatus::True,
        ],
    );
    node.track_mark(at(1));
    assert!(node.marks.revert().is_some());
}

#[test]
fn queued_marks_and_pod_marks_count_towards_limits() {
    each_causes(
        &node(0),
        Node::has_any_mark,
        &[mark_pods, |node| {
            node.marks.decide(queued(Verdict::Unreachable))
        }],
    );
}

#[test]
fn a_kubelet_can_contradict_its_shutdown() {
    each_prevents(
        &after(announce_shutdown),
        Node::is_shutting_down,
        &[
            |node| node.set_status(ReadyStatus::True),
            |node| node.objections.record_revert(at(11), false),
            |node| node.contact.hear(at(10) + SHUTDOWN_STALE_AFTER),
            |node| {
                node.seen.lifecycle.clear();
                node.track_shutdown(at(11));
            },
        ],
    );
}

#[test]
fn a_shutdown_waits_neither_for_the_next_round_nor_for_flap_damping() {
    let mut node = after(|node| node.verify(10, &[TLS]));
    (1..=2).for_each(|time| node.marks.record_episode(at(time)));
    assert_eq!(node.threshold(at(10)), secs(8));
    announce_shutdown(&mut node);
    assert_eq!(node.threshold(at(10)), secs(4));
    assert_eq!(case(&node).next_round_at(), at(10));
}

#[test]
fn only_an_answer_after_the_missed_probe_closes_the_case() {
    let mut node = after(|node| node.miss(10));
    node.objections.record_revert(at(10), true);
    assert_eq!(node.hear(at(9)), []);
    assert_eq!(node.objections.cut_off(), Some(CutOff::Revert));
    assert_eq!(node.hear(at(11)), [MemberKey(1)]);
    assert!(node.case.is_none() && node.objections.cut_off().is_none());
}

#[test]
fn only_news_of_a_later_packet_voids_evicted_rounds() {
    let mut node = after(|node| (10..18).for_each(|time| node.verify(time, &[SILENCE])));
    node.contact.record_packet(at(9));
    node.record_reached(at(9));
    assert_eq!(case(&node).full_before(), 2);
    node.record_reached(at(12));
    assert_eq!(case(&node).full_before(), 0);
    assert_eq!(node.contact.heard_at(), Some(at(12)));
}

#[test]
fn an_accuser_that_was_away_counts_only_from_its_return() {
    let mut contact = Contact::default();
    for (heard, since) in [(10, 10), (35, 10), (61, 61)] {
        contact.hear(at(heard));
        assert_eq!(contact.heard_since(), Some(at(since)));
    }
}

#[test]
fn no_round_survives_a_restart_or_a_process_pause() {
    let mut node = after(|node| node.verify(10, &[SILENCE]));
    each_prevents(
        &node,
        |node| case(node).port().is_some(),
        &[
            |node| node.restart_rounds(at(20)),
            |node| node.resume(at(20), secs(5)),
        ],
    );
    node.contact.leave(at(10));
    node.resume(at(20), secs(5));
    assert_eq!(node.contact.left_at(), Some(at(15)));
}

/// An old read would make a dead node's last renewal look new. Dropping a current one would hide a renewal.
#[test]
fn only_new_trouble_discards_an_old_lease_read() {
    let keeps_read = |history, since| {
        let mut node = after(history);
        node.read_lease(10, 1);
        node.record_doubt(at(50), since);
        node.heartbeats.fingerprint().is_some()
    };
    assert!(!keeps_read(|_| (), Some(at(50))));
    assert!(keeps_read(|_| (), None));
    assert!(keeps_read(|node| node.miss(5), Some(at(50))));
    assert!(keeps_read(
        |node| node.record_doubt(at(5), Some(at(5))),
        Some(at(50))
    ));
    let mut node = after(|node| node.read_lease(10, 1));
    node.record_doubt(at(35), Some(at(35)));
    assert_eq!(node.heartbeats.fingerprint(), Some(1));
    node.open_case(at(36));
    assert_eq!(node.heartbeats.fingerprint(), None);
}

#[test]
fn a_new_rule_does_not_reset_a_verdicts_age() {
    let mut node = node(0);
    node.record_verdict(at(5), Verdict::Withheld, Rule::Hold);
    node.record_verdict(at(9), Verdict::Withheld, Rule::Paused);
    assert_eq!(node.last().since, at(5));
}

#[test]
fn an_absent_agent_does_not_count_towards_the_quorum() {
    each_prevents(
        &node(0),
        |node| node.is_monitored(at(10)),
        &[
            |node| node.seen.deleting = true,
            |node| node.seen.agentless = true,
            |node| node.contact = Contact::default(),
        ],
    );
    each_prevents(
        &node(0),
        |node| node.is_alive(at(10)),
        &[
            |node| node.contact.leave(at(5)),
            |node| node.miss(5),
            |node| node.verify(5, &[TLS]),
            |node| node.verify(5, &[REFUSAL]),
            Node::set_unheard,
        ],
    );
}

#[test]
fn old_failures_and_live_hosts_are_no_part_of_a_mass_failure() {
    let counts = |history| after(history).failed_recently(at(100));
    assert!(counts(|node| node.miss(40)));
    assert!(counts(|node| node.confirm(40)));
    assert!(!counts(|node| node.miss(39)));
    assert!(!counts(|node| node.verify(40, &[])));
    assert!(!counts(|node| node.verify(40, &[TLS, SILENCE])));
}

#[test]
fn only_a_heartbeat_in_a_recent_confirmed_silence_suggests_a_partition() {
    let mut node = after(|node| node.confirm(40));
    each_causes(
        &node,
        |node| node.is_cut_off_from_peers(at(100)),
        &[|node| node.echo(50), |node| node.renew_lease(50)],
    );
    node.echo(50);
    assert!(!node.is_cut_off_from_peers(at(101)));
    node.verify(60, &[TLS]);
    assert!(!node.is_cut_off_from_peers(at(100)));
}

#[test]
fn no_node_with_unfinished_work_is_skipped() {
    each_causes(
        &node(0),
        Node::needs_evaluation,
        &[
            |node| node.miss(5),
            |node| node.fail_api_check(5),
            |node| node.marks.decide(queued(Verdict::ApiCutOff)),
            mark_pods,
        ],
    );
    each_prevents(
        &node(0),
        |node| node.is_steady(at(100)),
        &[
            |node| node.record_verdict(at(5), Verdict::Unmonitored, Rule::NoAgentEver),
            |node| node.marks.show(at(5), "HeartbeatExpired"),
            |node| node.seen.agentless = true,
            |node| node.heartbeats.start_read(at(5)),
        ],
    );
    assert!(!node(0).is_steady(at(450)), "its status report is overdue");
}

#[test]
fn a_missing_echo_is_no_evidence_against_a_kubelet_with_other_heartbeats() {
    let mut node = after(|node| node.ask(10));
    node.renew_lease(17);
    assert_eq!(node.unanswered_since(), Some(at(17)));
    node.renew_lease(18);
    assert_eq!(node.unanswered_since(), None);
}

#[test]
fn a_host_is_no_witness_against_itself() {
    assert!(node(0).can_accuse(&node(1)));
    assert!(!node(0).can_accuse(&node(0)));
}

#[test]
fn a_silence_is_undecided_until_a_mark_or_the_kubelet_settles_it() {
    each_causes(
        &node(0),
        Node::is_undecided,
        &[|node| node.miss(10), |node| node.confirm(10)],
    );
    each_prevents(
        &after(|node| node.miss(10)),
        Node::is_undecided,
        &[
            |node| node.marks.decide(queued(Verdict::Unreachable)),
            |node| node.objections.refute_witnesses(),
        ],
    );
}

#[test]
fn only_the_rounds_of_an_undecided_case_expire() {
    each_causes(
        &after(|node| node.verify(10, &[SILENCE; 3])),
        |node| {
            let node = with(node, |node| node.expire_rounds(at(200)));
            case(&node).rounds().count() == 1
        },
        &[|node| node.marks.decide(queued(Verdict::Unreachable))],
    );
}

#[test]
fn a_kubelet_gets_no_request_if_its_node_cannot_be_marked() {
    each_prevents(
        &node(0),
        Node::may_be_asked,
        &[
            |node| node.set_status(ReadyStatus::Unknown),
            |node| node.seen.ready = None,
            |node| node.seen.agentless = true,
        ],
    );
}
