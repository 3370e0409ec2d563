//! An overloaded leader, as `status` and `doctor` report it.

use std::fmt;

use serde::Serialize;
use swimlet_api::v1::load::Load;

use crate::aggregators::Discovery;
use crate::cluster::Cluster;

#[derive(Debug, Serialize)]
pub(super) struct Overload {
    /// The leader's node.
    pub(super) node: String,
    pub(super) late_ratio: f64,
}

impl Overload {
    /// Returns `None` unless the leader says that it is overloaded.
    pub(super) async fn of_leader(cluster: &Cluster, discovery: &Discovery) -> Option<Self> {
        let leader = discovery.leader()?;
        let load: Load = discovery.query_pod(cluster, leader, "load").await?;
        load.overloaded.then(|| Self {
            node: leader.node.clone(),
            late_ratio: load.late_ratio,
        })
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the leader on {} is overloaded: it ran late for {:.0}% of the last 30 s, which delays \
             marks. Remove any CPU limit from the aggregators, and raise their CPU request (Helm: \
             size or aggregator.resources; see docs/scale.md)",
            self.node,
            self.late_ratio * 100.0
        )
    }
}
