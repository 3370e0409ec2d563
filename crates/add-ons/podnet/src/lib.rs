//! Monitoring of the pod network, without I/O.
//!
//! A [`member::Member`] runs in one pod on every node, probes a random other member each second
//! and reports anomalies. The leading aggregator runs the [`analyzer::Analyzer`], which treats a
//! report only as a hint: it has other members check the path before it raises a [`Finding`].
//!
//! Both are state machines: call `handle(now, input)`, call `poll()` until it returns `None`, and
//! send a `Tick` at `next_wake()`.
//!
//! | module | contents |
//! | --- | --- |
//! | [`member`] | SWIM on foca, echo and TCP checks, reports to the leader |
//! | [`analyzer`] | the roster, verification rounds, and the rules for findings |
//! | [`finding`] | confirmed faults |
//! | [`paths`] | loss and round-trip time by zone, node and pair |

mod analyzer;
mod finding;
mod member;
mod paths;
mod roster;
mod wire;

pub use analyzer::{Analyzer, Input as AnalyzerInput, Output as AnalyzerOutput, Pod};
pub use finding::{Finding, Kind, Scope};
pub use member::{Config as MemberConfig, Input as MemberInput, Member, Output as MemberOutput};
pub use paths::{Paths, Quality, Summary, Table};
