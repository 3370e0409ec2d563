//! Hides the agent pods and routes of the nodes that get no heartbeat requests, as the real client does.

use std::collections::BTreeMap;

use swimlet_judge::{AgentPod, Input, NodeRoute, Routes};
use swimlet_scenario::HeartbeatRequests;

use crate::env::Env;
use crate::record::NodeId;

/// What the watch last showed of each node, for a change of its mode. It is empty if the mode does not matter.
#[derive(Default)]
pub(super) struct Gate(BTreeMap<NodeId, (Option<AgentPod>, Routes)>);

impl Gate {
    /// Returns the judge's inputs for an update of the node's agent pod.
    pub(super) fn pod(
        &mut self,
        env: &Env,
        id: NodeId,
        pod: Option<AgentPod>,
        routes: Routes,
    ) -> [Input; 2] {
        if env.topology().heartbeat_requests == HeartbeatRequests::Auto {
            self.0.insert(id, (pod.clone(), routes));
        }
        let node = env.hosts.name(id).clone();
        let pod = pod.filter(|_| allows(env, id));
        [Input::AgentPod { node, pod }, self.routes(env, id, routes)]
    }

    /// Returns the judge's input for an update of the node's routes.
    pub(super) fn routes(&mut self, env: &Env, id: NodeId, mut routes: Routes) -> Input {
        self.0.entry(id).and_modify(|shown| shown.1 = routes);
        if !allows(env, id) {
            routes.node = NodeRoute::Off;
        }
        let node = env.hosts.name(id).clone();
        Input::Routes { node, routes }
    }

    /// Returns the judge's inputs after modes may have changed.
    pub(super) fn apply_modes(&mut self, env: &Env) -> Vec<Input> {
        let shown = std::mem::take(&mut self.0).into_iter();
        shown
            .flat_map(|(id, (pod, routes))| self.pod(env, id, pod, routes))
            .collect()
    }
}

fn allows(env: &Env, node: NodeId) -> bool {
    env.topology().heartbeat_requests == HeartbeatRequests::Always
        || !env.settings.is_observed(node, env.now())
}
