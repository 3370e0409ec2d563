//! An agent's self-checks of its own node, and the reports made from them.

use std::time::Duration;

use swimlet_mesh::constants::KEEP_INTERVAL;
use swimlet_protocol::frame::{Check, PortAnswer, SelfReport};
use swimlet_protocol::{Generation, MemberKey, Moment};

/// The interval between self-check reports. They also show the aggregators that this agent is
/// alive.
pub const INTERVAL: Duration = Duration::from_secs(10);
// A report comes before the second probe of the aggregator is due, and takes it along.
const _: () = assert!(INTERVAL.as_millis() < 2 * KEEP_INTERVAL.as_millis());
/// The interval between reports while a check fails, so that a recovery is seen soon.
pub const INTERVAL_FAILING: Duration = Duration::from_secs(2);
/// While all checks pass, the API server is checked only once in this many rounds. Otherwise 5,000
/// nodes would connect to it 500 times a second.
pub const LOOKS_PER_API: u32 = 3;
/// A working kubelet port is checked once in this many rounds, which is every five minutes. The
/// check costs a TLS handshake, and no verdict depends on it while the kubelet reports healthy.
pub const LOOKS_PER_PORT: u32 = 10 * LOOKS_PER_API;
/// The timeout of each check. A kubelet under load answers slowly, and a verdict needs 50 s of
/// failure.
pub const TIMEOUT: Duration = Duration::from_secs(3);

/// The state machine that schedules an agent's self-checks and turns their results into reports.
///
/// It requests checks ([`Output::Look`], [`Output::Glance`]), receives the results
/// ([`Input::Looked`], [`Input::Glanced`]) and emits a report. The failure of a check that never
/// succeeded is not evidence: the kubelet may not serve `:10248`, or the API server may be behind a
/// proxy.
#[derive(Clone, Debug)]
pub struct SelfChecks {
    me: MemberKey,
    healthz: Standing,
    port: Standing,
    api: Standing,
    /// Glances that come before the next look at everything.
    glances: u32,
    /// When to look next; `None` while a look is under way.
    due: Option<Moment>,
    output: Option<Output>,
}

/// An input to the self-check state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// The answer to [`Output::Look`].
    Looked(Looked),
    /// The answer to [`Output::Glance`].
    Glanced {
        /// Whether the kubelet's health endpoint reported healthy.
        healthz: bool,
        /// Whether the API server was reached; `None` if it was not tried.
        api: Option<bool>,
    },
    /// Time passed. Due at [`SelfChecks::next_wake`].
    Wake,
}

/// An action for the caller of the self-check state machine to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Run all three checks, each with a timeout of [`TIMEOUT`], and report the results. It is not
    /// requested again until it is answered.
    Look,
    /// Check the kubelet's health endpoint, and optionally the API server, but not the kubelet's
    /// serving port.
    Glance {
        /// Whether the API server is tried too.
        api: bool,
    },
    /// Hand this to the mesh as [`swimlet_mesh::Input::SelfReport`], which fills in its own
    /// generation.
    Report(SelfReport),
}

/// The results of one full round of self-checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Looked {
    /// Whether the kubelet's health endpoint reported healthy.
    pub healthz: bool,
    /// The result of checking the kubelet's serving port.
    pub port: PortAnswer,
    /// Whether the API server took a TCP connection; `None` if it is not configured.
    pub api: Option<bool>,
}

/// One check over time.
#[derive(Clone, Copy, Debug, Default)]
struct Standing {
    ever_worked: bool,
    /// What it came to last.
    last: Check,
}

impl SelfChecks {
    /// Creates the self-checks of the agent `me`; the first round is due immediately.
    #[must_use]
    pub fn new(now: Moment, me: MemberKey) -> Self {
        Self {
            me,
            healthz: Standing::default(),
            port: Standing::default(),
            api: Standing::default(),
            glances: 0,
            due: Some(now),
            output: None,
        }
    }

    /// Handles one input.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Looked(looked) => {
                self.healthz.note(looked.healthz);
                self.port
                    .note(matches!(looked.port, PortAnswer::Tls { .. }));
                if let Some(works) = looked.api {
                    self.api.note(works);
                }
                self.glances = match (looked.healthz, self.port.last) {
                    (false, _) => 0,
                    (true, Check::Passing) => LOOKS_PER_PORT - 1,
                    // Its failure counts only once it has worked, so that is not to be missed for long.
                    (true, _) => LOOKS_PER_API - 1,
                };
                self.report(now);
            }
            Input::Glanced { healthz: true, api } => {
                self.healthz.note(true);
                if let Some(works) = api {
                    self.api.note(works);
                }
                self.glances = self.glances.saturating_sub(1);
                self.report(now);
            }
            // Only a look at everything tells what that means.
            Input::Glanced { healthz: false, .. } => self.output = Some(Output::Look),
            Input::Wake => {
                if self.due.is_some_and(|due| due <= now) {
                    self.due = None;
                    self.output = Some(if self.glances > 0 {
                        let api = self.glances.is_multiple_of(LOOKS_PER_API);
                        Output::Glance { api }
                    } else {
                        Output::Look
                    });
                }
            }
        }
    }

    /// Returns the next output, if any.
    pub fn poll(&mut self) -> Option<Output> {
        self.output.take()
    }

    /// Returns when to send [`Input::Wake`]; `None` while checks are in progress.
    #[must_use]
    pub const fn next_wake(&self) -> Option<Moment> {
        self.due
    }

    /// Whether something is wrong that the judge should hear of soon. A kubelet whose port works and
    /// whose `:10248` no longer answers was given a configuration without it.
    fn is_failing(&self) -> bool {
        let checks = [self.port.last, self.api.last];
        let healthz = self.healthz.last == Check::Failing;
        checks.contains(&Check::Failing) || healthz && self.port.last != Check::Passing
    }

    /// Reports how the checks stand. While one fails, all are made soon again.
    fn report(&mut self, now: Moment) {
        let interval = if self.is_failing() {
            self.glances = 0;
            INTERVAL_FAILING
        } else {
            INTERVAL
        };
        self.due = Some(now + interval);
        self.output = Some(Output::Report(SelfReport {
            node: self.me,
            // The mesh fills in its own.
            generation: Generation::default(),
            age_ms: 0,
            kubelet_healthz: self.healthz.last,
            kubelet_port: self.port.last,
            api: self.api.last,
        }));
    }
}

