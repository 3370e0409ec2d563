//! Schedules an aggregator's baseline checks: every node's kubelet port, round-robin.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::Moment;

use crate::baseline::{KubeletPort, retry_after};

/// Every port is checked within this time of startup, or of its node's creation.
const FIRST_SWEEP: Duration = Duration::from_secs(60);
/// The maximum time for one pass over all ports. It is well within the baseline window, so one
/// failed check does not drop a port from the baseline.
const SWEEP: Duration = Duration::from_secs(600);
/// The maximum interval between checks, so that a new node is checked soon.
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The minimum interval between checks. A TCP and TLS handshake costs both sides about 1 ms.
const INTERVAL_MIN: Duration = Duration::from_millis(5);

/// The check schedule. Its size is bounded by the number of addresses of the watched Nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sweep {
    /// The queue of ports: unchecked ones first, then the least recently checked.
    turns: VecDeque<Turn>,
    /// The peak number of unchecked ports, which sets the rate of their first checks. It returns to
    /// 0 once all are checked.
    batch: usize,
    /// When the next check is due; `None` if there are no ports.
    due: Option<Moment>,
    /// The checks in flight. The caller limits their number.
    trying: BTreeMap<SocketAddr, KubeletPort>,
    /// The number of consecutive failures of each failing port.
    failed: BTreeMap<SocketAddr, u32>,
    /// The scheduled retries of failed ports, earliest first.
    again: BTreeSet<(Moment, KubeletPort)>,
}

#[derive(Clone, Debug)]
struct Turn {
    port: KubeletPort,
    tried: Option<Moment>,
}

impl Sweep {
    /// Returns when to call [`Self::next`].
    pub(crate) const fn due(&self) -> Option<Moment> {
        self.due
    }

    /// Replaces the set of ports. New ones go to the front of the queue.
    pub(crate) fn set_ports(&mut self, now: Moment, ports: Vec<KubeletPort>) {
        let mut current: BTreeSet<_> = ports.into_iter().collect();
        self.again.retain(|(_, port)| current.contains(port));
        let watched: BTreeSet<_> = current.iter().map(|port| port.address).collect();
        self.failed.retain(|port, _| watched.contains(port));
        self.turns.retain(|turn| current.remove(&turn.port));
        for port in current {
            self.turns.push_front(Turn { port, tried: None });
        }
        let unchecked = self.turns.iter().take_while(|turn| turn.tried.is_none());
        let unchecked = unchecked.count();
        self.batch = self.batch.max(unchecked);
        let due = self.due.unwrap_or(now);
        let due = if unchecked > 0 { due.min(now) } else { due };
        self.due = (!self.turns.is_empty()).then_some(due);
    }

    /// Returns the port to check now, if any. Apart from retries, each is checked at most twice per
    /// [`SWEEP`]. `has_capacity` is whether the caller can start another check.
    pub(crate) fn next(&mut self, now: Moment, has_capacity: bool) -> Option<KubeletPort> {
        let port = if has_capacity { self.choose(now) } else { None };
        if let Some(port) = &port {
            self.trying.insert(port.address, port.clone());
        }
        self.schedule_next(now);
        port
    }

    /// Records the result of a check, and schedules a retry if it failed.
    pub(crate) fn record_result(&mut self, now: Moment, port: SocketAddr, reached: bool) {
        let tried = self.trying.remove(&port);
        if reached {
            self.failed.remove(&port);
            return;
        }
        let Some(port) = tried else {
            return;
        };
        let failures = self.failed.entry(port.address).or_default();
        *failures = failures.saturating_add(1);
        if let Some(after) = retry_after(*failures) {
            self.again.insert((now + after, port));
            let due = now + after;
            self.due = self.due.map(|before| before.min(due));
        }
    }

    /// Prefers unchecked ports, then due retries, then the round-robin order.
    fn choose(&mut self, now: Moment) -> Option<KubeletPort> {
        let unchecked = self.turns.front().is_some_and(|turn| turn.tried.is_none());
        let retry_due = self.again.first().is_some_and(|(due, _)| *due <= now);
        if retry_due && !unchecked {
            return self.again.pop_first().map(|(_, port)| port);
        }
        self.rotate(now)
    }

    /// Sets the time of the next check. Retries run at the same rate as first checks.
    fn schedule_next(&mut self, now: Moment) {
        let batch = self.batch.max(self.again.len());
        let soonest = now + interval(batch, self.turns.len());
        let eligible_at = |turn: &Turn| turn.eligible_at().unwrap_or(soonest);
        let retry = self.again.first().map(|(due, _)| *due);
        let turn = self.turns.front().map(eligible_at);
        let due = turn.map(|turn| retry.map_or(turn, |retry| retry.min(turn)));
        self.due = due.map(|due| due.max(soonest));
    }

