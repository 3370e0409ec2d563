//! What was decided about nodes: kept for `explain`, within bounds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};
use swimlet_verdict::{Decision, NodeRef, Rule, Verdict, WriteOutcome};

/// Decisions kept of one node: five episodes, each with its withdrawal or its end.
const OF_ONE_MAX: usize = 16;
/// Decisions kept in all: a third of 5,000 nodes dies and comes back twice. Some 500 bytes each.
const IN_ALL_MAX: usize = 8_192;
/// Episodes that are told at once: more than a person reads through.
const EPISODES_MAX: usize = 40;
/// Nodes that meet the same fate within this time are told of together, as the graded brake does.
const TOGETHER_WITHIN: Duration = Duration::from_secs(60);
/// Nodes of an episode that are named.
const NAMED_MAX: usize = 8;

/// One decision, and what became of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) at: Moment,
    pub(super) episode: u64,
    pub(super) verdict: Verdict,
    pub(super) rule: Rule,
    pub(super) summary: String,
    pub(super) outcome: Option<WriteOutcome>,
}

/// The same decision about one node or several within a minute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Episode {
    pub(super) verdict: Verdict,
    pub(super) rule: Rule,
    pub(super) outcome: Option<WriteOutcome>,
    pub(super) first: Moment,
    pub(super) last: Moment,
    /// Which nodes, and for how many of them something newer was decided since.
    pub(super) nodes: BTreeSet<NodeName>,
    pub(super) ended: usize,
    /// The last of these ends.
    pub(super) ended_at: Option<Moment>,
    /// The latest nodes of it.
    pub(super) names: Vec<NodeName>,
}

/// The latest decisions of this aggregator. When there is no room, the oldest goes.
#[derive(Debug, Default)]
pub(super) struct History {
    by_node: BTreeMap<NodeName, VecDeque<(u64, Entry)>>,
    /// Every kept entry by its number, so that the oldest of all is found.
    order: BTreeMap<u64, NodeName>,
    next: u64,
    /// How often anything changed.
    changes: u64,
}

impl History {
    /// Takes a decision. That a node lives is kept only where it ends something.
    pub(super) fn decided(&mut self, now: Moment, decision: &Decision) {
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
        if entries.len() > OF_ONE_MAX
            && let Some((number, _)) = entries.pop_front()
        {
            self.order.remove(&number);
        }
        if self.order.len() > IN_ALL_MAX {
            self.drop_oldest();
        }
    }

    /// Takes what became of a decision; says when it was made, if it is still known.
    pub(super) fn written(
        &mut self,
        node: &NodeRef,
        episode: u64,
        outcome: WriteOutcome,
    ) -> Option<Moment> {
        let entries = self.by_node.get_mut(&node.name).into_iter().flatten();
        let decision = entries
            .rev()
            .map(|(_, entry)| entry)
            .find(|entry| entry.episode == episode && entry.verdict.reason().is_some())?;
        decision.outcome = Some(outcome);
        self.changes += 1;
        Some(decision.at)
    }

    /// How often it has changed so far.
    pub(super) const fn changes(&self) -> u64 {
        self.changes
    }

    /// The latest episodes, the latest first. One that is left of a node's 16 entries may lack
    /// its beginning, never its end.
    pub(super) fn episodes(&self) -> Vec<Episode> {
        let mut episodes: Vec<Episode> = Vec::new();
        // What was decided next about a node ends what was decided before.
        let mut next: BTreeMap<&NodeName, Moment> = BTreeMap::new();
        for (number, name) in self.order.iter().rev() {
            let entries = self.by_node.get(name).into_iter().flatten();
            let Some((_, entry)) = entries.rev().find(|(kept, _)| kept == number) else {
                continue;
            };
            let ended_at = next.insert(name, entry.at);
            if entry.verdict == Verdict::Alive {
                continue;
            }
            if let Some(episode) = episodes.iter_mut().find(|episode| episode.takes(entry)) {
                episode.add(name, entry, ended_at);
            } else if episodes.len() < EPISODES_MAX {
                episodes.push(Episode::new(name, entry, ended_at));
            } else {
                break;
            }
        }
        episodes
    }

    /// What was decided about a node, oldest first.
    pub(super) fn of(&self, name: &NodeName) -> impl Iterator<Item = &Entry> {
        let entries = self.by_node.get(name).into_iter().flatten();
        entries.map(|(_, entry)| entry)
    }

