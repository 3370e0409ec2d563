//! An agent's self-checks of its own node, and the reports made from them.

use std::time::Duration;

use swimlet_mesh::KEEP_INTERVAL;
use swimlet_protocol::{Check, Generation, MemberKey, Moment, PortAnswer, SelfReport};

/// The interval between self-check reports. They also show the aggregators that this agent is
/// alive.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
// A report is due before the second keep-alive probe to the aggregator, so they are sent together.
const _: () = assert!(INTERVAL.as_millis() < 2 * KEEP_INTERVAL.as_millis());
/// The interval between reports while a check fails, so that a recovery is seen soon.
pub(crate) const INTERVAL_FAILING: Duration = Duration::from_secs(2);
/// While all checks pass, the API server is checked only once in this many rounds. Otherwise 5,000
/// nodes would connect to it 500 times a second.
pub(crate) const LOOKS_PER_API: u32 = 3;
/// A working kubelet port is checked once in this many rounds, which is every five minutes. The
/// check costs a TLS handshake, and no verdict depends on it while the kubelet reports healthy.
pub(crate) const LOOKS_PER_PORT: u32 = 10 * LOOKS_PER_API;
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
    healthz: CheckHistory,
    port: CheckHistory,
    api: CheckHistory,
    /// The number of partial rounds ([`Output::Glance`]) left before the next full round.
    glances: u32,
    /// When the next round is due; `None` while one is in progress.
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

/// The history of one check.
#[derive(Clone, Copy, Debug, Default)]
struct CheckHistory {
    ever_worked: bool,
    last: Check,
}

impl SelfChecks {
    /// Creates the self-checks of the agent `me`; the first round is due immediately.
    #[must_use]
    pub fn new(now: Moment, me: MemberKey) -> Self {
        Self {
            me,
            healthz: CheckHistory::default(),
            port: CheckHistory::default(),
            api: CheckHistory::default(),
            glances: 0,
            due: Some(now),
            output: None,
        }
    }

    /// Handles one input.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Looked(results) => {
                self.healthz.record(results.healthz);
                self.port
                    .record(matches!(results.port, PortAnswer::Tls { .. }));
                if let Some(passed) = results.api {
                    self.api.record(passed);
                }
                self.glances = match (results.healthz, self.port.last) {
                    (false, _) => 0,
                    (true, Check::Passing) => LOOKS_PER_PORT - 1,
                    // A failure counts only after a success, so check often until the first one.
                    (true, _) => LOOKS_PER_API - 1,
                };
                self.report(now);
            }
            Input::Glanced { healthz: true, api } => {
                self.healthz.record(true);
                if let Some(passed) = api {
                    self.api.record(passed);
                }
                self.glances = self.glances.saturating_sub(1);
                self.report(now);
            }
            // A failed health endpoint is ambiguous without the port check, so run a full round.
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

    /// Whether a check is failing, so that reports must be frequent. A failed `:10248` does not
    /// count while the serving port works: the kubelet was reconfigured without that endpoint.
    fn is_failing(&self) -> bool {
        let checks = [self.port.last, self.api.last];
        let healthz = self.healthz.last == Check::Failing;
        checks.contains(&Check::Failing) || healthz && self.port.last != Check::Passing
    }

    /// Emits a report and schedules the next round: a full, early one if a check is failing.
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
            // The mesh sets the generation.
            generation: Generation::default(),
            age_ms: 0,
            kubelet_healthz: self.healthz.last,
            kubelet_port: self.port.last,
            api: self.api.last,
        }));
    }
}

