//! The timers of a process that has one thread.
//!
//! A member at rest does little but wake up, and finds nothing in the processor's caches each time. Tokio's
//! timers wake a thread twice if they are more than 64 ms away, once more whenever one of them becomes the
//! first, and for those that were put off meanwhile. Here the kernel is asked for the first alone, by a
//! task that has its turn after those that set timers and put them off.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use quinn::AsyncTimer;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::runtime::{Builder, Runtime};

use super::watch;

/// The kernel takes no time at all for "never".
const SOONEST: Duration = Duration::from_nanos(1);
/// Between two rings, QUIC's timer granularity (RFC 9002, §6.1.2): a thread with thousands of timers would be
/// woken for each.
const GRANULARITY: Duration = Duration::from_millis(1);

thread_local! {
    static ALARM: RefCell<Option<Alarm>> = const { RefCell::new(None) };
}

/// Tells the sleepers of all threads apart: what holds one may be dropped on another thread.
static NUMBERS: AtomicU64 = AtomicU64::new(0);

/// By when they want to be woken, and by their numbers.
type Sleepers = BTreeMap<(Instant, u64), Waker>;

/// The timers of this thread.
struct Alarm {
    kernel: OwnedFd,
    /// When it was last asked to ring.
    asked: Option<Instant>,
    /// It does not ring before.
    quiet_until: Instant,
    sleepers: Sleepers,
    /// Has [`keep`] look at them.
    keeper: Waker,
}

/// Completes at a moment; made by [`sleep_until`].
#[derive(Debug)]
pub struct Sleep(Kind);

#[derive(Debug)]
enum Kind {
    /// On a thread without an alarm.
    Tokio(Pin<Box<tokio::time::Sleep>>),
    Alarm {
        until: Instant,
        /// Its place among the sleepers, while it has one.
        number: Option<u64>,
    },
}

/// Builds a single-threaded runtime for a mostly idle process, in which several threads would wake
/// each other for every packet. Run it on the calling thread, and create at most one per thread.
///
/// # Errors
/// If no file descriptor is available.
pub fn single_threaded() -> io::Result<Runtime> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    let kernel = timerfd_create(TimerfdClockId::Monotonic, flags)?;
    let rings = kernel.try_clone()?;
    ALARM.set(Some(Alarm {
        kernel,
        asked: None,
        quiet_until: now(),
        sleepers: Sleepers::new(),
        keeper: Waker::noop().clone(),
    }));
    runtime.spawn(async {
        if let Err(error) = keep(rings).await {
            tracing::error!(%error, "the timer source failed; timers no longer fire");
        }
    });
    Ok(runtime)
}

