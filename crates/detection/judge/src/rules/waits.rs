//! Which wait a kubelet gets, by the names that `explain` uses.
//!
//! A kubelet is silent once a request has gone unanswered for its [`Wait`], and for at least
//! twice the slowest recent echo, while other kubelets answered later requests. Silence counts only
//! for a request that the kubelet was bound to answer: through a running agent container from kubelet
//! 1.34, or through its Node. A request that failed never counts, not even for other nodes in a mass
//! failure. The wait overlaps with the failure threshold or the grace period, and the later end counts.
//!
//! When an API server dies, a healthy kubelet's watch can stall for 45 s, so that it sees no request.
//! The full wait therefore applies when several reachable nodes do not echo. For 50 s after an API
//! server is lost, an unreachable node gets the API-loss wait instead of the breaker, no-witness and
//! full waits. A worker that outlived the server and rarely renews its Lease gets it instead of the
//! waits with witnesses too. If an unreachable node has also echoed, which shows a partition, the
//! stalled-watch wait (70 s) replaces every wait.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::NODE_CONTROL_LEAD;
use crate::facts::silence::Silence;
use crate::facts::{Expiry, Kubelet, NodeRequest, StallSigns, Unanswered};
use crate::interface::wait::Wait;

/// The longest wait by which a kubelet is silent. Each implies those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Silent {
    No,
    /// By the witness wait, 4 s, or the cut-off wait, 12 s.
    ByWitnessWait,
    /// By the breaker wait, 15 s.
    ByBreakerWait,
    /// By the no-witness wait, 35 s.
    ByNoWitnessWait,
    /// It has missed two heartbeat periods, which needs no other evidence.
    ByHeartbeats,
    /// It has left an accepted request unanswered for the full wait, 46 s, while other kubelets answered theirs.
    ByRequest,
}

/// Returns the `usual` wait, or the longer one that replaces it while the node's watch may be stalled.
pub(crate) const fn applicable(signs: StallSigns, usual: Wait) -> Wait {
    match usual {
        _ if signs.is_missed && signs.stalled_watches_are_likely => Wait::StalledWatch,
        Wait::Witness | Wait::CutOff if !signs.watch_may_be_stalled => usual,
        _ if signs.is_missed && signs.api_server_was_lost => Wait::ApiLoss,
        // After either of these, control requests would not reveal a single stalled watch.
        _ if signs.api_server_was_lost || signs.is_partitioned => Wait::Full,
        _ => usual,
    }
}

/// From when a control request through a Node shows that the route worked during a silence.
pub(crate) fn node_control_due(signs: StallSigns, silence: Silence) -> Moment {
    let wait = applicable(signs, Wait::Full).duration();
    silence.began() + wait.saturating_sub(NODE_CONTROL_LEAD)
}

/// Whether a request by either route has had the full wait, which outlasts a stalled watch.
fn full_wait_ended(signs: StallSigns, pod: Duration, node: Option<NodeRequest>) -> bool {
    let wait = applicable(signs, Wait::Full).duration();
    let has_ended = |request: NodeRequest| {
        request
            .silence
            .has_lasted(wait.max(2 * request.slowest_echo))
            && request.worked_at >= node_control_due(signs, request.silence)
    };
    pod >= wait || node.is_some_and(has_ended)
}

impl Unanswered {
    /// Whether the kubelet is silent by its heartbeats, by `wait` or by the full wait.
    pub(crate) fn is_silent_by(&self, wait: Wait) -> bool {
        self.missed_two_periods || self.short_wait_ended(wait) || self.ignores_requests()
    }

    fn ignores_requests(&self) -> bool {
        full_wait_ended(self.signs, self.through_pod, self.through_node)
    }

    fn node_sample_is_silent(&self) -> bool {
        full_wait_ended(self.signs, Duration::ZERO, self.through_sample_nodes)
    }

    /// The shorter waits count only while nothing suggests a stalled watch.
    fn short_wait_ended(&self, wait: Wait) -> bool {
        let has_ended =
            |time, wait| applicable(self.signs, wait) == wait && time >= wait.duration();
        match wait {
            Wait::Witness | Wait::CutOff => {
                let wait = if self.has_echoed_since_lost {
                    Wait::CutOff
                } else {
                    Wait::Witness
                };
                has_ended(self.trusted_with_sample, wait) && !self.awaits_renewal
            }
            Wait::Breaker => has_ended(self.trusted, wait),
            Wait::NoWitness => self.has_heard_node_or_majority && has_ended(self.trusted, wait),
            Wait::Full | Wait::ApiLoss | Wait::StalledWatch => false,
        }
    }
}

impl Kubelet {
    /// The longest wait by which it is silent.
    pub(crate) fn silent(&self) -> Silent {
        let unanswered = &self.unanswered;
        if unanswered.ignores_requests() {
            Silent::ByRequest
        } else if unanswered.missed_two_periods {
            Silent::ByHeartbeats
        } else if !unanswered.node_sample_is_silent() && !unanswered.short_wait_ended(Wait::Witness)
        {
            Silent::No
        } else if !unanswered.short_wait_ended(Wait::Breaker) {
            Silent::ByWitnessWait
        } else if !unanswered.short_wait_ended(Wait::NoWitness) {
            Silent::ByBreakerWait
        } else {
            Silent::ByNoWitnessWait
        }
    }

    /// Whether it is silent even without other evidence.
    pub(crate) fn is_silent(&self) -> bool {
        self.silent() >= Silent::ByHeartbeats
    }

    /// Whether the rate limit postponed its request, and a sample of its zone left theirs unanswered.
    pub(crate) fn is_sample_unanswered(&self) -> bool {
        self.is_pod_sample_unanswered || self.unanswered.node_sample_is_silent()
    }

    /// Whether a request through its Node is due, and has not had the full wait yet.
    pub(crate) fn awaits_node_echo(&self) -> bool {
        self.node_try
            .is_some_and(|silence| !silence.has_lasted(Wait::Full.duration()))
    }

    /// Whether it has left a request unanswered for the full wait since it became overdue.
    pub(crate) fn has_ignored(&self, expiry: Expiry) -> bool {
        full_wait_ended(
            self.unanswered.signs,
            expiry.through_pod,
            expiry.through_node,
        )
    }
}