impl Standing {
    fn note(&mut self, works: bool) {
        self.ever_worked |= works;
        self.last = match (works, self.ever_worked) {
            (true, _) => Check::Passing,
            (false, true) => Check::Failing,
            (false, false) => Check::NeverWorked,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WELL: PortAnswer = PortAnswer::Tls { names_node: true };

    fn checks() -> SelfChecks {
        SelfChecks::new(Moment::ORIGIN, MemberKey(1))
    }

    /// The next look or glance, and what it leads to.
    fn next(
        checks: &mut SelfChecks,
        healthz: bool,
        port: PortAnswer,
    ) -> (Output, SelfReport, Duration) {
        let api = None;
        find(checks, Looked { healthz, port, api })
    }

    fn find(checks: &mut SelfChecks, looked: Looked) -> (Output, SelfReport, Duration) {
        let now = checks.next_wake().unwrap();
        checks.handle(now, Input::Wake);
        let wanted = checks.poll().expect("a look is due");
        assert_eq!(checks.next_wake(), None, "one look at a time");
        if let Output::Glance { api } = wanted {
            let (healthz, api) = (looked.healthz, looked.api.filter(|_| api));
            checks.handle(now, Input::Glanced { healthz, api });
            if !healthz {
                assert_eq!(checks.poll(), Some(Output::Look), "to see what that means");
                checks.handle(now, Input::Looked(looked));
            }
        } else {
            checks.handle(now, Input::Looked(looked));
        }
        let Some(Output::Report(report)) = checks.poll() else {
            panic!("a look makes a report");
        };
        (wanted, report, checks.next_wake().unwrap().since(now))
    }

    /// Scenario 14 and its counterpart: a kubelet that never served `:10248` is no failing one.
    #[test]
    fn what_never_worked_does_not_fail() {
        let mut checks = checks();
        for _ in 0..3 {
            let (wanted, report, pause) = next(&mut checks, false, WELL);
            assert_eq!(wanted, Output::Look, "nothing else tells of this kubelet");
            assert_eq!(report.kubelet_healthz, Check::NeverWorked);
            assert_eq!(report.kubelet_port, Check::Passing);
            assert_eq!(report.api, Check::Unknown);
            assert_eq!(pause, INTERVAL);
        }
        let (_, report, _) = next(&mut checks, true, WELL);
        assert_eq!(report.kubelet_healthz, Check::Passing);
    }

    #[test]
    fn what_fails_is_looked_at_again_soon() {
        let mut checks = checks();
        next(&mut checks, true, WELL);
        let mut first = Output::Glance { api: false };
        for failure in [
            PortAnswer::Accepts,
            PortAnswer::Refuses,
            PortAnswer::Silent,
            PortAnswer::Untried,
        ] {
            let (wanted, report, pause) = next(&mut checks, false, failure);
            assert_eq!(wanted, std::mem::replace(&mut first, Output::Look));
            assert_eq!(report.kubelet_healthz, Check::Failing);
            assert_eq!(report.kubelet_port, Check::Failing, "{failure:?}");
            assert_eq!(pause, INTERVAL_FAILING);
        }
    }

    /// Guards what an agent costs at rest, and a kubelet that gets its serving certificate late.
    #[test]
    fn a_port_is_tried_seldom_once_it_has_worked() {
        let mut checks = checks();
        let mut looks = |count, port| -> Vec<u32> {
            let is_look = |_: &u32| next(&mut checks, true, port).0 == Output::Look;
            (0..count).filter(is_look).collect()
        };
        assert_eq!(looks(6, PortAnswer::Accepts), [0, 3]);
        assert_eq!(looks(31, WELL), [0, 30]);
        assert_eq!(looks(32, PortAnswer::Refuses), [29, 30, 31]);
    }

    /// Guards a port that fails while the kubelet says that it is well.
    #[test]
    fn a_port_passes_until_it_is_tried_and_fails() {
        let mut checks = checks();
        next(&mut checks, true, WELL);
        let mut refusing = || {
            let (_, report, pause) = next(&mut checks, true, PortAnswer::Refuses);
            (report.kubelet_port, pause)
        };
        for _ in 1..LOOKS_PER_PORT {
            assert_eq!(refusing(), (Check::Passing, INTERVAL));
        }
        assert_eq!(refusing(), (Check::Failing, INTERVAL_FAILING));
    }

    /// Guards a node that is cut off from the API server, whenever that happens.
    #[test]
    fn the_api_server_is_missed_with_the_third_look_at_the_latest() {
        let looked = |api| Looked {
            healthz: true,
            port: WELL,
            api: Some(api),
        };
        for well in 1..2 * LOOKS_PER_PORT {
            let mut checks = checks();
            for _ in 0..well {
                find(&mut checks, looked(true));
            }
            let mut cut_off = || find(&mut checks, looked(false));
            assert!((0..3).any(|_| cut_off().1.api == Check::Failing), "{well}");
            let (wanted, _, pause) = cut_off();
            assert_eq!((wanted, pause), (Output::Look, INTERVAL_FAILING));
        }
    }
}
