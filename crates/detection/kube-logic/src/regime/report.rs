//! The detected regime and its evidence, for operators, `doctor` and the judge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Serialize, Serializer};
use swimlet_judge::{
    LEASE_DURATION_DEFAULT, LEASE_JITTERED_PERCENT, LEASE_RENEWALS_PER_DURATION, Regime, RegimeSeen,
};
use swimlet_protocol::{Moment, NodeName};

use super::controller::{Detection, Source};
use super::kubelet::{Kubelet, longest_gap};
use super::observer::{Flap, Observer};
use super::{
    FLAG_SETTLES_WITHIN, FLAGS_ARE_CURRENT, FLAPS_END_AFTER, FLAPS_MIN, GRACE_DEFAULT_MAX,
    GRACE_DEFAULT_MIN, REPORT_FREQUENCY, SAMPLES_MIN, is_below,
};

/// `nodeLeaseDurationSeconds` for which the report estimates the writes of slow Leases.
const LEASE_RELAXED: Duration = Duration::from_secs(480);
/// A longer Lease is renewed less often than a kubelet reports its status (at most 460 s apart).
const LEASE_OFF_ABOVE: Duration = Duration::from_secs(4 * 460);

/// The detected regime and the evidence for it. Durations are in seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct RegimeReport {
    /// The regime; `None` while it is not known.
    #[serde(serialize_with = "named")]
    pub regime: Option<Regime>,
    /// Human-readable sentences that give the evidence for the regime, and its age.
    pub because: String,
    /// The number of Nodes observed.
    pub nodes: usize,
    /// The number of kubelets whose Lease was sampled within the last hour.
    pub looked_at: usize,
    /// The sampled kubelets grouped by `nodeLeaseDurationSeconds`, shortest first.
    pub leases: Vec<LeaseShare>,
    /// How often kubelets report their status.
    pub status_reports: StatusReports,
    /// What is known of the in-tree controller.
    pub in_tree: InTree,
    /// Whether the heartbeat periods are safe under the grace period.
    pub rule: Rule,
    /// The API server write rate that heartbeats cause.
    pub writes: Writes,
    /// Set if Leases are renewed less often than the in-tree controller expects, so that live nodes
    /// flap or will.
    pub unsafe_leases: Option<UnsafeLeases>,
    /// The next safe step.
    pub next: Next,
}

/// A group of sampled kubelets with the same Lease duration.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct LeaseShare {
    /// `nodeLeaseDurationSeconds`; `None` for kubelets that renew no Lease.
    pub lease_duration_s: Option<u64>,
    /// The number of sampled kubelets in the group.
    pub kubelets: usize,
    /// The longest observed renewal interval, if any.
    pub renews_every_s: Option<f64>,
}

/// How often kubelets report their status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct StatusReports {
    /// Kubelets that report at least once a minute, because `nodeStatusUpdateFrequency` is set. A
    /// report costs more than a Lease renewal.
    pub eager_kubelets: usize,
    /// The longest report interval among them.
    pub eager_every_s: Option<f64>,
}

/// What is known of the in-tree controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct InTree {
    /// Whether the control plane runs on Nodes of this cluster, where its flags can be set.
    pub control_plane_visible: bool,
    /// `--node-monitor-grace-period`, from the command lines of its pods.
    pub grace_configured_s: Option<f64>,
    /// The last observed time from a node's final heartbeat until the controller marked it: the
    /// grace period plus up to 7 s.
    pub grace_seen_s: Option<f64>,
    /// No longer measured; always 0.
    pub pause_passed_s: f64,
    /// The number of nodes that the controller has marked since this process started.
    pub given_up: u64,
}

/// The safety rule: the longest heartbeat gap, `min(1.04 × leaseDuration/4, 1.5 ×
/// nodeStatusReportFrequency + 10 s)`, must stay below 80% of the grace period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Rule {
    /// The longest heartbeat gap among the sampled kubelets.
    pub longest_pause_s: Option<f64>,
    /// The configured grace period if it is readable, or else an observed one that still fits the Leases.
    /// `None` if any controller manager leaves detection to swimlet, unless all do.
    pub grace_s: Option<f64>,
    /// Whether the rule is met; `None` while the grace period is unknown.
    pub holds: Option<bool>,
}

