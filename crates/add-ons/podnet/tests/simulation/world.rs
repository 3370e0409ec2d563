//! Members and a leader in virtual time, with a model of the runtime and of Kubernetes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_podnet::{
    Analyzer, AnalyzerInput, AnalyzerOutput, Kind, Member, MemberConfig, MemberInput, MemberOutput,
    Pod, Scope,
};
use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::network::Network;

const LATENCY: Duration = Duration::from_millis(1);
/// The delay of the leader's pod watch.
const WATCH_LAG: Duration = Duration::from_secs(1);
/// Bytes that each end sends: for a handshake; for the headers and the ack of a datagram.
const HANDSHAKE_BYTES: usize = 3000;
const OVERHEAD_BYTES: usize = 140;
const SMALL_ECHO_BYTES: usize = 64;
const FULL_ECHO_BYTES: usize = 1500;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Process {
    Running,
    /// Frozen or crashed: only the kernel answers.
    Stuck,
    /// The pod or its host is gone.
    Absent,
}

pub(crate) struct Node {
    pub(crate) member: Member,
    pub(crate) process: Process,
    /// The member's runtime hides the answers of these nodes, which makes the member lie.
    pub(crate) denies: BTreeSet<usize>,
    /// The same, for full-sized echoes only.
    pub(crate) denies_full: BTreeSet<usize>,
    key: MemberKey,
    address: IpAddr,
    /// Counts the node's pods, so that a new one does not get the events of the last.
    life: u32,
    wake: Option<Moment>,
    links: BTreeSet<usize>,
    /// Whether the member's link to the leader is relayed, if it has one.
    leader: Option<bool>,
}

enum Event {
    Member(usize, u32, MemberInput),
    Wake(usize),
    Leader(AnalyzerInput),
    LeaderWake,
    Watch(Pod),
    Exit(usize, u32),
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    /// Counted at each member that takes part.
    pub(crate) handshakes: usize,
    /// Sent by members.
    pub(crate) bytes: usize,
    pub(crate) leader_handshakes: usize,
    pub(crate) leader_links_max: usize,
}

pub(crate) struct World {
    pub(crate) now: Moment,
    pub(crate) rng: Xoshiro256PlusPlus,
    pub(crate) network: Network,
    pub(crate) nodes: Vec<Node>,
    pub(crate) analyzer: Analyzer,
    /// Every finding that was ever raised.
    pub(crate) raised: Vec<(Kind, Scope)>,
    pub(crate) cost: Cost,
    /// If set, collects the sender and target of every dial.
    pub(crate) dialled: Option<BTreeSet<(usize, usize)>>,
    /// The findings according to the analyzer's outputs.
    announced: BTreeSet<(Kind, Scope)>,
    events: BTreeMap<(Moment, u64), Event>,
    sequence: u64,
    by_key: BTreeMap<MemberKey, usize>,
    by_address: BTreeMap<IpAddr, usize>,
    pods: BTreeMap<MemberKey, Pod>,
    leader_links: BTreeSet<usize>,
    leader_wake: Option<Moment>,
    /// No leader listens before this time.
    leader_from: Moment,
}

pub(crate) fn name(node: usize) -> NodeName {
    format!("n{node:04}").parse().unwrap()
}

