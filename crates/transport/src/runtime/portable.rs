//! Tokio's own timers and sockets, for systems other than Linux. Only the demo runs members there.

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Instant;

use quinn::{AsyncUdpSocket, Runtime as _, TokioRuntime};
use tokio::runtime::{Builder, Runtime};
pub use tokio::time::Sleep;

/// Builds a single-threaded runtime.
///
/// # Errors
/// If no file descriptor is available.
pub fn single_threaded() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Returns a future that completes at `moment`.
pub fn sleep_until(moment: Instant) -> Sleep {
    tokio::time::sleep_until(moment.into())
}

pub(super) fn wrap_udp_socket(socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    TokioRuntime.wrap_udp_socket(socket)
}
