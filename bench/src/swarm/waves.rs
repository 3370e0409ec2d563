//! Paces the start of a cluster whose aggregators run in real time.
//!
//! The mesh gossips about agents that join together in the same datagrams, which costs far less than joins one by
//! one. But if a wave is too large for the machine, members miss probes, and their suspicions keep it saturated.

use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;

use super::{Mesh, Node, Swarm};
use crate::governor::until_spare;

/// The size of the first wave. Each calm one adds an agent.
const WAVE_MIN: usize = 4;
/// Three aggregators serve as many member tables at once, and announce as many joins in one batch.
const WAVE_MAX: usize = 48;
/// A wave has at least one agent for this many members, because it costs each of them some datagrams at any size.
const MEMBERS_PER_JOIN: usize = 200;
/// The member records that a wave's agents may copy together. That work does not slow down with their clocks, and
/// more of it would delay the other agents' acks beyond the aggregators' probe timeout.
const RECORDS_MAX: usize = 80_000;
/// All enrolments come from 127.0.0.1, and each aggregator serves two per address.
const ENROLMENTS_MAX: usize = 4;
/// The longest wait for the links of a wave's agents.
const LINKS_WITHIN: Duration = Duration::from_secs(10);
/// The longest wait for free CPU after a wave, for each member that gossips about it.
const PAUSE_EACH: Duration = Duration::from_millis(6);
/// After a wave with missed probes, the mesh gets this many intervals to calm down.
const CALM_TRIES: usize = 15;
const CALM_INTERVAL: Duration = Duration::from_secs(2);

impl Swarm {
    /// Adds nodes until there are `nodes`. Calls `joined` with their number after each wave.
    pub(crate) async fn add_in_waves(
        &mut self,
        nodes: usize,
        joined: impl Fn(u64),
    ) -> anyhow::Result<()> {
        let (mut size, mut mesh) = (WAVE_MIN, Mesh::default());
        while self.nodes() < nodes {
            self.add_wave(size.min(nodes - self.nodes())).await?;
            joined(self.nodes() as u64);
            until_spare(PAUSE_EACH * self.nodes() as u32).await;
            size += 1;
            for _ in 0..CALM_TRIES {
                let before = std::mem::replace(&mut mesh, self.mesh().await);
                let missed = mesh.misses.saturating_sub(before.misses);
                if missed * 100 <= mesh.probes.saturating_sub(before.probes) {
                    break;
                }
                size /= 2;
                sleep(CALM_INTERVAL).await;
            }
            size = size
                .max(self.nodes() / MEMBERS_PER_JOIN)
                .min(RECORDS_MAX / self.nodes())
                .clamp(WAVE_MIN, WAVE_MAX);
        }
        Ok(())
    }

    /// Registers and enrols `count` more nodes, and then starts their agents together.
    async fn add_wave(&mut self, count: usize) -> anyhow::Result<()> {
        let enrolling = (self.nodes()..self.nodes() + count).map(async |index| {
            let node = Node::without_agent(self.builder.clone(), &self.api, index).await?;
            anyhow::Ok((node.spec().await?, node))
        });
        let enrolled: Vec<_> = stream::iter(enrolling)
            .buffered(ENROLMENTS_MAX)
            .try_collect()
            .await?;
        let starting = enrolled
            .into_iter()
            .map(|(spec, node)| node.join(spec, LINKS_WITHIN));
        self.nodes.extend(try_join_all(starting).await?);
        Ok(())
    }
}
