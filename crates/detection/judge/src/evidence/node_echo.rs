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
    /// Applies an update from the Node watch, and returns the echo if there is a new one.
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

    /// When this aggregator sent a request that no echo has followed.
    pub(crate) fn unechoed(&self) -> Option<Moment> {
        let is_later = |sent_at: &Moment| self.echo.is_none_or(|echo| *sent_at >= echo.seen_at);
        self.sent_at.filter(is_later)
    }

    /// Like [`Self::unechoed`], but a repeat does not count. A stalled watch shows none of them.
    pub(crate) fn unechoed_since(&self) -> Option<Moment> {
        self.unechoed().map(|_| self.first_sent_at)
    }

    /// Since when a request that did not fail has had no echo.
    pub(crate) fn pending_since(&self) -> Option<Moment> {
        let sent_at = self.unechoed_since().filter(|_| !self.is_denied);
        self.open_since.or(sent_at)
    }

    pub(crate) const fn unproven_minor(&self) -> Option<u8> {
        self.unproven_minor
    }

    pub(crate) const fn set_unproven_minor(&mut self, minor: Option<u8>) {
        self.unproven_minor = minor;
    }

    pub(crate) const fn is_allowed(&self) -> bool {
        self.is_allowed
    }

    /// Whether requests are failing now.
    pub(crate) fn is_denied(&self, now: Moment) -> bool {
        self.is_denied && self.sent_at.is_within(now, HEARD_WITHIN)
    }

    pub(crate) const fn open_since(&self) -> Option<Moment> {
        self.open_since
    }

    /// When the latest request was sent or seen, regardless of its outcome.
    pub(crate) fn asked_at(&self) -> Option<Moment> {
        let echoed = self.echo.map(|echo| echo.asked_at);
        latest([self.sent_at, self.open_since, echoed])
    }

    pub(crate) fn echoed_since(&self, since: Moment) -> bool {
        self.echo.is_some_and(|echo| echo.asked_at >= since)
    }

    /// Whether the limits for one Node allow a request now. One that failed wrote nothing.
    pub(crate) fn is_free(&self, now: Moment) -> bool {
        let gap = if self.is_denied {
            ASK_AGAIN_AFTER
        } else {
            NODE_REQUEST_GAP
        };
        self.is_allowed && self.open_since.is_none() && !self.asked_at().is_younger(now, gap)
    }

    pub(crate) fn request(&mut self, now: Moment) {
        if self.is_denied || self.unechoed().is_none() {
            self.first_sent_at = now;
        }
        self.is_denied = self.is_denied(now);
        self.sent_at = Some(now);
    }

    /// Records that the latest request failed, unless the watch has shown that it was stored.
    pub(crate) fn fail(&mut self) {
        self.is_denied = self.open_since.is_none() && self.unechoed().is_some();
    }

    /// The state of the latest request. `counts` says whether a missing echo is evidence now.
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
