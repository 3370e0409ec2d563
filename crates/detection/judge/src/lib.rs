//! The judge: a state machine that turns evidence about nodes into one [`Decision`] per node.
//!
//! The crate uses no clock, socket or randomness. [`Judge::handle`] takes an input,
//! [`Judge::poll`] returns the resulting outputs, and [`Judge::next_wake`] says when to call
//! again if no input arrives.
//!
//! # How a failure becomes a decision
//!
//! To review when a node is marked, start at docs/concepts/safety.md, and then read `rules.rs`.
//!
//! | step | what happens | where |
//! | --- | --- | --- |
//! | 1. Evidence | Each input updates the evidence about a node, through named transitions. | `judge/reports.rs`, `judge/updates.rs`; `state.rs` |
//! | 2. Facts | On each tick, the evidence yields one plain value of facts for the node. Its times are only those in which a sign of life could have arrived. | `facts.rs`, `silence.rs` |
//! | 3. Rules | The first rule that applies to those facts gives the ruling. | `rules.rs` |
//! | 4. Holds | Holds and circuit breakers can delay a mark, but never change the ruling. | `rules/holds.rs` |
//! | 5. Decision | The leader emits one decision at a time, given a live Node watch and a fresh Lease read. It withdraws one that it would not make again. | `judge/gate.rs`, `judge/decide.rs` |
//!
//! Rules and holds change nothing. The judge stores three of its results, which later ticks read as
//! evidence:
//!
//! - its verdicts and marks, for flap damping and the circuit breakers (`state/marks.rs`);
//! - when a node lost its proof of life, so that a returning agent revives no older proof
//!   (`judge/proofs.rs`);
//! - that a heartbeat has refuted the witnesses, until the kubelet is silent or the node answers
//!   (`state/objections.rs`).
//!
//! The judge also asks for evidence. A failure report ([`Input::Claim`]) comes about a second after a
//! crash, and opens a *case*. The leader then reads the node's Lease ([`Output::ReadLease`]), and has
//! verifiers check its agent and its kubelet port once a second ([`Output::Verify`]). Any answer from
//! the agent closes the case.
//!
//! A node that peers miss, or that lacks proof of life, gets a heartbeat request
//! ([`Output::RequestHeartbeat`]), and another every 10 s if it answers or the request fails. The
//! kubelet's answer is an *echo*. A *heartbeat* is an echo, a Lease renewal or a status report. A kubelet
//! with a *stalled watch* works, but sees no request. Where Leases are slow, a request also goes through the
//! Node ([`Judge::take_node_request`]) if the agent pod cannot carry it, or before a host that answers is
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

mod aliases;
mod api;
mod api_hosts;
mod breakers;
pub mod config;
pub mod constants;
mod echo;
mod echo_health;
pub mod evidence;
pub mod explain;
mod facts;
mod heartbeat;
pub mod input;
pub mod judge;
mod leadership;
mod leases;
pub mod mode;
pub mod node;
mod node_echo;
mod node_requester;
mod nodes;
mod orphans;
mod outbox;
pub mod output;
mod pace;
mod percent;
pub mod policy;
mod pools;
mod recent_echoes;
mod refutations;
pub mod regime;
pub mod request;
mod requester;
mod reverts;
mod rounds;
mod rules;
mod scheduler;
mod self_checks;
mod sentence;
mod shared_cause;
mod silence;
pub mod silences;
pub mod standing;
mod state;
mod suspicion;
mod switches;
pub mod table;
mod takeover;
mod time;
pub mod verdict;
mod verifiers;
mod view;
mod wait;
mod waiting_pods;
mod world;

pub use config::{Config, Percent, Profile};
pub use evidence::{Evidence, Weakness, Witness};
pub use explain::Explanation;
pub use input::{
    AnswerSeen, ApiHealth, Finding, Input, LeaseRead, MemberChange, SeenShare, WatchHealth,
    WriteOutcome,
};
pub use judge::Judge;
pub use judge::signs::SignsOfLife;
pub use mode::Mode;
pub use node::{Lifecycle, NodeRef, NodeSeen, NodeUid, ReadyCondition, ReadyStatus};
pub use output::{Ask, Brake, Brakes, Decision, Notice, Output, StepDownReason};
pub use policy::{Limit, Policy, Pool};
pub use regime::{Regime, RegimeSeen};
pub use request::{AgentPod, HeartbeatRequest, NodeRoute, RequestStats, RequestStatus, Routes};
pub use self_checks::ProofStatus;
pub use silences::Silences;
pub use standing::{Standing, Stats};
#[cfg(feature = "test-hooks")]
pub use switches::{Off, Switches};
pub use verdict::{Rule, Verdict};
pub use wait::Wait;
pub use waiting_pods::{WAITING_POD_DELAY, WaitingPod, WaitingPods};

#[cfg(test)]
mod tests;
