//! Finds out whether the cleaner can trace a pod's connection through a Service.
//!
//! With kube-proxy, conntrack names the peer. With socket load balancing, the socket does. A data
//! plane that rewrites packets in eBPF shows it only in its own maps, of which the cleaner knows
//! Cilium's. The check sends nothing, and tries to trace the pods' own connections to a Service that
//! every cluster has.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::Result;
use netlink_socket2::NetlinkSocket;
use tracing::warn;

use crate::cilium::Maps;
use crate::kernel::paths::Paths;
use crate::kernel::{self, Flow, conntrack, sockets::Socket};
use crate::rules::{Endpoint, Path};

/// A socket that has received a packet this recently cannot have lost its entry to a timeout.
const ACTIVE_WITHIN: Duration = Duration::from_secs(60);
/// The most sockets of one pod that are read.
const SOCKETS_MAX: usize = 10_000;
/// No more pods are visited once this many connections are found.
const FLOWS_ENOUGH: usize = 8;

/// What shows the backends of pods' connections to Services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(unreachable_pub, reason = "the test hooks export it")]
pub enum DataPlane {
    /// No socket has the Service's address: it has no client here, or sockets are load balanced.
    Unknown,
    /// The kernel's conntrack.
    Conntrack,
    /// Cilium's maps.
    Cilium,
    /// Nothing that the cleaner can read.
    Hidden,
    /// Nothing, although Cilium's maps have the known shape. Their contents may have another format.
    Mismatch,
}

impl DataPlane {
    /// Applies a later check. The departure of a client does not make the maps trustworthy.
    pub(crate) const fn update(&mut self, found: Self) {
        if !matches!((*self, found), (Self::Mismatch, Self::Unknown)) {
            *self = found;
        }
    }

    pub(crate) const fn misses_services(self) -> bool {
        matches!(self, Self::Hidden | Self::Mismatch)
    }

    /// Opens Cilium's maps for a sweep, unless the check speaks against them. The next check
    /// reports a failure to open them.
    pub(crate) fn cilium_maps(self, pin_dir: &std::path::Path) -> Maps {
        match self {
            Self::Unknown | Self::Cilium | Self::Hidden => Maps::open(pin_dir).unwrap_or_default(),
            Self::Conntrack | Self::Mismatch => Maps::default(),
        }
    }
}

/// Returns the `kubernetes` Service's address, which the kubelet gives to every container.
pub(crate) fn known_service() -> Option<Endpoint> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").ok()?;
    Some((host.parse().ok()?, port.parse().ok()?))
}

/// Traces the pods' connections to `service`. The thread must start in the host's network namespace.
pub(crate) fn check(
    service: Endpoint,
    netns_dir: &std::path::Path,
    pin_dir: &std::path::Path,
) -> Result<DataPlane> {
    let host = std::fs::File::open("/proc/thread-self/ns/net")?;
    // The sockets come first, so that no table can miss a connection that began in between.
    let flows = clients(service, netns_dir)?;
    kernel::move_into(&host)?;
    let mut maps = Maps::open(pin_dir).inspect_err(|error| warn!("{error:#}"));
    let traces = |maps: &Maps| (flows.iter()).any(|flow| maps.backend(flow).is_some());
    let is_traced =
        (maps.as_mut()).is_ok_and(|maps| traces(maps) || (maps.scan_if_needed() && traces(maps)));
    Ok(match maps {
        Ok(_) if flows.is_empty() => DataPlane::Unknown,
        Ok(_) if is_traced => DataPlane::Cilium,
        _ if conntrack_traces(service, &flows)? => DataPlane::Conntrack,
        Ok(maps) if maps.exist() => DataPlane::Mismatch,
        _ => DataPlane::Hidden,
    })
}

/// Returns some active connections to `service`. The thread may end in a pod's network namespace.
fn clients(service: Endpoint, netns_dir: &std::path::Path) -> Result<HashSet<Flow>> {
    let mut flows = HashSet::new();
    for pod in kernel::namespaces(netns_dir)? {
        if flows.len() >= FLOWS_ENOUGH || !kernel::enter(&pod)? {
            continue;
        }
        let is_wanted = |flow: &Flow| flow.to == service;
        let (table, paths) = Paths::dump(&mut NetlinkSocket::new(), is_wanted, SOCKETS_MAX)?;
        let counts = |socket: &&Socket| {
            let is_active = socket.quiet_for.is_some_and(|quiet| quiet < ACTIVE_WITHIN);
            is_active && table.dropped == 0 && paths.of(&socket.flow) == Path::Cluster
        };
        flows.extend(
            table
                .sockets
                .iter()
                .filter(counts)
                .map(|socket| socket.flow),
        );
    }
    Ok(flows)
}

fn conntrack_traces(service: Endpoint, flows: &HashSet<Flow>) -> Result<bool> {
    let mut is_traced = false;
    let is_translated = |flow: &Flow, reply: &Flow| flow.to == service && reply.from != service;
    conntrack::dump(&mut NetlinkSocket::new(), is_translated, |flow, _, _| {
        is_traced |= flows.contains(&flow);
    })?;
    Ok(is_traced)
}
