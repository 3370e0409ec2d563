//! The interface between the Kubernetes client tasks and the rest of the process.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use jiff::Timestamp;
use swimlet_judge::{
    ApiHealth, HeartbeatRequest, Input, LeaseRead, Mode, NodeRef, Notice, OrderBasis, PodOrder,
    Policy, WatchHealth, WriteOutcome,
};
use swimlet_kube_logic::{Cost, PodName, Refusal};
use swimlet_protocol::{NodeName, lock};
use tokio::sync::watch;

use crate::connection::access::Access;
use crate::connection::client::{ClientStats, Generation};
use crate::connection::fault::Fault;
use crate::election::{Candidacy, ElectionStats, ElectionStatus, Leadership};
use crate::heartbeats::{HeartbeatStats, RequestQueue, Router};
use crate::objects::hold::Hold;
use crate::objects::policy::PolicyResolver;
use crate::objects::pools::{PoolSummary, Summaries};
use crate::watches::leases::{LeaseReadQueue, LeaseStats};
use crate::watches::nodes::WatchStats;
use crate::watches::regime::{self, RegimeReport, SourceReport};
use crate::watches::store::NodeStore;
use crate::writes::events::{EventStats, NoticeRecorder};
use crate::writes::pods::PodStats;
use crate::writes::pods::changes::PodsChanged;
use crate::writes::pods::shared::SharedController;
use crate::writes::pods::survey::{Failure, Survey};
use crate::writes::writer::{Queue, WriterStats};
use swimlet_judge::Decision;

/// A handle through which the rest of the process uses the Kubernetes client tasks. Cheap to clone.
#[derive(Clone)]
pub struct KubeClientHandle {
    pub(super) decisions: Arc<Queue>,
    pub(super) store: Arc<NodeStore>,
    pub(super) pods: Arc<SharedController>,
    pub(super) survey: Arc<Survey>,
    pub(super) connections: Generation,
    pub(super) lease_reads: LeaseReadQueue,
    pub(super) requests: RequestQueue,
    pub(super) router: Router,
    pub(super) recorder: NoticeRecorder,
    pub(super) candidacy: watch::Sender<Candidacy>,
    pub(super) election: ElectionStatus,
    pub(super) api: watch::Receiver<Option<ApiHealth>>,
    pub(super) watch: watch::Receiver<WatchHealth>,
    pub(super) access: watch::Receiver<Option<Arc<[Access]>>>,
    pub(super) regime: regime::Shared,
    pub(super) pools: watch::Receiver<Summaries>,
    pub(super) stats: KubeClientStats,
}

/// The counters of all Kubernetes client tasks.
#[derive(Clone, Debug, Default)]
pub struct KubeClientStats {
    /// The counters of API requests.
    pub client: Arc<ClientStats>,
    /// The counters of the leader election.
    pub election: Arc<ElectionStats>,
    /// The counters of the Node watch.
    pub watch: Arc<WatchStats>,
    /// The counters of the condition writer.
    pub writer: Arc<WriterStats>,
    /// The counters of the pod controller.
    pub pods: Arc<PodStats>,
    /// The counters of the Event sender.
    pub events: Arc<EventStats>,
    /// The counters of Lease reads.
    pub leases: Arc<LeaseStats>,
}

/// The readiness of the Kubernetes client, by component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whether the last call to the API server was answered.
    pub api: ApiHealth,
    /// Whether the Node cache is complete and current.
    pub watch: WatchHealth,
    /// The missing RBAC permissions; `None` until the check has finished.
    pub missing: Option<Arc<[Access]>>,
}

impl KubeClientHandle {
    /// Returns the readiness of the Kubernetes client.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        Readiness {
            api: self.api.borrow().unwrap_or(ApiHealth::Failing),
            watch: *self.watch.borrow(),
            missing: self.access.borrow().clone(),
        }
    }

    /// Returns when the readiness may have changed.
    pub async fn readiness_changed(&mut self) {
        // Once all channels are closed, nothing can change.
        tokio::select! {
            Ok(()) = self.api.changed() => {}
            Ok(()) = self.watch.changed() => {}
            Ok(()) = self.access.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Returns the counters of all Kubernetes client tasks.
    #[must_use]
    pub fn stats(&self) -> &KubeClientStats {
        &self.stats
    }
}

/// The API server.
impl KubeClientHandle {
    /// Leaves the API server that may have failed with this control-plane node. Watches resume and
    /// reads are repeated on new connections, and a write that gets no response fails early.
    pub fn leave_api_server(&self, host: &NodeName) {
        tracing::info!(node = %host, "a control-plane node is silent; replacing API connections");
        self.connections.server_lost();
        self.candidacy
            .send_modify(|candidacy| candidacy.servers_lost += 1);
    }

    /// Returns whether the API server's revision is lower than one that this process saw earlier, as
    /// after a restore of etcd without a revision bump.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        self.store.is_rolled_back.load(Ordering::Relaxed) || *self.election.is_rolled_back.borrow()
    }
}

