//! What heartbeat requests and their echoes say about a node (ADR 39).
//!
//! An echo is a heartbeat. A missing echo is weaker than a missed Lease renewal, so it is measured
//! only up to the latest request that another kubelet echoed promptly.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use swimlet_protocol::{Moment, Zone};

use crate::assess::View;
use crate::constants::{
    API_SERVER_LOST_FOR, ECHO_FLOOR, ECHO_GAP_ELECTION, ECHO_GAP_MAX, ECHO_WITHIN, GRADED_WITHIN,
    HEARD_WITHIN, LEASE_READ_INTERVAL, LEASE_WATCHED_CAUTIOUS, NO_ECHO_ALONE, NO_ECHO_BREAKER,
    NO_ECHO_LONG, NO_ECHO_WEAK, SAMPLE_MIN,
};
use crate::request::{AgentPod, HeartbeatRequest, RequestStatus};
use crate::state::Node;
use crate::world::World;

/// One node's agent pod and the latest request made through it.
#[derive(Clone, Debug, Default)]
pub(crate) struct EchoTrack {
    pod: Option<AgentPod>,
    /// The latest patch that this aggregator sent.
    attempt: Option<Attempt>,
    /// When the watch showed the unanswered request, which an earlier leader may have made.
    pub(crate) open: Option<Moment>,
    /// The latest echo.
    pub(crate) echo: Option<Echo>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    at: Moment,
    /// The generation that the patch raises the pod to.
    generation: u64,
    failed: bool,
}

/// A kubelet's answer to a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Echo {
    /// When the request was sent, or first seen if another leader sent it.
    pub(crate) asked: Moment,
    pub(crate) seen: Moment,
}

/// Whether missing echoes can be trusted, across the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct EchoHealth {
    /// When the latest request was made that a kubelet echoed promptly.
    confirmed: Moment,
    /// The latest long stretch without a prompt echo, and the latest that an election explains.
    gaps: [Range<Moment>; 2],
    /// When this aggregator last became the leader.
    pub(crate) elected: Moment,
    /// Whether several reachable nodes leave their control requests unanswered.
    pub(crate) blocked: bool,
    /// When that was last certain. Every silence restarts there.
    pub(crate) doubted: Moment,
    /// The latest sign that an API server was lost.
    pub(crate) api_server_lost: Option<Moment>,
    /// When a suspect last echoed while this aggregator saw no majority.
    pub(crate) partitioned: Option<Moment>,
    samples: BTreeMap<Zone, Sample>,
}

/// The requests to one zone's suspects, which stand in for those that the rate limit postpones.
#[derive(Clone, Debug, Default)]
struct Sample {
    /// When the requests were sent that failed or are unanswered, in order.
    attempted: Vec<Moment>,
    /// When the unanswered ones were made, in order.
    unanswered: Vec<Moment>,
    /// When the latest case was opened whose kubelet has echoed since.
    alive: Option<Moment>,
}

impl EchoTrack {
    /// Takes in what the pod watch saw, and returns the echo if there is a new one.
    pub(crate) fn see(&mut self, now: Moment, pod: Option<AgentPod>) -> Option<Echo> {
        let before = self.pod.take();
        let before = before.filter(|old| pod.as_ref().is_some_and(|new| new.uid == old.uid));
        if before.is_none() {
            self.open = None;
            self.attempt = None;
        }
        self.pod = pod;
        let pod = self.pod.as_ref()?;
        let Some(observed) = pod.observed.filter(|_| pod.requested <= pod.generation) else {
            self.open = None;
            return None;
        };
        let raised_from = before.map_or(observed, |old| old.generation);
        if pod.requested > raised_from {
            self.open.get_or_insert(now);
        }
        let opened = self.open.take_if(|_| observed >= pod.requested)?;
        let ours = |attempt: &Attempt| attempt.generation == pod.requested;
        let sent = self.attempt.filter(ours).map(|attempt| attempt.at);
        self.echo = Some(Echo {
            asked: sent.unwrap_or(opened),
            seen: now,
        });
        self.echo
    }

    pub(crate) fn into_pod(self) -> Option<AgentPod> {
        self.pod
    }

    /// Whether the node has a pod whose kubelet reports `status.observedGeneration`.
    pub(crate) fn is_askable(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.observed.is_some())
    }

    /// When the latest request was sent or seen, whatever came of it.
    pub(crate) fn asked(&self) -> Option<Moment> {
        let echoed = self.echo.map(|echo| echo.asked);
        let sent = self.attempt.map(|attempt| attempt.at);
        sent.max(self.open).max(echoed)
    }

    pub(crate) fn echoed_since(&self, since: Moment) -> bool {
        self.echo.is_some_and(|echo| echo.asked >= since)
    }

    /// Lets a request that failed be repeated at once.
    pub(crate) fn forget_failure(&mut self) {
        self.attempt.take_if(|attempt| attempt.failed);
    }

    pub(crate) fn fail(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.failed = true;
        }
    }
}