/// Heartbeat writes per second, summed over all kubelets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Writes {
    /// Lease renewals per second, estimated from the sampled kubelets' settings.
    pub leases_per_s: f64,
    /// Lease renewals per second with the Kubernetes defaults.
    pub leases_standard_per_s: f64,
    /// Lease renewals per second in the relaxed regime, with 480 s Leases.
    pub leases_relaxed_per_s: f64,
    /// Observed status reports per second; `None` in the first minutes.
    pub status_reports_per_s: Option<f64>,
}

/// Leases that are slower than the in-tree controller expects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnsafeLeases {
    /// The number of sampled kubelets with such Leases.
    pub kubelets: usize,
    /// The number of times the controller marked live nodes with such Leases in the last 15 min.
    pub flaps: usize,
    /// The steps that fix the configuration, in order.
    pub mend: Vec<&'static str>,
}

/// The next safe step toward turning Leases off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Next {
    /// Wait, because too little is known yet.
    #[default]
    Wait,
    /// Fix the unsafe combination of Lease duration and grace period first.
    Mend,
    /// Keep the standard regime, because the controller manager's flags are not accessible.
    StayAtStandard,
    /// Give every controller manager a longer grace period, and leave the Leases as they are.
    RaiseGrace,
    /// Lengthen the Leases, because every controller manager's grace period is long enough.
    LengthenLeases,
    /// No further change is needed.
    Done,
}

/// The number of sampled kubelets with a default or shorter Lease, a longer one, and none.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    fast: usize,
    slow: usize,
    none: usize,
    /// Those of `none` whose agents answer. One shows that kubelets may be losing their Leases.
    healthy_without_lease: usize,
}

impl RegimeReport {
    /// Returns whether the controller managers are known to leave failure detection to an external
    /// detector.
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.regime == Some(Regime::External)
    }

    /// Returns the number of sampled kubelets whose Leases are off: they have none, or renew it so
    /// rarely that only their status reports serve as heartbeats.
    #[must_use]
    pub fn kubelets_with_leases_off(&self) -> usize {
        let is_off = |seconds: u64| seconds > LEASE_OFF_ABOVE.as_secs();
        self.leases
            .iter()
            .filter(|share| share.lease_duration_s.is_none_or(is_off))
            .map(|share| share.kubelets)
            .sum()
    }

    /// Whether a kubelet may have been reconfigured to stop renewing the Lease that it left behind.
    #[must_use]
    pub fn renewals_may_end(&self) -> bool {
        let relaxed = self.regime == Some(Regime::Relaxed);
        self.is_external() || (relaxed && self.kubelets_with_leases_off() > 0)
    }

    /// Returns the part of the report that the judge needs.
    #[must_use]
    pub fn seen(&self) -> RegimeSeen {
        RegimeSeen {
            regime: self.regime,
            unsafe_leases: self.unsafe_leases.is_some(),
        }
    }
}

impl Observer {
    /// Builds a report from the observations so far.
    #[must_use]
    pub fn report(&self, now: Moment) -> RegimeReport {
        let sampled: Vec<(&Kubelet, Option<Duration>)> = self
            .kubelets
            .values()
            .filter_map(|kubelet| Some((kubelet, kubelet.lease_duration(now)?)))
            .collect();
        let in_tree = self.in_tree();
        let unsafe_leases = self.unsafe_leases(now, &sampled);
        let tally = Tally::of(&sampled);
        let wanted = SAMPLES_MIN.min(
            self.kubelets
                .values()
                .filter(|kubelet| kubelet.is_reporting())
                .count(),
        );
        let enough = !sampled.is_empty() && sampled.len() >= wanted;
        let (regime, mut because) =
            self.conclude(now, enough.then_some(tally), unsafe_leases.is_some());
        because.push_str(&self.ages(now, &sampled));
        let mut rule = self.rule(now, &sampled);
        if unsafe_leases.is_some() {
            rule.holds = Some(false);
        }
        let mut report = RegimeReport {
            regime,
            because,
            nodes: self.kubelets.len(),
            looked_at: sampled.len(),
            leases: shares(&sampled),
            status_reports: self.status_reports(now),
            in_tree,
            rule,
            writes: self.writes(&sampled),
            unsafe_leases,
            next: Next::Wait,
        };
        report.next = self.next_step(&report, tally);
        report
    }

