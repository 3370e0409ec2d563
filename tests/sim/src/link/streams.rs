//! The streams that carry syncs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_mesh::Input;
use swimlet_protocol::{SyncPart, SyncRequest, encoded_len};

use super::path::{self, ACK_BYTES, INITIAL_BYTES, OVERHEAD};
use crate::env::Env;
use crate::event::{LinkTimer, ProcessEvent};
use crate::packet::Packet;
use crate::record::MemberId;

const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The bytes that a stream sends per round trip.
const WINDOW: usize = 16 * 1_024;

/// The open streams of one endpoint.
pub(super) struct Streams {
    me: MemberId,
    /// Requests that wait for a response, by stream. A join has its seed's address.
    outgoing: BTreeMap<u64, Option<SocketAddr>>,
    /// The peer and stream of requests that the mesh has yet to answer, by token.
    incoming: BTreeMap<u64, (MemberId, u64)>,
}

impl Streams {
    pub(super) fn new(me: MemberId) -> Self {
        Self {
            me,
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
        }
    }

    /// Sends a sync request. `seed` is the dialled address if the request is a join.
    pub(super) fn open(
        &mut self,
        env: &mut Env,
        to: MemberId,
        connection: u64,
        request: Box<SyncRequest>,
        seed: Option<SocketAddr>,
    ) {
        let stream = env.scheduler.next_id();
        let bytes = encoded_len(&*request) + OVERHEAD;
        env.recorder.count_sent(self.me, 1, bytes as u64);
        env.recorder.count().streams += 1;
        self.outgoing.insert(stream, seed);
        let timeout = ProcessEvent::Link(LinkTimer::SyncTimeout { stream });
        env.set_timer(self.me, SYNC_TIMEOUT, timeout);
        let packet = Packet::SyncRequest {
            connection,
            stream,
            request,
        };
        path::send_reliably(env, self.me, to, packet, 0);
    }

    /// Ends a request. Returns whether it still waited for its response.
    pub(super) fn finish(&mut self, stream: u64) -> bool {
        self.outgoing.remove(&stream).is_some()
    }

    /// Abandons a request. The mesh is notified only if it was a join.
    pub(super) fn time_out(&mut self, stream: u64) -> Option<Input> {
        let address = self.outgoing.remove(&stream)??;
        Some(Input::JoinFailed { address })
    }

    pub(super) fn accept(
        &mut self,
        env: &mut Env,
        from: MemberId,
        stream: u64,
        request: SyncRequest,
    ) -> Input {
        let token = env.scheduler.next_id();
        self.incoming.insert(token, (from, stream));
        Input::SyncRequested {
            from: env.members.identity(from).clone(),
            token,
            request,
        }
    }

    /// Sends the mesh's response as one packet, after as many round trips as its size takes.
    pub(super) fn respond(&mut self, env: &mut Env, token: u64, parts: Vec<SyncPart>) {
        let Some((to, stream)) = self.incoming.remove(&token) else {
            return;
        };
        let members: usize = parts.iter().map(|part| part.members.len()).sum();
        let sampled = parts.iter().find_map(|part| part.members.first());
        let bytes = members * sampled.map_or(0, encoded_len) + parts.len().max(1) * OVERHEAD;
        let datagrams = bytes.div_ceil(INITIAL_BYTES);
        let total = bytes + datagrams * OVERHEAD;
        env.recorder
            .count_sent(self.me, datagrams as u64, total as u64);
        // Half of the datagrams are acknowledged (RFC 9000 §13.2.2).
        let acks = datagrams.div_ceil(2);
        env.recorder
            .count_sent(to, acks as u64, (acks * ACK_BYTES) as u64);
        let (here, there) = (env.members.host(self.me), env.members.host(to));
        let same_zone = env.hosts.zone(here) == env.hosts.zone(there);
        let round_trip = env.net.one_way_delay(here == there, same_zone) * 2;
        let rounds = u32::try_from(bytes / WINDOW).unwrap_or(u32::MAX);
        let response = LinkTimer::Transmit {
            to,
            packet: Box::new(Packet::SyncResponse { stream, parts }),
            attempt: 0,
        };
        env.set_timer(self.me, round_trip * rounds, ProcessEvent::Link(response));
    }
}
