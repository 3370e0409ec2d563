//! Passes a scenario's settings to the judge, as the binary's judge task does. Their watches are not
//! modelled: an aggregator learns of a change at its next timer.

use std::sync::Arc;

use swimlet_protocol::Moment;
use swimlet_verdict::NodeRef;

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
        aggregator.set_waiting_pods(self.clock.local(now), pods);
        let nodes: Vec<_> = aggregator.nodes().map(|seen| seen.node.clone()).collect();
        self.drain(io);
        for node in &nodes {
            self.copy_policy(io, node);
        }
    }

    pub(super) fn copy_policy(&mut self, io: &mut Io<'_>, node: &NodeRef) {
        let now = self.clock.local(io.env.now());
        let policy = config::policy(io.env, node);
        if let Some(aggregator) = self.aggregator()
            && aggregator.judge().policy(node) != policy.as_ref()
        {
            aggregator.set_policy(now, node, policy);
            self.drain(io);
        }
    }

    pub(super) fn prove_off(&mut self, io: &mut Io<'_>, node: &NodeRef, read_at: Moment) {
        if let Some(id) = io.env.hosts.named(&node.name) {
            io.env.truth.note_proof(id, read_at);
        }
        let (now, read_at) = (self.clock.local(io.env.now()), self.clock.local(read_at));
        if let Some(aggregator) = self.aggregator() {
            aggregator.prove_off(now, node, read_at);
            self.drain(io);
        }
    }
}
