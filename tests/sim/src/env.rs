//! The environment that every simulated program runs in.

use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{Moment, Role};

use crate::directory::Directory;
use crate::event::{Event, ProcessEvent};
use crate::host::Hosts;
use crate::net::{Delivery, Net};
use crate::record::{MemberId, NodeId, What};
use crate::recorder::Recorder;
use crate::scheduler::Scheduler;
use crate::settings::Settings;
use crate::truth::GroundTruth;
use swimlet_scenario::{Network, Port, Topology};

const AGENT_PORT: u16 = 10_270;
const AGGREGATOR_PORT: u16 = 10_271;

/// Time, the network, the machines and the run's output, passed as one argument.
///
/// Each of these keeps its state private and calls no other part of the simulation.
pub(crate) struct Env {
    topology: Topology,
    pub(crate) scheduler: Scheduler,
    pub(crate) net: Net,
    pub(crate) hosts: Hosts,
    pub(crate) members: Directory,
    pub(crate) recorder: Recorder,
    pub(crate) truth: GroundTruth,
    pub(crate) settings: Settings,
    /// When the CPU pool that agents share has finished the work so far.
    pub(crate) shared_cpu_free_at: Moment,
}

impl Env {
    pub(crate) fn new(now: Moment, topology: Topology, network: Network, seed: u64) -> Self {
        Self {
            topology,
            scheduler: Scheduler::new(now),
            net: Net::new(network, seed),
            hosts: Hosts::default(),
            members: Directory::new(),
            recorder: Recorder::new(seed),
            truth: GroundTruth::default(),
            settings: Settings::default(),
            shared_cpu_free_at: now,
        }
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Whether an API server runs on this node.
    pub(crate) fn is_control_plane(&self, node: NodeId) -> bool {
        node.0 < self.api_servers()
    }

    /// The number of API servers. A node runs one at most.
    pub(crate) fn api_servers(&self) -> u32 {
        u32::from(self.topology.api_servers).min(self.topology.nodes)
    }

    pub(crate) fn now(&self) -> Moment {
        self.scheduler.now()
    }

    pub(crate) fn record(&mut self, what: What) {
        self.recorder.record(self.now(), what);
    }

    /// Schedules an event for the current run of a member's process.
    pub(crate) fn set_timer(&mut self, member: MemberId, delay: Duration, event: ProcessEvent) {
        let event = Event::Process(self.members.pid(member), event);
        self.scheduler.after(delay, event);
    }

    /// Decides what happens to a packet between two hosts.
    pub(crate) fn delivery(
        &mut self,
        from: NodeId,
        to: NodeId,
        port: Port,
        bytes: Option<usize>,
    ) -> Delivery {
        let end = |node| (node, self.hosts.zone(node));
        self.net.delivery(end(from), end(to), port, bytes)
    }

    /// Records that `reader` read a packet from a host. It counts as an answer only if the reader
    /// is on another host that is not stalled.
    pub(crate) fn note_answer(&mut self, from: NodeId, reader: MemberId) {
        let reader = self.members.host(reader);
        if from != reader && !self.hosts.is_stalled(reader) {
            self.truth.note_answer(self.now(), from);
        }
    }

    /// The CPU limit that the settings give a member now.
    pub(crate) fn millicores(&self, member: MemberId) -> Option<u32> {
        let (host, role) = (self.members.host(member), self.members.role(member));
        self.settings.millicores(host, role, self.now())
    }

    /// The address of a member's socket.
    pub(crate) fn address_of(&self, member: MemberId) -> SocketAddr {
        let port = match self.members.role(member) {
            Role::Agent => AGENT_PORT,
            Role::Aggregator => AGGREGATOR_PORT,
        };
        SocketAddr::new(self.hosts.address(self.members.host(member)), port)
    }

    /// The member at an address, whether its process is up or not.
    pub(crate) fn listener(&self, address: SocketAddr) -> Option<MemberId> {
        let host = self.hosts.at(address.ip())?;
        match address.port() {
            AGENT_PORT => self.members.agent_on(host),
            AGGREGATOR_PORT => self.members.aggregator_on(host),
            _ => None,
        }
    }

    /// The addresses of the aggregators, as the headless Service resolves.
    pub(crate) fn seeds(&self) -> Vec<SocketAddr> {
        let aggregators = self.members.aggregators().iter();
        aggregators.map(|member| self.address_of(*member)).collect()
    }
}
