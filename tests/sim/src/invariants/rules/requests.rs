//! The ground truth about heartbeat requests: how slow they are, and whether a Node can carry them.

use std::time::Duration;

use swimlet_checker::{self as checker, GRACE, Held, NodeRequests, RENEWAL};
use swimlet_judge::ASK_AGAIN_AFTER;

use super::{Interval, Rules, port, runs};
use crate::invariants::Facts;
use crate::record::{NodeId, Reach, Truth};
use swimlet_scenario::{Fault, KubeletState, Topology};

/// With this much delay of the API server or its watches, an echo takes seconds.
pub(super) const SLOW: Duration = Duration::from_secs(1);
/// With this much delay, every API request of swimlet times out.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest lag of the watches under which a failure must be marked in time.
const LAG_MAX: Duration = Duration::from_secs(10);

/// What faults add to the time of an echo.
#[derive(Clone, Copy)]
pub(super) struct Delays {
    pub(super) api: Duration,
    lag: Duration,
    /// Whether requests are accepted and echoed, however slowly.
    pub(super) are_bounded: bool,
    /// Whether no delay has just begun or ended. Until an echo shows it, it looks like a deaf watch.
    pub(super) are_steady: bool,
}

impl Rules {
    pub(super) fn delays(&self, facts: &dyn Facts) -> Delays {
        let (mut api, mut lag, mut are_steady) = (Duration::ZERO, Duration::ZERO, true);
        for active in self.faults.values() {
            let (slowest, by) = match active.fault {
                Fault::ApiSlow { by } => (&mut api, by.duration()),
                Fault::WatchLag { by } => (&mut lag, by.duration()),
                _ => continue,
            };
            *slowest = by.max(*slowest);
            let is_changing = facts.now().since(active.began) < 2 * by || active.until.is_some();
            are_steady &= by < SLOW || !is_changing;
        }
        Delays {
            api,
            lag,
            are_bounded: api < TIMEOUT && lag <= LAG_MAX && facts.leader_watch_lag() < lag + SLOW,
            are_steady,
        }
    }

    /// Whether Kubernetes is slow to mark the node, and admission lets a request through its Node pass.
    pub(super) fn node_accepts_requests(&self, interval: &Interval<'_>, node: NodeId) -> bool {
        let topology = interval.facts.topology();
        let grace = topology.in_tree_grace.duration();
        topology.lease != Topology::default().lease
            && (grace.is_zero() || grace > GRACE)
            && !self.settings.denies_node_requests(node, interval.from)
    }

    pub(super) fn set_node_requests(
        &mut self,
        interval: &Interval<'_>,
        nodes: &[checker::Node],
        sees_echoes: bool,
    ) {
        let ids = || (0..).map(NodeId).zip(nodes);
        let mut all: Vec<_> = ids()
            .map(|(id, _)| self.node_requests(interval, id, sees_echoes))
            .collect();
        let is_control = |requests: &NodeRequests, node: &checker::Node| {
            requests.can_echo && node.can_renew == Held::Always && node.has_peers && !node.on_hold
        };
        let controls = all.iter().zip(nodes);
        let controls = controls.filter(|(requests, node)| is_control(requests, node));
        let controls = controls.count();
        for ((id, node), requests) in ids().zip(&mut all) {
            requests.silence_counts &= controls > usize::from(is_control(requests, node));
            self.checker.set_node_requests(id.0 as usize, *requests);
        }
    }

    /// The truth of one node, except for whether there are control requests.
    fn node_requests(
        &self,
        interval: &Interval<'_>,
        node: NodeId,
        sees_echoes: bool,
    ) -> NodeRequests {
        let (facts, delays) = (interval.facts, interval.delays);
        let mut requests = NodeRequests::default();
        if !self.node_accepts_requests(interval, node) {
            return requests;
        }
        let may_answer_tls = |truth: &Truth| {
            let kubelet_runs = truth.kubelet == KubeletState::Running && !truth.kubelet_frozen;
            runs(truth) && kubelet_runs && port(truth) > Reach::Nobody
        };
        let answers_only_tls = |truth: &Truth| {
            may_answer_tls(truth)
                && interval.reaches(truth, port)
                && !truth.agent
                && !facts.has_moved(node)
        };
        let tls_is_no_proof =
            |truth: &Truth| interval.agent_answers(truth) || !may_answer_tls(truth);
        let answers_within = RENEWAL + delays.api + delays.lag;
        let watches = facts.watches_since(node);
        let path_works = delays.are_bounded && sees_echoes;
        // The leader learns that a denial has ended only when it asks again.
        let last_try = interval.from.before(ASK_AGAIN_AFTER + TIMEOUT);
        let was_denied = self.settings.denies_node_requests(node, last_try);
        requests.are_accepted = !was_denied && !interval.always(node, answers_only_tls);
        requests.can_echo = path_works
            && watches.is_some_and(|since| since + answers_within <= interval.from)
            && self.settings.kubelet_lag(node, interval.from) <= LAG_MAX
            && self.settings.status_loop(node, interval.from).is_none()
            && !facts.loses_api_packets(node);
        requests.silence_counts = path_works
            && interval.always(node, tls_is_no_proof)
            && !facts.has_outlived_node_request(node);
        requests
    }
}
