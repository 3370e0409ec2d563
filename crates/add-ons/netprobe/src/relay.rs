//! The agent's UDP relay, by which a probe reaches the leader when its node forwards no pod traffic.
//!
//! QUIC stays end to end, so the relay can neither read nor forge a report. It sends only to the
//! aggregators' pod-network port, and only the leader listens there.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_process::Clock;
use swimlet_protocol::{Moment, RateLimiter};
use tokio::net::UdpSocket;
use tracing::warn;

use crate::udp::receive_any;

/// A probe uses one session, and one more while it enrols. The least recently used one is replaced.
const SESSIONS_MAX: usize = 8;
/// At most 100 packets per second go to the aggregators.
const PACKET_INTERVAL: Duration = Duration::from_millis(10);
const PACKET_BURST: u32 = 200;
/// The transport's packets are smaller.
const PACKET_BYTES_MAX: usize = 1_500;
/// For this long after an answer, packets go only to the aggregator that sent it.
const LEADER_KNOWN_FOR: Duration = Duration::from_secs(2);
/// How long the list of aggregators is reused.
const AGGREGATORS_KNOWN_FOR: Duration = Duration::from_secs(10);
/// The shortest time between two warnings about dropped packets.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A bound relay.
pub struct Relay {
    socket: UdpSocket,
    /// The most recently used comes first.
    sessions: VecDeque<Session>,
    aggregators: Vec<SocketAddr>,
    listed: Option<Moment>,
    leader: Option<(SocketAddr, Moment)>,
    limiter: RateLimiter,
    warnings: RateLimiter,
    dropped: u64,
    clock: Clock,
}

/// One client, and the socket that stands for it towards the aggregators.
struct Session {
    client: SocketAddr,
    upstream: UdpSocket,
}

impl Relay {
    /// Binds the relay's port.
    ///
    /// # Errors
    /// If the port is in use.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            socket: UdpSocket::bind(address).await?,
            sessions: VecDeque::new(),
            aggregators: Vec::new(),
            listed: None,
            leader: None,
            limiter: RateLimiter::new(PACKET_INTERVAL, PACKET_BURST),
            warnings: RateLimiter::new(WARNING_INTERVAL, 1),
            dropped: 0,
            clock: Clock::start(),
        })
    }

    /// Relays for ever. `aggregators` returns their current addresses, and is called only while
    /// there is traffic.
    pub async fn run<F>(mut self, aggregators: impl Fn() -> F)
    where
        F: Future<Output = Vec<SocketAddr>>,
    {
        let mut buffer = [0; PACKET_BYTES_MAX];
        loop {
            let upstream = self.sessions.iter().map(|session| &session.upstream);
            let sockets: Vec<_> = upstream.chain([&self.socket]).collect();
            let Ok((index, from, length)) = receive_any(&sockets, &mut buffer).await else {
                continue;
            };
            // A packet on a session's socket is an answer for its client.
            let client = self.sessions.get(index).map(|session| session.client);
            let (packet, now) = (&buffer[..length], self.clock.now());
            let is_sent = match client {
                Some(client) if self.aggregators.contains(&from) => {
                    self.leader = Some((from, now));
                    self.socket.send_to(packet, client).await.is_ok()
                }
                None if self.limiter.try_take(now, 1) => {
                    if self
                        .listed
                        .is_none_or(|at| now.since(at) > AGGREGATORS_KNOWN_FOR)
                    {
                        (self.aggregators, self.listed) = (aggregators().await, Some(now));
                    }
                    self.forward(from, packet, now).await.unwrap_or(false)
                }
                _ => false,
            };
            self.dropped += u64::from(!is_sent);
            if !is_sent && self.warnings.try_take(now, 1) {
                warn!(%from, total = self.dropped, "the pod-network relay dropped a packet");
            }
        }
    }

    /// Returns whether the packet went to any aggregator.
    async fn forward(
        &mut self,
        client: SocketAddr,
        packet: &[u8],
        now: Moment,
    ) -> io::Result<bool> {
        let known = self
            .sessions
            .iter()
            .position(|session| session.client == client);
        let session = match known.and_then(|index| self.sessions.remove(index)) {
            Some(session) => session,
            None => Session {
                client,
                upstream: UdpSocket::bind((self.socket.local_addr()?.ip(), 0)).await?,
            },
        };
        let leader = self
            .leader
            .filter(|(_, at)| now.since(*at) < LEADER_KNOWN_FOR);
        let mut is_sent = false;
        for to in &self.aggregators {
            if leader.is_none_or(|(leader, _)| leader == *to) {
                is_sent |= session.upstream.send_to(packet, to).await.is_ok();
            }
        }
        self.sessions.truncate(SESSIONS_MAX - 1);
        self.sessions.push_front(session);
        Ok(is_sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn socket() -> UdpSocket {
        UdpSocket::bind("127.0.0.1:0").await.unwrap()
    }

    async fn receive(socket: &UdpSocket) -> (u8, SocketAddr) {
        let mut byte = [0];
        let (_, from) = socket.recv_from(&mut byte).await.unwrap();
        (byte[0], from)
    }

    #[tokio::test]
    async fn only_aggregators_get_packets_and_only_their_answers_return() {
        let relay = Relay::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = relay.socket.local_addr().unwrap();
        let (follower, leader, stranger) = (socket().await, socket().await, socket().await);
        let aggregators = [&follower, &leader].map(|socket| socket.local_addr().unwrap());
        let clients = async {
            let (first, second) = (socket().await, socket().await);
            first.send_to(&[1], address).await.unwrap();
            second.send_to(&[2], address).await.unwrap();
            assert_eq!(receive(&follower).await.0, 1);
            let ((_, for_first), (_, for_second)) =
                (receive(&leader).await, receive(&leader).await);

            stranger.send_to(&[9], for_first).await.unwrap();
            leader.send_to(&[4], for_second).await.unwrap();
            leader.send_to(&[3], for_first).await.unwrap();
            assert_eq!(receive(&first).await, (3, address));
            assert_eq!(receive(&second).await, (4, address));
        };
        tokio::select! {
            () = relay.run(|| async { aggregators.to_vec() }) => unreachable!(),
            () = clients => {}
        }
    }
}
