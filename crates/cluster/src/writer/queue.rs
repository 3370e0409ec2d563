//! Where the judge's side hands its decisions to the writer's task.
//!
//! Directly, and not through a channel: a withdrawal takes effect the moment it is said, also
//! while the task waits for something, and needs no room.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swimlet_verdict::{Decision, Policy};
use tokio::sync::Notify;

use super::WriterStats;
use super::schedule::Schedule;
use crate::clock::Clock;

/// The schedule, shared, with a bell.
#[derive(Debug)]
pub(crate) struct Queue {
    schedule: Mutex<Schedule>,
    changed: Notify,
    clock: Clock,
}

impl Queue {
    pub(crate) fn new(stats: &Arc<WriterStats>, seed: u64) -> Self {
        let clock = Clock::new();
        Self {
            schedule: Mutex::new(Schedule::new(clock.now(), Arc::clone(stats), seed)),
            changed: Notify::new(),
            clock,
        }
    }

    /// The clock by whose moments the schedule goes.
    pub(super) fn clock(&self) -> Clock {
        self.clock
    }

    /// Takes a decision in: see [`Schedule::put`].
    ///
    /// # Errors
    /// If too many wait: the decision comes back.
    pub(crate) fn put(
        &self,
        decision: Decision,
        policy: Option<Policy>,
    ) -> Result<(), Box<Decision>> {
        let now = self.clock.now();
        self.schedule().put_with_policy(now, decision, policy)?;
        self.changed.notify_one();
        Ok(())
    }

    /// Returns when something was handed in since the last call. One waiter at most.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(super) fn schedule(&self) -> MutexGuard<'_, Schedule> {
        // Nothing in a critical section calls out or panics; whatever a poisoned schedule held is
        // better reported than lost.
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
