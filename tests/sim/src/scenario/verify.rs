//! Checks a scenario's expectations against the log of a run.

mod replicas;

use std::collections::BTreeSet;

use swimlet_judge::Verdict;
use swimlet_protocol::Moment;

use super::log::{Log, subject};
use super::outcome::Failure;
use super::replicas::since;
use super::{Expect, NoticeKind, Of, Scenario, VerdictName};
use crate::record::{MemberId, NodeId};
use crate::world::World;
use swimlet_scenario::Span;

/// The most details listed for one failed expectation. A large cluster can have thousands.
const LISTED_MAX: usize = 8;

/// A finished run, and the failures found in it so far.
struct Verifier<'a> {
    scenario: &'a Scenario,
    world: &'a World,
    log: &'a Log,
    failures: Vec<Failure>,
}

/// Returns the unmet expectations and the unexpected marks.
pub(super) fn verify(scenario: &Scenario, world: &World, log: &Log) -> Vec<Failure> {
    let mut verifier = Verifier {
        scenario,
        world,
        log,
        failures: Vec::new(),
    };
    for (index, expect) in scenario.expects.iter().enumerate() {
        verifier.verify(index, expect);
    }
    if !scenario.open {
        verifier.verify_no_other_nodes_were_marked();
        verifier.verify_no_other_pods_were_marked();
    }
    verifier.failures
}

