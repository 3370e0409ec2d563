//! The connection cleaner's sweeps. The router is the cleaner's node, host 1 is a client, and host 2
//! has the address of a pod that dies and of one that lives.

mod cilium;
mod process;

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use swimlet_cleaner::{Settings, Sweeper, misses_service, test_kernel};
use temp_dir::TempDir;

use crate::SOON;
use crate::network::{Host, Network};

const DEAD: [&str; 2] = ["10.0.2.2", "fd00:2::2"];
/// The dead pod behind a Service and directly, in both families, and from a dual-stack socket.
const TO_DEAD_POD: [&str; 5] = [
    "10.96.0.2:80",
    "[fd96::2]:80",
    "[::ffff:10.96.0.2]:80",
    "10.0.2.2:8080",
    "[fd00:2::2]:8080",
];
/// The live pod likewise, and behind a translation of the dead pod's address.
const TO_LIVE_POD: [&str; 3] = ["10.96.0.3:80", "10.0.2.3:8080", "10.0.2.2:81"];

struct Lab {
    network: Network,
    server: TcpListener,
    settings: Settings,
    _folder: TempDir,
}

/// The end that connected, and the end that accepted.
type Pair = (TcpStream, TcpStream);

impl Lab {
    /// Unless `is_pod`, the client is outside the node, and the cleaner cannot see its sockets.
    fn new(name: &str, is_pod: bool) -> Self {
        let network = Network::new();
        network.node.run("ip address add 10.0.2.3/24 dev eth0");
        let server = TcpListener::bind("[::]:8080").unwrap();
        network.router.run(
            "ip route add 10.96.0.0/16 dev port2; ip route add fd96::/64 dev port2
             nft add table inet services
             for hook in prerouting output; do nft \"add chain inet services $hook {
                 type nat hook $hook priority -100;
                 ip daddr 10.96.0.2 tcp dport { 80, 2049 } dnat ip to 10.0.2.2:8080;
                 ip6 daddr fd96::2 tcp dport 80 dnat ip6 to [fd00:2::2]:8080;
                 ip daddr 10.96.0.3 tcp dport 80 dnat ip to 10.0.2.3:8080;
                 ip daddr 10.0.2.2 tcp dport 81 dnat ip to 10.0.2.3:8080; }\"
             done",
        );
        let folder = TempDir::with_prefix(name).unwrap();
        let netns_dir = folder.path().to_owned();
        std::fs::write(netns_dir.join("not-mounted-yet"), "").unwrap();
        if is_pod {
            std::os::unix::fs::symlink(network.verifier.path(), netns_dir.join("pod")).unwrap();
        }
        let settings = Settings {
            enforces: true,
            spared_ports: vec!["2049".parse().unwrap()],
            netns_dir,
        };
        Self {
            network,
            server,
            settings,
            _folder: folder,
        }
    }

    fn connect(&self, address: &str) -> Pair {
        connect(&self.network.verifier, address, &self.server)
    }

    /// Silences the dead pod, and returns a cleaner with the order for it.
    fn crash(&self) -> Sweeper {
        let rule = format!(
            "ip daddr {} drop; add rule inet t c ip6 daddr {} meta l4proto tcp drop",
            DEAD[0], DEAD[1]
        );
        self.network.node.filter("input", &rule);
        // The kernel's timestamps must age.
        sleep(Duration::from_millis(2_500));
        Sweeper::new(
            DEAD.map(|address| address.parse().unwrap()).into(),
            Duration::from_secs(2),
        )
    }

    fn sweep(&self, sweeper: &mut Sweeper) -> (u32, u32) {
        self.network.router.enter();
        sweeper.sweep(&self.settings).unwrap()
    }

    fn sweep_until_one_is_closed(&self, sweeper: &mut Sweeper) {
        let mut sweeps = (0..100).map(|_| {
            sleep(Duration::from_millis(200));
            self.sweep(sweeper)
        });
        assert_eq!(sweeps.find(|counts| *counts != (0, 0)), Some((1, 0)));
    }

    fn has_entry(&self, (client, _): &Pair) -> bool {
        self.network.router.enter();
        let local = client.local_addr().unwrap();
        let filter = format!(
            "-L -p tcp --src {} --sport {}",
            local.ip().to_canonical(),
            local.port()
        );
        let mut conntrack = std::process::Command::new("conntrack");
        let output = conntrack.args(filter.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        !output.stdout.is_empty()
    }
}

