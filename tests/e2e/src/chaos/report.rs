//! The result of a run: each failure's time, the violations, and how much was exempt.

use std::fmt;
use std::time::Duration;

use swimlet_checker::{RENEWAL, Violation};

use super::Leases;
use super::fault::{Kind, Loss};
use super::history::{Entry, Event, Phase, Replica, target_name};
use super::truth::{self, Checked, Step};

/// With default Leases: the grace period, less up to one renewal interval, plus up to one check.
const KUBERNETES: &str = "40 to 60 s";
/// The second step marks the pods just before their Node. Only a mark that leads by more than this is an early one.
const SECOND_STEP: Duration = Duration::from_secs(10);
/// How much of the history is printed before a violation.
const CONTEXT: Duration = Duration::from_secs(150);

/// A checked history.
#[derive(Debug)]
pub struct Report {
    history: Vec<Entry>,
    end: Duration,
    steps: [(Step, Checked); 2],
    /// Why the run ended early.
    error: Option<anyhow::Error>,
}

/// One fault, and what became of its node. Times but the first count from the fault's start.
struct Row<'a> {
    began: Duration,
    kind: Kind,
    node: Option<usize>,
    lasted: Duration,
    replica_marked: Option<Duration>,
    /// With the reason.
    unknown: Option<(Duration, &'a str)>,
}

impl Report {
    pub(super) fn new(
        history: Vec<Entry>,
        end: Duration,
        leases: Leases,
        error: Option<anyhow::Error>,
    ) -> Self {
        Self {
            steps: Step::ALL.map(|step| (step, truth::check(&history, end, leases, step))),
            history,
            end,
            error,
        }
    }

