//! Each node's heartbeats and the grace period as they are now, and the heartbeats that are overdue.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use swimlet_api::v1;
use swimlet_judge::{LEASE_DURATION_DEFAULT, Verdict};
use swimlet_kube_io::{
    ECHO_OVERDUE_AFTER, FLAGS_ARE_CURRENT, LivenessSource, REPORT_OVERDUE_AFTER, tolerates,
};

use super::name_list;
use crate::backstop::{Backstop, HOLD_TOLERATED_FOR};
use crate::doctor::facts::Facts;
use crate::doctor::node_leases::NodeLease;
use crate::doctor::nodes::NodeFacts;
use crate::doctor::{Check, Health};
use crate::down::is_down;
use crate::text::{as_u64, count, span};

/// The Lease and the grace period of the recommended stage. They tolerate two missed renewals.
pub(super) const SLOW_LEASE: Duration = Duration::from_secs(200);
pub(super) const SLOW_GRACE: Duration = Duration::from_secs(180);
/// The controller manager checks the nodes every 5 s, and its pass takes time.
const MARKED_WITHIN: Duration = Duration::from_secs(10);
/// By this time swimlet has marked a failed kubelet that it can check, also with a node mark delay.
const STOPPED_AFTER: Duration = Duration::from_mins(2);

pub(super) struct Heartbeats<'a> {
    /// Every Node; empty if the Nodes or their Leases cannot be listed.
    pub(super) kubelets: Vec<Kubelet<'a>>,
    /// From the controller managers' flags, or else from the leader.
    pub(super) grace: Option<Duration>,
    /// Whether `grace` comes from the flags.
    pub(super) has_flags: bool,
    /// Whether it comes from the flags, or from a leader that has just read them. Otherwise it was
    /// observed or read long ago, and may since have been lowered.
    pub(super) is_grace_certain: bool,
    /// Whether the controller managers leave detection to swimlet, and nothing shows otherwise.
    pub(super) is_external: bool,
}

pub(super) struct Kubelet<'a> {
    pub(super) node: &'a NodeFacts,
    /// The aggregator's verdict and evidence for the node.
    pub(super) standing: Option<&'a v1::Standing>,
    /// The duration of the Lease that it renews, or renewed until its node went down.
    pub(super) lease: Option<Duration>,
    pub(super) is_down: bool,
    /// The time since its last heartbeat of either kind.
    silence: Option<Duration>,
    /// A working kubelet renews its Lease within this time; `None` if it may have none.
    lease_overdue_after: Option<Duration>,
}

impl<'a> Heartbeats<'a> {
    pub(super) fn new(facts: &'a Facts) -> Self {
        let standings = facts.verdicts.iter().flat_map(|verdicts| &verdicts.nodes);
        let standings = BTreeMap::from_iter(standings.map(|standing| (&standing.uid, standing)));
        let (status, backstop) = (facts.discovery.best_status(), facts.backstop());
        let nodes = facts.nodes.iter().flatten();
        let kubelets = nodes.filter(|_| facts.leases.error.is_none()).map(|node| {
            let standing = standings.get(&node.uid).copied();
            Kubelet::new(node, standing, facts, backstop)
        });
        let flags = facts.leases.controller.unwrap_or_default();
        let reported = status.and_then(|status| status.regime.grace_s);
        let reported = reported.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let has_read_flags =
            |status: &v1::Status| status.regime.because.contains(FLAGS_ARE_CURRENT);
        let is_refuted = status.is_some_and(|status| refutation(facts, status).is_some());
        Self {
            kubelets: kubelets.collect(),
            grace: flags.grace.or(reported),
            has_flags: flags.grace.is_some(),
            is_grace_certain: flags.grace.is_some()
                || (facts.leases.controller.is_none() && status.is_some_and(has_read_flags)),
            is_external: flags.source == Some(LivenessSource::External)
                || (backstop == Backstop::Nothing && !is_refuted),
        }
    }

