//! The settings of a run on the world's clock, and what they mean for one node.

use std::time::Duration;

use swimlet_protocol::{Moment, Role};
use swimlet_scenario::{Feature, Pool, Setting, Span};

use crate::record::NodeId;

/// A scenario's settings. Each is identified by its index.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    began: Moment,
    all: Vec<Setting>,
}

impl Settings {
    pub(crate) const fn new(began: Moment, all: Vec<Setting>) -> Self {
        Self { began, all }
    }

    fn period(&self, setting: &Setting) -> (Moment, Option<Moment>) {
        let begins = self.began + setting.at.duration();
        (begins, setting.lasts.map(|lasts| begins + lasts.duration()))
    }

    pub(crate) fn active(&self, at: Moment) -> impl Iterator<Item = (usize, &Setting)> {
        self.all.iter().enumerate().filter(move |(_, setting)| {
            let (begins, ends) = self.period(setting);
            begins <= at && ends.is_none_or(|ends| at < ends)
        })
    }

    /// The moments after `from`, up to `to`, at which a setting begins or ends.
    pub(crate) fn changes(&self, from: Moment, to: Moment) -> impl Iterator<Item = Moment> {
        let periods = self.all.iter().map(|setting| self.period(setting));
        let changes = periods.flat_map(|(begins, ends)| ends.into_iter().chain([begins]));
        changes.filter(move |at| from < *at && *at <= to)
    }

    /// One moment for each combination of settings from `from` to `to`.
    pub(crate) fn samples(&self, from: Moment, to: Moment) -> impl Iterator<Item = Moment> {
        self.changes(from, to).chain([from])
    }

    fn features(&self, node: NodeId, at: Moment) -> impl Iterator<Item = (usize, Feature)> {
        let selected = self
            .active(at)
            .filter(move |(_, setting)| setting.selects(node));
        selected.map(|(index, setting)| (index, setting.what))
    }

    pub(crate) fn pools(&self, node: NodeId, at: Moment) -> impl Iterator<Item = (usize, Pool)> {
        self.features(node, at)
            .filter_map(|(index, feature)| match feature {
                Feature::Pool(pool) => Some((index, pool)),
                _ => None,
            })
    }

    pub(crate) fn is_observed(&self, node: NodeId, at: Moment) -> bool {
        self.pools(node, at).any(|(_, pool)| pool.observe)
    }

    /// The node mark delay by the node's pools, without the wait for a database.
    pub(crate) fn delay(&self, node: NodeId, at: Moment, default: Span) -> Duration {
        let delays = self
            .pools(node, at)
            .map(|(_, pool)| pool.node_mark_delay.unwrap_or(default));
        delays.max().unwrap_or(default).duration()
    }

    pub(crate) fn has_database(&self, node: NodeId, at: Moment) -> bool {
        self.features(node, at)
            .any(|(_, feature)| feature == Feature::Database)
    }

    /// The time that admission takes for a heartbeat request to the node.
    pub(crate) fn webhook_latency(&self, node: NodeId, at: Moment) -> Duration {
        let latencies = self.features(node, at).map(|(_, feature)| match feature {
            Feature::Webhook { latency } => latency.duration(),
            _ => Duration::ZERO,
        });
        latencies.sum()
    }

    /// The further Services that select the node's first replica, and whether each is node-local.
    pub(crate) fn services(
        &self,
        node: NodeId,
        at: Moment,
    ) -> impl Iterator<Item = (&Setting, bool)> {
        self.features(node, at)
            .filter_map(|(index, feature)| match feature {
                Feature::Service { node_local } => Some((&self.all[index], node_local)),
                _ => None,
            })
    }

    pub(crate) fn fails_probe(&self, node: NodeId, at: Moment) -> bool {
        self.features(node, at)
            .any(|(_, feature)| feature == Feature::FailingProbe)
    }

    /// The time that admission takes for swimlet's patch of one of the node's pods, and whether it then denies that.
    pub(crate) fn pod_admission(&self, node: NodeId, at: Moment) -> (Duration, bool) {
        let add = |(time, is_denied), (_, feature)| match feature {
            Feature::PodWebhook { latency, denies } => {
                (time + latency.duration(), is_denied || denies)
            }
            _ => (time, is_denied),
        };
        self.features(node, at).fold((Duration::ZERO, false), add)
    }

    /// Whether the node's pull of the agent's image hangs; `None` if it succeeds.
    pub(crate) fn failing_pull(&self, node: NodeId, at: Moment) -> Option<bool> {
        let hangs = self.features(node, at).map(|(_, feature)| match feature {
            Feature::FailingPull { hangs } => Some(hangs),
            _ => None,
        });
        hangs.flatten().max()
    }

    pub(crate) fn denies_node_requests(&self, node: NodeId, at: Moment) -> bool {
        self.features(node, at)
            .any(|(_, feature)| feature == Feature::NodeRequestsDenied)
    }

    pub(crate) fn is_declared_external(&self, at: Moment) -> bool {
        self.active(at)
            .any(|(_, setting)| setting.what == Feature::DeclaredExternal)
    }

    pub(crate) fn is_throttled(&self, node: NodeId, at: Moment) -> bool {
        self.features(node, at)
            .any(|(_, feature)| feature == Feature::Throttled)
    }

    pub(crate) fn drops_signs_of_life(&self, node: NodeId, at: Moment) -> bool {
        self.features(node, at)
            .any(|(_, feature)| feature == Feature::DroppedSignsOfLife)
    }

    /// Whether that happens to any node at any time.
    pub(crate) fn may_drop_signs_of_life(&self) -> bool {
        (self.all.iter()).any(|setting| setting.what == Feature::DroppedSignsOfLife)
    }

    /// How much later than the others the node's kubelet sees a change.
    pub(crate) fn kubelet_lag(&self, node: NodeId, at: Moment) -> Duration {
        let lags = self.features(node, at).map(|(_, feature)| match feature {
            Feature::SlowApiServer { by } => by.duration(),
            _ => Duration::ZERO,
        });
        lags.sum()
    }

    /// The period of the kubelet's status loop, unless it has the default.
    pub(crate) fn status_loop(&self, node: NodeId, at: Moment) -> Option<Duration> {
        self.features(node, at)
            .find_map(|(_, feature)| match feature {
                Feature::StatusLoop { period } => Some(period.duration()),
                _ => None,
            })
    }

    /// The period of the kubelet's pod loop, unless it has the default.
    pub(crate) fn pod_loop(&self, node: NodeId, at: Moment) -> Option<Duration> {
        self.features(node, at)
            .find_map(|(_, feature)| match feature {
                Feature::PodLoop { period } => Some(period.duration()),
                _ => None,
            })
    }

    /// The millicores of the node's aggregator, or of the pool that its agent shares; `None` without a limit.
    pub(crate) fn millicores(&self, node: NodeId, role: Role, at: Moment) -> Option<u32> {
        let limits = self
            .features(node, at)
            .filter_map(|(_, feature)| match (feature, role) {
                (Feature::AggregatorCpu { millicores }, Role::Aggregator)
                | (Feature::SharedCpu { millicores }, Role::Agent) => Some(millicores.get()),
                _ => None,
            });
        limits.min()
    }

    /// The latency of the node's fencer, if it has one.
    pub(crate) fn fencer_latency(&self, node: NodeId, at: Moment) -> Option<Duration> {
        self.features(node, at)
            .find_map(|(_, feature)| match feature {
                Feature::Fencer { latency } => Some(latency.duration()),
                _ => None,
            })
    }
}
