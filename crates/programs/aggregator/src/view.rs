//! Converts the judge's state into `/v1` responses and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use swimlet_judge::{
    Breaker, BreakerStatus, Health, Judge, LEASE_DURATION_DEFAULT, Mode, NodeRef, NodeSeen, Notice,
    Profile, ReadyStatus, Regime, RequestStatus, Rule, Silences, Standing, Verdict,
};
use swimlet_kube_io::{KubeClientHandle, KubeClientStats, RegimeReport};
use swimlet_process::catalogue;
use swimlet_protocol::{ADDRESSES_MAX, Moment, NodeName};
use swimlet_roles::Aggregator;

use super::accounts::Accounts;
use super::proof_view;
use super::request_view::{self, RequestCounts};
use super::units::{NAMES_MAX, ms};
use swimlet_api::v1;
use swimlet_api::v1::backstop::Backstop;

/// The cluster-wide counts for `/v1/status`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) nodes: v1::Nodes,
    pub(crate) zones: Vec<v1::ZoneStatus>,
    pub(crate) brakes: Vec<String>,
    pub(crate) silences: v1::SilencesSeen,
    pub(crate) requests: v1::HeartbeatRequests,
    pub(crate) proof: v1::ProofOfLife,
    pub(crate) shared_cause: Option<u64>,
    /// The kubelet ports that are checked, for each Node that should run an agent.
    pub(crate) kubelets: Vec<(NodeName, Vec<SocketAddr>)>,
    /// Every Node's name.
    pub(crate) names: BTreeSet<String>,
}

/// Builds the response of `/v1/verdicts`.
pub(super) fn verdicts(accounts: Accounts<'_>, kube: &KubeClientHandle) -> v1::Verdicts {
    let judge = accounts.judge;
    let names = |nodes: Vec<NodeRef>| {
        let mut names: Vec<_> = nodes.iter().map(|node| node.name.to_string()).collect();
        names.sort_unstable();
        names
    };
    let breakers = judge.breakers();
    v1::Verdicts {
        seen_alive: breakers.seen.alive,
        seen_of: breakers.seen.of,
        brakes: tripped_breakers(&breakers),
        nodes: judge.standings().map(|s| standing(accounts, s)).collect(),
        pods_pending: kube.pods_pending().map(names),
    }
}

pub(super) fn summary(aggregator: &Aggregator, now: Moment) -> Summary {
    let judge = aggregator.judge();
    let breakers = judge.breakers();
    let count = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
    let mut summary = Summary {
        nodes: v1::Nodes {
            monitored: count(breakers.monitored),
            seen_alive: breakers.seen.alive.into(),
            seen_of: breakers.seen.of.into(),
            unknown: count(breakers.unknown),
            fell: count(breakers.failed_recently),
            ..v1::Nodes::default()
        },
        brakes: tripped_breakers(&breakers),
        silences: silences(judge.silences(), now),
        proof: proof_view::count_nodes(judge),
        shared_cause: proof_view::shared_cause(judge),
        ..Summary::default()
    };
    // Each node with the verdict Alive, and whether it has an open suspicion.
    let mut alive = BTreeMap::new();
    let mut without_agent = BTreeSet::new();
    let mut requests = RequestCounts::default();
    for standing in judge.standings() {
        requests.add(&standing, request_view::latest(judge, &standing.node.name));
        let verdict = standing.verdict.as_str().to_owned();
        *summary.nodes.by_verdict.entry(verdict).or_default() += 1;
        match standing.verdict {
            Verdict::Alive => {
                summary.nodes.suspected += u64::from(is_suspect(&standing));
                alive.insert(standing.node.name.clone(), is_suspect(&standing));
            }
            Verdict::Unmonitored | Verdict::AgentMissing | Verdict::Left => {
                without_agent.insert(standing.node.name);
            }
            _ => {}
        }
    }
    summary.requests = requests.finish(&judge.request_stats());
    let mut zones: BTreeMap<String, v1::ZoneStatus> = BTreeMap::new();
    for node in aggregator.nodes() {
        let zone = zones.entry(node.zone.to_string()).or_default();
        zone.nodes += 1;
        zone.alive += u32::from(alive.contains_key(&node.node.name));
        zone.suspected += u32::from(alive.get(&node.node.name) == Some(&true));
        if node.agentless {
            summary.nodes.agentless += 1;
        } else {
            let ports = node.kubelets().take(ADDRESSES_MAX).collect();
            summary.kubelets.push((node.node.name.clone(), ports));
            if without_agent.contains(&node.node.name) && is_ready(node) {
                summary.nodes.without_agent += 1;
                if summary.nodes.without_agent_names.len() < NAMES_MAX {
                    summary
                        .nodes
                        .without_agent_names
                        .push(node.node.name.to_string());
                }
            }
        }
        summary.names.insert(node.node.name.to_string());
    }
    let named = |(name, zone)| v1::ZoneStatus { name, ..zone };
    summary.zones = zones.into_iter().map(named).collect();
    summary
}

