use swimlet_checker::Held::{Always, Never, Sometimes};
use swimlet_checker::Tally;

use super::*;

const LEADER: usize = 0;
const WORKER: usize = 4;

/// A history that starts with a healthy cluster. Times are in seconds.
struct Script(Vec<Entry>);

impl Script {
    fn new() -> Self {
        let mut script = Self(Vec::new());
        for node in 0..NODES {
            script = script
                .at(0, Event::AgentPod(node, AgentPod::Running))
                .at(0, Event::Process(node, Role::Agent, Some(1)))
                .at(
                    0,
                    Event::Process(node, Role::Aggregator, (node < 3).then_some(2)),
                );
        }
        script.leads(0, LEADER)
    }

    fn at(mut self, second: u64, event: Event) -> Self {
        let at = Duration::from_secs(second);
        self.0.push(Entry { at, event });
        self.0.sort_by_key(|entry| entry.at);
        self
    }

    fn leads(self, second: u64, node: usize) -> Self {
        self.at(second, Event::Leader(Some((node, String::new()))))
    }

    /// A fault that is active from `from` to `to`, and takes a second to apply and to undo.
    fn fault(self, kind: Kind, node: usize, from: u64, to: u64) -> Self {
        let event = |phase| Event::Fault(kind, kind.has_target().then_some(node), phase);
        self.at(from - 1, event(Phase::Applying))
            .at(from, event(Phase::Active))
            .at(to, event(Phase::Undoing))
            .at(to + 1, event(Phase::Over))
    }

    fn unknown(self, second: u64, node: usize, reason: &str) -> Self {
        self.at(second, Event::Unknown(node, Some(reason.into())))
    }

    fn replica(self, second: u64, node: usize, replica: Replica) -> Self {
        self.at(second, Event::Replica(node, replica))
    }

    /// The truth of the second that starts at `second`.
    fn truth(&self, second: u64) -> Cluster {
        let (mut replay, now) = (Replay::new(Step::Node), Duration::from_secs(second));
        for entry in self.0.iter().filter(|entry| entry.at <= now) {
            replay.advance(entry.at);
            replay.truth.apply(&entry.event);
        }
        replay.advance(now);
        replay.truth.until(now + TICK, Step::Node)
    }

    fn check(&self) -> (Vec<Rule>, Tally) {
        self.check_step(Step::Node)
    }

    fn check_step(&self, step: Step) -> (Vec<Rule>, Tally) {
        let checked = check(&self.0, Duration::from_mins(5), Leases::Default, step);
        let violations = checked.violations.iter();
        let rules = violations.map(|(_, violation)| violation.rule).collect();
        (rules, checked.checker.tally().clone())
    }
}

#[test]
fn each_fault_on_the_leaders_node_has_its_truth() {
    // can_renew, answers, has_peers, can_echo, can_write
    let expected = |kind| match kind {
        Kind::Power | Kind::Cable | Kind::Suspended => (Never, Never, false, false, false),
        Kind::Frozen => (Never, Always, false, true, false),
        Kind::PeersBlocked => (Always, Never, false, true, true),
        Kind::MeshBlocked | Kind::AgentKilled => (Always, Always, false, true, true),
        Kind::KubeletDead | Kind::KubeletHung => (Never, Always, true, true, true),
        Kind::HostLosesApi | Kind::EtcdStalled => (Never, Always, true, false, false),
        Kind::KubeletLosesApi => (Never, Always, true, false, true),
        Kind::AggregatorKilled => (Always, Always, true, true, false),
        Kind::WebhookDown => (Always, Always, true, false, true),
        Kind::RollOut | Kind::WebhookSlow => (Always, Always, true, true, true),
    };
    for kind in Kind::ALL {
        let cluster = Script::new().fault(kind, LEADER, 20, 40).truth(30);
        let row = |node: Node| {
            let can_write = cluster.can_write;
            (
                node.can_renew,
                node.answers,
                node.has_peers,
                node.can_echo,
                can_write,
            )
        };
        let (target, other) = (cluster.nodes[LEADER], cluster.nodes[WORKER]);
        assert_eq!(row(target), expected(kind), "{kind}");
        let denies_requests = matches!(kind, Kind::EtcdStalled | Kind::WebhookDown);
        assert_eq!(target.can_be_asked, !denies_requests, "{kind}");
        if kind.has_target() {
            let healthy = (Always, Always, true, true, cluster.can_write);
            assert_eq!(row(other), healthy, "{kind}");
        } else {
            assert_eq!(row(other), row(target), "{kind}");
        }
    }
}

#[test]
fn a_fault_is_uncertain_while_it_is_applied_or_undone() {
    let script = Script::new().fault(Kind::Power, WORKER, 20, 40);
    let can_renew = [18, 19, 20, 39, 40, 41].map(|at| script.truth(at).nodes[WORKER].can_renew);
    assert_eq!(
        can_renew,
        [Always, Sometimes, Never, Never, Sometimes, Always]
    );
}

#[test]
fn a_watch_may_stall_for_as_long_as_its_packets_were_dropped() {
    let can_echo = |kind, to, at| {
        let script = Script::new().fault(kind, WORKER, 20, to);
        script.truth(at).nodes[WORKER].can_echo
    };
    assert!(!can_echo(Kind::Cable, 28, 38) && can_echo(Kind::Cable, 28, 39));
    assert!(!can_echo(Kind::Cable, 199, 244) && can_echo(Kind::Cable, 199, 245));
    assert!(can_echo(Kind::Power, 28, 29) && can_echo(Kind::EtcdStalled, 28, 29));
}

