//! The rule for a hung host, under faults that slow down or stall the guest's programs. Each trial prints which of
//! them answered in each second.

use std::fmt;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use serde_json::json;
use swimlet_e2e::World;
use swimlet_rig::{BUSYBOX_IMAGE, Node, VirtualMachine, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::{BOOT_DEADLINE, FILL_MEMORY, NAME, boot_and_join, wait_pod};

const LEAVES_WITHIN: Duration = Duration::from_secs(10);
/// A witness gives the kubelet this long.
const PROMPT: Duration = Duration::from_millis(800);
/// A program that takes longer counts as silent.
const TIMEOUT: Duration = Duration::from_secs(5);
const POD_PORT: u16 = 8_080;
/// The kubelet answers plain HTTP with an error, which is less work than a witness's TLS handshake.
const PROGRAMS: [(&str, u16); 3] = [
    ("pod", POD_PORT),
    ("agent", 10_272),
    ("kubelet", Node::KUBELET_PORT),
];

/// Each trial records the time from the fault, and begins with a boot.
pub(crate) async fn no_memory(world: World) -> World {
    let guest = boot_and_join(&world).await;
    world
        .deploy_web_servers(&[world.victim(1), guest.node().clone()])
        .await;
    serve(&world, POD_PORT, 0, "0").await;
    let mut hangs = 0;
    for _ in 0..3 {
        boot_and_join(&world).await;
        world.wait_endpoint(guest.node(), true).await;
        // The kubelet has started before the agent, which rules out an early mark for that long.
        sleep(Duration::from_mins(1)).await;
        let since = Timestamp::now();
        guest.start_shell(FILL_MEMORY).await.unwrap();
        let timeline = Timeline::record(&guest, 90).await;
        let marked = world.time_to_first_mark(guest.node(), since);
        let hung = timeline.first_hang(LEAVES_WITHIN);
        eprintln!(
            "{timeline}both were silent from {hung:?}, and the replica was marked after {marked:.1?}"
        );
        // The kernel decides whether the agent stalls too.
        if let Some(hung) = hung {
            assert!(marked.is_some_and(|marked| marked <= hung + LEAVES_WITHIN));
            hangs += 1;
        }
        world.cut_power(guest.node());
    }
    eprintln!("both fell silent in {hangs} of 3 trials");
    assert!(hangs > 0, "the agent never stalled with its kubelet");
    world
}

/// Three pods serve, and run busy loops. They request nearly the whole CPU, a third of it, or nothing.
pub(crate) async fn saturated_cpus(world: World) -> World {
    const LOOPS: usize = 20;
    let guest = boot_and_join(&world).await;
    world
        .deploy_web_servers(&[world.victim(1), guest.node().clone()])
        .await;
    for cpu in ["280m", "100m", "0"] {
        let since = Timestamp::now();
        let ports = POD_PORT..POD_PORT + 3;
        for port in ports.clone() {
            serve(&world, port, LOOPS, cpu).await;
        }
        for port in ports {
            wait_pod(&world, &format!("load-{port}")).await;
        }
        let timeline = Timeline::record(&guest, 300).await;
        let load = guest.shell("cat /proc/loadavg").await.unwrap();
        eprintln!("pods that request {cpu} each, with a load of {load}{timeline}");
        let last_minute: f64 = load.split(' ').next().unwrap().parse().unwrap();
        assert!(last_minute > 2.5 * LOOPS as f64, "{load}");
        let served = timeline.0.iter().filter(|[pod, ..]| pod.is_answer());
        assert!(served.count() > 0, "the pod never served");
        assert_eq!(world.time_to_first_mark(guest.node(), since), None);
        // That can take minutes.
        world.kubectl("delete pods -l app=load --wait=false").await;
        let are_gone = async || {
            sleep(Duration::from_secs(1)).await;
            let pods = world.kubectl("get pods -l app=load -o name").await;
            Ok(pods.is_empty().then_some(()))
        };
        eventually(BOOT_DEADLINE, "the pods to end", are_gone)
            .await
            .unwrap();
    }
    world
}

/// Creates a pod that serves HTTP on a port of the guest, runs that many busy loops, and requests `cpu`.
async fn serve(world: &World, port: u16, loops: usize, cpu: &str) {
    let loops = "while :; do :; done & ".repeat(loops);
    let script = format!("{loops}exec /bin/busybox httpd -f -p {port}");
    let container = json!({"name": "c", "image": BUSYBOX_IMAGE,
        "command": ["/bin/busybox", "sh", "-c", script], "resources": {"requests": {"cpu": cpu}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("load-{port}"), "labels": {"app": "load"}},
        "spec": {"nodeName": NAME, "hostNetwork": true, "terminationGracePeriodSeconds": 1, "containers": [container]}});
    world.apply(&pod).await.unwrap();
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reply {
    Prompt,
    Slow,
    /// The connection was refused or closed.
    Failed,
    Silent,
}

impl Reply {
    async fn of(address: SocketAddr) -> Self {
        let began = Instant::now();
        let first_byte = async {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n").await?;
            stream.read_u8().await
        };
        match timeout(TIMEOUT, first_byte).await {
            Ok(Ok(_)) if began.elapsed() <= PROMPT => Self::Prompt,
            Ok(Ok(_)) => Self::Slow,
            Ok(Err(error)) if error.kind() != ErrorKind::TimedOut => Self::Failed,
            _ => Self::Silent,
        }
    }

    const fn is_answer(self) -> bool {
        matches!(self, Self::Prompt | Self::Slow)
    }
}

/// The replies of [`PROGRAMS`] to the requests of each second.
struct Timeline(Vec<[Reply; 3]>);

impl Timeline {
    async fn record(guest: &VirtualMachine, seconds: u64) -> Self {
        let sample = async |second| {
            sleep(Duration::from_secs(second)).await;
            let [pod, agent, kubelet] =
                PROGRAMS.map(|(_, port)| Reply::of((guest.node().address(), port).into()));
            tokio::join!(pod, agent, kubelet).into()
        };
        Self(join_all((0..seconds).map(sample)).await)
    }

    /// When the agent and the kubelet first left all requests unanswered for that long.
    fn first_hang(&self, lasts: Duration) -> Option<Duration> {
        let hangs = |second: &[Reply; 3]| second[1..] == [Reply::Silent; 2];
        let mut windows = self.0.windows(lasts.as_secs().try_into().unwrap());
        let first = windows.position(|window| window.iter().all(hangs))?;
        Some(Duration::from_secs(first as u64))
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, ". prompt, s slow, x failed, # silent")?;
        for (row, (name, _)) in PROGRAMS.into_iter().enumerate() {
            let symbols = self.0.iter().map(|second| match second[row] {
                Reply::Prompt => '.',
                Reply::Slow => 's',
                Reply::Failed => 'x',
                Reply::Silent => '#',
            });
            writeln!(out, "{name:>7} {}", String::from_iter(symbols))?;
        }
        Ok(())
    }
}
