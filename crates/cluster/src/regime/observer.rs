//! The pure core: what was seen of all kubelets, and which Lease to look at next.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;
use std::time::Duration;

use siphasher::sip::SipHasher13;
use swimlet_protocol::{Moment, NodeName, RateLimiter};
use swimlet_verdict::{NodeRef, NodeSeen};

use super::controller::Controller;
use super::kubelet::{Kubelet, Look, News};
use super::report::RegimeReport;
use super::{
    ABSENT_AGAIN, FLAPS_KEPT, FLAPS_WITHIN, LOOK_AGAIN, LOOK_AGAIN_FLAPPED, LOOK_INTERVAL,
    LOOKS_BURST, SECOND_LOOKS_MAX, SETTLE, TICK,
};
use crate::limits::NODES_MAX;

/// A look that is not answered within this time is given up: twice what its reader has.
const LOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// The state machine that detects the regime from kubelets' heartbeats and chooses which Lease to
/// sample next. It tracks at most as many kubelets as the watch knows Nodes.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    pub(super) kubelets: BTreeMap<NodeName, Kubelet>,
    pub(super) controller: Controller,
    /// Live nodes that the in-tree controller gave up for a moment.
    pub(super) flaps: VecDeque<(Moment, NodeName)>,
    /// Nodes that it gave up.
    pub(super) given_up: u64,
    /// How long after its last heartbeat it gave one up, as seen last.
    pub(super) grace_seen: Option<Duration>,
    /// The longest pause of heartbeats that it let pass since.
    pub(super) pause_passed: Duration,
    pub(super) reports: Reports,
    since: Option<Moment>,
    asked: Option<(NodeRef, Moment)>,
    reads: ReadLimit,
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
    /// Read this node's Lease, and tell by [`Observer::looked`].
    Look(NodeRef),
    /// Nothing until then, or until a Node changes.
    Sleep(Moment),
}

/// Status reports of all kubelets, counted in two windows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reports {
    began: Moment,
    count: u32,
    /// Reports a second in the window before.
    rate: Option<f64>,
}

