//! Reads Nodes, pods and the leader Lease from the API server, and members from the process table.

use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use swimlet_protocol::Role;
use swimlet_rig::eventually;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::history::{AgentPod, Event, Recorder, Replica};
use super::schedule::AGGREGATORS;
use super::{NODES, node_name};
use crate::world::is_ready;
use crate::{NAMESPACE, World, ready_of};

/// The name of the aggregators' Deployment, and of their Lease.
const AGGREGATOR: &str = "swimlet-aggregator";
/// The field managers of Kubernetes that write a pod's Ready condition.
const KUBERNETES_MANAGERS: [&str; 2] = ["kubelet", "kube-controller-manager"];
/// Shorter than a kubelet takes to restart a container.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Enough for a whole roll-out on a busy machine.
const RECOVERY_DEADLINE: Duration = Duration::from_mins(5);
const RECOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// Records every change of a Ready condition, an agent pod or the leader, until the result is dropped.
pub(super) fn watch_api_server(world: &World, recorder: &Recorder) -> JoinSet<()> {
    let client = || world.client.clone();
    let all = watcher::Config::default;
    let agents = all().labels("app.kubernetes.io/component=agent");
    let election = all().fields(&format!("metadata.name={AGGREGATOR}"));
    let pods = Api::namespaced(client(), NAMESPACE);
    let leases = Api::namespaced(client(), NAMESPACE);
    let mut tasks = JoinSet::new();
    tasks.spawn(watch(Api::all(client()), all(), unknowns, recorder.clone()));
    let web_pods = Api::namespaced(client(), "default");
    tasks.spawn(watch(web_pods, all(), replicas, recorder.clone()));
    tasks.spawn(watch(pods, agents, agent_pods, recorder.clone()));
    tasks.spawn(watch(leases, election, leader, recorder.clone()));
    tasks
}

async fn watch<K>(
    api: Api<K>,
    config: watcher::Config,
    describe: fn(&[Arc<K>]) -> Vec<Event>,
    recorder: Recorder,
) where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (cache, writer) = reflector::store();
    let mut changes = pin!(reflector(writer, watcher(api, config).default_backoff()));
    let mut previous = Vec::new();
    while let Some(change) = changes.next().await {
        match change {
            Ok(watcher::Event::Init | watcher::Event::InitApply(_)) => {}
            Ok(_) => recorder.record_changes(&mut previous, describe(&cache.state())),
            Err(error) => recorder.print(format_args!("a watch failed and is retried: {error}")),
        }
    }
}

fn unknowns(nodes: &[Arc<Node>]) -> Vec<Event> {
    let describe = |node: &Arc<Node>| {
        let unknown = ready_of(node).filter(|ready| ready.status == "Unknown");
        let reason = unknown.map(|ready| ready.reason.unwrap_or_default());
        Some(Event::Unknown(index_of(&node.name_any())?, reason))
    };
    nodes.iter().filter_map(describe).collect()
}

fn replicas(pods: &[Arc<Pod>]) -> Vec<Event> {
    let describe = |pod: &Arc<Pod>| {
        let replica = if is_ready(pod) {
            Replica::Ready
        } else if readiness_manager(pod).is_some_and(|it| KUBERNETES_MANAGERS.contains(&it)) {
            Replica::NotReady
        } else {
            Replica::Marked
        };
        Some(Event::Replica(node_of(pod)?, replica))
    };
    pods.iter().filter_map(describe).collect()
}

/// The client that last changed the status of the pod's Ready condition.
fn readiness_manager(pod: &Pod) -> Option<&str> {
    const STATUS: &str = r#"/f:status/f:conditions/k:{"type":"Ready"}/f:status"#;
    pod.managed_fields().iter().find_map(|entry| {
        entry.fields_v1.as_ref()?.0.pointer(STATUS)?;
        entry.manager.as_deref()
    })
}

fn agent_pods(pods: &[Arc<Pod>]) -> Vec<Event> {
    let state = |pod: &Arc<Pod>| {
        let phase = pod
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        match (phase, &pod.metadata.deletion_timestamp) {
            (Some("Running"), None) => AgentPod::Running,
            (Some("Running"), Some(_)) => AgentPod::Terminating,
            _ => AgentPod::NotRunning,
        }
    };
    let describe = |node| {
        let on_node = pods.iter().filter(|pod| node_of(pod) == Some(node));
        Event::AgentPod(node, on_node.map(state).max().unwrap_or_default())
    };
    (0..NODES).map(describe).collect()
}

