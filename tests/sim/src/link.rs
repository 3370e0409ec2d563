//! QUIC as the members see it: dials with their round trips, idle timeouts, stateless resets after
//! a restart, datagrams, and streams with retransmission.
//!
//! Sizes are those of the codec, sampled by frame type, plus the QUIC, UDP and IP headers.

mod dials;
mod endpoint;
mod handshakes;
pub(crate) mod path;
mod streams;

use std::net::SocketAddr;

use swimlet_protocol::{Frame, SyncPart, SyncRequest, encoded_len};

use crate::env::Env;
use crate::packet::Packet;
use crate::record::MemberId;
use crate::trace::{FRAME_KINDS, frame_kind};
pub(crate) use endpoint::{Endpoint, Upcall};
use path::OVERHEAD;

/// One in this many frames of a type is measured; the others count as much as the last one.
const SAMPLE_EVERY: u64 = 16;

/// The QUIC endpoint of every member.
#[derive(Default)]
pub(crate) struct Links {
    endpoints: Vec<Endpoint>,
    /// For each frame type, the number sent and the last measured length.
    sizes: [(u64, usize); FRAME_KINDS],
    /// While a formed cluster is set up, the answer that every join gets without a handshake.
    instant_join: Option<Vec<SyncPart>>,
}

impl Links {
    pub(crate) fn add(&mut self, member: MemberId) {
        self.endpoints.push(Endpoint::new(member));
    }

    pub(crate) fn endpoint(&mut self, member: MemberId) -> &mut Endpoint {
        &mut self.endpoints[member.0 as usize]
    }

    /// Drops a member's connections without notifying its peers.
    pub(crate) fn reset(&mut self, member: MemberId) {
        *self.endpoint(member) = Endpoint::new(member);
    }

    pub(crate) fn count(&self, member: MemberId) -> usize {
        self.endpoints[member.0 as usize].link_count()
    }

    /// Sends a frame as a datagram. Without a link it is dropped.
    pub(crate) fn send_frame(&mut self, env: &mut Env, from: MemberId, to: MemberId, frame: Frame) {
        let Some(connection) = self.endpoint(from).connection(to) else {
            return;
        };
        let bytes = self.sampled_len(&frame) + OVERHEAD;
        env.recorder.count_sent(from, 1, bytes as u64);
        env.recorder.count().frames_sent += 1;
        env.recorder.count().frames.count(&frame);
        if let Some(delay) = env.net.duplicate_delay() {
            let frame = frame.clone();
            path::send_after(env, from, to, Packet::Frame { connection, frame }, delay);
        }
        path::send(env, from, to, Packet::Frame { connection, frame });
    }

    fn sampled_len(&mut self, frame: &Frame) -> usize {
        let (count, last) = &mut self.sizes[frame_kind(frame)];
        if count.is_multiple_of(SAMPLE_EVERY) {
            *last = encoded_len(frame);
        }
        *count += 1;
        *last
    }

    pub(crate) fn set_instant_join(&mut self, answer: Option<Vec<SyncPart>>) {
        self.instant_join = answer;
    }

    /// Joins the mesh through the seed at `address`.
    pub(crate) fn join(
        &mut self,
        env: &mut Env,
        member: MemberId,
        address: SocketAddr,
        request: SyncRequest,
    ) -> Option<Upcall> {
        if self.instant_join.is_none() {
            return self.endpoint(member).join(env, address, request);
        }
        let seed = env.listener(address)?;
        // Further seeds would give the same answer.
        if self.endpoint(member).has_joined_instantly() {
            return None;
        }
        let parts = self.instant_join.clone()?;
        self.connect_instantly(env, member, seed, address, parts)
    }

    /// Links a member that started with the full member table to a random seed.
    pub(crate) fn connect_to_a_seed(&mut self, env: &mut Env, member: MemberId) -> Option<Upcall> {
        let seeds = env.members.aggregators();
        let index = env.net.number() % seeds.len().max(1) as u64;
        let seed = *seeds.get(index as usize)?;
        let address = env.address_of(seed);
        self.connect_instantly(env, member, seed, address, Vec::new())
    }

    fn connect_instantly(
        &mut self,
        env: &mut Env,
        member: MemberId,
        seed: MemberId,
        address: SocketAddr,
        parts: Vec<SyncPart>,
    ) -> Option<Upcall> {
        let connection = env.scheduler.next_id();
        self.endpoint(seed)
            .accept_instantly(env, member, connection);
        let endpoint = self.endpoint(member);
        endpoint.join_instantly(env, seed, connection, address, parts)
    }
}
