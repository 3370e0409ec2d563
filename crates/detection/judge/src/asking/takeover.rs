//! Early takeover: a follower verifies the hosts of the other aggregators, because the leader cannot
//! report its own failure (ADR 6).

use std::collections::BTreeSet;

use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::constants::LEADER_REPLACED_WITHIN;
use crate::evidence::state::Node;
use crate::evidence::world::World;
use crate::facts::Reachability;
use crate::facts::view::{Awaited, View};
use crate::interface::config::Step;
use crate::interface::outbox::Outbox;
use crate::interface::output::Output;

#[derive(Clone, Debug, Default)]
pub(crate) struct Takeover {
    /// The suspected nodes that run, or ran, another aggregator, as of the last tick.
    suspects: BTreeSet<NodeName>,
    /// The latest [`Output::SilentHosts`].
    reported: Vec<NodeName>,
}

impl Takeover {
    /// Flags each suspicion about a node that runs another aggregator. The flag outlasts the aggregator's membership,
    /// which ends within seconds of its host's failure.
    pub(crate) fn flag_hosts(
        &mut self,
        now: Moment,
        me: MemberKey,
        leader: bool,
        world: &mut World,
    ) {
        self.suspects.retain(|name| {
            let suspicion = world
                .nodes
                .get(name)
                .and_then(|node| node.suspicion.as_ref());
            suspicion.is_some_and(|suspicion| suspicion.hosts_aggregator())
        });
        let hosts: Vec<NodeName> = world.other_aggregator_hosts(me).cloned().collect();
        for name in hosts {
            let node = world.nodes.get_mut(&name);
            if let Some(suspicion) = node.and_then(|node| node.suspicion.as_mut())
                && suspicion.flag_aggregator()
            {
                if !leader {
                    suspicion.restart_rounds(now);
                }
                self.suspects.insert(name);
            }
        }
    }

    /// Whether a follower has any suspicion to verify.
    pub(crate) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// The aggregators' hosts that a quorum finds silent, by name. The leader reports none.
    pub(crate) fn silent_hosts(&self, view: &View<'_>) -> Vec<NodeName> {
        let is_silent = |node: &Node| {
            let peers = view.peers(node);
            peers.reachability == Reachability::Silent
                && peers.rounds > 0
                && view.has_quorum_since(peers.silence.began())
        };
        let silent = |name: &&NodeName| {
            !view.leadership.is_leader() && view.world.nodes.get(name).is_some_and(is_silent)
        };
        self.suspects.iter().filter(silent).cloned().collect()
    }

    /// Sends the list of silent hosts to the election if it has changed.
    pub(crate) fn report(&mut self, silent: Vec<NodeName>, outbox: &mut Outbox) {
        if silent != self.reported && outbox.push(Output::SilentHosts(silent.clone())) {
            self.reported = silent;
        }
    }
}

/// Whether the leader keeps its Lease although peers find its host silent. That host is a live suspect, and
/// only its leader has seen the others echo.
pub(crate) fn leads_from_silent_host(view: &View<'_>) -> bool {
    let host = view.leadership.holder_host();
    let host = host.and_then(|name| view.world.nodes.get(name));
    let silence =
        host.and_then(|node| Some(view.silence(node, Awaited::Answer, view.silence_began(node)?)));
    view.api.works() && silence.is_some_and(|silence| silence.has_lasted(LEADER_REPLACED_WITHIN))
}

/// Whether the node's own failure can explain an election or an API outage, so that neither delays
/// its mark. This aggregator must have verified it for the whole failure threshold.
pub(crate) fn explains_disruption(now: Moment, node: &Node, step: Step) -> bool {
    node.suspicion.as_ref().is_some_and(|suspicion| {
        (suspicion.hosts_aggregator() || node.control_plane)
            && now.since(suspicion.fast_since()) >= node.profile.timing(step).threshold
    })
}
