//! Tests each invariant with a fake run that violates it and one that does not.

mod pods;

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_judge::{Rule, Verdict};
use swimlet_protocol::{MemberState, Moment};
use swimlet_scenario::{Fault, KubeletState, Ppm, Target, Topology};
use swimlet_sim::{
    Facts, FaultId, Invariants, MemberId, Name, NodeFacts, NodeId, PodChange, Reach, Record, Truth,
    What,
};

const HEALTHY: Truth = Truth {
    exists: true,
    power: true,
    frozen: false,
    sick: false,
    kubelet: KubeletState::Running,
    kubelet_frozen: false,
    agent: true,
    agent_frozen: false,
    impaired: false,
    mesh: Reach::All,
    kubelet_port: Reach::All,
    api: true,
};
const POWERED_OFF: Truth = Truth {
    power: false,
    agent: false,
    mesh: Reach::Nobody,
    kubelet_port: Reach::Nobody,
    api: false,
    ..HEALTHY
};
const NODE: NodeId = NodeId(0);

/// A fake run with two nodes and one member on each.
struct FakeRun {
    now: Moment,
    topology: Topology,
    histories: [Vec<(Moment, Truth)>; 2],
    answered: Option<Moment>,
    echoed: [Option<Moment>; 2],
    state: Option<MemberState>,
    versions_by_member: BTreeMap<MemberId, (u64, u16)>,
    /// The number of other members in each member's table.
    knows: usize,
    led: bool,
    verdict: (Verdict, Rule),
    has_aggregator: bool,
    pod_changes: Vec<PodChange>,
    announces_shutdown: bool,
    has_pending_pods: bool,
    pods_obstructed_at: Option<Moment>,
    datagrams: u64,
}

impl Default for FakeRun {
    fn default() -> Self {
        Self {
            now: at(0),
            topology: Topology {
                nodes: 2,
                zones: 1,
                aggregators: 0,
                ..Topology::default()
            },
            histories: [vec![(at(0), HEALTHY)], vec![(at(0), HEALTHY)]],
            answered: None,
            echoed: [None; 2],
            state: Some(MemberState::Alive),
            versions_by_member: BTreeMap::new(),
            knows: 1,
            led: true,
            verdict: (Verdict::Alive, Rule::AgentAnswers),
            has_aggregator: true,
            pod_changes: Vec::new(),
            announces_shutdown: false,
            has_pending_pods: false,
            pods_obstructed_at: None,
            datagrams: 0,
        }
    }
}

impl Facts for FakeRun {
    fn now(&self) -> Moment {
        self.now
    }

    fn topology(&self) -> &Topology {
        &self.topology
    }

    fn pods_obstructed_at(&self, _: NodeId) -> Option<Moment> {
        self.pods_obstructed_at
    }

    fn datagrams_sent(&self) -> u64 {
        self.datagrams
    }

    fn loss(&self) -> Ppm {
        Ppm::ZERO
    }

    fn api_slow(&self) -> Duration {
        Duration::ZERO
    }

    fn nodes(&self) -> u32 {
        2
    }

    fn members(&self) -> u32 {
        2
    }

    fn history(&self, node: NodeId) -> &[(Moment, Truth)] {
        &self.histories[node.0 as usize]
    }

    fn node(&self, node: NodeId) -> NodeFacts {
        NodeFacts {
            echoed: self.echoed[node.0 as usize],
            ..NodeFacts::default()
        }
    }

    fn last_answer(&self, _: NodeId) -> Option<Moment> {
        self.answered
    }

    fn runs_on(&self, member: MemberId) -> Option<NodeId> {
        Some(NodeId(member.0))
    }

    fn knows(&self, _: MemberId) -> usize {
        self.knows
    }

    fn held(&self, _: MemberId, _: MemberId) -> Option<MemberState> {
        self.state
    }

    fn age(&self, by: MemberId, _: MemberId) -> Option<(u64, u16)> {
        self.versions_by_member.get(&by).copied()
    }

    fn is_led(&self) -> bool {
        self.led
    }

    fn stands(&self, _: NodeId) -> Option<(Verdict, Rule)> {
        Some(self.verdict)
    }

    fn agent_of(&self, node: NodeId) -> Option<MemberId> {
        Some(MemberId(node.0))
    }

