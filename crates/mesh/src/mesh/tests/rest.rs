//! What a mesh at rest does not spend.

use swimlet_protocol::Generation;
use swimlet_protocol::frame::{Check, SelfReport};

use super::SECOND;
use super::net::Net;
use crate::Input;
use crate::constants::{LOOKOUTS_MAX, RANDOM_FAR, RANDOM_INTERVAL, RESEED_INTERVAL};

/// Guards the aggregators in a roll-out: they tell each join over each of their links.
#[test]
fn the_link_of_a_join_is_closed_when_it_has_served() {
    let net = Net::formed(71, 3, 150);
    let links: usize = net.nodes[..3].iter().map(|it| it.mesh.links.len()).sum();
    // One for each agent, their own neighbours, and each other. Two of three agents joined elsewhere.
    assert!((150..200).contains(&links), "{links}");
}

/// Guards the aggregators at rest, most of whose packets are these.
#[test]
fn every_other_probe_of_an_aggregator_goes_with_a_report() {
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
        // The checks themselves take a moment.
        let left = 4 * SECOND + SECOND / 20;
        assert!(!net.run_until(left, |net| probed(net).is_some()));
    }
}

/// Guards large meshes, in which handshakes would be a good part of all work.
#[test]
fn a_large_mesh_looks_out_no_more_often_than_a_small_one() {
    let mut net = Net::placed(73, 3, 3 * LOOKOUTS_MAX as usize - 3);
    net.run(40 * SECOND);
    let counts = |net: &Net| (net.sum(|it| it.dials), net.sum(|it| it.joins));
    let (before, time) = (counts(&net), RESEED_INTERVAL * 5 / 4);
    net.run(time);
    let after = counts(&net);
    let lookouts = u64::from(LOOKOUTS_MAX);
    let dials = lookouts * time.as_secs() / (RANDOM_INTERVAL * RANDOM_FAR).as_secs();
    for (count, about) in [(after.0 - before.0, dials), (after.1 - before.1, lookouts)] {
        assert!(count.abs_diff(about) < about / 3, "{count}, not {about}");
    }
}
