//! Passes a scenario's settings to the judge, as the Kubernetes client does. Their watches are not
//! modelled: an aggregator learns of a change at its next timer.

use std::sync::Arc;

use swimlet_judge::{Input, NodeRef};
use swimlet_protocol::{MemberKey, Moment};
use swimlet_roles::{AggregatorInput, MemberEvent};

use super::{Instance, Io};
use crate::env::Env;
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
        if let Some(client) = self.client() {
            let work = client.apply_modes(io.env);
            self.run_client(io, work);
        }
    }

    /// Passes a member's event to its aggregator, unless a setting has the queue between them drop it.
    pub(super) fn pass_to_aggregator(&mut self, env: &Env, event: MemberEvent) {
        let is_lost = |key: &MemberKey| {
            let host = env
                .members
                .find(*key)
                .map(|member| env.members.host(member));
            host.is_some_and(|host| env.settings.drops_signs_of_life(host, env.now()))
        };
        let alive = (env.settings.may_drop_signs_of_life()).then(|| event.vouches_for());
        let Some(alive) = alive.filter(|alive| alive.iter().any(is_lost)) else {
            return self.feed_aggregator(env, AggregatorInput::Member(event));
        };
        for input in alive.into_iter().map(Input::SignOfLifeDropped) {
            self.feed_aggregator(env, AggregatorInput::Client(input));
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
