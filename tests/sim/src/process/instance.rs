//! One run of a member's process: the production roles, wired to the simulated I/O.

mod settings;

use std::net::SocketAddr;
use std::time::Duration;

use swimlet_judge::Judge;
use swimlet_mesh::{Commons, Event as MeshEvent, Input as MeshInput, Mesh, Roster};
use swimlet_protocol::{
    Finding, Frame, MemberKey, MemberRecord, MemberState, Moment, NodeName, PortAnswer, Role,
};
use swimlet_roles::{
    Aggregator, AggregatorConfig, AggregatorInput, AggregatorOutput, Looked, Member, MemberEvent,
    MemberInput, MemberOutput, PROOF_TIMEOUT, ProofCheck, ProofInput, ProofOutput,
    SELF_CHECK_TIMEOUT, SelfCheckInput, SelfCheckOutput, SelfChecks,
};

use super::fencer::Fencer;
use super::{config, costs, liar};
use crate::api::ApiServer;
use crate::client::{KubeClient, Work};
use crate::env::Env;
use crate::event::{CheckPurpose, PortCheck, ProcessEvent};
use crate::host::KUBELET_PORT;
use crate::kubelet::Kubelets;
use crate::link::{Links, Upcall};
use crate::packet::Packet;
use crate::port;
use crate::record::{MemberId, What};
use crate::scheduler::LocalClock;
use crate::truth::last_held;

/// The largest offset between a process's clock and the world's.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(1_000);
/// How long the binary waits between its leave message and closing its links.
const CLOSE_AFTER_LEAVE: Duration = Duration::from_millis(250);

/// Everything outside of a process that it talks to.
pub(crate) struct Io<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) links: &'a mut Links,
    pub(crate) api: &'a mut ApiServer,
    pub(crate) kubelets: &'a Kubelets,
}

/// A process between its start and its stop.
pub(crate) struct Instance {
    me: MemberId,
    clock: LocalClock,
    member: Member,
    /// Only an aggregator has these.
    aggregator: Option<Box<(Aggregator, KubeClient)>>,
    /// Only an agent has these.
    checks: Option<SelfChecks>,
    proof: ProofCheck,
    lies: bool,
    /// The indexes of the settings that the judge has.
    settings_applied: Vec<usize>,
    fencer: Fencer,
    /// The CPU time of the outputs that have not been charged yet.
    work: Duration,
    /// The judge's latest tick that has been charged.
    charged_tick: Moment,
}

// Start, stop and state.
impl Instance {
    /// Creates the roles. With a `roster`, the member knows all others from the start.
    pub(super) fn new(
        io: &mut Io<'_>,
        me: MemberId,
        record: MemberRecord,
        commons: &Commons,
        roster: Option<&Roster>,
    ) -> Self {
        let clock = LocalClock::ahead_by(io.env.net.random(CLOCK_OFFSET_MAX));
        let seed = io.env.net.number();
        let env = &*io.env;
        let (now, key, role) = (clock.local(env.now()), env.members.key(me), record.role);
        let aggregator = (role == Role::Aggregator).then(|| {
            let config = AggregatorConfig {
                judge: config::judge(env.topology(), key),
                record: record.clone(),
                host: Some(env.hosts.name(env.members.host(me)).clone()),
            };
            let switches = config::judge_switches(env.topology());
            let aggregator = Aggregator::with_switches(now, config, switches);
            Box::new((aggregator, KubeClient::new(env, io.api, me, clock, seed)))
        });
        let config = swimlet_mesh::Config {
            cluster: env.members.cluster().clone(),
            me: record,
            seed,
            seeds: env.seeds(),
            peers: Vec::new(),
        };
        let switches = config::mesh_switches(env.topology());
        Self {
            me,
            clock,
            member: match roster {
                Some(all) => Member::with_members(now, config, all, switches),
                None => Member::switched(now, config, commons, switches),
            },
            aggregator,
            checks: (role == Role::Agent).then(|| SelfChecks::new(now, key)),
            proof: ProofCheck::default(),
            lies: false,
            settings_applied: Vec::new(),
            fencer: Fencer::default(),
            work: Duration::ZERO,
            charged_tick: now,
        }
    }

    /// Does the first work. A member that has `joined` starts with a link to a seed.
    pub(super) fn start(&mut self, io: &mut Io<'_>, joined: bool) {
        io.links.reset(self.me);
        io.links.endpoint(self.me).start(io.env);
        if joined {
            let upcall = io.links.connect_to_a_seed(io.env, self.me);
            self.run_endpoint(io, upcall);
        }
        self.drain(io);
        if let Some(client) = self.client() {
            client.start(io.env);
        }
    }

