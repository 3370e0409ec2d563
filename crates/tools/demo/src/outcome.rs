//! The summary of a scenario, as text and as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::observed::{Mark, Observed, ReplicaMark};
use super::printer::{format_seconds, millis};

pub(super) struct Outcome {
    /// A description of the fault.
    pub(super) fault: String,
    /// What swimlet suppressed or delayed, and by which rule.
    pub(super) suppressed: String,
    /// The nodes that really failed. Marking any other is a false positive.
    pub(super) failed: BTreeSet<String>,
    /// The commands and runbooks for an operator.
    pub(super) references: &'static [&'static str],
    /// The steps to compare with Kubernetes alone, if the scenario has any.
    pub(super) milestones: Vec<Milestone>,
}

/// When one step of a recovery happened.
pub(super) struct Milestone {
    /// Its name in JSON.
    pub(super) step: &'static str,
    pub(super) text: &'static str,
    /// The time since the failure.
    pub(super) after: Duration,
    /// What Kubernetes does by default. The demo does not measure it.
    pub(super) without_swimlet: &'static str,
}

impl Outcome {
    fn false_positives(&self, observed: &Observed) -> usize {
        let marked = observed.marked.keys();
        marked.filter(|node| !self.failed.contains(*node)).count()
    }

    pub(super) fn to_json(&self, scenario: &str, observed: &Observed) -> Value {
        let marked = observed.marked.iter().map(|(node, mark)| {
            let Mark {
                reason,
                after,
                count,
            } = mark;
            json!({ "node": node, "reason": reason, "after_ms": millis(*after), "times": count })
        });
        let replicas = observed.marked_replicas.iter().map(|(node, mark)| {
            json!({ "node": node, "after_ms": millis(mark.after), "times": mark.count })
        });
        let mut object = json!({
            "event": "summary",
            "scenario": scenario,
            "nodes": observed.snapshot.nodes.len(),
            "happened": self.fault,
            "replicas_marked": replicas.collect::<Vec<_>>(),
            "written": marked.collect::<Vec<_>>(),
            "false_writes": self.false_positives(observed),
            "withheld": self.suppressed,
            "metrics": observed.metrics,
            "look_at": self.references,
        });
        if !self.milestones.is_empty() {
            let time = |milestone: &Milestone| json!({ "step": milestone.step, "after_ms": millis(milestone.after), "kubernetes_alone": milestone.without_swimlet });
            object["times"] = self.milestones.iter().map(time).collect();
        }
        object
    }

    pub(super) fn to_text(&self, observed: &Observed) -> String {
        let mut text = format!("What happened      {}.\n", self.fault);
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "Replicas marked    {}",
            format_replica_marks(&observed.marked_replicas)
        );
        let _ = writeln!(
            text,
            "Nodes marked       {}",
            format_marks(&observed.marked)
        );
        if self.milestones.is_empty() {
            let _ = writeln!(text, "Not marked         {}", self.suppressed);
        } else {
            let _ = writeln!(
                text,
                "Times              {}",
                format_milestones(&self.milestones)
            );
            let _ = writeln!(text, "Held back          {}", self.suppressed);
        }
        let _ = writeln!(
            text,
            "Metrics            {}",
            join_indented(&observed.metrics)
        );
        let _ = writeln!(
            text,
            "Where to look      {}",
            join_indented(self.references)
        );
        text
    }
}

/// Lists the nodes whose replicas were marked.
fn format_replica_marks(marked: &BTreeMap<String, ReplicaMark>) -> String {
    let Some(latest) = marked.values().map(|mark| mark.after).max() else {
        return "none.".to_owned();
    };
    let name = |(node, mark): (&String, &ReplicaMark)| match mark.count {
        1 => node.clone(),
        count => format!("{node} ({count} times)"),
    };
    let names = Vec::from_iter(marked.iter().map(name)).join(", ");
    let first = if marked.values().any(|mark| mark.count > 1) {
        "the first time "
    } else {
        ""
    };
    format!(
        "NotReady on {names}, {first}within {}.",
        format_seconds(latest)
    )
}

/// Lists the marked Nodes, one line per reason.
fn format_marks(marked: &BTreeMap<String, Mark>) -> String {
    let mut by_reason: BTreeMap<&str, (Vec<&str>, Duration)> = BTreeMap::new();
    for (node, mark) in marked {
        let (nodes, latest) = by_reason.entry(&mark.reason).or_default();
        nodes.push(node);
        *latest = mark.after.max(*latest);
    }
    if by_reason.is_empty() {
        return "none.".to_owned();
    }
    let line = |(reason, (nodes, latest)): (&str, (Vec<&str>, Duration))| {
        let (names, latest) = (nodes.join(", "), format_seconds(latest));
        format!("Ready=Unknown ({reason}) on {names}, within {latest}.")
    };
    join_indented(&by_reason.into_iter().map(line).collect::<Vec<_>>())
}

/// A table of swimlet's times beside those of Kubernetes alone.
fn format_milestones(milestones: &[Milestone]) -> String {
    let row = |step: &str, with_swimlet: &str, without_swimlet: &str| {
        format!("{step:<26}{with_swimlet:>7}   {without_swimlet}")
    };
    let mut rows = vec![row(
        "since the failure",
        "swimlet",
        "Kubernetes alone, by its defaults",
    )];
    rows.extend(milestones.iter().map(|milestone| {
        row(
            milestone.text,
            &format_seconds(milestone.after),
            milestone.without_swimlet,
        )
    }));
    join_indented(&rows)
}

/// Joins lines, indented to the summary's second column.
fn join_indented<T: AsRef<str>>(lines: &[T]) -> String {
    let lines: Vec<_> = lines.iter().map(AsRef::as_ref).collect();
    lines.join("\n                   ")
}