fn leader(leases: &[Arc<Lease>]) -> Vec<Event> {
    vec![Event::Leader(
        leases.first().and_then(|lease| holder(lease)),
    )]
}

/// An identity is the node's name, an underscore, and a number that is unique to the process.
fn holder(lease: &Lease) -> Option<(usize, String)> {
    let identity = lease.spec.as_ref()?.holder_identity.clone()?;
    Some((index_of(identity.split_once('_')?.0)?, identity))
}

fn node_of(pod: &Pod) -> Option<usize> {
    index_of(pod.spec.as_ref()?.node_name.as_ref()?)
}

fn index_of(name: &str) -> Option<usize> {
    (0..NODES).find(|index| node_name(*index) == name)
}

/// Records every start and end of an agent or an aggregator.
pub(super) async fn sample_processes(world: &World, recorder: &Recorder) -> ! {
    let mut previous = Vec::new();
    loop {
        let current = world.nodes.iter().enumerate().flat_map(|(index, node)| {
            [Role::Agent, Role::Aggregator]
                .map(|role| Event::Process(index, role, world.pid(role, node).ok()))
        });
        recorder.record_changes(&mut previous, current.collect());
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// Waits until all Nodes, replicas and members are Ready and no roll-out is under way. Returns the nodes
/// in the order of the schedule's targets: the leader's, the followers', the others.
pub(super) async fn wait_recovered(world: &World) -> Result<Vec<usize>> {
    eventually(RECOVERY_DEADLINE, "the cluster to recover", async || {
        sleep(RECOVERY_INTERVAL).await;
        let nodes = Api::<Node>::all(world.client.clone());
        for node in nodes.list(&ListParams::default()).await? {
            let is_ready = ready_of(&node).is_some_and(|ready| ready.status == "True");
            ensure!(is_ready, "{} is not Ready", node.name_any());
        }
        let serving = world.nodes_with_ready_endpoints().await?;
        ensure!(serving.len() == NODES, "replicas serve on {serving:?}");
        ensure_rolled_out(world).await?;
        let agents = running_members(world, Role::Agent).await?;
        ensure!(agents.len() == NODES, "agents run on {agents:?}");
        let aggregators = running_members(world, Role::Aggregator).await?;
        let leases = Api::<Lease>::namespaced(world.client.clone(), NAMESPACE);
        let (leader, _) = holder(&leases.get(AGGREGATOR).await?).context("no leader")?;
        ensure!(
            aggregators.len() == AGGREGATORS && aggregators.contains(&leader),
            "aggregators run on {aggregators:?}, and node {leader} holds the Lease"
        );
        let mut targets: Vec<_> = (0..NODES).collect();
        targets.sort_by_key(|node| (*node != leader, !aggregators.contains(node)));
        Ok(Some(targets))
    })
    .await
}

/// The nodes on which the member runs and its pod is Ready.
async fn running_members(world: &World, role: Role) -> Result<Vec<usize>> {
    let pods = world.pods(role).await?;
    let ready = pods.iter().filter(|pod| is_ready(pod)).filter_map(node_of);
    let runs = |node: &usize| world.pid(role, &world.nodes[*node]).is_ok();
    Ok(ready.filter(runs).collect())
}

async fn ensure_rolled_out(world: &World) -> Result<()> {
    let agents = Api::<DaemonSet>::namespaced(world.client.clone(), NAMESPACE);
    let agents = agents.get("swimlet-agent").await?;
    let status = agents.status.unwrap_or_default();
    ensure!(
        status.observed_generation == agents.metadata.generation
            && status.updated_number_scheduled == Some(status.desired_number_scheduled),
        "the agents' roll-out is not complete"
    );
    let aggregators = Api::<Deployment>::namespaced(world.client.clone(), NAMESPACE);
    let aggregators = aggregators.get(AGGREGATOR).await?;
    let status = aggregators.status.unwrap_or_default();
    ensure!(
        status.observed_generation == aggregators.metadata.generation
            && status.updated_replicas == status.replicas,
        "the aggregators' roll-out is not complete"
    );
    Ok(())
}
