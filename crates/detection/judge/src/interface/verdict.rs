//! Verdicts, and the rules that lead to them.

use std::fmt;

/// The judge's conclusion about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// The node's agent answers.
    Alive,
    /// The host sends no packets of any kind. The node is marked.
    Unreachable,
    /// The host is up but its kubelet is down. The node is marked.
    KubeletDown,
    /// The host is up but its kubelet cannot reach the API server. The node is marked.
    ApiCutOff,
    /// Heartbeats have long stopped on a node that the mesh cannot check and no other detector
    /// watches. The node is marked.
    HeartbeatSilent,
    /// No peer reaches the node, but its kubelet reaches the API server.
    MeshCutOff,
    /// The kubelet answers, but the agent does not.
    AgentMissing,
    /// The agent left gracefully, so the kubelet is checked directly.
    Left,
    /// Too few verifiers have a working path to the node.
    Unverifiable,
    /// The node never had an agent.
    Unmonitored,
    /// The node would be marked, but a circuit breaker, hold or pause suppresses that.
    Withheld,
}

/// The rule that produced a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// The agent answers.
    AgentAnswers,
    /// No packet came from the host to any verifier, on any known address.
    NoPacketFromHost,
    /// No packet came from the host, the evidence was weak, and heartbeats stopped for two periods.
    NoPacketAndHeartbeatsSilent,
    /// The agent reports that both of the kubelet's ports fail.
    AgentSaysKubeletFails,
    /// The kubelet's port refuses connections or never answers, and its heartbeats have stopped.
    PortDeadAndHeartbeatsSilent,
    /// The agent's check of the API server or its proof check fails, and the kubelet is silent.
    AgentSaysApiFails,
    /// The host answers, but there is no proof of life, and the kubelet is silent.
    HeartbeatsSilent,
    /// The Lease of a node that peers cannot check has expired while Kubernetes is slow to detect that, or
    /// any kubelet has been silent for 15 minutes and has ignored a request.
    HeartbeatExpired,
    /// A heartbeat was seen after the evidence began.
    HeartbeatAfterEvidence,
    /// The kubelet reverted the mark, and no peer reaches the node.
    TakenBack,
    /// The kubelet's port answers.
    PortAnswers,
    /// The agent left gracefully.
    SaidGoodbye,
    /// Too few verifiers have a working path to the node.
    TooFewVerifiers,
    /// No packet ever came from an agent on the node, or the Node's labels say that it runs none.
    NoAgentEver,
    /// The quorum breaker: half or fewer of the nodes are seen alive.
    BrakeMinority,
    /// The zone-confirmation breaker: many nodes failed at once, and a zone has not confirmed it.
    BrakeGraded,
    /// The `swimlet.dev/hold` annotation.
    Hold,
    /// The `swimlet.dev/pause` annotation.
    Paused,
    /// The decision was superseded before it was written: by a heartbeat, by newer evidence, or
    /// because this process may no longer write.
    Overtaken,
    /// No packet came from the host, the evidence was weak, and the kubelet did not echo a
    /// heartbeat request.
    NoPacketAndNoEcho,
    /// Too few peers can check the node, and its kubelet has long failed to echo a heartbeat
    /// request.
    NoEcho,
    /// No packet came from the host for the grace period, and heartbeat requests did not work.
    NoPacketAndNoRequest,
    /// Many nodes lack proof of life at once, so the fault is probably not in the nodes.
    SharedCause,
    /// The node's pool has reached its limit of marked nodes.
    PoolLimit,
    /// The host's kernel accepts connections, and neither its agent nor its kubelet responds. This rule marks
    /// only replicas.
    HostHangs,
    /// Too many hosts hang, or were recently marked for that.
    HangLimit,
}

impl Verdict {
    /// Returns the Ready condition's reason for this verdict; `None` if the verdict does not mark
    /// the node.
    ///
    /// KEP-6371 lets external detectors use any reason except `NodeStatusUnknown`.
    #[must_use]
    pub const fn reason(self) -> Option<&'static str> {
        match self {
            Self::Unreachable => Some("NodeUnreachableFromPeers"),
            Self::KubeletDown => Some("KubeletUnresponsive"),
            Self::ApiCutOff => Some("NodeCutOffFromApiServer"),
            Self::HeartbeatSilent => Some("HeartbeatExpired"),
            Self::Alive
            | Self::MeshCutOff
            | Self::AgentMissing
            | Self::Left
            | Self::Unverifiable
            | Self::Unmonitored
            | Self::Withheld => None,
        }
    }

    /// Returns whether swimlet uses this reason when it marks a node.
    #[must_use]
    pub fn is_reason(reason: &str) -> bool {
        Self::WRITTEN
            .into_iter()
            .any(|verdict| verdict.reason() == Some(reason))
    }

    /// Every verdict.
    pub const ALL: [Self; 11] = [
        Self::Alive,
        Self::Unreachable,
        Self::KubeletDown,
        Self::ApiCutOff,
        Self::HeartbeatSilent,
        Self::MeshCutOff,
        Self::AgentMissing,
        Self::Left,
        Self::Unverifiable,
        Self::Unmonitored,
        Self::Withheld,
    ];

    /// The verdicts for which a node is marked `Ready=Unknown`.
    pub const WRITTEN: [Self; 4] = [
        Self::Unreachable,
        Self::KubeletDown,
        Self::ApiCutOff,
        Self::HeartbeatSilent,
    ];

    /// The verdict's name in metrics and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "Alive",
            Self::Unreachable => "Unreachable",
            Self::KubeletDown => "KubeletDown",
            Self::ApiCutOff => "ApiCutOff",
            Self::HeartbeatSilent => "HeartbeatSilent",
            Self::MeshCutOff => "MeshCutOff",
            Self::AgentMissing => "AgentMissing",
            Self::Left => "Left",
            Self::Unverifiable => "Unverifiable",
            Self::Unmonitored => "Unmonitored",
            Self::Withheld => "Withheld",
        }
    }
}

impl Rule {
    /// The rule's name in metrics and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AgentAnswers => "AgentAnswers",
            Self::NoPacketFromHost => "NoPacketFromHost",
            Self::NoPacketAndHeartbeatsSilent => "NoPacketAndHeartbeatsSilent",
            Self::AgentSaysKubeletFails => "AgentSaysKubeletFails",
            Self::PortDeadAndHeartbeatsSilent => "PortDeadAndHeartbeatsSilent",
            Self::AgentSaysApiFails => "AgentSaysApiFails",
            Self::HeartbeatsSilent => "HeartbeatsSilent",
            Self::HeartbeatExpired => "HeartbeatExpired",
            Self::HeartbeatAfterEvidence => "HeartbeatAfterEvidence",
            Self::TakenBack => "TakenBack",
            Self::PortAnswers => "PortAnswers",
            Self::SaidGoodbye => "SaidGoodbye",
            Self::TooFewVerifiers => "TooFewVerifiers",
            Self::NoAgentEver => "NoAgentEver",
            Self::BrakeMinority => "BrakeMinority",
            Self::BrakeGraded => "BrakeGraded",
            Self::Hold => "Hold",
            Self::Paused => "Paused",
            Self::Overtaken => "Overtaken",
            Self::NoPacketAndNoEcho => "NoPacketAndNoEcho",
            Self::NoEcho => "NoEcho",
            Self::NoPacketAndNoRequest => "NoPacketAndNoRequest",
            Self::SharedCause => "SharedCause",
            Self::PoolLimit => "PoolLimit",
            Self::HostHangs => "HostHangs",
            Self::HangLimit => "HangLimit",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
