//! The ground truth about each node, whatever the members believe.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::Moment;

use crate::record::{NodeId, Truth};

/// Each node's history of ground truth, and when it last answered. Both are indexed by node.
#[derive(Default)]
pub(crate) struct GroundTruth {
    histories: Vec<Vec<(Moment, Truth)>>,
    answered: Vec<Option<Moment>>,
    /// The latest reading of a machine as off whose report has reached an aggregator.
    proven_off: BTreeMap<NodeId, Moment>,
}

impl GroundTruth {
    pub(crate) fn add_node(&mut self) {
        self.histories.push(Vec::new());
        self.answered.push(None);
    }

    /// Appends to a node's history if the truth has changed. One moment has at most one entry.
    pub(crate) fn update(&mut self, now: Moment, node: NodeId, truth: Truth) {
        let history = &mut self.histories[node.0 as usize];
        if history.last().is_none_or(|(_, last)| *last != truth) {
            history.pop_if(|(at, _)| *at == now);
            history.push((now, truth));
        }
    }

    pub(crate) fn history(&self, node: NodeId) -> &[(Moment, Truth)] {
        self.histories.get(node.0 as usize).map_or(&[], |it| it)
    }

    pub(crate) fn note_answer(&mut self, now: Moment, node: NodeId) {
        self.answered[node.0 as usize] = Some(now);
    }

    pub(crate) fn note_proof(&mut self, node: NodeId, read_at: Moment) {
        let latest = self.proven_off.entry(node).or_insert(read_at);
        *latest = read_at.max(*latest);
    }

    pub(crate) fn proven_off_at(&self, node: NodeId) -> Option<Moment> {
        self.proven_off.get(&node).copied()
    }

    pub(crate) fn last_answer(&self, node: NodeId) -> Option<Moment> {
        *self.answered.get(node.0 as usize)?
    }
}

/// Whether `holds` was true of a node from `from` to `to`. False if the history begins later.
pub(crate) fn held_throughout(
    history: &[(Moment, Truth)],
    from: Moment,
    to: Moment,
    holds: impl Fn(&Truth) -> bool,
) -> bool {
    let begins = history.partition_point(|(at, _)| *at <= from);
    let Some(first) = begins.checked_sub(1) else {
        return false;
    };
    history[first..]
        .iter()
        .take_while(|(at, _)| *at <= to)
        .all(|(_, truth)| holds(truth))
}

/// Whether the host has power, and is neither frozen nor stalled.
pub(crate) const fn runs(truth: &Truth) -> bool {
    truth.power && !truth.frozen && !truth.sick
}

/// The end of the last stretch of at least `lasting` before `at` in which `holds` was true of a
/// node: `at` itself if it is true then, `None` if there was none.
pub(crate) fn last_held(
    history: &[(Moment, Truth)],
    at: Moment,
    lasting: Duration,
    holds: impl Fn(&Truth) -> bool,
) -> Option<Moment> {
    let mut until = at;
    // The end of the current stretch.
    let mut end = None;
    for (since, truth) in history.iter().rev().filter(|(since, _)| *since <= at) {
        if holds(truth) {
            let end = *end.get_or_insert(until);
            if end.since(*since) >= lasting {
                return Some(end);
            }
        } else {
            end = None;
        }
        until = *since;
    }
    None
}
