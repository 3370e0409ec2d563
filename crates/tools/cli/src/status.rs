//! `swimlet status`: an overview of the cluster.

mod nodes;
mod state;

use std::collections::BTreeSet;
use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use swimlet_judge::Verdict;

use self::state::state;
use super::aggregators::{self, AggregatorPod, Discovery};
use super::backstop;
use super::cluster::Cluster;
use super::down::{Down, is_not_ready, is_unchecked};
use super::fencing::{self, Fence};
use super::overload::Overload;
use super::requests::{self, is_suspect};
use super::text::{Page, Tone, age, as_u64, count};
use crate::Detail;
use crate::caller::literal;
use crate::config::Output;
use swimlet_api::v1;
use swimlet_kube_io::pause_parts;

/// The maximum number of zones listed.
const ZONES_MAX: usize = 24;

/// The meaning of `covered-by-none`.
pub(super) const AGENTS_SHUT_DOWN: &str =
    "most agents shut down, so failures of their nodes take longer to detect";

/// The command's data, and its JSON output.
#[derive(Debug, Serialize)]
pub(super) struct Overview {
    #[serde(flatten)]
    discovery: Discovery,
    /// Every Node that is down, suspected, not Ready or not Alive, the latest change first.
    nodes: Vec<v1::Standing>,
    /// The fences that have not ended, stalled ones first.
    fences: Vec<Fence>,
    /// The nodes that are down; `None` if the leader did not say.
    down: Option<BTreeSet<String>>,
    /// Those of them that swimlet cannot check.
    down_unchecked: BTreeSet<String>,
    /// Those of them that are not `Ready=Unknown`.
    down_unmarked: BTreeSet<String>,
    /// The latest failure to mark one of those.
    failed_mark: Option<v1::live::FailedMark>,
    /// A failed node's pod that cannot be marked.
    refused_pod: Option<v1::RefusedPod>,
    /// The aggregators whose certificate has expired by the API server's clock.
    expired_certificates: Vec<String>,
    /// Set while the leader is overloaded.
    overload: Option<Overload>,
}

impl Overview {
    /// Says why no aggregator's view is included, if none is.
    pub(super) fn why_incomplete(&self) -> Option<&'static str> {
        let discovery = &self.discovery;
        discovery
            .best_status()
            .is_none()
            .then(|| discovery.why_no_status())
    }

    fn new(
        mut discovery: Discovery,
        mut nodes: Vec<v1::Standing>,
        fences: Vec<Fence>,
        down: Option<Down>,
    ) -> Self {
        let failed_mark = down.as_ref().and_then(|down| down.failed_mark.clone());
        let refused_pod = down.as_ref().and_then(|down| down.refused_pod.clone());
        let (down, unmarked) = down.map(|down| (down.all, down.unmarked)).unzip();
        if let Some(down) = &down {
            discovery.attribute_errors_to_down_nodes(down);
        }
        let is_listed =
            |node: &v1::Standing| down.as_ref().is_some_and(|all| all.contains(&node.name));
        nodes.retain(|node| {
            node.verdict != "Alive" || is_suspect(node) || is_not_ready(node) || is_listed(node)
        });
        nodes.sort_by_key(|node| node.since_ms);
        let unchecked = nodes
            .iter()
            .filter(|node| is_unchecked(&node.verdict) && is_listed(node));
        Self {
            down_unchecked: unchecked.map(|node| node.name.clone()).collect(),
            down_unmarked: unmarked.unwrap_or_default(),
            failed_mark,
            refused_pod,
            expired_certificates: Vec::new(),
            overload: None,
            discovery,
            nodes,
            fences,
            down,
        }
    }
}

/// Queries the cluster and prints the result.
pub(super) async fn run(cluster: &Cluster, detail: Detail, output: Output) -> ExitCode {
    let overview = gather(cluster).await;
    super::print(output, &overview, || match detail {
        Detail::Brief => brief_page(&overview),
        Detail::Verbose => page(&overview),
    });
    crate::exit_code(overview.discovery.best_status().is_some())
}

