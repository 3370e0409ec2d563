use swimlet_judge::{ApiHealth, Config, Input, Judge, LeaseRead, Output, ReadyStatus, WatchHealth};
use swimlet_protocol::{MemberKey, Moment};

use super::*;
use crate::suspect::tests::explained;

#[test]
fn a_node_that_is_down_and_still_ready_has_the_reason() {
    use Awaits::{Delay, Evidence, Release, Return, Write};
    use Mode::{Enforce, Observe};
    for (done, awaits, mode, is_held, seconds, expected) in [
        (
            Done::Nothing,
            Release(Rule::SharedCause),
            Enforce,
            false,
            5,
            "shared_cause",
        ),
        (
            Done::Nothing,
            Release(Rule::PoolLimit),
            Observe,
            false,
            5,
            "breaker",
        ),
        (
            Done::Nothing,
            Release(Rule::Paused),
            Enforce,
            false,
            5,
            "pause",
        ),
        (Done::Nothing, Write, Enforce, false, 5, "unwritten"),
        (Done::Nothing, Evidence, Enforce, false, 59, "suspect"),
        (Done::Nothing, Evidence, Enforce, false, 60, "unconfirmed"),
        (Done::Nothing, Evidence, Enforce, true, 60, "hold"),
        (Done::Replicas, Delay, Enforce, false, 100, "pods_marked"),
        (Done::Replicas, Write, Enforce, false, 100, "unwritten"),
        (
            Done::WouldMarkReplicas,
            Delay,
            Observe,
            false,
            100,
            "observe",
        ),
        (Done::NodeByAnother, Return, Observe, true, 100, "marked"),
    ] {
        let account = Account {
            done,
            awaits,
            ..explained("", Verdict::Unreachable).standing.account
        };
        let state = state(&account, mode, is_held, Duration::from_secs(seconds));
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
        all.add(
            accounts,
            (&standing, &seen),
            is_watched,
            || Mode::Enforce,
            || false,
        );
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
    let node = explained("", Verdict::Alive).seen.node.name;
    let at = |minute| Timestamp::UNIX_EPOCH + Duration::from_mins(minute);
    let down = [0, 60, 62, 120, 121, 125, 180].map(|minute| (at(minute), node.clone(), [""; 4]));
    let recovered = [179, 181].map(|minute| (at(minute), node.clone(), ["", "recovered"]));
    let all = Problems {
        down: down.into(),
        problems: recovered.into(),
        findings: Vec::new(),
    };
    let expected = [true, true, true, false, false, false, false];
    assert_eq!(Vec::from_iter(all.are_alone()), expected);
}
