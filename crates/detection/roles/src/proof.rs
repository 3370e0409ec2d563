//! An agent's proof check: whether its kubelet works and reaches the API server (ADR 42).
//!
//! A kubelet answers 403 to a token without permissions only while it can ask the API server about
//! it. The check runs only while aggregators ask for it, which they do where Leases are too slow.

use std::collections::VecDeque;
use std::time::Duration;

use swimlet_protocol::{Frame, MemberKey, Moment, Proof};

use crate::member;

/// The time between two checks. The kubelet caches a denial for 30 s, so the API server sees every
/// eighth check, and a lost API server shows within 32 s.
pub(crate) const INTERVAL: Duration = Duration::from_secs(4);
/// The time between two checks once they have failed for [`BACK_OFF_AFTER`]. A kubelet does not
/// cache a rejected token, so each such check costs the API server a TokenReview.
const BACK_OFF_INTERVAL: Duration = Duration::from_secs(16);
/// Longer than the leader needs to mark the node.
const BACK_OFF_AFTER: Duration = Duration::from_secs(120);
/// The timeout of one check.
pub const TIMEOUT: Duration = Duration::from_secs(3);
/// How long the checks go on after the last request. It outlasts a restart of the aggregators.
pub(crate) const WANTED_FOR: Duration = Duration::from_secs(120);

/// The state machine that schedules the proof check and reports its state to the aggregator that asked.
#[derive(Clone, Debug, Default)]
pub struct ProofCheck {
    /// The aggregator that asked last, and when; `None` while no aggregator wants the check.
    requested: Option<(MemberKey, Moment)>,
    /// When the next check is due; `None` while one runs or none is wanted.
    due: Option<Moment>,
    /// When the latest check began.
    started: Moment,
    /// Whether the latest check passed; `None` until one has ended since the check was turned on.
    passes: Option<bool>,
    passed: Option<Moment>,
    failing_since: Option<Moment>,
    outputs: VecDeque<Output>,
}

/// An input to the proof check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// From [`member::Event::ProofRequested`].
    Requested {
        /// The aggregator that asked.
        by: MemberKey,
    },
    /// The answer to [`Output::Check`].
    Checked {
        /// Whether the kubelet answered 403 within [`TIMEOUT`].
        passed: bool,
    },
    /// Time passed. Due at [`ProofCheck::next_wake`].
    Wake,
}

/// An action for the caller to perform.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send the token to this node's kubelet. It is not requested again until it is answered.
    Check,
    /// Pass this to the agent's mesh member.
    Member(member::Input),
}

