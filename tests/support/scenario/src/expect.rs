//! The expectations of a scenario file.

use std::fmt;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use swimlet_judge::{Breaker, Notice, Rule, Verdict};

use crate::NodeId;
use crate::units::Span;

/// An expected result of a run.
///
/// Times are measured from the start of the fault that `of` names (its first occurrence, if it
/// repeats), or from the start of the run if `of` lists nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Expect {
    /// Each of the nodes is marked exactly `times` times.
    Written {
        /// The nodes that must be marked.
        of: Of,
        /// The verdict for which they must be marked.
        #[serde(default)]
        verdict: VerdictName,
        /// The deadline for each node's first mark.
        within: Span,
        /// The earliest time for each node's first mark.
        #[serde(default)]
        after: Span,
        /// The number of times each node must be marked.
        #[serde(default = "once")]
        times: u32,
    },
    /// swimlet takes all replicas of each of the nodes out of their Services, in either step.
    ReplicasLeave {
        /// The nodes whose replicas must leave.
        of: Of,
        /// The deadline for each node's last replica.
        within: Span,
        /// The earliest time for each node's first replica.
        #[serde(default)]
        after: Span,
    },
    /// swimlet takes no replica of the nodes out of its Service. Without this, replicas may leave wherever
    /// another expectation allows a mark.
    ReplicasStay {
        /// The nodes whose replicas must stay.
        of: Of,
    },
    /// swimlet may take the replicas of the nodes out of their Services, and each time all of them return.
    ReplicasReturn {
        /// The nodes whose replicas must return.
        of: Of,
        /// The deadline, from their mark or from the end of the fault, whichever is later.
        within: Span,
    },
    /// A leader decides exactly `times` times on the first step alone for each of the nodes.
    PodsMarked {
        /// The nodes whose pods must be marked.
        of: Of,
        /// The deadline for each node's first mark.
        within: Span,
        /// The earliest time for each node's first mark.
        #[serde(default)]
        after: Span,
        /// The number of marks per node. A new leader marks the pods again.
        #[serde(default = "once")]
        times: u32,
    },
    /// The nodes may be marked, up to `times` times each, but need not be.
    MayBeWritten {
        /// The nodes that may be marked.
        of: Of,
        /// The verdict for which they may be marked; `None` allows any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        verdict: Option<VerdictName>,
        /// The maximum number of marks per node.
        #[serde(default = "once")]
        times: u32,
        /// The earliest time at which a node may be marked.
        #[serde(default)]
        after: Span,
        /// The latest time at which a node may be marked; `None` for no limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        within: Option<Span>,
    },
    /// At most a given number of the nodes are marked.
    WrittenAtMost {
        /// The nodes to count.
        of: Of,
        /// The maximum number of them that may be marked.
        nodes: u32,
    },
    /// A notice of the given kind is emitted.
    Noticed {
        /// The kind of notice expected.
        notice: NoticeKind,
        /// The nodes, one of which the notice must name if it is about a node.
        #[serde(default)]
        of: Of,
        /// The deadline for the notice.
        within: Span,
    },
    /// No notice of the given kind is emitted.
    NotNoticed {
        /// The kind of notice that must not occur.
        notice: NoticeKind,
    },
    /// A leader's judge reaches the given verdict for each of the nodes.
    Decided {
        /// The nodes that must receive the verdict.
        of: Of,
        /// The expected verdict.
        verdict: VerdictName,
        /// The deadline for the decision.
        within: Span,
    },
    /// At the end of the run, the leader's verdict for each of the nodes is the given one.
    EndsAs {
        /// The nodes to check.
        of: Of,
        /// The expected final verdict.
        verdict: VerdictName,
    },
    /// The Ready condition of each of the nodes is `True` at the deadline.
    ReadyBy {
        /// The nodes that must be Ready.
        of: Of,
        /// The deadline, at which the condition is checked.
        within: Span,
    },
    /// At the deadline, every live member considers every other alive.
    OneMesh {
        /// The fault from whose start `within` is measured.
        #[serde(default)]
        of: Of,
        /// The deadline, at which the member tables are checked.
        within: Span,
    },
    /// No healthy member ever declares another healthy member down.
    NoFalseDowns,
    /// Healthy members declare other healthy members down at most a given number of times in total.
    FalseDownsAtMost {
        /// The maximum number of false Down events.
        events: u64,
    },
    /// Leadership changes at most a given number of times after the start.
    LeaderChangesAtMost {
        /// The maximum number of leader changes.
        changes: u32,
    },
    /// Kubelets revert at most a given number of marks, over all nodes.
    TakenBackAtMost {
        /// The maximum number of marks that kubelets revert.
        times: u32,
    },
    /// The node lifecycle controller marks no nodes other than these.
    InTreeOnly {
        /// The nodes that the in-tree controller may mark.
        of: Of,
    },
    /// At the end of the run, no member table exceeds the given size.
    MembersAtMost {
        /// The maximum number of other members in any member's table.
        members: usize,
    },
    /// No process ever has more than the given number of packets queued.
    InboxAtMost {
        /// The maximum number of packets queued at one process.
        packets: u64,
    },
    /// The API server accepts at most a given number of heartbeat requests over the run.
    RequestsAtMost {
        /// The maximum number of requests, control requests included.
        requests: u64,
    },
    /// A member detects that its process was paused.
    Suspended {
        /// The nodes, on at least one of which a member must detect the pause.
        of: Of,
    },
    /// Traffic stays within the given rates, averaged over the run and over all members.
    TrafficAtMost {
        /// The maximum average rate per member, in datagrams per second.
        datagrams_per_s: u64,
        /// The maximum average rate per member, in bytes per second.
        bytes_per_s: u64,
    },
}

