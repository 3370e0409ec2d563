//! Whether missing echoes can be trusted (ADR 39).
//!
//! A missing echo is weaker than a missed Lease renewal, so it is measured only up to the latest
//! request that another kubelet echoed, and counts only once it is twice as old as the slowest
//! recent echo took.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use swimlet_protocol::{Moment, Zone};

use crate::constants::{
    API_SERVER_LOST_FOR, ECHO_GAP_ELECTION, ECHO_GAP_MAX, ECHO_WITHIN, HEARD_WITHIN,
    MASS_FAILURE_WITHIN, REQUEST_BURST, SAMPLE_MIN,
};
use crate::evidence::echo::Echo;
use crate::evidence::nodes::Nodes;
use crate::evidence::recent_echoes::RecentEchoes;
use crate::evidence::state::Node;
use crate::evidence::world::is_many;
use crate::time::Happened;

/// Whether missing echoes can be trusted, across the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct EchoHealth {
    /// When the latest request was made that a kubelet echoed.
    confirmed_at: Moment,
    /// When echoes last arrived. A prompt one counts at the time of its request.
    worked_at: Moment,
    /// How long the latest echo took, if it was slow. The next may take as long.
    latest_delay: Duration,
    /// The recent echoes that took longer than [`ECHO_WITHIN`].
    slow: RecentEchoes,
    /// The echoes through Nodes. The other times here are those of the pods.
    pub(crate) through_node: RecentEchoes,
    /// The latest long stretch without an echo, and the latest that an election explains.
    gaps: [Range<Moment>; 2],
    /// When this aggregator last became the leader.
    elected_at: Moment,
    /// Whether several reachable nodes leave their control requests unanswered.
    blocked: bool,
    /// Whether a control request through a Node could not be written, no other is pending, and few suspects have a
    /// pending request.
    node_controls_fail: bool,
    /// The short waits count no earlier time: echoes were blocked, or this aggregator did not lead.
    trusted_from: Moment,
    /// The latest sign that an API server was lost.
    api_server_lost_at: Option<Moment>,
    /// Whether peers miss a control plane node that has not echoed yet. Its API server may be lost.
    control_plane_missed: bool,
    /// When a suspect last echoed while this aggregator saw no majority.
    partitioned_at: Option<Moment>,
    /// When a suspect last echoed.
    suspect_echoed_at: Option<Moment>,
    samples: BTreeMap<Zone, Sample>,
}

/// The requests to one zone's suspects. They represent the suspects whose request the rate limit
/// has postponed.
#[derive(Clone, Debug, Default)]
struct Sample {
    /// When the requests through pods were made whose echo is overdue, in order.
    unanswered: Vec<Moment>,
    /// When the open requests through Nodes were made, in order.
    open_through_node: Vec<Moment>,
    /// The latest time at which a node became suspected whose kubelet has echoed since.
    live_suspicion_opened_at: Option<Moment>,
}

impl EchoHealth {
    /// Records an echo through any node's pod, which shows that heartbeat requests worked when it was asked for. Other
    /// kubelets' missing echoes count only up to that time. It also notes a slow echo, which lengthens their waits, and
    /// a gap before this one, which restarts them.
    pub(crate) fn confirm(&mut self, echo: Echo) {
        let worked_at = echo.asked_at.max(echo.seen_at.before(ECHO_WITHIN));
        if !self.worked_recently(worked_at) {
            let election = worked_at.since(self.elected_at) <= ECHO_GAP_MAX;
            self.gaps[usize::from(election)] = self.worked_at..worked_at;
        }
        self.worked_at = self.worked_at.max(worked_at);
        self.confirmed_at = self.confirmed_at.max(echo.asked_at);
        self.latest_delay = Duration::ZERO;
        if echo.took() > ECHO_WITHIN {
            self.latest_delay = echo.took();
            self.slow.record(echo);
        }
    }

    /// Forgets old echoes on both routes, so that an API server that was slow earlier no longer lengthens the kubelets'
    /// waits.
    pub(crate) fn expire(&mut self, now: Moment) {
        self.slow.expire(now);
        self.through_node.expire(now);
    }

    /// Whether echoes from any kubelet keep arriving, as fast or as slowly as the latest did. If they have stopped, the
    /// control plane may be at fault, and a heartbeat request cannot tell a live kubelet from a dead one.
    pub(crate) fn worked_recently(&self, now: Moment) -> bool {
        now.since(self.worked_at) <= ECHO_GAP_MAX + self.latest_delay
    }

