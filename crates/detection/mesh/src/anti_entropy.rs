//! Anti-entropy: compares table digests with peers, and requests and serves state syncs.

use std::collections::BTreeSet;

use swimlet_protocol::{
    Bounded, MemberKey, MemberState, Moment, Role, SYNC_MEMBERS_MAX, SyncMember, SyncPart,
    SyncRequest, range_of,
};

use crate::api::Output;
use crate::constants::{
    DIFFER_AFTER, DIFFER_MAX, JOIN_GIVE_UP, MEMORIES_ASKED_MAX, MEMORIES_WANTED, SYNC_ALL_BELOW,
    SYNC_INTERVAL, SYNC_MEMBERS_BURST, SYNC_MEMBERS_RATE,
};
use crate::links::Links;
use crate::local::Local;
use crate::rate_limit::PerSecond;
use crate::runtime::Runtime;
use crate::table::Table;

/// Decides when to sync and with whom. At most one request is in flight.
#[derive(Debug)]
pub(crate) struct AntiEntropy {
    /// The local digest at the last comparison, and since when it has had that value.
    stable: (u64, Moment),
    /// The peer whose response is outstanding, and the time of the request.
    pending: Option<(MemberKey, Moment)>,
    requested_at: Option<Moment>,
    /// Whether the last response was empty, as it is when the peer's rate limit applies.
    deferred: bool,
    /// Whether the last request got no response in time.
    timed_out: bool,
    /// Whether this agent's table may still lack most members. It is true from startup until an
    /// aggregator has sent its table or shown an equal digest, because a join may be deferred, and
    /// another agent may have just started too.
    catching_up: bool,
    /// Limits the members per second in this member's responses.
    rate_limit: PerSecond,
    /// The agents whose whole tables this aggregator requested after its start. At most
    /// [`MEMORIES_ASKED_MAX`].
    recovery_peers: BTreeSet<MemberKey>,
    recovery_responses: u8,
}

/// The origin of a sync response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Response {
    pub(crate) from: MemberKey,
    /// The time of the request. A response may be slow, so its contents can be this old.
    pub(crate) requested_at: Moment,
    /// Whether it answers [`AntiEntropy::recover_from`].
    pub(crate) is_recovery: bool,
}

impl AntiEntropy {
    pub(crate) fn new(now: Moment, local: &Local) -> Self {
        Self {
            stable: (0, now),
            pending: None,
            requested_at: None,
            deferred: false,
            timed_out: false,
            catching_up: !local.is_aggregator(),
            rate_limit: PerSecond::new(now, SYNC_MEMBERS_RATE, SYNC_MEMBERS_BURST),
            recovery_peers: BTreeSet::new(),
            recovery_responses: 0,
        }
    }

    pub(crate) const fn set_caught_up(&mut self) {
        self.catching_up = false;
    }

    /// Returns the peer whose response is outstanding.
    pub(crate) fn peer(&self) -> Option<MemberKey> {
        self.pending.map(|(peer, _)| peer)
    }

    /// Compares the local digest with a peer's, and returns whether a sync is due.
    pub(crate) fn compare(
        &mut self,
        now: Moment,
        from: MemberKey,
        ours: u64,
        theirs: u64,
        links: &mut Links,
        rt: &mut Runtime,
    ) -> bool {
        if self.stable.0 != ours {
            self.stable = (ours, now);
        }
        let Some(link) = links.get_mut(from) else {
            return false;
        };
        let Some(since) = link.record_digest(now, ours == theirs) else {
            self.catching_up &= link.role() != Role::Aggregator;
            return false;
        };
        // While updates are arriving, they will probably remove the difference. They do not bring
        // the members that joined before this one.
        let is_stable = now.since(self.stable.1) >= DIFFER_AFTER;
        let delay = if is_stable || self.deferred || self.catching_up {
            DIFFER_AFTER
        } else {
            DIFFER_MAX
        };
        if now.since(since) < delay || self.pending.is_some() {
            return false;
        }
        let interval = if self.catching_up && self.deferred {
            DIFFER_AFTER
        } else {
            SYNC_INTERVAL
        };
        let limited = self.requested_at.is_some_and(|at| now.since(at) < interval);
        rt.stats.syncs_deferred += u64::from(limited);
        !limited
    }

    /// Requests a sync from `peer`, or from an aggregator whose digest differs too. An aggregator's
    /// response repairs more, because it needs no confirmation. After a timeout it is `peer`'s turn, or
    /// a stalled aggregator, whose digest always differs, would get every request.
    pub(crate) fn sync(
        &mut self,
        now: Moment,
        peer: MemberKey,
        local: &Local,
        links: &Links,
        table: &Table,
        rt: &mut Runtime,
    ) {
        let mut aggregators = table.aggregators().iter().copied();
        let to = aggregators.find(|&key| !self.timed_out && links.digest_differs(key));
        self.requested_at = Some(now);
        self.send(now, to.unwrap_or(peer), request(local, table), rt);
    }

