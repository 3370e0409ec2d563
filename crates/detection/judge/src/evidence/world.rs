//! The judge's cache of Nodes and members, and the census that is computed from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::OnceLock;

use swimlet_protocol::{MemberKey, Moment, NodeName, Zone};

use crate::constants::{
    ALL_LEFT_SHARE, ALL_LEFT_WITHIN, FEW_SUSPICIONS_MAX, HANG_LIMIT, MASS_FAILURE_NODES_MIN,
    MASS_FAILURE_SHARE, MASS_FAILURE_WITHIN, QUORUM_CHECK_ERRORS, QUORUM_CHECK_FRESH,
    QUORUM_CHECK_NODES, WITNESSES_MIN, WITNESSES_WANTED,
};
use crate::evidence::nodes::{Nodes, Slot};
use crate::evidence::state::{Contact, Node};
use crate::interface::input::SeenShare;
use crate::interface::node::NodeSeen;
use crate::time::Happened;

/// Nodes and members. Bounded by [`crate::constants::NODES_MAX`],
/// [`crate::constants::MEMBERS_MAX`] and [`crate::constants::AGGREGATORS_MAX`].
#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    /// When each node was last marked for a hang, even if it has been deleted since. The limit on those marks
    /// bounds it.
    pub(crate) hang_marks: BTreeMap<MemberKey, Moment>,
    pub(crate) nodes: Nodes,
    pub(crate) aggregators: BTreeMap<MemberKey, Aggregator>,
    /// What is known of agents whose Node has not been seen yet.
    pub(crate) members: BTreeMap<MemberKey, Contact>,
    /// The Nodes that list each kubelet address and port.
    sockets: BTreeMap<SocketAddr, Vec<MemberKey>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Aggregator {
    pub(crate) host: Option<NodeName>,
    pub(crate) heard_at: Option<Moment>,
}

/// The host that a member runs on. Two members on one host count as one witness.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Node(NodeName),
    /// The host of every aggregator whose Node is unknown. They may share a host, so they count as
    /// one.
    Unknown,
}

impl Host {
    pub(crate) const fn name(&self) -> Option<&NodeName> {
        match self {
            Self::Node(name) => Some(name),
            Self::Unknown => None,
        }
    }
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
    pub(crate) marked: usize,
    /// The number of nodes whose silence two hosts confirmed within the last minute.
    pub(crate) silence_confirmed: usize,
    /// The number of nodes that failed within the last minute, whether confirmed or not.
    pub(crate) failed_recently: usize,
    /// The number of nodes that became unreachable within the last minute and have renewed or
    /// echoed since.
    pub(crate) cut_off_from_peers: usize,
    /// The number of nodes that hang now, or were recently marked for that.
    hung: usize,
    /// The number of agents that have left gracefully.
    pub(crate) left: usize,
    /// The number of agents that left gracefully within [`ALL_LEFT_WITHIN`].
    pub(crate) left_recently: usize,
    /// The number of nodes that need evaluation, such as those with an open suspicion.
    pub(crate) open: usize,
    /// How many of them have a mark, if only on their replicas.
    open_with_mark: usize,
    /// The number of nodes that peers miss, and that are not marked yet.
    pub(crate) undecided: usize,
    /// Hosts whose failure reports count. Only one more node is listed than a verdict needs as
    /// witnesses, because one may be the subject.
    pub(crate) hosts: BTreeSet<Host>,
    /// The latest heartbeat of any kubelet.
    pub(crate) last_heartbeat: Option<Moment>,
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
    /// Counts one node towards the quorum's total. For a live one, it keeps when it was first seen and last known
    /// alive, so that the quorum check can leave out new nodes and old answers.
    fn add(&mut self, node: &Node, alive: bool) {
        self.total += 1;
        if alive {
            self.alive_since.unsorted.push(node.first_seen_at());
            self.proven.unsorted.extend(node.contact.last_known_alive());
        }
    }

    /// Of the nodes that existed at `began`, returns how many were alive after `since`, and the total. The quorum check
    /// uses this to tell a failed node from a partition of this aggregator.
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
    /// The number of timestamps after `at`, such as the nodes that have answered since a failure. They are sorted once,
    /// because the quorum check asks this for every suspect.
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
    /// The host of a member, by which witnesses are counted, so that two members on one host are only one. `None` if it
    /// is neither a known node's agent nor a known aggregator; its reports are then ignored.
    pub(crate) fn host_of(&self, key: MemberKey) -> Option<Host> {
        if let Some(node) = self.nodes.by_key(key) {
            return Some(Host::Node(node.name().clone()));
        }
        let aggregator = self.aggregators.get(&key)?;
        Some(aggregator.host.clone().map_or(Host::Unknown, Host::Node))
    }

