//! Faults of the pod network, found by the probe DaemonSet. The times are printed, not asserted.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use swimlet_e2e::connections::cleaner_flags;
use swimlet_e2e::{Mode, NAMESPACE, Setup, World};
use swimlet_rig::{Node, consistently, eventually};
use tokio::time::{Instant, sleep};

use crate::defaults::MARKED_BY;

const CONDITION: &str = "PodNetworkUnhealthy";
const PROBES: &str = "daemonset/swimlet-network-probe";
const DEADLINE: Duration = Duration::from_secs(240);

/// Six nodes. The pod network of the last one is broken before its probe first starts. It has
/// the connection cleaner too, whose short test shares this cluster.
pub(crate) async fn cluster() -> World {
    let world = World::without_swimlet(Setup::new(6, 1)).await;
    // The CNI plugin would turn IP forwarding on again when it adds the probe's pod.
    drop_forwarded(&world.victim(0), "");
    let mut flags = cleaner_flags(Mode::Enforce);
    flags.push("--set=podNetwork.enabled=true".to_owned());
    world.install_with(flags).await;
    world
}

/// The same, once the last node's pod network works.
pub(crate) async fn healthy_cluster() -> World {
    never_worked(cluster().await).await
}

/// Its probe can enrol and report only through the agent.
pub(crate) async fn never_worked(world: World) -> World {
    let node = world.victim(0);
    wait_single_finding(&world, "Unreachable", &[&node]).await;
    wait_condition(&world, &node, "True", "Unreachable").await;
    eventually(DEADLINE, "all probes to report", async || {
        let network = network_report(&world).await?;
        ensure!(network["reporting"] == 6, "{network}");
        ensure!(network["relayed"] == json!([node.name()]), "{network}");
        Ok(Some(()))
    })
    .await
    .unwrap();
    node.clear_firewall().unwrap();
    wait_condition(&world, &node, "False", "Healthy").await;
    world
}

pub(crate) async fn forwarding_off(world: World) -> World {
    let node = world.victim(1);
    let before = world.marking_writes().len();
    set_forwarding(&node, false);
    wait_condition(&world, &node, "True", "Unreachable").await;
    world.wait_event("Node", node.name(), CONDITION).await;
    wait_single_finding(&world, "Unreachable", &[&node]).await;
    let explained = plugin_output(&world, &["explain", node.name()]).await;
    assert!(explained.contains("Unreachable for"), "{explained}");
    let doctor = plugin_output(&world, &["doctor"]).await;
    assert!(doctor.contains(node.name()), "{doctor}");

    set_forwarding(&node, true);
    wait_condition(&world, &node, "False", "Healthy").await;
    // The two patches of the condition are all that swimlet wrote.
    assert_eq!(world.marking_writes().len() - before, 2);
    assert_eq!(world.status_writes_to(node.name()), 2);
    assert_eq!(
        world.ready_condition(node.name()).await.unwrap().status,
        "True"
    );
    world
}

pub(crate) async fn missing_route(world: World) -> World {
    let (from, to) = (world.victim(2), world.victim(1));
    let before = world.marking_writes().len();
    let route = format!("{} via {}", pod_subnet(to.address()), to.address());
    run(&from, &format!("ip route delete {route}"));
    wait_single_finding(&world, "NoDirectPath", &[&from, &to]).await;
    run(&from, &format!("ip route add {route}"));
    wait_findings(&world, &json!([])).await;
    assert_eq!(world.marking_writes().len(), before);
    world
}

pub(crate) async fn mtu_black_hole(world: World) -> World {
    let node = world.victim(2);
    drop_forwarded(&node, "meta length > 1400 ");
    wait_condition(&world, &node, "True", "MtuBlackHole").await;
    wait_single_finding(&world, "MtuBlackHole", &[&node]).await;
    node.clear_firewall().unwrap();
    wait_condition(&world, &node, "False", "Healthy").await;
    world
}

/// Neither a rollout under packet loss nor a dead host is a fault of the pod network.
pub(crate) async fn rollout_and_dead_host(world: World) -> World {
    churn(&world, Duration::ZERO).await;
    let dead = world.victim(0);
    world.wait_fresh_lease(&dead).await;
    world.cut_power(&dead);
    // Before the Node's mark and after it.
    let watched_for = MARKED_BY + Duration::from_secs(25);
    consistently(watched_for, "no finding", async || {
        Ok(network_report(&world).await?["findings"] == json!([]))
    })
    .await
    .unwrap();
    world.wait_marked(dead.name()).await;
    let conditions = world
        .node(dead.name())
        .await
        .unwrap()
        .status
        .unwrap()
        .conditions;
    assert!(
        !conditions
            .unwrap()
            .iter()
            .any(|condition| condition.type_ == CONDITION && condition.status == "True")
    );
    world.power_on_and_rejoin(&dead).await;
    world
}

