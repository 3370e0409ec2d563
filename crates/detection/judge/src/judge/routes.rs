//! The inputs and outputs of heartbeat requests through Nodes.

use swimlet_protocol::{Moment, NodeName};

use super::Judge;
use crate::node::NodeRef;
use crate::node_requester;
use crate::request::{RequestStatus, Routes};
use crate::wait::Wait;

impl Judge {
    /// Sets how a node's kubelet can be asked. Like [`Self::handle`], it may produce outputs.
    ///
    /// Call it after each of the node's [`crate::Input::Node`] and [`crate::Input::AgentPod`], and when
    /// its mode changes. Without it, every agent pod counts as running, and no Node is asked.
    pub fn set_routes(&mut self, now: Moment, node: &NodeName, routes: Routes) {
        self.step(now, None, |judge| judge.update_routes(node, routes));
    }

    /// Returns the next Node whose status is to carry a heartbeat request. Drain these with the outputs.
    /// Success shows in [`Self::set_routes`]; report a failure with [`Self::fail_node_request`].
    pub fn take_node_request(&mut self) -> Option<NodeRef> {
        self.node_requester.take()
    }

    /// Reports that a request from [`Self::take_node_request`] is not known to be stored.
    pub fn fail_node_request(&mut self, node: &NodeRef) {
        self.requester.counters().failed += 1;
        if let Some(slot) = self.world.nodes.slot(node) {
            self.world.nodes[slot].node_requests.fail();
        }
    }

    /// Returns the state of the latest request through a Node; `None` if such requests are off, or
    /// Kubernetes detects a failure within a minute without them.
    #[must_use]
    pub fn node_request_status(&self, node: &NodeName) -> Option<RequestStatus> {
        let node = self.world.nodes.get(node)?;
        let is_needed = !self.api.leases_suffice() || self.view().overdue_since(node).is_some();
        let is_on = node.node_requests.is_allowed() && is_needed;
        let counts = || self.view().kubelet_is_silent(node, Wait::Full);
        is_on.then(|| node.node_requests.status(counts()))
    }

    fn update_routes(&mut self, name: &NodeName, routes: Routes) {
        let Some(slot) = self.world.nodes.slot_by_name(name) else {
            return;
        };
        let unproven = self.node_requester.unproven(routes.kubelet_minor);
        let node = &mut self.world.nodes[slot];
        node.requests.set_container(self.now, routes.agent_runs);
        node.node_requests.set_unproven_minor(unproven);
        if let Some(echo) = node.node_requests.update(self.now, routes.node) {
            if !node.was_down_since(echo.asked_at) {
                self.echoes.through_node.record(echo);
            }
            self.requester.counters().echoes += 1;
            if let Some(minor) = unproven {
                self.node_requester.prove(minor, &mut self.world.nodes);
            }
            self.note_echo(slot);
        }
        self.evaluate_if_pending(slot);
    }

    /// Sends the requests through Nodes that are due.
    pub(super) fn request_through_nodes(&mut self) {
        let view = self.view();
        let is_overdue = |node| view.overdue_since(node).is_some();
        if self.api.leases_suffice() && !self.world.nodes.values().any(is_overdue) {
            return;
        }
        let now = self.now;
        self.echoes.check_node_controls(now, &self.world.nodes);
        if let Some(control) = self.node_requester.next_control(&self.view()) {
            let node = &mut self.world.nodes[control];
            let is_sent = self.node_requester.send_control(now, node);
            self.requester.counters().controls += u64::from(is_sent);
        }
        for suspect in node_requester::suspects(&self.view()) {
            let counters = self.requester.counters();
            if !self
                .node_requester
                .send(now, &mut self.world.nodes[suspect])
            {
                counters.postponed += 1;
                break;
            }
            counters.sent += 1;
        }
    }
}
