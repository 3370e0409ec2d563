//! Heartbeat requests through Nodes: a live read, and then a guarded patch.

use swimlet_cluster::heartbeats::{REQUESTS_AT_ONCE, may_request};
use swimlet_protocol::{Moment, NodeName};
use swimlet_verdict::{NodeRef, Routes};

use super::{Call, KubeClient, Task};
use crate::api::ApiServer;
use crate::env::Env;
use crate::event::{Operation, Reply};

impl KubeClient {
    pub(crate) fn routes(&self, node: &NodeName) -> Option<Routes> {
        self.routes.get(node).copied()
    }

    pub(crate) const fn has_room_for_node_request(&self) -> bool {
        self.node_requests_in_flight < REQUESTS_AT_ONCE
    }

    pub(crate) fn request_through_node(&mut self, env: &mut Env, api: &ApiServer, node: NodeRef) {
        self.node_requests_in_flight += 1;
        let read = Operation::GetNode(node.clone());
        self.call(env, api, Call::NodeHeartbeat(node), read);
    }

    pub(crate) fn take_failed_node_request(&mut self) -> Option<NodeRef> {
        self.failed_node_requests.pop()
    }

    pub(super) fn continue_node_request(
        &mut self,
        now: Moment,
        node: NodeRef,
        reply: Option<Reply>,
    ) -> Option<Task> {
        match reply {
            Some(Reply::Node(Some((seen, version))))
                if may_request(&seen, &node) && self.elector.may_act(now) =>
            {
                return Some(Task::PatchNode(node, version));
            }
            Some(Reply::Heartbeat { accepted: true }) => {}
            _ => self.failed_node_requests.push(node),
        }
        self.node_requests_in_flight -= 1;
        None
    }
}
