//! The state machine of regime detection: observations of all kubelets, and the next Lease to
//! sample.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;
use std::time::Duration;

use siphasher::sip::SipHasher13;
use swimlet_judge::{NodeRef, NodeSeen};
use swimlet_protocol::{Moment, NodeName, RateLimiter};

use super::controller::{Controller, Detection};
use super::gauge::{Gauges, Read};
use super::kubelet::{Kubelet, Look, ReadyChange};
use super::{
    FLAPS_KEPT, FLAPS_WITHIN, FOLLOW_UPS_MAX, INITIAL_DELAY, LOOK_INTERVAL, LOOKS_BURST,
    RESAMPLE_AFTER, RESAMPLE_FLAPPED_AFTER, SPOT_CHECK_EVERY, TICK, is_below,
};
use crate::limits::NODES_MAX;

/// A sample without a result is abandoned after this time, which is well above the read's own
/// timeout.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The state machine that detects the regime from kubelets' heartbeats and chooses which Lease to
/// sample next. It tracks at most as many kubelets as the watch knows Nodes.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    pub(super) kubelets: BTreeMap<NodeName, Kubelet>,
    pub(super) controller: Controller,
    /// The first poll with these settings.
    pub(super) controller_since: Option<Moment>,
    /// When the settings were last read.
    pub controller_read_at: Option<Moment>,
    pub(super) flaps: VecDeque<Flap>,
    /// How often the controller has marked a node.
    pub(super) given_up: u64,
    /// The latest observed time from a node's last heartbeat until the controller marked it.
    pub(super) grace_seen: Option<Duration>,
    /// What the flags said when they were last readable, and when that was.
    pub(super) flags: Option<(Detection, Moment)>,
    pub(super) gauges: Gauges,
    /// Whether an operator has declared that the controller managers leave detection to swimlet.
    pub(super) is_declared_external: bool,
    /// Whether the caller says which agents answer. Until it does, all are assumed to.
    knows_agents: bool,
    /// When a Lease was last sampled, and when a pair of samples of a healthy node last began.
    pub(super) sampled_at: Option<Moment>,
    spot_checked_at: Option<Moment>,
    pub(super) reports: Reports,
    pub(super) since: Option<Moment>,
    pending: Option<(NodeRef, Moment)>,
    reads: ReadLimit,
}

/// A live node that the in-tree controller briefly marked Unknown.
#[derive(Clone, Debug)]
pub(super) struct Flap {
    pub(super) at: Moment,
    pub(super) node: NodeName,
    /// An upper bound for the grace period that the controller applied.
    pub(super) within: Duration,
}

/// The rate limit of Lease reads.
#[derive(Clone, Copy, Debug)]
struct ReadLimit(RateLimiter);

impl Default for ReadLimit {
    fn default() -> Self {
        Self(RateLimiter::new(LOOK_INTERVAL, LOOKS_BURST))
    }
}

/// The next action for the observer's caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Read this node's Lease, and pass the result to [`Observer::looked`].
    Look(NodeRef),
    /// Poll again at this time, or when a Node changes.
    Sleep(Moment),
}

/// The rate of all kubelets' status reports, counted in fixed windows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reports {
    began: Moment,
    count: u32,
    /// Reports per second in the previous window.
    rate: Option<f64>,
}

impl Observer {
    /// Records a Node from the watch. `control_plane` is whether it has a control-plane label.
    pub fn see(&mut self, now: Moment, seen: &NodeSeen, control_plane: bool) {
        self.since.get_or_insert(now);
        let name = &seen.node.name;
        let known = self.kubelets.get_mut(name);
        let Some(kubelet) = known.filter(|known| known.node == seen.node) else {
            if self.kubelets.len() < NODES_MAX || self.kubelets.contains_key(name) {
                let mut kubelet = Kubelet::new(seen, order(name), control_plane);
                kubelet.set_agent_answers(!self.knows_agents);
                self.kubelets.insert(name.clone(), kubelet);
            }
            return;
        };
        kubelet.control_plane = control_plane;
        let Some(ready) = &seen.ready else {
            return;
        };
        match kubelet.see(now, ready) {
            ReadyChange::None => {}
            ReadyChange::MarkedInTree => self.given_up += 1,
            ReadyChange::Reported { flapped_within } => {
                self.reports.count(now);
                if let Some(within) = flapped_within {
                    if self.flaps.len() >= FLAPS_KEPT {
                        self.flaps.pop_front();
                    }
                    let node = name.clone();
                    self.flaps.push_back(Flap {
                        at: now,
                        node,
                        within,
                    });
                }
            }
        }
    }

