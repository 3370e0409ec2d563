//! What became of an incident: for people, and as the last JSON object.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::seen::{Seen, Written};
use super::teller::{millis, shown};

/// What became of an incident.
pub(super) struct Outcome {
    /// What went wrong.
    pub(super) happened: String,
    /// What swimlet did not do, and by which rule.
    pub(super) withheld: String,
    /// Nodes that were gone: a write about any other was a mistake.
    pub(super) gone: BTreeSet<String>,
    /// Where an operator looks: commands, and runbooks.
    pub(super) look_at: &'static [&'static str],
    /// The steps to compare with Kubernetes alone, if the scenario has any.
    pub(super) times: Vec<Milestone>,
}

/// When one step of a recovery happened.
pub(super) struct Milestone {
    /// Its name in JSON.
    pub(super) step: &'static str,
    pub(super) text: &'static str,
    /// The time since the failure.
    pub(super) after: Duration,
    /// What Kubernetes does by default. The demo does not measure it.
    pub(super) alone: &'static str,
}

impl Outcome {
    /// Living nodes that were written.
    fn false_writes(&self, seen: &Seen) -> usize {
        let written = seen.written.keys();
        written.filter(|node| !self.gone.contains(*node)).count()
    }

    /// For programs.
    pub(super) fn object(&self, scenario: &str, seen: &Seen) -> Value {
        let written = seen.written.iter().map(|(node, written)| {
            let Written {
                reason,
                after,
                times,
            } = written;
            json!({ "node": node, "reason": reason, "after_ms": millis(*after), "times": times })
        });
        let mut object = json!({
            "event": "summary",
            "scenario": scenario,
            "nodes": seen.picture.nodes.len(),
            "happened": self.happened,
            "written": written.collect::<Vec<_>>(),
            "false_writes": self.false_writes(seen),
            "withheld": self.withheld,
            "metrics": seen.metrics,
            "look_at": self.look_at,
        });
        if !self.times.is_empty() {
            let time = |it: &Milestone| json!({ "step": it.step, "after_ms": millis(it.after), "kubernetes_alone": it.alone });
            object["times"] = self.times.iter().map(time).collect();
        }
        object
    }

    /// For people.
    pub(super) fn text(&self, seen: &Seen) -> String {
        let mut text = format!("What happened      {}.\n", self.happened);
        // Writing to a String does not fail.
        let _ = writeln!(text, "Marked             {}", wrote(&seen.written));
        if self.times.is_empty() {
            let _ = writeln!(text, "Not marked         {}", self.withheld);
        } else {
            let _ = writeln!(text, "Times              {}", compared(&self.times));
            let _ = writeln!(text, "Held back          {}", self.withheld);
        }
        let _ = writeln!(text, "Metrics            {}", listed(&seen.metrics));
        let _ = writeln!(text, "Where to look      {}", listed(self.look_at));
        text
    }
}

/// One line for each reason.
fn wrote(written: &BTreeMap<String, Written>) -> String {
    let mut by_reason: BTreeMap<&str, (Vec<&str>, Duration)> = BTreeMap::new();
    for (node, written) in written {
        let (nodes, latest) = by_reason.entry(&written.reason).or_default();
        nodes.push(node);
        *latest = written.after.max(*latest);
    }
    if by_reason.is_empty() {
        return "no node.".to_owned();
    }
    let line = |(reason, (nodes, latest)): (&str, (Vec<&str>, Duration))| {
        let (who, latest) = (nodes.join(", "), shown(latest));
        format!("Ready=Unknown ({reason}) on {who}, within {latest}.")
    };
    listed(&by_reason.into_iter().map(line).collect::<Vec<_>>())
}

/// A table of swimlet's times beside those of Kubernetes alone.
fn compared(times: &[Milestone]) -> String {
    let row = |step: &str, ours: &str, alone: &str| format!("{step:<26}{ours:>7}   {alone}");
    let mut rows = vec![row(
        "since the failure",
        "swimlet",
        "Kubernetes alone, by its defaults",
    )];
    rows.extend(
        times
            .iter()
            .map(|it| row(it.text, &shown(it.after), it.alone)),
    );
    listed(&rows)
}

/// One below the other, in the column of the texts.
fn listed<T: AsRef<str>>(lines: &[T]) -> String {
    let lines: Vec<_> = lines.iter().map(AsRef::as_ref).collect();
    lines.join("\n                   ")
}