pub(super) fn holds(kube: &KubeClientHandle) -> v1::Holds {
    let holds = kube.holds();
    let first = holds.iter().take(NAMES_MAX);
    v1::Holds {
        first: first
            .map(|(node, hold)| (node.to_string(), hold.to_string()))
            .collect(),
        nodes: holds.len(),
    }
}

/// Counts the Nodes whose kubelet was reached on at least one of its ports.
pub(super) fn kubelets(summary: &Summary, reached: &BTreeSet<SocketAddr>) -> v1::Kubelets {
    let mut kubelets = v1::Kubelets::default();
    for (name, ports) in &summary.kubelets {
        kubelets.nodes += 1;
        let names = if ports.is_empty() {
            kubelets.without_address += 1;
            &mut kubelets.without_address_names
        } else if ports.iter().any(|port| reached.contains(port)) {
            kubelets.reached += 1;
            continue;
        } else {
            &mut kubelets.unreached_names
        };
        if names.len() < NAMES_MAX {
            names.push(name.to_string());
        }
    }
    kubelets
}

pub(super) fn is_ready(node: &NodeSeen) -> bool {
    let ready = node.ready.as_ref();
    ready.is_some_and(|ready| ready.status == ReadyStatus::True)
}

/// Returns one Node's verdict as `/v1` reports it.
pub(super) fn standing(accounts: Accounts<'_>, standing: Standing) -> v1::Standing {
    let Accounts { judge, now, .. } = accounts;
    let request = request_view::latest(judge, &standing.node.name);
    let proof = judge.proof_status(&standing.node.name);
    let ready = judge
        .node(&standing.node.name)
        .and_then(|seen| seen.ready.as_ref());
    let mut heartbeat_request = request_view::request(request, now);
    if let (RequestStatus::Answered { echoed, .. }, Some(began)) = (request, standing.account.began)
        && echoed <= began
    {
        heartbeat_request
            .summary
            .insert_str(0, "before this failure, ");
    }
    v1::Standing {
        ready: ready
            .map_or("", |ready| ready_status(ready.status))
            .to_owned(),
        account: accounts.report(&standing),
        keep_lease: proof_view::needs_lease(standing.verdict, proof, request),
        heartbeat_request: Some(heartbeat_request),
        name: standing.node.name.to_string(),
        uid: standing.node.uid.to_string(),
        verdict: standing.verdict.to_string(),
        rule: standing.rule.to_string(),
        since_ms: ms(now.since(standing.since)),
        suspected: standing.suspected,
        accusers: standing.accusers,
        heard_ms_ago: standing.heard.map(|at| ms(now.since(at))),
        summary: standing.summary,
        node_mark_in_ms: standing.node_mark_in.map(ms),
    }
}

fn silences(silences: &Silences, now: Moment) -> v1::SilencesSeen {
    let (longest, of) = silences.longest.clone().unzip();
    let by_profile = Profile::ALL.into_iter().zip(silences.as_long_as);
    v1::SilencesSeen {
        watched_ms: ms(now.since(silences.since)),
        healed: silences.healed,
        as_long_as: by_profile
            .map(|(profile, count)| (profile.as_str().to_owned(), count))
            .collect(),
        longest_ms: ms(longest.unwrap_or_default()),
        longest_of: of.map(|name| name.to_string()).unwrap_or_default(),
    }
}

pub(super) fn tripped_breakers(breakers: &BreakerStatus) -> Vec<String> {
    let on = breaker_states(breakers).into_iter().filter(|(_, on)| *on);
    let paused = breakers.paused.then_some("paused");
    on.map(|(breaker, _)| breaker.as_str())
        .chain(paused)
        .map(str::to_owned)
        .collect()
}

/// Returns every circuit breaker, and whether it has tripped.
const fn breaker_states(breakers: &BreakerStatus) -> [(Breaker, bool); 4] {
    [
        (Breaker::Quorum, breakers.quorum),
        (Breaker::PoolLimit, breakers.pool_limit),
        (Breaker::ZoneConfirmation, breakers.zone_confirmation),
        (Breaker::AgentsLeft, breakers.agents_left),
    ]
}

