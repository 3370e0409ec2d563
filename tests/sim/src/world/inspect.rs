//! Read-only views of a world, for scenarios, measurements and tests.

use swimlet_judge::{Judge, ReadyCondition, Standing};
use swimlet_mesh::Mesh;
use swimlet_protocol::{MemberState, Moment, NodeName, Role};

use super::World;
use crate::record::{Counters, MemberId, MemberView, NodeId, Record, Traffic, Truth};
use swimlet_scenario::{Network, Topology};

impl World {
    /// Returns the current simulated time.
    #[must_use]
    pub fn now(&self) -> Moment {
        self.env.now()
    }

    /// Returns the simulated time at which the cluster's setup finished and the run began.
    #[must_use]
    pub fn began(&self) -> Moment {
        self.began
    }

    /// Returns the seed that determines the run.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the topology that the world was built from.
    #[must_use]
    pub fn topology(&self) -> &Topology {
        self.env.topology()
    }

    /// Returns the network that the world was built with, without faults.
    #[must_use]
    pub fn network(&self) -> &Network {
        self.env.net.base()
    }

    /// Returns what has happened since [`World::began`], in order.
    #[must_use]
    pub fn records(&self) -> &[Record] {
        self.env.recorder.records()
    }

    /// Returns the number of nodes, including removed ones. Their IDs are `0..nodes`.
    #[must_use]
    pub fn nodes(&self) -> u32 {
        self.env.hosts.count()
    }

    /// Returns the number of members, including stopped ones. Their IDs are `0..members`.
    #[must_use]
    pub fn members(&self) -> u32 {
        self.env.members.count()
    }

    /// Returns the agent of a node, if it ever had one.
    #[must_use]
    pub fn agent_of(&self, node: NodeId) -> Option<MemberId> {
        self.env.members.agent_on(node)
    }

    /// Returns the aggregator on a node.
    #[must_use]
    pub fn aggregator_on(&self, node: NodeId) -> Option<MemberId> {
        self.env.members.aggregator_on(node)
    }

    /// Returns the IDs of all aggregators.
    #[must_use]
    pub fn aggregators(&self) -> Vec<MemberId> {
        self.env.members.aggregators().to_vec()
    }

    /// Returns the aggregator that most recently learned that it holds the Lease. A frozen one may
    /// not know yet that it has lost it.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        self.env.recorder.leader()
    }

    /// Returns the zone of a node, or 0 for an unknown node.
    #[must_use]
    pub fn zone_of(&self, node: NodeId) -> u16 {
        let hosts = &self.env.hosts;
        if hosts.contains(node) {
            hosts.zone(node)
        } else {
            0
        }
    }

    /// Returns the node that a member runs on.
    #[must_use]
    pub fn node_of(&self, member: MemberId) -> Option<NodeId> {
        let members = &self.env.members;
        members.contains(member).then(|| members.host(member))
    }

    /// Returns the node with this name.
    #[must_use]
    pub fn node_named(&self, name: &NodeName) -> Option<NodeId> {
        self.env.hosts.named(name)
    }

    /// Returns the node's current ground truth.
    #[must_use]
    pub fn truth(&self, node: NodeId) -> Option<Truth> {
        self.history(node).last().map(|(_, truth)| *truth)
    }

    /// Returns each change of a node's ground truth with its time, oldest first.
    #[must_use]
    pub fn history(&self, node: NodeId) -> &[(Moment, Truth)] {
        self.env.truth.history(node)
    }

    /// Returns when a process on another host, which was not stalled, last read a packet from this
    /// node.
    #[must_use]
    pub fn last_answer(&self, node: NodeId) -> Option<Moment> {
        self.env.truth.last_answer(node)
    }

    /// Returns the Node's Ready condition, as the API server stores it.
    #[must_use]
    pub fn ready(&self, node: NodeId) -> Option<&ReadyCondition> {
        self.api.store().ready(node)
    }

    /// Returns the state of `about` in the member table of `by`, if `by` is up and knows it.
    #[must_use]
    pub fn held(&self, by: MemberId, about: MemberId) -> Option<MemberState> {
        Some(self.entry(by, about)?.state)
    }

    /// Returns the generation and incarnation of `about` in the member table of `by`.
    #[must_use]
    pub fn known(&self, by: MemberId, about: MemberId) -> Option<(u64, u16)> {
        let entry = self.entry(by, about)?;
        Some((entry.record.generation.0, entry.incarnation.0))
    }

    /// Returns the current verdict of an aggregator's judge about a node.
    #[must_use]
    pub fn standing(&self, aggregator: MemberId, node: NodeId) -> Option<Standing> {
        let hosts = &self.env.hosts;
        let name = hosts.contains(node).then(|| hosts.name(node))?;
        self.judge(aggregator)?.standing(name)
    }

    /// Returns a snapshot of a member's state and its view of the mesh.
    #[must_use]
    pub fn member_view(&self, member: MemberId) -> Option<MemberView> {
        let process = self.processes.get(member)?;
        let identity = self.env.members.identity(member);
        let mesh = self.mesh(member);
        let stats = mesh.map(Mesh::stats).unwrap_or_default();
        Some(MemberView {
            running: mesh.is_some() && !process.is_frozen(),
            host: self.env.members.host(member),
            aggregator: identity.role == Role::Aggregator,
            name: identity.name.clone(),
            members: stats.members as usize,
            alive: stats.members_alive as usize,
            links: self.links.count(member),
            health: mesh.map_or(0, Mesh::health),
            stats,
        })
    }

    /// Returns the counters of a member's mesh, if its process is up.
    #[must_use]
    pub fn mesh_stats(&self, member: MemberId) -> Option<swimlet_mesh::Stats> {
        self.mesh(member).map(Mesh::stats)
    }

    /// Returns the judge of an aggregator whose process is up.
    #[must_use]
    pub fn judge(&self, aggregator: MemberId) -> Option<&Judge> {
        self.processes.instance(aggregator)?.judge()
    }

    /// Returns the traffic that a member has sent since the start of the run.
    #[must_use]
    pub fn traffic(&self, member: MemberId) -> Traffic {
        self.env.recorder.traffic(member)
    }

    /// A test hook: the number of packets that wait for a stalled node.
    #[doc(hidden)]
    #[must_use]
    pub fn delayed_packets(&self, node: NodeId) -> usize {
        self.env.hosts.backlog(node).packets.len()
    }

    /// Returns a snapshot of the simulator's counters.
    #[must_use]
    pub fn counters(&self) -> Counters {
        Counters {
            queue_max: self.env.scheduler.queue_peak() as u64,
            ..self.env.recorder.counters()
        }
    }

    /// Returns a hash of every event so far. Equal runs have equal hashes on every machine.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.env.recorder.trace_hash()
    }

    fn mesh(&self, member: MemberId) -> Option<&Mesh> {
        Some(self.processes.instance(member)?.mesh())
    }

    fn entry(&self, by: MemberId, about: MemberId) -> Option<swimlet_mesh::Member> {
        let members = &self.env.members;
        let key = members.contains(about).then(|| members.key(about))?;
        self.mesh(by)?.member(key)
    }
}