    /// Requests an agent's whole table if this member is an aggregator that just started.
    ///
    /// All aggregators may have restarted together, and digests exclude gone members. The judge
    /// would otherwise never learn which members the agents declared Down.
    pub(crate) fn recover_from(
        &mut self,
        now: Moment,
        peer: MemberKey,
        local: &Local,
        links: &Links,
        table: &Table,
        rt: &mut Runtime,
    ) {
        let wanted = self.recovery_responses < MEMORIES_WANTED
            && self.recovery_peers.len() < MEMORIES_ASKED_MAX
            && self.pending.is_none()
            && links.role_of(peer, table) == Some(Role::Agent);
        if wanted && self.recovery_peers.insert(peer) {
            // A peer with an equal digest would send an empty response.
            let request = SyncRequest {
                digest: !local.digest(table),
                ranges: Bounded::new(),
                ..request(local, table)
            };
            self.send(now, peer, request, rt);
        }
    }

    /// Returns the members with which to answer a peer's request.
    pub(crate) fn respond(
        &mut self,
        now: Moment,
        peer: MemberKey,
        request: &SyncRequest,
        local: &Local,
        table: &Table,
        rt: &mut Runtime,
    ) -> Vec<SyncMember> {
        if request.digest == local.digest(table) {
            return Vec::new();
        }
        // The limit applies before the work, so it counts the members that the ranges should have.
        let ours = local.range_digests(table);
        let equal = ours
            .iter()
            .zip(request.ranges.iter())
            .filter(|(ours, theirs)| ours == theirs);
        let expected = table.len() * (ours.len() - equal.count()) / ours.len();
        if self
            .rate_limit
            .take(now, expected * rt.timers.delay().slowdown() as usize)
        {
            let differs = |range: usize| request.ranges.get(range) != Some(&ours[range]);
            differing_members(now, peer, differs, local, table)
        } else {
            // The peer will see that the digests still differ, and retry.
            rt.stats.syncs_deferred += 1;
            Vec::new()
        }
    }

    /// Records a part of the response to a sync or a join.
    pub(crate) fn on_part(
        &mut self,
        now: Moment,
        from: MemberKey,
        role: Option<Role>,
        part: &SyncPart,
    ) -> Response {
        let from_agent = role == Some(Role::Agent);
        let pending = self.pending.filter(|(peer, _)| *peer == from);
        let response = Response {
            from,
            requested_at: pending.map_or_else(|| now.before(JOIN_GIVE_UP), |(_, at)| at),
            is_recovery: from_agent
                && self.recovery_responses < MEMORIES_WANTED
                && self.recovery_peers.contains(&from),
        };
        if !part.more {
            self.deferred = part.members.is_empty();
            let counts = from_agent && !self.deferred;
            self.recovery_responses = self.recovery_responses.saturating_add(counts.into());
            self.catching_up &= self.deferred || role != Some(Role::Aggregator);
            self.cancel(from);
        }
        response
    }

    /// Stops waiting for this peer's response.
    pub(crate) fn cancel(&mut self, peer: MemberKey) {
        self.pending.take_if(|(with, _)| *with == peer);
    }

    pub(crate) fn expire(&mut self, now: Moment) {
        let expired = self
            .pending
            .take_if(|(_, since)| now.since(*since) >= JOIN_GIVE_UP);
        self.timed_out |= expired.is_some();
    }

    fn send(&mut self, now: Moment, to: MemberKey, request: SyncRequest, rt: &mut Runtime) {
        self.pending = Some((to, now));
        self.timed_out = false;
        rt.stats.syncs += 1;
        rt.timers.sweep_by(now + JOIN_GIVE_UP);
        rt.output(Output::Sync { to, request });
    }
}

/// Builds the request for a sync or a join. It has no range digests while the table is so small
/// that they would be larger than the response.
pub(crate) fn request(local: &Local, table: &Table) -> SyncRequest {
    let ranges = if table.len() < SYNC_ALL_BELOW {
        Bounded::new()
    } else {
        Bounded::fill(&mut local.range_digests(table).into_iter())
    };
    SyncRequest {
        record: local.record().clone(),
        incarnation: local.incarnation(),
        digest: local.digest(table),
        ranges,
    }
}

/// Splits a response into stream messages. There is always at least one.
pub(crate) fn parts(members: Vec<SyncMember>) -> Vec<SyncPart> {
    let mut rest = members.into_iter().peekable();
    let mut parts = Vec::new();
    loop {
        let members = Bounded::<_, SYNC_MEMBERS_MAX>::fill(&mut rest);
        let more = rest.peek().is_some();
        parts.push(SyncPart { members, more });
        if !more {
            return parts;
        }
    }
}

/// Returns this member and those in the ranges whose digests differ from the peer's.
fn differing_members(
    now: Moment,
    peer: MemberKey,
    range_differs: impl Fn(usize) -> bool,
    local: &Local,
    table: &Table,
) -> Vec<SyncMember> {
    let seconds = |since: Moment| u32::try_from(now.since(since).as_secs()).unwrap_or(u32::MAX);
    let others = table
        .members_with(|key| key != peer && range_differs(range_of(key)))
        .map(|member| SyncMember {
            record: member.record,
            incarnation: member.incarnation,
            state: member.state,
            heard_s: seconds(member.heard),
        });
    let me = SyncMember {
        record: local.record().clone(),
        incarnation: local.incarnation(),
        state: MemberState::Alive,
        heard_s: 0,
    };
    std::iter::once(me).chain(others).collect()
}
