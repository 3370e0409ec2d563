//! The baseline: the kubelet ports that a member reached recently, and which one it checks next.
//!
//! A verifier's failed check counts only if it reached that port within the baseline window.
//! Firewalls often block port 10250 between workers, and that silence is no evidence about a node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{MemberRecord, Moment, NodeName, PortAnswer, Role};

/// How long a successful check keeps a kubelet port in the baseline.
pub const WINDOW: Duration = Duration::from_secs(25 * 60);
/// The maximum number of ports in the baseline: every address of every node of the largest cluster.
pub const PORTS_MAX: usize = 40_000;
/// The interval between an observer's checks of its subjects' ports, one port at a time, once each
/// has been checked. It shortens if a full pass would take longer than [`TURN`].
pub(crate) const INTERVAL: Duration = Duration::from_secs(60);
/// The maximum time for one pass over all ports. It is well within the window, so one failed check
/// does not drop a port from the baseline.
pub(crate) const TURN: Duration = Duration::from_secs(600);
/// The interval between checks while a subject's port is still unchecked: ten subjects within five
/// seconds of startup. Each kubelet receives ten such checks, once.
pub(crate) const START_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before the first retry of a failed port. It doubles with each failure.
const RETRY_FIRST: Duration = Duration::from_secs(10);
/// The number of retries, which take 150 s in total; afterwards the port is checked only
/// round-robin. One lost packet or a starting kubelet must not leave a node without witnesses for a
/// whole [`TURN`].
const RETRIES_MAX: u32 = 4;

/// A kubelet endpoint of a Node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KubeletPort {
    /// One address of the Node, and the port.
    pub address: SocketAddr,
    /// The Node, which the served certificate should name.
    pub node: NodeName,
}

impl KubeletPort {
    /// Returns the kubelet endpoints for an agent's record, one per address; empty for an
    /// aggregator.
    #[must_use]
    pub fn all_of(record: &MemberRecord) -> Vec<Self> {
        if record.role != Role::Agent || record.kubelet_port == 0 {
            return Vec::new();
        }
        let mut hosts: Vec<_> = record.addresses.iter().map(SocketAddr::ip).collect();
        hosts.dedup();
        let port = |ip| Self {
            address: SocketAddr::new(ip, record.kubelet_port),
            node: record.name.clone(),
        };
        hosts.into_iter().map(port).collect()
    }
}

/// The last success of each port; at most [`PORTS_MAX`] are remembered.
#[derive(Clone, Debug, Default)]
pub struct Baseline {
    reached: BTreeMap<SocketAddr, Moment>,
    overflow: u64,
}

impl Baseline {
    /// Whether `port` was reached within the window before `now`.
    #[must_use]
    pub fn holds(&self, now: Moment, port: SocketAddr) -> bool {
        self.reached
            .get(&port)
            .is_some_and(|at| now.since(*at) <= WINDOW)
    }

    /// Records the result of a check. Only a response from the kubelet itself counts as a success.
    pub fn note(&mut self, now: Moment, port: SocketAddr, answer: PortAnswer) {
        if !is_reached(answer) {
            return;
        }
        if self.reached.len() >= PORTS_MAX && !self.reached.contains_key(&port) {
            self.reached.retain(|_, at| now.since(*at) <= WINDOW);
        }
        if self.reached.len() < PORTS_MAX || self.reached.contains_key(&port) {
            self.reached.insert(port, now);
        } else {
            self.overflow += 1;
        }
    }

    /// How many ports were reached within the window before `now`.
    #[must_use]
    pub fn count(&self, now: Moment) -> usize {
        self.ports(now).count()
    }

    /// The ports that were reached within the window before `now`.
    pub fn ports(&self, now: Moment) -> impl Iterator<Item = SocketAddr> {
        let reached = self.reached.iter();
        reached.filter_map(move |(port, at)| (now.since(*at) <= WINDOW).then_some(*port))
    }

    /// Returns the number of successes that were not recorded because the baseline was full.
    #[must_use]
    pub const fn overflow(&self) -> u64 {
        self.overflow
    }
}

/// Whether a check reached the kubelet itself.
pub(crate) const fn is_reached(answer: PortAnswer) -> bool {
    matches!(answer, PortAnswer::Tls { .. })
}

