//! Tests the test cluster with nodes. Needs root and the packages that `tests/setup` installs.
#![expect(
    clippy::panic,
    clippy::unwrap_used,
    reason = "the helpers of a test fail as the test does, by panicking"
)]

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::TokenReview;
use k8s_openapi::api::core::v1::{Node as ApiNode, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;
use swimlet_rig::{
    BUSYBOX_IMAGE, ControlPlane, Direction, Host, Node, NodeSpec, Options, User, eventually,
};
use temp_dir::TempDir;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Far more than anything here takes on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// A port counts as silent after this time. A live one on this machine answers within a millisecond.
const SILENCE: Duration = Duration::from_secs(2);

/// The result of a connection attempt to a TCP port.
#[derive(Debug, PartialEq, Eq)]
enum Port {
    Accepts,
    Refuses,
    Silent,
}

async fn port(address: Ipv4Addr, port: u16) -> Port {
    let address = SocketAddr::from((address, port));
    match timeout(SILENCE, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Port::Accepts,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => Port::Refuses,
        // The neighbour cannot be resolved any more: no packet came back.
        Ok(Err(_)) | Err(_) => Port::Silent,
    }
}

/// Waits for the port to be in this state. On a busy machine, a single attempt may time out.
async fn wait_port(address: Ipv4Addr, number: u16, wanted: Port) {
    let what = format!("port {number} of {address}: {wanted:?}");
    eventually(DEADLINE, &what, async || {
        let seen = port(address, number).await;
        anyhow::ensure!(seen == wanted, "{seen:?}");
        Ok(Some(()))
    })
    .await
    .unwrap();
}

async fn two_nodes() -> (ControlPlane, Vec<Node>) {
    let control_plane = ControlPlane::start(Options::namespaces()).await.unwrap();
    let specs = [NodeSpec::new("a").zone("z1"), NodeSpec::new("b").zone("z2")];
    let nodes = control_plane.add_nodes(&specs).await.unwrap();
    (control_plane, nodes)
}

/// The HTTP status of the kubelet's `/healthz` for an anonymous client that does not check its certificate, like
/// an agent.
async fn anonymous_healthz(node: &Node) -> u16 {
    let url = format!("https://{}:{}", node.address(), Node::KUBELET_PORT);
    let mut config = kube::Config::new(url.parse().unwrap());
    config.accept_invalid_certs = true;
    config.default_retry = false;
    let client = Client::try_from(config).unwrap();
    let request = http::Request::get("/healthz").body(Vec::new()).unwrap();
    match client.request_text(request).await {
        Err(kube::Error::Api(status)) => status.code,
        other => panic!("unexpected answer: {other:?}"),
    }
}

/// The first line that the health check on the node's own loopback answers.
fn loopback_healthz(node: &Node) -> String {
    let port = Node::HEALTHZ_PORT;
    let script = format!(
        "exec 3<>/dev/tcp/127.0.0.1/{port}; printf 'GET /healthz HTTP/1.0\\r\\n\\r\\n' >&3; head -n 1 <&3"
    );
    node.run(Command::new("bash").args(["-c", &script]))
        .unwrap()
}

/// Whether a packet of `host` reaches `target` and an answer comes back within
/// a second: nothing listens there, so the answer is an RST.
fn reaches(host: &Host, target: &Host) -> bool {
    user_reaches(0, host, target)
}

/// The same for a process of the user `uid`.
fn user_reaches(uid: u32, host: &Host, target: &Host) -> bool {
    let script = format!(
        "timeout 1 bash -c 'exec 3<>/dev/tcp/{}/9' 2>&1 | grep -q refused",
        target.address()
    );
    let mut command = Command::new("setpriv");
    command.args([&format!("--reuid={uid}"), "bash", "-c", &script]);
    host.run(&command).is_ok()
}

/// Whether UDP of the test reaches `target`: nothing listens there, so the
/// answer is an ICMP "port unreachable".
fn udp_reaches(target: &Host) -> bool {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect((target.address(), 9)).unwrap();
    socket.set_read_timeout(Some(SILENCE)).unwrap();
    socket.send(b"?").unwrap();
    let error = socket.recv(&mut [0; 1]).unwrap_err();
    error.kind() == std::io::ErrorKind::ConnectionRefused
}

async fn wait_reachable_by_udp(target: &Host) {
    eventually(DEADLINE, "UDP to pass", async || {
        Ok(udp_reaches(target).then_some(()))
    })
    .await
    .unwrap();
}

/// Waits for [`reaches`], because a link takes a moment to come up.
async fn wait_reachable(host: &Host, target: &Host) {
    let what = format!("{} to reach {}", host.name(), target.name());
    eventually(DEADLINE, &what, async || {
        Ok(reaches(host, target).then_some(()))
    })
    .await
    .unwrap();
}

async fn make_service(client: &Client) {
    let services: Api<Service> = Api::namespaced(client.clone(), "default");
    let service = json!({
        "metadata": { "name": "web" },
        "spec": { "selector": { "app": "web" }, "ports": [{ "port": 80 }] },
    });
    let service = serde_json::from_value(service).unwrap();
    services
        .create(&PostParams::default(), &service)
        .await
        .unwrap();
}

async fn make_pod(client: &Client, node: &str) {
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let pod = json!({
        "metadata": { "name": format!("web-{node}"), "labels": { "app": "web" } },
        "spec": {
            "nodeName": node,
            "serviceAccountName": "default",
            "containers": [{ "name": "web", "image": BUSYBOX_IMAGE, "command": ["/bin/busybox", "httpd", "-f"] }],
        },
    });
    let pod = serde_json::from_value(pod).unwrap();
    // It is refused until the controller manager has made the ServiceAccount.
    let create = async || Ok(Some(pods.create(&PostParams::default(), &pod).await?));
    eventually(DEADLINE, "the pod", create).await.unwrap();
}

/// The nodes of the Service's ready endpoints.
async fn ready_endpoints(client: &Client) -> anyhow::Result<Vec<String>> {
    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), "default");
    let of_web = ListParams::default().labels("kubernetes.io/service-name=web");
    let mut nodes: Vec<_> = slices
        .list(&of_web)
        .await?
        .into_iter()
        .flat_map(|slice| slice.endpoints)
        .filter(|endpoint| {
            endpoint
                .conditions
                .as_ref()
                .is_some_and(|c| c.ready == Some(true))
        })
        .filter_map(|endpoint| endpoint.node_name)
        .collect();
    nodes.sort();
    Ok(nodes)
}

