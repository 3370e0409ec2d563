//! The loop for each node: read the facts, decide, act.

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
use swimlet_cluster::Fault;
use swimlet_fence::{
    Action, Evidence, Fence, Memory, Phase, Power, Ready, Reason, awaits_mark, decide_in,
};
use swimlet_policy::{Method, NodeFence};
use swimlet_telemetry::catalogue::fencer::ACTIONS;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::cache::CachedNode;
use crate::device::{State, method};
use crate::observed::Observed;
use crate::{Context, deletion, health, lock, node_status, observe, release, status};

/// The nodes that are handled at once. A silent device blocks one of them for 10 s.
const NODES_AT_ONCE: u16 = 16;
/// The actions per turn. A whole release takes about ten.
const STEPS_MAX: usize = 24;
/// How long after the first read an action may start, and its API requests may run.
const FACTS_MAX_AGE: Duration = Duration::from_secs(5);
/// How long after its last absence the cloud's shutdown taint is proof.
const SHUTDOWN_TAINT_MAX_AGE: Duration = Duration::from_secs(60);
/// The polling interval while a workload waits, and otherwise.
const SOON: Duration = Duration::from_secs(1);
const LATER: Duration = Duration::from_secs(5);
/// The polling interval around the power cut of a host that was serving.
const AT_ONCE: Duration = Duration::from_millis(500);
/// The polling interval of an unready node that has no fence or nothing to release.
const RARELY: Duration = Duration::from_secs(30);

struct Reconciler {
    context: Arc<Context>,
    origin: Instant,
    /// The nodes with an open fence; at most one entry per Node or `NodeFence`.
    open: Arc<Mutex<HashMap<String, Progress>>>,
    proofs: mpsc::Sender<early::Proof>,
}

/// What this process remembers about one fence.
#[derive(Clone, Default)]
struct Progress {
    memory: Memory,
    /// The episode, and when the node last lacked the cloud's shutdown taint in it.
    without_shutdown_taint: Option<(Episode, Instant)>,
    /// Why the latest readings are no proof, and the error of the latest action.
    read_errors: Vec<String>,
    action_error: Option<String>,
}

/// Identifies the `NodeFence` with the policy's version, and the episode. A changed policy may name
/// other devices, so it voids the readings.
type Episode = Option<(String, i64)>;

