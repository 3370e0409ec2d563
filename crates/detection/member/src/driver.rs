//! The task that connects the sans-I/O member to the transport and the clock.
//!
//! It handles one packet, command or timer at a time, and executes the member's outputs before the
//! next. Received packets are always handled before a due timer, so that a stall of this process is
//! not mistaken for silent peers.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use swimlet_mesh::Input as MeshInput;
use swimlet_process::Clock;
use swimlet_protocol::{
    ClusterId, Delay, Frame, MemberKey, MemberRecord, MemberState, Moment, NodeName, PortAnswer,
    Role,
};
use swimlet_roles::{Member, MemberEvent, MemberInput, MemberOutput};
use swimlet_transport::{Event as LinkEvent, EventReceiver, Reply, Transport, sleep_until};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::attribution::Hosts;
use super::gauges;
use super::handle::{Command, Handle};
use super::log::{MeshLog, Name, port_result};
use super::log_limiter::LogLimiter;
use super::outbox::Outbox;
use super::rejections::{Check, Rejections};
use super::state::PEERS_MAX;
#[cfg(feature = "test-hooks")]
use crate::swarm::Shared;
use swimlet_api::v1;

/// The capacity of the command queue. The judge's inputs come by the thousand, so it sends them in
/// batches and queues the rest itself.
const COMMANDS_MAX: usize = 1_024;
/// A timer that fires later than this means that the process was stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(300);
/// The time after a stall for the packets in the kernel's queue to arrive.
const CATCH_UP: Duration = Duration::from_millis(50);
const GAUGES_EVERY: Duration = Duration::from_secs(5);

/// The arguments of [`Driver::new`].
pub(crate) struct Setup {
    pub(crate) cluster: ClusterId,
    pub(crate) record: MemberRecord,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) peers: Vec<SocketAddr>,
    pub(crate) seed: u64,
    pub(crate) clock: Clock,
    /// Receives the seeds' addresses whenever they change.
    pub(crate) found: mpsc::Receiver<Vec<SocketAddr>>,
    /// Publishes whether the member needs its seeds, which are then resolved more often.
    pub(crate) needs_seeds: watch::Sender<bool>,
    #[cfg(feature = "test-hooks")]
    pub(crate) shared: Option<Shared>,
}

/// Owns the member, and shares the transport.
pub(crate) struct Driver {
    member: Member,
    cluster: ClusterId,
    advertised: Vec<SocketAddr>,
    clock: Clock,
    transport: Transport,
    links: EventReceiver,
    found: Option<mpsc::Receiver<Vec<SocketAddr>>>,
    needs_seeds: watch::Sender<bool>,
    delay: watch::Sender<Delay>,
    commands: mpsc::Receiver<Command>,
    outbox: Outbox,
    /// The kubelet port checks in flight. The verifier limits their number.
    checks: JoinSet<CheckResult>,
    rejections: Rejections,
    log_limiter: LogLimiter,
    log: MeshLog,
    gauges_due: Moment,
    #[cfg(feature = "test-hooks")]
    shared: Option<Shared>,
}

/// The result of a kubelet port check.
struct CheckResult {
    token: u64,
    port: SocketAddr,
    node: Option<NodeName>,
    started: Moment,
    reply: Reply,
}

enum Received {
    Link(LinkEvent),
    Command(Command),
    /// The transport has shut down.
    Closed,
}

