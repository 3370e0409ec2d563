//! Delays QUIC's acknowledgements, so that many travel with the next frame and the others share their wake-ups.
//!
//! quinn has no setting for its delay of 25 ms, so its timer is postponed. The ACK frequency extension
//! would leave no margin between the delay and the peer's timeout.

use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::AsyncTimer;
use swimlet_protocol::lock;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::ack_delay::MAX_ACK_DELAY_MS;

/// What is added to quinn's delay. A second packet is still acknowledged at once.
const ACK_DELAY: Duration = Duration::from_millis(475);
/// The interval at which all links send the acknowledgements that are due.
const ACK_TICK: Duration = Duration::from_millis(100);
const _: () = assert!(
    ACK_TIMER.end().as_millis() + ACK_DELAY.as_millis() + ACK_TICK.as_millis()
        < MAX_ACK_DELAY_MS as u128
);
/// How far ahead quinn sets the timer for an acknowledgement. If another timer is taken for it, a
/// retransmission is late.
const ACK_TIMER: RangeInclusive<Duration> = Duration::from_millis(15)..=Duration::from_millis(25);

/// Decides when an endpoint's timers fire.
#[derive(Debug, Default)]
pub(crate) struct AckSchedule {
    full_packet_at: Mutex<Option<Instant>>,
}

impl AckSchedule {
    /// Records a packet of the maximum size, as in a sync or a handshake. It may have filled its sender's
    /// congestion window, so its acknowledgement is not delayed.
    pub(crate) fn record_full_packet(&self) {
        *lock(&self.full_packet_at) = Some(Instant::now());
    }

    pub(crate) fn fires_at(&self, deadline: Instant) -> Instant {
        static FIRST_TICK: LazyLock<Instant> = LazyLock::new(Instant::now);
        let is_recent = |at: Instant| at.elapsed() <= *ACK_TIMER.end();
        if !ACK_TIMER.contains(&(deadline - Instant::now()))
            || lock(&self.full_packet_at).is_some_and(is_recent)
        {
            return deadline;
        }
        let earliest = deadline + ACK_DELAY;
        let since_tick = (earliest - *FIRST_TICK).as_nanos() % ACK_TICK.as_nanos();
        earliest + ACK_TICK - Duration::from_nanos_u128(since_tick)
    }
}

/// A connection's timer, which follows the [`AckSchedule`].
#[derive(Debug)]
pub(crate) struct Timer {
    schedule: Arc<AckSchedule>,
    sleep: Pin<Box<Sleep>>,
}

impl Timer {
    pub(crate) fn new(schedule: Arc<AckSchedule>, deadline: Instant) -> Self {
        let sleep = Box::pin(sleep_until(schedule.fires_at(deadline)));
        Self { schedule, sleep }
    }
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: std::time::Instant) {
        let fires_at = self.schedule.fires_at(deadline.into());
        self.sleep.as_mut().reset(fires_at);
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.sleep.as_mut(), context)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::poll_fn;

    use quinn::Runtime;
    use tokio::time::advance;

    use super::*;
    use crate::runtime::EndpointRuntime;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn only_the_timer_of_an_acknowledgement_fires_late() {
        let runtime = EndpointRuntime::default();
        for (ahead, expected) in [(2, 2..=3), (25, 500..=601), (300, 300..=301)] {
            let began = runtime.now();
            let mut timer = runtime.new_timer(began + MS * 9_000);
            timer.as_mut().reset(began + MS * ahead);
            poll_fn(|context| timer.as_mut().poll(context)).await;
            let took = (runtime.now() - began).as_millis();
            assert!(expected.contains(&took), "{took} ms for {ahead} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn acknowledgements_share_their_wake_ups() {
        let (schedule, mut wake_ups) = (AckSchedule::default(), BTreeSet::new());
        for _ in 0..1_000 {
            advance(MS).await;
            wake_ups.insert(schedule.fires_at(Instant::now() + MS * 25));
        }
        assert!((10..=11).contains(&wake_ups.len()), "{wake_ups:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_packet_is_acknowledged_on_time() {
        let schedule = AckSchedule::default();
        schedule.record_full_packet();
        for is_on_time in [true, false] {
            let deadline = Instant::now() + MS * 25;
            assert_eq!(schedule.fires_at(deadline) == deadline, is_on_time);
            advance(MS * 30).await;
        }
    }
}
