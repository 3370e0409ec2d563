use super::*;
use crate::tests::{agent_pod, at};

fn pod(generation: u64) -> Option<AgentPod> {
    agent_pod(generation, generation)
}

#[test]
fn an_echo_is_the_requested_generation_on_the_same_pod() {
    let pod = |generation, requested, observed| AgentPod {
        uid: "pod".into(),
        generation,
        requested,
        observed: Some(observed),
    };
    let echoes = |pods: &[Option<AgentPod>]| {
        let mut track = EchoTrack::default();
        let mut pods = [Some(pod(1, 0, 1))].into_iter().chain(pods.to_vec());
        pods.any(|pod| track.update(Moment::ORIGIN, pod).is_some())
    };
    let asked = Some(pod(2, 2, 1));
    assert!(echoes(&[asked.clone(), Some(pod(2, 2, 2))]));
    assert!(echoes(&[Some(pod(2, 2, 2))]), "a relist shows both at once");
    assert!(
        !echoes(&[asked.clone(), Some(pod(3, 2, 1))]),
        "still behind"
    );
    assert!(!echoes(&[Some(pod(2, 0, 2))]), "another client's change");
    assert!(
        !echoes(&[Some(pod(1, 2, 2))]),
        "the generation did not rise"
    );
    assert!(
        !echoes(&[asked.clone(), None, Some(pod(2, 2, 2))]),
        "PodGC ended it"
    );
    let replaced = AgentPod {
        uid: "other".into(),
        ..pod(2, 2, 2)
    };
    assert!(!echoes(&[asked, Some(replaced)]));
}

#[test]
fn a_request_that_was_shown_late_gets_that_time_again_unless_it_had_failed() {
    let in_transit_at = |failed, seconds| {
        let mut track = EchoTrack::default();
        track.update(at(0), pod(1));
        track.request(at(10), &"n1".parse().unwrap());
        if failed {
            track.fail();
        }
        track.update(at(20), agent_pod(2, 1));
        track.is_in_transit(at(seconds))
    };
    assert!(in_transit_at(false, 31) && !in_transit_at(false, 32));
    // The watch shows another leader's request, so this one's age says nothing about the lag.
    assert!(in_transit_at(true, 21) && !in_transit_at(true, 22));
}

/// Failed requests let the backstops mark a node, so a stalled pod watch must not look like a denial.
#[test]
fn failures_count_as_denials_only_while_the_watch_has_shown_each_accepted_request() {
    let node = "n1".parse().unwrap();
    let mut track = EchoTrack::default();
    track.update(at(0), pod(1));
    track.request(at(10), &node);
    for seconds in [20, 30] {
        track.request(at(seconds), &node);
        track.fail();
    }
    assert_eq!(track.tried_since(), None);
    track.update(at(35), pod(2));
    track.request(at(40), &node);
    track.fail();
    assert_eq!(track.tried_since(), Some(at(40)));
}

/// A request was sent at 10 s.
fn sent() -> EchoTrack {
    let mut track = EchoTrack::default();
    track.update(at(0), pod(1));
    track.request(at(10), &"n1".parse().unwrap());
    track
}

#[test]
fn a_request_that_may_still_fail_is_not_taken_as_accepted() {
    let mut track = sent();
    track.request(at(15), &"n1".parse().unwrap());
    track.fail();
    assert_eq!(track.tried_since(), Some(at(15)));
}

/// After a restore of etcd, the kubelet keeps reporting a generation that the pod has not reached.
#[test]
fn an_observed_generation_from_the_future_is_no_echo() {
    let mut track = EchoTrack::default();
    track.update(at(0), agent_pod(3, 5));
    assert!(!track.must_echo());
    for generation in 4..=6 {
        assert!(
            track
                .update(at(generation), agent_pod(generation, 5))
                .is_none()
        );
    }
    assert!(track.must_echo());
    assert_eq!(track.open_since(), Some(at(6)));
}