pub(super) async fn gather(cluster: &Cluster) -> Overview {
    let (mut discovery, fences) = tokio::join!(Discovery::run(cluster), fencing::list(cluster));
    let fences = fencing::open(
        &fencing::or_record_error(fences, &mut discovery),
        cluster.now(),
    );
    let (mut nodes, mut down) = (Vec::new(), None);
    if discovery.best_status().is_some() {
        let (verdicts, live) = tokio::join!(
            discovery.query_best::<v1::Verdicts>(cluster, "verdicts"),
            discovery.query_best::<v1::live::Update>(cluster, "live"),
        );
        let mut failed = |what, why| discovery.errors.push(format!("cannot get {what}: {why}"));
        match verdicts {
            Ok(verdicts) => nodes = verdicts.nodes,
            Err(why) => failed("the verdicts", why),
        }
        match live.and_then(Down::try_from) {
            Ok(all) => down = Some(all),
            Err(why) => failed("the nodes that are down", why),
        }
    }
    Overview {
        expired_certificates: expired_certificates(&discovery, cluster.now()),
        overload: Overload::of_leader(cluster, &discovery).await,
        ..Overview::new(discovery, nodes, fences, down)
    }
}

fn expired_certificates(discovery: &Discovery, now: Timestamp) -> Vec<String> {
    // An expiry of 0 was not reported.
    let past = 1..=now.as_second().unsigned_abs();
    let statuses = discovery.aggregators.iter().flat_map(|pod| &pod.status);
    let expired = statuses.filter(|status| past.contains(&status.certificate_expires));
    expired.map(|status| status.name.clone()).collect()
}

/// Renders one aggregator's responses, for tests and the fuzz targets.
#[cfg(any(test, feature = "test-hooks"))]
pub(super) fn page_of(status: v1::Status, verdicts: v1::Verdicts) -> Page {
    let mut discovery = Discovery::default();
    discovery.aggregators.push(AggregatorPod {
        status: Some(status),
        ..AggregatorPod::default()
    });
    page(&Overview::new(discovery, verdicts.nodes, Vec::new(), None))
}

/// Lists as many nodes as fit a screen.
fn brief_page(overview: &Overview) -> Page {
    let discovery = &overview.discovery;
    let with_nodes = |most| {
        let mut page = what_is_wrong(overview, most);
        fencing::table(&mut page, &overview.fences, most);
        if discovery.aggregators.iter().any(|pod| pod.status.is_none()) {
            show_aggregators(&mut page, &discovery.aggregators);
        }
        show_errors(&mut page, discovery);
        page
    };
    let mut pages = (2..=nodes::LISTED_MAX).rev().map(with_nodes);
    pages
        .find(Page::fits_screen)
        .unwrap_or_else(|| with_nodes(1))
}

/// The text with `--verbose`.
pub(super) fn page(overview: &Overview) -> Page {
    let discovery = &overview.discovery;
    let mut page = what_is_wrong(overview, nodes::LISTED_MAX);
    fencing::table(&mut page, &overview.fences, nodes::LISTED_MAX);
    if let Some(status) = discovery.best_status() {
        page.heading(&format!(
            "swimlet {} in cluster {}, as seen by aggregator {}",
            status.version, status.cluster, status.name
        ));
        show_marking(&mut page, status);
        show_nodes_and_zones(&mut page, status);
    }
    show_aggregators(&mut page, &discovery.aggregators);
    show_errors(&mut page, discovery);
    page
}

/// The state, what restricts swimlet, and up to `most` nodes.
fn what_is_wrong(overview: &Overview, most: usize) -> Page {
    let (discovery, mut page) = (&overview.discovery, Page::default());
    let (state, tone) = state(overview);
    page.row("State", &state, tone);
    nodes::show_lost_services(&mut page, &overview.nodes);
    if let Some(overload) = &overview.overload {
        page.row("CPU", &overload.to_string(), Tone::Bad);
    }
    match discovery.best_status() {
        Some(status) => show_restrictions(&mut page, status),
        None => page.row("Because", discovery.why_no_status(), Tone::Plain),
    }
    show_leader(&mut page, discovery);
    if let Some(status) = discovery.best_status() {
        show_mode(&mut page, status);
    }
    nodes::show(&mut page, &overview.nodes, most);
    page
}