    /// The names of the nodes whose Lease, or lack of one, matches.
    pub(super) fn nodes_with_lease(
        &self,
        matches: impl Fn(Option<Duration>) -> bool,
    ) -> Vec<&'a str> {
        let matching = self
            .kubelets
            .iter()
            .filter(|kubelet| matches(kubelet.lease));
        matching.map(|kubelet| kubelet.node.name.as_str()).collect()
    }

    pub(super) fn has_long_lease(&self) -> bool {
        let mut kubelets = self.kubelets.iter();
        kubelets.any(|kubelet| kubelet.lease.is_some() && !is_default(kubelet.lease))
    }

    /// Says what to do about those matching nodes whose kubelets cannot be changed; `None` if all run.
    pub(super) fn describe_down(&self, matches: impl Fn(&Kubelet<'_>) -> bool) -> Option<String> {
        let kubelets = self.kubelets.iter();
        let down = kubelets.filter(|kubelet| kubelet.is_down && matches(kubelet));
        let names = Vec::from_iter(down.map(|kubelet| &kubelet.node.name));
        let advice = match names.len() {
            0 => return None,
            1 => "is down: start it and change its kubelet, or delete its Node",
            _ => "are down: start them and change their kubelets, or delete their Nodes",
        };
        Some(format!("{} {advice}", name_list(&names)))
    }

    /// Whether the grace period covers every node's heartbeats.
    pub(super) fn all_fit(&self, grace: Duration) -> bool {
        let mut kubelets = self.kubelets.iter();
        kubelets.all(|kubelet| tolerates(grace, kubelet.lease))
    }

    /// Whether most Leases are slow or off, under a grace period that may allow that.
    pub(super) fn are_relaxed(&self, status: &v1::Status) -> bool {
        if self.kubelets.is_empty() {
            return status.regime.regime.as_deref() == Some("relaxed");
        }
        self.nodes_with_lease(is_default).len() * 2 < self.kubelets.len()
            && self.grace.is_none_or(is_raised)
    }
}

pub(super) fn is_default(lease: Option<Duration>) -> bool {
    lease.is_some_and(|duration| duration <= LEASE_DURATION_DEFAULT)
}

/// Whether the grace period is well above every default.
pub(super) fn is_raised(grace: Duration) -> bool {
    tolerates(grace, Some(SLOW_LEASE))
}

impl<'a> Kubelet<'a> {
    fn new(
        node: &'a NodeFacts,
        standing: Option<&'a v1::Standing>,
        facts: &Facts,
        backstop: Backstop,
    ) -> Self {
        let (is_down, facts) = (!node.ready || facts.is_down(&node.name), &facts.leases);
        let stored = facts.by_node.get(&node.name);
        // A status report after the Lease's expiry shows that the kubelet has left it behind.
        let in_use = stored.filter(|lease| {
            let expiry = lease.renew_time.checked_add(lease.duration).ok();
            expiry.is_none_or(|expiry| node.heartbeat <= Some(expiry))
        });
        let lease =
            in_use.filter(|lease| is_down || facts.age(lease.written_at) <= lease.overdue_after());
        let reported_at = node.reported_at.or(node.heartbeat);
        let last = reported_at.max(stored.map(|lease| lease.written_at));
        // A kubelet that restarts without its Lease reports once, and then not for minutes. So where
        // it may do that, a Lease shows a failure only if it was renewed after the last report.
        let needs_lease =
            matches!(backstop, Backstop::Kubernetes(grace) if !tolerates(grace, None));
        let reported_s = node.heartbeat.map(Timestamp::as_second);
        let expected =
            in_use.filter(|lease| needs_lease || reported_s < Some(lease.renew_time.as_second()));
        Self {
            node,
            standing,
            lease: lease.map(|lease| lease.duration),
            is_down,
            silence: last.map(|at| facts.age(at)),
            lease_overdue_after: expected.map(NodeLease::overdue_after),
        }
    }

