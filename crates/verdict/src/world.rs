//! The judge's cache of Nodes and members, and the census that is computed from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::OnceLock;

use swimlet_protocol::{MemberKey, Moment, NodeName, Zone};

use crate::constants::{
    ALL_LEFT_SHARE, ALL_LEFT_WITHIN, GRADED_NODES_MIN, GRADED_SHARE, GRADED_WITHIN,
    ROLL_CALL_ERRORS, ROLL_CALL_FRESH, ROLL_CALL_NODES, WITNESSES_MIN, WITNESSES_WANTED,
};
use crate::input::SeenShare;
use crate::nodes::Nodes;
use crate::state::{AgentMemory, Node};

/// Nodes and members. Bounded by [`crate::constants::NODES_MAX`],
/// [`crate::constants::MEMBERS_MAX`] and [`crate::constants::AGGREGATORS_MAX`].
#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    pub(crate) nodes: Nodes,
    pub(crate) aggregators: BTreeMap<MemberKey, Aggregator>,
    /// What is known of agents whose Node has not been seen yet.
    pub(crate) members: BTreeMap<MemberKey, AgentMemory>,
    /// The Nodes that list each kubelet address and port.
    sockets: BTreeMap<SocketAddr, Vec<MemberKey>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Aggregator {
    pub(crate) host: Option<NodeName>,
    pub(crate) heard: Option<Moment>,
}

/// The host that a member runs on. Two members on one host count as one witness.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Node(NodeName),
    /// The host of every aggregator whose Node is unknown. They may share a host, so they count as
    /// one.
    Unknown,
}

/// Counts over all nodes. They are based on the API server's Nodes, never on the mesh's member
/// table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    pub(crate) seen: SeenShare,
    /// The liveness of all nodes that count towards the quorum.
    heard: Heard,
    /// The liveness of the nodes that the quorum check polls.
    sampled: Heard,
    pub(crate) monitored: usize,
    /// The number of marked nodes.
    pub(crate) unknown: usize,
    /// The number of nodes whose silence two hosts confirmed within the last minute.
    pub(crate) silence_confirmed: usize,
    /// The number of nodes that failed within the last minute, whether confirmed or not.
    pub(crate) failed_recently: usize,
    /// The number of nodes that became unreachable within the last minute and have renewed or
    /// echoed since.
    pub(crate) renewed: usize,
    /// The number of agents that have left gracefully.
    pub(crate) left: usize,
    /// The number of agents that left gracefully within [`ALL_LEFT_WITHIN`].
    pub(crate) left_recently: usize,
    /// The number of nodes that need evaluation, such as those with an open case.
    pub(crate) open: usize,
    /// Hosts whose failure reports count. Only one more node is listed than a verdict needs as
    /// witnesses, because one may be the subject.
    pub(crate) hosts: BTreeSet<Host>,
    /// Whether monitored nodes are in more than one zone.
    pub(crate) several_zones: bool,
}

/// A set of nodes with an agent, and when each live one was last known to be alive.
#[derive(Clone, Debug, Default)]
struct Heard {
    /// The size of the set.
    total: usize,
    /// When each live node was first seen.
    alive_since: Moments,
    /// When each live node was last known to be alive.
    proven: Moments,
}

impl Heard {
    fn add(&mut self, node: &Node, alive: bool) {
        self.total += 1;
        if alive {
            self.alive_since.unsorted.push(node.first_seen);
            self.proven.unsorted.extend(node.last_known_alive());
        }
    }

    /// Of the nodes that existed at `began`, returns how many were alive after `since`, and the
    /// total.
    fn after(&self, began: Moment, since: Moment) -> (usize, usize) {
        let newer = self.alive_since.after(began);
        let heard = self.proven.after(since);
        (
            heard.saturating_sub(newer),
            self.total.saturating_sub(newer),
        )
    }
}

/// Timestamps that are sorted on first use. The census runs every second, and in steady state
/// nothing queries them.
#[derive(Clone, Debug, Default)]
struct Moments {
    unsorted: Vec<Moment>,
    sorted: OnceLock<Vec<Moment>>,
}

impl Moments {
    /// The number of timestamps after `at`.
    fn after(&self, at: Moment) -> usize {
        let sorted = self.sorted.get_or_init(|| {
            let mut sorted = self.unsorted.clone();
            sorted.sort_unstable();
            sorted
        });
        sorted.len() - sorted.partition_point(|moment| *moment <= at)
    }
}

impl World {
    pub(crate) fn by_key(&self, key: MemberKey) -> Option<&Node> {
        self.nodes.by_key(key)
    }

    /// The Node that an agent runs on.
    pub(crate) fn name_of(&self, key: MemberKey) -> Option<&NodeName> {
        self.by_key(key).map(|node| &node.seen.node.name)
    }

