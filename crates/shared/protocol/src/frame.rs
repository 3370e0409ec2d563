//! Datagram messages: probes and the data that they carry.
//!
//! A frame does not name its sender. Its link is bound to one certificate, whose identity is the
//! sender. Frames carry ages instead of timestamps, so clocks need not agree.

use std::net::SocketAddr;
use std::sync::Arc;

use bincode::{Decode, Encode};

use crate::bounded::Bounded;
use crate::identity::MemberKey;
use crate::member::{Generation, Incarnation, MemberRecord, MemberState};

/// Largest encoded frame in bytes: a QUIC datagram that fits the smallest
/// path MTU that QUIC allows (1,200 bytes) together with its overhead.
pub const FRAME_BYTES_MAX: usize = 1_100;
/// The maximum number of membership updates in one frame. The frame's byte limit is reached first.
pub const NEWS_MAX: usize = 64;
/// Most claims in one frame.
pub const CLAIMS_MAX: usize = 40;
/// Most subjects of one verification round in one frame: 38 IPv6 subjects fill 1,073 bytes.
pub const SUBJECTS_MAX: usize = 38;
/// Most self-reports in one frame.
pub const REPORTS_MAX: usize = 40;

/// A mesh message that is sent as one QUIC datagram.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Frame {
    /// A liveness probe, sent once per round from each observer to each subject.
    Probe(Probe),
    /// The answer to a probe.
    Ack(Ack),
    /// A request to probe `subject` now and report the result (an indirect probe).
    ProbeRequest(ProbeRequest),
    /// The answer to a probe request.
    ProbeReport(ProbeReport),
    /// Membership updates for neighbours.
    Gossip(News),
    /// Reports to aggregators of members that stopped or resumed answering probes.
    Claims(Bounded<Claim, CLAIMS_MAX>),
    /// Agents' self-check results, sent to aggregators. An agent reports only for itself; an
    /// aggregator relays its agents' reports.
    Reports(Bounded<SelfReport, REPORTS_MAX>),
    /// A request to check the listed nodes and reply with the round number. Only aggregators send
    /// it.
    Verify(Verify),
    /// The answer to [`Frame::Verify`].
    Verified(Verified),
    /// An announcement of a graceful leave. Only the leaving member sends it.
    Leave(Leave),
    /// The share of the cluster that the sender sees alive. Only aggregators exchange it.
    View(View),
    /// An aggregator's request that an agent check whether its kubelet reaches the API server, and
    /// answer with [`Frame::Proof`].
    ProofRequest,
    /// The answer to [`Frame::ProofRequest`]. The agent also sends it when the check fails or recovers.
    Proof(Proof),
    /// Agents' answers, which the aggregator that got them relays to the other aggregators.
    Proofs(Bounded<(MemberKey, Proof), REPORTS_MAX>),
}

impl Frame {
    /// Returns the members besides the sender whose agent or host this frame shows to be alive.
    #[must_use]
    pub fn vouches_for(&self) -> Vec<MemberKey> {
        match self {
            Self::ProbeReport(report) if report.outcome == ProbeOutcome::Reached => {
                vec![report.subject]
            }
            Self::Claims(claims) => claims.iter().filter_map(Claim::vouches_for).collect(),
            Self::Reports(reports) => reports.iter().map(|report| report.node).collect(),
            Self::Verified(verified) => verified.vouches_for().collect(),
            Self::Proofs(proofs) => proofs.iter().map(|(agent, _)| *agent).collect(),
            _ => Vec::new(),
        }
    }
}

/// The membership updates carried in one frame.
pub type News = Bounded<Update, NEWS_MAX>;

/// A direct liveness probe (SWIM's ping).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Probe {
    /// A sequence number chosen by the prober and echoed in the ack.
    pub seq: u32,
    /// The target's generation, as known to the prober.
    pub target: Generation,
    /// The target's state in the prober's table. Members up to 0.2.0 refute it (Lifeguard's buddy
    /// system, arXiv 1707.00788 §IV-C).
    pub held: MemberState,
    /// Digest of the prober's member table; see [`crate::stream::SyncRequest`].
    pub digest: u64,
    /// Piggybacked membership updates.
    pub news: News,
}

