//! The mesh's UDP socket on Linux. Unlike quinn's own, it reads ICMP errors.
//!
//! Once the kernel queues ICMP errors, each one also fails the socket's next send or receive, whichever
//! peer that is for. Both are therefore retried.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, Runtime, UdpPoller};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::icmp::{IcmpError, queue_errors};
use crate::icmp_senders::IcmpSenders;
use crate::tasks::stop_on_panic;

/// A retry fails only if another ICMP error arrives within microseconds, or if the send itself is at fault.
const SEND_RETRIES: usize = 3;

/// A socket that is not polled for writing: after one ICMP error, Tokio would always report it ready.
#[derive(Debug)]
struct Socket {
    io: AsyncFd<UdpSocket>,
    state: UdpSocketState,
    /// Whether the last send found the send buffer full.
    full: AtomicBool,
}

/// Waits until a full send buffer has room again. The buffer is rarely full.
#[derive(Debug)]
struct SendPoller {
    socket: Arc<Socket>,
    /// A duplicate of the socket's descriptor, registered for write readiness only while a sender
    /// waits.
    waiting: Option<AsyncFd<UdpSocket>>,
}

/// Registers a bound socket, and spawns the task that records its ICMP errors in `senders`.
pub(crate) fn register(
    runtime: &dyn Runtime,
    socket: UdpSocket,
    senders: Arc<IcmpSenders>,
    stop: &CancellationToken,
) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    let socket = Arc::new(Socket::new(socket)?);
    let reader = socket.clone().read_errors(senders);
    runtime.spawn(Box::pin(stop_on_panic("ICMP errors", stop.clone(), reader)));
    Ok(socket)
}

#[expect(
    deprecated,
    reason = "unsound for a type that may change its descriptor, which `UdpSocket` never does"
)]
fn async_fd(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, interest)
}

impl Socket {
    fn new(socket: UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        queue_errors(&socket, socket.local_addr()?)?;
        Ok(Self {
            state: UdpSocketState::new((&socket).into())?,
            io: async_fd(socket, Interest::READABLE | Interest::ERROR)?,
            full: AtomicBool::new(false),
        })
    }

    /// Records the senders of ICMP errors. The error queue must be drained, because it counts
    /// against the receive buffer.
    async fn read_errors(self: Arc<Self>, senders: Arc<IcmpSenders>) {
        while let Ok(mut ready) = self.io.ready(Interest::ERROR).await {
            match IcmpError::read(&self.io) {
                Ok(Some(error)) => senders.record(Instant::now().into_std(), error.sender),
                Ok(None) => {}
                Err(_) => ready.clear_ready(),
            }
            consume_budget().await;
        }
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(SendPoller {
            socket: self,
            waiting: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let socket = self.io.get_ref();
        if (0..SEND_RETRIES).any(|_| self.state.try_send(socket.into(), transmit).is_ok()) {
            return Ok(());
        }
        // The last attempt returns only `WouldBlock`, and treats other errors as packet loss.
        let sent = self.state.send(socket.into(), transmit);
        if matches!(&sent, Err(error) if error.kind() == io::ErrorKind::WouldBlock) {
            self.full.store(true, Ordering::Release);
        }
        sent
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut ready = ready!(self.io.poll_read_ready(cx))?;
            let received = ready.try_io(|io| self.state.recv(io.get_ref().into(), bufs, meta));
            // quinn would close the endpoint on an error. Tokio's task budget bounds this loop.
            if let Ok(Ok(count)) = received {
                if count < bufs.len() {
                    // The queue is empty, so save the system call that would confirm it.
                    ready.clear_ready();
                }
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

impl UdpPoller for SendPoller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.socket.full.load(Ordering::Acquire) {
            return Poll::Ready(Ok(()));
        }
        let waiting = match self.waiting.take() {
            Some(waiting) => waiting,
            None => {
                let socket = self.socket.io.get_ref().try_clone()?;
                async_fd(socket, Interest::WRITABLE)?
            }
        };
        let writable = waiting.poll_write_ready(cx).map_ok(|_| ());
        if writable.is_pending() {
            self.waiting = Some(waiting);
        } else {
            self.socket.full.store(false, Ordering::Release);
        }
        writable
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::os::unix::net::UnixDatagram;

    use super::*;

    /// One peer's closed port must not cause packet loss for healthy peers.
    #[tokio::test]
    async fn an_icmp_error_fails_neither_the_next_send_nor_the_next_receive() {
        let bind = || UdpSocket::bind("127.0.0.1:0").expect("a port");
        let (socket, peer) = (Socket::new(bind()).expect("a socket"), bind());
        let read_timeout = Some(std::time::Duration::from_secs(30));
        peer.set_read_timeout(read_timeout).expect("a timeout");
        // A socket that is connected elsewhere keeps its port, and the kernel rejects our packets.
        let (closed, healthy) = (bind(), peer.local_addr().expect("bound"));
        closed.connect(healthy).expect("connected");
        let closed = closed.local_addr().expect("bound");
        let send = |destination| {
            let transmit = Transmit {
                destination,
                ecn: None,
                contents: b"ping",
                segment_size: None,
                src_ip: None,
            };
            socket.try_send(&transmit).expect("sent");
        };
        let mut buffer = [0; 16];

        send(closed);
        drop(socket.io.ready(Interest::ERROR).await.expect("an error"));
        send(healthy);
        let (_, own) = peer.recv_from(&mut buffer).expect("the packet arrives");

        send(closed);
        peer.send_to(b"pong", own).expect("sent");
        let (mut bufs, mut meta) = ([IoSliceMut::new(&mut buffer)], [RecvMeta::default()]);
        let received = poll_fn(|cx| socket.poll_recv(cx, &mut bufs, &mut meta)).await;
        assert_eq!(received.expect("no error"), 1);
        assert_eq!(&buffer[..4], b"pong");
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a thread of a test")]
    async fn a_sender_is_woken_when_a_full_socket_has_room() {
        // A UDP send buffer on loopback never fills, because packets are delivered or dropped
        // immediately. A Unix datagram socket stays full until the other end reads, so it is used
        // instead.
        let (full, reader) = UnixDatagram::pair().expect("a pair of sockets");
        full.set_nonblocking(true).expect("non-blocking");
        while full.send(&[0; 1_200]).is_ok() {}
        let full = UdpSocket::from(std::os::fd::OwnedFd::from(full));
        let mut poller = SendPoller {
            socket: Arc::new(Socket {
                state: UdpSocketState::new(
                    (&UdpSocket::bind("127.0.0.1:0").expect("bound")).into(),
                )
                .expect("a state"),
                io: async_fd(full, Interest::READABLE).expect("registered"),
                full: AtomicBool::new(true),
            }),
            waiting: None,
        };
        let pending =
            poll_fn(|cx| Poll::Ready(Pin::new(&mut poller).poll_writable(cx).is_pending()));
        assert!(pending.await, "the send buffer is full");
        let reads = std::thread::spawn(move || {
            let mut packet = [0; 1_200];
            reader.set_nonblocking(true).expect("non-blocking");
            while reader.recv(&mut packet).is_ok() {}
            reader
        });
        poll_fn(|cx| Pin::new(&mut poller).poll_writable(cx))
            .await
            .expect("the socket becomes writable");
        assert!(
            poller.waiting.is_none(),
            "the duplicate descriptor is closed"
        );
        drop(reads.join());
    }
}
