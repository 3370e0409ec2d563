//! One suspected node, and the order that follows from its state.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use swimlet_cleaner::{Failure, NodeState, Outage};
use swimlet_process::random_seed;
use swimlet_protocol::Moment;

use super::peers::{self, Listing, Peers};
use crate::suspect::Suspect;

pub(super) struct Case {
    pub(super) suspect: Suspect,
    /// When its host was last seen to answer.
    pub(super) answered: Option<Moment>,
    pub(super) addresses: Addresses,
}

/// The addresses of a node during its current silence.
pub(super) enum Addresses {
    /// Those with fewer failed lists go first, so that one node cannot block the others.
    Unlisted {
        failures: u32,
    },
    Listing {
        failures: u32,
    },
    Listed(Box<Listed>),
}

/// The content of each order that one silence can cause.
pub(super) struct Listed {
    host_addresses: Arc<[IpAddr]>,
    /// It randomises the IDs of the orders that precede the one for all pods. No later leader needs to
    /// continue them, because no pod is deleted that early.
    early_id: u64,
    api_server: Peers,
    /// Each pod by its namespace and name, because its replicas are known only once they are marked.
    pods: Vec<((String, String), Peers)>,
    all: Peers,
}

/// What the operator has set for a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Controls {
    pub(super) node_mark_delay: Duration,
    pub(super) is_paused: bool,
    pub(super) is_enforced: bool,
}

impl Listed {
    pub(super) fn new(
        suspect: &Suspect,
        listing: &Listing,
        of_nodes: &HashMap<IpAddr, usize>,
    ) -> Self {
        let (kubelets, api_port) = (&suspect.kubelets, listing.api_port);
        let pods = listing.pods.iter().map(|pod| {
            let name = (pod.namespace().unwrap_or_default(), pod.name_any());
            (
                name,
                Peers::new([pod].into_iter(), None, kubelets, of_nodes),
            )
        });
        Self {
            host_addresses: peers::host_addresses(kubelets, of_nodes),
            early_id: random_seed(),
            api_server: Peers::new([].iter(), api_port, kubelets, of_nodes),
            pods: pods.collect(),
            all: Peers::new(listing.pods.iter(), api_port, kubelets, of_nodes),
        }
    }

    /// Returns the ID and the content of the order for the API server and these replicas.
    fn early(&self, replicas: &BTreeSet<(String, String)>) -> (u64, Peers) {
        let pods = self.pods.iter().filter(|(name, _)| replicas.contains(name));
        let parts = std::iter::once(&self.api_server).chain(pods.map(|(_, peers)| peers));
        let peers = Peers {
            pod_addresses: (parts.clone())
                .flat_map(|part| part.pod_addresses.iter().copied())
                .collect(),
            host_ports: (parts.flat_map(|part| part.host_ports.iter().copied())).collect(),
        };
        let mut id = DefaultHasher::new();
        (self.early_id, &peers.pod_addresses, &peers.host_ports).hash(&mut id);
        (id.finish(), peers)
    }
}

impl Case {
    /// Returns `None` unless the Node or its pods are marked, and its host is silent.
    pub(super) fn silent_for(
        &self,
        node_mark_delay: Duration,
        now: Moment,
        wall: Timestamp,
    ) -> Option<Duration> {
        self.suspect
            .silent_for(self.answered, node_mark_delay, now, wall)
    }

    /// Returns the node's entry for the ledger.
    ///
    /// A wrongly closed connection costs its client little if another server can take over. So those to
    /// an API server and to the marked `replicas` go first, and all others wait for the node mark delay.
    pub(super) fn outage(
        &self,
        controls: Controls,
        replicas: &BTreeSet<(String, String)>,
        now: Moment,
        wall: Timestamp,
    ) -> Option<Outage> {
        let (suspect, Addresses::Listed(listed)) = (&self.suspect, &self.addresses) else {
            return None;
        };
        let silent_for = self.silent_for(controls.node_mark_delay, now, wall)?;
        // Kubernetes marks the Node before a long delay has ended.
        let is_delayed = silent_for < controls.node_mark_delay
            && !suspect.is_proven_off
            && !suspect.unknown.as_ref().is_some_and(|mark| mark.ours);
        let is_early = suspect.is_pods_only || is_delayed;
        let (id, peers) = if is_early {
            listed.early(replicas)
        } else {
            (suspect.order_id()?, listed.all.clone())
        };
        let has_ports = suspect.is_port_silent && !peers.host_ports.is_empty();
        let has_nothing_yet = is_early && !has_ports && peers.pod_addresses.is_empty();
        let mut outage = Outage::from(Failure {
            id,
            node: suspect.node.name.clone(),
            state: NodeState {
                is_unknown: suspect.unknown.is_some(),
                is_unreachable: suspect.is_unreachable,
                is_suppressed: has_nothing_yet || suspect.is_held || controls.is_paused,
                is_enforced: controls.is_enforced,
            },
            silent_for,
            addresses: peers.pod_addresses,
        });
        outage.is_pods_only = suspect.is_pods_only;
        if has_ports {
            outage.host_addresses = Arc::clone(&listed.host_addresses);
            outage.host_ports = peers.host_ports;
        }
        Some(outage)
    }
}

#[cfg(test)]
mod tests;
