//! Sweeps on a node with Cilium's maps. The maps are real, and the tests fill them as Cilium 1.19
//! does. Stateless nftables rules stand in for its programs.

use std::net::IpAddr;
use std::path::PathBuf;

use aya::maps::{HashMap, Map, MapData};
use swimlet_cleaner::DataPlane;

use super::*;

/// Services on port 443, with their backends.
const DYING: [(&str, &str); 3] = [
    ("10.96.0.12:443", "10.0.2.2:8080"),
    ("[::ffff:10.96.0.12]:443", "10.0.2.2:8080"),
    ("[fd96::12]:443", "[fd00:2::2]:8080"),
];
const LIVING: (&str, &str) = ("10.96.0.13:443", "10.0.2.3:8080");
const SERVICE_ID: u16 = 7;
/// An entry's flags: it has seen data, and then a reset from one side or a FIN from each.
const OPEN: u16 = 0x10;
const RESET: u16 = 0x11;
const ENDED: u16 = 0x13;

struct Cilium {
    lab: Lab,
    pins: PathBuf,
    _mount: Host,
}

impl Cilium {
    fn new() -> Self {
        let lab = Lab::new("netns-cilium", true);
        lab.network.router.run(
            "nft 'add table inet bpf; add chain inet bpf c { type filter hook prerouting priority -300;
                  ip daddr 10.96.0.12 ip daddr set 10.0.2.2 tcp dport set 8080 notrack;
                  ip daddr 10.96.0.13 ip daddr set 10.0.2.3 tcp dport set 8080 notrack;
                  ip6 daddr fd96::12 ip6 daddr set fd00:2::2 tcp dport set 8080 notrack;
                  ip saddr 10.0.2.2 ip saddr set 10.96.0.12 tcp sport set 443 notrack;
                  ip saddr 10.0.2.3 ip saddr set 10.96.0.13 tcp sport set 443 notrack;
                  ip6 saddr fd00:2::2 tcp sport 8080 ip6 saddr set fd96::12 tcp sport set 443 notrack; }'",
        );
        let mount = Host::new();
        let cilium = Self {
            lab,
            pins: mount.mount_bpffs(),
            _mount: mount,
        };
        cilium.create::<14, 56>("cilium_ct4_global");
        cilium.create::<38, 56>("cilium_ct6_global");
        cilium.create::<4, 12>("cilium_lb4_backends_v3");
        cilium.create::<4, 24>("cilium_lb6_backends_v3");
        cilium
    }

    fn create<const KEY: usize, const VALUE: usize>(&self, name: &str) {
        let map = HashMap::<_, [u8; KEY], [u8; VALUE]>::create(64, 0).unwrap();
        map.pin(self.pins.join(name)).unwrap();
    }

    fn insert<const KEY: usize, const VALUE: usize>(&self, name: &str, key: &[u8], value: &[u8]) {
        let map = Map::HashMap(MapData::from_pin(self.pins.join(name)).unwrap());
        let mut map = HashMap::<_, [u8; KEY], [u8; VALUE]>::try_from(map).unwrap();
        map.insert(&padded(key), &padded(value), 0).unwrap();
    }

    fn add_backend(&self, id: u32, backend: &str) {
        let (id, value) = (id.to_ne_bytes(), fields(backend.parse().unwrap()).concat());
        match value.len() {
            6 => self.insert::<4, 12>("cilium_lb4_backends_v3", &id, &value),
            _ => self.insert::<4, 24>("cilium_lb6_backends_v3", &id, &value),
        }
    }

    fn add_entry(&self, key: &[u8], backend_id: u32, flags: u16, service_id: u16) {
        let counters = [0, backend_id.into(), 3, 180].map(u64::to_ne_bytes);
        let state = [flags, service_id].map(u16::to_ne_bytes);
        let value = [counters.as_flattened(), &[9; 4], state.as_flattened()].concat();
        match key.len() {
            14 => self.insert::<14, 56>("cilium_ct4_global", key, &value),
            _ => self.insert::<38, 56>("cilium_ct6_global", key, &value),
        }
    }

    /// Adds the entry of a connection from this client's port to `backend`.
    fn track(&self, (socket, _): &Pair, backend: &str, flags: u16, service_id: u16) {
        let [client, client_port] = fields(socket.local_addr().unwrap());
        let [backend, backend_port] = fields(backend.parse().unwrap());
        let key = [client, backend, backend_port, client_port, vec![6, 0]];
        self.add_entry(&key.concat(), 0, flags, service_id);
    }

    fn connect(&self, (service, backend): (&str, &str), backend_id: u32) -> Pair {
        let mut pair = self.lab.connect(service);
        assert_works(&mut pair);
        let [client, client_port] = fields(pair.0.local_addr().unwrap());
        let [service, service_port] = fields(service.parse().unwrap());
        let key = [service, client, client_port, service_port, vec![6, 4]];
        self.add_entry(&key.concat(), backend_id, OPEN, SERVICE_ID);
        self.track(&pair, backend, OPEN, SERVICE_ID);
        pair
    }

    /// Runs the data-plane check with [`LIVING`], and then a sweep.
    fn sweep(&self, sweeper: &mut Sweeper) -> (DataPlane, u32) {
        self.lab.network.router.enter();
        let service = LIVING.0.parse().unwrap();
        let found = sweeper.check_data_plane(service, &self.lab.settings.netns_dir, &self.pins);
        (found.unwrap(), self.lab.sweep(sweeper).0)
    }
}

