use std::time::Duration;

use swimlet_protocol::frame::{AgentAnswer, Verify, VerifySubject, View};
use swimlet_protocol::stream::SyncRequest;
use swimlet_protocol::{Bounded, Generation, Incarnation};

use super::*;

const START: Moment = Moment::from_micros(1_000_000);

fn cluster() -> ClusterId {
    "test".parse().unwrap()
}

fn record(role: Role, index: u8) -> MemberRecord {
    let address = SocketAddr::from(([10, 0, 0, index], 10_270));
    MemberRecord {
        role,
        name: format!("n{index}").parse().unwrap(),
        generation: Generation(1_700_000_000_000),
        zone: "a".parse().unwrap(),
        addresses: Bounded::fill(&mut std::iter::once(address)),
        kubelet_port: if role == Role::Agent { 10_250 } else { 0 },
    }
}

fn identity(record: &MemberRecord) -> Identity {
    Identity {
        cluster: cluster(),
        role: record.role,
        name: record.name.clone(),
    }
}

fn member(role: Role) -> Member {
    let config = swimlet_mesh::Config {
        cluster: cluster(),
        me: record(role, 1),
        seed: 7,
        seeds: Vec::new(),
        peers: Vec::new(),
    };
    Member::new(START, config)
}

/// A peer's link comes up.
fn link(member: &mut Member, now: Moment, peer: &MemberRecord) -> Vec<Output> {
    let up = MeshInput::LinkUp {
        peer: identity(peer),
        addresses_seen: peer.addresses[0],
    };
    hand(member, now, Input::Mesh(up))
}

/// A peer introduces itself, without a link that stays.
fn introduce(member: &mut Member, now: Moment, peer: &MemberRecord) {
    let asked = MeshInput::SyncRequested {
        from: identity(peer),
        token: 1,
        request: SyncRequest {
            record: peer.clone().into(),
            incarnation: Incarnation(0),
            digest: 0,
            ranges: Bounded::default(),
        },
    };
    hand(member, now, Input::Mesh(asked));
}

fn hand(member: &mut Member, now: Moment, input: Input) -> Vec<Output> {
    member.handle(now, input);
    std::iter::from_fn(|| member.poll()).collect()
}

fn verify(round: u32, subject: MemberKey) -> Frame {
    verify_at(round, subject, SocketAddr::from(([10, 0, 0, 9], 10_250)))
}

fn verify_at(round: u32, subject: MemberKey, kubelet: SocketAddr) -> Frame {
    let subject = VerifySubject { subject, kubelet };
    Frame::Verify(Verify {
        round,
        subjects: Bounded::fill(&mut std::iter::once(subject)),
    })
}

fn said(from: &MemberRecord, frame: Frame) -> Input {
    Input::Mesh(MeshInput::Frame {
        from: from.key(&cluster()),
        frame,
    })
}

fn verified_sent(outputs: &[Output]) -> Vec<(MemberKey, Verified)> {
    let sent = |output: &Output| match output {
        Output::Send {
            to,
            frame: Frame::Verified(answers),
        } => Some((*to, answers.clone())),
        _ => None,
    };
    outputs.iter().filter_map(sent).collect()
}

/// A taken-over node must not be able to make others knock at ports.
#[test]
fn only_an_aggregator_may_ask_for_verification() {
    let mut me = member(Role::Agent);
    let (agent, aggregator) = (record(Role::Agent, 9), record(Role::Aggregator, 3));
    link(&mut me, START, &agent);
    link(&mut me, START, &aggregator);
    introduce(&mut me, START, &agent);
    let ask = verify(1, agent.key(&cluster()));
    let outputs = hand(&mut me, START, said(&agent, ask.clone()));
    let by = agent.key(&cluster());
    assert_eq!(outputs, [Output::Event(Event::Refused { by })]);
    let outputs = hand(&mut me, START, said(&aggregator, ask));
    assert!(
        outputs
            .iter()
            .any(|output| matches!(output, Output::CheckPort { .. })),
        "{outputs:?}"
    );
}

/// A taken-over aggregator must not have a port scanner on every node: an agent tries a kubelet
/// where that kubelet's own agent says it serves, and says of all else that it did not.
#[test]
fn an_agent_knocks_at_kubelets_ports_alone() {
    let (subject, aggregator) = (record(Role::Agent, 9), record(Role::Aggregator, 3));
    let mut me = member(Role::Agent);
    introduce(&mut me, START, &subject);
    link(&mut me, START, &aggregator);
    let key = subject.key(&cluster());
    let foreign = [
        // Another port of a node, another host, and our own.
        (key, "10.0.0.9:2379"),
        (key, "169.254.169.254:10250"),
        (key, "127.0.0.1:10250"),
        // Nobody's.
        (MemberKey(99), "10.0.0.9:10250"),
    ];
    for (round, (of, port)) in (1..).zip(foreign) {
        let ask = verify_at(round, of, port.parse().unwrap());
        let outputs = hand(&mut me, START, said(&aggregator, ask));
        let knocks = |output: &Output| matches!(output, Output::CheckPort { .. });
        assert!(!outputs.iter().any(knocks), "{port}: {outputs:?}");
        assert_eq!(me.stats().ports_refused, u64::from(round));
    }
    // Of whom nothing at all can be tried is said so at once.
    let ask = verify(9, MemberKey(99));
    let sent = verified_sent(&hand(&mut me, START, said(&aggregator, ask)));
    let [(to, answers)] = &sent[..] else {
        panic!("{sent:?}");
    };
    assert_eq!(*to, aggregator.key(&cluster()));
    let answer = answers.answers[0];
    assert_eq!(answer.port, PortAnswer::Untried);
    assert_eq!(answer.agent, AgentAnswer::Untried);
}

