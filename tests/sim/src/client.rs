//! An aggregator's Kubernetes client: its watch, its candidacy, its Lease reads and its writes.
//!
//! The election, the Lease observer, the writer, the pod controller and all limits are those of
//! `swimlet-kube-logic`. Only the calls around them are modelled.

mod attempt;
mod calls;
mod connections;
mod election;
mod gate;
mod pods;
mod watch;
mod writes;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::{
    ApiHealth, Decision, Input, LeaseRead, Mode, NodeRef, RegimeSeen, WatchHealth, WriteOutcome,
};
use swimlet_kube_logic::{
    Detection, ElectionAction, Fault, LEASE_READS_MAX, LOOK_EVERY, Look, Observer, READS_AT_ONCE,
    RegimeAction, Schedule, may_request,
};
use swimlet_protocol::{Moment, NodeName};
use swimlet_roles::AggregatorOutput;

use crate::api::ApiServer;
use crate::env::Env;
use crate::event::{ClientEvent, Operation, ProcessEvent, Reply, WatchEvent};
use crate::process::config;
use crate::record::{MemberId, What};
use crate::scheduler::LocalClock;
use attempt::Attempt;
use calls::InFlight;
use connections::{Connections, Pool, Status};
use election::Elector;
use pods::PodDriver;
use watch::NodeWatch;

/// The timeout of every call but a list.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The client of one aggregator process. Its moments are on that process's clock.
pub(crate) struct KubeClient {
    me: MemberId,
    clock: LocalClock,
    calls: BTreeMap<u64, InFlight>,
    connections: Connections,
    next_poll: Option<Moment>,
    elector: Elector,
    watch: NodeWatch,
    reported: Reported,
    /// Finds out how often kubelets send heartbeats.
    observer: Observer,
    observer_due: Moment,
    lease_reads: VecDeque<NodeRef>,
    lease_reads_in_flight: usize,
    writes: Schedule,
    pods: PodDriver,
    gate: gate::Gate,
    /// The mode of each node's latest decision, which is the one that `writes` keeps.
    modes: BTreeMap<NodeName, Mode>,
}

/// The values last reported to the judge.
#[derive(Default)]
struct Reported {
    api: Option<ApiHealth>,
    paused: Option<bool>,
    leads: Option<bool>,
    watch: Option<WatchHealth>,
    regime: RegimeSeen,
    leases_suffice: Option<bool>,
    grace: Option<Duration>,
    has_backlog: Option<bool>,
}

/// What a call in flight is for.
enum Call {
    Elect,
    Heartbeat(NodeName),
    /// The read or the patch of a request through a Node.
    NodeHeartbeat(NodeRef),
    List,
    ReadLease(NodeRef),
    SampleLease(NodeRef),
    Write(Box<Attempt>),
}

/// The work that an event or an output of the judge has left for the client.
///
/// The judge reacts to each input before the client goes on, and its reaction may use the client.
/// So the caller handles each result of [`KubeClient::next_input`] completely before the next call.
#[must_use]
pub(crate) struct Work(VecDeque<Task>);

/// A step of [`Work`]. The tasks that it returns run before those that follow it.
enum Task {
    /// Passes an input to the judge.
    Notify(Input),
    /// Does whatever is due.
    Poll,
    PollWatch,
    PollObserver,
    StartLeaseReads,
    StartWrites,
    PollAt(Moment),
    Apply(WatchEvent),
    ListApplied,
    ReportStatus,
    PatchNode(NodeRef, u64),
    Continue(Box<Attempt>),
    ReportWrite(Box<Decision>, WriteOutcome),
}

