//! Turns the judge's notices into Events: on the Node that they concern, or on the leader Lease if
//! they concern the cluster.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use swimlet_judge::{Breaker, Notice, Rule};
use swimlet_protocol::NodeName;
use tokio::sync::watch;

use super::{EventContent, EventSink};
use crate::election::{ElectionConfig, Leadership};
use crate::watches::store::NodeStore;

/// How often a circuit breaker's Event may repeat within the deduplication window. A breaker can
/// trip, reset and trip again, and the last Event should show its state. Constant flapping is still
/// suppressed.
const BREAKER_EVENTS_MAX: u32 = 5;

/// The fix for Leases that are renewed too rarely, in the order that keeps live nodes Ready.
const UNSAFE_LEASES_ADVICE: &str = "Kubelets renew their Leases less often than kube-controller-manager \
    expects, so healthy nodes flap between Ready and Unknown. To fix this, set \
    --node-monitor-grace-period=10m on every kube-controller-manager, which slows Kubernetes' own \
    failure detection to 10 minutes. If you cannot change its flags, set nodeLeaseDurationSeconds \
    back to 40 in the kubelet configuration instead, and restart the kubelets. Kubelets with \
    enableNodeLease: false need --node-liveness-source=external on every controller manager.";

/// Records notices as Events. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct NoticeRecorder {
    sink: EventSink,
    store: Arc<NodeStore>,
    namespace: Arc<str>,
    lease: Arc<str>,
    lease_uid: watch::Receiver<Option<Arc<str>>>,
}

/// The object on which an Event is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject<'a> {
    Node(&'a NodeName),
    Cluster,
}

impl NoticeRecorder {
    pub(crate) fn new(
        sink: EventSink,
        store: Arc<NodeStore>,
        election: &ElectionConfig,
        lease_uid: watch::Receiver<Option<Arc<str>>>,
    ) -> Self {
        Self {
            sink,
            store,
            namespace: Arc::from(election.namespace.as_str()),
            lease: Arc::from(election.lease.as_str()),
            lease_uid,
        }
    }

    /// Queues a notice's Event, unless its Node no longer exists.
    pub(crate) fn record(&self, notice: &Notice) {
        let (subject, note) = event_of(notice);
        match subject {
            Subject::Cluster => self.sink.cluster(self.lease(), note),
            Subject::Node(name) => {
                if let Some(node) = self.store.find(name) {
                    self.sink
                        .node_info(&node, self.with_hold_details(notice, note));
                }
            }
        }
    }

    /// While this aggregator leads, records an Event on each Node whose hold has an invalid expiry.
    pub(crate) async fn report_invalid_holds(self, mut leadership: watch::Receiver<Leadership>) {
        // Leadership is published with every renewal, so a leader checks every few seconds.
        while leadership.changed().await.is_ok() {
            if !leadership.borrow_and_update().leads() {
                continue;
            }
            for (node, expiry) in self.store.take_invalid_holds() {
                tracing::warn!(%node, "invalid expiry {expiry:?} in the swimlet.dev/hold annotation; \
                    the hold will not expire");
                self.sink
                    .node_info(&node, EventContent::invalid_hold_expiry(&expiry));
            }
        }
        std::future::pending().await
    }

    /// Adds a hold's expiry and reason to its Event, and makes it `Normal` because an operator
    /// asked for the hold.
    fn with_hold_details(&self, notice: &Notice, note: EventContent) -> EventContent {
        match notice {
            Notice::Withheld {
                node,
                rule: Rule::Hold,
            } => match self.store.hold(node) {
                Some(hold) => EventContent {
                    kind: "Normal",
                    note: format!(
                        "swimlet is not marking this node Ready=Unknown because it is {hold}."
                    ),
                    ..note
                },
                None => note,
            },
            _ => note,
        }
    }

    fn lease(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("coordination.k8s.io/v1".to_owned()),
            kind: Some("Lease".to_owned()),
            name: Some(self.lease.to_string()),
            namespace: Some(self.namespace.to_string()),
            uid: self.lease_uid.borrow().as_deref().map(str::to_owned),
            ..ObjectReference::default()
        }
    }
}