/// Returns the backoff after `failures` consecutive failures; `None` if no retry is left.
pub(crate) fn retry_after(failures: u32) -> Option<Duration> {
    let before = failures.checked_sub(1)?;
    (before < RETRIES_MAX).then(|| RETRY_FIRST * 2_u32.pow(before))
}

/// Schedules an observer's checks of its subjects' ports: round-robin, one at a time.
#[derive(Clone, Debug)]
pub(crate) struct Turns {
    /// When each port was last checked. An observer has few subjects: the rings limit them, and
    /// only in a small mesh does it probe every member.
    tried: BTreeMap<SocketAddr, Moment>,
    /// The number of consecutive failures of each failing port.
    failed: BTreeMap<SocketAddr, u32>,
    /// When to request the subject list and call [`Self::next`].
    pub(crate) due: Moment,
    /// Whether a check is in flight.
    pub(crate) busy: bool,
}

impl Turns {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            tried: BTreeMap::new(),
            failed: BTreeMap::new(),
            due: now + START_INTERVAL,
            busy: false,
        }
    }

    /// Brings the next call of [`Self::next`] forward, so that a new subject is checked soon.
    pub(crate) fn on_subjects_changed(&mut self, now: Moment) {
        self.due = self.due.min(now + START_INTERVAL);
    }

    /// Delays the next wake-up while the subject list is being requested.
    pub(crate) fn postpone(&mut self, now: Moment) {
        self.due = now + START_INTERVAL;
    }

    pub(crate) fn record_result(&mut self, port: SocketAddr, reached: bool) {
        self.busy = false;
        if reached {
            self.failed.remove(&port);
        } else if self.tried.contains_key(&port) {
            let failures = self.failed.entry(port).or_default();
            *failures = failures.saturating_add(1);
        }
    }

    fn retry_at(&self, port: SocketAddr) -> Option<Moment> {
        let after = retry_after(*self.failed.get(&port)?)?;
        Some(*self.tried.get(&port)? + after)
    }

    /// Returns the one of `ports` to check now: an unchecked one, a due retry, or the least
    /// recently checked. If none is due, sets `due` to when the first will be.
    pub(crate) fn next(&mut self, now: Moment, ports: &[KubeletPort]) -> Option<KubeletPort> {
        self.postpone(now);
        if self.busy {
            return None;
        }
        if ports.is_empty() {
            self.due = now + INTERVAL;
            return None;
        }
        self.tried
            .retain(|tried, _| ports.iter().any(|port| port.address == *tried));
        self.failed.retain(|port, _| self.tried.contains_key(port));
        let unchecked = |port: &&KubeletPort| !self.tried.contains_key(&port.address);
        let retry_at = |port: &KubeletPort| self.retry_at(port.address);
        let retry_due = |port: &&KubeletPort| retry_at(port).is_some_and(|at| at <= now);
        let due = ports.iter().find(unchecked);
        let due = match due.or_else(|| ports.iter().find(retry_due)) {
            Some(port) => port,
            None => {
                let last = self.tried.values().max().copied();
                let turn = last.map_or(now, |last| last + interval(ports.len()));
                if turn > now {
                    let retry = ports.iter().filter_map(retry_at).min();
                    self.due = retry.map_or(turn, |retry| retry.min(turn));
                    return None;
                }
                let tried = |port: &&KubeletPort| self.tried.get(&port.address).copied();
                ports.iter().min_by_key(tried)?
            }
        };
        self.tried.insert(due.address, now);
        self.busy = true;
        Some(due.clone())
    }
}

