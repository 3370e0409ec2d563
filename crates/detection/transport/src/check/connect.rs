//! A TCP connect that reads who sent an ICMP error.
//!
//! The errno alone is ambiguous. Linux reports a live host's "administratively prohibited" as
//! `EHOSTUNREACH`, the same as a dead host, and a router's "no route" as `ENETUNREACH`, the same as
//! a missing local route.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use nix::libc::EINPROGRESS;
use socket2::{Domain, Socket, Type};
use swimlet_protocol::PortAnswer;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::reply::{Reply, classify_error};
use crate::icmp::{IcmpError, queue_errors};

/// ICMP "destination unreachable", and its codes for filtered traffic (RFC 1812, section 5.2.7.1).
const PROHIBITED_V4: (u8, [u8; 3]) = (3, [9, 10, 13]);
/// The same for ICMPv6 (RFC 4443, section 3.1).
const PROHIBITED_V6: (u8, [u8; 3]) = (1, [1, 5, 6]);

/// Connects, or classifies the failure.
pub(super) async fn connect(address: SocketAddr) -> Result<TcpStream, Reply> {
    let failed = |error| Reply::from(classify_error(&error));
    let stream = send_syn(address).map_err(failed)?;
    let ready = stream.ready(Interest::WRITABLE | Interest::ERROR);
    ready.await.map_err(failed)?;
    // The kernel queues the ICMP error before it sets the socket's error, so read them in reverse.
    // Before Linux 5.8, TCP queues none.
    let error = stream.take_error().map_err(failed)?;
    match (IcmpError::read(&stream).ok().flatten(), error) {
        (Some(icmp), _) => Err(Reply {
            rejected: icmp.sender == address.ip(),
            ..classify_icmp(&icmp, address.ip()).into()
        }),
        (None, Some(error)) => Err(failed(error)),
        (None, None) => Ok(stream),
    }
}

/// Starts a non-blocking connect. Tokio's `connect` would close the socket on failure, and lose its
/// error queue.
fn send_syn(address: SocketAddr) -> io::Result<TcpStream> {
    let kind = Type::STREAM.nonblocking();
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    // If the kernel rejects the option, the errno is still available.
    let _ = queue_errors(&socket, address);
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(EINPROGRESS) => Err(error),
        _ => TcpStream::from_std(socket.into()),
    }
}

fn classify_icmp(icmp: &IcmpError, host: IpAddr) -> PortAnswer {
    if icmp.sender == host {
        return PortAnswer::Refuses;
    }
    let (kind, codes) = match host {
        IpAddr::V4(_) => PROHIBITED_V4,
        IpAddr::V6(_) => PROHIBITED_V6,
    };
    if icmp.details.ee_type == kind && codes.contains(&icmp.details.ee_code) {
        // A firewall on the path answers the same whether the host is alive or not.
        return PortAnswer::Untried;
    }
    let error = io::Error::from_raw_os_error(icmp.details.ee_errno.cast_signed());
    match error.kind() {
        ErrorKind::NetworkUnreachable => PortAnswer::Silent,
        _ => classify_error(&error),
    }
}
