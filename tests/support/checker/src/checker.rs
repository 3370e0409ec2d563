//! The three rules.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::report::{Bounds, Exemption, Failure, Rule, Tally, Violation};
use crate::shared_cause::SharedCause;
use crate::truth::{Cluster, Held, Kubelet, Node, NodeRequests};
use crate::{GRACE, MARKED_WITHIN, MARKED_WITHIN_OVERLAP, RENEWAL};

/// A failure that begins within this time of another fault's end counts as overlapping with it.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(60);

/// The time for which a kubelet with a deaf watch may leave a request through its Node unanswered.
const DEAF_FOR: Duration = Duration::from_secs(45);

/// Checks one history. Times count from any fixed moment, and must not go backwards.
#[derive(Clone, Debug, Default)]
pub struct Checker {
    /// The time of the latest observation.
    now: Duration,
    nodes: Vec<History>,
    api_server_lost: Option<Duration>,
    has_slow_leases: bool,
    shared_cause: SharedCause,
    /// When each fault of the history was last in effect, by its ID.
    faults: BTreeMap<u64, Duration>,
    failures: Vec<Failure>,
    tally: Tally,
    bounds: Bounds,
}

/// What the rules need of one node's past.
#[derive(Clone, Debug, Default)]
struct History {
    /// Since when the kubelet has been able to renew without a break.
    able_since: Option<Duration>,
    /// The end of the last stretch in which it was able for a whole [`RENEWAL`].
    last_renewal: Option<Duration>,
    /// Since when the host has answered without a break.
    answers_since: Option<Duration>,
    /// Since when the node has lacked its peers without a break.
    lost_peers: Option<Duration>,
    /// See [`Checker::set_requests_refused`].
    are_requests_refused: bool,
    /// See [`Checker::set_node_requests`].
    through_node: NodeRequests,
    /// See [`Checker::set_kubelet`].
    kubelet: Kubelet,
    /// See [`Checker::set_extra_time`].
    extra_time: Duration,
    /// When its kubelet last worked while no detector could know that.
    looked_dead: Option<Duration>,
    /// Whether it is open if the kubelet could renew in the latest interval.
    is_intermittent: bool,
    /// When it last echoed while it was cut off from the leader's side, alone or in a group.
    echoed_as_suspect: Option<Duration>,
    /// Whether its kubelet has announced a shutdown.
    is_shutting_down: bool,
    /// See [`Checker::set_pods_reverted`].
    are_pods_reverted: bool,
    outage: Option<Outage>,
}

/// A stretch in which a kubelet cannot renew.
#[derive(Clone, Copy, Debug)]
struct Outage {
    began: Duration,
    /// The latest exemption, and when it last applied. The deadline counts from then.
    stopped: Option<(Exemption, Duration)>,
    /// The most that was added to the deadline during it.
    extra_time: Duration,
    /// Whether the outage is in the tally.
    counted: bool,
    /// Whether it was marked or reported as a violation.
    closed: bool,
}

