//! The members' processes: when they start and stop, and when they get to run.
//!
//! What arrives while a process cannot run waits in its inbox. As in the binary's driver, it is
//! read before the timers fire, and what arrives meanwhile is read after them.

pub(crate) mod config;
mod costs;
mod cpu;
mod fencer;
mod inbox;
mod instance;
mod liar;

pub use cpu::within_quota;

use std::sync::Arc;
use std::time::Duration;

use swimlet_mesh::{Commons, Roster};
use swimlet_protocol::{
    Bounded, Generation, Incarnation, MemberRecord, MemberState, Role, SyncMember, SyncPart,
};

use crate::env::Env;
use crate::event::{Event, Pid, ProcessEvent};
use crate::fault_count::FaultCount;
use crate::host::{KUBELET_PORT, zone_name};
use crate::packet::Packet;
use crate::record::{MemberId, What};
use cpu::Cpu;
use inbox::{Arrival, Inbox};
pub(crate) use instance::{Instance, Io};

/// The process of every member.
#[derive(Default)]
pub(crate) struct Processes {
    processes: Vec<Process>,
    /// The names that all meshes share to save memory.
    commons: Commons,
    /// While a formed cluster is set up, the member table that agents start with.
    roster: Option<Roster>,
}

/// One member's process, across restarts.
pub(crate) struct Process {
    me: MemberId,
    instance: Option<Box<Instance>>,
    generation: Generation,
    frozen: FaultCount,
    lies: FaultCount,
    cpu: Cpu,
    inbox: Inbox,
    /// Whether an [`Event::Resume`] is queued.
    resume_scheduled: bool,
}

impl Processes {
    pub(crate) fn add(&mut self, me: MemberId) {
        self.processes.push(Process {
            me,
            instance: None,
            generation: Generation::default(),
            frozen: FaultCount::default(),
            lies: FaultCount::default(),
            cpu: Cpu::default(),
            inbox: Inbox::default(),
            resume_scheduled: false,
        });
    }

    pub(crate) fn get(&self, member: MemberId) -> Option<&Process> {
        self.processes.get(member.0 as usize)
    }

    pub(crate) fn get_mut(&mut self, member: MemberId) -> &mut Process {
        &mut self.processes[member.0 as usize]
    }

    /// The roles of a member whose process is up.
    pub(crate) fn instance(&self, member: MemberId) -> Option<&Instance> {
        self.get(member)?.instance.as_deref()
    }

    /// Lets the meshes share the names of all members so far.
    pub(crate) fn share_names(&mut self, env: &Env) {
        let keys = env.members.ids().map(|member| env.members.key(member));
        self.commons = Commons::of(keys.collect::<Vec<_>>());
    }

    /// Fixes every member's first generation, and lets agents start with the full member table
    /// until [`Self::end_preload`]. Returns that table as a sync response.
    pub(crate) fn preload(&mut self, env: &Env) -> Vec<SyncPart> {
        let mut records = Vec::new();
        for process in &mut self.processes {
            process.next_generation(env);
            records.push(Arc::new(process.record(env)));
        }
        let cluster = env.members.cluster();
        self.roster = Some(Roster::new(cluster, &self.commons, records.iter().cloned()));
        let alive = |record| SyncMember {
            record,
            incarnation: Incarnation::default(),
            state: MemberState::Alive,
            heard_s: 0,
        };
        let mut rest = records.into_iter().map(alive).peekable();
        let mut parts = Vec::new();
        while rest.peek().is_some() {
            let members = Bounded::fill(&mut rest);
            let more = rest.peek().is_some();
            parts.push(SyncPart { members, more });
        }
        parts
    }

    pub(crate) fn end_preload(&mut self) {
        self.roster = None;
    }

