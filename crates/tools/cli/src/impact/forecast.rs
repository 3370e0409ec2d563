//! When the pods and webhooks that a failure takes down are back, under one set of assumptions.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use swimlet_judge::{OrderBasis, PodOrder};
use swimlet_kube_logic::{PodContext, PodFacts, Readiness, Should, Situation, decide_pod};
use swimlet_protocol::NodeName;

use super::job::Job;
use super::report::Outage::{
    self, DependsOnOperator, NotChecked, Timed, UntilNodeReturns, UntilOperatorActs,
};
use super::report::{BRIEF_S, Cause};
use super::settings::Settings;
use super::snapshot::Snapshot;
use super::timeline::{Crash, Detector, Timeline};
use super::workload::{Controller, NodeId, Obstacle, Replica, Step};
use crate::objects::{Node, TOLERATION_MIN_S};
use crate::text::{as_u64, count};

/// The time to schedule and start a pod whose image is on the node.
const START_S: u64 = 3;
/// A kubelet mounts an attached volume after its next status update, which comes every 10 s.
const ATTACH_S: u64 = 8;
/// Without the fencer's taint, Kubernetes waits this long for a deleted pod's volume to be unmounted.
const FORCE_DETACH_S: u64 = 360;
/// A controller's first and longest pause before it retries. The pause doubles each time.
const RETRY_FIRST_MS: u64 = 5;
const RETRY_MAX_S: u64 = 1_000;
/// k3s and RKE2 give etcd members this label, and can run them apart from the API servers.
const ETCD_LABEL: &str = "node-role.kubernetes.io/etcd";

/// Nodes that fail together.
pub(super) struct Failure<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) settings: &'a Settings,
    pub(super) nodes: &'a BTreeSet<NodeId>,
    /// Their pods, by workload.
    pub(super) replicas: BTreeMap<&'a str, Vec<Rc<Replica>>>,
    /// The indexes of the webhooks that lose all backends.
    pub(super) webhooks: Vec<usize>,
    /// Why the control plane stops, if it does.
    pub(super) control_plane: Option<&'static str>,
    crash: Crash<'a>,
    /// The names of the nodes.
    suspects: BTreeSet<NodeName>,
}

/// How a failure unfolds with one detector.
#[derive(Clone)]
pub(super) struct Forecast<'a> {
    failure: &'a Failure<'a>,
    pub(super) timelines: BTreeMap<NodeId, Timeline>,
    /// Whether clouds delete the failed Nodes.
    deletes_nodes: bool,
    /// When each of [`Failure::webhooks`] is back.
    webhooks: BTreeMap<usize, Outage>,
}

/// When something is back, and what it waits for.
pub(super) struct Recovery {
    pub(super) outage: Outage,
    pub(super) cause: Cause,
    pub(super) detail: String,
    /// The index of the webhook that it waits for.
    pub(super) webhook: Option<usize>,
}

/// Returns when the webhooks admit a step of a pod's replacement.
type Admitted<'a> = &'a dyn Fn(Step) -> Outage;

impl Recovery {
    pub(super) fn new(outage: Outage, cause: Cause, detail: impl Into<String>) -> Self {
        Self {
            outage,
            cause,
            detail: detail.into(),
            webhook: None,
        }
    }
}

impl<'a> Failure<'a> {
    pub(super) fn new(
        snapshot: &'a Snapshot,
        settings: &'a Settings,
        nodes: &'a BTreeSet<NodeId>,
    ) -> Self {
        let mut replicas = BTreeMap::<_, Vec<_>>::new();
        for replica in nodes
            .iter()
            .flat_map(|id| &snapshot.node_workloads[*id].replicas)
        {
            let siblings = replicas.entry(replica.workload.id.as_str()).or_default();
            siblings.push(Rc::clone(replica));
        }
        let is_down = |index: &usize| {
            let backends = &snapshot.webhooks[*index].backends;
            !backends.is_empty() && backends.iter().all(|pod| nodes.contains(&pod.node))
        };
        let name = |id: &NodeId| snapshot.nodes[*id].metadata.name.parse().ok();
        Self {
            suspects: nodes.iter().filter_map(name).collect(),
            snapshot,
            settings,
            nodes,
            replicas,
            webhooks: (0..snapshot.webhooks.len()).filter(is_down).collect(),
            control_plane: control_plane_loss(snapshot, nodes),
            crash: Crash::new(snapshot, settings, nodes),
        }
    }

