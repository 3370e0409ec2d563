//! Faults of the network between living nodes.

use std::time::Duration;

use swimlet_e2e::{Ledger, World};

/// Six kubelet periods: a loop of Unknown and True would go round several times.
const CUT_OFF: Duration = Duration::from_secs(60);

/// Scenario 37: no peer reaches the node, its kubelet reaches the API server. It is not marked.
pub(crate) async fn cut_off_from_peers(world: World) -> World {
    let node = world.victim(0);
    let name = node.name().to_owned();
    let ledger = Ledger::open(&world);
    let others = world.nodes.iter().filter(|other| other.name() != name);
    let others: Vec<_> = others.map(|other| other.address()).collect();
    node.cut_from(&others).unwrap();
    ledger.holds(&world, CUT_OFF, &[]).await;
    node.heal().unwrap();
    world.settled().await;
    ledger.check(&world, &[]);
    world
}
