use std::net::IpAddr;

use swimlet_judge::{
    Agent, Config as JudgeConfig, Evidence, Heartbeats, Policy, Port, Rule, WatchHealth,
};
use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::{ClusterId, Generation, MemberState, Role, VerifySubject};

use super::*;

const START: Moment = Moment::from_micros(1_000_000);

fn cluster() -> ClusterId {
    "test".parse().unwrap()
}

fn record(role: Role, index: u8) -> MemberRecord {
    let address = SocketAddr::from(([10, 0, 0, index], 10_271));
    MemberRecord {
        role,
        name: format!("n{index}").parse().unwrap(),
        generation: Generation(1_700_000_000_000),
        zone: "a".parse().unwrap(),
        addresses: Bounded::fill(&mut std::iter::once(address)),
        kubelet_port: 0,
    }
}

fn key(role: Role, index: u8) -> MemberKey {
    record(role, index).key(&cluster())
}

fn aggregator() -> Aggregator {
    let me = record(Role::Aggregator, 1);
    let config = Config {
        judge: JudgeConfig::new(me.key(&cluster())),
        record: me,
        host: None,
    };
    let mut aggregator = Aggregator::new(START, config);
    step(&mut aggregator, START, Input::Wake);
    aggregator
}

fn node(index: u8, address: u8) -> NodeSeen {
    let name: NodeName = format!("n{index}").parse().unwrap();
    NodeSeen {
        key: MemberKey::of(&cluster(), Role::Agent, &name),
        node: NodeRef {
            uid: format!("uid-{name}").into(),
            name,
        },
        zone: "a".parse().unwrap(),
        addresses: vec![IpAddr::from([10, 0, 0, address])],
        kubelet_port: 10_250,
        ready: None,
        hold: false,
        cordoned: false,
        deleting: false,
        reclaimed: false,
        lifecycle: Vec::new(),
        agentless: false,
    }
}

fn node_update(node: NodeSeen) -> Input {
    Input::Client(JudgeInput::Node(node))
}

fn joined(role: Role, index: u8) -> Input {
    Input::Member(Event::Mesh(MeshEvent::Joined {
        key: key(role, index),
        record: record(role, index).into(),
    }))
}

fn step(aggregator: &mut Aggregator, now: Moment, input: Input) -> Vec<Output> {
    aggregator.handle(now, input);
    std::iter::from_fn(|| aggregator.poll()).collect()
}

/// Advances the clock by `time` with no input but wake-ups, and returns the outputs.
fn advance(aggregator: &mut Aggregator, from: Moment, time: Duration) -> Vec<Output> {
    let mut outputs = Vec::new();
    while aggregator.next_wake() <= from + time {
        let now = aggregator.next_wake().max(from);
        outputs.extend(step(aggregator, now, Input::Wake));
    }
    outputs
}

fn decision(subject: &NodeSeen, verdict: Verdict) -> Box<Decision> {
    Box::new(Decision {
        node: subject.node.clone(),
        decision_id: 4,
        verdict,
        node_mark_in: None,
        policy: None,
        is_overdue: false,
        evidence: Evidence {
            began: START,
            duration: Duration::from_secs(4),
            ready: None,
            agent: Agent::Silent,
            port: Port::Silent,
            heartbeats: Heartbeats::Silent,
            heartbeats_silent: Duration::from_secs(4),
            lease: None,
            witnesses: Vec::new(),
            need: 2,
            rounds: 2,
            weakness: None,
            lifecycle: Vec::new(),
        },
        rule: Rule::NoPacketFromHost,
    })
}

fn sweep_lists(outputs: &[Output]) -> Vec<Vec<KubeletPort>> {
    let ports = |output: &Output| match output {
        Output::Member(member::Input::Sweep(ports)) => Some(ports.clone()),
        _ => None,
    };
    outputs.iter().filter_map(ports).collect()
}

