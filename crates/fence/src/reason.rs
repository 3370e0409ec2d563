//! Why a fence is in its phase.

macro_rules! reasons {
    ($($name:ident, $stalled:literal, $message:literal;)*) => {
        /// Why a fence is in its phase.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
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

            /// Returns whether the fence is unlikely to continue without an operator.
            #[must_use]
            pub const fn is_stalled(self) -> bool {
                match self { $(Self::$name => $stalled,)* }
            }
        }
    };
}

// The name, whether the fence is stalled, and the message.
reasons! {
    NotConfirmed, false, "the leading aggregator has not confirmed that the node is unreachable";
    NotMarked, false, "the node is not marked with the reason NodeUnreachableFromPeers";
    NoPolicy, true, "no NodeLivenessPolicy enables fencing for the node";
    OverlappingPolicies, true, "several NodeLivenessPolicies select the node; change their selectors";
    Observing, false, "the policy's fencing mode is Observe";
    Paused, false, "swimlet is paused by the swimlet.dev/pause annotation";
    Held, false, "the node has the swimlet.dev/hold annotation";
    Maintenance, false, "a condition of the node announces maintenance";
    CircuitBreaker, true, "a circuit breaker has tripped; see kubectl swimlet status";
    ForeignTaint, false, "an operator or another controller has set the out-of-service taint";
    BudgetExhausted, true, "the pool has reached maxFenced; repair or delete a fenced node";
    CoolingDown, false, "another fence in the pool started less than cooldownSeconds ago";
    ControlPlaneBusy, true, "another control-plane node is being fenced";
    QuorumAtRisk, true, "the other Ready control-plane nodes are not a majority, so the power stays on";
    RepeatLimit, true, "the node has reached repeatLimit; repair it, and delete this NodeFence to reset the count";
    PowerOffDelay, false, "the machine is on; waiting for powerOffDelaySeconds";
    StillOn, true, "the machine is on, and no method that reports this may cut its power";
    NoProof, true, "no method proves that the machine is off; if you know that it is, run kubectl swimlet fence";
    WouldPowerOff, false, "observe mode: the fencer would cut the power";
    WouldRelease, false, "observe mode: the machine is off, and the fencer would release its pods";
    Admitted, false, "the fence has reserved a place in the budget";
    PoweringOff, false, "cutting the power";
    PowerOffTimedOut, true, "the machine did not power off in time; nothing is released until it does";
    ProvenOff, false, "the machine is off; releasing its pods";
    AwaitingDetach, false, "the pods are released; waiting for them and their volume attachments to go";
    AwaitingReturn, false, "the pods are released; the taint stays until the node is Ready with a new boot ID";
    CannotPowerOn, true, "the pods are released, but no method can power the machine on";
    NotRebooted, true, "the node is back without a reboot, so it was not off; check the method, then run kubectl swimlet unfence";
    NodeAlive, false, "the node showed a sign of life";
    ProofLost, false, "the machine was powered on during the release";
    Returned, false, "the node is back with a new boot ID";
    Unfenced, false, "an operator ended the fence";
}

impl Reason {
    /// Returns the reason with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.as_str() == name)
    }
}
