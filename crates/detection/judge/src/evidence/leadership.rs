//! Whether this aggregator leads, what the other aggregators see, and when to step down.

use std::collections::BTreeMap;

use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::constants::{AGGREGATOR_REMEMBERED, HEARD_WITHIN, PEER_VIEW_FRESH, STEP_DOWN_AFTER};
use crate::evidence::nodes::Nodes;
use crate::evidence::world::World;
use crate::interface::input::SeenShare;
use crate::interface::output::StepDownReason;
use crate::time::Happened;

#[derive(Clone, Debug)]
pub(crate) struct Leadership {
    me: MemberKey,
    /// When this aggregator became the leader; `None` while it is a follower.
    elected_at: Option<Moment>,
    /// Since when this leader has seen only a minority of the nodes.
    minority_since: Option<Moment>,
    /// Whether it has stepped down because it heard no other aggregator; once per minority.
    was_isolated: bool,
    /// When it last stepped down, for any reason.
    stepped_down_at: Option<Moment>,
    /// The share of nodes that each other aggregator sees, and when that view arrived.
    peer_views: BTreeMap<MemberKey, (SeenShare, Moment)>,
    /// When the mesh last lost an aggregator. It also covers one whose host is unknown or reachable,
    /// which `lost_hosts` does not keep.
    peer_lost_at: Option<Moment>,
    /// The hosts of the lost aggregators, and when they were lost; at most one entry per Node.
    lost_hosts: BTreeMap<NodeName, Moment>,
    /// The host of the aggregator that holds the election's Lease, if that is known.
    holder_host: Option<NodeName>,
}

impl Leadership {
    pub(crate) const fn new(me: MemberKey) -> Self {
        Self {
            me,
            elected_at: None,
            minority_since: None,
            was_isolated: false,
            stepped_down_at: None,
            peer_views: BTreeMap::new(),
            peer_lost_at: None,
            lost_hosts: BTreeMap::new(),
            holder_host: None,
        }
    }

    pub(crate) const fn is_leader(&self) -> bool {
        self.elected_at.is_some()
    }

    pub(crate) const fn elected_at(&self) -> Option<Moment> {
        self.elected_at
    }

    pub(crate) fn set_holder_host(&mut self, host: Option<NodeName>) {
        self.holder_host = host;
    }

    /// The Node that the current leader runs on, if it is known. A follower watches that host, to replace a dead leader
    /// early.
    pub(crate) const fn holder_host(&self) -> Option<&NodeName> {
        self.holder_host.as_ref()
    }

    /// Whether this aggregator would act on the node's failure: by a mark, or by replacing the leader. A follower polls
    /// the agents for a quorum only for such a node.
    pub(crate) fn acts_on(&self, node: &NodeName) -> bool {
        self.is_leader() || self.holder_host.as_ref().is_none_or(|host| host == node)
    }

    /// Records whether this aggregator leads, and returns whether that is a change. A new leader's waits count from
    /// `now`, because its view may be stale.
    pub(crate) fn set_leader(&mut self, now: Moment, leads: bool) -> bool {
        let changes = leads != self.is_leader();
        if changes {
            self.elected_at = leads.then_some(now);
            self.minority_since = None;
        }
        changes
    }

    /// Restarts the wait before a leader without a quorum steps down. After a stall of this process, it may only have
    /// missed the agents' messages.
    pub(crate) fn restart_minority_timer(&mut self) {
        self.minority_since = None;
    }

    /// Records the share of nodes that another aggregator sees alive. In a partition, that lets the aggregator on the
    /// larger side lead.
    pub(crate) fn record_view(&mut self, now: Moment, peer: MemberKey, seen: SeenShare) {
        if peer != self.me {
            self.peer_views.insert(peer, (seen, now));
        }
    }

    /// Forgets what a departed aggregator saw, so that this one neither steps down nor stays out of the election for
    /// it.
    pub(crate) fn forget_view(&mut self, peer: MemberKey) {
        self.peer_views.remove(&peer);
    }

