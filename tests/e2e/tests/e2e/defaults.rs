//! What swimlet promises with its default values: it acts early, but only where that can be undone.

pub(crate) mod failovers;
pub(crate) mod isolation;
pub(crate) mod pauses;
pub(crate) mod power_losses;
pub(crate) mod ready_pods;

use std::time::Duration;

use swimlet_e2e::{Mode, Setup, World};
use swimlet_rig::Node;
use tokio::time::{Instant, sleep_until};

/// By then swimlet has marked the Node of a host that stays away.
pub(crate) const MARKED_BY: Duration = Duration::from_secs(45);

/// Each worker runs a replica of the Service `web`.
pub(crate) async fn cluster(setup: Setup) -> World {
    let world = World::start(setup, Mode::Enforce).await;
    world.deploy_web_servers(world.workers()).await;
    world
}

/// One pause of a host.
#[derive(Debug)]
pub(crate) struct Pause {
    /// From its start until the replica had left its Service.
    pub(crate) left: Duration,
    /// From its end until the replica was back.
    pub(crate) returned: Duration,
}

/// Pauses the host for `lasts`, and at least until its replica has left the Service. Calls `meanwhile` at the end.
pub(crate) async fn pause(
    world: &World,
    node: &Node,
    lasts: Duration,
    meanwhile: impl AsyncFnOnce(),
) -> Pause {
    let began = Instant::now();
    node.suspend().unwrap();
    world.wait_endpoint(node, false).await;
    let left = began.elapsed();
    sleep_until(began + lasts).await;
    meanwhile().await;
    let ended = Instant::now();
    node.resume().unwrap();
    world.wait_endpoint(node, true).await;
    let returned = ended.elapsed();
    Pause { left, returned }
}
