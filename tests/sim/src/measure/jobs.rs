//! Runs simulations in parallel.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use swimlet_protocol::lock;

use swimlet_scenario::TopologyError;

/// Runs jobs on one thread per core, up to `threads_max`, and returns the results in job order.
/// Calls `progress` with the number of finished jobs.
///
/// # Errors
/// The error of the first job that failed, after all jobs have finished.
pub fn each<J: Copy + Sync, R: Send>(
    jobs: &[J],
    threads_max: usize,
    progress: impl Fn(usize) + Sync,
    run: impl Fn(J) -> Result<R, TopologyError> + Sync,
) -> Result<Vec<R>, TopologyError> {
    let (next, done) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores.min(threads_max).min(jobs.len()) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(job) = jobs.get(index) else {
                        return;
                    };
                    let result = run(*job);
                    let mut done = lock(&done);
                    done.insert(index, result);
                    progress(done.len());
                }
            });
        }
    });
    let done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
    done.into_values().collect()
}
