//! Plain foca over UDP, with its recommended settings for a LAN of the given size.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use foca::{AccumulatingRuntime, Config, Foca, NoCustomBroadcast, OwnedNotification, Timer};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use swimlet_peer_host::{Cluster, Line, Lines, Order, Socket, Teller, View};
use swimlet_sim::{Id, Wire};
use tokio::net::UdpSocket;
use tokio::sync::{Barrier, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

/// One member.
struct Member {
    foca: Foca<Id, Wire, Xoshiro256PlusPlus, NoCustomBroadcast>,
    wanted: AccumulatingRuntime<Id>,
    /// The pending timers, earliest first.
    timers: BinaryHeap<Reverse<(Instant, Timer<Id>)>>,
    lines: Arc<Lines>,
    line: Line<Udp>,
    view: View,
}

struct Udp {
    socket: UdpSocket,
    buffer: Vec<u8>,
}

pub(super) async fn run(
    cluster: &Cluster,
    teller: Teller,
    orders: mpsc::Receiver<Order>,
) -> anyhow::Result<()> {
    let members = u32::try_from(cluster.members)?;
    let config =
        Config::new_lan(NonZeroU32::new(members).context("at least one member is required")?);
    let all = Arc::new(Barrier::new(cluster.members));
    swimlet_peer_host::run(cluster, teller, orders, |index, lines, view| {
        live(index, members, all.clone(), config.clone(), lines, view)
    })
    .await
}

/// Runs one member.
async fn live(
    index: usize,
    members: u32,
    all: Arc<Barrier>,
    config: Config,
    lines: Arc<Lines>,
    view: View,
) -> anyhow::Result<()> {
    let socket = Udp {
        socket: UdpSocket::bind(lines.address(index)).await?,
        buffer: vec![0; config.max_packet_size.get()],
    };
    let probe_period = config.probe_period;
    let rng = Xoshiro256PlusPlus::seed_from_u64(index as u64);
    let line = lines.line(index, socket)?;
    let mut member = Member {
        foca: Foca::new(Id::new(u32::try_from(index)?), config, rng, Wire),
        wanted: AccumulatingRuntime::new(),
        timers: BinaryHeap::new(),
        lines,
        line,
        view,
    };
    // Preload the member list, as if from a file: real joins need more CPU than this machine has.
    let others = (0..members).filter(|other| *other != member.foca.identity().node);
    let others: Vec<_> = others
        .map(|other| foca::Member::alive(Id::new(other)))
        .collect();
    member
        .foca
        .apply_many(others.into_iter(), false, &mut member.wanted)?;
    // A member that started before the others would consider them dead. The starts are then staggered, because
    // starting all at once would starve them of CPU.
    all.wait().await;
    sleep(probe_period * u32::try_from(index)? / members).await;
    member.carry_out().await?;
    loop {
        let due = member.timers.peek().map(|Reverse((at, _))| *at);
        let (foca, wanted) = (&mut member.foca, &mut member.wanted);
        // An error concerns only one packet or timer. foca continues after it, and so do its users.
        let _ = tokio::select! {
            packet = member.line.receive() => foca.handle_data(&packet?, wanted),
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                match member.timers.pop() {
                    Some(Reverse((_, timer))) => foca.handle_timer(timer, wanted),
                    None => Ok(()),
                }
            }
        };
        member.carry_out().await?;
    }
}

impl Member {
    /// Carries out the actions that foca has requested.
    async fn carry_out(&mut self) -> anyhow::Result<()> {
        while let Some((to, packet)) = self.wanted.to_send() {
            let address = self.lines.address(usize::try_from(to.node)?);
            self.line.send((address, packet)).await?;
        }
        while let Some((after, timer)) = self.wanted.to_schedule() {
            self.timers.push(Reverse((Instant::now() + after, timer)));
        }
        while let Some(notification) = self.wanted.to_notify() {
            let (about, alive) = match notification {
                OwnedNotification::MemberUp(id) => (id, true),
                OwnedNotification::MemberDown(id) => (id, false),
                _ => continue,
            };
            self.view.holds(usize::try_from(about.node)?, alive);
        }
        Ok(())
    }
}

impl Socket for Udp {
    type Outgoing = (SocketAddr, Bytes);
    type Incoming = Bytes;

    async fn send(&mut self, (to, packet): Self::Outgoing) -> anyhow::Result<usize> {
        Ok(self.socket.send_to(&packet, to).await?)
    }

    async fn receive(&mut self) -> anyhow::Result<Bytes> {
        let (length, _) = self.socket.recv_from(&mut self.buffer).await?;
        Ok(Bytes::copy_from_slice(&self.buffer[..length]))
    }
}
