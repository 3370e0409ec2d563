//! The task that owns a member, which is sans-IO.
//!
//! Packets, commands and timers come in one at a time; what the member wants
//! done is done before the next. Packets that have arrived are always handed in before
//! a due timer fires, so that a pause of this process is not taken for the silence
//! of others.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use swimlet_mesh::Input as MeshInput;
use swimlet_protocol::frame::PortAnswer;
use swimlet_protocol::member::MemberRecord;
use swimlet_protocol::{ClusterId, Frame, MemberKey, MemberState, Moment, NodeName, Role};
use swimlet_roles::member::{Event, Input, Member, Output};
use swimlet_telemetry::Clock;
use swimlet_transport::runtime::sleep_until;
use swimlet_transport::{Event as LinkEvent, EventReceiver, Transport, check};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::attribution::Hosts;
use super::complaints::Complaints;
use super::gauges;
use super::handle::{Command, Handle};
use super::log::{MeshLog, Name, port_result};
use super::outbox::Outbox;
use super::rejections::{Check, Rejections};
use super::state::PEERS_MAX;
#[cfg(feature = "test-hooks")]
use crate::{round_trips::Stopwatch, swarm::Shared};
use swimlet_api::v1;

/// Commands waiting for the driver. The judge's orders, which come by the thousand, are
/// handed over in batches, and wait with the judge when there is no room.
const COMMANDS_MAX: usize = 1_024;
/// A wake-up later than this means that the process did not run; then packets
/// that the kernel has queued need a moment to come through.
const LATE: Duration = Duration::from_millis(300);
/// That moment.
const CATCH_UP: Duration = Duration::from_millis(50);
/// How often the gauges are brought up to date.
const GAUGES_EVERY: Duration = Duration::from_secs(5);

/// What a driver is started with.
pub(crate) struct Setup {
    pub(crate) cluster: ClusterId,
    pub(crate) record: MemberRecord,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) peers: Vec<SocketAddr>,
    pub(crate) seed: u64,
    pub(crate) clock: Clock,
    /// Addresses that name resolution finds later.
    pub(crate) found: mpsc::Receiver<Vec<SocketAddr>>,
    /// Whether it is to go on looking.
    pub(crate) seeks: watch::Sender<bool>,
    #[cfg(feature = "test-hooks")]
    pub(crate) shared: Option<Shared>,
}

/// The driver: owns the member, borrows the transport.
pub(crate) struct Driver {
    member: Member,
    cluster: ClusterId,
    advertised: Vec<SocketAddr>,
    clock: Clock,
    transport: Transport,
    links: EventReceiver,
    found: Option<mpsc::Receiver<Vec<SocketAddr>>>,
    seeks: watch::Sender<bool>,
    commands: mpsc::Receiver<Command>,
    outbox: Outbox,
    /// Checks of kubelet ports under way, with their tokens. The verifier bounds them.
    checks: JoinSet<Checked>,
    rejections: Rejections,
    complaints: Complaints,
    log: MeshLog,
    gauges_due: Moment,
    #[cfg(feature = "test-hooks")]
    shared: Option<Shared>,
    #[cfg(feature = "test-hooks")]
    stopwatch: Option<Stopwatch>,
}

/// The result of a kubelet port check.
struct Checked {
    token: u64,
    port: SocketAddr,
    node: Option<NodeName>,
    started: Moment,
    reply: check::Reply,
}

/// What comes from the transport, or from this process.
enum Taken {
    Link(LinkEvent),
    Command(Command),
    /// The transport is gone.
    End,
}

impl Driver {
    /// A driver over a started transport, its handle, and its events.
    pub(crate) fn new(
        setup: Setup,
        transport: Transport,
        links: EventReceiver,
    ) -> (Self, Handle, mpsc::Receiver<Event>) {
        let (commands, commands_receiver) = mpsc::channel(COMMANDS_MAX);
        let (outbox, events) = Outbox::new();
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
        let handle = Handle {
            me: member.key(),
            clock: setup.clock,
            commands,
        };
        let driver = Self {
            member,
            cluster: setup.cluster,
            advertised,
            clock: setup.clock,
            transport,
            links,
            found: Some(setup.found),
            seeks: setup.seeks,
            commands: commands_receiver,
            outbox,
            checks: JoinSet::new(),
            rejections: Rejections::default(),
            complaints: Complaints::default(),
            log,
            gauges_due: Moment::ORIGIN,
            #[cfg(feature = "test-hooks")]
            shared: setup.shared.clone(),
            #[cfg(feature = "test-hooks")]
            stopwatch: setup
                .shared
                .map(|shared| Stopwatch::new(shared.round_trips)),
        };
        (driver, handle, events)
    }

