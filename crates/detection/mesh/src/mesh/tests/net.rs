//! A network of members in virtual time.
//!
//! Links, dials and streams behave like the real transport's, and datagrams have latency and loss.
//! A killed member's links stay up, so its peers see only silence.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::{
    Bounded, Claim, ClusterId, Frame, Generation, Identity, MemberKey, MemberRecord, MemberState,
    Moment, ProbeOutcome, Role, Zone, decode_frame, encode_frame,
};

use crate::{Commons, Config, Event, Input, Mesh, Output, Roster, Stats};

/// A scheduled event.
#[derive(Debug)]
enum Action {
    /// Delivers an input, unless the member has restarted since.
    Input {
        node: usize,
        epoch: u32,
        input: Input,
    },
    /// A handshake arrives at an address.
    Dial {
        from: usize,
        epoch: u32,
        peer: Option<MemberKey>,
        address: SocketAddr,
    },
}

pub(super) struct Node {
    pub(super) mesh: Mesh,
    pub(super) identity: Identity,
    key: MemberKey,
    pub(super) record: MemberRecord,
    pub(super) events: Vec<(Moment, Event)>,
    /// The token and outcome of each [`Input::ProbeNow`].
    pub(super) probed: Vec<(u64, ProbeOutcome)>,
    /// The number of frames sent, including lost ones.
    pub(super) sent: u64,
    alive: bool,
    frozen: bool,
    /// The number of restarts, which identifies the current process.
    epoch: u32,
    inbox: Vec<Input>,
    wake: Option<Moment>,
}

pub(super) struct Net {
    pub(super) now: Moment,
    pub(super) nodes: Vec<Node>,
    /// The probability that a datagram is lost.
    pub(super) loss: f64,
    /// The `(from, to)` paths that drop datagrams and handshakes.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    /// The `(from, to)` paths that drop datagrams only.
    pub(super) datagrams_blocked: BTreeSet<(usize, usize)>,
    /// The loss probability for datagrams to and from individual members.
    pub(super) lossy: BTreeMap<usize, f64>,
    /// The total number of members sent in sync responses.
    pub(super) synced: usize,
    /// The number of upcoming sync responses to empty, as the responder's rate limit does.
    pub(super) deferred_syncs: usize,
    /// One-way latency, added to a random 0.2 to 2 ms.
    pub(super) latency: Duration,
    /// How long a handshake takes.
    pub(super) handshake: Duration,
    /// If set, a hash of every member's outputs.
    pub(super) trace: Option<DefaultHasher>,
    /// If set, the table with which new members start.
    roster: Option<Roster>,
    pub(super) seeds: Vec<SocketAddr>,
    keys: BTreeMap<MemberKey, usize>,
    queue: BTreeMap<(Moment, u64), Action>,
    wakes: BTreeSet<(Moment, usize)>,
    links: BTreeSet<(usize, usize)>,
    streams: BTreeMap<u64, (usize, u32, usize)>,
    serial: u64,
    rng: Xoshiro256PlusPlus,
}

pub(super) fn cluster() -> ClusterId {
    "test".parse().unwrap()
}

pub(super) fn address(host: usize) -> SocketAddr {
    let [.., a, b] = u32::try_from(host).unwrap().to_be_bytes();
    SocketAddr::from(([10, 0, a, b], 10270))
}

fn record(role: Role, i: usize) -> MemberRecord {
    MemberRecord {
        role,
        name: format!("m{i}").parse().unwrap(),
        generation: Generation(1_700_000_000_000 + i as u64),
        zone: Zone::default(),
        addresses: Bounded::fill(&mut std::iter::once(address(i))),
        kubelet_port: 10250,
    }
}