impl Verifier<'_> {
    fn verify(&mut self, index: usize, expect: &Expect) {
        self.verify_selects_a_node(expect);
        match expect {
            Expect::Written {
                of,
                verdict,
                within,
                after,
                times,
            } => self.marked(of, verdict.verdict(), (*after, *within), *times),
            Expect::MayBeWritten {
                of,
                verdict,
                times,
                after,
                within,
            } => self.may_be_marked(
                of,
                verdict.map(VerdictName::verdict),
                (*after, *within),
                *times,
            ),
            Expect::PodsMarked {
                of,
                within,
                after,
                times,
            } => self.pods_marked(of, (*after, *within), *times),
            Expect::ReplicasLeave { of, within, after } => self.replicas_leave(of, *after, *within),
            Expect::ReplicasStay { of } => self.replicas_stay(of),
            Expect::ReplicasReturn { of, within } => self.replicas_return(of, *within),
            Expect::WrittenAtMost { of, nodes } => self.marked_at_most(of, *nodes),
            Expect::Noticed { notice, of, within } => self.noticed(*notice, of, *within),
            Expect::NotNoticed { notice } => self.not_noticed(*notice),
            Expect::Decided {
                of,
                verdict,
                within,
            } => self.decided(of, verdict.verdict(), *within),
            Expect::EndsAs { .. }
            | Expect::ReadyBy { .. }
            | Expect::OneMesh { .. }
            | Expect::MembersAtMost { .. } => self.snapshot(index, expect),
            Expect::InTreeOnly { of } => self.in_tree_only(of),
            Expect::Suspended { of } => self.suspended(of),
            Expect::NoFalseDowns => self.at_most("false Down events", self.log.false_downs, 0),
            Expect::FalseDownsAtMost { events } => {
                self.at_most("false Down events", self.log.false_downs, *events);
            }
            Expect::LeaderChangesAtMost { changes } => {
                let leaders = self.log.leaders.into();
                self.at_most("leader changes", leaders, (*changes).into());
            }
            Expect::TakenBackAtMost { times } => {
                let reverted = self.log.reverted.into();
                self.at_most("marks reverted by kubelets", reverted, (*times).into());
            }
            Expect::InboxAtMost { packets } => {
                let inbox = self.world.counters().inbox_max;
                self.at_most("packets queued at one process", inbox, *packets);
            }
            Expect::RequestsAtMost { requests } => {
                let made = self.world.counters().heartbeat_requests;
                self.at_most("heartbeat requests", made, *requests);
            }
            Expect::TrafficAtMost {
                datagrams_per_s,
                bytes_per_s,
            } => self.traffic(*datagrams_per_s, *bytes_per_s),
        }
    }

    /// An expectation that selects no node would pass vacuously.
    fn verify_selects_a_node(&mut self, expect: &Expect) {
        let needs_nodes = !matches!(expect, Expect::OneMesh { .. } | Expect::Noticed { .. });
        if let Some(of @ Of::Fault(name)) = expect.of()
            && needs_nodes
            && self.nodes(of).is_empty()
        {
            self.fail(self.end(), format!("the fault {name:?} hit no node"));
        }
    }

    fn marked_at_most(&mut self, of: &Of, nodes: u32) {
        let of: BTreeSet<_> = self.nodes(of).into_iter().collect();
        let mut marked: BTreeSet<_> = self.log.marks.iter().map(|mark| mark.1).collect();
        marked.retain(|node| of.contains(node));
        self.at_most("nodes marked", marked.len() as u64, nodes.into());
    }

    fn suspended(&mut self, of: &Of) {
        let of = self.nodes(of);
        if !self.log.suspended.iter().any(|node| of.contains(node)) {
            let text = "no member detected that it was paused".to_owned();
            self.fail(self.end(), text);
        }
    }

    fn fail(&mut self, at: Moment, text: String) {
        self.failures.push(Failure {
            at: since(self.world.began(), at),
            invariant: None,
            text,
        });
    }

    fn at_most(&mut self, what: &str, count: u64, max: u64) {
        if count > max {
            self.fail(
                self.end(),
                format!("{count} {what}, expected at most {max}"),
            );
        }
    }

    fn end(&self) -> Moment {
        self.world.began() + self.scenario.lasts.duration()
    }

    fn nodes(&self, of: &Of) -> Vec<NodeId> {
        self.log.nodes(self.scenario, of)
    }

    /// When the selected faults first hit `node`, or any node; the start of the run if they never
    /// did.
    fn start_of(&self, of: &Of, node: Option<NodeId>) -> Moment {
        let hit = self
            .log
            .hits(self.scenario, of)
            .filter(|hit| node.is_none_or(|node| hit.nodes.contains(&node)))
            .map(|hit| hit.at)
            .min();
        hit.unwrap_or(self.world.began())
    }

    fn marks_of(&self, node: NodeId) -> impl Iterator<Item = &(Moment, NodeId, Verdict, MemberId)> {
        self.log.marks.iter().filter(move |mark| mark.1 == node)
    }

    fn marked(&mut self, of: &Of, verdict: Verdict, window: (Span, Span), times: u32) {
        let (after, within) = window;
        for node in self.nodes(of) {
            let start = self.start_of(of, Some(node));
            let marks: Vec<_> = self
                .marks_of(node)
                .filter(|mark| mark.2 == verdict)
                .map(|mark| mark.0)
                .collect();
            if marks.len() != times as usize {
                let text = format!(
                    "node {} was marked as {verdict} {} times, expected {times}{}",
                    node.0,
                    marks.len(),
                    self.leader_verdict_hint(node)
                );
                self.fail(self.end(), text);
            }
            let Some(first) = marks.first() else {
                continue;
            };
            let took = since(start, *first);
            if took > within || took < after {
                let text = format!(
                    "node {} was marked after {took}, expected from {after} to {within}",
                    node.0
                );
                self.fail(*first, text);
            }
        }
    }

    fn pods_marked(&mut self, of: &Of, (after, within): (Span, Span), times: u32) {
        for node in self.nodes(of) {
            let start = self.start_of(of, Some(node));
            let marks = self.log.pod_marks.iter().filter(|mark| mark.1 == node);
            let marks: Vec<_> = marks.map(|mark| since(start, mark.0)).collect();
            let is_timely = marks.first().is_none_or(|it| (after..=within).contains(it));
            if marks.len() != times as usize || !is_timely {
                let marks: Vec<_> = marks.iter().map(ToString::to_string).collect();
                let text = format!(
                    "the pods of node {} were marked after {marks:?}; expected {times} marks, the \
                     first from {after} to {within}",
                    node.0
                );
                self.fail(self.end(), text);
            }
        }
    }

    fn verify_no_other_pods_were_marked(&mut self) {
        let expects = self.scenario.expects.iter();
        let expects = expects.filter(|it| {
            matches!(
                it,
                Expect::PodsMarked { .. }
                    | Expect::ReplicasLeave { .. }
                    | Expect::ReplicasReturn { .. }
                    | Expect::Written { .. }
                    | Expect::MayBeWritten { .. }
                    | Expect::WrittenAtMost { .. }
            )
        });
        let expected: BTreeSet<_> = expects
            .filter_map(Expect::of)
            .flat_map(|of| self.nodes(of))
            .collect();
        for (at, node) in &self.log.pod_marks {
            if !expected.contains(node) {
                let text = format!("the pods of node {} were marked unexpectedly", node.0);
                self.fail(*at, text);
            }
        }
    }

    fn may_be_marked(
        &mut self,
        of: &Of,
        verdict: Option<Verdict>,
        window: (Span, Option<Span>),
        times: u32,
    ) {
        for node in self.nodes(of) {
            let start = self.start_of(of, Some(node));
            let marks: Vec<_> = self
                .marks_of(node)
                .filter(|mark| verdict.is_none_or(|verdict| mark.2 == verdict))
                .map(|mark| since(start, mark.0))
                .collect();
            if marks.len() > times as usize {
                let text = format!(
                    "node {} was marked {} times, expected at most {times}",
                    node.0,
                    marks.len()
                );
                self.fail(self.end(), text);
            }
            let (after, within) = window;
            let outside = |at: &Span| *at < after || within.is_some_and(|within| *at > within);
            if let Some(at) = marks.into_iter().find(outside) {
                let text = format!(
                    "node {} was marked after {at}, outside the allowed window",
                    node.0
                );
                self.fail(start + at.duration(), text);
            }
        }
    }

    fn verify_no_other_nodes_were_marked(&mut self) {
        let mut allowed: BTreeSet<(NodeId, Option<Verdict>)> = BTreeSet::new();
        for expect in &self.scenario.expects {
            let (of, verdict) = match expect {
                Expect::Written { of, verdict, .. } => (of, Some(verdict.verdict())),
                Expect::MayBeWritten { of, verdict, .. } => (of, verdict.map(|v| v.verdict())),
                Expect::WrittenAtMost { of, .. } => (of, None),
                _ => continue,
            };
            allowed.extend(self.nodes(of).into_iter().map(|node| (node, verdict)));
        }
        for (at, node, verdict, _) in &self.log.marks {
            let is_allowed =
                allowed.contains(&(*node, None)) || allowed.contains(&(*node, Some(*verdict)));
            if !is_allowed {
                let text = format!("node {} was unexpectedly marked as {verdict}", node.0);
                self.fail(*at, text);
            }
        }
    }

    /// The leader's current verdict for a node, as a suffix for failure messages.
    fn leader_verdict_hint(&self, node: NodeId) -> String {
        let standing = self
            .world
            .leader()
            .and_then(|leader| self.world.standing(leader, node));
        standing.map_or_else(String::new, |standing| {
            format!(
                "; the leader's verdict is {} by rule {}: {}",
                standing.verdict, standing.rule, standing.summary
            )
        })
    }

    fn noticed(&mut self, kind: NoticeKind, of: &Of, within: Span) {
        let from = self.start_of(of, None);
        let until = from + within.duration();
        let names: Vec<_> = self
            .nodes(of)
            .into_iter()
            .filter_map(|node| self.world.member_view(self.world.agent_of(node)?))
            .map(|view| view.name)
            .collect();
        let is_match = |(at, notice): &(Moment, swimlet_judge::Notice)| {
            (from..=until).contains(at)
                && kind.is(notice)
                && subject(notice).is_none_or(|node| names.contains(node))
        };
        if !self.log.notices.iter().any(is_match) {
            self.fail(until, format!("no {kind:?} notice within {within}"));
        }
    }

    fn not_noticed(&mut self, kind: NoticeKind) {
        let notice = self.log.notices.iter().find(|(_, n)| kind.is(n));
        if let Some((at, notice)) = notice {
            self.fail(*at, format!("unexpected notice {notice:?}"));
        }
    }

    fn decided(&mut self, of: &Of, verdict: Verdict, within: Span) {
        for node in self.nodes(of) {
            let from = self.start_of(of, Some(node));
            let until = from + within.duration();
            let is_match = |(at, about, what): &(Moment, NodeId, Verdict)| {
                (from..=until).contains(at) && *about == node && *what == verdict
            };
            if !self.log.decisions.iter().any(is_match) {
                let text = format!(
                    "node {} did not get the verdict {verdict} within {within}{}",
                    node.0,
                    self.leader_verdict_hint(node)
                );
                self.fail(until, text);
            }
        }
    }

    fn snapshot(&mut self, index: usize, expect: &Expect) {
        let found = self
            .log
            .snapshot_failures
            .get(&index)
            .cloned()
            .unwrap_or_default();
        if found.is_empty() {
            return;
        }
        let mut text = found.iter().take(LISTED_MAX).cloned().collect::<Vec<_>>();
        if found.len() > LISTED_MAX {
            text.push(format!("and {} more", found.len() - LISTED_MAX));
        }
        let at = match expect {
            Expect::ReadyBy { of, within } | Expect::OneMesh { of, within } => {
                self.start_of(of, None) + within.duration()
            }
            _ => self.end(),
        };
        self.fail(at, text.join("; "));
    }

    fn in_tree_only(&mut self, of: &Of) {
        let of = match of {
            Of::Nodes(nodes) => nodes.clone(),
            of => self.nodes(of),
        };
        let other = self.log.in_tree.iter().find(|(_, node)| !of.contains(node));
        if let Some((at, node)) = other {
            let text = format!("the node lifecycle controller marked node {}", node.0);
            self.fail(*at, text);
        }
    }

    fn traffic(&mut self, datagrams_per_s: u64, bytes_per_s: u64) {
        let counters = self.world.counters();
        let seconds = self.scenario.lasts.as_micros().div_ceil(1_000_000);
        let over = seconds * u64::from(self.world.members()).max(1);
        let datagrams = counters.datagrams_sent / over;
        let bytes = counters.bytes_sent / over;
        self.at_most(
            "datagrams per member and second",
            datagrams,
            datagrams_per_s,
        );
        self.at_most("bytes per member and second", bytes, bytes_per_s);
    }
}
