//! Measures overload by how often a timer fires late. That covers a CPU limit, a busy host and a
//! backlog of this process's own tasks alike. It is only reported, and decides nothing.

use std::time::Duration;

use swimlet_api::v1::load::Load;
use swimlet_member::start::Tasks;
use swimlet_telemetry::catalogue;
use tokio::sync::watch;
use tokio::time::interval;

/// 64 samples cover 30 s. The odd 62 ms spread them evenly over the 100 ms period of a CPU limit,
/// where a round number would always meet the same part of it.
const SAMPLE_EVERY: Duration = Duration::from_millis(462);
/// Several time slices of the kernel's scheduler.
const LATE_AFTER: Duration = Duration::from_millis(20);
/// One thread that exhausts a limit of 500m is that late for 30% of the time. The alert
/// `SwimletLeaderOverloaded` has the same threshold.
const OVERLOADED_ABOVE: f64 = 0.25;

/// Starts the task behind `/v1/load`.
pub(crate) fn start(tasks: &mut Tasks) -> watch::Receiver<Load> {
    let (sender, receiver) = watch::channel(Load::default());
    tasks.spawn_until_stop("load", measure(sender));
    receiver
}

async fn measure(load: watch::Sender<Load>) {
    // It makes up for missed ticks, so a stall counts for as long as it lasted.
    let mut timer = interval(SAMPLE_EVERY);
    // One bit for each sample, the newest last.
    let mut late_samples = 0_u64;
    loop {
        let is_late = timer.tick().await.elapsed() > LATE_AFTER;
        late_samples = (late_samples << 1) | u64::from(is_late);
        let ratio = f64::from(late_samples.count_ones()) / f64::from(u64::BITS);
        metrics::gauge!(catalogue::LATE_RATIO).set(ratio);
        load.send_modify(|load| {
            load.late_ratio = ratio;
            load.overloaded = ratio > OVERLOADED_ABOVE;
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn throttling_and_long_stalls_are_overload_until_they_end() {
        let (sender, load) = watch::channel(Load::default());
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(measure(sender));
        for (running_ms, stopped_ms, expected) in [
            (100, 0, false),
            (5, 95, true),
            (70, 30, false),
            (50, 50, true),
            (27_000, 3_000, false),
            (5_000, 10_000, true),
        ] {
            for _ in 0..30_000 / (running_ms + stopped_ms) {
                advance(Duration::from_millis(stopped_ms)).await;
                sleep(Duration::from_millis(running_ms)).await;
            }
            let load = *load.borrow();
            assert_eq!(load.overloaded, expected, "{stopped_ms} ms: {load:?}");
        }
    }
}