fn fields(endpoint: SocketAddr) -> [Vec<u8>; 2] {
    let address = match endpoint.ip().to_canonical() {
        IpAddr::V4(ipv4) => ipv4.octets().into(),
        IpAddr::V6(ipv6) => ipv6.octets().into(),
    };
    [address, endpoint.port().to_be_bytes().into()]
}

fn padded<const SIZE: usize>(bytes: &[u8]) -> [u8; SIZE] {
    std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0))
}

#[test]
fn clients_of_a_dead_backend_are_closed_even_if_cilium_has_removed_it() {
    let cilium = Cilium::new();
    for (id, (_, backend)) in [(1, DYING[0]), (1, DYING[2]), (2, LIVING)] {
        cilium.add_backend(id, backend);
    }
    let dead = [1, 99].map(|id| DYING.map(|service| cilium.connect(service, id)));
    // These ports' previous connections went to the live backend.
    cilium.track(&dead[0][0], LIVING.1, OPEN, SERVICE_ID);
    cilium.track(&dead[1][0], LIVING.1, ENDED, SERVICE_ID);
    cilium.track(&dead[1][1], LIVING.1, OPEN, SERVICE_ID + 1);
    let mut living = [2, 98].map(|id| cilium.connect(LIVING, id));
    let mut sweeper = cilium.lab.crash();
    assert_eq!(cilium.lab.sweep(&mut sweeper), (0, 0), "without the maps");
    assert_eq!(cilium.sweep(&mut sweeper), (DataPlane::Cilium, 6));
    assert!(dead.as_flattened().iter().all(|pair| was_aborted(&pair.0)));
    living.iter_mut().for_each(assert_works);
}

#[test]
fn a_long_scan_for_a_removed_backend_spares_no_other_connection() {
    const ENTRIES: u32 = 1 << 20;
    let cilium = Cilium::new();
    let mut full = HashMap::<_, [u8; 14], [u8; 56]>::create(ENTRIES + 64, 0).unwrap();
    for index in 0..ENTRIES {
        full.insert(&padded(&index.to_ne_bytes()), &[0; 56], 0)
            .unwrap();
    }
    let pin = cilium.pins.join("cilium_ct4_global");
    std::fs::remove_file(&pin).unwrap();
    full.pin(pin).unwrap();
    cilium.add_backend(1, DYING[0].1);
    let [known, _removed] = [1, 99].map(|id| cilium.connect(DYING[0], id));
    cilium.sweep(&mut cilium.lab.crash());
    assert!(was_aborted(&known.0));
}

