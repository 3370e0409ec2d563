//! The invariant about restored pods. `rules/pods.rs` checks that they are marked again in time.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_judge::ReadyStatus;
use swimlet_protocol::Moment;

use super::{Checker, Facts, Name, Reporter};
use crate::record::{NodeId, PodChange, PodWrite, Truth};
use crate::truth::{held_throughout, last_held, runs};

/// The time in which peers report a crash. Until then, no leader can know of it.
const CRASH_SEEN_WITHIN: Duration = Duration::from_secs(4);

/// Checks that a pod is restored only under a Ready Node, and only if the agent process from before
/// the pod's mark has run since that mark, and until just now.
#[derive(Default)]
pub(super) struct Restores {
    checked: usize,
    marked_at: BTreeMap<(NodeId, usize), Moment>,
}

impl Checker for Restores {
    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let changes = &facts.pod_changes()[self.checked..];
        self.checked += changes.len();
        for change in changes {
            let (key, node) = ((change.node, change.pod), change.node.0);
            let marked_at = self.marked_at.remove(&key);
            let flaw = match change.write {
                PodWrite::Mark => {
                    self.marked_at.insert(key, change.at);
                    continue;
                }
                PodWrite::Restore if change.node_status != ReadyStatus::True => {
                    "its Node is not Ready"
                }
                PodWrite::Restore if !marked_at.is_some_and(|at| has_run(facts, change, at)) => {
                    "its agent is down or has restarted"
                }
                _ => continue,
            };
            let text = format!("a pod of node {node} was restored, although {flaw}");
            reporter.add(Name::NotWrong, text);
        }
    }
}

fn has_run(facts: &dyn Facts, restore: &PodChange, marked_at: Moment) -> bool {
    let history = facts.history(restore.node);
    let answers = |truth: &Truth| runs(truth) && truth.agent && !truth.agent_frozen;
    last_held(history, restore.at, Duration::ZERO, answers).is_some_and(|ran_at| {
        // An agent that has failed again ran until just before `ran_at`.
        let until = ran_at.before(Duration::from_micros(1));
        restore.at.since(ran_at) <= CRASH_SEEN_WITHIN
            && marked_at <= ran_at
            && held_throughout(history, marked_at, until, |truth| truth.agent)
    })
}
