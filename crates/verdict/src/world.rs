//! Everything the judge knows of the cluster, and what it counts in it.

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
    /// How many Nodes name an address and kubelet port as theirs.
    sockets: BTreeMap<SocketAddr, u32>,
}

/// What is known of an aggregator.
#[derive(Clone, Debug, Default)]
pub(crate) struct Aggregator {
    pub(crate) host: Option<NodeName>,
    pub(crate) heard: Option<Moment>,
}

/// Where a member runs: two members of one host are one witness.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Node(NodeName),
    /// Aggregators whose host nobody told: they could share one, so they count as one.
    Unknown,
}

/// What is counted over all nodes. Counted on the API's list, never on the mesh's.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    pub(crate) seen: SeenShare,
    /// Who was heard when.
    heard: Heard,
    /// The same of those that a roll call asks.
    sampled: Heard,
    pub(crate) monitored: usize,
    pub(crate) unknown: usize,
    /// Nodes that fell within the last minute.
    pub(crate) fell: usize,
    /// These, and the nodes that somebody has begun to miss within that minute.
    pub(crate) falling: usize,
    /// Nodes that fell within the last minute, and whose Lease was renewed since.
    pub(crate) renewed: usize,
    pub(crate) left: usize,
    pub(crate) left_lately: usize,
    pub(crate) open: usize,
    /// Hosts from which a word against others counts; of many only as many as are ever
    /// needed, and one more, which may be the subject's.
    pub(crate) hosts: BTreeSet<Host>,
    /// Whether monitored nodes are in more than one zone.
    pub(crate) several_zones: bool,
}

/// Nodes that had an agent until lately, and when which of them was known to be there.
#[derive(Clone, Debug, Default)]
struct Heard {
    of: usize,
    /// When the nodes seen alive were first seen.
    alive_since: Moments,
    /// When these were there.
    proven: Moments,
}

impl Heard {
    fn note(&mut self, node: &Node, alive: bool) {
        self.of += 1;
        if alive {
            self.alive_since.noted.push(node.first_seen);
            self.proven.noted.extend(node.proven());
        }
    }

    /// How many of the nodes that there were at `began` have been there after `since`, and how many
    /// there were.
    fn after(&self, began: Moment, since: Moment) -> (usize, usize) {
        let newer = self.alive_since.after(began);
        let heard = self.proven.after(since);
        (heard.saturating_sub(newer), self.of.saturating_sub(newer))
    }
}

/// Moments that are put in order when somebody asks: a cluster at rest is counted each second,
/// and nobody does.
#[derive(Clone, Debug, Default)]
struct Moments {
    noted: Vec<Moment>,
    sorted: OnceLock<Vec<Moment>>,
}

