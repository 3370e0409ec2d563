//! One member's QUIC endpoint.

use std::net::SocketAddr;
use std::time::Duration;
use std::vec::IntoIter;

use swimlet_mesh::Input;
use swimlet_protocol::{Few, Frame, Identity, MemberKey, Moment, SyncPart, SyncRequest};

use super::dials::{Accepted, Dials, Goal};
use super::handshakes::{ANSWER_WITHIN, Admission, Handshakes};
use super::path::{self, ACK_BYTES};
use super::streams::Streams;
use crate::env::Env;
use crate::event::{LinkTimer, ProcessEvent};
use crate::packet::{Connections, Packet};
use crate::record::MemberId;
use crate::trace::frame_fingerprint;

/// The transport's idle timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest time between two checks for idle links.
const IDLE_CHECK: Duration = Duration::from_secs(5);
/// The datagrams and bytes that a server sends in a handshake with mutual TLS, as measured.
const SERVER_HANDSHAKE: (u64, u64) = (2, 1_700);

/// The links, handshakes and streams of one process.
pub(crate) struct Endpoint {
    me: MemberId,
    links: Few<MemberId, Link>,
    dials: Dials,
    handshakes: Handshakes,
    streams: Streams,
    joined_instantly: bool,
}

struct Link {
    connections: Connections,
    last_received: Moment,
}

/// An input for the mesh.
///
/// The mesh reacts to each input before the endpoint goes on, and its reaction may use the endpoint.
/// So the caller handles `input` completely, and then passes `rest` to [`Endpoint::resume`].
pub(crate) struct Upcall {
    pub(crate) input: Input,
    pub(crate) rest: Option<Continuation>,
}

/// The work that an endpoint has left after an [`Upcall`].
pub(crate) struct Continuation(Box<Rest>);

enum Rest {
    /// Read the packet that completed a handshake.
    Read(MemberId, Packet),
    /// Send the request of a join over the new connection.
    Join {
        to: MemberId,
        connection: u64,
        request: Box<SyncRequest>,
        seed: SocketAddr,
    },
    /// Deliver the remaining parts of a sync response.
    Deliver(MemberKey, IntoIter<SyncPart>),
    /// Drop the remaining idle links, and schedule the next check.
    DropIdle(IntoIter<(MemberId, Connections)>),
}

impl From<Input> for Upcall {
    fn from(input: Input) -> Self {
        Self { input, rest: None }
    }
}

// Calls from the mesh and the process.
impl Endpoint {
    pub(super) fn new(me: MemberId) -> Self {
        Self {
            me,
            links: Few::default(),
            dials: Dials::new(me),
            handshakes: Handshakes::default(),
            streams: Streams::new(me),
            joined_instantly: false,
        }
    }

    /// Starts the periodic check for idle links, at a random phase.
    pub(crate) fn start(&self, env: &mut Env) {
        let phase = env.net.random(IDLE_CHECK);
        env.set_timer(self.me, phase, ProcessEvent::Link(LinkTimer::Idle));
    }

    pub(super) fn link_count(&self) -> usize {
        self.links.len()
    }

    pub(super) fn connection(&self, peer: MemberId) -> Option<u64> {
        Some(self.links.get(&peer)?.connections.newest())
    }

    /// Dials a peer, unless it is linked or being dialled.
    pub(crate) fn dial(
        &mut self,
        env: &mut Env,
        peer: Identity,
        addresses: Vec<SocketAddr>,
    ) -> Option<Upcall> {
        let member = env.members.find(peer.key());
        if member.is_some_and(|member| self.links.contains_key(&member)) {
            return None;
        }
        Some(self.dials.start(env, Goal::Peer(peer), addresses)?.into())
    }

    pub(super) fn join(
        &mut self,
        env: &mut Env,
        seed: SocketAddr,
        request: SyncRequest,
    ) -> Option<Upcall> {
        let goal = Goal::Join(Box::new(request));
        Some(self.dials.start(env, goal, vec![seed])?.into())
    }

    pub(super) fn has_joined_instantly(&self) -> bool {
        self.joined_instantly
    }

    /// Links to a seed without a handshake, and delivers `parts` as its answer to the join.
    pub(super) fn join_instantly(
        &mut self,
        env: &mut Env,
        seed: MemberId,
        connection: u64,
        address: SocketAddr,
        parts: Vec<SyncPart>,
    ) -> Option<Upcall> {
        self.joined_instantly = true;
        let up = self.establish(env, seed, connection, address);
        let answer = Rest::Deliver(env.members.key(seed), parts.into_iter());
        self.then(env, up, answer)
    }

    /// The seed's side of [`Self::join_instantly`]. The client's first packet completes it.
    pub(super) fn accept_instantly(&mut self, env: &Env, client: MemberId, connection: u64) {
        let source = env.address_of(client);
        self.handshakes.insert(env.now(), connection, source);
    }

