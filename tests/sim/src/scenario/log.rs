//! What a run collects for its expectations and its summary.

use std::collections::BTreeMap;

use swimlet_checker::Tally;
use swimlet_judge::{Notice, Verdict};
use swimlet_protocol::{Moment, NodeName};

use super::outcome::{Summary, WriteSeen};
use super::replicas::{Absences, since};
use super::{Of, Scenario};
use crate::record::{MemberId, NodeId};
use crate::world::World;

/// Everything about a run that expectations are checked against.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The occurrences of each fault, by its index in the scenario.
    pub(super) hits: BTreeMap<usize, Vec<Hit>>,
    /// Each `Ready=Unknown` mark by swimlet, with the aggregator that wrote it.
    pub(super) marks: Vec<(Moment, NodeId, Verdict, MemberId)>,
    pub(super) pod_marks: Vec<(Moment, NodeId)>,
    pub(super) absences: Absences,
    /// Each `Ready=Unknown` mark by the in-tree controller.
    pub(super) in_tree: Vec<(Moment, NodeId)>,
    pub(super) notices: Vec<(Moment, Notice)>,
    pub(super) decisions: Vec<(Moment, NodeId, Verdict)>,
    /// The hosts of members that detected a process pause.
    pub(super) suspended: Vec<NodeId>,
    /// How many of swimlet's marks a kubelet reverted.
    pub(super) reverted: u32,
    /// How often an aggregator became the leader after the start.
    pub(super) leaders: u32,
    /// How often a healthy member declared another healthy member Down.
    pub(super) false_downs: u64,
    /// The failures of expectations that are checked at a fixed time, by their index.
    pub(super) snapshot_failures: BTreeMap<usize, Vec<String>>,
}

/// One occurrence of a fault.
#[derive(Debug)]
pub(super) struct Hit {
    pub(super) at: Moment,
    pub(super) ended_at: Option<Moment>,
    pub(super) nodes: Vec<NodeId>,
}

impl Log {
    /// Every occurrence of the selected faults.
    pub(super) fn hits<'a>(
        &'a self,
        scenario: &'a Scenario,
        of: &'a Of,
    ) -> impl Iterator<Item = &'a Hit> {
        let is_selected = move |index: &usize| match of {
            Of::Every => true,
            Of::Fault(name) => scenario.faults[*index].name.as_ref() == Some(name),
            Of::Nodes(_) => false,
        };
        self.hits
            .iter()
            .filter(move |(index, _)| is_selected(index))
            .flat_map(|(_, hits)| hits)
    }

    /// The nodes that an expectation is about.
    pub(super) fn nodes(&self, scenario: &Scenario, of: &Of) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = match of {
            Of::Nodes(nodes) => nodes.clone(),
            of => self
                .hits(scenario, of)
                .flat_map(|hit| hit.nodes.iter().copied())
                .collect(),
        };
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    pub(super) fn summary(&self, world: &World, rules: Tally) -> Summary {
        let mut notices = BTreeMap::new();
        for (_, notice) in &self.notices {
            *notices.entry(kind(notice)).or_default() += 1;
        }
        let seen = |(at, node, verdict, by): &(Moment, NodeId, Verdict, MemberId)| WriteSeen {
            at: since(world.began(), *at),
            node: *node,
            verdict: verdict.to_string(),
            by: *by,
        };
        Summary {
            replicas: self.absences.all().to_vec(),
            writes: self.marks.iter().map(seen).collect(),
            taken_back: self.reverted,
            in_tree: u32::try_from(self.in_tree.len()).unwrap_or(u32::MAX),
            false_downs: self.false_downs,
            leaders: self.leaders,
            notices,
            rules,
            counters: world.counters(),
        }
    }
}

/// A notice's kind, without its node.
fn kind(notice: &Notice) -> String {
    let text = format!("{notice:?}");
    let end = text.find(" {").unwrap_or(text.len());
    match notice {
        Notice::BrakeOn { breaker } => format!("BrakeOn {}", breaker.as_str()),
        Notice::BrakeOff { breaker } => format!("BrakeOff {}", breaker.as_str()),
        Notice::Withheld { rule, .. } => format!("Withheld {rule}"),
        _ => text[..end].to_owned(),
    }
}

/// The node that a notice names, if any.
pub(super) const fn subject(notice: &Notice) -> Option<&NodeName> {
    match notice {
        Notice::AgentMissing { node }
        | Notice::MeshCutOff { node }
        | Notice::Unverifiable { node, .. }
        | Notice::Withheld { node, .. }
        | Notice::NodeDeleted { node }
        | Notice::TakenBack { node } => Some(node),
        _ => None,
    }
}