impl Node {
    /// Records a new request and returns it.
    pub(crate) fn request_heartbeat(&mut self, now: Moment) -> Option<HeartbeatRequest> {
        let pod = self.requests.pod.as_ref()?;
        self.requests.attempt = Some(Attempt {
            at: now,
            generation: pod.generation.saturating_add(1),
            failed: false,
        });
        Some(HeartbeatRequest {
            node: self.seen.node.name.clone(),
            pod: pod.uid.clone(),
            generation: pod.generation,
        })
    }

    /// Since when a request has been unanswered. `None` if the kubelet has sent another heartbeat
    /// since, because it then runs and merely does not echo.
    pub(crate) fn unanswered_since(&self) -> Option<Moment> {
        let made = self.requests.open?;
        let moved = self.heartbeats.moved().unwrap_or(made);
        // A renewal may be older than the read that shows it, by up to the interval between reads.
        let polled = self.heartbeats.renewed() == Some(moved);
        let lag = ECHO_WITHIN + LEASE_READ_INTERVAL * u32::from(polled);
        // A request from before peers lost the node is no evidence for that loss. The case's own age
        // would not do: a new leader may open it later than its predecessor did.
        let case = self.suspicion.as_ref();
        let reached = case.and_then(|case| self.agent.heard.max(case.tls));
        (moved <= made + lag).then(|| made.max(moved).max(reached.unwrap_or(made)))
    }
}

impl EchoHealth {
    /// Notes an echo. A prompt one shows that requests worked when it was asked for.
    pub(crate) fn confirm(&mut self, echo: Echo) {
        if echo.seen.since(echo.asked) > ECHO_WITHIN {
            return;
        }
        if echo.asked.since(self.confirmed) > ECHO_GAP_MAX {
            let election = echo.asked.since(self.elected) <= ECHO_GAP_MAX;
            self.gaps[usize::from(election)] = self.confirmed..echo.asked;
        }
        self.confirmed = self.confirmed.max(echo.asked);
    }

    /// For how long requests are known to have worked since `since`. After a gap the count
    /// restarts, because the first kubelet to recover says nothing about the others.
    fn worked_for(&self, since: Moment) -> Duration {
        let gaps = self.gaps.iter().zip([ECHO_GAP_MAX, ECHO_GAP_ELECTION]);
        let breaks = gaps.filter(|(gap, most)| gap.end.since(gap.start.max(since)) > *most);
        let restart = breaks.map(|(gap, _)| gap.end).max();
        self.confirmed.since(restart.unwrap_or(since))
    }

    /// Collects each zone's sample from the open cases.
    pub(crate) fn take_samples(&mut self, world: &World) {
        self.samples.clear();
        for node in world.nodes.values() {
            let Some(case) = &node.suspicion else {
                continue;
            };
            let Some(asked) = node.requests.asked().filter(|at| *at >= case.opened) else {
                continue;
            };
            let sample = self.samples.entry(node.seen.zone.clone()).or_default();
            if node.requests.echoed_since(case.opened) {
                sample.alive = sample.alive.max(Some(case.opened));
            } else {
                sample.attempted.push(asked);
                sample.unanswered.extend(node.unanswered_since());
            }
        }
        for sample in self.samples.values_mut() {
            sample.attempted.sort_unstable();
            sample.unanswered.sort_unstable();
        }
    }

    /// For a suspect that was not asked, the time by which [`SAMPLE_MIN`] others of its zone were.
    /// `None` if any that failed with it has echoed.
    fn sampled(&self, node: &Node, times: fn(&Sample) -> &[Moment]) -> Option<Moment> {
        let opened = node.suspicion.as_ref()?.opened;
        let asked = node.requests.asked().is_some_and(|at| at >= opened);
        let sample = self.samples.get(&node.seen.zone)?;
        let alive = sample.alive.is_some_and(|at| at + GRADED_WITHIN >= opened);
        if asked || alive || !node.requests.is_askable() {
            return None;
        }
        let times = times(sample);
        let first = times.partition_point(|at| *at < opened);
        times.get(first + SAMPLE_MIN - 1).copied()
    }
}

