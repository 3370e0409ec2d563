//! The machines: their addresses, power and clocks, and the traffic that waits while a host is
//! stalled.
//!
//! A host is stalled while a `sick` fault delays all its traffic. Its timers keep running.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swimlet_protocol::{Moment, NodeName, Zone};

use crate::event::{ClientEvent, KubeletJob, Pid, PortCheck, Request};
use crate::fault_count::FaultCount;
use crate::net::Nodes;
use crate::packet::Packet;
use crate::record::{MemberId, NodeId};

/// The kubelet's port.
pub(crate) const KUBELET_PORT: u16 = 10_250;
/// The most packets delayed for one stalled host: a minute's worth for an aggregator of 5,000
/// nodes. Further ones are lost and counted.
pub(crate) const BACKLOG_MAX: usize = 131_072;

/// Every host that exists or existed.
#[derive(Default)]
pub(crate) struct Hosts {
    hosts: Vec<Host>,
    conditions: Vec<Condition>,
    by_name: BTreeMap<NodeName, NodeId>,
    /// The hosts that have each address, in the order in which they got it.
    by_address: BTreeMap<IpAddr, Vec<NodeId>>,
    addresses_used: u32,
    powered: Nodes,
}

/// The state that every packet reads. It is kept apart so that thousands fit the CPU cache.
#[derive(Clone, Copy)]
struct Condition {
    zone: u16,
    power: bool,
    frozen: FaultCount,
    stalls: FaultCount,
}

struct Host {
    name: NodeName,
    address: IpAddr,
    /// The number of times it has lost power.
    boot: u32,
    clock_ahead_ms: i64,
    backlog: Backlog,
}

/// The traffic that waits for a host's stall to end, in order.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Mesh packets with their sender and receiver.
    pub(crate) packets: Vec<(MemberId, MemberId, Packet)>,
    pub(crate) stalled: Vec<Stalled>,
}

/// The delayed TCP traffic of a stalled host.
#[derive(Debug)]
pub(crate) enum Stalled {
    PortCheck(PortCheck),
    KubeletRequest(KubeletJob),
    Request(Request),
    FromApi(Pid, ClientEvent),
    /// The pod controller's replies and next calls.
    PodCalls(MemberId),
}

impl Hosts {
    /// Adds a host that has power. Without `address` it gets an unused one.
    pub(crate) fn add(&mut self, zones: u16, address: Option<IpAddr>) -> NodeId {
        let node = NodeId(self.count());
        let address = address.unwrap_or_else(|| self.unused_address());
        let name = numbered_name(&format!("node-{:05}", node.0));
        self.by_name.insert(name.clone(), node);
        self.by_address.entry(address).or_default().push(node);
        self.powered.insert(node);
        self.conditions.push(Condition {
            zone: (node.0 % u32::from(zones)) as u16,
            power: true,
            frozen: FaultCount::default(),
            stalls: FaultCount::default(),
        });
        self.hosts.push(Host {
            name,
            address,
            boot: 0,
            clock_ahead_ms: 0,
            backlog: Backlog::default(),
        });
        node
    }

    /// Every fourth address is IPv6, so that both families are used.
    fn unused_address(&mut self) -> IpAddr {
        self.addresses_used += 1;
        let index = self.addresses_used;
        if index % 4 == 3 {
            Ipv6Addr::from((0xfd00 << 112) | u128::from(index)).into()
        } else {
            Ipv4Addr::from(0x0a00_0100 + index).into()
        }
    }

    fn host(&self, node: NodeId) -> &Host {
        &self.hosts[node.0 as usize]
    }

    fn host_mut(&mut self, node: NodeId) -> &mut Host {
        &mut self.hosts[node.0 as usize]
    }

    fn condition(&self, node: NodeId) -> Condition {
        self.conditions[node.0 as usize]
    }

    fn condition_mut(&mut self, node: NodeId) -> &mut Condition {
        &mut self.conditions[node.0 as usize]
    }

