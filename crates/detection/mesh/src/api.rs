//! The inputs, outputs and events of a mesh member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::{
    Claim, ClusterId, Frame, Generation, Identity, Incarnation, MemberKey, MemberRecord,
    MemberState, ProbeOutcome, SelfReport, SyncPart, SyncRequest,
};

/// The configuration of a mesh member.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster's id. Frames from other clusters never arrive, because their certificates are
    /// rejected.
    pub cluster: ClusterId,
    /// This member's own record.
    pub me: MemberRecord,
    /// Seeds every random choice: two members with equal inputs and seeds behave alike.
    pub seed: u64,
    /// Addresses to join through, from a list or from DNS. The first
    /// [`SEEDS_MAX`](crate::constants::SEEDS_MAX) are kept.
    pub seeds: Vec<SocketAddr>,
    /// Addresses of peers remembered from an earlier start. The first
    /// [`PEERS_MAX`](crate::constants::PEERS_MAX) are kept.
    pub peers: Vec<SocketAddr>,
}

/// An input to a mesh member.
#[derive(Clone, Debug)]
pub enum Input {
    /// Fires the due timers. Pass it at [`Mesh::next_wake`](crate::Mesh::next_wake), after any
    /// packets that have already arrived.
    Wake,
    /// A datagram arrived on a link. The link's certificate authenticates the sender.
    Frame {
        /// The member that sent the frame.
        from: MemberKey,
        /// The decoded frame.
        frame: Frame,
    },
    /// A link was established, by either side.
    LinkUp {
        /// The peer's identity, from its certificate.
        peer: Identity,
        /// The source address of the peer's packets.
        addresses_seen: SocketAddr,
    },
    /// A link was closed by either side, or reached its idle timeout.
    LinkDown {
        /// The peer whose link closed.
        peer: MemberKey,
    },
    /// A dial failed: the peer answered at none of its addresses.
    DialFailed {
        /// The peer that was dialled.
        peer: MemberKey,
    },
    /// A peer opened a sync stream to this member. Answered with [`Output::SyncReply`].
    SyncRequested {
        /// The requester's identity, from its certificate.
        from: Identity,
        /// The stream's ID, to be echoed in the reply.
        token: u64,
        /// The sync request, including the requester's own record.
        request: SyncRequest,
    },
    /// One part of the response to this member's sync or join request arrived.
    SyncAnswered {
        /// The member that sent the part.
        from: MemberKey,
        /// The received part of the member table.
        part: SyncPart,
    },
    /// An [`Output::Join`] failed.
    JoinFailed {
        /// The address that was tried.
        address: SocketAddr,
    },
    /// Probe the subject now, to verify a failure report. Answered with [`Output::Probed`].
    ProbeNow {
        /// The member to probe.
        subject: MemberKey,
        /// The request's ID, echoed in the answer.
        token: u64,
    },
    /// This member's self-check results, to be sent to the aggregators.
    SelfReport(SelfReport),
    /// On aggregators: a verdict of the judge, to be gossiped.
    Verdict {
        /// The member that the verdict is about.
        subject: MemberKey,
        /// The subject's generation that the verdict applies to.
        generation: Generation,
        /// Whether the subject is down; false means that it is alive again.
        down: bool,
    },
    /// DNS returned seed addresses, which replace the current seeds.
    Seeds(Vec<SocketAddr>),
    /// Leave the mesh gracefully, notifying all neighbours. Afterwards, only drain the outputs.
    Leave,
}

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a link to a peer, trying the addresses in order. Answered by [`Input::LinkUp`] or
    /// [`Input::DialFailed`].
    Dial {
        /// The member to dial; the peer's certificate must match it.
        peer: MemberKey,
        /// The addresses to try, in order.
        addresses: Vec<SocketAddr>,
    },
    /// Close a link that is no longer needed.
    Close {
        /// The peer whose link to close.
        peer: MemberKey,
    },
    /// Send a datagram over the link to a peer.
    Send {
        /// The member to send the frame to.
        to: MemberKey,
        /// The frame to send.
        frame: Frame,
    },
    /// Dial an address without expecting a particular member, and open a sync stream. Answered by
    /// [`Input::LinkUp`] and [`Input::SyncAnswered`], or [`Input::JoinFailed`].
    Join {
        /// The address to dial.
        address: SocketAddr,
        /// The sync request to send once connected.
        request: SyncRequest,
    },
    /// Open a sync stream on the link to a peer.
    Sync {
        /// The member to sync with.
        to: MemberKey,
        /// The sync request to send.
        request: SyncRequest,
    },
    /// Respond to a peer's sync request with these messages, in order.
    SyncReply {
        /// The ID of the stream that the request arrived on.
        token: u64,
        /// The answer; the last part has `more == false`.
        parts: Vec<SyncPart>,
    },
    /// The result of an [`Input::ProbeNow`].
    Probed {
        /// The request's token.
        token: u64,
        /// The member that was probed.
        subject: MemberKey,
        /// The result of the probe.
        outcome: ProbeOutcome,
    },
    /// An event for the caller to log, count or pass to the judge.
    Event(Event),
}

