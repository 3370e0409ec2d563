//! The writer's time limits. Only tests use other values than [`Deadlines::DEFAULT`].

use std::time::Duration;

/// The timeout for one patch or read. The election leaves 3 s between the end of one leadership and
/// the start of the next, so a patch that is sent at the last moment has ended by then.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The time limits that keep the writer from acting on an outdated decision.
#[derive(Clone, Copy, Debug)]
pub struct Deadlines {
    /// The longest time that a decision may be queued.
    ///
    /// Later, the node may have recovered without a change of its Node, and the judge's withdrawal
    /// may be late too. In 4 s a third of 5,000 Nodes start at 420 per second; a real API server
    /// took 660. The judge decides again about the rest. The oldest go first, so the writer makes
    /// progress however slow the server is.
    pub queued: Duration,
    /// The longest time from the start of an attempt to its patch, for a recent failure. If the reads
    /// were slow or the process was frozen, the node may have recovered meanwhile.
    pub before_patch: Duration,
    /// The longest gap between two polls of the schedule. A longer one means that the process was
    /// frozen, which invalidates every decision.
    pub poll_gap: Duration,
    /// The timeout for one read.
    pub read_call: Duration,
    /// The timeout for one patch.
    pub patch_call: Duration,
}

impl Deadlines {
    /// The limits of a running aggregator.
    pub const DEFAULT: Self = Self {
        queued: Duration::from_secs(4),
        before_patch: Duration::from_secs(2),
        poll_gap: Duration::from_millis(1_500),
        read_call: CALL_TIMEOUT,
        patch_call: CALL_TIMEOUT,
    };
}
