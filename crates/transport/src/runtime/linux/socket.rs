//! A UDP socket that wakes nobody when a packet has left it.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::watch;

/// A socket that tells when it can be read.
///
/// Tokio's own tells that it can be written to as well, after each packet that has left it.
#[derive(Debug)]
pub(super) struct Socket {
    io: AsyncFd<UdpSocket>,
    state: UdpSocketState,
    /// Whether it had no room for a packet when it was last sent one.
    full: AtomicBool,
}

/// Waits until a full socket has room again, which is seldom.
#[derive(Debug)]
struct Room {
    socket: Arc<Socket>,
    /// A second descriptor of the socket, while it is waited for.
    waiting: Option<AsyncFd<UdpSocket>>,
}

impl Socket {
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            state: UdpSocketState::new((&socket).into())?,
            io: watch(socket, Interest::READABLE)?,
            full: AtomicBool::new(false),
        })
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Room {
            socket: self,
            waiting: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let sent = self.state.send(self.io.get_ref().into(), transmit);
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
            if let Ok(received) = received {
                if received.as_ref().is_ok_and(|&count| count < bufs.len()) {
                    // It had no more, and will tell when it has: to ask again would be in vain.
                    ready.clear_ready();
                }
                return Poll::Ready(received);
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

impl UdpPoller for Room {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.socket.full.load(Ordering::Acquire) {
            return Poll::Ready(Ok(()));
        }
        let waiting = match self.waiting.take() {
            Some(waiting) => waiting,
            None => {
                let socket = self.socket.io.get_ref().try_clone()?;
                watch(socket, Interest::WRITABLE)?
            }
        };
        let room = waiting.poll_write_ready(cx).map_ok(|_| ());
        if room.is_pending() {
            self.waiting = Some(waiting);
        } else {
            self.socket.full.store(false, Ordering::Release);
        }
        room
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::os::unix::net::UnixDatagram;

    use super::*;

    /// Guards links of a member whose socket was full: they go on as soon as it has room.
    #[tokio::test]
    async fn who_waits_for_room_is_woken_when_there_is_some() {
        // A UDP socket on loopback is never full: what it sends is received or lost at once. A pair of
        // local sockets has the same descriptors, and is full until the other end reads.
        let (full, reader) = UnixDatagram::pair().expect("a pair of sockets");
        full.set_nonblocking(true).expect("non-blocking");
        while full.send(&[0; 1_200]).is_ok() {}
        let full = UdpSocket::from(std::os::fd::OwnedFd::from(full));
        let mut room = Room {
            socket: Arc::new(Socket {
                state: UdpSocketState::new(
                    (&UdpSocket::bind("127.0.0.1:0").expect("bound")).into(),
                )
                .expect("a state"),
                io: watch(full, Interest::READABLE).expect("watched"),
                full: AtomicBool::new(true),
            }),
            waiting: None,
        };
        let pending = poll_fn(|cx| Poll::Ready(Pin::new(&mut room).poll_writable(cx).is_pending()));
        assert!(pending.await, "it is full");
        let reads = std::thread::spawn(move || {
            let mut packet = [0; 1_200];
            reader.set_nonblocking(true).expect("non-blocking");
            while reader.recv(&mut packet).is_ok() {}
            reader
        });
        poll_fn(|cx| Pin::new(&mut room).poll_writable(cx))
            .await
            .expect("it has room");
        assert!(room.waiting.is_none(), "nobody waits any more");
        drop(reads.join());
    }
}