/// The nodes behave like real ones: each has its own address, and a kubelet with TLS, authentication and a local
/// health check. Pods become Ready and reach their Service.
#[tokio::test]
async fn nodes_run_pods_behind_a_service() {
    let (control_plane, nodes) = two_nodes().await;
    let client = control_plane.client(&User::Admin).await.unwrap();
    let api: Api<ApiNode> = Api::all(client.clone());
    for (node, zone) in nodes.iter().zip(["z1", "z2"]) {
        let seen = api.get(node.name()).await.unwrap();
        let labels = seen.metadata.labels.unwrap();
        assert_eq!(labels["topology.kubernetes.io/zone"], zone);
        let status = seen.status.unwrap();
        let addresses = status.addresses.unwrap();
        let internal = addresses.iter().find(|a| a.type_ == "InternalIP").unwrap();
        assert_eq!(internal.address, node.address().to_string());
        let endpoints = status.daemon_endpoints.unwrap();
        assert_eq!(endpoints.kubelet_endpoint.unwrap().port, 10250);

        assert_eq!(anonymous_healthz(node).await, 401);
        assert_eq!(loopback_healthz(node).trim(), "HTTP/1.0 200 OK");
    }

    make_service(&client).await;
    for node in &nodes {
        make_pod(&client, node.name()).await;
    }
    let both = eventually(DEADLINE, "both pods to be endpoints", async || {
        let nodes = ready_endpoints(&client).await?;
        Ok((nodes.len() == 2).then_some(nodes))
    });
    assert_eq!(both.await.unwrap(), ["a", "b"]);

    wait_service_reachable(&control_plane).await;

    // Enrolment relies on this: a pod's token names the pod's node.
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let pod = pods.get("web-a").await.unwrap();
    let token = control_plane
        .token("default", "default", &["swimlet"], Some(&pod))
        .await
        .unwrap();
    let review = json!({
        "metadata": {},
        "spec": { "token": token, "audiences": ["swimlet"] },
    });
    let reviews: Api<TokenReview> = Api::all(client);
    let review = serde_json::from_value(review).unwrap();
    let review = reviews
        .create(&PostParams::default(), &review)
        .await
        .unwrap();
    let extra = review.status.unwrap().user.unwrap().extra.unwrap();
    assert_eq!(extra["authentication.kubernetes.io/node-name"], ["a"]);
}

