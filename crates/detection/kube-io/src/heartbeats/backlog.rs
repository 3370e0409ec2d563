//! Sheds load when heartbeat requests arrive faster than the API server accepts them.
//!
//! In a plain queue, every request would then wait until its time is nearly over. Most would time
//! out, and the slow echoes of the rest would lengthen every wait. As in CoDel (RFC 8289), a burst may wait,
//! but a standing queue is kept short.

use std::time::Duration;

use tokio::time::Instant;

/// A queue that has not been empty for this long is standing. A burst drains sooner, even across an
/// API failover.
const STANDING_AFTER: Duration = Duration::from_secs(3);
/// The longest wait in a standing queue. It leaves most of the judge's `ECHO_WITHIN` for the patch
/// and the echo.
const STANDING_WAIT_MAX: Duration = Duration::from_millis(500);

/// Since when the queue has not been empty.
#[derive(Default)]
pub(super) struct Backlog(Option<Instant>);

impl Backlog {
    /// Returns whether to drop the request that has just left the queue, with `remaining` behind it.
    pub(super) fn sheds(&mut self, queued: Instant, remaining: usize) -> bool {
        let since = self.0.unwrap_or(queued);
        self.0 = (remaining > 0).then_some(since);
        since.elapsed() > STANDING_AFTER && queued.elapsed() > STANDING_WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Queues these numbers of requests in ticks of 100 ms, and sends `capacity` per tick. Returns the
    /// waits of those that were sent.
    async fn waits(backlog: &mut Backlog, arrivals: &[usize], capacity: usize) -> Vec<Duration> {
        let (mut queue, mut waits) = (VecDeque::new(), Vec::new());
        let mut arrivals = arrivals.iter();
        while arrivals.len() > 0 || !queue.is_empty() {
            queue.extend(vec![Instant::now(); *arrivals.next().unwrap_or(&0)]);
            let full = waits.len() + capacity;
            while waits.len() < full
                && let Some(queued) = queue.pop_front()
            {
                if !backlog.sheds(queued, queue.len()) {
                    waits.push(queued.elapsed());
                }
            }
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        waits
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_overload_sends_fresh_requests_at_full_capacity() {
        let waits = waits(&mut Backlog::default(), &[5; 600], 2).await;
        assert!(waits.len() >= 1_200);
        assert_eq!(waits[70..].iter().max(), Some(&STANDING_WAIT_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_sent_whole_even_after_an_overload() {
        let mut backlog = Backlog::default();
        assert!(waits(&mut backlog, &[5; 100], 2).await.len() < 500);
        assert_eq!(waits(&mut backlog, &[100], 4).await.len(), 100);
    }
}