fn verdicts(outputs: &[Output]) -> Vec<(MemberKey, bool)> {
    let verdict = |output: &Output| match output {
        Output::Member(member::Input::Verdict { subject, down }) => Some((*subject, *down)),
        _ => None,
    };
    outputs.iter().filter_map(verdict).collect()
}

fn view_recipients(outputs: &[Output]) -> Vec<MemberKey> {
    let to = |output: &Output| match output {
        Output::Member(member::Input::Send {
            to,
            frame: Frame::View(_),
        }) => Some(*to),
        _ => None,
    };
    outputs.iter().filter_map(to).collect()
}

/// The links to a node must stay until it is marked, because a retry of a failed write needs them
/// for evidence.
#[test]
fn a_failure_is_gossiped_only_after_the_node_is_marked() {
    let subject = node(2, 2);
    let written = |decision_id, outcome| {
        Input::Client(JudgeInput::Written {
            node: subject.node.clone(),
            decision_id,
            outcome,
        })
    };
    let decided = || {
        let mut aggregator = aggregator();
        step(&mut aggregator, START, node_update(subject.clone()));
        let entry = (4, subject.key);
        aggregator
            .unreachable
            .insert(subject.node.name.clone(), entry);
        aggregator
    };
    for outcome in [WriteOutcome::Written, WriteOutcome::WouldWrite] {
        let mut aggregator = decided();
        let other = step(&mut aggregator, START, written(3, outcome));
        assert_eq!(verdicts(&other), [], "the outcome is for another decision");
        let outputs = step(&mut aggregator, START, written(4, outcome));
        assert_eq!(verdicts(&outputs), [(subject.key, true)], "{outcome:?}");
        let again = step(&mut aggregator, START, written(4, outcome));
        assert_eq!(verdicts(&again), []);
    }
    for outcome in [
        WriteOutcome::Superseded,
        WriteOutcome::Conflict,
        WriteOutcome::Gone,
        WriteOutcome::Failed,
    ] {
        let outputs = step(&mut decided(), START, written(4, outcome));
        assert_eq!(verdicts(&outputs), [], "{outcome:?}");
    }
    let mut gone = decided();
    let deleted = JudgeInput::NodeGone(subject.node.clone());
    step(&mut gone, START, Input::Client(deleted));
    let outputs = step(&mut gone, START, written(4, WriteOutcome::Written));
    assert_eq!(verdicts(&outputs), [], "the Node was deleted");
}

/// Guards a live host's links: the outcome of a withdrawn decision, or of another verdict in the
/// same decision ID, must not declare the member down.
#[test]
fn a_superseded_decision_is_not_gossiped() {
    let subject = node(2, 2);
    for verdict in [Verdict::Alive, Verdict::KubeletDown] {
        let mut aggregator = aggregator();
        step(&mut aggregator, START, node_update(subject.clone()));
        aggregator.decide(decision(&subject, Verdict::Unreachable));
        aggregator.decide(decision(&subject, verdict));
        let written = Input::Client(JudgeInput::Written {
            node: subject.node.clone(),
            decision_id: 4,
            outcome: WriteOutcome::Written,
        });
        let outputs = step(&mut aggregator, START, written);
        assert_eq!(verdicts(&outputs), [], "{verdict:?}");
    }
}

/// Scenario 9: a Node is recreated under the same name.
#[test]
fn deleting_an_older_node_with_the_same_name_keeps_the_current_one() {
    let mut aggregator = aggregator();
    let mut old = node(2, 2);
    old.node.uid = "older".into();
    step(&mut aggregator, START, node_update(node(2, 2)));
    step(
        &mut aggregator,
        START,
        Input::Client(JudgeInput::NodeGone(old.node)),
    );
    assert!(aggregator.nodes.contains_key(&node(2, 2).node.name));
}

