//! The demo's cluster: hollow kubelets, agents and aggregators on loopback.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use swimlet_fake_api::{FakeApi, HollowKubelet, HollowPod, KubeletSpec, Options as FakeApiOptions};
use swimlet_process::OwnMetrics;
use swimlet_protocol::{Identity, MemberKey, NodeName, Role};
use swimlet_transport::Transport;
use tokio_util::sync::CancellationToken;

use crate::loopback::{AGGREGATORS, Loopback, NAMESPACE, Place};
use crate::scenario_name::Scenario;
use crate::{AgentPods, create_replicas};
use swimlet_agent as agent;
use swimlet_aggregator::{self as aggregator, Aggregator};
use swimlet_member::{Seed, Subscriber, Tasks};

/// The interval between a kubelet's Lease renewals. The kubelets are staggered evenly across it.
const LEASE_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// Identifies the aggregators in the fake API server's request log.
const USER_AGENT: &str = "swimlet-demo";

/// A hollow kubelet and its agent.
pub(crate) struct DemoNode {
    pub(crate) name: NodeName,
    pub(crate) key: MemberKey,
    pub(crate) zone: String,
    host: IpAddr,
    kubelet: HollowKubelet,
    agent_pods: AgentPods,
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

pub(crate) struct DemoCluster {
    pub(crate) fake_api: FakeApi,
    pub(crate) nodes: Vec<DemoNode>,
    pub(crate) aggregators: Vec<DemoAggregator>,
    /// Every member's name, for the output.
    pub(crate) names: BTreeMap<MemberKey, String>,
    agent_pods: AgentPods,
    tasks: Tasks,
}

impl DemoNode {
    /// Crashes the node. Its sockets stay open and drop all packets.
    pub(crate) async fn crash(&self) -> anyhow::Result<()> {
        self.transport.fall_silent();
        self.agent_pods.power_off(self.name.as_str());
        self.kubelet
            .stop()
            .await
            .context("cannot stop the demo's kubelet")
    }

    /// Restores a crashed node, with the same boot ID.
    pub(crate) async fn recover(&self) -> anyhow::Result<()> {
        self.transport.wake_up();
        self.kubelet
            .resume()
            .await
            .context("cannot restart the demo's kubelet")?;
        self.agent_pods.power_on(self.name.as_str()).await
    }

    /// Ends a pause, which began like a crash.
    pub(crate) async fn thaw(&self) -> anyhow::Result<()> {
        self.transport.wake_up();
        let thawed = self.kubelet.thaw().await;
        thawed.context("cannot restart the demo's kubelet")?;
        self.agent_pods.power_on(self.name.as_str()).await
    }

    /// Restores a crashed node, with a new boot ID.
    pub(crate) async fn reboot(&self) -> anyhow::Result<()> {
        self.transport.wake_up();
        let rebooted = self.kubelet.reboot().await;
        rebooted.context("cannot restart the demo's kubelet")?;
        self.agent_pods.power_on(self.name.as_str()).await
    }

    /// Drops the agent's packets in both directions, like a firewall. The kubelet port stays open.
    pub(crate) fn close_mesh_port(&self) {
        self.transport.fall_silent();
    }

    pub(crate) fn open_mesh_port(&self) {
        self.transport.wake_up();
    }
}

impl DemoCluster {
    /// Starts `count` nodes, their agents, and three aggregators, for this scenario or the default demo.
    pub(crate) async fn start(
        count: u16,
        scenario: Option<Scenario>,
        subscriber: Subscriber,
    ) -> anyhow::Result<Self> {
        let options = FakeApiOptions {
            namespaces: vec![NAMESPACE.to_owned()],
            ..FakeApiOptions::default()
        };
        let fake_api = FakeApi::start(options).await?;
        if scenario == Some(Scenario::Failover) {
            fake_api.install_crds();
        }
        let hosts = Loopback::new("demo".parse()?, subscriber)?;
        if cfg!(target_os = "macos") {
            hosts.check_addresses(count)?;
        }
        let mut demo = Self {
            agent_pods: AgentPods::new(fake_api.client()?),
            fake_api,
            nodes: Vec::new(),
            aggregators: Vec::new(),
            names: BTreeMap::new(),
            tasks: Tasks::new(CancellationToken::new()),
        };
        let echoes = demo.agent_pods.clone().echo_requests();
        demo.tasks.spawn_until_stop("echoes", echoes);
        for index in 1..=AGGREGATORS.min(count) {
            demo.add_aggregator(&hosts, index, scenario).await?;
        }
        let nodes = Vec::from_iter((1..=count).map(node_name));
        create_replicas(demo.fake_api.client()?, &nodes).await?;
        for index in 1..=count {
            demo.add_node(&hosts, index, count).await?;
        }
        Ok(demo)
    }

    pub(crate) fn leader(&self) -> Option<&DemoAggregator> {
        let mut aggregators = self.aggregators.iter();
        aggregators.find(|aggregator| aggregator.process.leads())
    }