    fn pod_changes(&self) -> &[PodChange] {
        &self.pod_changes
    }

    fn announces_shutdown(&self, _: NodeId) -> bool {
        self.announces_shutdown
    }

    fn has_pending_pods(&self, _: NodeId) -> bool {
        self.has_pending_pods
    }

    fn leader_host(&self) -> Option<NodeId> {
        self.has_pending_pods.then_some(NodeId(1))
    }

    fn is_aggregator(&self, member: MemberId) -> bool {
        member.0 == 1 && self.has_aggregator
    }
}

fn at(seconds: u64) -> Moment {
    Moment::from_micros(seconds * 1_000_000)
}

fn record(seconds: u64, what: What) -> Record {
    Record {
        at: at(seconds),
        what,
    }
}

fn mark_event(verdict: Verdict, began: u64) -> What {
    What::Written {
        by: MemberId(1),
        node: NODE,
        verdict,
        episode: 1,
        evidence_began: at(began),
        kubelet_wrote: Some(at(10)),
    }
}

/// Returns the invariants that a fake run violates, without consecutive duplicates.
fn violated(facts: &FakeRun, records: &[Record]) -> Vec<Name> {
    let mut invariants = Invariants::all();
    invariants.records(facts, records);
    invariants.look(facts);
    let mut names: Vec<_> = invariants.violations().iter().map(|v| v.name).collect();
    names.dedup();
    names
}

/// Returns a run in which the node lost power at 100 s.
fn crashed() -> FakeRun {
    let mut facts = FakeRun::default();
    facts.histories[0].push((at(100), POWERED_OFF));
    facts.now = at(145);
    facts.answered = Some(at(100));
    facts
}

#[test]
fn marking_a_crashed_node_violates_nothing() {
    let writes = [record(140, mark_event(Verdict::Unreachable, 101))];
    assert_eq!(violated(&crashed(), &writes), []);
}

#[test]
fn evidence_from_before_the_last_status_update_violates_fresh() {
    let stale = [record(140, mark_event(Verdict::Unreachable, 10))];
    assert_eq!(violated(&crashed(), &stale), [Name::Fresh]);
}

#[test]
fn a_mark_of_pods_is_checked_like_that_of_a_node() {
    let marked = |began| {
        let what = What::PodsMarked {
            by: MemberId(1),
            node: NODE,
            is_node_due: false,
            is_for_hang: false,
            evidence_began: at(began),
            kubelet_wrote: Some(at(10)),
        };
        record(105, what)
    };
    assert_eq!(violated(&crashed(), &[marked(101)]), []);
    assert_eq!(violated(&crashed(), &[marked(10)]), [Name::Fresh]);
    let pause = What::FaultBegan {
        id: FaultId(0),
        fault: Fault::Pause,
        nodes: Vec::new(),
    };
    let paused = [record(50, pause), marked(101)];
    assert_eq!(violated(&crashed(), &paused), [Name::Obedient]);
}

#[test]
fn a_mark_before_the_node_mark_delay_violates_delayed() {
    let mut facts = crashed();
    facts.now = at(140);
    let mark = |seconds| [record(seconds, mark_event(Verdict::Unreachable, 101))];
    assert_eq!(violated(&facts, &mark(135)), [Name::Delayed]);
    assert_eq!(violated(&facts, &mark(140)), []);
    facts.announces_shutdown = true;
    let mut invariants = Invariants::all();
    invariants.look(&facts);
    invariants.records(&facts, &mark(135));
    assert_eq!(invariants.violations(), []);
}

#[test]
fn overwriting_a_mark_or_reusing_evidence_violates_once() {
    let first = record(140, mark_event(Verdict::Unreachable, 101));
    let second = record(141, mark_event(Verdict::Unreachable, 102));
    let reverted = record(
        140,
        What::TakenBack {
            node: NODE,
            ours: true,
        },
    );
    let facts = crashed();
    assert_eq!(
        violated(&facts, &[first.clone(), second.clone()]),
        [Name::Once]
    );
    let between = [first.clone(), reverted.clone(), second];
    assert_eq!(violated(&facts, &between), []);
    // Reusing evidence is a violation even after the kubelet reverted the mark.
    assert_eq!(
        violated(&facts, &[first.clone(), reverted, first]),
        [Name::Once]
    );
}

