//! Invariants about the marks on Nodes and their pods.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_judge::ReadyStatus;
use swimlet_protocol::Moment;

use super::{
    Checker, Facts, HOLD_SEEN_WITHIN, INNOCENT_FOR, Name, PAUSE_SEEN_WITHIN, Reporter,
    SETTING_SEEN_WITHIN, is_node_healthy,
};
use crate::record::{FaultId, MemberId, NodeId, PodWrite, Reach, Record, What};
use crate::settings::Settings;
use crate::truth::last_held;
use swimlet_scenario::{Fault, Span};

pub(super) struct Fresh;

impl Checker for Fresh {
    fn record(&mut self, _: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        if let What::Written {
            node,
            evidence_began,
            kubelet_wrote: Some(kubelet_wrote),
            ..
        }
        | What::PodsMarked {
            node,
            evidence_began,
            kubelet_wrote: Some(kubelet_wrote),
            ..
        } = record.what
            && evidence_began <= kubelet_wrote
        {
            let text = format!(
                "node {} was marked on evidence that began {:?} before its last status update",
                node.0,
                kubelet_wrote.since(evidence_began)
            );
            reporter.add(Name::Fresh, text);
        }
    }
}

/// With packet loss, the last probes before a failure may go unanswered too.
pub(super) const LOST_PROBES: Duration = Duration::from_secs(3);
/// The least delay that the manual promises for a node with a database pod.
const DATABASE_WAIT: Duration = Duration::from_secs(40);

/// When the node had last been healthy and fully connected for a while, up to `until`.
pub(super) fn last_healthy(facts: &dyn Facts, node: NodeId, until: Moment) -> Option<Moment> {
    last_held(facts.history(node), until, INNOCENT_FOR, |truth| {
        is_node_healthy(truth)
            && truth.agent
            && !truth.agent_frozen
            && truth.mesh.min(truth.kubelet_port) == Reach::All
    })
}

/// Checks [`Name::Delayed`].
pub(super) struct Delayed {
    settings: Settings,
    /// When each active fault began that rejects tokens, and its nodes. The ground truth does not show
    /// that those nodes have lost their proof of life.
    rejected: BTreeMap<FaultId, (Moment, Vec<NodeId>)>,
    /// The Nodes that announced a shutdown at the latest check. A mark replaces the announcement.
    shutting_down: BTreeSet<NodeId>,
    /// When each Node was last Unknown, among those that a kubelet has reverted or replaced.
    unknown_until: BTreeMap<NodeId, Moment>,
    pod_changes_checked: usize,
}

impl Delayed {
    pub(super) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            rejected: BTreeMap::new(),
            shutting_down: BTreeSet::new(),
            unknown_until: BTreeMap::new(),
            pod_changes_checked: 0,
        }
    }

    /// The shortest delay under which a mark at `at` may have been decided.
    fn delay(&self, facts: &dyn Facts, node: NodeId, at: Moment) -> Duration {
        let default = facts.topology().node_mark_delay;
        let samples = self.settings.samples(at.before(SETTING_SEEN_WITHIN), at);
        let delays = samples.map(|at| mark_delay(&self.settings, node, at, default));
        delays.min().unwrap_or_default()
    }

    /// Checks a mark of the second step.
    fn check(
        &self,
        facts: &dyn Facts,
        node: NodeId,
        at: Moment,
        what: &str,
        reporter: &mut Reporter<'_>,
    ) {
        let rejected = self.rejected.values().filter(|(_, it)| it.contains(&node));
        let until = rejected.map(|(at, _)| *at).min().unwrap_or(at);
        let Some(failed_at) = last_healthy(facts, node, until) else {
            return;
        };
        // A reading from an earlier outage proves nothing about this one.
        let is_proven_off = facts.proven_off_at(node).is_some_and(|at| at >= failed_at);
        let (failed_for, delay) = (at.since(failed_at), self.delay(facts, node, at));
        if failed_for + LOST_PROBES < delay && !is_proven_off && !self.shutting_down.contains(&node)
        {
            let text = format!(
                "{what} {} was marked {failed_for:?} after the failure, with a delay of {delay:?}",
                node.0
            );
            reporter.add(Name::Delayed, text);
        }
    }
}

/// The node mark delay of a node's pool, or the wait for its database pod.
pub(super) fn mark_delay(settings: &Settings, node: NodeId, at: Moment, default: Span) -> Duration {
    let wait = DATABASE_WAIT * u32::from(settings.has_database(node, at));
    settings.delay(node, at, default).max(wait)
}

