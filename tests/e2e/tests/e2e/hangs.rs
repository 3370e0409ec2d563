//! Hosts whose processes are frozen while their kernel answers.

use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use serde_json::json;
use swimlet_e2e::{MarkCounter, Marked, SOON, Setup, World, fencing, median};
use swimlet_protocol::Role;
use swimlet_rig::{CpuTimes, Node, Signal};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until};

use crate::defaults::pauses::service;
use crate::policies::wait_status;
use crate::services::{RESTORED_WITHIN, wait_restored, workloads_of};
use crate::{echo, plugin, proof};

const TRIALS: usize = 6;
const LEAVES_WITHIN: Duration = Duration::from_secs(8);
const AS_SOON_AS_KUBERNETES: f64 = 5.0;
/// Much longer than the rule takes, and shorter than any grace period.
const LONG: Duration = Duration::from_secs(20);
/// By then, observers probe a member again that has returned.
const PROBED_AGAIN: Duration = Duration::from_secs(10);

/// Each worker runs a replica of the Service `web`, and the cleaner is on.
pub(crate) async fn cluster() -> World {
    let world = echo::cluster_with_cleaner(Setup::new(6, 0)).await;
    world.deploy_web_servers(world.workers()).await;
    world
}

/// Freezes the host, and returns the time until its replica has left the Service.
async fn hang(world: &World, node: &Node) -> Duration {
    let began = Instant::now();
    node.freeze();
    world.wait_endpoint(node, false).await;
    let took = began.elapsed();
    let port = (node.address(), Node::KUBELET_PORT);
    TcpStream::connect(port).await.unwrap();
    took
}

async fn recover(world: &World, node: &Node) {
    node.thaw();
    world.wait_endpoint(node, true).await;
    world.wait_healthy().await;
}

/// The cordon keeps the new aggregators off the workers.
async fn upgrade(world: &World, value: &str) {
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name())).join(" ");
    world.kubectl(&format!("cordon {workers}")).await;
    world.helm_upgrade(&["--set", value]).await;
    let aggregators = "deployment/swimlet-aggregator";
    world.wait_rollout(aggregators, 5 * SOON).await;
    world.kubectl(&format!("uncordon {workers}")).await;
    world.wait_healthy().await;
}

/// The replica leaves and returns, and the Node never changes.
pub(crate) async fn brief(world: World) -> World {
    let (node, marks) = (world.victim(2), MarkCounter::start(&world));
    hang(&world, &node).await;
    let event = world.wait_event("Node", node.name(), "NodeMarkDelayed");
    let note = event.await.note.unwrap();
    assert!(note.contains("seems to hang"), "{note}");
    recover(&world, &node).await;
    marks.assert_at_most(&world, &[(node.name(), 0)]);
    world
}

/// One worker hangs each time, because the cap allows no second one in five minutes.
async fn median_time_to_leave(world: &World) -> Duration {
    let (node, mut times) = (world.victim(0), Vec::new());
    for _ in 0..TRIALS {
        sleep(PROBED_AGAIN).await;
        times.push(hang(world, &node).await);
        recover(world, &node).await;
    }
    eprintln!("a hung host's replica left after {times:.2?}");
    let took = median(times).unwrap();
    assert!(took <= LEAVES_WITHIN, "{took:?}");
    took
}

/// In observe mode, only Kubernetes marks the pods.
pub(crate) async fn beside_kubernetes(world: World) -> World {
    let ours = median_time_to_leave(&world).await;
    upgrade(&world, "mode=observe").await;
    let (writes, first) = (world.marking_writes().len(), world.victim(0));
    let mut times = Vec::new();
    while times.len() < TRIALS {
        sleep(PROBED_AGAIN).await;
        let trial = async |node: &Node| {
            // The others hang later, or the cap would allow no report.
            sleep(PROBED_AGAIN * u32::from(node.name() != first.name())).await;
            hang(&world, node).await
        };
        times.extend(join_all(world.workers().iter().map(trial)).await);
        join_all(world.workers().iter().map(|node| recover(&world, node))).await;
    }
    assert_eq!(world.marking_writes().len(), writes);
    let observed = json!({"cause": "hang", "enforced": false});
    let incident = world.wait_incident(first.name(), observed).await;
    assert!(incident["marked_ms"].as_u64() < Some(10_000), "{incident}");
    let ratio = median(times.clone()).unwrap().div_duration_f64(ours);
    eprintln!("with Kubernetes alone it left after {times:.1?}, which is {ratio:.2} times as late");
    assert!(ratio >= AS_SOON_AS_KUBERNETES, "{ratio}");
    world
}

pub(crate) async fn with_leases_off(world: World) -> World {
    proof::wait_all_passing(&world).await;
    median_time_to_leave(&world).await;
    world
}

