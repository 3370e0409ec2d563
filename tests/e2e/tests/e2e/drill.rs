//! `kubectl swimlet drill`, beside the test's own watches and clients of the drill's Service.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Result;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde_json::Value;
use swimlet_e2e::connections::{cleaner_flags, wait_for_cleaners};
use swimlet_e2e::control_plane_loss::History;
use swimlet_e2e::{Mode, NAMESPACE, Release, SOON, Setup, World};
use swimlet_rig::{DeadConnections, Node, User, eventually};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, Lines};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const SELECTOR: &str = "app.kubernetes.io/name=swimlet-drill";
const PORT: u16 = 8080;
const TOLERANCE_S: f64 = 1.5;

/// Three control-plane nodes and a worker, with the cleaner and with kube-proxy's default pings.
pub(crate) async fn cluster() -> World {
    let mut setup = Setup::new(4, 3);
    setup.options.dead_connections = DeadConnections::LeftOpen;
    let world = World::without_swimlet(setup).await;
    world.install_with(cleaner_flags(Mode::Enforce)).await;
    wait_for_cleaners(&world).await;
    world
}

pub(crate) async fn worker(world: World) -> World {
    let victim = world.victim(0);
    let report = run_drill_and_compare(&world, &victim, &world.nodes[0]).await;
    assert_eq!(
        timeline_entry(&report, "node-mark", None)["text"],
        "swimlet marked the Node"
    );
    assert_eq!(slow_stages(&report), [""; 0]);
    world.power_on_and_rejoin(&victim).await;
    world
}

/// The drill's own connections go through the load balancer too, so some of them die with the node.
pub(crate) async fn control_plane_node(mut world: World) -> World {
    let index = server_of_two_proxies(&world).await;
    let (victim, server) = (&world.nodes[index], &world.nodes[(index + 1) % 3]);
    world.client = world.control_plane.client_at(server).await.unwrap();
    let report = run_drill_and_compare(&world, victim, server).await;
    assert!(slow_stages(&report).contains(&"new-requests"));
    assert!(report["slow"].to_string().contains("Shorten its pings"));
    world
}

/// A new user's first drill. The stage's worker has just failed, so this takes a follower's node.
pub(crate) async fn observe_mode(world: World) -> World {
    let leader = world.leader().await;
    let victim = world
        .aggregator_nodes()
        .iter()
        .rfind(|node| node.name() != leader.name());
    let report = run_drill_and_compare(&world, victim.unwrap(), &world.nodes[0]).await;
    assert_eq!(
        timeline_entry(&report, "node-mark", None)["text"],
        "Kubernetes marked the Node"
    );
    for (stage, marked) in [("would-mark", "replicas"), ("would-mark-node", "Node")] {
        let text = format!("swimlet would have marked the {marked}");
        assert_eq!(timeline_entry(&report, stage, None)["text"], text);
    }
    assert_eq!(slow_stages(&report), ["pod-mark", "open-connection"]);
    world.power_on_and_rejoin(victim.unwrap()).await;
    world.wait_healthy().await;
    world
}

/// Reconnects the four kube-proxies. Two then share an API server, and one of those survives it.
async fn server_of_two_proxies(world: &World) -> usize {
    let watches = || {
        [0, 1, 2].map(|index| {
            let begun = world
                .control_plane
                .watches_begun(&world.nodes[index])
                .unwrap();
            let of_proxies = begun
                .iter()
                .filter(|watch| watch.user == "system:kube-proxy");
            of_proxies
                .filter(|watch| watch.resource == "endpointslices")
                .count()
        })
    };
    let (before, balancer) = (watches(), world.control_plane.address().to_string());
    for node in &world.nodes {
        let mut close = std::process::Command::new("ss");
        node.run(close.args(["--kill", "--tcp", "dst", &balancer]))
            .unwrap();
    }
    let shared = async || Ok((0..3).find(|index| watches()[*index] >= before[*index] + 2));
    eventually(SOON, "the kube-proxies to reconnect", shared)
        .await
        .unwrap()
}