/// From a pod, through CoreDNS and kube-proxy.
async fn wait_service_reachable(control_plane: &ControlPlane) {
    let script = r#"
        address=$(busybox nslookup -type=a web.default.svc.cluster.local | busybox awk 'named { print $2; exit } /^Name/ { named = 1 }')
        printf 'GET / HTTP/1.0\r\n\r\n' | busybox nc -w 2 "$address" 80
    "#;
    let exec = ["exec", "web-a", "--", "/bin/busybox", "sh", "-c", script];
    eventually(DEADLINE, "the Service to answer by name", async || {
        Ok(control_plane
            .try_kubectl(&exec)
            .await?
            .starts_with("HTTP/")
            .then_some(()))
    })
    .await
    .unwrap();
}

/// swimlet relies on this distinction: a dead host does not respond, a live host whose kubelet died sends RST,
/// and a frozen kubelet still accepts connections.
#[tokio::test]
async fn a_dead_host_is_silent_and_a_live_one_refuses_connections() {
    let (control_plane, nodes) = two_nodes().await;
    let [a, b] = &nodes[..] else {
        unreachable!("two nodes were made")
    };
    let kubelet = Node::KUBELET_PORT;
    wait_port(a.address(), kubelet, Port::Accepts).await;

    a.kubelet().freeze().unwrap();
    wait_port(a.address(), kubelet, Port::Accepts).await;
    a.kubelet().kill().unwrap();
    wait_port(a.address(), kubelet, Port::Refuses).await;
    a.restart_kubelet().unwrap();
    wait_port(a.address(), kubelet, Port::Accepts).await;

    b.freeze();
    wait_port(b.address(), kubelet, Port::Accepts).await;
    assert!(timeout(SILENCE, anonymous_healthz(b)).await.is_err());
    b.thaw();
    assert_eq!(anonymous_healthz(b).await, 401);

    b.suspend().unwrap();
    assert_eq!(port(b.address(), kubelet).await, Port::Silent);
    assert!(b.kubelet().is_running());
    b.resume().unwrap();
    wait_port(b.address(), kubelet, Port::Accepts).await;

    let sleeper = b
        .spawn("sleeper", Command::new("sleep").arg("1000"))
        .unwrap();
    b.cut_power().unwrap();
    assert!(!sleeper.is_running());
    assert!(!b.kubelet().is_running());
    assert_eq!(port(b.address(), kubelet).await, Port::Silent);
    assert_controllers_taint(&control_plane, b).await;

    b.power_on().unwrap();
    wait_port(b.address(), kubelet, Port::Accepts).await;
    let before = b.kubelet();
    b.reboot().await.unwrap();
    assert!(!before.is_running());
    wait_port(b.address(), kubelet, Port::Accepts).await;
}

