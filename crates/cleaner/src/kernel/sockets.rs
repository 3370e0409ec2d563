//! Lists and destroys TCP sockets, as `ss` and `ss --kill` do. See sock_diag(7).

use std::collections::HashSet;
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result};
use netlink_bindings::inet_diag::{Msg, ReqV2, Request, Sockid, TcpInfo, TcpState};
use netlink_bindings::traits::Protocol;
use netlink_socket2::NetlinkSocket;

use super::{AF_INET, AF_INET6, Flow, IPPROTO_TCP, Removal, sysctl};
use crate::rules::UNANSWERED_MIN;

pub(super) const CANNOT_LIST: &str = "cannot list sockets, which needs the kernel module tcp_diag";
/// `SOCK_DESTROY` of `NETLINK_SOCK_DIAG`.
const DESTROY: Protocol = Protocol::Raw {
    protonum: 4,
    request_type: 21,
};
/// The bit for `INET_DIAG_INFO`, which adds `tcp_info` to each reply.
const WITH_TCP_INFO: u8 = 1 << 1;
/// Listeners, and the states in which an application can wait for its peer.
const STATES: u32 = 1 << TcpState::Listen as u32
    | 1 << TcpState::SynSent as u32
    | 1 << TcpState::Established as u32
    | 1 << TcpState::FinWait1 as u32
    | 1 << TcpState::FinWait2 as u32
    | 1 << TcpState::CloseWait as u32;

/// The sockets of one namespace.
pub(crate) struct Table {
    pub(crate) sockets: Vec<Socket>,
    /// The number of wanted sockets beyond the limit.
    pub(crate) dropped: usize,
    pub(crate) listeners: HashSet<u16>,
    pub(crate) ephemeral_ports: RangeInclusive<u16>,
}

pub(crate) struct Socket {
    /// From the local end to the peer.
    pub(crate) flow: Flow,
    /// For how long it has received no data and no acknowledgement; `None` while it connects.
    pub(crate) quiet_for: Option<Duration>,
    /// A lower bound of the time for which it has been connecting.
    pub(crate) unanswered_for: Duration,
    family: u8,
    id: Sockid,
}

/// The headers of the requests that list all sockets.
fn requests() -> [ReqV2; 2] {
    [AF_INET, AF_INET6].map(|family| ReqV2 {
        family,
        protocol: IPPROTO_TCP,
        ext: WITH_TCP_INFO,
        states: STATES,
        ..ReqV2::default()
    })
}

/// Lists up to `limit` wanted sockets that an application has open.
pub(crate) fn dump(
    netlink: &mut NetlinkSocket,
    is_wanted: impl Fn(&Flow) -> bool,
    limit: usize,
) -> Result<Table> {
    let [first, last] = sysctl("ipv4/ip_local_port_range")?;
    let mut table = Table {
        sockets: Vec::new(),
        dropped: 0,
        listeners: HashSet::new(),
        ephemeral_ports: first..=last,
    };
    for header in requests() {
        let request = Request::new().op_tcp_diag_dump(&header);
        let mut replies = netlink.request(&request).context(CANNOT_LIST)?;
        while let Some(reply) = replies.recv() {
            let (message, attributes) = reply.map_err(io::Error::from).context(CANNOT_LIST)?;
            let flow = flow_of(&message);
            if message.state == TcpState::Listen as u8 {
                table.listeners.insert(flow.from.1);
            } else if message.inode == 0 || !is_wanted(&flow) {
                continue;
            } else if table.sockets.len() >= limit {
                table.dropped += 1;
            } else {
                let info = attributes.get_tcp_info().context(CANNOT_LIST)?;
                table.sockets.push(Socket::new(flow, &message, &info));
            }
        }
    }
    Ok(table)
}

/// Fails the socket with `ECONNABORTED`. Its cookie protects a later socket with the same flow.
pub(crate) fn destroy(netlink: &mut NetlinkSocket, socket: &Socket) -> io::Result<bool> {
    let request = ReqV2 {
        family: socket.family,
        protocol: IPPROTO_TCP,
        sockid: socket.id.clone(),
        ..ReqV2::default()
    };
    Removal(DESTROY, request.as_slice()).send(netlink)
}

fn flow_of(message: &Msg) -> Flow {
    let address = |bytes @ [a, b, c, d, ..]: [u8; 16]| match message.family {
        AF_INET => IpAddr::from([a, b, c, d]),
        _ => IpAddr::from(bytes).to_canonical(),
    };
    let id = &message.sockid;
    Flow {
        from: (address(id.src), id.sport()),
        to: (address(id.dst), id.dport()),
    }
}

impl Socket {
    fn new(flow: Flow, message: &Msg, info: &TcpInfo) -> Self {
        let is_connecting = info.state == TcpState::SynSent as u8;
        let quiet_ms = info.last_data_recv.min(info.last_ack_recv);
        // The kernel does not report a SYN's age, but repeats it only after a timeout.
        let has_timed_out = is_connecting && info.retransmits > 0;
        let timeout = Duration::from_micros(info.rto.into()).min(UNANSWERED_MIN);
        Self {
            flow,
            quiet_for: (!is_connecting).then(|| Duration::from_millis(quiet_ms.into())),
            unanswered_for: timeout * u32::from(has_timed_out),
            family: message.family,
            id: message.sockid.clone(),
        }
    }

    /// The kernel's ID of the socket.
    pub(crate) const fn cookie(&self) -> u64 {
        u64::from_ne_bytes(self.id.cookie)
    }
}
