//! The events and errors that the transport reports to its owner.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use swimlet_protocol::{Frame, Identity, MemberKey, SyncPart, SyncRequest};
use tokio::sync::mpsc;

/// The bounded queue of events.
pub type EventReceiver = mpsc::Receiver<Event>;

/// An event from the transport.
///
/// For each peer, `LinkUp` and `LinkDown` alternate, and its frames arrive between them. A
/// duplicate connection, as after simultaneous dials, is resolved without an event.
#[derive(Clone, Debug)]
pub enum Event {
    /// A link to a peer is up.
    LinkUp {
        /// The peer's identity, from its certificate.
        peer: Identity,
        /// The peer's address.
        remote: SocketAddr,
        /// Whether we dialled.
        dialled: bool,
    },
    /// The last connection to a peer has closed.
    LinkDown {
        /// The peer whose link closed.
        peer: MemberKey,
        /// The reason that the link closed.
        reason: LinkLoss,
    },
    /// A [`dial`](crate::Transport::dial) failed at every address.
    DialFailed {
        /// The peer that was dialled.
        peer: MemberKey,
        /// The error from the last address tried.
        reason: DialError,
    },
    /// A datagram from a peer.
    Frame {
        /// The sender, as authenticated by its certificate.
        from: MemberKey,
        /// The decoded frame.
        frame: Frame,
    },
    /// A peer requests a sync. Respond with [`reply`](crate::Transport::reply).
    SyncRequested {
        /// The requester, as authenticated by its certificate. `request.record` is its own record.
        from: Identity,
        /// The request's ID, to be passed with the reply.
        token: u64,
        /// The sync request that the peer sent.
        request: SyncRequest,
    },
    /// One part of the response to our sync request.
    SyncAnswered {
        /// The responder, as authenticated by its certificate.
        from: MemberKey,
        /// One part of the response; `more` says whether another follows.
        part: SyncPart,
    },
    /// A [`join`](crate::Transport::join) failed.
    JoinFailed {
        /// The seed's address.
        address: SocketAddr,
        /// The reason that the join failed.
        reason: JoinError,
    },
    /// A peer's connection or message was rejected.
    Refused {
        /// The peer's source address, which may be spoofed.
        remote: SocketAddr,
        /// The reason for the rejection.
        reason: RefusedReason,
    },
}

/// The reason that a link closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkLoss {
    /// This member closed the link.
    ClosedHere,
    /// The peer closed the link.
    ClosedByPeer,
    /// The peer sent a stateless reset, which means that it restarted.
    Reset,
    /// No packet arrived within the idle timeout.
    Idle,
    /// The peer sent too many malformed datagrams.
    Malformed,
    /// The Node named in the peer's certificate was deleted.
    Revoked,
    /// QUIC failed with the given error message.
    Failed(String),
}

impl fmt::Display for LinkLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClosedHere => f.write_str("closed locally"),
            Self::ClosedByPeer => f.write_str("closed by the peer"),
            Self::Reset => f.write_str("the peer restarted"),
            Self::Idle => f.write_str("idle timeout"),
            Self::Malformed => f.write_str("too many malformed datagrams"),
            Self::Revoked => f.write_str("the Node named in the peer's certificate was deleted"),
            Self::Failed(what) => write!(f, "failed: {what}"),
        }
    }
}

/// The reason that a certificate was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The certificate does not chain to a trusted CA.
    #[error("the certificate was not issued by this cluster's CA")]
    ForeignCa,
    /// The certificate has expired.
    #[error("the certificate has expired according to this host's clock")]
    Expired,
    /// The certificate names a Node that was deleted.
    #[error("the certificate belongs to a deleted Node")]
    Revoked,
    /// The extended key usage lacks client or server authentication.
    #[error("the certificate's extended key usage lacks client or server authentication")]
    Usage,
    /// The certificate names no member, or more than one.
    #[error("the certificate must have exactly one URI SAN, with a member's identity: {0}")]
    NoIdentity(String),
    /// The certificate names a member of another cluster.
    #[error("the certificate belongs to cluster {found}")]
    WrongCluster {
        /// The other cluster's ID.
        found: String,
    },
    /// The certificate names a different member than the one that was dialled.
    #[error("the certificate was issued for {found}")]
    WrongName {
        /// The identity in the certificate that the peer presented.
        found: Box<Identity>,
    },
    /// The certificate names this member itself.
    #[error("the certificate has this member's own name")]
    Ourselves,
    /// Any other X.509 verification error.
    #[error("the certificate is invalid: {0}")]
    Invalid(String),
}

/// The reason that a peer's connection or message was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefusedReason {
    /// The peer's certificate was rejected.
    #[error(transparent)]
    Certificate(#[from] Refusal),
    /// The peer began a handshake and did not finish it in time.
    #[error("the handshake timed out")]
    Stalled,
    /// The handshake failed in another way.
    #[error("the handshake failed: {0}")]
    Handshake(String),
    /// The link table is full.
    #[error("connection limit reached")]
    LinksFull,
    /// The peer sent a message under another member's identity.
    #[error("{peer} sent a message under another member's identity")]
    Impersonation {
        /// The identity in the peer's certificate.
        peer: Box<Identity>,
    },
    /// The peer has the same name as a live peer at another address. The two keep replacing each
    /// other's link.
    #[error("{peer} is already connected from {elsewhere}; two hosts must not share a name")]
    Namesake {
        /// The name in both certificates.
        peer: Box<Identity>,
        /// The address of the other peer with that name.
        elsewhere: IpAddr,
    },
}

/// Why a dial failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// No usable address was given.
    #[error("the peer has no address in an IP family that this member listens on")]
    NoAddress,
    /// The peer did not respond or complete the handshake in time.
    #[error("timed out")]
    Timeout,
    /// This member rejected the peer's certificate.
    #[error(transparent)]
    Certificate(#[from] Refusal),
    /// The peer refused our certificate, or closed during the handshake.
    #[error("rejected: {0}")]
    TurnedAway(String),
    /// The peer has reached its limit of concurrent handshakes.
    #[error("the peer is busy with other handshakes")]
    Busy,
    /// The dial queue is full.
    #[error("too many pending connection attempts")]
    QueueFull,
    /// Our link table is full.
    #[error("connection limit reached")]
    LinksFull,
    /// The dialled identity is our own.
    #[error("the address belongs to this member")]
    Ourselves,
    /// The transport is shutting down.
    #[error("the transport is stopping")]
    Stopping,
    /// QUIC failed in another way.
    #[error("{0}")]
    Failed(String),
}

/// Why a join failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The connection to the seed failed. The error is [`DialError::Ourselves`] if the seed is this
    /// member, which happens when a seed name resolves to every member.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The seed is connected but did not respond to the sync. The link stays up.
    #[error("the seed did not respond to the state sync: {0}")]
    Sync(String),
}

/// Why a frame was not sent. Each is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// There is no link to that member.
    #[error("no connection to that member")]
    NoLink,
    /// The link's send buffer is full.
    #[error("the connection's send buffer is full")]
    Full,
    /// The frame does not fit a datagram.
    #[error("the frame is too large for a datagram")]
    TooLarge,
}
