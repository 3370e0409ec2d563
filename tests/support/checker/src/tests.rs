//! Forged histories: each rule fails where it should, and each exemption is as narrow as it says.

use std::time::Duration;

use crate::{Bounds, Checker, Cluster, Exemption, Held, Kubelet, Node, NodeRequests, Rule};

const CRASHED: Node = Node {
    can_renew: Held::Never,
    answers: Held::Never,
    has_peers: false,
    ..Node::HEALTHY
};
const KUBELET_DEAD: Node = Node {
    can_renew: Held::Never,
    ..Node::HEALTHY
};
const CUT_OFF: Node = Node {
    answers: Held::Never,
    has_peers: false,
    ..Node::HEALTHY
};

struct Run {
    checker: Checker,
    cluster: Cluster,
    now: u64,
}

impl Run {
    /// Twenty nodes that have been healthy for a minute.
    fn new() -> Self {
        let mut run = Self {
            checker: Checker::default(),
            cluster: Cluster {
                paused: false,
                can_write: true,
                api_server_lost: false,
                nodes: vec![Node::HEALTHY; 20],
            },
            now: 0,
        };
        assert_eq!(run.pass(60), []);
        run
    }

    fn with(node: Node) -> Self {
        let mut run = Self::new();
        run.cluster.nodes[0] = node;
        run
    }

    fn pass(&mut self, seconds: u64) -> Vec<Rule> {
        let mut violations = Vec::new();
        for _ in 0..seconds {
            self.now += 1;
            let now = Duration::from_secs(self.now);
            violations.extend(self.checker.observe(now, &self.cluster));
        }
        violations.into_iter().map(|it| it.rule).collect()
    }

    fn mark_after(&mut self, seconds: u64) -> Vec<Rule> {
        assert_eq!(self.pass(seconds), []);
        self.checker.mark(0).into_iter().map(|it| it.rule).collect()
    }
}

#[test]
fn reverted_pods_under_an_unknown_node_have_the_deadline_of_a_new_failure() {
    for (are_reverted, expected) in [(false, &[][..]), (true, &[Rule::NotLater])] {
        let mut run = Run::with(Node {
            is_unknown: true,
            ..CRASHED
        });
        run.checker.set_pods_reverted(0, are_reverted);
        assert_eq!(run.pass(85), []);
        assert_eq!(run.pass(1), expected);
    }
}

#[test]
fn a_failure_is_overdue_after_85_s_and_reported_once() {
    for failed in [CRASHED, KUBELET_DEAD] {
        let mut run = Run::with(failed);
        assert_eq!(run.pass(85), []);
        assert_eq!(run.pass(200), [Rule::NotLater]);
        assert_eq!(run.checker.tally().not_later.held, 1);
    }
}

#[test]
fn extra_time_moves_only_the_deadline_of_its_node() {
    let mut run = Run::with(KUBELET_DEAD);
    run.cluster.nodes[1] = CRASHED;
    run.checker.set_extra_time(0, Duration::from_secs(40));
    assert_eq!(run.mark_after(10), [Rule::NotHasty]);
    // The failure keeps the time of a delay that is removed during it.
    run.checker.set_extra_time(0, Duration::ZERO);
    assert_eq!(run.pass(76), [Rule::NotLater]);
    assert_eq!(run.pass(39), []);
    assert_eq!(run.pass(1), [Rule::NotLater]);
}

#[test]
fn the_deadline_is_120_s_only_if_another_fault_overlaps_or_ended_within_a_minute() {
    // The failure begins at 120 s.
    for (other_ends, deadline) in [(59, 85), (60, 120), (150, 120)] {
        let mut run = Run::new();
        run.pass(60);
        run.cluster.nodes[0] = KUBELET_DEAD;
        run.pass(30);
        for (id, at) in [(0, other_ends), (1, 149), (1, 150)] {
            run.checker.fault_in_effect(Duration::from_secs(at), id);
        }
        assert_eq!(run.pass(deadline - 30), [], "{other_ends}");
        assert_eq!(run.pass(1), [Rule::NotLater], "{other_ends}");
    }
}

#[test]
fn each_failure_is_counted_under_the_bound_that_it_was_held_to() {
    let mut total = Bounds::default();
    for (faults, marked_after, expected) in
        [(1, 85, (1, 0, 0)), (2, 85, (0, 1, 0)), (2, 86, (0, 1, 1))]
    {
        let mut run = Run::with(KUBELET_DEAD);
        for id in 0..faults {
            run.checker.fault_in_effect(Duration::from_secs(60), id);
        }
        assert_eq!(run.pass(marked_after - 1), []);
        run.cluster.nodes[0].is_unknown = true;
        assert_eq!(run.pass(200), []);
        let bounds = run.checker.bounds();
        assert_eq!(
            (bounds.single, bounds.overlap, bounds.overlap_used),
            expected
        );
        total.add(&bounds);
    }
    assert_eq!(
        total.to_string(),
        "failures held to 85 s: 1; held to 120 s: 2, of which 1 took over 85 s"
    );
}

