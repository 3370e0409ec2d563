//! The logic of swimlet's two roles: what an agent does in addition to [`swimlet_mesh`], and how
//! an aggregator connects the mesh to [`swimlet_judge`].
//!
//! Like those crates, this one has no socket, clock or randomness. Its state machines have the
//! same interface: call `handle(now, Input)`, call `poll() -> Option<Output>` until it returns
//! nothing, and sleep until `next_wake()`. The binary drives them with QUIC, kube-rs and a real
//! clock. Tests and the simulator drive the same code in virtual time.
//!
//! | state machine | runs in | responsibility |
//! | --- | --- | --- |
//! | [`Member`] | both | the SWIM member, frames awaiting a link, verification and its baseline |
//! | [`Verifier`] | [`Member`] | checks agents and kubelet ports for aggregators; keeps the baseline |
//! | [`SelfChecks`] | agents | turns the results of checks on the agent's own node into reports |
//! | [`ProofCheck`] | agents | checks that the kubelet reaches the API server, while the leader asks for that |
//! | [`Aggregator`] | aggregators | owns the judge, feeds it and turns its outputs into actions |
//!
//! The binary and the simulator connect them in the same way:
//!
//! ```text
//! links, checks of ports ──► Member ──Event──► Aggregator ──► decisions, Lease reads ──► API server
//!                              ▲                 │    ▲
//!                              └─Output::Member──┘    └── Nodes, heartbeats, leadership, outcomes
//! ```
//!
//! The caller drains a state machine's outputs after each input. It delivers pending inputs before
//! a due [`Member::next_wake`], so that an unread packet is not mistaken for silence.

mod aggregator;
mod baseline;
mod checks;
mod member;
mod proof;
mod sweep;
mod verifier;

pub use aggregator::Aggregator;
pub use aggregator::{
    Config as AggregatorConfig, Input as AggregatorInput, Output as AggregatorOutput, VIEW_EVERY,
};
pub use baseline::{Baseline, KubeletPort};
pub use baseline::{PORTS_MAX as BASELINE_PORTS_MAX, WINDOW as BASELINE_WINDOW};
pub use checks::SelfChecks;
pub use checks::{
    Input as SelfCheckInput, Looked, Output as SelfCheckOutput, TIMEOUT as SELF_CHECK_TIMEOUT,
};
pub use member::Member;
pub use member::{Event as MemberEvent, Input as MemberInput, Output as MemberOutput};
pub use proof::ProofCheck;
pub use proof::{Input as ProofInput, Output as ProofOutput, TIMEOUT as PROOF_TIMEOUT};
pub use verifier::Verifier;
