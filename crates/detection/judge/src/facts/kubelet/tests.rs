use super::*;
use crate::evidence::echo::Echo;
use crate::facts::tests::Scene;
use crate::interface::wait::Wait;
use crate::rules::waits::{self, Silent};
use crate::tests::{SILENCE, at, each_causes, each_prevents, secs};
use crate::{ApiHealth, LeaseRead};

fn kubelet(scene: &Scene) -> Kubelet {
    scene.view().kubelet(&scene.node, at(90))
}

fn ended_waits(scene: &Scene) -> [bool; 4] {
    let facts = kubelet(scene);
    [
        facts.silent() >= Silent::ByWitnessWait,
        facts.silent() >= Silent::ByBreakerWait,
        facts.silent() >= Silent::ByNoWitnessWait,
        facts.is_silent(),
    ]
}

#[test]
fn no_wait_ends_early_or_late() {
    for age in 0..50 {
        let mut scene = Scene::new(Node::add_pod);
        scene.node.ask(100 - age);
        assert_eq!(ended_waits(&scene), [4, 15, 35, 46].map(|wait| age >= wait));
        assert_eq!(kubelet(&scene).echo == PodEcho::Overdue, age >= 2);
        let is_silent = scene
            .view()
            .unanswered(&scene.node)
            .is_silent_by(Wait::Witness);
        assert_eq!(is_silent, age >= 4);
    }
}

#[test]
fn two_missed_renewals_end_every_wait_without_a_request() {
    let mut scene = Scene::new(|node| node.read_lease(79, 1));
    scene.node.read_lease(99, 1);
    assert_eq!(ended_waits(&scene), [false; 4]);
    scene.node.read_lease(100, 1);
    assert_eq!(ended_waits(&scene), [true; 4]);
    assert_eq!(kubelet(&scene).echo, PodEcho::NotAwaited);
}

#[test]
fn a_leader_that_started_in_a_partition_does_not_use_the_no_witness_wait() {
    let mut scene = Scene::new(Node::set_unheard);
    scene.node.ask(60);
    scene.census.seen.alive = 2;
    each_causes(
        &scene,
        |scene| kubelet(scene).silent() >= Silent::ByNoWitnessWait,
        &[
            |scene| scene.census.seen.alive = 3,
            |scene| scene.node.contact.hear(at(1)),
        ],
    );
}

#[test]
fn a_watch_that_may_be_stalled_gets_a_longer_wait() {
    let waits = |history| {
        let mut scene = Scene::new(history);
        let wait =
            |scene: &Scene| waits::applicable(scene.view().stall_signs(&scene.node), Wait::Breaker);
        assert_eq!(wait(&scene), Wait::Breaker);
        scene.echoes.lose_api_server(at(90));
        let after_loss = wait(&scene);
        scene.echoes.note_live_suspect(at(95), true);
        [after_loss, wait(&scene)]
    };
    assert_eq!(waits(|_| ()), [Wait::Full; 2]);
    assert_eq!(
        waits(|node| node.miss(90)),
        [Wait::ApiLoss, Wait::StalledWatch]
    );
    assert_eq!(
        waits(|node| node.confirm(90)),
        [Wait::ApiLoss, Wait::StalledWatch]
    );
    each_prevents(
        &Scene::new(|node| node.ask(80)),
        |scene| kubelet(scene).silent() >= Silent::ByBreakerWait,
        &[
            |scene| scene.echoes.note_live_suspect(at(95), false),
            |scene| scene.echoes.set_blocked(true),
        ],
    );
}

#[test]
fn only_an_echo_during_both_the_suspicion_and_the_silence_earns_the_cut_off_wait() {
    for (opened, silent, expected) in [
        (80, 80, Wait::CutOff),
        (86, 80, Wait::Witness),
        (80, 86, Wait::Witness),
    ] {
        let mut scene = Scene::new(|node| node.echo(85));
        scene.node.open_suspicion(at(opened));
        scene.node.verify(silent, &[SILENCE; 3]);
        let has_echoed = scene.view().unanswered(&scene.node).has_echoed_since_lost;
        assert_eq!(has_echoed, expected == Wait::CutOff);
    }
}

