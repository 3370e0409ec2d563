//! Finds the sockets of a pod that do not lead to the address that they name.

use std::collections::HashSet;
use std::net::IpAddr;

use anyhow::{Context, Result};
use netlink_socket2::NetlinkSocket;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};

use super::Flow;
use super::sockets::{self, Table};
use crate::rules::{Endpoint, Path};

/// Container runtimes give the pod network's interface this name.
const POD_INTERFACE: &str = "eth0";

/// What decides the [`Path`] of a namespace's sockets. The default suits the host's own.
#[derive(Default)]
pub(crate) struct Paths {
    /// The pod network's addresses; empty if no interface has the usual name.
    primary: HashSet<IpAddr>,
    /// The local ends of the connections whose other end is in the namespace too.
    looped: HashSet<Endpoint>,
}

impl Paths {
    /// Like [`sockets::dump`], for a pod's namespace.
    pub(crate) fn dump(
        netlink: &mut NetlinkSocket,
        is_wanted: impl Fn(&Flow) -> bool,
        limit: usize,
    ) -> Result<(Table, Self)> {
        let (mut paths, mut own) = (Self::default(), Vec::new());
        for interface in getifaddrs().context("cannot list a pod's addresses")? {
            let address = address_of(&interface).filter(|address| !address.is_loopback());
            own.extend(address);
            // An alias is named like `eth0:1`.
            if interface.interface_name.split(':').next() == Some(POD_INTERFACE) {
                paths.primary.extend(address);
            }
        }
        let is_local = |flow: &Flow| own.contains(&flow.to.0);
        let mut table = sockets::dump(netlink, |flow| is_local(flow) || is_wanted(flow), limit)?;
        let flows = table.sockets.iter().map(|socket| socket.flow);
        paths.looped = flows.filter(is_local).map(|flow| flow.to).collect();
        table.sockets.retain(|socket| is_wanted(&socket.flow));
        Ok((table, paths))
    }

    pub(crate) fn of(&self, flow: &Flow) -> Path {
        if self.looped.contains(&flow.from) {
            Path::Sidecar
        } else if self.primary.is_empty() || self.primary.contains(&flow.from.0) {
            Path::Cluster
        } else {
            Path::OtherNetwork
        }
    }
}

fn address_of(interface: &InterfaceAddress) -> Option<IpAddr> {
    let address = interface.address.as_ref()?;
    let ipv4 = address.as_sockaddr_in().map(|ipv4| ipv4.ip().into());
    ipv4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}