/// Returns a future that completes at `moment`.
#[must_use]
pub fn sleep_until(moment: Instant) -> Sleep {
    let has_alarm = ALARM.with_borrow(Option::is_some);
    Sleep(if has_alarm {
        Kind::Alarm {
            until: moment,
            number: None,
        }
    } else {
        Kind::Tokio(Box::pin(tokio::time::sleep_until(moment.into())))
    })
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Wakes whoever has slept long enough, and has the kernel ring for the next, until that fails.
async fn keep(rings: OwnedFd) -> io::Result<()> {
    let rings = watch(rings, Interest::READABLE)?;
    poll_fn(|cx| {
        let mut due = Sleepers::new();
        while let Poll::Ready(rang) = rings.poll_read_ready(cx) {
            rang?.clear_ready();
            due.extend(with_alarm(Alarm::due).unwrap_or_default());
        }
        if due.is_empty() {
            with_alarm(|alarm| alarm.ask(cx.waker()));
        } else {
            // They may set timers themselves, so they have their turn first.
            due.into_values().for_each(Waker::wake);
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await
}

fn with_alarm<T>(act: impl FnOnce(&mut Alarm) -> T) -> Option<T> {
    // At the thread's end there is none any more.
    let done = ALARM.try_with(|alarm| alarm.borrow_mut().as_mut().map(act));
    done.ok().flatten()
}

impl Alarm {
    /// When it is to ring next.
    fn first(&self) -> Option<Instant> {
        let (&(at, _), _) = self.sleepers.first_key_value()?;
        Some(at.max(self.quiet_until))
    }

    /// Changes who sleeps.
    fn change<T>(&mut self, change: impl FnOnce(&mut Sleepers) -> T) -> T {
        let changed = change(&mut self.sleepers);
        if self.first() != self.asked {
            self.keeper.wake_by_ref();
        }
        changed
    }

    /// Asks the kernel to ring for the first sleeper.
    fn ask(&mut self, keeper: &Waker) {
        self.keeper.clone_from(keeper);
        let first = self.first();
        if first == self.asked {
            return;
        }
        let wait = first.map(|at| at.saturating_duration_since(now()).max(SOONEST));
        let never = Timespec::default();
        let ring = Itimerspec {
            it_interval: never,
            it_value: wait.and_then(|wait| wait.try_into().ok()).unwrap_or(never),
        };
        match timerfd_settime(&self.kernel, TimerfdTimerFlags::empty(), &ring) {
            Ok(_) => self.asked = first,
            Err(error) => tracing::error!(%error, "cannot set a kernel timer"),
        }
    }

    /// It rang: takes whoever has slept long enough.
    fn due(&mut self) -> Sleepers {
        let now = now();
        (self.asked, self.quiet_until) = (None, now + GRANULARITY);
        let later = self.sleepers.split_off(&(now, u64::MAX));
        std::mem::replace(&mut self.sleepers, later)
    }
}

impl Sleep {
    fn get_up(&mut self) {
        if let Kind::Alarm { until, number } = &mut self.0
            && let Some(number) = number.take()
        {
            let place = (*until, number);
            drop(with_alarm(|alarm| {
                alarm.change(|sleepers| sleepers.remove(&place))
            }));
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let (until, number) = match &mut self.0 {
            Kind::Tokio(sleep) => return Future::poll(sleep.as_mut(), cx),
            Kind::Alarm { until, number } => (*until, number),
        };
        if until <= now() {
            self.get_up();
            return Poll::Ready(());
        }
        let number = *number.get_or_insert_with(|| NUMBERS.fetch_add(1, Ordering::Relaxed));
        let waker = cx.waker().clone();
        let former =
            with_alarm(|alarm| alarm.change(|sleepers| sleepers.insert((until, number), waker)));
        // With it a task may go that sleeps itself, so not while the sleepers are borrowed.
        drop(former);
        Poll::Pending
    }
}

impl AsyncTimer for Sleep {
    fn reset(mut self: Pin<&mut Self>, moment: Instant) {
        // One that is put off leaves its place: otherwise tokio's stay there, and wake the process in vain.
        match &mut self.0 {
            Kind::Tokio(sleep) => sleep.set(tokio::time::sleep_until(moment.into())),
            Kind::Alarm { .. } => *self = sleep_until(moment),
        }
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Future::poll(self, cx)
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.get_up();
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;

    fn in_millis(millis: u64) -> Instant {
        now() + Duration::from_millis(millis)
    }

    #[test]
    fn sleepers_are_woken_in_their_order_and_not_before_their_time() {
        let runtime = single_threaded().expect("a runtime");
        runtime.block_on(async {
            let mut sleepers = JoinSet::new();
            for millis in [120, 30, 70, 0] {
                sleepers.spawn(async move {
                    let until = in_millis(millis);
                    sleep_until(until).await;
                    assert!(until <= now());
                    millis
                });
            }
            for expected in [0, 30, 70, 120] {
                let woken = sleepers.join_next().await.expect("one more");
                assert_eq!(woken.expect("it slept"), expected);
            }
        });
    }

    /// Guards links whose acknowledgement came: what was waited for must wake nobody, nor keep a place.
    #[test]
    fn who_is_put_off_or_gone_is_not_woken() {
        let runtime = single_threaded().expect("a runtime");
        let sleepers =
            || ALARM.with_borrow(|alarm| alarm.as_ref().map(|alarm| alarm.sleepers.len()));
        runtime.block_on(async {
            let mut put_off = Box::pin(sleep_until(in_millis(20)));
            let dropped = Box::pin(sleep_until(in_millis(20)));
            for sleep in [&mut put_off, &mut { dropped }] {
                assert!(is_pending(sleep.as_mut()).await);
            }
            assert_eq!(sleepers(), Some(1));
            let until = in_millis(60);
            put_off.as_mut().reset(until);
            assert_eq!(sleepers(), Some(0));
            put_off.await;
            assert!(until <= now());
            assert_eq!(sleepers(), Some(0));
        });
    }

    /// Guards a member under a flood of packets, whose thread has never nothing to do.
    #[test]
    fn sleepers_are_woken_on_a_thread_that_never_rests() {
        let runtime = single_threaded().expect("a runtime");
        runtime.block_on(async {
            let mut busy = JoinSet::new();
            busy.spawn(async {
                loop {
                    tokio::task::yield_now().await;
                }
            });
            for _ in 0..3 {
                sleep_until(in_millis(5)).await;
            }
        });
    }

    async fn is_pending(mut sleep: Pin<&mut Sleep>) -> bool {
        poll_fn(|cx| Poll::Ready(Future::poll(sleep.as_mut(), cx).is_pending())).await
    }
}
