//! The sizes and limits that `swimlet-sim measure` and `swimlet-bench sim` share.

/// The allowed false Down events, in millionths of foca's. Lifeguard achieves this ratio (arXiv
/// 1707.00788 §V).
pub const FALSE_DOWNS_MAX_PPM: u64 = 15_000;
/// The same, counted only at healthy members.
pub const FALSE_DOWNS_AT_HEALTHY_MAX_PPM: u64 = 19_000;
/// The largest detection benchmark, in the format of [`detection_sizes`].
pub const LARGEST: (u32, u32, u64) = (10_000, 20, 1);

/// Returns the nodes, the crashes per seed and the seeds of each detection benchmark.
#[must_use]
pub const fn detection_sizes(quick: bool) -> &'static [(u32, u32, u64)] {
    if quick {
        &[(10, 3, 1), (100, 4, 1), (1_000, 10, 1)]
    } else {
        &[(10, 6, 10), (100, 12, 5), (1_000, 60, 2), (5_000, 60, 5)]
    }
}

/// Returns the limits on the median and the p99 of the time from a crash to its mark, if there are any.
#[must_use]
pub const fn detection_max_ms(nodes: u32) -> Option<[u64; 2]> {
    match nodes {
        // That includes 1.5 s for the answer to a heartbeat request.
        5_000 => Some([3_500, 4_500]),
        _ => None,
    }
}

/// Returns how many clusters of this size may run at once. Large ones run alone, to limit memory use.
#[must_use]
pub const fn threads(nodes: u32) -> usize {
    if nodes > 2_000 { 1 } else { usize::MAX }
}

/// The most that a member may send per second in steady state, with IP and UDP headers.
pub const STEADY_BYTES_PER_S_MAX: u64 = 1_000;
