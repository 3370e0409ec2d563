//! What an agent reports about its own node: its self-checks and its proof check.

use std::time::Duration;

use swimlet_protocol::{Check, Moment};

use crate::constants::{
    ASK_AGAIN_AFTER, CRASH_LOOP_WITHIN, HEARD_WITHIN, OBSERVED_AFTER, PROOF_FORGOTTEN,
    PROOF_INTERVAL, PROOF_RETRY, PROOF_VALID_IN_CRASH_LOOP,
};
use crate::time::{Happened, latest};

/// The state of a node's proof check: whether its kubelet works and reaches the API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofStatus {
    /// Leases do this job, so the check is not requested.
    NotNeeded,
    /// The agent has not answered: it is missing, too old for the check, or has just started.
    NoAnswer,
    /// The check has never passed, so it cannot work on this node.
    NeverPassed,
    /// The latest check passed.
    Passing,
    /// The check has passed before and now fails.
    Failing,
}

/// An agent's checks of the kubelet's ports and of its own path to the API server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SelfChecks {
    /// The time of the latest report.
    reported_at: Option<Moment>,
    /// The time of the latest report in which nothing failed, unless the agent never reached its kubelet.
    passed_at: Option<Moment>,
    /// Since when the agent has reported that the kubelet fails.
    kubelet_fails_since: Option<Moment>,
    /// Since when the agent has reported that the API server is unreachable.
    api_fails_since: Option<Moment>,
    /// When it last reported that.
    api_failed_at: Option<Moment>,
}

/// An agent's proof check, as it was last reported.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ProofCheck {
    /// When it last passed. It is kept across restarts of the agent.
    passed_at: Option<Moment>,
    failing_since: Option<Moment>,
    answered_at: Option<Moment>,
    requested_at: Option<Moment>,
    /// Since when the agent has been asked without a break. One that was away has ignored nothing.
    asked_since: Moment,
    /// The agent's two latest restarts since the check first passed, newest first.
    restarts: [Option<Moment>; 2],
}

impl SelfChecks {
    /// Records the agent's self-checks from `at`: of the kubelet's health endpoint, its serving port, and the path to
    /// the API server. A passed report can be proof of life. A failed one ends that proof, and dates the failure for
    /// the rules. A report that arrives out of order is ignored.
    pub(crate) fn record(&mut self, at: Moment, healthz: Check, port: Check, api: Check) {
        if self.reported_at.is_some_and(|known| known >= at) {
            return;
        }
        self.reported_at = Some(at);
        // Port 10248 can be turned off, so the serving port must fail too.
        let kubelet_fails = port == Check::Failing && healthz != Check::Passing;
        let keep = |since: Option<Moment>, fails: bool| fails.then(|| since.unwrap_or(at));
        self.kubelet_fails_since = keep(self.kubelet_fails_since, kubelet_fails);
        self.api_fails_since = keep(self.api_fails_since, api == Check::Failing);
        self.api_failed_at = self.api_fails_since.and(Some(at)).or(self.api_failed_at);
        // The kubelet may have failed before the agent started. That is no evidence, but no proof either.
        let is_unreached = port == Check::NeverWorked && healthz != Check::Passing;
        if !self.is_failing() && !is_unreached {
            self.passed_at = Some(at);
        }
    }

    pub(crate) const fn reported_at(&self) -> Option<Moment> {
        self.reported_at
    }

    pub(crate) const fn passed_at(&self) -> Option<Moment> {
        self.passed_at
    }

    pub(crate) const fn kubelet_fails_since(&self) -> Option<Moment> {
        self.kubelet_fails_since
    }

    pub(crate) const fn api_fails_since(&self) -> Option<Moment> {
        self.api_fails_since
    }

    /// When the agent last reported that it cannot reach the API server. During a shared cause, a recent failure delays
    /// the mark of a dead kubelet, which the control plane may have caused.
    pub(crate) const fn api_failed_at(&self) -> Option<Moment> {
        self.api_failed_at
    }

    /// Whether the agent reports that its kubelet fails, or that it cannot reach the API server.
    pub(crate) const fn is_failing(&self) -> bool {
        self.kubelet_fails_since.is_some() || self.api_fails_since.is_some()
    }