impl Driver {
    /// Returns a driver, its handle and the receiver of the member's events.
    pub(crate) fn new(
        setup: Setup,
        transport: Transport,
        links: EventReceiver,
    ) -> (Self, Handle, mpsc::Receiver<MemberEvent>) {
        let (commands, commands_receiver) = mpsc::channel(COMMANDS_MAX);
        let (outbox, events) = Outbox::new(transport.dropped_signs_of_life().clone());
        let log = MeshLog::new(setup.record.role);
        let advertised = setup.record.addresses.to_vec();
        let config = swimlet_mesh::Config {
            cluster: setup.cluster.clone(),
            me: setup.record,
            seed: setup.seed,
            seeds: setup.seeds,
            peers: setup.peers,
        };
        let now = setup.clock.now();
        #[cfg(not(feature = "test-hooks"))]
        let member = Member::new(now, config);
        #[cfg(feature = "test-hooks")]
        let member = match &setup.shared {
            None => Member::new(now, config),
            Some(shared) => Member::sharing(now, config, &shared.names),
        };
        let delay = watch::Sender::default();
        let handle = Handle {
            me: member.key(),
            clock: setup.clock,
            commands,
            delay: delay.subscribe(),
        };
        let driver = Self {
            member,
            cluster: setup.cluster,
            advertised,
            clock: setup.clock,
            transport,
            links,
            found: Some(setup.found),
            needs_seeds: setup.needs_seeds,
            delay,
            commands: commands_receiver,
            outbox,
            checks: JoinSet::new(),
            rejections: Rejections::default(),
            log_limiter: LogLimiter::default(),
            log,
            gauges_due: Moment::ORIGIN,
            #[cfg(feature = "test-hooks")]
            shared: setup.shared,
        };
        (driver, handle, events)
    }

