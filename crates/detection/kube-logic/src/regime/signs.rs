//! Whether anything says that Kubernetes is slow to detect a failed node.
//!
//! A wrong guess must cost some requests, and never a detection. So any one sign starts the proof checks.
//! An observed grace period and a failed read are no part of this.

use swimlet_judge::HEARD_WITHIN;
use swimlet_protocol::Moment;

use super::controller::{Detection, Source};
use super::kubelet::Kubelet;
use super::observer::Observer;
use super::report::RegimeReport;
use super::{FLAGS_FRESH_FOR, RECHECK_ABSENT_AFTER, SAMPLE_TTL};

/// What is known of the controller managers' `--node-liveness-source` (KEP-6371).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceReport {
    /// Whether an operator has declared it to be external.
    pub is_declared_external: bool,
    /// The source by their metrics; `None` if those have no gauge for it.
    pub gauge: Option<Source>,
    /// Why the last read of their metrics failed, if it did.
    pub gauge_error: Option<String>,
}

impl Observer {
    /// Returns whether Kubernetes notices within a minute that any kubelet stopped renewing its
    /// Lease. That is assumed while there is no sign against it, or current flags show the defaults.
    #[must_use]
    pub fn leases_suffice(&self, now: Moment, _report: &RegimeReport) -> bool {
        let by_flags = self.flags.map(|(detection, _)| detection);
        let is_controller_slow = self.is_declared_external
            || by_flags.max(self.controller.detection()) > Some(Detection::Default)
            || self.gauges.has_external();
        self.flags_show_defaults(now) || !(is_controller_slow || self.has_slow_leases(now))
    }

    /// Returns the declaration, and the result of reading the controller managers' metrics.
    #[must_use]
    pub fn source_report(&self) -> SourceReport {
        SourceReport {
            is_declared_external: self.is_declared_external,
            gauge: self.gauges.source(),
            gauge_error: self.gauges.error.clone(),
        }
    }

    /// What the flags say, if they were read within the last minute.
    pub(super) fn current_flags(&self, now: Moment) -> Option<Detection> {
        let (detection, read_at) = self.flags?;
        (now.since(read_at) < FLAGS_FRESH_FOR).then_some(detection)
    }

    pub(super) fn flags_show_defaults(&self, now: Moment) -> bool {
        self.current_flags(now) == Some(Detection::Default)
    }

    /// Whether a healthy node's Lease is long, missing or no longer renewed.
    ///
    /// Just after a start, one read that finds no Lease counts at once: waiting for the second would
    /// leave a minute without proof checks. Later, such a read is usually of a node that just joined.
    fn has_slow_leases(&self, now: Moment) -> bool {
        let running_for = now.since(self.since.unwrap_or(now));
        let is_starting = running_for < 2 * RECHECK_ABSENT_AFTER;
        // Proof checks cost nothing while no agent answers, and the judge then needs requests through Nodes.
        let has_no_agents = running_for > HEARD_WITHIN
            && !(self.kubelets.values()).any(|kubelet| kubelet.counts || kubelet.is_healthy());
        // Only newer samples make one expire, so that failed reads do not.
        let is_current = |at| self.sampled_at.unwrap_or(at).since(at) <= SAMPLE_TTL;
        let is_sign = |kubelet: &Kubelet| {
            let is_slow = kubelet.has_slow_lease() && kubelet.sampled_at.is_some_and(is_current);
            (is_slow || (is_starting && kubelet.absent))
                && (kubelet.counts || (has_no_agents && kubelet.is_ready()))
        };
        self.kubelets.values().any(is_sign)
    }
}
