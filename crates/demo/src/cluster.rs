//! The demo's cluster: hollow kubelets, agents and aggregators on loopback.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use swimlet_protocol::{Identity, MemberKey, NodeName, Role};
use swimlet_standin::{HollowKubelet, HollowPod, KubeletSpec, Options as StandinOptions, Standin};
use swimlet_telemetry::admin::OwnMetrics;
use swimlet_transport::Transport;
use tokio_util::sync::CancellationToken;

use crate::loopback::{AGGREGATORS, Loopback, NAMESPACE, Place};
use swimlet_agent as agent;
use swimlet_aggregator::{self as aggregator, Aggregator};
use swimlet_member::activity::Subscriber;
use swimlet_member::config::Seed;
use swimlet_member::start::Tasks;

/// Pods on each node.
const PODS: u16 = 2;
/// Each kubelet renews its Lease so often, all of them one after the other.
const RENEWAL: Duration = Duration::from_secs(10);
/// User agent by which the stand-in's request log knows the aggregators.
const USER_AGENT: &str = "swimlet-demo";

/// One node of the demo.
pub(crate) struct DemoNode {
    pub(crate) name: NodeName,
    pub(crate) key: MemberKey,
    pub(crate) zone: String,
    host: IpAddr,
    kubelet: HollowKubelet,
    transport: Transport,
}

/// One aggregator, on one of the nodes.
pub(crate) struct DemoAggregator {
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) identity: Identity,
    pub(crate) process: Aggregator,
    pub(crate) metrics: OwnMetrics,
}

/// The running cluster.
pub(crate) struct DemoCluster {
    pub(crate) standin: Standin,
    pub(crate) nodes: Vec<DemoNode>,
    pub(crate) aggregators: Vec<DemoAggregator>,
    /// Every member's name, for the story.
    pub(crate) names: BTreeMap<MemberKey, String>,
    tasks: Tasks,
}

impl DemoNode {
    /// The node dies without a word: its sockets stay, and discard.
    pub(crate) async fn die(&self) -> anyhow::Result<()> {
        self.transport.fall_silent();
        self.kubelet
            .stop()
            .await
            .context("cannot stop the demo's kubelet")
    }

    /// The node is there again.
    pub(crate) async fn come_back(&self) -> anyhow::Result<()> {
        self.transport.wake_up();
        self.kubelet
            .resume()
            .await
            .context("cannot restart the demo's kubelet")
    }

    /// The node is there again, with a new boot ID.
    pub(crate) async fn reboot(&self) -> anyhow::Result<()> {
        self.transport.wake_up();
        let rebooted = self.kubelet.reboot().await;
        rebooted.context("cannot restart the demo's kubelet")
    }

    /// A firewall drops what comes to the agent's port and what leaves it. The kubelet's is open.
    pub(crate) fn close_mesh_port(&self) {
        self.transport.fall_silent();
    }

    /// The firewall lets the agent's packets through again.
    pub(crate) fn open_mesh_port(&self) {
        self.transport.wake_up();
    }
}

impl DemoCluster {
    /// Starts `count` nodes, their agents, and three aggregators. `fencing` prepares the cluster
    /// for a fencer.
    pub(crate) async fn start(
        count: u16,
        fencing: bool,
        subscriber: Subscriber,
    ) -> anyhow::Result<Self> {
        let options = StandinOptions {
            namespaces: vec![NAMESPACE.to_owned()],
            ..StandinOptions::default()
        };
        let standin = Standin::start(options).await?;
        if fencing {
            standin.install_crds();
        }
        let hosts = Loopback::new("demo".parse()?, subscriber)?;
        if cfg!(target_os = "macos") {
            hosts.check_addresses(count)?;
        }
        let mut demo = Self {
            standin,
            nodes: Vec::new(),
            aggregators: Vec::new(),
            names: BTreeMap::new(),
            tasks: Tasks::new(CancellationToken::new()),
        };
        for index in 1..=AGGREGATORS.min(count) {
            demo.add_aggregator(&hosts, index, fencing).await?;
        }
        for index in 1..=count {
            demo.add_node(&hosts, index, count).await?;
        }
        Ok(demo)
    }

    /// Who holds the Lease.
    pub(crate) fn leader(&self) -> Option<&DemoAggregator> {
        let mut aggregators = self.aggregators.iter();
        aggregators.find(|aggregator| aggregator.process.leads())
    }

    /// The nodes of a zone.
    pub(crate) fn of_zone<'a>(&'a self, zone: &'a str) -> impl Iterator<Item = &'a DemoNode> {
        self.nodes.iter().filter(move |node| node.zone == zone)
    }

