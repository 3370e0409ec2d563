//! The handle's methods for Nodes, policies and Leases.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use swimlet_protocol::NodeName;
use swimlet_verdict::{Input, LeaseRead, Mode, NodeRef, Policy};
use tokio::sync::watch;

use crate::objects::pools::PoolSummary;
use crate::{KubeClientHandle, PolicyResolver, RegimeReport};

impl KubeClientHandle {
    /// Replaces the policy resolver, and resolves every Node again before it returns. Call it
    /// before [`KubeClient::run`](crate::KubeClient::run) if no Node may ever be handled without its policy.
    pub fn set_policy_resolver(&self, resolver: PolicyResolver) {
        self.store.set_resolver(resolver);
    }

    /// Returns a Node's policy; `None` if the installation's mode and profile apply.
    #[must_use]
    pub fn policy(&self, node: &NodeRef) -> Option<Policy> {
        self.store.policy(node)
    }

    /// Returns the Nodes whose policy changed since the last call on any handle. A Node may appear
    /// here before its first [`Input::Node`], so read its policy after that input too.
    #[must_use]
    pub fn take_policy_changes(&self) -> Vec<NodeRef> {
        self.store.take_policy_changes()
    }

    /// Returns the node counts of every `NodeLivenessPolicy`, sorted by name.
    #[must_use]
    pub fn pools(&self) -> Arc<[PoolSummary]> {
        self.pools.borrow().clone().unwrap_or_default()
    }

    /// Returns the mode of the Node with this name: its policy's, or else the aggregator's.
    #[must_use]
    pub fn mode(&self, node: &NodeName) -> Mode {
        self.store.mode(node)
    }

    /// Returns the current mode of the Nodes that no `NodeLivenessPolicy` selects.
    #[must_use]
    pub fn default_mode(&self) -> Mode {
        self.store.default_mode()
    }

    /// Returns whether [the ConfigMap](crate::KubeClient::follow_mode) has turned enforce mode off.
    #[must_use]
    pub fn is_mode_lowered(&self) -> bool {
        self.store.is_mode_lowered()
    }

    /// Returns the Node that has this name now.
    #[must_use]
    pub fn find_node(&self, name: &NodeName) -> Option<NodeRef> {
        self.store.find(name)
    }

    /// Returns a Node's boot ID, which is empty if it reports none; `None` if the Node does not exist.
    #[must_use]
    pub fn boot_id(&self, node: &NodeRef) -> Option<String> {
        self.store.boot_id(node)
    }

    /// Returns whether the Node has a control-plane label.
    #[must_use]
    pub fn is_control_plane(&self, node: &NodeRef) -> bool {
        self.store.has_control_plane_label(node)
    }

    /// Returns whether any Node has a control-plane label. This visits every Node.
    #[must_use]
    pub fn has_control_plane_node(&self) -> bool {
        self.store.has_control_plane_node()
    }

    /// Returns every IP address in a Node's status, and how many Nodes list it.
    #[must_use]
    pub fn node_addresses(&self) -> HashMap<IpAddr, usize> {
        self.store.addresses()
    }

    /// Requests a live read of a node's Lease. The result arrives as an [`Input::Lease`] within
    /// 3 s.
    ///
    /// # Errors
    /// If [too many](crate::watches::leases::LEASE_READS_MAX) reads are pending; the error is the input to
    /// pass to the judge.
    pub fn read_lease(&self, node: NodeRef) -> Result<(), Box<Input>> {
        self.lease_reads.push(node).map_err(|node| {
            Box::new(Input::Lease {
                node,
                read: LeaseRead::Failed,
            })
        })
    }

    /// Returns a channel with the detected heartbeat configuration. Followers update it too. It
    /// stays open while the tasks run.
    #[must_use]
    pub fn regime(&self) -> watch::Receiver<Arc<RegimeReport>> {
        self.regime.clone()
    }
}