    /// How long the slowest recent echo through a pod took; zero if all were prompt. Every kubelet gets twice that time
    /// to echo, so that a slow API server marks no live node.
    pub(crate) fn slowest(&self, now: Moment) -> Duration {
        let latest = self.worked_recently(now).then_some(self.latest_delay);
        self.slow.slowest().max(latest.unwrap_or_default())
    }

    /// Whether a heartbeat request from `since` is twice as old as the slowest recent echo took. Only then is its
    /// missing echo evidence, because a slow API server no longer explains it.
    pub(crate) fn outlasts_slow_echoes(&self, now: Moment, since: Moment) -> bool {
        now.since(since) >= 2 * self.slowest(now)
    }

    /// Whether the node's heartbeat request has not failed, and its echo could not have arrived yet, given how slow
    /// other echoes are. A mark waits meanwhile, to give the kubelet its chance to object.
    pub(crate) fn is_in_transit(&self, now: Moment, node: &Node) -> bool {
        let is_young = |since| !self.outlasts_slow_echoes(now, since);
        node.requests.is_in_transit(now) || node.requests.open_since().is_some_and(is_young)
    }

    /// Whether echoes have paused although a control request was sent at `asked`, and the pause is still short. A
    /// longer one would restart every suspect's wait and delay its mark, so the leader then sends several control
    /// requests at once.
    pub(crate) fn gap_is_near(&self, now: Moment, asked: Moment) -> bool {
        asked > self.confirmed_at
            && now.since(self.worked_at) > ECHO_WITHIN + self.latest_delay
            && self.worked_recently(now)
    }

    /// Records that this aggregator became the leader. No control requests are sent during an election, so a longer gap
    /// in the echoes is tolerated there before the suspects' waits restart.
    pub(crate) fn note_election(&mut self, now: Moment) {
        self.elected_at = now;
    }

    /// Records that a node which peers cannot reach has shown life through the API server. Other suspects may then be
    /// alive too, so they can get longer waits. Without `sees_majority`, it also shows that this aggregator is in a
    /// partition.
    pub(crate) fn note_live_suspect(&mut self, now: Moment, sees_majority: bool) {
        self.suspect_echoed_at = Some(now);
        if !sees_majority {
            self.partitioned_at = Some(now);
        }
    }

    /// Whether an API server was just lost, or may have been, and some suspects have echoed. The others then probably
    /// live too, and see no heartbeat request because their watch is stalled. So evidence against them is weak, and
    /// they get the longest wait.
    pub(crate) fn stalled_watches_are_likely(&self, now: Moment) -> bool {
        (self.api_server_was_lost(now) || self.control_plane_missed)
            && self.suspect_echoed_at.is_younger(now, API_SERVER_LOST_FOR)
    }

    /// Whether an unreachable node has recently echoed while this aggregator saw no majority. The missing nodes are
    /// then cut off rather than dead, so kubelets get longer waits, and the leader may step down.
    pub(crate) fn is_partitioned(&self, now: Moment) -> bool {
        self.partitioned_at.is_within(now, HEARD_WITHIN)
    }

    /// Records whether several healthy nodes leave their control requests unanswered. A suspect's watch may then be
    /// stalled too, so only a wait that outlasts such a stall can make its kubelet silent.
    pub(crate) fn set_blocked(&mut self, blocked: bool) {
        self.blocked = blocked;
    }

    /// Whether control requests through Nodes cannot be written. The silent-host rule then does not wait for one to be
    /// answered, or it would never mark a mass failure.
    pub(crate) const fn node_controls_fail(&self) -> bool {
        self.node_controls_fail
    }

    /// Updates whether control requests through Nodes cannot be written: one to an unsuspected node was denied, and
    /// none is pending. The silent-host rule then stops waiting for their answer.
    ///
    /// That does not apply while many nodes leave accepted requests unanswered: what fails the control requests may
    /// also block those echoes.
    pub(crate) fn check_node_controls(&mut self, now: Moment, nodes: &Nodes) {
        let reachable = || nodes.values().filter(|node| node.suspicion.is_none());
        let is_pending = |node: &&Node| node.node_requests.pending_since().is_some();
        self.node_controls_fail = reachable().any(|node| node.node_requests.is_denied(now))
            && !reachable().any(|node| is_pending(&node))
            && !is_many(nodes.values().filter(is_pending).count(), nodes.len());
    }

