//! One node of a swarm: its kubelet and agent, which can crash and restart.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use swimlet_protocol::Role;
use swimlet_transport::Transport;
use tokio::time::{sleep, timeout};

use super::api::{ApiSide, Kind, Kubelet};
use super::kubelets::Return;
use super::{Builder, host_of, node_name, place, zone_of};
use swimlet_agent as agent;
use swimlet_member::{Handle, Seed, Tasks, leave_mesh};

/// Binding is retried, because the previous agent's socket closes shortly after that agent stops.
const BIND_TRIES: usize = 600;
const BIND_PAUSE: Duration = Duration::from_millis(50);
/// How many times a new agent's links are polled. After that, the next agents start even if links are missing.
const LINK_LOOKS: usize = 200;
const LINK_PAUSE: Duration = Duration::from_millis(50);
/// The admin port of agents that run in their own processes.
const ADMIN_PORT: u16 = 10_272;

/// One node.
pub(super) struct Node {
    builder: Arc<Builder>,
    index: usize,
    api: Seed,
    healthz: SocketAddr,
    kubelet: Kubelet,
    agent: Agent,
}

/// The state of a node's agent.
enum Agent {
    Runs(Running),
    /// The agent has crashed. Only its socket remains, and drops all packets.
    Dead(Transport),
    /// No agent runs in this process, for example during a restart.
    Gone,
}

struct Running {
    member: Handle,
    transport: Transport,
    tasks: Tasks,
}

impl Running {
    async fn wait_for_links(&self) {
        for _ in 0..LINK_LOOKS {
            let stats = self.member.stats().await.unwrap_or_default();
            if stats.subjects > 0 && stats.links >= stats.subjects {
                break;
            }
            sleep(LINK_PAUSE).await;
        }
    }
}

impl Node {
    /// Starts the node with only its kubelet.
    pub(super) async fn without_agent(
        builder: Arc<Builder>,
        api: &ApiSide,
        index: usize,
    ) -> anyhow::Result<Self> {
        let zone = zone_of(index)?;
        let kubelet = api
            .kubelet(index, zone.as_str(), builder.hosts.address(host_of(index)))
            .await?;
        Ok(Self {
            builder,
            index,
            api: api.seed(),
            healthz: api.healthz(index),
            kubelet,
            agent: Agent::Gone,
        })
    }

    /// The command line of `swimlet` for this node's agent. Its certificate goes to `folder`.
    pub(super) fn arguments(&self, folder: &Path) -> anyhow::Result<Vec<String>> {
        let (hosts, index) = (&self.builder.hosts, self.index);
        let (name, ip) = (node_name(index), hosts.address(host_of(index)));
        let identity = hosts.identity(Role::Agent, name.parse()?);
        let (issued, ca) = hosts.issue(&identity)?;
        let mut arguments = vec![
            "agent".to_owned(),
            format!("--cluster-id={}", hosts.cluster),
            format!("--name={name}"),
            format!("--zone={}", zone_of(index)?),
            format!("--advertise={ip}"),
            format!("--admin-bind={ip}:{ADMIN_PORT}"),
            format!("--kubelet-port={}", self.kubelet.port()),
            format!("--kubelet-healthz={}", self.healthz),
            format!("--api-server={}", self.api),
        ];
        let seeds: Vec<_> = hosts.seeds().map(|seed| seed.to_string()).collect();
        arguments.push(format!("--seeds={}", seeds.join(",")));
        for (what, content) in [
            ("cert-file", issued.certificate_pem),
            ("key-file", issued.key_pem),
            ("ca-file", ca),
        ] {
            let path = folder.join(what);
            std::fs::write(&path, content)?;
            arguments.push(format!("--{what}={}", path.display()));
        }
        Ok(arguments)
    }

    /// Returns the metrics address of an agent that runs in its own process.
    pub(super) fn admin(&self) -> SocketAddr {
        SocketAddr::new(self.builder.hosts.address(host_of(self.index)), ADMIN_PORT)
    }

    /// The agent, if it runs.
    pub(super) fn member(&self) -> Option<(&Handle, &Transport)> {
        match &self.agent {
            Agent::Runs(running) => Some((&running.member, &running.transport)),
            Agent::Dead(_) | Agent::Gone => None,
        }
    }

