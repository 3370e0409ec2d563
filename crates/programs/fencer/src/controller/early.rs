//! Reads the power of unreachable nodes whose mark is delayed, and reports proof to the leader.
//!
//! It writes no object and sends no command. Once the Node is marked, its fence opens as usual, and
//! reads the power again.

mod attempts;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::runtime::reflector::ObjectRef;
use swimlet_fence::{Early, Other, Phase, Preview};
use swimlet_kube_io::Fault;
use swimlet_policy::NodeLivenessPolicy;
use swimlet_policy::resolve;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use self::attempts::{Attempts, Outcome};
use super::{FACTS_MAX_AGE, NODES_AT_ONCE, Reconciler, TrackedFence};
use crate::cache::CachedNode;
use crate::leader::delays::{Poller, report_off};
use crate::observe::{enforces_fencing, list, observe};
use crate::observed::Observed;
use crate::{Context, lock};

/// The interval between polls of the leader, which adds to the time of a failover.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this many failed polls in a row, the leader is not merely changing. A release without
/// `/v1/delays` may lead, so the polls slow down.
const QUICK_RETRIES: u32 = 20;
const SLOW_RETRY: Duration = Duration::from_secs(5);
/// How long the policies are reused to choose the nodes. Each attempt reads them live.
const POLICIES_MAX_AGE: Duration = Duration::from_secs(5);
/// How long a report keeps a place in the budget. The node's fence has taken it over by then.
const RESERVED_FOR: Duration = Duration::from_secs(10);

/// An open fence's proof that this node's machine was off.
pub(super) struct Proof {
    node: Node,
    read_at: Instant,
}

/// Tries to prove delayed nodes off.
struct EarlyProver<'a> {
    reconciler: &'a Reconciler,
    attempts: Mutex<Attempts>,
    /// The nodes that were reported off within [`RESERVED_FOR`]. The pools' budgets limit their number.
    reservations: Mutex<Vec<Reservation>>,
}

/// The place in the budget of a node that was reported off, until its fence opens.
struct Reservation {
    at: Instant,
    node: String,
    policy: String,
    is_control_plane: bool,
}

/// Never returns. Followers poll too, so that they can replace a leader on a delayed node.
pub(super) async fn run(reconciler: &Reconciler, proofs: mpsc::Receiver<Proof>) {
    let prover = EarlyProver {
        reconciler,
        attempts: Mutex::default(),
        reservations: Mutex::default(),
    };
    let (enqueue, mut queue) = mpsc::channel(NODES_AT_ONCE.into());
    let run_attempts = async {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(node) = queue.recv() => running.push(prover.attempt(node)),
                Some(()) = running.next() => {}
            }
        }
    };
    let poll = async {
        let (mut poller, mut failures, mut policies) = (Poller::default(), 0, None);
        loop {
            let result = poller.poll(&reconciler.context).await;
            failures = if result.is_ok() { 0 } else { failures + 1 };
            if let (Err(error), QUICK_RETRIES) = (&result, failures) {
                tracing::warn!(
                    "cannot read the leader's node mark delays, so no proof ends one: {error:#}"
                );
            }
            let names = result.unwrap_or_default();
            lock(&reconciler.context.delayed_nodes).clone_from(&names);
            for node in prover.due_nodes(&names, &mut policies).await {
                // The receiver outlives this loop.
                let _ = enqueue.send(node).await;
            }
            sleep(if failures < QUICK_RETRIES {
                POLL_INTERVAL
            } else {
                SLOW_RETRY
            })
            .await;
        }
    };
    tokio::join!(
        run_attempts,
        poll,
        report_queued_proofs(&reconciler.context, proofs)
    );
}