#[test]
fn the_sweep_list_is_resent_only_when_kubelet_ports_change() {
    let mut aggregator = aggregator();
    let mut now = START;
    let mut unserved = node(3, 3);
    unserved.kubelet_port = 0;
    let mut agentless = node(4, 4);
    agentless.agentless = true;
    for node in [node(2, 2), unserved, agentless] {
        step(&mut aggregator, now, node_update(node));
    }
    let outputs = advance(&mut aggregator, now, VIEW_SOON);
    let expected = KubeletPort {
        address: SocketAddr::from(([10, 0, 0, 2], 10_250)),
        node: node(2, 2).node.name,
    };
    assert_eq!(sweep_lists(&outputs), [vec![expected]]);
    now += VIEW_SOON;
    // An update that changes no port, such as a heartbeat, does not resend the list.
    let mut held = node(2, 2);
    held.hold = true;
    step(&mut aggregator, now, node_update(held));
    let outputs = advance(&mut aggregator, now, VIEW_EVERY * 2);
    assert_eq!(sweep_lists(&outputs), Vec::<Vec<KubeletPort>>::new());
    now += VIEW_EVERY * 2;
    let gone = JudgeInput::NodeGone(node(2, 2).node);
    step(&mut aggregator, now, Input::Client(gone));
    let outputs = advance(&mut aggregator, now, VIEW_SOON);
    assert_eq!(sweep_lists(&outputs), [vec![]]);
}

/// A Node lists five dead addresses before the one that its agent advertises.
#[test]
fn the_agents_own_address_is_checked_first_if_its_node_lists_it() {
    let listing = |hosts: &[u8]| NodeSeen {
        addresses: hosts
            .iter()
            .map(|it| IpAddr::from([10, 0, 0, *it]))
            .collect(),
        ..node(2, 2)
    };
    let checked = |inputs: [Input; 2]| {
        let mut aggregator = aggregator();
        for input in inputs {
            step(&mut aggregator, START, input);
        }
        let ports = sweep_lists(&advance(&mut aggregator, START, VIEW_EVERY)).pop();
        let ips = ports.unwrap().into_iter().map(|port| port.address.ip());
        ips.collect::<Vec<_>>()
    };
    let agent = || joined(Role::Agent, 2);
    let listed = || node_update(listing(&[11, 12, 13, 14, 15, 2]));
    let expected = listing(&[2, 11, 12, 13]).addresses;
    assert_eq!(checked([agent(), listed()]), expected);
    assert_eq!(checked([listed(), agent()]), expected);
    let unlisted = node_update(listing(&[11, 12, 13, 14, 15]));
    let expected = listing(&[11, 12, 13, 14]).addresses;
    assert_eq!(checked([agent(), unlisted]), expected);
}

fn host_of(aggregator: &Aggregator, index: u8) -> Option<String> {
    let known = &aggregator.aggregators[&key(Role::Aggregator, index)];
    known.host.as_ref().map(ToString::to_string)
}

/// An aggregator and the agent on its host count as one witness, so its host must be known. An
/// address that two Nodes share is ambiguous.
#[test]
fn an_aggregators_host_is_found_by_its_address() {
    let mut aggregator = aggregator();
    step(&mut aggregator, START, joined(Role::Aggregator, 2));
    assert_eq!(host_of(&aggregator, 2), None, "no Node was seen yet");
    step(&mut aggregator, START, node_update(node(7, 2)));
    advance(&mut aggregator, START, VIEW_SOON);
    assert_eq!(host_of(&aggregator, 2).as_deref(), Some("n7"));
    let now = START + VIEW_SOON;
    step(&mut aggregator, now, node_update(node(8, 2)));
    advance(&mut aggregator, now, VIEW_SOON);
    assert_eq!(host_of(&aggregator, 2), None, "two Nodes have its address");
}

