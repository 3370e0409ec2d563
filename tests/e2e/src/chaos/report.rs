//! The result of a run: each failure's time, the violations, and how much was exempt.

use std::fmt;
use std::time::Duration;

use swimlet_checker::{Bounds, RENEWAL, Tally, Violation};

use super::fault::Kind;
use super::history::{Entry, Event, Phase, target_name};
use super::{Leases, truth};

/// With default Leases: the grace period, less up to one renewal interval, plus up to one check.
const KUBERNETES: &str = "40 to 60 s";
/// How much of the history is printed before a violation.
const CONTEXT: Duration = Duration::from_secs(150);

/// A checked history.
#[derive(Debug)]
pub struct Report {
    history: Vec<Entry>,
    end: Duration,
    violations: Vec<(Duration, Violation)>,
    tally: Tally,
    bounds: Bounds,
    /// Why the run ended early.
    error: Option<anyhow::Error>,
}

impl Report {
    pub(super) fn new(
        history: Vec<Entry>,
        end: Duration,
        leases: Leases,
        error: Option<anyhow::Error>,
    ) -> Self {
        let (violations, checker) = truth::check(&history, end, leases);
        Self {
            history,
            end,
            violations,
            tally: checker.tally().clone(),
            bounds: checker.bounds(),
            error,
        }
    }

    /// Whether the run completed without a violation, and at most half of its failures were exempt.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.problem().is_none()
    }

    fn problem(&self) -> Option<String> {
        let failures = &self.tally.not_later;
        match (self.violations.len(), &self.error) {
            (0, None) if failures.held >= failures.exempt_total() => None,
            (0, None) => Some("most failures were exempt, so the run proves little".into()),
            (count, None) => Some(format!("violations: {count}")),
            (count, Some(error)) => Some(format!(
                "violations: {count}; the run could not be completed: {error:#}"
            )),
        }
    }

    /// Prints the fault that `history` starts with.
    fn write_fault(
        &self,
        f: &mut fmt::Formatter<'_>,
        history: &[Entry],
        kind: Kind,
        node: Option<usize>,
    ) -> fmt::Result {
        let time_of = |phase| {
            let event = Event::Fault(kind, node, phase);
            let entry = history.iter().find(|entry| entry.event == event);
            entry.map_or(self.end, |entry| entry.at)
        };
        let began = history[0].at;
        let last_chance = time_of(Phase::Over) + RENEWAL;
        let mut during = history.iter().take_while(|entry| entry.at <= last_chance);
        let unknown = during.find_map(|entry| match &entry.event {
            Event::Unknown(of, Some(reason)) if Some(*of) == node => Some((entry.at, reason)),
            _ => None,
        });
        let result = match unknown {
            _ if !kind.is_node_failure() => String::new(),
            Some((at, reason)) => {
                let took = (at - began).as_secs_f64();
                format!("{took:8.1} s  {KUBERNETES}  {reason}")
            }
            None => "not marked".into(),
        };
        let lasted = (time_of(Phase::Undoing) - began).as_secs();
        let (began, target) = (began.as_secs(), target_name(node));
        let row = format!("{began:5} s  {kind:<23}  {target:<7}  {lasted:4} s  {result}");
        writeln!(f, "{}", row.trim_end())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Violation { rule, text }) in &self.violations {
            writeln!(f, "Violation of {rule:?} at {at:.1?}: {text}")?;
            let context = at.saturating_sub(CONTEXT)..=*at;
            for entry in self
                .history
                .iter()
                .filter(|entry| context.contains(&entry.at))
            {
                writeln!(f, "{:7.1} s  {}", entry.at.as_secs_f64(), entry.event)?;
            }
            writeln!(f)?;
        }
        writeln!(
            f,
            "  start  fault                    target   lasted  Unknown in  Kubernetes  reason"
        )?;
        for (index, entry) in self.history.iter().enumerate() {
            if let Event::Fault(kind, node, Phase::Applying) = entry.event {
                self.write_fault(f, &self.history[index..], kind, node)?;
            }
        }
        writeln!(f, "\n{}\n{}", self.tally, self.bounds)?;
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
            (90, fault(Phase::Undoing)),
            (90, fault(Phase::Over)),
        ];
        let history = events.map(|(second, event)| Entry {
            at: Duration::from_secs(second),
            event,
        });
        Report::new(
            history.into(),
            Duration::from_mins(2),
            Leases::Default,
            error,
        )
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
