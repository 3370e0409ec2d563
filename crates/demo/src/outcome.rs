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
        json!({
            "event": "summary",
            "scenario": scenario,
            "nodes": seen.picture.nodes.len(),
            "happened": self.happened,
            "written": written.collect::<Vec<_>>(),
            "false_writes": self.false_writes(seen),
            "withheld": self.withheld,
            "metrics": seen.metrics,
            "look_at": self.look_at,
        })
    }

    /// For people.
    pub(super) fn text(&self, seen: &Seen) -> String {
        let mut text = format!("What happened      {}.\n", self.happened);
        // Writing to a String does not fail.
        let _ = writeln!(text, "Marked             {}", wrote(&seen.written));
        let _ = writeln!(text, "Not marked         {}", self.withheld);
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

/// One below the other, in the column of the texts.
fn listed<T: AsRef<str>>(lines: &[T]) -> String {
    let lines: Vec<_> = lines.iter().map(AsRef::as_ref).collect();
    lines.join("\n                   ")
}
