//! One node's heartbeat requests and their echoes (ADR 39). An echo is a heartbeat.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use crate::constants::{ECHO_FLOOR, ECHO_GAP_MAX, HEARD_WITHIN};
use crate::interface::request::{AgentPod, HeartbeatRequest, RequestStatus};
use crate::time::latest;

/// One node's agent pod and the latest request made through it.
#[derive(Clone, Debug, Default)]
pub(crate) struct EchoTrack {
    pod: Option<AgentPod>,
    /// Since when the node has had a pod.
    pod_since: Moment,
    container: Container,
    /// The latest patch that this aggregator sent.
    attempt: Option<Attempt>,
    /// When the watch showed the unanswered request, which an earlier leader may have made.
    open_since: Option<Moment>,
    /// When the first request failed that no echo has followed.
    denied_since: Option<Moment>,
    /// An accepted request that the watch has not shown. Later requests then fail only because the
    /// watch is behind.
    unseen: Option<Attempt>,
    /// How long the watch took to show the open request.
    lag: Duration,
    /// The latest echo.
    echo: Option<Echo>,
}

/// The state of the agent's container.
#[derive(Clone, Copy, Debug)]
enum Container {
    RunsSince(Moment),
    Stopped,
}

impl Default for Container {
    fn default() -> Self {
        Self::RunsSince(Moment::ORIGIN)
    }
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    at: Moment,
    /// The generation that the patch raises the pod to.
    generation: u64,
    failed: bool,
}

impl Attempt {
    /// Whether this heartbeat request is so recent that its patch may still be reported as failed. After that it counts
    /// as accepted, even if a lagging pod watch has not shown it.
    fn may_still_fail(self, now: Moment) -> bool {
        now.since(self.at) <= ECHO_GAP_MAX
    }
}

/// A kubelet's answer to a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Echo {
    /// When the request was sent, or first seen if another leader sent it.
    pub(crate) asked_at: Moment,
    pub(crate) seen_at: Moment,
}

impl Echo {
    /// The time from the heartbeat request to its echo. Slow echoes lengthen the wait of every other kubelet.
    pub(crate) fn took(self) -> Duration {
        self.seen_at.since(self.asked_at)
    }
}

impl EchoTrack {
    /// Applies an update of the agent pod from the pod watch, and returns the echo if there is a new one.
    ///
    /// A heartbeat request raises the pod's generation, and is then open. The kubelet echoes it by reporting that
    /// generation as observed, which shows that it lives. If the pod is replaced or its generations are implausible,
    /// the request is dropped, so that it cannot make a live kubelet look silent.
    pub(crate) fn update(&mut self, now: Moment, pod: Option<AgentPod>) -> Option<Echo> {
        let before = self.pod.take();
        if before.is_none() {
            self.pod_since = now;
        }
        let before = before.filter(|old| pod.as_ref().is_some_and(|new| new.uid == old.uid));
        if before.is_none() {
            self.close();
            self.attempt = None;
            self.unseen = None;
        }
        self.pod = pod;
        let pod = self.pod.as_ref()?;
        let shown = self
            .unseen
            .take_if(|attempt| attempt.generation <= pod.generation);
        // A kubelet never lowers what it has observed, so after a restore of etcd that may be ahead.
        let is_plausible = |observed: &u64| pod.requested.max(*observed) <= pod.generation;
        let Some(observed) = pod.observed.filter(is_plausible) else {
            self.close();
            return None;
        };
        let raised_from = before.map_or(observed, |old| {
            old.generation.max(old.observed.unwrap_or(0))
        });
        let ours = |attempt: &Attempt| attempt.generation == pod.requested;
        if pod.requested > raised_from {
            // The accepted request comes first: a repeat of it may not have got its conflict yet.
            let sent = shown.or(self.attempt_ahead_of(raised_from)).filter(ours);
            self.lag = sent.map_or(Duration::ZERO, |attempt| now.since(attempt.at));
            self.open_since.get_or_insert(now);
            self.denied_since = self.current_denial(now);
        }
        let opened = self.open_since.take_if(|_| observed >= pod.requested)?;
        self.denied_since = None;
        let sent = self.attempt.filter(ours).map(|attempt| attempt.at);
        self.echo = Some(Echo {
            asked_at: sent.unwrap_or(opened),
            seen_at: now,
        });
        self.echo
    }

