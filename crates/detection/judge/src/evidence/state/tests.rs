use super::*;
use crate::tests::{REFUSAL, SILENCE, TLS, at, each_causes, each_prevents, node, queued, with};

fn after(history: fn(&mut Node)) -> Node {
    with(&node(0), history)
}

fn suspicion(node: &Node) -> &Suspicion {
    node.suspicion.as_ref().unwrap()
}

fn announce_shutdown(node: &mut Node) {
    node.set_status(ReadyStatus::False);
    node.seen.lifecycle = vec![Lifecycle::GracefulNodeShutdownInProgress];
    node.track_shutdown(at(10));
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
fn only_an_answer_after_the_missed_probe_closes_the_suspicion() {
    let mut node = after(|node| node.miss(10));
    node.objections.record_revert(at(10), true);
    assert_eq!(node.hear(at(9)), []);
    assert_eq!(node.objections.cut_off(), Some(CutOff::Revert));
    assert_eq!(node.hear(at(11)), [MemberKey(1)]);
    assert!(node.suspicion.is_none() && node.objections.cut_off().is_none());
}

#[test]
fn only_news_of_a_later_packet_voids_evicted_rounds() {
    let mut node = after(|node| (10..18).for_each(|time| node.verify(time, &[SILENCE])));
    node.contact.record_packet(at(9));
    node.record_reached(at(9));
    assert_eq!(suspicion(&node).full_before(), 2);
    node.record_reached(at(12));
    assert_eq!(suspicion(&node).full_before(), 0);
    assert_eq!(node.contact.heard_at(), Some(at(12)));
}

/// An old read would make a dead node's last renewal look new. Dropping a current one would hide a renewal.
#[test]
fn only_new_trouble_discards_an_old_lease_read() {
    let keeps_read = |history, since| {
        let mut node = after(history);
        node.read_lease(10, 1);
        node.record_missing_proof(at(50), since);
        node.heartbeats.fingerprint().is_some()
    };
    assert!(!keeps_read(|_| (), Some(at(50))));
    assert!(keeps_read(|_| (), None));
    assert!(keeps_read(|node| node.miss(5), Some(at(50))));
    assert!(keeps_read(
        |node| node.record_missing_proof(at(5), Some(at(5))),
        Some(at(50))
    ));
    let mut node = after(|node| node.read_lease(10, 1));
    node.record_missing_proof(at(35), Some(at(35)));
    assert_eq!(node.heartbeats.fingerprint(), Some(1));
    node.open_suspicion(at(36));
    assert_eq!(node.heartbeats.fingerprint(), None);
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
            |node| {
                node.marks.decide(queued(Verdict::Unreachable));
                node.marks.complete(at(5), 1, crate::WriteOutcome::PodsOnly);
            },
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
