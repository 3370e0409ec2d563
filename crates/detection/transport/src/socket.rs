//! The UDP socket beneath QUIC: keeps receive buffers small, drops garbage and counts traffic.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use swimlet_protocol::lock;

use crate::stats::Counters;

/// The largest UDP payload that a member sends. MTU discovery is off on both sides, so this is
/// QUIC's minimum (RFC 9000, §14).
pub(crate) const UDP_PAYLOAD_MAX: usize = 1_200;
/// The size of the smallest valid QUIC packet, a stateless reset (RFC 9000, §10.3).
const UDP_PAYLOAD_MIN: usize = 21;
/// The bit that every QUIC v1 packet has set (RFC 9000, §17.2 and §17.3); the
/// extension that would clear it (RFC 9287) is off.
const FIXED_BIT: u8 = 0x40;
/// The maximum size of a batch of datagrams that UDP generic receive offload (GRO) coalesces.
const GRO_BATCH_BYTES_MAX: usize = 65_536;

/// The number of GRO batches per system call. An unused buffer shows that the socket is drained.
const GRO_BATCHES_PER_RECV: usize = 2;

thread_local! {
    /// Receive buffers for GRO batches, shared by all sockets on this thread.
    static GRO_BUFFERS: RefCell<[Vec<u8>; GRO_BATCHES_PER_RECV]> =
        RefCell::new(std::array::from_fn(|_| vec![0; GRO_BATCH_BYTES_MAX]));
}

/// Wraps a socket so that quinn receives single datagrams of at most [`UDP_PAYLOAD_MAX`] bytes.
///
/// quinn sizes an endpoint's receive buffer by the socket's maximum segment count. With GRO that is
/// 64, which takes 2 MB or more. This socket reports one segment, receives GRO batches into
/// thread-local buffers, and returns their datagrams one by one. It must split them itself because
/// quinn's socket always enables GRO, and a coalesced batch would otherwise be truncated.
pub(crate) struct SegmentingSocket {
    inner: Arc<dyn AsyncUdpSocket>,
    counters: Arc<Counters>,
    /// Datagrams that did not fit in the caller's buffers. It holds at most 64 per batch (the
    /// kernel's `UDP_GRO_CNT_MAX`), because the socket is not read until this is empty.
    overflow: Mutex<VecDeque<(RecvMeta, Vec<u8>)>>,
}

impl SegmentingSocket {
    pub(crate) fn new(inner: Arc<dyn AsyncUdpSocket>, counters: Arc<Counters>) -> Self {
        Self {
            inner,
            counters,
            overflow: Mutex::default(),
        }
    }

    /// Whether the size and the fixed bit are valid for a member's packet. Counts the rejected
    /// ones.
    fn is_acceptable(&self, datagram: &[u8]) -> bool {
        if datagram.len() > UDP_PAYLOAD_MAX {
            self.counters.udp_oversized.inc();
            return false;
        }
        let fixed_bit = datagram.first().is_some_and(|first| first & FIXED_BIT != 0);
        if datagram.len() < UDP_PAYLOAD_MIN || !fixed_bit {
            self.counters.udp_garbage.inc();
            return false;
        }
        true
    }