    /// Runs until `stop`, or until the transport is gone.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let transport = self.transport.clone();
        let (mut stop, mut stopped) = (pin!(stop.cancelled()), pin!(transport.stopped()));
        loop {
            self.carry_out();
            self.outbox.make_up(|| self.member.census());
            self.show_gauges();
            let wake = self.member.next_wake();
            if self.clock.now() >= wake {
                // Packets and commands that never end must not starve the timers.
                self.on_timer(wake).await;
                continue;
            }
            tokio::select! {
                biased;
                () = &mut stop => return,
                // Its events would never end: this task itself could still send some.
                () = &mut stopped => return,
                taken = take(&mut self.links, &mut self.commands) => match taken {
                    Taken::Link(event) => self.on_link(event),
                    Taken::Command(command) => self.on_command(command),
                    Taken::End => return,
                },
                Some(done) = self.checks.join_next() => self.on_checked(done),
                found = next(&mut self.found) => match found {
                    Some(addresses) => self.feed(Input::Mesh(MeshInput::Seeds(addresses))),
                    None => self.found = None,
                },
                () = sleep_until(self.clock.instant(wake).into_std()) => {}
            }
        }
    }

    async fn on_timer(&mut self, due: Moment) {
        if self.clock.now().since(due) > LATE {
            sleep(CATCH_UP).await;
        }
        // At most what the queue held when the timer fired: a flood must not starve timers.
        for _ in 0..self.links.len() {
            match self.links.try_recv() {
                Ok(event) => self.on_link(event),
                Err(_) => break,
            }
        }
        while let Some(done) = self.checks.try_join_next() {
            self.on_checked(done);
        }
        // Nor must timers that are always due starve the commands.
        if let Ok(command) = self.commands.try_recv() {
            self.on_command(command);
        }
        self.feed(Input::Wake);
    }

    fn feed(&mut self, input: Input) {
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
            LinkEvent::Frame { from, frame } => {
                #[cfg(feature = "test-hooks")]
                if let (Some(stopwatch), Frame::Ack(ack)) = (&mut self.stopwatch, &frame) {
                    stopwatch.answered(self.clock.now(), from, ack.seq);
                }
                MeshInput::Frame { from, frame }
            }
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
                if let Some(suppressed) = self.complaints.due(self.clock.now()) {
                    info!(%remote, %reason, suppressed, "rejected a connection");
                }
                return;
            }
        };
        self.feed(Input::Mesh(input));
    }

    fn on_checked(&mut self, done: Result<Checked, JoinError>) {
        match done {
            Ok(checked) => {
                let (token, answer) = (checked.token, self.attribute(&checked));
                self.feed(Input::Checked { token, answer });
            }
            // The verifier gives up what nobody answers.
            Err(error) => warn!(%error, "the task that checks a kubelet port failed"),
        }
    }

    /// Returns what a check says about the node that it was meant for.
    fn attribute(&mut self, checked: &Checked) -> PortAnswer {
        let hosts = Hosts {
            advertised: &self.advertised,
            is_local: &check::is_local,
            is_node: &|name| {
                let agent = MemberKey::of(&self.cluster, Role::Agent, name);
                agent == self.member.key() || self.member.mesh().member(agent).is_some()
            },
        };
        let (port, node) = (checked.port, checked.node.as_ref().map(NodeName::as_str));
        let (now, reply) = (self.clock.now(), &checked.reply);
        if let Some(reason) = hosts.other_host(port, reply.answer, &reply.other_names) {
            if let Some(suppressed) = self.complaints.due(now) {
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
            Command::FeedAll(orders) => {
                for order in orders {
                    self.feed(order);
                    // The member's outputs have a bound that a whole batch might exceed.
                    self.carry_out();
                }
            }
            Command::KnowsOthers(reply) => answer(reply, mesh.members().next().is_some()),
            Command::Stats(reply) => answer(reply, mesh.stats()),
            Command::Paths(reply) => {
                let baseline = self.member.verifier().baseline();
                answer(reply, baseline.ports(self.clock.now()).collect());
            }
            Command::View(reply) => answer(reply, self.view()),
            Command::Peers(reply) => {
                let alive = mesh.members().filter(|m| m.state == MemberState::Alive);
                let addresses = alive.filter_map(|m| m.record.addresses.first().copied());
                answer(reply, addresses.take(PEERS_MAX).collect());
            }
            Command::Leave(reply) => {
                self.feed(Input::Mesh(MeshInput::Leave));
                self.carry_out();
                answer(reply, ());
            }
        }
    }

    /// Does everything the member wants done.
    fn carry_out(&mut self) {
        while let Some(output) = self.member.poll() {
            match output {
                Output::Dial { peer, addresses } => self.transport.dial(&peer, &addresses),
                Output::Close { peer } => self.transport.close(peer),
                Output::Send { to, frame } => self.transmit(to, &frame),
                Output::Join { address, request } => self.transport.join(address, request),
                Output::Sync { to, request } => self.transport.sync(to, request),
                Output::SyncReply { token, parts } => self.transport.reply(token, parts),
                Output::CheckPort {
                    token,
                    port,
                    node,
                    limit,
                } => self.check(token, port, node, limit),
                Output::Event(event) => self.tell(event),
            }
        }
    }

    fn transmit(&mut self, to: MemberKey, frame: &Frame) {
        #[cfg(feature = "test-hooks")]
        if let (Some(stopwatch), Frame::Probe(probe)) = (&mut self.stopwatch, frame) {
            stopwatch.sent(self.clock.now(), to, probe.seq);
        }
        // The transport counts what it could not send; the core's timers cover the loss.
        if let Err(error) = self.transport.send(to, frame) {
            debug!(member = %self.name(to), %error, "cannot send a frame");
        }
    }

    fn check(&mut self, token: u64, port: SocketAddr, node: Option<NodeName>, limit: Duration) {
        let transport = self.transport.clone();
        let (started, time_is_up) = (self.clock.now(), self.clock.sleep(limit));
        #[cfg(feature = "test-hooks")]
        let place = self
            .shared
            .as_ref()
            .map(|shared| shared.check_places.clone().try_acquire_owned());
        self.checks.spawn(async move {
            let has_socket = cfg_select! { feature = "test-hooks" => !matches!(&place, Some(Err(_))), _ => true, };
            let reply = if has_socket {
                transport.check_kubelet(port, node.as_ref(), time_is_up).await
            } else {
                PortAnswer::Untried.into()
            };
            Checked {
                token,
                port,
                node,
                started,
                reply,
            }
        });
    }

    fn tell(&mut self, event: Event) {
        if let Event::Refused { by } = event
            && let Some(suppressed) = self.complaints.due(self.clock.now())
        {
            warn!(
                member = %self.name(by),
                suppressed,
                "rejected a verification or proof request from a member that is not an aggregator"
            );
        }
        if let Event::Mesh(event) = &event {
            self.log.event(self.clock.now(), self.member.mesh(), event);
        }
        self.outbox.tell(event);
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

    fn show_gauges(&mut self) {
        let now = self.clock.now();
        if now >= self.gauges_due {
            self.gauges_due = now + GAUGES_EVERY;
            gauges::show(&self.member, &self.transport, now);
            self.rejections.expire(now);
            self.seeks.send_replace(self.member.mesh().seeks());
        }
    }
}

/// Takes what comes next, in fair turns: when half the cluster fails at once, claims and
/// answers come without end, and the questions of the judge must get through all the same.
async fn take(links: &mut EventReceiver, commands: &mut mpsc::Receiver<Command>) -> Taken {
    tokio::select! {
        link = links.recv() => link.map_or(Taken::End, Taken::Link),
        Some(command) = commands.recv() => Taken::Command(command),
    }
}

/// A reader that is gone needs no answer.
fn answer<T>(reply: oneshot::Sender<T>, value: T) {
    let _ = reply.send(value);
}

async fn next<T>(receiver: &mut Option<mpsc::Receiver<T>>) -> Option<T> {
    match receiver {
        Some(receiver) => receiver.recv().await,
        None => std::future::pending().await,
    }
}
