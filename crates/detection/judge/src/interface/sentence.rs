//! One sentence for each rule, for `explain`, the Ready condition and Events.

use crate::interface::verdict::Rule;

impl Rule {
    /// Describes what the rule has found, or why it suppresses a mark.
    #[must_use]
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::NoPacketFromHost => {
                "The host responds to no probe, and no kubelet heartbeat has been seen."
            }
            Self::NoPacketAndHeartbeatsSilent => {
                "Peers get no packet from the host, and its kubelet's heartbeats have stopped."
            }
            Self::NoPacketAndNoEcho => {
                "Peers get no packet from the host, and its kubelet did not answer a heartbeat \
                 request."
            }
            Self::NoPacketAndNoRequest => {
                "Peers have had no packet from the host for 50 s, and heartbeat requests fail."
            }
            Self::NoEcho => {
                "The host sends no packet, and its kubelet has not answered a heartbeat request \
                 for at least 35 s."
            }
            Self::HeartbeatExpired => {
                "The kubelet has neither renewed its Lease nor reported its status for too long."
            }
            Self::AgentSaysKubeletFails => {
                "The kubelet is down: the node's agent reports that both kubelet ports fail."
            }
            Self::PortDeadAndHeartbeatsSilent => {
                "The kubelet is down: the host is up, but the kubelet port refuses connections or \
                 never answers, and heartbeats have stopped."
            }
            Self::AgentSaysApiFails => {
                "The kubelet cannot reach the API server: the node's agent reports that its check \
                 of that path fails, and heartbeats have stopped."
            }
            Self::HeartbeatsSilent => {
                "The kubelet's heartbeats do not reach the API server, although the host is up \
                 and no check finds the kubelet down."
            }
            Self::HostHangs => {
                "The host seems to hang: its kernel accepts connections, but its agent and its \
                 kubelet have stopped responding."
            }
            Self::AgentAnswers => "The agent responds.",
            Self::HeartbeatAfterEvidence => {
                "The agent does not respond, but the kubelet still reaches the API server."
            }
            Self::TakenBack => {
                "The kubelet reverted a mark, but no peer has reached the node since."
            }
            Self::PortAnswers => "The kubelet port responds, but the agent does not.",
            Self::SaidGoodbye => "The agent left gracefully; swimlet checks the kubelet directly.",
            Self::TooFewVerifiers => {
                "Too few hosts have reached this node before, so their failed probes are not \
                 enough evidence."
            }
            Self::NoAgentEver => {
                "No agent has been seen on this node, or its labels say that it runs none."
            }
            _ => self.suppression(),
        }
    }

    const fn suppression(self) -> &'static str {
        match self {
            Self::BrakeMinority => {
                "Marking is suppressed: the leader sees half of the nodes or fewer (circuit \
                 breaker minority)."
            }
            Self::PoolLimit => {
                "Marking is suppressed: its pool has reached the maxMarked of its \
                 NodeLivenessPolicy."
            }
            Self::BrakeGraded => {
                "Marking is suppressed: many nodes became unreachable within a minute, and not \
                 every other zone has confirmed this one (circuit breaker graded)."
            }
            Self::SharedCause => {
                "Marking is suppressed: more than a tenth of the nodes lack proof of life at \
                 once, which points to a shared cause."
            }
            Self::HangLimit => {
                "Marking is suppressed: the host seems to hang, but too many others hang too, or \
                 did in the last five minutes."
            }
            Self::Hold => "Marking is suppressed: the Node has the swimlet.dev/hold annotation.",
            Self::Paused => {
                "Marking is suppressed: all writes are paused (swimlet.dev/pause on the leader \
                 election Lease)."
            }
            Self::Overtaken => {
                "Marking is suppressed: newer evidence cancelled the decision before the Node was \
                 updated."
            }
            _ => "Marking is suppressed.",
        }
    }
}