#[test]
fn a_configured_host_overrides_the_address_lookup() {
    let me = record(Role::Aggregator, 1);
    let config = Config {
        judge: JudgeConfig::new(me.key(&cluster())),
        record: me,
        host: Some("configured".parse().unwrap()),
    };
    let mut aggregator = Aggregator::new(START, config);
    step(&mut aggregator, START, node_update(node(7, 1)));
    advance(&mut aggregator, START, VIEW_SOON);
    assert_eq!(host_of(&aggregator, 1).as_deref(), Some("configured"));
}

#[test]
fn views_are_sent_only_to_live_aggregators() {
    let mut aggregator = aggregator();
    let other = key(Role::Aggregator, 2);
    step(&mut aggregator, START, joined(Role::Aggregator, 2));
    step(&mut aggregator, START, joined(Role::Agent, 3));
    let mut now = START;
    let mut next = |aggregator: &mut Aggregator| {
        let outputs = advance(aggregator, now, VIEW_EVERY);
        now += VIEW_EVERY;
        view_recipients(&outputs)
    };
    assert_eq!(next(&mut aggregator), [other]);
    let changed = |from, to| {
        Input::Member(Event::Mesh(MeshEvent::StateChanged {
            key: other,
            from,
            to,
            by: None,
        }))
    };
    let (alive, down) = (MemberState::Alive, MemberState::Down);
    step(&mut aggregator, START, changed(alive, down));
    assert_eq!(next(&mut aggregator), []);
    step(&mut aggregator, START, changed(down, alive));
    assert_eq!(next(&mut aggregator), [other]);
    let forgotten = MeshEvent::Forgotten { key: other };
    step(
        &mut aggregator,
        START,
        Input::Member(Event::Mesh(forgotten)),
    );
    assert_eq!(next(&mut aggregator), []);
}

#[test]
fn a_round_sends_remote_requests_as_frames_and_runs_the_local_one() {
    let mut aggregator = aggregator();
    let other = key(Role::Agent, 2);
    let subject = VerifySubject {
        subject: key(Role::Agent, 3),
        kubelet: SocketAddr::from(([10, 0, 0, 3], 10_250)),
    };
    let ask = |verifier| Ask {
        verifier,
        subjects: vec![subject],
    };
    let asks = vec![ask(aggregator.me), ask(other)];
    aggregator.on_judge_output(JudgeOutput::Verify { round: 9, asks });
    let outputs: Vec<_> = std::iter::from_fn(|| aggregator.poll()).collect();
    let [
        Output::Round {
            subjects,
            verifiers: 2,
        },
        Output::Member(member::Input::Verify(local)),
        Output::Member(member::Input::Send {
            to,
            frame: Frame::Verify(remote),
        }),
    ] = &outputs[..]
    else {
        panic!("{outputs:?}");
    };
    assert_eq!((&subjects[..], *to), (&[subject.subject][..], other));
    assert_eq!((local, local.round), (remote, 9));
}

/// Scenarios 16 and 21: silence while this process was paused is no evidence.
#[test]
fn a_late_input_reports_a_pause_to_the_judge_once() {
    let mut aggregator = aggregator();
    let fresh = JudgeInput::NodeWatch(WatchHealth::Fresh);
    let wake = aggregator.next_wake();
    assert!(!aggregator.is_late(wake + LATE_MAX));
    step(
        &mut aggregator,
        wake + LATE_MAX,
        Input::Client(fresh.clone()),
    );
    assert_eq!(aggregator.stats().pauses, 0);
    let late = aggregator.next_wake() + LATE_MAX + Duration::from_millis(1);
    assert!(aggregator.is_late(late));
    let before = aggregator.judge().stats().suspensions;
    step(&mut aggregator, late, Input::Client(fresh));
    assert_eq!(aggregator.stats().pauses, 1);
    assert_eq!(aggregator.judge().stats().suspensions, before + 1);
    assert!(!aggregator.is_late(late), "a pause is reported once");
}