#[test]
fn an_unknown_ends_the_deadline_and_gives_the_detection_time() {
    let mut run = Run::with(CRASHED);
    assert_eq!(run.mark_after(5), []);
    run.cluster.nodes[0].is_unknown = true;
    assert_eq!(run.pass(200), []);
    assert_eq!(run.checker.failures()[0].took, Duration::from_secs(6));
    assert_eq!(run.checker.tally().not_later.held, 1);
}

#[test]
fn each_exemption_is_counted_and_ends_with_its_cause() {
    type Cause = fn(&mut Cluster);
    let causes: [(Exemption, Cause); 6] = [
        (Exemption::Paused, |it| it.paused = true),
        (Exemption::Paused, |it| it.nodes[0].on_hold = true),
        (Exemption::NoWriter, |it| it.can_write = false),
        (Exemption::SharedCause, |it| {
            it.nodes[..3].fill(KUBELET_DEAD)
        }),
        (Exemption::KeepsLease, |it| {
            it.nodes[0].must_keep_lease = true
        }),
        (Exemption::CannotBeAsked, |it| {
            it.nodes[0].can_be_asked = false
        }),
    ];
    for (exemption, cause) in causes {
        let mut run = Run::with(KUBELET_DEAD);
        let plain = run.cluster.clone();
        cause(&mut run.cluster);
        assert_eq!(run.pass(200), [], "{exemption}");
        assert!(run.checker.tally().not_later.exempt[&exemption] >= 1);
        assert!(!run.checker.tally().mostly_held());
        assert_eq!(run.checker.bounds(), Bounds::default(), "{exemption}");
        run.cluster = plain;
        assert_eq!(run.pass(86), [Rule::NotLater], "{exemption}");
    }
}

#[test]
fn a_shared_cause_needs_three_nodes_and_spares_no_silent_node_that_can_be_asked() {
    let mut run = Run::new();
    run.cluster.nodes[..2].fill(KUBELET_DEAD);
    assert_eq!(run.pass(86), [Rule::NotLater; 2]);

    let mut run = Run::with(CRASHED);
    run.cluster.nodes[1..9].fill(KUBELET_DEAD);
    assert_eq!(run.pass(86), [Rule::NotLater]);
}

#[test]
fn a_shared_cause_excuses_a_dead_kubelet_only_while_its_pods_may_serve() {
    for (kubelet, failed, overdue) in [
        (Kubelet::Runs, 3, 0),
        (Kubelet::DownWithoutApi, 3, 0),
        (Kubelet::Down, 10, 10),
        (Kubelet::Down, 11, 0),
        (Kubelet::DownWithAgent, 11, 11),
    ] {
        let mut run = Run::new();
        run.cluster.nodes[..failed].fill(KUBELET_DEAD);
        (0..failed).for_each(|node| run.checker.set_kubelet(node, kubelet));
        assert_eq!(run.pass(86).len(), overdue, "{kubelet:?} on {failed}");
    }
}

#[test]
fn a_marked_node_shares_its_cause_for_the_grace_period_and_excuses_ten_minutes_at_most() {
    for (in_tree_grace, excused_until) in [(0, 50), (180, 180), (3_600, 599)] {
        let mut run = Run::new();
        run.checker
            .set_in_tree_grace(Duration::from_secs(in_tree_grace));
        run.cluster.nodes[..3].fill(KUBELET_DEAD);
        assert_eq!(run.pass(50), []);
        run.cluster.nodes[0].is_unknown = true;
        assert_eq!(run.pass(excused_until - 50 + 85), []);
        assert_eq!(run.pass(1), [Rule::NotLater; 2], "{in_tree_grace}");
    }
}

#[test]
fn a_node_without_an_agent_pod_shares_a_cause_only_if_its_kubelet_fails() {
    for (can_renew, overdue) in [(Held::Always, 2), (Held::Never, 0)] {
        let mut run = Run::with(Node {
            has_agent_pod: false,
            has_peers: false,
            can_echo: false,
            can_be_asked: false,
            can_renew,
            ..Node::HEALTHY
        });
        run.cluster.nodes[1..3].fill(KUBELET_DEAD);
        assert_eq!(run.pass(86), vec![Rule::NotLater; overdue]);
    }
}

#[test]
fn a_visible_failure_needs_no_request() {
    let mut run = Run::with(Node {
        can_be_asked: false,
        fails_visibly: true,
        ..CRASHED
    });
    assert_eq!(run.pass(86), [Rule::NotLater]);
}

