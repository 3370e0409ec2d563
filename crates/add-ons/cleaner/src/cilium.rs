//! Reads from Cilium's BPF maps where a connection to a Service leads. Nothing here writes to them.
//!
//! The maps are Cilium's private format. Their types and sizes are checked, and a backend counts
//! only if two entries agree on it. Addresses and ports are in network byte order.
//!
//! | Map | Key | Value |
//! | --- | --- | --- |
//! | Connections, before translation | Service address, client address, client port, Service port, protocol, 4 | [`Entry`] |
//! | Connections, after it | Client address, backend address, backend port, client port, protocol, 0 | [`Entry`] |
//! | Backends | ID | Address, port, and more |
//! | Load-balanced sockets | Cookie, backend address, backend port, padding | Service address, Service port, and more |

use std::cell::Cell;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use aya::maps::{HashMap, IterableMap, Map, MapData, MapError};
use swimlet_process::Clock;

use crate::count_drops;
use crate::kernel::{Flow, IPPROTO_TCP};
use crate::rules::Endpoint;

/// Where Cilium pins its maps, below the DaemonSet's mount of the host's `/sys/fs`.
pub(crate) const PIN_DIR: &str = "/run/host/sys/fs/bpf/tc/globals";
/// The last bytes of a connection's key.
const TO_SERVICE: [u8; 2] = [IPPROTO_TCP, 4];
const TO_BACKEND: [u8; 2] = [IPPROTO_TCP, 0];
/// The most that a scan stores.
const SCAN_BYTES_MAX: usize = 16 << 20;
/// For all scans of a sweep. Longer ones could outlast the leader's confirmation of the orders, and
/// the sweep would then close nothing more.
const SCAN_TIME_MAX: Duration = Duration::from_millis(1_500);

/// The maps of the IP families that Cilium serves on this node. A value serves one sweep.
#[derive(Default)]
pub(crate) struct Maps {
    ipv4: Option<Family<4, 14, 12, 16, 8>>,
    ipv6: Option<Family<16, 38, 24, 32, 20>>,
    scan_time: Duration,
}

/// The parameters are the sizes of an address, and of the keys and values.
struct Family<
    const ADDRESS: usize,
    const CONNECTION: usize,
    const BACKEND: usize,
    const SOCKET: usize,
    const SERVICE: usize,
> {
    connections: Pinned<CONNECTION, 56>,
    backends: Pinned<4, BACKEND>,
    /// Only socket load balancing needs this map.
    sockets: Option<Pinned<SOCKET, SERVICE>>,
    /// The keys of all connections to backends, sorted by client. Empty if the scan was incomplete.
    scanned: Option<Vec<[u8; CONNECTION]>>,
    /// Whether a lookup has failed for lack of `scanned`.
    needs_scan: Cell<bool>,
}

struct Pinned<const KEY: usize, const VALUE: usize>(HashMap<MapData, [u8; KEY], [u8; VALUE]>);

/// A connection's value.
struct Entry([u8; 56]);

impl Maps {
    /// Finds no maps on a node without Cilium. A map of an unknown shape is an error.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        Ok(Self {
            ipv4: Family::open(dir, 4)?,
            ipv6: Family::open(dir, 6)?,
            scan_time: Duration::ZERO,
        })
    }

    pub(crate) const fn exist(&self) -> bool {
        self.ipv4.is_some() || self.ipv6.is_some()
    }

    /// Returns the backend to which Cilium translates the packets of a pod's socket.
    pub(crate) fn backend(&self, flow: &Flow) -> Option<Endpoint> {
        match flow.to.0 {
            IpAddr::V4(_) => self.ipv4.as_ref()?.backend(flow),
            IpAddr::V6(_) => self.ipv6.as_ref()?.backend(flow),
        }
    }

    /// Scans the connections if [`Self::backend`] has met a backend that Cilium has removed. Returns whether
    /// those lookups should be repeated, which happens at most once for each IP family.
    pub(crate) fn scan_if_needed(&mut self) -> bool {
        let clock = Clock::start();
        let began = clock.now();
        let spent = || self.scan_time + clock.now().since(began);
        let is_late = || spent() >= SCAN_TIME_MAX;
        let ipv4 = (self.ipv4.as_mut()).is_some_and(|family| family.scan_if_needed(is_late));
        let ipv6 = (self.ipv6.as_mut()).is_some_and(|family| family.scan_if_needed(is_late));
        self.scan_time = spent();
        ipv4 || ipv6
    }

    /// Returns the Service that a socket dialled, if socket load balancing has chosen its peer.
    pub(crate) fn service(&self, cookie: u64, peer: Endpoint) -> Option<Endpoint> {
        match peer.0 {
            IpAddr::V4(_) => self.ipv4.as_ref()?.service(cookie, peer),
            IpAddr::V6(_) => self.ipv6.as_ref()?.service(cookie, peer),
        }
    }
}

impl<
    const ADDRESS: usize,
    const CONNECTION: usize,
    const BACKEND: usize,
    const SOCKET: usize,
    const SERVICE: usize,
