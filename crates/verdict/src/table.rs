//! The total table: agent × kubelet port × heartbeats → row.

use crate::verdict::{Rule, Verdict};

/// What is known of a node's agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Agent {
    /// It answers someone.
    Answers,
    /// It answers nobody.
    Silent,
    /// It said goodbye.
    Left,
}

/// What is known of a node's kubelet port: the most alive answer that any
/// verifier got and that counts for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Port {
    /// TLS was finished and HTTP answered.
    AnswersTls,
    /// The kernel accepts, and nobody answers.
    AcceptsOnly,
    /// It refuses: a packet of the host, or of a firewall before it.
    Refuses,
    /// Nothing comes back on a path that worked.
    Silent,
    /// No verifier had a path that worked, so silence says nothing.
    NeverReachable,
}

/// What is known of a node's heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Heartbeats {
    /// One was seen after the evidence began.
    Moving,
    /// None was, and there is a Lease to show it.
    Silent,
    /// There is no Lease to look at (external regime), and nothing else moved.
    None,
}

/// What a cell of the table says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// The verdict once the row's conditions hold.
    pub verdict: Verdict,
    /// How long the evidence must have stood.
    pub persistence: Persistence,
    /// Whether heartbeats must be silent for two observed periods besides.
    pub needs_silence: bool,
    /// The rule that the decision names.
    pub rule: Rule,
    /// Why this cell has this row.
    pub because: &'static str,
}

/// How long evidence must have stood.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// Nothing is written: the row holds at once.
    None,
    /// The profile's interval: the host is silent.
    Profile,
    /// In-tree's default grace: the host, and so its data plane, may live.
    InTreeGrace,
}

impl Agent {
    /// Every value, for tests and metrics.
    pub const ALL: [Self; 3] = [Self::Answers, Self::Silent, Self::Left];
}

impl Port {
    /// Every value, the most alive first.
    pub const ALL: [Self; 5] = [
        Self::AnswersTls,
        Self::AcceptsOnly,
        Self::Refuses,
        Self::Silent,
        Self::NeverReachable,
    ];
}

impl Heartbeats {
    /// Every value, for tests and metrics.
    pub const ALL: [Self; 3] = [Self::Moving, Self::Silent, Self::None];
}

/// The row of a cell. Total by construction: the compiler checks that no cell is
/// missing.
///
/// An agent's own word about its node (its checks of the kubelet and of the API
/// server) is no column: it exists only where the agent answers, and stands beside
/// this table.
#[must_use]
pub const fn row(agent: Agent, port: Port, heartbeats: Heartbeats) -> Row {
    match agent {
        Agent::Answers => agent_answers(port, heartbeats),
        Agent::Silent => agent_silent(port, heartbeats),
        Agent::Left => agent_left(port, heartbeats),
    }
}

const fn agent_answers(port: Port, heartbeats: Heartbeats) -> Row {
    match (port, heartbeats) {
        (_, Heartbeats::Moving) => unwritten(
            Verdict::Alive,
            Rule::AgentAnswers,
            "the agent and the kubelet are both up",
        ),
        (_, Heartbeats::None) => unwritten(
            Verdict::Alive,
            Rule::AgentAnswers,
            "the agent responds; without heartbeats, only its own checks can detect a kubelet \
             failure",
        ),
        (Port::AcceptsOnly | Port::Refuses, Heartbeats::Silent) => slow(
            Verdict::KubeletDown,
            Rule::PortDeadAndHeartbeatsSilent,
            "the host is up, but the kubelet port is down and heartbeats have stopped",
        ),
        (Port::AnswersTls | Port::Silent | Port::NeverReachable, Heartbeats::Silent) => slow(
            Verdict::ApiCutOff,
            Rule::HeartbeatsSilent,
            "the host is up, but no kubelet heartbeat reaches the API server",
        ),
    }
}

