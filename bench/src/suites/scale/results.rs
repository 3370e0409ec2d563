//! The folder with one report for each phase that has run. Several runs add up to one report.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swimlet_report::{Limit, cargo_command, report, write_to};

use super::plan::Part;
use crate::figures::Findings;

/// What must be equal in reports that are merged, as JSON pointers.
const SAME: [&str; 4] = [
    "/commit",
    "/machine/cpu",
    "/machine/cores",
    "/figures/quick",
];
const FAILED_BEFORE: &str = "An earlier run failed the phase";

pub(super) struct Results {
    folder: PathBuf,
    /// The start of each file's name, which tells clusters of different sizes apart.
    size: String,
    /// This run's command, commit and machine, as they were at its start.
    header: Value,
}

impl Results {
    /// Opens `folder`, or else the one of this commit in `default_parent`. Fails if its reports cannot be merged
    /// with this run's.
    pub(super) fn open(
        folder: Option<&Path>,
        default_parent: &Path,
        size: String,
        quick: bool,
    ) -> Result<Self> {
        let command = cargo_command("swimlet-bench");
        let header = report("bench-scale", &command, &json!({ "quick": quick }));
        let commit = header["commit"].as_str().unwrap_or("unknown");
        let folder = folder.map_or(
            default_parent.join(format!("scale-{commit}")),
            Path::to_owned,
        );
        let folder = std::fs::create_dir_all(&folder)
            .and_then(|()| folder.canonicalize())
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let results = Self {
            folder,
            size,
            header,
        };
        Part::all().try_for_each(|part| results.read(part).map(drop))?;
        Ok(results)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn has_passed(&self, part: Part) -> bool {
        matches!(self.read(part), Ok(Some(findings)) if passes(&findings))
    }

    /// Replaces the result of a phase. A repetition that passes does not hide that it once failed.
    pub(super) fn store(&self, part: Part, mut findings: Findings) -> Result<()> {
        let note = format!("{FAILED_BEFORE} `{part}`.");
        let earlier = self.read(part)?;
        if earlier.is_some_and(|earlier| !passes(&earlier) || earlier.notes.contains(&note)) {
            findings.notes.push(note);
        }
        let mut report = self.header.clone();
        report["figures"] = serde_json::to_value(findings)?;
        Ok(write_to(&self.path(part), &report)?)
    }

    /// Merges all results. If `is_whole_test`, a note names its phases that have none.
    pub(super) fn merge(&self, is_whole_test: bool) -> Result<Findings> {
        let mut merged = Findings::default();
        let (mut aborted, mut missing) = (Vec::new(), Vec::new());
        for part in Part::all() {
            let Some(findings) = self.read(part)? else {
                missing.extend(part.is_in_whole_test().then(|| part.to_string()));
                continue;
            };
            aborted.extend(findings.broken_off.map(|why| format!("{part}: {why}")));
            merged.quick = findings.quick;
            merged.phases.extend(findings.phases);
            add_new(&mut merged.versions, findings.versions);
            add_new(&mut merged.notes, findings.notes);
        }
        // Reports are compared by the names of their phases.
        let mut counts = BTreeMap::new();
        for phase in &mut merged.phases {
            let count = counts.entry(phase.name.clone()).or_insert(0);
            *count += 1;
            if *count > 1 {
                phase.name = format!("{}, trial {count}", phase.name);
            }
        }
        if is_whole_test && !missing.is_empty() {
            let missing = missing.join(", ");
            let note = format!("The test is incomplete. Not run yet: {missing}.");
            merged.notes.push(note);
        }
        merged.broken_off = (!aborted.is_empty()).then(|| aborted.join("; "));
        Ok(merged)
    }

    fn read(&self, part: Part) -> Result<Option<Findings>> {
        let path = self.path(part);
        if !path.exists() {
            return Ok(None);
        }
        let read = || {
            let mut report: Value = serde_json::from_slice(&std::fs::read(&path)?)?;
            for fact in SAME {
                let [theirs, ours] = [&report, &self.header]
                    .map(|report| report.pointer(fact).unwrap_or(&Value::Null));
                ensure!(theirs == ours, "its {fact} is {theirs}, and not {ours}");
            }
            Ok(serde_json::from_value(report["figures"].take())?)
        };
        let findings: Result<Findings> = read();
        findings.map(Some).with_context(|| {
            let path = path.display();
            format!("cannot merge {path}; delete it, or pass another --results")
        })
    }

    fn path(&self, part: Part) -> PathBuf {
        self.folder.join(format!("{}-{part}.json", self.size))
    }
}

pub(super) fn passes(findings: &Findings) -> bool {
    findings.limits().iter().all(Limit::holds)
}

fn add_new(all: &mut Vec<String>, lines: Vec<String>) {
    for line in lines {
        if !all.contains(&line) {
            all.push(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use temp_dir::TempDir;

    use super::super::options::{Leases, Step};
    use super::*;
    use crate::figures::{Figure, Phase};

    const IDLE: Part = Part {
        leases: Leases::Off,
        step: Step::Idle,
    };
    const ZONE: Part = Part {
        step: Step::Zone,
        ..IDLE
    };

    fn open(folder: &TempDir, quick: bool) -> Result<Results> {
        Results::open(None, folder.path(), "40".to_owned(), quick)
    }

    fn findings(names: &[&str], false_marks: usize) -> Findings {
        let phase = |name: &&str| Phase {
            name: (*name).to_owned(),
            figures: vec![Figure::count("false marks", false_marks).must(0.0)],
            ..Phase::default()
        };
        Findings {
            phases: names.iter().map(phase).collect(),
            ..Findings::default()
        }
    }

    #[test]
    fn runs_add_up_and_an_aborted_phase_loses_no_other() {
        let folder = TempDir::new().unwrap();
        let aborted = Findings {
            broken_off: Some("no recovery".to_owned()),
            ..findings(&["start"], 0)
        };
        open(&folder, false).unwrap().store(ZONE, aborted).unwrap();
        let results = open(&folder, false).unwrap();
        results
            .store(IDLE, findings(&["start", "idle"], 0))
            .unwrap();

        assert!(results.has_passed(IDLE) && !results.has_passed(ZONE));
        let merged = results.merge(true).unwrap();
        let names = Vec::from_iter(merged.phases.iter().map(|phase| phase.name.as_str()));
        assert_eq!(names, ["start", "idle", "start, trial 2"]);
        assert_eq!(merged.broken_off.unwrap(), "zone: no recovery");
        assert!(merged.notes[0].contains("Not run yet: one, ten,"));
    }

    #[test]
    fn a_repetition_does_not_hide_a_failure() {
        let folder = TempDir::new().unwrap();
        let results = open(&folder, false).unwrap();
        for false_marks in [1, 0, 0] {
            results
                .store(ZONE, findings(&["zone"], false_marks))
                .unwrap();
        }
        let merged = results.merge(false).unwrap();
        assert!(passes(&merged));
        assert_eq!(merged.notes, ["An earlier run failed the phase `zone`."]);
    }

    #[test]
    fn results_of_another_commit_or_of_a_quick_run_are_not_merged() {
        let folder = TempDir::new().unwrap();
        let mut results = open(&folder, false).unwrap();
        results.store(IDLE, findings(&["idle"], 0)).unwrap();
        assert!(open(&folder, true).is_err());
        results.header["commit"] = "0000000".into();
        let error = results.merge(false).unwrap_err();
        assert!(format!("{error:#}").contains("its /commit is"), "{error:#}");
    }
}
