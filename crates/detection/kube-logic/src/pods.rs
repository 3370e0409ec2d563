//! The pod controller, as a state machine without I/O. The aggregator and the simulator both drive it.
//!
//! The judge gives each node a [`PodOrder`], and owns every wait. [`decide`] says what each pod should be under
//! that order. A *pass* compares that with the cluster and writes the difference, and passes repeat while the order
//! stands. The cluster is the record of the marks, so a new leader continues where its predecessor stopped.
//!
//! | file | job |
//! | --- | --- |
//! | `rule.rs` | what a pod should be |
//! | this one | which node gets the next pass |
//! | `pass.rs` | the reads of one pass |
//! | `patches.rs` | the patches in flight, and their budgets |
//! | `calls.rs` | the interface to the driver |
//! | `cost.rs` | what a failure costs, for the record of incidents |

mod calls;
mod cost;
mod pass;
mod patches;
mod rule;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimlet_judge::{NodeRef, OrderBasis, PodOrder};
use swimlet_protocol::{Backoff, Moment, NodeName};

pub use self::calls::{
    Action, AlsoRead, Answer, CallId, Change, LiveNode, PassEnd, PassOutcome, Pod, PodName,
    PodSource, Refusal,
};
pub use self::cost::Cost;
pub use self::pass::NODE_READ_AGE_MAX;
use self::pass::Pass;
use self::patches::Patches;
pub use self::rule::{
    MarkReason, Obstacle, Owner, PodContext, PodFacts, Readiness, Service, Should, Situation,
    SliceKind, Traits, decide,
};
use crate::limits::NODES_AT_ONCE;

/// How long the judge's orders count after its latest tick, while the Node is not Unknown. Only a stalled judge
/// lets that expire.
const ORDERS_VALID_FOR: Duration = Duration::from_secs(3);
/// The time between passes while a pod waits for another endpoint of its Service, or was just restored.
const REPEAT_SOON: Duration = Duration::from_secs(1);
/// The time between other passes. They find the pods that a kubelet has reverted before it failed again.
const REPEAT_LATER: Duration = Duration::from_secs(10);
/// With more nodes than this, both times grow in proportion. That allows 20 and 2 passes a second.
const REPEATED_NODES: usize = 20;
/// The first and the longest delay after a pass that has failed.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(30)];

/// The driver's clock and permissions.
#[derive(Clone, Copy)]
pub struct Now<'a> {
    /// The time on a monotonic clock.
    pub moment: Moment,
    /// Whether this aggregator is the leader.
    pub leads: bool,
    /// Returns whether it may write this node's pods: it leads, and no pause, hold or observe mode applies.
    pub may_write: &'a dyn Fn(&NodeName) -> bool,
}

/// Carries out the judge's orders. It holds only the nodes that have one, so it is idle in steady state.
#[derive(Debug, Default)]
pub struct PodController {
    nodes: BTreeMap<NodeRef, Node>,
    /// At most one for each node, oldest first.
    passes: Vec<Pass>,
    patches: Patches,
    suspects: BTreeSet<NodeName>,
    judged_at: Option<Moment>,
    /// No call begins before this time, because of a Retry-After.
    throttled_until: Moment,
    next_pass_at: Option<Moment>,
    last_id: u64,
    actions: VecDeque<Action>,
    seed: u64,
}

/// A node that has an order.
#[derive(Debug)]
struct Node {
    order: PodOrder,
    basis: OrderBasis,
    next: Next,
    /// When its next pass is due; `None` until the current one has ended.
    due: Option<Moment>,
    has_pass: bool,
    backoff: Backoff,
    /// The latest resourceVersion of its pods that is known.
    version: u64,
    /// The boot ID in the first live read.
    boot_id: Option<String>,
    /// The pods that are known to be Ready, once they have been listed. Any other that is has been reverted.
    ready: Option<BTreeSet<PodName>>,
    /// The replicas that are marked, as of the latest pass of the first step.
    replicas: BTreeSet<PodName>,
    /// Whether its replicas still wait for their pass, although a later order may have replaced that of the first step.
    awaits_first_step: bool,
    /// Whether any of its pods has been patched, which may yet be stored.
    is_patched: bool,
    refusal: Option<Refusal>,
}

/// What a node's next pass is for, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Next {
    /// A pod that had changed since it was listed, for the first time.
    Conflict,
    /// A new order.
    Order,
    /// Pods that may not be written now. The pass is due as soon as they may.
    Permission,
    /// Pods that a failure has left.
    Retry,
    /// Pods that may change at any moment.
    Watch,
    /// No pod is expected to change.
    Resync,
}

