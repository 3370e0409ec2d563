//! One node's heartbeat requests through its Node, and their echoes (ADR 39). The echo is a status
//! report, which the judge records as a heartbeat like any other.

use swimlet_protocol::Moment;

use crate::constants::{ASK_AGAIN_AFTER, HEARD_WITHIN, NODE_REQUEST_GAP};
use crate::evidence::echo::Echo;
use crate::interface::request::{NodeRoute, RequestStatus};
use crate::time::{Happened, latest};

/// The latest request through one Node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeEchoTrack {
    is_allowed: bool,
    /// The kubelet's minor version, if that is untested and none of its kubelets has answered yet.
    unproven_minor: Option<u8>,
    /// When this aggregator sent its latest request.
    sent_at: Option<Moment>,
    /// When it sent the first of the requests that have neither failed nor been echoed.
    first_sent_at: Moment,
    /// Whether the latest request failed, or repeats one that did and has not been shown.
    is_denied: bool,
    /// When the watch showed the unanswered request, which an earlier leader may have made.
    open_since: Option<Moment>,
    /// The latest echo.
    echo: Option<Echo>,
}

impl NodeEchoTrack {
    /// Applies an update from the Node watch, and returns the echo if there is a new one. A heartbeat request through
    /// the Node is open while the Node shows it. The kubelet echoes by resetting that field, which shows that it lives.
    pub(crate) fn update(&mut self, now: Moment, route: NodeRoute) -> Option<Echo> {
        self.is_allowed = route != NodeRoute::Off;
        if route == NodeRoute::Requested {
            self.open_since.get_or_insert(now);
            self.is_denied = false;
            return None;
        }
        let opened = self.open_since.take().filter(|_| self.is_allowed)?;
        let is_ours = |sent_at: &Moment| opened.since(*sent_at) < NODE_REQUEST_GAP;
        self.echo = Some(Echo {
            asked_at: self.unechoed().filter(is_ours).unwrap_or(opened),
            seen_at: now,
        });
        self.echo
    }

    /// When this aggregator sent its latest request through the Node, if no echo has come since. Unlike `open_since`,
    /// it includes a request that failed or that the watch has not shown.
    pub(crate) fn unechoed(&self) -> Option<Moment> {
        let is_later = |sent_at: &Moment| self.echo.is_none_or(|echo| *sent_at >= echo.seen_at);
        self.sent_at.filter(is_later)
    }

    /// When this aggregator sent the first of its requests through the Node that have had no echo. The kubelet's wait
    /// counts from then: a stalled watch shows none of the repeats, which would otherwise postpone the mark for ever.
    pub(crate) fn unechoed_since(&self) -> Option<Moment> {
        self.unechoed().map(|_| self.first_sent_at)
    }

    /// Since when a request through the Node that did not fail has had no echo. The kubelet's time to answer counts
    /// from then, before a host that still answers is marked.
    pub(crate) fn pending_since(&self) -> Option<Moment> {
        let sent_at = self.unechoed_since().filter(|_| !self.is_denied);
        self.open_since.or(sent_at)
    }

    /// The kubelet's minor version, if it is newer than those tested and no kubelet of it has answered a request
    /// through its Node. Such a version may ignore these requests, so its missing echo is no evidence.
    pub(crate) const fn unproven_minor(&self) -> Option<u8> {
        self.unproven_minor
    }

    pub(crate) const fn set_unproven_minor(&mut self, minor: Option<u8>) {
        self.unproven_minor = minor;
    }

    /// Whether heartbeat requests through this Node are turned on.
    pub(crate) const fn is_allowed(&self) -> bool {
        self.is_allowed
    }

    /// Whether requests through the Node are failing now, as when a webhook denies them. A mark then does not wait for
    /// an answer by this route.
    pub(crate) fn is_denied(&self, now: Moment) -> bool {
        self.is_denied && self.sent_at.is_within(now, HEARD_WITHIN)
    }

    /// When the Node watch first showed the accepted heartbeat request that is still unanswered.
    pub(crate) const fn open_since(&self) -> Option<Moment> {
        self.open_since
    }

    /// When the latest request through the Node was sent or seen, regardless of its outcome. The leader spaces its
    /// requests by it, and tells whether a suspect has been asked yet.
    pub(crate) fn asked_at(&self) -> Option<Moment> {
        let echoed = self.echo.map(|echo| echo.asked_at);
        latest([self.sent_at, self.open_since, echoed])
    }

    /// Whether the kubelet has echoed a request through its Node that was made at or after `since`, which proves that
    /// it lived after that time.
    pub(crate) fn echoed_since(&self, since: Moment) -> bool {
        self.echo.is_some_and(|echo| echo.asked_at >= since)
    }

    /// Whether another heartbeat request may go through this Node now: none is open, and the last is old enough. The
    /// gap limits writes that every Node watcher sees. A request that failed wrote nothing, so it is repeated sooner.
    pub(crate) fn is_free(&self, now: Moment) -> bool {
        let gap = if self.is_denied {
            ASK_AGAIN_AFTER
        } else {
            NODE_REQUEST_GAP
        };
        self.is_allowed && self.open_since.is_none() && !self.asked_at().is_younger(now, gap)
    }

    /// Records that a heartbeat request was sent through the Node. The repeat of an unanswered one keeps the first
    /// one's time, so that it does not restart the kubelet's wait. The repeat of a denied one counts as denied until
    /// the watch shows it.
    pub(crate) fn request(&mut self, now: Moment) {
        if self.is_denied || self.unechoed().is_none() {
            self.first_sent_at = now;
        }
        self.is_denied = self.is_denied(now);
        self.sent_at = Some(now);
    }

    /// Records that the latest request through the Node failed, unless the watch has shown that it was stored. The
    /// kubelet never saw a failed request, so no mark waits for its echo or counts it as unanswered.
    pub(crate) fn fail(&mut self) {
        self.is_denied = self.open_since.is_none() && self.unechoed().is_some();
    }

    /// The state of the latest heartbeat request through the Node, as shown to operators. `counts` says whether a
    /// missing echo is evidence now.
    pub(crate) fn status(&self, counts: bool) -> RequestStatus {
        match (self.open_since, self.unechoed(), self.echo) {
            (Some(at), ..) => RequestStatus::Unanswered { at, counts },
            (_, Some(at), _) if self.is_denied => RequestStatus::Failed { at },
            (_, Some(at), _) => RequestStatus::Sent { at },
            (_, _, Some(echo)) => RequestStatus::Answered {
                at: echo.asked_at,
                echoed: echo.seen_at,
            },
            (None, None, None) => RequestStatus::NotRequested,
        }
    }
}
