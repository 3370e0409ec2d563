//! The Kubernetes side of pod-network monitoring: the roster of probes, and the Node condition.
//!
//! The condition is advisory. Nothing else in swimlet reads it.

mod condition;
mod pods;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use swimlet_judge::{NodeRef, NodeUid, ReadyStatus};
use swimlet_protocol::{NodeName, Zone, lock};

use crate::tasks::context::Context;
use crate::watches::store::Change;
use crate::writes::events::EventSink;

/// The type of the Node condition.
pub(crate) const CONDITION: &str = "PodNetworkUnhealthy";

/// A node that has a probe pod, or whose condition is True.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterEntry {
    /// The Node's UID.
    pub uid: NodeUid,
    /// The Node's zone.
    pub zone: Zone,
    /// Whether the Node is Ready.
    pub is_ready: bool,
    /// Whether the node has a probe pod in any state.
    pub has_pod: bool,
    /// The address of its probe, if that is running and not terminating.
    pub address: Option<IpAddr>,
    /// The reason of its condition, if that is True.
    pub reason: Option<String>,
}

/// What a node's condition should say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The UID of the Node that it is about. A new Node of the same name does not inherit it.
    pub uid: NodeUid,
    /// The condition's reason.
    pub reason: &'static str,
    /// The condition's message.
    pub message: String,
}

/// A handle to the tasks of [`KubeClient::monitor_pod_network`](crate::KubeClient::monitor_pod_network).
#[derive(Clone, Debug, Default)]
pub struct PodNetwork(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    nodes: BTreeMap<NodeName, Node>,
    /// The reason of each Node whose condition is True.
    reasons: BTreeMap<NodeName, String>,
    /// The probe pods by name; `None` while they cannot be watched.
    pods: Option<BTreeMap<String, pods::Probe>>,
    /// `None` while this aggregator evaluates no reports.
    problems: Option<BTreeMap<NodeName, Problem>>,
}

#[derive(Debug)]
struct Node {
    node: NodeRef,
    zone: Zone,
    is_ready: bool,
}

impl State {
    fn set_reason(&mut self, name: &NodeName, reason: Option<&str>) {
        match reason.filter(|_| self.nodes.contains_key(name)) {
            Some(reason) => self.reasons.insert(name.clone(), reason.to_owned()),
            None => self.reasons.remove(name),
        };
    }
}

impl PodNetwork {
    /// Returns the roster, or `None` while the probe pods cannot be watched.
    #[must_use]
    pub fn roster(&self) -> Option<BTreeMap<NodeName, RosterEntry>> {
        let state = lock(&self.0);
        let mut addresses: BTreeMap<_, Option<IpAddr>> = BTreeMap::new();
        for pod in state.pods.as_ref()?.values() {
            let address = addresses.entry(&pod.node).or_default();
            *address = address.or(pod.address);
        }
        let entries = state.nodes.iter().filter_map(|(name, node)| {
            let (address, reason) = (addresses.get(name), state.reasons.get(name));
            let entry = || RosterEntry {
                uid: node.node.uid.clone(),
                zone: node.zone.clone(),
                is_ready: node.is_ready,
                has_pod: address.is_some(),
                address: address.copied().flatten(),
                reason: reason.cloned(),
            };
            (address.is_some() || reason.is_some()).then(|| (name.clone(), entry()))
        });
        Some(entries.collect())
    }

    /// Sets the nodes whose condition should be True; on all others it becomes False. With `None`
    /// no condition is changed.
    pub fn set_problems(&self, problems: Option<BTreeMap<NodeName, Problem>>) {
        lock(&self.0).problems = problems;
    }

    fn apply(&self, change: Change<'_>) {
        let mut state = lock(&self.0);
        match change {
            Change::Applied { seen, view } => {
                let condition = view.condition(CONDITION);
                let condition = condition.filter(|condition| condition.status == "True");
                let ready = seen.ready.as_ref().map(|ready| ready.status);
                let node = Node {
                    node: seen.node.clone(),
                    zone: seen.zone.clone(),
                    is_ready: ready == Some(ReadyStatus::True),
                };
                state.nodes.insert(seen.node.name.clone(), node);
                let reason = condition.map(|condition| condition.reason.as_str());
                state.set_reason(&seen.node.name, reason);
            }
            Change::Removed(node, _) => {
                let known = state.nodes.get(&node.name);
                if known.is_some_and(|known| known.node == *node) {
                    state.nodes.remove(&node.name);
                    state.set_reason(&node.name, None);
                }
            }
        }
    }
}

/// Returns the handle, and the task that watches the probe pods and writes the conditions.
pub(crate) fn task(
    context: &Arc<Context>,
    events: EventSink,
) -> (PodNetwork, impl Future<Output = ()> + use<>) {
    let handle = PodNetwork::default();
    let (subscriber, shared, context) = (handle.clone(), handle.clone(), Arc::clone(context));
    let store = &context.store;
    store.subscribe(move |change| subscriber.apply(change));
    let task = async move {
        tokio::join!(
            pods::watch(&context, &shared),
            condition::reconcile(&context, &events, &shared)
        );
    };
    (handle, task)
}