    /// The node that an agent or an aggregator runs on, if it is known.
    pub(crate) fn host_node(&self, member: MemberKey) -> Option<&Node> {
        let aggregator = || self.aggregators.get(&member)?.host.as_ref();
        let host = || self.nodes.get(aggregator()?);
        self.nodes.by_key(member).or_else(host)
    }

    pub(crate) fn aggregator_host(&self, key: MemberKey) -> Option<&NodeName> {
        self.aggregators.get(&key)?.host.as_ref()
    }

    /// The hosts of the other aggregators, except the host of `me`. A follower verifies these, so that it can replace a
    /// dead leader early.
    pub(crate) fn other_aggregator_hosts(&self, me: MemberKey) -> impl Iterator<Item = &NodeName> {
        let own = self.aggregator_host(me);
        let hosts = self
            .aggregators
            .values()
            .filter_map(|other| other.host.as_ref());
        hosts.filter(move |host| Some(*host) != own)
    }

    /// The zone of a witness's host, for zone confirmation and a decision's evidence; the unknown zone if its Node is
    /// not known.
    pub(crate) fn zone_of(&self, host: &Host) -> Zone {
        let node = host.name().and_then(|name| self.nodes.get(name));
        node.map(|node| node.seen.zone.clone()).unwrap_or_default()
    }

    /// The host that `member` counts as, if it may be a witness against `subject`. It may not from the subject's own
    /// host, which does not test the network, or once two hosts find its own host silent, because the fault may then be
    /// its own.
    pub(crate) fn accusing_host(&self, member: MemberKey, subject: &Node) -> Option<Host> {
        let Some(host) = self.host_node(member) else {
            return self.host_of(member);
        };
        host.can_accuse(subject)
            .then(|| Host::Node(host.name().clone()))
    }

    /// Whether an answer from this kubelet address and port is the node's. A new machine may reuse a dead node's
    /// address, and its answers must not keep that node from being marked. So every other Node that lists the address
    /// must be a previous owner: Unknown, with an agent that was last heard earlier.
    pub(crate) fn owns(&self, node: &Node, socket: SocketAddr) -> bool {
        let is_previous_owner = |other: &Node| {
            let is_later = |at| other.contact.heard_at().is_none_or(|theirs| at > theirs);
            other.is_unknown() && node.contact.heard_at().is_some_and(is_later)
        };
        let keys = self.sockets.get(&socket).into_iter().flatten();
        keys.filter(|key| **key != node.seen.key)
            .filter_map(|key| self.nodes.by_key(*key))
            .all(is_previous_owner)
    }

    /// Discards the TLS answers that other suspected nodes were credited with at a new Node's addresses. They probably
    /// came from the new machine, and must not make a dead previous owner look alive.
    pub(crate) fn discard_tls_answers(&mut self, new: &NodeSeen) {
        let listing = new
            .kubelets()
            .filter_map(|socket| self.sockets.get(&socket));
        for key in listing.flatten() {
            if let Some(suspicion) = self
                .nodes
                .by_key_mut(*key)
                .and_then(|node| node.suspicion.as_mut())
            {
                suspicion.forget_tls_answer();
            }
        }
    }

    /// Indexes the Node's kubelet addresses, so that [`Self::owns`] notices when two Nodes list the same one.
    pub(crate) fn add_sockets(&mut self, node: &NodeSeen) {
        for socket in node.kubelets() {
            self.sockets.entry(socket).or_default().push(node.key);
        }
    }

    /// Removes the Node's kubelet addresses from the index, so that answers from them can count for another Node that
    /// lists them.
    pub(crate) fn remove_sockets(&mut self, slot: Slot) {
        let node = &self.nodes[slot].seen;
        for socket in node.kubelets() {
            let keys = self.sockets.entry(socket).or_default();
            keys.retain(|key| *key != node.key);
            if keys.is_empty() {
                self.sockets.remove(&socket);
            }
        }
    }

    /// Whether the quorum check polls this node in a cluster of `nodes`. It polls only about [`QUORUM_CHECK_NODES`], to
    /// bound its traffic. Keys are evenly distributed, so the sample barely changes when nodes are added or removed.
    pub(crate) fn is_sampled(node: &Node, nodes: usize) -> bool {
        let rank = (u128::from(node.seen.key.0) * nodes as u128) >> u64::BITS;
        rank < QUORUM_CHECK_NODES as u128
    }

