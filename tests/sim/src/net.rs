//! The network between hosts: latency, packet loss, MTU and firewall rules.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::record::{FaultId, NodeId, Reach};
use swimlet_scenario::{Block, Latency, Network, Port, Ppm};

/// The maximum extra delay of a reordered or duplicated packet.
const REORDER_DELAY_MAX: Duration = Duration::from_millis(20);
/// The one-way latency between two processes on one host.
const LOOPBACK: Duration = Duration::from_micros(40);

/// A bit set of nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes(Vec<u64>);

/// TCP's shortest retransmission timeout in Linux.
pub(crate) const RTO: Duration = Duration::from_millis(200);
/// Retransmissions stop at this timeout, which is longer than that of any API call.
const RTO_MAX: Duration = Duration::from_secs(60);

/// A fault's effect on packets from some nodes to others.
#[derive(Clone, Debug)]
struct Rule {
    fault: FaultId,
    from: Nodes,
    to: Nodes,
    /// A bit per [`Port`].
    ports: u8,
    effect: Effect,
}

/// What a rule does to a packet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    Block(Block),
    Lose(Ppm),
    Mtu(u16),
}

/// The result of sending a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The packet arrives after this delay.
    Arrives(Duration),
    /// The packet is dropped silently.
    Lost,
    /// A firewall rejects the packet after this delay.
    Rejected(Duration),
    /// The packet exceeds the path's MTU.
    TooLarge,
}

/// The network's configuration, active rules and random number generator.
#[derive(Debug)]
pub(crate) struct Net {
    /// The configuration without faults.
    base: Network,
    /// The configuration with the active `weather` faults applied.
    config: Network,
    rng: Xoshiro256PlusPlus,
    rules: Vec<Rule>,
    /// The nodes that any rule names, so that paths between other nodes skip the rules.
    affected: Nodes,
}

impl Nodes {
    pub(crate) fn of(nodes: &[NodeId]) -> Self {
        let mut set = Self::default();
        nodes.iter().for_each(|node| set.insert(*node));
        set
    }

