//! The benchmark harness. `swimlet-bench`, `swimlet-sim measure` and the `just NAME-report` recipes
//! only measure, and hand their figures and each [`Limit`] to a [`Run`].
//!
//! A report is JSON under `target/reports/`. It records its command, commit and machine, so that it
//! can be reproduced.

mod limit;
mod run;

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

pub use limit::Limit;
pub use run::Run;

/// The checkout from which this program was built.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Writes `target/reports/NAME.json`, and returns its path. `command` is the command line that repeats the run.
///
/// # Errors
/// If the file cannot be written, with its path.
pub fn write(name: &str, command: &str, figures: &Value) -> io::Result<PathBuf> {
    let path = default_path(name)?;
    write_to(&path, &report(name, command, figures))?;
    Ok(path)
}

/// Also creates the folder.
fn default_path(name: &str) -> io::Result<PathBuf> {
    let folder = Path::new(ROOT).join("target/reports");
    let path = folder.join(format!("{name}.json"));
    std::fs::create_dir_all(&folder).map_err(|error| told(&path, &error))?;
    Ok(path)
}

/// Returns the command line that repeats this run of a package's binary.
#[must_use]
pub fn cargo_command(package: &str) -> String {
    let arguments = Vec::from_iter(std::env::args().skip(1)).join(" ");
    format!("cargo run --release -p {package} -- {arguments}")
}

/// Builds the JSON of a report without writing it, for callers that store it elsewhere.
#[must_use]
pub fn report(name: &str, command: &str, figures: &Value) -> Value {
    json!({
        "report": name,
        "command": command,
        "swimlet": env!("CARGO_PKG_VERSION"),
        "commit": commit(Path::new(ROOT)),
        "machine": machine(),
        "figures": figures,
    })
}

/// Writes a report to any file.
///
/// # Errors
/// If it cannot be written, with its path.
pub fn write_to(path: &Path, report: &Value) -> io::Result<()> {
    std::fs::write(path, indented(report) + "\n").map_err(|error| told(path, &error))
}

/// Formats JSON with indentation, but keeps an array without objects, such as a series, on one line.
fn indented(value: &Value) -> String {
    let (open, entries, close): (_, Vec<_>, _) = match value {
        Value::Object(fields) if !fields.is_empty() => {
            let entry = |(key, field)| format!("{}: {}", json!(key), indented(field));
            ('{', fields.iter().map(entry).collect(), '}')
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            ('[', items.iter().map(indented).collect(), ']')
        }
        _ => return value.to_string(),
    };
    // JSON escapes a line break inside a string.
    let entries = entries.join(",\n").replace('\n', "\n  ");
    format!("{open}\n  {entries}\n{close}")
}

fn told(path: &Path, error: &io::Error) -> io::Error {
    let text = format!("{} cannot be written: {error}", path.display());
    io::Error::new(error.kind(), text)
}

/// Linux reports CPU time in hundredths of a second on every machine (`USER_HZ`).
pub const TICKS_PER_S: f64 = 100.0;

/// Returns the CPU time of this process so far, in seconds, which measures a run's cost even on shared cores.
/// Returns zero if `/proc` does not report it.
#[must_use]
pub fn cpu_s() -> f64 {
    cpu_of_s(&read("/proc/self/stat"), 2)
}

/// Returns the CPU time in seconds of a process or thread from the text of its `stat` file: the sum
/// of the given number of utime, stime, cutime and cstime, in that order (proc_pid_stat(5)).
#[must_use]
pub fn cpu_of_s(stat: &str, fields: usize) -> f64 {
    // The command's name comes second, and may hold spaces.
    let rest = stat.rsplit(')').next().unwrap_or_default();
    let ticks = rest.split_whitespace().skip(11).take(fields);
    let ticks = ticks.filter_map(|field| field.parse::<f64>().ok());
    ticks.sum::<f64>() / TICKS_PER_S
}

/// Returns the peak memory use of this process in megabytes, if `/proc` reports it.
#[must_use]
pub fn peak_memory_mb() -> Option<u64> {
    let peak = field(&read("/proc/self/status"), "VmHWM")?;
    let kib: u64 = peak.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1_024 / 1_000_000)
}

/// Returns the abbreviated commit of a checkout, with `-dirty` if tracked files differ from it.
/// Results and docs are ignored, because a series of benchmarks rewrites them.
fn commit(checkout: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        let output = git.current_dir(checkout).args(arguments).output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        output.status.success().then_some(text)
    };
    let head = git(&["rev-parse", "--short=7", "HEAD"])?;
    let ignored = [":!bench/results", ":!docs", ":!*.md"];
    let changed = git(&[&["diff", "--name-only", "HEAD", "--"], &ignored[..]].concat())?;
    let suffix = if changed.is_empty() { "" } else { "-dirty" };
    Some(format!("{head}{suffix}"))
}

fn machine() -> Value {
    json!({
        "cores": std::thread::available_parallelism().map_or(0, usize::from),
        "cpu": field(&read("/proc/cpuinfo"), "model name"),
        "memory": field(&read("/proc/meminfo"), "MemTotal"),
        "peak_memory": field(&read("/proc/self/status"), "VmHWM"),
        "kernel": read("/proc/sys/kernel/osrelease").trim(),
        "load": read("/proc/loadavg").trim(),
    })
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The value of a line `name: value`.
fn field(text: &str, name: &str) -> Option<String> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}
