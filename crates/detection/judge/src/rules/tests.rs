use super::*;
use crate::ReadyStatus;
use crate::tests::{at, each_causes, each_prevents, lasting, secs, since, with};

fn rule(facts: &Facts) -> Rule {
    judge(facts).unwrap().rule
}

fn is_marked(facts: &Facts) -> bool {
    judge(facts).is_some_and(Ruling::is_mark)
}

fn weak() -> Facts {
    with(&Facts::crashed(), |facts| {
        facts.peers.both_paths_failed = false
    })
}

#[test]
fn unreachable_needs_witnesses_for_the_whole_threshold() {
    each_prevents(
        &with(&Facts::crashed(), |facts| facts.peers.silence = lasting(1)),
        is_marked,
        &[
            |facts| facts.peers.reachability = Reachability::SilentWithHeartbeat,
            |facts| facts.peers.reachability = Reachability::Unverifiable,
            |facts| facts.peers.is_witnessed = false,
            |facts| {
                facts.peers.silence =
                    Silence::between(at(99) + std::time::Duration::from_millis(1), at(100))
            },
            |facts| facts.turn_off(Off::Unreachable),
        ],
    );
}

#[test]
fn weak_evidence_marks_no_ready_node_whose_kubelet_may_live() {
    each_causes(
        &weak(),
        is_marked,
        &[
            |facts| facts.kubelet.set_silent(Silent::ByWitnessWait),
            |facts| facts.status = Some(ReadyStatus::Unknown),
        ],
    );
}

#[test]
fn a_mark_claims_a_missing_echo_only_after_a_request() {
    let mut facts = weak();
    facts.kubelet.set_silent(Silent::ByWitnessWait);
    facts.kubelet.has_open_request = false;
    each_causes(
        &facts,
        |facts| rule(facts) == Rule::NoPacketAndNoEcho,
        &[
            |facts| facts.kubelet.has_open_request = true,
            |facts| facts.kubelet.is_pod_sample_unanswered = true,
        ],
    );
}

#[test]
fn each_sign_of_a_network_fault_weakens_the_witnesses() {
    let check = |weakness, switch, change| {
        let mut facts = with(&Facts::crashed(), change);
        assert_eq!(weak_evidence(&facts), Some(weakness));
        facts.turn_off(switch);
        assert_eq!(weak_evidence(&facts), None, "{weakness:?}");
    };
    check(Weakness::OnePath, Off::OnePath, |facts| {
        facts.peers.both_paths_failed = false
    });
    check(Weakness::OthersLive, Off::OthersLive, |facts| {
        facts.others_live = true
    });
    check(Weakness::OthersLive, Off::OthersLive, |facts| {
        facts.stalled_watches_are_likely = true
    });
    check(Weakness::CameBack, Off::CameBack, |facts| {
        facts.has_just_reverted = true
    });
}

#[test]
fn a_group_is_weak_evidence_only_if_no_echo_could_reveal_a_partition() {
    let mut facts = Facts::crashed();
    facts.extent = Extent::Several;
    facts.kubelet.can_be_asked_now = false;
    each_prevents(
        &facts,
        |facts| weak_evidence(facts) == Some(Weakness::ManyAtOnce),
        &[
            |facts| facts.extent = Extent::One,
            |facts| facts.kubelet.can_be_asked_now = true,
            |facts| facts.peers.reachability = Reachability::DeadPort,
            |facts| facts.turn_off(Off::ManyAtOnce),
        ],
    );
}

#[test]
fn an_announced_shutdown_marks_no_node_whose_kubelet_may_still_run() {
    let facts = with(&weak(), |facts| facts.is_shutting_down = true);
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.is_shutting_down = false,
            |facts| facts.peers.port = Port::NeverReachable,
            |facts| facts.stalled_watches_are_likely = true,
            |facts| facts.turn_off(Off::Shutdown),
        ],
    );
}

#[test]
fn silent_host_needs_the_grace_period_and_the_full_wait() {
    let mut facts = weak();
    facts.peers.silence = since(50);
    facts.kubelet.request = PodRequest::Failed;
    facts.kubelet.latest_try = lasting(46);
    assert_eq!(rule(&facts), Rule::NoPacketAndNoRequest);
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.peers.reachability = Reachability::SilentWithHeartbeat,
            |facts| facts.peers.is_witnessed = false,
            |facts| facts.peers.silence = since(51),
            |facts| facts.kubelet.request = PodRequest::Impossible,
            |facts| facts.kubelet.latest_try = lasting(45),
            |facts| facts.stalled_watches_are_likely = true,
        ],
    );
}