    pub(crate) fn by_key_mut(&mut self, key: MemberKey) -> Option<&mut Node> {
        self.nodes.by_key_mut(key)
    }

    /// The host of a member; `None` if it is neither a known node's agent nor a known aggregator.
    pub(crate) fn host_of(&self, key: MemberKey) -> Option<Host> {
        if let Some(name) = self.name_of(key) {
            return Some(Host::Node(name.clone()));
        }
        let aggregator = self.aggregators.get(&key)?;
        Some(aggregator.host.clone().map_or(Host::Unknown, Host::Node))
    }

    /// The node that an agent or an aggregator runs on, if it is known.
    pub(crate) fn host_node(&self, member: MemberKey) -> Option<&Node> {
        let aggregator = || self.aggregators.get(&member)?.host.as_ref();
        let host = || self.nodes.get(aggregator()?);
        self.by_key(member).or_else(host)
    }

    /// The hosts of the other aggregators, except the host of `me`.
    pub(crate) fn other_aggregator_hosts(&self, me: MemberKey) -> impl Iterator<Item = &NodeName> {
        let own = self.aggregators.get(&me).and_then(|me| me.host.as_ref());
        let hosts = self.aggregators.values().filter_map(|it| it.host.as_ref());
        hosts.filter(move |host| Some(*host) != own)
    }

    pub(crate) fn zone_of(&self, host: &Host) -> Zone {
        match host {
            Host::Node(name) => self
                .nodes
                .get(name)
                .map(|node| node.seen.zone.clone())
                .unwrap_or_default(),
            Host::Unknown => Zone::default(),
        }
    }

    /// Whether the host's failure reports count. They do not once two hosts find it silent.
    pub(crate) fn may_accuse(&self, host: &Host) -> bool {
        match host {
            Host::Node(name) => self
                .nodes
                .get(name)
                .is_none_or(|node| node.silence_confirmed.is_none()),
            Host::Unknown => true,
        }
    }

    /// Whether an answer from this kubelet address and port is the node's. Every other Node that lists
    /// it must be a previous owner: Unknown, with an agent that was last heard earlier.
    pub(crate) fn owns(&self, node: MemberKey, socket: SocketAddr) -> bool {
        let heard = || self.by_key(node).and_then(|node| node.agent.heard);
        let keys = self.sockets.get(&socket).into_iter().flatten();
        keys.filter(|key| **key != node)
            .filter_map(|key| self.by_key(*key))
            .all(|other| other.is_unknown() && other.agent.heard < heard())
    }

    pub(crate) fn add_sockets(
        &mut self,
        node: MemberKey,
        sockets: impl Iterator<Item = SocketAddr>,
    ) {
        for socket in sockets {
            self.sockets.entry(socket).or_default().push(node);
        }
    }

    pub(crate) fn remove_sockets(
        &mut self,
        node: MemberKey,
        sockets: impl Iterator<Item = SocketAddr>,
    ) {
        for socket in sockets {
            if let Some(keys) = self.sockets.get_mut(&socket) {
                keys.retain(|key| *key != node);
                if keys.is_empty() {
                    self.sockets.remove(&socket);
                }
            }
        }
    }

    /// Whether the quorum check polls this node in a cluster of `nodes`. Keys are evenly
    /// distributed, so the sample barely changes when nodes are added or removed.
    pub(crate) fn is_sampled(node: &Node, nodes: usize) -> bool {
        let rank = (u128::from(node.seen.key.0) * nodes as u128) >> u64::BITS;
        rank < ROLL_CALL_NODES as u128
    }

    /// Takes a census. `population` is [`Census::population`] of the previous one.
    pub(crate) fn census(&self, now: Moment, population: usize) -> Census {
        let mut census = Census::default();
        let mut zone: Option<&Zone> = None;
        for node in self.nodes.values() {
            if node.needs_evaluation() {
                census.open += 1;
            }
            if !node.is_monitored(now) {
                continue;
            }
            census.monitored += 1;
            census.unknown += usize::from(node.is_marked());
            if !census.several_zones && node.seen.zone != Zone::default() {
                census.several_zones = *zone.get_or_insert(&node.seen.zone) != &node.seen.zone;
            }
            let within = |at: Option<Moment>, window| at.is_some_and(|at| now.since(at) <= window);
            census.silence_confirmed += usize::from(within(node.silence_confirmed, GRADED_WITHIN));
            census.failed_recently += usize::from(node.failed_within(now, GRADED_WITHIN));
            census.renewed += usize::from(node.is_cut_off_from_peers(now, GRADED_WITHIN));
            census.left_recently += usize::from(within(node.agent.left, ALL_LEFT_WITHIN));
            let alive = node.is_alive(now);
            // An agent that has just left in a rollout may be on either side of a partition.
            if node.agent.left.is_none() || within(node.agent.left, ALL_LEFT_WITHIN) {
                census.heard.add(node, alive);
                if Self::is_sampled(node, population) {
                    census.sampled.add(node, alive);
                }
            }
            if node.agent.left.is_some() {
                census.left += 1;
                continue;
            }
            census.seen.of += 1;
            if alive {
                census.seen.alive += 1;
                if census.hosts.len() <= WITNESSES_WANTED {
                    let name = node.seen.node.name.clone();
                    census.hosts.insert(Host::Node(name));
                }
            }
        }
        for aggregator in self.aggregators.values() {
            let host = aggregator.host.clone().map_or(Host::Unknown, Host::Node);
            if self.may_accuse(&host) {
                census.hosts.insert(host);
            }
        }
        census
    }
}

