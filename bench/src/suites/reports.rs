//! Measurements on a real control plane that live beside the tests whose rig they share, leave
//! reports, and are run and read from here.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::Value;

use crate::cli::How;
use crate::figures::{Figure, Findings, Phase, Unit};
use crate::limits::{Limits, blocking_within};
use crate::machine::Watch;
use crate::progress::Progress;

/// What the rig runs.
pub(super) const KUBERNETES: &str = "Kubernetes 1.37.2";
/// Of a bench, with all that has to be built for it.
pub(super) const LIMITS: Limits = Limits::of_time(Duration::from_hours(2));
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A bench that leaves a report.
struct Bench {
    bench: &'static str,
    report: &'static str,
    what: &'static str,
    /// About as long as it takes once it is built.
    takes: Duration,
    figures: fn(&Value) -> Vec<Figure>,
}

const E2E: Bench = Bench {
    bench: "e2e_report",
    report: "e2e",
    what: "twelve real kubelets die, with swimlet and without",
    takes: Duration::from_mins(4),
    figures: of_e2e,
};

const MASS: Bench = Bench {
    bench: "mass_report",
    report: "mass",
    what: "1,667 of 5,000 Nodes are written to a real API server at once",
    takes: Duration::from_mins(5),
    figures: of_mass,
};

/// Crash to endpoint gone beside the in-tree detection.
pub(crate) fn e2e(how: &How) -> anyhow::Result<Findings> {
    if how.quick {
        bail!(
            "there is no quick run of this suite: `cargo test -p swimlet --test e2e` checks the same \
             control plane in less time"
        );
    }
    Ok(Findings {
        quick: false,
        versions: vec![KUBERNETES.to_owned()],
        phases: vec![blocking_within(LIMITS, |progress| E2E.phase(progress))?],
        ..Findings::default()
    })
}

/// A third of 5,000 Nodes written at once.
pub(super) fn mass() -> anyhow::Result<Phase> {
    blocking_within(LIMITS, |progress| MASS.phase(progress))
}

/// The cargo that built this program, if it is known.
pub(super) fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Builds and runs a bench. Features are those of the whole workspace, so that all benches share one build of
/// what they depend on.
pub(super) fn cargo_bench(name: &str) -> Command {
    let mut command = cargo();
    command.current_dir(env!("CARGO_MANIFEST_DIR"));
    command.args(["bench", "--quiet", "--workspace", "--bench", name]);
    command
}

impl Bench {
    fn phase(&self, progress: &mut Progress) -> anyhow::Result<Phase> {
        progress.begin(&format!("{} is built", self.bench), 1);
        self.run(cargo_bench(self.bench).arg("--no-run"), || {})?;
        progress.begin(self.what, self.takes.as_secs());
        let watch = Watch::start();
        self.run(&mut cargo_bench(self.bench), || {
            progress.reached(watch.seconds() as u64)
        })?;
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let path = root.join(format!("target/reports/{}.json", self.report));
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let report: Value = serde_json::from_str(&text)?;
        Ok(Phase {
            name: self.what.to_owned(),
            figures: (self.figures)(&report["figures"]),
            series: Vec::new(),
            load: watch.load(),
        })
    }

    fn run(&self, cargo: &mut Command, meanwhile: impl Fn()) -> anyhow::Result<()> {
        // What it prints is in its report.
        let running = cargo.stdout(Stdio::null()).spawn();
        let mut running = running.context("cargo cannot be run")?;
        loop {
            match running.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(_) => bail!("the bench {} failed; its message stands above", self.bench),
                None => std::thread::sleep(LOOK_EVERY),
            }
            meanwhile();
        }
    }
}

fn of_e2e(report: &Value) -> Vec<Figure> {
    let of = |side: &str, stage: &str| &report[side][format!("crash_to_{stage}_ms")];
    let mut figures = Vec::new();
    for (side, who) in [("with_swimlet", "swimlet"), ("in_tree", "Kubernetes alone")] {
        for (stage, what) in [
            ("unknown", "Unknown"),
            ("tainted", "the first taint"),
            ("pod_not_ready", "pod NotReady"),
            ("endpoint_gone", "endpoint gone"),
        ] {
            let name = format!("{who}: crash to {what}, median");
            let figure = Figure::new(name, Unit::Millis, of(side, stage)["p50"].as_f64());
            figures.push(match (side, stage) {
                ("with_swimlet", "unknown") => figure.aim(6_000.0),
                _ => figure,
            });
        }
    }
    let [ours, theirs] = ["with_swimlet", "in_tree"].map(|side| of(side, "endpoint_gone"));
    let name = "swimlet: endpoints of the dead that stayed";
    figures.push(Figure::new(name, Unit::Count, ours["never"].as_f64()).must(0.0));
    let medians = ours["p50"].as_f64().zip(theirs["p50"].as_f64());
    let ratio = medians.map(|(ours, theirs)| ours / theirs);
    let name = "crash to endpoint gone, swimlet's by Kubernetes'";
    figures.push(Figure::new(name, Unit::Ratio, ratio).aim(1.0 / 6.0));
    figures
}

fn of_mass(report: &Value) -> Vec<Figure> {
    let figure =
        |name, unit, at| Figure::new(name, unit, report.pointer(at).and_then(Value::as_f64));
    vec![
        figure(
            "until the last is written",
            Unit::Millis,
            "/all_nodes_written_ms",
        )
        .aim(10_000.0),
        figure("Nodes written", Unit::Throughput, "/nodes_per_second"),
        figure(
            "Nodes written by a bare loop",
            Unit::Throughput,
            "/bare_loop_nodes_per_second",
        ),
        figure(
            "until the last of their pods is marked",
            Unit::Millis,
            "/all_pods_marked_ms",
        ),
        figure(
            "memory of who watches them",
            Unit::Megabytes,
            "/watching/resident_mib",
        )
        .aim(150.0),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Guards a report whose fields were renamed: what is not there is no zero.
    #[test]
    fn a_report_is_read_by_its_names() {
        let side = |ms: u64| {
            let stages = ["unknown", "tainted", "pod_not_ready", "endpoint_gone"];
            let seen = |stage| {
                (
                    format!("crash_to_{stage}_ms"),
                    json!({ "p50": ms, "never": 0 }),
                )
            };
            Value::from_iter(stages.map(seen))
        };
        let report = json!({ "with_swimlet": side(5_000), "in_tree": side(50_000) });
        let figures = of_e2e(&report);
        assert!(figures.iter().all(|figure| figure.value.is_some()));
        assert_eq!(figures.last().unwrap().value, Some(0.1));
        let figures = of_e2e(&json!({}));
        assert!(figures.iter().all(|figure| figure.value.is_none()));
    }
}
