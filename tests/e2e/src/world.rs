//! A cluster with swimlet on it, and what tests read from it.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node as ApiNode, NodeCondition};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use swimlet_protocol::Role;
use swimlet_rig::{AuditEvent, ControlPlane, Host, Node, User, eventually, http_get, metric};

mod install;
mod marks;
mod members;
mod workloads;

pub use install::{Mode, Setup};
pub use marks::{Mark, Marked, PodWrite};
pub use workloads::is_ready;

/// A generous deadline: the machine that runs this is shared.
pub const SOON: Duration = Duration::from_secs(60);
/// Where the README installs swimlet.
pub const NAMESPACE: &str = "swimlet-system";
/// The chart's UDP ports of agents and aggregators.
pub const MESH_PORTS: [u16; 2] = [10_270, 10_271];
/// The chart's default.
const AGGREGATORS: usize = 3;

/// A running cluster.
pub struct World {
    /// The cluster itself. Dropping it removes the cluster.
    pub control_plane: ControlPlane,
    /// The admin's client.
    pub client: Client,
    /// The nodes that are expected to run an agent.
    pub nodes: Vec<Node>,
}

/// Lets tests call the cluster's methods, such as `kubectl`, on the world.
impl Deref for World {
    type Target = ControlPlane;

    fn deref(&self) -> &ControlPlane {
        &self.control_plane
    }
}

impl World {
    /// The nodes that run an aggregator.
    #[must_use]
    pub fn aggregator_nodes(&self) -> &[Node] {
        &self.nodes[..AGGREGATORS]
    }

    /// A node without an aggregator, counted from the last.
    #[must_use]
    pub fn victim(&self, from_last: usize) -> Node {
        let victims = &self.nodes[AGGREGATORS..];
        victims[victims.len() - 1 - from_last % victims.len()].clone()
    }

    /// Replaces the admin's client, whose connections may lead to a dead API server.
    pub async fn reconnect(&mut self) {
        self.client = self.control_plane.client(&User::Admin).await.unwrap();
    }

    /// Waits until every Node is Ready, every agent sees all other members alive and has reached the kubelets
    /// that it monitors, and one aggregator leads.
    pub async fn wait_healthy(&self) {
        eventually(
            2 * SOON,
            "all nodes to be Ready and known to all members",
            async || {
                for node in &self.nodes {
                    let ready = self.ready_condition(node.name()).await?;
                    anyhow::ensure!(
                        ready.status == "True",
                        "{} is {}",
                        node.name(),
                        ready.status
                    );
                    let metrics = self.scrape(Role::Agent, node).await?;
                    let alive = metric(&metrics, "swimlet_mesh_members{state=\"alive\"}")?;
                    let others = self.nodes.len() + AGGREGATORS - 1;
                    anyhow::ensure!(
                        alive as usize == others,
                        "{} sees {alive} of {others} members alive",
                        node.name()
                    );
                    let paths = metric(&metrics, "swimlet_baseline_paths")?;
                    anyhow::ensure!(
                        paths as usize >= self.min_monitored_kubelets(),
                        "{} has {paths} paths",
                        node.name()
                    );
                }
                let mut leaders = 0.0;
                for host in self.aggregator_nodes() {
                    let metrics = self.scrape(Role::Aggregator, host).await?;
                    let alive = metric(&metrics, "swimlet_nodes{verdict=\"Alive\"}")?;
                    anyhow::ensure!(
                        alive as usize == self.nodes.len(),
                        "{alive} nodes have the verdict Alive"
                    );
                    leaders += metric(&metrics, "swimlet_aggregator_leader").unwrap_or(0.0);
                }
                anyhow::ensure!(leaders == 1.0, "{leaders} leaders");
                Ok(Some(()))
            },
        )
        .await
        .unwrap();
    }

    /// The minimum number of kubelet ports that an agent monitors. With up to 11 members, it monitors all other nodes.
    /// Above that it monitors about ten members, which may include aggregators.
    fn min_monitored_kubelets(&self) -> usize {
        const FULL_MESH: usize = 11;
        const AT_LEAST: usize = 5;
        let others = self.nodes.len() - 1;
        if self.nodes.len() + AGGREGATORS <= FULL_MESH {
            others
        } else {
            others.min(AT_LEAST)
        }
    }

