//! One suspected node, and the order that follows from its state.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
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
    /// The orders that can precede the one for all pods, with random IDs. No later leader needs to
    /// continue them, because no pod is deleted that early.
    api_server: (u64, Peers),
    without_waiting_pods: (u64, Peers),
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
        waits: impl Fn(&Pod) -> bool,
        of_nodes: &HashMap<IpAddr, usize>,
    ) -> Self {
        let (kubelets, api_port) = (&suspect.kubelets, listing.api_port);
        let leaving = listing.pods.iter().filter(|pod| !waits(pod));
        Self {
            host_addresses: peers::host_addresses(kubelets, of_nodes),
            api_server: (
                random_seed(),
                Peers::new([].iter(), api_port, kubelets, of_nodes),
            ),
            without_waiting_pods: (
                random_seed(),
                Peers::new(leaving, api_port, kubelets, of_nodes),
            ),
            all: Peers::new(listing.pods.iter(), api_port, kubelets, of_nodes),
        }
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
    /// A wrongly closed connection to an API server costs its client little, so those follow the
    /// pods' mark. All others wait for a node mark delay that the operator has set. A delay that
    /// only a waiting pod causes protects only the pods that wait.
    pub(super) fn outage(
        &self,
        controls: Controls,
        now: Moment,
        wall: Timestamp,
    ) -> Option<Outage> {
        let (suspect, Addresses::Listed(listed)) = (&self.suspect, &self.addresses) else {
            return None;
        };
        let silent_for = self.silent_for(controls.node_mark_delay, now, wall)?;
        // Kubernetes marks the Node before a long delay has ended.
        let is_delayed = silent_for < controls.node_mark_delay && !suspect.is_proven_off;
        let early = match (suspect.is_pods_only, is_delayed) {
            (true, _) if controls.node_mark_delay.is_zero() => Some(&listed.without_waiting_pods),
            (true, _) | (false, true) => Some(&listed.api_server),
            (false, false) => None,
        };
        let (id, peers) = match early {
            Some((id, peers)) => (*id, peers),
            None => (suspect.order_id()?, &listed.all),
        };
        let has_ports = suspect.is_port_silent && !peers.host_ports.is_empty();
        let has_nothing_yet = early.is_some() && !has_ports && peers.pod_addresses.is_empty();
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
            addresses: Arc::clone(&peers.pod_addresses),
        });
        outage.is_pods_only = suspect.is_pods_only;
        if has_ports {
            outage.host_addresses = Arc::clone(&listed.host_addresses);
            outage.host_ports = Arc::clone(&peers.host_ports);
        }
        Some(outage)
    }
}

#[cfg(test)]
mod tests;
