//! The baseline for comparisons: plain foca 2.0 on the simulator's network model, with foca's
//! default configuration for the cluster size.
//!
//! It uses UDP instead of QUIC and has no Kubernetes integration, like a DaemonSet that only embeds
//! the library.

mod wire;

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use foca::{Config, Foca, Identity, Member, NoCustomBroadcast, Notification, Runtime, Timer};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::Moment;

use crate::host::BACKLOG_MAX;
use crate::net::{Delivery, Net};
use crate::queue::Queue;
use crate::record::NodeId;
use swimlet_scenario::{Network, Port};
pub use wire::Wire;

/// A foca identity: the node's index, and how often the member rejoined after it was declared down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id {
    /// The index of the member's node.
    pub node: u32,
    renewed: u16,
}

/// A record that one member declared another down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Down {
    /// The time of the declaration, since the start of the run.
    pub at: Duration,
    /// The member that made the declaration.
    pub by: NodeId,
    /// The member that was declared down.
    pub about: NodeId,
}

/// A cluster of plain foca members.
pub struct Baseline {
    now: Moment,
    zones: u16,
    members: Vec<Foca<Id, Wire, Xoshiro256PlusPlus, NoCustomBroadcast>>,
    hosts: Vec<Host>,
    queue: Queue<Event>,
    net: Net,
    downs: Vec<Down>,
    errors: u64,
}

#[derive(Clone, Debug, Default)]
struct Host {
    off: bool,
    stalled: bool,
    /// The packets to and from this host that wait for its stall to end. At most [`BACKLOG_MAX`].
    backlog: Vec<(u32, u32, Bytes)>,
}

enum Event {
    Packet {
        from: u32,
        to: u32,
        data: Bytes,
    },
    Timer {
        of: u32,
        timer: Timer<Id>,
    },
    Crash(u32),
    StallBegins {
        node: u32,
        held: Duration,
        free: Duration,
        until: Moment,
    },
    StallEnds {
        node: u32,
        held: Duration,
        free: Duration,
        until: Moment,
    },
}

/// Collects the outputs of one call into foca.
#[derive(Default)]
struct Outputs {
    sends: Vec<(Id, Bytes)>,
    timers: Vec<(Duration, Timer<Id>)>,
    downs: Vec<u32>,
}

impl Baseline {
    /// Creates a cluster whose members know each other. Their timers have random phases.
    #[must_use]
    pub fn new(nodes: NonZeroU32, zones: u16, network: &Network, seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let config = Config::new_lan(nodes);
        let id = Id::new;
        let mut cluster = Self {
            now: Moment::ORIGIN,
            zones: zones.max(1),
            members: Vec::new(),
            hosts: vec![Host::default(); nodes.get() as usize],
            queue: Queue::new(),
            net: Net::new(network.clone(), rng.random()),
            downs: Vec::new(),
            errors: 0,
        };
        for node in 0..nodes.get() {
            let member_rng = Xoshiro256PlusPlus::seed_from_u64(rng.random());
            let mut member = Foca::new(id(node), config.clone(), member_rng, Wire);
            let others = (0..nodes.get()).filter(|other| *other != node);
            let mut outputs = Outputs::default();
            let known =
                member.apply_many(others.map(|o| Member::alive(id(o))), false, &mut outputs);
            cluster.errors += u64::from(known.is_err());
            cluster.members.push(member);
            let period = u64::try_from(config.probe_period.as_micros()).unwrap_or(1);
            let phase = Duration::from_micros(rng.random_range(0..period));
            for (after, timer) in outputs.timers {
                let at = cluster.now + phase + after;
                cluster.queue.push(at, Event::Timer { of: node, timer });
            }
        }
        cluster
    }

    /// Schedules a host's loss of power.
    pub fn crash(&mut self, at: Duration, node: NodeId) {
        self.queue.push(Moment::ORIGIN + at, Event::Crash(node.0));
    }

    /// Stalls a host's traffic periodically from `at` to `until`: all its packets are delayed for
    /// `held`, and then flow for `free`.
    pub fn sicken(
        &mut self,
        node: NodeId,
        (at, until): (Duration, Duration),
        (held, free): (Duration, Duration),
    ) {
        let stall_begins = Event::StallBegins {
            node: node.0,
            held,
            free,
            until: Moment::ORIGIN + until,
        };
        self.queue.push(Moment::ORIGIN + at, stall_begins);
    }