/// Inputs.
impl PodController {
    /// Creates a controller without orders. `seed` determines the back-off jitter.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// Records the judge's new order for a node. It applies before the next patch.
    pub fn set_order(&mut self, now: Moment, name: &NodeRef, order: PodOrder, basis: OrderBasis) {
        if let Some(index) = self.passes.iter().position(|pass| pass.node == *name) {
            self.end_pass(now, index, PassOutcome::Interrupted);
        }
        if order == PodOrder::Leave {
            self.nodes.remove(name);
            return;
        }
        self.seed = self.seed.wrapping_add(1);
        let node = self.nodes.entry(name.clone());
        let node = node.or_insert_with(|| Node::new(self.seed));
        let continues = (node.order, order) == (PodOrder::MarkAll, PodOrder::MarkRemaining);
        (node.order, node.basis) = (order, basis);
        node.awaits_first_step =
            order == PodOrder::MarkReplicas || (node.awaits_first_step && order.marks());
        if !continues || node.next != Next::Resync {
            (node.next, node.due) = (Next::Order, Some(now));
            node.backoff.reset();
        }
        if order == PodOrder::Restore {
            (node.ready, node.refusal) = (None, None);
            node.replicas.clear();
        }
    }

    /// Forgets a Node that was deleted or replaced.
    pub fn remove_node(&mut self, now: Moment, node: &NodeRef) {
        self.set_order(now, node, PodOrder::Leave, OrderBasis::default());
    }

    /// Records the suspected nodes, and that the judge runs.
    pub fn set_suspects(&mut self, now: Moment, nodes: BTreeSet<NodeName>) {
        (self.suspects, self.judged_at) = (nodes, Some(now));
    }

    /// Continues with the result of a call.
    pub fn answer(&mut self, now: Moment, id: CallId, answer: Answer) {
        let pass = self.passes.iter().position(|pass| pass.id == id);
        match (answer, pass) {
            (Answer::Patched(result), _) => self.patched(now, id, result),
            (Answer::Listed(list), Some(index)) => self.listed(now, index, list),
            (Answer::Contexts(pods, fault), Some(index)) => self.planned(now, index, pods, fault),
            (Answer::Checked(live), Some(index)) => self.checked(now, index, live),
            // The order has changed meanwhile.
            (_, None) => {}
        }
    }
}

/// Outputs.
impl PodController {
    /// Returns what is to be done now. Call it after each input, at [`Self::next_wake`], and when the permissions
    /// may have changed.
    pub fn poll(&mut self, now: Now) -> Vec<Action> {
        self.review_patches(now);
        for index in (0..self.passes.len()).rev() {
            self.end_if_finished(now, index);
        }
        // The oldest pass goes first, so that one node after another is finished.
        for index in 0..self.passes.len() {
            self.continue_pass(now, index);
        }
        for index in (0..self.passes.len()).rev() {
            self.end_if_finished(now, index);
        }
        self.begin_passes(now);
        self.actions.drain(..).collect()
    }

    /// Returns when to poll again if nothing else happens.
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        let times = self.next_pass_at.into_iter();
        times.chain(self.patches.next_deadline()).min()
    }

    fn begin_passes(&mut self, now: Now) {
        self.next_pass_at = None;
        let mut running = self.passes.iter().filter(|pass| pass.has_work()).count();
        while now.leads && running < NODES_AT_ONCE {
            let due = |(name, node)| Some((self.pass_due(now, name, node)?, name, node));
            let candidates = self.nodes.iter().filter_map(due);
            let next =
                candidates.min_by_key(|(due, _, node)| (now.moment.max(*due), node.rank(), *due));
            let Some((due, name, _)) = next else {
                return;
            };
            if due > now.moment {
                self.next_pass_at = Some(due);
                return;
            }
            let name = name.clone();
            self.begin_pass(now.moment, name);
            running += 1;
        }
    }

    /// The pods of an Unknown Node are listed even if they may not be written, so that operators learn of them.
    fn pass_due(&self, now: Now, name: &NodeRef, node: &Node) -> Option<Moment> {
        let due = match (node.due?, node.order) {
            (_, order) if order == PodOrder::Wait || node.has_pass => return None,
            _ if node.next == Next::Permission && self.may_write(now, name) => now.moment,
            (due, PodOrder::MarkRemaining) => due,
            (due, _) if due > now.moment || self.may_write(now, name) => due,
            _ => return None,
        };
        Some(due.max(self.throttled_until))
    }

    fn may_write(&self, now: Now, name: &NodeRef) -> bool {
        let judge_runs =
            (self.judged_at).is_some_and(|at| now.moment.since(at) <= ORDERS_VALID_FOR);
        let is_valid = |node: &Node| judge_runs || node.order == PodOrder::MarkRemaining;
        self.nodes.get(name).is_some_and(is_valid) && (now.may_write)(&name.name)
    }

    const fn next_id(&mut self) -> CallId {
        self.last_id += 1;
        CallId(self.last_id)
    }
}

