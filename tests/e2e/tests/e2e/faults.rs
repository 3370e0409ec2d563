//! Network faults between healthy nodes.

use std::time::Duration;

use swimlet_e2e::{MarkCounter, World};

/// Six kubelet periods: a loop of Unknown and True would go round several times.
const CUT_OFF: Duration = Duration::from_secs(60);

/// Scenario 37: no peer reaches the node, its kubelet reaches the API server. It is not marked.
/// A kubelet before 1.34 answers no heartbeat request, but renews its Lease.
pub(crate) async fn cut_off_from_peers(world: World) -> World {
    let node = world.victim(0);
    let name = node.name().to_owned();
    let marks = MarkCounter::start(&world);
    let stays_ready = async {
        marks.assert_at_most_for(&world, CUT_OFF, &[]).await;
        assert_eq!(world.ready_condition(&name).await.unwrap().status, "True");
    };
    world.while_isolated(&[node], stays_ready).await;
    marks.assert_at_most(&world, &[]);
    world
}
