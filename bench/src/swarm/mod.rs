//! A whole cluster in one process: thousands of production agents and three aggregators on loopback
//! sockets, with simulated kubelets. The suites `scale`, `agent` and `peers` share it.
//!
//! Unlike in production, members share names, records, threads and the open file limit.

mod apart;
mod api;
mod changes;
mod judges;
mod kubelets;
mod node;
mod pauses;
mod restarts;
mod waves;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use swimlet_judge::{Profile, Step, Verdict};
use swimlet_mesh::{Commons, Event as MeshEvent};
use swimlet_peer_host::MEMBERS;
use swimlet_protocol::{MemberKey, MemberState, Role, Zone};
use swimlet_transport::{Stats as TransportStats, Transport};
use tokio::runtime::Handle as Runtime;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use apart::Apart;
use api::ApiSide;
use node::{Node, chosen};
use swimlet_aggregator::{self as aggregator, Aggregator};
use swimlet_demo::{AGGREGATORS, Loopback, Place};
use swimlet_member::{Activity, Notification, Shared, Subscriber, Tasks};
use swimlet_process::{descriptor_limit, raise_descriptor_limit};

pub(crate) use api::Server;
pub(crate) use changes::{Change, Subject};
pub(crate) use judges::Judges;
pub(crate) use kubelets::{Kubelets, Rest, Shape, USER_PODS, Volumes};

/// The number of nodes that a machine can start at once in real time.
pub(crate) const WAVE: usize = 32;
/// The zones, which are assigned to nodes round-robin.
const ZONES: [&str; 3] = ["zone-a", "zone-b", "zone-c"];
/// The maximum number of nodes: their addresses differ in only two bytes.
const NODES_MAX: usize = 60_000;
/// File descriptors per node: its mesh socket and its kubelet's port. A dead node uses one more.
const DESCRIPTORS_EACH: usize = 2;
/// The same with [`Server::Real`]: the mesh socket, and both ends of the proof check's connection. A dead node
/// has a listener in place of one end.
const DESCRIPTORS_EACH_SHIPPED: usize = 3;
/// File descriptors reserved for everything other than the nodes.
const DESCRIPTORS_MORE: usize = 1_000;
/// The capacity of the queue of unread member notifications. Further ones are dropped, so large meshes do not
/// record them.
const NOTICED_MAX: usize = 262_144;

/// The configuration of the cluster to start.
pub(crate) struct Plan {
    /// The planned number of nodes.
    pub(crate) nodes: usize,
    /// The runtime for the API server side: the fake API server and the hollow kubelets.
    pub(crate) beside: Runtime,
    /// The configuration of the API server and the hollow kubelets.
    pub(crate) server: Server,
    /// The number of threads that run the agents, for each core.
    pub(crate) threads_per_core: usize,
    /// Whether to record membership changes for [`Swarm::held`].
    pub(crate) noting: bool,
}

/// A running cluster.
pub(crate) struct Swarm {
    builder: Arc<Builder>,
    api: ApiSide,
    nodes: Vec<Node>,
    aggregators: Vec<Aggregator>,
    /// The aggregators' tasks.
    tasks: Vec<Tasks>,
    apart: Apart,
    /// The number of agents that run in their own processes.
    outside: usize,
    noticed: mpsc::Receiver<Notification>,
    numbers: HashMap<MemberKey, usize>,
}

/// The shared resources from which nodes are built.
struct Builder {
    hosts: Loopback,
    shared: Shared,
    /// The threads among which the agents are distributed. Each runs agents of only one zone.
    lanes: Vec<Apart>,
}

/// A membership change: one member declared another down, or stopped considering it down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    /// The index of the member whose view changed. Nodes come first, then aggregators.
    pub(crate) by: usize,
    /// The index of the member that the change is about, numbered like `by`.
    pub(crate) about: usize,
    /// Whether `by` now considers `about` down.
    pub(crate) down: bool,
}

/// The settings for running an agent in its own process.
#[derive(Clone, Debug)]
pub(crate) struct Outside {
    /// The command line, without the program's name.
    pub(crate) arguments: Vec<String>,
    /// The address of the agent's metrics endpoint.
    pub(crate) admin: SocketAddr,
}

