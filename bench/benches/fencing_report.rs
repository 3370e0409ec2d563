//! How soon a StatefulSet runs again after its node crashes, with swimlet and with Kubernetes
//! alone; and whether a node that is cut off ever writes after its replacement has begun.
//!
//! `just report fencing` runs it and writes `target/reports/fencing.json`.

#![expect(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "a benchmark that cannot go on fails"
)]

use std::process::ExitCode;
use std::time::Duration;

use futures::future::{join, join_all};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use swimlet_e2e::fencing::{self, Bmcs, Kind, Workload};
use swimlet_e2e::{Mode, SOON, Setup, World, median};
use swimlet_protocol::Role;
use swimlet_report::{Limit, Run};
use swimlet_rig::{Node, eventually};
use tokio::time::{Instant, sleep};

/// Three nodes with aggregators, fencers and the replacement pods, and five workers that fail.
const NODES: usize = 8;
/// Passes over all workers in which they are cut off. The methods take turns.
const CUT_OFF_PASSES: usize = 4;
const CUT_OFF_AT_ONCE: usize = 2;
const METHODS: [&str; 2] = ["sushy-tools", "ipmi_sim"];
const KINDS: [(Kind, &str); 2] = [
    (Kind::StatefulSet, "plain"),
    (Kind::StatefulSetWithVolume, "volume"),
];
/// With the time of the API reads, the resolution of every figure.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[tokio::main]
async fn main() -> ExitCode {
    let alone = World::without_swimlet(Setup::new(3, 0)).await;
    let world = World::start(Setup::new(NODES, 1), Mode::Enforce).await;
    for world in [&alone, &world] {
        world.control_plane.install_csi_driver().await.unwrap();
    }
    world.install_fencer().await;
    let bmcs = world.start_bmcs("bmc").await;

    let victim = &alone.nodes[2];
    let stranded = deploy(&alone, victim, "alone", &KINDS).await;
    let crashed = Instant::now();
    victim.cut_power().unwrap();
    let trials = async {
        let (mut crashes, mut cut_offs) = (json!({}), Vec::new());
        for (pass, method) in METHODS.into_iter().enumerate() {
            set_method(&world, &bmcs, method).await;
            crashes[method] = crash_each(&world, &bmcs, pass).await;
        }
        for pass in 0..CUT_OFF_PASSES {
            if pass % 2 == 0 {
                world.reset_flap_damping().await;
            }
            set_method(&world, &bmcs, METHODS[pass % 2]).await;
            cut_offs.extend(cut_off_each(&world, pass).await);
        }
        (crashes, cut_offs)
    };
    let (crashes, cut_offs) = bmcs.control_power_during(world.workers(), trials).await;
    world.assert_no_member_crashed().await;

    let mut in_tree = json!({"waited_s": crashed.elapsed().as_secs()});
    for (workload, (_, name)) in stranded.iter().zip(KINDS) {
        let moved = workload.ready(Some(victim)).await.unwrap().is_some();
        let terminating = workload.pods().await.unwrap()[0]
            .metadata
            .deletion_timestamp
            .is_some();
        in_tree[name] = json!({"ready_elsewhere": moved, "old_pod_terminating": terminating});
    }
    let overlaps = cut_offs.iter().filter(|it| it.is_err()).count();
    let gaps = cut_offs.iter().flatten().copied();
    let version = world.client.apiserver_version().await.unwrap();
    let figures = json!({
        "kubernetes": version.git_version.trim_start_matches('v'),
        "kubelets": NODES,
        "crash_to_ready_elsewhere_ms": crashes,
        "in_tree": in_tree,
        "cut_off": {"trials": cut_offs.len(), "overlaps": overlaps, "gap_between_writers_ms": figure(gaps)},
    });
    Run::of_recipe("fencing", &figures).finish(&[Limit::at_most(
        format!("overlaps in {cut_offs:?}"),
        0,
        overlaps,
    )])
}

/// Starts one workload of each kind on `node`. Their replacements go to the second node.
async fn deploy(world: &World, node: &Node, label: &str, kinds: &[(Kind, &str)]) -> Vec<Workload> {
    let nodes = [node.name(), world.nodes[1].name()];
    let start = async |&(kind, name): &(Kind, &str)| {
        let name = format!("{name}-{label}-{}", node.name());
        let workload = Workload::create(world, kind, &name, &nodes).await;
        assert_eq!(workload.wait_ready(None).await.1, node.name());
        workload
    };
    join_all(kinds.iter().map(start)).await
}

