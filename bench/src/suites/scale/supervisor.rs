//! Runs each cluster in a worker process, and stores each phase's result as it arrives. After a phase that broke off,
//! the remaining ones get a new cluster. This process keeps real time.

use std::collections::VecDeque;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swimlet_rig::{Component, output_of, repository};
use temp_dir::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::ChildStdout;
use tokio::time::timeout;

use super::plan::{Batch, Part, batches};
use super::results::{Results, passes};
use super::slow_clock::SlowClock;
use super::worker::{Job, Message};
use super::{Options, log, speed};
use crate::figures::Findings;
use crate::limits::{Limits, within};
use crate::machine::now;
use crate::suites::agent::PRODUCT;

const STATUS_INTERVAL: Duration = Duration::from_secs(30);
/// By the slow clock.
const CLUSTER_TIME_MAX: Duration = Duration::from_hours(3);
const WORKER: &str = "swimlet-bench";

struct Supervisor<'a> {
    options: &'a Options,
    results: Results,
    /// Has the slow clock's library, and a copy of this program, which a build during the run cannot replace.
    scratch: &'a Path,
    binary: PathBuf,
    version: String,
    /// The clusters that have yet to start.
    queue: VecDeque<Batch>,
}

pub(crate) fn run(options: &Options) -> Result<Findings> {
    let is_alone = options.phases.len() == 1 && options.leases.is_none();
    ensure!(
        !options.times_endpoints() || (is_alone && options.slowdown.is_none()),
        "the phase `endpoints` takes no other phase, no --leases and no --slowdown"
    );
    let scratch = TempDir::new()?;
    let parent = if options.all {
        repository().join("target/reports")
    } else {
        scratch.path().to_owned()
    };
    let folder = options.results.as_deref();
    let results = Results::open(folder, &parent, options.size(), options.quick)?;
    let mut parts = Vec::from_iter(Part::all().filter(|part| part.is_selected(options)));
    ensure!(!parts.is_empty(), "the phase `leases` needs `--leases off`");
    parts.retain(|part| !options.phases.is_empty() || !results.has_passed(*part));
    if options.all {
        let mut isolate = Command::new("unshare");
        output_of(isolate.args(["--net", "nft", "list", "tables"]))
            .context("--all needs root, util-linux and nftables")?;
        let folder = results.folder().display();
        log(&format!("==> each phase's result goes to {folder}\n"));
    }
    // An isolated worker could not download what these builds need.
    for component in [Component::Etcd, Component::ApiServer, Component::Kubectl] {
        component.command()?;
    }
    if options.times_endpoints() {
        Component::ControllerManager.command()?;
    }
    std::fs::copy(std::env::current_exe()?, scratch.child(WORKER))?;
    symlink(WORKER, scratch.child(PRODUCT))?;
    let binary = options.binary.clone().unwrap_or(scratch.child(PRODUCT));
    let version = output_of(Command::new(&binary).arg("--version"))?;
    let cores = speed::measure()?;
    log(&format!(
        "==> this machine has the speed of {cores:.2} reference cores\n"
    ));
    let mut supervisor = Supervisor {
        options,
        results,
        scratch: scratch.path(),
        binary,
        version: version.trim().to_owned(),
        queue: batches(parts, options, cores).into(),
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let outcome = runtime.enable_all().build()?.block_on(supervisor.run());
    let is_whole_test = options.all && !options.times_endpoints();
    let mut merged = supervisor.results.merge(is_whole_test)?;
    let aborted = merged.broken_off.take().map(anyhow::Error::msg);
    merged.after(outcome.and(aborted.map_or(Ok(()), Err)))
}

impl Supervisor<'_> {
    async fn run(&mut self) -> Result<()> {
        while let Some(batch) = self.queue.pop_front() {
            let job = Job {
                clock: SlowClock::build(batch.slowdown, self.scratch)?,
                binary: self.binary.clone(),
                batch,
            };
            let mut worker = self.command(&job)?.spawn()?;
            let messages = worker.stdout.take().context("the worker has no output")?;
            let limits = Limits::of_time(CLUSTER_TIME_MAX * u32::from(job.clock.factor));
            let outcome = within(limits, self.follow(job, messages)).await;
            // This closes its standard input, upon which it cleans up and exits.
            worker.wait().await?;
            outcome?;
        }
        Ok(())
    }

    fn command(&self, job: &Job) -> Result<tokio::process::Command> {
        let mut command = job.clock.command(&self.scratch.join(WORKER));
        if self.options.all {
            let mut isolated = Command::new("unshare");
            isolated.arg("--net").arg(command.get_program());
            isolated.args(command.get_args());
            command = isolated;
        }
        command.args(std::env::args_os().skip(1));
        command.arg("--worker").arg(serde_json::to_string(job)?);
        let mut command = tokio::process::Command::from(command);
        // In this process group, Ctrl-C would end it before it has cleaned up.
        command.process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Ok(command)
    }

    /// Stores the worker's results until its phases are done, or one breaks off.
    async fn follow(&mut self, job: Job, messages: ChildStdout) -> Result<()> {
        let Job {
            mut batch, clock, ..
        } = job;
        let mut lines = BufReader::new(messages).lines();
        let (mut has_started, mut since) = (false, now());
        while let Some(&step) = batch.steps.first() {
            let leases = batch.leases;
            let part = Part { leases, step };
            self.show(part, &batch, has_started, since.elapsed());
            let Ok(line) = timeout(STATUS_INTERVAL, lines.next_line()).await else {
                continue;
            };
            since = now();
            let message = line?.map(|line| serde_json::from_str(&line)).transpose()?;
            let mut findings = match message {
                Some(Message::Started) => {
                    has_started = true;
                    continue;
                }
                Some(Message::Finished(findings)) => findings,
                None => Findings {
                    broken_off: Some("the cluster's process ended unexpectedly".to_owned()),
                    ..Findings::default()
                },
            };
            findings.quick = self.options.quick;
            findings.versions.push(self.version.clone());
            findings.notes.extend(clock.note());
            let is_aborted = findings.broken_off.is_some();
            log(&match &findings.broken_off {
                Some(why) => format!("==> {part} broke off: {why}\n"),
                None if passes(&findings) => format!("==> {part} passed\n"),
                None => format!("==> {part} exceeded a limit\n"),
            });
            self.results.store(part, findings)?;
            batch.steps.remove(0);
            if is_aborted {
                // A start that failed would fail again.
                if has_started && !batch.steps.is_empty() {
                    self.queue.push_front(batch);
                }
                break;
            }
        }
        Ok(())
    }

    /// Prints what runs, which it has done for `elapsed`, and the time left.
    fn show(&self, part: Part, batch: &Batch, has_started: bool, elapsed: Duration) {
        let options = self.options;
        let (doing, expected) = if has_started {
            let current = Batch {
                steps: vec![part.step],
                ..*batch
            };
            (format!("running {part}"), current.steps_time(options))
        } else {
            let doing = format!("starting a cluster for {part}");
            (doing, batch.start_time(options))
        };
        let whole = |batch: &Batch| batch.start_time(options) + batch.steps_time(options);
        let mut left = whole(batch) + self.queue.iter().map(whole).sum::<Duration>();
        if has_started {
            left -= batch.start_time(options);
        }
        let minutes = (left - elapsed.min(expected)).as_secs().div_ceil(60);
        let time = if elapsed > expected {
            format!("over {minutes} min, because this takes longer than expected")
        } else {
            format!("about {minutes} min")
        };
        let queued: usize = self.queue.iter().map(|batch| batch.steps.len()).sum();
        log(&format!(
            "==> {doing}, at a slowdown of {}; phases left: {}, {time}\n",
            batch.slowdown,
            batch.steps.len() + queued
        ));
    }
}
