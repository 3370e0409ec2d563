//! How long the kubelets take to echo now, by one route.

use std::collections::VecDeque;
use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{RECENT_ECHOES_MAX, STATUS_LOOP};
use crate::evidence::echo::Echo;

/// The echoes of the last [`STATUS_LOOP`], in which every working kubelet gets to answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentEchoes {
    /// In the order in which they were seen.
    echoes: VecDeque<Echo>,
    slowest: Duration,
    /// When the latest request was made that has an echo.
    answered_at: Moment,
    /// The same, among the echoes that are no longer recent.
    settled_at: Moment,
}

impl RecentEchoes {
    /// Records an echo: how long it took, which can lengthen other kubelets' waits, and when it was requested, which
    /// shows that the route worked then.
    pub(crate) fn record(&mut self, echo: Echo) {
        self.slowest = self.slowest.max(echo.took());
        self.answered_at = self.answered_at.max(echo.asked_at);
        if self.echoes.len() < RECENT_ECHOES_MAX {
            self.echoes.push_back(echo);
        }
    }

    /// Drops the echoes that are older than [`STATUS_LOOP`], so that their delay no longer lengthens other kubelets'
    /// waits. Every working kubelet has had time to answer since, so they advance [`Self::settled_at`].
    pub(crate) fn expire(&mut self, now: Moment) {
        let is_old = |echo: &mut Echo| now.since(echo.seen_at) >= STATUS_LOOP;
        while let Some(echo) = self.echoes.pop_front_if(is_old) {
            self.settled_at = self.settled_at.max(echo.asked_at);
        }
        let times = self.echoes.iter().map(|echo| echo.took());
        self.slowest = times.max().unwrap_or_default();
    }

    /// How long the slowest recent echo took. Other kubelets get twice that time, so that a slow API server marks no
    /// live node.
    pub(crate) const fn slowest(&self) -> Duration {
        self.slowest
    }

    /// When the latest request was made that has an echo. If that is recent enough, no control request is needed to
    /// show that the route works.
    pub(crate) const fn answered_at(&self) -> Moment {
        self.answered_at
    }

    /// When the latest request was made whose echo is at least [`STATUS_LOOP`] old, so that other kubelets have had
    /// time to answer too. A missing echo through a Node counts only if this shows that the route worked during its
    /// wait. The first kubelet to recover from a stall says nothing about the others.
    pub(crate) const fn settled_at(&self) -> Moment {
        self.settled_at
    }
}