/// Replaces the previous pass's workloads with new ones on every worker.
async fn deploy_all(world: &World, label: &str, kinds: &[(Kind, &str)]) -> Vec<Vec<Workload>> {
    let delete = "delete statefulsets --all --wait=false";
    world.kubectl(delete).await;
    let workers = world.workers().iter();
    let workloads = join_all(workers.map(|node| deploy(world, node, label, kinds))).await;
    world.wait_healthy().await;
    workloads
}

async fn set_method(world: &World, bmcs: &Bmcs, emulator: &str) {
    let method = if emulator == METHODS[0] {
        bmcs.redfish_method(0)
    } else {
        bmcs.ipmi_method()
    };
    let workers = Vec::from_iter(world.workers().iter().map(|it| it.name()));
    let mut policy = fencing::policy(&workers, method, "Enforce", "AfterPowerOff");
    policy["spec"]["fencing"]["maxFenced"] = json!(CUT_OFF_AT_ONCE);
    policy["spec"]["fencing"]["powerOffDelaySeconds"] = json!(2);
    world.apply(&policy).await.unwrap();
}

/// Crashes one worker after the other. Its BMC reports `Off` once all its processes are gone.
async fn crash_each(world: &World, bmcs: &Bmcs, pass: usize) -> Value {
    let workloads = deploy_all(world, &format!("crash{pass}"), &KINDS).await;
    let mut trials = Vec::new();
    for (node, workloads) in world.workers().iter().zip(workloads) {
        let crashed = Instant::now();
        bmcs.switch(node, false);
        let moved = async |workload: &Workload| {
            let is_ready = async || workload.ready(Some(node)).await.unwrap().is_some();
            time_until(crashed, is_ready).await
        };
        let is_marked =
            async || world.ready_condition(node.name()).await.unwrap().status == "Unknown";
        let marked = time_until(crashed, is_marked).await;
        let (plain, volume) = join(moved(&workloads[0]), moved(&workloads[1])).await;
        eprintln!(
            "{}: marked {marked:.1?}, Ready {plain:.1?}, with a volume {volume:.1?}",
            node.name()
        );
        trials.push([marked, plain, volume]);
        bmcs.switch(node, true);
        world.wait_fence_completed(node).await;
        wait_agent(world, node).await;
        for workload in workloads {
            workload.handover().unwrap();
        }
    }
    let column = |index: usize| figure(trials.iter().map(|trial| trial[index]));
    json!({"marked": column(0), "plain": column(1), "volume": column(2)})
}

async fn time_until(began: Instant, reached: impl AsyncFn() -> bool) -> Duration {
    while !reached().await {
        assert!(began.elapsed() < 2 * SOON, "the node was not released");
        sleep(POLL_INTERVAL).await;
    }
    began.elapsed()
}

/// Waits until the node's agent has started, so that its boot does not slow the next trial.
async fn wait_agent(world: &World, node: &Node) {
    let runs = async || world.pid(Role::Agent, node).map(Some);
    eventually(SOON, "the agent to run", runs).await.unwrap();
}

/// Pulls each worker's cable. Returns the gap between the old and the new pod's writes.
async fn cut_off_each(world: &World, pass: usize) -> Vec<anyhow::Result<Duration>> {
    let workloads = deploy_all(world, &format!("cut{pass}"), &KINDS[..1]).await;
    let trial = async |(node, workloads): (&Node, Vec<Workload>)| {
        let workload = &workloads[0];
        node.link_down().unwrap();
        let cut = workload.turns()[0].last;
        workload.wait_ready(Some(node)).await;
        let fence = world.wait_fence_completed(node).await;
        wait_agent(world, node).await;
        let (ran_on, gap) = (workload.turns()[0].last - cut, workload.handover());
        eprintln!(
            "{}: wrote for {ran_on:.1} s after the cut, gap {gap:.1?}",
            node.name()
        );
        // Otherwise the trial would show nothing.
        assert!(ran_on > 2.0 && fence.power_off_time.is_some());
        gap
    };
    let trials = stream::iter(world.workers().iter().zip(workloads)).map(trial);
    trials.buffer_unordered(CUT_OFF_AT_ONCE).collect().await
}

fn figure(times: impl Iterator<Item = Duration>) -> Value {
    let mut all: Vec<_> = times.map(|time| time.as_millis()).collect();
    all.sort_unstable();
    json!({"min": all.first(), "p50": median(&all), "max": all.last(), "all": all})
}