#[test]
fn a_mark_during_a_pause_or_hold_violates_obedient() {
    let began = |fault| {
        let nodes = vec![NODE];
        record(
            80,
            What::FaultBegan {
                id: FaultId(0),
                fault,
                nodes,
            },
        )
    };
    let marked = record(140, mark_event(Verdict::Unreachable, 101));
    let target = Target::Nodes(vec![0]);
    for fault in [Fault::Pause, Fault::Hold { target }] {
        let facts = crashed();
        let records = [began(fault.clone()), marked.clone()];
        assert_eq!(violated(&facts, &records), [Name::Obedient], "{fault:?}");
        let ended = record(90, What::FaultEnded { id: FaultId(0) });
        assert_eq!(violated(&facts, &[began(fault), ended, marked.clone()]), []);
    }
    // A recreated Node is not on hold.
    let hold = Fault::Hold {
        target: Target::Nodes(vec![0]),
    };
    let removed = record(90, What::Removed { node: NODE });
    assert_eq!(violated(&crashed(), &[began(hold), removed, marked]), []);
}

#[test]
fn a_frozen_host_restarts_the_deadline_of_newest() {
    let mut facts = FakeRun::default();
    let mut invariants = Invariants::all();
    let mut check = |seconds, version, frozen| {
        facts.now = at(seconds);
        facts.versions_by_member.insert(MemberId(0), version);
        facts.histories[1] = vec![(at(0), Truth { frozen, ..HEALTHY })];
        invariants.look(&facts);
        invariants.violations().len()
    };
    check(10, (5, 2), false);
    check(20, (5, 1), false);
    check(60, (5, 1), true);
    assert_eq!(check(141, (5, 1), false), 0);
    assert_eq!(check(260, (5, 1), false), 0);
    assert_eq!(
        check(262, (5, 1), false),
        0,
        "checks are five seconds apart"
    );
    assert_eq!(check(266, (5, 1), false), 1);
}

#[test]
fn a_lasting_rollback_of_a_member_entry_violates_newest() {
    let check = |versions: &[(u64, (u64, u16))], started: Option<u64>| {
        let mut facts = FakeRun::default();
        let mut invariants = Invariants::all();
        for (seconds, version) in versions {
            facts.now = at(*seconds);
            facts.versions_by_member.insert(MemberId(0), *version);
            if started == Some(*seconds) {
                let member = MemberId(1);
                invariants.records(&facts, &[record(*seconds, What::Started { member })]);
            }
            invariants.look(&facts);
        }
        let violations = invariants.violations().iter();
        violations.map(|found| found.name).collect::<Vec<_>>()
    };
    let newer = [(10, (5, 1)), (20, (5, 2)), (100, (6, 0))];
    assert_eq!(check(&newer, None), []);
    let rolled_back = [(10, (5, 2)), (20, (5, 1)), (60, (5, 1)), (141, (5, 1))];
    assert_eq!(check(&rolled_back, None), [Name::Newest]);
    let restored = [(10, (5, 2)), (20, (5, 1)), (60, (5, 2)), (141, (5, 2))];
    assert_eq!(check(&restored, None), []);
    // A restart resets the member's version.
    assert_eq!(check(&rolled_back, Some(20)), []);
}

#[test]
fn a_live_member_still_down_after_the_quiet_period_violates_healed() {
    let mut facts = FakeRun {
        state: Some(MemberState::Down),
        ..FakeRun::default()
    };
    facts.now = at(100);
    assert_eq!(violated(&facts, &[]), [], "the deadline has not passed");
    facts.now = at(200);
    assert_eq!(violated(&facts, &[]), [Name::Healed]);
    // Without an aggregator there is no seed to join through.
    facts.has_aggregator = false;
    assert_eq!(violated(&facts, &[]), []);
    facts.has_aggregator = true;
    // A disturbance restarts the deadline, and a stalled member is exempt.
    let booted = record(150, What::Booted { node: NODE });
    assert_eq!(violated(&facts, &[booted]), []);
    facts.histories[0].push((
        at(10),
        Truth {
            sick: true,
            ..HEALTHY
        },
    ));
    assert_eq!(violated(&facts, &[]), []);
    // Its time begins when the stall ends.
    facts.histories[0].push((at(199), HEALTHY));
    assert_eq!(violated(&facts, &[]), []);
    facts.now = at(320);
    assert_eq!(violated(&facts, &[]), [Name::Healed]);
}