impl Net {
    /// Creates an empty network. New members join through the first `seeds` members.
    pub(super) fn with_seeds(seed: u64, seeds: usize) -> Self {
        Self {
            now: Moment::from_micros(1_000_000),
            nodes: Vec::new(),
            loss: 0.0,
            blocked: BTreeSet::new(),
            datagrams_blocked: BTreeSet::new(),
            lossy: BTreeMap::new(),
            synced: 0,
            deferred_syncs: 0,
            latency: Duration::ZERO,
            handshake: Duration::from_millis(5),
            trace: None,
            roster: None,
            seeds: (0..seeds).map(address).collect(),
            keys: BTreeMap::new(),
            queue: BTreeMap::new(),
            wakes: BTreeSet::new(),
            links: BTreeSet::new(),
            streams: BTreeMap::new(),
            serial: 0,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// Creates a mesh and runs it to steady state. The aggregators have the lowest indexes and are
    /// the seeds; without any, member 0 is the seed.
    pub(super) fn formed(seed: u64, aggregators: usize, agents: usize) -> Self {
        let mut net = Self::with_seeds(seed, aggregators.max(1));
        for i in 0..aggregators + agents {
            let role = if i < aggregators {
                Role::Aggregator
            } else {
                Role::Agent
            };
            net.add(role);
        }
        net.run(Duration::from_secs(40));
        net
    }

    /// Like [`Self::formed`], but the members start from a shared [`Roster`], and no time passes.
    pub(super) fn from_roster(seed: u64, aggregators: usize, agents: usize) -> Self {
        let mut net = Self::with_seeds(seed, aggregators.max(1));
        let role = |i| {
            if i < aggregators {
                Role::Aggregator
            } else {
                Role::Agent
            }
        };
        let all = 0..aggregators + agents;
        let records: Vec<_> = all.map(|i| Arc::new(record(role(i), i))).collect();
        let roster = Roster::new(&cluster(), &Commons::default(), records.iter().cloned());
        net.roster = Some(roster);
        for record in records {
            net.add(record.role);
        }
        net
    }

    pub(super) fn add(&mut self, role: Role) -> usize {
        let i = self.nodes.len();
        let record = record(role, i);
        let identity = Identity {
            cluster: cluster(),
            role,
            name: record.name.clone(),
        };
        self.serial += 1;
        let mesh = self.mesh(&record);
        self.nodes.push(Node {
            mesh,
            key: identity.key(),
            identity,
            record,
            events: Vec::new(),
            probed: Vec::new(),
            sent: 0,
            alive: true,
            frozen: false,
            epoch: 0,
            inbox: Vec::new(),
            wake: None,
        });
        self.keys.insert(self.nodes[i].key, i);
        self.drain(i);
        i
    }

    /// Sums a counter over all members.
    pub(super) fn sum(&self, of: fn(&Stats) -> u64) -> u64 {
        self.nodes.iter().map(|node| of(&node.mesh.stats())).sum()
    }

    pub(super) fn key(&self, node: usize) -> MemberKey {
        self.nodes[node].key
    }

    /// Returns the members that have not been killed.
    pub(super) fn living(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|&i| self.nodes[i].alive)
            .collect()
    }

    /// Returns the state of `about` in the table of `node`.
    pub(super) fn state(&self, node: usize, about: usize) -> Option<MemberState> {
        self.nodes[node]
            .mesh
            .member(self.key(about))
            .map(|member| member.state)
    }

    /// Returns the running members in whose tables `about` is not in `state`.
    pub(super) fn disagreeing(&self, about: usize, state: MemberState) -> Vec<usize> {
        let mut who = self.living();
        who.retain(|&i| i != about && self.state(i, about) != Some(state));
        who
    }

    /// Returns the claims that the aggregators made or received from `since` on.
    pub(super) fn claims(&self, since: Moment) -> Vec<(Moment, Claim)> {
        self.events(since)
            .filter_map(|(at, _, event)| match event {
                Event::Claim(claim) => Some((at, claim.clone())),
                _ => None,
            })
            .collect()
    }

    /// Returns the events from `since` on, each with its time and the member that emitted it.
    pub(super) fn events(&self, since: Moment) -> impl Iterator<Item = (Moment, usize, &Event)> {
        self.nodes.iter().enumerate().flat_map(move |(i, node)| {
            let events = node.events.iter().filter(move |(at, _)| *at >= since);
            events.map(move |(at, event)| (*at, i, event))
        })
    }

    /// Crashes a member: it neither leaves nor closes its links.
    pub(super) fn kill(&mut self, node: usize) {
        self.nodes[node].alive = false;
        self.cancel_wake(node);
    }

    /// Restarts a member with this generation, at the address of `host`. Its old links close.
    pub(super) fn restart(&mut self, node: usize, generation: Generation, host: usize) {
        let old: Vec<_> = self
            .links
            .iter()
            .copied()
            .filter(|&(a, b)| a == node || b == node)
            .collect();
        for (a, b) in old {
            self.links.remove(&(a, b));
            let peer = self.key(node);
            self.input_later(if a == node { b } else { a }, Input::LinkDown { peer }, 5);
        }
        self.cancel_wake(node);
        let mut record = self.nodes[node].record.clone();
        record.generation = generation;
        record.addresses = Bounded::fill(&mut std::iter::once(address(host)));
        let mesh = self.mesh(&record);
        let it = &mut self.nodes[node];
        it.record = record;
        it.mesh = mesh;
        it.alive = true;
        it.frozen = false;
        it.epoch += 1;
        it.inbox.clear();
        self.drain(node);
    }

    /// Pauses a member's process. Its inputs queue up.
    pub(super) fn freeze(&mut self, node: usize) {
        self.nodes[node].frozen = true;
        self.cancel_wake(node);
    }

    /// Resumes a paused member, which handles its queued inputs before its timers.
    pub(super) fn thaw(&mut self, node: usize) {
        self.nodes[node].frozen = false;
        for input in std::mem::take(&mut self.nodes[node].inbox) {
            self.input(node, input);
        }
        self.input(node, Input::Wake);
    }

    /// Drops all packets to a member. It can still send.
    pub(super) fn block_ingress(&mut self, node: usize) {
        self.blocked
            .extend((0..self.nodes.len()).map(|other| (other, node)));
    }

    /// Drops all datagrams between two groups, in both directions. Handshakes still succeed.
    pub(super) fn drop_datagrams(&mut self, left: &[usize], right: &[usize]) {
        for &a in left {
            for &b in right {
                self.datagrams_blocked.extend([(a, b), (b, a)]);
            }
        }
    }

    /// Drops all datagrams and handshakes between two groups, in both directions.
    pub(super) fn partition(&mut self, left: &[usize], right: &[usize]) {
        for &a in left {
            for &b in right {
                self.blocked.extend([(a, b), (b, a)]);
            }
        }
    }

    /// Delivers an input now, or queues it if the member is paused.
    pub(super) fn input(&mut self, node: usize, input: Input) {
        let it = &mut self.nodes[node];
        if !it.alive {
            return;
        }
        if it.frozen {
            it.inbox.push(input);
            return;
        }
        it.mesh.handle(self.now, input);
        self.drain(node);
    }

    /// Sends an arbitrary frame in a member's name.
    pub(super) fn forge(&mut self, from: usize, to: usize, frame: Frame) {
        let key = self.key(to);
        self.output(from, Output::Send { to: key, frame });
    }

    /// Makes a member request a sync now, whether or not it has a link to the other.
    pub(super) fn sync(&mut self, requester: usize, responder: usize) {
        let (now, peer) = (self.now, self.key(responder));
        let mesh = &mut self.nodes[requester].mesh;
        mesh.anti_entropy.sync(
            now,
            peer,
            &mesh.local,
            &mesh.links,
            &mesh.table,
            &mut mesh.rt,
        );
        self.links.insert(pair(requester, responder));
        self.drain(requester);
    }

    pub(super) fn digest(&self, node: usize) -> u64 {
        let mesh = &self.nodes[node].mesh;
        mesh.local.digest(&mesh.table)
    }

    pub(super) fn run(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Runs until `done` is true, for at most `time`. Returns whether it became true.
    pub(super) fn run_until(&mut self, time: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + time;
        while !done(self) {
            let queued = self.queue.first_key_value().map(|(&(at, _), _)| at);
            let wake = self.wakes.first().map(|&(at, _)| at);
            let next = [queued, wake].into_iter().flatten().min();
            let Some(next) = next.filter(|&at| at <= end) else {
                self.now = end;
                return done(self);
            };
            self.now = self.now.max(next);
            if queued == Some(next) {
                let (_, action) = self.queue.pop_first().unwrap();
                self.act(action);
            } else {
                let (_, node) = self.wakes.pop_first().unwrap();
                self.nodes[node].wake = None;
                self.input(node, Input::Wake);
            }
        }
        true
    }

    fn mesh(&mut self, record: &MemberRecord) -> Mesh {
        self.serial += 1;
        let config = Config {
            cluster: cluster(),
            me: record.clone(),
            seed: self.serial,
            seeds: self.seeds.clone(),
            peers: Vec::new(),
        };
        match &self.roster {
            None => Mesh::new(self.now, config),
            Some(all) => Mesh::with_members(self.now, config, all),
        }
    }

    fn cancel_wake(&mut self, node: usize) {
        if let Some(at) = self.nodes[node].wake.take() {
            self.wakes.remove(&(at, node));
        }
    }

    fn drain(&mut self, node: usize) {
        while let Some(output) = self.nodes[node].mesh.poll() {
            if let Some(trace) = &mut self.trace {
                format!("{} {node} {output:?}", self.now).hash(trace);
            }
            self.output(node, output);
        }
        self.cancel_wake(node);
        let it = &mut self.nodes[node];
        if it.alive && !it.frozen {
            it.wake = it.mesh.next_wake();
            self.wakes.extend(it.wake.map(|at| (at, node)));
        }
    }

    fn output(&mut self, node: usize, output: Output) {
        match output {
            Output::Send { to, frame } => self.transmit(node, to, frame),
            Output::Dial { peer, addresses } => {
                let address = *addresses
                    .iter()
                    .find(|&&address| self.listener_at(address).is_some())
                    .unwrap_or(&addresses[0]);
                self.dial(node, Some(peer), address);
            }
            Output::Join { address, .. } => self.dial(node, None, address),
            Output::Close { peer } => {
                if let Some(other) = self.find(peer)
                    && self.links.remove(&pair(node, other))
                {
                    let peer = self.key(node);
                    if self.nodes[node].alive && !self.blocked.contains(&(node, other)) {
                        self.input_later(other, Input::LinkDown { peer }, 2);
                    }
                }
            }
            Output::Sync { to, request } => {
                let Some(other) = self.find(to) else { return };
                if self.links.contains(&pair(node, other)) && self.is_open(node, other) {
                    self.serial += 1;
                    let token = self.serial;
                    self.streams
                        .insert(token, (node, self.nodes[node].epoch, other));
                    let from = self.nodes[node].identity.clone();
                    self.input_later(
                        other,
                        Input::SyncRequested {
                            from,
                            token,
                            request,
                        },
                        3,
                    );
                }
            }
            Output::SyncReply { token, mut parts } => {
                if self.deferred_syncs > 0 {
                    self.deferred_syncs -= 1;
                    parts = crate::anti_entropy::parts(Vec::new());
                }
                let (requester, epoch, responder) = self.streams.remove(&token).unwrap();
                let from = self.key(responder);
                for part in parts {
                    self.synced += part.members.len();
                    let input = Input::SyncAnswered { from, part };
                    if self.nodes[requester].epoch == epoch {
                        self.input_later(requester, input, 3);
                    }
                }
            }
            Output::Probed { token, outcome, .. } => self.nodes[node].probed.push((token, outcome)),
            Output::Event(event) => self.nodes[node].events.push((self.now, event)),
        }
    }

    fn transmit(&mut self, node: usize, to: MemberKey, frame: Frame) {
        self.nodes[node].sent += 1;
        let bytes = encode_frame(&frame).expect("every frame fits a datagram");
        assert_eq!(decode_frame(&bytes).as_ref(), Ok(&frame));
        let Some(other) = self.find(to) else { return };
        let pair_lost = self.blocked.contains(&(node, other))
            || self.datagrams_blocked.contains(&(node, other));
        let loss_of = |i: &usize| self.lossy.get(i).copied().unwrap_or(0.0);
        let loss = self.loss.max(loss_of(&node)).max(loss_of(&other));
        let lost = self.rng.random_bool(loss) || pair_lost;
        if !lost && self.links.contains(&pair(node, other)) {
            let from = self.key(node);
            let jitter = self.rng.random_range(200..2_000);
            self.later(
                other,
                Input::Frame { from, frame },
                self.latency + Duration::from_micros(jitter),
            );
        }
    }

    fn dial(&mut self, from: usize, peer: Option<MemberKey>, address: SocketAddr) {
        let epoch = self.nodes[from].epoch;
        self.serial += 1;
        let at = self.now + self.handshake;
        self.queue.insert(
            (at, self.serial),
            Action::Dial {
                from,
                epoch,
                peer,
                address,
            },
        );
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Input { node, epoch, input } => {
                if self.nodes[node].epoch == epoch {
                    self.input(node, input);
                }
            }
            Action::Dial {
                from,
                epoch,
                peer,
                address,
            } => {
                if self.nodes[from].epoch == epoch && self.nodes[from].alive {
                    self.handshake(from, peer, address);
                }
            }
        }
    }

    fn handshake(&mut self, from: usize, peer: Option<MemberKey>, address: SocketAddr) {
        let listener = self
            .listener_at(address)
            .filter(|&other| self.is_open(from, other));
        let wrong = listener.is_some_and(|other| peer.is_some_and(|peer| peer != self.key(other)));
        let Some(other) = listener.filter(|_| !wrong) else {
            let (input, wait) = match peer {
                Some(peer) => (Input::DialFailed { peer }, if wrong { 5 } else { 3_000 }),
                None => (Input::JoinFailed { address }, 3_000),
            };
            self.input_later(from, input, wait);
            return;
        };
        self.links.insert(pair(from, other));
        let up = |identity: &Identity, address| Input::LinkUp {
            peer: identity.clone(),
            addresses_seen: address,
        };
        let to_them = up(
            &self.nodes[from].identity,
            self.nodes[from].record.addresses[0],
        );
        let to_us = up(&self.nodes[other].identity, address);
        self.input(other, to_them);
        self.input(from, to_us);
        if peer.is_none() {
            let (record, incarnation) = (
                self.nodes[from].record.clone(),
                swimlet_protocol::Incarnation(0),
            );
            let to = self.key(other);
            let request = swimlet_protocol::SyncRequest {
                record: Arc::new(record),
                incarnation,
                digest: 0,
                ranges: Bounded::default(),
            };
            self.output(from, Output::Sync { to, request });
        }
    }

    fn input_later(&mut self, node: usize, input: Input, ms: u64) {
        self.later(node, input, Duration::from_millis(ms));
    }

    fn later(&mut self, node: usize, input: Input, wait: Duration) {
        self.serial += 1;
        let epoch = self.nodes[node].epoch;
        self.queue.insert(
            (self.now + wait, self.serial),
            Action::Input { node, epoch, input },
        );
    }

    fn find(&self, key: MemberKey) -> Option<usize> {
        self.keys.get(&key).copied()
    }

    /// Returns the running, unpaused member at an address.
    fn listener_at(&self, address: SocketAddr) -> Option<usize> {
        self.living()
            .into_iter()
            .find(|&i| !self.nodes[i].frozen && self.nodes[i].record.addresses[0] == address)
    }

    fn is_open(&self, a: usize, b: usize) -> bool {
        self.nodes[b].alive && !self.blocked.contains(&(a, b)) && !self.blocked.contains(&(b, a))
    }
}

fn pair(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}