impl ProofCheck {
    /// Handles one input. Drain the outputs afterwards.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Requested { by } => {
                if self.requested.replace((by, now)).is_none() {
                    self.due = Some(now);
                } else if self.passes.is_some() {
                    self.report(now);
                }
            }
            Input::Checked { passed } => self.checked(now, passed),
            Input::Wake if self.due.is_some_and(|due| due <= now) => self.start(now),
            Input::Wake => {}
        }
    }

    /// Returns the next output, if any.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns when to send [`Input::Wake`]; `None` while a check runs or none is wanted.
    #[must_use]
    pub const fn next_wake(&self) -> Option<Moment> {
        self.due
    }

    fn start(&mut self, now: Moment) {
        self.due = None;
        self.requested
            .take_if(|(_, at)| now.since(*at) > WANTED_FOR);
        if self.requested.is_some() {
            self.started = now;
            self.outputs.push_back(Output::Check);
        } else {
            self.passes = None;
            self.failing_since = None;
        }
    }

    fn checked(&mut self, now: Moment, passed: bool) {
        if passed {
            self.passed = Some(self.started);
            self.failing_since = None;
        } else {
            self.failing_since.get_or_insert(self.started);
        }
        let interval = match self.failing_since {
            Some(since) if now.since(since) >= BACK_OFF_AFTER => BACK_OFF_INTERVAL,
            _ => INTERVAL,
        };
        self.due = Some(now.max(self.started + interval));
        // Every failure is reported, because a datagram may be lost.
        if self.passes.replace(passed) != Some(passed) || (!passed && self.passed.is_some()) {
            self.report(now);
        }
    }

    fn report(&mut self, now: Moment) {
        let Some((to, _)) = self.requested else {
            return;
        };
        let age = |at: Moment| u32::try_from(now.since(at).as_millis()).unwrap_or(u32::MAX);
        let frame = Frame::Proof(Proof {
            passed_ms: self.passed.map(age),
            failing_ms: self.failing_since.map(age),
        });
        let send = member::Input::SendIfLinked { to, frame };
        self.outputs.push_back(Output::Member(send));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: MemberKey = MemberKey(7);

    fn at(seconds: u64) -> Moment {
        Moment::ORIGIN + Duration::from_secs(seconds)
    }

    fn sent(check: &mut ProofCheck) -> Option<Proof> {
        match check.poll()? {
            Output::Member(member::Input::SendIfLinked {
                to: LEADER,
                frame: Frame::Proof(proof),
            }) => Some(proof),
            other => panic!("{other:?}"),
        }
    }

    /// Runs the check that is due, which takes a second, and returns what it reports.
    fn run(check: &mut ProofCheck, passed: bool) -> Option<Proof> {
        let due = check.next_wake().unwrap();
        check.handle(due, Input::Wake);
        assert!(matches!(check.poll(), Some(Output::Check)));
        check.handle(due + Duration::from_secs(1), Input::Checked { passed });
        sent(check)
    }

    fn requested() -> ProofCheck {
        let mut check = ProofCheck::default();
        assert_eq!(check.next_wake(), None, "no check until the leader asks");
        check.handle(at(0), Input::Requested { by: LEADER });
        check
    }

    #[test]
    fn a_change_is_reported_at_once_with_the_age_of_the_first_failure() {
        let mut check = requested();
        assert_eq!(run(&mut check, true).unwrap().passed_ms, Some(1_000));
        assert_eq!(run(&mut check, true), None);
        assert_eq!(run(&mut check, false).unwrap().failing_ms, Some(1_000));
        assert_eq!(run(&mut check, false).unwrap().failing_ms, Some(5_000));
        check.handle(at(14), Input::Requested { by: LEADER });
        let proof = sent(&mut check).unwrap();
        assert_eq!(
            (proof.passed_ms, proof.failing_ms),
            (Some(10_000), Some(6_000))
        );
        assert_eq!(run(&mut check, true).unwrap().failing_ms, None);
    }

    /// Guards the API server against the TokenReviews of thousands of agents with rejected tokens.
    #[test]
    fn a_check_that_keeps_failing_backs_off_until_it_passes() {
        let mut check = requested();
        let mut gap = |passed| {
            let due = check.next_wake().unwrap();
            check.handle(due, Input::Requested { by: LEADER });
            check.poll();
            run(&mut check, passed);
            check.next_wake().unwrap().since(due).as_secs()
        };
        let gaps: Vec<_> = (0..32).map(|_| gap(false)).collect();
        assert_eq!(gaps, [vec![4; 30], vec![16; 2]].concat());
        assert_eq!([gap(true), gap(false)], [4, 4]);
    }

    #[test]
    fn a_check_that_never_passed_is_reported_as_such() {
        let mut check = requested();
        assert_eq!(run(&mut check, false).unwrap().passed_ms, None);
        assert_eq!(run(&mut check, false), None, "once is enough");
    }

    #[test]
    fn the_checks_end_when_the_leader_stops_asking() {
        let mut check = requested();
        while check.next_wake().unwrap() <= at(0) + WANTED_FOR {
            run(&mut check, true);
        }
        check.handle(check.next_wake().unwrap(), Input::Wake);
        assert!(check.poll().is_none());
        assert_eq!(check.next_wake(), None);
    }
}