    /// Sends a sync request to a peer, if it is linked.
    pub(crate) fn sync(&mut self, env: &mut Env, to: MemberId, request: SyncRequest) {
        if let Some(connection) = self.connection(to) {
            let request = Box::new(request);
            self.streams.open(env, to, connection, request, None);
        }
    }

    pub(crate) fn respond(&mut self, env: &mut Env, token: u64, parts: Vec<SyncPart>) {
        self.streams.respond(env, token, parts);
    }

    /// Closes the link to a peer. The close packet arrives `delay` later.
    pub(crate) fn close(&mut self, env: &mut Env, peer: MemberId, delay: Duration) {
        if let Some(Link { connections, .. }) = self.links.remove(&peer) {
            env.recorder.count_sent(self.me, 1, ACK_BYTES as u64);
            path::send_after(env, self.me, peer, Packet::Close { connections }, delay);
        }
    }

    pub(crate) fn close_all(&mut self, env: &mut Env, delay: Duration) {
        let peers: Vec<MemberId> = self.links.keys().copied().collect();
        for peer in peers {
            self.close(env, peer, delay);
        }
    }
}

// Packets and timers.
impl Endpoint {
    pub(crate) fn receive(&mut self, env: &mut Env, from: MemberId, it: Packet) -> Option<Upcall> {
        env.note_answer(env.members.host(from), self.me);
        let (Packet::Frame { connection, .. }
        | Packet::SyncRequest { connection, .. }
        | Packet::Finished { connection }) = it
        else {
            return self.read(env, from, it);
        };
        if let Some(link) = self.links.get_mut(&from)
            && link.connections.contains(connection)
        {
            link.last_received = env.now();
            return self.read(env, from, it);
        }
        // Any packet of a connection shows the server that the handshake is complete.
        if let Some(source) = self.handshakes.complete(env.now(), connection) {
            let up = self.establish(env, from, connection, source);
            return self.then(env, up, Rest::Read(from, it));
        }
        if !matches!(it, Packet::Finished { .. }) {
            path::send(env, self.me, from, Packet::Reset { connection });
        }
        None
    }

    /// Reads a packet whose connection, if it needs one, is established.
    fn read(&mut self, env: &mut Env, from: MemberId, packet: Packet) -> Option<Upcall> {
        let input = match packet {
            Packet::Frame { frame, .. } => {
                env.recorder.trace().word(frame_fingerprint(&frame));
                // The answer to a probe carries the acknowledgement.
                if !matches!(frame, Frame::Probe(_)) {
                    env.recorder.count_sent(self.me, 1, ACK_BYTES as u64);
                }
                let from = env.members.key(from);
                Input::Frame { from, frame }
            }
            Packet::Initial {
                connection,
                dial,
                source,
                validated,
            } => {
                self.answer_initial(env, from, (connection, dial), source, validated);
                return None;
            }
            Packet::Retry { connection, dial } => {
                self.dials.send_initial(env, dial, connection, true);
                return None;
            }
            Packet::Accept { connection, dial } => {
                return self.accepted(env, from, dial, connection);
            }
            Packet::Finished { .. } => return None,
            Packet::Close { connections } => self.forget(env, from, connections)?,
            Packet::Reset { connection } => self.forget(env, from, Connections::of(connection))?,
            Packet::SyncRequest {
                stream, request, ..
            } => self.streams.accept(env, from, stream, *request),
            Packet::SyncResponse { stream, parts } => {
                if !self.streams.finish(stream) {
                    return None;
                }
                let from = env.members.key(from);
                return self.run(env, Rest::Deliver(from, parts.into_iter()));
            }
        };
        Some(input.into())
    }

    pub(crate) fn handle_timer(&mut self, env: &mut Env, timer: LinkTimer) -> Option<Upcall> {
        let failed = match timer {
            LinkTimer::Idle => return self.drop_idle(env),
            LinkTimer::Initial {
                dial,
                connection,
                attempt,
            } => {
                self.dials
                    .send_initial_reliably(env, dial, connection, attempt);
                None
            }
            LinkTimer::DialTimeout { dial, connection } => {
                self.dials.time_out(env, dial, connection)
            }
            LinkTimer::StartDial { dial } => self.dials.try_next_address(env, dial),
            LinkTimer::Accept {
                connection,
                answer_by,
                ..
            } if env.now() > answer_by => {
                self.handshakes.abandon(connection);
                None
            }
            LinkTimer::Accept {
                to,
                connection,
                dial,
                ..
            } => {
                let (datagrams, bytes) = SERVER_HANDSHAKE;
                env.recorder.count_sent(self.me, datagrams, bytes);
                path::send(env, self.me, to, Packet::Accept { connection, dial });
                None
            }
            LinkTimer::Transmit {
                to,
                packet,
                attempt,
            } => {
                path::send_reliably(env, self.me, to, *packet, attempt);
                None
            }
            LinkTimer::SyncTimeout { stream } => self.streams.time_out(stream),
        };
        failed.map(Upcall::from)
    }

