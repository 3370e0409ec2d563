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
            let reached = stages(world, victim, seen).await;
            for (when, is_reached) in seen.iter_mut().zip(reached) {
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

/// Which further stages of a [`PowerLoss`] a node has reached. It polls only those that can be next, which spares the
/// API server.
async fn stages(world: &World, node: &Node, seen: [Option<Duration>; 4]) -> [bool; 4] {
    let [unknown, tainted, pod_not_ready, endpoint_gone] = seen.map(|when| when.is_some());
    let name = node.name();
    let of_node = async {
        let unknown = unknown
            || (world.ready_condition(name).await).is_ok_and(|ready| ready.status == "Unknown");
        let tainted = (unknown && !tainted)
            && (world.unreachable_taints(name).await).is_ok_and(|taints| !taints.is_empty());
        (unknown, tainted)
    };
    let of_pod = async {
        let not_ready =
            pod_not_ready || (world.is_web_pod_ready(node).await).is_ok_and(|is_ready| !is_ready);
        let gone = (not_ready && !endpoint_gone)
            && (world.nodes_with_ready_endpoints().await).is_ok_and(|nodes| !nodes.contains(name));
        (not_ready, gone)
    };
    let ((unknown, tainted), (not_ready, gone)) = tokio::join!(of_node, of_pod);
    [unknown, tainted, not_ready, gone]
}

/// The middle value; of an even number, the larger of the two.
pub fn median<T: Ord>(values: impl IntoIterator<Item = T>) -> Option<T> {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort();
    let middle = values.len() / 2;
    values.into_iter().nth(middle)
}
