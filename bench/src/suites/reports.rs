//! Runs the benchmarks in `benches/` that belong to a suite, and converts their reports to figures.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::Value;
use swimlet_rig::{Component, output_of};

use crate::figures::{Figure, Findings, Phase, Series, Unit};
use crate::limits::{Limits, blocking_within};
use crate::machine::Watch;
use crate::progress::Progress;
use crate::suites::How;

/// Of a bench, with all that has to be built for it.
pub(super) const LIMITS: Limits = Limits::of_time(Duration::from_hours(2));
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What `e2e` compares: the key in its report, and the name.
const SIDES: [(&str, &str); 3] = [
    ("with_swimlet", "swimlet"),
    ("in_tree", "Kubernetes alone"),
    ("tuned", "Kubernetes tuned"),
];

const FALSE_POSITIVES: &str = "healthy nodes marked when an API server fails";

/// A bench that leaves a report.
struct Bench {
    bench: &'static str,
    report: &'static str,
    what: &'static str,
    /// About as long as it takes once it is built.
    takes: Duration,
    figures: fn(&Value) -> Vec<Figure>,
    series: fn(&Value) -> Vec<Series>,
    /// Cargo's profile. `test` will do where the bench only drives what it measures.
    profile: &'static str,
}

const E2E: Bench = Bench {
    bench: "e2e_report",
    report: "e2e",
    what: "workers lose power: Kubernetes' defaults, Kubernetes tuned, swimlet",
    takes: Duration::from_mins(20),
    figures: of_e2e,
    series: failed_requests,
    profile: "test",
};

const CONNECTIONS: Bench = Bench {
    bench: "connections_report",
    report: "connections",
    what: "open connections to a crashed worker: Kubernetes, swimlet, the connection cleaner",
    takes: Duration::from_mins(11),
    figures: of_connections,
    series: |_| Vec::new(),
    profile: "test",
};

/// Crash to endpoint gone beside the in-tree detection.
pub(crate) fn e2e(how: &How) -> anyhow::Result<Findings> {
    if how.quick {
        bail!(
            "there is no quick run of this suite: `tests/run e2e --ignored full_defaults_a_replica` measures \
             swimlet and one tuning in less time"
        );
    }
    let run =
        |bench: &'static Bench| blocking_within(LIMITS, move |progress| bench.phase(progress));
    Ok(Findings {
        quick: false,
        versions: vec![kubernetes_version()?],
        phases: vec![run(&E2E)?, run(&CONNECTIONS)?],
        ..Findings::default()
    })
}

/// The release that the test cluster runs, such as `Kubernetes v1.37.2`.
pub(super) fn kubernetes_version() -> anyhow::Result<String> {
    let version = output_of(Component::ApiServer.command()?.arg("--version"))?;
    Ok(version.trim().to_owned())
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
        progress.begin(&format!("building {}", self.bench), 1);
        self.run(self.cargo().arg("--no-run"), || {})?;
        progress.begin(self.what, self.takes.as_secs());
        let watch = Watch::start();
        self.run(&mut self.cargo(), || {
            progress.reached(watch.seconds() as u64)
        })?;
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let path = root.join(format!("target/reports/{}.json", self.report));
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let report: Value = serde_json::from_str(&text)?;
        Ok(Phase {
            name: self.what.to_owned(),
            figures: (self.figures)(&report["figures"]),
            series: (self.series)(&report["figures"]),
            load: watch.load(),
        })
    }

    fn cargo(&self) -> Command {
        let mut command = cargo_bench(self.bench);
        command.args(["--profile", self.profile]);
        command
    }

    fn run(&self, cargo: &mut Command, meanwhile: impl Fn()) -> anyhow::Result<()> {
        // What it prints is in its report.
        let running = cargo.stdout(Stdio::null()).spawn();
        let mut running = running.context("cannot run cargo")?;
        loop {
            match running.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(_) => bail!("the benchmark {} failed; see its output above", self.bench),
                None => std::thread::sleep(LOOK_EVERY),
            }
            meanwhile();
        }
    }
}

fn of_e2e(report: &Value) -> Vec<Figure> {
    let of = |side: &str, stage: &str| &report[side][format!("crash_to_{stage}_ms")];
    let mut figures = Vec::new();
    for (what, unit, key) in [
        ("Lease duration", Unit::Seconds, "lease_duration_s"),
        ("grace period", Unit::Seconds, "grace_period_s"),
    ] {
        figures.push(Figure::new(
            format!("Kubernetes tuned: {what}"),
            unit,
            report["tuned"][key].as_f64(),
        ));
    }
    for (side, who) in SIDES {
        figures.extend(costs(who, &report[side]));
        for (stage, what) in [
            ("unknown", "Unknown"),
            ("tainted", "the first taint"),
            ("pod_not_ready", "pod NotReady"),
            ("endpoint_gone", "endpoint gone"),
        ] {
            let name = format!("{who}: crash to {what}, median");
            let figure = Figure::new(name, Unit::Millis, of(side, stage)["p50"].as_f64());
            figures.push(match (side, stage) {
                ("with_swimlet", "unknown") => figure.aim(45_000.0),
                ("with_swimlet", "endpoint_gone") => figure.aim(4_000.0),
                _ => figure,
            });
        }
    }
    for tuning in report["tunings"].as_array().into_iter().flatten() {
        let name = format!(
            "Kubernetes with a grace period of {} s: {FALSE_POSITIVES}",
            tuning["grace_period_s"]
        );
        figures.push(Figure::new(
            name,
            Unit::Count,
            tuning["living_nodes_marked"].as_f64(),
        ));
    }
    let median = |side| of(side, "endpoint_gone")["p50"].as_f64();
    for ((side, who), times_as_soon) in [(SIDES[2], 2.5), (SIDES[1], 6.0)] {
        let medians = median("with_swimlet").zip(median(side));
        let ratio = medians.map(|(ours, theirs)| ours / theirs);
        let name = format!("crash to endpoint gone, relative to {who}");
        figures.push(Figure::new(name, Unit::Ratio, ratio).aim(1.0 / times_as_soon));
    }
    figures
}

