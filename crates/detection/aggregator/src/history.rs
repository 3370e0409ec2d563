//! A bounded history of decisions, for `explain` and the status page.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};
use swimlet_verdict::{Decision, NodeRef, Rule, Verdict, WriteOutcome};

/// Enough for five failures of one node, each with its suppression or recovery.
const PER_NODE_MAX: usize = 16;
/// Enough for a third of 5,000 nodes to fail and recover twice. An entry takes about 500 bytes.
const TOTAL_MAX: usize = 8_192;
/// The maximum number of episodes on the status page.
const EPISODES_MAX: usize = 40;
/// Equal decisions within this time form one episode. The zone-confirmation breaker has the same
/// window.
const GROUPING_WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of node names shown for an episode.
const NAMES_MAX: usize = 8;

/// One decision, and the outcome of its write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) at: Moment,
    /// When the evidence began.
    pub(super) began: Moment,
    pub(super) episode: u64,
    pub(super) verdict: Verdict,
    pub(super) rule: Rule,
    pub(super) summary: String,
    pub(super) outcome: Option<WriteOutcome>,
}

/// A group of equal decisions about one or more nodes within a minute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Episode {
    pub(super) verdict: Verdict,
    pub(super) rule: Rule,
    pub(super) outcome: Option<WriteOutcome>,
    pub(super) first: Moment,
    pub(super) last: Moment,
    /// The nodes; `ended` of them have a newer decision.
    pub(super) nodes: BTreeSet<NodeName>,
    pub(super) ended: usize,
    /// The time of the latest of those newer decisions.
    pub(super) ended_at: Option<Moment>,
    /// The names of the most recent nodes.
    pub(super) names: Vec<NodeName>,
}

/// This aggregator's latest decisions. At a limit, the oldest entry is evicted.
#[derive(Debug, Default)]
pub(super) struct History {
    by_node: BTreeMap<NodeName, VecDeque<(u64, Entry)>>,
    /// The node of each entry by sequence number, to find the oldest.
    order: BTreeMap<u64, NodeName>,
    next: u64,
    /// A revision that grows with every change.
    changes: u64,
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
            episode: decision.episode,
            verdict: decision.verdict,
            rule: decision.rule,
            summary: decision.summary(),
            outcome: None,
        };
        let entries = self.by_node.entry(name.clone()).or_default();
        entries.push_back((self.next, entry));
        self.order.insert(self.next, name.clone());
        self.next += 1;
        self.changes += 1;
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
        episode: u64,
        outcome: WriteOutcome,
    ) -> Option<&Entry> {
        let entries = self.by_node.get_mut(&node.name).into_iter().flatten();
        let decision = entries
            .rev()
            .map(|(_, entry)| entry)
            .find(|entry| entry.episode == episode && entry.verdict.reason().is_some())?;
        decision.outcome = Some(outcome);
        self.changes += 1;
        Some(decision)
    }

    pub(super) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the latest episodes, newest first. After an eviction an episode may lack its start,
    /// but never its end.
    pub(super) fn episodes(&self) -> Vec<Episode> {
        let mut episodes: Vec<Episode> = Vec::new();
        // A node's next decision ends its previous one.
        let mut next: BTreeMap<&NodeName, Moment> = BTreeMap::new();
        for (number, name) in self.order.iter().rev() {
            let entries = self.by_node.get(name).into_iter().flatten();
            let Some((_, entry)) = entries.rev().find(|(stored, _)| stored == number) else {
                continue;
            };
            let ended_at = next.insert(name, entry.at);
            if entry.verdict == Verdict::Alive {
                continue;
            }
            if let Some(episode) = episodes.iter_mut().find(|episode| episode.matches(entry)) {
                episode.add(name, entry, ended_at);
            } else if episodes.len() < EPISODES_MAX {
                episodes.push(Episode::new(name, entry, ended_at));
            } else {
                break;
            }
        }
        episodes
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

impl Episode {
    fn new(name: &NodeName, entry: &Entry, ended_at: Option<Moment>) -> Self {
        let mut episode = Self {
            verdict: entry.verdict,
            rule: entry.rule,
            outcome: entry.outcome,
            first: entry.at,
            last: entry.at,
            nodes: BTreeSet::new(),
            ended: 0,
            ended_at: None,
            names: Vec::new(),
        };
        episode.add(name, entry, ended_at);
        episode
    }

    /// Whether `entry`, which is older than all entries in this episode, belongs to it.
    fn matches(&self, entry: &Entry) -> bool {
        (self.verdict, self.rule, self.outcome) == (entry.verdict, entry.rule, entry.outcome)
            && self.last.since(entry.at) <= GROUPING_WINDOW
    }

    fn add(&mut self, name: &NodeName, entry: &Entry, ended_at: Option<Moment>) {
        self.first = entry.at;
        // A decision that is repeated after a failed write counts once.
        if !self.nodes.insert(name.clone()) {
            return;
        }
        self.ended += usize::from(ended_at.is_some());
        self.ended_at = self.ended_at.max(ended_at);
        if self.names.len() < NAMES_MAX {
            self.names.push(name.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swimlet_verdict::table::{Agent, Heartbeats, Port};
    use swimlet_verdict::{Evidence, NodeUid};

    use super::*;

    fn decision(node: &str, episode: u64, verdict: Verdict) -> Decision {
        Decision {
            node: NodeRef {
                name: node.parse().unwrap(),
                uid: NodeUid::from("uid"),
            },
            episode,
            verdict,
            rule: Rule::NoPacketFromHost,
            node_mark_in: None,
            evidence: Evidence {
                began: Moment::ORIGIN,
                stood: Duration::from_secs(4),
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

    /// A zone failure is one line on the status page, and an earlier failure is another. Each
    /// counts its nodes that have a newer decision.
    #[test]
    fn equal_decisions_within_a_minute_form_one_episode() {
        let mut history = History::default();
        let at = |s| Moment::ORIGIN + Duration::from_secs(s);
        let mut decide = |s, node: &str, verdict| {
            let decision = decision(node, s, verdict);
            history.record_decision(at(s), &decision);
            if verdict == Verdict::Unreachable {
                history.record_outcome(&decision.node, s, WriteOutcome::Written);
            }
        };
        decide(10, "early", Verdict::Unreachable);
        decide(30, "early", Verdict::Alive);
        for second in 100..150 {
            decide(second, &format!("n{second}"), Verdict::Unreachable);
        }
        decide(151, "n120", Verdict::AgentMissing);
        for second in 300..303 {
            decide(second, "stubborn", Verdict::Unreachable);
        }
        let episodes = history.episodes();
        let groups: Vec<_> = episodes
            .iter()
            .map(|e| (e.verdict, e.nodes.len(), e.ended, e.ended_at))
            .collect();
        assert_eq!(
            groups,
            [
                (Verdict::Unreachable, 1, 0, None),
                (Verdict::AgentMissing, 1, 0, None),
                (Verdict::Unreachable, 50, 1, Some(at(151))),
                (Verdict::Unreachable, 1, 1, Some(at(30))),
            ]
        );
        assert_eq!((episodes[2].first, episodes[2].last), (at(100), at(149)));
        assert_eq!(episodes[2].names.len(), NAMES_MAX);
        assert_eq!(episodes[2].outcome, Some(WriteOutcome::Written));
    }

    /// Neither a flapping node nor repeated mass failures may grow the history without bound.
    #[test]
    fn the_oldest_entry_is_evicted_at_either_limit() {
        let mut history = History::default();
        let now = Moment::ORIGIN;
        for episode in 0..100 {
            history.record_decision(now, &decision("flaps", episode, Verdict::Unreachable));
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