    /// Goes on after the mesh has handled the input of an [`Upcall`].
    pub(crate) fn resume(&mut self, env: &mut Env, rest: Continuation) -> Option<Upcall> {
        self.run(env, *rest.0)
    }

    /// Does `rest` after the mesh has handled `input`, or at once if there is none.
    fn then(&mut self, env: &mut Env, input: Option<Input>, rest: Rest) -> Option<Upcall> {
        let Some(input) = input else {
            return self.run(env, rest);
        };
        let rest = Some(Continuation(Box::new(rest)));
        Some(Upcall { input, rest })
    }

    fn run(&mut self, env: &mut Env, rest: Rest) -> Option<Upcall> {
        match rest {
            Rest::Read(from, packet) => self.read(env, from, packet),
            Rest::Join {
                to,
                connection,
                request,
                seed,
            } => {
                self.streams.open(env, to, connection, request, Some(seed));
                None
            }
            Rest::Deliver(from, mut parts) => {
                let part = parts.next()?;
                let answered = Input::SyncAnswered { from, part };
                self.then(env, Some(answered), Rest::Deliver(from, parts))
            }
            Rest::DropIdle(mut idle) => {
                let Some((peer, connections)) = idle.next() else {
                    self.schedule_idle_check(env);
                    return None;
                };
                let down = self.forget(env, peer, connections);
                self.then(env, down, Rest::DropIdle(idle))
            }
        }
    }

    fn answer_initial(
        &mut self,
        env: &mut Env,
        to: MemberId,
        (connection, dial): (u64, u64),
        source: SocketAddr,
        validated: bool,
    ) {
        let has_it = |link: &Link| link.connections.contains(connection);
        if self.handshakes.contains(connection) || self.links.get(&to).is_some_and(has_it) {
            // The first answer was lost.
            path::send(env, self.me, to, Packet::Accept { connection, dial });
            return;
        }
        let now = env.now();
        match self.handshakes.admit(now, connection, source, validated) {
            Admission::Ignore => {}
            Admission::Retry => {
                path::send(env, self.me, to, Packet::Retry { connection, dial });
            }
            Admission::AcceptAfter(delay) => {
                let accept = LinkTimer::Accept {
                    to,
                    connection,
                    dial,
                    answer_by: now + ANSWER_WITHIN,
                };
                env.set_timer(self.me, delay, ProcessEvent::Link(accept));
            }
        }
    }

    fn accepted(
        &mut self,
        env: &mut Env,
        server: MemberId,
        dial: u64,
        connection: u64,
    ) -> Option<Upcall> {
        let (goal, address) = match self.dials.accepted(env, server, dial, connection) {
            Accepted::Established(goal, address) => (goal, address),
            Accepted::Ignored => return None,
            Accepted::Failed(input) => return Some(input.into()),
        };
        let up = self.establish(env, server, connection, address);
        let Goal::Join(request) = goal else {
            return up.map(Upcall::from);
        };
        let join = Rest::Join {
            to: server,
            connection,
            request,
            seed: address,
        };
        self.then(env, up, join)
    }

    /// Adds a connection. Returns [`Input::LinkUp`] if it is the first one to this peer.
    fn establish(
        &mut self,
        env: &Env,
        peer: MemberId,
        connection: u64,
        address: SocketAddr,
    ) -> Option<Input> {
        let is_first = !self.links.contains_key(&peer);
        let link = self.links.get_or_insert_with(peer, || Link {
            connections: Connections::default(),
            last_received: env.now(),
        });
        link.last_received = env.now();
        link.connections.add(connection);
        is_first.then(|| Input::LinkUp {
            peer: env.members.identity(peer).clone(),
            addresses_seen: address,
        })
    }

    /// Removes connections. Returns [`Input::LinkDown`] if they were the last ones to this peer.
    fn forget(&mut self, env: &Env, peer: MemberId, connections: Connections) -> Option<Input> {
        let link = self.links.get_mut(&peer)?;
        link.connections.remove(connections);
        if !link.connections.is_empty() {
            return None;
        }
        self.links.remove(&peer);
        let peer = env.members.key(peer);
        Some(Input::LinkDown { peer })
    }

    fn drop_idle(&mut self, env: &mut Env) -> Option<Upcall> {
        let now = env.now();
        self.handshakes.expire(now);
        let links = self.links.iter();
        let idle: Vec<(MemberId, Connections)> = links
            .filter(|(_, link)| now.since(link.last_received) >= IDLE_TIMEOUT)
            .map(|(peer, link)| (*peer, link.connections))
            .collect();
        self.run(env, Rest::DropIdle(idle.into_iter()))
    }

    /// Schedules the next check for when the quietest link can time out.
    fn schedule_idle_check(&self, env: &mut Env) {
        let now = env.now();
        let quietest = self.links.values().map(|link| link.last_received).min();
        let delay = (quietest.unwrap_or(now) + IDLE_TIMEOUT).since(now);
        let check = ProcessEvent::Link(LinkTimer::Idle);
        env.set_timer(self.me, delay.max(IDLE_CHECK), check);
    }
}
