//! Receiving from several UDP sockets at once.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;

use tokio::io::ReadBuf;
use tokio::net::UdpSocket;

/// Waits for a packet, and returns the index of its socket, its sender and its length. Earlier
/// sockets go first. Cancel safe.
pub(crate) async fn receive_any(
    sockets: &[&UdpSocket],
    buffer: &mut [u8],
) -> io::Result<(usize, SocketAddr, usize)> {
    poll_fn(|context| {
        for (index, socket) in sockets.iter().enumerate() {
            let mut packet = ReadBuf::new(buffer);
            if let Poll::Ready(from) = socket.poll_recv_from(context, &mut packet) {
                return Poll::Ready(from.map(|from| (index, from, packet.filled().len())));
            }
        }
        Poll::Pending
    })
    .await
}
