//! The condition writer's rules. [`schedule`] decides what to write and when, and [`attempt`] runs one write.

pub(crate) mod attempt;
pub(crate) mod deadlines;
pub(crate) mod schedule;

use std::sync::atomic::AtomicU64;

/// The counters of the condition writer.
#[derive(Debug, Default)]
pub struct WriterStats {
    /// Decisions submitted.
    pub decisions: AtomicU64,
    /// Decisions replaced by a newer one while they were queued.
    pub replaced: AtomicU64,
    /// Decisions refused because the queue already held the maximum number of Nodes.
    pub overflow: AtomicU64,
    /// Nodes marked.
    pub written: AtomicU64,
    /// Nodes that enforce mode would have marked.
    pub would_write: AtomicU64,
    /// First steps that have passed the live checks.
    pub pods_only: AtomicU64,
    /// Those that observe mode only reported.
    pub would_mark_pods: AtomicU64,
    /// Decisions returned unwritten because they had been queued too long.
    pub aged: AtomicU64,
    /// Decisions that a live read showed to be superseded.
    pub superseded: AtomicU64,
    /// Patches that the API server refused because the Node had changed.
    pub conflicts: AtomicU64,
    /// Decisions whose Node was deleted or re-created.
    pub gone: AtomicU64,
    /// Attempts that failed, or whose outcome is unknown.
    pub failed: AtomicU64,
    /// Decisions dropped because leadership was lost or marking was paused.
    pub unauthorized: AtomicU64,
    /// Decisions returned unwritten after the writer had backed off.
    pub asked_anew: AtomicU64,
}