impl EarlyProver<'_> {
    /// Returns the nodes to read now. In a mass failure, only the first few are ever read.
    async fn due_nodes(
        &self,
        names: &[String],
        cached_policies: &mut Option<(Instant, Vec<NodeLivenessPolicy>)>,
    ) -> Vec<Arc<CachedNode>> {
        let context = &self.reconciler.context;
        if names.is_empty() || !context.leads() {
            return Vec::new();
        }
        if cached_policies
            .as_ref()
            .is_none_or(|(at, _)| at.elapsed() > POLICIES_MAX_AGE)
        {
            // `health` logs the error if this list keeps failing.
            *cached_policies = list(context)
                .await
                .ok()
                .map(|listed| (Instant::now(), listed));
        }
        let policies = cached_policies
            .as_ref()
            .map_or(&[][..], |(_, listed)| listed);
        let has_enforced_fencing = |node: &Arc<CachedNode>| {
            let fencing = resolve(policies, node.labels()).fencing();
            fencing.is_some_and(|(policy, _)| enforces_fencing(policy))
        };
        let nodes = names
            .iter()
            .filter_map(|name| context.nodes.get(&ObjectRef::new(name)));
        let mut nodes = Vec::from_iter(
            nodes
                .filter(has_enforced_fencing)
                .take(NODES_AT_ONCE.into()),
        );
        let mut attempts = lock(&self.attempts);
        nodes.retain(|node| attempts.begin(&node.name_any(), Instant::now()));
        nodes
    }

    async fn attempt(&self, node: Arc<CachedNode>) {
        let (name, mut outcome) = (node.name_any(), Outcome::NotRead);
        if let Err(error) = self.prove_off(&node, &mut outcome).await {
            tracing::warn!(node = name, "cannot end the node mark delay: {error:#}");
        }
        lock(&self.attempts).end(&name, Instant::now(), outcome);
    }

    /// Reads the facts, the power and the facts again. `outcome` is set even if it fails.
    async fn prove_off(&self, node: &CachedNode, outcome: &mut Outcome) -> anyhow::Result<()> {
        let (context, mut tracked) = (&self.reconciler.context, TrackedFence::default());
        let Some(mut observed) = self.observe(node, &mut tracked).await? else {
            return Ok(());
        };
        let Some(preview) = Preview::begin(observed.fence.as_ref(), &observed.facts) else {
            return Ok(());
        };
        if self.decide(&preview, &mut observed) != Early::ReadPower {
            return Ok(());
        }
        let read_at = Instant::now();
        observed.fence = Some(preview.fence().clone());
        self.reconciler.read_power(&observed, &mut tracked).await;
        *outcome = Outcome::NoProof;
        let Some(mut observed) = self.observe(node, &mut tracked).await? else {
            return Ok(());
        };
        let Early::Report(method) = self.decide(&preview, &mut observed) else {
            let errors = tracked.read_errors.join("; ");
            tracing::info!(
                node = node.name_any(),
                errors,
                "the power reading does not end the node mark delay"
            );
            return Ok(());
        };
        report_off(context, node, read_at).await?;
        *outcome = Outcome::Reported;
        tracing::info!(
            node = node.name_any(),
            method,
            "the machine is off; ended the node mark delay"
        );
        Ok(())
    }

    /// Reads the facts, and adds the remembered readings. Fails if that takes too long.
    async fn observe(
        &self,
        node: &CachedNode,
        tracked: &mut TrackedFence,
    ) -> Result<Option<Observed>, Fault> {
        let began = Instant::now();
        let Some(mut observed) = observe(&self.reconciler.context, node).await? else {
            return Ok(None);
        };
        if began.elapsed() >= FACTS_MAX_AGE {
            return Err(Fault::Timeout(FACTS_MAX_AGE));
        }
        // A changed policy may name other devices, so it voids the readings.
        let version =
            |policy: &NodeLivenessPolicy| Some((policy.uid()?, policy.metadata.generation?));
        let (now, version) = (
            self.reconciler.origin.elapsed(),
            observed.policy.as_ref().and_then(version),
        );
        tracked.memory.recall(now, version, &mut observed.facts);
        Ok(Some(observed))
    }

    /// Decides as if each recently reported node had begun its release, so that nodes which fail
    /// together cannot exceed the budget.
    fn decide(&self, preview: &Preview, observed: &mut Observed) -> Early {
        let facts = &mut observed.facts;
        let policy = preview.fence().policy.clone().unwrap_or_default();
        let mut reservations = lock(&self.reservations);
        reservations
            .retain(|other| other.at.elapsed() < RESERVED_FOR && other.node != facts.node.name);
        for other in reservations.iter() {
            let uses_budget =
                |fence: &Other| fence.phase == Phase::Admitted || fence.phase.is_acting();
            if !facts
                .others
                .iter()
                .any(|fence| fence.name == other.node && uses_budget(fence))
            {
                facts.others.push(Other {
                    name: other.node.clone(),
                    phase: Phase::Releasing,
                    same_pool: other.policy == policy,
                    control_plane: other.is_control_plane,
                    last_start: Some(facts.now),
                });
            }
        }
        let early = preview.decide(facts);
        if matches!(early, Early::Report(_)) {
            reservations.push(Reservation {
                at: Instant::now(),
                node: facts.node.name.clone(),
                policy,
                is_control_plane: facts.node.control_plane,
            });
        }
        early
    }
}

/// Queues the proof of an open fence for the leader, so that the fence need not wait for it. A repair
/// needs the mark, and the connection cleaners wait for the delay even after Kubernetes' own mark.
pub(super) fn share_proof(proofs: &mpsc::Sender<Proof>, observed: &Observed) {
    let age = observed
        .facts
        .readings
        .as_ref()
        .map(|readings| readings.age);
    if let Some(read_at) = age.and_then(|age| Instant::now().checked_sub(age)) {
        // If the queue is full, the delay just continues.
        let _ = proofs.try_send(Proof {
            node: observed.node.clone(),
            read_at,
        });
    }
}

async fn report_queued_proofs(context: &Context, mut proofs: mpsc::Receiver<Proof>) {
    while let Some(Proof { node, read_at }) = proofs.recv().await {
        if let Err(error) = report_off(context, &node, read_at).await {
            tracing::debug!(
                node = node.name_any(),
                "the leader did not take the proof: {error:#}"
            );
        }
    }
}
