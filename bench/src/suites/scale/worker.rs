//! The process that runs one cluster, on the slow clock. It sends each phase's result to its supervisor.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use swimlet_rig::{ControlPlane, User, output_of};
use tokio::task::spawn_blocking;

use super::plan::Batch;
use super::results::passes;
use super::slow_clock::SlowClock;
use super::{Options, measure, server};
use crate::figures::{Findings, Phase};
use crate::hosts::{BESIDE, runtime};
use crate::progress::Progress;

/// The agents' UDP buffer, as in many distributions. In a larger one, a starved agent queues handshakes that have
/// long timed out, and never catches up.
const RECEIVE_BUFFER: usize = 208 * 1_024;

/// What a worker is to do.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) batch: Batch,
    pub(super) clock: SlowClock,
    /// The aggregators' binary.
    pub(super) binary: PathBuf,
}

/// A line of a worker's standard output.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// The cluster is healthy. The figures of its start come with those of the first phase.
    Started,
    /// The next phase has ended. If it broke off, this is the last message.
    Finished(Findings),
}

/// Sends the results of one cluster.
pub(super) struct Reporter<'a> {
    cluster: &'a ControlPlane,
    kubernetes: String,
}

/// Runs `job`, which is JSON, until it is done or standard input ends.
pub(crate) fn run(options: &Options, job: &str, progress: &mut Progress) -> Result<()> {
    let job: Job = serde_json::from_str(job).context("--worker is not for users")?;
    swimlet_transport::RECEIVE_BUFFER_LIMIT.get_or_init(|| RECEIVE_BUFFER);
    let beside = runtime(BESIDE)?;
    let outcome = job.clock.verify_own().and_then(|()| {
        beside.block_on(async {
            let dismissed = || std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            tokio::select! {
                outcome = run_cluster(options, &job, progress) => outcome,
                _ = spawn_blocking(dismissed) => Ok(()),
            }
        })
    });
    beside.shutdown_background();
    outcome.or_else(|error| {
        send(&Message::Finished(Findings {
            broken_off: Some(format!("{error:#}")),
            ..Findings::default()
        }))
    })
}

async fn run_cluster(options: &Options, job: &Job, progress: &mut Progress) -> Result<()> {
    if options.all {
        // The only device of this network namespace.
        output_of(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    }
    progress.begin("a real API server starts", 1);
    let cluster = server::install(options).await?;
    let client = cluster.client(&User::Admin).await?;
    let version = client.apiserver_version().await?.git_version;
    let reporter = Reporter {
        cluster: &cluster,
        kubernetes: format!("Kubernetes {version}"),
    };
    let mut phases = Vec::new();
    match measure(options, job, &cluster, &reporter, &mut phases, progress).await {
        Ok(()) => Ok(()),
        Err(error) => reporter.finished(phases, Some(format!("{error:#}"))),
    }
}

impl Reporter<'_> {
    pub(super) fn started(&self) -> Result<()> {
        send(&Message::Started)
    }

    pub(super) fn finished(&self, phases: Vec<Phase>, broken_off: Option<String>) -> Result<()> {
        let findings = Findings {
            versions: vec![self.kubernetes.clone()],
            phases,
            broken_off,
            ..Findings::default()
        };
        if !passes(&findings) {
            self.cluster.keep_logs();
        }
        send(&Message::Finished(findings))
    }
}

fn send(message: &Message) -> Result<()> {
    let line = serde_json::to_string(message)?;
    Ok(writeln!(std::io::stdout(), "{line}")?)
}