    /// Returns all pods of a workload, unless one of them survives.
    pub(super) fn fully_lost(&self, workload: &str) -> Option<&[Rc<Replica>]> {
        let lost = self.replicas.get(workload)?;
        (lost.len() == self.snapshot.replicas[workload].len()).then_some(lost)
    }

    /// Whether swimlet marks the pod at its first step, and not with the Node.
    fn leaves_early(&self, replica: &Replica) -> bool {
        *replica
            .leaves_early
            .get_or_init(|| matches!(self.first_step(replica), Some(Should::Mark(_))))
    }

    /// Applies the aggregators' rule to the pod. They ignore a Node with an invalid name.
    fn first_step(&self, replica: &Replica) -> Option<Should> {
        let node = &self.snapshot.nodes[replica.node];
        let situation = Situation {
            node: &node.metadata.name.parse().ok()?,
            order: PodOrder::MarkReplicas,
            basis: &OrderBasis {
                was_draining: node.is_draining(),
                ..OrderBasis::default()
            },
            suspects: &self.suspects,
        };
        let context = PodContext {
            services: (replica.services.iter().filter_map(|it| it.endpoints())).collect(),
            is_outdated: replica.is_outdated,
        };
        let pod = PodFacts {
            readiness: Readiness::Ready,
            traits: replica.traits,
            context: (!self.settings.lacks_workload_access()).then_some(context),
        };
        Some(decide_pod(situation, &pod))
    }

    pub(super) fn obstacle(&self, replica: &Replica) -> Option<Obstacle> {
        let any_survivor = |fits: &dyn Fn(&Node) -> bool| {
            self.snapshot.nodes.iter().enumerate().any(|(id, node)| {
                fits(node)
                    && !self.nodes.contains(&id)
                    && !node.spec.unschedulable
                    && node.is_ready()
            })
        };
        let allows = |node: &Node| replica.workload.may_run_on(node);
        let mounts = |node: &Node| {
            let volumes = replica.volumes.iter().flatten();
            let mut affinities = volumes.flat_map(|volume| &volume.affinity);
            affinities.all(|affinity| node.matches(affinity)) && allows(node)
        };
        *replica.obstacle.get_or_init(|| {
            let is_bound =
                replica.workload.controller == Controller::Node || replica.names_its_node;
            if is_bound || !any_survivor(&allows) {
                Some(Obstacle::NoOtherNode)
            } else {
                (!any_survivor(&mounts)).then_some(Obstacle::LocalVolume)
            }
        })
    }

    /// Returns the pod's Job, and the number of pods that this loses.
    fn job(&self, replica: &Replica) -> Option<(&Job, u64)> {
        let id = replica.workload.id.as_str();
        let job = self.snapshot.jobs.get(id)?;
        Some((job, as_u64(self.replicas[id].len())))
    }

    /// Returns the recovery of a pod whose outcome does not depend on the timeline.
    fn fixed_recovery(&self, replica: &Replica) -> Option<Recovery> {
        if let Some(why) = self.control_plane {
            return Some(Recovery::new(UntilNodeReturns, Cause::ControlPlane, why));
        }
        let (controller, job) = (replica.workload.controller, self.job(replica));
        if let Some((job, lost)) = job.filter(|(job, _)| !job.is_delegated())
            && let Some(why) = job.failure(lost)
        {
            let (outage, end) = if job.has_operator() {
                (
                    DependsOnOperator,
                    "fails, and its owner decides what follows",
                )
            } else {
                (UntilOperatorActs, "fails for good")
            };
            let detail = format!("the Job {end}: {why}");
            return Some(Recovery::new(outage, Cause::JobFails, detail));
        }
        let has_operator =
            controller == Controller::Operator || job.is_some_and(|(job, _)| job.is_delegated());
        let (outage, cause, detail) = match self.obstacle(replica) {
            _ if controller == Controller::None => (
                UntilOperatorActs,
                Cause::NoController,
                "no controller replaces the pod",
            ),
            Some(Obstacle::LocalVolume) if has_operator => (
                DependsOnOperator,
                Cause::Operator,
                "no built-in controller replaces the pod, and no other node can use its volume",
            ),
            _ if has_operator => (
                DependsOnOperator,
                Cause::Operator,
                "no built-in controller replaces the pod",
            ),
            Some(Obstacle::NoOtherNode) => (
                UntilNodeReturns,
                Cause::NoOtherNode,
                replica.why_no_other_node(),
            ),
            Some(Obstacle::LocalVolume) => (
                UntilNodeReturns,
                Cause::LocalVolume,
                "no other node can use the pod's volume",
            ),
            None if replica.volumes.is_none() => (
                NotChecked,
                Cause::UnknownVolume,
                "the pod's volumes could not be read",
            ),
            None if controller == Controller::Job && job.is_none() => {
                (NotChecked, Cause::UnknownJob, "the Job could not be read")
            }
            None => return None,
        };
        Some(Recovery::new(outage, cause, detail))
    }