    /// Returns `None` unless the node is Ready, and a heartbeat or an echo is overdue. Other checks
    /// report the nodes that swimlet counts as down.
    fn overdue(&self) -> Option<Overdue<'a>> {
        let (node, silence) = (self.node, self.silence?);
        let verdict = self
            .standing
            .map_or("", |standing| standing.verdict.as_str());
        if self.is_down || self.standing.is_some_and(is_down) {
            return None;
        }
        let is_suspected = self.standing.is_some_and(|standing| standing.suspected);
        let agent_responds = verdict == Verdict::Alive.as_str() && !is_suspected;
        let request = (self.standing).and_then(|standing| standing.heartbeat_request.as_ref());
        let unanswered = request.filter(|request| request.state == "unanswered");
        let asked_ms_ago = unanswered.and_then(|request| request.asked_ms_ago);
        // A heartbeat well after the request shows that only the kubelet's pod watch has stalled.
        let is_echo_overdue = asked_ms_ago
            .map(Duration::from_millis)
            .is_some_and(|asked| asked >= ECHO_OVERDUE_AFTER && silence + MARKED_WITHIN >= asked);
        let is_lease_overdue = self.lease_overdue_after.is_some_and(|due| silence > due);
        let is_overdue = is_echo_overdue || is_lease_overdue || silence > REPORT_OVERDUE_AFTER;
        (is_overdue && (agent_responds || silence >= STOPPED_AFTER)).then_some(Overdue {
            node,
            silence,
            agent_responds,
            may_report_rarely: agent_responds && !is_echo_overdue && !is_lease_overdue,
        })
    }
}

/// A Ready node whose heartbeat is overdue.
struct Overdue<'a> {
    node: &'a NodeFacts,
    silence: Duration,
    agent_responds: bool,
    /// Whether a long `nodeStatusReportFrequency` would explain all that is known.
    may_report_rarely: bool,
}

impl Overdue<'_> {
    /// Whether the node should have been marked by now.
    fn has_failed(&self, now: Timestamp) -> bool {
        let limit = if self.node.is_held(now) {
            HOLD_TOLERATED_FOR
        } else {
            STOPPED_AFTER
        };
        !self.may_report_rarely && self.silence >= limit
    }

    const fn advice(&self) -> &'static str {
        if self.may_report_rarely {
            "Its agent responds, so read the kubelet's log. A nodeStatusReportFrequency above 5m \
             looks the same"
        } else if self.agent_responds {
            "Its agent responds, so read the kubelet's log. A changed host name is one possible cause"
        } else {
            "Check the machine, and then its kubelet"
        }
    }
}

/// Returns no check while no heartbeat is overdue.
pub(super) fn overdue(facts: &Facts, heartbeats: &Heartbeats<'_>) -> Option<Check> {
    let kubelets = heartbeats.kubelets.iter();
    let mut late = Vec::from_iter(kubelets.filter_map(Kubelet::overdue));
    late.sort_by_key(|overdue| Reverse((overdue.has_failed(facts.now), overdue.silence)));
    let (first, backstop) = (late.first()?, facts.backstop());
    let mark = match backstop {
        Backstop::Kubernetes(grace) => {
            match grace
                .saturating_add(MARKED_WITHIN)
                .checked_sub(first.silence)
            {
                Some(left) => format!("Kubernetes marks it in about {}", span(left)),
                None => {
                    "Kubernetes should have marked it, so check the controller manager too".into()
                }
            }
        }
        _ => facts.fallback(),
    };
    let names = Vec::from_iter(late.iter().map(|overdue| &overdue.node.name));
    let reason = format!(
        "overdue on {}: {}. {} has sent none for {}, and swimlet has not marked it. {mark}. {}",
        count(as_u64(late.len()), "Ready node"),
        name_list(&names),
        first.node.name,
        span(first.silence),
        first.advice(),
    );
    let health = if backstop == Backstop::Nothing && first.has_failed(facts.now) {
        Health::Failed
    } else {
        Health::Warning
    };
    Some(Check::new("heartbeats", health, reason).next(facts.explain_command(&first.node.name)))
}

/// Returns what shows that a controller manager still monitors the kubelets.
pub(super) fn refutation(facts: &Facts, status: &v1::Status) -> Option<&'static str> {
    let flags = facts.leases.controller.unwrap_or_default();
    if status.regime.liveness_source.gauge.as_deref() == Some("kubelet") {
        Some("the gauge node_collector_liveness_source says kubelet")
    } else if flags.source == Some(LivenessSource::Kubelet) {
        Some("a kube-controller-manager pod runs without --node-liveness-source=external")
    } else {
        None
    }
}