    /// Forgets a Node that is gone.
    pub fn forget(&mut self, node: &NodeRef) {
        let known = self.kubelets.get(&node.name);
        if known.is_some_and(|known| known.node == *node) {
            self.kubelets.remove(&node.name);
        }
    }

    /// Records the controller managers' settings.
    pub fn controller(&mut self, controller: Controller) {
        if controller != self.controller {
            self.controller = controller;
            self.controller_since = None;
        }
    }

    /// Records what the flags of all controller managers say, as read at `now`.
    pub const fn set_flags(&mut self, now: Moment, detection: Detection) {
        self.flags = Some((detection, now));
    }

    /// Records that an operator has declared the external liveness source (KEP-6371).
    pub const fn declare_external(&mut self) {
        self.is_declared_external = true;
    }

    /// Records which nodes' agents answer. Only their Leases can start the proof checks. Call it every
    /// few seconds.
    pub fn set_answering_agents(&mut self, answers: impl Fn(&NodeName) -> bool) {
        for (name, kubelet) in &mut self.kubelets {
            kubelet.counts &= self.knows_agents;
            kubelet.set_agent_answers(answers(name));
        }
        self.knows_agents = true;
    }

    /// Records a read of the controller managers' metrics. Returns whether it should be repeated soon.
    pub fn record_gauges(&mut self, read: Read) -> bool {
        self.gauges.record(read);
        self.gauges.is_incomplete()
    }

    /// Whether there are Nodes, and none of them runs the control plane.
    #[must_use]
    pub fn is_managed(&self) -> bool {
        !self.kubelets.is_empty() && !self.kubelets.values().any(|kubelet| kubelet.control_plane)
    }

    /// Discards the samples that a new grace period would not tolerate, and allows a burst of
    /// reads. Kubelets are changed before the grace period is shortened, so those samples are
    /// probably outdated.
    fn resample_for(&mut self, now: Moment, grace: Duration) {
        for kubelet in self.kubelets.values_mut() {
            if kubelet.sampled_at.is_some() && !is_below(kubelet.longest_gap(now), grace) {
                (kubelet.sampled_at, kubelet.follow_up_at) = (None, None);
                self.reads = ReadLimit::default();
            }
        }
    }

    /// Returns the next Lease to sample, or how long to sleep. Only one read is pending at a time.
    pub fn poll(&mut self, now: Moment) -> Action {
        if self.controller_since.is_none() {
            self.controller_since = Some(now);
            if let Some(grace) = self.controller.grace {
                self.resample_for(now, grace);
            }
        }
        if let Some((_, pending)) = &self.pending {
            let until = *pending + SAMPLE_TIMEOUT;
            if now < until {
                return Action::Sleep(until);
            }
        }
        let tick = now + TICK;
        let Some(since) = self.since else {
            return Action::Sleep(now + INITIAL_DELAY);
        };
        let free = (now + self.reads.0.delay(now, 1)).max(since + INITIAL_DELAY);
        if now < free {
            return Action::Sleep(free.min(tick));
        }
        let Some(node) = self.next(now) else {
            return Action::Sleep(tick);
        };
        self.reads.0.reserve(now, 1);
        self.pending = Some((node.clone(), now));
        Action::Look(node)
    }

    /// Records the result of sampling a node's Lease.
    pub fn looked(&mut self, now: Moment, node: &NodeRef, look: Look) {
        if self
            .pending
            .take_if(|(pending, _)| pending == node)
            .is_none()
        {
            return;
        }
        let known = self.kubelets.get_mut(&node.name);
        let Some(kubelet) = known.filter(|known| known.node == *node) else {
            return;
        };
        if look != Look::Failed {
            self.sampled_at = Some(now);
            if kubelet.is_healthy() && kubelet.follow_up_at.is_none() {
                self.spot_checked_at = Some(now);
            }
        }
        kubelet.record_sample(now, look);
        if look != Look::Failed {
            self.grace_seen = kubelet.grace().or(self.grace_seen);
        }
    }

