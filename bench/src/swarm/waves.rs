//! Paces the start of a cluster.
//!
//! The mesh gossips about agents that join together in the same datagrams, which costs far less than joins one by
//! one. But if a wave is too large for the machine, members miss probes, and the next wave waits for them.

use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;

use super::{Mesh, Node, Swarm};
use crate::machine::Ticks;

/// Missed probes shrink the waves by at most this factor, because a wave of any size costs each member some datagrams.
const SHRINK_MAX: usize = 4;
/// Enough concurrent registrations that etcd commits them in batches.
const REGISTRATIONS_MAX: usize = 16;
/// All enrolments come from 127.0.0.1, and each aggregator serves two per address.
const ENROLMENTS_MAX: usize = 4;
/// The longest wait for the links of a wave's agents.
const LINKS_WITHIN: Duration = Duration::from_secs(10);
/// The longest wait for free CPU after a wave, for each member that gossips about it.
const PAUSE_EACH: Duration = Duration::from_millis(6);
/// The machine counts as saturated if less than this fraction of the CPUs is free.
const SPARE_MIN: f64 = 0.075;
/// After a wave with missed probes, the mesh gets this many intervals to calm down.
const CALM_TRIES: usize = 15;
const CALM_INTERVAL: Duration = Duration::from_secs(2);

impl Swarm {
    /// Adds nodes until there are `nodes`, up to `wave` at a time. Calls `joined` with their number after each wave.
    pub(crate) async fn add_in_waves(
        &mut self,
        nodes: usize,
        wave: usize,
        joined: impl Fn(u64),
    ) -> anyhow::Result<()> {
        let (mut size, mut mesh) = (wave, Mesh::default());
        while self.nodes() < nodes {
            self.add_wave(size.min(nodes - self.nodes())).await?;
            joined(self.nodes() as u64);
            until_spare(PAUSE_EACH * self.nodes() as u32).await;
            size *= 2;
            for _ in 0..CALM_TRIES {
                let before = std::mem::replace(&mut mesh, self.mesh().await);
                let missed = mesh.misses.saturating_sub(before.misses);
                if missed * 100 <= mesh.probes.saturating_sub(before.probes) {
                    break;
                }
                size /= 2;
                sleep(CALM_INTERVAL).await;
            }
            size = size.clamp(wave.div_ceil(SHRINK_MAX), wave);
        }
        Ok(())
    }

    /// Registers and enrols `count` more nodes, and then starts their agents together.
    async fn add_wave(&mut self, count: usize) -> anyhow::Result<()> {
        let registered: Vec<_> = stream::iter(self.nodes()..self.nodes() + count)
            .map(|index| Node::without_agent(self.builder.clone(), &self.api, index))
            .buffered(REGISTRATIONS_MAX)
            .try_collect()
            .await?;
        let enrolled: Vec<_> = stream::iter(registered)
            .map(async |node| anyhow::Ok((node.spec().await?, node)))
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

/// Waits until the machine is not saturated for a fortieth of `limit`, but at most for `limit`.
async fn until_spare(limit: Duration) {
    let window = Duration::from_millis(100).max(limit / 40);
    for _ in 0..limit.as_millis() / window.as_millis() {
        let before = Ticks::now();
        sleep(window).await;
        if Ticks::now().spare_since(before) >= SPARE_MIN {
            return;
        }
    }
}