fn event_of(notice: &Notice) -> (Subject<'_>, EventContent) {
    match notice {
        Notice::BrakeOn { breaker } => (Subject::Cluster, breaker_tripped(*breaker)),
        Notice::BrakeOff { breaker } => (Subject::Cluster, breaker_reset(*breaker)),
        Notice::Pause { on } => (Subject::Cluster, pause(*on)),
        Notice::CoveredByNone { left } => {
            let text = format!(
                "{left} agents shut down within a few minutes. Failures of their nodes take longer \
                 to detect until the agents return. Unless you are uninstalling swimlet, restore \
                 the agent DaemonSet."
            );
            (
                Subject::Cluster,
                warning("CoveredByNone", "WithholdWrites", text),
            )
        }
        Notice::ApiCutOffMany { nodes } => {
            let text = format!(
                "{nodes} nodes lack proof of life at once. swimlet assumes a shared cause, and \
                 delays marking those whose pods may still serve. Run `kubectl swimlet doctor` to \
                 see which check fails on which nodes."
            );
            (
                Subject::Cluster,
                warning("ApiServerUnreachable", "WithholdWrites", text),
            )
        }
        Notice::AgentMissing { node } => {
            let text = "The kubelet responds, but the swimlet agent does not. swimlet checks the \
                        kubelet from other nodes instead, which detects failures more slowly. \
                        Check the agent pod on this node.";
            (
                Subject::Node(node),
                warning("AgentMissing", "CheckDirectly", text.to_owned()),
            )
        }
        Notice::MeshCutOff { node } => {
            let text = "The node is unreachable from its peers, but its kubelet still reaches the \
                        API server. swimlet leaves the Ready condition unchanged. Check the \
                        network between the nodes.";
            (
                Subject::Node(node),
                warning("CutOffFromPeers", "WithholdUnknown", text.to_owned()),
            )
        }
        Notice::TakenBack { node } => {
            let text = "The kubelet reverted swimlet's mark, but the node is still unreachable from \
                        its peers. Check the network between the nodes.";
            (
                Subject::Node(node),
                warning("UnknownTakenBack", "WithholdUnknown", text.to_owned()),
            )
        }
        // The Node no longer exists.
        Notice::NodeDeleted { node } => (Subject::Cluster, node_deleted(node)),
        Notice::Unverifiable {
            node,
            witnesses,
            need,
        } => (Subject::Node(node), unverifiable(*witnesses, *need)),
        Notice::UnsafeLeases => (Subject::Cluster, unsafe_leases()),
        Notice::Withheld { node, rule } => (Subject::Node(node), suppressed(*rule)),
    }
}

fn suppressed(rule: Rule) -> EventContent {
    let why = match rule {
        Rule::BrakeMinority => "the leader sees half of the nodes or fewer",
        Rule::PoolLimit => {
            "its pool has reached maxMarked, and its kubelet is not yet known to be silent"
        }
        Rule::BrakeGraded => "many nodes failed at once, and not every zone has confirmed this one",
        Rule::SharedCause => {
            "many nodes lack proof of life at once, which points to a shared cause"
        }
        Rule::HangLimit => "too many hosts hang, so this one gets its whole grace period",
        Rule::Hold => "it has the swimlet.dev/hold annotation",
        Rule::Paused => "writes are paused by the swimlet.dev/pause annotation",
        Rule::Overtaken => "newer evidence cancelled the decision",
        _ => "a safety rule applies",
    };
    let text =
        format!("swimlet is not marking this node Ready=Unknown because {why} (rule {rule}).");
    warning("UnknownWithheld", "WithholdUnknown", text).deduplicated_by(rule.as_str(), 1)
}

