//! swimlet's two steps, as the audit log shows them: the mark of a node's replicas, and that of its Node.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{NodeCondition, Pod};
use kube::Api;
use serde_json::Value;
use swimlet_rig::{AuditEvent, Node, consistently, eventually};

use super::{SOON, World, is_heartbeat_request, is_node_request, is_write};

const UNREACHABLE: &str = "NodeUnreachableFromPeers";
/// With default Leases, Kubernetes marks no Node within 47 s of a failure that follows a renewal this closely.
const LEASE_IS_FRESH_FOR: SignedDuration = SignedDuration::from_secs(3);
/// An older Lease is slow or off, and comes with a long grace period.
const DEFAULT_LEASE_AGE_MAX: SignedDuration = SignedDuration::from_secs(15);

/// What a [`Mark`] changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Marked {
    /// Nothing: the Event `NodeMarkDelayed` reports the first step, even of a node without replicas.
    Event,
    /// The pod of that name was set to NotReady.
    Pod(String),
    /// The Node's status.
    Node,
}

/// A write by which swimlet treated a node as failed.
#[derive(Clone, Debug)]
pub struct Mark {
    /// The node's name.
    pub node: String,
    /// What it changed.
    pub what: Marked,
    /// When the API server received it.
    pub at: Timestamp,
}

impl Mark {
    fn of(write: AuditEvent) -> Option<Self> {
        let name = |body: &Option<Value>, pointer| {
            Some(body.as_ref()?.pointer(pointer)?.as_str()?.to_owned())
        };
        let (node, what) = match write.resource.as_str() {
            "events" => (name(&write.request, "/regarding/name")?, Marked::Event),
            "nodes" if write.code == 200 => (write.name, Marked::Node),
            "pods" if sets_ready(&write, "False") => (
                name(&write.response, "/spec/nodeName")?,
                Marked::Pod(write.name),
            ),
            _ => return None,
        };
        let at = write.received;
        Some(Self { node, what, at })
    }
}

/// A status that a client stored in a pod.
#[derive(Clone, Debug)]
pub struct PodWrite {
    /// When the API server answered.
    pub at: Timestamp,
    /// Whether the client was swimlet.
    pub is_ours: bool,
    /// The pod afterwards.
    pub pod: Pod,
}

impl World {
    /// The statuses that all clients have stored since then in the pods of that node, oldest first.
    pub fn pod_writes(&self, node: &Node, since: Timestamp) -> Vec<PodWrite> {
        let is_stored = |event: &AuditEvent| {
            let is_there = |pod: &Value| pod["spec"]["nodeName"] == node.name();
            (event.subresource == "status" && event.reached_stage > since)
                && event.response.as_ref().is_some_and(is_there)
        };
        let write = |event: AuditEvent| PodWrite {
            at: event.reached_stage,
            is_ours: event.user_agent.starts_with("swimlet/"),
            pod: serde_json::from_value(event.response.unwrap()).unwrap(),
        };
        let events = self.audit_where(is_stored).unwrap();
        events.into_iter().map(write).collect()
    }

    /// Every write of swimlet to Nodes and pods except heartbeat requests, and every Event `NodeMarkDelayed`.
    /// It includes failed ones.
    pub fn marking_writes(&self) -> Vec<AuditEvent> {
        self.swimlet_requests(|event| match event.resource.as_str() {
            "nodes" | "pods" => {
                is_write(event) && !is_heartbeat_request(event) && !is_node_request(event)
            }
            "events" => (event.request.iter()).any(|body| body["reason"] == "NodeMarkDelayed"),
            _ => false,
        })
    }

    /// The marks of both steps, on all nodes.
    pub fn marks(&self) -> Vec<Mark> {
        let writes = self.marking_writes().into_iter();
        writes.filter_map(Mark::of).collect()
    }