/// What one configuration costs: the user's requests, the API server's writes, false positives.
fn costs(who: &str, side: &Value) -> [Figure; 3] {
    let figure = |what: &str, unit, value: &Value| {
        Figure::new(format!("{who}: {what}"), unit, value.as_f64())
    };
    let marked = figure(FALSE_POSITIVES, Unit::Count, &side["living_nodes_marked"]);
    [
        figure(
            "failed requests, median",
            Unit::Count,
            &side["failed_requests"]["p50"],
        ),
        figure(
            "Lease writes",
            Unit::Throughput,
            &side["lease_writes_per_s"],
        ),
        if who == "swimlet" {
            marked.must(0.0)
        } else {
            marked
        },
    ]
}

/// For each side, the mean number of requests that had failed by each second after a power loss.
fn failed_requests(report: &Value) -> Vec<Series> {
    const SECONDS: u32 = 60;
    let series = |(side, who): (&str, &str)| {
        let losses = report[side]["failed_requests_at_ms"].as_array()?;
        let failed = losses.iter().filter_map(Value::as_array).flatten();
        let point = |second: f64| {
            let sent = failed.clone().filter_map(Value::as_f64);
            let count = sent.filter(|ms| *ms < second * 1_000.0).count();
            (second, count as f64 / losses.len() as f64)
        };
        let points = (0..=SECONDS).map(f64::from).map(point).collect();
        Some(Series {
            name: who.to_owned(),
            points,
        })
    };
    SIDES.into_iter().filter_map(series).collect()
}

fn of_connections(report: &Value) -> Vec<Figure> {
    let limit = report["limit_s"].as_f64();
    let mut figures = vec![Figure::new(
        "a stuck client counts as",
        Unit::Seconds,
        limit,
    )];
    for (side, who) in [("with_cleaner", "with the cleaner"), SIDES[0], SIDES[1]] {
        let trials = report[side]["trials"].as_f64();
        figures.push(Figure::new(format!("{who}: trials"), Unit::Count, trials));
        let clients = report[side]["crash_to_reconnected_ms"].as_object();
        for (client, times) in clients.into_iter().flatten() {
            let name = format!("{who}: crash to reconnected, {client} client, median");
            figures.push(Figure::new(name, Unit::Millis, times["p50"].as_f64()));
        }
    }
    figures
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failed_requests_add_up_as_a_mean_over_the_losses() {
        let report = json!({ "in_tree": { "failed_requests_at_ms": [[100, 1_500], [1_900]] } });
        let [series] = &failed_requests(&report)[..] else {
            panic!("expected exactly one series")
        };
        assert_eq!(series.name, "Kubernetes alone");
        assert_eq!(
            series.points[..4],
            [(0.0, 0.0), (1.0, 0.5), (2.0, 1.5), (3.0, 1.5)]
        );
    }

    /// Guards a report whose fields were renamed: what is not there is no zero.
    #[test]
    fn a_report_is_read_by_its_names() {
        let side = |ms: u64| {
            let stages = ["unknown", "tainted", "pod_not_ready", "endpoint_gone"];
            let seen = |stage| (format!("crash_to_{stage}_ms"), json!({ "p50": ms }));
            let mut side = Value::from_iter(stages.map(seen));
            side["failed_requests"] = json!({ "p50": ms / 500 });
            for key in [
                "lease_duration_s",
                "grace_period_s",
                "lease_writes_per_s",
                "living_nodes_marked",
            ] {
                side[key] = json!(1);
            }
            side
        };
        let report = json!({ "with_swimlet": side(5_000), "in_tree": side(50_000), "tuned": side(20_000), "tunings": [side(5_000), side(20_000)] });
        let figures = of_e2e(&report);
        assert!(figures.iter().all(|figure| figure.value.is_some()));
        let failed = figures
            .iter()
            .filter(|it| it.name.contains("failed requests"));
        let failed: Vec<_> = failed.map(|it| it.value.unwrap()).collect();
        assert_eq!(failed, [10.0, 100.0, 40.0]);
        assert_eq!(figures.last().unwrap().value, Some(0.1));
        let figures = of_e2e(&json!({}));
        assert!(figures.iter().all(|figure| figure.value.is_none()));
    }
}
