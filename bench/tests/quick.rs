//! Smoke tests of the benchmark suites. They check the machine-independent limits and that reports can
//! be read back, but no timings.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on fails"
)]

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use libtest_mimic::{Arguments, Failed, Trial};

const SUITES: [&str; 5] = ["sim", "agent", "scale", "peers", "pod-network"];

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Each suite runs many members, and needs the whole machine.
    arguments.test_threads = Some(1);
    let trial = |suite| Trial::test(suite, move || quick(suite, &[]));
    let mut trials = Vec::from(SUITES.map(trial));
    // `scale` leaves these out by default. The faults need root.
    trials.extend([
        Trial::test("slow-clock", || {
            quick("scale", &["--phases=one", "--leases=slow", "--slowdown=2"])
        }),
        Trial::test("endpoints", || quick("scale", &["--phases=endpoints"])),
        Trial::test("stall", || quick("scale", &["--phases=stall"])),
        Trial::test("udp-loss", || {
            quick(
                "scale",
                &["--phases=udp-loss", "--aggregator-millicores=500"],
            )
        }),
    ]);
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Checks that the suite runs to completion, marks every dead node, and marks no live one.
fn quick(suite: &str, flags: &[&str]) -> Result<(), Failed> {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{suite}.json"));
    let report = path.to_str().expect("cargo's folders have readable names");
    let table = harness(&[&[suite, "--quick", "--json", report], flags].concat())?;
    if !table.contains("A quick run is only a smoke test") {
        return Err(format!("no table of figures:\n{table}").into());
    }
    let compared = harness(&["compare", report, report])?;
    if !compared.ends_with(" figures are the same within their noise.\n")
        || compared.lines().count() > 1
    {
        return Err(format!("a report differs from itself:\n{compared}").into());
    }
    Ok(())
}

/// Runs the harness, and returns its output.
fn harness(arguments: &[&str]) -> Result<String, Failed> {
    let output = Command::new(env!("CARGO_BIN_EXE_swimlet-bench"))
        .args(arguments)
        // That binary is static, so it cannot run on a slow clock.
        .env_remove("SWIMLET_E2E_PROGRAM")
        .stdin(Stdio::null())
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(printed);
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("{arguments:?} failed:\n{error}{printed}").into())
}
