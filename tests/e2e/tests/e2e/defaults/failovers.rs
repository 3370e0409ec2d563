//! What the default delay costs a failover and a replica's clients. Each worker fails once without a delay and once
//! with it, and the medians tolerate one slow trial.

use std::process::Command;
use std::time::Duration;

use kube::ResourceExt;
use serde_json::{Value, json};
use swimlet_e2e::connections::{Client, cut_power};
use swimlet_e2e::fencing::{self, Bmcs, Kind, Workload};
use swimlet_e2e::{NAMESPACE, World, median};
use swimlet_rig::{Node, consistently};
use tokio::time::Instant;

use super::MARKED_BY;
use crate::databases;
use crate::mark_delay::wait_for_renewal;
use crate::policies::wait_status;

/// How much the medians of equal settings can differ. Detection and a pod's start each vary by a second.
const NOISE: Duration = Duration::from_secs(2);
const LATER_WITH_POWER_ON: Duration = Duration::from_secs(35);

/// The `nodeMarkDelaySeconds` of the workers' policy.
#[derive(Clone, Copy, Debug)]
enum Delay {
    Zero,
    Default,
}

const DELAYS: [Delay; 2] = [Delay::Zero, Delay::Default];

pub(crate) async fn cluster_with_cleaner() -> World {
    databases::cluster(&[]).await
}

pub(crate) async fn cluster() -> World {
    let world = cluster_with_cleaner().await;
    world.install_fencer().await;
    world
}

/// The cleaner closes their connections without waiting for the Node's mark.
pub(crate) async fn clients_of_a_replica(world: World) -> World {
    let workload = databases::workload(&world).await;
    workload.replicate(&world, world.workers()).await;
    let mut freed = [Vec::new(), Vec::new()];
    for (delay, freed) in DELAYS.into_iter().zip(&mut freed) {
        let policy = json!({
            "apiVersion": "swimlet.dev/v1alpha1", "kind": "NodeLivenessPolicy", "metadata": {"name": "all"},
            "spec": {"nodeSelector": {}, "mode": "Enforce"},
        });
        world.apply(&delay.set_in(policy)).await.unwrap();
        wait_status(&world, "all", "selectedNodes", world.nodes.len() as u32).await;
        for node in world.workers() {
            let trial = workload.connect(&world, node.name()).await;
            let crashed = cut_power(node);
            freed.push(slowest(&trial.wait_recovered().await, crashed));
            world.power_on_and_rejoin(node).await;
            trial.healthy.assert_working().await;
        }
    }
    compare("the last client of a replica was freed", &freed, NOISE);
    world
}

/// The device's proof ends the delay, also for the clients of a pod that is no replica.
pub(crate) async fn power_is_off(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-off").await;
    let (mut moved, mut freed) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for (index, delay) in DELAYS.into_iter().enumerate() {
        set_policy(&world, &bmcs, delay, "Never").await;
        for node in world.workers() {
            let clients = databases::workload(&world).await;
            let trial = clients.connect(&world, node.name()).await;
            let mut crashed = jiff::Timestamp::MIN;
            let crash = || {
                crashed = jiff::Timestamp::now();
                bmcs.switch(node, false);
            };
            moved[index].push(fail_over(&world, node, &format!("off-{index}"), crash).await);
            freed[index].push(slowest(&trial.wait_recovered().await, crashed));
            bmcs.switch(node, true);
            world.wait_fence_completed(node).await;
            world.wait_healthy().await;
        }
    }
    compare("power off: the pod was Ready elsewhere", &moved, NOISE);
    compare("power off: the last client was freed", &freed, NOISE);
    world
}

/// A cable is out, so the fencer waits for the Node's mark before it cuts the power.
pub(crate) async fn power_is_on(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-unplugged").await;
    world.reset_flap_damping().await;
    let mut moved = [Vec::new(), Vec::new()];
    let trials = async {
        for (index, delay) in DELAYS.into_iter().enumerate() {
            set_policy(&world, &bmcs, delay, "AfterPowerOff").await;
            for node in world.workers() {
                let unplug = || node.link_down().unwrap();
                moved[index].push(fail_over(&world, node, &format!("on-{index}"), unplug).await);
                world.wait_fence_completed(node).await;
                world.wait_healthy().await;
            }
        }
    };
    bmcs.control_power_during(world.workers(), trials).await;
    let limit = LATER_WITH_POWER_ON + NOISE;
    compare("power on: the pod was Ready elsewhere", &moved, limit);
    world
}

/// A cable is out for 20 s. Neither the CLI's token nor an agent's can claim that the machine is off.
pub(crate) async fn device_reports_on(world: World) -> World {
    let (bmcs, node) = (world.start_bmcs("bmc-on").await, world.victim(0));
    set_policy(&world, &bmcs, Delay::Default, "Never").await;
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

/// Returns the time from `fail` until a StatefulSet's pod on `node` is Ready on another one.
async fn fail_over(world: &World, node: &Node, prefix: &str, fail: impl FnOnce()) -> Duration {
    let name = format!("{prefix}-{}", node.name());
    let nodes = [node.name(), world.nodes[2].name()];
    let database = Workload::create(world, Kind::StatefulSet, &name, &nodes).await;
    assert_eq!(database.wait_ready(None).await.1, node.name());
    let began = Instant::now();
    fail();
    database.wait_ready(Some(node)).await;
    let took = began.elapsed();
    let delete = format!("delete statefulset {name} --wait=false");
    world.kubectl(&delete).await;
    took
}

/// The time until the last client had an error or a new connection.
fn slowest(clients: &[Client], crashed: jiff::Timestamp) -> Duration {
    let times = clients.iter().map(|client| client.unblocked(crashed));
    times.map(Option::unwrap).max().unwrap()
}

fn compare(what: &str, times: &[Vec<Duration>; 2], later_max: Duration) {
    let [zero, default] = times.each_ref().map(|times| *median(times).unwrap());
    eprintln!("{what} after {default:.1?}, and {zero:.1?} without a delay: {times:.1?}");
    assert!(default <= zero + later_max, "{what}: {times:?}");
}

impl Delay {
    fn set_in(self, mut policy: Value) -> Value {
        if matches!(self, Self::Zero) {
            policy["spec"]["nodeMarkDelaySeconds"] = json!(0);
        }
        policy
    }
}

async fn set_policy(world: &World, bmcs: &Bmcs, delay: Delay, power_on: &str) {
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    let policy = fencing::policy(&workers, bmcs.redfish_method(0), "Enforce", power_on);
    let check = world.set_policy(&delay.set_in(policy)).await;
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
