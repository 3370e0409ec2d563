//! A property test that sends random faults and inputs in random order.

use proptest::prelude::{ProptestConfig, Strategy, any, prop, proptest};
use swimlet_judge::{
    AnswerSeen, ApiHealth, Finding, Input, LeaseRead, MemberChange, Profile, WatchHealth,
    WriteOutcome,
};
use swimlet_protocol::{AgentAnswer, Check, PortAnswer, Role, SUBJECTS_MAX};

use super::fake_cluster::{FakeCluster, Kubelet, key, secs};

/// A fault or an unexpected input.
#[derive(Clone, Copy, Debug)]
struct Event {
    kind: u8,
    node: u8,
    other: u8,
    flag: bool,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event =
        (any::<u8>(), 0..8_u8, 0..8_u8, any::<bool>()).prop_map(|(kind, node, other, flag)| {
            Event {
                kind,
                node,
                other,
                flag,
            }
        });
    prop::collection::vec(event, 1..60)
}

fn inject(cluster: &mut FakeCluster, event: Event) {
    let name = format!("n{}", event.node);
    match event.kind % 12 {
        0..=2 => {
            let input = mesh_input(&name, event);
            cluster.feed(input);
        }
        3..=7 => {
            let input = api_input(cluster, &name, event);
            cluster.feed(input);
        }
        8 => cluster.feed(Input::Report {
            node: key(Role::Agent, &name),
            age: secs(u64::from(event.other)),
            kubelet_healthz: Check::Failing,
            kubelet_port: Check::Failing,
            api: Check::Failing,
        }),
        9 => cluster.host(&name).mesh_blocked = event.flag,
        10 => {
            cluster.host(&name).kubelet = if event.flag {
                Kubelet::Works
            } else {
                Kubelet::Hung
            };
        }
        _ => cluster.feed(Input::NodesListed),
    }
}

/// An accusation, an unsolicited verifier reply or a membership change.
fn mesh_input(name: &str, event: Event) -> Input {
    let subject = key(Role::Agent, name);
    let other = key(Role::Agent, &format!("n{}", event.other));
    match event.kind % 12 {
        0 => Input::FailureReport {
            accuser: other,
            subject,
            finding: if event.flag {
                Finding::Answered
            } else {
                Finding::Missed { silent: secs(30) }
            },
            age: secs(u64::from(event.other)),
            health: event.other,
        },
        1 => Input::Verified {
            verifier: other,
            round: u32::from(event.kind),
            health: 0,
            answers: vec![
                AnswerSeen {
                    subject,
                    index: event.other,
                    agent: AgentAnswer::Silent,
                    agent_reached: Some(secs(60)),
                    port: PortAnswer::Silent,
                    port_baseline: event.flag,
                };
                SUBJECTS_MAX + 3
            ],
        },
        _ => Input::Member {
            key: subject,
            change: if event.flag {
                MemberChange::Joined
            } else {
                MemberChange::Gone
            },
            aggregator: false,
            host: None,
            heard_age: None,
        },
    }
}

/// An input from the Kubernetes client or the leader election.
fn api_input(cluster: &FakeCluster, name: &str, event: Event) -> Input {
    let node = cluster.node_ref(name);
    match event.kind % 12 {
        3 => Input::Written {
            node,
            decision_id: u64::from(event.other),
            outcome: WriteOutcome::Conflict,
        },
        4 => Input::Lease {
            node,
            read: if event.flag {
                LeaseRead::Failed
            } else {
                LeaseRead::None
            },
        },
        5 => Input::Leadership(event.flag),
        6 => Input::Api(if event.flag {
            ApiHealth::Working
        } else {
            ApiHealth::Failing
        }),
        _ => Input::NodeWatch(if event.flag {
            WatchHealth::Fresh
        } else {
            WatchHealth::Stale
        }),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// Also checks that no sequence of inputs makes the judge panic.
    #[test]
    fn a_host_that_answers_is_never_unreachable(events in events()) {
        let mut cluster = FakeCluster::of(8, &["a", "b"], Profile::Default);
        for event in events {
            inject(&mut cluster, event);
            cluster.run(std::time::Duration::from_millis(u64::from(event.other) * 200));
        }
        cluster.run(secs(20));
        let unreachable = cluster
            .decisions
            .iter()
            .any(|(_, decision)| decision.verdict == swimlet_judge::Verdict::Unreachable);
        assert!(!unreachable, "{:?}", cluster.decisions);
    }
}