    /// Makes missing echoes from before `now` count for nothing in the waits that are too short to outlast a stalled
    /// watch. Control requests did not show that echoes worked in that time.
    pub(crate) fn restart_silences(&mut self, now: Moment) {
        self.trusted_from = self.trusted_from.max(now);
    }

    /// Restarts the shorter waits for echoes when the leader steps down, from the end of the coming election. It may
    /// lead again, and its time without control requests must not make a kubelet count as silent.
    pub(crate) fn note_step_down(&mut self, now: Moment) {
        self.restart_silences(now + ECHO_GAP_ELECTION);
    }

    /// Records a sign that an API server was lost at `at`. Kubelets that used it may see no heartbeat request for up to
    /// 45 s, so they get longer waits.
    pub(crate) fn lose_api_server(&mut self, at: Moment) {
        self.api_server_lost_at = Some(self.api_server_lost_at.at_least(at));
    }

    pub(crate) const fn api_server_lost_at(&self) -> Option<Moment> {
        self.api_server_lost_at
    }

    /// Whether an API server was lost so recently that a live kubelet's watch may still be stalled, and hide a
    /// heartbeat request from it.
    pub(crate) fn api_server_was_lost(&self, now: Moment) -> bool {
        self.api_server_lost_at.is_younger(now, API_SERVER_LOST_FOR)
    }

    /// Assumes that an API server was lost if a control plane node is silent and does not echo, and notes the
    /// possibility as soon as peers miss one. Other kubelets' watches may then be stalled, so they get longer waits
    /// before they are marked.
    pub(crate) fn check_control_plane(&mut self, now: Moment, nodes: &Nodes) {
        let nodes = || nodes.values().filter(|node| node.control_plane);
        // A partition can delay that finding until after other suspects would have been marked.
        self.control_plane_missed = nodes().any(|node| {
            let opened = node.suspected_at();
            let is_new = |at| now.since(at) < API_SERVER_LOST_FOR;
            node.is_missed() && opened.is_some_and(|at| is_new(at) && !node.echoed_since(at))
        });
        let lost = nodes().filter_map(|node| api_server_lost_since(now, node));
        if let Some(at) = lost.max() {
            self.lose_api_server(at);
        }
    }

    /// Assumes that an API server was lost when a control plane Node is deleted, so that kubelets with a stalled watch
    /// get longer waits. No peer would miss a deleted node.
    ///
    /// A recent loss of that node keeps its time. With a later one, nodes that outlived the server would seem to have
    /// failed with it, and lose their wait.
    pub(crate) fn delete_control_plane_node(&mut self, now: Moment, node: &Node) {
        let recent_loss =
            api_server_lost_since(now, node).filter(|at| now.since(*at) < API_SERVER_LOST_FOR);
        self.lose_api_server(recent_loss.unwrap_or(now));
    }

    /// For how long after `since` a missing echo counts towards the waits that are too short to outlast a stalled
    /// watch. It is the time in which other kubelets echoed, but zero while several healthy nodes leave control
    /// requests unanswered, and it restarts after that.
    pub(crate) fn trusted_for(&self, since: Moment) -> Duration {
        if self.blocked {
            return Duration::ZERO;
        }
        self.worked_for(since.max(self.trusted_from))
    }

    /// For how long after `since` other kubelets' echoes show that heartbeat requests worked. A missing echo counts
    /// only for that time, so that a broken control plane marks no live node. After a gap in the echoes the count
    /// restarts, because the first kubelet to recover says nothing about the others.
    pub(crate) fn worked_for(&self, since: Moment) -> Duration {
        let gaps = self.gaps.iter().zip([ECHO_GAP_MAX, ECHO_GAP_ELECTION]);
        // While echoes stay as slow as the first after a gap, that was their delay and no stall.
        let breaks = gaps
            .filter(|(gap, most)| gap.end.since(gap.start.max(since)) > *most + self.latest_delay);
        let restart = breaks.map(|(gap, _)| gap.end).max();
        self.confirmed_at.since(restart.unwrap_or(since))
    }