pub(crate) const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl World {
    /// A cluster whose pods have just started.
    pub(crate) fn new(size: usize, seed: u64, network: Network) -> Self {
        let now = Moment::ORIGIN + seconds(1);
        let mut world = Self {
            now,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            network,
            nodes: Vec::new(),
            analyzer: Analyzer::new(seed, now),
            raised: Vec::new(),
            cost: Cost::default(),
            dialled: None,
            announced: BTreeSet::new(),
            events: BTreeMap::new(),
            sequence: 0,
            by_key: BTreeMap::new(),
            by_address: BTreeMap::new(),
            pods: BTreeMap::new(),
            leader_links: BTreeSet::new(),
            leader_wake: None,
            leader_from: now,
        };
        for index in 0..size {
            let key = MemberKey(world.rng.random());
            let address = world.free_address();
            let member = world.member(key, address);
            world.nodes.push(Node {
                member,
                process: Process::Running,
                denies: BTreeSet::new(),
                denies_full: BTreeSet::new(),
                key,
                address,
                life: 0,
                wake: None,
                links: BTreeSet::new(),
                leader: None,
            });
            world.by_key.insert(key, index);
            world.boot(index);
        }
        world
    }

    /// A healthy cluster in its steady state, at a random point of its cycles.
    pub(crate) fn settled(size: usize, seed: u64) -> Self {
        let mut world = Self::new(size, seed, Network::default());
        let phase = Duration::from_millis(world.rng.random_range(0..10_000));
        world.run(seconds(20) + phase);
        world
    }

    pub(crate) fn findings(&self) -> Vec<(Kind, Scope)> {
        let findings = self.analyzer.findings().into_iter();
        let findings: Vec<_> = findings.map(|found| (found.kind, found.scope)).collect();
        assert!(
            findings.iter().eq(&self.announced),
            "outputs and findings() differ"
        );
        findings
    }

    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(entry) = self
            .events
            .first_entry()
            .filter(|entry| entry.key().0 <= end)
        {
            self.now = entry.key().0;
            match entry.remove() {
                Event::Member(node, life, input) if self.nodes[node].life == life => {
                    self.feed(node, input)
                }
                Event::Wake(node) if self.nodes[node].wake == Some(self.now) => {
                    self.nodes[node].wake = None;
                    self.feed(node, MemberInput::Tick);
                }
                Event::Leader(input) => self.feed_leader(input),
                Event::LeaderWake if self.leader_wake == Some(self.now) => {
                    self.leader_wake = None;
                    self.feed_leader(AnalyzerInput::Tick);
                }
                Event::Watch(pod) => {
                    self.pods.insert(pod.key, pod.clone());
                    self.feed_leader(AnalyzerInput::Pod(pod));
                }
                Event::Exit(node, life) if self.nodes[node].life == life => self.remove_pod(node),
                _ => {}
            }
        }
        self.now = end;
    }

    /// Deletes a node's pod gracefully.
    pub(crate) fn stop(&mut self, node: usize) {
        self.feed(node, MemberInput::Stop);
        self.watch(WATCH_LAG, node, false, true);
        self.after(seconds(1), Event::Exit(node, self.nodes[node].life));
    }

    /// Starts a new pod, at an address that another node's pod may have had.
    pub(crate) fn start(&mut self, node: usize) {
        self.remove_pod(node);
        self.nodes[node].address = self.free_address();
        self.restart(node);
    }

    /// Restarts the container, which keeps the pod's address.
    pub(crate) fn restart(&mut self, node: usize) {
        self.remove_pod(node);
        self.nodes[node].member = self.member(self.nodes[node].key, self.nodes[node].address);
        self.boot(node);
    }

    /// Cuts a host's power. The host mesh notices after `delay`.
    pub(crate) fn kill_host(&mut self, node: usize, delay: Duration) {
        self.nodes[node].process = Process::Absent;
        self.watch(delay, node, true, false);
    }

    /// Removes a node's pod for good.
    pub(crate) fn delete(&mut self, node: usize) {
        self.remove_pod(node);
        let key = self.nodes[node].key;
        self.pods.remove(&key);
        self.feed_leader(AnalyzerInput::PodGone { key });
    }

    pub(crate) fn thaw(&mut self, node: usize) {
        self.nodes[node].process = Process::Running;
        self.nodes[node].wake = None;
        self.feed(node, MemberInput::Tick);
    }

    /// The leader dies without closing its links, and another takes over after `gap`.
    pub(crate) fn change_leader(&mut self, gap: Duration) {
        self.announced
            .retain(|found| matches!(found.1, Scope::Node(_)));
        self.leader_links.clear();
        self.leader_from = self.now + gap;
        self.run(gap);
        self.analyzer = Analyzer::new(self.rng.random(), self.now);
        for pod in self.pods.clone().into_values() {
            self.feed_leader(AnalyzerInput::Pod(pod));
        }
        for (kind, scope) in self.announced.clone() {
            if let Scope::Node(node) = scope {
                self.feed_leader(AnalyzerInput::Inherited { node, kind });
            }
        }
    }

    fn member(&mut self, key: MemberKey, address: IpAddr) -> Member {
        let config = MemberConfig {
            key,
            address,
            generation: self.now.as_micros() / 1000,
            seed: self.rng.random(),
        };
        Member::new(config, self.now)
    }

    /// The lowest address that no pod has, so addresses are reused at once.
    fn free_address(&self) -> IpAddr {
        let mut addresses = (0x0a00_0001_u32..).map(|number| IpAddr::from(number.to_be_bytes()));
        addresses
            .find(|address| !self.by_address.contains_key(address))
            .unwrap()
    }

    fn boot(&mut self, node: usize) {
        self.by_address.insert(self.nodes[node].address, node);
        self.watch(WATCH_LAG, node, true, true);
        self.thaw(node);
    }

    fn remove_pod(&mut self, index: usize) {
        self.by_address.retain(|_, owner| *owner != index);
        let node = &mut self.nodes[index];
        (node.process, node.leader) = (Process::Absent, None);
        node.life += 1;
        node.links.clear();
    }

    pub(crate) fn watch(
        &mut self,
        delay: Duration,
        node: usize,
        running: bool,
        host_answers: bool,
    ) {
        let pod = Pod {
            node: name(node),
            key: self.nodes[node].key,
            zone: format!("zone-{}", node % 3).parse().unwrap(),
            address: running.then_some(self.nodes[node].address),
            host_answers,
        };
        self.after(delay, Event::Watch(pod));
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), event);
    }

    fn deliver(&mut self, delay: Duration, node: usize, input: MemberInput) {
        self.after(delay, Event::Member(node, self.nodes[node].life, input));
    }

    fn survives(&mut self) -> bool {
        !self.rng.random_bool(self.network.loss)
    }

    fn passes(&mut self, from: usize, to: usize) -> bool {
        self.network.routes(from, to) && self.survives()
    }

    /// When the first of the attempts at these times completes `trips` round trips.
    fn connect(&mut self, millis: &[u64], trips: u32) -> Option<Duration> {
        let at = millis
            .iter()
            .find(|_| (0..2 * trips).all(|_| self.survives()))?;
        Some(Duration::from_millis(*at) + LATENCY * 2 * trips)
    }

    /// The node with a pod at `address`, if packets pass between it and `from` in both directions.
    fn reachable(&self, from: usize, address: IpAddr) -> Option<usize> {
        let to = *self.by_address.get(&address)?;
        let routed = self.network.routes(from, to) && self.network.routes(to, from);
        (routed && self.nodes[to].process != Process::Absent).then_some(to)
    }
}