/// Checks that the controllers run: a node with `Ready=Unknown` is tainted.
async fn assert_controllers_taint(control_plane: &ControlPlane, node: &Node) {
    let nodes: Api<ApiNode> = Api::all(control_plane.client(&User::Admin).await.unwrap());
    let unknown = Patch::Strategic(json!({
        "status": { "conditions": [{ "type": "Ready", "status": "Unknown", "reason": "Test" }] },
    }));
    let params = PatchParams::default();
    nodes
        .patch_status(node.name(), &params, &unknown)
        .await
        .unwrap();
    eventually(DEADLINE, "the unreachable:NoExecute taint", async || {
        let taints = nodes
            .get(node.name())
            .await?
            .spec
            .and_then(|spec| spec.taints);
        let found = taints.unwrap_or_default().into_iter().any(|taint| {
            taint.key == "node.kubernetes.io/unreachable" && taint.effect == "NoExecute"
        });
        Ok(found.then_some(()))
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn each_network_fault_takes_effect_and_can_be_undone() {
    let control_plane = ControlPlane::start(Options::namespaces()).await.unwrap();
    let hosts = ["a", "b"].map(|name| control_plane.add_host(name).unwrap());
    let [a, b] = &hosts;
    let switch = control_plane.host();
    wait_reachable(a, b).await;
    wait_reachable(switch, b).await;

    b.block_peers(&[a.address()]).unwrap();
    assert!(!reaches(a, b));
    wait_reachable(switch, b).await;
    b.clear_firewall().unwrap();
    wait_reachable(a, b).await;

    a.block_root_from((b.address(), 9).into()).unwrap();
    assert!(!reaches(a, b));
    let other_user = async || Ok(user_reaches(65_532, a, b).then_some(()));
    eventually(DEADLINE, "another user to pass", other_user)
        .await
        .unwrap();
    a.clear_firewall().unwrap();
    wait_reachable(a, b).await;

    for direction in [Direction::In, Direction::Out] {
        b.drop_all_packets(direction).unwrap();
        assert!(!reaches(a, b), "{direction:?}");
        b.clear_firewall().unwrap();
        wait_reachable(a, b).await;
    }

    b.block_tcp(9).unwrap();
    assert!(!reaches(a, b));
    b.clear_firewall().unwrap();
    wait_reachable(a, b).await;

    b.reject_tcp(9).unwrap();
    wait_reachable(a, b).await;
    b.clear_firewall().unwrap();

    wait_reachable_by_udp(b).await;
    b.block_udp(9).unwrap();
    assert!(!udp_reaches(b));
    b.clear_firewall().unwrap();
    wait_reachable_by_udp(b).await;

    b.link_down().unwrap();
    assert!(!reaches(a, b));
    b.link_up().unwrap();
    wait_reachable(a, b).await;
}

/// On a saturated machine, workers cannot starve the control plane, and a slow API server keeps its connections.
#[tokio::test]
async fn the_only_api_server_has_priority_and_may_stall() {
    /// Longer than three failed health checks.
    const STALL: Duration = Duration::from_secs(12);
    /// A node's own cgroup is its root.
    const WEIGHT: &str =
        "cd /sys/fs/cgroup; cat cpu.weight || cat cpu/cpu.shares || cat cpu,cpuacct/cpu.shares";
    let mut options = Options::namespaces();
    options.control_plane_nodes = vec![NodeSpec::new("a")];
    let control_plane = ControlPlane::start(options).await.unwrap();
    let worker = control_plane.add_node(&NodeSpec::new("b")).await.unwrap();
    let weight = |node: &Node| -> u32 {
        let weight = node.run(Command::new("sh").args(["-c", WEIGHT])).unwrap();
        weight.trim().parse().unwrap()
    };
    assert!(weight(&control_plane.nodes()[0]) >= 4 * weight(&worker));

    let nodes: Api<ApiNode> = Api::all(control_plane.client(&User::Admin).await.unwrap());
    let api_server = control_plane.api_server().unwrap();
    nodes.get("a").await.unwrap();
    api_server.freeze().unwrap();
    let (answer, ()) = tokio::join!(nodes.get("a"), async {
        tokio::time::sleep(STALL).await;
        api_server.thaw().unwrap();
    });
    answer.unwrap();
}

/// Dropping a test cluster removes its processes, namespaces and files.
#[tokio::test]
async fn nothing_is_left_behind() {
    let before = machine_state();
    let control_plane = ControlPlane::start(Options::namespaces()).await.unwrap();
    let host = control_plane.add_node(&NodeSpec::new("a")).await.unwrap();
    let dns = async || Ok(Some(host.pid_of(&["/coredns"])?));
    let container = eventually(DEADLINE, "a container", dns).await.unwrap();
    let sleeper = host
        .spawn("sleeper", Command::new("sleep").arg("1000"))
        .unwrap();
    let folder = control_plane.folder().to_owned();
    let rig = folder.file_name().unwrap().to_str().unwrap();
    let traces = traces_of(rig);
    for expected in [
        format!("netns swimlet-{rig}-control-plane"),
        format!("netns swimlet-{rig}-a"),
        format!("files swimlet-{rig}-a"),
        format!("link sw{rig}"),
        format!("cgroup swimlet-{rig}-a"),
    ] {
        assert!(traces.contains(&expected), "{expected} not in {traces:?}");
    }
    drop(control_plane);
    assert!(!sleeper.is_running());
    assert!(!folder.exists());
    assert_eq!(traces_of(rig), Vec::<String>::new());
    let command_line = std::fs::read(format!("/proc/{container}/cmdline"));
    assert_eq!(command_line.unwrap_or_default(), b"");
    let after = machine_state();
    // A sysctl appears when its kernel module is loaded.
    for state in before.iter().filter(|state| !state.ends_with("None")) {
        assert!(after.contains(state), "{state} became one of {after:?}");
    }
}

/// The sysctls that a kubelet and kube-proxy would set, and the folders that they and containerd
/// would create.
fn machine_state() -> Vec<String> {
    let sysctls = [
        "vm/overcommit_memory",
        "kernel/panic",
        "kernel/panic_on_oops",
        "kernel/keys/root_maxkeys",
        "net/netfilter/nf_conntrack_max",
    ];
    let read = |name| {
        format!(
            "{name}: {:?}",
            std::fs::read_to_string(format!("/proc/sys/{name}")).ok()
        )
    };
    let folders = [
        "/var/lib/kubelet",
        "/var/log/pods",
        "/usr/libexec/kubernetes",
        "/opt/containerd",
        "/etc/cni/net.d",
    ];
    let exists = |name| format!("{name}: {}", Path::new(name).exists());
    sysctls
        .map(read)
        .into_iter()
        .chain(folders.map(exists))
        .collect()
}

/// What the rig named `rig` has on this machine outside its folder.
fn traces_of(rig: &str) -> Vec<String> {
    let mut traces = Vec::new();
    for (kind, folder, prefix) in [
        ("netns", "/run/netns", format!("swimlet-{rig}-")),
        ("files", "/etc/netns", format!("swimlet-{rig}-")),
        ("link", "/sys/class/net", format!("sw{rig}")),
    ] {
        for entry in std::fs::read_dir(folder).into_iter().flatten() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.starts_with(&prefix) {
                traces.push(format!("{kind} {name}"));
            }
        }
    }
    // It fails when another test's cgroup vanishes under it, and still prints the rest.
    let mut find = Command::new("find");
    find.args([
        "/sys/fs/cgroup",
        "-name",
        &format!("swimlet-{rig}-*"),
        "-prune",
        "-printf",
        "cgroup %f\\n",
    ]);
    let found = String::from_utf8(find.output().unwrap().stdout).unwrap();
    traces.extend(found.lines().map(String::from));
    traces
}

/// The variable that enables [`victim`]. Its value is the file in which that test reports its rig.
const VICTIM: &str = "SWIMLET_RIG_VICTIM";

/// Not a test: the process that [`a_killed_test_leaves_nothing`] runs and kills.
#[tokio::test]
async fn victim() {
    let Some(file) = std::env::var_os(VICTIM) else {
        return;
    };
    let control_plane = ControlPlane::start(Options::namespaces()).await.unwrap();
    let node = control_plane.add_node(&NodeSpec::new("a")).await.unwrap();
    let processes = [control_plane.host().running(), node.running()].concat();
    let mut pids: Vec<_> = processes.iter().map(|process| process.pid()).collect();
    let dns = async || Ok(Some(node.pid_of(&["/coredns"])?));
    pids.push(eventually(DEADLINE, "a container", dns).await.unwrap());
    let report = json!({ "folder": control_plane.folder(), "pids": pids });
    let unfinished = Path::new(&file).with_extension("new");
    std::fs::write(&unfinished, report.to_string()).unwrap();
    std::fs::rename(unfinished, file).unwrap();
    std::future::pending::<()>().await;
}

/// The processes of a killed test die with it, and the next test cluster removes its namespaces and files.
#[tokio::test]
async fn a_killed_test_leaves_nothing() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.child("victim");
    // It dies with this test's thread, should the test fail before it kills it.
    let mut victim = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "--"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "victim"])
        .env(VICTIM, &file)
        .spawn()
        .unwrap();
    let report = eventually(4 * DEADLINE, "the victim's rig", async || {
        Ok(Some(std::fs::read(&file)?))
    })
    .await;
    let report: serde_json::Value = serde_json::from_slice(&report.unwrap()).unwrap();
    let folder = Path::new(report["folder"].as_str().unwrap());
    let rig = folder.file_name().unwrap().to_str().unwrap();
    assert!(folder.exists());
    assert_ne!(traces_of(rig), Vec::<String>::new());
    victim.kill().unwrap();
    victim.wait().unwrap();

    let pids: Vec<_> = report["pids"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|pid| pid.as_u64())
        .collect();
    assert_eq!(
        pids.len(),
        8,
        "expected four control-plane processes, containerd, kubelet, kube-proxy and a container"
    );
    eventually(
        DEADLINE,
        "the victim's processes to die with it",
        async || {
            let alive = pids
                .iter()
                .any(|pid| Path::new(&format!("/proc/{pid}")).exists());
            Ok((!alive).then_some(()))
        },
    )
    .await
    .unwrap();

    // Every start removes leftover rigs. A start without namespaces is the quickest.
    drop(ControlPlane::start(Options::machine()).await.unwrap());
    assert!(!folder.exists());
    assert_eq!(traces_of(rig), Vec::<String>::new());
}
