//! Log lines for the judge's notices: one message for each kind, with the details as fields.

use swimlet_judge::{Breaker, Notice, StepDownReason};
use tracing::{info, warn};

/// Logs a notice. The Kubernetes client also records it as an Event.
pub(super) fn notice(notice: &Notice) {
    let text = message(notice);
    match notice {
        Notice::BrakeOn { breaker } => warn!(brake = breaker.as_str(), "{text}"),
        Notice::BrakeOff { breaker } => info!(brake = breaker.as_str(), "{text}"),
        Notice::Pause { on: true } | Notice::UnsafeLeases => warn!("{text}"),
        Notice::Pause { on: false } => info!("{text}"),
        Notice::AgentMissing { node }
        | Notice::MeshCutOff { node }
        | Notice::TakenBack { node }
        | Notice::NodeDeleted { node } => warn!(%node, "{text}"),
        Notice::Unverifiable {
            node,
            witnesses,
            need,
        } => warn!(%node, confirmed_by = witnesses, required = need, "{text}"),
        Notice::Withheld { node, rule } => warn!(%node, %rule, "{text}"),
        Notice::CoveredByNone { left } => warn!(agents = left, "{text}"),
        Notice::ApiCutOffMany { nodes } => warn!(nodes, "{text}"),
    }
}

const fn message(notice: &Notice) -> &'static str {
    match notice {
        Notice::BrakeOn {
            breaker: Breaker::PoolLimit,
        } => "a pool has reached its maxMarked; further marks wait until the kubelet is silent",
        Notice::BrakeOn {
            breaker: Breaker::AgentsLeft,
        } => "most agents are gone; marking nodes is not restricted",
        Notice::BrakeOn { .. } => "circuit breaker tripped; marking nodes is restricted",
        Notice::BrakeOff { .. } => "circuit breaker reset",
        Notice::Pause { on: true } => "writes are paused by the swimlet.dev/pause annotation",
        Notice::Pause { on: false } => "writes resumed",
        Notice::AgentMissing { .. } => "kubelet responds but the node's agent does not",
        Notice::MeshCutOff { .. } => {
            "node is unreachable from peers but still reaches the API server"
        }
        Notice::Unverifiable { .. } => {
            "node does not respond, but too few hosts can confirm it; not marking it"
        }
        Notice::Withheld { .. } => "marking the node Ready=Unknown is suppressed",
        Notice::CoveredByNone { .. } => {
            "most agents shut down; failures of their nodes take longer to detect"
        }
        Notice::TakenBack { .. } => {
            "kubelet reverted a mark but the node is still unreachable from peers"
        }
        Notice::NodeDeleted { .. } => {
            "Node was deleted but its host is still running; restart its kubelet or shut it down"
        }
        Notice::ApiCutOffMany { .. } => {
            "many nodes lack proof of life at once; assuming a shared cause and delaying the marks of those that may still serve"
        }
        Notice::UnsafeLeases => {
            "kubelets renew Leases less often than kube-controller-manager expects; healthy nodes \
             will flap"
        }
    }
}

/// Logs why the leader releases its Lease.
pub(super) fn step_down(reason: StepDownReason) {
    match reason {
        StepDownReason::AnotherSeesMore { mine, other } => warn!(
            alive = mine.alive,
            nodes = mine.of,
            other_alive = other.alive,
            other_nodes = other.of,
            "stepping down: this leader sees half of the nodes or fewer, and another aggregator \
             sees more"
        ),
        StepDownReason::Isolated { mine } => warn!(
            alive = mine.alive,
            nodes = mine.of,
            "stepping down: this leader sees half of the nodes or fewer, and no other aggregator"
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use swimlet_judge::Rule;
    use swimlet_protocol::NodeName;

    use super::*;

    /// A log search for the message alone must identify the kind of notice.
    #[test]
    fn each_kind_of_notice_has_its_own_message() {
        let node = || "a".parse::<NodeName>().unwrap();
        let breaker = Breaker::Quorum;
        let on = |breaker| Notice::BrakeOn { breaker };
        let notices = [
            on(Breaker::PoolLimit),
            on(Breaker::AgentsLeft),
            Notice::BrakeOn { breaker },
            Notice::BrakeOff { breaker },
            Notice::Pause { on: true },
            Notice::Pause { on: false },
            Notice::AgentMissing { node: node() },
            Notice::MeshCutOff { node: node() },
            Notice::TakenBack { node: node() },
            Notice::NodeDeleted { node: node() },
            Notice::Unverifiable {
                node: node(),
                witnesses: 1,
                need: 3,
            },
            Notice::Withheld {
                node: node(),
                rule: Rule::Hold,
            },
            Notice::CoveredByNone { left: 40 },
            Notice::ApiCutOffMany { nodes: 12 },
            Notice::UnsafeLeases,
        ];
        let messages: BTreeSet<_> = notices.iter().map(message).collect();
        assert_eq!(messages.len(), notices.len());
    }
}
