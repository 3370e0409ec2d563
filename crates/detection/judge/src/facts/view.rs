//! Read-only access to the evidence about the whole cluster, at one moment.

use swimlet_protocol::{Moment, NodeName};

use crate::evidence::api::Api;
use crate::evidence::breakers::Breakers;
use crate::evidence::echo_health::EchoHealth;
use crate::evidence::leadership::Leadership;
use crate::evidence::state::Node;
use crate::evidence::suspicion::Suspicion;
use crate::evidence::world::{Census, World};
use crate::facts::silence::Silence;
use crate::interface::mode::Mode;
use crate::interface::switches::Switches;
use crate::time::Happened;

/// Everything besides a node's own evidence that its facts depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) now: Moment,
    pub(crate) switches: Switches,
    pub(crate) world: &'a World,
    /// The Node that this aggregator runs on.
    pub(crate) own_host: Option<&'a NodeName>,
    pub(crate) census: &'a Census,
    pub(crate) api: &'a Api,
    pub(crate) echoes: &'a EchoHealth,
    pub(crate) breakers: &'a Breakers,
    pub(crate) leadership: &'a Leadership,
    /// The end of this process's last pause, or its start. No evidence counts from before it.
    pub(crate) running_since: Moment,
    /// The mode of nodes without a policy, if observe mode sends no heartbeat requests.
    pub(crate) mode_without_requests: Option<Mode>,
    pub(crate) marks_hung_hosts: bool,
}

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

impl View<'_> {
    /// The part of a silence from `since` until now in which the `awaited` sign of life could have arrived. The rules
    /// measure only that part, so that a stall of this process or an API outage is no evidence against a node.
    pub(crate) fn silence(&self, node: &Node, awaited: Awaited, since: Moment) -> Silence {
        Silence::between(since.max(self.counts_from(node, awaited)), self.now)
    }

    /// The earliest time from which the lack of the `awaited` sign of life is evidence against the node. Before it, the
    /// sign could not have been seen, as in a stall of this process or an API outage, or a heartbeat has refuted the
    /// evidence.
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

    /// Whether this aggregator runs verification rounds for the suspicion. The leader verifies every node. A follower
    /// verifies only other aggregators' hosts, so that it can replace a dead leader early.
    pub(crate) const fn verifies(&self, suspicion: &Suspicion) -> bool {
        self.switches.verification && (self.leadership.is_leader() || suspicion.hosts_aggregator())
    }

    /// Whether this aggregator runs on the node. That host is up whatever its peers find, so it must not be marked as
    /// unreachable.
    pub(crate) fn runs_on(&self, node: &Node) -> bool {
        self.own_host == Some(node.name())
    }

    /// Whether most of the cluster has answered since a silence `began`, and does now. Otherwise this aggregator may be
    /// on the small side of a partition, and must neither mark the node on witnesses alone nor replace the leader
    /// early.
    pub(crate) fn has_quorum_since(&self, began: Moment) -> bool {
        self.census.has_quorum(self.after_list(began), self.now)
    }

    /// Moves `began` forward to the end of the first list of Nodes. The quorum leaves out nodes that were first seen
    /// after a failure began, and the nodes of that list must not be taken for such new ones.
    pub(crate) fn after_list(&self, began: Moment) -> Moment {
        began.max(self.api.listed_at().unwrap_or(self.now))
    }
}