const fn once() -> u32 {
    1
}

/// The nodes that an expectation applies to. A fault's `"name"` selects the nodes that it hit, `[1,
/// 2]` lists nodes, and the default is the nodes of every fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Of {
    /// The nodes that any fault affected.
    #[default]
    Every,
    /// The nodes that the fault with this name affected.
    Fault(String),
    /// The listed nodes.
    Nodes(Vec<NodeId>),
}

/// A verdict's name in scenario files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerdictName {
    /// [`Verdict::Alive`]
    Alive,
    /// [`Verdict::Unreachable`]
    #[default]
    Unreachable,
    /// [`Verdict::KubeletDown`]
    KubeletDown,
    /// [`Verdict::ApiCutOff`]
    ApiCutOff,
    /// [`Verdict::HeartbeatSilent`]
    HeartbeatSilent,
    /// [`Verdict::MeshCutOff`]
    MeshCutOff,
    /// [`Verdict::AgentMissing`]
    AgentMissing,
    /// [`Verdict::Left`]
    Left,
    /// [`Verdict::Unverifiable`]
    Unverifiable,
    /// [`Verdict::Unmonitored`]
    Unmonitored,
    /// [`Verdict::Withheld`]
    Withheld,
}

/// A kind of notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoticeKind {
    /// The quorum circuit breaker tripped.
    BrakeMinority,
    /// A pool's limit suppressed a mark.
    BrakeShare,
    /// The zone-confirmation circuit breaker tripped.
    BrakeGraded,
    /// Most agents left gracefully.
    BrakeCoveredByNone,
    /// [`Notice::AgentMissing`]
    AgentMissing,
    /// [`Notice::MeshCutOff`]
    MeshCutOff,
    /// [`Notice::Unverifiable`]
    Unverifiable,
    /// [`Notice::Withheld`], by a hold on the node.
    WithheldByHold,
    /// [`Notice::Withheld`], by a pause.
    WithheldByPause,
    /// [`Notice::Withheld`], by a circuit breaker, a pool's limit or a shared cause.
    WithheldByBrake,
    /// [`Notice::CoveredByNone`]
    CoveredByNone,
    /// [`Notice::TakenBack`]
    TakenBack,
    /// [`Notice::NodeDeleted`]
    NodeDeleted,
    /// [`Notice::ApiCutOffMany`]
    ApiCutOffMany,
    /// [`Notice::UnsafeLeases`]
    UnsafeLeases,
}

