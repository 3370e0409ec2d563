//! The client's side of handshakes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_mesh::Input;
use swimlet_protocol::{Identity, MemberKey, Role, SyncRequest};

use super::path::{self, INITIAL_BYTES, PTO, UDP_HEADERS};
use crate::env::Env;
use crate::event::{LinkTimer, ProcessEvent};
use crate::packet::{Connections, Packet};
use crate::record::MemberId;

/// How long the transport tries one address.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The bytes of the client's first packet.
const FIRST_PACKET: u64 = (INITIAL_BYTES + UDP_HEADERS) as u64;
/// The datagrams and bytes that a client sends in a handshake with mutual TLS, as measured.
const CLIENT_HANDSHAKE: (u64, u64) = (3, 2_000);

/// The outgoing handshakes of one endpoint.
///
/// A method that returns an [`Input`] returns it when the dial has failed.
pub(super) struct Dials {
    me: MemberId,
    dials: BTreeMap<u64, Dial>,
    /// The peers that are being dialled.
    peers: BTreeSet<MemberKey>,
    /// The dials that wait for others to end.
    queued: VecDeque<u64>,
}

/// Why a member dials.
pub(super) enum Goal {
    /// To link to this peer.
    Peer(Identity),
    /// To join through any member at the address.
    Join(Box<SyncRequest>),
}

struct Dial {
    goal: Goal,
    addresses: Vec<SocketAddr>,
    /// The number of addresses tried, including the current one.
    tried: usize,
    connection: u64,
}

/// The result of a server's [`Packet::Accept`].
pub(super) enum Accepted {
    Established(Goal, SocketAddr),
    /// The dial has ended or moved on to its next address.
    Ignored,
    Failed(Input),
}

impl Dials {
    pub(super) fn new(me: MemberId) -> Self {
        Self {
            me,
            dials: BTreeMap::new(),
            peers: BTreeSet::new(),
            queued: VecDeque::new(),
        }
    }

    /// The most dials in progress, and the most including queued ones, as in the transport.
    fn limits(&self, env: &Env) -> (usize, usize) {
        match env.members.role(self.me) {
            Role::Agent => (32, 1_024),
            Role::Aggregator => (1_024, 4_096),
        }
    }

    fn in_progress(&self) -> usize {
        self.dials.len() - self.queued.len()
    }

    fn set_timer(&self, env: &mut Env, delay: Duration, timer: LinkTimer) {
        env.set_timer(self.me, delay, ProcessEvent::Link(timer));
    }

    /// Starts or queues a dial, unless its peer is already being dialled.
    pub(super) fn start(
        &mut self,
        env: &mut Env,
        goal: Goal,
        addresses: Vec<SocketAddr>,
    ) -> Option<Input> {
        if let Goal::Peer(peer) = &goal
            && !self.peers.insert(peer.key())
        {
            return None;
        }
        let id = env.scheduler.next_id();
        let dial = Dial {
            goal,
            addresses,
            tried: 0,
            connection: 0,
        };
        self.dials.insert(id, dial);
        let (in_progress_max, total_max) = self.limits(env);
        if self.dials.len() > total_max {
            return self.fail(env, id);
        }
        if self.in_progress() > in_progress_max {
            self.queued.push_back(id);
            return None;
        }
        self.try_next_address(env, id)
    }

    pub(super) fn try_next_address(&mut self, env: &mut Env, dial: u64) -> Option<Input> {
        let it = self.dials.get_mut(&dial)?;
        if it.tried >= it.addresses.len() {
            return self.fail(env, dial);
        }
        let connection = env.scheduler.next_id();
        it.connection = connection;
        it.tried += 1;
        let timeout = LinkTimer::DialTimeout { dial, connection };
        self.set_timer(env, ADDRESS_TIMEOUT, timeout);
        self.send_initial_reliably(env, dial, connection, 0);
        None
    }

    /// The address that a dial is trying, if it still uses this connection.
    fn address(&self, dial: u64, connection: u64) -> Option<SocketAddr> {
        let it = self.dials.get(&dial)?;
        (it.connection == connection).then(|| it.addresses[it.tried - 1])
    }

    /// Sends a dial's first packet and schedules its retransmission. `attempt` counts from 0.
    pub(super) fn send_initial_reliably(
        &self,
        env: &mut Env,
        dial: u64,
        connection: u64,
        attempt: u32,
    ) {
        if self.send_initial(env, dial, connection, false) {
            let again = LinkTimer::Initial {
                dial,
                connection,
                attempt: attempt + 1,
            };
            self.set_timer(env, PTO * 2_u32.pow(attempt), again);
        }
    }

    /// Sends a dial's first packet once. Returns whether the dial still uses this connection.
    pub(super) fn send_initial(
        &self,
        env: &mut Env,
        dial: u64,
        connection: u64,
        validated: bool,
    ) -> bool {
        let Some(address) = self.address(dial, connection) else {
            return false;
        };
        env.recorder.count_sent(self.me, 1, FIRST_PACKET);
        if let Some(to) = env.listener(address) {
            let packet = Packet::Initial {
                connection,
                dial,
                source: env.address_of(self.me),
                validated,
            };
            path::send(env, self.me, to, packet);
        }
        true
    }

    pub(super) fn time_out(&mut self, env: &mut Env, dial: u64, connection: u64) -> Option<Input> {
        self.address(dial, connection)?;
        self.try_next_address(env, dial)
    }

    /// Handles the server's answer, and sends the client's last packet of the handshake.
    pub(super) fn accepted(
        &mut self,
        env: &mut Env,
        server: MemberId,
        dial: u64,
        connection: u64,
    ) -> Accepted {
        let address = self.address(dial, connection);
        let Some((address, it)) = address.and_then(|at| Some((at, self.remove(env, dial)?))) else {
            return Accepted::Ignored;
        };
        let (datagrams, bytes) = CLIENT_HANDSHAKE;
        env.recorder
            .count_sent(self.me, datagrams - 1, bytes - FIRST_PACKET);
        if let Goal::Peer(peer) = &it.goal
            && peer != env.members.identity(server)
        {
            // The certificate names another member.
            let connections = Connections::of(connection);
            path::send(env, self.me, server, Packet::Close { connections });
            self.peers.insert(peer.key());
            self.dials.insert(dial, it);
            let failed = self.try_next_address(env, dial);
            return failed.map_or(Accepted::Ignored, Accepted::Failed);
        }
        env.recorder.count().handshakes += 1;
        path::send_reliably(env, self.me, server, Packet::Finished { connection }, 0);
        Accepted::Established(it.goal, address)
    }

    /// Removes a dial, and lets a queued one start.
    fn remove(&mut self, env: &mut Env, id: u64) -> Option<Dial> {
        let dial = self.dials.remove(&id)?;
        if let Goal::Peer(peer) = &dial.goal {
            self.peers.remove(&peer.key());
        }
        self.queued.retain(|queued| *queued != id);
        if self.in_progress() < self.limits(env).0
            && let Some(dial) = self.queued.pop_front()
        {
            self.set_timer(env, Duration::ZERO, LinkTimer::StartDial { dial });
        }
        Some(dial)
    }

    fn fail(&mut self, env: &mut Env, id: u64) -> Option<Input> {
        let dial = self.remove(env, id)?;
        env.recorder.count().dials_failed += 1;
        Some(match dial.goal {
            Goal::Peer(peer) => Input::DialFailed { peer: peer.key() },
            Goal::Join(_) => Input::JoinFailed {
                address: dial.addresses[0],
            },
        })
    }
}