impl Checker for Delayed {
    fn record(&mut self, facts: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        let node = match &record.what {
            What::FaultBegan {
                id,
                fault: Fault::TokenRejected { .. },
                nodes,
            } => {
                self.rejected.insert(*id, (record.at, nodes.clone()));
                return;
            }
            What::FaultEnded { id } => return drop(self.rejected.remove(id)),
            What::TakenBack { node, .. } | What::Removed { node } => {
                self.unknown_until.insert(*node, record.at);
                return;
            }
            What::Written { node, .. } => *node,
            _ => return,
        };
        self.check(facts, node, record.at, "node", reporter);
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let changes = &facts.pod_changes()[self.pod_changes_checked..];
        self.pod_changes_checked += changes.len();
        for change in changes.iter().filter(|it| it.write == PodWrite::Mark) {
            // No precondition can cover a revert of the Node that follows the pod controller's read.
            let was_unknown = (self.unknown_until.get(&change.node))
                .is_some_and(|until| change.at.since(*until) <= SETTING_SEEN_WITHIN);
            if !change.is_replica && change.node_status != ReadyStatus::Unknown && !was_unknown {
                self.check(
                    facts,
                    change.node,
                    change.at,
                    "a pod with state of node",
                    reporter,
                );
            }
        }
        let nodes = (0..facts.nodes()).map(NodeId);
        self.shutting_down = nodes.filter(|it| facts.announces_shutdown(*it)).collect();
    }
}

/// Checks [`Name::Once`]. For each node it tracks which aggregator set the current mark, and when
/// the evidence of the last mark began.
#[derive(Default)]
pub(super) struct Once {
    marked_by: BTreeMap<NodeId, MemberId>,
    evidence: BTreeMap<NodeId, Moment>,
}

impl Checker for Once {
    fn record(&mut self, _: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        match record.what {
            What::Written {
                by,
                node,
                evidence_began,
                ..
            } => {
                if let Some(before) = self.marked_by.insert(node, by) {
                    let text = format!(
                        "node {} was marked by member {} while still marked by member {}",
                        node.0, by.0, before.0
                    );
                    reporter.add(Name::Once, text);
                }
                if self.evidence.insert(node, evidence_began) == Some(evidence_began) {
                    let text = format!("node {} was marked twice on the same evidence", node.0);
                    reporter.add(Name::Once, text);
                }
            }
            What::TakenBack { node, .. } | What::Removed { node } | What::Added { node } => {
                self.marked_by.remove(&node);
            }
            _ => {}
        }
    }
}

/// Checks [`Name::Obedient`]. It tracks the start of each active pause and hold.
#[derive(Default)]
pub(super) struct Obedient {
    pauses: BTreeMap<FaultId, Moment>,
    holds: BTreeMap<FaultId, (Moment, BTreeSet<NodeId>)>,
    pod_changes_checked: usize,
}

impl Checker for Obedient {
    fn record(&mut self, facts: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        self.check_pods_until(facts, record.at, reporter);
        match &record.what {
            What::FaultBegan { id, fault, nodes } => match fault {
                Fault::Pause => {
                    self.pauses.insert(*id, record.at);
                }
                Fault::Hold { .. } => {
                    let nodes = nodes.iter().copied().collect();
                    self.holds.insert(*id, (record.at, nodes));
                }
                _ => {}
            },
            What::FaultEnded { id } => {
                self.pauses.remove(id);
                self.holds.remove(id);
            }
            // A recreated Node does not have the annotation.
            What::Removed { node } => {
                for (_, nodes) in self.holds.values_mut() {
                    nodes.remove(node);
                }
            }
            What::Written { node, .. } | What::PodsMarked { node, .. } => {
                self.check(record.at, *node, "node", reporter);
            }
            _ => {}
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        self.check_pods_until(facts, facts.now(), reporter);
    }
}

impl Obedient {
    fn check_pods_until(&mut self, facts: &dyn Facts, until: Moment, reporter: &mut Reporter<'_>) {
        while let Some(change) = facts.pod_changes().get(self.pod_changes_checked)
            && change.at <= until
        {
            self.pod_changes_checked += 1;
            if matches!(
                change.write,
                PodWrite::Mark | PodWrite::Restore | PodWrite::Correct
            ) {
                self.check(change.at, change.node, "a pod of node", reporter);
            }
        }
    }

    fn check(&self, at: Moment, node: NodeId, what: &str, reporter: &mut Reporter<'_>) {
        let is_paused = |since: &Moment| at.since(*since) > PAUSE_SEEN_WITHIN;
        if self.pauses.values().any(is_paused) {
            let text = format!("{what} {} was changed during a pause", node.0);
            reporter.add(Name::Obedient, text);
        }
        let is_on_hold = |(since, nodes): &(Moment, BTreeSet<NodeId>)| {
            at.since(*since) > HOLD_SEEN_WITHIN && nodes.contains(&node)
        };
        if self.holds.values().any(is_on_hold) {
            let text = format!("{what} {} was changed while it was on hold", node.0);
            reporter.add(Name::Obedient, text);
        }
    }
}
