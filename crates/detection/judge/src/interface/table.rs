//! The observed states of an agent, a kubelet port and heartbeats.

/// The observed state of a node's agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Agent {
    /// The agent answers at least one member.
    Answers,
    /// The agent answers no member.
    Silent,
    /// The agent left gracefully.
    Left,
}

/// The observed state of a node's kubelet port: the best response that any verifier got and that
/// counts for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Port {
    /// The TLS handshake completed and an HTTP response arrived.
    AnswersTls,
    /// The kernel accepts connections, but the kubelet does not respond.
    AcceptsOnly,
    /// Connections are refused, by the host or by a firewall in front of it.
    Refuses,
    /// No response arrives on a path that had worked.
    Silent,
    /// No verifier had a path that worked, so silence is not evidence.
    NeverReachable,
}

/// The observed state of a node's heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Heartbeats {
    /// A heartbeat was seen after the evidence began.
    Moving,
    /// The node has a Lease, and no heartbeat was seen after the evidence began.
    Silent,
    /// The node has no Lease (external regime), and no other heartbeat was seen.
    None,
}
