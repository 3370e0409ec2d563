//! Partial and full control-plane outages, with and without node failures.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use swimlet_e2e::{MarkCounter, Mode, SOON, Setup, World};
use swimlet_rig::{DeadConnections, Node, Process, eventually};

/// Longer than swimlet takes to mark a node.
const OUTAGE: Duration = Duration::from_secs(12);
/// Longer than the leader's Lease duration, and shorter than Kubernetes' grace period.
const STANDSTILL: Duration = Duration::from_secs(25);
/// Longer than another aggregator that saw the failure would take to mark the node too.
const SETTLED: Duration = Duration::from_secs(5);
/// The longest time from the end of an outage to the mark of the control-plane node that began it.
const MARKED_AFTER_RETURN_S: f64 = 8.0;
/// After a suspected node has shown life, the judge distrusts witnesses of a control-plane failure for 50 s.
const AFTER_REVIVAL: Duration = Duration::from_secs(55);

/// A managed control plane. Its controller manager waits 90 s, so that it is not first to mark a
/// node when a busy machine makes the API server slow to restart.
pub(crate) async fn cluster() -> World {
    let mut setup = Setup::new(9, 0).with_keyed_toleration();
    setup.options.node_monitor_grace_period = Duration::from_secs(90);
    World::start(setup, Mode::Enforce).await
}

/// Three control-plane nodes and no worker.
pub(crate) async fn three_servers() -> World {
    let mut setup = Setup::new(3, 3);
    setup.options.dead_connections = DeadConnections::LeftOpen;
    setup.options.node_monitor_grace_period = Duration::from_secs(90);
    World::start(setup, Mode::Enforce).await
}

/// What the surviving control-plane nodes lose for a while.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Away {
    /// It stands still, so requests hang.
    Etcd,
    /// They are killed, so connections are refused, and the watches' history is lost.
    ApiServers,
}

/// A control-plane node fails and the others stop serving: etcd for 8 s, or the API servers for 20 s.
pub(crate) async fn mark_follows_the_return(mut world: World, away: Away) -> World {
    let (victim, program, seconds) = match away {
        Away::Etcd => (0, "etcd", 8),
        Away::ApiServers => (2, "kube-apiserver", 20),
    };
    let mark_counter = MarkCounter::start(&world);
    let mut survivors = world.nodes.clone();
    let node = survivors.remove(victim);
    let running = survivors.iter().flat_map(|survivor| survivor.running());
    let processes: Vec<_> = running
        .filter(|process| process.name() == program)
        .collect();
    assert_eq!(processes.len(), survivors.len());
    world.cut_power(&node);
    let outage = Duration::from_secs(seconds);
    let returned = interrupt(&world, away, &survivors, &processes, outage).await;

    world.reconnect().await;
    world.wait_marked(node.name()).await;
    let writes = world.node_and_pod_writes().into_iter();
    let mut marks = writes.filter(|write| write.name == node.name() && write.code == 200);
    let marked = marks.next_back().unwrap().received;
    let took = marked.duration_since(returned).as_secs_f64();
    eprintln!("{away:?} away for {seconds} s: marked {took:.1} s after the return");
    assert!(took <= MARKED_AFTER_RETURN_S, "{took:.1} s");
    world.power_on_and_rejoin(&node).await;
    world.control_plane.wait_api_servers().await.unwrap();
    let once = [(node.name(), 1)];
    mark_counter
        .assert_at_most_for(&world, AFTER_REVIVAL, &once)
        .await;
    world
}