    /// Says why the controller managers count as leaving detection to swimlet, if they do.
    fn external_because(&self, now: Moment) -> Option<&'static str> {
        let by_flags = self.current_flags(now);
        if self.controller.source == Some(Source::External) {
            Some("Every controller manager runs with --node-liveness-source=external.")
        } else if by_flags.is_some_and(|detection| detection != Detection::Off) {
            None
        } else if self.is_declared_external {
            Some("The setting liveness-source declares the external source.")
        } else {
            (by_flags.is_none() && self.gauges.source() == Some(Source::External))
                .then_some("The metrics of kube-controller-manager show the external source.")
        }
    }

    fn conclude(
        &self,
        now: Moment,
        tally: Option<Tally>,
        unsafe_leases: bool,
    ) -> (Option<Regime>, String) {
        let certain = |regime, because: &str| (Some(regime), because.to_owned());
        if unsafe_leases {
            let because = "kube-controller-manager marks healthy nodes Unknown, so it expects \
                           default Leases.";
            return certain(Regime::Standard, because);
        }
        if let Some(because) = self.external_because(now) {
            return certain(Regime::External, because);
        }
        let Some(tally) = tally else {
            return (None, "Too few Leases have been sampled.".to_owned());
        };
        if let Some(grace) = (self.controller.grace).filter(|grace| *grace <= GRACE_DEFAULT_MAX) {
            let seconds = grace.as_secs();
            let because = format!(
                "kube-controller-manager is configured to wait {seconds} s for a heartbeat."
            );
            return (Some(Regime::Standard), because);
        }
        let Tally {
            fast,
            slow,
            none,
            healthy_without_lease,
        } = tally;
        let all = fast + slow + none;
        if fast * 2 >= all && healthy_without_lease == 0 {
            let because = format!("{fast} of {all} kubelets renew a Lease of 40 s or less.");
            (Some(Regime::Standard), because)
        } else if none == 0 {
            let because = format!("{slow} of {all} kubelets renew a Lease of more than 40 s.");
            (Some(Regime::Relaxed), because)
        } else {
            // A kubelet creates its first Lease up to a quarter of the duration after its start, so
            // a missing Lease says nothing about the controller manager.
            let rare = slow + none;
            let because =
                format!("{rare} of {all} kubelets renew no Lease, or one of more than 40 s.");
            (Some(Regime::Relaxed), because)
        }
    }

    /// Says how old the evidence is, in sentences that each begin with a space.
    fn ages(&self, now: Moment, sampled: &[(&Kubelet, Option<Duration>)]) -> String {
        let age = |at| match now.since(at).as_secs() {
            seconds @ 0..120 => format!("{seconds} s"),
            seconds => format!("{} min", seconds.div_ceil(60)),
        };
        let oldest = sampled
            .iter()
            .filter_map(|(kubelet, _)| kubelet.sampled_at)
            .min();
        let samples = oldest.map(|at| format!(" Lease samples are up to {} old.", age(at)));
        let read_at = self.controller.grace.and(self.controller_read_at);
        let flags = read_at.map(|at| match now.since(at).as_secs() {
            0..60 => format!(" {FLAGS_ARE_CURRENT} {} ago.", age(at)),
            _ => format!(" The flags have been unreadable for {}.", age(at)),
        });
        samples.into_iter().chain(flags).collect()
    }

    fn in_tree(&self) -> InTree {
        let seconds = |duration: Duration| duration.as_secs_f64();
        InTree {
            control_plane_visible: self.kubelets.values().any(|kubelet| kubelet.control_plane),
            grace_configured_s: self.controller.grace.map(seconds),
            grace_seen_s: self.grace_seen.map(seconds),
            pause_passed_s: 0.0,
            given_up: self.given_up,
        }
    }

    /// Slow Leases are unsafe if the configured grace period is too short for them, or if live
    /// nodes that have them flap, whatever the flags say.
    fn unsafe_leases(
        &self,
        now: Moment,
        sampled: &[(&Kubelet, Option<Duration>)],
    ) -> Option<UnsafeLeases> {
        let external = self.external_because(now).map(|_| Duration::MAX);
        let configured = external.or(self.controller.grace);
        let too_slow = |grace: Duration| -> BTreeSet<&NodeName> {
            let slow = |kubelet: &&Kubelet| !is_below(kubelet.longest_gap(now), grace);
            let kubelets = sampled.iter().map(|(kubelet, _)| *kubelet);
            kubelets.filter(slow).map(|slow| &slow.node.name).collect()
        };
        let slower_than_default = too_slow(GRACE_DEFAULT_MIN);
        let slow = too_slow(configured.unwrap_or(GRACE_DEFAULT_MIN));
        // A node that really failed for the whole grace period does not refute the flags.
        let refutes_flags = |flap: &Flap| {
            let settled = self.controller_since.map(|at| at + FLAG_SETTLES_WITHIN);
            settled.is_some_and(|at| flap.at > at)
                && Some(flap.within) < configured
                && slower_than_default.contains(&flap.node)
        };
        let counts = |flap: &&Flap| slow.contains(&flap.node) || refutes_flags(flap);
        let flaps = self.recent_flaps(now).filter(counts).count();
        let latest = self.recent_flaps(now).filter(counts).last();
        let is_flapping =
            flaps >= FLAPS_MIN && latest.is_some_and(|flap| now.since(flap.at) <= FLAPS_END_AFTER);
        // A node without a Lease may be virtual and report at any rate, so only its flaps count.
        let mut leased = sampled.iter().filter(|(_, lease)| lease.is_some());
        let known =
            configured.is_some() && leased.any(|(kubelet, _)| slow.contains(&kubelet.node.name));
        (known || is_flapping).then(|| UnsafeLeases {
            kubelets: if slow.is_empty() {
                slower_than_default.len()
            } else {
                slow.len()
            },
            flaps,
            mend: self.fix_steps(sampled),
        })
    }

    fn fix_steps(&self, sampled: &[(&Kubelet, Option<Duration>)]) -> Vec<&'static str> {
        let kubelets_back = "set nodeLeaseDurationSeconds back to 40 and enableNodeLease to true \
            in the kubelet configuration, and restart the kubelets";
        let mut kubelets = sampled.iter().map(|(kubelet, _)| kubelet);
        if self.is_declared_external || kubelets.any(|kubelet| kubelet.has_abandoned_lease()) {
            return vec![
                "set enableNodeLease back to true in the kubelet configuration, and restart the \
                 kubelets",
                "turn it off again only after every kube-controller-manager runs with \
                 --node-liveness-source=external",
            ];
        }
        if !self.kubelets.values().any(|kubelet| kubelet.control_plane) {
            return vec![kubelets_back];
        }
        vec![
            "set --node-monitor-grace-period=10m on every kube-controller-manager before any other \
             change",
            "if you cannot do that right away, first set nodeLeaseDurationSeconds back to 40 in \
             the kubelet configuration, and restart the kubelets",
        ]
    }

    fn rule(&self, now: Moment, sampled: &[(&Kubelet, Option<Duration>)]) -> Rule {
        let gaps = sampled.iter().map(|(kubelet, _)| kubelet.longest_gap(now));
        let gap = gaps.max();
        // The flag may have been raised since the observation, if the Leases need that now.
        let fits = |grace: &Duration| gap.is_none_or(|gap| is_below(gap, *grace));
        let grace = self.controller.grace.or(self.grace_seen.filter(fits));
        let is_any_external =
            self.gauges.has_external() || matches!(self.flags, Some((Detection::Off, _)));
        let grace =
            grace.filter(|_| !is_any_external || self.controller.source == Some(Source::External));
        Rule {
            longest_pause_s: gap.map(|gap| gap.as_secs_f64()),
            grace_s: grace.map(|grace| grace.as_secs_f64()),
            holds: gap.zip(grace).map(|(gap, grace)| is_below(gap, grace)),
        }
    }

    fn status_reports(&self, now: Moment) -> StatusReports {
        let frequent = self.kubelets.values();
        let frequent: Vec<Duration> = frequent
            .filter_map(|kubelet| kubelet.frequent_report_interval(now))
            .collect();
        StatusReports {
            eager_kubelets: frequent.len(),
            eager_every_s: frequent.iter().max().map(Duration::as_secs_f64),
        }
    }

    fn writes(&self, sampled: &[(&Kubelet, Option<Duration>)]) -> Writes {
        let standard = rate(LEASE_DURATION_DEFAULT);
        // Shares of the default rate add up exactly, so default Leases save exactly nothing.
        let shares = sampled
            .iter()
            .map(|(_, duration)| duration.map_or(0.0, rate) / standard);
        // `sum` makes -0.0 of no samples.
        let share_sum = shares.fold(0.0, |sum, share| sum + share);
        #[expect(clippy::cast_precision_loss, reason = "at most 20,000 nodes")]
        let (nodes, samples) = (self.kubelets.len() as f64, sampled.len().max(1) as f64);
        Writes {
            leases_per_s: nodes * standard * (share_sum / samples),
            leases_standard_per_s: nodes * standard,
            leases_relaxed_per_s: nodes * rate(LEASE_RELAXED),
            status_reports_per_s: self.reports.rate(),
        }
    }

    /// Longer Leases are advised only if every controller manager's grace period was read, and
    /// never on a managed control plane.
    fn next_step(&self, report: &RegimeReport, tally: Tally) -> Next {
        if report.unsafe_leases.is_some() {
            Next::Mend
        } else if report.regime.is_none() {
            Next::Wait
        } else if report.is_external()
            || (report.regime == Some(Regime::Relaxed) && tally.fast == 0)
        {
            Next::Done
        } else if !report.in_tree.control_plane_visible {
            Next::StayAtStandard
        } else if let Some(grace) = self.controller.grace {
            if tolerates(grace, None) {
                Next::LengthenLeases
            } else {
                Next::RaiseGrace
            }
        } else {
            Next::StayAtStandard
        }
    }
}

