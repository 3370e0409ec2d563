//! Handles packets, responses and timers in batches while many cases are open.
//!
//! A lost zone wakes the leader a thousand times a second. Each wake-up finds the CPU's caches cold, and wakes a
//! second thread to share very little work. So, as in a network card's interrupt coalescing, events wait for the
//! next batch, and one thread takes all batches for as long as it keeps up.

use std::io;
use std::sync::Mutex;
use std::thread::{self, ThreadId};
use std::time::Duration;

use swimlet_protocol::lock;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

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

#[derive(Debug)]
struct State {
    mode: Mode,
    /// The threads that have woken up and are not idle yet.
    running: usize,
}

#[derive(Clone, Copy, Debug)]
enum Mode {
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
        Self(Mutex::new(State {
            mode: Mode::Off,
            running: 0,
        }))
    }

    pub(crate) fn set(&self, is_on: bool) {
        let mut state = lock(&self.0);
        state.mode = match state.mode {
            _ if !is_on => Mode::Off,
            Mode::Off => Mode::On(None),
            on @ Mode::On(_) => on,
        };
    }

    fn build(&'static self, builder: &mut Builder) -> io::Result<Runtime> {
        builder
            .on_thread_unpark(|| self.record_wake_up(Instant::now(), thread::current().id()))
            .on_thread_park(|| {
                self.record_idle();
                while let Some(wait) = self.wait(Instant::now(), thread::current().id()) {
                    thread::sleep(wait);
                }
            })
            .enable_all()
            .build()
    }

    /// The thread that begins a batch also polls for the next one. None begins while a thread is still at
    /// work, because Tokio may let nobody take over its tasks while other threads wait here.
    fn record_wake_up(&self, now: Instant, thread: ThreadId) {
        let State { mode, running } = &mut *lock(&self.0);
        *running += 1;
        if let (Mode::On(latest), 1) = (mode, *running)
            && latest.is_none_or(|batch| now >= batch.began + INTERVAL)
        {
            *latest = Some(Batch { began: now, thread });
        }
    }

    /// A new thread becomes idle once without a wake-up.
    fn record_idle(&self) {
        let mut state = lock(&self.0);
        state.running = state.running.saturating_sub(1);
    }

    /// The wait counts from the start of the batch, so a saturated thread never waits.
    fn wait(&self, now: Instant, thread: ThreadId) -> Option<Duration> {
        let Mode::On(Some(batch)) = lock(&self.0).mode else {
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
        let run = |ms, thread| {
            batching.record_wake_up(start + MS * ms, thread);
            batching.record_idle();
        };
        run(0, first);
        assert_eq!(waits(0), [None, None], "few cases are open");

        batching.set(true);
        run(0, first);
        batching.set(true);
        run(1, second);
        assert_eq!(waits(5), [Some(MS * 7), Some(MS * 15)]);
        assert_eq!(waits(12), [None, Some(MS * 8)]);
        assert_eq!(waits(20), [None, None]);

        run(20, second);
        assert_eq!(waits(20), [Some(HELP_AFTER), Some(INTERVAL)]);
        batching.set(false);
        assert_eq!(waits(20), [None, None]);
    }

    #[test]
    fn no_thread_waits_while_another_is_behind() {
        let (batching, start) = (Batching::new(), Instant::now());
        let (busy, other) = (thread::current().id(), thread::spawn(|| ()).thread().id());
        batching.set(true);
        batching.record_wake_up(start, busy);
        let later = start + HELP_AFTER;
        for expected in [None, Some(INTERVAL)] {
            batching.record_wake_up(later, other);
            batching.record_idle();
            assert_eq!(batching.wait(later, other), expected);
            // The busy thread finishes.
            batching.record_idle();
        }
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
