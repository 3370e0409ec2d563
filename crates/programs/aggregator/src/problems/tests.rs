use swimlet_judge::{ApiHealth, Config, Input, Judge, LeaseRead, Output, ReadyStatus, WatchHealth};
use swimlet_protocol::{MemberKey, Moment};

use super::*;
use crate::suspect::tests::explained;

#[test]
fn a_node_that_is_down_and_still_ready_has_the_reason() {
    use Awaits::{Delay, Evidence, Release, Return, Write};
    use Mode::{Enforce, Observe};
    for (done, awaits, mode, seconds, expected) in [
        (
            Done::Nothing,
            Release(Rule::SharedCause),
            Enforce,
            5,
            "shared_cause",
        ),
        (
            Done::Nothing,
            Release(Rule::PoolLimit),
            Observe,
            5,
            "breaker",
        ),
        (Done::Nothing, Release(Rule::Paused), Enforce, 5, "pause"),
        (Done::Nothing, Write, Enforce, 5, "unwritten"),
        (Done::Nothing, Evidence, Enforce, 59, "suspect"),
        (Done::Nothing, Evidence, Enforce, 60, "unconfirmed"),
        (Done::Replicas, Delay, Enforce, 100, "pods_marked"),
        (Done::Replicas, Write, Enforce, 100, "unwritten"),
        (Done::WouldMarkReplicas, Delay, Observe, 100, "observe"),
        (Done::NodeByAnother, Return, Observe, 100, "marked"),
    ] {
        let account = Account {
            done,
            awaits,
            ..explained("", Verdict::Unreachable).standing.account
        };
        let state = state(&account, mode, Duration::from_secs(seconds));
        assert_eq!(state, expected, "{account:?}");
        assert!(catalogue::PROBLEM_STATES.contains(&state));
    }
}

/// The node has no agent, no Lease and no way to be asked, so the judge must not mark it.
#[test]
fn a_silent_node_that_cannot_be_asked_is_a_problem_unless_kubernetes_watches_it() {
    let mut seen = explained("", Verdict::Alive).seen;
    seen.ready.as_mut().unwrap().status = ReadyStatus::True;
    let mut judge = Judge::new(Moment::ORIGIN, Config::new(MemberKey(2)));
    for input in [
        Input::Api(ApiHealth::Working),
        Input::Node(seen.clone()),
        Input::NodesListed,
        Input::NodeWatch(WatchHealth::Fresh),
        Input::Leadership(true),
    ] {
        judge.handle(Moment::ORIGIN, input);
    }
    let mut problems_at = |minute, backstop| {
        let time = Duration::from_mins(minute);
        let (now, wall) = (Moment::ORIGIN + time, Timestamp::UNIX_EPOCH + time);
        while let Some(wake) = judge.next_wake().filter(|wake| *wake <= now) {
            judge.handle(wake, Input::Wake);
            while let Some(output) = judge.poll() {
                if let Output::ReadLease(node) = output {
                    let read = LeaseRead::None;
                    judge.handle(wake, Input::Lease { node, read });
                }
            }
        }
        judge.handle(now, Input::Wake);
        let accounts = Accounts {
            judge: &judge,
            record: None,
            now,
            wall,
        };
        let (mut all, standing) = (Problems::default(), judge.standings().next().unwrap());
        let is_watched = is_silence_a_failure(&seen, backstop);
        all.add(accounts, (&standing, &seen), is_watched, || Mode::Enforce);
        all
    };
    assert_eq!(problems_at(15, Backstop::Unknown).problems, []);
    let default = Backstop::Kubernetes(Duration::from_secs(50));
    assert_eq!(problems_at(17, default).problems, []);
    let silent = problems_at(17, Backstop::Unknown);
    assert_eq!(silent.problems, problems_at(17, Backstop::Nothing).problems);
    let labels = ["HeartbeatSilent", "silent"];
    assert_eq!(
        silent.problems,
        [(Timestamp::UNIX_EPOCH, seen.node.name.clone(), labels)]
    );
}

#[test]
fn a_node_is_alone_unless_two_others_failed_within_five_minutes() {
    let at = |minute| Timestamp::UNIX_EPOCH + Duration::from_mins(minute);
    let all = Problems {
        failures: [0, 60, 62, 120, 121, 125, 179, 180, 181].map(at).into(),
        ..Problems::default()
    };
    let are_alone = [0, 60, 62, 120, 121, 125, 180].map(|minute| all.is_alone(at(minute)));
    assert_eq!(are_alone, [true, true, true, false, false, false, false]);
}

/// A Service's name is a label, so the gauge's own limit would not bound these.
#[test]
fn many_planned_nodes_neither_hide_a_lost_service_nor_grow_the_series() {
    let down = |(index, plan): (usize, Option<Plan>)| Down {
        since: Timestamp::UNIX_EPOCH,
        node: format!("n{index}").parse().unwrap(),
        labels: [""; 3],
        plan,
        is_held: index == 0,
        cost: Some(Box::new(Cost {
            left_early: 1,
            ..Cost::default()
        })),
        lost_now: Some((format!("shop/s{index}"), 1)),
    };
    let plans = [Some(Plan::Removal), None, Some(Plan::Cordon)].map(|plan| [plan; 100]);
    let mut all = Problems {
        down: plans.concat().into_iter().enumerate().map(down).collect(),
        ..Problems::default()
    };
    let named = |plan| all.service_series().filter(|it| it.1[1] == plan).count();
    assert_eq!(
        ["hold", "removal", "none", "cordon"].map(named),
        [1, 25, 25, 25]
    );
    assert_eq!(all.pod_series().count(), 25);
    let names = Vec::from_iter(all.down.iter().map(|down| down.node.clone()));
    all.add_unless_excused(names.iter().map(|name| (name, "pods_pending")));
    assert_eq!(all.findings.len(), 100);
}
