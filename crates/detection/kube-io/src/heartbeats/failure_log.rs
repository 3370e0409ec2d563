//! Logs the heartbeat requests that fail.

use std::fmt::Display;
use std::time::Duration;

use swimlet_protocol::NodeName;
use tokio::time::Instant;

/// The minimum interval between warnings about failed requests.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Limits the warnings about one route to one per [`WARN_EVERY`].
pub(super) struct FailureLog {
    /// What the requests patch.
    target: &'static str,
    warned: Option<Instant>,
    suppressed: u64,
}

impl FailureLog {
    pub(super) const fn new(target: &'static str) -> Self {
        Self {
            target,
            warned: None,
            suppressed: 0,
        }
    }

    /// A failure that `is_expected` in a healthy cluster causes no warning.
    pub(super) fn record(&mut self, node: &NodeName, failure: &impl Display, is_expected: bool) {
        if is_expected {
            tracing::debug!(%node, "heartbeat request dropped: {failure}");
        } else if self.warned.is_some_and(|at| at.elapsed() < WARN_EVERY) {
            self.suppressed += 1;
        } else {
            self.warned = Some(Instant::now());
            let (target, suppressed) = (self.target, std::mem::take(&mut self.suppressed));
            tracing::warn!(%node, error = %failure, suppressed, "heartbeat request failed: cannot patch {target} to ask its kubelet for a sign of life");
        }
    }
}
