//! When an aggregator runs for leader, and when a leader steps down.

use super::*;
use crate::evidence::world::Aggregator;
use crate::tests::{at, each_causes, each_prevents, with};

const ME: MemberKey = MemberKey(99);
const PEER: MemberKey = MemberKey(98);

const fn share(alive: u32) -> SeenShare {
    SeenShare { alive, of: 10 }
}

/// An aggregator, and the inputs of its checks.
#[derive(Clone)]
struct Scene {
    leadership: Leadership,
    world: World,
    mine: SeenShare,
    warmed_up: bool,
    others_are_dead: bool,
}

/// The only aggregator. It was elected at 0 s, and sees 3 of 10 nodes.
fn minority_leader() -> Scene {
    let mut scene = Scene {
        leadership: Leadership::new(ME),
        world: World::default(),
        mine: share(3),
        warmed_up: true,
        others_are_dead: false,
    };
    scene.leadership.set_leader(at(0), true);
    scene.world.aggregators.insert(ME, Aggregator::default());
    scene
}

impl Scene {
    fn check(&mut self, time: u64) -> Option<StepDownReason> {
        self.leadership.check_step_down(
            at(time),
            self.mine,
            self.warmed_up,
            self.others_are_dead,
            &self.world,
        )
    }

    /// Whether it steps down at 100 s, after a check at 90 s.
    fn steps_down(&self) -> bool {
        let mut scene = self.clone();
        scene.check(90);
        scene.check(100).is_some()
    }

    fn peer_sees(&mut self, time: u64, alive: u32) {
        self.leadership.record_view(at(time), PEER, share(alive));
    }

    fn see_majority(&mut self, time: u64) {
        self.mine = share(6);
        assert_eq!(self.check(time), None);
        self.mine = share(3);
    }

    fn follow(&mut self) {
        self.leadership.set_leader(at(1), false);
    }
}

#[test]
fn only_a_follower_in_a_minority_leaves_the_election_to_a_peer_that_sees_more() {
    let mut scene = with(&minority_leader(), Scene::follow);
    scene.peer_sees(88, 9);
    each_causes(
        &scene,
        |scene| scene.leadership.may_run_for_leader(at(100), scene.mine),
        &[
            |scene| assert!(scene.leadership.set_leader(at(99), true)),
            |scene| scene.mine = share(6),
            |scene| scene.peer_sees(87, 9),
            |scene| scene.peer_sees(100, 3),
        ],
    );
}

#[test]
fn only_a_warmed_up_leader_steps_down_and_only_after_a_lasting_minority() {
    each_prevents(
        &with(&minority_leader(), |scene| scene.peer_sees(90, 6)),
        Scene::steps_down,
        &[
            Scene::follow,
            |scene| scene.warmed_up = false,
            |scene| scene.mine = SeenShare { alive: 0, of: 0 },
        ],
    );
    let mut scene = minority_leader();
    scene.peer_sees(90, 6);
    for (time, steps_down) in [(90, false), (99, false), (100, true), (101, false)] {
        assert_eq!(scene.check(time).is_some(), steps_down, "at {time} s");
    }
}

#[test]
fn a_leader_steps_down_only_for_a_majority() {
    let mut scene = minority_leader();
    scene.see_majority(80);
    scene.peer_sees(95, 5);
    each_causes(&scene, Scene::steps_down, &[|scene| scene.peer_sees(95, 6)]);
}