impl Moments {
    /// How many are later than that.
    fn after(&self, at: Moment) -> usize {
        let sorted = self.sorted.get_or_init(|| {
            let mut sorted = self.noted.clone();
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

    /// Where a member runs; `None` if it is neither a known node's agent nor a
    /// known aggregator.
    pub(crate) fn host_of(&self, key: MemberKey) -> Option<Host> {
        if let Some(name) = self.name_of(key) {
            return Some(Host::Node(name.clone()));
        }
        let aggregator = self.aggregators.get(&key)?;
        Some(aggregator.host.clone().map_or(Host::Unknown, Host::Node))
    }

    /// The node that an agent or an aggregator runs on, if it is known.
    pub(crate) fn node_under(&self, member: MemberKey) -> Option<&Node> {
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

    /// Whether a word of this host against others counts: it is not itself held
    /// silent by two hosts.
    pub(crate) fn may_accuse(&self, host: &Host) -> bool {
        match host {
            Host::Node(name) => self.nodes.get(name).is_none_or(|node| node.fell.is_none()),
            Host::Unknown => true,
        }
    }

    /// Whether at most one Node names this address and port as its kubelet's.
    pub(crate) fn is_unique(&self, socket: SocketAddr) -> bool {
        self.sockets.get(&socket).copied().unwrap_or(0) <= 1
    }

    pub(crate) fn add_sockets(&mut self, sockets: impl Iterator<Item = SocketAddr>) {
        for socket in sockets {
            *self.sockets.entry(socket).or_default() += 1;
        }
    }

    pub(crate) fn remove_sockets(&mut self, sockets: impl Iterator<Item = SocketAddr>) {
        for socket in sockets {
            if let Some(count) = self.sockets.get_mut(&socket) {
                *count -= 1;
                if *count == 0 {
                    self.sockets.remove(&socket);
                }
            }
        }
    }

    /// Whether a roll call in a cluster of `nodes` asks this one. The sample stays nearly the same while
    /// nodes come and go, because keys are evenly spread.
    pub(crate) fn is_sampled(node: &Node, nodes: usize) -> bool {
        let place = (u128::from(node.seen.key.0) * nodes as u128) >> u64::BITS;
        place < ROLL_CALL_NODES as u128
    }

    /// Counts anew; `roll` is [`Census::roll`] of the last count.
    pub(crate) fn census(&self, now: Moment, roll: usize) -> Census {
        let mut census = Census::default();
        let mut zone: Option<&Zone> = None;
        for node in self.nodes.values() {
            if node.is_open() {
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
            census.fell += usize::from(within(node.fell, GRADED_WITHIN));
            census.falling += usize::from(node.is_falling(now, GRADED_WITHIN));
            census.renewed += usize::from(node.is_cut_off_from_peers(now, GRADED_WITHIN));
            census.left_lately += usize::from(within(node.agent.left, ALL_LEFT_WITHIN));
            let alive = node.is_alive(now);
            // Whoever was rolled just now may be on either side of a partition.
            if node.agent.left.is_none() || within(node.agent.left, ALL_LEFT_WITHIN) {
                census.heard.note(node, alive);
                if Self::is_sampled(node, roll) {
                    census.sampled.note(node, alive);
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
    /// What is seen alive of the nodes that there were at `began`.
    ///
    /// Whoever is on the small side of a partition sees each node that joins there meanwhile: an
    /// autoscaler must not make a majority of it.
    pub(crate) fn seen_of_those_at(&self, began: Moment) -> SeenShare {
        let newer = u32::try_from(self.heard.alive_since.after(began)).unwrap_or(u32::MAX);
        SeenShare {
            alive: self.seen.alive.saturating_sub(newer),
            of: self.seen.of.saturating_sub(newer),
        }
    }

    /// How many nodes a roll call is about.
    pub(crate) fn roll(&self) -> usize {
        self.heard.of
    }

    /// Whether most of the nodes that there were at `began` are known to have been there since, and are
    /// there now ([`ROLL_CALL_FRESH`]). Of many only a sample shows that: clearly, or by half if more than
    /// half of all were heard since `began`, which happens every 10 s, or verified where many fall.
    ///
    /// Whoever is on the small side of a partition has heard most others just before it, and misses
    /// them one by one: until it misses enough of them it would take itself for the majority.
    pub(crate) fn most_are_there(&self, began: Moment, now: Moment) -> bool {
        let lately = began.max(now.before(ROLL_CALL_FRESH));
        let all_are_asked = self.heard.of <= ROLL_CALL_NODES;
        let since = if all_are_asked { lately } else { began };
        let (heard, of) = self.heard.after(began, since);
        let (found, sampled) = self.sampled.after(began, lately);
        let beyond_half = (2 * found).saturating_sub(sampled);
        // The standard error of twice the count is the root of the sample's size.
        let clearly = beyond_half.pow(2) > ROLL_CALL_ERRORS.pow(2) * sampled;
        clearly || (heard * 2 > of && beyond_half > 0)
    }

    /// Hosts that must find `subject` silent: max(2, min(3, unsuspected hosts other
    /// than the subject)).
    pub(crate) fn need(&self, subject: &NodeName) -> usize {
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

    /// Brake 3: many nodes fell within a minute. Those that are only missed yet count
    /// too; those that fell before do not, however long they stay.
    pub(crate) fn is_graded(&self) -> bool {
        self.is_many(self.falling)
    }

    /// The same with confirmed falls alone: what people are told.
    pub(crate) fn many_fell(&self) -> bool {
        self.is_many(self.fell)
    }

    fn is_many(&self, nodes: usize) -> bool {
        is_many(nodes, self.monitored)
    }

    /// Whether the agents were taken away, rather than rolled. Once they were, only
    /// agents that come back end it, not the passing of time.
    pub(crate) fn all_left(&self, before: bool) -> bool {
        let most = |left| ALL_LEFT_SHARE.exceeded_by(left, self.monitored);
        let all = self.left > 0 && self.seen.of == 0;
        all || most(self.left_lately) || (before && most(self.left))
    }
}

/// Whether `nodes` are more than a tenth of `all`, and at least three.
pub(crate) fn is_many(nodes: usize, all: usize) -> bool {
    nodes >= GRADED_NODES_MIN && GRADED_SHARE.exceeded_by(nodes, all)
}