const fn agent_silent(port: Port, heartbeats: Heartbeats) -> Row {
    match (port, heartbeats) {
        (Port::AnswersTls, _) => unwritten(
            Verdict::AgentMissing,
            Rule::PortAnswers,
            "the kubelet port responds, so only the agent is down",
        ),
        (Port::AcceptsOnly | Port::Refuses, Heartbeats::Moving) => unwritten(
            Verdict::AgentMissing,
            Rule::HeartbeatAfterEvidence,
            "the kubelet sends heartbeats to the API server, so it is running, whatever its port \
             returns",
        ),
        (Port::AcceptsOnly, Heartbeats::Silent | Heartbeats::None) => slow(
            Verdict::KubeletDown,
            Rule::PortDeadAndHeartbeatsSilent,
            "the kubelet port accepts connections but does not respond, so the host's processes \
             are hung",
        ),
        (Port::Refuses, Heartbeats::Silent | Heartbeats::None) => slow(
            Verdict::KubeletDown,
            Rule::PortDeadAndHeartbeatsSilent,
            "the host refuses connections, so it is up, but its kubelet and agent are down",
        ),
        (Port::Silent | Port::NeverReachable, Heartbeats::Moving) => unwritten(
            Verdict::MeshCutOff,
            Rule::HeartbeatAfterEvidence,
            "no peer can reach the node, but its kubelet still reaches the API server",
        ),
        (Port::Silent, Heartbeats::Silent | Heartbeats::None) => Row {
            verdict: Verdict::Unreachable,
            persistence: Persistence::Profile,
            needs_silence: false,
            rule: Rule::NoPacketFromHost,
            because: "the host responds to no probe, and no kubelet heartbeat has been seen",
        },
        (Port::NeverReachable, Heartbeats::Silent | Heartbeats::None) => Row {
            verdict: Verdict::Unreachable,
            persistence: Persistence::Profile,
            needs_silence: true,
            rule: Rule::NoPacketAndHeartbeatsSilent,
            because: "the agent does not respond and the kubelet port was never reachable, which \
                      is weak evidence",
        },
    }
}

const fn agent_left(port: Port, heartbeats: Heartbeats) -> Row {
    match (port, heartbeats) {
        (_, Heartbeats::Moving) => unwritten(
            Verdict::Left,
            Rule::SaidGoodbye,
            "the agent left gracefully, and the kubelet still sends heartbeats",
        ),
        (Port::AnswersTls, Heartbeats::Silent | Heartbeats::None) => unwritten(
            Verdict::Left,
            Rule::SaidGoodbye,
            "the agent left gracefully, and the kubelet port still responds",
        ),
        (Port::AcceptsOnly | Port::Refuses, Heartbeats::Silent | Heartbeats::None) => slow(
            Verdict::KubeletDown,
            Rule::PortDeadAndHeartbeatsSilent,
            "the agent left gracefully; the host is up, but its kubelet is down",
        ),
        (Port::Silent, Heartbeats::Silent | Heartbeats::None) => Row {
            verdict: Verdict::Unreachable,
            persistence: Persistence::Profile,
            needs_silence: true,
            rule: Rule::NoPacketAndHeartbeatsSilent,
            because: "the agent left gracefully and the kubelet port does not respond, which is \
                      weak evidence",
        },
        (Port::NeverReachable, Heartbeats::Silent | Heartbeats::None) => unwritten(
            Verdict::Unverifiable,
            Rule::TooFewVerifiers,
            "the agent left gracefully, and no peer has another way to check the host",
        ),
    }
}

const fn unwritten(verdict: Verdict, rule: Rule, because: &'static str) -> Row {
    Row {
        verdict,
        persistence: Persistence::None,
        needs_silence: false,
        rule,
        because,
    }
}

/// Where the data plane may live we are never faster than in-tree.
const fn slow(verdict: Verdict, rule: Rule, because: &'static str) -> Row {
    Row {
        verdict,
        persistence: Persistence::InTreeGrace,
        needs_silence: true,
        rule,
        because,
    }
}

#[cfg(test)]
mod tests;