    /// Starts a process, unless it is up or its host has no power. Returns whether it did.
    pub(crate) fn start(&mut self, io: &mut Io<'_>, member: MemberId) -> bool {
        let host = io.env.members.host(member);
        if !io.env.hosts.has_power(host) || io.env.members.is_up(member) {
            return false;
        }
        let process = &mut self.processes[member.0 as usize];
        if self.roster.is_none() {
            process.next_generation(io.env);
        }
        let record = process.record(io.env);
        let is_agent = record.role == Role::Agent;
        // An aggregator joins instead, because its judge must see each member arrive.
        let roster = self.roster.as_ref().filter(|_| is_agent);
        let mut instance = Box::new(Instance::new(io, member, record, &self.commons, roster));
        instance.set_lies(process.lies.is_active());
        io.env.members.set_up(member, true);
        if is_agent && (io.api.replace_pod(host) || io.api.pods().is_stopped(host)) {
            io.kubelets.pod_changed(io.env, io.api, host);
        }
        io.env.record(What::Started { member });
        instance.start(io, roster.is_some());
        process.instance = Some(instance);
        process.schedule(io.env);
        true
    }
}

// Life cycle and faults.
impl Process {
    fn next_generation(&mut self, env: &Env) {
        let wall_us = env.hosts.wall_clock(env.members.host(self.me), env.now());
        let wall_ms = u64::try_from(wall_us / 1_000).unwrap_or_default();
        // The state directory remembers the last one, whatever the clock says.
        self.generation = Generation(wall_ms.max(self.generation.0 + 1));
    }

    fn record(&self, env: &Env) -> MemberRecord {
        let identity = env.members.identity(self.me);
        let address = env.address_of(self.me);
        MemberRecord {
            role: identity.role,
            name: identity.name.clone(),
            generation: self.generation,
            zone: zone_name(env.hosts.zone(env.members.host(self.me))),
            addresses: Bounded::fill(&mut std::iter::once(address)),
            kubelet_port: match identity.role {
                Role::Agent => KUBELET_PORT,
                Role::Aggregator => 0,
            },
        }
    }

    /// Stops the process and returns whether it was up. A frozen one cannot leave gracefully.
    pub(crate) fn stop(&mut self, io: &mut Io<'_>, gracefully: bool) -> bool {
        let (member, goodbye) = (self.me, gracefully && self.can_run(io.env));
        let Some(mut instance) = self.instance.take() else {
            return false;
        };
        if goodbye {
            instance.leave(io);
        }
        self.inbox = Inbox::default();
        self.cpu.reset();
        io.links.reset(member);
        io.api.sessions().disconnect(member);
        let env = &mut *io.env;
        env.members.set_up(member, false);
        env.scheduler.set_wake(member, None);
        env.recorder.record_leadership(env.now(), member, false);
        env.record(What::Stopped { member, goodbye });
        true
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen.is_active()
    }

    pub(crate) fn set_frozen(&mut self, on: bool) {
        self.frozen.set(on);
    }

    pub(crate) fn set_lies(&mut self, on: bool) {
        self.lies.set(on);
        if let Some(instance) = &mut self.instance {
            instance.set_lies(self.lies.is_active());
        }
    }

    pub(crate) fn is_starved(&self) -> bool {
        self.cpu.is_limited()
    }

    pub(crate) fn cpu_time(&self) -> Duration {
        self.cpu.used()
    }

    pub(crate) fn cpu(&mut self) -> &mut Cpu {
        &mut self.cpu
    }
}

// Running.
impl Process {
    /// Whether the process is up, and neither it nor its host is frozen.
    fn can_run(&self, env: &Env) -> bool {
        self.instance.is_some() && !self.is_frozen() && env.hosts.runs(env.members.host(self.me))
    }

    fn is_busy(&self, env: &Env) -> bool {
        !self.inbox.is_empty() || self.cpu.busy_until() > env.now()
    }

    /// Whether the process handles a new input at once.
    fn is_idle(&self, env: &Env) -> bool {
        !self.is_busy(env) && self.can_run(env)
    }

    pub(crate) fn deliver_packet(&mut self, io: &mut Io<'_>, from: MemberId, packet: Packet) {
        if self.instance.is_some() {
            self.deliver(io, Arrival::Packet(from, packet));
        } else {
            io.env.recorder.count().frames_lost += 1;
        }
    }