/// A snapshot of the mesh.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mesh {
    /// The number of running members, including aggregators.
    pub(crate) members: usize,
    /// The smallest number of peers that any member considers alive.
    pub(crate) alive_min: usize,
    /// Probes sent since the members' starts.
    pub(crate) probes: u64,
    /// Probes that were answered.
    pub(crate) acks: u64,
    /// Probes that went unanswered.
    pub(crate) misses: u64,
    /// The total traffic of all transports since they started.
    pub(crate) sent: Sent,
}

/// Traffic totals of the members' transports.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sent {
    /// The number of UDP datagrams sent.
    pub(crate) datagrams: u64,
    /// The number of UDP payload bytes sent.
    pub(crate) bytes: u64,
}

impl Mesh {
    /// Returns whether every running member considers all others alive.
    #[must_use]
    pub(crate) const fn is_whole(&self) -> bool {
        self.alive_min + 1 == self.members
    }
}

impl Swarm {
    /// Starts the API server side and three aggregators. Add the nodes with [`Self::add_in_waves`].
    ///
    /// # Errors
    /// If the number of nodes is out of range or exceeds the open file limit, or a component fails to start.
    pub(crate) async fn start(plan: Plan) -> anyhow::Result<Self> {
        let Plan {
            nodes,
            beside,
            server,
            threads_per_core,
            noting,
        } = plan;
        let least = usize::from(AGGREGATORS);
        if !(least..=NODES_MAX).contains(&nodes) {
            bail!("a swarm has {least} to {NODES_MAX} nodes, not {nodes}");
        }
        let (sender, noticed) = mpsc::channel(NOTICED_MAX);
        let subscriber = if noting {
            Subscriber::new(sender)
        } else {
            Subscriber::default()
        };
        let hosts = Loopback::new("swarm".parse()?, subscriber)?;
        let agents = (0..nodes).map(|index| (Role::Agent, node_name(index)));
        let is_shipped = matches!(server, Server::Real { .. });
        let name = if is_shipped {
            node_name
        } else {
            aggregator_name
        };
        let aggregators = (0..least).map(|index| (Role::Aggregator, name(index)));
        let keys = agents
            .chain(aggregators)
            .map(|(role, name)| Ok(hosts.identity(role, name.parse()?).key()))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let numbers = keys.iter().enumerate().map(|(index, key)| (*key, index));
        let numbers = numbers.collect();
        let lanes = (processors() * threads_per_core).next_multiple_of(ZONES.len());
        let lanes = (0..lanes).map(|_| Apart::as_agent(MEMBERS));
        let builder = Builder {
            lanes: lanes.collect::<std::io::Result<_>>()?,
            hosts,
            shared: Shared {
                names: Commons::of(keys),
                check_places: Arc::new(Semaphore::new(spare_descriptors(nodes, is_shipped)?)),
            },
        };
        let mut swarm = Self {
            api: ApiSide::start(beside, nodes, server).await?,
            tasks: Vec::new(),
            apart: Apart::new(MEMBERS, processors())?,
            builder: Arc::new(builder),
            nodes: Vec::with_capacity(nodes),
            aggregators: Vec::new(),
            outside: 0,
            noticed,
            numbers,
        };
        if let Some(config) = swarm.api.config() {
            for index in 0..least {
                swarm.add_aggregator(index, config.clone()).await?;
            }
        }
        Ok(swarm)
    }

    /// Returns the cluster's ID and addresses.
    pub(crate) fn hosts(&self) -> &Loopback {
        &self.builder.hosts
    }

    /// Adds a node whose agent is to run in a process of its own, which the caller starts and ends.
    /// Its certificate goes to `folder`.
    ///
    /// # Errors
    /// If its kubelet cannot be started, or a file cannot be written.
    pub(crate) async fn add_process(&mut self, folder: &Path) -> anyhow::Result<Outside> {
        let index = self.nodes.len();
        let node = Node::without_agent(self.builder.clone(), &self.api, index).await?;
        let outside = Outside {
            arguments: node.arguments(folder)?,
            admin: node.admin(),
        };
        self.nodes.push(node);
        self.outside += 1;
        Ok(outside)
    }