    /// Describes what needs a fence, because the pod's eviction does not achieve it.
    fn what_needs_fence(&self, replica: &Replica) -> Option<&'static str> {
        let job = self.job(replica);
        match replica.workload.controller {
            _ if replica.has_exclusive_volume() => Some("a ReadWriteOnce volume moves"),
            Controller::StatefulSet => Some("a StatefulSet's pod moves"),
            Controller::WaitingOperator => Some("its operator replaces the pod"),
            _ => job.map(|(job, _)| job.what_needs_fence()),
        }
    }
}

impl<'a> Forecast<'a> {
    pub(super) fn new(failure: &'a Failure<'a>, detector: Detector) -> Self {
        let timeline = |id: &NodeId| (*id, failure.crash.timeline(*id, detector));
        let forecast = Self {
            failure,
            timelines: failure.nodes.iter().map(timeline).collect(),
            deletes_nodes: false,
            webhooks: BTreeMap::new(),
        };
        forecast.with_webhook_recoveries()
    }

    /// Returns the forecast for the case that clouds delete the failed Nodes.
    pub(super) fn with_deleted_nodes(&self) -> Self {
        let forecast = Self {
            deletes_nodes: true,
            ..self.clone()
        };
        forecast.with_webhook_recoveries()
    }

    /// Backends can wait for webhooks too. Each round resolves one link of such a chain, and a cycle
    /// keeps the first value.
    fn with_webhook_recoveries(mut self) -> Self {
        let down = &self.failure.webhooks;
        self.webhooks = down.iter().map(|id| (*id, UntilOperatorActs)).collect();
        for _ in down {
            let next = down.iter().map(|id| (*id, self.webhook(*id).outage));
            let next = next.collect();
            if self.webhooks == next {
                break;
            }
            self.webhooks = next;
        }
        self
    }

    pub(super) fn webhook(&self, index: usize) -> Recovery {
        self.earliest_recovery(&self.failure.snapshot.webhooks[index].backends)
    }

    pub(super) fn earliest_recovery(&self, replicas: &[Rc<Replica>]) -> Recovery {
        let recoveries = replicas.iter().map(|replica| self.recovery(replica));
        let first = recoveries.min_by_key(|recovery| recovery.outage);
        first.unwrap_or_else(|| Recovery::new(Timed(0), Cause::Restart, ""))
    }

    /// Returns when the pod's replacement is Ready.
    pub(super) fn recovery(&self, replica: &Replica) -> Recovery {
        if let Some(fixed_recovery) = self.failure.fixed_recovery(replica) {
            return fixed_recovery;
        }
        let without_webhooks = self.replacement(replica, &|_| Timed(0));
        let Some((slowest, step)) = self
            .blocking_webhooks(replica)
            .max_by_key(|(id, _)| self.webhooks[id])
        else {
            return without_webhooks;
        };
        let admitted = |step| self.admitted(replica, step);
        let outage = self.replacement(replica, &admitted).outage;
        if outage <= without_webhooks.outage.plus(BRIEF_S) {
            return Recovery {
                outage,
                ..without_webhooks
            };
        }
        let name = &self.failure.snapshot.webhooks[slowest].spec.name;
        let blocked = match step {
            Step::Taint => "the node's taints",
            Step::Status | Step::Delete => "the eviction, which Kubernetes tries only five times",
            Step::Create => "the replacement",
        };
        let detail = format!("the webhook {name} blocks {blocked}");
        Recovery {
            webhook: Some(slowest),
            ..Recovery::new(outage, Cause::BlockedByWebhook, detail)
        }
    }

