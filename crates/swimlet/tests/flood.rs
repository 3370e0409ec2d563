//! A flood of the members' TCP ports, which needs no credentials. Needs `setpriv` (util-linux).

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::Value;
use swimlet_fixtures::mesh::{AGGREGATORS, Mesh, address, name};
use swimlet_fixtures::wait::Poll;
use swimlet_rig::{http_get, metric};
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

const NODES: usize = 5;
/// The connections that the flood keeps open to each port. Without limits, they take over 100 MB.
const HELD: usize = 800;
const POLL: Poll = Poll::every_ms(200, Duration::from_secs(120));
const SMALLEST: &str = include_str!("../../../daemonset/components/small/agent.yaml");

async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    socket.connect(to).await
}

/// Opens connections without end, and reads no response. Counts them in `opened`.
async fn flood(from: IpAddr, target: SocketAddr, opened: watch::Sender<usize>) {
    let unfinished = |bytes| format!("GET /livez HTTP/1.1\r\nX: {}", "a".repeat(bytes));
    let unread = "GET /metrics HTTP/1.1\r\n\r\n".to_owned();
    let requests = [400_000, 30_000, 0].map(unfinished);
    let mut held = VecDeque::new();
    for request in requests.iter().chain([&unread]).cycle() {
        // Once the port is full, a trickle keeps it so, and leaves CPU time for the other tests.
        let pause_ms = if held.len() < HELD { 2 } else { 20 };
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let Ok(mut stream) = connect(from, target).await else {
            continue;
        };
        // The member may have closed it already.
        let _ = stream.write_all(request.as_bytes()).await;
        stream.set_zero_linger().unwrap();
        held.push_front(stream);
        held.truncate(HELD);
        opened.send_modify(|count| *count += 1);
    }
}

/// Probes like a kubelet, without a retry. It connects from loopback to a pod on the host's network, and
/// from the node's address to a fencer.
async fn probe(target: SocketAddr) {
    for from in [Ipv4Addr::LOCALHOST.into(), target.ip()] {
        for path in ["/livez", "/readyz"] {
            let mut stream = connect(from, target).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert!(response.starts_with("HTTP/1.1 200"), "{target}: {response}");
        }
    }
}

async fn value(target: SocketAddr, series: &str) -> f64 {
    let page = http_get(target, "/metrics").await.unwrap_or_default();
    metric(&page, series).unwrap_or_default()
}

async fn wait_until_formed(mesh: &Mesh) {
    let others = (NODES + AGGREGATORS - 1) as f64;
    for target in mesh.targets() {
        POLL.until("a member is ready and sees all others", async || {
            let ready = http_get(target, "/readyz").await.unwrap_or_default();
            ready.ends_with("ok\n")
                && value(target, "swimlet_mesh_members{state=\"alive\"}").await == others
        })
        .await;
    }
}

fn smallest_limit_kib() -> u64 {
    let manifest: Value = serde_saphyr::from_str(SMALLEST).unwrap();
    let limit = "/spec/template/spec/containers/0/resources/limits/memory";
    let limit = manifest.pointer(limit).unwrap().as_str().unwrap();
    limit.strip_suffix("Mi").unwrap().parse::<u64>().unwrap() * 1024
}

/// The memory that the kernel cannot reclaim. The rest is this unoptimised build's code.
fn anonymous_kib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let (_, rest) = status.split_once("RssAnon:").unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn flooded_members_stay_small_pass_their_probes_and_detect_a_crash() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    let mesh = Mesh::start(NODES, Path::new(env!("CARGO_BIN_EXE_swimlet"))).await;
    wait_until_formed(&mesh).await;

    let victim = NODES - 1;
    let mut targets = mesh.targets();
    targets.remove(victim);
    let (mut floods, mut counts) = (JoinSet::new(), Vec::new());
    for (index, target) in targets.iter().enumerate() {
        let (opened, count) = watch::channel(0);
        floods.spawn(flood(address(100 + index), *target, opened));
        counts.push(count);
    }
    let limit = smallest_limit_kib();
    let check_health = async || {
        for pid in mesh.pids() {
            let used = anonymous_kib(pid);
            assert!(used < limit, "a member uses {used} KiB");
        }
        for target in &targets {
            probe(*target).await;
        }
    };
    POLL.until("the flood is at its height", async || {
        check_health().await;
        counts.iter().all(|count| *count.borrow() > HELD)
    })
    .await;

    mesh.kill(victim).await;
    POLL.until("the crashed node is marked", async || {
        check_health().await;
        !mesh.written().is_empty()
    })
    .await;
    assert_eq!(mesh.written(), BTreeSet::from([name(victim)]));
    // Its peers found the crash. Silent heartbeats would have taken far longer.
    POLL.until("the verdict is counted", async || {
        let mut verdicts = 0.0;
        for target in &targets {
            verdicts += value(*target, "swimlet_decisions_total{verdict=\"Unreachable\"}").await;
        }
        verdicts > 0.0
    })
    .await;
    for target in targets {
        for reason in ["too_many_connections", "head_too_large"] {
            let series = format!("swimlet_http_refused_total{{reason=\"{reason}\"}}");
            POLL.until(&series, async || value(target, &series).await > 0.0)
                .await;
        }
    }
}