/// `SwimletLeaderOverloaded` fires above 0.25.
#[test]
fn a_late_judge_counts_as_overloaded_although_its_member_is_on_time() {
    let late_ratio = |late| {
        let mut aggregator = aggregator();
        for _ in 0..60 {
            let now = aggregator.next_wake() + Duration::from_millis(late);
            aggregator.handle(now, Input::MemberDelay(Duration::ZERO));
            step(&mut aggregator, now, Input::Wake);
        }
        aggregator.timer_delay().late_ratio()
    };
    assert!(late_ratio(5) < 0.25);
    assert!(late_ratio(100) > 0.25);
}

/// Each evaluation of thousands of dead nodes takes a second or two on a slow machine.
#[test]
fn reported_cpu_time_does_not_count_as_a_pause() {
    let mut aggregator = aggregator();
    let work = LATE_MAX * 2;
    let late = aggregator.next_wake() + work;
    assert!(aggregator.is_late(late));
    aggregator.handle(late, Input::Worked(work));
    assert!(!aggregator.is_late(late));
    step(&mut aggregator, late, Input::Wake);
    assert_eq!(aggregator.judge().stats().suspensions, 0);
    let late = aggregator.next_wake() + work;
    assert!(
        aggregator.is_late(late),
        "reported work applies to one call"
    );
}

#[test]
fn a_member_snapshot_rebuilds_the_state_after_lost_events() {
    let mut aggregator = aggregator();
    let entry = |index, state| {
        let record = record(Role::Aggregator, index);
        (record.into(), key(Role::Aggregator, index), state)
    };
    let snapshot = vec![
        entry(2, MemberState::Alive),
        entry(3, MemberState::Down),
        entry(4, MemberState::Left),
    ];
    step(&mut aggregator, START, joined(Role::Aggregator, 5));
    let lost = Input::Member(Event::Members(snapshot));
    step(&mut aggregator, START, lost);
    // Open suspicions restart, because the lost events may include signs of life.
    assert_eq!(aggregator.judge().stats().suspensions, 1);
    assert_eq!(aggregator.stats().rebuilt, 1);
    let mut present: Vec<_> = aggregator.aggregators().collect();
    present.sort_unstable();
    let mut expected = vec![key(Role::Aggregator, 1), key(Role::Aggregator, 2)];
    expected.sort_unstable();
    assert_eq!(present, expected);
}

#[test]
fn a_policy_reaches_the_judge_and_survives_node_updates() {
    use swimlet_judge::{Mode, Profile};

    let (mut me, node) = (aggregator(), node(4, 4));
    let policy = Policy::new(Mode::Enforce, Profile::Cautious);
    step(&mut me, START, node_update(node.clone()));
    me.handle(
        START,
        Input::Client(JudgeInput::Policy {
            node: node.node.clone(),
            policy: Some(policy.clone()),
        }),
    );
    step(&mut me, START, node_update(node.clone()));
    assert_eq!(me.judge().policy(&node.node), Some(&policy));
}

#[test]
fn proofs_are_relayed_to_a_linked_aggregator_that_an_agent_remembers_as_down() {
    let (mut aggregator, other) = (aggregator(), key(Role::Aggregator, 2));
    step(&mut aggregator, START, joined(Role::Aggregator, 2));
    let outdated = Event::Mesh(MeshEvent::Remembered {
        key: other,
        record: record(Role::Aggregator, 2).into(),
        state: MemberState::Down,
        heard: Duration::from_secs(90),
    });
    let proof = Event::Proof {
        by: key(Role::Agent, 3),
        proof: swimlet_protocol::Proof::default(),
    };
    for event in [outdated, proof] {
        step(&mut aggregator, START, Input::Member(event));
    }
    let outputs = advance(&mut aggregator, START, Duration::from_secs(1));
    assert!(outputs.iter().any(|output| matches!(
        output,
        Output::Member(member::Input::SendIfLinked { to, frame: Frame::Proofs(_) }) if *to == other
    )));
}
