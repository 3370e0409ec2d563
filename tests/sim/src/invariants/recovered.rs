//! The invariant that the election and the judge recover after faults.

use std::collections::BTreeSet;

use swimlet_judge::Verdict;
use swimlet_protocol::Moment;

use super::mesh::is_disturbance;
use super::{Checker, Facts, Name, RECOVERED_WITHIN, Reporter, is_host_healthy, is_node_healthy};
use crate::record::{FaultId, MemberId, NodeId, Reach, Record, What};
use swimlet_scenario::Fault;

/// Checks [`Name::Recovered`], once per quiet period. Nodes that are still down do not prevent the
/// check.
#[derive(Default)]
pub(super) struct Recovered {
    quiet_since: Moment,
    active: BTreeSet<FaultId>,
    checked: bool,
}

impl Checker for Recovered {
    fn record(&mut self, _: &dyn Facts, record: &Record, _: &mut Reporter<'_>) {
        match &record.what {
            What::FaultBegan { id, fault, .. } if !is_covered_by_node_truth(fault) => {
                self.active.insert(*id);
            }
            What::FaultEnded { id } => {
                self.active.remove(id);
            }
            _ => {}
        }
        if is_disturbance(record) {
            self.quiet_since = record.at;
            self.checked = false;
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let quiet = facts.now().since(self.quiet_since);
        let is_disturbed = !self.active.is_empty() || facts.loss() > super::mesh::LOSS_MAX;
        if self.checked || quiet < RECOVERED_WITHIN || is_disturbed {
            return;
        }
        self.checked = true;
        if !(0..facts.members())
            .map(MemberId)
            .any(|member| can_lead(facts, member))
        {
            return;
        }
        if !facts.is_led() {
            let text = format!("no aggregator leads after {quiet:?} without a disturbance");
            reporter.add(Name::Recovered, text);
            return;
        }
        for node in (0..facts.nodes()).map(NodeId) {
            let verdict = facts.stands(node).map(|(verdict, _)| verdict);
            if is_alive(facts, node) && verdict != Some(Verdict::Alive) {
                let verdict = verdict.map_or_else(|| "unknown".to_owned(), |it| it.to_string());
                let text = format!(
                    "after {quiet:?} without a disturbance, the leader's verdict for healthy \
                     node {} is {verdict}",
                    node.0
                );
                reporter.add(Name::Recovered, text);
            }
        }
    }
}

/// Whether a fault affects only its nodes, in ways that their ground truth shows. Only its start
/// and end are disturbances, so the other nodes must recover while it lasts.
const fn is_covered_by_node_truth(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Crash { .. }
            | Fault::Kubelet { .. }
            | Fault::Join { .. }
            | Fault::Remove { .. }
            | Fault::ClockStep { .. }
            | Fault::Hold { .. }
    )
}

fn can_lead(facts: &dyn Facts, member: MemberId) -> bool {
    facts.is_aggregator(member)
        && facts
            .runs_on(member)
            .and_then(|node| facts.truth(node))
            .is_some_and(|truth| is_host_healthy(&truth) && truth.api)
}

/// Whether a node is healthy, and its agent runs and reaches all others.
fn is_alive(facts: &dyn Facts, node: NodeId) -> bool {
    facts.truth(node).is_some_and(|truth| {
        is_node_healthy(&truth) && truth.agent && !truth.agent_frozen && truth.mesh == Reach::All
    })
}
