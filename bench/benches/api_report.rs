//! Counts the API writes of default Leases, slow Leases and swimlet on a real control plane. It then
//! measures when a dead kubelet's node is marked, and checks that a dead agent's node is not.
//!
//! `just report api` runs it for about seven minutes and writes `target/reports/api.json`. The counts
//! come from the audit log.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a benchmark that cannot go on fails"
)]

use std::process::ExitCode;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use swimlet_e2e::{Mode, Setup, World, is_write};
use swimlet_protocol::Role;
use swimlet_report::Run;
use swimlet_rig::{AuditEvent, NodeSpec};
use tokio::time::Instant;

/// Kubelets of each kind.
const EACH: usize = 6;
/// The default `nodeLeaseDurationSeconds`, and that of slow Leases.
const LEASES: [(&str, Duration); 2] = [
    ("standard", Duration::from_secs(40)),
    ("relaxed", Duration::from_secs(200)),
];
/// The `--node-monitor-grace-period` of slow Leases.
const GRACE: Duration = Duration::from_mins(3);
/// Four renewals of a slow Lease: one each quarter of it, up to 4 % late.
const WINDOW: Duration = Duration::from_secs(204);
/// The cluster size to which the figures are scaled.
const NODES: f64 = 5_000.0;

fn main() -> ExitCode {
    let runtime = tokio::runtime::Runtime::new().expect("a tokio runtime");
    let figures = runtime.block_on(measure());
    Run::of_recipe("api", &figures).finish(&[])
}

async fn measure() -> Value {
    let specs: Vec<NodeSpec> = LEASES
        .iter()
        .flat_map(|(kind, lease)| {
            let spec =
                move |index| NodeSpec::new(&format!("{kind}-{index}")).lease_duration(*lease);
            (0..EACH).map(spec)
        })
        .collect();
    let mut setup = Setup::new(0, 0);
    setup.nodes.clone_from(&specs);
    setup.options.node_monitor_grace_period = GRACE;
    let world = World::start(setup, Mode::Enforce).await;
    let began = Timestamp::now();
    println!("measuring {} kubelets for {WINDOW:?}", specs.len());
    tokio::time::sleep(WINDOW).await;

    let audit = world.control_plane.audit().unwrap();
    let took = Timestamp::now().duration_since(began).as_secs_f64();
    let writes: Vec<_> = audit
        .iter()
        .filter(|event| event.received >= began && is_write(event))
        .collect();
    let per_second = |of: &dyn Fn(&AuditEvent) -> bool| {
        let count = writes.iter().filter(|event| of(event)).count();
        f64::from(u32::try_from(count).unwrap()) / took
    };
    let kubelets = LEASES.map(|(kind, lease)| {
        let scale = NODES / f64::from(u32::try_from(EACH).unwrap());
        let user = format!("system:node:{kind}-");
        let by = |resource: &'static str| {
            let user = user.clone();
            scale
                * per_second(&move |event| {
                    event.user.starts_with(&user) && event.resource == resource
                })
        };
        json!({
            "regime": kind,
            "lease_duration_s": lease.as_secs(),
            "lease_writes_per_s": by("leases"),
            "status_writes_per_s": by("nodes"),
        })
    });
    let ours = world.swimlet_requests(|event| event.received >= began && is_write(event));
    let swimlet = f64::from(u32::try_from(ours.len()).unwrap()) / took;
    let leases = |index: usize| kubelets[index]["lease_writes_per_s"].as_f64().unwrap();
    json!({
        "kubelets_of_each_kind": EACH,
        "watched_s": took,
        "at_5000_nodes": kubelets,
        "relaxed_of_standard": leases(1) / leases(0),
        // Independent of the cluster size: only the leading aggregator renews its Lease.
        "swimlet_writes_per_s": swimlet,
        "kubelet_killed": kubelet_killed(&world).await,
    })
}

/// Kills the kubelet on one running node, and the agent on another.
async fn kubelet_killed(world: &World) -> Value {
    let [without_kubelet, without_agent] = [3, 4].map(|index| world.nodes[index].clone());
    world.crash_member(Role::Agent, &without_agent).await;
    without_kubelet.kubelet().kill().unwrap();
    let began = Instant::now();
    let ready = loop {
        let ready = world.ready_condition(without_kubelet.name()).await;
        if let Ok(ready) = ready
            && ready.status == "Unknown"
        {
            break ready;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    json!({
        "written_after_s": began.elapsed().as_secs_f64(),
        "reason": ready.reason,
        "writes_about_the_node_whose_agent_died": world.status_writes_to(without_agent.name()),
    })
}
