//! A member's async runtime: tokio, with timers and sockets that avoid needless wake-ups.

mod alarm;
mod socket;

use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::JoinSet;

pub use alarm::{Sleep, single_threaded, sleep_until};
use socket::Socket;

use crate::shared::lock;

/// What quinn is given of it for one endpoint.
#[derive(Debug, Default)]
pub(crate) struct LeanRuntime {
    /// The tasks of the endpoint and of its links.
    drivers: Mutex<JoinSet<()>>,
}

impl LeanRuntime {
    /// Ends the endpoint and its links where they stand.
    pub(crate) fn end(&self) {
        lock(&self.drivers).abort_all();
    }
}

impl Runtime for LeanRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(sleep_until(at))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut drivers = lock(&self.drivers);
        while let Some(ended) = drivers.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(%error, "a connection task ended abnormally");
            }
        }
        drivers.spawn(future);
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(Arc::new(Socket::new(socket)?))
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// Has tokio watch a descriptor for that alone.
#[expect(
    deprecated,
    reason = "unsound for what may change its descriptor, which those of the standard library never do"
)]
fn watch<T: AsRawFd>(io: T, interest: Interest) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(io, interest)
}