    fn drop_oldest(&mut self) {
        let Some((number, name)) = self.order.pop_first() else {
            return;
        };
        if let Some(entries) = self.by_node.get_mut(&name) {
            entries.retain(|(kept, _)| *kept != number);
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

    /// Whether an entry, which is older than all that are in it, belongs to it.
    fn takes(&self, entry: &Entry) -> bool {
        (self.verdict, self.rule, self.outcome) == (entry.verdict, entry.rule, entry.outcome)
            && self.last.since(entry.at) <= TOGETHER_WITHIN
    }

    fn add(&mut self, name: &NodeName, entry: &Entry, ended_at: Option<Moment>) {
        self.first = entry.at;
        // What is decided anew because it could not be written is one fate still.
        if !self.nodes.insert(name.clone()) {
            return;
        }
        self.ended += usize::from(ended_at.is_some());
        self.ended_at = self.ended_at.max(ended_at);
        if self.names.len() < NAMED_MAX {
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
    fn an_episode_is_kept_with_its_outcome_and_its_end() {
        let mut history = History::default();
        let now = Moment::ORIGIN;
        history.decided(now, &decision("a", 0, Verdict::Alive));
        assert!(verdicts(&history, "a").is_empty(), "it ends nothing");
        let death = decision("a", 7, Verdict::Unreachable);
        history.decided(now, &death);
        history.written(&death.node, 6, WriteOutcome::Failed);
        history.written(&death.node, 7, WriteOutcome::Written);
        history.decided(now, &decision("a", 7, Verdict::Alive));
        history.decided(now, &decision("a", 7, Verdict::Alive));
        assert_eq!(
            verdicts(&history, "a"),
            [Verdict::Unreachable, Verdict::Alive]
        );
        let name = "a".parse().unwrap();
        let outcomes: Vec<_> = history.of(&name).map(|entry| entry.outcome).collect();
        assert_eq!(outcomes, [Some(WriteOutcome::Written), None]);
    }

    /// Guards whoever is woken by the loss of a zone: hundreds of deaths are one line, one that came
    /// earlier is another, and both say how many are over.
    #[test]
    fn what_falls_within_a_minute_is_one_episode() {
        let mut history = History::default();
        let at = |s| Moment::ORIGIN + Duration::from_secs(s);
        let mut decide = |s, node: &str, verdict| {
            let decision = decision(node, s, verdict);
            history.decided(at(s), &decision);
            if verdict == Verdict::Unreachable {
                history.written(&decision.node, s, WriteOutcome::Written);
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
        let told: Vec<_> = episodes
            .iter()
            .map(|e| (e.verdict, e.nodes.len(), e.ended, e.ended_at))
            .collect();
        assert_eq!(
            told,
            [
                (Verdict::Unreachable, 1, 0, None),
                (Verdict::AgentMissing, 1, 0, None),
                (Verdict::Unreachable, 50, 1, Some(at(151))),
                (Verdict::Unreachable, 1, 1, Some(at(30))),
            ]
        );
        assert_eq!((episodes[2].first, episodes[2].last), (at(100), at(149)));
        assert_eq!(episodes[2].names.len(), NAMED_MAX);
        assert_eq!(episodes[2].outcome, Some(WriteOutcome::Written));
    }

    /// Guards the aggregator's memory: neither a node that flaps for ever nor a cluster that
    /// dies again and again makes it grow.
    #[test]
    fn the_oldest_goes_when_there_is_no_room() {
        let mut history = History::default();
        let now = Moment::ORIGIN;
        for episode in 0..100 {
            history.decided(now, &decision("flaps", episode, Verdict::Unreachable));
        }
        assert_eq!(verdicts(&history, "flaps").len(), OF_ONE_MAX);
        assert_eq!(history.order.len(), OF_ONE_MAX);
        for index in 0..IN_ALL_MAX {
            let node = format!("n{index}");
            history.decided(now, &decision(&node, 1, Verdict::Unreachable));
        }
        assert_eq!(history.order.len(), IN_ALL_MAX);
        assert!(verdicts(&history, "flaps").is_empty(), "the oldest of all");
        assert_eq!(verdicts(&history, "n0").len(), 1);
        assert_eq!(history.by_node.len(), IN_ALL_MAX);
    }
}
