//! Whether this process may write to the cluster right now.

use std::sync::Arc;

use tokio::sync::watch;

use crate::election::Leadership;

/// Checked just before every write: leadership must not have expired, and marking must not be
/// paused.
#[derive(Clone, Debug)]
pub(crate) struct Authority {
    leadership: watch::Receiver<Leadership>,
    pause: watch::Receiver<Option<Arc<str>>>,
}

impl Authority {
    pub(crate) fn new(
        leadership: watch::Receiver<Leadership>,
        pause: watch::Receiver<Option<Arc<str>>>,
    ) -> Self {
        Self { leadership, pause }
    }

    pub(crate) fn leads(&self) -> bool {
        self.leadership.borrow().leads()
    }

    pub(crate) fn may_act(&self) -> bool {
        self.leads() && self.pause.borrow().is_none()
    }

    /// Returns when leadership or the pause may have changed. Every renewal publishes leadership
    /// again, so on a leader this returns every few seconds.
    pub(crate) async fn changed(&mut self) {
        // Once both channels are closed, nothing can change.
        tokio::select! {
            Ok(()) = self.leadership.changed() => {}
            Ok(()) = self.pause.changed() => {}
            else => std::future::pending().await,
        }
    }
}
