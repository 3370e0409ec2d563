//! A loopback listener for simulating outages. It can close all connections at once, and keeps its port
//! reserved while it is down.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Connections that wait to be accepted; as many as the kernel allows by default.
const BACKLOG: u32 = 4_096;

/// A child process closes its inherited copy of a socket within microseconds, or seconds on a busy machine.
const COPIES_CLOSED_WITHIN: Duration = Duration::from_secs(10);

/// Binds `address` without listening: connections are refused, and no other socket can take it.
///
/// Without the reservation, the kernel could assign the port to an outgoing connection before the server listens again.
pub(crate) fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // This allows the bind while earlier connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Reserves the address of a socket that this process has just closed.
///
/// A program that this process is starting has copies of our sockets until its `exec` closes them, and
/// `Command::spawn` may return a little before: the port is in use for that moment.
pub(crate) async fn reserve_again(address: SocketAddr) -> io::Result<TcpSocket> {
    let given_up = Instant::now() + COPIES_CLOSED_WITHIN;
    loop {
        match reserve(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < given_up => {
                sleep(Duration::from_millis(10)).await;
            }
            reserved => return reserved,
        }
    }
}

/// Begins to listen on a reserved address.
pub(crate) fn listen(socket: TcpSocket) -> io::Result<TcpListener> {
    socket.listen(BACKLOG)
}

/// A listener with two cancellation tokens: one resets all its connections, and the other makes them hang.
pub(crate) struct SeverableListener {
    pub(crate) listener: TcpListener,
    pub(crate) severed: CancellationToken,
    pub(crate) swallowed: CancellationToken,
}

impl Listener for SeverableListener {
    type Io = Severable;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        // axum's own accept waits out errors such as a lack of file descriptors.
        let (stream, peer) = Listener::accept(&mut self.listener).await;
        // A small answer must not wait for the acknowledgement of the one before.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY");
        }
        let ended = Box::pin(self.severed.clone().cancelled_owned());
        (
            Severable {
                stream,
                severed: self.severed.clone(),
                swallowed: self.swallowed.clone(),
                ended,
            },
            peer,
        )
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A connection that fails as soon as its token is cancelled, whoever waits on it.
pub(crate) struct Severable {
    stream: TcpStream,
    severed: CancellationToken,
    swallowed: CancellationToken,
    ended: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Severable {
    /// Returns `Ready` if the connection works or was reset. A blackholed connection stays `Pending` until it is reset,
    /// whatever wakes it earlier.
    fn check(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.severed.is_cancelled() || self.ended.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if self.swallowed.is_cancelled() {
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Severable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.check(cx))?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Severable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.check(cx))?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.check(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

    use super::*;

    /// Guards the outage of scenario 23 while child processes are starting.
    #[tokio::test]
    async fn a_port_is_had_again_once_the_last_copy_of_its_socket_is_closed() {
        let copy = listen(reserve("127.0.0.1:0".parse().unwrap()).unwrap()).unwrap();
        let address = copy.local_addr().unwrap();
        let error = reserve(address).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);

        let close = async {
            sleep(Duration::from_millis(50)).await;
            drop(copy);
        };
        let (reserved, ()) = tokio::join!(reserve_again(address), close);
        assert_eq!(reserved.unwrap().local_addr().unwrap(), address);
    }
}