/// Queries.
impl PodController {
    /// Returns whether the node's pods may be marked now, given a recent live check.
    #[must_use]
    pub fn may_mark(&self, now: Now, name: &NodeRef) -> bool {
        self.is_marking(name) && self.may_write(now, name)
    }

    /// Returns whether the node's order is one to mark pods.
    #[must_use]
    pub fn is_marking(&self, name: &NodeRef) -> bool {
        self.nodes.get(name).is_some_and(|node| node.order.marks())
    }

    /// Returns whether the first pass for any order is under way.
    #[must_use]
    pub fn has_new_orders(&self) -> bool {
        let mut nodes = self
            .passes
            .iter()
            .filter_map(|pass| self.nodes.get(&pass.node));
        nodes.any(|node| node.next <= Next::Order)
    }

    /// Returns what a live check must read besides the Node.
    #[must_use]
    pub fn also_read(&self, name: &NodeRef) -> AlsoRead {
        match self
            .nodes
            .get(name)
            .map(|node| (node.order, node.basis.lease))
        {
            Some((PodOrder::Restore, _)) => AlsoRead::Fence,
            Some((PodOrder::MarkReplicas | PodOrder::MarkAll, Some(_))) => AlsoRead::Lease,
            _ => AlsoRead::Nothing,
        }
    }

    /// Returns whether a live check allows the writes of the node's order.
    #[must_use]
    pub fn is_confirmed(&self, name: &NodeRef, live: &LiveNode) -> bool {
        live.seen.node == *name && (self.nodes.get(name)).is_some_and(|it| it.is_confirmed_by(live))
    }

    /// Returns the failed Nodes that are Unknown, and have Ready pods.
    #[must_use]
    pub fn pending(&self) -> Vec<NodeRef> {
        let is_pending = |node: &Node| {
            let has_ready = node.ready.as_ref().is_some_and(|pods| !pods.is_empty());
            node.order == PodOrder::MarkRemaining && has_ready
        };
        let pending = self.nodes.iter().filter(|(_, node)| is_pending(node));
        pending.map(|(name, _)| name.clone()).collect()
    }

    /// Returns one pod of each failed node whose mark was refused or hangs, if it has such a pod.
    pub fn refusals(&self) -> impl Iterator<Item = (&NodeRef, &Refusal)> {
        let marking = self.nodes.iter().filter(|(_, node)| node.order.marks());
        marking.filter_map(|(name, node)| Some((name, node.refusal.as_ref()?)))
    }

    /// Returns the node's replicas that are marked. It changes only at the end of a pass.
    pub fn marked_replicas(&self, name: &NodeRef) -> impl Iterator<Item = &PodName> {
        (self.nodes.get(name).into_iter()).flat_map(|node| &node.replicas)
    }
}

impl Node {
    fn new(seed: u64) -> Self {
        Self {
            order: PodOrder::Leave,
            basis: OrderBasis::default(),
            next: Next::Order,
            due: None,
            has_pass: false,
            backoff: Backoff::new(RETRY_DELAYS[0], RETRY_DELAYS[1], seed),
            version: 0,
            boot_id: None,
            ready: None,
            replicas: BTreeSet::new(),
            awaits_first_step: false,
            is_patched: false,
            refusal: None,
        }
    }

    /// Orders the passes that are due, the lowest first. All repeats rank alike, so that the retries of refused pods
    /// starve none. In a large outage, delays end while replicas still get traffic, and those keep their precedence.
    fn rank(&self) -> (Next, PodOrder) {
        let order = if self.awaits_first_step {
            PodOrder::MarkReplicas
        } else {
            self.order
        };
        (self.next.min(Next::Retry), order)
    }

    /// Schedules the next pass. `peers` is the number of nodes that wait for the same kind of pass.
    fn schedule(&mut self, now: Moment, next: Next, is_watched: bool, peers: usize) {
        let stretch = (peers as f64 / REPEATED_NODES as f64).max(1.0);
        let delay = match next {
            Next::Retry if is_watched => self.backoff.next(None).min(REPEAT_SOON.mul_f64(stretch)),
            Next::Conflict | Next::Order | Next::Retry => self.backoff.next(None),
            Next::Watch => REPEAT_SOON.mul_f64(stretch),
            Next::Permission | Next::Resync => REPEAT_LATER.mul_f64(stretch),
        };
        // A slow patch that has ended meanwhile has set an earlier time.
        self.due.get_or_insert(now + delay);
        (self.next, self.has_pass) = (next, false);
    }
}

#[cfg(test)]
mod tests;
