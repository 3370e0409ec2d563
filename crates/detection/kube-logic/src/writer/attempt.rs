//! One attempt to mark one Node, as a state machine without I/O.
//!
//! Each [`Step`] names one API call. The driver makes the call and passes the result to the step,
//! which returns the next one. The writer and the simulator both drive this code. `V` is the
//! driver's type for a resourceVersion.

use swimlet_judge::{Decision, LeaseRead, Mode, NodeSeen, WriteOutcome};
use swimlet_protocol::Moment;

use super::schedule::Begun;
use crate::fault::Fault;
use crate::staleness::{overtaken, renewed};

/// The longest condition message, in characters: enough for every named witness, and short enough
/// for `kubectl describe`.
const MESSAGE_CHARS_MAX: usize = 1024;
/// Microseconds in a second.
const SECOND_US: i64 = 1_000_000;

/// The driver's clocks and permissions, sampled after a call has returned.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The time on the schedule's monotonic clock.
    pub moment: Moment,
    /// The wall clock, in µs since the Unix epoch.
    pub wall_us: i64,
    /// Whether this aggregator is the leader and writes are not paused.
    pub may_act: bool,
    /// Whether Nodes are patched or only reported.
    pub mode: Mode,
}

/// A `Ready=Unknown` condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// The condition's reason.
    pub reason: &'static str,
    /// The condition's message, at most 1,024 characters.
    pub message: String,
    /// `lastTransitionTime`, in µs since the Unix epoch.
    pub transition_us: i64,
}

/// A Node's UID and Ready condition, as the API server stores them.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    /// The Node's UID.
    pub uid: &'a str,
    /// Whether the condition's status is `Unknown`.
    pub is_unknown: bool,
    /// The condition's reason.
    pub reason: &'a str,
    /// The condition's message.
    pub message: &'a str,
    /// `lastTransitionTime`, in µs since the Unix epoch.
    pub transition_us: Option<i64>,
}

/// The driver's next action.
#[derive(Clone, Debug)]
#[must_use = "the judge waits for the attempt to end"]
pub enum Step<V> {
    /// Read the Node live.
    ReadNode(ReadNode),
    /// Read the node's Lease live.
    ReadLease(ReadLease<V>),
    /// Patch the Node's status.
    Patch(Patch<V>),
    /// Read the Node live, because the patch may have been applied despite an error.
    ReadBack(ReadBack),
    /// Report the end of the attempt.
    Done(End),
}

/// How an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The Node has this condition now. The fault is the error that the patch returned although it
    /// was applied.
    Written(Unknown, Option<Fault>),
    /// Enforce mode would have written this condition.
    WouldWrite(Unknown),
    /// The decision passed every check, and only the pods are to be marked, in this mode.
    PodsOnly(Mode),
    /// The Node was not marked. [`WriteOutcome::Failed`] means that this aggregator may not write.
    NotWritten(WriteOutcome),
    /// A call failed.
    Fault(Fault),
}

/// An attempt that waits for the Node.
#[derive(Clone, Debug)]
pub struct ReadNode {
    reason: &'static str,
}

/// An attempt that waits for the node's Lease.
///
/// The decision may have been queued for seconds, or a hypervisor may have stopped this machine
/// without any clock showing it. A node that recovered meanwhile and was never marked leaves no
/// other trace at the API server than its Lease.
#[derive(Clone, Debug)]
pub struct ReadLease<V> {
    reason: &'static str,
    seen: Box<NodeSeen>,
    version: V,
}

/// An attempt that waits for the response to its patch.
#[derive(Clone, Debug)]
pub struct Patch<V> {
    /// The resourceVersion that the patch must carry as a precondition, with the Node's UID.
    pub version: V,
    /// The condition to write.
    pub condition: Unknown,
}

/// An attempt that waits to learn whether its patch was applied.
#[derive(Clone, Debug)]
pub struct ReadBack {
    /// The condition that the patch carried.
    pub condition: Unknown,
    fault: Fault,
}

impl<V> Step<V> {
    /// Returns the first step of an attempt. `may_act` is as in [`Now`].
    pub fn start(decision: &Decision, may_act: bool) -> Self {
        match decision.verdict.reason() {
            None => Self::not_written(WriteOutcome::Withdrawn),
            Some(_) if !may_act => Self::not_written(WriteOutcome::Failed),
            Some(reason) => Self::ReadNode(ReadNode { reason }),
        }
    }

    const fn not_written(outcome: WriteOutcome) -> Self {
        Self::Done(End::NotWritten(outcome))
    }

    /// The last checks before the patch. The reads took time, so the node may have recovered and
    /// the leader Lease may have expired. Observe mode reports only what enforce mode would write.
    fn patch(begun: &Begun, now: Now, reason: &'static str, seen: &NodeSeen, version: V) -> Self {
        if begun.is_withdrawn() {
            return Self::not_written(WriteOutcome::Withdrawn);
        }
        if begun.is_void(now.moment) {
            return Self::not_written(WriteOutcome::Late);
        }
        if !now.may_act {
            return Self::not_written(WriteOutcome::Failed);
        }
        if begun.decision.node_mark_in.is_some() {
            return Self::Done(End::PodsOnly(now.mode));
        }
        let summary = begun.decision.summary();
        let condition = Unknown {
            reason,
            message: summary.chars().take(MESSAGE_CHARS_MAX).collect(),
            transition_us: transition(now.wall_us, seen),
        };
        match now.mode {
            Mode::Observe => Self::Done(End::WouldWrite(condition)),
            Mode::Enforce => Self::Patch(Patch { version, condition }),
        }
    }
}