#[test]
fn a_restarted_aggregator_is_not_the_leader_until_it_is_elected() {
    let script = Script::new()
        .at(20, Event::Process(LEADER, Role::Aggregator, Some(3)))
        .leads(30, LEADER);
    assert_eq!(
        [19, 25, 30].map(|at| script.truth(at).can_write),
        [true, false, true]
    );
}

#[test]
fn every_node_failure_must_be_marked_by_the_deadline() {
    for kind in Kind::ALL.into_iter().filter(|kind| kind.is_node_failure()) {
        let failure = || Script::new().fault(kind, WORKER, 20, 200);
        let (rules, tally) = failure().unknown(104, WORKER, "Any").check();
        assert_eq!((rules, tally.not_later.held), (vec![], 1), "{kind}");
        let (rules, _) = failure().unknown(107, WORKER, "Any").check();
        assert_eq!(rules, [Rule::NotLater], "{kind}");
    }
}

#[test]
fn a_failure_that_overlaps_another_fault_has_120_s() {
    let marked_at = |at| {
        let script = Script::new().fault(Kind::KubeletHung, WORKER, 20, 200);
        let script = script.fault(Kind::PeersBlocked, WORKER, 30, 40);
        script.unknown(at, WORKER, "Any").check().0
    };
    assert_eq!(marked_at(139), []);
    assert_eq!(marked_at(142), [Rule::NotLater]);
}

#[test]
fn an_election_that_never_ends_is_no_excuse() {
    let (rules, _) = Script::new().fault(Kind::Power, LEADER, 20, 200).check();
    assert_eq!(rules, [Rule::NotLater]);
}

#[test]
fn a_roll_out_that_deletes_the_pod_of_a_failed_node_is_no_excuse() {
    let script = Script::new()
        .fault(Kind::KubeletHung, WORKER, 20, 200)
        .at(30, Event::AgentPod(WORKER, AgentPod::Terminating));
    assert_eq!(script.check().0, [Rule::NotLater]);
}

#[test]
fn a_mark_of_a_live_node_is_a_false_positive_unless_kubernetes_made_it() {
    let cut_off = || Script::new().fault(Kind::PeersBlocked, WORKER, 20, 100);
    let (rules, _) = cut_off().unknown(70, WORKER, "Any").check();
    assert_eq!(rules, [Rule::NotWrong]);
    let (rules, tally) = cut_off().unknown(70, WORKER, KUBERNETES_REASON).check();
    assert_eq!((rules, tally.not_wrong.held), (vec![], 0));
}

#[test]
fn a_webhook_excuses_a_false_mark_only_if_it_is_down_for_50_s_with_leases_off() {
    for (webhook, leases, marked_at, is_excused) in [
        (Kind::WebhookDown, Leases::Off, 71, true),
        (Kind::WebhookDown, Leases::Off, 68, false),
        (Kind::WebhookDown, Leases::Default, 71, false),
        (Kind::WebhookSlow, Leases::Off, 71, false),
    ] {
        let script = Script::new()
            .fault(webhook, WORKER, 10, 100)
            .fault(Kind::PeersBlocked, WORKER, 20, 100)
            .unknown(marked_at, WORKER, "Any");
        let violations = check(&script.0, Duration::from_mins(2), leases, Step::Node).violations;
        assert_eq!(violations.is_empty(), is_excused, "{webhook}, {leases:?}");
    }
}

#[test]
fn an_early_mark_is_hasty_only_if_the_host_answers() {
    for kind in Kind::ALL.into_iter().filter(|kind| kind.is_node_failure()) {
        let script = Script::new().fault(kind, WORKER, 20, 200);
        let (rules, _) = script.unknown(68, WORKER, "Any").check();
        let is_silent = [Kind::Power, Kind::Cable, Kind::Suspended].contains(&kind);
        let expected = Vec::from_iter((!is_silent).then_some(Rule::NotHasty));
        assert_eq!(rules, expected, "{kind}");
    }
}

#[test]
fn a_silent_hosts_replica_may_be_marked_at_once_and_its_node_only_after_the_delay() {
    let script = |node_marked_at| {
        Script::new()
            .fault(Kind::Power, WORKER, 20, 200)
            .replica(23, WORKER, Replica::Marked)
            .unknown(node_marked_at, WORKER, "Any")
    };
    let (rules, tally) = script(60).check_step(Step::Replica);
    assert_eq!((rules, tally.not_wrong.held), (vec![], 1));
    assert_eq!(script(60).check().0, []);
    assert_eq!(script(50).check().0, [Rule::NotHasty]);
}

#[test]
fn the_mark_of_a_replica_is_held_to_the_three_rules() {
    for (kind, marked_at, replica, expected) in [
        (
            Kind::PeersBlocked,
            23,
            Replica::Marked,
            Some(Rule::NotWrong),
        ),
        (Kind::PeersBlocked, 23, Replica::NotReady, None),
        (Kind::KubeletHung, 68, Replica::Marked, Some(Rule::NotHasty)),
        (Kind::KubeletHung, 104, Replica::Marked, None),
        (Kind::Power, 107, Replica::Marked, Some(Rule::NotLater)),
    ] {
        let script = Script::new().fault(kind, WORKER, 20, 200);
        let script = script.replica(marked_at, WORKER, replica);
        let (rules, _) = script.check_step(Step::Replica);
        assert_eq!(rules, Vec::from_iter(expected), "{kind} at {marked_at}");
    }
}

#[test]
fn a_replica_may_follow_a_node_that_kubernetes_has_marked() {
    let script = Script::new()
        .fault(Kind::KubeletHung, WORKER, 20, 200)
        .unknown(62, WORKER, KUBERNETES_REASON)
        .replica(63, WORKER, Replica::Marked);
    assert_eq!(script.check_step(Step::Replica).0, []);
}
