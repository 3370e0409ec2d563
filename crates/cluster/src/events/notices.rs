//! What the judge wants known, as Events: about one Node on that Node, about many on our Lease.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use swimlet_protocol::NodeName;
use swimlet_verdict::{Brake, Notice, Rule};
use tokio::sync::watch;

use super::{EventSink, Note};
use crate::election::{ElectionConfig, Leadership};
use crate::store::NodeStore;

/// Times that a brake's change is told within the time in which others are told once: it may
/// well go on and off and on again, and the last word should be the true one. A brake that
/// flutters is silenced all the same.
const BRAKE_TOLD_MAX: u32 = 5;

/// What mends Leases that are too slow, in the order that keeps live nodes Ready.
const MEND_LEASES: &str = "Kubelets renew their Leases less often than kube-controller-manager \
    expects, so healthy nodes flap between Ready and Unknown. To fix this, set \
    --node-monitor-grace-period=10m on every kube-controller-manager, which slows Kubernetes' own \
    failure detection to 10 minutes. If you cannot change its flags, set nodeLeaseDurationSeconds \
    back to 40 in the kubelet configuration instead, and restart the kubelets.";

/// Where notices are handed in. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Announcer {
    sink: EventSink,
    store: Arc<NodeStore>,
    namespace: Arc<str>,
    lease: Arc<str>,
    lease_uid: watch::Receiver<Option<Arc<str>>>,
}

/// On which object an Event is put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum About<'a> {
    Node(&'a NodeName),
    Cluster,
}

impl Announcer {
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

