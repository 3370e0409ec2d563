//! What the record gives to the metrics, the status page and `history`.

use jiff::Timestamp;
use swimlet_api::v1::account::{Health, Marked};
use swimlet_api::v1::history::Ending;
use swimlet_judge::{Config, Input, Judge, Mode, Plan, ReadyStatus};
use swimlet_protocol::MemberKey;

use super::*;
use crate::accounts::Accounts;
use crate::episodes;
use crate::problems::Problems;
use crate::suspect::tests::explained;

fn by(write: WriteOutcome) -> Marker {
    Marker::Swimlet(Verdict::Unreachable, write)
}

fn detected() -> News {
    News::Detected("Unreachable".to_owned(), Duration::from_secs(5))
}

/// A judge that has only just seen the Ready node `a`.
fn new_judge() -> Judge {
    judge_with(|_| ())
}

fn judge_with(change: fn(&mut swimlet_judge::NodeSeen)) -> Judge {
    let mut seen = explained("", Verdict::Alive).seen;
    change(&mut seen);
    (seen.node, seen.ready.as_mut().unwrap().status) = (node("a"), ReadyStatus::True);
    let mut judge = Judge::new(Moment::ORIGIN, Config::new(MemberKey(2)));
    judge.handle(Moment::ORIGIN, Input::Node(seen));
    judge
}

impl World {
    fn accounts<'a>(&'a self, judge: &'a Judge) -> Accounts<'a> {
        let wall = crate::units::unix(self.wall_ms);
        Accounts {
            wall,
            ..Accounts::new(judge, &self.recorder, self.now())
        }
    }

    pub(super) fn problems(&self) -> Problems {
        self.problems_if(|_| ())
    }

    fn problems_if(&self, change: fn(&mut swimlet_judge::NodeSeen)) -> Problems {
        let (judge, mut all) = (judge_with(change), Problems::default());
        let standing = judge.standings().next().unwrap();
        let node = (&standing, judge.node(&standing.node.name).unwrap());
        all.add(self.accounts(&judge), node, false, || Mode::Enforce);
        all
    }

    /// What `/v1/nodes/a` says to the fencer.
    fn tells_planned(&self, change: fn(&mut swimlet_judge::NodeSeen)) -> bool {
        let (judge, history) = (judge_with(change), crate::history::History::default());
        crate::explain::report(self.accounts(&judge), &history, &node("a").name).planned
    }

    fn seconds_ago(&self, seconds: u64) -> Timestamp {
        crate::units::unix(self.wall_ms - seconds * 1_000)
    }
}

#[test]
fn an_incident_is_stored_at_once_and_no_later_leader_counts_it_again() {
    for led_on_s in [1, 100] {
        let mut world = World::with_outage();
        world.run(led_on_s);
        assert_eq!(world.stored.incidents.len(), 1);
        world.elect(10);
        world.mark("a", OBSERVED);
        world.run(60);
        assert_eq!(world.counted, [detected()]);
    }
}

#[test]
fn an_incident_is_counted_although_it_cannot_be_stored() {
    let mut world = World::with_outage();
    world.failing = Some(false);
    world.run(100);
    assert_eq!(world.counted, [detected()]);
}

#[test]
fn a_new_leader_tells_a_node_as_down_before_its_judge_knows() {
    let mut world = World::new();
    world.fail("a", "z", by(WriteOutcome::PodsOnly));
    world.run(5);
    world.elect(10);
    world.a().verdict = None;
    world.run(1);
    let judge = new_judge();
    let standing = judge.standings().next().unwrap();
    let told = world.accounts(&judge).report(&standing).unwrap();
    let expected = (Health::Down, Marked::Replicas, Some(21_000), "silent");
    assert_eq!(
        (told.health, told.marked, told.for_ms, &*told.cause),
        expected
    );
    let down = &world.problems().down[0];
    let labels = ["Unreachable", "silent", "replicas"];
    assert_eq!(
        (down.since, down.labels, down.plan),
        (world.seconds_ago(21), labels, None)
    );
}

#[test]
fn an_account_claims_marked_replicas_only_once_a_patch_is_stored() {
    let (mut world, judge) = (World::new(), new_judge());
    let standing = judge.standings().next().unwrap();
    world.fail("a", "z", by(WriteOutcome::PodsOnly));
    for expected in ["no pod is marked so far", "only its replicas are marked"] {
        world.run(1);
        let summary = world.accounts(&judge).report(&standing).unwrap().summary;
        assert!(summary.starts_with(expected), "{summary}");
        world.mark_pod(MarkReason::Replica);
    }
}

