//! The judge: a state machine that turns evidence about nodes into one [`Decision`] per node.
//!
//! The crate uses no clock, socket or randomness. [`Judge::handle`] takes an input,
//! [`Judge::poll`] returns the resulting outputs, and [`Judge::next_wake`] says when to call
//! again if no input arrives. Every other method only reads.
//!
//! # How a failure becomes a decision
//!
//! To review when a node is marked, start at docs/concepts/safety.md, and then read `rules.rs`.
//!
//! | step | what happens | where |
//! | --- | --- | --- |
//! | 1. Evidence | Each input updates the evidence about a node, through named transitions. | `judge/reports.rs`, `judge/updates.rs`; `evidence/state.rs` |
//! | 2. Facts | On each tick, the evidence yields one plain value of facts for the node. Its times are only those in which a sign of life could have arrived. | `facts.rs`, `facts/silence.rs` |
//! | 3. Rules | The first rule that applies to those facts gives the ruling. | `rules.rs` |
//! | 4. Holds | Holds and circuit breakers can delay a mark, but never change the ruling. | `rules/holds.rs` |
//! | 5. Decision | The leader emits one decision at a time, given a live Node watch and a fresh Lease read. It withdraws one that it would not make again. | `judge/gate.rs`, `judge/decide.rs` |
//! | 6. Pods | The first decision marks only replicas. Once the Node is due, its other pods follow, and then a second decision marks it. Each node's order says which of its pods are to be marked or restored. | `judge/pod_mark.rs`, `judge/second_step.rs`, `judge/pod_orders.rs` |
//!
//! Rules and holds change nothing. The judge stores three of its results, which later ticks read as
//! evidence:
//!
//! - its verdicts and marks, for flap damping and the circuit breakers (`evidence/state/marks.rs`);
//! - when a node lost its proof of life, so that a returning agent revives no older proof
//!   (`judge/proofs.rs`);
//! - that a heartbeat has refuted the witnesses, until the kubelet is silent or the node answers
//!   (`evidence/state/objections.rs`).
//!
//! The judge also asks for evidence. A failure report ([`Input::FailureReport`]) comes about a second after a
//! crash, and opens a *suspicion*. The leader then reads the node's Lease ([`Output::ReadLease`]), and has
//! verifiers check its agent and its kubelet port twice a second ([`Output::Verify`]). Any answer from
//! the agent closes the suspicion.
//!
//! A node that peers miss, or that lacks proof of life, gets a heartbeat request
//! ([`Output::RequestHeartbeat`]), and another every 10 s if it answers or the request fails. The
//! kubelet's answer is an *echo*. A *heartbeat* is an echo, a Lease renewal or a status report. A kubelet
//! with a *stalled watch* works, but sees no request. Where Leases are slow, a request also goes through the
//! Node ([`Output::RequestThroughNode`]) if the agent pod cannot carry it, or before a host that answers is
//! marked.
//!
//! # Nodes without an agent
//!
//! They are [`Verdict::Unmonitored`]. In the standard regime, and while the regime is unknown, the
//! in-tree controller watches their heartbeats. In the other regimes ([`Regime`]) the judge does:
//! [`Verdict::HeartbeatSilent`]. In every regime, the last resort (`facts/expiry.rs`) covers each node
//! that has not opted out.

#![allow(
    clippy::disallowed_macros,
    reason = "the dev profile turns on this crate's debug assertions"
)]

mod asking;
mod constants;
mod evidence;
mod facts;
mod interface;
mod judge;
mod percent;
mod rules;
mod time;

pub use constants::{
    ASK_AGAIN_AFTER, ASKS_MAX, DAMPING_FROM, ECHO_FLOOR, ECHO_GAP_MAX, HEARD_WITHIN, IN_TREE_GRACE,
    IN_TREE_REASON, LATE_LOOK, LATE_MAX, LEASE_DURATION_DEFAULT, LEASE_JITTERED_PERCENT,
    LEASE_READS_MAX, LEASE_RENEWALS_PER_DURATION, MASS_FAILURE_WITHIN, MEMBERS_MAX,
    NODE_REQUESTS_AT_ONCE, NODES_MAX, PROBE_PERIOD, REVERT_EXCUSED_WITHIN, ROUNDS_MIN,
    UNREPORTED_AFTER, WITNESSES_MIN,
};
pub use constants::{DEFAULT_NODE_MARK_DELAY, SPARED_FOR};
pub use evidence::self_checks::ProofStatus;
pub use interface::account::{Account, Awaits, Cause, Done, Health, Missing};
pub use interface::config::{Config, Profile, Step};
pub use interface::evidence::{Evidence, Weakness, Witness};
pub use interface::explain::Explanation;
pub use interface::explain::{Accusation, Found, SelfReport, VerifierResult};
pub use interface::input::{
    AnswerSeen, ApiHealth, Finding, Input, LeaseRead, MemberChange, SeenShare, WatchHealth,
    WriteOutcome,
};
pub use interface::mode::Mode;
pub use interface::node::{
    Lifecycle, NodeRef, NodeSeen, NodeUid, Plan, ReadyCondition, ReadyStatus,
};
pub use interface::output::{
    Ask, Breaker, BreakerStatus, Decision, Notice, Output, StepDownReason,
};
pub use interface::pods::{OrderBasis, PodOrder, PodReport};
pub use interface::policy::{Limit, Policy, Pool};
pub use interface::regime::{Regime, RegimeSeen};
pub use interface::request::{
    AgentPod, HeartbeatRequest, NodeRoute, RequestStats, RequestStatus, Routes,
};
pub use interface::silences::Silences;
pub use interface::standing::{Standing, Stats};
#[cfg(feature = "test-hooks")]
pub use interface::switches::{Off, Switches};
pub use interface::table::{Agent, Heartbeats, Port};
pub use interface::verdict::{Rule, Verdict};
pub use interface::wait::Wait;
pub use interface::waiting_pods::{WAITING_POD_DELAY, WaitingPod, WaitingPods};
pub use judge::Judge;
pub use percent::Percent;
pub use time::Timing;

#[cfg(test)]
mod tests;
