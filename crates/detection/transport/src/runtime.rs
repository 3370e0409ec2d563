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
pub(crate) use tokio::time::Sleep;

/// More threads would only wake each other: an aggregator of 5,000 nodes requests one core.
const WORKER_THREADS_MAX: usize = 4;
/// Tokio panics if it has no thread for a file read or a DNS lookup and cannot start one, as on a host
/// without free PIDs. So an idle thread must outlast the pause between two of them.
const THREAD_KEEP_ALIVE: Duration = Duration::from_hours(24);

/// Builds a single-threaded runtime for a mostly idle process, in which several threads would wake
/// each other for every packet.
///
/// # Errors
/// If no file descriptor is available.
pub fn single_threaded() -> io::Result<tokio::runtime::Runtime> {
    Builder::new_current_thread()
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .build()
}

/// Builds a runtime with a worker thread for each core, but at most four. `TOKIO_WORKER_THREADS` sets another number.
///
/// # Errors
/// If no file descriptor is available.
pub fn multi_threaded() -> io::Result<tokio::runtime::Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let is_overridden = std::env::var_os("TOKIO_WORKER_THREADS").is_some();
    let mut builder = Builder::new_multi_thread();
    if let Some(threads) = worker_threads(cores, is_overridden) {
        builder.worker_threads(threads);
    }
    builder
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .build()
}

/// `None` leaves the choice to Tokio, which reads its variable.
fn worker_threads(cores: usize, is_overridden: bool) -> Option<usize> {
    (!is_overridden).then(|| cores.min(WORKER_THREADS_MAX))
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
}

impl EndpointRuntime {
    /// Aborts the endpoint and its links.
    pub(crate) fn abort_all(&self) {
        lock(&self.drivers).abort_all();
    }
}

impl Runtime for EndpointRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_machine_gets_four_workers_unless_the_variable_is_set() {
        let threads = [1, 4, 96].map(|cores| worker_threads(cores, false));
        assert_eq!(threads, [Some(1), Some(4), Some(4)]);
        assert_eq!(worker_threads(96, true), None);
    }
}
