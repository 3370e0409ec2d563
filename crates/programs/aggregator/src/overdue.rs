//! Ready nodes whose checks pass although a heartbeat is overdue, as after a change of the host name.
//!
//! A stalled watch looks the same, so they are only reported until the judge's rule for expired
//! heartbeats applies, after 15 minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_judge::{Regime, RequestStatus, Verdict};
use swimlet_kube_io::{ECHO_OVERDUE_AFTER, REPORT_OVERDUE_AFTER, RegimeReport};
use swimlet_process::catalogue;
use swimlet_protocol::{Moment, NodeName};
use swimlet_roles::Aggregator;

use super::{request_view, view};

/// A series lasts as long as the process, so only this many nodes get their own.
const SERIES_MAX: usize = 100;
/// A status report that is seen this soon after a request may have been sent before it.
const REPORT_LAG: Duration = Duration::from_secs(10);
/// The label of all further nodes.
const OTHER: &str = "other";

/// The series of `swimlet_heartbeat_overdue_seconds`, by their label. That is not called `node`,
/// because the PodMonitor sets that to the aggregator's own.
#[derive(Debug, Default)]
pub(super) struct OverdueGauge(BTreeMap<String, Duration>);

impl OverdueGauge {
    /// Shows these nodes' times without a heartbeat, and 0 for all others.
    pub(super) fn export<'a>(&mut self, nodes: impl IntoIterator<Item = (&'a NodeName, Duration)>) {
        self.0
            .values_mut()
            .for_each(|silence| *silence = Duration::ZERO);
        for (node, silence) in nodes {
            let has_series = self.0.len() < SERIES_MAX || self.0.contains_key(node.as_str());
            let label = if has_series { node.as_str() } else { OTHER };
            let longest = self.0.entry(label.to_owned()).or_default();
            *longest = silence.max(*longest);
        }
        for (node, silence) in &self.0 {
            metrics::gauge!(catalogue::HEARTBEAT_OVERDUE, "overdue_node" => node.clone())
                .set(silence.as_secs_f64());
        }
    }
}

/// Returns those nodes, each with its time without a heartbeat.
pub(super) fn nodes<'a>(
    aggregator: &'a Aggregator,
    regime: &RegimeReport,
    now: Moment,
) -> Vec<(&'a NodeName, Duration)> {
    let judge = aggregator.judge();
    let leases_are_off = regime.kubelets_with_leases_off() * 2 > regime.looked_at;
    let is_grace_default = match regime.rule.grace_s {
        Some(seconds) => seconds <= ECHO_OVERDUE_AFTER.as_secs_f64(),
        None => regime.regime == Some(Regime::Standard),
    };
    // Kubernetes would have marked a silent node already.
    if is_grace_default && !regime.is_external() {
        return Vec::new();
    }
    let overdue = |name: &'a NodeName| {
        let (request, unreported) = (
            request_view::latest(judge, name),
            judge.unreported_for(name)?,
        );
        let silence = silence(request, unreported, leases_are_off, now)?;
        (judge.standing(name)?.verdict == Verdict::Alive).then_some((name, silence))
    };
    let ready = aggregator.nodes().filter(|seen| view::is_ready(seen));
    ready.filter_map(|seen| overdue(&seen.node.name)).collect()
}

/// Returns the known time without a heartbeat, if one is overdue. `unreported` is the time since the
/// last status report, which with Leases off is the only regular heartbeat.
fn silence(
    request: RequestStatus,
    unreported: Duration,
    leases_are_off: bool,
    now: Moment,
) -> Option<Duration> {
    // A later report shows that only the kubelet's pod watch has stalled.
    let unanswered = match request {
        RequestStatus::Unanswered { at, .. } if unreported + REPORT_LAG >= now.since(at) => {
            now.since(at)
        }
        _ => Duration::ZERO,
    };
    let unreported = if leases_are_off {
        unreported
    } else {
        Duration::ZERO
    };
    let is_overdue = unanswered >= ECHO_OVERDUE_AFTER || unreported >= REPORT_OVERDUE_AFTER;
    is_overdue.then(|| unanswered.max(unreported))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_late_echo_or_without_leases_a_late_status_report_is_overdue() {
        let now = Moment::ORIGIN + secs(1_000);
        // A missing echo is no evidence for a mark while the node's checks pass.
        let asked = |ago| RequestStatus::Unanswered {
            at: now.before(secs(ago)),
            counts: false,
        };
        for (request, unreported, leases_are_off, expected) in [
            (asked(59), 200, false, None),
            (asked(60), 200, false, Some(60)),
            (asked(60), 200, true, Some(200)),
            (asked(300), 200, true, None),
            (RequestStatus::NotRequested, 460, true, None),
            (RequestStatus::NotRequested, 480, true, Some(480)),
            (RequestStatus::NotRequested, 480, false, None),
        ] {
            let found = silence(request, secs(unreported), leases_are_off, now);
            assert_eq!(found, expected.map(secs), "{request:?}, {unreported}");
        }
    }

    #[test]
    fn the_series_are_bounded_and_return_to_zero() {
        let names = (0..150).map(|index| format!("n{index}").parse().unwrap());
        let names: Vec<NodeName> = names.collect();
        let mut gauge = OverdueGauge::default();
        gauge.export(names.iter().map(|name| (name, secs(70))));
        assert_eq!((gauge.0.len(), gauge.0[OTHER]), (SERIES_MAX + 1, secs(70)));
        gauge.export([(&names[3], secs(75))]);
        let shown = gauge.0.iter().filter(|(_, silence)| !silence.is_zero());
        assert_eq!(Vec::from_iter(shown), [(&"n3".to_owned(), &secs(75))]);
    }
}