// The interface for the process.
impl KubeClient {
    /// Creates a client and connects it to the API server. It is idle until [`Self::start`].
    pub(crate) fn new(
        env: &Env,
        api: &mut ApiServer,
        me: MemberId,
        clock: LocalClock,
        seed: u64,
    ) -> Self {
        let now = clock.local(env.now());
        // Unique among processes, restarts included.
        let suffix = env.members.key(me).0 ^ seed;
        let name = format!("{}_{suffix:016x}", env.members.identity(me).name);
        api.sessions().connect(me, name.clone());
        Self {
            me,
            clock,
            calls: BTreeMap::new(),
            connections: Connections::new(seed),
            next_poll: None,
            elector: Elector::new(now, name, seed),
            watch: NodeWatch::new(now, seed),
            reported: Reported::default(),
            observer: Observer::default(),
            observer_due: now,
            lease_reads: VecDeque::new(),
            lease_reads_in_flight: 0,
            writes: Schedule::new(now, Arc::default(), seed),
            pods: PodDriver::new(now, seed),
            gate: gate::Gate::default(),
            modes: BTreeMap::new(),
        }
    }

    pub(crate) fn start(&mut self, env: &mut Env) {
        self.poll_after(env, Duration::ZERO);
    }

    /// Gives up the election's Lease on a graceful stop, if the server is reachable.
    pub(crate) fn release(&self, env: &mut Env, api: &mut ApiServer) {
        if self.is_connected(env, api) && self.elector.leads(self.now(env)) {
            api.elect(
                env,
                self.me,
                ElectionAction::Release,
                self.elector.version(),
            );
        }
    }

    pub(crate) fn handle_event(&mut self, env: &Env, api: &mut ApiServer, it: ClientEvent) -> Work {
        let now = self.now(env);
        let mut tasks = Vec::new();
        match it {
            ClientEvent::CallEnded { id, reply } => {
                if let Some(call) = self.end_call(now, id, reply.is_some()) {
                    tasks = self.call_ended(now, api, call, reply.map(|reply| *reply));
                    tasks.push(Task::Poll);
                }
            }
            ClientEvent::Watch(event) => {
                let connected = self.watch_is_connected(env, api);
                tasks.extend(self.watch.receive(*event, connected).map(Task::Apply));
            }
            ClientEvent::PodReport(node, report) => {
                let node = *node;
                tasks.push(Task::Notify(Input::Pods { node, report }));
            }
            // Timers are not cancelled, so this one may have been replaced.
            ClientEvent::Poll if self.next_poll.is_some_and(|next| next > now) => {}
            ClientEvent::Poll => {
                self.next_poll = None;
                tasks.push(Task::Poll);
            }
        }
        Work(tasks.into())
    }

    /// Hides or shows the agent pods of the nodes whose mode has changed.
    pub(crate) fn apply_modes(&mut self, env: &Env) -> Work {
        Work(
            self.gate
                .apply_modes(env)
                .into_iter()
                .map(Task::Notify)
                .collect(),
        )
    }

    /// Carries out an output of the aggregator role. [`Output::Member`] is not for the client.
    pub(crate) fn handle_output(
        &mut self,
        env: &mut Env,
        api: &ApiServer,
        it: AggregatorOutput,
    ) -> Work {
        let (member, now) = (self.me, self.now(env));
        let task = match it {
            AggregatorOutput::Decide(decision) => Some(self.queue_write(env, *decision)),
            AggregatorOutput::Pods(node, order, basis) => {
                self.update_pods(env, |pods, now| pods.set_order(now, &node, order, *basis));
                None
            }
            AggregatorOutput::SuspectedNodes(nodes) => {
                self.update_pods(env, |pods, now| pods.set_suspects(now, nodes));
                None
            }
            AggregatorOutput::ReadLease(node) => Some(self.queue_lease_read(node)),
            AggregatorOutput::RequestHeartbeat(request) if self.elector.may_act(now) => {
                let call = Call::Heartbeat(request.node.clone());
                self.call(env, api, call, Operation::Heartbeat(request));
                None
            }
            AggregatorOutput::RequestHeartbeat(request) => {
                Some(Task::Notify(Input::RequestFailed(request.node)))
            }
            AggregatorOutput::RequestThroughNode(node) => {
                let read = Operation::GetNode(node.clone());
                self.call(env, api, Call::NodeHeartbeat(node), read);
                None
            }
            AggregatorOutput::LeaveApiServer(_) => return self.leave_api_server(env),
            AggregatorOutput::Answering(nodes) => {
                self.observer
                    .set_answering_agents(|node| nodes.contains(node));
                None
            }
            AggregatorOutput::StepDown(reason) => {
                env.record(What::StepsDown { member, reason });
                self.elector.election().step_down(now);
                Some(Task::PollAt(now))
            }
            AggregatorOutput::Stand(stands) => {
                self.elector.election().stand(now, stands);
                None
            }
            AggregatorOutput::Suspects(aggregators) => {
                self.elector.election().suspect(now, aggregators);
                Some(Task::PollAt(now))
            }
            AggregatorOutput::Notice(notice) => {
                env.record(What::Noticed { by: member, notice });
                None
            }
            AggregatorOutput::Round { .. } | AggregatorOutput::Member(_) => None,
        };
        Work(task.into_iter().collect())
    }