#[test]
fn stale_entries_close_no_connection_to_a_live_backend() {
    let (cilium, dead) = (Cilium::new(), DYING[0].1);
    cilium.add_backend(1, dead);
    cilium.add_backend(2, LIVING.1);
    // The last one's backend ID now belongs to the dead pod.
    let mut living = [2, 99, 99, 99, 1].map(|id| cilium.connect(LIVING, id));
    cilium.track(&living[0], dead, OPEN, SERVICE_ID);
    cilium.track(&living[1], dead, ENDED, SERVICE_ID);
    cilium.track(&living[2], dead, RESET, SERVICE_ID);
    cilium.track(&living[3], dead, OPEN, SERVICE_ID);
    assert_eq!(
        cilium.sweep(&mut cilium.lab.crash()),
        (DataPlane::Cilium, 0)
    );
    living.iter_mut().for_each(assert_works);
}

#[test]
fn maps_that_fail_a_check_are_reported_and_close_nothing() {
    let cilium = Cilium::new();
    cilium.add_backend(1, DYING[0].1);
    let _dead = cilium.connect(DYING[0], 1);
    let mut sweeper = cilium.lab.crash();

    let backends = "cilium_lb6_backends_v3";
    let remove = || std::fs::remove_file(cilium.pins.join(backends)).unwrap();
    remove();
    assert_eq!(cilium.sweep(&mut sweeper), (DataPlane::Hidden, 0));
    cilium.create::<4, 28>(backends);
    assert_eq!(cilium.sweep(&mut sweeper), (DataPlane::Hidden, 0));
    remove();
    cilium.create::<4, 24>(backends);

    let untraced = cilium.lab.connect(LIVING.0);
    assert_eq!(cilium.sweep(&mut sweeper), (DataPlane::Mismatch, 0));
    drop(untraced);
    assert_eq!(cilium.sweep(&mut sweeper), (DataPlane::Mismatch, 0));
    let _traced = cilium.connect(LIVING, 2);
    assert_eq!(cilium.sweep(&mut sweeper), (DataPlane::Cilium, 1));
}

#[test]
fn a_load_balanced_socket_that_redials_the_dead_pod_is_closed_before_a_direct_one() {
    use rustix::net::{self, AddressFamily, SocketType};

    let cilium = Cilium::new();
    cilium.create::<16, 8>("cilium_lb4_reverse_sk");
    cilium.create::<32, 20>("cilium_lb6_reverse_sk");
    let mut sweeper = cilium.lab.crash();
    assert_eq!(cilium.sweep(&mut sweeper), (DataPlane::Unknown, 0));
    for (family, (service, backend)) in [
        (AddressFamily::INET, DYING[0]),
        (AddressFamily::INET6, DYING[2]),
    ] {
        cilium.lab.network.verifier.enter();
        let backend: SocketAddr = backend.parse().unwrap();
        // Like those of `drill`, the balanced socket has a fixed port.
        let sockets = [0, 12_000].map(|port| {
            let socket = TcpStream::from(net::socket(family, SocketType::STREAM, None).unwrap());
            let local = if backend.is_ipv4() {
                "10.0.1.2"
            } else {
                "fd00:1::2"
            };
            net::bind(&socket, &SocketAddr::new(local.parse().unwrap(), port)).unwrap();
            socket.set_nonblocking(true).unwrap();
            assert_eq!(
                net::connect(&socket, &backend),
                Err(rustix::io::Errno::INPROGRESS)
            );
            socket
        });
        let cookie = net::sockopt::socket_cookie(&sockets[1]).unwrap();
        let key = [cookie.to_ne_bytes().into(), fields(backend).concat()].concat();
        let value = fields(service.parse().unwrap()).concat();
        match backend {
            SocketAddr::V4(_) => cilium.insert::<16, 8>("cilium_lb4_reverse_sk", &key, &value),
            SocketAddr::V6(_) => cilium.insert::<32, 20>("cilium_lb6_reverse_sk", &key, &value),
        }
        cilium.lab.sweep_until_one_is_closed(&mut sweeper);
        assert_eq!(sockets.each_ref().map(was_aborted), [false, true]);
    }
}
