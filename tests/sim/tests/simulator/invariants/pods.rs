//! The invariants about pods.

use swimlet_judge::{ReadyStatus, Verdict};
use swimlet_scenario::{Fault, Span, Target};
use swimlet_sim::{FaultId, Invariants, Name, PodChange, PodWrite, Truth, What};

use super::{FakeRun, HEALTHY, NODE, POWERED_OFF, at, crashed, mark_event, record, violated};

const FROZEN: Truth = Truth {
    frozen: true,
    ..HEALTHY
};

/// A change of a replica under a Ready Node.
fn change(second: u64, write: PodWrite) -> PodChange {
    PodChange {
        at: at(second),
        node: NODE,
        pod: 0,
        is_replica: true,
        write,
        node_status: ReadyStatus::True,
        empties_service: false,
    }
}

fn with_history(changes: &[(u64, Truth)]) -> FakeRun {
    let mut facts = FakeRun::default();
    facts.histories[0].extend(changes.iter().map(|(second, truth)| (at(*second), *truth)));
    facts
}

/// Returns what a run violates from 101 s to 170 s, if `fault` begins first and a pod is patched at `patched`.
fn violated_by_pods(mut facts: FakeRun, fault: Option<Fault>, patched: Option<u64>) -> Vec<Name> {
    let mut invariants = Invariants::all();
    let began = fault.map(|fault| {
        record(
            100,
            What::FaultBegan {
                id: FaultId(0),
                fault,
                nodes: vec![NODE],
            },
        )
    });
    invariants.records(&facts, began.as_slice());
    let is_pending = facts.has_pending_pods;
    for second in 101..170 {
        facts.has_pending_pods = is_pending && second > 101;
        facts.now = at(second);
        if patched == Some(second) {
            facts.pod_changes.push(change(second, PodWrite::Mark));
        }
        invariants.look(&facts);
    }
    invariants
        .violations()
        .iter()
        .map(|violation| violation.name)
        .collect()
}

#[test]
fn a_patch_of_a_live_or_held_nodes_pod_is_a_violation() {
    let violated = |facts, fault| violated_by_pods(facts, fault, Some(120));
    assert_eq!(violated(crashed(), None), []);
    assert_eq!(violated(FakeRun::default(), None), [Name::NotWrong]);
    let target = Target::Nodes(vec![0]);
    for fault in [Fault::Pause, Fault::Hold { target }] {
        assert_eq!(violated(crashed(), Some(fault)), [Name::Obedient]);
    }
}

#[test]
fn a_restore_needs_a_ready_node_and_the_agent_from_before_the_mark() {
    let without_agent = Truth {
        agent: false,
        ..HEALTHY
    };
    let is_wrong = |changes: &[(u64, Truth)], node_status| {
        let restore = PodChange {
            node_status,
            ..change(120, PodWrite::Restore)
        };
        let facts = FakeRun {
            now: at(120),
            pod_changes: vec![change(105, PodWrite::Mark), restore],
            ..with_history(changes)
        };
        violated(&facts, &[]).contains(&Name::NotWrong)
    };
    for (changes, expected) in [
        (&[(100, FROZEN), (108, HEALTHY)][..], false),
        (&[(100, FROZEN), (108, HEALTHY), (119, POWERED_OFF)], false),
        (&[(100, FROZEN), (108, HEALTHY), (110, POWERED_OFF)], true),
        (&[(100, FROZEN), (108, without_agent), (110, HEALTHY)], true),
        (&[(100, POWERED_OFF), (108, HEALTHY)], true),
        (&[(100, FROZEN)], true),
    ] {
        assert_eq!(
            is_wrong(changes, ReadyStatus::True),
            expected,
            "{changes:?}"
        );
        assert!(is_wrong(changes, ReadyStatus::Unknown), "{changes:?}");
    }
}

#[test]
fn undoing_a_working_kubelets_revert_is_a_violation() {
    let violated = |changes: &[(u64, Truth)]| {
        let mut facts = with_history(changes);
        facts.pod_changes.push(change(116, PodWrite::Revert));
        violated_by_pods(facts, None, Some(120))
    };
    assert_eq!(violated(&[(100, FROZEN), (115, HEALTHY)]), [Name::NotWrong]);
    assert_eq!(
        violated(&[(100, FROZEN), (115, HEALTHY), (117, FROZEN)]),
        []
    );
}

#[test]
fn only_a_replica_is_marked_before_the_delay_ends() {
    for (node_status, expected) in [
        (ReadyStatus::True, &[Name::Delayed][..]),
        (ReadyStatus::Unknown, &[]),
    ] {
        let mut facts = crashed();
        facts.pod_changes.push(PodChange {
            is_replica: false,
            node_status,
            ..change(105, PodWrite::Mark)
        });
        assert_eq!(violated(&facts, &[]), expected);
    }
}

#[test]
fn a_first_step_that_empties_a_service_is_a_violation() {
    let mut facts = crashed();
    facts.pod_changes.push(PodChange {
        empties_service: true,
        ..change(105, PodWrite::Mark)
    });
    assert_eq!(violated(&facts, &[]), [Name::Spared]);
}

#[test]
fn a_node_goes_before_its_pods_only_if_their_marks_fail_and_kubernetes_has_had_its_time() {
    for (obstructed_at, grace, marked_at, is_wrong) in [
        (None, 600, 146, true),
        (Some(90), 600, 146, true),
        (Some(141), 600, 146, false),
        (Some(141), 50, 146, true),
        (Some(141), 50, 165, false),
    ] {
        let mut facts = crashed();
        (facts.now, facts.has_pending_pods) = (at(marked_at), true);
        facts.pods_obstructed_at = obstructed_at.map(at);
        facts.topology.in_tree_grace = Span::from_secs(grace);
        let mark = record(marked_at, mark_event(Verdict::Unreachable, 101));
        let found = violated(&facts, &[mark]).contains(&Name::PodsFirst);
        assert_eq!(found, is_wrong, "{obstructed_at:?} {grace} {marked_at}");
    }
}

#[test]
fn with_default_leases_reverted_pods_are_due_as_with_kubernetes_alone() {
    for (grace, expected) in [(50, &[Name::NotLater][..]), (600, &[])] {
        let mut facts = with_history(&[(90, FROZEN), (103, HEALTHY), (105, POWERED_OFF)]);
        facts.has_pending_pods = true;
        facts.topology.in_tree_grace = Span::from_secs(grace);
        assert_eq!(violated_by_pods(facts, None, None), expected);
    }
}

#[test]
fn pods_that_do_not_follow_their_node_violate_not_later() {
    let pending = || FakeRun {
        has_pending_pods: true,
        ..crashed()
    };
    assert_eq!(violated_by_pods(pending(), None, None), [Name::NotLater]);
    assert_eq!(violated_by_pods(pending(), None, Some(130)), []);
    assert_eq!(violated_by_pods(pending(), Some(Fault::Pause), None), []);
}