#[test]
fn a_marked_node_whose_kubelet_is_back_awaits_no_evidence() {
    let mut world = World::new();
    world.fail("a", "z", by(WriteOutcome::Written));
    world.run(60);
    let mut judge = new_judge();
    let mut seen = judge.node(&node("a").name).unwrap().clone();
    seen.ready.as_mut().unwrap().heartbeat = Some(1);
    judge.handle(world.now(), Input::Node(seen));
    let mut standing = judge.standings().next().unwrap();
    (standing.account.health, standing.account.awaits) =
        (swimlet_judge::Health::Down, swimlet_judge::Awaits::Evidence);
    for (seconds, health) in [(1, Health::Impaired), (10, Health::Down)] {
        world.run(seconds);
        assert_eq!(
            world.accounts(&judge).report(&standing).unwrap().health,
            health
        );
    }
}

#[test]
fn the_record_calls_no_node_down_whose_kubelet_sends_heartbeats() {
    let mut world = World::with_outage();
    world.run(5);
    assert_eq!(world.problems().down.len(), 1);
    world.a().heartbeat = Some(world.now());
    assert!(world.incident().open, "no peer reaches it");
    assert_eq!(world.problems().down, []);

    world.elect(10);
    world.run(2);
    assert_eq!(world.recorder.all_current().count(), 1);
    assert_eq!(world.problems().down, [], "before the next heartbeat");
}

#[test]
fn an_outage_is_planned_only_if_it_was_at_its_start_and_still_is() {
    let cordon = Some(Plan::Cordon);
    let changes: [fn(&mut swimlet_judge::NodeSeen); 3] =
        [|_| (), |it| it.cordoned = true, |it| it.hold = true];
    for (was, change, plan, state) in [
        (cordon, 1, cordon, "planned"),
        (cordon, 0, None, "unwritten"),
        (None, 1, None, "unwritten"),
        (None, 2, None, "hold"),
    ] {
        let mut world = World::with_outage();
        world.marks[0].1.plan = was;
        world.run(5);
        let all = world.problems_if(changes[change]);
        let found = (
            all.down[0].plan,
            all.down[0].is_held,
            all.problems[0].2[1],
            all.failures.len(),
        );
        assert_eq!(
            found,
            (plan, change == 2, state, usize::from(plan.is_none()))
        );
        assert_eq!(
            world.tells_planned(changes[change]),
            plan.is_some() || change == 2
        );
    }
}

/// The fencer may repair it.
#[test]
fn a_live_node_is_planned_while_it_is_cordoned() {
    let mut world = World::with_outage();
    world.returns_after(5);
    assert!(world.tells_planned(|it| it.cordoned = true) && !world.tells_planned(|_| ()));
}

#[test]
fn a_hold_is_a_finding_once_its_node_is_healthy() {
    let mut world = World::with_outage();
    let is_found = |world: &World| !world.problems_if(|it| it.hold = true).findings.is_empty();
    world.run(5);
    assert!(!is_found(&world));
    world.returns_after(100);
    assert!(is_found(&world) && world.problems().findings.is_empty());
}

#[test]
fn a_new_leader_lists_an_incident_that_has_just_ended() {
    let mut world = World::with_outage();
    world.returns_after(5);
    world.elect(10);
    world.run(2);
    assert_eq!(world.problems().problems[0].2, ["Unreachable", "recovered"]);
    world.run(210);
    assert_eq!(world.problems().problems, []);
}

#[test]
fn an_incident_that_a_stall_kept_from_being_stored_is_counted_once() {
    let mut world = World::with_outage();
    world.failing = Some(false);
    world.run(15);
    assert_eq!(world.stored.incidents, []);
    world.failing = None;
    let former = world.elect(300);
    world.mark("a", OBSERVED);
    world.returns_after(30);
    world.elect(10);
    world.recorder = former;
    world.run(60);
    assert_eq!(world.counted, [detected()]);
}

