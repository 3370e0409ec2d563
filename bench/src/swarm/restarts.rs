//! Restarts many nodes on a fixed schedule, as when power returns, however busy the machine is.

use std::time::Duration;

use anyhow::Result;
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::sleep;

use super::{Node, Swarm, chosen};

impl Swarm {
    /// Kills these nodes' agents at once. Their kubelets keep running.
    pub(crate) async fn kill_agents(&mut self, indexes: &[usize]) -> Result<()> {
        self.each(indexes, Node::kill_agent).await
    }

    /// Starts these killed agents, evenly spread over `time`.
    pub(crate) async fn launch_agents(&mut self, indexes: &[usize], time: Duration) -> Result<()> {
        self.spread(indexes, time, Node::launch_agent).await
    }

    /// Boots these crashed nodes, evenly spread over `time`.
    pub(crate) async fn power_on(&mut self, indexes: &[usize], time: Duration) -> Result<()> {
        self.spread(indexes, time, Node::power_on).await
    }

    async fn spread(
        &mut self,
        indexes: &[usize],
        time: Duration,
        start: impl AsyncFn(&mut Node) -> Result<()>,
    ) -> Result<()> {
        let starting =
            chosen(&mut self.nodes, indexes)
                .zip(0..)
                .map(async |(node, turn): (_, u32)| {
                    sleep(time * turn / indexes.len() as u32).await;
                    start(node).await
                });
        FuturesUnordered::from_iter(starting).try_collect().await
    }
}