    /// Does `work` up to the next input for the judge. Returns `None` when it is finished.
    pub(crate) fn next_input(
        &mut self,
        env: &mut Env,
        api: &mut ApiServer,
        work: &mut Work,
    ) -> Option<Input> {
        loop {
            let now = self.now(env);
            let Some(task) = work.0.pop_front() else {
                let has_backlog = self.has_request_backlog();
                let is_new = self.reported.has_backlog.replace(has_backlog) != Some(has_backlog);
                return is_new.then_some(Input::RequestBacklog(has_backlog));
            };
            let tasks = match task {
                Task::Notify(input) => {
                    if let Input::Leadership(leads) = input {
                        env.recorder.record_leadership(env.now(), self.me, leads);
                    }
                    self.pods.observe(now, &input);
                    return Some(input);
                }
                Task::Poll => self.poll(env, api),
                Task::PollWatch => self.poll_watch(env, api),
                Task::PollObserver => self.poll_observer(env, api),
                Task::StartWrites => self.start_writes(now),
                Task::Apply(event) => self.apply(env, event),
                Task::ReportStatus => self.report_status(now),
                Task::Continue(attempt) => self.continue_write(env, api, attempt),
                Task::ReportWrite(decision, outcome) => self.report_write(env, *decision, outcome),
                Task::StartLeaseReads => {
                    self.start_lease_reads(env, api);
                    continue;
                }
                Task::PatchNode(node, version) => {
                    let patch = Operation::NodeHeartbeat(node.clone(), version);
                    self.call(env, api, Call::NodeHeartbeat(node), patch);
                    continue;
                }
                Task::PollAt(at) => {
                    self.poll_after(env, at.since(now));
                    continue;
                }
                Task::ListApplied => {
                    self.watch.note_received(now);
                    continue;
                }
            };
            for task in tasks.into_iter().rev() {
                work.0.push_front(task);
            }
        }
    }
}

// Calls and timers.
impl KubeClient {
    fn now(&self, env: &Env) -> Moment {
        self.clock.local(env.now())
    }

    /// Whether requests and watch events get through without delay.
    fn is_connected(&self, env: &Env, api: &ApiServer) -> bool {
        let host = env.members.host(self.me);
        api.is_reachable(env, host) && !env.hosts.is_stalled(host)
    }

    fn watch_is_connected(&mut self, env: &Env, api: &ApiServer) -> bool {
        let status = self.connections.status(env, self.now(env), Pool::Watch);
        status == Status::Open && self.is_connected(env, api)
    }