/// A failing kubelet whose agent answers has no open suspicion.
fn is_suspect(standing: &Standing) -> bool {
    standing.suspected || standing.account.health == Health::Suspect
}

/// Returns the `verdict` label under which a node is counted. With a hold or a plan, an advisory
/// verdict counts as `InMaintenance`, so that it fires no alert. Marks and marks suppressed by a
/// circuit breaker count as usual.
pub(super) fn verdict_label(standing: &Standing) -> &'static str {
    let is_advisory = match standing.verdict {
        Verdict::AgentMissing | Verdict::MeshCutOff | Verdict::Left | Verdict::Unverifiable => true,
        Verdict::Withheld => standing.rule == Rule::Hold,
        _ => false,
    };
    if is_advisory && (standing.is_held || standing.account.plan.is_some()) {
        catalogue::IN_MAINTENANCE
    } else if standing.verdict == Verdict::Alive && is_suspect(standing) {
        catalogue::SUSPECT
    } else {
        standing.verdict.as_str()
    }
}

/// Exports the nodes by verdict, the heartbeat requests, the proof checks and the circuit breakers.
pub(crate) fn export_verdicts(judge: &Judge) {
    let mut by_verdict: BTreeMap<&'static str, u32> = BTreeMap::new();
    let mut requests = RequestCounts::default();
    let mut pods_only = 0_u32;
    for standing in judge.standings() {
        pods_only += u32::from(standing.node_mark_in.is_some());
        *by_verdict.entry(verdict_label(&standing)).or_default() += 1;
        requests.add(&standing, request_view::latest(judge, &standing.node.name));
    }
    metrics::gauge!(catalogue::MARK_DELAYED).set(f64::from(pods_only));
    requests.export(&judge.request_stats());
    proof_view::export(judge);
    let names = Verdict::ALL.map(Verdict::as_str);
    for name in names
        .into_iter()
        .chain([catalogue::IN_MAINTENANCE, catalogue::SUSPECT])
    {
        let count = by_verdict.get(name).copied().unwrap_or(0);
        metrics::gauge!(catalogue::NODES, "verdict" => name).set(f64::from(count));
    }
    for (breaker, on) in breaker_states(&judge.breakers()) {
        let set = |gauge, value| {
            metrics::gauge!(gauge, "brake" => breaker.as_str()).set(f64::from(value))
        };
        // In this order, no scrape finds a planned breaker without its excuse.
        if judge.is_planned(breaker) {
            set(catalogue::BRAKE_PLANNED, true);
        }
        set(catalogue::BRAKE, on);
        set(catalogue::BRAKE_PLANNED, judge.is_planned(breaker));
    }
}

/// Exports the unreported nodes, which reveal a stalled detector, and the transient outages that
/// each profile would have marked, beyond those `seen` already. Only the leader counts those, so that their sum is right.
pub(crate) fn export_unreported_and_transient(
    judge: &Judge,
    leads: bool,
    seen: &mut [u64; Profile::ALL.len()],
) {
    metrics::gauge!(catalogue::UNREPORTED).set(judge.unreported() as f64);
    let counts = judge.silences().as_long_as;
    for ((profile, count), seen) in Profile::ALL.into_iter().zip(counts).zip(*seen) {
        let new = if leads { count.saturating_sub(seen) } else { 0 };
        metrics::counter!(catalogue::HEALED, "profile" => profile.as_str()).increment(new);
    }
    *seen = counts;
}

/// Exports the counters of the Kubernetes client.
pub(crate) fn export_client_stats(stats: &KubeClientStats) {
    let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    for (code, count) in stats.client.requests() {
        metrics::counter!(catalogue::API_REQUESTS, "code" => code).absolute(count);
    }
    let writer = &stats.writer;
    export_writes(stats);
    metrics::counter!(catalogue::PODS_MARKED).absolute(value(&stats.pods.marked));
    metrics::counter!(catalogue::PODS_RESTORED).absolute(value(&stats.pods.restored));
    for (queue, counter) in [
        ("decisions", &writer.overflow),
        ("events", &stats.events.overflow),
        ("nodes", &stats.watch.overflow),
        ("lease_reads", &stats.leases.overflow),
    ] {
        metrics::counter!(catalogue::QUEUE_DROPS, "queue" => queue).absolute(value(counter));
    }
}

