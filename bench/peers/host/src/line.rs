//! A member's socket, with fault injection.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use tokio::sync::watch;

use crate::Cluster;
use crate::protocol::{News, Order, Teller};

/// memberlist's default port, used for every library.
const PORT: u16 = 7946;
/// The queue limit per direction while a member is held: one minute of the busiest member's packets. The oldest are
/// dropped first.
const HELD_MAX: usize = 4_096;

/// The simulated links of all members, with their fault switches and traffic counters.
#[derive(Debug)]
pub struct Lines {
    network: u8,
    switches: Vec<watch::Sender<Passes>>,
    datagrams: AtomicU64,
    bytes: AtomicU64,
}

/// The packets that a member's link lets through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Passes {
    All,
    /// Incoming packets are dropped.
    Outgoing,
    /// The member is held: packets in both directions are queued and delivered later.
    Later,
    /// The member is dead. Its socket stays open, because the kernel would answer for a closed port.
    Nothing,
}

/// The socket that sends and receives a member's packets.
pub trait Socket: Send {
    /// An outgoing packet with its destination.
    type Outgoing: Send;
    /// An incoming packet with its source.
    type Incoming: Send;

    /// Sends a packet and returns its size in bytes.
    fn send(
        &mut self,
        packet: Self::Outgoing,
    ) -> impl Future<Output = anyhow::Result<usize>> + Send;

    /// Receives the next packet. Cancel safe: dropping the future loses no packet.
    fn receive(&mut self) -> impl Future<Output = anyhow::Result<Self::Incoming>> + Send;
}

/// A member's socket behind a switch that can drop or delay its packets.
#[derive(Debug)]
pub struct Line<S: Socket> {
    socket: S,
    all: Arc<Lines>,
    passes: watch::Receiver<Passes>,
    unsent: VecDeque<S::Outgoing>,
    unheard: VecDeque<S::Incoming>,
}

impl Lines {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let switch = || watch::Sender::new(Passes::All);
        Self {
            network: cluster.network,
            switches: std::iter::repeat_with(switch)
                .take(cluster.members)
                .collect(),
            datagrams: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    /// Returns the socket address of `member`. Each member has its own loopback address.
    #[must_use]
    pub fn address(&self, member: usize) -> SocketAddr {
        let [high, low] = u16::try_from(member + 1).unwrap_or(u16::MAX).to_be_bytes();
        SocketAddr::from(([127, self.network, high, low], PORT))
    }

    /// Wraps a member's socket in its fault switch.
    ///
    /// # Errors
    /// If there is no such member.
    pub fn line<S: Socket>(self: &Arc<Self>, member: usize, socket: S) -> anyhow::Result<Line<S>> {
        let switch = self.switches.get(member).context("no such member")?;
        Ok(Line {
            socket,
            all: self.clone(),
            passes: switch.subscribe(),
            unsent: VecDeque::new(),
            unheard: VecDeque::new(),
        })
    }

    /// Runs a command from the harness, and reports the result.
    pub(crate) fn obey(&self, order: Order, teller: Teller) {
        let (member, passes) = match order {
            Order::Kill(member) => (member, Passes::Nothing),
            Order::Deafen(member) => (member, Passes::Outgoing),
            Order::Hold(member) => (member, Passes::Later),
            Order::Heal(member) => (member, Passes::All),
            Order::Sent => {
                return teller.tell(News::Sent {
                    datagrams: self.datagrams.load(Ordering::Relaxed),
                    bytes: self.bytes.load(Ordering::Relaxed),
                });
            }
        };
        if let Some(switch) = self.switches.get(member) {
            switch.send_replace(passes);
        }
        teller.did();
    }
}

impl<S: Socket> Line<S> {
    /// Sends a packet, and returns the number of bytes sent: 0 if the member is held or dead.
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn send(&mut self, packet: S::Outgoing) -> anyhow::Result<usize> {
        let passes = *self.passes.borrow();
        match passes {
            Passes::All | Passes::Outgoing => return self.pass(packet).await,
            Passes::Later => keep(&mut self.unsent, packet),
            Passes::Nothing => {}
        }
        Ok(0)
    }

    /// Returns the next packet that reaches the member. Dropping the future loses no incoming packet.
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn receive(&mut self) -> anyhow::Result<S::Incoming> {
        loop {
            let passes = *self.passes.borrow_and_update();
            if passes == Passes::All {
                while let Some(packet) = self.unsent.pop_front() {
                    self.pass(packet).await?;
                }
                if let Some(packet) = self.unheard.pop_front() {
                    return Ok(packet);
                }
            }
            let packet = tokio::select! {
                _ = self.passes.changed() => continue,
                received = self.socket.receive() => received?,
            };
            match passes {
                Passes::All => return Ok(packet),
                Passes::Later => keep(&mut self.unheard, packet),
                Passes::Outgoing | Passes::Nothing => {}
            }
        }
    }

    async fn pass(&mut self, packet: S::Outgoing) -> anyhow::Result<usize> {
        let bytes = self.socket.send(packet).await?;
        self.all.datagrams.fetch_add(1, Ordering::Relaxed);
        self.all.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(bytes)
    }
}

/// Queues a packet, and drops the oldest one if the queue is full.
fn keep<P>(waiting: &mut VecDeque<P>, packet: P) {
    if waiting.len() >= HELD_MAX {
        waiting.pop_front();
    }
    waiting.push_back(packet);
}