    /// Handles the result of a call. A missing reply is a timeout.
    fn call_ended(
        &mut self,
        now: Moment,
        api: &mut ApiServer,
        call: Call,
        reply: Option<Reply>,
    ) -> Vec<Task> {
        let mut tasks = Vec::new();
        match (call, reply) {
            (Call::Elect, reply) => self.elector.call_ended(now, reply),
            (Call::List, Some(Reply::List(nodes, pods))) => {
                tasks.extend(
                    self.watch
                        .on_listed(nodes, pods)
                        .into_iter()
                        .map(Task::Apply),
                );
                tasks.extend([Task::Notify(Input::NodesListed), Task::ListApplied]);
            }
            (Call::List, _) => {
                self.watch.list_failed(now);
                api.sessions().close_watch(self.me);
            }
            (Call::Heartbeat(_), Some(Reply::Heartbeat { accepted: true })) => {}
            (Call::Heartbeat(node), _) => tasks.push(Task::Notify(Input::RequestFailed(node))),
            (Call::NodeHeartbeat(node), reply) => {
                tasks.push(match reply {
                    Some(Reply::Node(Some((seen, version))))
                        if may_request(&seen, &node) && self.elector.may_act(now) =>
                    {
                        Task::PatchNode(node, version)
                    }
                    reply => Task::Notify(Input::NodeRequestEnded {
                        node,
                        is_stored: matches!(reply, Some(Reply::Heartbeat { accepted: true })),
                    }),
                });
            }
            (Call::ReadLease(node), reply) => {
                self.lease_reads_in_flight -= 1;
                let read = match reply {
                    Some(Reply::Lease(read)) => read,
                    _ => LeaseRead::Failed,
                };
                tasks.push(Task::Notify(Input::Lease { node, read }));
            }
            (Call::SampleLease(node), reply) => {
                let sample = match reply {
                    Some(Reply::LeaseSample(sample)) => sample,
                    _ => Look::Failed,
                };
                self.observer.looked(now, &node, sample);
                self.observer_due = now;
            }
            (Call::Write(attempt), reply) => {
                let reply = reply.ok_or(Fault::Timeout(CALL_TIMEOUT));
                let may_act = self.elector.may_act(now);
                tasks.push(Task::Continue(attempt.answer(now, may_act, reply)));
            }
        }
        tasks
    }

    /// Sets the timer, unless it fires earlier anyway.
    fn poll_after(&mut self, env: &mut Env, delay: Duration) {
        // One more microsecond, so that the deadline has passed by then.
        let delay = delay + Duration::from_micros(1);
        let at = self.now(env) + delay;
        if self.next_poll.is_none_or(|next| at < next) {
            self.next_poll = Some(at);
            env.set_timer(self.me, delay, ProcessEvent::Client(ClientEvent::Poll));
        }
    }

    fn poll(&mut self, env: &mut Env, api: &ApiServer) -> Vec<Task> {
        let now = self.now(env);
        self.deliver(env, api);
        match self.elector.poll(now) {
            election::Next::Call(action, version) => {
                self.call(env, api, Call::Elect, Operation::Elect(action, version));
            }
            election::Next::PollAt(at) => self.poll_after(env, at.since(now)),
            election::Next::Nothing => {}
        }
        // For everything that has no deadline of its own.
        self.poll_after(env, LOOK_EVERY);
        vec![
            Task::PollWatch,
            Task::ReportStatus,
            Task::PollObserver,
            Task::StartLeaseReads,
            Task::StartWrites,
        ]
    }

    /// Reports status changes to the judge. Inputs that can forbid a mark come before those that
    /// permit one.
    fn report_status(&mut self, now: Moment) -> Vec<Task> {
        fn changed<T: Copy + PartialEq>(reported: &mut Option<T>, value: T) -> Option<T> {
            (reported.replace(value) != Some(value)).then_some(value)
        }
        let (reported, elector) = (&mut self.reported, &self.elector);
        let api = elector.api_health();
        let inputs = [
            api.and_then(|health| changed(&mut reported.api, health))
                .map(Input::Api),
            changed(&mut reported.paused, elector.is_paused()).map(Input::Paused),
            changed(&mut reported.leads, elector.leads(now)).map(Input::Leadership),
            changed(&mut reported.watch, self.watch.health(now)).map(Input::NodeWatch),
        ];
        inputs.into_iter().flatten().map(Task::Notify).collect()
    }
}

