//! A member's async runtime, which is Tokio.

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use swimlet_protocol::lock;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
pub use tokio::time::Sleep;

use crate::ack_timer::{AckSchedule, Timer};

/// Builds a single-threaded runtime for a mostly idle process, in which several threads would wake
/// each other for every packet.
///
/// # Errors
/// If no file descriptor is available.
pub fn single_threaded() -> io::Result<tokio::runtime::Runtime> {
    // Tokio panics if it has no thread for a file read and cannot start one, as on a host without
    // free PIDs. So an idle thread must outlast the pause between two reads.
    Builder::new_current_thread()
        .thread_keep_alive(Duration::from_hours(24))
        .enable_all()
        .build()
}

/// Returns a future that completes at `moment`.
pub fn sleep_until(moment: Instant) -> Sleep {
    tokio::time::sleep_until(moment.into())
}

/// quinn's Tokio runtime for one endpoint, with a way to abort that endpoint's tasks.
#[derive(Debug, Default)]
pub(crate) struct EndpointRuntime {
    /// The tasks of the endpoint and of its links.
    drivers: Mutex<JoinSet<()>>,
    pub(crate) acks: Arc<AckSchedule>,
}

impl EndpointRuntime {
    /// Aborts the endpoint and its links.
    pub(crate) fn abort_all(&self) {
        lock(&self.drivers).abort_all();
    }
}

impl Runtime for EndpointRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Timer::new(self.acks.clone(), at.into()))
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
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
