//! When the circuit breakers trip and reset.

use super::*;
use crate::Breaker;

fn notices(scene: &mut Scene, time: u64) -> Vec<Notice> {
    let judge = &mut scene.judge;
    (judge.breakers).take_notices(at(time), true, &judge.census, &judge.world.nodes)
}

#[test]
fn a_minority_is_reported_once_and_an_empty_cluster_is_none() {
    let mut scene = crash();
    let breaker = Breaker::Quorum;
    for (alive, of, expected) in [
        (3, 5, None),
        (2, 5, Some(Notice::BrakeOn { breaker })),
        (2, 5, None),
        (0, 0, Some(Notice::BrakeOff { breaker })),
    ] {
        scene.judge.census.seen = SeenShare { alive, of };
        assert_eq!(notices(&mut scene, 100), expected.as_slice());
    }
}