#[test]
fn silent_host_lets_a_request_through_the_node_go_first() {
    let mut facts = weak();
    facts.peers.silence = since(50);
    facts.kubelet.latest_try = lasting(46);
    assert!(is_marked(&with(&facts, |facts| facts.extent = Extent::Many)));
    facts.kubelet.node_try = Some(lasting(46));
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.kubelet.node_try = Some(lasting(45)),
            |facts| facts.extent = Extent::Many,
        ],
    );
    (facts.extent, facts.node_controls_fail) = (Extent::Many, true);
    assert!(is_marked(&facts));
}

#[test]
fn without_a_failed_check_the_grace_period_begins_when_the_echo_was_due() {
    let mut facts = Facts::cut_off_from_api();
    facts.fail_until(103);
    facts.missing_proof_mut().failed_at = None;
    facts.kubelet.echo_due_after = secs(3);
    each_prevents(
        &facts,
        is_marked,
        &[|facts| facts.kubelet.echo_due_after = secs(4)],
    );
}

#[test]
fn a_host_that_answers_needs_the_grace_period_and_a_silent_kubelet() {
    each_prevents(
        &Facts::cut_off_from_api(),
        is_marked,
        &[
            |facts| facts.missing_proof = None,
            |facts| facts.fail_until(99),
            |facts| facts.missing_proof_mut().failed_at = None,
            |facts| facts.kubelet.set_silent(Silent::No),
        ],
    );
}

#[test]
fn a_missing_echo_alone_does_not_mark_a_node_that_is_not_ready() {
    let mut facts = Facts::cut_off_from_api();
    facts.fail_until(102);
    facts.status = Some(ReadyStatus::False);
    facts.missing_proof_mut().failed_at = None;
    each_causes(
        &facts,
        is_marked,
        &[
            |facts| facts.status = Some(ReadyStatus::True),
            |facts| facts.status = Some(ReadyStatus::Unknown),
            |facts| facts.missing_proof_mut().failed_at = Some(at(50)),
            |facts| facts.applied_mark = Some(Verdict::ApiCutOff),
        ],
    );
}

#[test]
fn a_silent_host_without_proof_gets_time_for_a_renewal_and_for_witnesses() {
    let mut facts = Facts::cut_off_from_api();
    facts.missing_proof_mut().host_answers = false;
    facts.peers.reachability = Reachability::TooEarly;
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.fail_until(99),
            |facts| facts.kubelet.set_silent(Silent::No),
            |facts| facts.kubelet.has_open_request = false,
            |facts| facts.kubelet.no_heartbeat = lasting(10),
            |facts| facts.peers.is_verification_new = true,
            |facts| facts.marked_as = Some(Verdict::Unreachable),
        ],
    );
    facts.peers.is_verification_new = true;
    facts.peers.reachability = Reachability::Unverifiable;
    assert!(is_marked(&facts), "no witness will come");
}

#[test]
fn a_lack_of_proof_is_named_after_its_cause() {
    let mut facts = Facts::cut_off_from_api();
    assert_eq!(rule(&facts), Rule::HeartbeatsSilent);
    facts.kubelet.api_check_fails = true;
    assert_eq!(rule(&facts), Rule::AgentSaysApiFails);
    facts.peers.reachability = Reachability::DeadPort;
    assert_eq!(rule(&facts), Rule::PortDeadAndHeartbeatsSilent);
    facts.kubelet.found_dead = Some((since(90), at(100)));
    assert_eq!(rule(&facts), Rule::AgentSaysKubeletFails);
    facts.missing_proof_mut().host_answers = false;
    assert_eq!(rule(&facts), Rule::NoEcho);
}

#[test]
fn no_witness_shortens_the_grace_period_only_without_any_sign_of_life() {
    let mut facts = Facts::cut_off_from_api();
    facts.fail_until(85);
    facts.peers.reachability = Reachability::Unverifiable;
    facts.missing_proof_mut().host_answers = false;
    facts.kubelet.set_silent(Silent::ByNoWitnessWait);
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.missing_proof_mut().host_answers = true,
            |facts| facts.peers.reachability = Reachability::Silent,
            |facts| facts.status = Some(ReadyStatus::False),
            |facts| facts.fail_until(84),
            |facts| facts.kubelet.set_silent(Silent::ByBreakerWait),
            |facts| facts.kubelet.no_heartbeat = lasting(10),
        ],
    );
}