/// Exports the outcomes of decisions.
pub(crate) fn export_writes(stats: &KubeClientStats) {
    let writer = &stats.writer;
    for (outcome, counter) in [
        ("written", &writer.written),
        ("would_write", &writer.would_write),
        ("pods_only", &writer.pods_only),
        ("would_mark_pods", &writer.would_mark_pods),
        ("aged", &writer.aged),
        ("superseded", &writer.superseded),
        ("conflict", &writer.conflicts),
        ("gone", &writer.gone),
        ("failed", &writer.failed),
    ] {
        let count = counter.load(Ordering::Relaxed);
        metrics::counter!(catalogue::WRITES, "outcome" => outcome).absolute(count);
    }
}

/// Exports how many failed nodes still have Ready pods.
pub(crate) fn export_pods_pending(kube: &KubeClientHandle) {
    let nodes = kube.pods_pending().map_or(0, |nodes| nodes.len());
    metrics::gauge!(catalogue::PODS_PENDING).set(nodes as f64);
}

/// Exports the counters of the endpoint marker.
pub(crate) fn export_endpoints(kube: &KubeClientHandle) {
    metrics::counter!(catalogue::ENDPOINTS_MARKED).absolute(kube.endpoints_marked());
    metrics::counter!(catalogue::QUEUE_DROPS, "queue" => "endpoints")
        .absolute(kube.endpoint_queue_drops());
}

/// Exports how many nodes each mode applies to, and the pause.
pub(crate) fn export_modes(aggregator: &Aggregator, kube: &KubeClientHandle) {
    let modes = Vec::from_iter(aggregator.nodes().map(|seen| kube.mode(&seen.node.name)));
    for mode in [Mode::Enforce, Mode::Observe] {
        let nodes = modes.iter().filter(|own| **own == mode).count();
        metrics::gauge!(catalogue::MODE_NODES, "mode" => mode.as_str()).set(nodes as f64);
    }
    metrics::gauge!(catalogue::PAUSED).set(f64::from(kube.pause().is_some()));
}

/// Exports what detects a failed node that swimlet does not mark.
pub(crate) fn export_backstop(backstop: Backstop) {
    let current = match backstop {
        Backstop::Kubernetes(_) => "kubernetes",
        Backstop::Nothing => "nothing",
        _ => "unknown",
    };
    for label in ["kubernetes", "nothing", "unknown"] {
        metrics::gauge!(catalogue::BACKSTOP, "backstop" => label).set(f64::from(label == current));
    }
}

/// Exports the heartbeat configuration and the rate of Lease renewals.
pub(crate) fn export_regime(report: &RegimeReport) {
    let is_default = |seconds| seconds <= LEASE_DURATION_DEFAULT.as_secs();
    let shares = report.leases.iter();
    let default = shares.filter(|share| share.lease_duration_s.is_some_and(is_default));
    let default: usize = default.map(|share| share.kubelets).sum();
    let off = report.kubelets_with_leases_off();
    let slow = report.looked_at.saturating_sub(default + off);
    for (lease, kubelets) in [("default", default), ("slow", slow), ("off", off)] {
        metrics::gauge!(catalogue::LEASE_KUBELETS, "lease" => lease).set(kubelets as f64);
    }
    for regime in Regime::ALL {
        let on = report.regime == Some(regime);
        metrics::gauge!(catalogue::REGIME, "regime" => regime.as_str())
            .set(f64::from(u8::from(on)));
    }
    let unsafe_leases = report.unsafe_leases.is_some();
    metrics::gauge!(catalogue::UNSAFE_LEASES).set(f64::from(u8::from(unsafe_leases)));
    let grace_s = report.rule.grace_s.filter(|_| !report.is_external());
    metrics::gauge!(catalogue::GRACE_PERIOD).set(grace_s.unwrap_or_default());
    let writes = &report.writes;
    metrics::gauge!(catalogue::LEASE_RENEWALS).set(writes.leases_per_s);
    let avoided = (writes.leases_standard_per_s - writes.leases_per_s).max(0.0);
    metrics::gauge!(catalogue::RENEWALS_AVOIDED).set(avoided);
}

/// Exports the overflow counters of the aggregator's and the judge's queues.
pub(crate) fn export_drops(aggregator: &Aggregator, inputs_dropped: u64) {
    let judge = aggregator.judge().stats();
    let outputs = aggregator.stats().outputs_dropped + judge.outputs_overflow + inputs_dropped;
    for (queue, dropped) in [
        ("aggregator_outputs", outputs),
        ("asks", judge.asks_overflow),
        ("accusers", judge.accusers_overflow),
    ] {
        metrics::counter!(catalogue::QUEUE_DROPS, "queue" => queue).absolute(dropped);
    }
}