/// Runs the controller. Followers run it too, to keep their cache of Nodes warm.
pub(crate) async fn run(cache: Writer<CachedNode>, context: Arc<Context>) {
    let shared = context.clone();
    let nodes = watcher(Api::all(context.client.clone()), crate::watch_config())
        .reflect(cache)
        .inspect_ok(move |event| lock(&shared.sightings).update(event, &shared.nodes))
        .applied_objects();
    let controller = Controller::for_stream(nodes, context.nodes.clone());
    let open = Arc::<Mutex<HashMap<String, Progress>>>::default();
    let noted = open.clone();
    let node_of = move |object: NodeFence| {
        lock(&noted).entry(object.name_any()).or_default();
        Some(ObjectRef::new(&object.name_any()))
    };
    let fences = Api::<NodeFence>::all(context.client.clone());
    // A node may have matched a condition since before a policy listed it.
    let new_conditions =
        futures::stream::unfold(context.watched.subscribe(), |mut watched| async {
            watched.changed().await.ok().map(|()| ((), watched))
        });
    let (proofs, shared_proofs) = mpsc::channel(NODES_AT_ONCE.into());
    let reconciler = Arc::new(Reconciler {
        context,
        origin: Instant::now(),
        open: open.clone(),
        proofs,
    });
    let retry = |node: Arc<CachedNode>, fault: &Fault, _| {
        tracing::warn!(
            node = node.name_any(),
            "cannot read the state of the fence: {fault}"
        );
        Next::requeue(SOON)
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
            Err(controller::Error::ObjectNotFound(node)) => drop(lock(&open).remove(&node.name)),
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
    async fn reconcile(&self, node: &Node) -> Result<Next, Fault> {
        let name = node.name_any();
        let known = lock(&self.open).remove(&name);
        let is_up = matches!(node_status::ready(node), Ready::True | Ready::False)
            && !self.context.watched.borrow().matches(node);
        if is_up && known.is_none() && !release::taint(node).ours {
            return Ok(Next::await_change());
        }
        if !self.context.leads() {
            // Only the entry is kept: what this process knew is stale by the time it leads.
            lock(&self.open).insert(name, Progress::default());
            return Ok(Next::requeue(SOON));
        }
        let mut progress = known.unwrap_or_default();
        let delay = self.advance(node, &mut progress).await;
        if !matches!(delay, Ok(None)) {
            lock(&self.open).insert(name, progress);
        }
        Ok(Next::requeue(delay?.unwrap_or(if is_up {
            SOON
        } else {
            RARELY
        })))
    }

    /// Acts until the fence has to wait. Returns the time to wait; `None` if no fence is open.
    async fn advance(
        &self,
        node: &Node,
        progress: &mut Progress,
    ) -> Result<Option<Duration>, Fault> {
        for _ in 0..STEPS_MAX {
            let deadline = Instant::now() + FACTS_MAX_AGE;
            let Some(mut seen) = observe::observe(&self.context, node).await? else {
                return Ok(None);
            };
            if let Some(object) = &seen.object
                && Some(&object.spec.node_uid) != seen.node.metadata.uid.as_ref()
            {
                status::delete(&self.context, object).await?;
                continue;
            }
            progress.recall(self.origin.elapsed(), &mut seen);
            let action = decide_in(&seen.circumstances, seen.fence.as_ref(), &seen.facts);
            if Instant::now() >= deadline {
                return Err(Fault::Timeout(FACTS_MAX_AGE));
            }
            if !self.context.leads() {
                break;
            }
            let is_stuck = |fence| awaits_mark(&seen.circumstances, fence, &seen.facts);
            if action == Action::Taint || seen.fence.as_ref().is_some_and(is_stuck) {
                early::share_proof(&self.proofs, &seen);
            }
            progress.memory.attempted(self.origin.elapsed(), &action);
            match action {
                Action::Idle => return Ok(None),
                Action::Wait => return self.wait(&seen, progress).await.map(Some),
                Action::ReadPower => self.read_power(&seen, progress).await,
                Action::Save(fence) => match self.save(&seen, &fence, progress).await {
                    Err(Fault::Conflict | Fault::AlreadyExists) => {}
                    result => result?,
                },
                action => {
                    if !self.perform(&seen, &action, deadline, progress).await {
                        return self.wait(&seen, progress).await.map(Some);
                    }
                }
            }
        }
        Ok(Some(SOON))
    }

    /// Keeps the status message current, and returns how long to wait.
    async fn wait(&self, seen: &Observed, progress: &Progress) -> Result<Duration, Fault> {
        let Some(fence) = seen.fence.as_ref().filter(|fence| !fence.phase.has_ended()) else {
            return Ok(if seen.facts.node.taint.ours {
                SOON
            } else {
                LATER
            });
        };
        let message = progress.message(seen, fence);
        let is_outdated = |object: &NodeFence| status::is_outdated(object, &message);
        if seen.object.as_ref().is_some_and(is_outdated) {
            self.save(seen, fence, progress).await?;
        }
        let urgent = fence.phase == Phase::Releasing
            || matches!(
                fence.reason,
                Reason::NotConfirmed
                    | Reason::AwaitingSilence
                    | Reason::Admitted
                    | Reason::PoweringOff
                    | Reason::PowerOffDelay
            );
        let has_given_up =
            fence.phase == Phase::Pending && seen.object.as_ref().is_some_and(status::is_stalled);
        Ok(match fence.reason {
            Reason::PoweringOff | Reason::PowerOffDelay if fence.repair.is_some() => AT_ONCE,
            Reason::NothingToRelease => RARELY,
            _ if urgent && !has_given_up => SOON,
            _ => LATER,
        })
    }

    async fn save(&self, seen: &Observed, fence: &Fence, progress: &Progress) -> Result<(), Fault> {
        status::save(&self.context, seen, fence, &progress.message(seen, fence)).await
    }

    async fn read_power(&self, seen: &Observed, progress: &mut Progress) {
        let Some(fence) = &seen.fence else { return };
        let (began, name) = (self.origin.elapsed(), seen.node.name_any());
        let new_taint = progress.has_new_shutdown_taint(seen);
        let read = async |method: &Method| {
            let policy = seen.policy.as_ref();
            match policy.and_then(|policy| health::wrong_machine(policy, &seen.node, method)) {
                Some(problem) => Err(problem),
                None => method::read(&self.context, method, &seen.node, new_taint).await,
            }
        };
        let mut methods = Vec::from_iter(methods(seen));
        methods.retain(|method| method::applies(method, &name));
        let reads: Vec<_> = methods.iter().map(|method| read(method)).collect();
        let results = join_all(reads).await;
        let uptime = results.iter().flatten().filter_map(|it| it.uptime).min();
        let (mut readings, mut errors) = (Vec::new(), Vec::new());
        for (method, result) in methods.into_iter().zip(results) {
            let evidence = match &result {
                Err(problem) if problem.power_remains() => Evidence::PowerRemains,
                _ => method::evidence(method),
            };
            let power = match result.map(|it| it.state) {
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
        for (method, doubt) in progress.memory.assess(began, fence, readings) {
            errors.push(format!("{method}: {}", doubt.message()));
        }
        if let Some(uptime) = uptime {
            (progress.memory).started(self.origin.elapsed().saturating_sub(uptime));
        }
        progress.read_errors = errors;
    }

    /// Changes the machine, the Node or its pods, and returns whether that succeeded.
    async fn perform(
        &self,
        seen: &Observed,
        action: &Action,
        deadline: Instant,
        progress: &mut Progress,
    ) -> bool {
        let (context, node) = (&*self.context, &seen.node);
        let (name, result) = match action {
            Action::PowerOff(method) => ("power_off", self.switch(seen, method, State::Off).await),
            Action::PowerOn(method) => ("power_on", self.switch(seen, method, State::On).await),
            Action::Taint => (
                "taint",
                until(deadline, release::set_taint(context, node, true)).await,
            ),
            Action::Untaint => (
                "untaint",
                until(deadline, release::set_taint(context, node, false)).await,
            ),
            Action::ReleasePods => (
                "release_pods",
                until(deadline, release::release(context, &seen.pods)).await,
            ),
            Action::ReserveDeletion => (
                "reserve_deletion",
                until(
                    deadline,
                    deletion::reserve(context, &seen.node, seen.policy.as_ref()),
                )
                .await,
            ),
            Action::DeleteNode => (
                "delete_node",
                until(deadline, deletion::delete(context, node)).await,
            ),
            Action::Idle | Action::Wait | Action::Save(_) | Action::ReadPower => return true,
        };
        // A command can take many seconds, and the pause before the next counts from its end.
        progress.memory.attempted(self.origin.elapsed(), action);
        if let (Action::PowerOff(method), Ok(_)) = (action, &result) {
            progress.memory.cut(method);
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
        progress.action_error = result.err().map(|error| format!("{name} failed: {error}"));
        progress.action_error.is_none()
    }

    async fn switch(&self, seen: &Observed, name: &str, to: State) -> Result<bool, String> {
        let method = methods(seen)
            .iter()
            .find(|it| it.name == name && method::can_switch(it));
        let method = method.ok_or("the method cannot switch the power")?;
        let result = method::switch(&self.context, method, &seen.node, to).await;
        result
            .map(|()| true)
            .map_err(|problem| format!("{name}: {problem}"))
    }
}

/// Runs writes until their facts are too old. Returns false for a conflict, which is no failure.
async fn until(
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

fn methods(seen: &Observed) -> &[Method] {
    let fencing = seen
        .policy
        .as_ref()
        .and_then(|policy| policy.spec.fencing.as_ref());
    fencing.map_or(&[], |fencing| &fencing.methods)
}

fn episode(seen: &Observed) -> Episode {
    let policy = seen
        .policy
        .as_ref()
        .map(|policy| (&policy.metadata.uid, policy.metadata.generation));
    let key = format!("{}/{policy:?}", seen.object.as_ref()?.uid()?);
    Some((key, seen.fence.as_ref()?.episode))
}

impl Progress {
    fn recall(&mut self, now: Duration, seen: &mut Observed) {
        seen.circumstances.drop_repaired_symptoms(&mut seen.facts);
        self.memory.recall(now, episode(seen), &mut seen.facts);
        (self.memory).recall_repair(now, seen.fence.as_ref(), &mut seen.facts);
        if !release::has_shutdown_taint(&seen.node) {
            self.without_shutdown_taint = Some((episode(seen), Instant::now()));
        }
    }

    fn has_new_shutdown_taint(&self, seen: &Observed) -> bool {
        let recent = |(then, at): &(Episode, Instant)| {
            *then == episode(seen) && at.elapsed() <= SHUTDOWN_TAINT_MAX_AGE
        };
        release::has_shutdown_taint(&seen.node)
            && self.without_shutdown_taint.as_ref().is_some_and(recent)
    }

    /// Returns the reason in words, with the errors that led to it.
    fn message(&self, seen: &Observed, fence: &Fence) -> String {
        let errors: Vec<_> = match fence.reason {
            Reason::NotConfirmed | Reason::NotDiagnosed => seen.leader_error.iter().collect(),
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
        let remaining = release::describe_remaining(seen.remaining_pods(fence));
        let cause = (fence.repair.as_ref()).map(|it| format!("repair of {}", it.condition));
        let planned = seen.record_for(fence).planned;
        let cause = cause.or_else(|| planned.then(|| "the node left on purpose".to_owned()));
        let errors = cause.iter().chain(errors).chain(&remaining);
        let errors = errors.map(|error| format!(" ({error})"));
        fence.reason.message().to_owned() + &errors.collect::<String>()
    }
}
