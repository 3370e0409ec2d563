//! When the circuit breakers trip and reset.

use super::*;
use crate::Brake;

fn notices(scene: &mut Scene, time: u64) -> Vec<Notice> {
    let judge = &mut scene.judge;
    (judge.breakers).take_notices(at(time), true, &judge.census, &judge.world.nodes)
}

#[test]
fn a_quorum_is_regained_only_from_a_minority() {
    for (alive, of, alive_now, regains) in [
        (2, 5, 3, true),
        (0, 0, 3, false),
        (3, 5, 3, false),
        (2, 5, 2, false),
    ] {
        let Judge {
            mut breakers,
            mut census,
            world,
            ..
        } = crash().judge;
        census.seen.alive = alive_now;
        breakers.update(at(100), SeenShare { alive, of }, &census, &world.nodes);
        assert_eq!(breakers.quorum_regained_at().is_some(), regains);
    }
}

#[test]
fn a_minority_is_reported_once_and_an_empty_cluster_is_none() {
    let mut scene = crash();
    let brake = Brake::Minority;
    for (alive, of, expected) in [
        (3, 5, None),
        (2, 5, Some(Notice::BrakeOn { brake })),
        (2, 5, None),
        (0, 0, Some(Notice::BrakeOff { brake })),
    ] {
        scene.judge.census.seen = SeenShare { alive, of };
        assert_eq!(notices(&mut scene, 100), expected.as_slice());
    }
}

#[test]
fn zone_confirmation_stays_tripped_for_a_minute_and_while_it_matters() {
    let mut scene = crash();
    let brake = Brake::Graded;
    scene.judge.census.silence_confirmed = 3;
    assert_eq!(notices(&mut scene, 100), [Notice::BrakeOn { brake }]);
    scene.judge.census.silence_confirmed = 0;
    assert_eq!(notices(&mut scene, 159), []);
    scene
        .peer(1)
        .record_verdict(at(100), Verdict::Withheld, Rule::Hold);
    scene
        .peer(2)
        .record_verdict(at(100), Verdict::Alive, Rule::BrakeGraded);
    each_causes(
        &scene,
        |scene| notices(&mut scene.clone(), 160).is_empty(),
        &[
            |scene| scene.judge.census.silence_confirmed = 3,
            |scene| {
                scene
                    .node_mut()
                    .record_verdict(at(100), Verdict::Withheld, Rule::BrakeGraded)
            },
        ],
    );
}

#[test]
fn an_uninstall_is_reported_with_the_number_of_agents() {
    let mut scene = crash();
    scene.judge.census.left = 4;
    scene.judge.census.left_recently = 4;
    scene.regain_quorum();
    assert!(notices(&mut scene, 100).contains(&Notice::CoveredByNone { left: 4 }));
}