fn connect(from: &Host, address: &str, server: &TcpListener) -> Pair {
    from.enter();
    (
        TcpStream::connect(address).unwrap(),
        server.accept().unwrap().0,
    )
}

fn was_aborted(socket: &TcpStream) -> bool {
    socket.take_error().unwrap().map(|error| error.kind()) == Some(ErrorKind::ConnectionAborted)
}

fn assert_works((client, server): &mut Pair) {
    server.set_read_timeout(Some(SOON)).unwrap();
    client.write_all(b"x").unwrap();
    server.read_exact(&mut [0]).unwrap();
}

#[test]
fn only_connections_to_the_dead_pod_are_counted_once_and_then_closed() {
    let mut lab = Lab::new("netns-closed", true);
    let mut dead = Vec::from(TO_DEAD_POD.map(|address| lab.connect(address)));
    dead.extend(TO_DEAD_POD.map(|address| connect(&lab.network.router, address, &lab.server)));
    let mut living = TO_LIVE_POD.map(|address| lab.connect(address));
    let storage = lab.connect("10.96.0.2:2049");
    let mut sweeper = lab.crash();
    dead[0].0.write_all(b"unanswered").unwrap();

    lab.settings.enforces = false;
    assert_eq!([(); 2].map(|()| lab.sweep(&mut sweeper)), [(0, 10), (0, 0)]);
    assert!(
        dead.iter()
            .all(|connection| !was_aborted(&connection.0) && lab.has_entry(connection))
    );

    lab.settings.enforces = true;
    assert_eq!([(); 2].map(|()| lab.sweep(&mut sweeper)), [(10, 0), (0, 0)]);
    assert!(dead.iter().all(|connection| was_aborted(&connection.0)));
    lab.network
        .router
        .run("test $(conntrack -L -p tcp | wc -l) = 4");
    assert!(!was_aborted(&storage.0) && lab.has_entry(&storage));
    living.iter_mut().for_each(assert_works);
}

#[test]
fn an_accepted_connection_stays_without_its_listener_or_its_conntrack_entry() {
    let lab = Lab::new("netns-accepted", true);
    let accept = |port: u16| {
        lab.network.verifier.enter();
        let listener = TcpListener::bind(("::", port)).unwrap();
        (
            connect(&lab.network.node, &format!("10.0.1.2:{port}"), &listener),
            listener,
        )
    };
    // Each has one sign that it was accepted: its listener, its port, or its entry.
    let (with_listener, _listener) = accept(50_051);
    let with_server_port = accept(5_432).0;
    lab.network.router.run("conntrack -F");
    let with_entry = accept(50_052).0;
    assert_eq!(lab.sweep(&mut lab.crash()), (0, 0));
    for (_, accepted) in [with_listener, with_server_port, with_entry] {
        assert!(!was_aborted(&accepted));
    }
}

#[test]
fn a_connection_to_the_pods_own_sidecar_stays_and_the_sidecars_is_closed() {
    let lab = Lab::new("netns-sidecar", true);
    lab.network.verifier.run(
        "nft 'add table inet mesh; add chain inet mesh out { type nat hook output priority -100;
              tcp dport 9090 redirect to 15001; }'",
    );
    let sidecar = TcpListener::bind("[::]:15001").unwrap();
    let mut proxied = ["10.0.2.2:9090", "[fd00:2::2]:9090"]
        .map(|address| connect(&lab.network.verifier, address, &sidecar));
    let upstream = lab.connect(TO_DEAD_POD[3]);
    assert_eq!(lab.sweep(&mut lab.crash()), (1, 0));
    assert!(was_aborted(&upstream.0));
    proxied.iter_mut().for_each(assert_works);
}

#[test]
fn a_connection_over_a_second_network_with_the_same_address_stays() {
    let (lab, appliance) = (Lab::new("netns-second", true), Host::new());
    let over_the_pod_network = lab.connect(TO_DEAD_POD[4]);
    lab.network.verifier.run(&format!(
        "ip link add net1 type veth peer name eth0 netns {}
         ip address add 10.0.2.9/24 dev net1; ip link set net1 up",
        appliance.path()
    ));
    appliance.run("ip address add 10.0.2.2/24 dev eth0; ip link set eth0 up");
    let server = TcpListener::bind("10.0.2.2:8080").unwrap();
    let mut healthy = connect(&lab.network.verifier, TO_DEAD_POD[3], &server);
    assert_eq!(lab.sweep(&mut lab.crash()), (1, 0));
    assert!(was_aborted(&over_the_pod_network.0));
    assert_works(&mut healthy);
}