    /// Returns the number of nodes, including dead ones.
    #[must_use]
    pub(crate) fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// The indexes of the nodes of one of the three zones.
    pub(crate) fn zone(&self, zone: usize) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(move |index| index % ZONES.len() == zone)
    }

    /// Simulates a simultaneous power loss of these nodes: their agents and kubelets stop abruptly. Their sockets
    /// stay open and drop packets, because the kernel would answer for a closed port.
    ///
    /// # Errors
    /// If a kubelet's port cannot be silenced.
    pub(crate) async fn crash(&mut self, indexes: &[usize]) -> anyhow::Result<()> {
        for index in indexes {
            if let Some(node) = self.nodes.get(*index) {
                node.fall_silent();
            }
        }
        self.each(indexes, Node::crash).await
    }

    /// Returns the changes of Ready conditions since the last call, oldest first.
    pub(crate) fn changes(&mut self) -> Vec<Change> {
        self.api.changes()
    }

    /// Returns the membership changes since the last call, except those dropped because the queue was full.
    pub(crate) fn held(&mut self) -> Vec<Held> {
        let numbers = &self.numbers;
        let held = |Notification { by, what }| {
            let Activity::Mesh(event) = what else {
                return None;
            };
            let (about, down) = match event {
                MeshEvent::StateChanged { key, from, to, .. }
                    if (from == MemberState::Down) != (to == MemberState::Down) =>
                {
                    (key, to == MemberState::Down)
                }
                MeshEvent::Joined { key, .. } => (key, false),
                _ => return None,
            };
            let (by, about) = (*numbers.get(&by)?, *numbers.get(&about)?);
            Some(Held { by, about, down })
        };
        let noticed = std::iter::from_fn(|| self.noticed.try_recv().ok());
        noticed.filter_map(held).collect()
    }

    /// Drops the incoming packets of this node's agent. Its outgoing packets are still delivered.
    pub(crate) fn deafen(&self, index: usize) {
        self.with_transport(index, Transport::fall_deaf);
    }

    /// Queues the packets of this node's agent in both directions. Its timers keep running.
    pub(crate) fn hold(&self, index: usize) {
        self.with_transport(index, Transport::hold);
    }

    /// Ends [`deafen`](Self::deafen) and [`hold`](Self::hold), and delivers the queued packets.
    pub(crate) fn heal(&self, index: usize) {
        self.with_transport(index, Transport::wake_up);
    }

    /// Queries every running member and returns a summary of the mesh.
    pub(crate) async fn mesh(&self) -> Mesh {
        let agents = self.nodes.iter().filter_map(Node::member);
        let aggregators = self.aggregators.iter().map(|a| (&a.member, &a.transport));
        let mut mesh = Mesh {
            members: self.outside,
            alive_min: usize::MAX,
            ..Mesh::default()
        };
        let asking = agents.chain(aggregators).map(async |(member, transport)| {
            (member.stats().await.unwrap_or_default(), transport.stats())
        });
        for (stats, sent) in futures::future::join_all(asking).await {
            mesh.members += 1;
            mesh.sent.add(sent);
            let alive = usize::try_from(stats.members_alive).unwrap_or(usize::MAX);
            mesh.alive_min = mesh.alive_min.min(alive);
            mesh.probes += stats.probes;
            mesh.acks += stats.acks;
            mesh.misses += stats.misses;
        }
        mesh
    }

    /// Queries every aggregator and returns a summary of the judges' state.
    pub(crate) async fn judges(&self) -> Judges {
        let mut judges = Judges {
            alive: usize::MAX,
            paths: usize::MAX,
            led: false,
        };
        for aggregator in &self.aggregators {
            let judged = aggregator.judged().await.unwrap_or_default();
            let is_alive = |verdict: &str| verdict == Verdict::Alive.as_str();
            let alive = judged.nodes.iter().filter(|node| is_alive(&node.verdict));
            judges.alive = judges.alive.min(alive.count());
            judges.paths = judges.paths.min(aggregator.paths().await);
            judges.led |= aggregator.leads();
        }
        judges
    }

    /// Returns how long a new leader waits before it may mark nodes.
    #[must_use]
    pub(crate) fn detection(&self) -> Duration {
        Profile::Default.timing(Step::Node).settling
    }

    /// Stops everything. Nothing is left running or bound.
    pub(crate) async fn stop(mut self) {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        let stopping = self.aggregators.drain(..).map(Aggregator::stop);
        futures::future::join_all(stopping).await;
        let stopped = self.each(&all, Node::stop).await;
        if let Err(error) = stopped {
            tracing::warn!(%error, "a node did not stop cleanly");
        }
        futures::future::join_all(self.tasks.into_iter().map(Tasks::end)).await;
        self.api.stop().await;
    }

    /// Applies `change` to the transport of this node's agent, if the agent is running.
    fn with_transport(&self, index: usize, change: impl Fn(&Transport)) {
        if let Some((_, transport)) = self.nodes.get(index).and_then(Node::member) {
            change(transport);
        }
    }

    /// Runs `work` on all of these nodes concurrently.
    async fn each(
        &mut self,
        indexes: &[usize],
        work: impl AsyncFn(&mut Node) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let working = chosen(&mut self.nodes, indexes).map(|node| work(node));
        futures::future::try_join_all(working).await?;
        Ok(())
    }

    async fn add_aggregator(&mut self, index: usize, api: kube::Config) -> anyhow::Result<()> {
        let place = place(aggregator_name(index), index)?;
        let (hosts, node) = (&self.builder.hosts, node_name(index).parse()?);
        let spec = hosts.aggregator(place, node, api)?;
        let mut tasks = self.builder.tasks();
        let starting = async move {
            let aggregator = aggregator::assemble(spec, &mut tasks).await;
            (aggregator, tasks)
        };
        let (aggregator, tasks) = self.apart.spawn(starting).await?;
        self.tasks.push(tasks);
        self.aggregators
            .push(aggregator.context("an aggregator did not start")?);
        Ok(())
    }
}

