//! A worker with its own kernel and systemd: graceful node shutdown, a kernel panic, no free
//! memory or PIDs, and the connection cleaner under AppArmor.
//!
//! A boot is expensive, so a scenario leaves the guest as its fault left it, and the next one boots it.

pub(crate) mod hangs;

use std::time::Duration;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_e2e::connections::{CLOSED_SOCKETS, cleaner_metric};
use swimlet_e2e::fencing::{self, Kind, Workload, wait_fence};
use swimlet_e2e::{MarkCounter, SOON, Setup, World, is_ready};
use swimlet_policy::Phase;
use swimlet_rig::{BUSYBOX_IMAGE, NodeSpec, VirtualMachine, eventually, http_get, metric};
use tokio::time::{Instant, sleep};

use crate::{echo, plugin, proof};

const NAME: &str = "vm";
/// A boot takes about 90 s of one core.
const BOOT_DEADLINE: Duration = Duration::from_mins(10);
/// The documented time from the end of an orderly shutdown to the mark, and the bound for a panic's first step.
const MARKED_WITHIN: Duration = Duration::from_secs(10);
/// A tmpfs leaves no room for the programs' code, and the OOM killer cannot free it. The kernel still
/// accepts connections.
const FILL_MEMORY: &str = "mount -t tmpfs -o size=100% tmpfs /mnt && cat /dev/zero >/mnt/fill";

/// Two of the documented settings of node Leases.
#[derive(Clone, Copy)]
pub(crate) enum Leases {
    Default,
    Off,
}

impl Leases {
    /// The duration of a Lease, and the controller manager's grace period.
    fn durations(self) -> [Duration; 2] {
        let seconds = match self {
            Self::Default => [40, 50],
            Self::Off => [86_400, 600],
        };
        seconds.map(Duration::from_secs)
    }
}

/// Four nodes and the virtual machine, which is still booting.
pub(crate) async fn cluster(leases: Leases) -> World {
    let [lease, grace_period] = leases.durations();
    let setup = Setup::new(4, 0).leases(lease, grace_period);
    let mut world = echo::cluster_with_cleaner(setup).await;
    let spec = NodeSpec::new(NAME).zone("zone-b").lease_duration(lease);
    let guest = world.control_plane.add_virtual_machine(&spec).unwrap();
    world.nodes.push(guest.node().clone());
    world
}

/// Powers the guest on if it is off, and waits until it is a member again.
async fn boot_and_join(world: &World) -> VirtualMachine {
    let guest = world.nodes.iter().find_map(VirtualMachine::of).unwrap();
    guest.power_on().unwrap();
    // The agent's pod stays Ready in an outage that ends before the Node's mark.
    let agent = (guest.node().address(), 10_272).into();
    let answers = async || http_get(agent, "/livez").await.map(Some);
    eventually(BOOT_DEADLINE, "the guest's agent", answers)
        .await
        .unwrap();
    wait_pod(world, "swimlet-agent-").await;
    // With a worker's share of a busy machine, an emulated kubelet is too slow for a port check.
    guest.node().reserve_cpu().unwrap();
    world.wait_healthy().await;
    guest
}

fn console_count(guest: &VirtualMachine, phrase: &str) -> usize {
    guest.qemu().unwrap().log().matches(phrase).count()
}

async fn ready_pods(world: &World) -> Result<Vec<String>> {
    let on_guest = ListParams::default().fields(&format!("spec.nodeName={NAME}"));
    let pods = Api::<Pod>::all(world.client.clone())
        .list(&on_guest)
        .await?;
    Ok(pods
        .into_iter()
        .filter(is_ready)
        .map(|pod| pod.name_any())
        .collect())
}

async fn wait_pod(world: &World, prefix: &str) {
    let what = format!("the guest's pod {prefix} to be Ready");
    let is_ready = async || {
        sleep(Duration::from_secs(1)).await;
        Ok(ready_pods(world)
            .await?
            .into_iter()
            .find(|name| name.starts_with(prefix)))
    };
    eventually(BOOT_DEADLINE, &what, is_ready).await.unwrap();
}

