use std::time::Duration;

use swimlet_protocol::{
    AgentAnswer, Bounded, Generation, Incarnation, SyncRequest, Verify, VerifySubject, View,
};

use super::unsent::UNSENT_AGE_MAX;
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

fn link_up(member: &mut Member, now: Moment, peer: &MemberRecord) -> Vec<Output> {
    let up = MeshInput::LinkUp {
        peer: identity(peer),
        addresses_seen: peer.addresses[0],
    };
    step(member, now, Input::Mesh(up))
}

/// Makes `peer` known through a sync request, without a link.
fn introduce(member: &mut Member, now: Moment, peer: &MemberRecord) {
    let sync = MeshInput::SyncRequested {
        from: identity(peer),
        token: 1,
        request: SyncRequest {
            record: peer.clone().into(),
            incarnation: Incarnation(0),
            digest: 0,
            ranges: Bounded::default(),
        },
    };
    step(member, now, Input::Mesh(sync));
}

fn step(member: &mut Member, now: Moment, input: Input) -> Vec<Output> {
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

fn frame_from(from: &MemberRecord, frame: Frame) -> Input {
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

/// The judge requests an agent's proof check when it hears the agent.
#[test]
fn an_aggregator_hears_the_sender_of_a_report() {
    let (mut me, agent) = (member(Role::Aggregator), record(Role::Agent, 9));
    link_up(&mut me, START, &agent);
    let reports = Frame::Reports(Bounded::default());
    let outputs = step(&mut me, START, frame_from(&agent, reports));
    let heard = Event::Heard(agent.key(&cluster()));
    assert_eq!(outputs, [Output::Event(heard)]);
}

/// A compromised node must not be able to make other members connect to ports.
#[test]
fn only_an_aggregator_may_request_verification() {
    let mut me = member(Role::Agent);
    let (agent, aggregator) = (record(Role::Agent, 9), record(Role::Aggregator, 3));
    link_up(&mut me, START, &agent);
    link_up(&mut me, START, &aggregator);
    introduce(&mut me, START, &agent);
    let request = verify(1, agent.key(&cluster()));
    let outputs = step(&mut me, START, frame_from(&agent, request.clone()));
    let by = agent.key(&cluster());
    assert_eq!(outputs, [Output::Event(Event::Refused { by })]);
    let outputs = step(&mut me, START, frame_from(&aggregator, request));
    assert!(
        outputs
            .iter()
            .any(|output| matches!(output, Output::CheckPort { .. })),
        "{outputs:?}"
    );
}

/// A compromised aggregator must not be able to use agents as port scanners. An agent checks only
/// the kubelet port that the subject's agent advertises, and reports any other as untried.
#[test]
fn an_agent_checks_only_advertised_kubelet_ports() {
    let (subject, aggregator) = (record(Role::Agent, 9), record(Role::Aggregator, 3));
    let mut me = member(Role::Agent);
    introduce(&mut me, START, &subject);
    link_up(&mut me, START, &aggregator);
    let key = subject.key(&cluster());
    let forbidden = [
        // Another port of the node, another host, and localhost.
        (key, "10.0.0.9:2379"),
        (key, "169.254.169.254:10250"),
        (key, "127.0.0.1:10250"),
        // An unknown member.
        (MemberKey(99), "10.0.0.9:10250"),
    ];
    for (round, (of, port)) in (1..).zip(forbidden) {
        let request = verify_at(round, of, port.parse().unwrap());
        let outputs = step(&mut me, START, frame_from(&aggregator, request));
        let is_port_check = |output: &Output| matches!(output, Output::CheckPort { .. });
        assert!(!outputs.iter().any(is_port_check), "{port}: {outputs:?}");
        assert_eq!(me.stats().ports_refused, u64::from(round));
    }
    // If neither the agent nor the port can be checked, the answer is immediate.
    let request = verify(9, MemberKey(99));
    let sent = verified_sent(&step(&mut me, START, frame_from(&aggregator, request)));
    let [(to, answers)] = &sent[..] else {
        panic!("{sent:?}");
    };
    assert_eq!(*to, aggregator.key(&cluster()));
    let answer = answers.answers[0];
    assert_eq!(answer.port, PortAnswer::Untried);
    assert_eq!(answer.agent, AgentAnswer::Untried);
}

/// An aggregator watches Nodes itself, and checks any port that another aggregator requests. It may
/// be the only member that reaches a node whose agent is unknown.
#[test]
fn an_aggregator_checks_a_node_whose_agent_is_unknown() {
    let mut me = member(Role::Aggregator);
    let aggregator = record(Role::Aggregator, 3);
    link_up(&mut me, START, &aggregator);
    let request = verify(1, MemberKey(99));
    let outputs = step(&mut me, START, frame_from(&aggregator, request));
    let [Output::CheckPort { token, node, .. }] = &outputs[..] else {
        panic!("{outputs:?}");
    };
    assert_eq!(*node, None, "the subject is unknown");
    let answer = PortAnswer::Refuses;
    let token = *token;
    let outputs = step(&mut me, START, Input::Checked { token, answer });
    let sent = verified_sent(&outputs);
    let [(_, answers)] = &sent[..] else {
        panic!("{outputs:?}");
    };
    assert_eq!(answers.answers[0].port, PortAnswer::Refuses);
}

/// Views affect the leader election, so an agent must not be able to send one.
#[test]
fn a_view_is_accepted_only_from_an_aggregator() {
    let mut me = member(Role::Aggregator);
    let (agent, aggregator) = (record(Role::Agent, 2), record(Role::Aggregator, 3));
    link_up(&mut me, START, &agent);
    link_up(&mut me, START, &aggregator);
    let view = View { alive: 1, of: 2 };
    let outputs = step(&mut me, START, frame_from(&agent, Frame::View(view)));
    assert_eq!(outputs, []);
    let by = aggregator.key(&cluster());
    let outputs = step(&mut me, START, frame_from(&aggregator, Frame::View(view)));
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
fn only_the_newest_queued_frame_is_sent_when_the_link_comes_up() {
    let mut me = member(Role::Aggregator);
    let peer = record(Role::Agent, 2);
    let to = peer.key(&cluster());
    introduce(&mut me, START, &peer);
    for round in 1..=2 {
        let frame = verify(round, to);
        let outputs = step(&mut me, START, Input::Send { to, frame });
        let dialled = Output::Dial {
            peer: identity(&peer),
            addresses: peer.addresses.to_vec(),
        };
        assert_eq!(outputs, [dialled]);
    }
    let outputs = link_up(&mut me, START + UNSENT_AGE_MAX, &peer);
    assert_eq!(rounds_sent(&outputs), [2]);
    let frame = verify(3, to);
    let outputs = step(&mut me, START, Input::Send { to, frame });
    assert_eq!(rounds_sent(&outputs), [3], "sent over the existing link");
}

#[test]
fn a_queued_frame_is_dropped_when_it_expires_or_the_dial_fails() {
    let peer = record(Role::Agent, 2);
    let to = peer.key(&cluster());
    let waiting = || {
        let mut me = member(Role::Aggregator);
        introduce(&mut me, START, &peer);
        let frame = verify(1, to);
        step(&mut me, START, Input::Send { to, frame });
        me
    };
    let mut late = waiting();
    let after = START + UNSENT_AGE_MAX + Duration::from_millis(1);
    assert_eq!(rounds_sent(&link_up(&mut late, after, &peer)), []);
    let mut failed = waiting();
    let failure = MeshInput::DialFailed { peer: to };
    step(&mut failed, START, Input::Mesh(failure));
    assert_eq!(rounds_sent(&link_up(&mut failed, START, &peer)), []);
}

#[test]
fn a_local_verification_request_is_answered_with_an_event() {
    let mut me = member(Role::Aggregator);
    let Frame::Verify(request) = verify(5, MemberKey(99)) else {
        panic!("expected a verification request");
    };
    let outputs = step(&mut me, START, Input::Verify(request));
    let [Output::CheckPort { token, .. }] = outputs[..] else {
        panic!("{outputs:?}");
    };
    let answer = PortAnswer::Silent;
    let outputs = step(&mut me, START, Input::Checked { token, answer });
    let [Output::Event(Event::Verified { by, answers })] = &outputs[..] else {
        panic!("{outputs:?}");
    };
    assert_eq!((*by, answers.round), (me.key(), 5));
}

#[test]
fn a_port_check_carries_the_expected_node_name() {
    let mut me = member(Role::Agent);
    let (subject, aggregator) = (record(Role::Agent, 2), record(Role::Aggregator, 3));
    introduce(&mut me, START, &subject);
    link_up(&mut me, START, &aggregator);
    let request = verify_at(
        1,
        subject.key(&cluster()),
        "10.0.0.2:10250".parse().unwrap(),
    );
    let outputs = step(&mut me, START, frame_from(&aggregator, request));
    let named = outputs.iter().any(|output| {
        matches!(output, Output::CheckPort { node: Some(name), .. } if *name == subject.name)
    });
    assert!(named, "{outputs:?}");
}