    /// Releases the election's Lease, leaves the mesh and closes all links.
    pub(super) fn leave(&mut self, io: &mut Io<'_>) {
        if let Some(client) = self.client() {
            client.release(io.env, io.api);
        }
        self.feed(io, MemberInput::Mesh(MeshInput::Leave));
        let endpoint = io.links.endpoint(self.me);
        endpoint.close_all(io.env, CLOSE_AFTER_LEAVE);
    }

    /// Returns the CPU time of the outputs and of the judge's tick since the last call.
    pub(super) fn take_work(&mut self, env: &Env) -> Duration {
        if let Some((aggregator, _)) = self.aggregator.as_deref_mut()
            && aggregator.judge().last_tick() != self.charged_tick
        {
            self.charged_tick = aggregator.judge().last_tick();
            let tick = costs::of_tick(&aggregator.judge().stats());
            self.work += tick;
            if env.millicores(self.me).is_some() {
                aggregator.handle(self.charged_tick, AggregatorInput::Worked(tick));
            }
        }
        std::mem::take(&mut self.work)
    }

    pub(super) fn set_lies(&mut self, lies: bool) {
        self.lies = lies;
    }

    pub(crate) fn mesh(&self) -> &Mesh {
        self.member.mesh()
    }

    pub(crate) fn judge(&self) -> Option<&Judge> {
        Some(self.aggregator.as_ref()?.0.judge())
    }

    /// The number of kubelet ports that this member has reached recently.
    pub(crate) fn baselines(&self, now: Moment) -> usize {
        self.member.verifier().paths(self.clock.local(now))
    }

    fn aggregator(&mut self) -> Option<&mut Aggregator> {
        Some(&mut self.aggregator.as_mut()?.0)
    }

    pub(super) fn client(&mut self) -> Option<&mut KubeClient> {
        Some(&mut self.aggregator.as_mut()?.1)
    }

    /// When the next timer of a role is due, on the world's clock.
    pub(super) fn next_wake(&self) -> Moment {
        let mut wake = self.member.next_wake();
        if let Some(own) = &self.aggregator {
            wake = wake.min(own.0.next_wake());
        }
        if let Some(due) = self.checks.as_ref().and_then(SelfChecks::next_wake) {
            wake = wake.min(due);
        }
        self.clock
            .global(self.proof.next_wake().map_or(wake, |due| wake.min(due)))
    }
}

// Inputs.
impl Instance {
    pub(super) fn receive(&mut self, io: &mut Io<'_>, from: MemberId, packet: Packet) {
        let upcall = io.links.endpoint(self.me).receive(io.env, from, packet);
        self.run_endpoint(io, upcall);
    }

    pub(super) fn handle(&mut self, io: &mut Io<'_>, event: ProcessEvent) {
        match event {
            ProcessEvent::Link(timer) => {
                let upcall = io.links.endpoint(self.me).handle_timer(io.env, timer);
                self.run_endpoint(io, upcall);
            }
            ProcessEvent::Client(event) => {
                if let Some(client) = self.client() {
                    let work = client.handle_event(io.env, io.api, event);
                    self.run_client(io, work);
                }
            }
            ProcessEvent::SeedsChanged => {
                let seeds = MeshInput::Seeds(io.env.seeds());
                self.feed(io, MemberInput::Mesh(seeds));
            }
            ProcessEvent::PortChecked {
                purpose,
                answer,
                host,
            } => {
                if let Some(host) = host {
                    io.env.note_answer(host, self.me);
                }
                match purpose {
                    CheckPurpose::Verifier(token) => {
                        self.feed(io, MemberInput::Checked { token, answer })
                    }
                    CheckPurpose::SelfCheck => self.finish_self_check(io, answer),
                }
            }
            ProcessEvent::ProofFailed => {
                self.feed_proof(io.env, ProofInput::Checked { passed: false });
                self.drain(io);
            }
            ProcessEvent::ProvenOff { node, read_at } => self.prove_off(io, &node, read_at),
            ProcessEvent::SendFalseReports if self.lies => self.accuse_everyone(io),
            ProcessEvent::SendFalseReports => {}
        }
    }

    pub(super) fn fire_timers(&mut self, io: &mut Io<'_>) {
        let now = self.clock.local(io.env.now());
        if self.member.next_wake() <= now {
            self.member.handle(now, MemberInput::Wake);
        }
        if let Some((aggregator, client)) = self.aggregator.as_deref_mut()
            && aggregator.next_wake() <= now
        {
            aggregator.handle(
                now,
                AggregatorInput::LeaseHolder(client.lease_holder().to_owned()),
            );
            self.feed_aggregator(io.env, AggregatorInput::Wake);
        }
        if let Some(checks) = &mut self.checks
            && checks.next_wake().is_some_and(|due| due <= now)
        {
            checks.handle(now, SelfCheckInput::Wake);
        }
        self.proof.handle(now, ProofInput::Wake);
        self.drain(io);
        self.apply_settings(io);
        if let Some(client) = self.client() {
            client.tick_pods(io.env);
        }
    }