impl Checker {
    /// Takes in the truth since the previous observation, and returns the failures that are overdue.
    pub fn observe(&mut self, now: Duration, cluster: &Cluster) -> Vec<Violation> {
        let before = std::mem::replace(&mut self.now, now);
        self.nodes
            .resize_with(cluster.nodes.len(), History::default);
        if cluster.api_server_lost {
            self.api_server_lost = Some(before);
        }
        let routes = self.nodes.iter().map(|history| history.through_node);
        self.shared_cause.observe(now, cluster, routes);
        let mut violations = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            self.nodes[index].record(before, now, node, self.has_slow_leases);
            let has_shut_down = self.nodes[index].has_shut_down(node);
            let History {
                through_node,
                kubelet,
                outage,
                ..
            } = self.nodes[index];
            let lasted = outage.map_or(Duration::ZERO, |outage| now.saturating_sub(outage.began));
            let shared_cause = self
                .shared_cause
                .excuses(node, through_node, kubelet, lasted);
            let exemption = clock_stops(cluster, node, through_node, shared_cause).filter(|why| {
                !has_shut_down || matches!(why, Exemption::Paused | Exemption::NoWriter)
            });
            violations.extend(self.not_later(index, node, exemption));
        }
        violations
    }

    /// Records that a fault is in effect, anywhere in the cluster. Call it before each observation,
    /// with an ID of its own for each fault. Without these calls, every failure is a single fault.
    pub fn fault_in_effect(&mut self, now: Duration, id: u64) {
        self.faults.insert(id, now);
    }

    /// Sets whether a node's kubelet has announced a graceful shutdown in its latest status report.
    /// Once its host is visibly silent, the node must be marked, although it has no agent pod left
    /// and cannot be asked.
    pub fn set_shutting_down(&mut self, node: usize, is_shutting_down: bool) {
        if let Some(history) = self.nodes.get_mut(node) {
            history.is_shutting_down = is_shutting_down;
        }
    }

    /// Sets whether a kubelet has returned to Ready pods, and left its Node Unknown. The node then counts as
    /// unmarked, so [`Rule::NotLater`] applies to its next failure.
    pub fn set_pods_reverted(&mut self, node: usize, are_reverted: bool) {
        if let Some(history) = self.nodes.get_mut(node) {
            history.are_pods_reverted = are_reverted;
        }
    }

    /// Sets whether no heartbeat request can go through a node's pod: admission denies it, the
    /// kubelet is too old, or no agent pod runs. A missing echo then excuses no mark.
    pub fn set_requests_refused(&mut self, node: usize, are_refused: bool) {
        if let Some(history) = self.nodes.get_mut(node) {
            history.are_requests_refused = are_refused;
        }
    }

    /// Sets what holds for heartbeat requests through a Node's status.
    pub fn set_node_requests(&mut self, node: usize, requests: NodeRequests) {
        if let Some(history) = self.nodes.get_mut(node) {
            history.through_node = requests;
        }
    }

    /// Sets the state of a node's kubelet. A shared cause excuses fewer failures of one that is down.
    pub fn set_kubelet(&mut self, node: usize, kubelet: Kubelet) {
        if let Some(history) = self.nodes.get_mut(node) {
            history.kubelet = kubelet;
        }
    }

    /// Sets how much later than by [`Rule::NotLater`] a node may be marked, because of its mark delay or
    /// because the aggregators have less CPU than the manual requires. The other rules do not change.
    pub fn set_extra_time(&mut self, node: usize, extra_time: Duration) {
        if let Some(history) = self.nodes.get_mut(node) {
            history.extra_time = extra_time;
        }
    }

    /// Sets how long Kubernetes alone leaves a failed node Ready, if that is longer than by default. A node that
    /// is marked during a shared cause counts towards it for that long.
    pub const fn set_in_tree_grace(&mut self, grace: Duration) {
        self.shared_cause.in_tree_grace = grace;
    }

    /// Sets whether kubelets renew too rarely to show their life within [`GRACE`]. A node without peers
    /// whose requests are refused by both routes may then be marked after that time.
    pub const fn set_slow_leases(&mut self, are_slow: bool) {
        self.has_slow_leases = are_slow;
    }

    /// Checks a mark that swimlet made at the time of the latest observation.
    pub fn mark(&mut self, node: usize) -> Vec<Violation> {
        let Some(history) = self.nodes.get(node).cloned() else {
            return Vec::new();
        };
        let wrong = self.not_wrong(node, &history);
        let hasty = self.not_hasty(node, &history);
        wrong.into_iter().chain(hasty).collect()
    }

    /// Checks a mark of replicas on a host whose agent and kubelet have hung for [`crate::HUNG_FOR`]. That
    /// mark alone is not hasty.
    pub fn mark_hung_host(&mut self, node: usize) -> Vec<Violation> {
        let history = self.nodes.get(node).cloned();
        Vec::from_iter(history.and_then(|history| self.not_wrong(node, &history)))
    }

    /// Returns whether a mark at the time of the latest observation would violate [`Rule::NotWrong`].
    #[must_use]
    pub fn would_be_wrong(&self, node: usize) -> bool {
        let is_live = |history: &History| history.last_renewal == Some(self.now);
        self.nodes.get(node).is_some_and(is_live) && !self.looks_dead(node)
    }

    /// Returns whether [`Exemption::NoPeersAndNoEcho`] applies to a mark at the time of the latest observation.
    #[must_use]
    pub fn looks_dead(&self, node: usize) -> bool {
        let looked_dead = self.nodes.get(node).and_then(|history| history.looked_dead);
        self.is_within(looked_dead, RENEWAL) && !self.others_echo(node)
    }

    /// Returns the failed nodes that must still be marked, and whose deadline has not passed. A history that
    /// ends now says nothing about them.
    pub fn awaited_marks(&self) -> impl Iterator<Item = usize> {
        let is_exempt = |outage: Outage| outage.stopped.is_some_and(|(_, at)| at == self.now);
        let nodes = self.nodes.iter().enumerate();
        nodes.filter_map(move |(index, history)| {
            let outage = history.outage?;
            (!outage.closed && !is_exempt(outage)).then_some(index)
        })
    }

    /// Returns how many failures and marks were held to each rule, and how many were exempt.
    #[must_use]
    pub const fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Returns how many failures were held to each bound of [`Rule::NotLater`].
    #[must_use]
    pub const fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Returns the failures that ended in an Unknown, in that order.
    #[must_use]
    pub fn failures(&self) -> &[Failure] {
        &self.failures
    }

    fn not_later(
        &mut self,
        index: usize,
        node: &Node,
        exemption: Option<Exemption>,
    ) -> Option<Violation> {
        let (now, extra_time) = (self.now, self.nodes[index].extra_time);
        let is_marked = self.nodes[index].is_marked(node);
        let outage = self.nodes[index].outage.as_mut().filter(|it| !it.closed)?;
        outage.extra_time = outage.extra_time.max(extra_time);
        let lasted = now.saturating_sub(outage.began);
        outage.stopped = exemption.map(|why| (why, now)).or(outage.stopped);
        let since = outage.stopped.map_or(outage.began, |(_, at)| at);
        let overlaps = |until: &&Duration| **until + FOLLOWS_WITHIN >= outage.began;
        // One of them is the failure itself.
        let bound = if self.faults.values().filter(overlaps).count() > 1 {
            MARKED_WITHIN_OVERLAP
        } else {
            MARKED_WITHIN
        };
        let deadline = bound + outage.extra_time;
        let overdue = !is_marked && now.saturating_sub(since) > deadline;
        let late = lasted > deadline;
        if (is_marked || late) && !std::mem::replace(&mut outage.counted, true) {
            let excuse = outage.stopped.filter(|_| late).map(|(why, _)| why);
            self.tally.not_later.record(excuse);
            if excuse.is_none() {
                self.bounds.record(bound, lasted);
            }
        }
        outage.closed = is_marked || overdue;
        if is_marked {
            self.failures.push(Failure {
                node: index,
                began: outage.began,
                took: lasted,
            });
        }
        overdue.then(|| Violation {
            rule: Rule::NotLater,
            text: format!(
                "the kubelet of node {index} has been unable to renew a Lease for {lasted:?}, and \
                 the node is not marked"
            ),
        })
    }

    fn not_wrong(&mut self, node: usize, history: &History) -> Option<Violation> {
        let is_live = history.last_renewal == Some(self.now);
        let exempt = (is_live || history.is_intermittent) && self.looks_dead(node);
        self.tally
            .not_wrong
            .record(exempt.then_some(Exemption::NoPeersAndNoEcho));
        (is_live && !exempt).then(|| Violation {
            rule: Rule::NotWrong,
            text: format!("node {node} was marked, although its kubelet could renew a Lease"),
        })
    }

    fn not_hasty(&mut self, node: usize, history: &History) -> Option<Violation> {
        let answered_for = self.now.saturating_sub(history.answers_since?);
        let failed_for = self.now.saturating_sub(history.last_renewal?);
        if answered_for < RENEWAL || failed_for.is_zero() {
            return None;
        }
        let early = failed_for < GRACE;
        // It would have been marked at this moment even if its kubelet had not failed.
        let exempt = early && self.is_within(history.looked_dead, GRACE);
        self.tally
            .not_hasty
            .record(exempt.then_some(Exemption::NoPeersAndNoEcho));
        (early && !exempt).then(|| Violation {
            rule: Rule::NotHasty,
            text: format!(
                "node {node} still answers its peers, and was marked {failed_for:?} after its \
                 kubelet could last renew a Lease"
            ),
        })
    }

    /// Whether an API server was just lost and another suspect has echoed since. That shows a
    /// partition, in which a missing echo is probably a deaf watch.
    fn others_echo(&self, node: usize) -> bool {
        let others = self.nodes.iter().enumerate().filter(|(it, _)| *it != node);
        let mut echoes = others.filter_map(|(_, history)| history.echoed_as_suspect);
        self.is_within(self.api_server_lost, GRACE)
            && echoes.any(|at| Some(at) >= self.api_server_lost)
    }

    fn is_within(&self, at: Option<Duration>, window: Duration) -> bool {
        at.is_some_and(|at| self.now.saturating_sub(at) < window)
    }
}

