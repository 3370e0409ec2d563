//! What each input changes, and which inputs are ignored.

use swimlet_protocol::Check::Passing;

use super::*;
use crate::MemberChange::{self, Gone, Joined, Left};
use crate::constants::{AGGREGATORS_MAX, MEMBERS_MAX};
use crate::{Finding, NodeSeen};

const UNLISTED: MemberKey = MemberKey(7);

impl Scene {
    fn agent(&mut self, key: MemberKey, change: MemberChange) {
        self.judge.on_member(key, change, false, None, None);
    }

    fn aggregator(&mut self, number: u64, change: MemberChange) {
        let host = Some(node(1).name().clone());
        self.judge
            .on_member(MemberKey(number), change, true, host, None);
    }

    fn update_node(&mut self, change: fn(&mut NodeSeen)) {
        self.judge.on_node(with(&self.node().seen, change));
    }

    /// Whether a report of a missed probe opens a suspicion.
    fn believes(&self, accuser: u64, subject: u64, age: u64, health: u8) -> bool {
        let mut scene = self.clone();
        let missed = Finding::Missed { silent: secs(1) };
        scene.judge.on_failure_report(
            MemberKey(accuser),
            MemberKey(subject),
            missed,
            secs(age),
            health,
        );
        scene.peer(subject).suspicion.is_some()
    }
}

#[test]
fn a_failure_report_needs_a_credible_accuser_and_an_agent_that_should_answer() {
    let scene = with(&crash(), |scene| scene.node_mut().suspicion = None);
    assert!(!scene.believes(0, 0, 0, 0), "its own report");
    assert!(!scene.believes(7, 0, 0, 0), "an unknown accuser");
    assert!(!scene.believes(1, 0, 11, 0), "too old");
    assert!(!scene.believes(1, 0, 0, 5), "a degraded accuser");
    each_prevents(
        &scene,
        |scene| scene.believes(1, 0, 10, 4),
        &[
            |scene| scene.node_mut().contact = Contact::default(),
            |scene| scene.node_mut().contact.leave(at(80)),
            |scene| scene.node_mut().contact.record_packet(at(90)),
            |scene| {
                for subject in (2..=4).map(MemberKey) {
                    scene
                        .judge
                        .refutations
                        .record(at(99), &[MemberKey(1)], subject);
                }
            },
        ],
    );
}

#[test]
fn nothing_from_before_a_node_was_seen_counts() {
    let mut scene = crash();
    scene.judge.on_heard(UNLISTED, secs(9));
    scene.judge.on_node(node(7).seen);
    assert!(scene.believes(1, 7, 0, 0) && !scene.believes(1, 7, 1, 0));
    scene
        .judge
        .on_self_checks(UNLISTED, secs(1), Passing, Passing, Passing);
    assert_eq!(scene.peer(7).checks.reported_at(), None);
    assert_eq!(scene.peer(7).contact.heard_at(), Some(at(91)));
}

#[test]
fn an_agent_cannot_vouch_for_itself_or_answer_as_it_leaves() {
    let mut scene = crash();
    scene
        .judge
        .on_failure_report(MemberKey(0), MemberKey(0), Finding::Answered, secs(0), 0);
    scene.agent(MemberKey(0), Left);
    scene.judge.on_heard(MemberKey(0), secs(0));
    assert_eq!(scene.node().contact.heard_at(), Some(at(0)));
}

#[test]
fn unlisted_agents_and_aggregators_are_bounded() {
    let mut scene = crash();
    scene.agent(UNLISTED, Joined);
    scene.agent(UNLISTED, Gone);
    assert!(scene.judge.world.members.is_empty());
    for number in (0..=MEMBERS_MAX as u64).chain([0]) {
        scene.agent(MemberKey(1_000 + number), Joined);
    }
    assert_eq!(scene.judge.stats().members_overflow, 1);
    for number in (0..AGGREGATORS_MAX as u64).chain([0]) {
        scene.aggregator(100 + number, Joined);
    }
    assert_eq!(scene.judge.stats().members_overflow, 2);
}

#[test]
fn a_new_status_or_heartbeat_time_is_a_heartbeat() {
    let mut scene = crash();
    scene.update_node(|seen| seen.hold = true);
    each_causes(
        &scene,
        |scene| scene.node().heartbeats.last_heartbeat() == Some(at(100)),
        &[
            |scene| scene.update_node(|seen| seen.ready.as_mut().unwrap().heartbeat = Some(1)),
            |scene| {
                scene.update_node(|seen| seen.ready.as_mut().unwrap().status = ReadyStatus::False)
            },
        ],
    );
}

#[test]
fn a_revert_is_a_false_positive_only_for_a_host_that_no_peer_has_reached() {
    fn marked(verdict: Verdict, outcome: WriteOutcome) -> Scene {
        let mut scene = crash();
        scene.complete(verdict, outcome);
        scene
    }
    each_prevents(
        &marked(Verdict::Unreachable, WriteOutcome::Written),
        |scene| {
            let mut scene = scene.clone();
            scene.update_node(|seen| seen.ready.as_mut().unwrap().heartbeat = Some(1));
            scene.judge.stats().reverts == 1
        },
        &[
            |scene| scene.node_mut().set_status(ReadyStatus::Unknown),
            |scene| scene.node_mut().contact.record_packet(at(101)),
            |scene| *scene = marked(Verdict::KubeletDown, WriteOutcome::Written),
            |scene| *scene = marked(Verdict::Unreachable, WriteOutcome::WouldWrite),
        ],
    );
}

#[test]
fn an_outage_or_a_deleted_control_plane_node_is_a_lost_api_server() {
    each_causes(
        &crash(),
        |scene| scene.judge.echoes.api_server_was_lost(at(100)),
        &[
            |scene| {
                scene.lose_api();
                scene.judge.on_api_health(ApiHealth::Working);
            },
            |scene| {
                scene.judge.on_control_plane_node(&node(1).seen.node);
                scene.judge.on_node_deleted(&node(1).seen.node);
            },
        ],
    );
}

#[test]
fn a_control_plane_agent_that_vanishes_and_restarts_may_have_lost_its_api_server() {
    let mut scene = crash();
    scene.peer(1).control_plane = true;
    scene.peer(1).open_suspicion(at(95));
    each_prevents(
        &scene,
        |scene| {
            let judge = with(&scene.judge, |judge| {
                judge.on_heard(MemberKey(1), Duration::ZERO);
                judge.on_member(MemberKey(1), Joined, false, None, None);
            });
            judge.echoes.api_server_lost_at() == Some(at(95))
        },
        &[
            |scene| scene.peer(1).control_plane = false,
            |scene| {
                scene.judge.on_member(MemberKey(1), Left, false, None, None);
            },
        ],
    );
}