/// Runs a drill, cuts the power when asked to, and checks each time. `server` runs an API server.
async fn run_drill_and_compare(world: &World, victim: &Node, server: &Node) -> Value {
    let mut drill = start_drill(world, victim).await;
    let mut lines = BufReader::new(drill.stderr.take().unwrap()).lines();
    read_until(&mut lines, "Cut the power").await;

    let drill_objects = ListParams::default().labels(SELECTOR);
    let services = Api::<Service>::namespaced(world.client.clone(), NAMESPACE);
    let pods = Api::<Pod>::namespaced(world.client.clone(), NAMESPACE);
    let service = services.list(&drill_objects).await.unwrap().items.remove(0);
    let target = pods.list(&drill_objects).await.unwrap().items.remove(0);
    let servers = std::slice::from_ref(server);
    let history =
        History::of_service(world, servers, NAMESPACE, &service.name_any(), SELECTOR).await;
    let [service, target] = [
        service.spec.unwrap().cluster_ip,
        target.status.unwrap().pod_ip,
    ]
    .map(|ip| SocketAddr::new(ip.unwrap().parse().unwrap(), PORT));
    let (connected, mut running) = mpsc::channel(1);
    let mut clients = Vec::new();
    for node in world
        .nodes
        .iter()
        .filter(|node| node.name() != victim.name())
    {
        clients.push((
            node.name(),
            start_client(node, service, target, connected.clone()),
        ));
        timeout(SOON, running.recv()).await.unwrap();
    }

    world.wait_fresh_lease(victim).await;
    victim.link_down().unwrap();
    let cut = Instant::now();
    world.cut_power(victim);
    let reading = async {
        // The drill deletes its Service next, which fails requests again.
        read_until(&mut lines, "The drill").await;
        let ended = Instant::now();
        drop(running);
        read_until(&mut lines, "Removed").await;
        ended
    };
    let (ended, output) = tokio::join!(reading, drill.wait_with_output());
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(pods.list(&drill_objects).await.unwrap().items, []);
    assert_eq!(services.list(&drill_objects).await.unwrap().items, []);

    let marks = history.wait_marks(victim, cut).await;
    let marks = [
        ("node-mark", history.wait_node_mark(victim, cut).await),
        ("pod-mark", marks.pod),
        ("endpoint", marks.endpoint),
    ];
    let mut expected = Vec::from(marks.map(|(stage, time)| (stage, None, Some(time))));
    for (node, client) in clients {
        for (stage, times) in client.join().unwrap().unwrap() {
            let last = times
                .into_iter()
                .filter(|time| *time < ended - Duration::from_secs(1))
                .max();
            expected.push((stage, Some(node), last.map(|time| time - cut)));
        }
    }
    let report = serde_json::from_slice(&output.stdout).unwrap();
    assert_agreement(&report, &expected);
    report
}

pub(crate) async fn start_drill(world: &World, victim: &Node) -> Child {
    let kubeconfig = world.control_plane.kubeconfig(&User::Admin).await.unwrap();
    let mut drill = Command::new(&Release::current().program);
    drill.env_clear().env("KUBECONFIG", kubeconfig);
    drill.args(["drill", victim.name(), "-o", "json", "--timeout", "150"]);
    drill.stdout(Stdio::piped()).stderr(Stdio::piped());
    drill.kill_on_drop(true).spawn().unwrap()
}

pub(crate) async fn read_until(lines: &mut Lines<BufReader<ChildStderr>>, start: &str) {
    let mut line = String::new();
    while !line.starts_with(start) {
        line = lines.next_line().await.unwrap().expect("the drill ended");
        eprintln!("{line}");
    }
}

fn assert_agreement(report: &Value, expected: &[(&str, Option<&str>, Option<Duration>)]) {
    let mut agrees = true;
    for (stage, client, measured) in expected {
        let reported = timeline_entry(report, stage, *client)["seconds"].as_f64();
        eprintln!("{stage} {client:?}: the drill {reported:?}, the test {measured:.1?}");
        agrees &= match (reported, measured) {
            (Some(reported), Some(measured)) => {
                (reported - measured.as_secs_f64()).abs() <= TOLERANCE_S
            }
            (None, None) => *stage == "open-connection",
            _ => false,
        };
    }
    eprintln!("{:#}", report["slow"]);
    assert!(agrees, "{expected:?}: {}", report["timeline"]);
}

/// When the failed requests were sent, and when the connection to the target was closed.
type Failures = [(&'static str, Vec<Instant>); 2];

/// Runs in the node's own network until the receiver of `connected` is dropped.
fn start_client(
    node: &Node,
    service: SocketAddr,
    target: SocketAddr,
    connected: mpsc::Sender<()>,
) -> JoinHandle<Result<Failures>> {
    let client = async move {
        let mut open = TcpStream::connect(target).await?;
        connected.send(()).await?;
        let closed = async {
            tokio::select! {
                _ = open.read_u8() => vec![Instant::now()],
                () = connected.closed() => Vec::new(),
            }
        };
        let (failed, closed) = tokio::join!(failed_connects(service, &connected), closed);
        Ok([("new-requests", failed), ("open-connection", closed)])
    };
    let run = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(client)
    };
    node.in_network(run).unwrap()
}

/// No port is used twice, because the conntrack entry of a failed request still leads to the dead pod.
async fn failed_connects(service: SocketAddr, running: &mpsc::Sender<()>) -> Vec<Instant> {
    let mut requests = JoinSet::new();
    for port in (12_000..30_000).take_while(|_| !running.is_closed()) {
        let socket = TcpSocket::new_v4().unwrap();
        if socket.bind((Ipv4Addr::UNSPECIFIED, port).into()).is_err() {
            continue;
        }
        requests.spawn(async move {
            let sent = Instant::now();
            let result = timeout(Duration::from_millis(900), socket.connect(service)).await;
            (!matches!(result, Ok(Ok(_)))).then_some(sent)
        });
        sleep(Duration::from_millis(15)).await;
    }
    requests.join_all().await.into_iter().flatten().collect()
}

pub(crate) fn timeline_entry<'a>(
    report: &'a Value,
    stage: &str,
    client: Option<&str>,
) -> &'a Value {
    let mut entries = report["timeline"].as_array().unwrap().iter();
    entries
        .find(|entry| entry["stage"] == stage && entry["client"].as_str() == client)
        .expect(stage)
}

fn slow_stages(report: &Value) -> Vec<&str> {
    let slow = report["slow"].as_array().unwrap().iter();
    slow.map(|slow| slow["stage"].as_str().unwrap()).collect()
}