#[test]
fn nodes_that_announced_their_shutdown_need_neither_an_agent_pod_nor_a_request() {
    for (announced, paused, overdue) in [(true, false, 3), (false, false, 0), (true, true, 0)] {
        let mut run = Run::new();
        run.cluster.paused = paused;
        // Three such nodes would otherwise be a shared cause.
        for node in 0..3 {
            run.checker.set_shutting_down(node, announced);
            run.cluster.nodes[node] = Node {
                has_agent_pod: false,
                can_echo: false,
                can_be_asked: false,
                fails_visibly: true,
                ..CRASHED
            };
        }
        assert_eq!(run.pass(86), vec![Rule::NotLater; overdue]);
    }
}

#[test]
fn a_live_node_may_be_marked_only_without_peers_and_without_an_echo() {
    let deaf = |node| Node {
        can_echo: false,
        ..node
    };
    for live in [Node::HEALTHY, CUT_OFF, deaf(Node::HEALTHY)] {
        assert_eq!(Run::with(live).mark_after(60), [Rule::NotWrong]);
    }
    let mut run = Run::with(deaf(CUT_OFF));
    assert_eq!(run.mark_after(6), []);
    assert_eq!(run.checker.tally().not_wrong.exempt_total(), 1);
}

#[test]
fn a_refused_request_excuses_only_a_mark_after_50_s_with_slow_leases() {
    for (are_slow, seconds, is_excused) in [
        (false, 6, false),
        (false, 60, false),
        (true, 49, false),
        (true, 50, true),
    ] {
        let mut run = Run::with(Node {
            can_echo: false,
            can_be_asked: false,
            ..CUT_OFF
        });
        run.checker.set_requests_refused(0, true);
        run.checker.set_slow_leases(are_slow);
        assert_eq!(
            run.mark_after(seconds).is_empty(),
            is_excused,
            "{are_slow} {seconds}"
        );
    }
}

#[test]
fn a_deaf_node_is_safe_for_50_s_after_an_api_server_was_lost_if_another_suspect_echoes() {
    let mut run = Run::with(Node {
        can_echo: false,
        ..CUT_OFF
    });
    run.cluster.api_server_lost = true;
    run.pass(1);
    run.cluster.api_server_lost = false;
    assert_eq!(run.mark_after(5), []);
    run.cluster.nodes[1] = Node {
        echoed: true,
        ..CUT_OFF
    };
    assert_eq!(run.mark_after(43), [Rule::NotWrong]);
    assert_eq!(run.mark_after(1), []);
}

#[test]
fn a_suspect_that_was_cut_off_with_a_group_protects_a_deaf_node_too() {
    let mark_beside = |other: Node| {
        let mut run = Run::with(Node {
            can_echo: false,
            ..CUT_OFF
        });
        run.cluster.api_server_lost = true;
        run.cluster.nodes[1] = Node {
            echoed: true,
            answers: Held::Sometimes,
            ..other
        };
        run.mark_after(5)
    };
    assert_eq!(mark_beside(CUT_OFF), [Rule::NotWrong]);
    // Packet loss alone makes no suspect.
    assert_eq!(mark_beside(Node::HEALTHY), []);
}

#[test]
fn only_a_host_that_answers_has_the_grace_period() {
    assert_eq!(Run::with(KUBELET_DEAD).mark_after(49), [Rule::NotHasty]);
    assert_eq!(Run::with(KUBELET_DEAD).mark_after(50), []);
    assert_eq!(Run::with(CRASHED).mark_after(5), []);
}

const THROUGH_NODE: NodeRequests = NodeRequests {
    are_accepted: true,
    can_echo: true,
    silence_counts: true,
};

#[test]
fn a_dead_zone_that_can_be_asked_through_its_nodes_is_no_shared_cause() {
    for (through_node, late) in [(NodeRequests::default(), 0), (THROUGH_NODE, 5)] {
        let mut run = Run::new();
        for index in 0..5 {
            run.cluster.nodes[index] = Node {
                can_be_asked: false,
                ..CRASHED
            };
            run.checker.set_node_requests(index, through_node);
        }
        assert_eq!(run.pass(90), vec![Rule::NotLater; late]);
    }
}

#[test]
fn refused_pod_requests_excuse_no_mark_of_a_kubelet_that_answers_through_its_node() {
    let deaf = NodeRequests {
        can_echo: false,
        ..THROUGH_NODE
    };
    for (through_node, lost_for, wrong) in [
        (NodeRequests::default(), 50, 0),
        (THROUGH_NODE, 100, 1),
        (deaf, 44, 1),
        (deaf, 45, 0),
    ] {
        let mut run = Run::with(Node {
            can_echo: false,
            can_be_asked: false,
            ..CUT_OFF
        });
        run.checker.set_slow_leases(true);
        run.checker.set_requests_refused(0, true);
        run.checker.set_node_requests(0, through_node);
        run.pass(lost_for);
        assert_eq!(
            run.checker.mark(0).len(),
            wrong,
            "{through_node:?}, {lost_for} s"
        );
    }
}
