//! A bounded history of decisions, for `explain`.

use std::collections::{BTreeMap, VecDeque};

use swimlet_judge::{Decision, NodeRef, Rule, Verdict, WriteOutcome};
use swimlet_protocol::{Moment, NodeName};

/// Enough for five failures of one node, each with its suppression or recovery.
const PER_NODE_MAX: usize = 16;
/// Enough for a third of 5,000 nodes to fail and recover twice. An entry takes about 500 bytes.
const TOTAL_MAX: usize = 8_192;

/// One decision, and the outcome of its write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) at: Moment,
    /// When the evidence began.
    pub(super) began: Moment,
    pub(super) decision_id: u64,
    pub(super) verdict: Verdict,
    pub(super) rule: Rule,
    pub(super) summary: String,
    pub(super) outcome: Option<WriteOutcome>,
}

/// This aggregator's latest decisions. At a limit, the oldest entry is evicted.
#[derive(Debug, Default)]
pub(super) struct History {
    by_node: BTreeMap<NodeName, VecDeque<(u64, Entry)>>,
    /// The node of each entry by sequence number, to find the oldest.
    order: BTreeMap<u64, NodeName>,
    next: u64,
}

impl History {
    /// Records a decision. `Alive` is recorded only after another verdict.
    pub(super) fn record_decision(&mut self, now: Moment, decision: &Decision) {
        let name = &decision.node.name;
        let before = self
            .by_node
            .get(name)
            .and_then(|entries| entries.back())
            .map(|(_, entry)| entry.verdict);
        if decision.verdict == Verdict::Alive && before.is_none_or(|v| v == Verdict::Alive) {
            return;
        }
        let entry = Entry {
            at: now,
            began: decision.evidence.began,
            decision_id: decision.decision_id,
            verdict: decision.verdict,
            rule: decision.rule,
            summary: decision.summary(),
            outcome: None,
        };
        let entries = self.by_node.entry(name.clone()).or_default();
        entries.push_back((self.next, entry));
        self.order.insert(self.next, name.clone());
        self.next += 1;
        if entries.len() > PER_NODE_MAX
            && let Some((number, _)) = entries.pop_front()
        {
            self.order.remove(&number);
        }
        if self.order.len() > TOTAL_MAX {
            self.drop_oldest();
        }
    }

    /// Records the outcome of a write. Returns its decision, unless that was evicted.
    pub(super) fn record_outcome(
        &mut self,
        node: &NodeRef,
        decision_id: u64,
        outcome: WriteOutcome,
    ) -> Option<&Entry> {
        let entries = self.by_node.get_mut(&node.name).into_iter().flatten();
        let decision = entries
            .rev()
            .map(|(_, entry)| entry)
            .find(|entry| entry.decision_id == decision_id && entry.verdict.reason().is_some())?;
        decision.outcome = Some(outcome);
        Some(decision)
    }

    /// Returns a node's decisions, oldest first.
    pub(super) fn of(&self, name: &NodeName) -> impl Iterator<Item = &Entry> {
        let entries = self.by_node.get(name).into_iter().flatten();
        entries.map(|(_, entry)| entry)
    }

    fn drop_oldest(&mut self) {
        let Some((number, name)) = self.order.pop_first() else {
            return;
        };
        if let Some(entries) = self.by_node.get_mut(&name) {
            entries.retain(|(stored, _)| *stored != number);
            if entries.is_empty() {
                self.by_node.remove(&name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swimlet_judge::{Agent, Heartbeats, Port};
    use swimlet_judge::{Evidence, NodeUid};

    use super::*;

    fn decision(node: &str, decision_id: u64, verdict: Verdict) -> Decision {
        Decision {
            node: NodeRef {
                name: node.parse().unwrap(),
                uid: NodeUid::from("uid"),
            },
            decision_id,
            verdict,
            rule: Rule::NoPacketFromHost,
            node_mark_in: None,
            policy: None,
            is_overdue: false,
            evidence: Evidence {
                began: Moment::ORIGIN,
                duration: Duration::from_secs(4),
                ready: None,
                agent: Agent::Silent,
                port: Port::Silent,
                heartbeats: Heartbeats::Silent,
                heartbeats_silent: Duration::ZERO,
                witnesses: Vec::new(),
                need: 3,
                rounds: 2,
                weakness: None,
                lease: None,
                lifecycle: Vec::new(),
            },
        }
    }

    fn verdicts(history: &History, node: &str) -> Vec<Verdict> {
        let name = node.parse().unwrap();
        history.of(&name).map(|entry| entry.verdict).collect()
    }

    #[test]
    fn a_failure_is_recorded_with_its_write_outcome_and_its_recovery() {
        let mut history = History::default();
        let now = Moment::ORIGIN;
        history.record_decision(now, &decision("a", 0, Verdict::Alive));
        assert!(
            verdicts(&history, "a").is_empty(),
            "Alive without an earlier failure"
        );
        let failure = decision("a", 7, Verdict::Unreachable);
        history.record_decision(now, &failure);
        history.record_outcome(&failure.node, 6, WriteOutcome::Failed);
        history.record_outcome(&failure.node, 7, WriteOutcome::Written);
        history.record_decision(now, &decision("a", 7, Verdict::Alive));
        history.record_decision(now, &decision("a", 7, Verdict::Alive));
        assert_eq!(
            verdicts(&history, "a"),
            [Verdict::Unreachable, Verdict::Alive]
        );
        let name = "a".parse().unwrap();
        let outcomes: Vec<_> = history.of(&name).map(|entry| entry.outcome).collect();
        assert_eq!(outcomes, [Some(WriteOutcome::Written), None]);
    }

    /// Neither a flapping node nor repeated mass failures may grow the history without bound.
    #[test]
    fn the_oldest_entry_is_evicted_at_either_limit() {
        let mut history = History::default();
        let now = Moment::ORIGIN;
        for decision_id in 0..100 {
            history.record_decision(now, &decision("flaps", decision_id, Verdict::Unreachable));
        }
        assert_eq!(verdicts(&history, "flaps").len(), PER_NODE_MAX);
        assert_eq!(history.order.len(), PER_NODE_MAX);
        for index in 0..TOTAL_MAX {
            let node = format!("n{index}");
            history.record_decision(now, &decision(&node, 1, Verdict::Unreachable));
        }
        assert_eq!(history.order.len(), TOTAL_MAX);
        assert!(verdicts(&history, "flaps").is_empty(), "the oldest of all");
        assert_eq!(verdicts(&history, "n0").len(), 1);
        assert_eq!(history.by_node.len(), TOTAL_MAX);
    }
}
