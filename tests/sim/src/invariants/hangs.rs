//! The invariants about the early mark of a hung host's replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_checker::HUNG_FOR;
use swimlet_protocol::Moment;
use swimlet_scenario::KubeletState;

use super::{Checker, Facts, Name, Reporter, is_host_healthy};
use crate::record::{MemberId, NodeId, PodWrite, Reach, Record, Truth, What};
use crate::truth::{held_throughout, last_held, runs};

/// The time in which a leader learns that an agent answers again, or that a kubelet has stopped.
const SEEN_WITHIN: Duration = Duration::from_secs(4);
/// The leader counts five minutes from its decision, and the writer's reads follow that.
const MARK_COUNTS_FOR: Duration = Duration::from_secs(290);
/// By then the leader has verified a hung host, even if all its observers hang too.
const HANG_FOUND_WITHIN: Duration = Duration::from_secs(30);

/// Checks [`Name::Capped`], and that only its kubelet brings back the replicas of a hung host.
#[derive(Default)]
pub(super) struct Hangs {
    /// When each aggregator last marked each node since its election.
    marks: BTreeMap<MemberId, BTreeMap<NodeId, Moment>>,
    elected_at: Moment,
    /// The latest such mark of each node, by any aggregator.
    marked_at: BTreeMap<NodeId, Moment>,
    checked: usize,
}

impl Hangs {
    fn check_cap(&mut self, facts: &dyn Facts, by: MemberId, node: NodeId) -> Option<String> {
        let (now, marks) = (facts.now(), self.marks.entry(by).or_default());
        marks.retain(|_, at| now.since(*at) < MARK_COUNTS_FOR);
        // An earlier mark stays, and may be repeated.
        if marks.insert(node, now).is_some() {
            return None;
        }
        let since = now.before(HANG_FOUND_WITHIN);
        let hangs = |other: &NodeId| {
            self.elected_at <= since && held_throughout(facts.history(*other), since, now, is_plain)
        };
        let hanging = (0..facts.nodes()).map(NodeId).filter(hangs);
        let counted = BTreeSet::from_iter(hanging.chain(marks.keys().copied())).len();
        let (node, cap) = (node.0, 1.max(facts.nodes() as usize / 10));
        (counted > cap).then(|| {
            format!("node {node} was marked as hung, although {counted} exceed the cap of {cap}")
        })
    }
}

impl Checker for Hangs {
    fn record(&mut self, facts: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        match record.what {
            What::Leads { member } => {
                self.marks.remove(&member);
                self.elected_at = record.at;
            }
            What::PodsMarked {
                by,
                node,
                is_for_hang: true,
                ..
            } => {
                self.marked_at.insert(node, record.at);
                if let Some(text) = self.check_cap(facts, by, node) {
                    reporter.add(Name::Capped, text);
                }
            }
            _ => {}
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let changes = &facts.pod_changes()[self.checked..];
        self.checked += changes.len();
        for change in changes.iter().filter(|it| it.write == PodWrite::Restore) {
            let (history, node) = (facts.history(change.node), change.node.0);
            let has_hung_since = |at: &Moment| {
                held_throughout(history, at.before(SEEN_WITHIN), change.at, kubelet_hangs)
            };
            if self.marked_at.get(&change.node).is_some_and(has_hung_since) {
                let text = format!("a pod of node {node} was restored, although its kubelet hangs");
                reporter.add(Name::NotWrong, text);
            }
        }
    }
}

/// Whether neither the kubelet nor the agent could answer every peer for [`HUNG_FOR`], until just before `at`.
pub(super) fn has_hung(facts: &dyn Facts, node: NodeId, at: Moment) -> bool {
    let hangs = |it: &Truth| {
        let agent_answers = it.agent && !it.agent_frozen && !it.impaired && it.mesh == Reach::All;
        !runs(it) || (kubelet_hangs(it) && !agent_answers)
    };
    let until = last_held(facts.history(node), at, HUNG_FOR, hangs);
    until.is_some_and(|until| at.since(until) <= SEEN_WITHIN)
}

fn kubelet_hangs(truth: &Truth) -> bool {
    truth.kubelet == KubeletState::Hung || truth.kubelet_frozen
}

/// Whether the host hangs, and no other fault can hide that.
fn is_plain(truth: &Truth) -> bool {
    is_host_healthy(truth)
        && (truth.kubelet, truth.kubelet_port) == (KubeletState::Hung, Reach::All)
        && truth.agent
        && truth.agent_frozen
}