fn unverifiable(witnesses: usize, need: usize) -> EventContent {
    let text = format!(
        "The node does not respond, but only {witnesses} of the {need} required peers can confirm \
         this. swimlet leaves the Ready condition unchanged. Check that the other nodes can reach \
         its agent and kubelet ports."
    );
    warning("Unverifiable", "WithholdUnknown", text)
}

fn unsafe_leases() -> EventContent {
    warning(
        "UnsafeLeases",
        "MendLeases",
        UNSAFE_LEASES_ADVICE.to_owned(),
    )
}

fn node_deleted(node: &NodeName) -> EventContent {
    let text = format!(
        "Node {node} was deleted, but its host is still running. The kubelet will not register \
         again by itself, and its pods keep running unmanaged. Restart that kubelet or shut down \
         the host."
    );
    warning("NodeDeletedHostLives", "Tell", text).deduplicated_by(node.as_str(), 1)
}

fn breaker_tripped(breaker: Breaker) -> EventContent {
    let text = match breaker {
        Breaker::Quorum => {
            "Circuit breaker minority tripped. The leader sees half or fewer of the nodes that run \
             an agent, so it may itself be partitioned. It marks only nodes that run an agent and \
             whose heartbeats have also stopped."
        }
        Breaker::PoolLimit => {
            "A pool has reached the maxMarked of its NodeLivenessPolicy (circuit breaker share). \
             Beyond that limit, swimlet marks only nodes whose kubelet has left a heartbeat \
             request unanswered for 15 s, or whose heartbeats have also stopped."
        }
        Breaker::ZoneConfirmation => {
            "Circuit breaker graded tripped. Many nodes became unreachable within a minute, which \
             may be a network partition. swimlet sets a node to Ready=Unknown only after every \
             other reachable zone confirms the failure, or after its kubelet is shown to be silent."
        }
        Breaker::AgentsLeft => {
            "Most agents shut down within a few minutes (covered-by-none). This is a warning, and \
             does not restrict marking."
        }
    };
    warning("BrakeOn", "WithholdWrites", text.to_owned())
        .deduplicated_by(breaker.as_str(), BREAKER_EVENTS_MAX)
}

/// Confirms to the operator that the pause annotation took effect.
fn pause(on: bool) -> EventContent {
    let note = if on {
        let text = "Writes are paused: swimlet will not update any Node or Pod. Failures are left \
                    to Kubernetes, whose own detection may be slow or off.";
        normal("WritesPaused", "WithholdWrites", text.to_owned())
    } else {
        let text = "Writes have resumed. swimlet evaluates the nodes that are still down again.";
        normal("WritesResumed", "ResumeWrites", text.to_owned())
    };
    note.deduplicated_by("pause", BREAKER_EVENTS_MAX)
}

fn breaker_reset(breaker: Breaker) -> EventContent {
    let text = match breaker {
        Breaker::PoolLimit => "No pool is limited by its maxMarked any more (share).".to_owned(),
        Breaker::AgentsLeft => "The warning covered-by-none has ended.".to_owned(),
        Breaker::Quorum | Breaker::ZoneConfirmation => format!(
            "Circuit breaker {} has reset and no longer suppresses marking.",
            breaker.as_str()
        ),
    };
    normal("BrakeOff", "ResumeWrites", text).deduplicated_by(breaker.as_str(), BREAKER_EVENTS_MAX)
}

fn warning(reason: &'static str, action: &'static str, note: String) -> EventContent {
    EventContent {
        kind: "Warning",
        reason,
        action,
        note,
        dedup_key: String::new(),
        sends_max: 1,
    }
}

fn normal(reason: &'static str, action: &'static str, note: String) -> EventContent {
    EventContent {
        kind: "Normal",
        ..warning(reason, action, note)
    }
}

impl EventContent {
    /// Deduplicates by reason and `dedup_key`, so that a changed number in the message is no new
    /// Event.
    fn deduplicated_by(self, dedup_key: &str, sends_max: u32) -> Self {
        Self {
            dedup_key: dedup_key.to_owned(),
            sends_max,
            ..self
        }
    }
}

#[cfg(test)]
mod tests;