#[test]
fn a_new_leader_counts_no_node_of_a_lost_zone_again() {
    let mut world = World::new();
    let names = Vec::from_iter((0..400).map(|index| format!("n{index}")));
    for _leader in 0..2 {
        for name in &names {
            world.fail(name, "lost", OBSERVED);
        }
        world.run(20);
        world.elect(10);
    }
    assert_eq!(world.counted.len(), 400);
    assert_eq!(world.stored.incidents.len(), 400);
    assert_eq!(world.stored.days[0].unknown, 0);
}

#[test]
fn a_pause_has_the_times_of_its_replicas_and_is_listed_for_four_minutes() {
    let mut world = World::new();
    world.fail("a", "z", by(WriteOutcome::PodsOnly));
    world.mark_pod(MarkReason::Replica);
    world.run(4);
    world.reconnect();
    world.run(1);
    world
        .pods
        .push((node("a"), world.now(), PodChange::Restore));
    let incident = world.incident();
    let times = [
        incident.pods_left_ms,
        incident.away_ms,
        incident.pods_restored_ms,
    ];
    assert_eq!(times, [5_000, 9_000, 10_000].map(Some));
    assert_eq!(incident.ending, Ending::Returned);
    let listed = (
        world.seconds_ago(40),
        node("a").name,
        ["Unreachable", "recovered"],
    );
    assert_eq!(world.problems().problems, [listed]);
    let episodes = episodes::of(world.recorder.all_current(), world.wall_ms);
    assert_eq!(
        episodes[0].outcome.as_deref(),
        Some("replicas marked and restored")
    );
    world.run(240);
    assert_eq!(world.problems().problems, []);
}

#[test]
fn a_boot_changes_neither_the_cause_nor_the_verdict() {
    let mut world = World::new();
    world.fail("a", "z", by(WriteOutcome::Written));
    world.run(100);
    world.a().cause = Some(Cause::Kubelet);
    world.run(5);
    world.reconnect();
    world.a().boot_id = "second".to_owned();
    assert_eq!(world.incident().describe_cause(), "crash");
    let listed = (
        world.seconds_ago(140),
        node("a").name,
        ["Unreachable", "recovered"],
    );
    assert_eq!(world.problems().problems, [listed]);
}

#[test]
fn neither_a_reboot_nor_a_long_outage_is_a_brief_mark() {
    for (away_s, boot_id, is_brief) in [
        (60, "first", true),
        (61, "first", false),
        (30, "second", false),
    ] {
        let mut world = World::new();
        world.fail("a", "z", by(WriteOutcome::Written));
        world.run(away_s - 5);
        world.a().boot_id = boot_id.to_owned();
        world.returns_after(0);
        assert_eq!(
            world.counted.contains(&News::BriefMark),
            is_brief,
            "{away_s}"
        );
        assert_eq!(!world.problems().findings.is_empty(), is_brief, "{away_s}");
    }
}

#[test]
fn a_suppressed_mark_is_an_incident_without_a_detection_or_a_gain() {
    let mut world = World::new();
    world.fail("a", "z", Marker::Suppressed(Verdict::Unreachable));
    assert_eq!(world.returns_after(100), (Outcome::Failure, Some(105_000)));
    assert_eq!(
        (totals(&world.stored).gained_ms, world.counted),
        (0, Vec::new())
    );
}

#[test]
fn a_time_without_a_control_plane_is_no_gain() {
    let mut world = World::new();
    world.fail("a", "z", by(WriteOutcome::PodsOnly));
    world.mark_pod(MarkReason::Replica);
    world.run(5);
    world.skip(300);
    world.run(40);
    world.mark("a", Marker::Kubernetes);
    let incident = world.incident();
    assert_eq!(
        (incident.kubernetes_ms, incident.unwatched_ms),
        (Some(350_000), 301_000)
    );
    assert_eq!(totals(&world.stored).gained_ms, 44_000);
}

#[test]
fn a_lost_zone_is_one_episode() {
    let mut world = World::with_outage();
    world.run(100);
    for index in 0..50 {
        world.fail(&format!("n{index}"), "lost", OBSERVED);
        world.run(1);
    }
    world.nodes.remove(&node("n7"));
    world.run(1);
    let episodes = episodes::of(world.recorder.all_current(), world.wall_ms);
    let groups = episodes
        .iter()
        .map(|it| (it.nodes, it.ended, it.names.len(), it.first_ms_ago));
    assert_eq!(
        Vec::from_iter(groups),
        [(50, 1, 8, 56_000), (1, 0, 1, 156_000)]
    );
}