impl Census {
    /// The share of live nodes among those that existed at `began`.
    ///
    /// Newer nodes are excluded, or an autoscaler could turn the small side of a partition into a
    /// majority.
    pub(crate) fn seen_of_nodes_at(&self, began: Moment) -> SeenShare {
        let newer = u32::try_from(self.heard.alive_since.after(began)).unwrap_or(u32::MAX);
        SeenShare {
            alive: self.seen.alive.saturating_sub(newer),
            of: self.seen.of.saturating_sub(newer),
        }
    }

    /// The number of nodes that count towards the quorum.
    pub(crate) fn population(&self) -> usize {
        self.heard.total
    }

    /// Whether most of the nodes that existed at `began` have answered since then, and within
    /// [`ROLL_CALL_FRESH`].
    ///
    /// A large cluster polls only a sample. Its majority must be statistically significant, unless
    /// more than half of all nodes were also heard since `began`. Agents are heard every 10 s, and
    /// sooner as verifiers in a mass failure.
    ///
    /// The absence of failure reports would not be enough: the small side of a partition has just
    /// heard the other nodes, and misses them only one by one.
    pub(crate) fn has_quorum(&self, began: Moment, now: Moment) -> bool {
        let recently = began.max(now.before(ROLL_CALL_FRESH));
        let all_are_asked = self.heard.total <= ROLL_CALL_NODES;
        let since = if all_are_asked { recently } else { began };
        let (heard, of) = self.heard.after(began, since);
        let (found, sampled) = self.sampled.after(began, recently);
        let margin = (2 * found).saturating_sub(sampled);
        // The standard error of twice the count is the root of the sample's size.
        let is_significant = margin.pow(2) > ROLL_CALL_ERRORS.pow(2) * sampled;
        is_significant || (heard * 2 > of && margin > 0)
    }

    /// The number of hosts that must find `subject` silent: three, or two if fewer other hosts are
    /// available.
    pub(crate) fn witnesses_needed(&self, subject: &NodeName) -> usize {
        self.listed_hosts(subject)
            .clamp(WITNESSES_MIN, WITNESSES_WANTED)
    }

    /// The number of unsuspected hosts other than `subject`.
    pub(crate) fn other_hosts(&self, subject: &NodeName) -> usize {
        self.listed_hosts(subject).max(self.seen.alive as usize)
    }

    fn listed_hosts(&self, subject: &NodeName) -> usize {
        let own = Host::Node(subject.clone());
        self.hosts.len() - usize::from(self.hosts.contains(&own))
    }

    /// Whether many nodes failed within the last minute, including unconfirmed failures. Older
    /// failures do not count, however long they last.
    pub(crate) fn is_mass_failure(&self) -> bool {
        self.is_many(self.failed_recently)
    }

    /// Like [`Self::is_mass_failure`], but counts only confirmed failures. Notices use this.
    pub(crate) fn is_confirmed_mass_failure(&self) -> bool {
        self.is_many(self.silence_confirmed)
    }

    fn is_many(&self, nodes: usize) -> bool {
        is_many(nodes, self.monitored)
    }

    /// Whether the agents were uninstalled rather than restarted. `before` is the previous result:
    /// once true, it stays so until agents return.
    pub(crate) fn all_left(&self, before: bool) -> bool {
        let most = |left| ALL_LEFT_SHARE.exceeded_by(left, self.monitored);
        let all = self.left > 0 && self.seen.of == 0;
        all || most(self.left_recently) || (before && most(self.left))
    }
}

/// Whether `nodes` are more than a tenth of `all`, and at least three.
pub(crate) fn is_many(nodes: usize, all: usize) -> bool {
    nodes >= GRADED_NODES_MIN && GRADED_SHARE.exceeded_by(nodes, all)
}
