//! Times the marks of crashed nodes, counts false marks, and records the phases.

use std::collections::BTreeMap;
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

    /// Crashes these nodes at once, and waits until they and their replicas are marked.
    pub(super) async fn crash(&mut self, what: &str, victims: &[usize]) -> anyhow::Result<Marks> {
        self.progress.begin(what, victims.len() as u64);
        let began = now();
        self.dead.extend(victims.iter().map(|node| (*node, began)));
        self.swarm.crash(victims).await?;
        let (mut nodes, mut replicas) = (BTreeMap::new(), BTreeMap::new());
        while nodes.len() + replicas.len() < 2 * victims.len() && began.elapsed() < MARKED_WITHIN {
            for change in self.swarm.changes().into_iter().filter(Change::is_mark) {
                let marked = match change.subject {
                    Subject::Node => &mut nodes,
                    Subject::Replica => &mut replicas,
                };
                let dead = self.dead.get(&change.node);
                match dead.and_then(|dead| change.at.checked_duration_since(*dead)) {
                    Some(took) => {
                        marked.entry(change.node).or_insert(took.as_secs_f64());
                    }
                    // The node is alive, or was still alive when it was marked.
                    None => self.false_marks += usize::from(self.is_false(&change)),
                }
            }
            self.progress.reached(nodes.len() as u64);
            sleep(Duration::from_millis(50)).await;
        }
        let times = |marked: BTreeMap<_, _>| {
            let never = std::iter::repeat(f64::INFINITY);
            let times = marked.into_values().chain(never);
            times.take(victims.len()).collect()
        };
        Ok(Marks {
            nodes: times(nodes),
            replicas: times(replicas),
        })
    }

    /// Records that these crashed nodes run again.
    pub(super) fn note_booted(&mut self, victims: &[usize]) {
        for victim in victims {
            self.dead.remove(victim);
            self.back.insert(*victim, now());
        }
    }

    /// Whether a healthy node or its replica was marked.
    fn is_false(&self, change: &Change) -> bool {
        let back = self.back.get(&change.node);
        change.is_mark() && back.is_none_or(|back| change.at > *back + INNOCENT_AFTER)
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
