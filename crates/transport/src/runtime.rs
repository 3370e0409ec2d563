//! A member's async runtime: tokio, on Linux with timers and sockets that avoid needless wake-ups.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::task::JoinSet;

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(not(target_os = "linux"))]
use portable as system;
pub use system::{Sleep, single_threaded, sleep_until};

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
        system::wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
