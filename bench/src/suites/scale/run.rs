//! Times the marks of crashed nodes, counts false marks, and records the phases.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::time::{Duration, Instant};

use swimlet_checker::MARKED_WITHIN;
use tokio::time::sleep;

use crate::figures::{Figure, Phase, Unit};
use crate::machine::{Watch, now};
use crate::progress::Progress;
use crate::swarm::{Change, Subject, Swarm};

/// For this long after a node recovers, marking it is not a false positive: the evidence may predate the recovery.
const INNOCENT_AFTER: Duration = Duration::from_secs(10);

/// A cluster under measurement.
pub(super) struct Run<'a> {
    pub(super) swarm: Swarm,
    pub(super) progress: &'a mut Progress,
    pub(super) phases: &'a mut Vec<Phase>,
    /// The false marks of the current phase.
    false_marks: usize,
    /// When each node crashed (`dead`) or recovered (`back`).
    dead: BTreeMap<usize, Instant>,
    pub(super) back: BTreeMap<usize, Instant>,
}

/// The seconds from a crash until each mark; infinite if it never came.
#[derive(Default)]
pub(super) struct Marks {
    pub(super) nodes: Vec<f64>,
    pub(super) replicas: Vec<f64>,
}

/// When the failed Nodes, their pods and their endpoints were marked, and when they were ready again.
pub(super) struct Changes {
    began: Instant,
    victims: BTreeSet<usize>,
    /// Each marked subject by its name.
    marks: BTreeMap<Subject, BTreeMap<String, Mark>>,
}

struct Mark {
    first_at: Instant,
    /// Since when the subject has been ready again.
    back_at: Option<Instant>,
}

impl Changes {
    /// Creates an empty record of a failure that `began` then.
    pub(super) fn since(began: Instant, victims: &[usize]) -> Self {
        Self {
            began,
            victims: victims.iter().copied().collect(),
            marks: BTreeMap::new(),
        }
    }

    fn record(&mut self, change: Change) {
        if change.at < self.began || !self.victims.contains(&change.node) {
            return;
        }
        let (marks, at) = (self.marks.entry(change.subject).or_default(), change.at);
        if change.is_mark {
            let (first_at, back_at) = (at, None);
            let mark = marks.entry(change.name);
            mark.or_insert(Mark { first_at, back_at }).back_at = None;
        } else if let Some(mark) = marks.get_mut(&change.name) {
            mark.back_at = Some(at);
        }
    }

    fn of(&self, subject: Subject) -> impl Iterator<Item = &Mark> {
        self.marks
            .get(&subject)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// Returns how many have been marked.
    pub(super) fn marked(&self, subject: Subject) -> usize {
        self.marks.get(&subject).map_or(0, BTreeMap::len)
    }

    pub(super) fn are_back(&self, subject: Subject) -> bool {
        self.of(subject).all(|mark| mark.back_at.is_some())
    }

    /// Returns the seconds until the mark of each of `all`, which are infinite if it never came.
    pub(super) fn seconds(&self, subject: Subject, all: usize) -> Vec<f64> {
        let times = self.of(subject).map(|mark| mark.first_at - self.began);
        let times = times.map(|time| time.as_secs_f64());
        times.chain(repeat(f64::INFINITY)).take(all).collect()
    }

    /// Returns the seconds from `since` until each marked one was ready again.
    pub(super) fn seconds_until_back(&self, subject: Subject, since: Instant) -> Vec<f64> {
        let seconds = |at: Instant| (at - since).as_secs_f64();
        let times = self.of(subject).map(|mark| mark.back_at);
        times.map(|at| at.map_or(f64::INFINITY, seconds)).collect()
    }
}

impl<'a> Run<'a> {
    pub(super) fn new(
        swarm: Swarm,
        phases: &'a mut Vec<Phase>,
        progress: &'a mut Progress,
    ) -> Self {
        Self {
            swarm,
            progress,
            phases,
            false_marks: 0,
            dead: BTreeMap::new(),
            back: BTreeMap::new(),
        }
    }

    /// Crashes these nodes at once, and waits until they and their one replica each are marked.
    pub(super) async fn crash(&mut self, what: &str, victims: &[usize]) -> anyhow::Result<Marks> {
        self.progress.begin(what, victims.len() as u64);
        let mut changes = Changes::since(self.note_failed(victims), victims);
        self.swarm.crash(victims).await?;
        let are_marked = |it: &Changes| {
            it.marked(Subject::Node) + it.marked(Subject::Replica) == 2 * victims.len()
        };
        self.follow(&mut changes, MARKED_WITHIN, are_marked).await;
        Ok(Marks {
            nodes: changes.seconds(Subject::Node, victims.len()),
            replicas: changes.seconds(Subject::Replica, victims.len()),
        })
    }

    /// Records that these nodes fail now, and returns that time.
    pub(super) fn note_failed(&mut self, victims: &[usize]) -> Instant {
        let began = now();
        self.dead.extend(victims.iter().map(|node| (*node, began)));
        began
    }

    /// Collects changes until `is_done`, or until the failure is `limit` old.
    pub(super) async fn follow(
        &mut self,
        changes: &mut Changes,
        limit: Duration,
        is_done: impl Fn(&Changes) -> bool,
    ) {
        loop {
            for change in self.swarm.changes() {
                if self.is_false(&change) {
                    self.false_marks += 1;
                } else {
                    changes.record(change);
                }
            }
            self.progress.reached(changes.marked(Subject::Node) as u64);
            if is_done(changes) || changes.began.elapsed() >= limit {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Records that these crashed nodes run again.
    pub(super) fn note_booted(&mut self, victims: &[usize]) {
        for victim in victims {
            self.dead.remove(victim);
            self.back.insert(*victim, now());
        }
    }

    /// Whether swimlet marked a healthy node or one of its pods.
    fn is_false(&self, change: &Change) -> bool {
        let back = self.back.get(&change.node);
        let is_dead = (self.dead.get(&change.node)).is_some_and(|dead| change.at >= *dead);
        change.is_mark
            && !change.is_by_kubernetes
            && !is_dead
            && back.is_none_or(|back| change.at > *back + INNOCENT_AFTER)
    }

    /// Records a phase, and counts the false positives among the changes that have not been read yet.
    pub(super) fn end_phase(&mut self, name: String, watch: Watch, mut figures: Vec<Figure>) {
        let changes = self.swarm.changes();
        let others = changes.iter().filter(|change| self.is_false(change));
        let false_marks = others.count() + std::mem::take(&mut self.false_marks);
        let slowdown = watch.real_seconds() / watch.seconds();
        figures.extend([
            Figure::count("false marks", false_marks).must(0.0),
            Figure::new("clock slowdown", Unit::Ratio, slowdown),
        ]);
        self.phases.push(Phase {
            name,
            figures,
            series: Vec::new(),
            load: watch.load(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An overloaded controller manager may mark a live node. Its endpoints must not stand in for the zone's.
    #[test]
    fn only_the_failed_nodes_changes_are_timed() {
        let began = now();
        let mut changes = Changes::since(began, &[1]);
        for (node, seconds) in [(2, 1), (1, 5)] {
            changes.record(Change {
                node,
                subject: Subject::Endpoint,
                name: format!("pod-{node}"),
                is_mark: true,
                is_by_kubernetes: true,
                at: began + Duration::from_secs(seconds),
            });
        }
        assert_eq!(changes.seconds(Subject::Endpoint, 2), [5.0, f64::INFINITY]);
    }
}