    /// Stops all of the agent's traffic in both directions, and the kubelet's heartbeat echoes.
    pub(super) fn fall_silent(&self) {
        self.kubelet.stop_echoing();
        if let Agent::Runs(running) = &self.agent {
            running.transport.fall_silent();
        }
    }

    /// Simulates a power loss.
    pub(super) async fn crash(&mut self) -> anyhow::Result<()> {
        self.fall_silent();
        self.crash_agent().await;
        self.stop_kubelet().await
    }

    pub(super) async fn stop_kubelet(&mut self) -> anyhow::Result<()> {
        self.kubelet.stop_echoing();
        self.kubelet.crash().await
    }

    pub(super) async fn resume_kubelet(&mut self) -> anyhow::Result<()> {
        self.kubelet.run_again(Return::Resume).await
    }

    /// Ends the agent without notice to its peers, and closes its port.
    pub(super) async fn kill_agent(&mut self) -> anyhow::Result<()> {
        self.crash_agent().await;
        self.stop().await
    }

    async fn crash_agent(&mut self) {
        if let Agent::Runs(running) = std::mem::replace(&mut self.agent, Agent::Gone) {
            running.transport.fall_silent();
            running.tasks.end().await;
            running.transport.die();
            self.agent = Agent::Dead(running.transport);
        }
    }

    /// Boots after a crash.
    pub(super) async fn power_on(&mut self) -> anyhow::Result<()> {
        self.kubelet.run_again(Return::Boot).await?;
        self.stop_agent().await;
        self.launch_agent().await
    }

    /// Stops the agent permanently. The kubelet stops with the API server side.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        self.stop_agent().await;
        Ok(())
    }

    async fn stop_agent(&mut self) {
        match std::mem::replace(&mut self.agent, Agent::Gone) {
            Agent::Runs(running) => {
                leave_mesh(&running.member, running.transport).await;
                running.tasks.end().await;
            }
            Agent::Dead(transport) => transport.shutdown().await,
            Agent::Gone => {}
        }
    }

    /// Starts the agent, and does not wait for its links.
    pub(super) async fn launch_agent(&mut self) -> anyhow::Result<()> {
        let mut tries = 0;
        let running = loop {
            match self.try_start(self.spec().await?).await {
                Ok(running) => break running,
                Err(error) if tries == BIND_TRIES => {
                    return Err(error).with_context(|| node_name(self.index));
                }
                Err(_) => tries += 1,
            }
            sleep(BIND_PAUSE).await;
        };
        self.agent = Agent::Runs(running);
        Ok(())
    }

    /// Starts the node's first agent, and waits at most `limit` for its links.
    pub(super) async fn join(mut self, spec: agent::Spec, limit: Duration) -> anyhow::Result<Self> {
        let running = self.try_start(spec).await?;
        // Links that are still missing come later.
        let _ = timeout(limit, running.wait_for_links()).await;
        self.agent = Agent::Runs(running);
        if let Kind::Shipped(kubelets) = &self.kubelet.kind {
            kubelets.report_pod(self.index).await?;
        }
        Ok(self)
    }

    /// Returns the agent's settings, with its certificate.
    pub(super) async fn spec(&self) -> anyhow::Result<agent::Spec> {
        let place = place(node_name(self.index), self.index)?;
        let hosts = &self.builder.hosts;
        let spec = hosts.agent(
            place,
            self.kubelet.port(),
            Some(self.healthz),
            self.api.clone(),
        )?;
        match &self.kubelet.kind {
            Kind::Hollow(_) => Ok(spec),
            Kind::Shipped(kubelets) => kubelets.configure(spec).await,
        }
    }

    async fn try_start(&self, spec: agent::Spec) -> anyhow::Result<Running> {
        let mut tasks = self.builder.tasks();
        let lanes = &self.builder.lanes;
        let starting = async move {
            let (member, transport) = agent::assemble(spec, &mut tasks).await?;
            Ok(Running {
                member,
                transport,
                tasks,
            })
        };
        lanes[self.index % lanes.len()].spawn(starting).await?
    }
}

/// Returns the nodes with these indexes, in index order.
pub(super) fn chosen<'a>(
    nodes: &'a mut [Node],
    indexes: &[usize],
) -> impl Iterator<Item = &'a mut Node> {
    let indexes: HashSet<usize> = indexes.iter().copied().collect();
    let nodes = nodes.iter_mut().enumerate();
    nodes.filter_map(move |(index, node)| indexes.contains(&index).then_some(node))
}
