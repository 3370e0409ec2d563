//! The inputs and outputs of heartbeat requests through Nodes.

use swimlet_protocol::NodeName;

use super::Judge;
use crate::asking::node_requester;
use crate::interface::node::NodeRef;
use crate::interface::request::{RequestStatus, Routes};
use crate::interface::wait::Wait;

impl Judge {
    pub(super) fn on_node_request_end(&mut self, node: &NodeRef, is_stored: bool) {
        self.node_requester.end();
        if is_stored {
            return;
        }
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
        let counts = || self.view().unanswered(node).is_silent_by(Wait::Full);
        is_on.then(|| node.node_requests.status(counts()))
    }

    pub(super) fn on_routes(&mut self, name: &NodeName, routes: Routes) {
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
