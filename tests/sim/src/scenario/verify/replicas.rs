//! The expectations about a node's replicas.

use swimlet_scenario::{Of, Span};

use super::Verifier;
use crate::record::{NodeId, Writer};
use crate::scenario::replicas::Absence;
use crate::scenario::replicas::since;

impl<'a> Verifier<'a> {
    /// The absences of the node's replicas that swimlet began, from the start of the selected faults.
    fn absences(&self, of: &Of, node: NodeId) -> impl Iterator<Item = &'a Absence> + use<'a> {
        let start = since(self.world.began(), self.start_of(of, Some(node)));
        let all = self.log.absences.all().iter();
        all.filter(move |it| it.node == node && it.marked_by == Writer::Swimlet && it.at >= start)
    }

    pub(super) fn replicas_leave(&mut self, of: &Of, after: Span, within: Span) {
        let began = self.world.began();
        for node in self.nodes(of) {
            let start = self.start_of(of, Some(node));
            let took = |at: Span| since(start, began + at.duration());
            let first = self.absences(of, node).next();
            let times = first.and_then(|it| Some((took(it.at), took(it.all_left_at?))));
            let found = match times {
                Some((first, last)) if first >= after && last <= within => continue,
                Some((first, last)) => format!("left from {first} to {last}"),
                None => "did not all leave".to_owned(),
            };
            let text = format!(
                "the replicas of node {} {found}; expected from {after} to {within}{}",
                node.0,
                self.leader_verdict_hint(node)
            );
            self.fail(start + within.duration(), text);
        }
    }

    pub(super) fn replicas_stay(&mut self, of: &Of) {
        for node in self.nodes(of) {
            if let Some(absence) = self.absences(of, node).next() {
                let text = format!("a replica of node {} did not stay", node.0);
                self.fail(self.world.began() + absence.at.duration(), text);
            }
        }
    }

    pub(super) fn replicas_return(&mut self, of: &Of, within: Span) {
        let began = self.world.began();
        for node in self.nodes(of) {
            for absence in self.absences(of, node) {
                let marked_at = began + absence.at.duration();
                let hits = self.log.hits(self.scenario, of);
                let causes = hits.filter(|hit| hit.at <= marked_at && hit.nodes.contains(&node));
                let from = causes
                    .filter_map(|hit| hit.ended_at)
                    .fold(marked_at, Ord::max);
                let took = (absence.returned_at).map(|at| since(from, began + at.duration()));
                let found = match took {
                    Some(took) if took <= within => continue,
                    Some(took) => format!("returned after {took}"),
                    None => "did not return".to_owned(),
                };
                let text = format!(
                    "the replicas of node {} {found}; expected within {within}",
                    node.0
                );
                self.fail(from + within.duration(), text);
            }
        }
    }
}