/// With `markHungHosts=false`, a hung host keeps its replica.
pub(crate) async fn turned_off(world: World) -> World {
    upgrade(&world, "markHungHosts=false").await;
    sleep(PROBED_AGAIN).await;
    let node = world.victim(0);
    node.freeze();
    world.assert_no_writes_for(LONG).await;
    let report = plugin::admin_output(&world, &["explain", node.name()]).await;
    assert!(report.contains("seems to hang"), "{report}");
    recover(&world, &node).await;
    world
}

/// A hang of 4 s; one of the kubelet, the runtime or the agent alone; a restart of the kubelet, and of both.
pub(crate) async fn lesser_faults(world: World) -> World {
    let (node, before) = (world.victim(1), world.marking_writes().len());
    let requests = world.heartbeat_requests_to(&node).await;
    node.freeze();
    sleep(Duration::from_secs(4)).await;
    node.thaw();
    sleep(PROBED_AGAIN).await;
    assert!(world.heartbeat_requests_to(&node).await > requests);
    for process in [node.kubelet(), node.containerd().unwrap()] {
        process.freeze().unwrap();
        sleep(LONG).await;
        process.thaw().unwrap();
        world.wait_healthy().await;
    }
    world.signal(Role::Agent, &node, Signal::STOP);
    sleep(LONG).await;
    world.signal(Role::Agent, &node, Signal::CONT);
    for with_agent in [false, true] {
        world.wait_healthy().await;
        node.kubelet().kill().unwrap();
        if with_agent {
            world.signal(Role::Agent, &node, Signal::KILL);
        }
        sleep(LONG).await;
        node.restart_kubelet().unwrap();
    }
    world.wait_healthy().await;
    assert_eq!(world.marking_writes().split_off(before).len(), 0);
    world
}

/// The Node has no delay and a fence device, and a client has a connection to a replica.
pub(crate) async fn twenty_seconds(world: World) -> World {
    let node = world.victim(0);
    world.install_fencer().await;
    let bmcs = world.start_bmcs("bmc").await;
    let mut policy = fencing::policy(&[node.name()], bmcs.redfish_method(0), "Enforce", "Never");
    policy["spec"]["nodeMarkDelaySeconds"] = json!(0);
    world.set_policy(&policy).await;
    wait_status(&world, "workers", "selectedNodes", 1).await;
    echo::install(&world).await;
    world.apply(&service("echo")).await.unwrap();
    world.kubectl("rollout status daemonset/echo").await;
    let server = echo::address(&world, &node).await;
    let connection = echo::connect(&world.nodes[0], server).unwrap();

    let (marks, since, began) = (MarkCounter::start(&world), Timestamp::now(), Instant::now());
    hang(&world, &node).await;
    sleep_until(began + LONG).await;
    let thawed = Timestamp::now();
    node.thaw();
    let back = wait_restored(&world, &node, since).await;
    let back = back.duration_since(thawed).unsigned_abs();
    eprintln!("the replicas were back {back:.1?} after a hang of {LONG:?}");
    assert!(back <= RESTORED_WITHIN, "{back:?}");
    assert_eq!(workloads_of(world.pods_set_to("False", since)), "echo web");
    echo::ping(&connection).unwrap();
    assert_eq!(bmcs.take_command(node.name()), None);
    assert_eq!(world.kubectl("get nodefences -o name").await, "");
    let deletions = world.audit_where(|event| {
        let is_eviction = event.verb == "delete" || event.subresource == "eviction";
        event.resource == "pods" && is_eviction && event.received > since
    });
    assert_eq!(deletions.unwrap().len(), 0);
    marks.assert_at_most(&world, &[(node.name(), 0)]);
    let fields = json!({"cause": "hang", "rule": "HostHangs", "outcome": "brief", "open": false});
    world.wait_incident(node.name(), fields).await;
    world
}

/// Busy loops compete with every process of every node for 90 s.
pub(crate) async fn overload(world: World) -> World {
    const LOOPS: &str =
        "for _ in $(seq 50); do timeout 90 sh -c 'while :; do :; done' >/dev/null 2>&1 & done";
    let (since, began) = (Timestamp::now(), Instant::now());
    for node in &world.nodes {
        node.shell(LOOPS).unwrap();
    }
    let cpu = CpuTimes::now().unwrap();
    sleep_until(began + Duration::from_secs(90)).await;
    let idle = CpuTimes::now().unwrap().idle_cores_since(&cpu);
    assert!(idle < 0.05, "{idle} cores were idle");
    for node in world.workers() {
        world.wait_endpoint(node, true).await;
    }
    world.wait_healthy().await;
    let are_ready = "wait --for=condition=Ready --timeout=50s pods --all --all-namespaces";
    world.kubectl(are_ready).await;
    let marks = Vec::from_iter(world.marks().into_iter().filter(|mark| mark.at > since));
    eprintln!("the marks of an overloaded machine: {marks:?}");
    assert!(!marks.iter().any(|mark| matches!(mark.what, Marked::Node)));
    world
}