#[test]
fn idle_connections_to_a_reused_address_stay_open() {
    for is_pod in [true, false] {
        let lab = Lab::new("netns-reused", is_pod);
        let mut sweeper = lab.crash();
        lab.network.node.run("nft flush ruleset");
        let mut reused = TO_DEAD_POD.map(|address| lab.connect(address));
        reused.iter_mut().for_each(assert_works);
        assert_eq!(lab.sweep(&mut sweeper), (0, 0));
        sleep(Duration::from_secs(3));
        assert_eq!(lab.sweep(&mut sweeper), (0, 0));
        reused.iter_mut().for_each(assert_works);
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a thread of a test")]
fn a_client_that_reconnects_to_the_dead_pod_is_closed_by_a_later_sweep() {
    let lab = Lab::new("netns-connecting", true);
    let mut sweeper = lab.crash();
    lab.network.verifier.enter();
    let service: SocketAddr = TO_DEAD_POD[0].parse().unwrap();
    let client = std::thread::spawn(move || TcpStream::connect(service));
    lab.sweep_until_one_is_closed(&mut sweeper);
    let error = client.join().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
}

/// An operator that polls a pod relies on its own timeout, and would retry after an error.
#[test]
#[expect(clippy::disallowed_methods, reason = "a thread of a test")]
fn a_direct_client_reaches_its_own_timeout_and_is_closed_without_one() {
    let lab = Lab::new("netns-timeout", true);
    let mut sweeper = lab.crash();
    lab.network.verifier.enter();
    let pod: SocketAddr = TO_DEAD_POD[3].parse().unwrap();
    let poll = std::thread::spawn(move || TcpStream::connect_timeout(&pod, Duration::from_secs(2)));
    let client = std::thread::spawn(move || TcpStream::connect(pod));
    lab.sweep_until_one_is_closed(&mut sweeper);
    let errors = [poll, client].map(|thread| thread.join().unwrap().unwrap_err().kind());
    assert_eq!(errors, [ErrorKind::TimedOut, ErrorKind::ConnectionAborted]);
}

/// RKE2 and Talos reach the API servers through a proxy on each node.
#[test]
#[expect(clippy::disallowed_methods, reason = "a thread of a test")]
fn a_proxy_that_redials_a_dead_hosts_port_does_not_wait_for_its_own_timeout() {
    let lab = Lab::new("netns-proxy", true);
    lab.crash();
    lab.network.router.enter();
    let server: SocketAddr = TO_DEAD_POD[3].parse().unwrap();
    let proxy =
        std::thread::spawn(move || TcpStream::connect_timeout(&server, Duration::from_secs(6)));
    lab.sweep_until_one_is_closed(&mut Sweeper::for_host_port(server, Duration::from_secs(2)));
    let error = proxy.join().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
}

/// Each connection has received packets since the order's silence began.
#[test]
fn retransmissions_close_a_busy_connection_but_a_brief_loss_or_a_zero_window_does_not() {
    let lab = Lab::new("netns-busy", true);
    let [mut dead, mut lossy, mut full] = [(); 3].map(|()| lab.connect(TO_DEAD_POD[0]));
    full.0.set_nonblocking(true).unwrap();
    while full.0.write(&[0; 65_536]).is_ok() {}
    let [dead_port, lossy_port] = [&dead, &lossy].map(|pair| pair.0.local_addr().unwrap().port());
    // The fifth copy of a packet leaves after about 2 s.
    let rules = format!(
        "tcp sport {dead_port} drop; \
         add rule inet t c tcp sport {lossy_port} numgen inc mod 1000 < 5 drop"
    );
    lab.network.node.filter("input", &rules);
    let mut sweeper = Sweeper::new(vec![DEAD[0].parse().unwrap()], Duration::from_mins(10));
    for (client, _) in [&mut dead, &mut lossy] {
        client.write_all(b"x").unwrap();
    }
    lab.sweep_until_one_is_closed(&mut sweeper);
    assert!(was_aborted(&dead.0));
    // By the end, more than 5 s pass between two probes of the closed window.
    for _ in 0..15 {
        sleep(Duration::from_millis(500));
        assert_eq!(lab.sweep(&mut sweeper), (0, 0));
    }
    assert_works(&mut lossy);
    assert!(!was_aborted(&full.0));
}

#[test]
fn an_outside_client_of_a_reused_address_keeps_its_entry_through_a_brief_loss() {
    let lab = Lab::new("netns-outside-loss", false);
    let mut lossy = lab.connect(TO_DEAD_POD[0]);
    // The fifth copy of a packet leaves after about 2 s, and the sixth as long after that.
    let rule = "tcp dport 8080 numgen inc mod 1000 < 5 drop";
    lab.network.node.filter("input", rule);
    let mut sweeper = Sweeper::new(vec![DEAD[0].parse().unwrap()], Duration::from_mins(10));
    lossy.0.write_all(b"x").unwrap();
    for _ in 0..20 {
        sleep(Duration::from_millis(200));
        lab.sweep(&mut sweeper);
        assert!(lab.has_entry(&lossy));
    }
    assert_works(&mut lossy);
}

#[test]
fn outside_clients_lose_their_entries_and_do_not_count_as_closed() {
    let lab = Lab::new("netns-outside", false);
    let (mut sending, living) = (lab.connect(TO_DEAD_POD[0]), lab.connect(TO_LIVE_POD[0]));
    let mut sweeper = lab.crash();
    sending.0.write_all(b"unanswered").unwrap();
    let is_deleted = (0..100).any(|_| {
        sleep(Duration::from_millis(200));
        assert_eq!(lab.sweep(&mut sweeper), (0, 0));
        !lab.has_entry(&sending)
    });
    assert!(is_deleted && lab.has_entry(&living));

    let lab = Lab::new("netns-outside", false);
    let idle = lab.connect(TO_DEAD_POD[1]);
    assert_eq!(lab.sweep(&mut lab.crash()), (0, 0));
    assert!(!lab.has_entry(&idle));
}

#[test]
fn a_service_that_is_translated_outside_conntrack_is_found() {
    let lab = Lab::new("netns-data-plane", true);
    let misses = |service: &str| {
        lab.network.router.enter();
        misses_service(service.parse().unwrap(), &lab.settings.netns_dir).unwrap()
    };
    // Like eBPF, these rules rewrite each packet and leave no entry.
    lab.network.router.run(
        "nft 'add table ip rewrite; add chain ip rewrite c { type filter hook prerouting priority -300;
              ip daddr 10.96.0.9 ip daddr set 10.0.2.3 tcp dport set 8080 notrack;
              ip saddr 10.0.2.3 tcp sport 8080 ip saddr set 10.96.0.9 tcp sport set 443 notrack; }'",
    );
    assert!(!misses("10.96.0.9:443"), "no pod is connected");
    let mut connections = ["10.96.0.9:443", TO_DEAD_POD[0]].map(|address| lab.connect(address));
    connections.iter_mut().for_each(assert_works);
    assert_eq!(["10.96.0.9:443", TO_DEAD_POD[0]].map(misses), [true, false]);

    lab.network.verifier.run(
        "nft 'add table ip mesh; add chain ip mesh out { type nat hook output priority -100;
              ip daddr 10.96.0.8 tcp dport 443 redirect to 15001; }'",
    );
    let sidecar = TcpListener::bind("0.0.0.0:15001").unwrap();
    let _proxied = connect(&lab.network.verifier, "10.96.0.8:443", &sidecar);
    assert!(!misses("10.96.0.8:443"), "a sidecar has the connection");
}

#[test]
fn the_kernel_test_needs_two_capabilities_and_names_what_is_missing() {
    let lab = Lab::new("netns-capabilities", false);
    let test = |effective, dir| {
        let mut sets = capabilities(None).unwrap();
        sets.effective = effective;
        set_capabilities(None, sets).unwrap();
        test_kernel(dir).map_err(|error| format!("{error:#}"))
    };
    let (net, sys) = (CapabilitySet::NET_ADMIN, CapabilitySet::SYS_ADMIN);
    // Without the other capabilities, root may be unable to enter the checkout.
    let dir = std::path::Path::new("/proc/sys/fs/inotify");
    lab.network.router.enter();
    assert_eq!(test(net | sys, dir), Ok(()));
    assert!(test(net, dir).unwrap_err().contains("SYS_ADMIN"));
    assert!(test(sys, dir).unwrap_err().contains("NET_ADMIN"));
    let missing = std::path::Path::new("/nonexistent");
    assert!(test(net | sys, missing).unwrap_err().contains("netns-dir"));
}
