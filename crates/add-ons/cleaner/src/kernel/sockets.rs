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
use crate::rules::{IN_FLIGHT, Unanswered};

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
/// The kernel's shortest retransmission timeouts by default: for a SYN, and for data.
const SYN_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const DATA_TIMEOUT_MIN: Duration = Duration::from_millis(200);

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
    pub(crate) unanswered: Unanswered,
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
        let quiet_for = Duration::from_millis(info.last_data_recv.min(info.last_ack_recv).into());
        let sent_ago = Duration::from_millis(info.last_data_sent.into());
        let timeout = Duration::from_micros(info.rto.into());
        let span = |shortest| retransmitted_for(info.retransmits, timeout, shortest);
        // Probes of a closed window are no retransmissions. The latest one needs time to be answered.
        let is_ignored = sent_ago >= IN_FLIGHT && quiet_for >= sent_ago + IN_FLIGHT;
        Self {
            flow,
            quiet_for: (!is_connecting).then_some(quiet_for),
            unanswered: match (is_connecting, is_ignored) {
                (true, _) => Unanswered::Request(span(SYN_TIMEOUT_MIN)),
                (false, true) => Unanswered::Data(span(DATA_TIMEOUT_MIN).min(quiet_for)),
                (false, false) => Unanswered::Nothing,
            },
            family: message.family,
            id: message.sockid.clone(),
        }
    }

    /// The kernel's ID of the socket.
    pub(crate) const fn cookie(&self) -> u64 {
        u64::from_ne_bytes(self.id.cookie)
    }
}

/// Returns a lower bound of the time from a packet to its latest retransmission, which the kernel
/// does not report. Each earlier timeout was at least half as long as the next.
fn retransmitted_for(count: u8, timeout: Duration, shortest: Duration) -> Duration {
    let earlier = std::iter::successors(Some(timeout / 2), |later| Some(*later / 2));
    let earlier = earlier.map(|half| half.max(shortest.min(timeout)));
    earlier.take(count.into()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_syns_age_follows_from_exponential_and_from_linear_timeouts() {
        let age = |(count, timeout)| {
            retransmitted_for(count, Duration::from_secs(timeout), SYN_TIMEOUT_MIN).as_secs()
        };
        assert_eq!([(0, 1), (1, 2), (2, 4), (3, 8)].map(age), [0, 1, 3, 7]);
        // Since Linux 6.5, the first five timeouts last a second each.
        assert_eq!([(1, 1), (4, 1), (5, 2), (6, 4)].map(age), [1, 4, 5, 7]);
    }
}