    /// Whether a healthy node's default Lease is due to be sampled, to notice that all kubelets have
    /// stopped renewing. Under the default flags their nodes would flap, which shows it sooner.
    fn is_spot_check_due(&self, now: Moment) -> bool {
        let is_old = |at| now.since(at) >= SPOT_CHECK_EVERY;
        self.spot_checked_at.is_none_or(is_old) && !self.flags_show_defaults(now)
    }

    fn next(&self, now: Moment) -> Option<NodeRef> {
        let waiting = self
            .kubelets
            .values()
            .filter(|kubelet| kubelet.follow_up_at.is_some());
        let follow_ups_full = waiting.count() >= FOLLOW_UPS_MAX;
        // In a large cluster, the sample that keeps the proof checks on would otherwise only expire.
        let slow = (self.kubelets.values()).filter(|kubelet| kubelet.has_slow_lease());
        let latest_sign = slow
            .filter(|kubelet| kubelet.is_healthy())
            .max_by_key(|kubelet| kubelet.sampled_at);
        let rank = |kubelet: &Kubelet| {
            let rank = self.rank(now, kubelet, follow_ups_full)?;
            let is_latest_sign = latest_sign.is_some_and(|sign| sign.node == kubelet.node);
            Some(if is_latest_sign { rank.min(2) } else { rank })
        };
        self.kubelets
            .values()
            .filter_map(|kubelet| Some((rank(kubelet)?, kubelet)))
            .min_by_key(|(rank, kubelet)| (*rank, kubelet.sampled_at, kubelet.order))
            .map(|(_, kubelet)| kubelet.node.clone())
    }

    /// Returns a kubelet's sampling priority, lowest first: marked or flapping nodes, follow-up
    /// samples, a spot check, kubelets never sampled, and then old samples. `None` if no sample is due.
    fn rank(&self, now: Moment, kubelet: &Kubelet, follow_ups_full: bool) -> Option<u8> {
        let age = kubelet.sampled_at.map_or(Duration::MAX, |at| now.since(at));
        let flapped = || {
            self.recent_flaps(now)
                .any(|flap| flap.node == kubelet.node.name)
        };
        if kubelet
            .given_up
            .is_some_and(|at| kubelet.sampled_at < Some(at))
            || (age >= RESAMPLE_FLAPPED_AFTER && flapped())
        {
            Some(0)
        } else if let Some(follow_up_at) = kubelet.follow_up_at {
            (follow_up_at <= now).then_some(1)
        } else if !kubelet.is_reporting() || follow_ups_full {
            None
        } else if kubelet.is_healthy() && !kubelet.has_slow_lease() && self.is_spot_check_due(now) {
            Some(2)
        } else if kubelet.sampled_at.is_none() {
            Some(3)
        } else {
            (age >= RESAMPLE_AFTER || kubelet.may_have_restarted(now)).then_some(4)
        }
    }

    pub(super) fn recent_flaps(&self, now: Moment) -> impl Iterator<Item = &Flap> {
        let flaps = self.flaps.iter();
        flaps.filter(move |flap| now.since(flap.at) <= FLAPS_WITHIN)
    }
}

impl Reports {
    const WINDOW: Duration = Duration::from_secs(300);

    fn count(&mut self, now: Moment) {
        let passed = now.since(self.began);
        if passed >= Self::WINDOW {
            // The first window does not cover a full period of observation.
            let known = self.began > Moment::ORIGIN;
            self.rate = known.then(|| f64::from(self.count) / passed.as_secs_f64());
            *self = Self {
                began: now,
                count: 0,
                ..*self
            };
        }
        self.count = self.count.saturating_add(1);
    }

    pub(super) const fn rate(&self) -> Option<f64> {
        self.rate
    }
}

/// Hashes the name, so that samples spread over node pools, whose names are similar and whose
/// settings differ.
fn order(name: &NodeName) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(0x7265, 0x6769);
    hasher.write(name.as_str().as_bytes());
    hasher.finish()
}
