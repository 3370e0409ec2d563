//! Lists and deletes the conntrack entries of TCP connections.
//!
//! An entry has no timestamp by default. But each packet restarts its timeout, so the part of the
//! timeout that has passed is the time since the last packet in either direction.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use netlink_bindings::conntrack::{
    IterableConntrackAttrs, IterableTupleAttrs, NfCtStatus, Nfgenmsg, OpGetDump, Request,
    TupleIpAttrs, TupleProtoAttrs,
};
use netlink_bindings::traits::Protocol;
use netlink_socket2::NetlinkSocket;

use super::{AF_INET, AF_INET6, Flow, IPPROTO_TCP, Removal, sysctl};
use crate::count_drops;
use crate::rules::{Endpoint, Unanswered};

const CANNOT_LIST: &str = "cannot list conntrack entries, which needs the kernel module \
                           nf_conntrack_netlink and the capability NET_ADMIN";
/// `IPCTNL_MSG_CT_DELETE` of `NETLINK_NETFILTER`.
const DELETE: Protocol = Protocol::Raw {
    protonum: 12,
    request_type: 0x102,
};
/// `IP_CT_TCP_FLAG_DATA_UNACKNOWLEDGED`.
const UNACKNOWLEDGED: u8 = 0x10;
/// The states of `enum tcp_conntrack`, from 1. The later ones belong to connections that have ended,
/// and the kernel replaces such an entry when its ports are used again.
const STATES: [&str; 6] = [
    "syn_sent",
    "syn_recv",
    "established",
    "fin_wait",
    "close_wait",
    "last_ack",
];
/// The timeouts that replace a state's own while the connection is stuck.
const STUCK: [&str; 2] = ["unacknowledged", "max_retrans"];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) id: u32,
    /// The destination after NAT.
    pub(crate) peer: Endpoint,
    zone: Option<u16>,
    /// Seconds since the last packet, rounded up; `None` if that is unknown.
    idle_s: Option<u32>,
    awaited: Awaited,
}

/// What the peer owes the client.
#[derive(Clone, Copy, Debug)]
enum Awaited {
    Nothing,
    Handshake,
    Acknowledgement,
}

/// The timeouts of [`STATES`] and [`STUCK`], in seconds.
struct Timeouts {
    states: Vec<u32>,
    stuck: Vec<u32>,
}

/// Calls `visit` for each wanted entry. Both callbacks get its original flow, then its reply flow.
pub(crate) fn dump(
    netlink: &mut NetlinkSocket,
    is_wanted: impl Fn(&Flow, &Flow) -> bool,
    mut visit: impl FnMut(Flow, Flow, Entry),
) -> Result<()> {
    let request = Request::new().op_get_dump(&Nfgenmsg::new());
    let mut replies = netlink.request(&request).context(CANNOT_LIST)?;
    // The request has loaded the module that provides these.
    let timeouts = Timeouts::read().context(CANNOT_LIST)?;
    while let Some(reply) = replies.recv() {
        let (_, attributes) = reply.map_err(io::Error::from).context(CANNOT_LIST)?;
        if let Some(flow) = attributes.get_tuple_orig().ok().and_then(tcp_flow)
            && let Some(reply) = attributes.get_tuple_reply().ok().and_then(tcp_flow)
            && is_wanted(&flow, &reply)
        {
            match Entry::parse(&attributes, reply.from, &timeouts) {
                Some(entry) => visit(flow, reply, entry),
                None => count_drops("netlink", 1),
            }
        }
    }
    Ok(())
}