/// The answer to a probe.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Ack {
    /// The sequence number of the probe being acknowledged.
    pub seq: u32,
    /// The answering member's generation.
    pub generation: Generation,
    /// The answering member's incarnation: a refutation if it was raised.
    pub incarnation: Incarnation,
    /// Milliseconds from now until the next probe between the two, so that a member's
    /// neighbours spread over the period. If they watch each other, whoever answers sends it.
    pub next_slot_ms: u16,
    /// Digest of the answering member's table.
    pub digest: u64,
    /// Piggybacked membership updates.
    pub news: News,
}

/// Asks a co-observer for an indirect probe.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ProbeRequest {
    /// A sequence number chosen by the requester and echoed in the report.
    pub seq: u32,
    /// The member to probe.
    pub subject: MemberKey,
    /// The age of the requester's earliest unanswered probe, in milliseconds. 0 means that no probe
    /// has timed out yet, so the request is not a failure report.
    pub silent_ms: u32,
}

/// The reply to an indirect probe request.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ProbeReport {
    /// The sequence number of the request.
    pub seq: u32,
    /// The member that was probed.
    pub subject: MemberKey,
    /// The result of the probe.
    pub outcome: ProbeOutcome,
}

/// The result of an indirect probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ProbeOutcome {
    /// The subject answered.
    Reached,
    /// The subject did not answer in time.
    NotReached,
    /// Lifeguard's nack: the co-observer has no link to the subject, or is too degraded to report.
    /// It shows only that the co-observer is alive.
    NoStatement,
}

/// A membership update, spread by gossip.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Update {
    /// A member joined or rejoined; carries its full record.
    Joined {
        /// The member's record. It is shared because it is stored, queued and forwarded.
        record: Arc<MemberRecord>,
        /// The member's incarnation number.
        incarnation: Incarnation,
    },
    /// The state of a known member changed.
    Changed {
        /// The member whose state changed.
        subject: MemberKey,
        /// The subject's generation that the update applies to.
        generation: Generation,
        /// The subject's incarnation number that the update applies to.
        incarnation: Incarnation,
        /// The subject's new state.
        state: MemberState,
        /// The member that reported the failure; the subject itself for `Alive` and `Left`.
        by: MemberKey,
    },
}

/// One observer's report to the aggregators about its probes of one subject.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Claim {
    /// The observer that made the report: the sender, unless an aggregator relays it.
    pub accuser: MemberKey,
    /// The member that was probed.
    pub subject: MemberKey,
    /// The subject's generation, as the accuser knows it.
    pub generation: Generation,
    /// The result of the observer's probes.
    pub finding: Finding,
    /// The age of the finding in milliseconds: its age when sent, plus the time queued at each hop.
    pub age_ms: u32,
    /// The accuser's local health multiplier (Lifeguard §IV-A), from 0 (healthy) to 8 (degraded).
    pub health: u8,
}

impl Claim {
    /// Returns the subject if it answered.
    #[must_use]
    pub fn vouches_for(&self) -> Option<MemberKey> {
        (self.finding == Finding::Answered).then_some(self.subject)
    }
}

/// The result of an observer's probes of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Finding {
    /// The subject does not answer probes.
    Missed {
        /// Age of the earliest unanswered probe after the last answer, in milliseconds
        /// at the moment of the finding.
        silent_ms: u32,
        /// Whether the last missed probe was made at another member's request, and not on the
        /// accuser's own schedule.
        indirect: bool,
    },
    /// The subject answered, possibly after earlier failures.
    Answered,
}

/// The results of an agent's self-checks on its own node.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SelfReport {
    /// The agent that ran the checks.
    pub node: MemberKey,
    /// The generation of that agent.
    pub generation: Generation,
    /// Age of the report in milliseconds, as for [`Claim::age_ms`].
    pub age_ms: u32,
    /// The result of `GET 127.0.0.1:10248/healthz`.
    pub kubelet_healthz: Check,
    /// The result of a TLS check of the kubelet's port, 10250 by default.
    pub kubelet_port: Check,
    /// The result of a TCP connect to the API server.
    pub api: Check,
}