    /// Runs until `stop`, or until the transport shuts down.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let transport = self.transport.clone();
        let (mut stop, mut stopped) = (pin!(stop.cancelled()), pin!(transport.stopped()));
        loop {
            self.drain_outputs();
            self.outbox.resync(|| self.member.census());
            self.refresh_gauges();
            let wake = self.member.next_wake();
            if self.clock.now() >= wake {
                // Checked first, so that a flood of packets or commands cannot starve the timers.
                self.on_timer(wake).await;
                continue;
            }
            tokio::select! {
                biased;
                () = &mut stop => return,
                // The event channel stays open after a shutdown, because this task holds a sender.
                () = &mut stopped => return,
                received = receive(&mut self.links, &mut self.commands) => match received {
                    Received::Link(event) => self.on_link(event),
                    Received::Command(command) => self.on_command(command),
                    Received::Closed => return,
                },
                Some(done) = self.checks.join_next() => self.on_checked(done),
                found = next(&mut self.found) => match found {
                    Some(addresses) => self.feed(MemberInput::Mesh(MeshInput::Seeds(addresses))),
                    None => self.found = None,
                },
                () = sleep_until(self.clock.instant(wake).into_std()) => {}
            }
        }
    }

    async fn on_timer(&mut self, due: Moment) {
        if self.clock.now().since(due) > STALL_THRESHOLD {
            sleep(CATCH_UP).await;
        }
        // Handles only the events queued so far, so that a flood cannot starve the timers.
        for _ in 0..self.links.len() {
            match self.links.try_recv() {
                Ok(event) => self.on_link(event),
                Err(_) => break,
            }
        }
        while let Some(done) = self.checks.try_join_next() {
            self.on_checked(done);
        }
        // Timers that are always due must not starve the commands either.
        if let Ok(command) = self.commands.try_recv() {
            self.on_command(command);
        }
        self.feed(MemberInput::Wake);
        self.delay.send_replace(self.member.mesh().delay());
    }

    fn feed(&mut self, input: MemberInput) {
        self.member.handle(self.clock.now(), input);
    }

    fn on_link(&mut self, event: LinkEvent) {
        let input = match event {
            LinkEvent::LinkUp { peer, remote, .. } => MeshInput::LinkUp {
                peer,
                addresses_seen: remote,
            },
            LinkEvent::LinkDown { peer, reason } => {
                debug!(member = %self.name(peer), %reason, "connection closed");
                MeshInput::LinkDown { peer }
            }
            LinkEvent::DialFailed { peer, reason } => {
                debug!(member = %self.name(peer), %reason, "cannot connect to a member");
                MeshInput::DialFailed { peer }
            }
            LinkEvent::Frame { from, frame } => MeshInput::Frame { from, frame },
            LinkEvent::SyncRequested {
                from,
                token,
                request,
            } => MeshInput::SyncRequested {
                from,
                token,
                request,
            },
            LinkEvent::SyncAnswered { from, part } => MeshInput::SyncAnswered { from, part },
            LinkEvent::JoinFailed { address, reason } => {
                debug!(%address, %reason, "cannot join through this address");
                MeshInput::JoinFailed { address }
            }
            LinkEvent::Refused { remote, reason } => {
                if let Some(suppressed) = self.log_limiter.due(self.clock.now()) {
                    info!(%remote, %reason, suppressed, "rejected a connection");
                }
                return;
            }
        };
        self.feed(MemberInput::Mesh(input));
    }

    fn on_checked(&mut self, done: Result<CheckResult, JoinError>) {
        match done {
            Ok(checked) => {
                let (token, answer) = (checked.token, self.attribute(&checked));
                self.feed(MemberInput::Checked { token, answer });
            }
            // The verifier times out a check that has no result.
            Err(error) => warn!(%error, "the task that checks a kubelet port failed"),
        }
    }

    /// Returns a check's result, corrected for a response from another host and for a firewall that
    /// rejects packets.
    fn attribute(&mut self, checked: &CheckResult) -> PortAnswer {
        let hosts = Hosts {
            advertised: &self.advertised,
            is_local: &swimlet_transport::is_local,
            is_node: &|name| {
                let agent = MemberKey::of(&self.cluster, Role::Agent, name);
                agent == self.member.key() || self.member.mesh().member(agent).is_some()
            },
        };
        let (port, node) = (checked.port, checked.node.as_ref().map(NodeName::as_str));
        let (now, reply) = (self.clock.now(), &checked.reply);
        if let Some(reason) = hosts.other_host(port, reply.answer, &reply.other_names) {
            if let Some(suppressed) = self.log_limiter.due(now) {
                warn!(%port, node, %reason, suppressed, "ignored another host's answer at a node's address");
            }
            return PortAnswer::Untried;
        }
        debug!(%port, node, result = port_result(reply.answer), "checked a kubelet port");
        let icmp_error = self.transport.last_icmp_error(port.ip());
        let check = Check {
            port,
            started: checked.started,
            answer: reply.answer,
            rejected: reply.rejected,
            in_baseline: self.member.verifier().baseline().holds(now, port),
            mesh_icmp_error: icmp_error.map(|at| now.before(at.elapsed())),
        };
        self.rejections.correct(now, &check)
    }

    fn on_command(&mut self, command: Command) {
        let mesh = self.member.mesh();
        match command {
            Command::Feed(input) => self.feed(input),
            Command::FeedBatch(inputs) => {
                for input in inputs {
                    self.feed(input);
                    // A whole batch could overflow the member's output queue.
                    self.drain_outputs();
                }
            }
            Command::KnowsOthers(reply) => send_reply(reply, mesh.members().next().is_some()),
            Command::Stats(reply) => send_reply(reply, mesh.stats()),
            Command::Paths(reply) => {
                let baseline = self.member.verifier().baseline();
                send_reply(reply, baseline.ports(self.clock.now()).collect());
            }
            Command::View(reply) => send_reply(reply, self.view()),
            Command::Alive(role, reply) => {
                let alive = mesh.members().filter(|m| m.state == MemberState::Alive);
                let records = alive.map(|m| m.record).filter(|it| it.role == role);
                send_reply(reply, records.collect());
            }
            Command::Peers(reply) => {
                let alive = mesh.members().filter(|m| m.state == MemberState::Alive);
                let addresses = alive.filter_map(|m| m.record.addresses.first().copied());
                send_reply(reply, addresses.take(PEERS_MAX).collect());
            }
            Command::Leave(reply) => {
                self.feed(MemberInput::Mesh(MeshInput::Leave));
                self.drain_outputs();
                send_reply(reply, ());
            }
        }
    }

    fn drain_outputs(&mut self) {
        while let Some(output) = self.member.poll() {
            match output {
                MemberOutput::Dial { peer, addresses } => self.transport.dial(&peer, &addresses),
                MemberOutput::Close { peer } => self.transport.close(peer),
                MemberOutput::Send { to, frame } => self.transmit(to, &frame),
                MemberOutput::Join { address, request } => self.transport.join(address, request),
                MemberOutput::Sync { to, request } => self.transport.sync(to, request),
                MemberOutput::SyncReply { token, parts } => self.transport.reply(token, parts),
                MemberOutput::CheckPort {
                    token,
                    port,
                    node,
                    limit,
                } => self.check(token, port, node, limit),
                MemberOutput::Event(event) => self.emit(event),
            }
        }
    }

    fn transmit(&mut self, to: MemberKey, frame: &Frame) {
        // The transport counts the failure, and the member's timers treat it as packet loss.
        if let Err(error) = self.transport.send(to, frame) {
            debug!(member = %self.name(to), %error, "cannot send a frame");
        }
    }

    fn check(&mut self, token: u64, port: SocketAddr, node: Option<NodeName>, limit: Duration) {
        let transport = self.transport.clone();
        let (started, deadline) = (self.clock.now(), sleep(limit));
        #[cfg(feature = "test-hooks")]
        let permit = self
            .shared
            .as_ref()
            .map(|shared| shared.check_places.clone().try_acquire_owned());
        self.checks.spawn(async move {
            let has_socket = cfg_select! { feature = "test-hooks" => !matches!(&permit, Some(Err(_))), _ => true, };
            let reply = if has_socket {
                transport.check_kubelet(port, node.as_ref(), deadline).await
            } else {
                PortAnswer::Untried.into()
            };
            CheckResult {
                token,
                port,
                node,
                started,
                reply,
            }
        });
    }

    fn emit(&mut self, event: MemberEvent) {
        if let MemberEvent::Refused { by } = event
            && let Some(suppressed) = self.log_limiter.due(self.clock.now())
        {
            warn!(
                member = %self.name(by),
                suppressed,
                "rejected a verification or proof request from a member that is not an aggregator"
            );
        }
        if let MemberEvent::Mesh(event) = &event {
            self.log.event(self.clock.now(), self.member.mesh(), event);
        }
        self.outbox.emit(event);
    }

    fn name(&self, member: MemberKey) -> Name<'_> {
        Name(self.member.mesh(), member)
    }

    fn view(&self) -> Vec<v1::Member> {
        let now = self.clock.now();
        let view = |member: swimlet_mesh::Member| v1::Member {
            name: member.record.name.to_string(),
            role: match member.record.role {
                Role::Agent => "agent".to_owned(),
                Role::Aggregator => "aggregator".to_owned(),
            },
            state: member.state.to_string(),
            zone: member.record.zone.to_string(),
            generation: member.record.generation.0,
            addresses: member.record.addresses.to_vec(),
            heard_ms_ago: member
                .last_contact
                .map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX)),
        };
        self.member.mesh().members().map(view).collect()
    }

    fn refresh_gauges(&mut self) {
        let now = self.clock.now();
        if now >= self.gauges_due {
            self.gauges_due = now + GAUGES_EVERY;
            gauges::export(&self.member, &self.transport, now);
            self.rejections.expire(now);
            self.needs_seeds.send_replace(self.member.mesh().seeks());
        }
    }
}

/// Receives from both channels fairly. In a mass failure the link events never pause, and must not
/// starve the judge's commands.
async fn receive(links: &mut EventReceiver, commands: &mut mpsc::Receiver<Command>) -> Received {
    tokio::select! {
        link = links.recv() => link.map_or(Received::Closed, Received::Link),
        Some(command) = commands.recv() => Received::Command(command),
    }
}

/// Ignores a requester that has stopped waiting.
fn send_reply<T>(reply: oneshot::Sender<T>, value: T) {
    let _ = reply.send(value);
}

async fn next<T>(receiver: &mut Option<mpsc::Receiver<T>>) -> Option<T> {
    match receiver {
        Some(receiver) => receiver.recv().await,
        None => std::future::pending().await,
    }
}