/// The election.
impl KubeClientHandle {
    /// Releases the Lease if we hold it, and gives the other candidates time to take it.
    pub fn step_down(&self) {
        self.candidacy
            .send_modify(|candidacy| candidacy.step_downs += 1);
    }

    /// Sets whether to run for leader. A leader that stops running releases the Lease.
    pub fn stand(&self, is_candidate: bool) {
        self.candidacy.send_if_modified(|candidacy| {
            std::mem::replace(&mut candidacy.is_candidate, is_candidate) != is_candidate
        });
    }

    /// Names the aggregators whose hosts a quorum finds silent; see
    /// [`Election::suspect`](crate::election::Election::suspect).
    pub fn suspect(&self, aggregators: Vec<String>) {
        self.candidacy
            .send_modify(|candidacy| candidacy.suspects = aggregators);
    }

    /// Returns the current leadership, which expires by the clock.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        *self.election.leadership.borrow()
    }

    /// Returns the reason for the pause, if marking is paused.
    #[must_use]
    pub fn pause(&self) -> Option<Arc<str>> {
        self.election.pause.borrow().clone()
    }

    /// Returns the Lease holder as of the last read; empty after a release.
    #[must_use]
    pub fn holder(&self) -> Option<Arc<str>> {
        self.election.holder.borrow().clone()
    }

    /// Returns a channel with each new [holder](Self::holder).
    #[must_use]
    pub fn holders(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.election.holder.subscribe()
    }

    /// Returns the Lease's last renewal before this process last acquired it, by its writer's clock.
    #[must_use]
    pub fn renewal_before_election(&self) -> Option<Timestamp> {
        *self.election.earlier_renewal.borrow()
    }

    /// Returns the election's latest failed request; `None` if a candidate has written the Lease since.
    #[must_use]
    pub fn election_error(&self) -> Option<String> {
        self.election.error.borrow().clone()
    }
}

/// Nodes, policies and Leases.
impl KubeClientHandle {
    /// Replaces the policy resolver, and resolves every Node again before it returns. Call it
    /// before [`KubeClient::run`](crate::KubeClient::run) if no Node may ever be handled without its policy.
    pub fn set_policy_resolver(&self, resolver: PolicyResolver) {
        self.store.set_resolver(resolver);
    }

    /// Returns a Node's policy; `None` if the installation's mode and profile apply.
    #[must_use]
    pub fn policy(&self, node: &NodeRef) -> Option<Policy> {
        self.store.policy(node)
    }

    /// Returns the node counts of every `NodeLivenessPolicy`, sorted by name.
    #[must_use]
    pub fn pools(&self) -> Arc<[PoolSummary]> {
        self.pools.borrow().clone().unwrap_or_default()
    }

    /// Returns the mode of the Node with this name: its policy's, or else the aggregator's.
    #[must_use]
    pub fn mode(&self, node: &NodeName) -> Mode {
        self.store.mode(node)
    }

    /// Returns the current mode of the Nodes that no `NodeLivenessPolicy` selects.
    #[must_use]
    pub fn default_mode(&self) -> Mode {
        self.store.default_mode()
    }

    /// Returns whether [the ConfigMap](crate::KubeClientConfig::mode_config_map) has turned enforce mode off.
    #[must_use]
    pub fn is_mode_lowered(&self) -> bool {
        self.store.is_mode_lowered()
    }

    /// Returns the Node that has this name now.
    #[must_use]
    pub fn find_node(&self, name: &NodeName) -> Option<NodeRef> {
        self.store.find(name)
    }

    /// Returns a Node's boot ID, which is empty if it reports none; `None` if the Node does not exist.
    #[must_use]
    pub fn boot_id(&self, node: &NodeRef) -> Option<String> {
        self.store.boot_id(node)
    }

