//! Handles packets, responses and timers in batches while many cases are open.
//!
//! A lost zone wakes the leader a thousand times a second. Each wake-up finds the CPU's caches cold, and wakes a
//! second thread to share very little work. So, as in a network card's interrupt coalescing, events wait for the
//! next batch, and one thread takes all batches for as long as it keeps up.

use std::io;
use std::sync::Mutex;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use swimlet_protocol::lock;
use tokio::runtime::{Builder, Runtime};

use crate::load::LATE_AFTER;

/// The shortest time between the starts of two batches.
const INTERVAL: Duration = Duration::from_millis(12);
/// The time after the start of a batch from which other threads help, unless the next has begun. A longer
/// one would report an overload while cores are idle.
const HELP_AFTER: Duration = LATE_AFTER;

/// The state of this process, which has one runtime and one judge.
pub(crate) static BATCHING: Batching = Batching::new();

/// Decides how long an idle thread waits before it looks for events again.
#[derive(Debug)]
pub(crate) struct Batching(Mutex<State>);

#[derive(Clone, Copy, Debug)]
enum State {
    Off,
    /// With the latest batch, if one has begun.
    On(Option<Batch>),
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    began: Instant,
    thread: ThreadId,
}

/// Builds the runtime for [`crate::run`].
///
/// # Errors
/// If no file descriptor is available.
pub fn runtime() -> io::Result<Runtime> {
    BATCHING.build(&mut Builder::new_multi_thread())
}

impl Batching {
    const fn new() -> Self {
        Self(Mutex::new(State::Off))
    }

    pub(crate) fn set(&self, is_on: bool) {
        let mut state = lock(&self.0);
        *state = match *state {
            _ if !is_on => State::Off,
            State::Off => State::On(None),
            on @ State::On(_) => on,
        };
    }

    fn build(&'static self, builder: &mut Builder) -> io::Result<Runtime> {
        builder
            .on_thread_unpark(|| self.record_wake_up(Instant::now(), thread::current().id()))
            .on_thread_park(|| {
                while let Some(wait) = self.wait(Instant::now(), thread::current().id()) {
                    thread::sleep(wait);
                }
            })
            .enable_all()
            .build()
    }

    /// The thread that begins a batch also polls for the next one, so some thread always does.
    fn record_wake_up(&self, now: Instant, thread: ThreadId) {
        if let State::On(latest) = &mut *lock(&self.0)
            && latest.is_none_or(|batch| now >= batch.began + INTERVAL)
        {
            *latest = Some(Batch { began: now, thread });
        }
    }

    /// The wait counts from the start of the batch, so a saturated thread never waits.
    fn wait(&self, now: Instant, thread: ThreadId) -> Option<Duration> {
        let State::On(Some(batch)) = *lock(&self.0) else {
            return None;
        };
        let pause = if batch.thread == thread {
            INTERVAL
        } else {
            HELP_AFTER
        };
        let until = batch.began + pause;
        (now < until).then(|| until - now)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_the_thread_that_began_a_batch_takes_the_next() {
        let (batching, start) = (Batching::new(), Instant::now());
        let (first, second) = (thread::current().id(), thread::spawn(|| ()).thread().id());
        let waits = |ms| [first, second].map(|thread| batching.wait(start + MS * ms, thread));
        batching.record_wake_up(start, first);
        assert_eq!(waits(0), [None, None], "few cases are open");

        batching.set(true);
        batching.record_wake_up(start, first);
        batching.set(true);
        batching.record_wake_up(start + MS, second);
        assert_eq!(waits(5), [Some(MS * 7), Some(MS * 15)]);
        assert_eq!(waits(12), [None, Some(MS * 8)]);
        assert_eq!(waits(20), [None, None]);

        batching.record_wake_up(start + MS * 20, second);
        assert_eq!(waits(20), [Some(HELP_AFTER), Some(INTERVAL)]);
        batching.set(false);
        assert_eq!(waits(20), [None, None]);
    }

    /// Only a lower bound is asserted, which a busy machine cannot break.
    #[test]
    fn timers_wait_for_the_next_batch() {
        static ALWAYS: Batching = Batching::new();
        ALWAYS.set(true);
        let mut builder = Builder::new_multi_thread();
        let runtime = ALWAYS.build(builder.worker_threads(2)).unwrap();
        let began = Instant::now();
        let sleeps = runtime.spawn(async {
            for _ in 0..20 {
                sleep(MS).await;
            }
        });
        runtime.block_on(sleeps).unwrap();
        assert!(began.elapsed() >= INTERVAL * 5);
    }
}