    /// Records that the mesh lost an aggregator that did not leave gracefully. It may be alive beyond a partition, so a
    /// leader without a quorum may step down for it, and its zone may have to confirm a mass failure.
    pub(crate) fn lose_peer(&mut self, now: Moment, host: Option<NodeName>) {
        self.lost_hosts.extend(host.map(|host| (host, now)));
        self.peer_lost_at = Some(now);
    }

    /// Forgets the hosts of lost aggregators after [`HEARD_WITHIN`], unless peers still miss them. Such a host may be
    /// alive beyond a partition, so its zone may still have to confirm a mass failure.
    pub(crate) fn expire_lost_hosts(&mut self, now: Moment, nodes: &Nodes) {
        self.lost_hosts.retain(|name, lost| {
            let host = nodes.get(name);
            host.is_some_and(|host| host.is_missed() || now.since(*lost) <= HEARD_WITHIN)
        });
    }

    /// The hosts of the aggregators that the mesh lost. They may be alive beyond a partition, so their zones may have
    /// to confirm a mass failure.
    pub(crate) fn lost_hosts(&self) -> impl Iterator<Item = &NodeName> {
        self.lost_hosts.keys()
    }

    /// Whether this aggregator, which sees the share `mine` of the nodes alive, may run for leader. It may not if it
    /// lacks a majority and another sees more, so that the larger side of a partition leads. A sitting leader leaves
    /// only by [`Self::check_step_down`], because a peer's larger view may just be older.
    pub(crate) fn may_run_for_leader(&self, now: Moment, mine: SeenShare) -> bool {
        self.is_leader() || mine.is_majority() || self.better_view(now, mine).is_none()
    }

    /// Returns the reason to step down now, if the leader has seen a minority for long enough and another aggregator
    /// may see a majority. The quorum breaker suppresses this leader's marks, and would not suppress that one's.
    ///
    /// A failover to another minority would only lose time: half of the nodes may really be dead, and the successor's
    /// waits begin again.
    pub(crate) fn check_step_down(
        &mut self,
        now: Moment,
        mine: SeenShare,
        warmed_up: bool,
        others_are_dead: bool,
        world: &World,
    ) -> Option<StepDownReason> {
        if mine.of == 0 || mine.is_majority() {
            self.minority_since = None;
            self.was_isolated = false;
            return None;
        }
        if !self.is_leader() || !warmed_up {
            return None;
        }
        let recent = |at: Moment| now.since(at) < STEP_DOWN_AFTER;
        if recent(*self.minority_since.get_or_insert(now))
            || self.stepped_down_at.is_some_and(recent)
        {
            return None;
        }
        let better = self.better_view(now, mine);
        let reason = if let Some(other) = better.filter(|other| other.is_majority()) {
            StepDownReason::AnotherSeesMore { mine, other }
        } else if !others_are_dead && !self.was_isolated && self.is_isolated(now, world) {
            self.was_isolated = true;
            StepDownReason::Isolated { mine }
        } else {
            return None;
        };
        self.stepped_down_at = Some(now);
        Some(reason)
    }

    /// The largest share of live nodes that another aggregator has recently reported, if it exceeds `mine`. That
    /// aggregator would be the better leader in a partition. A report from before the leader lost its majority says
    /// nothing about that loss.
    fn better_view(&self, now: Moment, mine: SeenShare) -> Option<SeenShare> {
        self.peer_views
            .values()
            .filter(|(_, at)| !self.minority_since.is_after(*at))
            .filter(|(seen, at)| now.since(*at) <= PEER_VIEW_FRESH && seen.exceeds(mine))
            .map(|(seen, _)| *seen)
            .reduce(|best, seen| if seen.exceeds(best) { seen } else { best })
    }

    /// Whether other aggregators exist, or did until the mesh lost them, and none was heard recently. A leader without
    /// a majority then steps down, because they may be on the larger side of a partition.
    fn is_isolated(&self, now: Moment, world: &World) -> bool {
        let lost = self.peer_lost_at.is_within(now, AGGREGATOR_REMEMBERED);
        let aggregators = world.aggregators.iter();
        let mut others = aggregators.filter(|(key, _)| **key != self.me).peekable();
        (lost || others.peek().is_some())
            && others.all(|(_, other)| !other.heard_at.is_within(now, HEARD_WITHIN))
    }
}

#[cfg(test)]
mod tests;
