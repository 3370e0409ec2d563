//! A socket that drops or delays packets, to simulate dead hosts, blocked processes and partitions.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use swimlet_protocol::lock;

use crate::socket::fill;

/// The limit on delayed packets per direction: one minute of an agent's traffic, or 5 MB. The
/// oldest are dropped first.
const DELAYED_MAX: usize = 4_096;

/// The faults that are injected into one socket.
#[derive(Debug, Default)]
pub(crate) struct Outage(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    drops_incoming: bool,
    drops_outgoing: bool,
    /// Packets from and to these hosts are dropped.
    blocked: BTreeSet<IpAddr>,
    /// Whether packets are delayed, in both directions.
    delaying: bool,
    outgoing: VecDeque<DelayedSend>,
    incoming: VecDeque<(RecvMeta, Vec<u8>)>,
    /// The task that reads the socket, to be woken on release.
    receiver: Option<Waker>,
}

#[derive(Debug)]
struct DelayedSend {
    socket: Arc<dyn AsyncUdpSocket>,
    header: Transmit<'static>,
    contents: Vec<u8>,
}

/// Applies an [`Outage`] to a socket that receives one datagram per buffer.
#[derive(Debug)]
pub(crate) struct OutageSocket {
    inner: Arc<dyn AsyncUdpSocket>,
    outage: Arc<Outage>,
}

impl Outage {
    /// Sets the directions in which all packets are dropped.
    pub(crate) fn set_dropping(&self, incoming: bool, outgoing: bool) {
        let mut state = lock(&self.0);
        (state.drops_incoming, state.drops_outgoing) = (incoming, outgoing);
    }

    /// Delays all packets until [`release`](Self::release).
    pub(crate) fn start_delaying(&self) {
        lock(&self.0).delaying = true;
    }

    /// Delivers the delayed packets.
    pub(crate) fn release(&self) {
        let mut state = lock(&self.0);
        state.delaying = false;
        for delayed in state.outgoing.drain(..) {
            // A full send buffer counts as packet loss.
            let _ = delayed.socket.try_send(&Transmit {
                contents: &delayed.contents,
                ..delayed.header
            });
        }
        if let Some(receiver) = state.receiver.take() {
            receiver.wake();
        }
    }

    /// Replaces the set of hosts whose packets are dropped.
    pub(crate) fn set_blocked(&self, hosts: BTreeSet<IpAddr>) {
        lock(&self.0).blocked = hosts;
    }

    pub(crate) fn is_blocked(&self, host: IpAddr) -> bool {
        lock(&self.0).blocked.contains(&host)
    }
}

impl State {
    /// Moves the received datagrams that may pass now to the front, and returns their number.
    fn filter(&mut self, bufs: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> usize {
        let mut passed = 0;
        for index in 0..metas.len() {
            let meta = metas[index];
            if self.drops_incoming || self.blocked.contains(&meta.addr.ip()) {
                continue;
            }
            let (earlier, rest) = bufs.split_at_mut(index);
            let datagram = &rest[0][..meta.len];
            if self.delaying {
                push_bounded(&mut self.incoming, (meta, datagram.to_vec()));
                continue;
            }
            if let Some(free) = earlier.get_mut(passed) {
                fill(free, &mut metas[passed], meta, datagram);
            }
            passed += 1;
        }
        passed
    }
}

impl OutageSocket {
    pub(crate) fn new(inner: Arc<dyn AsyncUdpSocket>, outage: Arc<Outage>) -> Self {
        Self { inner, outage }
    }
}

impl AsyncUdpSocket for OutageSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let mut state = lock(&self.outage.0);
        if state.drops_outgoing || state.blocked.contains(&transmit.destination.ip()) {
            return Ok(());
        }
        if !state.delaying {
            drop(state);
            return self.inner.try_send(transmit);
        }
        let delayed = DelayedSend {
            socket: self.inner.clone(),
            header: Transmit {
                destination: transmit.destination,
                ecn: transmit.ecn,
                contents: &[],
                segment_size: transmit.segment_size,
                src_ip: transmit.src_ip,
            },
            contents: transmit.contents.to_vec(),
        };
        push_bounded(&mut state.outgoing, delayed);
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut state = lock(&self.outage.0);
        if state.delaying {
            state.receiver = Some(cx.waker().clone());
        } else if let Some((meta, datagram)) = state.incoming.pop_front() {
            fill(&mut bufs[0], &mut metas[0], meta, &datagram);
            return Poll::Ready(Ok(1));
        }
        loop {
            let received = ready!(self.inner.poll_recv(cx, bufs, metas))?;
            let passed = state.filter(bufs, &mut metas[..received]);
            if passed > 0 {
                return Poll::Ready(Ok(passed));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, packet: T) {
    if queue.len() >= DELAYED_MAX {
        queue.pop_front();
    }
    queue.push_back(packet);
}