    /// Collects each zone's sample: when those of its suspects were asked that have not echoed, and whether any has. In
    /// a mass failure the rate limit postpones most heartbeat requests, and the sample lets the other nodes be marked
    /// without waiting for their own.
    pub(crate) fn take_samples(&mut self, now: Moment, nodes: &Nodes) {
        let mut samples = BTreeMap::<Zone, Sample>::new();
        for node in nodes.values() {
            let Some(opened) = node.suspected_at() else {
                continue;
            };
            let through_pod = node.requests.asked_at() >= Some(opened);
            if !through_pod && node.node_requests.asked_at() < Some(opened) {
                continue;
            }
            let sample = samples.entry(node.seen.zone.clone()).or_default();
            if node.echoed_since(opened) {
                sample.live_suspicion_opened_at =
                    Some(sample.live_suspicion_opened_at.at_least(opened));
                continue;
            }
            if through_pod && node.requests.must_echo() && !self.is_in_transit(now, node) {
                sample.unanswered.extend(node.unanswered_since());
            }
            sample.open_through_node.extend(node.node_request_since());
        }
        for sample in samples.values_mut() {
            sample.unanswered.sort_unstable();
            sample.open_through_node.sort_unstable();
        }
        self.samples = samples;
    }

    /// Discards the zones' samples of unanswered pod requests until [`REQUEST_BURST`] suspects have been asked. The
    /// rate limit allows that many at once, so a slow API server must not get one of them marked on others' silence
    /// before its own kubelet was asked.
    pub(crate) fn await_burst(&mut self, nodes: &Nodes) {
        let was_asked = |node: &&Node| {
            node.suspicion.is_some() && node.requests.asked_at() >= node.suspected_at()
        };
        if nodes.values().filter(was_asked).count() < REQUEST_BURST as usize {
            self.samples
                .values_mut()
                .for_each(|sample| sample.unanswered.clear());
        }
    }

    /// For a suspect whose pod was not asked, since when [`SAMPLE_MIN`] others of its zone have left heartbeat requests
    /// unanswered that a live kubelet would echo. That replaces its own request, so that the rate limit does not delay
    /// the marks of a lost zone.
    pub(crate) fn sample_unanswered(&self, node: &Node) -> Option<Moment> {
        let since = self.sample_since(node, node.requests.asked_at(), |sample| &sample.unanswered);
        since.filter(|_| node.requests.must_echo())
    }

    /// Whether enough other suspects of the node's zone have left pod requests unanswered to represent it, even if it
    /// has been asked itself. A decision that rests on that sample then stands while its own request is under way.
    pub(crate) fn has_sample_for(&self, node: &Node) -> bool {
        let since = self.sample_since(node, None, |sample| &sample.unanswered);
        since.is_some() && node.requests.must_echo()
    }

    /// For a suspect that was not asked through its Node, since when [`SAMPLE_MIN`] others of its zone have left such
    /// requests unanswered. That replaces its own request, so that the rate limit does not delay the marks of a lost
    /// zone.
    pub(crate) fn node_sample_unanswered(&self, node: &Node) -> Option<Moment> {
        let asked_at = node.node_requests.asked_at();
        self.sample_since(node, asked_at, |sample| &sample.open_through_node)
    }

    /// The time of the [`SAMPLE_MIN`]th unanswered request in the node's zone since its suspicion opened, from which
    /// those requests replace its own. `times` selects the route.
    ///
    /// `None` if the node was asked itself, by `asked_at`, or if a suspect that failed with it has echoed, because it
    /// may then be alive too.
    fn sample_since(
        &self,
        node: &Node,
        asked_at: Option<Moment>,
        times: fn(&Sample) -> &Vec<Moment>,
    ) -> Option<Moment> {
        let opened = node.suspected_at()?;
        let sample = self.samples.get(&node.seen.zone)?;
        let alive = sample
            .live_suspicion_opened_at
            .is_within(opened, MASS_FAILURE_WITHIN);
        if asked_at >= Some(opened) || alive {
            return None;
        }
        let first = times(sample).partition_point(|at| *at < opened);
        times(sample).get(first + SAMPLE_MIN - 1).copied()
    }
}

/// Since when a control plane node has been silent to its peers without echoing. Its API server is assumed lost from
/// then, which can stall other kubelets' watches and so lengthens their waits.
fn api_server_lost_since(now: Moment, node: &Node) -> Option<Moment> {
    let confirmed = node
        .confirmed_at()
        .filter(|at| now.since(*at) > ECHO_WITHIN)?;
    let since = node.unanswered_since().at_least(confirmed);
    let opened = node.suspected_at()?;
    let overdue = node.pod_request_since().is_some() && now.since(since) > ECHO_WITHIN;
    (overdue || !node.echoed_since(opened)).then_some(since)
}

#[cfg(test)]
mod tests;