impl View<'_> {
    /// For how long a request has been unanswered while other kubelets answered theirs.
    pub(crate) fn no_echo_for(&self, node: &Node) -> Duration {
        self.measured(node.unanswered_since())
    }

    fn measured(&self, since: Option<Moment>) -> Duration {
        let floor = self.echoes.doubted.max(self.resumed).max(self.api_floor);
        match since {
            Some(since) if !self.echoes.blocked => self.echoes.worked_for(since.max(floor)),
            _ => Duration::ZERO,
        }
    }

    /// Whether a missing echo, the node's own or its sample's, completes weak evidence.
    pub(crate) fn no_echo_confirms(&self, node: &Node) -> bool {
        let sampled = || self.echoes.sampled(node, |sample| &sample.unanswered);
        self.measured(node.unanswered_since().or_else(sampled)) >= NO_ECHO_WEAK
            && !self.awaits_renewal(node)
    }

    /// Whether the kubelet may have a deaf watch, and would soon show itself by renewing its Lease.
    fn awaits_renewal(&self, node: &Node) -> bool {
        let made = node.requests.open;
        let renewed = made.is_some() && node.heartbeats.renewed() > made;
        (renewed || (self.api_server_was_lost() && !node.control_plane))
            && node.heartbeats.renews_within(LEASE_WATCHED_CAUTIOUS)
            && node.heartbeats.silent_for(self.now) < LEASE_WATCHED_CAUTIOUS
    }

    /// Whether the echo has been missing for longer than a kubelet's watch can be deaf.
    pub(crate) fn no_echo_for_long(&self, node: &Node) -> bool {
        self.no_echo_for(node) >= NO_ECHO_LONG
    }

    /// Whether a missing echo exempts the node from the circuit breakers. In a minority partition it
    /// is the only evidence, and control requests do not reveal a single deaf watch.
    pub(crate) fn no_echo_lifts_breakers(&self, node: &Node) -> bool {
        let partitioned = self.echoes.partitioned;
        let needed = if partitioned.is_some_and(|at| self.now.since(at) <= HEARD_WITHIN) {
            NO_ECHO_LONG
        } else {
            NO_ECHO_BREAKER
        };
        !self.api_server_was_lost() && self.no_echo_for(node) >= needed
    }

    /// Whether a missing echo suffices without witnesses. The shorter wait needs a second sign: an
    /// agent that was heard and fell silent, or a mostly reachable cluster whose control requests
    /// would reveal deaf watches.
    pub(crate) fn no_echo_suffices(&self, node: &Node) -> bool {
        let reachable = self.census.seen.alive as usize * 2 > self.world.nodes.len();
        let quick = (reachable || node.agent.heard.is_some()) && !self.api_server_was_lost();
        self.no_echo_for(node) >= if quick { NO_ECHO_ALONE } else { NO_ECHO_LONG }
    }

    fn api_server_was_lost(&self) -> bool {
        let lost = self.echoes.api_server_lost;
        lost.is_some_and(|at| self.now.since(at) < API_SERVER_LOST_FOR)
    }

    /// Whether the kubelet has not yet had its chance to refute a silence that began at `began`.
    pub(crate) fn awaits_echo(&self, node: &Node, began: Moment) -> bool {
        let track = &node.requests;
        let attempt = track.attempt.filter(|attempt| attempt.at > began);
        let failed = attempt.is_some_and(|attempt| attempt.failed);
        if !track.is_askable() || failed || node.heartbeats.silent_long(self.now) {
            return false;
        }
        let sampled = || self.echoes.sampled(node, |sample| &sample.attempted);
        // The echo reaches the watch as late as the request did.
        let asked = attempt.map(|attempt| attempt.at).max(track.open);
        let asked = asked.or_else(sampled);
        asked.is_none_or(|at| self.now.since(at) < ECHO_FLOOR)
    }

    pub(crate) fn request_status(&self, node: &Node) -> RequestStatus {
        let track = &node.requests;
        let unechoed = |attempt: &Attempt| !track.echoed_since(attempt.at);
        match (&track.pod, track.open, track.attempt.filter(unechoed)) {
            (None, ..) => RequestStatus::NoPod,
            _ if !track.is_askable() => RequestStatus::Unsupported,
            (_, Some(at), _) => RequestStatus::Unanswered {
                at,
                counts: self.no_echo_confirms(node),
            },
            (
                _,
                _,
                Some(Attempt {
                    at, failed: true, ..
                }),
            ) => RequestStatus::Failed { at },
            (_, _, Some(Attempt { at, .. })) => RequestStatus::Sent { at },
            (_, None, None) => track.echo.map_or(RequestStatus::NotRequested, |echo| {
                RequestStatus::Answered {
                    at: echo.asked,
                    echoed: echo.seen,
                }
            }),
        }
    }
}