    /// Forgets failed self-checks once the agent has stopped reporting. They may have ended since, so they must not
    /// lead to a mark.
    pub(crate) fn expire(&mut self, now: Moment) {
        let outdated = |at: Moment| now.since(at) > HEARD_WITHIN + Duration::from_secs(5);
        if self.reported_at.is_some_and(outdated) {
            *self = Self {
                passed_at: self.passed_at,
                ..Self::default()
            };
        }
    }
}

impl ProofCheck {
    /// Records an agent's report of its proof check: how long ago it last `passed`, and for how long it has been
    /// `failing`. A pass is proof of life, and a later failure ends that proof. A failure keeps its start across
    /// restarts of the agent, so that they do not postpone the mark.
    pub(crate) fn record(
        &mut self,
        now: Moment,
        passed: Option<Duration>,
        failing: Option<Duration>,
    ) {
        self.answered_at = Some(now);
        self.passed_at = latest([self.passed_at, passed.map(|age| now.before(age))]);
        // A restarted agent knows only its own failures.
        let is_unbroken = |since: &Moment| self.passed_at.is_none_or(|at| at < *since);
        let earlier = self.failing_since.filter(is_unbroken);
        self.failing_since = failing.map(|age| earlier.unwrap_or(now.before(age)));
    }

    /// Records a restart of the agent, if its proof check has ever passed. Two in quick succession are a crash loop, in
    /// which a passed check is proof of life only briefly.
    pub(crate) fn record_restart(&mut self, now: Moment) {
        self.restarts = [self.passed_at.and(Some(now)), self.restarts[0]];
    }

    /// When the latest passed proof check stops being proof of life, if the agent has been in a crash loop after
    /// `since`. Its next crash may come before any peer observes it, and a failure of the kubelet would then go
    /// unreported.
    pub(crate) fn expires_early(&self, since: Moment) -> Option<Moment> {
        let (passed, [latest, earlier]) = (self.passed_at?, self.restarts);
        let (latest, earlier) = latest.zip(earlier)?;
        let is_looping = earlier > since && latest.since(earlier) <= CRASH_LOOP_WITHIN;
        (is_looping && passed < latest + OBSERVED_AFTER)
            .then(|| passed.max(latest) + PROOF_VALID_IN_CRASH_LOOP)
    }

    /// Forgets the proof check of an agent that sent self-checks at `reported` but has long ignored requests for it, as
    /// after a rollback. Its self-checks then give proof of life again.
    ///
    /// That takes a recent sign of life, `alive`, because the agent of a failed kubelet may also restart before each
    /// check times out.
    pub(crate) fn expire(&mut self, reported: Moment, alive: Option<Moment>) {
        let is_alive = alive.is_within(reported, ASK_AGAIN_AFTER);
        let is_asked = self.requested_at.is_younger(reported, HEARD_WITHIN);
        let ignored_since = self.answered_at.map(|at| at.max(self.asked_since));
        let is_forgotten = ignored_since.is_some_and(|at| reported.since(at) > PROOF_FORGOTTEN);
        if is_alive && is_asked && is_forgotten {
            *self = Self::default();
        }
    }

    /// Returns whether to ask the agent for its proof check now, and records the request if so. Regular requests keep
    /// the node's proof of life from expiring. A lost one is repeated early, unless the agent has stopped answering, as
    /// one of the previous release never does.
    pub(crate) fn take_request(&mut self, now: Moment) -> bool {
        let within = |at: Option<Moment>, age| at.is_younger(now, age);
        let retries = within(self.answered_at, HEARD_WITHIN);
        let gap = if retries { PROOF_RETRY } else { PROOF_INTERVAL };
        let is_due = !within(self.answered_at, PROOF_INTERVAL) && !within(self.requested_at, gap);
        if is_due {
            if !within(self.requested_at, HEARD_WITHIN) {
                self.asked_since = now;
            }
            self.requested_at = Some(now);
        }
        is_due
    }

    pub(crate) const fn passed_at(&self) -> Option<Moment> {
        self.passed_at
    }

    pub(crate) const fn failing_since(&self) -> Option<Moment> {
        self.failing_since
    }

    /// The state of the proof check, as shown to operators.
    pub(crate) fn status(&self, now: Moment) -> ProofStatus {
        if !self.answered_at.is_within(now, HEARD_WITHIN) {
            ProofStatus::NoAnswer
        } else if self.passed_at.is_none() {
            ProofStatus::NeverPassed
        } else if self.failing_since.is_some() {
            ProofStatus::Failing
        } else {
            ProofStatus::Passing
        }
    }
}

#[cfg(test)]
mod tests;