/// Returns the circuit breakers that suppress marks. `graded` stays on for a minute after a mass
/// failure even if all its nodes were marked, so it counts only while a mark is suppressed.
fn restricting_breakers(status: &v1::Status) -> Vec<&str> {
    let suppressed = status.nodes.by_verdict.get(Verdict::Withheld.as_str());
    let suppressed = suppressed.is_some_and(|count| *count > 0);
    breakers(status, |breaker| breaker != "graded" || suppressed)
}

/// Names the `wanted` circuit breakers that restrict marking.
pub(super) fn breakers(status: &v1::Status, wanted: impl Fn(&str) -> bool) -> Vec<&str> {
    let labels = status.brakes.iter().filter(|breaker| wanted(breaker));
    let named = labels.filter_map(|breaker| match breaker.as_str() {
        "paused" | "covered-by-none" => None,
        "share" => Some("share (a pool's maxMarked)"),
        other => Some(other),
    });
    named.collect()
}

/// Whether most agents have shut down. It is listed with the circuit breakers, but only warns.
pub(super) fn most_agents_shut_down(status: &v1::Status) -> bool {
    status
        .brakes
        .iter()
        .any(|breaker| breaker == "covered-by-none")
}

fn show_leader(page: &mut Page, discovery: &Discovery) {
    let leads = discovery
        .aggregators
        .iter()
        .find(|pod| pod.status.as_ref().is_some_and(|status| status.leads));
    let (text, tone) = match leads {
        Some(leader) => (format!("{} (pod {})", leader.node, leader.pod), Tone::Good),
        None if discovery.may_have_leader() => (describe_lease(discovery), Tone::Plain),
        None => (describe_lease(discovery), Tone::Bad),
    };
    page.row("Leader", &text, tone);
}

/// Describes the Lease when no aggregator responds as the leader.
pub(super) fn describe_lease(discovery: &Discovery) -> String {
    let Some(lease) = &discovery.lease else {
        return "unknown".to_owned();
    };
    let seconds = lease
        .renewed_s_ago
        .map(|seconds| u64::try_from(seconds).unwrap_or_default());
    let renewed = seconds.map_or_else(
        || "never renewed".to_owned(),
        |seconds| format!("last renewed {} ago", age(seconds * 1_000)),
    );
    if lease.holder.is_empty() {
        return format!("none: the Lease was released ({renewed})");
    }
    if discovery.may_have_leader() {
        format!("{} holds the Lease ({renewed})", lease.holder)
    } else if !lease.is_held() {
        format!(
            "none: the Lease held by {} has expired ({renewed})",
            lease.holder
        )
    } else {
        format!(
            "{} holds the Lease ({renewed}), but does not respond or does not report as leader yet",
            lease.holder
        )
    }
}

fn show_mode(page: &mut Page, status: &v1::Status) {
    let mode = match status.mode.as_str() {
        "observe" => "observe: changes no Node or Pod, only reports what it would do",
        "enforce" => "enforce: marks nodes Ready=Unknown and their pods NotReady",
        other => other,
    };
    let differs = status
        .policies
        .iter()
        .any(|it| it.nodes > 0 && it.mode != status.mode);
    let policies = if differs {
        ", except where a policy says otherwise"
    } else {
        ""
    };
    page.row("Mode", &format!("{mode}{policies}"), Tone::Plain);
}