    pub(crate) fn insert(&mut self, node: NodeId) {
        let word = node.0 as usize / 64;
        if word >= self.0.len() {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (node.0 % 64);
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        if let Some(word) = self.0.get_mut(node.0 as usize / 64) {
            *word &= !(1 << (node.0 % 64));
        }
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        let word = self.0.get(node.0 as usize / 64);
        word.is_some_and(|word| word >> (node.0 % 64) & 1 == 1)
    }

    fn union_with(&mut self, others: &Self) {
        if self.0.len() < others.0.len() {
            self.0.resize(others.0.len(), 0);
        }
        for (word, other) in self.0.iter_mut().zip(&others.0) {
            *word |= other;
        }
    }

    fn count(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    /// The number of nodes in `others` that are not in this set.
    fn count_without(&self, others: &Self) -> u32 {
        let word = |(index, word): (usize, &u64)| {
            (word & !self.0.get(index).copied().unwrap_or_default()).count_ones()
        };
        others.0.iter().enumerate().map(word).sum()
    }
}

pub(crate) const fn port_bit(port: Port) -> u8 {
    match port {
        Port::Mesh => 1,
        Port::Kubelet => 2,
        Port::Api => 4,
    }
}

impl Net {
    pub(crate) fn new(config: Network, seed: u64) -> Self {
        Self {
            base: config.clone(),
            config,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            rules: Vec::new(),
            affected: Nodes::default(),
        }
    }

    pub(crate) fn base(&self) -> &Network {
        &self.base
    }

    /// The current loss rate on every path.
    pub(crate) fn loss(&self) -> Ppm {
        self.config.loss
    }

    /// Sets the rates on every path. The configured rates are the minimum.
    pub(crate) fn set_impairments(&mut self, loss: Ppm, duplicate: Ppm, reorder: Ppm) {
        self.config.loss = self.base.loss.max(loss);
        self.config.duplicate = self.base.duplicate.max(duplicate);
        self.config.reorder = self.base.reorder.max(reorder);
    }

    /// Draws a uniform duration in `0..span`, or zero if `span` is zero.
    pub(crate) fn random(&mut self, span: Duration) -> Duration {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        if micros == 0 {
            return Duration::ZERO;
        }
        Duration::from_micros(self.rng.random_range(0..micros))
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.rng.random()
    }

    fn chance(&mut self, share: Ppm) -> bool {
        share != Ppm::ZERO && self.rng.random_range(0..1_000_000) < share.get()
    }

    fn sample(&mut self, latency: Latency) -> Duration {
        let (low, high) = if self.chance(latency.straggle) {
            (latency.max, latency.tail)
        } else {
            (latency.min, latency.max)
        };
        let (low, high) = (low.as_micros(), high.as_micros().max(low.as_micros()));
        Duration::from_micros(self.rng.random_range(low..=high))
    }

    /// Draws the one-way latency between two hosts, ignoring faults.
    pub(crate) fn one_way_delay(&mut self, same_host: bool, same_zone: bool) -> Duration {
        if same_host {
            return LOOPBACK;
        }
        let latency = if same_zone {
            self.config.within
        } else {
            self.config.between
        };
        self.sample(latency)
    }

    /// Draws the one-way delay between a node and the API server on an established connection. Each
    /// lost segment adds a TCP retransmission timeout, with exponential backoff.
    pub(crate) fn api_delay(&mut self, node: NodeId) -> Duration {
        let loss = self
            .api_loss(node)
            .unwrap_or_default()
            .max(self.config.loss);
        let mut delay = self.sample(self.config.api);
        let mut timeout = RTO;
        while timeout < RTO_MAX && self.chance(loss) {
            delay += timeout;
            timeout *= 2;
        }
        delay
    }

    /// The largest UDP payload that gets from one node to another.
    pub(crate) fn mtu(&self, from: NodeId, to: NodeId) -> u16 {
        let mut mtu = self.config.mtu;
        for effect in self.effects(from, to, port_bit(Port::Mesh)) {
            if let Effect::Mtu(bytes) = effect {
                mtu = mtu.min(bytes);
            }
        }
        mtu
    }

    /// Decides whether and when a packet arrives. Each end is a node and its zone.
    pub(crate) fn delivery(
        &mut self,
        from: (NodeId, u16),
        to: (NodeId, u16),
        port: Port,
        bytes: Option<usize>,
    ) -> Delivery {
        let ((from, from_zone), (to, to_zone)) = (from, to);
        if from == to {
            return Delivery::Arrives(LOOPBACK);
        }
        let delay = self.one_way_delay(false, from_zone == to_zone);
        if let Some(delivery) = self.apply_rules(from, to, port, bytes, delay) {
            return delivery;
        }
        if self.chance(self.config.loss) {
            return Delivery::Lost;
        }
        if self.chance(self.config.reorder) {
            return Delivery::Arrives(delay + self.random(REORDER_DELAY_MAX));
        }
        Delivery::Arrives(delay)
    }

    /// Decides whether a datagram is duplicated, and returns the duplicate's extra delay.
    pub(crate) fn duplicate_delay(&mut self) -> Option<Duration> {
        let is_duplicated = self.chance(self.config.duplicate);
        is_duplicated.then(|| self.random(REORDER_DELAY_MAX))
    }

    /// Returns the result of the first rule that stops the packet, if any does.
    fn apply_rules(
        &mut self,
        from: NodeId,
        to: NodeId,
        port: Port,
        bytes: Option<usize>,
        delay: Duration,
    ) -> Option<Delivery> {
        if self.is_unaffected(from, to) {
            return None;
        }
        let effects: Vec<Effect> = self.effects(from, to, port_bit(port)).collect();
        for effect in effects {
            match effect {
                Effect::Block(Block::Drop) => return Some(Delivery::Lost),
                Effect::Block(Block::Reject) => return Some(Delivery::Rejected(delay)),
                Effect::Lose(share) if self.chance(share) => return Some(Delivery::Lost),
                Effect::Mtu(mtu) if bytes.is_some_and(|bytes| bytes > usize::from(mtu)) => {
                    return Some(Delivery::TooLarge);
                }
                Effect::Lose(_) | Effect::Mtu(_) => {}
            }
        }
        None
    }

    /// A fast check that no rule applies to a path. It may return `false` although none does.
    pub(crate) fn is_unaffected(&self, from: NodeId, to: NodeId) -> bool {
        !(self.affected.contains(from) && self.affected.contains(to))
    }

    fn effects(&self, from: NodeId, to: NodeId, port: u8) -> impl Iterator<Item = Effect> {
        let matches_path = move |rule: &&Rule| {
            rule.ports & port != 0 && rule.from.contains(from) && rule.to.contains(to)
        };
        self.rules
            .iter()
            .filter(matches_path)
            .map(|rule| rule.effect)
    }

    /// Adds a rule for a fault.
    pub(crate) fn add(
        &mut self,
        fault: FaultId,
        from: &Nodes,
        to: &Nodes,
        ports: u8,
        effect: Effect,
    ) {
        self.rules.push(Rule {
            fault,
            from: from.clone(),
            to: to.clone(),
            ports,
            effect,
        });
        self.update_affected();
    }

    /// Removes a fault's rules.
    pub(crate) fn remove(&mut self, fault: FaultId) {
        self.rules.retain(|rule| rule.fault != fault);
        self.update_affected();
    }

    fn update_affected(&mut self) {
        self.affected = Nodes::default();
        for rule in &self.rules {
            self.affected.union_with(&rule.from);
            self.affected.union_with(&rule.to);
        }
    }

    /// Whether no rule blocks a node's requests to the API server.
    pub(crate) fn api_open(&self, node: NodeId) -> bool {
        let cut = |rule: &Rule| {
            rule.ports & port_bit(Port::Api) != 0
                && matches!(rule.effect, Effect::Block(_))
                && rule.from.contains(node)
        };
        !self.rules.iter().any(cut)
    }

    /// The share of a node's packets to the API server that a rule loses, if any does.
    pub(crate) fn api_loss(&self, node: NodeId) -> Option<Ppm> {
        let lose = |rule: &Rule| match rule.effect {
            Effect::Lose(share)
                if rule.ports & port_bit(Port::Api) != 0 && rule.from.contains(node) =>
            {
                Some(share)
            }
            _ => None,
        };
        self.rules.iter().filter_map(lose).max()
    }

    /// Whether a firewall may answer a check of this node's kubelet port in its place.
    pub(crate) fn rejects_checks_of(&self, node: NodeId) -> bool {
        let rejects = |rule: &Rule| {
            rule.ports & port_bit(Port::Kubelet) != 0
                && matches!(rule.effect, Effect::Block(Block::Reject))
                && rule.to.contains(node)
        };
        self.rules.iter().any(rejects)
    }

    /// Whether a node is on the smaller side of a loss or MTU rule, or such rules affect its paths to
    /// half of `others` or more. One lossy node does not make its peers lossy.
    pub(crate) fn is_lossy(&self, node: NodeId, others: &Nodes) -> bool {
        let loses = |rule: &Rule| !matches!(rule.effect, Effect::Block(_));
        let is_target = |rule: &Rule| {
            let sides = [&rule.from, &rule.to].into_iter();
            (sides.min_by_key(|side| side.count())).is_some_and(|side| side.contains(node))
        };
        self.rules.iter().any(|rule| loses(rule) && is_target(rule))
            || self.reach_despite(node, others, loses) < Reach::Most
    }

    /// The share of `others` with which a node has two-way connectivity.
    pub(crate) fn reach(&self, node: NodeId, others: &Nodes, port: Port) -> Reach {
        self.reach_despite(node, others, |rule| {
            rule.ports & port_bit(port) != 0 && matches!(rule.effect, Effect::Block(_))
        })
    }

    /// The share of `others` whose paths to and from a node no rule of this kind affects.
    fn reach_despite(&self, node: NodeId, others: &Nodes, counts: impl Fn(&Rule) -> bool) -> Reach {
        if !self.affected.contains(node) {
            return Reach::All;
        }
        let mut cut = Nodes::default();
        for rule in self.rules.iter().filter(|rule| counts(rule)) {
            if rule.from.contains(node) {
                cut.union_with(&rule.to);
            }
            if rule.to.contains(node) {
                cut.union_with(&rule.from);
            }
        }
        let mut others = others.clone();
        others.remove(node);
        match (cut.count_without(&others), others.count()) {
            (open, all) if open == all => Reach::All,
            (0, _) => Reach::Nobody,
            (open, all) if open * 2 > all => Reach::Most,
            _ => Reach::Few,
        }
    }
}
