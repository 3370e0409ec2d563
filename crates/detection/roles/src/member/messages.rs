//! A member's inputs, outputs, events and counters.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swimlet_mesh::{Event as MeshEvent, Input as MeshInput};
use swimlet_protocol::{
    Finding, Frame, Identity, MemberKey, MemberRecord, MemberState, NodeName, PortAnswer, Proof,
    SyncPart, SyncRequest, Verified, Verify, View,
};

use crate::baseline::KubeletPort;

/// An input to a member.
#[derive(Clone, Debug)]
pub enum Input {
    /// An input for the mesh: packets, links, seeds, self-reports or a graceful leave. Send
    /// verdicts with [`Input::Verdict`] instead; [`MeshInput::ProbeNow`] is for this state
    /// machine's internal use.
    Mesh(MeshInput),
    /// Send a frame, over a new link if there is none.
    Send {
        /// The member to send the frame to.
        to: MemberKey,
        /// The frame to send.
        frame: Frame,
    },
    /// Send a frame that is not worth a dial, and drop it if there is no link.
    SendIfLinked {
        /// The member to send the frame to.
        to: MemberKey,
        /// The frame to send.
        frame: Frame,
    },
    /// On aggregators: gossip the judge's verdict about a member, for its currently known
    /// generation.
    Verdict {
        /// The member that the verdict is about.
        subject: MemberKey,
        /// Whether the subject is down; false means that it is alive again.
        down: bool,
    },
    /// On aggregators: request a member's observers. Answered by [`Event::Observers`].
    Observers {
        /// The member whose observers are requested.
        subject: MemberKey,
    },
    /// On aggregators: run a verification request of the local judge. Answered by
    /// [`Event::Verified`] from this member.
    Verify(Verify),
    /// On aggregators: all kubelet ports in the cluster, to be checked periodically for the
    /// baseline.
    Sweep(Vec<KubeletPort>),
    /// The answer to [`Output::CheckPort`].
    Checked {
        /// The token of the check.
        token: u64,
        /// The result of the port check.
        answer: PortAnswer,
    },
    /// Time passed. Due at [`crate::Member::next_wake`].
    Wake,
}

/// An action for the member's caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Establish a link to a member, as in [`swimlet_mesh::Output::Dial`]. Nothing happens if one exists or
    /// is being established.
    Dial {
        /// The member to dial; the peer's certificate must match it.
        peer: Identity,
        /// The addresses to try, best first.
        addresses: Vec<SocketAddr>,
    },
    /// Close a link that is no longer needed.
    Close {
        /// The peer whose link to close.
        peer: MemberKey,
    },
    /// Send a datagram over the link to this member; without one it is lost.
    Send {
        /// The member to send the frame to.
        to: MemberKey,
        /// The frame to send.
        frame: Frame,
    },
    /// Dial an address and sync with the member there, as in [`swimlet_mesh::Output::Join`].
    Join {
        /// The address to dial.
        address: SocketAddr,
        /// The sync request to send once connected.
        request: SyncRequest,
    },
    /// Open a sync stream to a member, as in [`swimlet_mesh::Output::Sync`].
    Sync {
        /// The member to sync with.
        to: MemberKey,
        /// The sync request to send.
        request: SyncRequest,
    },
    /// Respond to a sync request, as in [`swimlet_mesh::Output::SyncReply`].
    SyncReply {
        /// The ID of the stream that the request arrived on.
        token: u64,
        /// The parts of the response, in order.
        parts: Vec<SyncPart>,
    },
    /// Complete a TLS handshake with a kubelet port and request its health endpoint. Answered by
    /// [`Input::Checked`].
    CheckPort {
        /// The check's ID, to be echoed in the answer.
        token: u64,
        /// The kubelet address to check.
        port: SocketAddr,
        /// Which Node the served certificate should name; `None` if it is not known.
        node: Option<NodeName>,
        /// The timeout, measured from now. If it expires without an answer, the port is silent.
        limit: Duration,
    },
    /// An event for the member's owner.
    Event(Event),
}

/// An event that a member reports to its owner. An agent treats most as a sign that the mesh is
/// running; [`crate::Aggregator`] consumes all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// An event from the mesh.
    Mesh(MeshEvent),
    /// A verifier answered.
    Verified {
        /// The verifier that answered.
        by: MemberKey,
        /// The verifier's results.
        answers: Verified,
    },
    /// A link to this member was established. Aggregators also get this event for its probes, acks
    /// and self-check reports.
    Heard(MemberKey),
    /// Another aggregator reported how much of the cluster it sees.
    View {
        /// The aggregator that sent its view.
        by: MemberKey,
        /// The share of the cluster that it sees alive.
        view: View,
    },
    /// An aggregator wants this agent's proof check. Pass it to [`crate::ProofCheck`].
    ProofRequested {
        /// The aggregator that asked.
        by: MemberKey,
    },
    /// An agent reported the state of its proof check.
    Proof {
        /// The agent.
        by: MemberKey,
        /// The state of its check.
        proof: Proof,
    },
    /// Another aggregator relayed these agents' proof checks.
    ProofsRelayed(Vec<(MemberKey, Proof)>),
    /// The answer to [`Input::Observers`].
    Observers {
        /// The member whose observers were requested.
        subject: MemberKey,
        /// The member's observers.
        observers: Vec<MemberKey>,
    },
    /// A verification request from a non-aggregator was refused. Only aggregators may make other
    /// members connect to ports.
    Refused {
        /// The member that sent the request.
        by: MemberKey,
    },
    /// A snapshot of all members from [`crate::Member::census`], for an owner that lost events.
    Members(Vec<(Arc<MemberRecord>, MemberKey, MemberState)>),
}

/// The member's counters, in addition to [`swimlet_mesh::Stats`] and [`crate::verifier::Stats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Frames dropped because too many were waiting for a link, or for their turn to dial.
    pub unsent_dropped: u64,
    /// Outputs dropped because the queue was full.
    pub outputs_dropped: u64,
    /// Requested port checks that were refused because no known kubelet serves there. Agents check
    /// no other ports, so a compromised aggregator cannot use them as port scanners.
    pub ports_refused: u64,
}

impl Event {
    /// Returns whether this is a failure report. Observers repeat those, so dropping one costs only
    /// time.
    #[must_use]
    pub const fn is_repeated(&self) -> bool {
        matches!(self, Self::Mesh(MeshEvent::Claim(claim)) if matches!(claim.finding, Finding::Missed { .. }))
    }

    /// Returns the members that this event shows to be alive. The judge must learn of them if it is dropped.
    #[must_use]
    pub fn vouches_for(&self) -> Vec<MemberKey> {
        match self {
            Self::Heard(member) | Self::Proof { by: member, .. } => vec![*member],
            Self::ProofsRelayed(proofs) => proofs.iter().map(|(agent, _)| *agent).collect(),
            Self::Verified { by, answers } => answers.vouches_for().chain([*by]).collect(),
            Self::Mesh(MeshEvent::Claim(claim)) => Vec::from_iter(claim.vouches_for()),
            Self::Mesh(MeshEvent::Report(report)) => vec![report.node],
            _ => Vec::new(),
        }
    }
}