/// The status of a self-check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum Check {
    /// The check has not run yet, or is not configured.
    #[default]
    Unknown,
    /// The last try succeeded.
    Passing,
    /// The check has succeeded before and now fails.
    Failing,
    /// The check has never succeeded, so its failure is not evidence.
    NeverWorked,
}

/// The state of an agent's proof check: whether its kubelet works and reaches the API server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Proof {
    /// Milliseconds since the check last passed. `None` if it never has, so that its failure is
    /// no evidence.
    pub passed_ms: Option<u32>,
    /// Milliseconds since the first of the failed checks that followed; `None` while it passes.
    pub failing_ms: Option<u32>,
}

/// An aggregator's request for active verification.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Verify {
    /// The verification round number, echoed in the reply.
    pub round: u32,
    /// The nodes to check, with one entry per known address.
    pub subjects: Bounded<VerifySubject, SUBJECTS_MAX>,
}

/// One address of one node to be tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct VerifySubject {
    /// The node's agent.
    pub subject: MemberKey,
    /// The kubelet's address. The verifier probes the agent at the agent's own known addresses.
    pub kubelet: SocketAddr,
}

/// The answers of one verifier to one request.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Verified {
    /// The round number of the request.
    pub round: u32,
    /// The verifier's local health multiplier, from 0 (healthy) to 8 (degraded).
    pub health: u8,
    /// One answer per subject of the request that was tried.
    pub answers: Bounded<Answer, SUBJECTS_MAX>,
}

/// The longest silence that a profile needs for a mark. An older packet delays no mark.
const RECENTLY_REACHED_MS: u32 = 15_000;

impl Verified {
    /// Returns the subjects whose agent or kubelet port sent a packet, now or in the last 15 s.
    pub fn vouches_for(&self) -> impl Iterator<Item = MemberKey> {
        let responded = self.answers.iter().filter(|answer| {
            answer.agent == AgentAnswer::Answers
                || answer
                    .agent_reached_ms
                    .is_some_and(|age| age < RECENTLY_REACHED_MS)
                || !matches!(answer.port, PortAnswer::Silent | PortAnswer::Untried)
        });
        responded.map(|answer| answer.subject)
    }
}

/// A verifier's result for one subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Answer {
    /// Position in the request.
    pub index: u8,
    /// The subject at that position.
    pub subject: MemberKey,
    /// Whether its agent answered a probe.
    pub agent: AgentAnswer,
    /// Milliseconds between the verifier's last contact with the agent and the request. `None` if
    /// there was none within the baseline window, in which case the agent's silence is not
    /// evidence.
    pub agent_reached_ms: Option<u32>,
    /// The result of checking the subject's kubelet port.
    pub port: PortAnswer,
    /// Whether the verifier had reached that kubelet port within the baseline window. If not, a
    /// failed check is not evidence.
    pub port_baseline: bool,
}

/// The result of a verifier's probe of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum AgentAnswer {
    /// The agent answered.
    Answers,
    /// The agent did not answer in time.
    Silent,
    /// The agent was not probed, because the verifier knows no address for it.
    Untried,
}

/// The result of checking a kubelet's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum PortAnswer {
    /// TLS was finished and HTTP answered, with whatever status.
    Tls {
        /// Whether the served certificate names the node.
        names_node: bool,
    },
    /// TCP connected, so the host's kernel is running, but TLS or HTTP failed or timed out.
    Accepts,
    /// The connection was refused: a packet of the host (or of a firewall) came back.
    Refuses,
    /// The connection attempt timed out.
    Silent,
    /// The port was not checked.
    Untried,
}

/// A member's announcement that it leaves gracefully.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Leave {
    /// The generation that is ending.
    pub generation: Generation,
    /// The member's last incarnation number.
    pub incarnation: Incarnation,
}

/// The share of the cluster that an aggregator sees alive. One that sees no majority, and less than
/// another, does not run for leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct View {
    /// The number of nodes that the aggregator sees alive.
    pub alive: u32,
    /// The number of nodes that had an agent within the last day and did not leave gracefully.
    pub of: u32,
}