impl VerdictName {
    /// Returns the verdict that this name stands for.
    #[must_use]
    pub const fn verdict(self) -> Verdict {
        match self {
            Self::Alive => Verdict::Alive,
            Self::Unreachable => Verdict::Unreachable,
            Self::KubeletDown => Verdict::KubeletDown,
            Self::ApiCutOff => Verdict::ApiCutOff,
            Self::HeartbeatSilent => Verdict::HeartbeatSilent,
            Self::MeshCutOff => Verdict::MeshCutOff,
            Self::AgentMissing => Verdict::AgentMissing,
            Self::Left => Verdict::Left,
            Self::Unverifiable => Verdict::Unverifiable,
            Self::Unmonitored => Verdict::Unmonitored,
            Self::Withheld => Verdict::Withheld,
        }
    }
}

impl NoticeKind {
    /// Whether a notice is of this kind.
    #[must_use]
    pub const fn is(self, notice: &Notice) -> bool {
        match (self, notice) {
            (Self::BrakeMinority, Notice::BrakeOn { breaker }) => {
                matches!(breaker, Breaker::Quorum)
            }
            (Self::BrakeShare, Notice::BrakeOn { breaker }) => {
                matches!(breaker, Breaker::PoolLimit)
            }
            (Self::BrakeGraded, Notice::BrakeOn { breaker }) => {
                matches!(breaker, Breaker::ZoneConfirmation)
            }
            (Self::BrakeCoveredByNone, Notice::BrakeOn { breaker }) => {
                matches!(breaker, Breaker::AgentsLeft)
            }
            (Self::WithheldByHold, Notice::Withheld { rule, .. }) => matches!(rule, Rule::Hold),
            (Self::WithheldByPause, Notice::Withheld { rule, .. }) => matches!(rule, Rule::Paused),
            (Self::WithheldByBrake, Notice::Withheld { rule, .. }) => matches!(
                rule,
                Rule::BrakeMinority | Rule::PoolLimit | Rule::SharedCause | Rule::BrakeGraded
            ),
            (Self::AgentMissing, Notice::AgentMissing { .. })
            | (Self::MeshCutOff, Notice::MeshCutOff { .. })
            | (Self::Unverifiable, Notice::Unverifiable { .. })
            | (Self::CoveredByNone, Notice::CoveredByNone { .. })
            | (Self::TakenBack, Notice::TakenBack { .. })
            | (Self::NodeDeleted, Notice::NodeDeleted { .. })
            | (Self::ApiCutOffMany, Notice::ApiCutOffMany { .. })
            | (Self::UnsafeLeases, Notice::UnsafeLeases) => true,
            _ => false,
        }
    }
}

impl Serialize for Of {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Every => to.serialize_str("every"),
            Self::Fault(name) => to.serialize_str(name),
            Self::Nodes(nodes) => to.collect_seq(nodes.iter().map(|node| node.0)),
        }
    }
}

impl<'de> Deserialize<'de> for Of {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(OfVisitor)
    }
}

struct OfVisitor;

impl<'de> Visitor<'de> for OfVisitor {
    type Value = Of;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a fault, \"every\", or a list of node numbers")
    }

    fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<Of, E> {
        Ok(match name {
            "every" => Of::Every,
            name => Of::Fault(name.to_owned()),
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Of, A::Error> {
        let mut nodes = Vec::new();
        while let Some(node) = list.next_element()? {
            nodes.push(NodeId(node));
        }
        Ok(Of::Nodes(nodes))
    }
}
