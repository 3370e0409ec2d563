//! What an incident cost, and the findings that rest on that.

use swimlet_judge::Plan;

use super::*;

const ENFORCED: Marker = Marker::Swimlet(Verdict::Unreachable, WriteOutcome::PodsOnly);

fn cost(marked: u32, unmarked: u32, lost_services: &[&str]) -> Cost {
    let lost_services = lost_services.iter().map(ToString::to_string).collect();
    Cost {
        marked,
        unmarked,
        waiting: [("stateful", 2)].into(),
        lost_services,
    }
}

#[test]
fn a_pod_counts_once_whether_its_patch_or_the_read_comes_first() {
    for (patches_before, read_as_marked) in [(3, 3), (0, 3), (1, 1), (3, 0)] {
        let mut world = World::new();
        world.cost = Some(cost(read_as_marked, 4 - read_as_marked, &[]));
        world.fail("a", "z", ENFORCED);
        (0..patches_before).for_each(|_| world.mark_pod(MarkReason::Replica));
        world.run(5);
        (patches_before..3).for_each(|_| world.mark_pod(MarkReason::Replica));
        world.mark_pod(MarkReason::NodeFailed);
        let told = world.incident().cost.unwrap().describe();
        assert_eq!(
            told,
            "3 pods left early, 3 waited (1 not marked, 2 stateful)"
        );
        world.elect(10);
        world.run(60);
        assert_eq!(world.cost_reads, 1);
    }
}

#[test]
fn lost_services_stay_in_the_record_and_leave_the_metrics_when_they_recover() {
    let mut world = World::with_outage();
    world.run(5);
    assert_eq!(
        (world.cost_reads, world.incident().cost),
        (1, None),
        "the read has failed"
    );
    world.cost = Some(cost(0, 1, &["n/a", "n/b", "n/c", "n/d", "n/e"]));
    let lost_now = |world: &mut World| {
        world.run(31);
        world.problems().down[0].lost_now.clone()
    };
    assert_eq!(lost_now(&mut world), Some(("n/a".to_owned(), 5)));
    world.elect(10);
    world.cost = Some(cost(0, 9, &["n/e"]));
    assert_eq!(lost_now(&mut world), Some(("n/e".to_owned(), 1)));
    world.cost = Some(cost(0, 9, &[]));
    assert_eq!(lost_now(&mut world), None);
    let reads = world.cost_reads;
    assert_eq!(
        world.incident().cost.unwrap().describe(),
        "no endpoint elsewhere for n/a, n/b, n/c and at least 2 more; 0 pods left early, 3 waited (1 not marked, 2 stateful)"
    );
    assert_eq!(world.cost_reads, reads);
}

#[test]
fn a_lost_zone_with_lost_services_is_read_again_about_once_a_second() {
    let mut world = World::new();
    world.cost = Some(cost(0, 1, &["n/a"]));
    (0..400).for_each(|index| world.fail(&format!("n{index}"), "lost", OBSERVED));
    world.run(600);
    assert!(world.stored.incidents.iter().all(|it| it.cost.is_some()));
    let before = world.cost_reads;
    world.run(800);
    assert_eq!(world.cost_reads - before, 800);
}

#[test]
fn a_node_flaps_from_its_third_unplanned_loss_of_replicas_in_half_an_hour() {
    for (between_s, plan, has_replica, expected) in [
        (60, None, true, [false, false, true]),
        (1_000, None, true, [false; 3]),
        (60, Some(Plan::Cordon), true, [false; 3]),
        (60, None, false, [false; 3]),
    ] {
        let mut world = World::new();
        let flaps = [(); 3].map(|()| {
            world.run(between_s);
            world.fail("a", "z", ENFORCED);
            world.marks[0].1.plan = plan;
            if has_replica {
                world.mark_pod(MarkReason::Replica);
            }
            world.run(20);
            world.reconnect();
            world.run(20);
            world
                .problems()
                .findings
                .iter()
                .any(|it| it.1 == "flapping")
        });
        assert_eq!(flaps, expected, "{between_s} s, {plan:?}");
        world.run(240);
        assert_eq!(world.problems().findings, []);
    }
}

#[test]
fn a_gain_counts_from_when_a_pod_left_in_an_unplanned_failure() {
    for (by, left_after_s, plan, gained_s) in [
        (ENFORCED, Some(0), None, 45),
        (ENFORCED, Some(36), None, 9),
        (ENFORCED, None, None, 0),
        (OBSERVED, None, None, 0),
        (ENFORCED, Some(0), Some(Plan::Removal), 0),
    ] {
        let mut world = World::new();
        world.fail("a", "z", by);
        world.marks[0].1.plan = plan;
        if let Some(seconds) = left_after_s {
            world.run(seconds);
            world.mark_pod(MarkReason::NodeFailed);
        }
        world.returns_after(100);
        let Totals {
            gained_ms,
            failures,
            planned,
            detected,
            ..
        } = totals(&world.stored);
        let expected = (
            gained_s * 1_000,
            plan.is_none().into(),
            plan.is_some().into(),
            1,
        );
        assert_eq!((gained_ms, failures, planned, detected), expected);
    }
}