/// An event that a member observed, for logs, metrics, the demo and, on aggregators, the judge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member was added to the table, or restarted with a new generation.
    Joined {
        /// The member that joined.
        key: MemberKey,
        /// The member's record.
        record: Arc<MemberRecord>,
    },
    /// On aggregators: a state sync listed a member that was unknown here or, soon after startup,
    /// one known only from gossip. A live member has already been announced by [`Event::Joined`]. A
    /// gone one does not enter the table, so later syncs may list it again. Emitted at most once
    /// per member and sync.
    ///
    /// This is the only way for a judge that starts while its predecessors are gone to learn which
    /// members the mesh declared down in the meantime.
    Remembered {
        /// The member that the sync listed.
        key: MemberKey,
        /// The member's record.
        record: Arc<MemberRecord>,
        /// The member's state in the responder's table.
        state: MemberState,
        /// The time since the member's last known packet to any peer, in whole seconds, at most
        /// `u32::MAX`. The judge uses this age, which `Joined` does not carry.
        heard: Duration,
    },
    /// A member's state in the table changed.
    StateChanged {
        /// The member whose state changed.
        key: MemberKey,
        /// The previous state.
        from: MemberState,
        /// The new state.
        to: MemberState,
        /// The member that reported the change; `None` if this member observed it.
        by: Option<MemberKey>,
    },
    /// A member left gracefully.
    Left {
        /// The member that left.
        key: MemberKey,
    },
    /// A member that had long been down or left was removed from the table.
    Forgotten {
        /// The member that was removed.
        key: MemberKey,
    },
    /// A subject did not answer this member's probe.
    Missed {
        /// The member that missed the probe.
        subject: MemberKey,
        /// The time since the first unanswered probe was sent.
        silent: Duration,
        /// The number of consecutive missed probes, including this one.
        in_row: u32,
    },
    /// On aggregators: a failure or recovery report arrived or was made locally. Its age is
    /// current.
    Claim(Claim),
    /// On aggregators: an agent's self-report arrived, directly or relayed by another aggregator.
    Report(SelfReport),
    /// This member refuted a suspicion by raising its incarnation.
    Refuted {
        /// This member's new incarnation.
        incarnation: Incarnation,
    },
    /// Two names hash to the same key. The later member is rejected.
    NameCollision {
        /// The key that both names hash to.
        key: MemberKey,
    },
    /// Two members claim one address. The one whose link answers there keeps it.
    AddressConflict {
        /// The member that had the address before.
        before: MemberKey,
        /// The member that claims the address now.
        now: MemberKey,
        /// The address that both members claim.
        address: SocketAddr,
    },
    /// This process was paused for so long that its timers cannot be trusted.
    Suspended {
        /// How long the wake-up was overdue.
        late: Duration,
    },
}
