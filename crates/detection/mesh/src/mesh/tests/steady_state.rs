//! Bounds on links, probes and handshakes in steady state.

use swimlet_protocol::{Check, Generation, SelfReport};

use super::SECOND;
use super::net::Net;
use crate::Input;
use crate::constants::{LOOKOUTS_MAX, RANDOM_FAR, RANDOM_INTERVAL, RESEED_INTERVAL};

/// Guards aggregator load during a rollout, when each join is broadcast over every link.
#[test]
fn a_link_opened_only_for_a_join_is_closed_afterwards() {
    let net = Net::formed(71, 3, 150);
    let links: usize = net.nodes[..3].iter().map(|it| it.mesh.links.len()).sum();
    // One link per agent, plus the aggregators' ring neighbours and each other. Two thirds of the
    // agents joined through an aggregator other than their home.
    assert!((150..200).contains(&links), "{links}");
}

/// Guards aggregator load in steady state, when most packets are keepalives and self-reports.
#[test]
fn every_second_keepalive_is_sent_with_a_self_report() {
    let mut net = Net::formed(72, 1, 40);
    let home = net.key(0);
    let agent = (1..40).find(|&at| !net.nodes[at].mesh.subjects().contains(&home));
    let agent = agent.expect("not all are its observers");
    let report = SelfReport {
        node: net.key(agent),
        generation: Generation::default(),
        age_ms: 0,
        kubelet_healthz: Check::Passing,
        kubelet_port: Check::Passing,
        api: Check::Passing,
    };
    let probed = |net: &Net| net.nodes[agent].mesh.prober.open_since(home);
    for _ in 0..5 {
        net.input(agent, Input::SelfReport(report.clone()));
        assert_eq!(probed(&net), Some(net.now));
        net.run(6 * SECOND);
        // The self-checks add a little to the 10 s between reports.
        let remaining = 4 * SECOND + SECOND / 20;
        assert!(!net.run_until(remaining, |net| probed(net).is_some()));
    }
}

/// Without this limit, handshakes would be much of a large mesh's CPU time.
#[test]
fn total_random_dials_and_rejoins_do_not_grow_with_the_mesh() {
    let mut net = Net::from_roster(73, 3, 3 * LOOKOUTS_MAX as usize - 3);
    net.run(40 * SECOND);
    let counts = |net: &Net| (net.sum(|it| it.dials), net.sum(|it| it.joins));
    let (before, time) = (counts(&net), RESEED_INTERVAL * 5 / 4);
    net.run(time);
    let after = counts(&net);
    let searchers = u64::from(LOOKOUTS_MAX);
    let dials = searchers * time.as_secs() / (RANDOM_INTERVAL * RANDOM_FAR).as_secs();
    for (count, expected) in [(after.0 - before.0, dials), (after.1 - before.1, searchers)] {
        assert!(
            count.abs_diff(expected) < expected / 3,
            "{count}, not {expected}"
        );
    }
}