    /// Counts the nodes that are alive, failed, hung, marked or gone, and lists the hosts that can be witnesses. The
    /// quorum, the other circuit breakers, the hang limit and the number of witnesses needed all rest on these counts.
    ///
    /// `population` is [`Census::population`] of the previous census, and sizes the quorum check's sample.
    pub(crate) fn census(&self, now: Moment, population: usize) -> Census {
        let mut census = Census {
            hung: self.hang_marks.len(),
            ..Census::default()
        };
        let mut zone: Option<&Zone> = None;
        for node in self.nodes.values() {
            census.last_heartbeat = census.last_heartbeat.max(node.heartbeats.last_heartbeat());
            if node.needs_evaluation() {
                census.open += 1;
                census.open_with_mark += usize::from(node.has_any_mark());
                census.undecided += usize::from(node.is_undecided());
            }
            // A host that has since failed for good no longer hangs.
            let hangs = node.hangs_since().is_some()
                && !(node.is_unknown() && node.confirmed_at().is_some());
            census.hung += usize::from(hangs && !self.hang_marks.contains_key(&node.seen.key));
            if !node.is_monitored(now) {
                continue;
            }
            census.monitored += 1;
            census.marked += usize::from(node.is_marked());
            if !census.several_zones && node.seen.zone != Zone::default() {
                census.several_zones = *zone.get_or_insert(&node.seen.zone) != &node.seen.zone;
            }
            let within = |at: Option<Moment>, window| at.is_within(now, window);
            census.silence_confirmed +=
                usize::from(within(node.confirmed_at(), MASS_FAILURE_WITHIN));
            census.failed_recently += usize::from(node.failed_recently(now));
            census.cut_off_from_peers += usize::from(node.is_cut_off_from_peers(now));
            census.left_recently += usize::from(within(node.contact.left_at(), ALL_LEFT_WITHIN));
            let alive = node.is_alive(now);
            // An agent that has just left in a rollout may be on either side of a partition.
            if !node.contact.has_left() || within(node.contact.left_at(), ALL_LEFT_WITHIN) {
                census.heard.add(node, alive);
                if Self::is_sampled(node, population) {
                    census.sampled.add(node, alive);
                }
            }
            if node.contact.has_left() {
                census.left += 1;
                continue;
            }
            census.seen.of += 1;
            if alive {
                census.seen.alive += 1;
                if census.hosts.len() <= WITNESSES_WANTED {
                    let name = node.name().clone();
                    census.hosts.insert(Host::Node(name));
                }
            }
        }
        for key in self.aggregators.keys() {
            if self.host_node(*key).and_then(Node::confirmed_at).is_none() {
                census.hosts.extend(self.host_of(*key));
            }
        }
        census
    }
}

impl Census {
    /// Whether a mass failure is past its first step: many nodes have a mark, and few still wait for one. Frequent
    /// ticks would then cost much CPU time, and get hardly any replica out sooner.
    pub(crate) const fn is_mostly_marked(&self) -> bool {
        self.open_with_mark > FEW_SUSPICIONS_MAX
            && self.open - self.open_with_mark <= FEW_SUSPICIONS_MAX
    }

    /// The share of live nodes among those that existed when a failure `began`. The quorum breaker suppresses the mark
    /// unless that is a majority.
    ///
    /// Newer nodes are excluded, or an autoscaler could turn the small side of a partition into a majority.
    pub(crate) fn seen_of_nodes_at(&self, began: Moment) -> SeenShare {
        let newer = u32::try_from(self.heard.alive_since.after(began)).unwrap_or(u32::MAX);
        SeenShare {
            alive: self.seen.alive.saturating_sub(newer),
            of: self.seen.of.saturating_sub(newer),
        }
    }

    /// The counts that trip breakers, as they would be without the planned outages. They show operators whether a
    /// breaker has tripped only because of maintenance, and change no decision.
    pub(crate) fn without_planned(&self, now: Moment, nodes: &Nodes) -> Self {
        let mut rest = Self {
            monitored: self.monitored,
            silence_confirmed: self.silence_confirmed,
            left: self.left,
            left_recently: self.left_recently,
            seen: self.seen,
            ..Self::default()
        };
        let subtract =
            |count: &mut usize, is_counted| *count = count.saturating_sub(usize::from(is_counted));
        let planned = nodes.values().filter(|node| node.is_excused());
        for node in planned.filter(|node| node.is_monitored(now)) {
            let has_left = node.contact.has_left();
            subtract(
                &mut rest.silence_confirmed,
                node.confirmed_at().is_within(now, MASS_FAILURE_WITHIN),
            );
            subtract(
                &mut rest.left_recently,
                node.contact.left_at().is_within(now, ALL_LEFT_WITHIN),
            );
            subtract(&mut rest.left, has_left);
            rest.seen.of = rest
                .seen
                .of
                .saturating_sub(u32::from(!has_left && !node.is_alive(now)));
        }
        rest
    }

