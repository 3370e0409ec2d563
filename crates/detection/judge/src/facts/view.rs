//! The one measure of time that the rules have. A silence counts only while a sign of life could have arrived.
//!
//! Only [`View::silence`] makes a [`Silence`], and the facts have no clock. No silence includes a stall of this
//! process. Those that await the API server also exclude its outages.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::state::Node;
use crate::time::Happened;
use crate::view::View;

/// The sign of life that is missing. It decides which earlier time does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// A packet from the host. This process must have run, and have dropped none of the node's packets.
    Packet,
    /// A proof of life. In addition, the Node and its first agent pod must have existed.
    Proof,
    /// An answer through the API server, which must have worked as well.
    Answer,
    /// Like [`Self::Answer`], but any heartbeat restarts the silence.
    Heartbeat,
    /// An answer to this aggregator's own request, which only a leader sends.
    OwnRequest,
    /// Any heartbeat, for the last resort. Its start has been moved by the length of each interruption, so
    /// that frequent ones cannot postpone it for ever.
    LastResort,
}

/// The part of a silence that counts as evidence. It lasts until now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Silence {
    began: Moment,
    now: Moment,
}

impl Silence {
    #[cfg(test)]
    pub(crate) const fn between(began: Moment, now: Moment) -> Self {
        Self { began, now }
    }

    pub(crate) const fn began(self) -> Moment {
        self.began
    }

    pub(crate) fn length(self) -> Duration {
        self.now.since(self.began)
    }

    pub(crate) fn has_lasted(self, time: Duration) -> bool {
        self.length() >= time
    }

    /// The time in which both silences count.
    pub(crate) fn intersection(self, other: Self) -> Self {
        let began = self.began.max(other.began);
        Self { began, ..self }
    }

    /// The time in which either counts.
    pub(crate) fn union(self, other: Self) -> Self {
        let began = self.began.min(other.began);
        Self { began, ..self }
    }
}

impl View<'_> {
    /// Returns the part that counts of a silence that began at `since`.
    pub(crate) fn silence(&self, node: &Node, awaited: Awaited, since: Moment) -> Silence {
        Silence {
            began: since.max(self.counts_from(node, awaited)),
            now: self.now,
        }
    }

    /// Returns the earliest time from which the missing sign counts.
    pub(crate) fn counts_from(&self, node: &Node, awaited: Awaited) -> Moment {
        let listening_since = node.resumed_at().at_least(self.running_since);
        let api_works_since = listening_since.max(self.api.working_since());
        match awaited {
            Awaited::Packet => listening_since,
            Awaited::Proof => {
                let pod_since = node.requests.pod_since();
                let first_pod = pod_since.filter(|_| !node.had_agent(self.now));
                first_pod.at_least(listening_since.max(node.first_seen_at()))
            }
            Awaited::Answer => api_works_since,
            Awaited::Heartbeat => node.after_heartbeats(api_works_since),
            Awaited::OwnRequest => self.leadership.elected_at().at_least(api_works_since),
            Awaited::LastResort => node.after_heartbeats(node.heartbeats.quiet_since()),
        }
    }
}