    /// Returns every hold with its Node's name. This visits every Node.
    #[must_use]
    pub fn holds(&self) -> Vec<(NodeName, Hold)> {
        self.store.holds()
    }

    /// Returns whether the Node has a control-plane label.
    #[must_use]
    pub fn is_control_plane(&self, node: &NodeRef) -> bool {
        self.store.has_control_plane_label(node)
    }

    /// Returns whether any Node has a control-plane label. This visits every Node.
    #[must_use]
    pub fn has_control_plane_node(&self) -> bool {
        self.store.has_control_plane_node()
    }

    /// Returns every IP address in a Node's status, and how many Nodes list it.
    #[must_use]
    pub fn node_addresses(&self) -> HashMap<IpAddr, usize> {
        self.store.addresses()
    }

    /// Requests a live read of a node's Lease. The result arrives as an [`Input::Lease`] within
    /// 3 s.
    ///
    /// # Errors
    /// If [too many](crate::watches::leases::LEASE_READS_MAX) reads are pending; the error is the input to
    /// pass to the judge.
    pub fn read_lease(&self, node: NodeRef) -> Result<(), Box<Input>> {
        self.lease_reads.push(node).map_err(|node| {
            Box::new(Input::Lease {
                node,
                read: LeaseRead::Failed,
            })
        })
    }

    /// Returns a channel with the detected heartbeat configuration. Followers update it too. It
    /// stays open while the tasks run.
    #[must_use]
    pub fn regime(&self) -> watch::Receiver<Arc<RegimeReport>> {
        self.regime.report.clone()
    }

    /// Declares that the controller managers leave failure detection to swimlet (KEP-6371).
    pub fn declare_external_source(&self) {
        lock(&self.regime.observer).declare_external();
    }

    /// Records which nodes' agents answer. Only their Leases can start the proof checks.
    pub fn set_answering_agents(&self, nodes: &BTreeSet<NodeName>) {
        lock(&self.regime.observer).set_answering_agents(|node| nodes.contains(node));
    }

    /// Returns that declaration, and what the controller managers' metrics say.
    #[must_use]
    pub fn liveness_source(&self) -> SourceReport {
        lock(&self.regime.observer).source_report()
    }
}

/// Heartbeat requests.
impl KubeClientHandle {
    /// Queues a heartbeat request. Success shows as an [`Input::AgentPod`]; a failure arrives as an
    /// [`Input::RequestFailed`] within 3 s.
    ///
    /// # Errors
    /// If requests to the node are off or [too many](crate::heartbeats::QUEUED_MAX) are queued; the error is
    /// the input to pass to the judge.
    pub fn request_heartbeat(&self, request: HeartbeatRequest) -> Result<(), Box<Input>> {
        let queued = self.requests.push(request);
        queued.map_err(|node| Box::new(Input::RequestFailed(node)))
    }

    /// Sends a heartbeat request through a Node. Its end arrives as an [`Input::NodeRequestEnded`].
    ///
    /// # Errors
    /// If too many are under way; the error is the input to pass to the judge.
    pub fn request_through_node(&self, node: NodeRef) -> Result<(), Box<Input>> {
        let is_stored = false;
        (self.router.send(node))
            .map_err(|node| Box::new(Input::NodeRequestEnded { node, is_stored }))
    }

    /// Returns the counters of the agent pod watch and the heartbeat request queue.
    #[must_use]
    pub fn heartbeat_stats(&self) -> &HeartbeatStats {
        &self.requests.stats
    }
}

/// Marking Nodes, pods and endpoints, and recording Events.
impl KubeClientHandle {
    /// Submits a decision to the writer; the newest per Node wins. A decision that does not mark
    /// the node withdraws an older one at once, even during its attempt, unless the patch was
    /// already sent.
    ///
    /// If the Node's policy is not the decision's when its patch is due, the outcome is
    /// [`WriteOutcome::Superseded`].
    ///
    /// # Errors
    /// If the queue already holds the maximum number of Nodes; the error is the input to pass to
    /// the judge.
    pub fn submit(&self, decision: Decision) -> Result<(), Box<Input>> {
        let queued = self.decisions.put(decision);
        queued.map_err(|decision| {
            Box::new(Input::Written {
                node: decision.node,
                decision_id: decision.decision_id,
                outcome: WriteOutcome::Failed,
            })
        })
    }