    /// The number of nodes that count towards the quorum, which sizes the sample that the quorum check polls.
    pub(crate) fn population(&self) -> usize {
        self.heard.total
    }

    /// Whether most of the nodes that existed at `began` have answered since then, and within [`QUORUM_CHECK_FRESH`].
    /// That keeps a leader on the small side of a partition from marking the large side.
    ///
    /// A large cluster polls only a sample. Its majority must be statistically significant, unless more than half of
    /// all nodes were also heard since `began`. Agents are heard every 10 s, and sooner as verifiers in a mass failure.
    ///
    /// The absence of failure reports would not be enough: the small side of a partition has just heard the other
    /// nodes, and misses them only one by one.
    pub(crate) fn has_quorum(&self, began: Moment, now: Moment) -> bool {
        let recently = began.max(now.before(QUORUM_CHECK_FRESH));
        let all_are_asked = self.heard.total <= QUORUM_CHECK_NODES;
        let since = if all_are_asked { recently } else { began };
        let (heard, of) = self.heard.after(began, since);
        let (found, sampled) = self.sampled.after(began, recently);
        let margin = (2 * found).saturating_sub(sampled);
        // The standard error of twice the count is the root of the sample's size.
        let is_significant = margin.pow(2) > QUORUM_CHECK_ERRORS.pow(2) * sampled;
        is_significant || (heard * 2 > of && margin > 0)
    }

    /// The number of hosts that must find `subject` silent before witnesses can mark it: three, or two if fewer other
    /// hosts are available. One is never enough, because its own network may be at fault.
    pub(crate) fn witnesses_needed(&self, subject: &NodeName) -> usize {
        self.listed_hosts(subject)
            .clamp(WITNESSES_MIN, WITNESSES_WANTED)
    }

    /// The number of unsuspected hosts other than `subject`, which bounds how many witnesses its mark can wait for.
    pub(crate) fn other_hosts(&self, subject: &NodeName) -> usize {
        self.listed_hosts(subject).max(self.seen.alive as usize)
    }

    /// The number of hosts other than `subject` that could be its witnesses. The list is cut off at a few hosts, so
    /// this only tells whether three are available or two must do.
    fn listed_hosts(&self, subject: &NodeName) -> usize {
        let own = Host::Node(subject.clone());
        self.hosts.len() - usize::from(self.hosts.contains(&own))
    }

    /// Whether many nodes failed within the last minute, including unconfirmed failures. Their marks then need zone
    /// confirmation, because a broken link may be the cause. Older failures do not count, however long they last.
    pub(crate) fn is_mass_failure(&self) -> bool {
        is_many(self.failed_recently, self.monitored)
    }

    /// Whether two hosts have confirmed the silence of many nodes within the last minute. Only then are operators told
    /// that the zone-confirmation breaker has tripped, so that unverified reports raise no alarm.
    pub(crate) fn is_confirmed_mass_failure(&self) -> bool {
        is_many(self.silence_confirmed, self.monitored)
    }

    /// Whether at least two hosts, and more than a tenth of the monitored nodes, hang or were recently marked for a
    /// hang. No further one is then marked early, so that a storage stall or shifted load does not empty a zone whose
    /// pods still serve.
    pub(crate) const fn exceeds_hang_limit(&self) -> bool {
        self.hung > 1 && HANG_LIMIT.exceeded_by(self.hung, self.monitored)
    }

    /// Whether so many agents have left gracefully that they were uninstalled rather than restarted. Operators are then
    /// warned, but no mark is suppressed. `before` is the previous result: once true, it stays so until agents return.
    pub(crate) fn all_left(&self, before: bool) -> bool {
        let most = |left| ALL_LEFT_SHARE.exceeded_by(left, self.monitored);
        let all = self.left > 0 && self.seen.of == 0;
        all || most(self.left_recently) || (before && most(self.left))
    }
}

/// Whether `nodes` are more than a tenth of `all`, and at least three. So many failures at once suggest a common cause:
/// it is the threshold of a mass failure and of a shared cause.
pub(crate) fn is_many(nodes: usize, all: usize) -> bool {
    nodes >= MASS_FAILURE_NODES_MIN && MASS_FAILURE_SHARE.exceeded_by(nodes, all)
}

#[cfg(test)]
mod tests;
