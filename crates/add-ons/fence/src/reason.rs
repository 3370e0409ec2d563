//! Lists the reasons for which a fence is in its phase, and when each makes the fence stalled.

use std::time::Duration;

// How long a fence may be in its phase with a reason before it is stalled.
/// Only an operator ends the wait.
const AT_ONCE: Option<Duration> = Some(Duration::ZERO);
/// The wait takes seconds, unless something is broken or switched off.
const SHORTLY: Option<Duration> = Some(Duration::from_secs(120));
/// The wait may be part of a planned reboot, a slow detach, or a series of power-off attempts.
const EVENTUALLY: Option<Duration> = Some(Duration::from_secs(900));
/// The wait ends by itself, or no pod depends on it.
const NEVER: Option<Duration> = None;

macro_rules! reasons {
    ($($name:ident, $stalls:ident, $message:literal;)*) => {
        /// Why a fence is in its phase.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $(#[doc = $message] $name,)*
        }

        impl Reason {
            /// Every reason.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the name in status, Events and metrics.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// Returns the reason in words.
            #[must_use]
            pub const fn message(self) -> &'static str {
                match self { $(Self::$name => $message,)* }
            }

            const fn stall_time(self) -> Option<Duration> {
                match self { $(Self::$name => $stalls,)* }
            }
        }
    };
}

// The name, when the fence is stalled, and the message.
reasons! {
    NotConfirmed, SHORTLY, "the leading aggregator has not confirmed that the node is unreachable";
    NoPolicy, AT_ONCE, "no NodeLivenessPolicy enables fencing for the node";
    OverlappingPolicies, AT_ONCE, "several NodeLivenessPolicies select the node; change their selectors";
    Observing, SHORTLY, "the policy's fencing mode is Observe";
    Paused, SHORTLY, "swimlet is paused by the swimlet.dev/pause annotation";
    Held, EVENTUALLY, "the node has the swimlet.dev/hold annotation";
    Maintenance, EVENTUALLY, "a condition of the node announces maintenance";
    CircuitBreaker, AT_ONCE, "a circuit breaker has tripped; see `kubectl swimlet status`";
    ForeignTaint, EVENTUALLY, "an operator or another controller has set the out-of-service taint";
    BudgetExhausted, AT_ONCE, "the pool has reached maxFenced; repair or delete a fenced node";
    CoolingDown, NEVER, "another fence in the pool started less than cooldownSeconds ago";
    ControlPlaneBusy, AT_ONCE, "another control-plane node is being fenced";
    QuorumAtRisk, AT_ONCE, "the other Ready control-plane nodes are not a majority, so the power stays on";
    RepeatLimit, AT_ONCE, "the node has reached repeatLimit; repair it, and delete this NodeFence to reset the count";
    PowerOffDelay, NEVER, "the machine is on; waiting for powerOffDelaySeconds";
    PlannedPowerOffDelay, NEVER, "the machine is on; waiting for plannedPowerOffDelaySeconds";
    NothingToRelease, NEVER, "no pod or volume waits for the node, so the fencer leaves it alone";
    StillOn, AT_ONCE, "the machine is on, and no method that reports this may cut its power";
    NoProof, AT_ONCE, "no method proves that the machine is off; if you know that it is, see `kubectl swimlet fence --help`";
    WouldPowerOff, NEVER, "observe mode: the fencer would cut the power";
    WouldRelease, NEVER, "observe mode: the machine is off, and the fencer would release its pods";
    Admitted, SHORTLY, "the fence has reserved a place in the budget";
    PoweringOff, EVENTUALLY, "cutting the power";
    PowerOffTimedOut, AT_ONCE, "the machine did not power off in time; nothing is released until it does";
    ProvenOff, SHORTLY, "the machine is off; releasing its pods";
    AwaitingDetach, EVENTUALLY, "the pods are released; waiting for them and their volume attachments to go";
    AwaitingReturn, NEVER, "the pods are released; the taint stays until the node is Ready with a new boot ID";
    LeftOff, NEVER, "the pods are released; powerOn does not apply to a node that left on purpose or is being removed";
    CannotPowerOn, AT_ONCE, "the pods are released, but no method can power the machine on";
    NotRebooted, AT_ONCE, "the node is back without a reboot, so it was not off; check the method, then see `kubectl swimlet unfence --help`";
    Unhealthy, NEVER, "the node matches an unhealthy condition; waiting for its duration";
    OthersUnhealthy, SHORTLY, "another node of the pool is unhealthy too, or has not recovered from its repair";
    NotDiagnosed, SHORTLY, "the leading aggregator has not confirmed the state of the node's kubelet";
    FencerHost, AT_ONCE, "the acting fencer runs on this node, so the power stays on";
    AwaitingSilence, SHORTLY, "a method reports Off, but the node is not yet Unknown and unreachable";
    Recovered, NEVER, "the node has rebooted, or no longer matches an unhealthy condition";
    Exempt, NEVER, "the node is joining, is shutting down or has lost the API server, so it is not repaired";
    AwaitingReady, EVENTUALLY, "the pods are released; waiting for the repaired node to boot and be Ready";
    NotDeleted, AT_ONCE, "the deletion of the Node has failed, or a finalizer blocks it";
    CannotDelete, AT_ONCE, "the policy sets deleteNodeAfterSeconds, but the fencer may not delete Nodes";
    DeletionRateLimited, NEVER, "the pods are released; the deletion of the Node waits for deleteNodeIntervalSeconds";
    DeletingNode, NEVER, "the node has not returned; deleting its Node";
    NodeAlive, NEVER, "the node showed a sign of life";
    ProofLost, NEVER, "the machine was powered on during the release";
    Returned, NEVER, "the node is back with a new boot ID";
    Unfenced, NEVER, "an operator ended the fence";
}

impl Reason {
    /// Returns whether a fence that has been in its phase for this long is unlikely to continue
    /// without an operator.
    #[must_use]
    pub fn is_stalled_after(self, in_phase: Duration) -> bool {
        self.stall_time()
            .is_some_and(|stall_time| in_phase >= stall_time)
    }

    /// Returns the reason with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|reason| reason.as_str() == name)
    }
}
