//! The simulated pod network and its faults. Nodes are numbered from 0.

use std::collections::BTreeSet;

#[derive(Clone, Default)]
pub(crate) struct Network {
    /// The probability that a packet is lost.
    pub(crate) loss: f64,
    /// Nodes with forwarding off.
    pub(crate) cut: BTreeSet<usize>,
    /// Nodes whose pods send, and receive nothing.
    pub(crate) deaf: BTreeSet<usize>,
    /// Nodes whose pods cannot reach their agent's relay.
    pub(crate) no_relay: BTreeSet<usize>,
    /// Missing routes, from one node to another.
    pub(crate) blocked: BTreeSet<(usize, usize)>,
    /// Paths that drop full-sized packets. `None` is any node.
    pub(crate) narrow: BTreeSet<(Option<usize>, Option<usize>)>,
}

impl Network {
    pub(crate) fn routes(&self, from: usize, to: usize) -> bool {
        !(self.cut.contains(&from)
            || self.cut.contains(&to)
            || self.deaf.contains(&to)
            || self.blocked.contains(&(from, to)))
    }

    pub(crate) fn fits(&self, from: usize, to: usize) -> bool {
        let (from, to) = (Some(from), Some(to));
        let paths = [(from, to), (from, None), (None, to), (None, None)];
        !paths.iter().any(|path| self.narrow.contains(path))
    }

    pub(crate) fn reaches_leader(&self, node: usize, relayed: bool) -> bool {
        if relayed {
            !self.no_relay.contains(&node)
        } else {
            !self.cut.contains(&node) && !self.deaf.contains(&node)
        }
    }
}