    /// Makes an Event of a notice. One about a Node that is gone is about nothing.
    pub(crate) fn announce(&self, notice: &Notice) {
        let (about, note) = event_of(notice);
        match about {
            About::Cluster => self.sink.cluster(self.lease(), note),
            About::Node(name) => {
                if let Some(node) = self.store.find(name) {
                    self.sink.remark(&node, self.coloured(notice, note));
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
                self.sink.remark(&node, Note::hold_without_end(&expiry));
            }
        }
        std::future::pending().await
    }

    /// What is held is told with who holds it, and as no warning: somebody wants it so.
    fn coloured(&self, notice: &Notice, note: Note) -> Note {
        match notice {
            Notice::Withheld {
                node,
                rule: Rule::Hold,
            } => match self.store.hold(node) {
                Some(hold) => Note {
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

fn event_of(notice: &Notice) -> (About<'_>, Note) {
    match notice {
        Notice::BrakeOn { brake } => (About::Cluster, brake_on(*brake)),
        Notice::BrakeOff { brake } => (About::Cluster, brake_off(*brake)),
        Notice::Pause { on } => (About::Cluster, pause(*on)),
        Notice::CoveredByNone { left } => {
            let text = format!(
                "{left} agents shut down within a few minutes. Failures of their nodes take longer \
                 to detect until the agents return. Unless you are uninstalling swimlet, restore \
                 the agent DaemonSet."
            );
            (
                About::Cluster,
                warning("CoveredByNone", "WithholdWrites", text),
            )
        }
        Notice::ApiCutOffMany { nodes } => {
            let text = format!(
                "{nodes} nodes lack proof of life at once. swimlet assumes a shared cause and does \
                 not mark nodes for that reason. Check the API server, its load balancer, and \
                 whether heartbeat requests work."
            );
            (
                About::Cluster,
                warning("ApiServerUnreachable", "WithholdWrites", text),
            )
        }
        Notice::AgentMissing { node } => {
            let text = "The kubelet responds, but the swimlet agent does not. swimlet checks the \
                        kubelet from other nodes instead, which detects failures more slowly. \
                        Check the agent pod on this node.";
            (
                About::Node(node),
                warning("AgentMissing", "CheckDirectly", text.to_owned()),
            )
        }
        Notice::MeshCutOff { node } => {
            let text = "The node is unreachable from its peers, but its kubelet still reaches the \
                        API server. swimlet leaves the Ready condition unchanged. Check the \
                        network between the nodes.";
            (
                About::Node(node),
                warning("CutOffFromPeers", "WithholdUnknown", text.to_owned()),
            )
        }
        Notice::TakenBack { node } => {
            let text = "The kubelet reverted swimlet's mark, but the node is still unreachable from \
                        its peers. Check the network between the nodes.";
            (
                About::Node(node),
                warning("UnknownTakenBack", "WithholdUnknown", text.to_owned()),
            )
        }
        // There is no Node to put it on.
        Notice::NodeDeleted { node } => (About::Cluster, node_deleted(node)),
        Notice::Unverifiable {
            node,
            witnesses,
            need,
        } => (About::Node(node), unverifiable(*witnesses, *need)),
        Notice::UnsafeLeases => (About::Cluster, unsafe_leases()),
        Notice::Withheld { node, rule } => (About::Node(node), withheld(*rule)),
    }
}

fn withheld(rule: Rule) -> Note {
    let why = match rule {
        Rule::BrakeMinority => "the leader sees half of the nodes or fewer",
        Rule::PoolLimit => {
            "its pool has reached maxMarked, and its kubelet is not yet known to be silent"
        }
        Rule::BrakeGraded => "many nodes failed at once, and not every zone has confirmed this one",
        Rule::SharedCause => {
            "many nodes lack proof of life at once, which points to a shared cause"
        }
        Rule::Hold => "it has the swimlet.dev/hold annotation",
        Rule::Paused => "writes are paused by the swimlet.dev/pause annotation",
        Rule::BeingRemoved => "it is being removed",
        Rule::Overtaken => "newer evidence cancelled the decision",
        _ => "a safety rule applies",
    };
    let text =
        format!("swimlet is not marking this node Ready=Unknown because {why} (rule {rule}).");
    warning("UnknownWithheld", "WithholdUnknown", text).told_apart_by(rule.as_str(), 1)
}

fn unverifiable(witnesses: usize, need: usize) -> Note {
    let text = format!(
        "The node does not respond, but only {witnesses} of the {need} required peers can confirm \
         this. swimlet leaves the Ready condition unchanged. Check that the other nodes can reach \
         its agent and kubelet ports."
    );
    warning("Unverifiable", "WithholdUnknown", text)
}

fn unsafe_leases() -> Note {
    warning("UnsafeLeases", "MendLeases", MEND_LEASES.to_owned())
}

fn node_deleted(node: &NodeName) -> Note {
    let text = format!(
        "Node {node} was deleted, but its host is still running. The kubelet will not register \
         again by itself, and its pods keep running unmanaged. Restart that kubelet or shut down \
         the host."
    );
    warning("NodeDeletedHostLives", "Tell", text).told_apart_by(node.as_str(), 1)
}

fn brake_on(brake: Brake) -> Note {
    let text = match brake {
        Brake::Minority => {
            "Circuit breaker minority tripped. The leader sees half or fewer of the nodes that run \
             an agent, so it may itself be partitioned. It marks only nodes that run an agent and \
             whose heartbeats have also stopped."
        }
        Brake::Share => {
            "A pool has reached the maxMarked of its NodeLivenessPolicy (circuit breaker share). \
             Beyond that limit, swimlet marks only nodes whose kubelet has left a heartbeat \
             request unanswered for 15 s, or whose heartbeats have also stopped."
        }
        Brake::Graded => {
            "Circuit breaker graded tripped. Many nodes became unreachable within a minute, which \
             may be a network partition. swimlet sets a node to Ready=Unknown only after every \
             other reachable zone confirms the failure, or after its kubelet is shown to be silent."
        }
        Brake::CoveredByNone => {
            "Most agents shut down within a few minutes (covered-by-none). This is a warning, and \
             does not restrict marking."
        }
    };
    warning("BrakeOn", "WithholdWrites", text.to_owned())
        .told_apart_by(brake.as_str(), BRAKE_TOLD_MAX)
}

/// Who sets the switch at night wants to see that it was heard.
fn pause(on: bool) -> Note {
    let note = if on {
        let text = "Writes are paused: swimlet will not update any Node or Pod. Kubernetes still \
                    marks failed nodes after its own grace period.";
        normal("WritesPaused", "WithholdWrites", text.to_owned())
    } else {
        let text = "Writes have resumed. swimlet evaluates the nodes that are still down again.";
        normal("WritesResumed", "ResumeWrites", text.to_owned())
    };
    note.told_apart_by("pause", BRAKE_TOLD_MAX)
}

fn brake_off(brake: Brake) -> Note {
    let text = match brake {
        Brake::Share => "No pool is limited by its maxMarked any more (share).".to_owned(),
        Brake::CoveredByNone => "The warning covered-by-none has ended.".to_owned(),
        Brake::Minority | Brake::Graded => format!(
            "Circuit breaker {} has reset and no longer suppresses marking.",
            brake.as_str()
        ),
    };
    normal("BrakeOff", "ResumeWrites", text).told_apart_by(brake.as_str(), BRAKE_TOLD_MAX)
}

fn warning(reason: &'static str, action: &'static str, note: String) -> Note {
    Note {
        kind: "Warning",
        reason,
        action,
        note,
        same: String::new(),
        told_max: 1,
    }
}

fn normal(reason: &'static str, action: &'static str, note: String) -> Note {
    Note {
        kind: "Normal",
        ..warning(reason, action, note)
    }
}

impl Note {
    /// Figures change and make no news: only this and the reason tell one from another.
    fn told_apart_by(self, same: &str, told_max: u32) -> Self {
        Self {
            same: same.to_owned(),
            told_max,
            ..self
        }
    }
}

#[cfg(test)]
mod tests;
