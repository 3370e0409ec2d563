//! Timers and sockets that avoid needless wake-ups, with `timerfd` and `epoll`.

mod alarm;
mod socket;

use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use quinn::AsyncUdpSocket;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub use alarm::{Sleep, single_threaded, sleep_until};

pub(super) fn wrap_udp_socket(socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    Ok(Arc::new(socket::Socket::new(socket)?))
}

/// Has tokio watch a descriptor for that alone.
#[expect(
    deprecated,
    reason = "unsound for what may change its descriptor, which those of the standard library never do"
)]
fn watch<T: AsRawFd>(io: T, interest: Interest) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(io, interest)
}