/// Returns the interval between checks, so that one pass takes at most [`TURN`].
fn interval(subjects: usize) -> Duration {
    let turns = u32::try_from(subjects.max(1)).unwrap_or(u32::MAX);
    INTERVAL.min(TURN / turns)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scenario 36: a failed check is no evidence if the port was never reached, or not recently.
    #[test]
    fn only_a_recent_success_puts_a_port_in_the_baseline() {
        let port: SocketAddr = "10.0.0.1:10250".parse().unwrap();
        let start = Moment::from_micros(1_000_000);
        let mut baseline = Baseline::default();
        for failure in [
            PortAnswer::Accepts,
            PortAnswer::Refuses,
            PortAnswer::Silent,
            PortAnswer::Untried,
        ] {
            baseline.note(start, port, failure);
            assert!(!baseline.holds(start, port), "{failure:?}");
        }
        baseline.note(start, port, PortAnswer::Tls { names_node: false });
        assert!(baseline.holds(start + WINDOW, port));
        assert!(!baseline.holds(start + WINDOW + Duration::from_micros(1), port));
        assert_eq!(baseline.count(start), 1);
    }

    fn ports(count: u8) -> Vec<KubeletPort> {
        let port = |index: u8| KubeletPort {
            address: SocketAddr::from(([10, 0, 0, index], 10_250)),
            node: format!("n{index}").parse().unwrap(),
        };
        (0..count).map(port).collect()
    }

    /// Runs the schedule for `time`, and returns the indices of the checked ports. Checks finish
    /// immediately.
    fn run_schedule(
        turns: &mut Turns,
        ports: &[KubeletPort],
        from: Moment,
        time: Duration,
    ) -> Vec<u8> {
        let mut tried = Vec::new();
        while turns.due <= from + time {
            let now = turns.due;
            if let Some(port) = turns.next(now, ports) {
                let index = ports.iter().position(|p| *p == port).unwrap();
                tried.push(u8::try_from(index).unwrap());
                turns.busy = false;
            }
        }
        tried
    }

    #[test]
    fn new_subjects_are_checked_at_once_and_then_one_per_minute() {
        let start = Moment::ORIGIN;
        let mut turns = Turns::new(start);
        let mut watched = ports(3);
        let first = run_schedule(&mut turns, &watched, start, Duration::from_secs(3));
        assert_eq!(first, [0, 1, 2]);
        let now = turns.due;
        let second = run_schedule(&mut turns, &watched, now, Duration::from_secs(170));
        assert_eq!(second, [0, 1, 2]);
        watched = ports(4);
        turns.on_subjects_changed(now);
        let now = turns.due;
        let new = run_schedule(&mut turns, &watched, now, Duration::from_secs(10));
        assert_eq!(new, [3], "a new subject is checked at once");
    }

    /// Scenario 36: an observer with many subjects, as in a small mesh where all members probe each
    /// other, checks each within the baseline window.
    #[test]
    fn sixty_subjects_are_all_checked_within_one_pass() {
        let start = Moment::ORIGIN;
        let mut turns = Turns::new(start);
        let watched = ports(60);
        let first = run_schedule(&mut turns, &watched, start, Duration::from_secs(31));
        assert_eq!(first.len(), 60);
        let now = turns.due;
        let mut second = run_schedule(&mut turns, &watched, now, TURN + TURN / 4);
        second.sort_unstable();
        second.dedup();
        assert_eq!(second.len(), 60);
    }

    /// A kubelet that is still starting, or a lost packet, must keep a port out of the baseline
    /// only for seconds, not for a whole pass.
    #[test]
    fn a_failed_port_is_retried_soon_and_a_limited_number_of_times() {
        let start = Moment::ORIGIN;
        let mut turns = Turns::new(start);
        let watched = ports(10);
        let failing = watched[3].address;
        let mut attempts = Vec::new();
        while turns.due <= start + TURN {
            let now = turns.due;
            if let Some(port) = turns.next(now, &watched) {
                turns.record_result(port.address, port.address != failing);
                if port.address == failing {
                    attempts.push(now);
                }
            }
        }
        assert!(
            attempts[1].since(attempts[0]) <= 2 * RETRY_FIRST,
            "{attempts:?}"
        );
        let soon = attempts
            .iter()
            .filter(|at| at.since(attempts[0]) <= TURN / 3);
        assert_eq!(soon.count(), 1 + RETRIES_MAX as usize, "{attempts:?}");
        assert!(attempts.len() <= 3 + RETRIES_MAX as usize, "{attempts:?}");
    }

    #[test]
    fn only_one_check_is_in_flight_at_a_time() {
        let mut turns = Turns::new(Moment::ORIGIN);
        let watched = ports(2);
        assert!(turns.next(turns.due, &watched).is_some());
        assert!(turns.next(turns.due, &watched).is_none());
        turns.busy = false;
        assert!(turns.next(turns.due, &watched).is_some());
    }
}