    /// The time from `since` until the first mark of either step on that node, if there is one.
    pub fn time_to_first_mark(&self, node: &Node, since: Timestamp) -> Option<Duration> {
        let marks = self.marks().into_iter();
        let marks = marks.filter(|mark| mark.node == node.name() && mark.at > since);
        let first = marks.map(|mark| mark.at).min()?;
        Some(first.duration_since(since).unsigned_abs())
    }

    /// Fails if swimlet takes either step on any node within `duration`, or tries to.
    pub async fn assert_no_writes_for(&self, duration: Duration) {
        let before = self.marking_writes().len();
        consistently(duration, "no write to nodes and pods", async || {
            let new = self.marking_writes().split_off(before);
            anyhow::ensure!(new.is_empty(), "swimlet wrote: {new:?}");
            Ok(true)
        })
        .await
        .unwrap();
    }

    /// Waits until swimlet has found the node unreachable and marked one of its pods after `since`, and returns
    /// when it did. That is the first step if the node runs a replica.
    pub async fn wait_replica_marked(&self, node: &Node, since: Timestamp) -> Timestamp {
        let what = format!("the mark of a replica on {}", node.name());
        let marked = eventually(SOON, &what, async || {
            let marks = self.marks().into_iter().filter(|mark| {
                mark.node == node.name() && matches!(mark.what, Marked::Pod(_)) && mark.at > since
            });
            Ok(marks.map(|mark| mark.at).min())
        });
        let marked = marked.await.unwrap();
        // Every other verdict takes longer than the delay, so its pods are marked only after the Node.
        let ready = async || self.ready_condition(node.name()).await.map(Some);
        let ready = eventually(SOON, "the Node", ready).await.unwrap();
        assert!(
            ready.status != "Unknown" || ready.reason.as_deref() == Some(UNREACHABLE),
            "{ready:?}"
        );
        marked
    }

    /// Waits for the second step: swimlet has marked the Node `Ready=Unknown`.
    pub async fn wait_marked(&self, name: &str) -> NodeCondition {
        self.wait_ready(name, "Unknown", Some(UNREACHABLE)).await
    }

    /// Cuts the power of a node that runs a web server, and returns the time until the first step.
    pub async fn crash_until_replica_marked(&self, node: &Node) -> Duration {
        self.wait_endpoint(node, true).await;
        let crashed = Timestamp::now();
        self.cut_power(node);
        let marked = self.wait_replica_marked(node, crashed).await;
        marked.duration_since(crashed).unsigned_abs()
    }

    /// Cuts the node's power, and waits for the second step.
    pub async fn crash_until_marked(&self, node: &Node) -> NodeCondition {
        self.wait_fresh_lease(node).await;
        self.cut_power(node);
        self.wait_marked(node.name()).await
    }

    /// Returns at a moment at which the node can fail without Kubernetes marking it before swimlet does.
    /// Kubernetes counts its 50 s from the last renewal, which can be 10 s old.
    pub async fn wait_fresh_lease(&self, node: &Node) {
        let leases = Api::<Lease>::namespaced(self.client.clone(), "kube-node-lease");
        eventually(SOON, "a Lease renewal", async || {
            let lease = leases.get_opt(node.name()).await?;
            let renewed = lease.and_then(|lease| lease.spec?.renew_time);
            let age = renewed.map(|time| Timestamp::now().duration_since(time.0));
            let is_due = |age| (LEASE_IS_FRESH_FOR..DEFAULT_LEASE_AGE_MAX).contains(&age);
            Ok((!age.is_some_and(is_due)).then_some(()))
        })
        .await
        .unwrap();
    }
}

/// Whether it is an accepted patch that sets a pod's Ready condition to `status`.
pub(super) fn sets_ready(event: &AuditEvent, status: &str) -> bool {
    let request = event.request.as_ref().unwrap_or(&Value::Null);
    (event.resource == "pods" && event.subresource == "status" && event.code == 200)
        && request["status"]["conditions"][0]["status"] == status
}
