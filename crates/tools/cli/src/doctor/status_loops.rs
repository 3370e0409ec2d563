//! Finds kubelets that compute their status rarely. Only that loop reverts the mark of a Node.

use std::time::Duration;

use futures::future::join_all;
use jiff::SignedDuration;
use swimlet_kube_io::Access;

use super::brief_outages::Delays;
use crate::aggregators::{Discovery, QUERY_TIMEOUT};
use crate::cluster::Cluster;
use crate::pagination;

/// Up to this period, the taint of a brief outage ends within the shortest toleration that is advised.
const PERIOD_MAX: Duration = Duration::from_secs(20);
/// The most kubelets whose configuration is read.
const SAMPLE_MAX: usize = 20;

/// The kubelets that were read. Those whose Node has the recommended mark delay are left out.
#[derive(Debug, Default)]
pub(super) struct StatusLoops {
    pub(super) read: usize,
    /// The `nodeStatusUpdateFrequency` of those with a long one, and their nodes.
    pub(super) rare: Vec<(Duration, String)>,
}

impl StatusLoops {
    /// Reads nothing unless the user may use the kubelets' API, which swimlet grants to no user.
    pub(super) async fn gather(
        cluster: &Cluster,
        discovery: &Discovery,
        mut nodes: Vec<&str>,
    ) -> Self {
        let proxy = Access {
            verb: "get",
            group: "",
            resource: "nodes",
            subresource: "proxy",
            namespace: None,
            name: None,
        };
        if !cluster.missing_permissions(vec![proxy]).await.is_empty() {
            return Self::default();
        }
        let delays = Delays::gather(cluster, discovery.best_status()).await;
        nodes.retain(|node| !delays.cover(node));
        // Nodes are listed by name, so even steps reach the larger pools.
        let step = nodes.len().div_ceil(SAMPLE_MAX).max(1);
        let sample = nodes.into_iter().step_by(step);
        let periods =
            sample.map(async |node| Some((period(cluster, node).await?, node.to_owned())));
        let mut periods = Vec::from_iter(join_all(periods).await.into_iter().flatten());
        let read = periods.len();
        periods.retain(|(period, _)| *period > PERIOD_MAX);
        Self {
            read,
            rare: periods,
        }
    }
}

async fn period(cluster: &Cluster, node: &str) -> Option<Duration> {
    let path = format!("/api/v1/nodes/{node}/proxy/configz");
    let config = pagination::get(cluster, &path, QUERY_TIMEOUT).await.ok()?;
    let period = config["kubeletconfig"]["nodeStatusUpdateFrequency"].as_str()?;
    period.parse::<SignedDuration>().ok()?.try_into().ok()
}
