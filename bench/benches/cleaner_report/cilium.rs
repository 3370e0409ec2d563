//! A full connection map of Cilium's. Its backends have been removed, so each sweep must scan it.

use std::net::SocketAddrV4;

use aya::maps::HashMap;

use crate::node::{remote_pod, shell};

/// The default of Cilium's `bpf-ct-global-tcp-max`.
pub(crate) const ENTRIES: u32 = 524_288;
const BPFFS: &str = "/run/host/sys/fs/bpf";

/// Runs `work` while the map exists. In it, each connection of a client and a Service leads to the
/// pod before the one in conntrack, so the map adds another third of the sockets to the dead ones.
/// `work` gets the kernel's CPU time for listing the keys, in ms.
pub(crate) fn with_full_map<T>(sockets: &[[SocketAddrV4; 2]], work: impl FnOnce(f64) -> T) -> T {
    let pins = format!("{BPFFS}/tc/globals");
    shell(&format!(
        "mkdir -p {BPFFS}; mount -t bpf bpf {BPFFS}; mkdir -p {pins}"
    ));
    let mut connections = HashMap::<_, [u8; 14], [u8; 56]>::create(ENTRIES, 0).unwrap();
    let backend = |index: u32| SocketAddrV4::new(remote_pod(index.saturating_sub(1)), 80);
    let open = (0..).zip(sockets).flat_map(|(index, &[client, service])| {
        [key(service, client, 4), key(client, backend(index), 0)]
    });
    let gone = |index: u32| SocketAddrV4::new([10, 1, (index % 109) as u8, 9].into(), index as u16);
    let ended = (1..).map(|index| key(gone(index), backend(index), 0));
    for (index, key) in (0..ENTRIES).zip(open.chain(ended)) {
        // Each pair of entries belongs to a Service of its own.
        let mut entry = [0; 56];
        entry[38..40].copy_from_slice(&((index / 2) as u16).to_ne_bytes());
        connections.insert(&key, &entry, 0).unwrap();
    }
    let kernel_ticks = || {
        procfs::process::Process::myself()
            .unwrap()
            .stat()
            .unwrap()
            .stime
    };
    let walks = (0..3).map(|_| {
        let before = kernel_ticks();
        assert_eq!(connections.keys().count(), ENTRIES as usize);
        kernel_ticks() - before
    });
    let walk_ms = walks.min().unwrap() as f64 * 1e3 / swimlet_report::TICKS_PER_S;
    connections
        .pin(format!("{pins}/cilium_ct4_global"))
        .unwrap();
    let backends = HashMap::<_, u32, [u8; 12]>::create(1, 0).unwrap();
    backends
        .pin(format!("{pins}/cilium_lb4_backends_v3"))
        .unwrap();
    let result = work(walk_ms);
    shell(&format!("umount {BPFFS}"));
    result
}

fn key(first: SocketAddrV4, second: SocketAddrV4, flags: u8) -> [u8; 14] {
    let addresses = [first, second].map(|end| end.ip().octets());
    let ports = [second, first].map(|end| end.port().to_be_bytes());
    let key = [addresses.as_flattened(), ports.as_flattened(), &[6, flags]];
    key.concat().try_into().unwrap()
}
