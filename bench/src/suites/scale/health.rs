//! Waits for the cluster to recover.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use swimlet_rig::eventually;
use tokio::time::sleep;

use super::aggregators::{Aggregator, View};
use super::monitor::RATE_WINDOW;
use super::{Leases, Scale, log};
use crate::machine::now;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A calm cluster sends less than this multiple of its idle traffic.
const CALM_TRAFFIC: f64 = 2.0;
/// The gossip about earlier events is over once the traffic stays above this fraction of the previous window's.
const STEADY: f64 = 0.9;
/// An idle cluster sends about three datagrams per node and second. A higher baseline would make the limits too easy.
pub(super) const IDLE_TRAFFIC_MAX: f64 = 4.0;
const SETTLING_MAX: Duration = Duration::from_secs(40);

impl Scale<'_> {
    /// Waits until the cluster is healthy, but at least for `minimum`. Returns the seconds until it was healthy,
    /// which are infinite after the timeout.
    pub(super) async fn recover(&mut self, minimum: Duration) -> Result<f64> {
        let began = now();
        self.announce("nodes pass the proof check, and the mesh converges");
        let took = self.until(began, Duration::ZERO, Self::is_healthy).await?;
        if let Some(left) = self.shortened(minimum).checked_sub(began.elapsed()) {
            self.announce("watching for false marks");
            sleep(left).await;
        }
        Ok(took)
    }

    /// Waits until the cluster is calm before a fault, and returns its idle datagrams per second.
    pub(super) async fn settle(&mut self) -> Result<f64> {
        self.announce("the traffic settles");
        let idle = match self.idle_traffic {
            Some(idle) => idle,
            None => self.steady_traffic().await,
        };
        self.idle_traffic = Some(idle);
        let took = self.until(now(), Duration::ZERO, Self::is_calm).await?;
        ensure!(took.is_finite(), "the cluster was not calm before a fault");
        Ok(idle)
    }

    async fn steady_traffic(&self) -> f64 {
        let began = now();
        loop {
            let before = self.monitor.traffic();
            sleep(RATE_WINDOW).await;
            let after = self.monitor.traffic();
            let is_idle = after <= IDLE_TRAFFIC_MAX * self.nodes as f64;
            if (is_idle && after >= before * STEADY) || began.elapsed() > SETTLING_MAX {
                return after.min(before);
            }
        }
    }

    /// Waits until `condition` has been true for `lasting`. Returns the seconds from `began` until it became true,
    /// which are infinite after the timeout. Fails if an aggregator exits.
    pub(super) async fn until(
        &self,
        began: Instant,
        lasting: Duration,
        condition: impl AsyncFn(&Self) -> bool,
    ) -> Result<f64> {
        let mut true_since = None;
        loop {
            self.aggregators
                .iter()
                .try_for_each(Aggregator::ensure_running)?;
            true_since = condition(self)
                .await
                .then(|| true_since.unwrap_or_else(now));
            match true_since {
                Some(since) if since.elapsed() >= lasting => {
                    return Ok((since - began).as_secs_f64());
                }
                None if began.elapsed() > self.recovery_timeout() => break,
                _ => sleep(POLL_INTERVAL).await,
            }
        }
        let known = self.run.swarm.mesh().await.alive_min.saturating_add(1);
        log(&format!(
            "no recovery: an agent sees {known} members, {:?}\n",
            self.views()
        ));
        Ok(f64::INFINITY)
    }

    /// Returns whether no node is marked or suspected, and the traffic is near its idle rate.
    pub(super) async fn is_calm(&self) -> bool {
        let views = self.views();
        self.idle_traffic
            .is_some_and(|idle| self.monitor.traffic() < idle * CALM_TRAFFIC)
            && views
                .iter()
                .all(|view| view.as_ref().is_some_and(|view| view.suspects == 0))
            && views
                .iter()
                .flatten()
                .any(|view| view.leads && view.alive == self.nodes)
            && self.kubelets.marked() == 0
    }

    /// Returns whether all nodes are alive and proven, all members know that, and each aggregator could lead.
    pub(super) async fn is_healthy(&self) -> bool {
        let nodes = self.nodes;
        let views = Vec::from_iter(self.views().into_iter().flatten());
        let running = self
            .aggregators
            .iter()
            .filter(|aggregator| !aggregator.is_frozen)
            .count();
        // As in `Judges::are_ready`, nine tenths of the kubelets suffice.
        let ready = views
            .iter()
            .filter(|view| view.paths * 10 >= nodes * 9)
            .count();
        // Default Leases need no proof check.
        let proven = |view: &View| match self.job.batch.leases {
            Leases::Default => nodes,
            Leases::Slow | Leases::Off => view.proven,
        };
        ready == running
            && views.iter().any(|view| view.leads && view.alive.min(proven(view)).min(view.askable) == nodes)
            && views.iter().map(|view| view.links).sum::<usize>() >= nodes
            && self.kubelets.marked() == 0
            // This comes last, because it wakes every agent.
            && self.run.swarm.mesh().await.alive_min == nodes + running - 1
    }

    /// Returns each aggregator's view, or `None` if it does not answer.
    pub(super) fn views(&self) -> Vec<Option<View>> {
        self.aggregators.iter().map(Aggregator::view).collect()
    }

    pub(super) async fn leader(&self) -> Result<usize> {
        eventually(
            self.recovery_timeout(),
            "a leading aggregator",
            async || {
                Ok(self
                    .views()
                    .into_iter()
                    .position(|view| view.is_some_and(|view| view.leads)))
            },
        )
        .await
    }

    /// Begins a step whose progress the monitor's lines show.
    pub(super) fn announce(&mut self, what: &str) {
        self.run.progress.end();
        log(&format!("{what}\n"));
    }

    fn recovery_timeout(&self) -> Duration {
        Duration::from_secs(self.options.recovery_timeout.into())
    }
}