> Family<ADDRESS, CONNECTION, BACKEND, SOCKET, SERVICE>
where
    IpAddr: From<[u8; ADDRESS]>,
{
    fn open(dir: &Path, version: u8) -> Result<Option<Self>> {
        let Some(connections) = Pinned::open(dir, &format!("cilium_ct{version}_global"))? else {
            return Ok(None);
        };
        let backends = format!("cilium_lb{version}_backends_v3");
        Ok(Some(Self {
            connections,
            backends: Pinned::open(dir, &backends)?
                .with_context(|| format!("Cilium has no map {backends}"))?,
            sockets: Pinned::open(dir, &format!("cilium_lb{version}_reverse_sk"))?,
            scanned: None,
            needs_scan: Cell::new(false),
        }))
    }

    /// An earlier connection from the same port can leave an entry for another backend. The entry
    /// for the Service is always the current one, so the search starts there.
    fn backend(&self, flow: &Flow) -> Option<Endpoint> {
        let to_service = self.entry(flow.to, flow.from, TO_SERVICE)?;
        let is_connected = |backend: &Endpoint| {
            let entry = self.entry(flow.from, *backend, TO_BACKEND);
            entry.is_some_and(|entry| {
                entry.service_id() == to_service.service_id() && !entry.has_ended()
            })
        };
        if let Some(backend) = self.backends.get(&[to_service.backend_id()]).ok()? {
            return Self::endpoint(&backend, &backend[ADDRESS..]).filter(is_connected);
        }
        // Cilium forgets the backend of a deleted pod, and some versions that of an unready one.
        self.needs_scan.set(self.scanned.is_none());
        let scanned = self.scanned.as_ref()?;
        let (address, port) = (octets(flow.from.0), flow.from.1.to_be_bytes());
        let client = (&address[..], &port[..]);
        let first = scanned.partition_point(|key| Self::client(key) < client);
        let mut backends = (scanned[first..].iter())
            .take_while(|key| Self::client(key) == client)
            .filter_map(|key| Self::endpoint(&key[ADDRESS..], &key[2 * ADDRESS..]))
            .filter(is_connected);
        // Of two entries, either may be the stale one.
        backends
            .next()
            .filter(|first| backends.all(|other| other == *first))
    }

    fn service(&self, cookie: u64, (address, port): Endpoint) -> Option<Endpoint> {
        let key: [&[u8]; 3] = [&cookie.to_ne_bytes(), &octets(address), &port.to_be_bytes()];
        let service = self.sockets.as_ref()?.get(&key).ok()??;
        Self::endpoint(&service, &service[ADDRESS..])
    }

    fn entry(&self, first: Endpoint, second: Endpoint, kind: [u8; 2]) -> Option<Entry> {
        let ports = [second.1, first.1].map(u16::to_be_bytes);
        let key = [
            &octets(first.0),
            &octets(second.0),
            ports.as_flattened(),
            &kind,
        ];
        self.connections.get(&key).ok()?.map(Entry)
    }

    fn scan_if_needed(&mut self, is_late: impl Fn() -> bool) -> bool {
        let is_needed = self.needs_scan.take();
        if is_needed {
            self.scanned = Some(self.scan(is_late).unwrap_or_default());
        }
        is_needed
    }

    fn scan(&self, is_late: impl Fn() -> bool) -> Option<Vec<[u8; CONNECTION]>> {
        let map = &self.connections.0;
        let capacity = counted(map.map().info()).ok()?.max_entries() as usize;
        let stored_max = SCAN_BYTES_MAX / CONNECTION;
        let mut stored = Vec::with_capacity(capacity.min(stored_max));
        for key in map.keys() {
            if is_late() || stored.len() >= stored_max {
                count_drops("overflow", 1);
                return None;
            }
            let key = counted(key).ok()?;
            if key.ends_with(&TO_BACKEND) {
                stored.push(key);
            }
        }
        stored.sort_unstable_by(|left, right| Self::client(left).cmp(&Self::client(right)));
        Some(stored)
    }

    /// Returns the client's address and port in the key of a connection to a backend.
    fn client(key: &[u8; CONNECTION]) -> (&[u8], &[u8]) {
        (&key[..ADDRESS], &key[2 * ADDRESS + 2..][..2])
    }

    fn endpoint(address: &[u8], port: &[u8]) -> Option<Endpoint> {
        let address = IpAddr::from(*address.first_chunk::<ADDRESS>()?);
        Some((address, u16::from_be_bytes(*port.first_chunk()?)))
    }
}

impl<const KEY: usize, const VALUE: usize> Pinned<KEY, VALUE> {
    fn open(dir: &Path, name: &str) -> Result<Option<Self>> {
        let path = dir.join(name);
        let open = || Map::from_map_data(MapData::from_pin(&path)?)?.try_into();
        let map = path.exists().then(open).transpose();
        let map = map.with_context(|| format!("cannot use Cilium's map {name}"))?;
        Ok(map.map(Self))
    }

    /// Looks up the key that consists of `fields` and zeros.
    fn get(&self, fields: &[&[u8]]) -> Result<Option<[u8; VALUE]>, MapError> {
        let mut bytes = fields.iter().copied().flatten().copied();
        let key = std::array::from_fn(|_| bytes.next().unwrap_or(0));
        match self.0.get(&key, 0) {
            Err(MapError::KeyNotFound) => Ok(None),
            result => counted(result).map(Some),
        }
    }
}

impl Entry {
    fn backend_id(&self) -> &[u8] {
        &self.0[8..12]
    }

    /// Whether both sides have closed the connection.
    const fn has_ended(&self) -> bool {
        self.0[36] & 0b11 == 0b11
    }

    fn service_id(&self) -> &[u8] {
        &self.0[38..40]
    }
}

/// Counts an error among the failed requests to the kernel.
fn counted<T>(result: Result<T, MapError>) -> Result<T, MapError> {
    result.inspect_err(|_| count_drops("netlink", 1))
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(ipv4) => ipv4.octets().into(),
        IpAddr::V6(ipv6) => ipv6.octets().into(),
    }
}
