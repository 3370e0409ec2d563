//! The phases in which nodes lose power and return. Their replicas are marked first, and their Nodes 40 s after the loss.

use std::time::Duration;

use anyhow::{Context, Result};
use swimlet_checker::MARKED_WITHIN;
use tokio::time::sleep;

use super::overload::STARTS_SPREAD;
use super::run::Marks;
use super::{HOSTS, SETTLED, Scale, Step};
use crate::figures::{Figure, Unit, percentile};
use crate::machine::{ProcessWatch, Watch, now};

/// A zone stays down this long after its last mark, so that the peak covers the gossip that follows.
const STAYS_DOWN: Duration = Duration::from_secs(5);
/// The limits in seconds for a zone's replicas, at the median and for the last.
const ZONE_REPLICAS_WITHIN: [f64; 2] = [12.0, 30.0];
/// For the Nodes of a few crashes.
const NODE_MARKED_WITHIN: Duration = Duration::from_secs(45);

impl Scale<'_> {
    pub(super) async fn crashes(&mut self, step: Step) -> Result<()> {
        let several = 10.min(self.nodes / 10);
        let (what, replica_max) = match step {
            Step::One => ("one node crashes".to_owned(), 5.0),
            Step::Ten => (format!("{several} nodes crash"), 7.0),
            _ => ("the leader's node crashes".to_owned(), 10.0),
        };
        let watch = Watch::start();
        let mut times = Marks::default();
        let mut slowest_recovery = 0.0_f64;
        for _ in 0..self.options.trials(step) {
            let victims = match step {
                Step::One => self.next_workers(1),
                Step::Ten => self.next_workers(several),
                _ => vec![self.leader().await?],
            };
            let marked = self.cut_power(&what, &victims).await?;
            self.restore_power_after(&victims, &marked, Duration::ZERO)
                .await?;
            let recovered = self.recover(SETTLED).await?;
            times.nodes.extend(marked.nodes);
            times.replicas.extend(marked.replicas);
            slowest_recovery = slowest_recovery.max(recovered);
            if slowest_recovery.is_infinite() {
                break;
            }
        }
        let figures = self.marks(&times, [replica_max; 2], NODE_MARKED_WITHIN.as_secs_f64());
        self.end(&what, watch, figures, slowest_recovery)
    }

    pub(super) async fn lose_zone(&mut self) -> Result<()> {
        let what = "a zone fails and returns";
        let onset = self.onset().await?;
        let victims = self.next_zone(onset.leader)?;
        let leader = ProcessWatch::start(self.aggregators[onset.leader].process.pid());
        let times = self.cut_power(what, &victims).await?;
        let leader_ms = leader.cpu_s("") * 1_000.0 / victims.len() as f64;
        sleep(STAYS_DOWN).await;
        let [idle, peak] = self.traffic(&onset);
        let mut figures = self.marks(&times, ZONE_REPLICAS_WITHIN, MARKED_WITHIN.as_secs_f64());
        let p99 = |name, times| Figure::new(name, Unit::Seconds, percentile(times, 99));
        figures.extend([
            p99("crash to the replica's mark, p99", &times.replicas),
            p99("crash to the Node's mark, p99", &times.nodes),
            Figure::new(
                "the leader's CPU time per dead node",
                Unit::CpuMillis,
                leader_ms,
            ),
            idle,
            peak,
            self.lost_lead(&onset),
        ]);
        let first_boot = now();
        let returning = async {
            self.restore_power_after(&victims, &times, STARTS_SPREAD)
                .await?;
            figures.push(Figure::new(
                "from the first boot to the last",
                Unit::Seconds,
                first_boot.elapsed().as_secs_f64(),
            ));
            self.recover(SETTLED).await
        };
        match returning.await {
            Ok(recovered) => self.end(what, onset.watch, figures, recovered),
            Err(error) => {
                self.record(what, onset.watch, figures);
                Err(error)
            }
        }
    }

    /// Crashes these nodes, with any aggregator on them.
    async fn cut_power(&mut self, what: &str, victims: &[usize]) -> Result<Marks> {
        for host in victims.iter().filter(|node| **node < HOSTS) {
            self.aggregators[*host].freeze()?;
        }
        self.run.crash(what, victims).await
    }

    /// Boots these nodes over the time `spread`.
    pub(super) async fn restore_power(
        &mut self,
        victims: &[usize],
        spread: Duration,
    ) -> Result<()> {
        self.announce("the nodes boot");
        for host in victims.iter().filter(|node| **node < HOSTS) {
            self.aggregators[*host].restart()?;
        }
        let outcome = self.run.swarm.power_on(victims, spread).await;
        self.run.note_booted(victims);
        outcome
    }

    /// Like [`Self::restore_power`], after the marks with these `times`.
    async fn restore_power_after(
        &mut self,
        victims: &[usize],
        times: &Marks,
        spread: Duration,
    ) -> Result<()> {
        let outcome = self.restore_power(victims, spread).await;
        let mut times = times.nodes.iter().chain(&times.replicas);
        if times.all(|time| time.is_finite()) {
            // No mark was still under way, so any further one is false.
            self.run.back.clear();
        }
        outcome
    }

    fn next_workers(&mut self, count: usize) -> Vec<usize> {
        let workers = (HOSTS..self.nodes).cycle().skip(self.crashed);
        self.crashed += count;
        workers.take(count).collect()
    }

    /// The standby aggregators' zones take turns, because flap damping delays a node's third mark. The first node hosts
    /// that aggregator.
    pub(super) fn next_zone(&mut self, leader: usize) -> Result<Vec<usize>> {
        let zone = (0..HOSTS)
            .filter(|zone| *zone != leader)
            .min_by_key(|zone| self.zone_failures[*zone])
            .context("no zone has a standby aggregator")?;
        self.zone_failures[zone] += 1;
        Ok(self.run.swarm.zone(zone).collect())
    }

    /// The figures of both steps, with their limits in seconds. The replicas have one for the median and one for the last.
    fn marks(&self, times: &Marks, replica_max: [f64; 2], node_max: f64) -> Vec<Figure> {
        let crashed = times.nodes.len();
        let mut figures = vec![Figure::count("crashed nodes in all trials", crashed)];
        for (what, times, [median_max, max]) in [
            ("replica", &times.replicas, replica_max),
            ("Node", &times.nodes, [node_max; 2]),
        ] {
            let time = |name, percent| {
                let name = format!("crash to the {what}'s mark, {name}");
                Figure::new(name, Unit::Seconds, percentile(times, percent))
            };
            let slowest = time("maximum", 100).must(MARKED_WITHIN.as_secs_f64());
            let unmarked = times.iter().filter(|time| time.is_infinite()).count();
            figures.extend([
                self.timed(time("median", 50), median_max),
                self.timed(slowest, max),
                Figure::count(format!("dead {what}s never marked"), unmarked).must(0.0),
            ]);
        }
        figures
    }
}
