//! When a node's Lease is read.

use swimlet_protocol::MemberKey;

use super::*;
use crate::Config;
use crate::tests::{at, node};

/// A leader at 100 s, and one node with its facts.
#[derive(Clone)]
struct Scene {
    judge: Judge,
    slot: Slot,
    facts: Facts,
}

impl Scene {
    fn new(facts: Facts) -> Self {
        let mut judge = Judge::new(at(0), Config::new(MemberKey(99)));
        judge.leadership.set_leader(at(0), true);
        judge.now = at(100);
        let slot = judge.world.nodes.insert(node(0));
        judge.leases.renew_budget(at(100), &judge.world.nodes);
        Self { judge, slot, facts }
    }

    fn node(&mut self) -> &mut Node {
        &mut self.judge.world.nodes[self.slot]
    }

    fn ruling(&self) -> Ruling {
        rules::judge(&self.facts).unwrap()
    }

    fn interval(&self) -> Option<Duration> {
        let node = &self.judge.world.nodes[self.slot];
        self.judge.lease_interval(node, &self.facts, self.ruling())
    }
}

#[test]
fn a_suspects_lease_is_read_repeatedly_only_if_a_renewal_would_matter() {
    let window = Duration::from_millis(500);
    for (facts, failed, interval) in [
        (Facts::healthy(), 1, LEASE_READ_INTERVAL),
        (Facts::crashed(), 1, ONCE),
        (Facts::crashed(), 2, window),
        (Facts::crashed(), LEASE_READS_MAX, window),
        (Facts::crashed(), LEASE_READS_MAX + 1, ONCE),
    ] {
        let mut scene = Scene::new(facts);
        scene.node().miss(99);
        scene.judge.census.failed_recently = failed;
        assert_eq!(scene.interval(), Some(interval), "{failed} failed");
    }
}