    /// The node of the aggregator that leads.
    pub async fn leader(&self) -> Node {
        eventually(SOON, "an aggregator to lead", async || {
            for host in self.aggregator_nodes() {
                let metrics = self
                    .scrape(Role::Aggregator, host)
                    .await
                    .unwrap_or_default();
                if metric(&metrics, "swimlet_aggregator_leader").unwrap_or(0.0) == 1.0 {
                    return Ok(Some(host.clone()));
                }
            }
            Ok(None)
        })
        .await
        .unwrap()
    }

    /// The first aggregator's responses to `/v1/verdicts`: from its own host, and from another host.
    pub async fn verdicts_page(&self) -> (String, String) {
        const GET: &str = "exec 3<>/dev/tcp/127.0.0.1/10273; \
            printf 'GET /v1/verdicts HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3";
        let here = self.aggregator_nodes()[0]
            .run(Command::new("bash").args(["-c", GET]))
            .unwrap();
        let elsewhere = self.get(
            Role::Aggregator,
            &self.aggregator_nodes()[0],
            "/v1/verdicts",
        );
        let elsewhere = elsewhere.await.unwrap();
        (here, elsewhere)
    }

    async fn scrape(&self, role: Role, host: &Host) -> Result<String> {
        self.get(role, host, "/metrics").await
    }

    async fn get(&self, role: Role, host: &Host, path: &str) -> Result<String> {
        let port = match role {
            Role::Agent => 10_272,
            Role::Aggregator => 10_273,
        };
        http_get((host.address(), port).into(), path).await
    }

    /// Whether the metric is 1 on every aggregator.
    pub async fn all_aggregators_report(&self, series: &str) -> Result<bool> {
        for host in self.aggregator_nodes() {
            let metrics = self.scrape(Role::Aggregator, host).await?;
            if metric(&metrics, series)? < 1.0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sums a metric over all aggregators. An aggregator that has just started does not export it yet.
    pub async fn metric_sum(&self, series: &str) -> f64 {
        let mut sum = 0.0;
        for host in self.aggregator_nodes() {
            let metrics = self
                .scrape(Role::Aggregator, host)
                .await
                .unwrap_or_default();
            sum += metric(&metrics, series).unwrap_or(0.0);
        }
        sum
    }

    /// The whole Node.
    pub async fn node(&self, name: &str) -> Result<ApiNode> {
        Ok(Api::<ApiNode>::all(self.client.clone()).get(name).await?)
    }

    /// A Node's Ready condition.
    pub async fn ready_condition(&self, name: &str) -> Result<NodeCondition> {
        ready_of(&self.node(name).await?).context("the Node has no Ready condition")
    }

    /// Waits for a Node's Ready condition to have this status and reason.
    pub async fn wait_ready(
        &self,
        name: &str,
        status: &str,
        reason: Option<&str>,
    ) -> NodeCondition {
        let what = format!("{name} to be Ready={status} {}", reason.unwrap_or_default());
        eventually(SOON, &what, async || {
            let ready = self.ready_condition(name).await?;
            let matches =
                ready.status == status && reason.is_none_or(|r| ready.reason.as_deref() == Some(r));
            anyhow::ensure!(matches, "Ready is {} {:?}", ready.status, ready.reason);
            Ok(Some(ready))
        })
        .await
        .unwrap()
    }

    /// Every heartbeat request through a Node in the audit log, including failed ones.
    pub fn node_requests(&self) -> Vec<AuditEvent> {
        self.swimlet_requests(is_node_request)
    }

    /// Every heartbeat request through a pod in the audit log, including failed ones.
    pub fn heartbeat_requests(&self) -> Vec<AuditEvent> {
        self.swimlet_requests(is_heartbeat_request)
    }

    /// The number of successful heartbeat requests to the node's current agent pod.
    pub async fn heartbeat_requests_to(&self, node: &Node) -> usize {
        let pod = self.pod(Role::Agent, node).await.unwrap().name_any();
        let requests = self.heartbeat_requests().into_iter();
        requests
            .filter(|request| request.name == pod && request.code == 200)
            .count()
    }

    /// The pods in which swimlet has set the Ready condition to `status` since then, by its accepted patches.
    pub fn pods_set_to(&self, status: &str, since: Timestamp) -> BTreeSet<String> {
        let patches = self
            .swimlet_requests(|event| marks::sets_ready(event, status) && event.received > since);
        patches.into_iter().map(|patch| patch.name).collect()
    }

    /// Successful writes of swimlet to one Node's status.
    pub fn status_writes_to(&self, name: &str) -> usize {
        let ours = self.marking_writes().into_iter();
        ours.filter(|e| e.resource == "nodes" && e.name == name && e.code == 200)
            .count()
    }

    /// The requests of swimlet to the API server that `wanted` selects.
    pub fn swimlet_requests(&self, wanted: impl Fn(&AuditEvent) -> bool) -> Vec<AuditEvent> {
        let account = User::service_account(NAMESPACE, "swimlet-aggregator").username();
        let audit = self
            .control_plane
            .audit_where(|event| event.user == account && wanted(event));
        audit.unwrap()
    }

    /// Waits for an Event of swimlet about that object.
    pub async fn wait_event(&self, kind: &str, name: &str, reason: &str) -> Event {
        let events = Api::<Event>::all(self.client.clone());
        let what = format!("an Event {reason} about the {kind} {name}");
        eventually(SOON, &what, async || {
            let found = events
                .list(&ListParams::default())
                .await?
                .items
                .into_iter()
                .find(|event| {
                    event.regarding.as_ref().is_some_and(|about| {
                        about.kind.as_deref() == Some(kind) && about.name.as_deref() == Some(name)
                    }) && event.reason.as_deref() == Some(reason)
                });
            Ok(found)
        })
        .await
        .unwrap()
    }

    /// Cuts the node's power.
    pub fn cut_power(&self, node: &Node) {
        node.cut_power().unwrap();
    }

    /// Boots the node again, and waits until it is back in the mesh, and its web server, if any, in the Service.
    pub async fn power_on_and_rejoin(&self, node: &Node) {
        node.power_on().unwrap();
        self.wait_ready(node.name(), "True", None).await;
        self.wait_healthy().await;
        if self.has_web_pod(node).await {
            self.wait_endpoint(node, true).await;
        }
    }

    /// Cuts `nodes` off from all other nodes while `test` runs, and then waits for the mesh to recover.
    pub async fn while_isolated(&self, nodes: &[Node], test: impl Future<Output = ()>) {
        let is_isolated =
            |node: &&Node| nodes.iter().any(|isolated| isolated.name() == node.name());
        let others = self.nodes.iter().filter(|node| !is_isolated(node));
        let others: Vec<_> = others.map(|node| node.address()).collect();
        for node in nodes {
            // The first echo must arrive within the failure threshold, or this is the same as a crash.
            node.reserve_cpu().unwrap();
            node.block_peers(&others).unwrap();
        }
        test.await;
        for node in nodes {
            node.clear_firewall().unwrap();
        }
        self.wait_healthy().await;
        for node in nodes {
            node.release_cpu().unwrap();
        }
    }

    /// The Node's `unreachable` taints, which the controller manager sets.
    pub async fn unreachable_taints(&self, name: &str) -> Result<Vec<String>> {
        let node = self.node(name).await?;
        let taints = node.spec.and_then(|s| s.taints).unwrap_or_default();
        let ours = taints
            .into_iter()
            .filter(|t| t.key == "node.kubernetes.io/unreachable");
        Ok(ours.map(|t| t.effect).collect())
    }
}

/// A Node's Ready condition.
pub fn ready_of(node: &ApiNode) -> Option<NodeCondition> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|c| c.type_ == "Ready").cloned()
}