/// The same churn for `SWIMLET_SOAK_MINUTES`, 60 by default.
pub(crate) async fn soak(world: World) -> World {
    let minutes =
        std::env::var("SWIMLET_SOAK_MINUTES").map_or(60, |minutes| minutes.parse().unwrap());
    churn(&world, Duration::from_mins(minutes)).await;
    world
}

/// Rolls the probes out, at least once, while 5% of forwarded packets are lost.
async fn churn(world: &World, duration: Duration) {
    let raised = async || {
        let log = world
            .log(swimlet_protocol::Role::Aggregator, &world.leader().await)
            .await;
        log.matches("pod-network fault:").count()
    };
    let (before, began) = (raised().await, Instant::now());
    for node in &world.nodes {
        drop_forwarded(node, "iifname eth0 numgen random mod 100 < 5 ");
    }
    loop {
        world
            .kubectl(&["-n", NAMESPACE, "rollout", "restart", PROBES])
            .await;
        world.wait_rollout(PROBES, DEADLINE).await;
        sleep(duration.min(Duration::from_secs(120))).await;
        if began.elapsed() >= duration {
            break;
        }
    }
    world
        .nodes
        .iter()
        .for_each(|node| node.clear_firewall().unwrap());
    assert_eq!(raised().await, before);
}

fn run(node: &Node, command: &str) {
    let (program, arguments) = command.split_once(' ').unwrap();
    node.run(Command::new(program).args(arguments.split(' ')))
        .unwrap();
}

/// Drops the matching pod traffic until the node is healed.
fn drop_forwarded(node: &Node, matching: &str) {
    let chain = "add chain inet rig forward { type filter hook forward priority 0; }";
    let rule = format!("add rule inet rig forward {matching}drop");
    run(node, &format!("nft add table inet rig; {chain}; {rule}"));
}

fn set_forwarding(node: &Node, is_on: bool) {
    let value = u8::from(is_on).to_string();
    let write = move || Ok(std::fs::write("/proc/sys/net/ipv4/ip_forward", value)?);
    node.in_network(write).unwrap().join().unwrap().unwrap();
}

fn pod_subnet(host: Ipv4Addr) -> String {
    format!("10.244.{}.0/24", host.octets()[3])
}

async fn plugin_output(world: &World, arguments: &[&str]) -> String {
    let output = world.plugin(arguments).await.output().await.unwrap();
    String::from_utf8(output.stdout).unwrap()
}

async fn network_report(world: &World) -> anyhow::Result<Value> {
    let report = plugin_output(world, &["network", "-o", "json"]).await;
    Ok(serde_json::from_str::<Value>(&report)?["pod_network"].take())
}

/// Waits until `kubectl swimlet network` shows exactly one finding.
async fn wait_single_finding(world: &World, kind: &str, nodes: &[&Node]) {
    let names: Vec<_> = nodes.iter().map(|node| node.name()).collect();
    wait_findings(world, &json!([[kind, names]])).await;
}

async fn wait_findings(world: &World, expected: &Value) {
    let (began, what) = (Instant::now(), format!("the findings {expected}"));
    eventually(DEADLINE, &what, async || {
        sleep(Duration::from_secs(1)).await;
        let network = network_report(world).await?;
        let findings = network["findings"].as_array().map(|findings| {
            let findings = findings
                .iter()
                .map(|finding| json!([finding["kind"], finding["nodes"]]));
            findings.collect::<Value>()
        });
        ensure!(findings.as_ref() == Some(expected), "{network}");
        Ok(Some(()))
    })
    .await
    .unwrap();
    eprintln!("{:>6.1} s until {what}", began.elapsed().as_secs_f64());
}

async fn wait_condition(world: &World, node: &Node, status: &str, reason: &str) {
    let began = Instant::now();
    let what = format!("{CONDITION}={status} ({reason}) on {}", node.name());
    eventually(DEADLINE, &what, async || {
        let conditions = world
            .node(node.name())
            .await?
            .status
            .and_then(|status| status.conditions);
        let mut own = conditions
            .into_iter()
            .flatten()
            .filter(|condition| condition.type_ == CONDITION);
        Ok(own.find(|condition| {
            condition.status == status && condition.reason.as_deref() == Some(reason)
        }))
    })
    .await
    .unwrap();
    eprintln!("{:>6.1} s until {what}", began.elapsed().as_secs_f64());
}
