//! Runs one [`Member`] of the pod-network group.

use std::future::pending;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use swimlet_member::{Seed, wall_clock};
use swimlet_podnet::{Member, MemberConfig, MemberInput, MemberOutput};
use swimlet_process::{Clock, random_seed};
use swimlet_protocol::{Identity, MemberKey, Moment, Role};
use swimlet_transport::{Credentials, DialError, Event, OpaqueEvent, OpaqueReceiver, Transport};
use tokio::net::TcpStream;
use tokio::time::{Instant, interval_at, sleep, sleep_until, timeout};
use tracing::{info, warn};

use crate::echo::Echo;
use crate::route::{Connected, Route};
use crate::{Ports, transport_config};

/// Long enough for one retransmission of the SYN.
const TCP_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for the leave messages to be sent.
const LEAVE_GRACE: Duration = Duration::from_secs(1);
/// A relayed link is closed after this time, so that the direct route is tried again.
const RELAYED_LINK_LIFETIME: Duration = Duration::from_secs(60);
/// A probe serves no metrics, so it logs its counters.
const STATS_INTERVAL: Duration = Duration::from_secs(600);

/// What a probe is started with.
pub struct Spec {
    /// The identity in its certificate; see [`crate::identity_for`].
    pub identity: Identity,
    /// The pod's address.
    pub address: IpAddr,
    /// The ports of all probes.
    pub ports: Ports,
    /// The aggregators, with the port on which the leader listens for probes.
    pub seeds: Vec<Seed>,
    /// The relay in this node's agent.
    pub relay: Option<SocketAddr>,
    /// Its certificate, key and CA bundle.
    pub credentials: Credentials,
    /// The clock of its probe cycle.
    pub clock: Clock,
}

/// A probe whose ports are bound.
pub struct Probe {
    member: Member,
    clock: Clock,
    ports: Ports,
    transport: Transport,
    events: OpaqueReceiver,
    echo: Echo,
    route: Arc<Route>,
    /// Dials and TCP checks. The member bounds their number.
    pending: FuturesUnordered<BoxFuture<'static, Option<MemberInput>>>,
    /// The attempt to reach the leader, if there is one.
    connecting: FuturesUnordered<BoxFuture<'static, Option<Connected>>>,
    leader: Option<MemberKey>,
    /// When the link to the leader is to be closed, if it is relayed.
    relayed_until: Option<Moment>,
    /// How the last attempt reached the leader, so that only changes are logged.
    last_route: Option<Option<bool>>,
}

impl Probe {
    /// Binds the probe's ports.
    ///
    /// # Errors
    /// If a port is in use, or the credentials are unusable.
    pub async fn start(spec: Spec) -> anyhow::Result<Self> {
        let started = wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
        let member = MemberConfig {
            key: spec.identity.key(),
            address: spec.address,
            generation: u64::try_from(started.as_millis())?,
            seed: random_seed(),
        };
        let plain = SocketAddr::new(spec.address, spec.ports.plain());
        let echo = Echo::bind(plain).await;
        let echo = echo.with_context(|| format!("cannot bind UDP {plain}"))?;
        let listen = vec![SocketAddr::new(spec.address, spec.ports.quic())];
        let config = transport_config(spec.identity, listen);
        let (transport, events) = Transport::start_opaque(config, spec.credentials).await?;
        Ok(Self {
            member: Member::new(member, spec.clock.now()),
            clock: spec.clock,
            ports: spec.ports,
            transport,
            events,
            echo,
            route: Arc::new(Route::new(spec.seeds, spec.relay)),
            pending: FuturesUnordered::new(),
            connecting: FuturesUnordered::new(),
            leader: None,
            relayed_until: None,
            last_route: None,
        })
    }

    /// Returns its QUIC endpoint.
    #[must_use]
    pub const fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Probes until `stop` completes, and then leaves the group. Returns earlier only if the
    /// transport fails.
    pub async fn run(mut self, stop: impl Future<Output = ()>) {
        let route = Arc::clone(&self.route);
        tokio::select! {
            () = self.drive(stop) => {}
            () = route.resolve() => {}
        }
        self.member.handle(self.clock.now(), MemberInput::Stop);
        self.drive(sleep(LEAVE_GRACE)).await;
        self.transport.shutdown().await;
    }

    async fn drive(&mut self, stop: impl Future<Output = ()>) {
        let transport = self.transport.clone();
        let (mut stop, mut failed) = (pin!(stop), pin!(transport.stopped()));
        let mut stats = interval_at(Instant::now() + STATS_INTERVAL, STATS_INTERVAL);
        loop {
            while let Some(output) = self.member.poll() {
                self.execute(output).await;
            }
            let expired = self
                .relayed_until
                .take_if(|expiry| *expiry <= self.clock.now());
            if let Some((_, leader)) = expired.zip(self.leader) {
                transport.close(leader);
            }
            let wake = self.clock.instant(self.member.next_wake());
            // Packets come before timers, so that a stalled process blames no peer.
            let input = tokio::select! {
                biased;
                () = &mut stop => return,
                () = &mut failed => return,
                Some(input) = self.pending.next() => input,
                Some(connected) = self.connecting.next() => Some(self.connected(connected)),
                Some(event) = self.events.recv() => self.received(event),
                nonce = self.echo.reply() => Some(MemberInput::EchoReply { nonce }),
                () = sleep_until(wake) => Some(MemberInput::Tick),
                _ = stats.tick() => {
                    self.log_stats();
                    None
                }
            };
            if let Some(input) = input {
                self.member.handle(self.clock.now(), input);
            }
        }
    }

