//! Partial and full control-plane outages, with and without node failures.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use swimlet_e2e::{MarkCounter, Mode, SOON, Setup, World};
use swimlet_rig::{DeadConnections, Node, Process, eventually};

/// Longer than swimlet takes to mark a node's replicas.
const API_SERVER_DOWN_FOR: Duration = Duration::from_secs(12);
/// Longer than the leader's Lease duration, and shorter than Kubernetes' grace period.
const ETCD_FROZEN_FOR: Duration = Duration::from_secs(25);
/// Longer than another aggregator that saw the failure would take to mark the node too.
const LONGER_THAN_A_SECOND_MARK: Duration = Duration::from_secs(5);
/// The longest time from the end of an outage to the first step on the control-plane node that began it.
const MARKED_AFTER_RETURN_S: f64 = 8.0;
/// After a suspected node has answered again, the judge distrusts witnesses of a control-plane failure for 50 s.
const DISTRUST_AFTER_RETURN: Duration = Duration::from_secs(55);

/// A managed control plane. Its controller manager waits 90 s, so that it is not first to mark a
/// node when a busy machine makes the API server slow to restart.
pub(crate) async fn cluster() -> World {
    let mut setup = Setup::new(9, 0).with_keyed_toleration();
    setup.options.node_monitor_grace_period = Duration::from_secs(90);
    World::with_web_servers(setup, Mode::Enforce).await
}

/// Three control-plane nodes and no worker.
pub(crate) async fn cluster_of_three_servers() -> World {
    let mut setup = Setup::new(3, 3);
    setup.options.dead_connections = DeadConnections::LeftOpen;
    setup.options.node_monitor_grace_period = Duration::from_secs(90);
    World::with_web_servers(setup, Mode::Enforce).await
}

/// What the surviving control-plane nodes lose for a while.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outage {
    /// It is frozen, so requests hang.
    Etcd,
    /// They are killed, so connections are refused, and the watches' history is lost.
    ApiServers,
}

/// A control-plane node fails and the others stop serving: etcd for 8 s, or the API servers for 20 s.
pub(crate) async fn crash_with_control_plane_outage(mut world: World, kind: Outage) -> World {
    let (victim, program, seconds) = match kind {
        Outage::Etcd => (0, "etcd", 8),
        Outage::ApiServers => (2, "kube-apiserver", 20),
    };
    let mark_counter = MarkCounter::start(&world);
    let mut survivors = world.nodes.clone();
    let node = survivors.remove(victim);
    let running = survivors.iter().flat_map(|survivor| survivor.running());
    let processes: Vec<_> = running
        .filter(|process| process.name() == program)
        .collect();
    assert_eq!(processes.len(), survivors.len());
    let crashed = Timestamp::now();
    world.cut_power(&node);
    let outage = Duration::from_secs(seconds);
    let returned = interrupt(&world, kind, &survivors, &processes, outage).await;

    world.reconnect().await;
    let marked = world.wait_replica_marked(&node, crashed).await;
    let took = marked.duration_since(returned).as_secs_f64();
    eprintln!("{kind:?} down for {seconds} s: marked {took:.1} s after the return");
    assert!(took <= MARKED_AFTER_RETURN_S, "{took:.1} s");
    world.power_on_and_rejoin(&node).await;
    world.control_plane.wait_api_servers().await.unwrap();
    let once = [(node.name(), 1)];
    mark_counter
        .assert_at_most_for(&world, DISTRUST_AFTER_RETURN, &once)
        .await;
    world
}

/// Stops `processes` for `outage`. Returns when etcd ran again, or when an API server first answered
/// another program, which can be long before it is ready.
async fn interrupt(
    world: &World,
    kind: Outage,
    hosts: &[Node],
    processes: &[Process],
    outage: Duration,
) -> Timestamp {
    for process in processes {
        match kind {
            Outage::Etcd => process.freeze().unwrap(),
            Outage::ApiServers => process.kill().unwrap(),
        }
    }
    tokio::time::sleep(outage).await;
    for (host, process) in hosts.iter().zip(processes) {
        match kind {
            Outage::Etcd => process.thaw().unwrap(),
            Outage::ApiServers => drop(host.restart_api_server().unwrap()),
        }
    }
    let restarted = Timestamp::now();
    if let Outage::Etcd = kind {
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
pub(crate) async fn crash_with_api_server_down(world: World) -> World {
    let mark_counter = MarkCounter::start(&world);
    let node = world.victim(4);
    world.control_plane.api_server().unwrap().kill().unwrap();
    world.cut_power(&node);
    tokio::time::sleep(API_SERVER_DOWN_FOR).await;
    world.control_plane.restart_api_server().await.unwrap();
    world.wait_marked(node.name()).await;
    mark_counter
        .assert_at_most_for(&world, LONGER_THAN_A_SECOND_MARK, &[(node.name(), 1)])
        .await;
    world.power_on_and_rejoin(&node).await;
    mark_counter.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// The API server answers nothing, because its etcd is frozen: requests hang instead of failing.
pub(crate) async fn etcd_frozen(world: World) -> World {
    let mark_counter = MarkCounter::start(&world);
    let etcd = world.control_plane.etcd().unwrap();
    etcd.freeze().unwrap();
    tokio::time::sleep(ETCD_FROZEN_FOR).await;
    etcd.thaw().unwrap();
    world.wait_healthy().await;
    mark_counter.assert_at_most(&world, &[]);
    let node = world.victim(2);
    world.crash_until_replica_marked(&node).await;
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
    wait_unreachable_taints(&world, name).await;
    world
        .control_plane
        .restart_controller_manager()
        .await
        .unwrap();
    let note = json!({ "metadata": { "annotations": { "touched": "by the test" } } }).to_string();
    let lease = ["-n", "kube-node-lease", "patch", "lease", name, "-p", &note];
    world.kubectl(&lease).await;
    mark_counter
        .assert_at_most_for(&world, LONGER_THAN_A_SECOND_MARK, &[(name, 1)])
        .await;
    wait_unreachable_taints(&world, name).await;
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
    eventually(SOON, "another aggregator to lead", async || {
        Ok((world.leader().await.name() != node.name()).then_some(()))
    })
    .await
    .unwrap();
    node.clear_firewall().unwrap();
    world.wait_healthy().await;
    mark_counter.assert_at_most(&world, &[]);
    world
}

async fn wait_unreachable_taints(world: &World, name: &str) {
    eventually(SOON, "both unreachable taints", async || {
        Ok((world.unreachable_taints(name).await?.len() == 2).then_some(()))
    })
    .await
    .unwrap();
}
