//! Applies and undoes the faults of a round, and records when.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_protocol::Role;
use swimlet_rig::{Node, eventually};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::fault::Kind;
use super::history::{Event, Phase, Recorder};
use super::schedule::{Fault, LONGEST_FAILURE, Round};
use crate::{MESH_PORTS, NAMESPACE, SOON, Webhook, WebhookFault, World};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A lost SYN is not waited for.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Plays one round to its end. `targets` has the node for each target of the schedule.
pub(super) async fn play(
    world: &World,
    recorder: &Recorder,
    round: &Round,
    targets: &[usize],
) -> Result<()> {
    let injection = |fault: Fault| Injection {
        world,
        recorder,
        fault,
        node: fault.target.map(|target| targets[target]),
        webhook: None,
    };
    let mut first = injection(round.first);
    first.begin().await?;
    let second = async {
        let Some((delay, fault)) = round.second else {
            return Ok(());
        };
        sleep(delay).await;
        let mut second = injection(fault);
        second.begin().await?;
        second.finish().await
    };
    tokio::try_join!(first.finish(), second).map(drop)
}

/// A fault on its node.
struct Injection<'a> {
    world: &'a World,
    recorder: &'a Recorder,
    fault: Fault,
    node: Option<usize>,
    webhook: Option<Webhook>,
}

impl Injection<'_> {
    async fn begin(&mut self) -> Result<()> {
        self.enter(Phase::Applying);
        let applied = self.apply().await;
        applied.with_context(|| format!("cannot apply: {}", self.fault))?;
        self.enter(Phase::Active);
        Ok(())
    }

    /// Lets the fault last as long as scheduled, then undoes it.
    async fn finish(&mut self) -> Result<()> {
        let began = Instant::now();
        sleep(self.fault.lasts).await;
        if let Some(node) = self.node.filter(|_| self.fault.until_marked) {
            while !self.recorder.is_marked(node) && began.elapsed() < LONGEST_FAILURE {
                sleep(POLL_INTERVAL).await;
            }
        }
        self.enter(Phase::Undoing);
        let undone = self.undo().await;
        undone.with_context(|| format!("cannot undo: {}", self.fault))?;
        self.enter(Phase::Over);
        Ok(())
    }

    fn enter(&self, phase: Phase) {
        let event = Event::Fault(self.fault.kind, self.node, phase);
        self.recorder.record(event);
    }

    async fn apply(&mut self) -> Result<()> {
        let world = self.world;
        let control_plane = &world.control_plane;
        match self.fault.kind {
            Kind::Power => self.node()?.cut_power()?,
            Kind::Cable => self.node()?.link_down()?,
            Kind::Suspended => self.node()?.suspend()?,
            Kind::Frozen => self.node()?.freeze(),
            Kind::PeersBlocked => {
                let node = self.node()?;
                let all = world.nodes.iter().map(|peer| peer.address());
                let peers: Vec<_> = all.filter(|address| *address != node.address()).collect();
                node.block_peers(&peers)?;
            }
            Kind::MeshBlocked => {
                for port in MESH_PORTS {
                    self.node()?.block_udp(port)?;
                }
            }
            Kind::KubeletDead => self.node()?.kubelet().kill()?,
            Kind::KubeletHung => self.node()?.kubelet().freeze()?,
            Kind::HostLosesApi => self
                .node()?
                .block_peers(&[control_plane.host().address()])?,
            Kind::KubeletLosesApi => self.node()?.block_root_from(control_plane.address())?,
            Kind::AgentKilled => world.crash_member(Role::Agent, self.node()?).await,
            Kind::AggregatorKilled => world.crash_member(Role::Aggregator, self.node()?).await,
            Kind::EtcdStalled => control_plane.etcd()?.freeze()?,
            Kind::WebhookSlow => {
                self.webhook = Some(Webhook::install(world, WebhookFault::Slow).await?)
            }
            Kind::WebhookDown => {
                self.webhook = Some(Webhook::install(world, WebhookFault::Down).await?)
            }
            Kind::RollOut => self.start_roll_out().await?,
        }
        Ok(())
    }

    async fn undo(&mut self) -> Result<()> {
        let world = self.world;
        match self.fault.kind {
            Kind::Power => {
                self.node()?.power_on()?;
                wait_for_kubelet(self.node()?).await?;
            }
            Kind::Cable => self.node()?.link_up()?,
            Kind::Suspended => self.node()?.resume()?,
            Kind::Frozen => self.node()?.thaw(),
            Kind::PeersBlocked | Kind::MeshBlocked | Kind::HostLosesApi | Kind::KubeletLosesApi => {
                self.node()?.clear_firewall()?;
            }
            Kind::KubeletDead => {
                self.node()?.restart_kubelet()?;
                wait_for_kubelet(self.node()?).await?;
            }
            Kind::KubeletHung => self.node()?.kubelet().thaw()?,
            Kind::AgentKilled => world.start_member(Role::Agent, self.node()?).await,
            Kind::AggregatorKilled => world.start_member(Role::Aggregator, self.node()?).await,
            Kind::EtcdStalled => world.control_plane.etcd()?.thaw()?,
            Kind::WebhookSlow | Kind::WebhookDown => {
                let webhook = self.webhook.take().context("no webhook is installed")?;
                webhook.remove(world).await?;
            }
            Kind::RollOut => {}
        }
        Ok(())
    }

    fn node(&self) -> Result<&Node> {
        Ok(&self.world.nodes[self.node.context("the fault has no target")?])
    }

    /// Does what `kubectl rollout restart` does, to agents and aggregators at once.
    async fn start_roll_out(&self) -> Result<()> {
        let restart = json!({ "example.test/restart": format!("{:?}", self.recorder.now()) });
        let patch = json!({ "spec": { "template": { "metadata": { "annotations": restart } } } });
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        let client = || self.world.client.clone();
        Api::<DaemonSet>::namespaced(client(), NAMESPACE)
            .patch("swimlet-agent", &params, &patch)
            .await?;
        Api::<Deployment>::namespaced(client(), NAMESPACE)
            .patch("swimlet-aggregator", &params, &patch)
            .await?;
        Ok(())
    }
}

/// A new kubelet opens its port when it starts its Lease controller.
async fn wait_for_kubelet(node: &Node) -> Result<()> {
    eventually(2 * SOON, "the kubelet to open its port", async || {
        let connect = TcpStream::connect((node.address(), Node::KUBELET_PORT));
        timeout(CONNECT_TIMEOUT, connect).await??;
        Ok(Some(()))
    })
    .await
}
