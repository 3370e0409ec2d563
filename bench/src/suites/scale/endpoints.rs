//! The phase that times the EndpointSlices of a lost zone in real time, beside Kubernetes alone.
//!
//! All contenders get the same cluster in turn. swimlet goes first, and is then stopped.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, ListParams};
use serde_json::json;
use swimlet_checker::MARKED_WITHIN;
use swimlet_demo::NAMESPACE;
use swimlet_rig::{User, eventually};
use tokio::time::sleep;

use super::overload::STARTS_SPREAD;
use super::run::Changes;
use super::{SETTLED, Scale};
use crate::figures::{Figure, Unit, percentile};
use crate::machine::{Watch, now};
use crate::swarm::{Rest, Subject, USER_PODS};

const PAUSE: Duration = Duration::from_secs(20);
/// Marks from the pause may still reach the slices this long after it.
const MARKS_UNDER_WAY: Duration = Duration::from_secs(5);
/// The longest wait for endpoints. With Kubernetes' defaults, the last of 2,000 leaves after about 4 minutes.
const WAIT_MAX: Duration = Duration::from_mins(10);
/// The time in which a new controller manager fills its caches, and records an Event for each Node.
const CONTROLLERS_START: Duration = Duration::from_secs(35);
/// All kubelets renew their Leases when they resume. After this time, the renewals are spread out again.
const RENEWALS_SPREAD: Duration = Duration::from_secs(11);
/// The bare loop's concurrent patches, as many as swimlet's pod controller sends.
const PATCHES_AT_ONCE: usize = 16;
const LEAVES: &str = "an endpoint is not ready";

/// The controller manager's flags, and how many times as soon swimlet must be at the median and for the last endpoint.
const KUBERNETES: [(&str, &[&str], [f64; 2]); 2] = [
    ("Kubernetes' defaults", &[], [8.0, 8.0]),
    (
        "Kubernetes with 100 requests a second",
        &["--kube-api-qps=100", "--kube-api-burst=100"],
        [4.0, 3.0],
    ),
];
/// The limits in seconds for the return from a pause, at the median and for the last endpoint.
const BACK_WITHIN: [f64; 2] = [10.0, 20.0];

