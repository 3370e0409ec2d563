//! Passes the judge's decisions to the writer's task.
//!
//! It uses a mutex and not a channel, so that a withdrawal takes effect at once, even while the
//! task is waiting, and cannot fail on a full queue.

use std::sync::{Arc, Mutex, MutexGuard};

use swimlet_judge::Decision;
use swimlet_protocol::lock;
use tokio::sync::Notify;

use super::WriterStats;
use super::failures::Failures;
use crate::tasks::clock::Clock;
use swimlet_kube_logic::{Deadlines, Schedule};

/// The shared schedule, and a notification for the writer's task.
#[derive(Debug)]
pub(crate) struct Queue {
    schedule: Mutex<Schedule>,
    failures: Mutex<Failures>,
    changed: Notify,
    clock: Clock,
}

impl Queue {
    pub(crate) fn new(stats: &Arc<WriterStats>, seed: u64, deadlines: Deadlines) -> Self {
        let clock = Clock::new();
        let schedule = Schedule::new(clock.now(), Arc::clone(stats), seed);
        Self {
            schedule: Mutex::new(schedule.with_deadlines(deadlines)),
            failures: Mutex::default(),
            changed: Notify::new(),
            clock,
        }
    }

    /// Returns the clock that the schedule's times refer to.
    pub(super) fn clock(&self) -> Clock {
        self.clock
    }

    /// Queues a decision; see [`Schedule::put`].
    ///
    /// # Errors
    /// Returns the decision if the queue is full.
    pub(crate) fn put(&self, decision: Decision) -> Result<(), Box<Decision>> {
        let now = self.clock.now();
        if decision.verdict.reason().is_none() {
            self.failures().forget(&decision.node.name);
        }
        self.schedule().put(now, decision)?;
        self.changed.notify_one();
        Ok(())
    }

    /// Returns once a decision has been queued since the last call. Only one task may wait.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn failures(&self) -> MutexGuard<'_, Failures> {
        lock(&self.failures)
    }

    pub(super) fn schedule(&self) -> MutexGuard<'_, Schedule> {
        // No critical section calls other code or panics. Even after a panic, the judge is better
        // served by outcomes than by silence.
        lock(&self.schedule)
    }
}
