//! Aborts a run on a signal, or when it exceeds its time or memory limit.

use std::time::Duration;

use anyhow::bail;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use crate::machine::{descendants, resident_of_all_mb};
use crate::progress::Progress;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The time and memory limits of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) time: Duration,
    /// The resident memory of this process and its descendants, in megabytes.
    pub(crate) memory_mb: f64,
}

impl Limits {
    /// Sets the given time limit, and a memory limit that fits the largest suites and the servers they start.
    pub(crate) const fn of_time(time: Duration) -> Self {
        Self {
            time,
            memory_mb: 16_000.0,
        }
    }
}

/// Drives `run` until it finishes, exceeds a limit, or is interrupted. The future is then dropped, which cleans up
/// what it created on this machine.
///
/// # Errors
/// Returns the run's own error, or the reason why it was aborted.
pub(crate) async fn within<T>(
    limits: Limits,
    run: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        outcome = run => outcome,
        () = outgrown(limits.memory_mb) => bail!("the run used more than {} MB", limits.memory_mb),
        () = sleep(limits.time) => bail!("the run took more than {:?}", limits.time),
        _ = interrupted.recv() => bail!("it was interrupted"),
        _ = terminated.recv() => bail!("it was interrupted"),
    }
}

/// Like [`within`], for a run that blocks on computation or on other programs. On an error those programs are
/// killed; the run's thread ends only with this process.
///
/// # Errors
/// Returns the run's own error, or the reason why it was aborted.
pub(crate) fn blocking_within<T: Send + 'static>(
    limits: Limits,
    run: impl FnOnce(&mut Progress) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let running = async { tokio::task::spawn_blocking(|| run(&mut Progress::new())).await? };
    let outcome = runtime.block_on(within(limits, running));
    runtime.shutdown_background();
    if outcome.is_err() {
        for process in descendants().filter_map(|it| Pid::from_raw(it.cast_signed())) {
            // The process may have exited already.
            let _ = kill_process(process, Signal::KILL);
        }
        // A control plane counts as abandoned once its owner is gone.
        std::thread::sleep(LOOK_EVERY);
        swimlet_rig::remove_abandoned();
    }
    outcome
}

/// Returns once this process and its descendants use more than `memory_mb`.
async fn outgrown(memory_mb: f64) {
    while resident_of_all_mb() <= memory_mb {
        sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without limits, a run could hang forever or use all of the machine's memory.
    #[tokio::test]
    async fn a_run_ends_with_its_limits() {
        let enough = Limits {
            time: Duration::from_hours(1),
            memory_mb: f64::INFINITY,
        };
        let never = || std::future::pending::<anyhow::Result<()>>();
        let long = Limits {
            time: Duration::ZERO,
            ..enough
        };
        let error = within(long, never()).await.unwrap_err();
        assert!(error.to_string().contains("more than 0ns"), "{error}");
        let large = Limits {
            memory_mb: 0.0,
            ..enough
        };
        let error = within(large, never()).await.unwrap_err();
        assert!(error.to_string().contains("more than 0 MB"), "{error}");
        within(enough, async { Ok(()) }).await.unwrap();
    }
}