fn show_restrictions(page: &mut Page, status: &v1::Status) {
    if let Some(value) = &status.paused {
        let (until, reason) = pause_parts(value);
        let until = until.map_or("you run `swimlet resume`".to_owned(), |until| {
            until.to_string()
        });
        page.row(
            "Paused",
            &format!("all writes, until {until}; reason: {}", literal(reason)),
            Tone::Warning,
        );
    }
    if let Some((first, hold)) = status.holds.first.first_key_value() {
        let names =
            Vec::from_iter(status.holds.first.keys().take(3).map(String::as_str)).join(", ");
        let text = match status.holds.nodes {
            0 | 1 => format!(
                "{first} is {}; end it with `swimlet resume --node {first}`",
                literal(hold)
            ),
            2 | 3 => names,
            all => format!("{} nodes, such as {names}", as_u64(all)),
        };
        page.row("On hold", &text, Tone::Warning);
    }
    let breakers = restricting_breakers(status);
    if !breakers.is_empty() {
        let text = format!("{}: marking is restricted", breakers.join(", "));
        page.row("Breakers", &text, Tone::Bad);
    }
    if let Some(nodes) = status.shared_cause {
        page.row("Shared cause", &requests::shared_cause(nodes), Tone::Bad);
    }
    if most_agents_shut_down(status) {
        page.row("Warning", AGENTS_SHUT_DOWN, Tone::Bad);
    }
    if status.regime.unsafe_flaps.is_some() {
        let text = "healthy nodes flap or will flap; run `swimlet doctor` for the fix";
        page.row("Warning", text, Tone::Bad);
    }
    if status.heartbeat_requests.failing {
        page.row(
            "Warning",
            "heartbeat requests fail; run `swimlet doctor` for the cause",
            Tone::Bad,
        );
    }
}

fn show_marking(page: &mut Page, status: &v1::Status) {
    page.row("Profile", &status.profile, Tone::Plain);
    show_node_mark_delay(page, status);
    for policy in &status.policies {
        let nodes = count(policy.nodes as u64, "node");
        let mut text = format!("{}: {} on {nodes}", policy.name, policy.mode);
        if let Some(seconds) = policy.node_mark_delay_s {
            text = format!("{text}, with a node mark delay of {seconds}s");
        }
        page.row("Policy", &text, Tone::Plain);
    }
    if restricting_breakers(status).is_empty() {
        page.row("Breakers", "none", Tone::Plain);
    }
    let writes = &status.writes;
    let mut text = format!(
        "{} marked, {} would have been marked, {} failed; {} marked NotReady (since the aggregator \
         started)",
        writes.written,
        writes.would_write,
        writes.failed,
        count(writes.pods_marked, "pod")
    );
    if !status.edge.api_answers {
        text.push_str("; the API server is not responding");
    }
    page.row("Writes", &text, Tone::Plain);
    show_regime(page, &status.regime);
    let fallback = backstop::describe(status.regime.backstop());
    page.row("Fallback", &fallback, Tone::Plain);
    show_heartbeat_requests(page, &status.heartbeat_requests);
    show_proof(page, &status.proof);
}

fn show_node_mark_delay(page: &mut Page, status: &v1::Status) {
    if let Some((delay, _)) = aggregators::node_mark_delay(status) {
        let text = format!(
            "replicas are marked first; the Node and its other pods {delay} after a failure began"
        );
        page.row("Delay", &text, Tone::Plain);
    }
}

fn show_proof(page: &mut Page, proof: &v1::ProofOfLife) {
    let all = requests::needing_proof(proof);
    if all > 0 {
        let nodes = count(all, "node");
        let text = format!("the check passes on {} of {nodes}", proof.passing);
        let all_pass = proof.passing == all;
        page.row(
            "Proof",
            &text,
            if all_pass { Tone::Plain } else { Tone::Warning },
        );
    }
}

fn show_heartbeat_requests(page: &mut Page, totals: &v1::HeartbeatRequests) {
    if !totals.enabled {
        return page.row("Kubelets", "heartbeat requests are off", Tone::Plain);
    }
    let text = format!(
        "{} for a heartbeat; {} sent, {} answered, {} failed",
        requests::coverage(totals),
        count(totals.sent, "request"),
        totals.echoes,
        totals.failed
    );
    let tone = if totals.failing {
        Tone::Bad
    } else {
        Tone::Plain
    };
    page.row("Kubelets", &text, tone);
}

fn show_regime(page: &mut Page, report: &v1::RegimeStatus) {
    let Some(regime) = &report.regime else {
        page.row(
            "Regime",
            &format!("not known yet: {}", report.because),
            Tone::Plain,
        );
        return;
    };
    let text = format!(
        "{regime}: {} {:.1} Lease renewals per second, {:.1} saved",
        report.because,
        non_negative(report.leases_per_s),
        non_negative(report.leases_standard_per_s - report.leases_per_s)
    );
    page.row("Regime", &text, Tone::Plain);
}