    /// Delivers an event, unless the run that it is for has ended.
    pub(crate) fn deliver_event(&mut self, io: &mut Io<'_>, to: Pid, event: ProcessEvent) {
        if self.instance.is_some() && io.env.members.pid(self.me) == to {
            self.deliver(io, Arrival::Event(event));
        }
    }

    fn deliver(&mut self, io: &mut Io<'_>, arrival: Arrival) {
        self.cpu.wait_for_turn(io.env, self.me);
        if self.is_idle(io.env) {
            self.read(io, arrival);
            self.schedule(io.env);
        } else if self
            .inbox
            .push(arrival, io.env.millicores(self.me).is_some())
        {
            let counters = io.env.recorder.count();
            counters.inbox_max = counters.inbox_max.max(self.inbox.packets() as u64);
            self.schedule_resume(io.env);
        } else {
            io.env.recorder.count().frames_overflow += 1;
        }
    }

    /// Handles [`Event::PollPods`]. A frozen process polls again at its next timer.
    pub(crate) fn poll_pods(&mut self, io: &mut Io<'_>) {
        if self.can_run(io.env)
            && let Some(client) = self.instance.as_deref_mut().and_then(Instance::client)
        {
            client.poll_pods(io.env, io.api);
        }
    }

    /// Handles [`Event::Wake`].
    pub(crate) fn wake(&mut self, io: &mut Io<'_>) {
        self.cpu.wait_for_turn(io.env, self.me);
        if self.is_idle(io.env) {
            self.fire_timers(io);
            self.schedule(io.env);
        } else {
            // The timers fire once it has read its inbox.
            io.env.scheduler.set_wake(self.me, None);
            self.schedule_resume(io.env);
        }
    }

    /// Handles [`Event::Resume`]: reads the inbox for as long as there is CPU time.
    pub(crate) fn resume(&mut self, io: &mut Io<'_>) {
        self.resume_scheduled = false;
        if !self.can_run(io.env) {
            return;
        }
        if let Some(instance) = &mut self.instance {
            instance.wake_if_late(io);
        }
        let now = io.env.now();
        while self.cpu.busy_until() <= now {
            let is_due = self
                .instance
                .as_ref()
                .is_some_and(|it| it.next_wake() <= now);
            if self.inbox.yields_to_timers(is_due) {
                self.fire_timers(io);
            } else if let Some(arrival) = self.inbox.pop() {
                self.read(io, arrival);
            } else {
                break;
            }
        }
        self.schedule(io.env);
    }

    /// Queues an [`Event::Resume`], unless one is queued or the process cannot run.
    pub(crate) fn schedule_resume(&mut self, env: &mut Env) {
        if self.can_run(env) && !std::mem::replace(&mut self.resume_scheduled, true) {
            let resume = Event::Resume(self.me);
            env.scheduler.at(self.cpu.busy_until(), resume);
        }
    }

    /// Schedules the next wake-up, or a resume if the process is busy.
    fn schedule(&mut self, env: &mut Env) {
        let is_busy = self.is_busy(env);
        let instance = self.instance.as_ref().filter(|_| !is_busy);
        let wake = instance.map(|instance| instance.next_wake().max(env.now()));
        env.scheduler.set_wake(self.me, wake);
        if is_busy {
            self.schedule_resume(env);
        }
    }

    fn read(&mut self, io: &mut Io<'_>, arrival: Arrival) {
        let Some(instance) = &mut self.instance else {
            return;
        };
        io.env.recorder.count().inputs += 1;
        let is_packet = matches!(arrival, Arrival::Packet(..));
        let reading = costs::of_arrival(&arrival, io.env.now());
        match arrival {
            Arrival::Packet(from, packet) => instance.receive(io, from, packet),
            Arrival::Event(event) => instance.handle(io, event),
        }
        let work = reading + instance.take_work(io.env);
        self.cpu.charge(io.env, self.me, work, is_packet);
    }

    fn fire_timers(&mut self, io: &mut Io<'_>) {
        self.inbox.timers_fired();
        if let Some(instance) = &mut self.instance {
            instance.fire_timers(io);
            let work = costs::WAKE + instance.take_work(io.env);
            self.cpu.charge(io.env, self.me, work, false);
        }
    }
}