/// Takes `processes` away for `outage`. Returns when etcd ran again, or when an API server first answered
/// another program, which can be long before it is ready.
async fn interrupt(
    world: &World,
    away: Away,
    hosts: &[Node],
    processes: &[Process],
    outage: Duration,
) -> Timestamp {
    for process in processes {
        match away {
            Away::Etcd => process.freeze().unwrap(),
            Away::ApiServers => process.kill().unwrap(),
        }
    }
    tokio::time::sleep(outage).await;
    for (host, process) in hosts.iter().zip(processes) {
        match away {
            Away::Etcd => process.thaw().unwrap(),
            Away::ApiServers => drop(host.restart_api_server().unwrap()),
        }
    }
    let restarted = Timestamp::now();
    if let Away::Etcd = away {
        return restarted;
    }
    let first_served = async || {
        let served = world.control_plane.audit_where(|request| {
            let is_from_outside =
                !["system:apiserver", "system:anonymous"].contains(&&*request.user);
            request.received > restarted && request.code == 200 && is_from_outside
        })?;
        Ok(served.iter().map(|request| request.reached_stage).min())
    };
    eventually(SOON, "an API server", first_served)
        .await
        .unwrap()
}

/// Scenario 23: a node fails during an API server outage. Afterwards only that node is marked.
pub(crate) async fn api_server_away(world: World) -> World {
    let mark_counter = MarkCounter::start(&world);
    let node = world.victim(1);
    world.control_plane.api_server().unwrap().kill().unwrap();
    world.cut_power(&node);
    tokio::time::sleep(OUTAGE).await;
    world.control_plane.restart_api_server().await.unwrap();
    world.wait_marked(node.name()).await;
    mark_counter
        .assert_at_most_for(&world, SETTLED, &[(node.name(), 1)])
        .await;
    world.power_on_and_rejoin(&node).await;
    mark_counter.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// The API server answers nothing, because its etcd stands still: requests hang instead of failing.
pub(crate) async fn etcd_frozen(world: World) -> World {
    let mark_counter = MarkCounter::start(&world);
    let etcd = world.control_plane.etcd().unwrap();
    etcd.freeze().unwrap();
    tokio::time::sleep(STANDSTILL).await;
    etcd.thaw().unwrap();
    world.wait_healthy().await;
    mark_counter.assert_at_most(&world, &[]);
    let node = world.victim(2);
    world.cut_power(&node);
    world.wait_marked(node.name()).await;
    mark_counter.assert_at_most(&world, &[(node.name(), 1)]);
    world.power_on_and_rejoin(&node).await;
    world
}

/// A restarted controller manager removes the taints and adds them again. Neither that nor a Lease update by another
/// client is evidence about the node.
pub(crate) async fn controller_manager_restarted(world: World) -> World {
    let mark_counter = MarkCounter::start(&world);
    let node = world.victim(3);
    let name = node.name();
    world.cut_power(&node);
    world.wait_marked(name).await;
    tainted(&world, name).await;
    world
        .control_plane
        .restart_controller_manager()
        .await
        .unwrap();
    let note = json!({ "metadata": { "annotations": { "touched": "by somebody" } } }).to_string();
    let lease = ["-n", "kube-node-lease", "patch", "lease", name, "-p", &note];
    world.kubectl(&lease).await;
    mark_counter
        .assert_at_most_for(&world, SETTLED, &[(name, 1)])
        .await;
    tainted(&world, name).await;
    let ready = world.ready_condition(name).await.unwrap();
    assert_eq!(ready.reason.as_deref(), Some("NodeUnreachableFromPeers"));
    world.power_on_and_rejoin(&node).await;
    mark_counter.assert_at_most(&world, &[(name, 1)]);
    world
}

/// The leader and its kubelet lose the API server, too briefly for the node to be marked. Another aggregator takes
/// over, and no node is marked.
pub(crate) async fn leader_without_api_server(world: World) -> World {
    let mark_counter = MarkCounter::start(&world);
    let node = world.leader().await;
    let control_plane = world.control_plane.host().address();
    node.block_peers(&[control_plane]).unwrap();
    eventually(SOON, "another to lead", async || {
        Ok((world.leader().await.name() != node.name()).then_some(()))
    })
    .await
    .unwrap();
    node.clear_firewall().unwrap();
    world.wait_healthy().await;
    mark_counter.assert_at_most(&world, &[]);
    world
}

async fn tainted(world: &World, name: &str) {
    eventually(SOON, "both unreachable taints", async || {
        Ok((world.unreachable_taints(name).await?.len() == 2).then_some(()))
    })
    .await
    .unwrap();
}
