//! The fencer, as an aggregator sees it: reports that a machine was off, which arrive late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_judge::ReadyStatus;
use swimlet_protocol::Moment;
use swimlet_roles::Aggregator;
use swimlet_scenario::Feature;

use crate::env::Env;
use crate::event::ProcessEvent;
use crate::record::{MemberId, NodeId};

/// How often the real fencer polls the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The real fencer's shortest pause between two readings of one machine.
const READ_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Fencer {
    next_poll: Moment,
    next_read: BTreeMap<NodeId, Moment>,
}

impl Fencer {
    /// Reads the power of the delayed nodes, and of the marked ones, as their open fences do.
    pub(super) fn poll(&mut self, env: &mut Env, member: MemberId, aggregator: &Aggregator) {
        let now = env.now();
        let is_installed = (env.settings.active(now))
            .any(|(_, setting)| matches!(setting.what, Feature::Fencer { .. }));
        if !is_installed || now < self.next_poll || env.recorder.leader() != Some(member) {
            return;
        }
        self.next_poll = now + POLL_INTERVAL;
        self.next_read.retain(|_, at| *at > now);
        let delayed: BTreeSet<_> = aggregator.judge().delayed_nodes().collect();
        for seen in aggregator.nodes() {
            let status = seen.ready.as_ref().map(|ready| ready.status);
            if (status == Some(ReadyStatus::Unknown) || delayed.contains(&seen.node.name))
                && let Some(node) = env.hosts.named(&seen.node.name)
                && let Some(latency) = env.settings.fencer_latency(node, now)
                && !self.next_read.contains_key(&node)
            {
                self.next_read.insert(node, now + READ_INTERVAL);
                if !env.hosts.has_power(node) {
                    let node = Box::new(seen.node.clone());
                    env.set_timer(
                        member,
                        latency,
                        ProcessEvent::ProvenOff { node, read_at: now },
                    );
                }
            }
        }
    }
}