    /// Returns when the pod leaves the EndpointSlices that follow its readiness.
    pub(super) fn endpoint_s(&self, replica: &Replica) -> u64 {
        let timeline = &self.timelines[&replica.node];
        if self.failure.leaves_early(replica) {
            timeline.replica_endpoints_s
        } else {
            timeline.endpoints_s
        }
    }

    /// Returns when the fencer or the garbage collector has deleted the pod.
    pub(super) fn deleted(&self, replica: &Replica) -> Outage {
        if self.failure.control_plane.is_some() {
            return UntilOperatorActs;
        }
        let steps = [Step::Taint, Step::Status, Step::Delete];
        let admitted = steps.map(|step| self.admitted(replica, step));
        let deleted = timed_or_manual(self.fenced_s(replica).ok())
            .min(timed_or_manual(self.collected_s(replica)));
        admitted.into_iter().fold(deleted, Outage::max)
    }

    /// Returns the webhooks that are down and see a step of the pod's replacement, the first step last.
    fn blocking_webhooks(&self, replica: &Replica) -> impl Iterator<Item = (usize, Step)> {
        let snapshot = self.failure.snapshot;
        let of_pod = replica.workload.webhooks.iter().rev().copied();
        let of_pod = of_pod.filter(|(id, _)| self.webhooks.contains_key(id));
        let of_node = self.failure.webhooks.iter();
        let of_node = of_node.filter(move |id| {
            snapshot.webhooks[**id].sees_updates_of(&snapshot.nodes[replica.node])
        });
        of_pod.chain(of_node.map(|id| (*id, Step::Taint)))
    }

    fn admitted(&self, replica: &Replica, step: Step) -> Outage {
        let blocking = self
            .blocking_webhooks(replica)
            .filter(|(_, seen)| *seen == step);
        let back = blocking.map(|(id, _)| self.webhooks[&id]);
        back.max().unwrap_or(Timed(0))
    }

    fn fenced_s(&self, replica: &Replica) -> Result<u64, &'static str> {
        if replica.tolerates_fence {
            return Err("the pod tolerates the fencer's taint");
        }
        self.timelines[&replica.node].fenced_s
    }

    fn collected_s(&self, replica: &Replica) -> Option<u64> {
        let collected_s = self.timelines[&replica.node].collected_s;
        collected_s.filter(|_| self.deletes_nodes)
    }

    /// Returns when Kubernetes evicts the pod. It does not try again after a refusal.
    fn evicted(&self, replica: &Replica, admitted: Admitted) -> Outage {
        let tainted = Timed(self.timelines[&replica.node].tainted_s).max(admitted(Step::Taint));
        let due = replica.evicted_after_s;
        let due = due.map_or(UntilOperatorActs, |seconds| tainted.plus(seconds));
        match admitted(Step::Status).max(admitted(Step::Delete)) {
            back if back <= due => due,
            Timed(_) => UntilOperatorActs,
            unknown => unknown,
        }
    }

    /// Returns when a pod that is set to `Failed` and deleted at this time no longer blocks its
    /// replacement. Both the fencer and the garbage collector try until they succeed.
    fn terminated(replica: &Replica, seconds: Option<u64>, admitted: Admitted) -> Outage {
        let deletion = replica.has_identity().then_some(Step::Delete);
        let steps = [Step::Taint, Step::Status].into_iter().chain(deletion);
        steps
            .map(admitted)
            .fold(timed_or_manual(seconds), Outage::max)
    }

    fn replacement(&self, replica: &Replica, admitted: Admitted) -> Recovery {
        let needs_fence = self.failure.what_needs_fence(replica);
        let fenced_s = self.fenced_s(replica);
        let if_attached = |seconds| {
            if replica.has_exclusive_volume() {
                seconds
            } else {
                0
            }
        };
        let fenced = Self::terminated(replica, fenced_s.ok(), admitted);
        let collected = Self::terminated(replica, self.collected_s(replica), admitted);
        let evicted = match needs_fence {
            Some(_) => UntilOperatorActs,
            None => self.evicted(replica, admitted),
        };
        let (mut cause, mut detail) = match (fenced_s, needs_fence, replica.evicted_after_s) {
            _ if fenced < evicted => (
                Cause::Restart,
                "the pod is replaced after the fence".to_owned(),
            ),
            (Err(why), Some(what), _) => (
                Cause::NeedsFence,
                format!("{what} only after a fence, and {why}"),
            ),
            (.., None) => (
                Cause::Toleration,
                "the pod tolerates an unreachable node for ever".to_owned(),
            ),
            (.., Some(seconds)) => (
                if seconds > TOLERATION_MIN_S {
                    Cause::Toleration
                } else {
                    Cause::Restart
                },
                format!("the pod tolerates an unreachable node for {seconds} s"),
            ),
        };
        let mut replaceable = evicted
            .min(fenced)
            .min(collected.plus(if_attached(FORCE_DETACH_S)));
        if let Some((job, lost)) = self.failure.job(replica) {
            let back_off_s = job.back_off_s(lost);
            let backed_off = Timed(self.timelines[&replica.node].marked_s + back_off_s);
            let back_off = format!(
                "the Job controller backs off for {} after {}",
                Timed(back_off_s),
                count(lost, "failed pod")
            );
            if backed_off > replaceable.plus(BRIEF_S) {
                (cause, detail) = (Cause::JobBackOff, back_off);
            } else if cause == Cause::NeedsFence && back_off_s > TOLERATION_MIN_S {
                detail = format!("{detail}; even with a fence, {back_off}");
            }
            replaceable = replaceable.max(backed_off);
        }
        let ready = replaceable.plus(START_S + if_attached(ATTACH_S));
        let outage = ready_after_retries(ready, admitted(Step::Create));
        match (replica.workload.controller, outage) {
            (Controller::WaitingOperator, Timed(_)) => {
                Recovery::new(DependsOnOperator, cause, detail)
            }
            _ => Recovery::new(outage, cause, detail),
        }
    }
}