    /// Whether the run completed without a violation, at most half of its failures were exempt, and replicas
    /// left before their Nodes.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.problem().is_none()
    }

    fn problem(&self) -> Option<String> {
        let steps = || self.steps.iter().map(|(_, checked)| checked);
        let count: usize = steps().map(|checked| checked.violations.len()).sum();
        let mut failures = steps().map(|checked| &checked.checker.tally().not_later);
        // Faults follow each other closely, so the manual promises no single one an early mark.
        let (early, silent) = self.early_marks();
        match (count, &self.error) {
            (0, None) if failures.any(|it| it.held < it.exempt_total()) => {
                Some("most failures were exempt, so the run proves little".into())
            }
            (0, None) if early < silent / 3 => {
                Some("few replicas of silent hosts were marked before their Nodes".into())
            }
            (0, None) => None,
            (count, None) => Some(format!("violations: {count}")),
            (count, Some(error)) => Some(format!(
                "violations: {count}; the run could not be completed: {error:#}"
            )),
        }
    }

    /// Of the silent hosts whose Node became Unknown, how many had their replica marked first, and their number.
    fn early_marks(&self) -> (usize, usize) {
        let is_silent =
            |row: &Row<'_>| row.kind.is_node_failure() && row.kind.causes(Loss::Answers);
        let is_early = |row: Row<'_>| {
            let (unknown, _) = row.unknown?;
            Some((row.replica_marked).is_some_and(|marked| marked + SECOND_STEP < unknown))
        };
        let all = Vec::from_iter(self.rows().filter(is_silent).filter_map(is_early));
        (all.iter().filter(|is_early| **is_early).count(), all.len())
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        let entries = self.history.iter().enumerate();
        entries.filter_map(|(index, entry)| match entry.event {
            Event::Fault(kind, node, Phase::Applying) => Some(self.row(index, kind, node)),
            _ => None,
        })
    }

    /// Describes the fault that starts at that index of the history.
    fn row(&self, index: usize, kind: Kind, node: Option<usize>) -> Row<'_> {
        let history = &self.history[index..];
        let time_of = |phase| {
            let event = Event::Fault(kind, node, phase);
            let entry = history.iter().find(|entry| entry.event == event);
            entry.map_or(self.end, |entry| entry.at)
        };
        let began = history[0].at;
        let last_chance = time_of(Phase::Over) + RENEWAL;
        let during = || history.iter().take_while(|entry| entry.at <= last_chance);
        Row {
            began,
            kind,
            node,
            lasted: time_of(Phase::Undoing) - began,
            replica_marked: during().find_map(|entry| match entry.event {
                Event::Replica(of, Replica::Marked) if Some(of) == node => Some(entry.at - began),
                _ => None,
            }),
            unknown: during().find_map(|entry| match &entry.event {
                Event::Unknown(of, Some(reason)) if Some(*of) == node => {
                    Some((entry.at - began, reason.as_str()))
                }
                _ => None,
            }),
        }
    }

    fn write_violations(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (step, checked) in &self.steps {
            for (at, Violation { rule, text }) in &checked.violations {
                writeln!(f, "Violation of {rule:?} at {at:.1?} ({step:?}): {text}")?;
                let context = at.saturating_sub(CONTEXT)..=*at;
                for entry in self.history.iter().filter(|it| context.contains(&it.at)) {
                    writeln!(f, "{:7.1} s  {}", entry.at.as_secs_f64(), entry.event)?;
                }
                writeln!(f)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |took: Duration| format!("{:8.1} s", took.as_secs_f64());
        let replica = self.replica_marked.map_or_else(|| "-".into(), seconds);
        let result = match self.unknown {
            _ if !self.kind.is_node_failure() => String::new(),
            Some((took, reason)) => {
                format!("{replica:>10}  {}  {KUBERNETES}  {reason}", seconds(took))
            }
            None => format!("{replica:>10}  not marked"),
        };
        let (began, lasted) = (self.began.as_secs(), self.lasted.as_secs());
        let (kind, target) = (self.kind, target_name(self.node));
        let row = format!("{began:5} s  {kind:<23}  {target:<7}  {lasted:4} s  {result}");
        f.write_str(row.trim_end())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_violations(f)?;
        writeln!(
            f,
            "  start  fault                    target   lasted  replica in  Unknown in  Kubernetes  reason"
        )?;
        for row in self.rows() {
            writeln!(f, "{row}")?;
        }
        for (step, Checked { checker, .. }) in &self.steps {
            writeln!(f, "\n{step:?}: {}\n{}", checker.tally(), checker.bounds())?;
        }
        let (early, silent) = self.early_marks();
        writeln!(
            f,
            "\nsilent hosts whose replica was marked first: {early} of {silent}"
        )?;
        match self.problem() {
            None => write!(f, "passed: no violation in {} s", self.end.as_secs()),
            Some(problem) => write!(f, "FAILED: {problem}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::history::AgentPod;

    /// The kubelet of a host that answers hangs at 20 s.
    fn report(marked_at: u64, error: Option<anyhow::Error>) -> Report {
        let fault = |phase| Event::Fault(Kind::KubeletHung, Some(4), phase);
        let events = [
            (0, Event::AgentPod(4, AgentPod::Running)),
            (20, fault(Phase::Applying)),
            (20, fault(Phase::Active)),
            (marked_at, Event::Unknown(4, Some("KubeletDown".into()))),
            (marked_at, Event::Replica(4, Replica::Marked)),
            (90, fault(Phase::Undoing)),
            (90, fault(Phase::Over)),
        ];
        checked(events.into(), error)
    }

    fn checked(mut events: Vec<(u64, Event)>, error: Option<anyhow::Error>) -> Report {
        events.sort_by_key(|(second, _)| *second);
        let history = events.into_iter().map(|(second, event)| Entry {
            at: Duration::from_secs(second),
            event,
        });
        let end = Duration::from_mins(2);
        Report::new(history.collect(), end, Leases::Default, error)
    }

    #[test]
    fn a_run_fails_if_the_replicas_of_silent_hosts_wait_for_their_nodes() {
        let passes = |replica_marked_at| {
            let crash = |node| {
                [
                    (20, Event::Fault(Kind::Power, Some(node), Phase::Applying)),
                    (20, Event::Fault(Kind::Power, Some(node), Phase::Active)),
                    (replica_marked_at, Event::Replica(node, Replica::Marked)),
                    (60, Event::Unknown(node, Some("Any".into()))),
                ]
            };
            checked((2..5).flat_map(crash).collect(), None).passed()
        };
        assert!(passes(23) && !passes(59));
    }

    #[test]
    fn a_violation_fails_the_run_and_is_printed_with_its_history() {
        let report = report(30, None);
        let text = report.to_string();
        assert!(!report.passed(), "{text}");
        assert!(text.starts_with("Violation of NotHasty at 30.0s"), "{text}");
        assert!(text.contains("node-4   hung kubelet: Active"), "{text}");
    }

    #[test]
    fn an_incomplete_run_fails() {
        assert!(!report(75, Some(anyhow::anyhow!("no boot"))).passed());
    }
}