    /// Splits a batch into `bufs`, and queues the rest in `overflow`. Returns the number of buffers
    /// filled.
    fn split(
        &self,
        batch: &[u8],
        from: &RecvMeta,
        overflow: &mut VecDeque<(RecvMeta, Vec<u8>)>,
        bufs: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> usize {
        let mut slots = bufs.iter_mut().zip(metas.iter_mut());
        let mut filled = 0;
        for datagram in batch.chunks(from.stride.max(1)) {
            if !self.is_acceptable(datagram) {
                continue;
            }
            let meta = RecvMeta {
                len: datagram.len(),
                stride: datagram.len(),
                ..*from
            };
            match slots.next() {
                Some((buf, slot)) => {
                    fill(buf, slot, meta, datagram);
                    filled += 1;
                }
                None => overflow.push_back((meta, datagram.to_vec())),
            }
        }
        filled
    }
}

impl AsyncUdpSocket for SegmentingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.inner.try_send(transmit)?;
        let bytes = transmit.contents.len();
        // With segmentation offload (GSO), one transmit holds several datagrams, all but the last
        // of equal size.
        let segment_size = transmit.segment_size.unwrap_or(bytes).max(1);
        self.counters
            .udp_sent
            .add(bytes.div_ceil(segment_size) as u64);
        self.counters.udp_sent_bytes.add(bytes as u64);
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut overflow = lock(&self.overflow);
        let mut filled = 0;
        for (buf, slot) in bufs.iter_mut().zip(metas.iter_mut()) {
            let Some((meta, datagram)) = overflow.pop_front() else {
                break;
            };
            fill(buf, slot, meta, &datagram);
            filled += 1;
        }
        if filled > 0 {
            return Poll::Ready(Ok(filled));
        }
        // quinn yields to all other tasks after about one call. With fewer datagrams in each, a process that is
        // short of CPU would leave signs of life in the socket while it verifies their senders.
        let capacity = bufs.len().min(metas.len());
        GRO_BUFFERS.with_borrow_mut(|batches| {
            while filled < capacity {
                let mut from = [RecvMeta::default(); GRO_BATCHES_PER_RECV];
                let mut slices = batches.each_mut().map(|batch| IoSliceMut::new(batch));
                let received = match self.inner.poll_recv(cx, &mut slices, &mut from) {
                    Poll::Ready(Ok(received)) => received,
                    _ if filled > 0 => break,
                    pending_or_failed => return pending_or_failed,
                };
                for (batch, from) in batches.iter().zip(&from).take(received) {
                    let batch = batch.get(..from.len).unwrap_or_default();
                    let (bufs, metas) = (&mut bufs[filled..], &mut metas[filled..]);
                    filled += self.split(batch, from, &mut overflow, bufs, metas);
                }
                if filled > 0 && received < GRO_BATCHES_PER_RECV {
                    break;
                }
            }
            Poll::Ready(Ok(filled))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}

impl fmt::Debug for SegmentingSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SegmentingSocket")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

/// Copies a datagram into a receive buffer. It is never truncated: it has at most
/// [`UDP_PAYLOAD_MAX`] bytes, and the endpoint's buffers are configured to be at least that large.
pub(crate) fn fill(buf: &mut IoSliceMut<'_>, slot: &mut RecvMeta, meta: RecvMeta, datagram: &[u8]) {
    let len = datagram.len().min(buf.len());
    if let (Some(to), Some(from)) = (buf.get_mut(..len), datagram.get(..len)) {
        to.copy_from_slice(from);
    }
    *slot = RecvMeta { len, ..meta };
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::future::poll_fn;
    use std::net::UdpSocket;

    use super::*;

    #[tokio::test]
    async fn one_call_fills_every_buffer_and_the_next_takes_the_rest() {
        let [sender, receiver] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let address = receiver.local_addr().unwrap();
        let inner = crate::udp::register(
            &quinn::TokioRuntime,
            receiver,
            Arc::default(),
            &Default::default(),
        )
        .unwrap();
        let socket = SegmentingSocket::new(inner, Arc::default());
        for number in 0..40 {
            let datagram = [FIXED_BIT | number; UDP_PAYLOAD_MIN];
            sender.send_to(&datagram, address).unwrap();
        }
        for expected in [0..32, 32..40] {
            let mut storage = [[0; UDP_PAYLOAD_MAX]; 32];
            let mut buffers = storage.each_mut().map(|buffer| IoSliceMut::new(buffer));
            let mut metas = [RecvMeta::default(); 32];
            let receive = poll_fn(|context| socket.poll_recv(context, &mut buffers, &mut metas));
            let count = receive.await.unwrap();
            let numbers = buffers[..count].iter().map(|buffer| buffer[0] & !FIXED_BIT);
            assert_eq!(Vec::from_iter(numbers), Vec::from_iter(expected));
        }
    }
}
