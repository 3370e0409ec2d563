//! Notices a standing queue in a socket.
//!
//! A handshake whose packets wait there times out, after both sides have paid for it, and its retry
//! keeps the queue long. A member with such a queue therefore begins no handshake until it has caught up,
//! and spends its CPU time on the signs of life from established links.

use std::sync::Mutex;
use std::time::Duration;

use swimlet_protocol::lock;
use tokio::time::{Instant, sleep};

/// A queue that has lasted this long may hold dials that were abandoned.
const STANDING_AFTER: Duration = Duration::from_secs(1);
/// How often a postponed dial checks the queue.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Since when a socket has not been read empty.
#[derive(Debug, Default)]
pub(crate) struct Backlog(Mutex<Option<Instant>>);

impl Backlog {
    /// Records whether a read may have left datagrams in the socket.
    pub(crate) fn record_read(&self, has_more: bool) {
        let mut since = lock(&self.0);
        *since = has_more.then(|| since.unwrap_or_else(Instant::now));
    }

    pub(crate) fn is_standing(&self) -> bool {
        lock(&self.0).is_some_and(|since| since.elapsed() >= STANDING_AFTER)
    }

    /// Completes when there is no standing queue.
    pub(crate) async fn cleared(&self) {
        while self.is_standing() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