    /// Passes the judge's order for a node's pods to the pod controller. It takes effect before the next patch.
    pub fn order_pods(&self, node: &NodeRef, order: PodOrder, basis: OrderBasis) {
        self.pods.update(|controller, now| {
            // The judge may not know of the Node's deletion yet.
            if self.store.find(&node.name).as_ref() == Some(node) {
                controller.set_order(now, node, order, basis);
            }
        });
    }

    /// Passes the suspected nodes to the pod controller. It writes the pods of a Node that is not Unknown
    /// only within 3 s of the latest call.
    pub fn set_suspects(&self, nodes: BTreeSet<NodeName>) {
        (self.pods).update(|controller, now| controller.set_suspects(now, nodes));
    }

    /// Returns the namespace and name of each replica that the first step has found marked on the node.
    #[must_use]
    pub fn marked_replicas(&self, node: &NodeRef) -> BTreeSet<(String, String)> {
        let name = |pod: &PodName| (pod.namespace.clone(), pod.name.clone());
        self.pods.lock().marked_replicas(node).map(name).collect()
    }

    /// Returns one pod of each failed node whose mark was refused or hangs, by the node's name. Empty unless this
    /// aggregator leads.
    #[must_use]
    pub fn refused_pods(&self) -> Vec<(NodeName, Refusal)> {
        let (leads, controller) = (self.leadership().leads(), self.pods.lock());
        let refusals = controller.refusals().filter(|_| leads);
        refusals
            .map(|(node, refusal)| (node.name.clone(), refusal.clone()))
            .collect()
    }

    /// Reads what a node's failure costs, in any mode. No Service can count on the endpoints of `failed` nodes.
    ///
    /// # Errors
    /// If a read has failed, and should be repeated.
    pub async fn read_cost(
        &self,
        failure: &Failure,
        failed: &BTreeSet<NodeName>,
    ) -> Result<Cost, Fault> {
        self.survey.read(failure, failed).await
    }

    /// Returns whether the pod controller is at work on a new order, which other reads should not delay.
    #[must_use]
    pub fn is_marking_pods(&self) -> bool {
        self.pods.lock().has_new_orders()
    }

    /// Returns the marks and restores of pods since the last call, oldest first.
    #[must_use]
    pub fn take_pod_changes(&self) -> Vec<PodsChanged> {
        self.pods.changes.take()
    }

    /// Returns the failed Nodes whose pods are still Ready; `None` unless this aggregator leads,
    /// because only the leader lists pods.
    #[must_use]
    pub fn pods_pending(&self) -> Option<Vec<NodeRef>> {
        let leads = self.leadership().leads();
        leads.then(|| self.pods.lock().pending())
    }

    /// Returns the failed nodes that this aggregator could not mark, each with its latest fault,
    /// newest first. Empty unless it leads.
    #[must_use]
    pub fn failed_marks(&self) -> Vec<(NodeName, Fault)> {
        if !self.leadership().leads() {
            return Vec::new();
        }
        self.decisions.failures().list()
    }

    /// Returns how many endpoints this aggregator has marked.
    #[must_use]
    pub fn endpoints_marked(&self) -> u64 {
        self.pods.endpoints.marked.load(Ordering::Relaxed)
    }

    /// Returns how often a Node did not fit into the endpoint marker's queue.
    #[must_use]
    pub fn endpoint_queue_drops(&self) -> u64 {
        self.pods.endpoints.overflow.load(Ordering::Relaxed)
    }

    /// Records a notice as an Event on its Node, or on the leader Lease if it concerns the whole
    /// cluster. Events are deduplicated and rate-limited; this never blocks.
    pub fn notice(&self, notice: &Notice) {
        self.recorder.record(notice);
    }
}

impl Readiness {
    /// Returns whether the API server responds, the Node cache is fresh and no permission is
    /// missing.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.api == ApiHealth::Working
            && self.watch == WatchHealth::Fresh
            && self
                .missing
                .as_ref()
                .is_some_and(|missing| missing.is_empty())
    }
}

impl fmt::Display for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // First, since it explains the others.
        if let Some((first, others)) = self.missing.as_deref().and_then(<[_]>::split_first) {
            write!(f, "missing RBAC permissions: {first}")?;
            return others.iter().try_for_each(|access| write!(f, "; {access}"));
        }
        f.write_str(if self.api == ApiHealth::Failing {
            "the API server is not responding"
        } else if self.watch == WatchHealth::Stale {
            "the Node cache is incomplete or stale"
        } else if self.missing.is_none() {
            "the permission check has not finished"
        } else {
            "ready"
        })
    }
}
