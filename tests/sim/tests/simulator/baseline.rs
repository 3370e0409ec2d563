use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::time::Duration;

use swimlet_scenario::Network;
use swimlet_sim::{Baseline, NodeId};

fn cluster(nodes: u32, seed: u64) -> Baseline {
    let nodes = NonZeroU32::new(nodes).unwrap();
    Baseline::new(nodes, 3, &Network::default(), seed)
}

/// The comparison is fair only if foca works on the simulated network as it does on a real one.
#[test]
fn foca_declares_only_a_crashed_member_down_within_its_configured_time() {
    let mut cluster = cluster(40, 1);
    cluster.run_to(Duration::from_secs(30));
    assert_eq!(cluster.downs(), []);
    cluster.crash(Duration::from_secs(30), NodeId(7));
    cluster.run_to(Duration::from_secs(60));
    let first = cluster.downs()[0].at - Duration::from_secs(30);
    // log10(40) × 4 s of suspicion, and up to a few probe periods before.
    assert!(
        first > Duration::from_secs(6) && first < Duration::from_secs(14),
        "{first:?}"
    );
    assert!(cluster.downs().iter().all(|down| down.about == NodeId(7)));
    let by: BTreeSet<_> = cluster.downs().iter().map(|down| down.by).collect();
    assert_eq!(by.len(), 39);
}