impl Tally {
    fn of(sampled: &[(&Kubelet, Option<Duration>)]) -> Self {
        let mut tally = Self::default();
        for (kubelet, duration) in sampled {
            tally.healthy_without_lease += usize::from(kubelet.counts && duration.is_none());
            match duration {
                None => tally.none += 1,
                Some(duration) if *duration > LEASE_DURATION_DEFAULT => tally.slow += 1,
                Some(_) => tally.fast += 1,
            }
        }
        tally
    }
}

fn shares(sampled: &[(&Kubelet, Option<Duration>)]) -> Vec<LeaseShare> {
    let mut shares: BTreeMap<Option<Duration>, LeaseShare> = BTreeMap::new();
    for (kubelet, duration) in sampled {
        let share = shares.entry(*duration).or_insert(LeaseShare {
            lease_duration_s: duration.map(|duration| duration.as_secs()),
            kubelets: 0,
            renews_every_s: None,
        });
        share.kubelets += 1;
        if let Some(every) = kubelet.renews_every() {
            let every = every.as_secs_f64();
            share.renews_every_s = Some(share.renews_every_s.map_or(every, |most| most.max(every)));
        }
    }
    shares.into_values().collect()
}

/// Returns whether a grace period safely covers the heartbeats of a kubelet that has default status
/// reports, and a Lease of this duration or none.
#[must_use]
pub fn tolerates(grace: Duration, lease: Option<Duration>) -> bool {
    is_below(longest_gap(lease, REPORT_FREQUENCY), grace)
}

/// Returns the renewals per second of one Lease: one per quarter of its duration, plus a mean
/// jitter of 2%.
fn rate(duration: Duration) -> f64 {
    let jittered = (100 + LEASE_JITTERED_PERCENT) / 2;
    let every = duration / LEASE_RENEWALS_PER_DURATION * jittered / 100;
    if every.is_zero() {
        0.0
    } else {
        1.0 / every.as_secs_f64()
    }
}

#[expect(clippy::ref_option, reason = "the signature that serde calls")]
fn named<S: Serializer>(regime: &Option<Regime>, to: S) -> Result<S::Ok, S::Error> {
    regime.map(Regime::as_str).serialize(to)
}