impl ReadNode {
    /// Continues with the Node and its resourceVersion, which is `None` if it is empty.
    pub fn answer<V>(
        self,
        begun: &Begun,
        now: Now,
        read: Result<(NodeSeen, Option<V>), Fault>,
    ) -> Step<V> {
        let (seen, version) = match read {
            Ok(read) => read,
            Err(Fault::NotFound) => return Step::not_written(WriteOutcome::Gone),
            Err(fault) => return Step::Done(End::Fault(fault)),
        };
        if let Some(outcome) = overtaken(&seen, &begun.decision) {
            return Step::not_written(outcome);
        }
        // An empty resourceVersion is no precondition, so the last writer would win.
        let Some(version) = version else {
            let fault = Fault::Unusable("it has no resourceVersion".to_owned());
            return Step::Done(End::Fault(fault));
        };
        if begun.decision.evidence.lease.is_none() {
            return Step::patch(begun, now, self.reason, &seen, version);
        }
        Step::ReadLease(ReadLease {
            reason: self.reason,
            seen: Box::new(seen),
            version,
        })
    }
}

impl<V> ReadLease<V> {
    /// Continues with the Lease. The deletion of a Lease is not a heartbeat.
    pub fn answer(self, begun: &Begun, now: Now, read: Result<LeaseRead, Fault>) -> Step<V> {
        match read {
            Ok(lease) if renewed(&lease, &begun.decision) => {
                Step::not_written(WriteOutcome::Superseded)
            }
            Ok(LeaseRead::Failed) => {
                let fault = Fault::Transport("the Lease could not be read".to_owned());
                Step::Done(End::Fault(fault))
            }
            Ok(_) | Err(Fault::NotFound) => {
                Step::patch(begun, now, self.reason, &self.seen, self.version)
            }
            Err(fault) => Step::Done(End::Fault(fault)),
        }
    }
}

impl<V> Patch<V> {
    /// Continues with the response to the patch. A patch is never sent twice.
    pub fn answer(self, response: Result<(), Fault>) -> Step<V> {
        let condition = self.condition;
        match response {
            Ok(()) => Step::Done(End::Written(condition, None)),
            Err(Fault::Conflict) => Step::not_written(WriteOutcome::Conflict),
            Err(Fault::NotFound) => Step::not_written(WriteOutcome::Gone),
            Err(fault) if fault.leaves_doubt() => Step::ReadBack(ReadBack { condition, fault }),
            Err(fault) => Step::Done(End::Fault(fault)),
        }
    }
}

impl ReadBack {
    /// Ends the attempt. `stored` is `None` if the read failed or the Node has no Ready condition.
    /// The patch counts as applied only if the same Node has exactly its condition.
    pub fn answer<V>(self, begun: &Begun, stored: Option<Stored<'_>>) -> Step<V> {
        let applied = stored.is_some_and(|stored| {
            stored.uid == begun.decision.node.uid.as_str()
                && stored.is_unknown
                && stored.reason == self.condition.reason
                && stored.message == self.condition.message
                && stored.transition_us == Some(self.condition.transition_us)
        });
        Step::Done(if applied {
            End::Written(self.condition, Some(self.fault))
        } else {
            End::Fault(self.fault)
        })
    }
}

impl End {
    /// Returns the outcome for the schedule and the judge.
    ///
    /// # Errors
    /// Returns the fault of the call that ended the attempt.
    pub const fn outcome(&self) -> Result<WriteOutcome, &Fault> {
        match self {
            Self::Written(..) => Ok(WriteOutcome::Written),
            Self::WouldWrite(_) => Ok(WriteOutcome::WouldWrite),
            Self::PodsOnly(Mode::Enforce) => Ok(WriteOutcome::PodsOnly),
            Self::PodsOnly(Mode::Observe) => Ok(WriteOutcome::WouldMarkPods),
            Self::NotWritten(outcome) => Ok(*outcome),
            Self::Fault(fault) => Err(fault),
        }
    }
}

/// Returns `lastTransitionTime`: the current time, rounded down to the API's whole seconds.
///
/// `MachineHealthCheck` and Node Health Check delete or reboot a machine some minutes after this
/// time, so a slow clock here must not backdate it. It is therefore never before the kubelet's last
/// heartbeat or the previous transition.
fn transition(wall_us: i64, seen: &NodeSeen) -> i64 {
    let now = wall_us - wall_us.rem_euclid(SECOND_US);
    seen.ready
        .iter()
        .flat_map(|ready| [ready.heartbeat, ready.transition])
        .flatten()
        .fold(now, i64::max)
}

#[cfg(test)]
mod tests;
