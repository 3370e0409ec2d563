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

/// The copies of a socket in programs that start are closed within microseconds, or seconds on a busy machine.
const COPIES_CLOSED_WITHIN: Duration = Duration::from_secs(10);

/// Takes `address` without listening: connections to it are refused, and nobody else gets it.
///
/// Loopback ports are also handed out as ephemeral ports of outgoing connections, so a port that was only remembered
/// could be gone at the return.
pub(crate) fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // Connections of before in TIME_WAIT do not hinder a bind with it.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Takes the address of a socket of ours that has just been closed.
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

/// A listener whose connections all die with a token, or fall silent with another.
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
    /// Ready if the connection works. One that is swallowed waits for its end alone: what wakes it before finds
    /// nothing to do.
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

    /// Guards the outage of scenario 23 beside programs that are being started.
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
