//! Faults that hang some of the guest's programs. Each scenario prints who answered when, for ADR 48,
//! and checks that the fault took effect and that no pod is marked before its Node.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use swimlet_e2e::connections::App;
use swimlet_e2e::{Mode, Setup, World};
use swimlet_protocol::Role;
use swimlet_rig::{BUSYBOX_IMAGE, VirtualMachine, eventually};
use tokio::time::sleep;

use super::timeline::{Sample, Timeline};
use super::{BOOT, Leases, NAME, add_guest, booted, ready_pods, wait_pod};

/// The guest serves with busybox's `httpd` and with a Go program, both in the host network.
pub(crate) async fn cluster() -> World {
    let mut world = World::start(Setup::new(4, 0), Mode::Enforce).await;
    App::load_image(&world);
    add_guest(&mut world, Leases::Default);
    let small = json!(["/bin/busybox", "httpd", "-f"]);
    start_pod(&world, "small", BUSYBOX_IMAGE, small, "100m").await;
    start_pod(&world, "large", App::IMAGE, json!(["/apps", "a"]), "300m").await;
    world
}

async fn start_pod(world: &World, name: &str, image: &str, command: Value, cpu: &str) {
    let container = json!({"name": name, "image": image, "command": command,
        "resources": {"requests": {"cpu": cpu}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "nodeName": NAME,
        "hostNetwork": true,
        "tolerations": [{"operator": "Exists"}],
        "containers": [container],
    }});
    // A pod that is bound to an unknown Node is soon deleted.
    let is_registered = async || Ok(Some(world.ready_condition(NAME).await?));
    eventually(BOOT, "the guest's Node", is_registered)
        .await
        .unwrap();
    world.apply(&pod).await.unwrap();
}

/// Boots the guest. As on a host that has run for a while, only the pages in use remain cached.
async fn serving(world: &World) -> VirtualMachine {
    const EVICT: &str = "sync; echo 3 >/proc/sys/vm/drop_caches";
    let guest = booted(world).await;
    let all_answer = async || {
        let sample = Sample::take(guest.node().address()).await;
        ensure!(sample.replies().iter().all(|reply| reply.is_answer()));
        Ok(Some(()))
    };
    eventually(BOOT, "all programs to answer", all_answer)
        .await
        .unwrap();
    wait_pod(world, "small").await;
    wait_pod(world, "large").await;
    guest.shell(EVICT).await.unwrap();
    Timeline::record(guest.node().address(), 30).await;
    guest
}

/// Records `seconds` from the start of `fault`, and then cuts the guest's power.
async fn observe(
    world: &World,
    guest: &VirtualMachine,
    seconds: u64,
    fault: impl Future<Output = ()>,
) -> Timeline {
    let record = async { tokio::join!(Timeline::record(guest.node().address(), seconds), fault).0 };
    let timeline = tokio::select! {
        timeline = record => timeline,
        Err(error) = pods_stay_ready_until_the_node_is_not(world) => panic!("{error}"),
    };
    eprintln!("{timeline}");
    world.cut_power(guest.node());
    world.wait_ready(NAME, "Unknown", None).await;
    timeline
}

async fn pods_stay_ready_until_the_node_is_not(world: &World) -> Result<()> {
    loop {
        let pods = ready_pods(world).await?;
        if world.ready_condition(NAME).await?.status != "True" {
            return Ok(());
        }
        for name in ["small", "large"] {
            let is_ready = pods.iter().any(|pod| pod == name);
            ensure!(is_ready, "the pod {name} was marked before its Node");
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Whether the kubelet left five requests in a row unanswered. In ADR 48's trials, a hung disk
/// stopped it for 35 s or more. Which other programs stop varies.
fn kubelet_hung(Timeline(samples): &Timeline) -> bool {
    let mut gaps = samples.split(|sample| sample.kubelet.is_answer());
    gaps.any(|gap| gap.len() >= 5)
}

/// No process or thread can start. The agent reads files in other threads, and must keep them.
pub(crate) async fn no_pids(world: World) -> World {
    const LIMIT: &str = "echo 20 >/proc/sys/kernel/threads-max";
    let guest = serving(&world).await;
    // A new agent runs its proof check for two minutes, which keeps a thread busy.
    sleep(Duration::from_mins(2)).await;
    let limit = async { guest.start_shell(LIMIT).await.unwrap() };
    let Timeline(samples) = observe(&world, &guest, 60, limit).await;
    let last = samples.last().unwrap();
    assert!(!last.small_pod.is_answer(), "httpd can still fork");
    assert!(last.agent.is_answer(), "the agent has exited");
    world
}

/// No disk request completes. Meanwhile the agent of another node leaves, as in a roll-out.
pub(crate) async fn hung_disk(world: World) -> World {
    let (guest, peer) = (serving(&world).await, &world.nodes[3]);
    let hang = async {
        guest.hang_disk().await.unwrap();
        world.stop_member(Role::Agent, peer).await;
    };
    let timeline = observe(&world, &guest, 120, hang).await;
    assert!(kubelet_hung(&timeline), "the disk did not stop the kubelet");
    world.start_member(Role::Agent, peer).await;
    world
}
