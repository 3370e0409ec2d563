//! A fence device that reports `Off` ends a node mark delay, and one that reports `On` does not.

use std::process::Command;
use std::time::Duration;

use kube::ResourceExt;
use serde_json::json;
use swimlet_e2e::fencing::{self, Bmcs, Kind, Workload};
use swimlet_e2e::{NAMESPACE, World, median};
use swimlet_rig::{Node, consistently};
use tokio::time::Instant;

use super::{MARKED_BY, connect};
use crate::mark_delay::wait_for_renewal;

const DELAY_S: u32 = 40;
/// How much longer a failover may take with the delay.
const SLOWER_BY_MAX: Duration = Duration::from_secs(2);

pub(crate) async fn cluster() -> World {
    let world = super::cluster().await;
    world.install_fencer().await;
    world
}

/// Each worker loses power without the delay and with it. The medians tolerate one slow trial.
pub(crate) async fn device_reports_off(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-off").await;
    let mut medians = Vec::new();
    for delay_s in [0, DELAY_S] {
        set_policy(&world, &bmcs, delay_s).await;
        let (mut moved, mut freed) = (Vec::new(), Vec::new());
        for node in world.workers() {
            let times = fail_over(
                &world,
                &bmcs,
                node,
                &format!("db-{delay_s}-{}", node.name()),
            )
            .await;
            eprintln!("delay of {delay_s} s: {times:.1?}");
            moved.push(times.pod_ready);
            freed.push(times.clients_freed);
        }
        medians.push((median(moved).unwrap(), median(freed).unwrap()));
    }
    let [(moved, freed), (moved_delayed, freed_delayed)] = medians[..] else {
        unreachable!("there are two settings");
    };
    assert!(moved_delayed <= moved + SLOWER_BY_MAX, "{medians:?}");
    assert!(freed_delayed <= freed + SLOWER_BY_MAX, "{medians:?}");
    world
}

/// A cable is out for 20 s. Neither the CLI's token nor an agent's can claim that the machine is off.
pub(crate) async fn device_reports_on(world: World) -> World {
    let (bmcs, node) = (world.start_bmcs("bmc-on").await, world.victim(0));
    set_policy(&world, &bmcs, DELAY_S).await;
    world.wait_endpoint(&node, true).await;
    let before = world.node(node.name()).await.unwrap();
    let transition = world
        .ready_condition(node.name())
        .await
        .unwrap()
        .last_transition_time;
    let stays_unchanged = async |until: Instant| {
        let is_unchanged = async || {
            let (now, ready) = (
                world.node(node.name()).await?,
                world.ready_condition(node.name()).await?,
            );
            Ok(now.spec == before.spec && ready.last_transition_time == transition)
        };
        let left = until.saturating_duration_since(Instant::now());
        consistently(left, "an unchanged Node", is_unchanged)
            .await
            .unwrap();
    };
    wait_for_renewal(&world, &node).await;
    let cut = Instant::now();
    node.link_down().unwrap();
    world.wait_endpoint(&node, false).await;
    for account in ["swimlet-viewer", "swimlet-agent"] {
        let response =
            report_power_off_as(&world, account, node.name(), &before.uid().unwrap()).await;
        assert!(response.contains(" 403 "), "{account}: {response}");
    }
    stays_unchanged(cut + Duration::from_secs(20)).await;
    node.link_up().unwrap();
    stays_unchanged(cut + MARKED_BY).await;
    assert_eq!(bmcs.take_command(node.name()), None);
    let logs = format!("-n {NAMESPACE} logs --tail=-1 -l app.kubernetes.io/component=fencer");
    let logs = world.kubectl(&logs).await;
    assert!(logs.contains("the power reading does not end"), "{logs}");
    world.wait_healthy().await;
    world
}

/// Both count from the power loss.
#[derive(Debug)]
struct FailoverTimes {
    /// Until the StatefulSet's pod was Ready on another node.
    pod_ready: Duration,
    /// Until the last client had an error or a new connection.
    clients_freed: Duration,
}

async fn fail_over(world: &World, bmcs: &Bmcs, node: &Node, name: &str) -> FailoverTimes {
    let nodes = [node.name(), world.nodes[2].name()];
    let database = Workload::create(world, Kind::StatefulSet, name, &nodes).await;
    assert_eq!(database.wait_ready(None).await.1, node.name());
    let trial = connect(world, node).await;
    let (crashed, began) = (jiff::Timestamp::now(), Instant::now());
    bmcs.switch(node, false);
    database.wait_ready(Some(node)).await;
    let pod_ready = began.elapsed();
    let clients = trial.wait_recovered().await;
    let freed = clients
        .iter()
        .map(|client| client.unblocked(crashed).unwrap());
    let delete = format!("delete statefulset {name} --wait=false");
    world.kubectl(&delete).await;
    bmcs.switch(node, true);
    world.wait_fence_completed(node).await;
    world.wait_healthy().await;
    FailoverTimes {
        pod_ready,
        clients_freed: freed.max().unwrap(),
    }
}

async fn set_policy(world: &World, bmcs: &Bmcs, delay_s: u32) {
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    let mut policy = fencing::policy(&workers, bmcs.redfish_method(0), "Enforce", "Never");
    policy["spec"]["nodeMarkDelaySeconds"] = json!(delay_s);
    let check = world.set_policy(&policy).await;
    assert_eq!(check.healthy_devices, 3, "{check:?}");
}

/// Sends the fencer's report to the leader with the token of another account, and returns the response.
async fn report_power_off_as(world: &World, account: &str, node: &str, uid: &str) -> String {
    const SEND: &str = r#"exec 3<>/dev/tcp/127.0.0.1/10273; printf %s "$0" >&3; cat <&3"#;
    let create = format!("-n {NAMESPACE} create token {account} --audience=swimlet");
    let token = world.kubectl(&create).await;
    let body = json!({"uid": uid, "age_ms": 0}).to_string();
    let request = format!(
        "POST /v1/delays/{node} HTTP/1.0\r\nswimlet-token: {}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        token.trim(),
        body.len()
    );
    let leader = world.leader().await;
    leader
        .run(Command::new("bash").args(["-c", SEND, &request]))
        .unwrap()
}