/// The parts of a Node that must not change. Omits the fields that its kubelet, the controller manager and the API
/// server update all the time.
pub fn stable_fields(node: &ApiNode) -> serde_json::Value {
    let mut node = node.clone();
    node.metadata.resource_version = None;
    node.metadata.managed_fields = None;
    if let Some(spec) = &mut node.spec {
        spec.taints = None;
    }
    for condition in node
        .status
        .iter_mut()
        .flat_map(|s| s.conditions.iter_mut().flatten())
    {
        if condition.type_ == "Ready" {
            condition.status = String::new();
            condition.reason = None;
            condition.message = None;
            condition.last_transition_time = None;
        }
    }
    let name = node.name_any();
    serde_json::to_value(node).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Whether a request of swimlet patches an agent pod itself, and not its status.
fn is_heartbeat_request(event: &AuditEvent) -> bool {
    event.verb == "patch"
        && event.resource == "pods"
        && event.subresource.is_empty()
        && event.namespace == NAMESPACE
        && event.name.starts_with("swimlet-agent-")
}

fn is_node_request(event: &AuditEvent) -> bool {
    event.resource == "nodes" && event.uri.contains(swimlet_kube_io::NODE_FIELD_MANAGER)
}

/// Whether a request changes an object.
pub fn is_write(event: &AuditEvent) -> bool {
    ["create", "update", "patch", "delete"].contains(&event.verb.as_str())
}
