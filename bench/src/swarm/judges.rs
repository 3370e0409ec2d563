//! Reads the aggregators' verdicts.

/// A snapshot of the judges' state. Each count is the minimum over all aggregators.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Judges {
    /// The number of nodes with the verdict `Alive`.
    pub(crate) alive: usize,
    /// The number of kubelet ports that the aggregator has reached.
    pub(crate) paths: usize,
    /// Whether any aggregator holds the leader Lease.
    pub(crate) led: bool,
}

impl Judges {
    /// Whether all of so many nodes are judged, and nearly all kubelets were reached by each aggregator.
    /// One whose first check came to nothing is tried again ten minutes later, and others know the way.
    #[must_use]
    pub(crate) const fn are_ready(&self, nodes: usize) -> bool {
        self.led && self.alive == nodes && self.paths * 10 >= nodes * 9
    }
}
