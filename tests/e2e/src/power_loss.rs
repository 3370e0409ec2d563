//! What a user sees when a worker loses power.

use std::net::SocketAddr;
use std::time::Duration;

use swimlet_rig::Node;
use tokio::time::{Instant, sleep};

use crate::traffic::Traffic;
use crate::world::World;

/// Kubernetes alone takes up to a minute.
const DEADLINE: Duration = Duration::from_mins(2);
/// This interval plus the latency of the API reads is the resolution of every measurement.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long requests go on after the endpoint is gone: kube-proxy has yet to act on that.
const TAIL: Duration = Duration::from_secs(5);

/// One power loss. Times count from the moment at which the node's link went down.
#[derive(Clone, Debug)]
pub struct PowerLoss {
    /// Until the Node was `Ready=Unknown`.
    pub unknown: Duration,
    /// Until it had an `unreachable` taint.
    pub tainted: Duration,
    /// Until its pod was not Ready.
    pub pod_not_ready: Duration,
    /// Until its pod was no ready endpoint of the Service.
    pub endpoint_gone: Duration,
    /// When each failed request was sent, earliest first.
    pub failed_requests: Vec<Duration>,
}

impl PowerLoss {
    /// Cuts the power of `victim` while the first node sends requests to `service`, the address
    /// from [`World::deploy_web_servers`]. The victim stays off.
    pub async fn measure(world: &World, victim: &Node, service: SocketAddr) -> Self {
        let client = &world.nodes[0];
        Traffic::wait_until_served(client, service).await;

        let traffic = Traffic::start(client, service);
        let cut = Instant::now();
        let victim_of_thread = victim.clone();
        // Tearing the node down takes a while, and the clock is running.
        let dying = tokio::task::spawn_blocking(move || victim_of_thread.cut_power());
        let mut seen = [None; 4];
        while seen.contains(&None) {
            assert!(cut.elapsed() < DEADLINE, "{}: only {seen:?}", victim.name());
            for (when, is_reached) in seen.iter_mut().zip(stages(world, victim).await) {
                *when = when.or(is_reached.then(|| cut.elapsed()));
            }
            sleep(POLL_INTERVAL).await;
        }
        dying.await.unwrap().unwrap();
        sleep(TAIL).await;
        let failed = traffic
            .finish()
            .into_iter()
            .filter(|request| request.failed);
        let mut failed_requests: Vec<_> = failed
            .map(|request| request.sent.duration_since(cut))
            .collect();
        failed_requests.sort();
        let [unknown, tainted, pod_not_ready, endpoint_gone] = seen.map(Option::unwrap);
        Self {
            unknown,
            tainted,
            pod_not_ready,
            endpoint_gone,
            failed_requests,
        }
    }
}

/// Which of the four stages of a [`PowerLoss`] a node has reached.
async fn stages(world: &World, node: &Node) -> [bool; 4] {
    let ready = world.ready_condition(node.name()).await;
    if !ready.is_ok_and(|ready| ready.status == "Unknown") {
        // The others follow from it, and polling them would keep the API server busy.
        return [false; 4];
    }
    let (taints, pod, serving) = tokio::join!(
        world.unreachable_taints(node.name()),
        world.is_web_pod_ready(node),
        world.nodes_with_ready_endpoints()
    );
    [
        true,
        taints.is_ok_and(|taints| !taints.is_empty()),
        pod.is_ok_and(|is_ready| !is_ready),
        serving.is_ok_and(|nodes| !nodes.contains(node.name())),
    ]
}

/// The middle value; of an even number, the larger of the two.
pub fn median<T: Ord>(values: impl IntoIterator<Item = T>) -> Option<T> {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort();
    let middle = values.len() / 2;
    values.into_iter().nth(middle)
}
