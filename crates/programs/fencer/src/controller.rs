//! Runs the loop for each node: read the facts, decide, act. Start at `Reconciler::advance`.

mod early;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Node;
use kube::runtime::controller::{self, Action as Next};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::reflector::store::Writer;
use kube::runtime::{Controller, WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use swimlet_fence::{
    Action, Evidence, Fence, Memory, Phase, Power, Ready, Reason, awaits_mark, decide,
};
use swimlet_kube_io::Fault;
use swimlet_policy::{Method, NodeFence};
use swimlet_process::catalogue::fencer::ACTIONS;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::cache::CachedNode;
use crate::device::{State, method};
use crate::observed::Observed;
use crate::{Context, deletion, health, lock, node_status, observe, release, status};

/// How many nodes are reconciled at once. A device that does not answer blocks one of them for 10 s.
const NODES_AT_ONCE: u16 = 16;
/// The most actions in one reconciliation. A whole release takes about ten.
const STEPS_MAX: usize = 24;
/// How long after the first read an action may start, and its API requests may run.
const FACTS_MAX_AGE: Duration = Duration::from_secs(5);
/// How long after its last absence the cloud's shutdown taint is proof.
const SHUTDOWN_TAINT_MAX_AGE: Duration = Duration::from_secs(60);
/// The polling interval while a workload waits.
const POLL_URGENT: Duration = Duration::from_secs(1);
/// The polling interval of any other open fence.
const POLL_NORMAL: Duration = Duration::from_secs(5);
/// The polling interval around the power cut of a host that was serving.
const POLL_REPAIR: Duration = Duration::from_millis(500);
/// The polling interval of an unready node that has no fence or nothing to release.
const POLL_RARE: Duration = Duration::from_secs(30);

/// Advances the fence of each node.
struct Reconciler {
    context: Arc<Context>,
    /// The zero of the monotonic clock that [`Memory`] uses.
    origin: Instant,
    /// The nodes with an open fence; at most one entry per Node or `NodeFence`.
    open_fences: Arc<Mutex<HashMap<String, TrackedFence>>>,
    /// Proof for the leading aggregator, which may end a node mark delay.
    proofs: mpsc::Sender<early::Proof>,
}

/// What this process remembers about one fence.
#[derive(Clone, Default)]
struct TrackedFence {
    memory: Memory,
    /// The episode, and when the node last lacked the cloud's shutdown taint in it.
    last_without_shutdown_taint: Option<(EpisodeKey, Instant)>,
    /// Why the latest readings are no proof.
    read_errors: Vec<String>,
    /// The error of the latest action.
    action_error: Option<String>,
}

/// Identifies the `NodeFence` with the policy's version, and the episode. A changed policy may name
/// other devices, so it voids the readings.
type EpisodeKey = Option<(String, i64)>;

/// Runs the controller. Followers run it too, to keep their cache of Nodes warm.
pub(crate) async fn run(cache: Writer<CachedNode>, context: Arc<Context>) {
    let shared = context.clone();
    let nodes = watcher(Api::all(context.client.clone()), crate::watch_config())
        .reflect(cache)
        .inspect_ok(move |event| lock(&shared.node_history).update(event, &shared.nodes))
        .applied_objects();
    let controller = Controller::for_stream(nodes, context.nodes.clone());
    let open_fences = Arc::<Mutex<HashMap<String, TrackedFence>>>::default();
    let watched_fences = open_fences.clone();
    let node_of = move |node_fence: NodeFence| {
        lock(&watched_fences)
            .entry(node_fence.name_any())
            .or_default();
        Some(ObjectRef::new(&node_fence.name_any()))
    };
    let fences = Api::<NodeFence>::all(context.client.clone());
    // A node may have matched a condition since before a policy listed it.
    let new_conditions = futures::stream::unfold(
        context.unhealthy_conditions.subscribe(),
        |mut unhealthy_conditions| async {
            unhealthy_conditions
                .changed()
                .await
                .ok()
                .map(|()| ((), unhealthy_conditions))
        },
    );
    let (proofs, shared_proofs) = mpsc::channel(NODES_AT_ONCE.into());
    let reconciler = Arc::new(Reconciler {
        context,
        origin: Instant::now(),
        open_fences: open_fences.clone(),
        proofs,
    });
    let retry = |node: Arc<CachedNode>, fault: &Fault, _| {
        tracing::warn!(
            node = node.name_any(),
            "cannot read the state of the fence: {fault}"
        );
        Next::requeue(POLL_URGENT)
    };
    let reconcile =
        |node: Arc<CachedNode>, this: Arc<Reconciler>| async move { this.reconcile(&node).await };
    let results = controller
        .with_config(controller::Config::default().concurrency(NODES_AT_ONCE))
        .watches(fences, crate::watch_config(), node_of)
        .reconcile_all_on(new_conditions)
        .run(reconcile, retry, reconciler.clone());
    let fences = results.for_each(|result| {
        match result {
            Err(controller::Error::ObjectNotFound(node)) => {
                drop(lock(&open_fences).remove(&node.name))
            }
            Err(controller::Error::QueueError(error)) => {
                tracing::warn!("a watch failed: {error}")
            }
            _ => {}
        }
        std::future::ready(())
    });
    tokio::select! {
        () = fences => {}
        () = early::run(&reconciler, shared_proofs) => {}
    }
}

impl Reconciler {
    /// Advances the node's fence, unless the node is healthy or this fencer is a follower.
    async fn reconcile(&self, node: &Node) -> Result<Next, Fault> {
        let name = node.name_any();
        let previous = lock(&self.open_fences).remove(&name);
        let seems_healthy = matches!(node_status::ready(node), Ready::True | Ready::False)
            && !self.context.unhealthy_conditions.borrow().matches(node);
        if seems_healthy && previous.is_none() && !release::taint(node).ours {
            return Ok(Next::await_change());
        }
        if !self.context.leads() {
            // Only the entry is kept: what this process knew is stale by the time it leads.
            lock(&self.open_fences).insert(name, TrackedFence::default());
            return Ok(Next::requeue(POLL_URGENT));
        }
        let mut tracked = previous.unwrap_or_default();
        let delay = self.advance(node, &mut tracked).await;
        if !matches!(delay, Ok(None)) {
            lock(&self.open_fences).insert(name, tracked);
        }
        Ok(Next::requeue(delay?.unwrap_or(if seems_healthy {
            POLL_URGENT
        } else {
            POLL_RARE
        })))
    }

    /// Acts until the fence has to wait. Returns the time to wait; `None` if no fence is open.
    async fn advance(
        &self,
        node: &Node,
        tracked: &mut TrackedFence,
    ) -> Result<Option<Duration>, Fault> {
        for _ in 0..STEPS_MAX {
            let deadline = Instant::now() + FACTS_MAX_AGE;
            let Some(mut observed) = observe::observe(&self.context, node).await? else {
                return Ok(None);
            };
            // The `NodeFence` belongs to an earlier Node of the same name.
            if let Some(node_fence) = &observed.node_fence
                && Some(&node_fence.spec.node_uid) != observed.node.metadata.uid.as_ref()
            {
                status::delete(&self.context, node_fence).await?;
                continue;
            }
            tracked.recall(self.origin.elapsed(), &mut observed);
            let action = decide(observed.fence.as_ref(), &observed.facts);
            if Instant::now() >= deadline {
                return Err(Fault::Timeout(FACTS_MAX_AGE));
            }
            if !self.context.leads() {
                break;
            }
            let needs_mark = |fence| awaits_mark(fence, &observed.facts);
            if action == Action::Taint || observed.fence.as_ref().is_some_and(needs_mark) {
                early::share_proof(&self.proofs, &observed);
            }
            tracked.memory.attempted(self.origin.elapsed(), &action);
            match action {
                Action::Idle => return Ok(None),
                Action::Wait => return self.wait(&observed, tracked).await.map(Some),
                Action::ReadPower => self.read_power(&observed, tracked).await,
                Action::Save(fence) => match self.save(&observed, &fence, tracked).await {
                    Err(Fault::Conflict | Fault::AlreadyExists) => {}
                    result => result?,
                },
                action => {
                    if !self.perform(&observed, &action, deadline, tracked).await {
                        return self.wait(&observed, tracked).await.map(Some);
                    }
                }
            }
        }
        Ok(Some(POLL_URGENT))
    }

    /// Keeps the status message current, and returns how long to wait.
    async fn wait(&self, observed: &Observed, tracked: &TrackedFence) -> Result<Duration, Fault> {
        let is_open = |fence: &&Fence| !fence.phase.has_ended();
        let Some(fence) = observed.fence.as_ref().filter(is_open) else {
            return Ok(if observed.facts.node.taint.ours {
                POLL_URGENT
            } else {
                POLL_NORMAL
            });
        };
        let message = tracked.message(observed, fence);
        let is_outdated = |node_fence: &NodeFence| status::is_outdated(node_fence, &message);
        if observed.node_fence.as_ref().is_some_and(is_outdated) {
            self.save(observed, fence, tracked).await?;
        }
        let is_urgent = fence.phase == Phase::Releasing
            || matches!(
                fence.reason,
                Reason::NotConfirmed
                    | Reason::AwaitingSilence
                    | Reason::Admitted
                    | Reason::PoweringOff
                    | Reason::PowerOffDelay
            );
        let is_stalled_before_acting = fence.phase == Phase::Pending
            && observed.node_fence.as_ref().is_some_and(status::is_stalled);
        Ok(match fence.reason {
            Reason::PoweringOff | Reason::PowerOffDelay if fence.repair.is_some() => POLL_REPAIR,
            Reason::NothingToRelease => POLL_RARE,
            _ if is_urgent && !is_stalled_before_acting => POLL_URGENT,
            _ => POLL_NORMAL,
        })
    }

    async fn save(
        &self,
        observed: &Observed,
        fence: &Fence,
        tracked: &TrackedFence,
    ) -> Result<(), Fault> {
        let message = tracked.message(observed, fence);
        status::save(&self.context, observed, fence, &message).await
    }

    /// Reads every method that covers the node, and records the results. A method that is known to
    /// control the wrong machine is not read.
    async fn read_power(&self, observed: &Observed, tracked: &mut TrackedFence) {
        let Some(fence) = &observed.fence else { return };
        let (began, name) = (self.origin.elapsed(), observed.node.name_any());
        let has_new_taint = tracked.has_new_shutdown_taint(observed);
        let read = async |method: &Method| {
            let policy = observed.policy.as_ref();
            match policy.and_then(|policy| health::wrong_machine(policy, &observed.node, method)) {
                Some(problem) => Err(problem),
                None => method::read(&self.context, method, &observed.node, has_new_taint).await,
            }
        };
        let mut methods = Vec::from_iter(methods(observed));
        methods.retain(|method| method::applies(method, &name));
        let reads: Vec<_> = methods.iter().map(|method| read(method)).collect();
        let results = join_all(reads).await;
        let uptime = results
            .iter()
            .flatten()
            .filter_map(|reading| reading.uptime)
            .min();
        let (mut readings, mut errors) = (Vec::new(), Vec::new());
        for (method, result) in methods.into_iter().zip(results) {
            let evidence = match &result {
                Err(problem) if problem.power_remains() => Evidence::PowerRemains,
                _ => method::evidence(method),
            };
            let power = match result.map(|reading| reading.state) {
                Ok(State::Off) => Power::Off,
                Ok(State::On) => Power::On,
                Err(problem) => {
                    errors.push(format!("{}: {problem}", method.name));
                    Power::Unknown
                }
            };
            let device = swimlet_fence::Device {
                method: method.name.clone(),
                power,
                can_switch: method::can_switch(method),
                timeout_s: method.timeout_seconds.into(),
            };
            readings.push((device, evidence));
        }
        for (method, doubt) in tracked.memory.assess(began, fence, readings) {
            errors.push(format!("{method}: {}", doubt.message()));
        }
        if let Some(uptime) = uptime {
            (tracked.memory).started(self.origin.elapsed().saturating_sub(uptime));
        }
        tracked.read_errors = errors;
    }

    /// Changes the machine, the Node or its pods, and returns whether that succeeded.
    async fn perform(
        &self,
        observed: &Observed,
        action: &Action,
        deadline: Instant,
        tracked: &mut TrackedFence,
    ) -> bool {
        let (context, node) = (&*self.context, &observed.node);
        let (name, result) = match action {
            Action::PowerOff(method) => {
                ("power_off", self.switch(observed, method, State::Off).await)
            }
            Action::PowerOn(method) => ("power_on", self.switch(observed, method, State::On).await),
            Action::Taint => (
                "taint",
                write_before(deadline, release::set_taint(context, node, true)).await,
            ),
            Action::Untaint => (
                "untaint",
                write_before(deadline, release::set_taint(context, node, false)).await,
            ),
            Action::ReleasePods => (
                "release_pods",
                write_before(deadline, release::release(context, &observed.pods)).await,
            ),
            Action::ReserveDeletion => (
                "reserve_deletion",
                write_before(
                    deadline,
                    deletion::reserve(context, &observed.node, observed.policy.as_ref()),
                )
                .await,
            ),
            Action::DeleteNode => (
                "delete_node",
                write_before(deadline, deletion::delete(context, node)).await,
            ),
            Action::Idle | Action::Wait | Action::Save(_) | Action::ReadPower => return true,
        };
        // A command can take many seconds, and the pause before the next counts from its end.
        tracked.memory.attempted(self.origin.elapsed(), action);
        if let (Action::PowerOff(method), Ok(_)) = (action, &result) {
            tracked.memory.cut(method);
        }
        let outcome = match &result {
            Ok(true) => "done",
            Ok(false) => "conflict",
            Err(_) => "failed",
        };
        tracing::info!(
            node = node.name_any(),
            action = name,
            outcome,
            error = result.as_ref().err(),
            "fence action"
        );
        metrics::counter!(ACTIONS, "action" => name, "outcome" => outcome).increment(1);
        tracked.action_error = result.err().map(|error| format!("{name} failed: {error}"));
        tracked.action_error.is_none()
    }

    /// Sends a power command through the method with this name, unless that method is read-only.
    async fn switch(&self, observed: &Observed, name: &str, to: State) -> Result<bool, String> {
        let method = methods(observed)
            .iter()
            .find(|method| method.name == name && method::can_switch(method));
        let method = method.ok_or("the method cannot switch the power")?;
        let result = method::switch(&self.context, method, &observed.node, to).await;
        result
            .map(|()| true)
            .map_err(|problem| format!("{name}: {problem}"))
    }
}

/// Runs writes until their facts are too old. Returns false for a conflict, which is no failure.
async fn write_before(
    deadline: Instant,
    writes: impl Future<Output = Result<(), Fault>>,
) -> Result<bool, String> {
    match tokio::time::timeout_at(deadline, writes).await {
        Ok(Ok(())) => Ok(true),
        Ok(Err(Fault::Conflict)) => Ok(false),
        Ok(Err(fault)) => Err(fault.to_string()),
        Err(_) => Err("the API server is too slow".to_owned()),
    }
}

/// Returns the methods of the node's policy.
fn methods(observed: &Observed) -> &[Method] {
    let fencing = observed
        .policy
        .as_ref()
        .and_then(|policy| policy.spec.fencing.as_ref());
    fencing.map_or(&[], |fencing| &fencing.methods)
}

fn episode_key(observed: &Observed) -> EpisodeKey {
    let policy = observed
        .policy
        .as_ref()
        .map(|policy| (&policy.metadata.uid, policy.metadata.generation));
    let key = format!("{}/{policy:?}", observed.node_fence.as_ref()?.uid()?);
    Some((key, observed.fence.as_ref()?.episode))
}

impl TrackedFence {
    /// Adds the remembered timers and readings to the facts.
    fn recall(&mut self, now: Duration, observed: &mut Observed) {
        observed.facts.drop_repaired_symptoms();
        self.memory
            .recall(now, episode_key(observed), &mut observed.facts);
        (self.memory).recall_repair(now, observed.fence.as_ref(), &mut observed.facts);
        if !release::has_shutdown_taint(&observed.node) {
            self.last_without_shutdown_taint = Some((episode_key(observed), Instant::now()));
        }
    }

    /// Returns whether this process saw the cloud's shutdown taint appear, recently and in this episode.
    fn has_new_shutdown_taint(&self, observed: &Observed) -> bool {
        let is_recent = |(key, at): &(EpisodeKey, Instant)| {
            *key == episode_key(observed) && at.elapsed() <= SHUTDOWN_TAINT_MAX_AGE
        };
        release::has_shutdown_taint(&observed.node)
            && self
                .last_without_shutdown_taint
                .as_ref()
                .is_some_and(is_recent)
    }

    /// Returns the reason in words, with the errors that led to it.
    fn message(&self, observed: &Observed, fence: &Fence) -> String {
        let errors: Vec<_> = match fence.reason {
            Reason::NotConfirmed | Reason::NotDiagnosed => observed.leader_error.iter().collect(),
            Reason::NoProof | Reason::StillOn | Reason::CannotPowerOn => {
                self.read_errors.iter().collect()
            }
            Reason::PoweringOff | Reason::PowerOffTimedOut => {
                self.action_error.iter().chain(&self.read_errors).collect()
            }
            Reason::ProvenOff
            | Reason::AwaitingReturn
            | Reason::AwaitingReady
            | Reason::DeletingNode
            | Reason::NotDeleted => self.action_error.iter().collect(),
            _ => Vec::new(),
        };
        let remaining = release::describe_remaining(observed.remaining_pods(fence));
        let cause = (fence.repair.as_ref()).map(|repair| format!("repair of {}", repair.condition));
        let planned = observed.record_for(fence).planned;
        let cause = cause.or_else(|| planned.then(|| "the node left on purpose".to_owned()));
        let notes = cause.iter().chain(errors).chain(&remaining);
        let notes = notes.map(|note| format!(" ({note})"));
        fence.reason.message().to_owned() + &notes.collect::<String>()
    }
}
