//! Heartbeat requests from an aggregator to the API server.

use swimlet_protocol::NodeName;
use swimlet_roles::aggregator::Input;
use swimlet_verdict::{HeartbeatRequest, Input as News};

use super::{Ask, Call, Reply};
use crate::record::MemberId;
use crate::world::World;

impl World {
    pub(super) fn request_heartbeat(&mut self, member: MemberId, request: HeartbeatRequest) {
        let node = request.node.clone();
        if self
            .edge(member)
            .is_some_and(|(now, edge)| edge.may_act(now))
        {
            self.call(member, Call::Heartbeat(node), Ask::Heartbeat(request));
        } else {
            self.heartbeat_requested(member, node, None);
        }
    }

    pub(super) fn heartbeat_requested(
        &mut self,
        member: MemberId,
        node: NodeName,
        reply: Option<&Reply>,
    ) {
        if !matches!(reply, Some(Reply::Heartbeat { made: true })) {
            self.inform(member, Input::Edge(News::RequestFailed(node)));
        }
    }
}
