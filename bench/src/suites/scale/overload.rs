//! The phases that overload the mesh while every node stays alive, so that any mark is false.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::faults::{UdpLoss, occupy_cores};
use super::health::IDLE_TRAFFIC_MAX;
use super::{HEALTHY_WITHIN, SETTLED, Scale};
use crate::figures::{Figure, Unit};
use crate::machine::Watch;
use crate::machine::now;

const STALL: Duration = Duration::from_secs(10);
/// Busy loops that leave the cluster a larger share of the CPU time have not stalled it.
const STALLED_SHARE_MAX: f64 = 0.15;
const UDP_LOSS: Duration = Duration::from_secs(20);
/// When power returns, the starts are spread over this time, so that all are done in 10 s.
pub(super) const STARTS_SPREAD: Duration = Duration::from_secs(9);
/// A recovery counts once it has lasted for two refreshes of the gauges, which may still show the time before the fault.
const LASTING: Duration = Duration::from_secs(10);
const CALM_WITHIN: Duration = Duration::from_secs(30);

/// The state of the cluster just before a fault.
pub(super) struct Onset {
    pub(super) watch: Watch,
    pub(super) at: Instant,
    pub(super) leader: usize,
    idle_traffic: f64,
}

impl Scale<'_> {
    pub(super) async fn stall(&mut self) -> Result<()> {
        let what = "busy loops take all cores for 10 s";
        let onset = self.onset().await?;
        self.announce(what);
        let left = spawn_blocking(|| occupy_cores(STALL)).await??;
        let effect = Figure::new(
            "share of the CPU time left to the cluster",
            Unit::Ratio,
            left,
        );
        self.calm_down(what, onset, effect.must(STALLED_SHARE_MAX))
            .await
    }

    pub(super) async fn lose_udp(&mut self) -> Result<()> {
        let what = "all UDP is lost for 20 s";
        let onset = self.onset().await?;
        self.announce(what);
        let swarm = &self.run.swarm;
        let expiry = UDP_LOSS * 2 * u32::from(self.job.clock.factor);
        let loss = UdpLoss::begin(swarm.hosts().address(0), expiry)?;
        let end = sleep(UDP_LOSS);
        // Acks from before the loss may still be queued.
        sleep(UDP_LOSS / 4).await;
        let before = swarm.mesh().await;
        end.await;
        let acks = swarm.mesh().await.acks - before.acks;
        drop(loss);
        ensure!(before.acks > 0, "the agents count no acks");
        let effect = Figure::count("probes answered during the loss", acks as usize);
        self.calm_down(what, onset, effect.must(0.0)).await
    }

    pub(super) async fn restart_agents(&mut self) -> Result<()> {
        let what = "all agents restart within 10 s";
        let onset = self.onset().await?;
        self.announce(what);
        let all = Vec::from_iter(0..self.nodes);
        let swarm = &mut self.run.swarm;
        swarm.kill_agents(&all).await?;
        let survivors = swarm.mesh().await.members;
        let first_start = now();
        swarm.launch_agents(&all, STARTS_SPREAD).await?;
        let starts = first_start.elapsed().as_secs_f64();
        let healthy = self.until(onset.at, LASTING, Self::is_healthy).await?;
        let figure = Figure::new(
            "from the kill until the cluster is healthy",
            Unit::Seconds,
            healthy,
        );
        let figures = vec![
            Figure::count("agents that survived the kill", survivors).must(0.0),
            Figure::new("from the first start to the last", Unit::Seconds, starts).aim(10.0),
            self.timed(figure, HEALTHY_WITHIN.as_secs_f64()),
        ];
        // The proofs of the killed agents must expire, or they could hide that new ones are missing.
        sleep(self.shortened((SETTLED + LASTING).saturating_sub(onset.at.elapsed()))).await;
        self.conclude(what, onset, figures, healthy).await
    }

    /// Waits until the cluster is ready for a fault.
    pub(super) async fn onset(&mut self) -> Result<Onset> {
        Ok(Onset {
            idle_traffic: self.settle().await?,
            leader: self.leader().await?,
            watch: Watch::start(),
            at: now(),
        })
    }

    /// Returns the idle datagram rate, and the peak since the onset.
    pub(super) fn traffic(&self, onset: &Onset) -> [Figure; 2] {
        let peak = self
            .monitor
            .peak_since(onset.at)
            .map(|peak| peak / onset.idle_traffic);
        [
            Figure::new(
                "idle datagrams per node",
                Unit::PerSecond,
                onset.idle_traffic / self.nodes as f64,
            )
            .aim(IDLE_TRAFFIC_MAX),
            Figure::new("peak datagram rate, relative to idle", Unit::Ratio, peak),
        ]
    }

    pub(super) fn lost_lead(&self, onset: &Onset) -> Figure {
        let view = self.aggregators[onset.leader].view();
        Figure::count(
            "leaders that no longer lead",
            view.is_none_or(|view| !view.leads).into(),
        )
    }

    /// Times the recovery from a fault that has just ended. `effect` shows that the fault took effect.
    async fn calm_down(&mut self, what: &str, onset: Onset, effect: Figure) -> Result<()> {
        self.announce("the fault has ended");
        let ended = now();
        let calm = self.until(ended, LASTING, Self::is_calm).await?;
        let figure = Figure::new(
            "until no suspect and under twice the idle traffic",
            Unit::Seconds,
            calm,
        );
        let mut figures = vec![
            effect,
            self.timed_if_small(figure, CALM_WITHIN.as_secs_f64()),
        ];
        let healthy = self.until(ended, Duration::ZERO, Self::is_healthy).await?;
        let figure = Figure::new(
            "from the fault's end until the cluster is calm and healthy",
            Unit::Seconds,
            healthy,
        );
        figures.push(self.timed(figure, HEALTHY_WITHIN.as_secs_f64()));
        self.conclude(what, onset, figures, calm.max(healthy)).await
    }

    /// Records a phase whose timed recovery took `seconds`.
    async fn conclude(
        &mut self,
        what: &str,
        onset: Onset,
        mut figures: Vec<Figure>,
        seconds: f64,
    ) -> Result<()> {
        figures.extend(self.traffic(&onset));
        figures.push(self.lost_lead(&onset));
        let recovered = if seconds.is_finite() {
            self.recover(Duration::ZERO).await?
        } else {
            seconds
        };
        self.end(what, onset.watch, figures, recovered)
    }
}