/// The members' runtime.
impl World {
    fn feed(&mut self, index: usize, input: MemberInput) {
        let node = &mut self.nodes[index];
        if node.process != Process::Running {
            return;
        }
        let taken = match &input {
            MemberInput::LinkUp { peer } => node.links.insert(self.by_key[peer]),
            MemberInput::LinkDown { peer } => node.links.remove(&self.by_key[peer]),
            MemberInput::Datagram { from, .. } => node.links.contains(&self.by_key[from]),
            MemberInput::LeaderUp { relayed } => node.leader.replace(*relayed).is_none(),
            MemberInput::LeaderDatagram(_) => node.leader.is_some(),
            MemberInput::LeaderDown => {
                node.leader = None;
                true
            }
            _ => true,
        };
        if !taken {
            return;
        }
        node.member.handle(self.now, input);
        while let Some(output) = self.nodes[index].member.poll() {
            self.perform(index, output);
        }
        let node = &mut self.nodes[index];
        let wake = node.member.next_wake();
        assert!(wake > self.now, "the member would spin");
        if node.wake.is_none_or(|scheduled| wake < scheduled) {
            node.wake = Some(wake);
            self.after(wake - self.now, Event::Wake(index));
        }
    }

    fn perform(&mut self, from: usize, output: MemberOutput) {
        let key = self.nodes[from].key;
        match output {
            MemberOutput::Dial { peer, address } => self.dial(from, peer, address),
            MemberOutput::Close { peer } => {
                let to = self.by_key[&peer];
                self.cost.bytes += OVERHEAD_BYTES;
                if self.nodes[from].links.remove(&to) && self.passes(from, to) {
                    self.deliver(LATENCY, to, MemberInput::LinkDown { peer: key });
                }
            }
            MemberOutput::Send { to, bytes } => {
                assert!(bytes.len() <= 1100);
                let to = self.by_key[&to];
                self.cost.bytes += bytes.len() + OVERHEAD_BYTES;
                if self.nodes[from].links.contains(&to) && self.passes(from, to) {
                    self.deliver(LATENCY, to, MemberInput::Datagram { from: key, bytes });
                }
            }
            MemberOutput::Echo {
                address,
                nonce,
                full_size,
            } => self.echo(from, address, nonce, full_size),
            MemberOutput::CheckTcp { id, address } => {
                self.cost.bytes += OVERHEAD_BYTES;
                let to = self.reachable(from, address);
                let to = to.filter(|to| !self.nodes[from].denies.contains(to));
                let delay = to.and_then(|_| self.connect(&[0, 1000], 1));
                let answered = delay.is_some();
                self.deliver(
                    delay.unwrap_or(seconds(2)),
                    from,
                    MemberInput::TcpChecked { id, answered },
                );
            }
            MemberOutput::ConnectLeader => self.connect_leader(from),
            MemberOutput::CloseLeader => {
                if self.passes_leader(from) {
                    self.leader_links.remove(&from);
                    self.after(
                        LATENCY,
                        Event::Leader(AnalyzerInput::LinkDown { peer: key }),
                    );
                }
                self.nodes[from].leader = None;
            }
            MemberOutput::SendLeader(bytes) => {
                assert!(bytes.len() <= 1100);
                self.cost.bytes += bytes.len() + OVERHEAD_BYTES;
                if self.passes_leader(from) {
                    let datagram = AnalyzerInput::Datagram { from: key, bytes };
                    self.after(LATENCY, Event::Leader(datagram));
                }
            }
        }
    }

