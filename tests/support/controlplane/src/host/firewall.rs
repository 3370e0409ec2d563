//! Firewall rules on a host, as faults.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, Result};

use super::Host;
use crate::netns;

/// The table of all rules that faults put into a host's namespace.
const TABLE: &str = "inet rig";

/// Which way a packet goes, seen from the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To the host.
    In,
    /// From the host.
    Out,
}

impl Host {
    /// Drops all UDP from and to `port` at either end.
    ///
    /// # Errors
    /// Without a namespace, or when nft is missing.
    pub fn block_udp(&self, port: u16) -> Result<()> {
        self.add_rules(&[
            (Direction::In, format!("udp dport {port} drop")),
            (Direction::In, format!("udp sport {port} drop")),
            (Direction::Out, format!("udp dport {port} drop")),
            (Direction::Out, format!("udp sport {port} drop")),
        ])
    }

    /// Drops what comes to the TCP `port` of this host: it becomes silent.
    ///
    /// # Errors
    /// As for [`Host::block_udp`].
    pub fn block_tcp(&self, port: u16) -> Result<()> {
        self.add_rules(&[(Direction::In, format!("tcp dport {port} drop"))])
    }

    /// Like [`Host::block_tcp`], but the host itself still reaches the port, as behind a cloud's firewall.
    ///
    /// # Errors
    /// As for [`Host::block_udp`].
    pub fn block_remote_tcp(&self, port: u16) -> Result<()> {
        let rule = format!("iifname != \"lo\" tcp dport {port} drop");
        self.add_rules(&[(Direction::In, rule)])
    }

    /// Answers everything from other hosts with an ICMP "administratively prohibited".
    ///
    /// # Errors
    /// As for [`Host::block_udp`].
    pub fn reject_all(&self) -> Result<()> {
        let rule = "iifname \"eth0\" reject with icmpx admin-prohibited";
        self.add_rules(&[(Direction::In, rule.to_owned())])
    }

    /// Drops everything from and to `peers`.
    ///
    /// # Errors
    /// As for [`Host::block_udp`].
    pub fn block_peers(&self, peers: &[Ipv4Addr]) -> Result<()> {
        let rules: Vec<_> = peers
            .iter()
            .flat_map(|peer| {
                [
                    (Direction::In, format!("ip saddr {peer} drop")),
                    (Direction::Out, format!("ip daddr {peer} drop")),
                ]
            })
            .collect();
        self.add_rules(&rules)
    }

    /// Drops what root's processes, such as the kubelet, send to an IPv4 `server` over TCP. Pods that
    /// run as another user still reach it.
    ///
    /// # Errors
    /// As for [`Host::block_udp`].
    pub fn block_root_from(&self, server: SocketAddr) -> Result<()> {
        let (address, port) = (server.ip(), server.port());
        let rule = format!("meta skuid 0 ip daddr {address} tcp dport {port} drop");
        self.add_rules(&[(Direction::Out, rule)])
    }

    /// Takes all firewall rules away. It does not put a pulled cable in.
    ///
    /// # Errors
    /// As for [`Host::block_udp`].
    pub fn clear_firewall(&self) -> Result<()> {
        // Added first: deleting what is not there would be an error.
        self.nft(&format!("add table {TABLE}\ndelete table {TABLE}\n"))
    }

    fn add_rules(&self, rules: &[(Direction, String)]) -> Result<()> {
        let mut script = format!("add table {TABLE}\n");
        for hook in ["input", "output"] {
            let chain = format!("{TABLE} {hook} {{ type filter hook {hook} priority 0; }}");
            writeln!(script, "add chain {chain}").context("cannot format")?;
        }
        for (direction, rule) in rules {
            let chain = match direction {
                Direction::In => "input",
                Direction::Out => "output",
            };
            writeln!(script, "add rule {TABLE} {chain} {rule}").context("cannot format")?;
        }
        self.nft(&script)
    }

    fn nft(&self, script: &str) -> Result<()> {
        netns::nft(&self.leg()?.namespace, script)
    }
}