/// An aggregator has its own picture of the Nodes, and tries what another one asks for: it may
/// be the only one that reaches a node whose agent is unknown.
#[test]
fn an_aggregator_tries_nodes_without_an_agent() {
    let mut me = member(Role::Aggregator);
    let aggregator = record(Role::Aggregator, 3);
    link(&mut me, START, &aggregator);
    let ask = verify(1, MemberKey(99));
    let outputs = hand(&mut me, START, said(&aggregator, ask));
    let [Output::CheckPort { token, node, .. }] = &outputs[..] else {
        panic!("{outputs:?}");
    };
    assert_eq!(*node, None, "nobody of that key is known");
    let answer = PortAnswer::Refuses;
    let token = *token;
    let outputs = hand(&mut me, START, Input::Checked { token, answer });
    let sent = verified_sent(&outputs);
    let [(_, answers)] = &sent[..] else {
        panic!("{outputs:?}");
    };
    assert_eq!(answers.answers[0].port, PortAnswer::Refuses);
}

/// How much of the cluster is seen decides who leads: that is the aggregators' affair.
#[test]
fn only_an_aggregators_view_counts() {
    let mut me = member(Role::Aggregator);
    let (agent, aggregator) = (record(Role::Agent, 2), record(Role::Aggregator, 3));
    link(&mut me, START, &agent);
    link(&mut me, START, &aggregator);
    let view = View { alive: 1, of: 2 };
    let outputs = hand(&mut me, START, said(&agent, Frame::View(view)));
    assert_eq!(outputs, []);
    let by = aggregator.key(&cluster());
    let outputs = hand(&mut me, START, said(&aggregator, Frame::View(view)));
    assert_eq!(outputs, [Output::Event(Event::View { by, view })]);
}

fn rounds_sent(outputs: &[Output]) -> Vec<u32> {
    let round = |output: &Output| match output {
        Output::Send {
            frame: Frame::Verify(request),
            ..
        } => Some(request.round),
        _ => None,
    };
    outputs.iter().filter_map(round).collect()
}

#[test]
fn a_frame_without_a_link_waits_for_one_and_the_newest_alone() {
    let mut me = member(Role::Aggregator);
    let peer = record(Role::Agent, 2);
    let to = peer.key(&cluster());
    introduce(&mut me, START, &peer);
    for round in 1..=2 {
        let frame = verify(round, to);
        let outputs = hand(&mut me, START, Input::Send { to, frame });
        let dialled = Output::Dial {
            peer: identity(&peer),
            addresses: peer.addresses.to_vec(),
        };
        assert_eq!(outputs, [dialled]);
    }
    let outputs = link(&mut me, START + UNSENT_AGE_MAX, &peer);
    assert_eq!(rounds_sent(&outputs), [2]);
    let frame = verify(3, to);
    let outputs = hand(&mut me, START, Input::Send { to, frame });
    assert_eq!(rounds_sent(&outputs), [3], "over the link that stands");
}

#[test]
fn a_frame_that_waited_too_long_is_not_sent() {
    let peer = record(Role::Agent, 2);
    let to = peer.key(&cluster());
    let waiting = || {
        let mut me = member(Role::Aggregator);
        introduce(&mut me, START, &peer);
        let frame = verify(1, to);
        hand(&mut me, START, Input::Send { to, frame });
        me
    };
    let mut late = waiting();
    let after = START + UNSENT_AGE_MAX + Duration::from_millis(1);
    assert_eq!(rounds_sent(&link(&mut late, after, &peer)), []);
    let mut failed = waiting();
    let failure = MeshInput::DialFailed { peer: to };
    hand(&mut failed, START, Input::Mesh(failure));
    assert_eq!(rounds_sent(&link(&mut failed, START, &peer)), []);
}

#[test]
fn an_aggregators_own_verification_is_answered_to_itself() {
    let mut me = member(Role::Aggregator);
    let Frame::Verify(request) = verify(5, MemberKey(99)) else {
        panic!("a request");
    };
    let outputs = hand(&mut me, START, Input::Verify(request));
    let [Output::CheckPort { token, .. }] = outputs[..] else {
        panic!("{outputs:?}");
    };
    let answer = PortAnswer::Silent;
    let outputs = hand(&mut me, START, Input::Checked { token, answer });
    let [Output::Event(Event::Verified { by, answers })] = &outputs[..] else {
        panic!("{outputs:?}");
    };
    assert_eq!((*by, answers.round), (me.key(), 5));
}

#[test]
fn a_port_is_checked_in_the_name_of_its_node() {
    let mut me = member(Role::Agent);
    let (subject, aggregator) = (record(Role::Agent, 2), record(Role::Aggregator, 3));
    introduce(&mut me, START, &subject);
    link(&mut me, START, &aggregator);
    let ask = verify_at(
        1,
        subject.key(&cluster()),
        "10.0.0.2:10250".parse().unwrap(),
    );
    let outputs = hand(&mut me, START, said(&aggregator, ask));
    let named = outputs.iter().any(|output| {
        matches!(output, Output::CheckPort { node: Some(name), .. } if *name == subject.name)
    });
    assert!(named, "{outputs:?}");
}