    /// Lets an aggregator notice that it was paused, before it reads anything.
    pub(super) fn wake_if_late(&mut self, io: &mut Io<'_>) {
        let now = self.clock.local(io.env.now());
        if self.aggregator().is_some_and(|it| it.is_late(now)) {
            self.feed_aggregator(io.env, AggregatorInput::Wake);
            self.drain(io);
        }
    }

    /// Gives the member role an input, and carries out everything that follows from it.
    fn feed(&mut self, io: &mut Io<'_>, input: MemberInput) {
        self.member.handle(self.clock.local(io.env.now()), input);
        self.drain(io);
    }

    fn feed_aggregator(&mut self, env: &Env, input: AggregatorInput) {
        let now = self.clock.local(env.now());
        let late = self.member.mesh().delay().recent();
        if let Some(aggregator) = self.aggregator() {
            aggregator.handle(now, AggregatorInput::MemberDelay(late));
            aggregator.handle(now, input);
        }
    }

    fn feed_checks(&mut self, env: &Env, input: SelfCheckInput) {
        if let Some(checks) = &mut self.checks {
            checks.handle(self.clock.local(env.now()), input);
        }
    }

    fn feed_proof(&mut self, env: &Env, input: ProofInput) {
        self.proof.handle(self.clock.local(env.now()), input);
    }

    fn run_endpoint(&mut self, io: &mut Io<'_>, mut upcall: Option<Upcall>) {
        while let Some(Upcall { input, rest }) = upcall {
            self.feed(io, MemberInput::Mesh(input));
            upcall = rest.and_then(|rest| io.links.endpoint(self.me).resume(io.env, rest));
        }
    }

    fn run_client(&mut self, io: &mut Io<'_>, mut work: Work) {
        while let Some(client) = self.client()
            && let Some(input) = client.next_input(io.env, io.api, &mut work)
        {
            self.feed_judge(io, input);
        }
    }

    /// Gives the judge an input, and carries out everything that follows from it.
    fn feed_judge(&mut self, io: &mut Io<'_>, input: swimlet_judge::Input) {
        self.feed_aggregator(io.env, AggregatorInput::Client(input));
        self.drain(io);
    }

    fn accuse_everyone(&mut self, io: &mut Io<'_>) {
        for frame in liar::accusations(io.env.members.key(self.me), self.mesh()) {
            for aggregator in io.env.members.aggregators().to_vec() {
                let (to, frame) = (io.env.members.key(aggregator), frame.clone());
                self.feed(io, MemberInput::Send { to, frame });
            }
        }
        io.env
            .set_timer(self.me, liar::ACCUSE_EVERY, ProcessEvent::SendFalseReports);
    }
}

// Outputs.
impl Instance {
    /// Carries out the outputs of all roles until none has any left.
    fn drain(&mut self, io: &mut Io<'_>) {
        loop {
            if let Some(output) = self.member.poll() {
                self.member_output(io, output);
            } else if let Some(output) = self.aggregator().and_then(Aggregator::poll) {
                self.aggregator_output(io, output);
            } else if let Some(output) = self.checks.as_mut().and_then(SelfChecks::poll) {
                self.checks_output(io, output);
            } else if let Some(output) = self.proof.poll() {
                self.proof_output(io, output);
            } else {
                return;
            }
        }
    }

    fn member_output(&mut self, io: &mut Io<'_>, output: MemberOutput) {
        self.work += costs::of_output(&output);
        let endpoint = io.links.endpoint(self.me);
        match output {
            MemberOutput::Send { to, frame } => self.send(io, to, frame),
            MemberOutput::Dial { peer, addresses } => {
                let upcall = endpoint.dial(io.env, peer, addresses);
                self.run_endpoint(io, upcall);
            }
            MemberOutput::Join { address, request } => {
                let upcall = io.links.join(io.env, self.me, address, request);
                self.run_endpoint(io, upcall);
            }
            MemberOutput::Close { peer } => {
                if let Some(peer) = io.env.members.find(peer) {
                    endpoint.close(io.env, peer, Duration::ZERO);
                }
            }
            MemberOutput::Sync { to, request } => {
                if let Some(to) = io.env.members.find(to) {
                    endpoint.sync(io.env, to, request);
                }
            }
            MemberOutput::SyncReply { token, parts } => endpoint.respond(io.env, token, parts),
            MemberOutput::CheckPort {
                token,
                port,
                node,
                limit,
            } => self.check_port(io, CheckPurpose::Verifier(token), port, node, limit),
            MemberOutput::Event(MemberEvent::ProofRequested { by }) => {
                self.feed_proof(io.env, ProofInput::Requested { by });
            }
            MemberOutput::Event(event) => {
                if let MemberEvent::Mesh(event) = &event {
                    record(io.env, self.me, event);
                }
                self.pass_to_aggregator(io.env, event);
            }
        }
    }

