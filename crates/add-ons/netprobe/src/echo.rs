//! A plain UDP echo. QUIC retransmits and keeps its packets small, so it shows neither loss nor an
//! MTU black hole.
//!
//! A request is the byte 1, an 8-byte nonce and any padding. Its reply is the byte 2 and the nonce,
//! so it is never larger than the request, and is never answered itself.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_process::Clock;
use swimlet_protocol::{Moment, RateLimiter};
use tokio::net::UdpSocket;

use crate::udp::receive_any;

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const HEADER_BYTES: usize = 9;
/// The largest IP packet.
const PACKET_BYTES_MAX: usize = 65_535;
/// At most 500 replies per second. A member normally gets a few requests in that time.
const REPLY_INTERVAL: Duration = Duration::from_millis(2);
const REPLY_BURST: u32 = 500;
/// How long one source port is used. A firewall keeps accepting an established flow, so a fixed port
/// would hide a new NetworkPolicy.
const SOURCE_PORT_LIFETIME: Duration = Duration::from_secs(5);

/// Sends requests, and answers those of others.
pub(crate) struct Echo {
    socket: UdpSocket,
    /// The sockets that send requests: the current one, and the previous one for late replies.
    sources: VecDeque<(UdpSocket, Moment)>,
    limiter: RateLimiter,
    clock: Clock,
    /// Malformed packets, and requests over the rate limit.
    pub(crate) dropped: u64,
}

impl Echo {
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            socket: UdpSocket::bind(address).await?,
            sources: VecDeque::new(),
            limiter: RateLimiter::new(REPLY_INTERVAL, REPLY_BURST),
            clock: Clock::start(),
            dropped: 0,
        })
    }

    /// Sends a request. One that cannot be sent counts as lost, as it would for any other pod.
    pub(crate) async fn request(&mut self, to: SocketAddr, nonce: u64, full_size: bool) {
        let mut packet = packet(REQUEST, nonce).to_vec();
        if full_size && let Ok(mtu) = self.path_mtu(to) {
            let headers = if to.is_ipv4() { 28 } else { 48 };
            let payload = mtu.min(PACKET_BYTES_MAX).saturating_sub(headers);
            packet.resize(payload.max(HEADER_BYTES), 0);
        }
        let _ = self.renew_source().await;
        let source = self
            .sources
            .front()
            .map_or(&self.socket, |(socket, _)| socket);
        let _ = source.try_send_to(&packet, to);
    }

    async fn renew_source(&mut self) -> io::Result<()> {
        let now = self.clock.now();
        let is_due = |(_, bound): &(_, Moment)| now.since(*bound) >= SOURCE_PORT_LIFETIME;
        if self.sources.front().is_none_or(is_due) {
            let socket = UdpSocket::bind((self.socket.local_addr()?.ip(), 0)).await?;
            socket.writable().await?;
            self.sources.truncate(1);
            self.sources.push_front((socket, now));
        }
        Ok(())
    }

    /// Answers requests until a reply arrives, and returns its nonce. Cancel safe.
    pub(crate) async fn reply(&mut self) -> u64 {
        loop {
            // The kernel discards the padding.
            let mut header = [0; HEADER_BYTES];
            let sockets: Vec<_> = self
                .sources
                .iter()
                .map(|(socket, _)| socket)
                .chain([&self.socket])
                .collect();
            let received = receive_any(&sockets, &mut header).await;
            let [kind, nonce @ ..] = header;
            let nonce = u64::from_be_bytes(nonce);
            match (received, kind) {
                (Ok((_, _, HEADER_BYTES)), REPLY) => return nonce,
                (Ok((_, from, HEADER_BYTES)), REQUEST)
                    if self.limiter.try_take(self.clock.now(), 1) =>
                {
                    let _ = self.socket.try_send_to(&packet(REPLY, nonce), from);
                }
                _ => self.dropped += 1,
            }
        }
    }

    /// Returns the MTU that the kernel uses towards `to`: that of the route, or a smaller one that
    /// path MTU discovery found.
    #[cfg(target_os = "linux")]
    fn path_mtu(&self, to: SocketAddr) -> io::Result<usize> {
        use rustix::net::sockopt::{ip_mtu, ipv6_mtu};
        let socket = std::net::UdpSocket::bind((self.socket.local_addr()?.ip(), 0))?;
        socket.connect(to)?;
        let mtu = match to {
            SocketAddr::V4(_) => ip_mtu(&socket)?,
            SocketAddr::V6(_) => ipv6_mtu(&socket)?,
        };
        usize::try_from(mtu).map_err(io::Error::other)
    }

    #[cfg(not(target_os = "linux"))]
    fn path_mtu(&self, _: SocketAddr) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

fn packet(kind: u8, nonce: u64) -> [u8; HEADER_BYTES] {
    let mut packet = [kind; HEADER_BYTES];
    packet[1..].copy_from_slice(&nonce.to_be_bytes());
    packet
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_are_padded_to_the_mtu_and_only_requests_are_answered() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut echo = Echo::bind(any).await.unwrap();
        let peer = UdpSocket::bind(any).await.unwrap();
        let service = echo.socket.local_addr().unwrap();
        let mut buffer = vec![0; PACKET_BYTES_MAX];

        for (full_size, bytes) in [(false, HEADER_BYTES), (true, PACKET_BYTES_MAX - 28)] {
            echo.request(peer.local_addr().unwrap(), 7, full_size).await;
            let (length, from) = peer.recv_from(&mut buffer).await.unwrap();
            assert_eq!(length, bytes);
            assert_ne!(from, service);
            assert_eq!(buffer[..HEADER_BYTES], [1, 0, 0, 0, 0, 0, 0, 0, 7]);
        }

        let padded = [&packet(REQUEST, 8)[..], &[0; 1_400]].concat();
        for sent in [&[REQUEST][..], &packet(3, 1), &padded, &packet(REPLY, 9)] {
            peer.send_to(sent, service).await.unwrap();
        }
        assert_eq!((echo.reply().await, echo.dropped), (9, 2));
        let length = peer.recv(&mut buffer).await.unwrap();
        assert_eq!(buffer[..length], packet(REPLY, 8));
    }
}