// Reads.
impl KubeClient {
    fn poll_watch(&mut self, env: &mut Env, api: &mut ApiServer) -> Vec<Task> {
        let now = self.now(env);
        if self.connections.close_silent(env, now) {
            self.watch.reconnect(now);
            return vec![Task::Notify(Input::ApiServerLost)];
        }
        if let Status::OpensAt(at) = self.connections.status(env, now, Pool::Watch) {
            return vec![Task::PollAt(at)];
        }
        let connected = self.watch_is_connected(env, api);
        match self.watch.poll(now, connected) {
            watch::Next::List => {
                let id = self.call(env, api, Call::List, Operation::List);
                api.sessions().request_watch(self.me, id);
                Vec::new()
            }
            watch::Next::Deliver(events) => events.into_iter().map(Task::Apply).collect(),
        }
    }

    fn apply(&mut self, env: &Env, event: WatchEvent) -> Vec<Task> {
        let now = self.now(env);
        self.watch.note_received(now);
        let mut inputs = Vec::new();
        match event {
            WatchEvent::Node(id, seen, routes) => {
                let (node, policy) = (seen.node.clone(), config::policy(env, &seen.node));
                self.observer.see(now, &seen, false);
                inputs.extend(self.watch.insert(id, &seen.node).map(Input::NodeGone));
                let control_plane = env.is_control_plane(id).then(|| seen.node.clone());
                inputs.push(Input::Node(*seen));
                inputs.push(self.gate.routes(env, id, routes));
                inputs.push(Input::Policy { node, policy });
                inputs.extend(control_plane.map(Input::ControlPlaneNode));
            }
            WatchEvent::NodeDeleted(id, node) => {
                self.observer.forget(&node);
                self.watch.remove(id, &node);
                inputs.push(Input::NodeGone(node));
            }
            WatchEvent::Pod(id, pod, routes) => inputs.extend(self.gate.pod(env, id, pod, routes)),
        }
        let tasks = inputs.into_iter().map(Task::Notify);
        tasks.chain([Task::ReportStatus]).collect()
    }

    fn poll_observer(&mut self, env: &mut Env, api: &ApiServer) -> Vec<Task> {
        let now = self.now(env);
        if now < self.observer_due {
            return Vec::new();
        }
        // The real client reads the controller managers' flags.
        let grace = env.topology().in_tree_grace.duration();
        if !grace.is_zero() {
            self.observer.set_flags(now, Detection::with_grace(grace));
        }
        if env.settings.is_declared_external(env.now()) {
            self.observer.declare_external();
        }
        match self.observer.poll(now) {
            RegimeAction::Look(node) => {
                let call = Call::SampleLease(node.clone());
                self.call(env, api, call, Operation::SampleLease(node));
            }
            RegimeAction::Sleep(until) => {
                self.observer_due = until;
                let report = self.observer.report(now);
                let (seen, suffice) = (report.seen(), self.observer.leases_suffice(now, &report));
                let reported = &mut self.reported;
                let grace = (!grace.is_zero()).then_some(grace);
                let inputs = [
                    (std::mem::replace(&mut reported.grace, grace) != grace)
                        .then_some(Input::InTreeGrace(grace)),
                    (std::mem::replace(&mut reported.regime, seen) != seen)
                        .then_some(Input::Regime(seen)),
                    (reported.leases_suffice.replace(suffice) != Some(suffice))
                        .then_some(Input::LeasesSuffice(suffice)),
                ];
                return inputs.into_iter().flatten().map(Task::Notify).collect();
            }
        }
        Vec::new()
    }

    fn queue_lease_read(&mut self, node: NodeRef) -> Task {
        if self.lease_reads.len() + self.lease_reads_in_flight >= LEASE_READS_MAX {
            let read = LeaseRead::Failed;
            return Task::Notify(Input::Lease { node, read });
        }
        self.lease_reads.push_back(node);
        Task::StartLeaseReads
    }

    fn start_lease_reads(&mut self, env: &mut Env, api: &ApiServer) {
        while self.lease_reads_in_flight < READS_AT_ONCE
            && let Some(node) = self.lease_reads.pop_front()
        {
            self.lease_reads_in_flight += 1;
            let call = Call::ReadLease(node.clone());
            self.call(env, api, call, Operation::GetLease(node));
        }
    }
}