impl Sent {
    fn add(&mut self, stats: TransportStats) {
        self.datagrams += stats.udp_sent;
        self.bytes += stats.udp_sent_bytes;
    }
}

impl Builder {
    /// Returns an empty task set for a member that shares resources with the others.
    fn tasks(&self) -> Tasks {
        Tasks {
            shared: Some(self.shared.clone()),
            ..Tasks::new(CancellationToken::new())
        }
    }
}

/// Returns how many file descriptors remain free with `nodes` nodes while one zone is down. Fails if that is less
/// than one per node, or half of that with [`Server::Real`].
fn spare_descriptors(nodes: usize, is_shipped: bool) -> anyhow::Result<usize> {
    raise_descriptor_limit();
    let limit = descriptor_limit();
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
    let (sockets, checks) = if is_shipped {
        (nodes * DESCRIPTORS_EACH_SHIPPED, nodes / 2)
    } else {
        (nodes * DESCRIPTORS_EACH + nodes / ZONES.len(), nodes)
    };
    let taken = sockets + DESCRIPTORS_MORE;
    let needed = taken + checks;
    if limit < needed {
        bail!("{nodes} nodes need {needed} open files, and `ulimit -Hn` allows {limit}");
    }
    Ok(limit - taken)
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the placement of the node with this index, or of an aggregator on that node.
fn place(name: String, index: usize) -> anyhow::Result<Place> {
    Ok(Place {
        name: name.parse()?,
        zone: zone_of(index)?,
        host: host_of(index),
    })
}

fn host_of(index: usize) -> u16 {
    u16::try_from(index + 1).unwrap_or(u16::MAX)
}

pub(crate) fn node_name(index: usize) -> String {
    format!("node-{index:05}")
}

/// Returns the index of the node with this name.
fn index_of(name: &str) -> Option<usize> {
    name.strip_prefix("node-")?.parse().ok()
}

fn aggregator_name(index: usize) -> String {
    format!("aggregator-{index}")
}

fn zone_of(index: usize) -> anyhow::Result<Zone> {
    let zone = ZONES.get(index % ZONES.len()).copied().unwrap_or_default();
    Ok(zone.parse()?)
}
