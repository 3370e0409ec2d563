//! The counters and gauges of a mesh member.

/// A member's counters since its start, and its current gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Probes sent.
    pub probes: u64,
    /// Acks received for probes, including late ones.
    pub acks: u64,
    /// Probes that went unanswered.
    pub misses: u64,
    /// Missed probes whose report was suppressed because this member may itself be cut off.
    pub misses_withheld: u64,
    /// Process pauses detected. Each restarts the open probes.
    pub suspensions: u64,
    /// Indirect probes requested from peers.
    pub indirect_asked: u64,
    /// Indirect probes performed for peers.
    pub indirect_made: u64,
    /// Suspicions of this member that it refuted.
    pub refutations: u64,
    /// Failure and recovery reports sent, including repeats.
    pub claims_sent: u64,
    /// Reports dropped because they were too old or the queue was full.
    pub claims_dropped: u64,
    /// Self-reports dropped because the queue was full.
    pub reports_dropped: u64,
    /// Membership updates dropped because the queue was full.
    pub news_dropped: u64,
    /// State syncs requested.
    pub syncs: u64,
    /// State syncs refused or postponed by the rate limit.
    pub syncs_deferred: u64,
    /// Join attempts.
    pub joins: u64,
    /// Dials started.
    pub dials: u64,
    /// Frames about a subject that is not known here.
    pub dropped_unknown: u64,
    /// Frames from a link whose member is not known here.
    pub dropped_stranger: u64,
    /// Frames sent on behalf of another member without the role that allows it.
    pub dropped_role: u64,
    /// Frames with an implausible generation.
    pub dropped_generation: u64,
    /// Frames that answer no request of this member.
    pub dropped_unasked: u64,
    /// Updates and failure reports that contained nothing new.
    pub dropped_stale: u64,
    /// Members refused because the table is full.
    pub dropped_full: u64,
    /// Requests and reports dropped at a limit: of concurrent probes, volunteered subjects,
    /// accusers or relayed reports.
    pub dropped_busy: u64,
    /// Outputs dropped because the caller did not poll them.
    pub dropped_outputs: u64,
    /// Always 0: the mesh does not use foca.
    pub foca_errors: u64,
    /// Members in the table, excluding this one.
    pub members: u64,
    /// Known members that are alive or suspect.
    pub members_alive: u64,
    /// Established links.
    pub links: u64,
    /// Subjects that this member probes.
    pub subjects: u64,
    /// Membership updates waiting to be gossiped.
    pub news_queue: u64,
    /// Failure and recovery reports waiting to be sent.
    pub claims_queue: u64,
    /// Probes that wait for an ack.
    pub probes_open: u64,
}