    pub(crate) fn count(&self) -> u32 {
        self.hosts.len() as u32
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.count()).map(NodeId)
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        node.0 < self.count()
    }

    pub(crate) fn name(&self, node: NodeId) -> &NodeName {
        &self.host(node).name
    }

    pub(crate) fn named(&self, name: &NodeName) -> Option<NodeId> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn zone(&self, node: NodeId) -> u16 {
        self.condition(node).zone
    }

    pub(crate) fn address(&self, node: NodeId) -> IpAddr {
        self.host(node).address
    }

    /// The host at an address. Of several, the newest that has power is preferred.
    pub(crate) fn at(&self, address: IpAddr) -> Option<NodeId> {
        let hosts = self.by_address.get(&address)?;
        let powered = hosts.iter().rfind(|node| self.has_power(**node));
        powered.or(hosts.last()).copied()
    }

    /// Whether a host with power has this address.
    pub(crate) fn is_in_use(&self, address: IpAddr) -> bool {
        self.at(address).is_some_and(|node| self.has_power(node))
    }

    /// Gives a host an unused address.
    pub(crate) fn readdress(&mut self, node: NodeId) {
        let address = self.unused_address();
        let before = std::mem::replace(&mut self.host_mut(node).address, address);
        if let Some(hosts) = self.by_address.get_mut(&before) {
            hosts.retain(|host| *host != node);
        }
        self.by_address.entry(address).or_default().push(node);
    }

    pub(crate) fn has_power(&self, node: NodeId) -> bool {
        self.condition(node).power
    }

    pub(crate) fn powered(&self) -> &Nodes {
        &self.powered
    }

    pub(crate) fn power_off(&mut self, node: NodeId) {
        self.condition_mut(node).power = false;
        self.powered.remove(node);
        let host = self.host_mut(node);
        host.boot += 1;
        host.backlog = Backlog::default();
    }

    /// Returns the number of this boot, for [`Self::is_still_up`].
    pub(crate) fn power_on(&mut self, node: NodeId) -> u32 {
        self.condition_mut(node).power = true;
        self.powered.insert(node);
        self.host(node).boot
    }

    /// The number of the host's latest boot.
    pub(crate) fn boots(&self, node: NodeId) -> u32 {
        self.host(node).boot
    }

    /// Whether a host has had power ever since that boot.
    pub(crate) fn is_still_up(&self, node: NodeId, boot: u32) -> bool {
        self.has_power(node) && self.host(node).boot == boot
    }

    pub(crate) fn is_frozen(&self, node: NodeId) -> bool {
        self.condition(node).frozen.is_active()
    }

    pub(crate) fn set_frozen(&mut self, node: NodeId, on: bool) {
        self.condition_mut(node).frozen.set(on);
    }

    /// Whether a host executes its processes.
    pub(crate) fn runs(&self, node: NodeId) -> bool {
        self.has_power(node) && !self.is_frozen(node)
    }

    /// Whether a host's traffic is being delayed.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        self.condition(node).stalls.is_active()
    }

    pub(crate) fn begin_stall(&mut self, node: NodeId) {
        self.condition_mut(node).stalls.set(true);
    }

    /// Ends one stall. If no other overlaps it, returns the delayed traffic.
    pub(crate) fn end_stall(&mut self, node: NodeId) -> Option<Backlog> {
        self.condition_mut(node).stalls.set(false);
        (!self.is_stalled(node)).then(|| std::mem::take(&mut self.host_mut(node).backlog))
    }

    /// Delays a packet of a stalled host. Returns `false` if its backlog is full.
    pub(crate) fn delay_packet(
        &mut self,
        node: NodeId,
        from: MemberId,
        to: MemberId,
        it: Packet,
    ) -> bool {
        let packets = &mut self.host_mut(node).backlog.packets;
        let has_room = packets.len() < BACKLOG_MAX;
        if has_room {
            packets.push((from, to, it));
        }
        has_room
    }

    /// Delays TCP traffic of a stalled host.
    pub(crate) fn stall(&mut self, node: NodeId, stalled: Stalled) {
        self.host_mut(node).backlog.stalled.push(stalled);
    }

    pub(crate) fn backlog(&self, node: NodeId) -> &Backlog {
        &self.host(node).backlog
    }

    /// A host's wall clock, in µs since the Unix epoch.
    pub(crate) fn wall_clock(&self, node: NodeId, now: Moment) -> i64 {
        wall_clock(now, self.host(node).clock_ahead_ms)
    }

    pub(crate) fn step_clock(&mut self, node: NodeId, by_ms: i64) {
        self.host_mut(node).clock_ahead_ms += by_ms;
    }
}

/// A wall clock that is `ahead_ms` ahead of the correct time, in µs since the Unix epoch.
pub(crate) fn wall_clock(now: Moment, ahead_ms: i64) -> i64 {
    /// 1 January 2026, so that clocks can step back by decades.
    const EPOCH_US: i64 = 1_767_225_600_000_000;
    let passed = i64::try_from(now.as_micros()).unwrap_or(i64::MAX / 4);
    EPOCH_US + passed + ahead_ms * 1_000
}

pub(crate) fn zone_name(zone: u16) -> Zone {
    format!("zone-{zone}").parse().unwrap_or_default()
}

/// Parses a name of the form `word-number`.
pub(crate) fn numbered_name(text: &str) -> NodeName {
    text.parse().expect("a valid node name")
}
