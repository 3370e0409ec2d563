//! The handle's methods for the election.

use std::sync::Arc;

use crate::{KubeClientHandle, Leadership};

impl KubeClientHandle {
    /// Releases the Lease if we hold it, and gives the other candidates time to take it.
    pub fn step_down(&self) {
        self.candidacy
            .send_modify(|candidacy| candidacy.step_downs += 1);
    }

    /// Sets whether to run for leader. A leader that stops running releases the Lease.
    pub fn stand(&self, is_candidate: bool) {
        self.candidacy.send_if_modified(|candidacy| {
            std::mem::replace(&mut candidacy.is_candidate, is_candidate) != is_candidate
        });
    }

    /// Names the aggregators whose hosts a quorum finds silent; see
    /// [`Election::suspect`](crate::election::Election::suspect).
    pub fn suspect(&self, aggregators: Vec<String>) {
        self.candidacy
            .send_modify(|candidacy| candidacy.suspects = aggregators);
    }

    /// Returns the current leadership, which expires by the clock.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        *self.election.leadership.borrow()
    }

    /// Returns the reason for the pause, if marking is paused.
    #[must_use]
    pub fn pause(&self) -> Option<Arc<str>> {
        self.election.pause.borrow().clone()
    }

    /// Returns the Lease holder as of the last read; empty after a release.
    #[must_use]
    pub fn holder(&self) -> Option<Arc<str>> {
        self.election.holder.borrow().clone()
    }

    /// Returns the election's latest failed request; `None` if a candidate has written the Lease since.
    #[must_use]
    pub fn election_error(&self) -> Option<String> {
        self.election.error.borrow().clone()
    }
}