#[test]
fn a_kubelet_whose_watch_may_be_stalled_gets_the_time_to_renew_its_lease() {
    let is_silent = |scene: &Scene| kubelet(scene).silent() >= Silent::ByWitnessWait;
    let mut scene = Scene::new(|node| node.ask(89));
    scene.node.read_lease(89, 0);
    each_prevents(&scene, is_silent, &[|scene| scene.node.renew_lease(92)]);
    scene.echoes.lose_api_server(at(89));
    each_causes(
        &scene,
        is_silent,
        &[
            |scene| scene.node.control_plane = true,
            |scene| scene.node.read_lease(100, 0),
            |scene| {
                let heartbeats = &mut scene.node.heartbeats;
                heartbeats.restart_silence(at(95), secs(0));
                heartbeats.start_read(at(99));
                heartbeats.complete_read(at(99), LeaseRead::None);
            },
        ],
    );
}

#[test]
fn only_a_kubelet_that_outlived_an_api_server_may_have_a_stalled_watch() {
    let mut scene = Scene::new(|node| node.ask(96));
    scene.node.open_suspicion(at(95));
    scene.node.read_lease(96, 0);
    let may_be_stalled = |scene: &Scene| kubelet(scene).unanswered.signs.watch_may_be_stalled;
    assert!(!may_be_stalled(&scene));
    let mut long_after = scene.clone();
    long_after.echoes.lose_api_server(at(50));
    long_after.node.renew_lease(98);
    assert!(!may_be_stalled(&long_after));
    scene.echoes.lose_api_server(at(89));
    each_prevents(
        &scene,
        may_be_stalled,
        &[
            |scene| scene.echoes.lose_api_server(at(90)),
            |scene| scene.node.control_plane = true,
        ],
    );
}

#[test]
fn a_stopped_containers_request_counts_only_with_a_missed_default_renewal() {
    let mut scene = Scene::new(|node| node.ask(80));
    scene.node.read_lease(89, 1);
    scene.node.requests.set_container(at(90), false);
    each_causes(
        &scene,
        |scene| kubelet(scene).silent() >= Silent::ByWitnessWait,
        &[
            |scene| scene.node.requests.set_container(at(96), true),
            |scene| scene.node.read_lease(100, 1),
        ],
    );
    scene.node.requests.set_container(at(97), true);
    assert_eq!(
        ended_waits(&scene),
        [false; 4],
        "it counts from the container's start"
    );
}

#[test]
fn no_wait_ends_before_twice_the_slowest_recent_echo() {
    let mut scene = Scene::new(|node| node.ask(54));
    for (took, has_ended) in [(23, true), (24, false)] {
        let (asked_at, seen_at) = (at(100 - took), at(100));
        scene.echoes.confirm(Echo { asked_at, seen_at });
        assert_eq!(ended_waits(&scene), [has_ended; 4]);
        assert_eq!(kubelet(&scene).echo == PodEcho::Overdue, has_ended);
    }
}

#[test]
fn asking_is_possible_from_the_later_of_an_election_and_an_outages_end() {
    let mut scene = Scene::new(Node::add_pod);
    scene.leadership.set_leader(at(70), true);
    assert_eq!(kubelet(&scene).could_be_asked.length(), secs(30));
    scene.api.set_health(at(75), ApiHealth::Failing);
    scene.api.set_health(at(80), ApiHealth::Working);
    assert_eq!(kubelet(&scene).could_be_asked.length(), secs(20));
}

/// Without the upper limit, one very slow echo would postpone the mark of every cut-off kubelet.
#[test]
fn an_echo_is_due_when_the_slowest_recent_one_was_within_limits() {
    for (took, due_after) in [(0, ECHO_FLOOR), (3, secs(3)), (40, STATUS_LOOP)] {
        let mut scene = Scene::new(Node::add_pod);
        let (asked_at, seen_at) = (at(100 - took), at(100));
        scene.echoes.confirm(Echo { asked_at, seen_at });
        assert_eq!(scene.facts().kubelet.echo_due_after, due_after);
    }
}

#[test]
fn a_worker_without_a_lease_that_outlived_an_api_server_gets_no_short_wait() {
    let mut scene = Scene::new(|node| node.miss(95));
    scene.node.turn_lease_off();
    scene.node.ask(96);
    scene.echoes.lose_api_server(at(89));
    each_causes(
        &scene,
        |scene| kubelet(scene).silent() >= Silent::ByWitnessWait,
        &[
            |scene| scene.echoes.lose_api_server(at(90)),
            |scene| scene.node.control_plane = true,
        ],
    );
}