/// Deletes the entry with this original flow. Its ID protects a later entry with the same flow.
pub(crate) fn delete(netlink: &mut NetlinkSocket, flow: &Flow, entry: &Entry) -> io::Result<bool> {
    let header = Nfgenmsg {
        nfgen_family: if flow.to.0.is_ipv4() {
            AF_INET
        } else {
            AF_INET6
        },
        ..Nfgenmsg::new()
    };
    let mut payload = Vec::with_capacity(128);
    // A request without a tuple would flush the whole table.
    let tuple = OpGetDump::encode_request(&mut payload, &header).nested_tuple_orig();
    let addresses = tuple.nested_tuple_ip();
    let addresses = match (flow.from.0, flow.to.0) {
        (IpAddr::V4(from), IpAddr::V4(to)) => addresses.push_ip_v4_src(from).push_ip_v4_dst(to),
        (IpAddr::V6(from), IpAddr::V6(to)) => addresses.push_ip_v6_src(from).push_ip_v6_dst(to),
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    let mut attributes = (addresses.end_nested().nested_tuple_proto())
        .push_proto_num(IPPROTO_TCP)
        .push_proto_src_port(flow.from.1)
        .push_proto_dst_port(flow.to.1)
        .end_nested()
        .end_nested()
        .push_id(entry.id);
    if let Some(zone) = entry.zone {
        attributes = attributes.push_zone(zone);
    }
    Removal(DELETE, attributes.end_nested()).send(netlink)
}

/// Returns `None` for another protocol.
fn tcp_flow(tuple: IterableTupleAttrs<'_>) -> Option<Flow> {
    let (mut addresses, mut ports) = ([None; 2], [None; 2]);
    for attribute in tuple.get_tuple_proto().ok()? {
        match attribute.ok()? {
            TupleProtoAttrs::ProtoNum(IPPROTO_TCP) => {}
            TupleProtoAttrs::ProtoSrcPort(port) => ports[0] = Some(port),
            TupleProtoAttrs::ProtoDstPort(port) => ports[1] = Some(port),
            _ => return None,
        }
    }
    for attribute in tuple.get_tuple_ip().ok()? {
        match attribute.ok()? {
            TupleIpAttrs::IpV4Src(ip) => addresses[0] = Some(ip.into()),
            TupleIpAttrs::IpV4Dst(ip) => addresses[1] = Some(ip.into()),
            TupleIpAttrs::IpV6Src(ip) => addresses[0] = Some(ip.into()),
            TupleIpAttrs::IpV6Dst(ip) => addresses[1] = Some(ip.into()),
        }
    }
    Some(Flow {
        from: (addresses[0]?, ports[0]?),
        to: (addresses[1]?, ports[1]?),
    })
}

impl Entry {
    fn parse(
        attributes: &IterableConntrackAttrs<'_>,
        peer: Endpoint,
        timeouts: &Timeouts,
    ) -> Option<Self> {
        let status = attributes.get_status().ok()?;
        let has = |flag: NfCtStatus| status & flag as u32 != 0;
        let tcp = attributes.get_protoinfo();
        let tcp = tcp.and_then(|info| info.get_protoinfo_tcp()).ok();
        // The packets of an offloaded connection do not restart its timeout.
        let tcp = tcp.filter(|_| !has(NfCtStatus::Offload) && !has(NfCtStatus::FixedTimeout));
        let state = tcp.and_then(|tcp| tcp.get_tcp_state().ok());
        let flags = tcp.and_then(|tcp| tcp.get_tcp_flags_original().ok());
        let timer = state.zip(attributes.get_timeout().ok());
        let awaited = if !has(NfCtStatus::SeenReply) {
            Awaited::Handshake
        } else if flags.is_some_and(|flags| flags.flags & UNACKNOWLEDGED != 0) {
            Awaited::Acknowledgement
        } else {
            Awaited::Nothing
        };
        Some(Self {
            id: attributes.get_id().ok()?,
            peer,
            zone: attributes.get_zone().ok(),
            idle_s: timer.and_then(|(state, remaining)| timeouts.elapsed(state, remaining)),
            awaited,
        })
    }

    /// The time since the last packet, up to a second too long. `None` if that may be no time.
    pub(crate) fn quiet_for(&self) -> Option<Duration> {
        let idle_s = self.idle_s.filter(|seconds| *seconds > 1)?;
        Some(Duration::from_secs(idle_s.into()))
    }

    pub(crate) fn unanswered(&self) -> Unanswered {
        let at_least = Duration::from_secs(self.idle_s.unwrap_or(0).saturating_sub(1).into());
        match self.awaited {
            Awaited::Nothing => Unanswered::Nothing,
            Awaited::Handshake => Unanswered::Request(at_least),
            Awaited::Acknowledgement => Unanswered::Packet(at_least),
        }
    }
}

impl Timeouts {
    fn read() -> Result<Self> {
        let read = |name: &&str| {
            sysctl(&format!("netfilter/nf_conntrack_tcp_timeout_{name}"))
                .map(|[seconds]: [u32; 1]| seconds)
        };
        Ok(Self {
            states: STATES.iter().map(read).collect::<Result<_>>()?,
            stuck: STUCK.iter().map(read).collect::<Result<_>>()?,
        })
    }

    /// The kernel does not say which timeout runs, so this assumes the one that started last.
    fn elapsed(&self, state: u8, remaining: u32) -> Option<u32> {
        let own = self.states.get(usize::from(state).checked_sub(1)?)?;
        let possible = self
            .stuck
            .iter()
            .filter(|timeout| *timeout < own)
            .chain([own]);
        possible
            .filter_map(|timeout| timeout.checked_sub(remaining))
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_timeout_is_not_taken_for_a_long_silence() {
        let timeouts = Timeouts {
            states: vec![120, 60, 86_400, 120, 3_600, 30],
            stuck: vec![300, 300],
        };
        assert_eq!(timeouts.elapsed(3, 86_390), Some(10));
        assert_eq!(timeouts.elapsed(3, 299), Some(1));
        assert_eq!(timeouts.elapsed(1, 117), Some(3));
        // kube-proxy lowered the timeout after the entry's last packet.
        assert_eq!(timeouts.elapsed(3, 431_000), None);
        assert_eq!([0, 7].map(|state| timeouts.elapsed(state, 1)), [None; 2]);
    }
}