impl Scale<'_> {
    pub(super) async fn time_endpoints(&mut self) -> Result<()> {
        self.start_controllers(&[]).await?;
        let (zone, ours) = self.lose_zone_with_swimlet().await?;
        self.pause_zone_with_swimlet().await?;
        self.kill_aggregators()?;
        let all = Vec::from_iter(0..self.nodes);
        self.run.swarm.kill_agents(&all).await?;
        self.kubelets.delete_agent_pods().await?;
        self.patch_in_bare_loop(&zone).await?;
        for (name, flags, factors) in KUBERNETES {
            self.start_controllers(flags).await?;
            self.pause_zone_alone(name, &zone).await?;
            sleep(RENEWALS_SPREAD).await;
            let watch = Watch::start();
            let began = self.cut_zone_power(name, &zone).await?;
            let theirs = self.until_endpoints_leave(&zone, began).await;
            let theirs = theirs.seconds(Subject::Endpoint, self.replicas_in(&zone));
            let mut figures = Vec::from(spread(LEAVES, &theirs));
            for ((what, percent), factor) in
                [("median", 50), ("last", 100)].into_iter().zip(factors)
            {
                let times = percentile(&ours, percent).zip(percentile(&theirs, percent));
                let ratio = times.filter(|(_, theirs)| theirs.is_finite());
                let ratio = ratio.map(|(ours, theirs)| ours / theirs);
                let name = format!("swimlet's time relative to this, {what}");
                figures.push(self.with_bar(Figure::new(name, Unit::Ratio, ratio), 1.0 / factor));
            }
            self.resume_zone(&zone).await?;
            self.publish(&self.title(name, "fails"), watch, figures);
        }
        Ok(())
    }

    /// Returns the zone's nodes, and the seconds until each of their endpoints was not ready.
    async fn lose_zone_with_swimlet(&mut self) -> Result<(Vec<usize>, Vec<f64>)> {
        let onset = self.onset().await?;
        let zone = self.next_zone(onset.leader)?;
        let replicas = self.replicas_in(&zone);
        self.aggregators[zone[0]].freeze()?;
        let began = self.cut_zone_power("swimlet", &zone).await?;
        let mut changes = self.until_endpoints_leave(&zone, began).await;
        let are_marked = |it: &Changes| it.marked(Subject::Node) == zone.len();
        (self.run.follow(&mut changes, MARKED_WITHIN, are_marked)).await;
        let times = changes.seconds(Subject::Endpoint, replicas);
        let mut figures = Vec::from(spread(LEAVES, &times));
        let marks = changes.seconds(Subject::Replica, replicas);
        figures.extend(spread("a replica is marked", &marks));
        let [.., last] = spread(
            "a Node is marked",
            &changes.seconds(Subject::Node, zone.len()),
        );
        figures.extend([
            last.must(MARKED_WITHIN.as_secs_f64()),
            self.lost_lead(&onset),
        ]);
        self.restore_power(&zone, STARTS_SPREAD).await?;
        let recovered = self.recover(SETTLED).await?;
        self.until_endpoints_are_ready().await?;
        self.end(
            &self.title("swimlet", "fails"),
            onset.watch,
            figures,
            recovered,
        )?;
        Ok((zone, times))
    }

    async fn pause_zone_with_swimlet(&mut self) -> Result<()> {
        let onset = self.onset().await?;
        let zone = self.next_zone(onset.leader)?;
        self.aggregators[zone[0]].freeze()?;
        let (changes, resumed) = self.pause_zone(&zone).await?;
        let left = changes.marked(Subject::Endpoint);
        let times = changes.seconds(Subject::Endpoint, self.replicas_in(&zone));
        let mut figures = vec![Figure::count("endpoints that left", left)];
        figures.extend(spread(LEAVES, &times));
        let back = changes.seconds_until_back(Subject::Endpoint, resumed);
        let [first, median, last] = spread("from the return until an endpoint is ready", &back);
        let bars = [median, last].into_iter().zip(BACK_WITHIN);
        figures.push(first);
        figures.extend(bars.map(|(figure, most)| self.with_bar(figure, most)));
        figures.push(Figure::count("Nodes marked", changes.marked(Subject::Node)).must(0.0));
        let recovered = self.recover(Duration::ZERO).await?;
        let title = self.title("swimlet", "pauses for 20 s");
        self.end(&title, onset.watch, figures, recovered)
    }

    async fn pause_zone_alone(&mut self, name: &str, zone: &[usize]) -> Result<()> {
        let watch = Watch::start();
        let (changes, _) = self.pause_zone(zone).await?;
        let left = Figure::count("endpoints that left", changes.marked(Subject::Endpoint));
        self.publish(&self.title(name, "pauses for 20 s"), watch, vec![left]);
        Ok(())
    }

    /// Returns the changes until all endpoints are ready again, and the time at which the hosts resumed.
    async fn pause_zone(&mut self, zone: &[usize]) -> Result<(Changes, Instant)> {
        self.run.progress.begin("a zone pauses", zone.len() as u64);
        let mut changes = Changes::since(self.run.note_failed(zone), zone);
        let frozen = self.run.swarm.freeze_agents(zone);
        self.run.swarm.stop_kubelets(zone).await?;
        self.run.follow(&mut changes, PAUSE, |_| false).await;
        let resumed = now();
        drop(frozen);
        self.aggregators[zone[0]].thaw()?;
        self.run.swarm.resume_kubelets(zone).await?;
        self.run.note_booted(zone);
        let limit = PAUSE + MARKS_UNDER_WAY;
        self.run.follow(&mut changes, limit, |_| false).await;
        let are_back =
            |it: &Changes| it.are_back(Subject::Replica) && it.are_back(Subject::Endpoint);
        self.run.follow(&mut changes, WAIT_MAX, are_back).await;
        self.until_endpoints_are_ready().await?;
        Ok((changes, resumed))
    }

    /// Sends only swimlet's patches, from the moment of the failure. No detector can be faster on this machine.
    async fn patch_in_bare_loop(&mut self, zone: &[usize]) -> Result<()> {
        let (name, watch) = ("a bare loop of swimlet's patches", Watch::start());
        let account = User::service_account(NAMESPACE, "swimlet-aggregator");
        let client = Rest::new(self.cluster, &account).await?;
        let shape = self.options.shape();
        let pods = zone.iter().flat_map(|node| shape.replicas_on(*node));
        let patch = async |pod: String| {
            let since = Time(Timestamp::now());
            let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": since});
            let status = json!({"conditions": [ready]});
            client
                .patch_status(&format!("{USER_PODS}/{pod}"), status)
                .await
        };
        let began = self.cut_zone_power(name, zone).await?;
        // After 40 s, Kubernetes may mark a pod first, and swimlet's admission policy then refuses the patch.
        let results = stream::iter(pods).map(patch);
        let results: Vec<_> = results.buffer_unordered(PATCHES_AT_ONCE).collect().await;
        let failed = results.iter().filter(|result| result.is_err()).count();
        let patched = began.elapsed().as_secs_f64();
        let changes = self.until_endpoints_leave(zone, began).await;
        let times = changes.seconds(Subject::Endpoint, self.replicas_in(zone));
        let mut figures = Vec::from(spread(LEAVES, &times));
        figures.push(Figure::new("the last patch", Unit::Seconds, patched));
        figures.push(Figure::count("failed patches", failed).aim(0.0));
        self.resume_zone(zone).await?;
        self.publish(&self.title(name, "fails"), watch, figures);
        Ok(())
    }

    async fn cut_zone_power(&mut self, contender: &str, zone: &[usize]) -> Result<Instant> {
        let what = format!("a zone fails, with {contender}");
        self.run.progress.begin(&what, zone.len() as u64);
        let began = self.run.note_failed(zone);
        self.run.swarm.crash(zone).await?;
        Ok(began)
    }

    async fn until_endpoints_leave(&mut self, zone: &[usize], began: Instant) -> Changes {
        let (mut changes, replicas) = (Changes::since(began, zone), self.replicas_in(zone));
        let have_left = |it: &Changes| it.marked(Subject::Endpoint) == replicas;
        self.run.follow(&mut changes, WAIT_MAX, have_left).await;
        changes
    }

    async fn resume_zone(&mut self, zone: &[usize]) -> Result<()> {
        self.run.swarm.resume_kubelets(zone).await?;
        self.run.note_booted(zone);
        self.until_endpoints_are_ready().await
    }

    async fn start_controllers(&mut self, flags: &[&str]) -> Result<()> {
        self.announce("the controller manager starts");
        let flags = Vec::from_iter(flags.iter().map(ToString::to_string));
        self.cluster.restart_controller_manager_with(&flags).await?;
        sleep(CONTROLLERS_START).await;
        self.until_endpoints_are_ready().await
    }

    async fn until_endpoints_are_ready(&self) -> Result<()> {
        let slices =
            Api::<EndpointSlice>::default_namespaced(self.cluster.client(&User::Admin).await?);
        let all = self.nodes * self.options.shape().replicas();
        eventually(WAIT_MAX, "all endpoints to be ready", async || {
            sleep(Duration::from_secs(1)).await;
            if self.kubelets.marked() > 0 {
                return Ok(None);
            }
            let slices = slices.list(&ListParams::default()).await?;
            let endpoints = slices.iter().flat_map(|slice| &slice.endpoints);
            let conditions = endpoints.filter_map(|endpoint| endpoint.conditions.as_ref());
            let ready = conditions.filter(|it| it.ready == Some(true)).count();
            Ok((ready == all).then_some(()))
        })
        .await
        .context("the controller manager does not update the slices")
    }

    fn replicas_in(&self, zone: &[usize]) -> usize {
        zone.len() * self.options.shape().replicas()
    }

    fn title(&self, contender: &str, fault: &str) -> String {
        let (replicas, services) = (self.options.replicas, self.options.services);
        format!(
            "{replicas} replicas per node, {services} Services, a zone {fault}, with {contender}"
        )
    }

    /// The bars are for the default shape.
    fn with_bar(&self, figure: Figure, most: f64) -> Figure {
        if self.options.has_default_shape() {
            figure.must(most)
        } else {
            figure
        }
    }
}

/// Returns the first, the median and the last of these times.
fn spread(what: &str, seconds: &[f64]) -> [Figure; 3] {
    [("first", 0), ("median", 50), ("last", 100)].map(|(name, percent)| {
        let time = percentile(seconds, percent);
        Figure::new(format!("{what}, {name}"), Unit::Seconds, time)
    })
}