#[test]
fn no_leader_or_a_stale_verdict_after_the_quiet_period_violates_recovered() {
    let check = |verdict, led, seconds| {
        let facts = FakeRun {
            now: at(seconds),
            verdict: (verdict, Rule::SaidGoodbye),
            led,
            ..FakeRun::default()
        };
        violated(&facts, &[])
    };
    assert_eq!(
        check(Verdict::Left, true, 100),
        [],
        "the deadline has not passed"
    );
    assert_eq!(check(Verdict::Left, true, 200), [Name::Recovered]);
    assert_eq!(check(Verdict::Alive, true, 200), []);
    assert_eq!(check(Verdict::Alive, false, 200), [Name::Recovered]);
    // An active API outage suspends the check, but a fault that affects only its nodes does not.
    let began = |fault| {
        let nodes = vec![NodeId(1)];
        let id = FaultId(0);
        record(10, What::FaultBegan { id, fault, nodes })
    };
    let facts = FakeRun {
        now: at(200),
        verdict: (Verdict::Left, Rule::SaidGoodbye),
        ..FakeRun::default()
    };
    assert_eq!(violated(&facts, &[began(Fault::ApiDown)]), []);
    let target = Target::Nodes(vec![1]);
    let hold = Fault::Hold { target };
    assert_eq!(violated(&facts, &[began(hold)]), [Name::Recovered]);
}

#[test]
fn more_members_than_names_violates_bounded() {
    let mut facts = FakeRun {
        knows: 2,
        ..FakeRun::default()
    };
    assert_eq!(violated(&facts, &[]), []);
    facts.knows = 3;
    assert_eq!(violated(&facts, &[]), [Name::Bounded]);
}

#[test]
fn recorded_violations_are_capped() {
    let mut facts = FakeRun {
        knows: 9,
        ..FakeRun::default()
    };
    let mut invariants = Invariants::all();
    for seconds in 0..100 {
        facts.now = at(seconds) + Duration::from_millis(1);
        invariants.look(&facts);
    }
    assert_eq!(invariants.violations().len(), swimlet_sim::VIOLATIONS_MAX);
}

#[test]
fn an_echo_before_an_api_server_crashes_protects_a_deaf_node_only_if_a_suspect_sent_it() {
    const CUT_OFF: Truth = Truth {
        mesh: Reach::Nobody,
        kubelet_port: Reach::Nobody,
        ..HEALTHY
    };
    let is_wrong = |while_echoing| {
        let mut facts = FakeRun {
            now: at(97),
            ..FakeRun::default()
        };
        facts.topology.api_servers = 2;
        facts.histories[0].push((at(50), CUT_OFF));
        let mut invariants = Invariants::all();
        invariants.look(&facts);
        facts.histories[1].extend([(at(98), while_echoing), (at(100), POWERED_OFF)]);
        facts.echoed[1] = Some(at(99));
        facts.now = at(105);
        let crash = record(100, What::Crashed { node: NodeId(1) });
        let mark = record(140, mark_event(Verdict::Unreachable, 50));
        invariants.records(&facts, &[crash, mark]);
        invariants
            .violations()
            .iter()
            .any(|it| it.name == Name::NotWrong)
    };
    assert!(is_wrong(CUT_OFF));
    assert!(!is_wrong(HEALTHY));
}

#[test]
fn traffic_above_twice_the_idle_rate_after_the_quiet_period_violates_healed() {
    for (rate, expected) in [(12, None), (13, Some(Name::Healed))] {
        let mut invariants = Invariants::all();
        for second in 0..100 {
            let facts = FakeRun {
                now: at(second),
                datagrams: rate * second,
                ..FakeRun::default()
            };
            invariants.look(&facts);
        }
        let first = invariants.violations().first();
        assert_eq!(
            first.map(|violation| (violation.name, violation.at)),
            expected.map(|name| (name, at(90)))
        );
    }
}