    fn send(&self, io: &mut Io<'_>, to: MemberKey, mut frame: Frame) {
        if self.lies {
            liar::falsify(&mut frame);
        }
        if let Some(to) = io.env.members.find(to) {
            io.links.send_frame(io.env, self.me, to, frame);
        }
    }

    fn aggregator_output(&mut self, io: &mut Io<'_>, output: AggregatorOutput) {
        if let AggregatorOutput::Member(input) = output {
            self.feed(io, input);
        } else if let Some(client) = self.client() {
            let work = client.handle_output(io.env, io.api, output);
            self.run_client(io, work);
        }
    }

    fn checks_output(&mut self, io: &mut Io<'_>, output: SelfCheckOutput) {
        let host = io.env.members.host(self.me);
        match output {
            SelfCheckOutput::Report(report) => {
                self.feed(io, MemberInput::Mesh(MeshInput::SelfReport(report)));
            }
            SelfCheckOutput::Look => {
                let address = SocketAddr::new(io.env.hosts.address(host), KUBELET_PORT);
                let name = Some(io.env.hosts.name(host).clone());
                self.check_port(
                    io,
                    CheckPurpose::SelfCheck,
                    address,
                    name,
                    SELF_CHECK_TIMEOUT,
                );
            }
            SelfCheckOutput::Glance { api } => {
                let healthz = io.kubelets.healthz(io.env, host);
                let api = api.then(|| self.connects_to_api(io));
                self.feed_checks(io.env, SelfCheckInput::Glanced { healthz, api });
            }
        }
    }

    fn proof_output(&mut self, io: &mut Io<'_>, output: ProofOutput) {
        let host = io.env.members.host(self.me);
        match output {
            ProofOutput::Member(input) => self.feed(io, input),
            ProofOutput::Check => {
                match io.kubelets.check_proof(io.env, io.api, host, PROOF_TIMEOUT) {
                    Ok(()) => self.feed_proof(io.env, ProofInput::Checked { passed: true }),
                    Err(after) => io.env.set_timer(self.me, after, ProcessEvent::ProofFailed),
                }
            }
        }
    }

    fn check_port(
        &self,
        io: &mut Io<'_>,
        purpose: CheckPurpose,
        address: SocketAddr,
        node: Option<NodeName>,
        timeout: Duration,
    ) {
        let check = PortCheck {
            by: io.env.members.pid(self.me),
            purpose,
            address,
            node,
            deadline: io.env.now() + timeout,
            retransmits: 0,
        };
        io.env.recorder.count().port_checks += 1;
        port::send_syn(io.env, io.kubelets, check);
    }

    /// Completes an agent's check of its own node, once the kubelet's port has been checked.
    fn finish_self_check(&mut self, io: &mut Io<'_>, port: PortAnswer) {
        let result = Looked {
            healthz: io.kubelets.healthz(io.env, io.env.members.host(self.me)),
            port,
            api: Some(self.connects_to_api(io)),
        };
        self.feed_checks(io.env, SelfCheckInput::Looked(result));
        self.drain(io);
    }

    /// Whether an agent's check of the API server passes.
    fn connects_to_api(&self, io: &Io<'_>) -> bool {
        let (host, now) = (io.env.members.host(self.me), io.env.now());
        // A stalled host connects if its packets flowed at some time within the timeout.
        let history = io.env.truth.history(host);
        let flowed = last_held(history, now, Duration::ZERO, |truth| !truth.sick);
        let connects = flowed.is_some_and(|at| now.since(at) < SELF_CHECK_TIMEOUT);
        connects && io.api.is_reachable(io.env, host)
    }
}

/// Adds an event of a member's mesh to the output of the run.
fn record(env: &mut Env, member: MemberId, event: &MeshEvent) {
    match *event {
        MeshEvent::StateChanged { key, from, to, .. } => {
            env.recorder.count().downs += u64::from(to == MemberState::Down);
            env.recorder.trace().word(key.0 ^ to as u64);
            if env.recorder.records_views()
                && let Some(about) = env.members.find(key)
            {
                env.record(What::Held {
                    by: member,
                    about,
                    from,
                    to,
                });
            }
        }
        MeshEvent::Claim(ref claim) => {
            if env.recorder.records_views()
                && matches!(claim.finding, Finding::Missed { .. })
                && let Some(by) = env.members.find(claim.accuser)
                && let Some(about) = env.members.find(claim.subject)
            {
                let at = member;
                env.record(What::Accused { at, by, about });
            }
        }
        MeshEvent::Refuted { .. } => env.record(What::Refuted { member }),
        MeshEvent::Suspended { late } => env.record(What::Suspended { member, late }),
        _ => {}
    }
}