/// Returns 0 for a negative rate, and for the -0.0 that is the sum of no rates.
fn non_negative(rate: f64) -> f64 {
    if rate > 0.0 { rate } else { 0.0 }
}

fn show_nodes_and_zones(page: &mut Page, status: &v1::Status) {
    let nodes = &status.nodes;
    let mut shown = nodes.by_verdict.clone();
    let suspect = u32::try_from(nodes.suspected).unwrap_or(u32::MAX);
    if let Some(alive) = shown.get_mut("Alive") {
        *alive = alive.saturating_sub(suspect);
    }
    shown.insert("Suspect".to_owned(), suspect);
    let mut verdicts: Vec<_> = shown.iter().filter(|(_, count)| **count > 0).collect();
    verdicts.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let all: u32 = nodes.by_verdict.values().sum();
    let verdicts: Vec<_> = verdicts
        .iter()
        .map(|(verdict, count)| format!("{count} {verdict}"))
        .collect();
    let text = format!("{all}: {}", verdicts.join(", "));
    page.row("Nodes", &text, Tone::Plain);
    let states = |states: &std::collections::BTreeMap<String, u32>| {
        let states: Vec<_> = states
            .iter()
            .map(|(state, members)| format!("{members} {state}"))
            .collect();
        if states.is_empty() {
            "none".to_owned()
        } else {
            states.join(", ")
        }
    };
    let text = format!(
        "agents: {}; other aggregators: {}",
        states(&status.mesh.agents),
        states(&status.mesh.aggregators)
    );
    page.row("Mesh", &text, Tone::Plain);
    if status.zones.len() > 1 {
        page.heading("Zones");
        let mut rows = vec![["ZONE".to_owned(), "NODES".to_owned(), "ALIVE".to_owned()]];
        rows.extend(status.zones.iter().take(ZONES_MAX).map(|zone| {
            let name = if zone.name.is_empty() {
                "(none)"
            } else {
                &zone.name
            };
            [
                name.to_owned(),
                zone.nodes.to_string(),
                zone.alive.saturating_sub(zone.suspected).to_string(),
            ]
        }));
        page.table(&rows);
    }
}

fn show_aggregators(page: &mut Page, aggregators: &[AggregatorPod]) {
    if aggregators.is_empty() {
        return;
    }
    page.heading("Aggregators");
    let mut rows = vec![["NODE", "VERSION", "RESPONDS"].map(str::to_owned)];
    rows.extend(aggregators.iter().map(|pod| {
        let (version, mut responds) = match (&pod.status, &pod.error) {
            (Some(status), _) if status.leads => {
                (status.version.clone(), "yes (leader)".to_owned())
            }
            (Some(status), _) => (status.version.clone(), "yes".to_owned()),
            (None, Some(why)) if pod.is_unknown() => (String::new(), format!("unknown: {why}")),
            (None, Some(why)) => (String::new(), format!("no: {why}")),
            (None, None) => (
                String::new(),
                format!("not queried; its pod is {}", pod.state),
            ),
        };
        if pod.is_forwarded && pod.status.is_some() {
            responds.push_str(", through a port-forward");
        }
        [pod.node.clone(), version, responds]
    }));
    page.table(&rows);
}

/// Adds the failed requests and the missing permissions.
pub(super) fn show_errors(page: &mut Page, discovery: &Discovery) {
    if !discovery.errors.is_empty() {
        page.heading("Errors");
        for error in &discovery.errors {
            page.bullet(error);
        }
    }
    if !discovery.missing_permissions.is_empty() {
        page.heading("Your account is not allowed to");
        for permission in &discovery.missing_permissions {
            page.bullet(permission);
        }
        page.paragraph(&format!("{GRANT_HINT}."));
    }
    if discovery.best_status().is_none() && !discovery.may_have_leader() {
        page.paragraph("Run `swimlet doctor` to diagnose the problem.");
    }
}

/// How a user obtains the missing permissions.
pub(super) const GRANT_HINT: &str = "To grant access, an admin binds the ClusterRole swimlet-cli to \
    you, and the Role swimlet-cli in swimlet's namespace";

#[cfg(test)]
mod tests;