    fn received(&mut self, event: OpaqueEvent) -> Option<MemberInput> {
        Some(match event {
            OpaqueEvent::Datagram { from, bytes } if self.leader == Some(from) => {
                MemberInput::LeaderDatagram(bytes)
            }
            OpaqueEvent::Datagram { from, bytes } => MemberInput::Datagram { from, bytes },
            OpaqueEvent::Link(Event::LinkUp { peer, .. }) if peer.role == Role::Agent => {
                MemberInput::LinkUp { peer: peer.key() }
            }
            OpaqueEvent::Link(Event::LinkDown { peer, .. }) => {
                match self.leader.take_if(|leader| *leader == peer) {
                    Some(_) => MemberInput::LeaderDown,
                    None => MemberInput::LinkDown { peer },
                }
            }
            OpaqueEvent::Link(_) => return None,
        })
    }

    fn connected(&mut self, connected: Option<Connected>) -> MemberInput {
        self.leader = connected.map(|link| link.leader);
        let relayed = connected.map(|link| link.relayed);
        let expiry = self.clock.now() + RELAYED_LINK_LIFETIME;
        self.relayed_until = (relayed == Some(true)).then_some(expiry);
        if self.last_route.replace(relayed) != Some(relayed) {
            match relayed {
                Some(false) => info!("connected to the leading aggregator"),
                Some(true) => warn!("the leading aggregator is reachable only through the agent"),
                None => warn!("cannot reach the leading aggregator; retrying"),
            }
        }
        relayed.map_or(MemberInput::LeaderDown, |relayed| MemberInput::LeaderUp {
            relayed,
        })
    }

    /// The transport counts the datagrams that it cannot send, and the member repeats them.
    async fn execute(&mut self, output: MemberOutput) {
        let transport = self.transport.clone();
        let quic = |address| SocketAddr::new(address, self.ports.quic());
        match output {
            MemberOutput::Dial { peer, address } => {
                let dial = dial(transport, peer, quic(address));
                self.pending.push(Box::pin(dial));
            }
            MemberOutput::CheckTcp { id, address } => {
                self.pending.push(Box::pin(check_tcp(id, quic(address))));
            }
            MemberOutput::ConnectLeader => {
                let route = Arc::clone(&self.route);
                let connect = async move { route.connect(&transport).await };
                self.connecting.clear();
                self.connecting.push(Box::pin(connect));
            }
            MemberOutput::Close { peer } => transport.close(peer),
            MemberOutput::CloseLeader => {
                self.connecting.clear();
                if let Some(leader) = self.leader.take() {
                    transport.close(leader);
                }
            }
            MemberOutput::Send { to, bytes } => {
                let _ = transport.send_opaque(to, bytes);
            }
            MemberOutput::SendLeader(bytes) => {
                let _ = self.leader.map(|to| transport.send_opaque(to, bytes));
            }
            MemberOutput::Echo {
                address,
                nonce,
                full_size,
            } => {
                let to = SocketAddr::new(address, self.ports.plain());
                self.echo.request(to, nonce, full_size).await;
            }
        }
    }

    fn log_stats(&self) {
        let stats = self.member.stats();
        info!(
            members = stats.members,
            probes = stats.probes,
            malformed = stats.malformed,
            dropped = stats.dropped + self.echo.dropped,
            "pod-network probe totals"
        );
    }
}

/// Only answers echoes, so that a probe which waits for its certificate does not look unreachable.
/// Never returns; [`Probe::start`] reports a port that is in use.
pub async fn answer_echoes(address: IpAddr, ports: Ports) -> ! {
    match Echo::bind(SocketAddr::new(address, ports.plain())).await {
        Ok(mut echo) => loop {
            echo.reply().await;
        },
        Err(_) => pending().await,
    }
}

async fn dial(transport: Transport, peer: MemberKey, address: SocketAddr) -> Option<MemberInput> {
    let failed = transport.connect(peer, address).await.err();
    failed.map(|error| MemberInput::DialFailed {
        peer,
        answered: error != DialError::Timeout,
    })
}

/// Nothing listens on the port, but a reset shows that the pod's kernel is reachable.
async fn check_tcp(id: u64, address: SocketAddr) -> Option<MemberInput> {
    let connected = timeout(TCP_TIMEOUT, TcpStream::connect(address)).await;
    let answered = connected.is_ok_and(|result| {
        result.map_or_else(
            |error| error.kind() == ErrorKind::ConnectionRefused,
            |_| true,
        )
    });
    Some(MemberInput::TcpChecked { id, answered })
}
