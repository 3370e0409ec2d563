//! The users' workloads in the namespace `default`, and which of their pods each node runs.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::Result;
use serde_json::Value;
use swimlet_demo::create_service;

use super::{Rest, node_name, objects};

const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/default/daemonsets";
/// With [`Shape::OneReplica`], a ReplicaSet runs on at least this many consecutive nodes. So it outlives a zone, and
/// ten nodes that crash.
const NODES_PER_SET: usize = 12;
/// The DaemonSet pods on each node, such as a log shipper, a metrics exporter and a storage driver.
const DAEMON_PODS: usize = 3;

/// What the nodes run besides their agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Each runs one replica. The harness writes the slices, and they never change.
    OneReplica,
    /// Each runs `replicas` of the `services`, and DaemonSet pods without one. A controller manager writes the slices.
    Services { services: usize, replicas: usize },
}

/// The ReplicaSets and DaemonSets, as stored. Each ReplicaSet has a Service.
pub(super) struct Workloads {
    shape: Shape,
    nodes: usize,
    replica_sets: Vec<Value>,
    daemon_sets: Vec<Value>,
}

/// A pod of one node.
pub(super) struct Placement<'a> {
    pub(super) name: String,
    pub(super) owner: &'a Value,
    /// A slice accepts no loopback address.
    pub(super) address: IpAddr,
}

impl Shape {
    /// The number of replicas on each node.
    pub(crate) const fn replicas(self) -> usize {
        match self {
            Self::OneReplica => 1,
            Self::Services { replicas, .. } => replicas,
        }
    }

    /// Returns the names of a node's replicas.
    pub(crate) fn replicas_on(self, node: usize) -> impl Iterator<Item = String> {
        (0..self.replicas()).map(move |slot| pod_name(node, slot))
    }

    /// Returns the ReplicaSet of each of a node's replicas.
    fn sets_on(self, node: usize, nodes: usize) -> impl Iterator<Item = usize> {
        (0..self.replicas()).map(move |slot| match self {
            Self::OneReplica => node * (nodes / NODES_PER_SET).max(1) / nodes,
            Self::Services { services, replicas } => (node * replicas + slot) % services,
        })
    }
}

impl Workloads {
    /// Creates the workloads and their Services, but no pods.
    pub(super) async fn create(admin: &Rest, shape: Shape, nodes: usize) -> Result<Self> {
        let mut hosts = Vec::<Vec<String>>::new();
        for node in 0..nodes {
            for set in shape.sets_on(node, nodes) {
                hosts.resize(hosts.len().max(set + 1), Vec::new());
                hosts[set].push(node_name(node));
            }
        }
        let (mut replica_sets, mut daemon_sets) = (Vec::new(), Vec::new());
        for (index, hosts) in hosts.iter().enumerate() {
            let name = format!("web-{index}");
            let mut set = objects::workload(&name);
            set["spec"]["replicas"] = hosts.len().into();
            let selector = &set["spec"]["selector"]["matchLabels"];
            let endpoints = match shape {
                Shape::OneReplica => hosts.as_slice(),
                Shape::Services { .. } => &[],
            };
            create_service(admin.client.clone(), &name, selector, endpoints).await?;
            replica_sets.push(admin.create(REPLICA_SETS, set).await?);
        }
        if shape != Shape::OneReplica {
            for index in 0..DAEMON_PODS {
                let set = objects::workload(&format!("daemon-{index}"));
                daemon_sets.push(admin.create(DAEMON_SETS, set).await?);
            }
        }
        Ok(Self {
            shape,
            nodes,
            replica_sets,
            daemon_sets,
        })
    }

    pub(super) fn pods_on(&self, node: usize) -> impl Iterator<Item = Placement<'_>> {
        let sets = self.shape.sets_on(node, self.nodes);
        let owners = sets.map(|set| &self.replica_sets[set]);
        let [.., high, low] = node.to_be_bytes();
        let place = move |(owner, slot): (_, u8)| Placement {
            name: pod_name(node, slot.into()),
            owner,
            address: Ipv4Addr::new(10, slot, high, low).into(),
        };
        owners.chain(&self.daemon_sets).zip(0..).map(place)
    }
}

fn pod_name(node: usize, slot: usize) -> String {
    format!("{}-{slot}", node_name(node))
}