/// Counts a notice by its kind.
pub(crate) fn count(notice: &Notice) {
    let kind = match notice {
        Notice::BrakeOn { .. } => "brake_on",
        Notice::BrakeOff { .. } => "brake_off",
        Notice::AgentMissing { .. } => "agent_missing",
        Notice::MeshCutOff { .. } => "mesh_cut_off",
        Notice::Unverifiable { .. } => "unverifiable",
        Notice::Withheld { .. } => "withheld",
        Notice::CoveredByNone { .. } => "covered_by_none",
        Notice::TakenBack { .. } => "taken_back",
        Notice::NodeDeleted { .. } => "node_deleted",
        Notice::ApiCutOffMany { .. } => "api_cut_off_many",
        Notice::UnsafeLeases => "unsafe_leases",
        Notice::Pause { .. } => "pause",
    };
    metrics::counter!(catalogue::NOTICES, "kind" => kind).increment(1);
}

/// Returns the status as the Kubernetes API spells it.
pub(super) const fn ready_status(status: ReadyStatus) -> &'static str {
    match status {
        ReadyStatus::True => "True",
        ReadyStatus::False => "False",
        ReadyStatus::Unknown => "Unknown",
    }
}

#[cfg(test)]
mod tests {
    use swimlet_protocol::MemberKey;

    use super::*;

    #[test]
    fn maintenance_hides_only_advisory_verdicts() {
        let counted = |verdict, rule, is_held| {
            let standing = Standing {
                node: NodeRef {
                    name: "a".parse().unwrap(),
                    uid: "u".into(),
                },
                key: MemberKey(1),
                verdict,
                rule,
                since: Moment::ORIGIN,
                suspected: false,
                accusers: 0,
                is_held,
                heard: None,
                summary: String::new(),
                ..crate::suspect::tests::explained("", Verdict::Alive).standing
            };
            let suspected = Standing {
                suspected: true,
                ..standing.clone()
            };
            let counted = verdict_label(&standing);
            let when_suspected = if counted == "Alive" {
                "Suspect"
            } else {
                counted
            };
            assert_eq!(verdict_label(&suspected), when_suspected);
            counted
        };
        let missing = (Verdict::AgentMissing, Rule::PortAnswers);
        assert_eq!(counted(missing.0, missing.1, false), "AgentMissing");
        assert_eq!(counted(missing.0, missing.1, true), "InMaintenance");
        assert_eq!(
            counted(Verdict::Withheld, Rule::Hold, true),
            "InMaintenance"
        );
        let still_reported = [
            (Verdict::Unreachable, Rule::NoPacketFromHost),
            (Verdict::Withheld, Rule::BrakeMinority),
            (Verdict::Withheld, Rule::Paused),
            (Verdict::Alive, Rule::AgentAnswers),
        ];
        for (verdict, rule) in still_reported {
            assert_eq!(counted(verdict, rule, true), verdict.as_str());
        }
    }

    /// A reached port of a deleted Node must not hide a Node that was not reached.
    #[test]
    fn kubelets_are_counted_by_node() {
        let port = |host| SocketAddr::from(([10, 0, 0, host], 10_250));
        let nodes = [
            ("a", vec![port(1), port(2)]),
            ("b", vec![port(3)]),
            ("c", vec![]),
        ];
        let summary = Summary {
            kubelets: nodes
                .map(|(name, ports)| (name.parse().unwrap(), ports))
                .into(),
            ..Summary::default()
        };
        let expected = v1::Kubelets {
            nodes: 3,
            reached: 1,
            unreached_names: vec!["b".to_owned()],
            without_address: 1,
            without_address_names: vec!["c".to_owned()],
        };
        assert_eq!(kubelets(&summary, &[port(2), port(9)].into()), expected);
    }

    /// An unlisted code's series would not start at 0, so its first occurrence would show no
    /// increase.
    #[test]
    fn the_catalogue_lists_every_api_status_code() {
        let mut metrics = catalogue::ALL.iter();
        let requests = metrics.find(|metric| metric.name == catalogue::API_REQUESTS);
        let codes = requests.unwrap().labels[0].values;
        assert_eq!(codes, swimlet_kube_io::STATUS_CODES);
    }
}
