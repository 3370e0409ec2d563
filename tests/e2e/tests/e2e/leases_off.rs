//! Clusters whose kubelets renew no Lease. Only proof checks and heartbeat requests can show that a
//! node is alive, and the controller manager waits too long to mark a node during a test.

use std::time::Duration;

use jiff::Timestamp;
use swimlet_e2e::{MarkCounter, Mode, SOON, Setup, World};
use swimlet_rig::{AuditEvent, Node, eventually};
use tokio::time::{Instant, sleep};

const LEASE_DURATION: Duration = Duration::from_hours(24);
const GRACE_PERIOD: Duration = Duration::from_mins(10);

pub(crate) async fn cluster() -> World {
    cluster_of(6).await
}

/// Each node runs a web server. Returns once every node's proof check passes.
pub(crate) async fn cluster_of(nodes: usize) -> World {
    let world = World::with_web_servers(setup(nodes), Mode::Enforce).await;
    crate::proof::wait_all_passing(&world).await;
    world
}

pub(crate) fn setup(nodes: usize) -> Setup {
    Setup::new(nodes, 0).leases(LEASE_DURATION, GRACE_PERIOD)
}

/// Healthy nodes get no heartbeat requests.
pub(crate) async fn steady_state(world: World) -> World {
    let requests = world.heartbeat_requests().len();
    world.assert_no_writes_for(Duration::from_secs(10)).await;
    assert_eq!(world.heartbeat_requests().len(), requests);
    assert_eq!(world.node_requests().len(), 0);
    world
}

/// Scenario 37.
pub(crate) async fn node_loses_its_peers(world: World) -> World {
    /// Longer than a missing second echo takes to mark the node's replica.
    const ISOLATED_FOR: Duration = Duration::from_secs(25);
    assert_not_marked_while_isolated(&world, &[world.victim(0)], ISOLATED_FOR).await;
    world
}

/// Scenario 17, along a zone's border.
pub(crate) async fn zone_loses_its_peers(world: World) -> World {
    /// Longer than a circuit breaker delays marking a node that sends no echo.
    const ISOLATED_FOR: Duration = Duration::from_secs(30);
    assert_not_marked_while_isolated(&world, &last_zone(&world), ISOLATED_FOR).await;
    world
}

/// Cuts `nodes` off from all other nodes. Their kubelets must be asked, and no node marked.
async fn assert_not_marked_while_isolated(world: &World, nodes: &[Node], duration: Duration) {
    let marks = MarkCounter::start(world);
    let mut asked_before = Vec::new();
    for node in nodes {
        asked_before.push(world.heartbeat_requests_to(node).await);
    }
    let are_asked_and_not_marked = async {
        for (node, before) in nodes.iter().zip(asked_before) {
            eventually(SOON, "a heartbeat request", async || {
                Ok((world.heartbeat_requests_to(node).await > before).then_some(()))
            })
            .await
            .unwrap();
        }
        marks.assert_at_most_for(world, duration, &[]).await;
    };
    world.while_isolated(nodes, are_asked_and_not_marked).await;
    marks.assert_at_most(world, &[]);
}

/// The agent leaves gracefully, so only the missing echo shows that the node is gone. The kubelet announces
/// no shutdown, so the Node waits for its delay.
pub(crate) async fn shutdown(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.victim(2);
    let began = Timestamp::now();
    node.shut_down().await.unwrap();
    let power_off = Timestamp::now();
    let marked = world.wait_replica_marked(&node, began).await;
    let took = marked.duration_since(power_off).as_secs_f64();
    eprintln!("Leases off: marked {took:.1} s after an orderly shutdown; the target is 10 s");
    world.wait_marked(node.name()).await;
    world.power_on_and_rejoin(&node).await;
    assert_eq!(world.status_writes_to(node.name()), 1);
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// Scenario 19. The zone stays off.
pub(crate) async fn zone_loses_power(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let zone = last_zone(&world);
    let (power_off, since) = (Instant::now(), Timestamp::now());
    for node in &zone {
        world.cut_power(node);
    }
    for node in &zone {
        world.wait_replica_marked(node, since).await;
    }
    let took = power_off.elapsed();
    eprintln!("Leases off: a zone's replicas were marked {took:.1?} after it lost power");
    marks.assert_at_most(&world, &zone.each_ref().map(|node| (node.name(), 1)));
    world
}

/// No Ready condition changes for `SWIMLET_SOAK_MINUTES`, which by default is three grace periods.
pub(crate) async fn soak(world: World) -> World {
    const CHECK_EVERY: Duration = Duration::from_secs(30);
    let duration = Duration::from_mins(number_from_env("SWIMLET_SOAK_MINUTES", 30));
    let conditions = async || {
        let mut conditions = Vec::new();
        for node in &world.nodes {
            let ready = world.ready_condition(node.name()).await.unwrap();
            conditions.push((node.name(), ready.status, ready.last_transition_time));
        }
        conditions
    };
    let (at_start, writes_at_start) = (conditions().await, liveness_writes(&world));
    let began = Instant::now();
    let mut writes = [0; 3];
    while began.elapsed() < duration {
        sleep(CHECK_EVERY).await;
        assert_eq!(conditions().await, at_start, "a Ready condition changed");
        assert_eq!(
            world.marking_writes().len(),
            0,
            "swimlet marked a node or a pod"
        );
        let all = liveness_writes(&world);
        writes = std::array::from_fn(|kind| all[kind] - writes_at_start[kind]);
        let ([leases, requests, reports], seconds) = (writes, began.elapsed().as_secs());
        eprintln!(
            "soak, {seconds} s: {leases} node Lease writes, {requests} heartbeat requests, \
             {reports} Node status reports"
        );
    }
    // Default Leases take six writes per node and minute.
    let [leases, requests, _] = writes;
    let minutes = usize::try_from(duration.as_secs() / 60).unwrap();
    let default = 6 * world.nodes.len() * minutes;
    assert!(leases + requests <= default / 20, "{writes:?}");
    world
}

/// Counts node Lease writes, heartbeat requests and the kubelets' Node status reports.
fn liveness_writes(world: &World) -> [usize; 3] {
    let count = |wanted: fn(&AuditEvent) -> bool| {
        let events = world
            .control_plane
            .audit_where(|request| swimlet_e2e::is_write(request) && wanted(request));
        events.unwrap().len()
    };
    [
        count(|write| write.resource == "leases" && write.namespace == "kube-node-lease"),
        world.heartbeat_requests().len() + world.node_requests().len(),
        count(|write| write.resource == "nodes" && write.user.starts_with("system:node:")),
    ]
}

/// The two nodes of the zone without CoreDNS. One runs an aggregator.
fn last_zone(world: &World) -> [Node; 2] {
    [world.nodes[2].clone(), world.nodes[5].clone()]
}

pub(crate) fn number_from_env(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a whole number"))
}