    pub(crate) fn nodes_in_zone<'a>(&'a self, zone: &'a str) -> impl Iterator<Item = &'a DemoNode> {
        self.nodes.iter().filter(move |node| node.zone == zone)
    }

    /// Crashes every host in a zone at once. The zone must not contain the leader: an aggregator
    /// loses only its mesh traffic, which looks like a crash only for a follower.
    pub(crate) async fn power_off_zone(&self, zone: &str) -> anyhow::Result<()> {
        for aggregator in self
            .aggregators
            .iter()
            .filter(|aggregator| aggregator.zone == zone)
        {
            aggregator.process.transport.fall_silent();
        }
        try_join_all(self.nodes_in_zone(zone).map(DemoNode::crash)).await?;
        Ok(())
    }

    pub(crate) async fn power_on_zone(&self, zone: &str) -> anyhow::Result<()> {
        for aggregator in self
            .aggregators
            .iter()
            .filter(|aggregator| aggregator.zone == zone)
        {
            aggregator.process.transport.wake_up();
        }
        try_join_all(self.nodes_in_zone(zone).map(DemoNode::recover)).await?;
        Ok(())
    }

    /// Drops all packets between a zone and the others. Both sides still reach the API server.
    pub(crate) fn partition_zone(&self, zone: &str) {
        let hosts = self.nodes.iter().map(|node| (node.host, &node.zone));
        let (inside, outside): (Vec<_>, Vec<_>) =
            hosts.partition(|(_, member_zone)| *member_zone == zone);
        for (transport, member_zone) in self.transports() {
            let others = if member_zone == zone {
                &outside
            } else {
                &inside
            };
            transport.part_from(others.iter().map(|(host, _)| *host));
        }
    }

    pub(crate) fn heal_partition(&self) {
        for (transport, _) in self.transports() {
            transport.part_from([]);
        }
    }

    /// Returns every member's transport and zone.
    fn transports(&self) -> impl Iterator<Item = (&Transport, &str)> {
        let nodes = self
            .nodes
            .iter()
            .map(|node| (&node.transport, node.zone.as_str()));
        let aggregators = self.aggregators.iter();
        nodes.chain(
            aggregators.map(|aggregator| (&aggregator.process.transport, aggregator.zone.as_str())),
        )
    }

    /// Shuts down all members and the fake API server gracefully.
    pub(crate) async fn stop(self) {
        let aggregators = self
            .aggregators
            .into_iter()
            .map(|aggregator| aggregator.process.stop());
        futures::future::join_all(aggregators).await;
        self.tasks.stop.cancel();
        let transports = self
            .nodes
            .iter()
            .map(|node| node.transport.clone().shutdown());
        futures::future::join_all(transports).await;
        self.tasks.end().await;
        self.fake_api.shutdown().await;
    }

    /// Adds node number `index` of `count`.
    async fn add_node(&mut self, hosts: &Loopback, index: u16, count: u16) -> anyhow::Result<()> {
        let name: NodeName = node_name(index).parse()?;
        let zone = zone_of(index);
        let ip = hosts.address(index);
        let pod = HollowPod {
            namespace: "default".to_owned(),
            name: format!("other-{name}"),
        };
        let kubelet = KubeletSpec {
            zone: Some(zone.clone()),
            address: ip,
            pods: vec![pod],
            first_renewal: Some(LEASE_RENEWAL_INTERVAL * u32::from(index) / u32::from(count)),
            ..KubeletSpec::new(name.as_str())
        };
        self.agent_pods.create(name.as_str()).await?;
        let kubelet = self.fake_api.kubelet(kubelet).await?;
        let api = Seed {
            host: self.fake_api.address().ip().to_string(),
            port: self.fake_api.address().port(),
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
            agent_pods: self.agent_pods.clone(),
            transport,
        });
        Ok(())
    }

    async fn add_aggregator(
        &mut self,
        hosts: &Loopback,
        index: u16,
        scenario: Option<Scenario>,
    ) -> anyhow::Result<()> {
        let name: NodeName = format!("aggregator-{index}").parse()?;
        let metrics = OwnMetrics::new(Role::Aggregator)?;
        let place = Place {
            name: name.clone(),
            zone: zone_of(index).parse()?,
            host: index,
        };
        let node = node_name(index).parse()?;
        let mut spec = hosts.aggregator(place, node, self.fake_api.config(USER_AGENT))?;
        if scenario == Some(Scenario::Failover) {
            // The fencer expects the Lease's holder in the form NAME_SUFFIX.
            spec.kube.election.identity.push_str("_0");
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

/// Assigns hosts to three zones round-robin.
fn zone_of(index: u16) -> String {
    let zone = ["zone-a", "zone-b", "zone-c"][usize::from(index) % 3];
    zone.to_owned()
}

fn node_name(index: u16) -> String {
    format!("node-{index:02}")
}