    fn rotate(&mut self, now: Moment) -> Option<KubeletPort> {
        let turn = self.turns.front_mut()?;
        if turn.tried.is_some() {
            self.batch = 0;
        }
        if turn.tried.is_some_and(|tried| now.since(tried) < SWEEP / 2) {
            return None;
        }
        turn.tried = Some(now);
        let due = turn.port.clone();
        self.turns.rotate_left(1);
        Some(due)
    }
}

impl Turn {
    fn eligible_at(&self) -> Option<Moment> {
        self.tried.map(|tried| tried + SWEEP / 2)
    }
}

/// Returns the interval between checks at which `batch` unchecked ports take at most
/// [`FIRST_SWEEP`], and all `ports` at most [`SWEEP`].
fn interval(batch: usize, ports: usize) -> Duration {
    let share = |time: Duration, count: usize| {
        // Leaves a quarter of the time for the overhead of each check.
        let count = u32::try_from(count.max(1)).unwrap_or(u32::MAX);
        time * 3 / 4 / count
    };
    let steady = share(SWEEP, ports);
    let interval = if batch > 0 {
        steady.min(share(FIRST_SWEEP, batch))
    } else {
        steady
    };
    interval.clamp(INTERVAL_MIN, INTERVAL_MAX)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn ports(names: &[&str]) -> Vec<KubeletPort> {
        let port = |(index, name): (usize, &&str)| KubeletPort {
            address: SocketAddr::from(([10, 0, 0, u8::try_from(index).unwrap()], 10_250)),
            node: name.parse().unwrap(),
        };
        names.iter().enumerate().map(port).collect()
    }

    #[test]
    fn new_ports_are_checked_first_and_removed_ports_are_dropped() {
        let start = Moment::from_micros(1);
        let mut sweep = Sweep::default();
        assert_eq!(sweep.due(), None);
        sweep.set_ports(start, ports(&["a", "b"]));
        assert_eq!((sweep.batch, sweep.due()), (2, Some(start)));
        let first: Vec<_> = (0..2).filter_map(|_| sweep.next(start, true)).collect();
        assert_eq!(first.len(), 2);
        assert_eq!(sweep.next(start, true), None, "no port is due yet");
        assert_eq!(sweep.due(), Some(start + SWEEP / 2));
        sweep.set_ports(start, ports(&["a", "b", "c"]));
        assert_eq!(sweep.due(), Some(start), "a new port is due at once");
        assert_eq!(sweep.next(start, false), None, "no capacity for a check");
        assert_eq!(sweep.next(start, true).unwrap().node.as_str(), "c");
        sweep.set_ports(start, ports(&["a"]));
        assert_eq!(sweep.next(start + SWEEP, true).unwrap().node.as_str(), "a");
        assert_eq!((sweep.turns.len(), sweep.batch), (1, 0));
        sweep.set_ports(start, Vec::new());
        assert_eq!(sweep.due(), None);
    }

    /// A kubelet that was still starting must enter the baseline within seconds. A permanently
    /// closed port costs only a few extra checks.
    #[test]
    fn a_failed_port_is_retried_soon_and_a_limited_number_of_times() {
        let start = Moment::from_micros(1);
        let mut sweep = Sweep::default();
        sweep.set_ports(start, ports(&["a", "b", "c"]));
        let mut attempts = Vec::new();
        while let Some(now) = sweep.due().filter(|due| *due <= start + 2 * SWEEP) {
            if let Some(port) = sweep.next(now, true) {
                let fails = port.node.as_str() == "b";
                sweep.record_result(now, port.address, !fails);
                if fails {
                    attempts.push(now);
                }
            }
        }
        let after = |index: usize| attempts[index].since(attempts[0]);
        assert!(after(1) <= Duration::from_secs(11), "{attempts:?}");
        assert!(after(4) <= SWEEP / 2, "{attempts:?}");
        assert!(attempts.len() <= 4 + 5, "{attempts:?}");
        assert!(sweep.again.is_empty() && sweep.trying.is_empty());
    }

    /// Scenario 36: baseline entries must not expire because the cluster is large.
    #[test]
    fn a_sweep_finishes_in_time_at_every_cluster_size() {
        for ports in [1, 12, 300, 5_000, 15_000, 30_000] {
            let count = u32::try_from(ports).unwrap();
            assert!(
                interval(ports, ports) * count <= FIRST_SWEEP.max(INTERVAL_MIN * count),
                "{ports}"
            );
            assert!(interval(0, ports) * count <= SWEEP, "{ports}");
        }
    }
}
