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
    /// Returns whether there is a leader, and each aggregator considers all `nodes` nodes alive and has reached at
    /// least 90% of the kubelets. That is enough: a failed first check is retried only ten minutes later, and other
    /// members have reached that kubelet.
    #[must_use]
    pub(crate) const fn are_ready(&self, nodes: usize) -> bool {
        self.led && self.alive == nodes && self.paths * 10 >= nodes * 9
    }
}
