//! The names of the scenarios. `scenario.rs` runs them.

use clap::ValueEnum;

/// The value of `--scenario`. The variants' comments are its help text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// One of three zones loses power
    ZoneLoss,
    /// The leader's zone is partitioned from the others; all nodes still reach the API server
    Partition,
    /// A firewall rule blocks the mesh port on most nodes
    BadFirewall,
    /// A node goes down and recovers several times, then stays down
    Flapping,
    /// A node with a StatefulSet's pod and volume is cut off; the fencer powers it off and releases the pod
    Failover,
}
