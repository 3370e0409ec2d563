//! Passes a scenario's settings to the judge, as the Kubernetes client does. Their watches are not
//! modelled: an aggregator learns of a change at its next timer.

use std::sync::Arc;

use swimlet_judge::{Input, NodeRef};
use swimlet_protocol::Moment;

use super::{Instance, Io};
use crate::process::config;

impl Instance {
    pub(super) fn apply_settings(&mut self, io: &mut Io<'_>) {
        let Some((aggregator, _)) = self.aggregator.as_deref_mut() else {
            return;
        };
        self.fencer.poll(io.env, self.me, aggregator);
        let now = io.env.now();
        let active = Vec::from_iter(io.env.settings.active(now).map(|(index, _)| index));
        if active == self.settings_applied {
            return;
        }
        self.settings_applied = active;
        let pods = Arc::new(config::waiting_pods(io.env));
        let nodes: Vec<_> = aggregator.nodes().map(|seen| seen.node.clone()).collect();
        self.feed_judge(io, Input::WaitingPods(pods));
        for node in nodes {
            let policy = config::policy(io.env, &node);
            self.feed_judge(io, Input::Policy { node, policy });
        }
    }

    pub(super) fn prove_off(&mut self, io: &mut Io<'_>, node: &NodeRef, read_at: Moment) {
        if let Some(id) = io.env.hosts.named(&node.name) {
            io.env.truth.note_proof(id, read_at);
        }
        let (node, age) = (node.clone(), io.env.now().since(read_at));
        self.feed_judge(io, Input::ProvenOff { node, age });
    }
}
