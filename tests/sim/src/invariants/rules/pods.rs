//! Checks the pod controller against the ground truth and the exemptions of `swimlet-checker`.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_checker::{Checker, Cluster, GRACE, Held};
use swimlet_protocol::Moment;

use crate::api::MONITOR_PERIOD;
use crate::invariants::{Facts, Name, Reporter, does_kubelet_work};
use crate::record::{NodeId, PodChange, PodWrite, Truth};
use crate::truth::{held_throughout, runs};
use swimlet_scenario::Topology;

/// The longest time in which no pod at all is marked while some are due: a back-off of 45 s, and a
/// pass of slow calls. In a mass failure, a node's pods also wait for those of the others.
const PROGRESS_WITHIN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Pods {
    checked: usize,
    nodes: Vec<History>,
    /// When its kubelet last reverted each pod.
    reverted_at: BTreeMap<(NodeId, usize), Moment>,
}

#[derive(Clone, Copy, Default)]
struct History {
    /// Whether a mark would have been wrong at the previous observation.
    was_live: bool,
    /// Whether its kubelet has worked while it had Ready pods under swimlet's mark. They then count as
    /// a new failure, which the judge must first find.
    has_returned: bool,
    /// Since when its pods have been due, and no pod of any node was marked.
    due_since: Option<Moment>,
    /// When its kubelet last worked, or swimlet last could not write.
    excused_at: Moment,
}

impl Pods {
    /// Checks the interval that `checker` has just observed.
    pub(super) fn observe(
        &mut self,
        facts: &dyn Facts,
        checker: &mut Checker,
        cluster: &Cluster,
        found: &mut Reporter<'_>,
    ) {
        let now = facts.now();
        let changes = &facts.pod_changes()[self.checked..];
        self.checked += changes.len();
        self.nodes.resize(cluster.nodes.len(), History::default());
        for change in changes {
            self.check_change(facts, checker, change, found);
        }
        let has_progress = changes.iter().any(|it| it.write == PodWrite::Mark);
        let topology = facts.topology();
        let has_default_leases = topology.lease == Topology::default().lease
            && topology.in_tree_grace.duration() == GRACE;
        for (index, (node, history)) in cluster.nodes.iter().zip(&mut self.nodes).enumerate() {
            let is_pending = facts.has_pending_pods(NodeId(index as u32));
            let has_failed = node.can_renew == Held::Never;
            history.was_live = checker.would_be_wrong(index);
            history.has_returned = is_pending && (history.has_returned || !has_failed);
            checker.set_pods_reverted(index, history.has_returned);
            let (admitted_after, is_denied) = facts.pod_admission(NodeId(index as u32));
            let may_write = !cluster.paused && !node.on_hold && cluster.can_write && !is_denied;
            let is_due = has_failed && may_write;
            // `Name::PodsFirst` checks when a Node may be marked before pods that a webhook holds.
            if !is_due || !admitted_after.is_zero() {
                history.excused_at = now;
            }
            let failed_for = now.since(history.excused_at);
            if has_default_leases && is_pending && failed_for > GRACE + MONITOR_PERIOD {
                history.excused_at = now;
                let text = format!(
                    "node {index} is marked and has Ready pods {failed_for:?} after its kubelet \
                     failed, when Kubernetes alone would have marked them"
                );
                found.add(Name::NotLater, text);
            }
            if !is_due || !is_pending || history.has_returned || has_progress {
                history.due_since = None;
            } else if now.since(*history.due_since.get_or_insert(now)) > PROGRESS_WITHIN {
                history.due_since = None;
                let text = format!(
                    "node {index} is marked and has Ready pods, and no pod was marked for {PROGRESS_WITHIN:?}"
                );
                found.add(Name::NotLater, text);
            }
        }
    }

    fn check_change(
        &mut self,
        facts: &dyn Facts,
        checker: &Checker,
        change: &PodChange,
        found: &mut Reporter<'_>,
    ) {
        let (node, index) = (change.node, change.node.0 as usize);
        let reverted_at = self.reverted_at.remove(&(node, change.pod));
        let has_worked_since = |since| {
            let works = |truth: &Truth| runs(truth) && does_kubelet_work(truth);
            held_throughout(facts.history(node), since, change.at, works)
                && !facts.loses_api_packets(node)
        };
        let flaw = match change.write {
            PodWrite::Revert => {
                self.reverted_at.insert((node, change.pod), change.at);
                return;
            }
            PodWrite::Mark if self.nodes[index].was_live && checker.would_be_wrong(index) => {
                "could renew a Lease"
            }
            PodWrite::Mark
                if reverted_at.is_some_and(has_worked_since) && !checker.looks_dead(index) =>
            {
                "had reverted the pod's mark, and has worked since"
            }
            _ => return,
        };
        let text = format!("a pod of node {index} was marked, although its kubelet {flaw}");
        found.add(Name::NotWrong, text);
    }
}