/// Runs busybox once in a pod on the guest. `spec` has the pod's further fields.
async fn run_pod(world: &World, name: &str, arguments: &[&str], mut spec: Value) {
    spec["nodeName"] = json!(NAME);
    spec["restartPolicy"] = json!("Never");
    spec["containers"] = json!([{"name": name, "image": BUSYBOX_IMAGE, "stdin": true,
        "command": ["/bin/busybox"], "args": arguments}]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    world.apply(&pod).await.unwrap();
    wait_pod(world, name).await;
}

/// Waits until swimlet has marked the Node and none of its pods is Ready. Returns how long that took.
async fn time_to_mark(world: &World, after: &str) -> Duration {
    let began = Instant::now();
    let reason = eventually(
        4 * SOON,
        "the guest and its pods to be marked",
        async || {
            let ready = world.ready_condition(NAME).await?;
            ensure!(ready.status == "Unknown", "{ready:?}");
            let pods = ready_pods(world).await?;
            ensure!(pods.is_empty(), "{pods:?} are Ready");
            Ok(ready.reason)
        },
    );
    let (reason, took) = (reason.await.unwrap(), began.elapsed());
    eprintln!("the virtual machine was marked {reason} {took:.1?} after {after}");
    assert_ne!(reason, "NodeStatusUnknown", "Kubernetes was faster");
    took
}

/// Runs `systemctl poweroff`, and waits for the kubelet to announce the shutdown.
async fn shut_down(world: &World, guest: &VirtualMachine) {
    guest.start_shell("systemctl poweroff").await.unwrap();
    let message = world.wait_ready(NAME, "False", None).await.message.unwrap();
    assert!(message.contains("node is shutting down"), "{message}");
}

/// Runs `fault`, and waits until the guest's kernel has printed `phrase` once more.
async fn run_until_console_prints(
    guest: &VirtualMachine,
    phrase: &str,
    fault: impl Future<Output = ()>,
) {
    let count = || console_count(guest, phrase);
    let before = count();
    fault.await;
    let is_printed = async || Ok((count() > before).then_some(()));
    eventually(4 * SOON, phrase, is_printed).await.unwrap();
}

pub(crate) async fn poweroff(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let guest = boot_and_join(&world).await;
    shut_down(&world, &guest).await;
    guest.qemu().unwrap().wait(4 * SOON).await.unwrap();
    assert!(time_to_mark(&world, "it powered off").await <= MARKED_WITHIN);
    marks.assert_at_most(&world, &[(NAME, 1)]);
    world
}

/// A cordoned node reboots under a Job, as in Rancher's upgrades. The kubelet has its defaults, and the
/// address goes before the agent can leave. So only the cordon announces the reboot.
pub(crate) async fn reboot_keeps_power(world: World) -> World {
    const DEFAULTS: &str =
        "sed -i 's/[36]0s/0s/g' /guest/kubelet.d/node.conf && systemctl restart kubelet";
    const REBOOT: &str = "ip address flush dev eth0; systemctl reboot";
    let guest = boot_and_join(&world).await;
    guest.shell(DEFAULTS).await.unwrap();
    world.install_fencer().await;
    let bmcs = world.start_bmcs("bmc").await;
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    let mut policy = fencing::policy(&workers, bmcs.redfish_method(0), "Enforce", "Never");
    // A fence begins only if the Node is marked before the guest's kernel answers again.
    policy["spec"]["nodeMarkDelaySeconds"] = json!(0);
    world.set_policy(&policy).await;
    Workload::create(&world, Kind::Job, "upgrade", &[NAME]).await;
    wait_pod(&world, "upgrade-").await;
    world.kubectl("cordon vm").await;

    let reboot = async { guest.start_shell(REBOOT).await.unwrap() };
    run_until_console_prints(&guest, "reboot: Restarting system", reboot).await;
    wait_fence(&world.client, NAME, Phase::Pending, "PlannedPowerOffDelay").await;
    let peer = (world.nodes[0].address(), 10_272).into();
    let metrics = http_get(peer, "/metrics").await.unwrap();
    let left = metric(&metrics, r#"swimlet_mesh_members{state="left"}"#).unwrap();
    assert_eq!(left as usize, 0, "the agent announced the reboot");
    boot_and_join(&world).await;
    wait_fence(&world.client, NAME, Phase::Aborted, "NodeAlive").await;
    assert_eq!(bmcs.take_command(NAME), None);
    world
}

/// The power goes after the agent has left, while the kubelet still waits for another critical pod.
pub(crate) async fn power_loss_during_shutdown(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let guest = boot_and_join(&world).await;
    // As PID 1, `sleep` ignores SIGTERM.
    let critical = json!({"priorityClassName": "system-node-critical"});
    run_pod(&world, "slow", &["sleep", "1d"], critical).await;
    shut_down(&world, &guest).await;
    let agent = (guest.node().address(), 10_272).into();
    let only_the_slow_pod = eventually(SOON, "only the slow pod to be left", async || {
        ensure!(http_get(agent, "/livez").await.is_err(), "the agent runs");
        let pods = ready_pods(&world).await?;
        ensure!(pods == ["slow"], "{pods:?} are Ready");
        Ok(Some(()))
    });
    only_the_slow_pod.await.unwrap();
    marks.assert_at_most(&world, &[]);
    world.cut_power(guest.node());
    assert!(time_to_mark(&world, "a power loss during its shutdown").await <= MARKED_WITHIN);
    marks.assert_at_most(&world, &[(NAME, 1)]);
    world
}

/// The kubelet has set `kernel.panic`, so the guest reboots by itself. The cleaner's pod serves as its replica.
pub(crate) async fn kernel_panic(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let guest = boot_and_join(&world).await;
    wait_pod(&world, "swimlet-connection-cleaner-").await;
    let cleaners = "-n swimlet-system pods -l app.kubernetes.io/component=connection-cleaner";
    let annotate = format!("annotate {cleaners} swimlet.dev/wait-for-node=false");
    world.kubectl(&annotate).await;
    let began = Timestamp::now();
    let crash = async {
        guest
            .start_shell("echo c >/proc/sysrq-trigger")
            .await
            .unwrap()
    };
    run_until_console_prints(&guest, "Kernel panic", crash).await;
    let panicked = Timestamp::now();
    let marked = world.wait_replica_marked(guest.node(), began).await;
    let took = marked.duration_since(panicked).as_secs_f64();
    eprintln!("the virtual machine's replica was marked {took:.1} s after a kernel panic");
    assert!(took <= MARKED_WITHIN.as_secs_f64());
    boot_and_join(&world).await;
    marks.assert_at_most(&world, &[(NAME, 1)]);
    world
}

/// The guest is unusable afterwards.
pub(crate) async fn out_of_memory(world: World) -> World {
    let guest = boot_and_join(&world).await;
    proof::wait_all_passing(&world).await;
    let marks = MarkCounter::start(&world);
    guest.start_shell(FILL_MEMORY).await.unwrap();
    assert!(time_to_mark(&world, "its memory began to fill").await <= Duration::from_secs(85));
    // The kernel decides whether the agent stalls too. One that still runs reports its kubelet.
    let explained = eventually(SOON, "explain to name the cause", async || {
        let output = plugin::admin_output(&world, &["explain", NAME]).await;
        assert!(!output.contains("check the firewalls"), "{output}");
        let causes = [
            "seems to hang",
            "agent reports that both kubelet ports fail",
        ];
        ensure!(
            causes.iter().any(|cause| output.contains(cause)),
            "{output}"
        );
        Ok(Some(()))
    });
    explained.await.unwrap();
    marks.assert_at_most(&world, &[(NAME, 1)]);
    world
}

/// No process or thread can start. The agent reads files in other threads, and must keep them. The guest is
/// unusable afterwards.
pub(crate) async fn no_pids(world: World) -> World {
    const LIMIT: &str = "echo 20 >/proc/sys/kernel/threads-max";
    let guest = boot_and_join(&world).await;
    // A new agent runs its proof check for two minutes, which keeps a thread busy.
    sleep(Duration::from_mins(2)).await;
    guest.start_shell(LIMIT).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let shell = guest.shell("true").await;
    assert!(shell.is_err(), "the guest can still fork");
    let agent = (guest.node().address(), 10_272).into();
    let answers = async || http_get(agent, "/livez").await.map(Some);
    eventually(SOON, "the agent to answer", answers)
        .await
        .unwrap();
    world
}

/// Two pods on the guest wait for data from other nodes, one of which loses power.
pub(crate) async fn connection_cleaner(world: World) -> World {
    const CONFINED: &str = "test -e /sys/fs/cgroup/cgroup.controllers && \
        for pid in $(pidof swimlet); do cat /proc/$pid/attr/current; done";
    let guest = boot_and_join(&world).await;
    echo::install(&world).await;
    wait_pod(&world, "swimlet-connection-cleaner-").await;
    let profiles = guest.shell(CONFINED).await.unwrap();
    assert_eq!(profiles, "cri-containerd.apparmor.d (enforce)\n".repeat(2));

    let (live, dead, port) = (&world.nodes[2], &world.nodes[3], echo::PORT.to_string());
    for (name, server) in [("to-live", live), ("to-dead", dead)] {
        let address = echo::address(&world, server).await.ip().to_string();
        run_pod(&world, name, &["nc", &address, &port], json!({})).await;
    }
    world.cut_power(dead);
    let closed = eventually(
        2 * SOON,
        "the cleaner to close one connection",
        async || {
            sleep(Duration::from_secs(1)).await;
            let mut clients = ready_pods(&world).await?;
            clients.retain(|name| name.starts_with("to-"));
            ensure!(clients == ["to-live"], "{clients:?} are connected");
            let closed = cleaner_metric(guest.node(), CLOSED_SOCKETS).await?;
            ensure!(closed == 1.0, "{CLOSED_SOCKETS} is {closed}");
            Ok(Some(()))
        },
    );
    closed.await.unwrap();
    world.power_on_and_rejoin(dead).await;
    world
}
