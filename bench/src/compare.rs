//! Compares two reports, ignoring differences within noise.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, bail};
use serde_json::Value;

use crate::figures::{Figure, Findings, Phase};
use crate::table::shown;

/// A report that was read back.
pub(crate) struct Report {
    suite: String,
    /// The number of CPUs and their model.
    machine: [Value; 2],
    pub(crate) findings: Findings,
}

/// Reads two reports of the same suite, and describes their differences.
pub(crate) fn compare(old: &Path, new: &Path) -> anyhow::Result<String> {
    let (old, new) = (Report::read(old)?, Report::read(new)?);
    if old.suite != new.suite || old.findings.quick != new.findings.quick {
        bail!("cannot compare reports of different suites, or a quick run with a full one");
    }
    Ok(changes(&old, &new))
}

impl Report {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let what = || format!("{} is not a swimlet-bench report", path.display());
        let text = std::fs::read_to_string(path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let report: Value = serde_json::from_str(&text).with_context(what)?;
        let findings: Findings =
            serde_json::from_value(report["figures"].clone()).with_context(what)?;
        Ok(Self {
            suite: report["report"].as_str().with_context(what)?.to_owned(),
            machine: ["cores", "cpu"].map(|fact| report["machine"][fact].clone()),
            findings,
        })
    }
}

fn changes(old: &Report, new: &Report) -> String {
    let mut text = String::new();
    for (which, report) in [("older", old), ("newer", new)] {
        if let Some(why) = &report.findings.broken_off {
            let _ = writeln!(text, "The {which} run was aborted: {why}");
        }
    }
    let mut same = 0;
    for (phase, figure) in figures(new) {
        let name = format!("{}: {}", phase.name, figure.name);
        let Some((phase_before, before)) = same_as(old, phase, figure) else {
            let _ = writeln!(text, "new      {name}");
            continue;
        };
        let Some(change) = change(before, figure) else {
            same += 1;
            continue;
        };
        let doubt = if new.findings.is_simulated() || !figure.unit.is_disturbed() {
            let seeds = old.findings.seed.zip(new.findings.seed);
            let others = seeds.is_some_and(|(before, after)| before != after);
            others.then(|| "another seed".to_owned())
        } else if old.machine != new.machine {
            Some("another machine".to_owned())
        } else {
            phase.load.distrust().or(phase_before.load.distrust())
        };
        let _ = match doubt {
            Some(why) => writeln!(text, "unclear  {name} ({why})"),
            None => writeln!(text, "changed  {name}: {change}"),
        };
    }
    for (phase, figure) in figures(old) {
        if same_as(new, phase, figure).is_none() {
            let _ = writeln!(text, "gone     {}: {}", phase.name, figure.name);
        }
    }
    let _ = writeln!(text, "{same} figures are the same within their noise.");
    text
}

/// All figures of a report, with their phases.
fn figures(report: &Report) -> impl Iterator<Item = (&Phase, &Figure)> {
    let phases = report.findings.phases.iter();
    phases.flat_map(|phase| phase.figures.iter().map(move |figure| (phase, figure)))
}

/// Finds the corresponding figure in another report.
fn same_as<'a>(
    report: &'a Report,
    phase: &Phase,
    figure: &Figure,
) -> Option<(&'a Phase, &'a Figure)> {
    figures(report).find(|(its, it)| its.name == phase.name && it.name == figure.name)
}

/// How a figure changed, if it did by more than noise.
fn change(old: &Figure, new: &Figure) -> Option<String> {
    let told = |figure: &Figure| shown(figure.value, figure.unit);
    match (old.value, new.value) {
        (None, None) => None,
        (Some(before), Some(after)) => {
            let apart = (after - before).abs();
            let noise = before.abs().max(after.abs()) * new.unit.noise();
            let part = if before == 0.0 {
                String::new()
            } else {
                format!(", {:+.0} %", (after - before) / before * 100.0)
            };
            (apart > noise).then(|| format!("{} → {}{part}", told(old), told(new)))
        }
        _ => Some(format!("{} → {}", told(old), told(new))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Unit;
    use crate::machine::Load;

    fn report(value: f64, others: f64) -> Report {
        let phase = Phase {
            name: "steady".to_owned(),
            figures: vec![
                Figure::new("sent", Unit::BytesPerSecond, value),
                Figure::new("CPU", Unit::Cores, value),
            ],
            load: Load {
                seconds: 10.0,
                cores: 2.0,
                own: 0.2,
                others,
            },
            ..Phase::default()
        };
        Report {
            suite: "scale".to_owned(),
            machine: [Value::from(2), Value::from("a processor")],
            findings: Findings {
                phases: vec![phase],
                ..Findings::default()
            },
        }
    }

    /// The manual takes its figures from these.
    #[test]
    fn no_stored_report_broke_off() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("results");
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let report: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
            assert_eq!(report["figures"]["broken_off"], Value::Null, "{path:?}");
        }
    }

    /// A run that was aborted or measured less must not be reported as unchanged.
    #[test]
    fn what_is_missing_is_told() {
        let (old, mut new) = (report(100.0, 0.0), report(100.0, 0.0));
        new.findings.phases.clear();
        new.findings.broken_off = Some("it was interrupted".to_owned());
        let text = changes(&old, &new);
        assert!(text.contains("The newer run was aborted: it was interrupted"));
        assert!(text.contains("gone     steady: sent"), "{text}");
        assert!(changes(&new, &old).contains("new      steady: sent"));
    }
}
