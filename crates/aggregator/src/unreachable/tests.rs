use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment};
use swimlet_verdict::{Config, Input, NodeSeen, ReadyCondition, ReadyStatus, Verdict};

use super::*;

/// A judge that knows one Node, which is Unknown for this reason.
fn judge(reason: &str) -> (Judge, NodeRef) {
    let node = NodeRef {
        name: "a".parse().unwrap(),
        uid: "u".into(),
    };
    let seen = NodeSeen {
        node: node.clone(),
        key: MemberKey(1),
        zone: "z".parse().unwrap(),
        addresses: Vec::new(),
        kubelet_port: 10_250,
        ready: Some(ReadyCondition {
            status: ReadyStatus::Unknown,
            ours: false,
            reason: reason.to_owned(),
            heartbeat: None,
            transition: None,
        }),
        hold: false,
        deleting: false,
        lifecycle: Vec::new(),
        agentless: false,
    };
    let mut judge = Judge::new(Moment::ORIGIN, Config::new(MemberKey(2)));
    judge.handle(Moment::ORIGIN + Duration::from_millis(1), Input::Node(seen));
    (judge, node)
}

/// The leader's explanation of that Node once its evidence for `verdict` is complete.
pub(crate) fn explained(reason: &str, verdict: Verdict) -> Explanation {
    let (judge, node) = judge(reason);
    let mut explanation = judge.explain(&node.name).unwrap();
    let found = explanation.found.as_mut().unwrap();
    (found.verdict, found.ripe) = (verdict, true);
    explanation.may_write = true;
    explanation
}

#[test]
fn an_unknown_condition_alone_confirms_nothing() {
    let (judge, node) = judge(IN_TREE_REASON);
    assert!(!is_confirmed(&judge, &node));
}

/// Other verdicts mean that the agent, kubelet or host still responds, or that peers cannot check
/// the node.
#[test]
fn only_the_verdict_unreachable_confirms() {
    for verdict in Verdict::ALL {
        let confirmed = confirms(&explained(IN_TREE_REASON, verdict), false);
        assert_eq!(confirmed, verdict == Verdict::Unreachable, "{verdict}");
    }
}

#[test]
fn incomplete_evidence_or_a_judge_that_may_not_write_confirms_nothing() {
    let changes: [fn(&mut Explanation); 3] = [
        |explanation| explanation.found = None,
        |explanation| explanation.found.as_mut().unwrap().ripe = false,
        |explanation| explanation.may_write = false,
    ];
    for change in changes {
        let mut explanation = explained(IN_TREE_REASON, Verdict::Unreachable);
        change(&mut explanation);
        assert!(!confirms(&explanation, false));
    }
}

/// A partitioned leader must not mark the pods on the other side.
#[test]
fn a_circuit_breaker_applies_unless_kubernetes_saw_the_heartbeats_stop() {
    let in_tree = explained(IN_TREE_REASON, Verdict::Unreachable);
    let other = explained("SetByAnotherTool", Verdict::Unreachable);
    assert!(confirms(&other, false));
    let trips: [fn(&mut Brakes); 3] = [
        |brakes| brakes.minority = true,
        |brakes| brakes.share = true,
        |brakes| brakes.graded = true,
    ];
    for trip in trips {
        let mut brakes = Brakes::default();
        trip(&mut brakes);
        assert!(confirms(&in_tree, is_tripped(&brakes)), "{brakes:?}");
        assert!(!confirms(&other, is_tripped(&brakes)), "{brakes:?}");
    }
}