impl History {
    const fn is_marked(&self, node: &Node) -> bool {
        node.is_unknown && !self.are_pods_reverted
    }

    fn has_shut_down(&self, node: &Node) -> bool {
        self.is_shutting_down && node.answers == Held::Never && node.fails_visibly
    }

    fn record(&mut self, before: Duration, now: Duration, node: &Node, has_slow_leases: bool) {
        let since =
            |known: Option<Duration>, held| (held == Held::Always).then(|| known.unwrap_or(before));
        self.able_since = since(self.able_since, node.can_renew);
        self.answers_since = since(self.answers_since, node.answers);
        if self
            .able_since
            .is_some_and(|since| now.saturating_sub(since) >= RENEWAL)
        {
            self.last_renewal = Some(now);
        }
        self.is_intermittent = node.can_renew == Held::Sometimes;
        // An open kubelet port still vouches for a node that cannot be asked.
        let is_asked = node.can_be_asked || self.through_node.are_accepted;
        let lacks_peers = !node.has_peers && (node.answers != Held::Always || is_asked);
        self.lost_peers = lacks_peers.then(|| self.lost_peers.unwrap_or(before));
        let lost_for = now.saturating_sub(self.lost_peers.unwrap_or(now));
        let had_last_chance = if self.through_node.are_accepted {
            !self.through_node.can_echo && lost_for >= DEAF_FOR
        } else {
            has_slow_leases && lost_for >= GRACE
        };
        let had_its_chance = !self.are_requests_refused || self.is_shutting_down || had_last_chance;
        if lacks_peers && had_its_chance && !node.can_echo && node.can_renew != Held::Never {
            self.looked_dead = Some(now);
        }
        if node.echoed && !node.has_peers && node.answers != Held::Always {
            self.echoed_as_suspect = Some(before);
        }
        let is_covered = node.exists && (node.has_agent_pod || self.has_shut_down(node));
        if node.can_renew != Held::Never || !is_covered {
            self.outage = None;
        } else if !self.is_marked(node) {
            self.outage.get_or_insert(Outage {
                began: before,
                stopped: None,
                extra_time: Duration::ZERO,
                counted: false,
                closed: false,
            });
        }
    }
}

/// The reason that a failure need not be marked now, if there is one.
fn clock_stops(
    cluster: &Cluster,
    node: &Node,
    through_node: NodeRequests,
    shared_cause: bool,
) -> Option<Exemption> {
    let exemptions = [
        (cluster.paused || node.on_hold, Exemption::Paused),
        (!cluster.can_write, Exemption::NoWriter),
        (shared_cause, Exemption::SharedCause),
        (node.must_keep_lease, Exemption::KeepsLease),
        (
            !node.can_be_asked && !through_node.silence_counts && !node.fails_visibly,
            Exemption::CannotBeAsked,
        ),
    ];
    let mut exemptions = exemptions.into_iter();
    exemptions.find_map(|(applies, why)| applies.then_some(why))
}