    /// A zone loses its power: every host in it dies at once. An aggregator among them must not lead:
    /// it loses its peers alone, which is all that is ever seen of one that does not.
    pub(crate) async fn black_out(&self, zone: &str) -> anyhow::Result<()> {
        for aggregator in self.aggregators.iter().filter(|it| it.zone == zone) {
            aggregator.process.transport.fall_silent();
        }
        try_join_all(self.of_zone(zone).map(DemoNode::die)).await?;
        Ok(())
    }

    /// The power of a zone is back.
    pub(crate) async fn light_up(&self, zone: &str) -> anyhow::Result<()> {
        for aggregator in self.aggregators.iter().filter(|it| it.zone == zone) {
            aggregator.process.transport.wake_up();
        }
        try_join_all(self.of_zone(zone).map(DemoNode::come_back)).await?;
        Ok(())
    }

    /// The network falls apart: a zone and the others lose each other's packets, all of them. Both
    /// still reach the API server.
    pub(crate) fn part(&self, zone: &str) {
        let hosts = self.nodes.iter().map(|node| (node.host, &node.zone));
        let (inside, outside): (Vec<_>, Vec<_>) = hosts.partition(|(_, its)| *its == zone);
        for (transport, its) in self.transports() {
            let others = if its == zone { &outside } else { &inside };
            transport.part_from(others.iter().map(|(host, _)| *host));
        }
    }

    /// The network is whole again.
    pub(crate) fn join(&self) {
        for (transport, _) in self.transports() {
            transport.part_from([]);
        }
    }

    /// Every member's end of the mesh, with its zone.
    fn transports(&self) -> impl Iterator<Item = (&Transport, &str)> {
        let nodes = self
            .nodes
            .iter()
            .map(|it| (&it.transport, it.zone.as_str()));
        let aggregators = self.aggregators.iter();
        nodes.chain(aggregators.map(|it| (&it.process.transport, it.zone.as_str())))
    }

    /// Stops everything, politely.
    pub(crate) async fn stop(self) {
        let aggregators = self.aggregators.into_iter().map(|it| it.process.stop());
        futures::future::join_all(aggregators).await;
        self.tasks.stop.cancel();
        let transports = self
            .nodes
            .iter()
            .map(|node| node.transport.clone().shutdown());
        futures::future::join_all(transports).await;
        self.tasks.end().await;
        self.standin.shutdown().await;
    }

    /// Adds one of so many nodes.
    async fn add_node(&mut self, hosts: &Loopback, index: u16, count: u16) -> anyhow::Result<()> {
        let name: NodeName = format!("node-{index:02}").parse()?;
        let zone = zone_of(index);
        let ip = hosts.address(index);
        let pods = (1..=PODS).map(|pod| HollowPod {
            namespace: "default".to_owned(),
            name: format!("web-{index:02}-{pod}"),
        });
        let kubelet = KubeletSpec {
            zone: Some(zone.clone()),
            address: ip,
            pods: pods.collect(),
            first_renewal: Some(RENEWAL * u32::from(index) / u32::from(count)),
            ..KubeletSpec::new(name.as_str())
        };
        let kubelet = self.standin.kubelet(kubelet).await?;
        let api = Seed {
            host: self.standin.address().ip().to_string(),
            port: self.standin.address().port(),
        };
        let place = Place {
            name: name.clone(),
            zone: zone.parse()?,
            host: index,
        };
        let spec = hosts.agent(place, kubelet.port(), None, api)?;
        let (member, transport) = agent::assemble(spec, &mut self.tasks).await?;
        self.names.insert(member.key(), name.to_string());
        self.nodes.push(DemoNode {
            name,
            key: member.key(),
            zone,
            host: ip,
            kubelet,
            transport,
        });
        Ok(())
    }

    async fn add_aggregator(
        &mut self,
        hosts: &Loopback,
        index: u16,
        fencing: bool,
    ) -> anyhow::Result<()> {
        let name: NodeName = format!("aggregator-{index}").parse()?;
        let metrics = OwnMetrics::new(Role::Aggregator)?;
        let place = Place {
            name: name.clone(),
            zone: zone_of(index).parse()?,
            host: index,
        };
        let node = format!("node-{index:02}").parse()?;
        let mut spec = hosts.aggregator(place, node, self.standin.config(USER_AGENT))?;
        if fencing {
            // The fencer expects the Lease's holder in the form NAME_SUFFIX.
            spec.edge.election.identity.push_str("_0");
        }
        let identity = spec.member.identity.clone();
        self.tasks.metrics = Some(metrics.clone());
        let process = aggregator::assemble(spec, &mut self.tasks).await?;
        self.tasks.metrics = None;
        self.names.insert(process.member.key(), name.to_string());
        self.aggregators.push(DemoAggregator {
            name: name.to_string(),
            zone: zone_of(index),
            identity,
            process,
            metrics,
        });
        Ok(())
    }
}

/// Three zones, in turn.
fn zone_of(index: u16) -> String {
    let zone = ["zone-a", "zone-b", "zone-c"][usize::from(index) % 3];
    zone.to_owned()
}