impl Observer {
    /// Takes in a Node as the watch shows it; `control_plane`: whether its labels say that the
    /// control plane runs there.
    pub fn see(&mut self, now: Moment, seen: &NodeSeen, control_plane: bool) {
        self.since.get_or_insert(now);
        let name = &seen.node.name;
        let known = self.kubelets.get_mut(name);
        let Some(kubelet) = known.filter(|known| known.node == seen.node) else {
            if self.kubelets.len() < NODES_MAX || self.kubelets.contains_key(name) {
                let kubelet = Kubelet::new(seen, order(name), control_plane);
                self.kubelets.insert(name.clone(), kubelet);
            }
            return;
        };
        kubelet.control_plane = control_plane;
        let Some(ready) = &seen.ready else {
            return;
        };
        match kubelet.see(now, ready) {
            News::None => {}
            News::GivenUp => self.given_up += 1,
            News::Reported { pause, flapped } => {
                self.reports.count(now);
                self.passed(pause);
                if flapped {
                    if self.flaps.len() >= FLAPS_KEPT {
                        self.flaps.pop_front();
                    }
                    self.flaps.push_back((now, name.clone()));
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
        self.controller = controller;
    }

    /// Returns the next Lease to sample, or how long to sleep. Only one read is pending at a time.
    pub fn poll(&mut self, now: Moment) -> Action {
        if let Some((_, asked)) = &self.asked {
            let until = *asked + LOOK_TIMEOUT;
            if now < until {
                return Action::Sleep(until);
            }
        }
        let tick = now + TICK;
        let Some(since) = self.since else {
            return Action::Sleep(now + SETTLE);
        };
        let free = (now + self.reads.0.delay(now, 1)).max(since + SETTLE);
        if now < free {
            return Action::Sleep(free.min(tick));
        }
        let Some(node) = self.next(now) else {
            return Action::Sleep(tick);
        };
        self.reads.0.reserve(now, 1);
        self.asked = Some((node.clone(), now));
        Action::Look(node)
    }

    /// Records the result of sampling a node's Lease.
    pub fn looked(&mut self, now: Moment, node: &NodeRef, look: Look) {
        if self.asked.take_if(|(asked, _)| asked == node).is_none() {
            return;
        }
        let known = self.kubelets.get_mut(&node.name);
        let Some(kubelet) = known.filter(|known| known.node == *node) else {
            return;
        };
        if look == Look::Failed {
            // Its turn comes again after the others'.
            kubelet.again = Some(now + LOOK_INTERVAL);
            return;
        }
        let pause = kubelet.looked(now, look);
        let grace = kubelet.grace();
        self.passed(pause);
        if grace.is_some() {
            self.grace_seen = grace;
            self.pause_passed = Duration::ZERO;
        }
    }

    /// [`RegimeReport::leases_suffice`], except that after a start one read without a Lease counts
    /// at once. Waiting for the second read would leave a minute without proof checks. Later, such
    /// a read is usually of a node that has just joined.
    #[must_use]
    pub fn leases_suffice(&self, now: Moment, report: &RegimeReport) -> bool {
        let is_starting = self
            .since
            .is_some_and(|at| now.since(at) < 2 * ABSENT_AGAIN);
        let may_be_off = is_starting
            && report.rule.grace_s.is_none()
            && self.kubelets.values().any(|it| it.absent);
        report.leases_suffice() && !may_be_off
    }

    /// The in-tree controller let such a pause of heartbeats pass. If it was longer than what it
    /// was seen to allow, it has been given more time since.
    fn passed(&mut self, pause: Option<Duration>) {
        let Some(pause) = pause else {
            return;
        };
        self.pause_passed = self.pause_passed.max(pause);
        self.grace_seen = self.grace_seen.filter(|grace| pause <= *grace);
    }

    fn next(&self, now: Moment) -> Option<NodeRef> {
        let waiting = self.kubelets.values().filter(|it| it.again.is_some());
        let crowded = waiting.count() >= SECOND_LOOKS_MAX;
        self.kubelets
            .values()
            .filter_map(|it| Some((self.rank(now, it, crowded)?, it)))
            .min_by_key(|(rank, it)| (*rank, it.looked, it.order))
            .map(|(_, it)| it.node.clone())
    }

    /// Who is worth a look: whoever was given up or flapped since the last one; then who waits
    /// for the second; then who never had one; then the one whose look is the oldest.
    fn rank(&self, now: Moment, it: &Kubelet, crowded: bool) -> Option<u8> {
        let age = it.looked.map_or(Duration::MAX, |at| now.since(at));
        let flapped = || self.recent_flaps(now).any(|name| *name == it.node.name);
        if it.given_up.is_some_and(|at| it.looked < Some(at))
            || (age >= LOOK_AGAIN_FLAPPED && flapped())
        {
            Some(0)
        } else if let Some(again) = it.again {
            (again <= now).then_some(1)
        } else if !it.speaks() || crowded {
            None
        } else if it.looked.is_none() {
            Some(2)
        } else {
            (age >= LOOK_AGAIN).then_some(3)
        }
    }

    /// Nodes that flapped lately, as often as they did.
    pub(super) fn recent_flaps(&self, now: Moment) -> impl Iterator<Item = &NodeName> {
        self.flaps
            .iter()
            .filter(move |(at, _)| now.since(*at) <= FLAPS_WITHIN)
            .map(|(_, name)| name)
    }
}

impl Reports {
    const WINDOW: Duration = Duration::from_secs(300);

    fn count(&mut self, now: Moment) {
        let passed = now.since(self.began);
        if passed >= Self::WINDOW {
            // The first window began before there was anything to see.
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

/// A place among all names that has nothing to do with them: pools are named alike, and have
/// settings of their own.
fn order(name: &NodeName) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(0x7265, 0x6769);
    hasher.write(name.as_str().as_bytes());
    hasher.finish()
}