/// Without a time, the outage lasts until an operator acts.
fn timed_or_manual(seconds: Option<u64>) -> Outage {
    seconds.map_or(UntilOperatorActs, Timed)
}

/// Returns when a pod is Ready that would have been at `unblocked`, if it is refused until `admitted`.
fn ready_after_retries(unblocked: Outage, admitted: Outage) -> Outage {
    let (Timed(unblocked_s), Timed(admitted_s)) = (unblocked, admitted) else {
        return unblocked.max(admitted);
    };
    let refused_s = admitted_s.saturating_sub(unblocked_s.saturating_sub(START_S));
    if refused_s > RETRY_MAX_S {
        return admitted.plus(RETRY_MAX_S);
    }
    unblocked
        .plus((refused_s * 1_000 / RETRY_FIRST_MS).next_power_of_two() * RETRY_FIRST_MS / 1_000)
}

/// Whether the node runs an API server, going by its labels.
pub(super) fn serves_api(node: &Node) -> bool {
    let mut roles = swimlet_policy::CONTROL_PLANE_LABELS.iter();
    roles.any(|role| *role != ETCD_LABEL && node.metadata.labels.contains_key(*role))
}

/// Returns `None` if the control plane survives. Unless labels name the etcd members, all its nodes are
/// assumed to run etcd.
fn control_plane_loss(snapshot: &Snapshot, lost: &BTreeSet<NodeId>) -> Option<&'static str> {
    let (all, nodes) = (&snapshot.control_plane, &snapshot.nodes);
    if !all.iter().any(|id| lost.contains(id)) {
        return None;
    }
    let survives = |id: &&NodeId| !lost.contains(id) && nodes[**id].is_ready();
    let is_etcd = |id: &NodeId| nodes[*id].metadata.labels.contains_key(ETCD_LABEL);
    let names_etcd = all.iter().any(is_etcd);
    let etcd = all.iter().filter(|id| !names_etcd || is_etcd(id));
    let mut servers = all.iter().filter(|id| serves_api(&nodes[**id])).peekable();
    if 2 * etcd.clone().filter(survives).count() <= etcd.count() {
        Some("no majority of the control-plane nodes is left, so no pod is marked or replaced")
    } else if servers.peek().is_some() && !servers.any(|id| survives(&id)) {
        Some("no API server is left, so no pod is marked or replaced")
    } else {
        None
    }
}