impl CheckHistory {
    fn record(&mut self, passed: bool) {
        self.ever_worked |= passed;
        self.last = match (passed, self.ever_worked) {
            (true, _) => Check::Passing,
            (false, true) => Check::Failing,
            (false, false) => Check::NeverWorked,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: PortAnswer = PortAnswer::Tls { names_node: true };

    fn checks() -> SelfChecks {
        SelfChecks::new(Moment::ORIGIN, MemberKey(1))
    }

    /// Like [`run_round`], without an API server check.
    fn run_kubelet_round(
        checks: &mut SelfChecks,
        healthz: bool,
        port: PortAnswer,
    ) -> (Output, SelfReport, Duration) {
        let api = None;
        run_round(checks, Looked { healthz, port, api })
    }

    /// Answers the next round with `results`. Returns the first request, the report, and the
    /// interval until the following round.
    fn run_round(checks: &mut SelfChecks, results: Looked) -> (Output, SelfReport, Duration) {
        let now = checks.next_wake().unwrap();
        checks.handle(now, Input::Wake);
        let requested = checks.poll().expect("a round is due");
        assert_eq!(checks.next_wake(), None, "one round at a time");
        if let Output::Glance { api } = requested {
            let (healthz, api) = (results.healthz, results.api.filter(|_| api));
            checks.handle(now, Input::Glanced { healthz, api });
            if !healthz {
                assert_eq!(checks.poll(), Some(Output::Look), "a full round follows");
                checks.handle(now, Input::Looked(results));
            }
        } else {
            checks.handle(now, Input::Looked(results));
        }
        let Some(Output::Report(report)) = checks.poll() else {
            panic!("a round must end with a report");
        };
        (requested, report, checks.next_wake().unwrap().since(now))
    }

    /// Scenario 14 and its counterpart: a kubelet that never served `:10248` is not failing.
    #[test]
    fn a_check_that_never_passed_is_not_reported_as_failing() {
        let mut checks = checks();
        for _ in 0..3 {
            let (requested, report, interval) = run_kubelet_round(&mut checks, false, HEALTHY);
            assert_eq!(
                requested,
                Output::Look,
                "only the port check covers this kubelet"
            );
            assert_eq!(report.kubelet_healthz, Check::NeverWorked);
            assert_eq!(report.kubelet_port, Check::Passing);
            assert_eq!(report.api, Check::Unknown);
            assert_eq!(interval, INTERVAL);
        }
        let (_, report, _) = run_kubelet_round(&mut checks, true, HEALTHY);
        assert_eq!(report.kubelet_healthz, Check::Passing);
    }

    #[test]
    fn a_failing_check_shortens_the_interval() {
        let mut checks = checks();
        run_kubelet_round(&mut checks, true, HEALTHY);
        let mut first = Output::Glance { api: false };
        for failure in [
            PortAnswer::Accepts,
            PortAnswer::Refuses,
            PortAnswer::Silent,
            PortAnswer::Untried,
        ] {
            let (requested, report, interval) = run_kubelet_round(&mut checks, false, failure);
            assert_eq!(requested, std::mem::replace(&mut first, Output::Look));
            assert_eq!(report.kubelet_healthz, Check::Failing);
            assert_eq!(report.kubelet_port, Check::Failing, "{failure:?}");
            assert_eq!(interval, INTERVAL_FAILING);
        }
    }

    /// Guards a port that fails while the kubelet reports healthy.
    #[test]
    fn a_port_failure_is_reported_at_the_next_full_round() {
        let mut checks = checks();
        run_kubelet_round(&mut checks, true, HEALTHY);
        let mut refusing = || {
            let (_, report, interval) = run_kubelet_round(&mut checks, true, PortAnswer::Refuses);
            (report.kubelet_port, interval)
        };
        for _ in 1..LOOKS_PER_PORT {
            assert_eq!(refusing(), (Check::Passing, INTERVAL));
        }
        assert_eq!(refusing(), (Check::Failing, INTERVAL_FAILING));
    }

    /// Guards a node that is cut off from the API server, whenever that happens.
    #[test]
    fn an_unreachable_api_server_is_reported_within_three_rounds() {
        let results = |api| Looked {
            healthz: true,
            port: HEALTHY,
            api: Some(api),
        };
        for healthy_rounds in 1..2 * LOOKS_PER_PORT {
            let mut checks = checks();
            for _ in 0..healthy_rounds {
                run_round(&mut checks, results(true));
            }
            let mut cut_off = || run_round(&mut checks, results(false));
            assert!(
                (0..3).any(|_| cut_off().1.api == Check::Failing),
                "{healthy_rounds}"
            );
            let (requested, _, interval) = cut_off();
            assert_eq!((requested, interval), (Output::Look, INTERVAL_FAILING));
        }
    }
}