    /// Since when heartbeat requests have failed, if one at `now` continues that series. A gap of over [`HEARD_WITHIN`]
    /// ends the series, so that old failures do not shorten the wait of the rules that mark while requests do not work.
    fn current_denial(&self, now: Moment) -> Option<Moment> {
        (now.since(self.attempt?.at) <= HEARD_WITHIN).then_some(self.denied_since?)
    }

    /// Drops the open heartbeat request, which can no longer be echoed, so that it is no evidence against the kubelet.
    /// Since it was accepted, earlier failed requests no longer count either.
    fn close(&mut self) {
        if self.open_since.take().is_some() {
            self.denied_since = None;
        }
    }

    /// When the pod watch first showed the accepted heartbeat request that is still unanswered. The kubelet's time to
    /// echo counts from then.
    pub(crate) const fn open_since(&self) -> Option<Moment> {
        self.open_since
    }

    /// Returns the agent pod of a removed Node, so that a Node that is re-created under that name can be asked through
    /// it.
    pub(crate) fn into_pod(self) -> Option<AgentPod> {
        self.pod
    }

    /// Whether heartbeat requests can go through the agent pod: it exists, and its kubelet reports
    /// `status.observedGeneration` (1.34 or later), which carries the echo.
    pub(crate) fn is_askable(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.observed.is_some())
    }

    /// Since when the node has had an agent pod; `None` if it has none. A node's first agent gets time from then to
    /// deliver a proof of life.
    pub(crate) fn pod_since(&self) -> Option<Moment> {
        self.pod.as_ref().map(|_| self.pod_since)
    }

    /// Records whether the agent's container runs, and since when. A healthy kubelet is certain to echo only while it
    /// does.
    pub(crate) fn set_container(&mut self, now: Moment, runs: bool) {
        self.container = match self.container {
            _ if !runs => Container::Stopped,
            Container::Stopped => Container::RunsSince(now),
            running @ Container::RunsSince(_) => running,
        };
    }

    /// Since when a healthy kubelet has been certain to echo a heartbeat request through this pod, so that a missing
    /// echo is evidence; `None` if it is not. Until the container runs, an image pull or a mount can block the pod's
    /// worker for minutes.
    pub(crate) fn must_echo_since(&self) -> Option<Moment> {
        let (pod, Container::RunsSince(since)) = (self.pod.as_ref()?, self.container) else {
            return None;
        };
        (pod.observed? <= pod.generation).then_some(since)
    }

    /// Whether a healthy kubelet is certain to echo a heartbeat request through this pod, so that a missing echo is
    /// evidence against it.
    pub(crate) fn must_echo(&self) -> bool {
        self.must_echo_since().is_some()
    }

    /// Whether heartbeat requests through the pod are possible, and are not failing, as they do if a webhook denies
    /// them. Otherwise the leader needs a Lease renewal or a request through the Node.
    pub(crate) fn works(&self) -> bool {
        self.is_askable() && (self.open_since.is_some() || self.denied_since.is_none())
    }

    /// Whether a heartbeat request has not failed, and its echo could not have arrived yet. A mark waits meanwhile, to
    /// give the kubelet its chance to object. The kubelet's watch may lag as much as this one, so a request that was
    /// shown late gets that time again.
    pub(crate) fn is_in_transit(&self, now: Moment) -> bool {
        match self.open_since {
            Some(at) => now.since(at) < self.lag + ECHO_FLOOR,
            None => self.unseen.or(self.attempt_ahead_of_watch()).is_some(),
        }
    }

    /// Whether the latest heartbeat request may still fail or appear in the pod watch. The leader sends no other
    /// meanwhile, because that would conflict with it and look denied.
    pub(crate) fn awaits_outcome(&self, now: Moment) -> bool {
        self.attempt_ahead_of_watch()
            .is_some_and(|attempt| attempt.may_still_fail(now))
    }

    /// The latest heartbeat request, if it has not failed and the pod watch has not shown it yet. It is still on its
    /// way, so its missing echo says nothing about the kubelet.
    fn attempt_ahead_of_watch(&self) -> Option<Attempt> {
        self.attempt_ahead_of(self.pod.as_ref()?.generation)
    }

    /// The latest heartbeat request, if it has not failed and raises the pod beyond `generation`. It tells whether a
    /// watch that has shown only `generation` has yet to show this aggregator's request.
    fn attempt_ahead_of(&self, generation: u64) -> Option<Attempt> {
        self.attempt
            .filter(|attempt| !attempt.failed && attempt.generation > generation)
    }

    /// Since when the accepted heartbeat request has been unanswered, or else since when requests have failed. The
    /// silent-host rule waits from this time, so a request that is finally accepted gives the kubelet its whole wait
    /// again.
    pub(crate) fn tried_since(&self) -> Option<Moment> {
        self.open_since.or(self.denied_since)
    }

    /// Since when heartbeat requests have brought no echo, whether they were accepted or not. The rule for a dead
    /// kubelet port waits from this time, because it must mark even while requests fail.
    pub(crate) fn first_tried(&self) -> Option<Moment> {
        self.denied_since.or(self.open_since)
    }

    /// When the latest heartbeat request through the pod was sent or seen, regardless of its outcome. The leader spaces
    /// its requests by it, and tells whether a suspect has been asked yet.
    pub(crate) fn asked_at(&self) -> Option<Moment> {
        let echoed = self.echo.map(|echo| echo.asked_at);
        let sent = self.attempt.map(|attempt| attempt.at);
        latest([sent, self.open_since, echoed])
    }

    /// Whether the kubelet has echoed a request through its pod that was made at or after `since`, which proves that it
    /// lived after that time.
    pub(crate) fn echoed_since(&self, since: Moment) -> bool {
        self.echo.is_some_and(|echo| echo.asked_at >= since)
    }

    /// Whether the latest heartbeat request failed, and was the first to do so. A suspect's request is then repeated
    /// early, because it may have timed out in an etcd election that the node's own failure caused.
    pub(crate) fn has_failed_once(&self) -> bool {
        self.attempt
            .is_some_and(|attempt| attempt.failed && self.denied_since == Some(attempt.at))
    }

    /// Forgets failed heartbeat requests after an API outage, which explains them. The kubelet can then be asked again
    /// at once.
    pub(crate) fn forget_failure(&mut self) {
        self.attempt.take_if(|attempt| attempt.failed);
        self.denied_since = None;
    }

    /// Records that the latest heartbeat request failed, so the kubelet may never have seen it. Requests then count as
    /// not working, unless an earlier accepted one that the lagging watch has not shown explains the failure.
    pub(crate) fn fail(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.failed = true;
            if self.unseen.is_none() {
                self.denied_since.get_or_insert(attempt.at);
            }
        }
    }

    /// Records a new heartbeat request to the kubelet of `node`, and returns it for sending; `None` without an agent
    /// pod. An earlier request that neither failed nor appeared is kept as accepted, so that a lagging watch is not
    /// taken for denied requests.
    pub(crate) fn request(&mut self, now: Moment, node: &NodeName) -> Option<HeartbeatRequest> {
        let pod = self.pod.as_ref()?;
        self.denied_since = self.current_denial(now);
        if let Some(attempt) = self.attempt_ahead_of_watch()
            && !attempt.may_still_fail(now)
        {
            self.unseen = Some(attempt);
            self.denied_since = None;
        }
        self.attempt = Some(Attempt {
            at: now,
            generation: pod.generation.saturating_add(1),
            failed: false,
        });
        Some(HeartbeatRequest {
            node: node.clone(),
            pod: pod.uid.clone(),
            generation: pod.generation,
        })
    }

    /// When this aggregator sent its latest heartbeat request and whether that failed, if it was after `since`. It
    /// shows whether the kubelet has been asked since peers lost its node, which the mark waits for.
    pub(crate) fn attempt_after(&self, since: Moment) -> Option<(Moment, bool)> {
        let attempt = self.attempt.filter(|attempt| attempt.at > since)?;
        Some((attempt.at, attempt.failed))
    }

    /// The state of the latest heartbeat request through the pod, as shown to operators. `counts` says whether a
    /// missing echo is evidence now.
    pub(crate) fn status(&self, counts: bool) -> RequestStatus {
        let unechoed = |attempt: &Attempt| !self.echoed_since(attempt.at);
        match (&self.pod, self.open_since, self.attempt.filter(unechoed)) {
            (None, ..) => RequestStatus::NoPod,
            _ if !self.is_askable() => RequestStatus::Unsupported,
            (_, Some(at), _) => RequestStatus::Unanswered { at, counts },
            (_, _, Some(attempt)) if attempt.failed => RequestStatus::Failed { at: attempt.at },
            (_, _, Some(attempt)) => RequestStatus::Sent { at: attempt.at },
            (_, None, None) => self.echo.map_or(RequestStatus::NotRequested, |echo| {
                RequestStatus::Answered {
                    at: echo.asked_at,
                    echoed: echo.seen_at,
                }
            }),
        }
    }
}

#[cfg(test)]
mod tests;
