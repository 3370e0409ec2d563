//! Invariants about pools and proof of power-off. `marks::Delayed` checks every node mark delay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_judge::Verdict;
use swimlet_protocol::Moment;

use super::marks::last_healthy;
use super::mesh::is_disturbance;
use super::{Checker, Facts, Name, Reporter, SETTING_SEEN_WITHIN};
use crate::record::{FaultId, NodeId, Record, What};
use crate::settings::Settings;
use crate::truth::held_throughout;
use swimlet_scenario::Fault;

/// No kubelet counts as silent sooner after its failure: two missed renewals take 11 to 21 s.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// The fencer reads a machine every 5 s, and the leader then reads the Lease and writes.
const PROOF_ACTS_WITHIN: Duration = Duration::from_secs(8);

/// Checks [`Name::Obedient`] for observe mode and for the pools' limits.
pub(super) struct Pools {
    settings: Settings,
    marks: BTreeMap<NodeId, Mark>,
}

struct Mark {
    at: Moment,
    /// Whether it came before the kubelet could count as silent.
    is_early: bool,
    pods_only: bool,
}

impl Pools {
    pub(super) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            marks: BTreeMap::new(),
        }
    }

    fn check_limits(&self, facts: &dyn Facts, node: NodeId, reporter: &mut Reporter<'_>) {
        let (settings, now) = (&self.settings, facts.now());
        let from = now.before(SETTING_SEEN_WITHIN);
        for (index, pool) in settings.pools(node, now) {
            let is_member = |node| {
                settings.samples(from, now).all(|at| {
                    !settings.is_observed(node, at)
                        && settings.pools(node, at).any(|(other, _)| other == index)
                })
            };
            let counts = |(other, mark): &(&NodeId, &Mark)| {
                // A live kubelet restores its pods, and no record shows that.
                let has_lasted = !mark.pods_only
                    || held_throughout(facts.history(**other), mark.at, now, |truth| !truth.power);
                // A silent kubelet's mark may be decided after this one, and written before it.
                is_member(**other) && has_lasted && (mark.is_early || mark.at < from)
            };
            let others = self.marks.iter().filter(counts).count();
            if let Some(limit) = pool.max_marked
                && is_member(node)
                && others >= limit as usize
            {
                let text = format!(
                    "node {} was marked before its kubelet was silent, although its pool has a \
                     limit of {limit} and {others} marked nodes",
                    node.0
                );
                reporter.add(Name::Obedient, text);
            }
        }
    }
}

impl Checker for Pools {
    fn record(&mut self, facts: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        let at = record.at;
        match record.what {
            What::Written { node, .. } | What::PodsMarked { node, .. } => {
                let is_observed = (self.settings.samples(at.before(SETTING_SEEN_WITHIN), at))
                    .all(|sample| self.settings.is_observed(node, sample));
                if is_observed {
                    reporter.add(
                        Name::Obedient,
                        format!("node {} was marked in observe mode", node.0),
                    );
                }
                let is_early = last_healthy(facts, node, at)
                    .is_some_and(|until| at.since(until) < SILENT_AFTER);
                self.marks.remove(&node);
                if is_early {
                    self.check_limits(facts, node, reporter);
                }
                let pods_only = matches!(record.what, What::PodsMarked { .. });
                self.marks.insert(
                    node,
                    Mark {
                        at,
                        is_early,
                        pods_only,
                    },
                );
            }
            What::TakenBack { node, .. } | What::InTree { node } | What::Removed { node } => {
                self.marks.remove(&node);
            }
            // Only the leader that marked the pods knows of it.
            What::Leads { .. } => self.marks.retain(|_, mark| !mark.pods_only),
            _ => {}
        }
    }
}

/// Checks [`Name::NotLater`] for a machine that is off and has a fencer. While nothing else goes
/// wrong, its Node follows its pods without the delay.
pub(super) struct ProofEndsDelay {
    settings: Settings,
    faults: BTreeSet<FaultId>,
    /// The nodes whose latest verdict is `Unreachable`. The fencer reads no others.
    unreachable: BTreeSet<NodeId>,
    pods_marked: BTreeMap<NodeId, Moment>,
}

impl ProofEndsDelay {
    pub(super) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            faults: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            pods_marked: BTreeMap::new(),
        }
    }
}

impl Checker for ProofEndsDelay {
    fn record(&mut self, facts: &dyn Facts, record: &Record, _: &mut Reporter<'_>) {
        if is_disturbance(record) || matches!(record.what, What::Follows { .. }) {
            self.pods_marked.clear();
        }
        match &record.what {
            What::FaultBegan { id, fault, .. } if !matches!(fault, Fault::Crash { .. }) => {
                self.faults.insert(*id);
            }
            What::FaultEnded { id } => {
                self.faults.remove(id);
            }
            What::Decided { node, decision, .. } if decision.verdict == Verdict::Unreachable => {
                self.unreachable.insert(*node);
            }
            What::Decided { node, .. } => {
                self.unreachable.remove(node);
                self.pods_marked.remove(node);
            }
            What::PodsMarked { node, .. } => {
                let is_off = facts.truth(*node).is_some_and(|truth| !truth.power);
                if is_off && self.faults.is_empty() && self.unreachable.contains(node) {
                    self.pods_marked.entry(*node).or_insert(record.at);
                }
            }
            _ => {}
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let now = facts.now();
        self.pods_marked.retain(|node, at| {
            let Some(latency) = self.settings.fencer_latency(*node, *at) else {
                return false;
            };
            if facts.node(*node).is_unknown || self.settings.changes(*at, now).next().is_some() {
                return false;
            }
            let waited = now.since(*at);
            let is_late = waited > latency + PROOF_ACTS_WITHIN;
            if is_late {
                let text = format!(
                    "node {} is off and has a fencer, but is not marked {waited:?} after its pods",
                    node.0
                );
                reporter.add(Name::NotLater, text);
            }
            !is_late
        });
    }
}