    /// Advances the simulation to `until` after the start.
    pub fn run_to(&mut self, until: Duration) {
        let until = Moment::ORIGIN + until;
        while let Some(at) = self.queue.next_at().filter(|at| *at <= until) {
            self.now = at;
            if let Some(event) = self.queue.pop() {
                self.handle(event);
            }
        }
        self.now = until;
    }

    /// Returns every Down event so far, in order.
    #[must_use]
    pub fn downs(&self) -> &[Down] {
        &self.downs
    }

    /// Returns the number of errors from foca, mostly for packets addressed to a former identity.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.errors
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Packet { from, to, data } => self.receive(from, to, data),
            Event::Timer { of, timer } => {
                if !self.hosts[of as usize].off {
                    self.with_member(of, |member, outputs| member.handle_timer(timer, outputs));
                }
            }
            Event::Crash(node) => self.hosts[node as usize].off = true,
            Event::StallBegins {
                node,
                held,
                free,
                until,
            } if self.now < until => {
                self.hosts[node as usize].stalled = true;
                let stall_ends = Event::StallEnds {
                    node,
                    held,
                    free,
                    until,
                };
                self.queue.push((self.now + held).min(until), stall_ends);
            }
            Event::StallBegins { .. } => {}
            Event::StallEnds {
                node,
                held,
                free,
                until,
            } => {
                let host = &mut self.hosts[node as usize];
                host.stalled = false;
                for (from, to, data) in std::mem::take(&mut host.backlog) {
                    self.send(from, to, data);
                }
                let stall_begins = Event::StallBegins {
                    node,
                    held,
                    free,
                    until,
                };
                self.queue.push(self.now + free, stall_begins);
            }
        }
    }

    fn receive(&mut self, from: u32, to: u32, data: Bytes) {
        let host = &mut self.hosts[to as usize];
        if host.off {
            return;
        }
        if host.stalled {
            if host.backlog.len() < BACKLOG_MAX {
                host.backlog.push((from, to, data));
            }
            return;
        }
        self.with_member(to, |member, outputs| member.handle_data(&data, outputs));
    }

    fn with_member(
        &mut self,
        of: u32,
        action: impl FnOnce(
            &mut Foca<Id, Wire, Xoshiro256PlusPlus, NoCustomBroadcast>,
            &mut Outputs,
        ) -> Result<(), foca::Error>,
    ) {
        let mut outputs = Outputs::default();
        let done = action(&mut self.members[of as usize], &mut outputs);
        self.errors += u64::from(done.is_err());
        for about in outputs.downs {
            self.downs.push(Down {
                at: self.now.since(Moment::ORIGIN),
                by: NodeId(of),
                about: NodeId(about),
            });
        }
        for (after, timer) in outputs.timers {
            self.queue
                .push(self.now + after, Event::Timer { of, timer });
        }
        for (to, data) in outputs.sends {
            self.send(of, to.node, data);
        }
    }

    fn send(&mut self, from: u32, to: u32, data: Bytes) {
        let host = &mut self.hosts[from as usize];
        if host.stalled {
            if host.backlog.len() < BACKLOG_MAX {
                host.backlog.push((from, to, data));
            }
            return;
        }
        let zone = |node: u32| u16::try_from(node % u32::from(self.zones)).unwrap_or_default();
        let ends = ((NodeId(from), zone(from)), (NodeId(to), zone(to)));
        let delivery = self
            .net
            .delivery(ends.0, ends.1, Port::Mesh, Some(data.len()));
        if let Delivery::Arrives(after) = delivery {
            self.queue
                .push(self.now + after, Event::Packet { from, to, data });
        }
    }
}

impl Id {
    /// Creates the identity of the member on `node`, before it was ever declared down.
    #[must_use]
    pub const fn new(node: u32) -> Self {
        Self { node, renewed: 0 }
    }
}

impl Identity for Id {
    type Addr = u32;

    fn renew(&self) -> Option<Self> {
        Some(Self {
            renewed: self.renewed.wrapping_add(1),
            ..*self
        })
    }

    fn addr(&self) -> u32 {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.renewed > adversary.renewed
    }
}

impl Runtime<Id> for Outputs {
    fn notify(&mut self, notification: Notification<'_, Id>) {
        if let Notification::MemberDown(id) = notification {
            self.downs.push(id.node);
        }
    }

    fn send_to(&mut self, to: Id, data: &[u8]) {
        self.sends.push((to, Bytes::copy_from_slice(data)));
    }

    fn submit_after(&mut self, timer: Timer<Id>, after: Duration) {
        self.timers.push((after, timer));
    }
}
