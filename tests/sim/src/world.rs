//! The engine: [`World`] owns the parts of a simulated cluster and dispatches events to them.
//!
//! Every part has private state, and uses only the parts in earlier rows.
//!
//! | Part | File | State |
//! | --- | --- | --- |
//! | `Scheduler` | `scheduler.rs` | The clock, the event queue and the members' wake-ups |
//! | `Net` | `net.rs` | Latency, loss, firewall rules and the random number generator |
//! | `Hosts` | `host.rs` | Addresses, power, wall clocks, and the delayed traffic of stalled hosts |
//! | `Directory` | `directory.rs` | The members' identities and hosts, and whether each process is up |
//! | `Recorder`, `GroundTruth` | `recorder.rs`, `truth.rs` | Records, counters, the trace hash, and each node's true history |
//! | `Settings` | `settings.rs` | The scenario's pools, database pods and fencer |
//! | `Env` | `env.rs` | The parts above, passed as one argument |
//! | `Links` | `link.rs` | Each member's QUIC endpoint: links, dials, handshakes and streams |
//! | `ApiServer` | `api.rs` | Nodes, Leases, pods and open watches |
//! | `Kubelets` | `kubelet.rs` | Lease renewals, status reports and pod watches |
//! | `KubeClient` | `client.rs` | One aggregator's API calls, around the production election, writer and pod controller |
//! | `Processes` | `process.rs` | Each member's inbox, CPU time, production roles and `KubeClient` |
//! | `Machines` | `machines.rs` | None. It borrows the parts above to boot, stop or add a machine |
//! | `Injector` | `inject.rs` | Scheduled and active faults |
//!
//! `Invariants` in `invariants.rs` is outside the world, and reads it through the `Facts` trait.

mod facts;
mod inspect;
mod setup;

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::api::ApiServer;
use crate::env::Env;
use crate::event::{Event, FaultEvent, ProcessEvent};
use crate::host::Stalled;
use crate::inject::Injector;
use crate::kubelet::Kubelets;
use crate::link::Links;
use crate::machines::Machines;
use crate::port;
use crate::process::{Process, Processes};
use crate::record::{FaultId, MemberId, Record};
use crate::settings::Settings;
use swimlet_scenario::{Fault, Network, Setting, Span, Topology, TopologyError};

/// The initial time of a world's clock. It is above zero so that ages can be subtracted from it.
const BEGIN: Moment = Moment::from_micros(1_000_000);

/// A cluster in virtual time.
///
/// Times passed in are relative to the end of the setup ([`World::began`]). Times returned are
/// moments on the world's clock.
pub struct World {
    seed: u64,
    began: Moment,
    env: Env,
    links: Links,
    api: ApiServer,
    kubelets: Kubelets,
    processes: Processes,
    injector: Injector,
}

impl World {
    /// Builds a cluster and starts it as the topology says.
    ///
    /// # Errors
    /// If the topology is invalid.
    pub fn new(topology: &Topology, network: &Network, seed: u64) -> Result<Self, TopologyError> {
        topology.check()?;
        let mut world = Self {
            seed,
            began: BEGIN,
            env: Env::new(BEGIN, topology.clone(), network.clone(), seed),
            links: Links::default(),
            api: ApiServer::default(),
            kubelets: Kubelets::default(),
            processes: Processes::default(),
            injector: Injector::new(seed),
        };
        setup::set_up(&mut world);
        Ok(world)
    }