#[test]
fn a_dead_port_needs_the_grace_period_and_any_request_that_is_possible() {
    let mut facts = Facts::cut_off_from_api();
    facts.kubelet.set_silent(Silent::No);
    facts.kubelet.first_try = lasting(46);
    facts.peers.hung_port = Some(since(50));
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.peers.hung_port = Some(since(51)),
            |facts| facts.kubelet.request = PodRequest::Impossible,
            |facts| facts.kubelet.first_try = lasting(45),
            |facts| facts.missing_proof_mut().host_answers = false,
        ],
    );
    facts.kubelet.request = PodRequest::Impossible;
    facts.kubelet.first_try = lasting(0);
    facts.kubelet.found_dead = Some((since(50), at(100)));
    assert!(is_marked(&facts), "its own agent needs no request");
}

#[test]
fn a_hung_host_needs_5_s_and_an_unanswered_request() {
    let mut facts = Facts::healthy();
    facts.peers.hung_host = Some(lasting(5));
    facts.kubelet.set_silent(Silent::ByWitnessWait);
    assert_eq!(rule(&facts), Rule::HostHangs);
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.peers.hung_host = Some(lasting(4)),
            |facts| facts.threshold = secs(8),
            |facts| facts.kubelet.set_silent(Silent::ByHeartbeats),
            |facts| {
                let signs = &mut facts.kubelet.unanswered.signs;
                (signs.api_server_was_lost, signs.watch_may_be_stalled) = (true, true);
            },
            |facts| facts.status = Some(ReadyStatus::False),
            |facts| facts.hang_mark = HangMark::RuledOut,
        ],
    );
    facts.kubelet.set_silent(Silent::No);
    facts.is_observed_without_requests = true;
    assert!(is_marked(&facts));
}

#[test]
fn heartbeats_alone_mark_only_a_node_that_nothing_else_watches() {
    let mut facts = Facts::healthy();
    (facts.peers.reachability, facts.is_only_detector) = (Reachability::NoAgent, true);
    each_causes(
        &facts,
        is_marked,
        &[|facts| facts.applied_mark = Some(Verdict::HeartbeatSilent)],
    );
    facts.kubelet.no_heartbeat = since(40);
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.is_only_detector = false,
            |facts| facts.peers.reachability = Reachability::AgentAnswers,
            |facts| facts.kubelet.no_heartbeat = since(41),
        ],
    );
}

#[test]
fn an_unknown_node_whose_agent_never_returned_is_not_called_unmonitored() {
    let mut facts = Facts::healthy();
    facts.peers.reachability = Reachability::NoAgent;
    facts.status = Some(ReadyStatus::Unknown);
    each_prevents(
        &facts,
        is_marked,
        &[
            |facts| facts.peers.reachability = Reachability::AgentAnswers,
            |facts| facts.kubelet.request = PodRequest::Impossible,
            |facts| facts.status = Some(ReadyStatus::True),
        ],
    );
}

#[test]
fn a_node_with_a_failed_check_is_not_called_alive() {
    let facts = with(&Facts::cut_off_from_api(), |facts| facts.fail_until(60));
    each_prevents(
        &facts,
        |facts| judge(facts).unwrap().verdict == Verdict::ApiCutOff,
        &[
            |facts| facts.missing_proof_mut().failed_at = None,
            |facts| facts.peers = Facts::crashed().peers,
        ],
    );
}

#[test]
fn a_node_that_is_not_marked_is_described_by_its_paths() {
    use Rule::{NoPacketAndHeartbeatsSilent as OnePath, NoPacketFromHost as BothPaths};
    let mut facts = weak();
    for (agent, port, expected) in [
        (Agent::Silent, Port::Silent, BothPaths),
        (Agent::Silent, Port::NeverReachable, OnePath),
        (Agent::Left, Port::Silent, OnePath),
    ] {
        (facts.peers.agent, facts.peers.port) = (agent, port);
        assert_eq!(rule(&facts), expected);
    }
    (facts.peers.reachability, facts.peers.port) = (Reachability::AgentMissing, Port::AnswersTls);
    assert_eq!(rule(&facts), Rule::PortAnswers);
}
