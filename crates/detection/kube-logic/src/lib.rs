//! The state machines of the Kubernetes client: what to ask the API server, and when.
//!
//! They do no I/O and read no clock. `swimlet-kube-io` makes their calls on a real API server, and the
//! simulator on its own.
//!
//! | module | decides |
//! | --- | --- |
//! | `election` | when to take, renew and release the leader's Lease |
//! | `writer` | which of the judge's decisions to write next, and the steps of one write |
//! | `pods` | what each pod of a failed node should be, and the calls that make it so |
//! | `staleness` | whether a live read has overtaken a decision |
//! | `regime` | how the cluster's heartbeats are configured |

mod election;
mod fault;
#[cfg(test)]
mod fixtures;
mod health;
mod limits;
mod pods;
mod regime;
mod staleness;
mod writer;

pub use election::{
    Action as ElectionAction, Election, Record as LeaseRecord, Seen as LeaseSeen, Timing,
};
pub use fault::Fault;
pub use health::CallHealth;
pub use limits::{
    ENDPOINT_REQUESTS_AT_ONCE, FINISH_WITHIN, HUNG_AFTER, LEASE_READS_MAX, NAMESPACES_AT_ONCE,
    NODES_AT_ONCE, NODES_MAX, POD_PATCHES_AT_ONCE, PODS_AT_ONCE, READS_AT_ONCE, RECONNECT_DELAYS,
    REQUESTS_AT_ONCE, RETRY_AFTER_MAX, Race, SILENT_AFTER, STALE_AFTER, TCP_RACE, TLS_RACE,
    WRITES_AT_ONCE,
};
pub use pods::{
    Action as PodAction, AlsoRead, Answer as PodAnswer, CallId, Change as PodChange, Cost,
    LiveNode, MarkReason, NODE_READ_AGE_MAX, Now as PodsNow, Obstacle, Owner, PassEnd, PassOutcome,
    Pod, PodContext, PodController, PodFacts, PodName, PodSource, Readiness, Refusal, Service,
    Should, Situation, SliceKind, Traits, decide as decide_pod,
};
pub use regime::{
    Action as RegimeAction, Controller, Detection, ECHO_OVERDUE_AFTER, FLAGS_ARE_CURRENT,
    GRACE_DEFAULT_MIN, Look, Observer, REPORT_OVERDUE_AFTER, Read as GaugeRead, RegimeReport,
    Source as LivenessSource, SourceReport, tolerates,
};
pub use staleness::{may_request, renewed};
pub use writer::WriterStats;
pub use writer::attempt::{End as WriteEnd, Now as WriteNow, Patch, Step, Stored, Unknown};
pub use writer::deadlines::{CALL_TIMEOUT, Deadlines};
pub use writer::schedule::{Begun, Ended, LOOK_EVERY, Schedule};