    fn dial(&mut self, from: usize, peer: MemberKey, address: IpAddr) {
        self.cost.handshakes += 1;
        self.cost.bytes += HANDSHAKE_BYTES;
        if let Some(dialled) = &mut self.dialled {
            dialled.insert((from, self.by_key[&peer]));
        }
        let to = self.reachable(from, address);
        let to = to.filter(|&to| self.nodes[to].process == Process::Running);
        let Some((to, delay)) = to.zip(self.connect(&[0, 300, 900], 2)) else {
            let answered = false;
            return self.deliver(seconds(1), from, MemberInput::DialFailed { peer, answered });
        };
        self.cost.handshakes += 1;
        self.cost.bytes += HANDSHAKE_BYTES;
        if self.nodes[to].key == peer {
            let key = self.nodes[from].key;
            self.deliver(delay, to, MemberInput::LinkUp { peer: key });
            self.deliver(delay, from, MemberInput::LinkUp { peer });
        } else {
            let answered = true;
            self.deliver(delay, from, MemberInput::DialFailed { peer, answered });
        }
    }

    fn echo(&mut self, from: usize, address: IpAddr, nonce: u64, full_size: bool) {
        self.cost.bytes += SMALL_ECHO_BYTES
            + if full_size {
                FULL_ECHO_BYTES
            } else {
                SMALL_ECHO_BYTES
            };
        let Some(to) = self.reachable(from, address) else {
            return;
        };
        let sender = &self.nodes[from];
        let too_large =
            full_size && (!self.network.fits(from, to) || sender.denies_full.contains(&to));
        if self.nodes[to].process == Process::Running
            && !too_large
            && !sender.denies.contains(&to)
            && let Some(delay) = self.connect(&[0], 1)
        {
            self.deliver(delay, from, MemberInput::EchoReply { nonce });
        }
    }

    fn connect_leader(&mut self, node: usize) {
        self.cost.handshakes += 1;
        self.cost.bytes += HANDSHAKE_BYTES;
        for (relayed, millis) in [(false, [0, 300, 900]), (true, [1000, 1300, 1900])] {
            if self.now >= self.leader_from
                && self.network.reaches_leader(node, relayed)
                && let Some(delay) = self.connect(&millis, 2)
            {
                let peer = self.nodes[node].key;
                self.after(delay, Event::Leader(AnalyzerInput::LinkUp { peer }));
                return self.deliver(delay, node, MemberInput::LeaderUp { relayed });
            }
        }
        self.deliver(seconds(6), node, MemberInput::LeaderDown);
    }

    fn passes_leader(&mut self, node: usize) -> bool {
        let link = self.nodes[node].leader;
        link.is_some_and(|relayed| self.network.reaches_leader(node, relayed))
            && self.leader_links.contains(&node)
            && self.survives()
    }
}

/// The leader's runtime.
impl World {
    pub(crate) fn feed_leader(&mut self, input: AnalyzerInput) {
        if self.now < self.leader_from {
            return;
        }
        if let AnalyzerInput::LinkUp { peer } = &input {
            self.leader_links.insert(self.by_key[peer]);
            self.cost.leader_handshakes += 1;
        }
        self.analyzer.handle(self.now, input);
        while let Some(output) = self.analyzer.poll() {
            self.perform_leader(output);
        }
        self.cost.leader_links_max = self.cost.leader_links_max.max(self.leader_links.len());
        let wake = self.analyzer.next_wake();
        assert!(wake > self.now, "the analyzer would spin");
        if self.leader_wake.is_none_or(|scheduled| wake < scheduled) {
            self.leader_wake = Some(wake);
            self.after(wake - self.now, Event::LeaderWake);
        }
    }

    fn perform_leader(&mut self, output: AnalyzerOutput) {
        match output {
            AnalyzerOutput::Send { to, bytes } => {
                assert!(bytes.len() <= 1100);
                let node = self.by_key[&to];
                if self.passes_leader(node) {
                    self.deliver(LATENCY, node, MemberInput::LeaderDatagram(bytes));
                }
            }
            AnalyzerOutput::Close { peer } => {
                let node = self.by_key[&peer];
                if self.passes_leader(node) || self.nodes[node].leader.is_none() {
                    self.deliver(LATENCY, node, MemberInput::LeaderDown);
                }
                self.leader_links.remove(&node);
            }
            AnalyzerOutput::Raised(finding) => {
                assert!(self.announced.insert((finding.kind, finding.scope.clone())));
                self.raised.push((finding.kind, finding.scope));
            }
            AnalyzerOutput::Cleared(finding) => {
                assert!(self.announced.remove(&(finding.kind, finding.scope)));
            }
        }
    }
}
