//! Reads ICMP errors and their senders from a Linux socket's error queue; see `IP_RECVERR` in ip(7).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};

use nix::libc::sock_extended_err;
use nix::sys::socket::sockopt::{Ipv4RecvErr, Ipv6RecvErr};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrIn6, recvmsg, setsockopt,
};

/// Room for the error, its sender, and the other control messages that quinn enables.
const CONTROL_BYTES: usize = 512;

/// An ICMP error in reply to one of a socket's packets.
pub(crate) struct IcmpError {
    pub(crate) sender: IpAddr,
    pub(crate) details: sock_extended_err,
}

/// Makes the kernel queue ICMP errors for a socket of the IP family of `address`.
pub(crate) fn queue_errors(socket: &impl AsFd, address: SocketAddr) -> io::Result<()> {
    Ok(match address {
        SocketAddr::V4(_) => setsockopt(socket, Ipv4RecvErr, &true),
        SocketAddr::V6(_) => setsockopt(socket, Ipv6RecvErr, &true),
    }?)
}

impl IcmpError {
    /// Removes the first entry of the error queue. Returns `None` if the entry has no sender, and
    /// `WouldBlock` if the queue is empty.
    pub(crate) fn read(socket: &impl AsRawFd) -> io::Result<Option<Self>> {
        let mut control = vec![0; CONTROL_BYTES];
        let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
        // Without any buffer, qemu-user reports success and never calls the kernel.
        let mut payload = [io::IoSliceMut::new(&mut [])];
        let message = recvmsg::<()>(socket.as_raw_fd(), &mut payload, Some(&mut control), flags)?;
        Ok(message.cmsgs().into_iter().flatten().find_map(|entry| {
            let (details, sender) = match entry {
                ControlMessageOwned::Ipv4RecvErr(details, Some(sender)) => {
                    (details, SockaddrIn::from(sender).ip().into())
                }
                ControlMessageOwned::Ipv6RecvErr(details, Some(sender)) => {
                    (details, SockaddrIn6::from(sender).ip().into())
                }
                _ => return None,
            };
            Some(Self { sender, details })
        }))
    }
}
