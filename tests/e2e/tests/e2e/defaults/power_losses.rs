//! How soon a worker's replica and its Node are marked after a power loss.

use std::time::Duration;

use swimlet_e2e::{PowerLoss, Setup, World, median};

use super::MARKED_BY;
use crate::mark_delay::MARKED_FROM;

const TRIALS: usize = 6;
const REPLICA_LEAVES_WITHIN: Duration = Duration::from_secs(4);
const AS_SOON_AS_TUNED: f64 = 2.5;
/// The shortest that the benchmark `e2e` has found to mark no healthy node when an API server fails.
const TUNED_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// kube-proxy has had time to remove the endpoint.
const KUBE_PROXY_DELAY: Duration = Duration::from_secs(3);

pub(crate) async fn beside_tuned_kubernetes(world: World) -> World {
    let ours = lose_power(&world, TRIALS, "swimlet").await;
    let other = World::without_swimlet(Setup::new(4, 1).tuned(TUNED_GRACE_PERIOD)).await;
    other.deploy_web_servers(&other.nodes).await;
    let tuned = lose_power(&other, TRIALS, "tuned Kubernetes").await;
    let ratio = time_to_leave(&tuned).div_duration_f64(time_to_leave(&ours));
    eprintln!("the replica left {ratio:.2} times as soon as with tuned Kubernetes");
    check(&ours);
    assert!(ratio >= AS_SOON_AS_TUNED, "{ratio}");
    world
}

/// Each worker loses power once.
pub(crate) async fn with_leases_off(world: World) -> World {
    crate::proof::wait_all_passing(&world).await;
    check(&lose_power(&world, world.workers().len(), "Leases off").await);
    world
}

/// The workers take turns.
async fn lose_power(world: &World, trials: usize, who: &str) -> Vec<PowerLoss> {
    let service = world.web_service().await;
    let mut losses = Vec::new();
    for node in (0..trials).map(|trial| world.victim(trial)) {
        let loss = PowerLoss::measure(world, &node, service).await;
        eprintln!(
            "{who}: the replica left after {:.1?}, the Node was marked after {:.1?}, and {} requests failed",
            loss.endpoint_gone,
            loss.unknown,
            loss.failed_requests.len()
        );
        losses.push(loss);
        node.power_on().unwrap();
        world.wait_ready(node.name(), "True", None).await;
        world.wait_endpoint(&node, true).await;
    }
    eprintln!("{who}: the median is {:.2?}", time_to_leave(&losses));
    losses
}

fn time_to_leave(losses: &[PowerLoss]) -> Duration {
    median(losses.iter().map(|loss| loss.endpoint_gone)).unwrap()
}

fn check(losses: &[PowerLoss]) {
    assert!(time_to_leave(losses) <= REPLICA_LEAVES_WITHIN, "{losses:?}");
    for loss in losses {
        assert!(
            (MARKED_FROM..=MARKED_BY).contains(&loss.unknown),
            "{loss:?}"
        );
    }
    assert!(
        losses.iter().any(|loss| !loss.failed_requests.is_empty()),
        "no request ever went to the dead node"
    );
    let late = |loss: &PowerLoss| {
        let failed = loss.failed_requests.iter();
        failed
            .filter(|sent| **sent > loss.endpoint_gone + KUBE_PROXY_DELAY)
            .count()
    };
    assert_eq!(median(losses.iter().map(late)), Some(0), "{losses:?}");
}