    /// Advances the simulation by `time`.
    pub fn run_for(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Advances the simulation until `done`, for `time` at most, and returns whether it is done.
    /// `done` is called after each event, so it should be cheap.
    pub fn run_until(&mut self, time: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now() + time;
        while !done(self) {
            let Some(event) = self.env.scheduler.advance(end) else {
                return done(self);
            };
            self.env.recorder.record_event(self.now(), &event);
            self.dispatch(event);
        }
        true
    }

    /// Schedules a fault for `at` after [`World::began`], or now if that has passed. It ends after
    /// `lasts`, or without that at [`World::end`].
    pub fn schedule(&mut self, at: Span, lasts: Option<Span>, fault: Fault) -> FaultId {
        let id = self.injector.add(fault, lasts);
        let begin = Event::Fault(id, FaultEvent::Begin);
        self.env.scheduler.at(self.began + at.duration(), begin);
        id
    }

    /// Begins a fault now. It lasts until [`World::end`].
    pub fn inject(&mut self, fault: Fault) -> FaultId {
        let id = self.injector.add(fault, None);
        self.dispatch(Event::Fault(id, FaultEvent::Begin));
        id
    }

    /// Ends a fault now. One that has not begun never will.
    pub fn end(&mut self, id: FaultId) {
        self.dispatch(Event::Fault(id, FaultEvent::End));
    }

    /// Returns the records collected so far and clears them.
    pub fn take_records(&mut self) -> Vec<Record> {
        self.env.recorder.take_records()
    }

    /// Sets whether [`crate::What::Held`] and [`crate::What::Accused`] are recorded, which is the
    /// default. A mass failure in a large cluster produces millions.
    pub fn record_views(&mut self, on: bool) {
        self.env.recorder.record_views(on);
    }

    /// Replaces the settings. Their times count from [`World::began`].
    pub fn set_settings(&mut self, settings: &[Setting]) {
        self.env.settings = Settings::new(self.began, settings.to_vec());
    }

    /// Returns the modelled CPU time that a member has used, across its restarts.
    #[must_use]
    pub fn cpu_time(&self, member: MemberId) -> Duration {
        self.processes
            .get(member)
            .map_or(Duration::ZERO, Process::cpu_time)
    }

    fn parts(&mut self) -> (Machines<'_>, &mut Injector) {
        let machines = Machines {
            env: &mut self.env,
            links: &mut self.links,
            api: &mut self.api,
            kubelets: &mut self.kubelets,
            processes: &mut self.processes,
        };
        (machines, &mut self.injector)
    }

    fn dispatch(&mut self, event: Event) {
        let (mut machines, injector) = self.parts();
        let Machines {
            env, api, kubelets, ..
        } = &mut machines;
        match event {
            Event::Wake(member) => machines.with_process(member, Process::wake),
            Event::Resume(member) => machines.with_process(member, Process::resume),
            Event::PollPods(member) => machines.with_process(member, Process::poll_pods),
            Event::Packet { from, to, packet } => machines.deliver_packet(from, to, packet),
            Event::Process(to, event) => machines.deliver_event(to, event),
            Event::FromApi(to, event) => {
                let host = env.members.host(to.member);
                if env.hosts.is_stalled(host) {
                    env.hosts.stall(host, Stalled::FromApi(to, event));
                } else {
                    machines.deliver_event(to, ProcessEvent::Client(event));
                }
            }
            Event::Request(request) => api.serve(env, request, |env, api, node| {
                kubelets.pod_changed(env, api, node);
            }),
            Event::Syn(host, check) => port::receive_syn(env, kubelets, host, check),
            Event::RetransmitSyn(check) => port::send_syn(env, kubelets, check),
            Event::KubeletTimer(job) => kubelets.handle_timer(env, api, job),
            Event::KubeletRequest(job) => {
                if kubelets.apply(env, api, job) {
                    machines.update_truth(job.node);
                }
            }
            Event::MonitorNodes => api.monitor_nodes(env),
            Event::StartKubelet { node, boot } => {
                if env.hosts.is_still_up(node, boot) {
                    machines.start_kubelet(node);
                }
            }
            Event::StartProcess { member, boot } => {
                if env.hosts.is_still_up(env.members.host(member), boot) {
                    machines.start(member);
                }
            }
            Event::Fault(id, event) => injector.handle(&mut machines, id, event),
        }
    }
}
