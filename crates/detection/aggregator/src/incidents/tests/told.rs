//! What the record gives to the metrics, the status page and `history`.

use jiff::Timestamp;
use swimlet_api::v1::account::{Health, Marked};
use swimlet_api::v1::history::Ending;
use swimlet_judge::{Config, Input, Judge, Mode, ReadyStatus};
use swimlet_protocol::MemberKey;

use super::*;
use crate::accounts::{self, Accounts};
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
    let mut seen = explained("", Verdict::Alive).seen;
    (seen.node, seen.ready.as_mut().unwrap().status) = (node("a"), ReadyStatus::True);
    let mut judge = Judge::new(Moment::ORIGIN, Config::new(MemberKey(2)));
    judge.handle(Moment::ORIGIN, Input::Node(seen));
    judge
}

impl World {
    fn accounts<'a>(&'a self, judge: &'a Judge) -> Accounts<'a> {
        let wall = accounts::unix(self.wall_ms);
        Accounts {
            wall,
            ..Accounts::new(judge, &self.recorder, self.now())
        }
    }

    fn problems(&self) -> Problems {
        self.problems_if(false)
    }

    fn problems_if(&self, is_planned: bool) -> Problems {
        let (judge, mut all) = (new_judge(), Problems::default());
        let standing = judge.standings().next().unwrap();
        let node = (&standing, judge.node(&standing.node.name).unwrap());
        all.add(
            self.accounts(&judge),
            node,
            false,
            || Mode::Enforce,
            || is_planned,
        );
        all
    }

    fn seconds_ago(&self, seconds: u64) -> Timestamp {
        accounts::unix(self.wall_ms - seconds * 1_000)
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
    let labels = ["Unreachable", "silent", "replicas", "false"];
    assert_eq!(
        world.problems().down,
        [(world.seconds_ago(21), node("a").name, labels)]
    );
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
    for (was, is, label) in [
        (true, true, "true"),
        (true, false, "false"),
        (false, true, "false"),
    ] {
        let mut world = World::with_outage();
        world.marks[0].1.is_planned = was;
        world.run(5);
        assert_eq!(world.problems_if(is).down[0].2[3], label, "{was} {is}");
    }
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
    world.pods.push((node("a"), world.now(), false));
    world.run(4);
    world.reconnect();
    world.run(1);
    world.pods.push((node("a"), world.now(), true));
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
    let mut world = World::with_outage();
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
