//! `swimlet status`: an overview of the cluster.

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
use super::down::{Down, describe, is_down, is_unchecked};
use super::fencing::{self, Fence};
use super::overload::Overload;
use super::requests::{self, is_suspect};
use super::text::{Page, Tone, age, as_u64, count};
use crate::config::Output;
use swimlet_api::v1;
use swimlet_api::v1::account::Account;

/// The maximum number of zones listed.
const ZONES_MAX: usize = 24;

/// The maximum number of nodes listed; `-o json` has them all.
const NODES_MAX: usize = 20;

/// The meaning of `covered-by-none`.
pub(super) const AGENTS_SHUT_DOWN: &str =
    "most agents shut down, so failures of their nodes take longer to detect";

/// The command's data, and its JSON output.
#[derive(Debug, Serialize)]
struct Overview {
    #[serde(flatten)]
    discovery: Discovery,
    /// Every Node that is down, suspected or not Alive, the latest change first.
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
        nodes.retain(|node| node.verdict != "Alive" || node.suspected || is_listed(node));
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
pub(super) async fn run(cluster: &Cluster, output: Output) -> ExitCode {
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
    let overview = Overview {
        expired_certificates: expired_certificates(&discovery, cluster.now()),
        overload: Overload::of_leader(cluster, &discovery).await,
        ..Overview::new(discovery, nodes, fences, down)
    };
    super::print(output, &cluster.namespace, &overview, || page(&overview));
    crate::exit_code(overview.discovery.best_status().is_some())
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

fn page(overview: &Overview) -> Page {
    let discovery = &overview.discovery;
    let mut page = Page::default();
    let best = discovery.best_status();
    match best {
        Some(status) => page.heading(&format!(
            "swimlet {} in cluster {}, as seen by aggregator {}",
            status.version, status.cluster, status.name
        )),
        None => page.heading(&format!("swimlet: {}", discovery.why_no_status())),
    }
    let (state, tone) = state(overview);
    page.row("State", &state, tone);
    if let Some(overload) = &overview.overload {
        page.row("CPU", &overload.to_string(), Tone::Bad);
    }
    show_leader(&mut page, discovery);
    if let Some(status) = best {
        show_marking(&mut page, status);
        show_nodes_and_zones(&mut page, status);
    }
    show_unhealthy_nodes(&mut page, overview);
    fencing::table(&mut page, &overview.fences);
    show_aggregators(&mut page, &discovery.aggregators);
    show_errors(&mut page, discovery);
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

fn show_marking(page: &mut Page, status: &v1::Status) {
    let mode = match status.mode.as_str() {
        "observe" => "observe: changes no Node or Pod, only reports what it would do",
        "enforce" => "enforce: marks nodes Ready=Unknown and their pods NotReady",
        other => other,
    };
    page.row(
        "Mode",
        &format!("{mode}; profile {}", status.profile),
        Tone::Plain,
    );
    show_node_mark_delay(page, status);
    for policy in &status.policies {
        let nodes = count(policy.nodes as u64, "node");
        let mut text = format!("{}: {} on {nodes}", policy.name, policy.mode);
        if let Some(seconds) = policy.node_mark_delay_s {
            text = format!("{text}, with a node mark delay of {seconds}s");
        }
        page.row("Policy", &text, Tone::Plain);
    }
    if let Some(reason) = &status.paused {
        page.row(
            "Paused",
            &format!("all writes; reason: {reason}"),
            Tone::Warning,
        );
    }
    let breakers = restricting_breakers(status);
    if breakers.is_empty() {
        page.row("Breakers", "none", Tone::Plain);
    } else {
        let text = format!("{}: marking is restricted", breakers.join(", "));
        page.row("Breakers", &text, Tone::Bad);
    }
    if let Some(nodes) = status.shared_cause {
        page.row("Shared cause", &requests::shared_cause(nodes), Tone::Bad);
    }
    if most_agents_shut_down(status) {
        page.row("Warning", AGENTS_SHUT_DOWN, Tone::Bad);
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
    if report.unsafe_flaps.is_some() {
        let text = "healthy nodes flap or will flap; run `swimlet doctor` for the fix";
        page.row("", text, Tone::Bad);
    }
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

fn show_unhealthy_nodes(page: &mut Page, overview: &Overview) {
    let nodes = &overview.nodes;
    if nodes.is_empty() {
        return;
    }
    page.heading("Nodes that need attention");
    let mut rows = vec![["NODE", "FOR", "VERDICT"].map(str::to_owned)];
    rows.extend(nodes.iter().take(NODES_MAX).map(|node| {
        let failure = node.account.as_ref().filter(|it| !it.summary.is_empty());
        let (since_ms, mut verdict) = match failure {
            Some(account) if is_down(node) || !is_suspect(node) => {
                let undated = Account {
                    for_ms: None,
                    ..account.clone()
                };
                (
                    account.for_ms,
                    format!("{}; {}", account.verdict, describe(&undated)),
                )
            }
            // `since_ms` is the age of the verdict, not of the suspicion.
            _ if is_suspect(node) => {
                let reporters = count(as_u64(node.accusers), "member");
                (None, format!("Suspect (reported by {reporters})"))
            }
            _ => (
                Some(node.since_ms),
                format!("{} ({})", node.verdict, node.rule),
            ),
        };
        let since = since_ms.map_or("-".to_owned(), age);
        let request = node.heartbeat_request.as_ref();
        if let Some(request) = request.filter(|request| request.asked_ms_ago.is_some()) {
            verdict = format!("{verdict}; heartbeat request {}", request.state);
        }
        [node.name.clone(), since, verdict]
    }));
    page.table(&rows);
    if nodes.len() > NODES_MAX {
        let more = nodes.len() - NODES_MAX;
        page.paragraph(&format!("… and {more} more; use -o json to list them all."));
    }
    page.paragraph("Run `swimlet explain NODE` for details.");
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
mod tests {
    use super::*;

    #[tokio::test]
    async fn without_a_query_the_state_is_unknown_unless_the_lease_has_expired() {
        for (renewed_s_ago, expected) in [
            (None, "Unknown: swimlet may be working Leader unknown"),
            (
                Some(1),
                "Leader a holds the Lease (last renewed 1.0 s ago) Aggregators",
            ),
            (Some(11), "State Unavailable."),
        ] {
            let mut discovery = aggregators::tests::without_token().await;
            discovery.lease = renewed_s_ago.map(|_| aggregators::LeaseInfo {
                holder: "a".to_owned(),
                duration_s: 10,
                renewed_s_ago,
                ..Default::default()
            });
            let text = page_text(&Overview::new(discovery, Vec::new(), Vec::new(), None));
            assert!(text.starts_with("swimlet: your account may not"), "{text}");
            assert!(text.contains(expected), "{text}");
        }
    }

    /// Behind a firewall, only the Lease shows whether swimlet works.
    #[tokio::test]
    async fn an_unreachable_leader_is_unknown_while_it_renews_the_lease() {
        for (renewed_s_ago, has_standby, expected) in [
            (1, false, "State Unknown"),
            (1, true, "State Unknown"),
            (60, false, "State Unavailable"),
            (60, true, "State Unavailable"),
        ] {
            let mut discovery = aggregators::tests::behind_a_firewall(renewed_s_ago).await;
            discovery
                .aggregators
                .extend(has_standby.then(|| AggregatorPod {
                    status: Some(v1::Status::default()),
                    ..AggregatorPod::default()
                }));
            let text = page_text(&Overview::new(discovery, Vec::new(), Vec::new(), None));
            assert!(text.contains(expected), "{text}");
            assert!(text.contains("allow TCP 10273"), "{text}");
            assert!(text.contains("may not use a port-forward"), "{text}");
            let state = text.split(" Leader ").next().unwrap();
            assert_eq!(state.contains("left to Kubernetes"), renewed_s_ago > 1);
        }
    }

    #[test]
    fn a_shared_cause_restricts_and_departed_agents_only_warn() {
        let page_text = |shared_cause: Option<u64>| {
            let status = serde_json::json!({
                "leads": true, "edge": {"api_answers": true, "nodes_fresh": true},
                "brakes": ["covered-by-none"], "shared_cause": shared_cause,
                "proof": {"passing": 2, "failing": 4},
            });
            let status = serde_json::from_value(status).unwrap();
            let page = page_of(status, v1::Verdicts::default()).plain();
            page.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let warned = page_text(None);
        for part in ["State Working", "most agents shut down", "2 of 6 nodes"] {
            assert!(warned.contains(part), "{warned}");
        }
        let restricted = page_text(Some(4));
        for part in ["State Restricted", "4 nodes lack proof of life"] {
            assert!(restricted.contains(part), "{restricted}");
        }
    }

    /// The account of a node that is down, and of which this much is marked.
    fn down(verdict: &str, marked: &str) -> Account {
        let account = serde_json::json!({
            "health": "down", "verdict": verdict, "marked": marked, "summary": "what was done",
        });
        serde_json::from_value(account).unwrap()
    }

    /// A working leader's view of nodes `n0`, `n1`, … with these verdicts. Those that are down have their `marked`.
    fn overview(cells: &[(&str, Option<&str>)]) -> Overview {
        let mut status = serde_json::from_str::<v1::Status>(
            r#"{"leads": true, "edge": {"api_answers": true, "nodes_fresh": true}}"#,
        )
        .unwrap();
        let mut nodes = Vec::new();
        for (index, &(verdict, marked)) in cells.iter().enumerate() {
            *status
                .nodes
                .by_verdict
                .entry(verdict.to_owned())
                .or_default() += 1;
            nodes.push(v1::Standing {
                name: format!("n{index}"),
                verdict: verdict.to_owned(),
                account: marked.map(|marked| down(verdict, marked)),
                ..v1::Standing::default()
            });
        }
        let accounts = nodes
            .iter()
            .filter_map(|node| Some((node.name.clone(), node.account.clone()?)));
        let live = v1::live::Update {
            accounts: Some(accounts.collect()),
            ..Default::default()
        };
        let mut discovery = Discovery::default();
        discovery.aggregators.push(AggregatorPod {
            status: Some(status),
            ..AggregatorPod::default()
        });
        Overview::new(discovery, nodes, Vec::new(), live.try_into().ok())
    }

    fn page_text(overview: &Overview) -> String {
        let page = page(overview).plain();
        page.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_accounts_say_which_nodes_are_down_whatever_their_verdicts() {
        let unmarked = "Working: 1 of 2 nodes down (1 not marked)";
        let cut_off = "Working: 0 of 2 nodes down, 1 cut off from peers";
        for (verdict, marked, expected, tone) in [
            ("Left", None, "Working: 0 of 2 nodes down", Tone::Good),
            (
                "Alive",
                Some("node"),
                "Working: 1 of 2 nodes down",
                Tone::Warning,
            ),
            ("Left", Some("no"), unmarked, Tone::Warning),
            ("MeshCutOff", Some("no"), unmarked, Tone::Warning),
            ("MeshCutOff", None, cut_off, Tone::Warning),
        ] {
            let overview = overview(&[("Alive", None), (verdict, marked)]);
            assert_eq!(state(&overview), (expected.to_owned(), tone), "{verdict}");
            let text = page_text(&overview);
            assert_eq!(
                text.contains("down: what was done"),
                marked.is_some(),
                "{text}"
            );
        }
        let unchecked = overview(&[("Left", Some("node")), ("Unmonitored", Some("node"))]);
        assert_eq!(Vec::from_iter(&unchecked.down_unchecked), ["n1"]);
    }

    #[test]
    fn without_accounts_no_number_of_nodes_is_said_to_be_down() {
        let mut overview = overview(&[("Alive", None)]);
        overview.down = Down::try_from(v1::live::Update::default())
            .ok()
            .map(|down| down.all);
        let unread = "Working: at least 0 of 1 node down".to_owned();
        assert_eq!(state(&overview), (unread, Tone::Warning));
    }

    #[test]
    fn a_failed_mark_degrades_the_state_until_the_node_is_marked() {
        let failing = "Degraded: 1 of 1 node down (1 not marked); swimlet cannot mark n0: denied";
        for (marked, expected) in [("no", failing), ("node", "Working")] {
            let live = serde_json::json!({
                "accounts": {"n0": down("Unreachable", marked)},
                "failed_marks": [{"node": "n0", "error": "denied"}],
            });
            let live: v1::live::Update = serde_json::from_value(live).unwrap();
            let discovery = overview(&[("Unreachable", Some(marked))]).discovery;
            let overview = Overview::new(discovery, Vec::new(), Vec::new(), live.try_into().ok());
            let (text, _) = state(&overview);
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[test]
    fn with_nothing_behind_it_swimlet_works_only_if_it_marks_failed_nodes() {
        let unmarked = "Degraded: 1 of 2 nodes down (1 not marked); n1 stays unmarked";
        for (regime, mode, rule, down_s, expected) in [
            ("external", "enforce", "BrakeGraded", 10, "Working"),
            ("external", "enforce", "BrakeGraded", 60, unmarked),
            ("external", "enforce", "Hold", 19 * 60, "Working"),
            ("external", "enforce", "Hold", 20 * 60, unmarked),
            (
                "external",
                "observe",
                "BrakeGraded",
                10,
                "the mode is observe",
            ),
            ("relaxed", "observe", "Hold", 3_600, "Working"),
        ] {
            let mut overview = overview(&[("Alive", None), ("Withheld", Some("no"))]);
            let account = overview.nodes[0].account.as_mut().unwrap();
            (account.awaits, account.for_ms) = (rule.to_lowercase(), Some(down_s * 1_000));
            let status = overview.discovery.aggregators[0].status.as_mut().unwrap();
            (status.regime.regime, status.mode) = (Some(regime.to_owned()), mode.to_owned());
            let (text, _) = state(&overview);
            assert!(text.contains(expected), "{text}");
            let is_working = expected == "Working";
            assert_eq!(text.starts_with("Working"), is_working, "{text}");
            assert_eq!(text.contains("detection is off"), !is_working, "{text}");
        }
    }

    #[test]
    fn no_lease_renewals_are_not_shown_as_a_negative_rate() {
        let mut status = v1::Status::default();
        status.regime.regime = Some("external".to_owned());
        (
            status.regime.leases_per_s,
            status.regime.leases_standard_per_s,
        ) = (-0.0, -0.0);
        let page = page_of(status, v1::Verdicts::default()).plain();
        assert!(
            page.contains(" 0.0 Lease") && !page.contains("-0"),
            "{page}"
        );
    }

    /// A suspected node must not appear as Alive in the counts or in the list.
    #[test]
    fn a_node_with_an_open_case_is_suspect_and_shows_its_request() {
        let status = serde_json::json!({
            "nodes": {"by_verdict": {"Alive": 3}, "suspected": 1},
            "zones": [{"name": "a", "nodes": 2, "alive": 2, "suspected": 1}, {"name": "b"}],
            "heartbeat_requests": {"enabled": true, "askable": 2, "unsupported": 1},
        });
        let verdicts = serde_json::json!({"nodes": [{
            "name": "n1", "verdict": "Alive", "suspected": true, "accusers": 2,
            "heartbeat_request": {"state": "unanswered", "asked_ms_ago": 900},
        }]});
        let status = serde_json::from_value(status).unwrap();
        let page = page_of(status, serde_json::from_value(verdicts).unwrap()).plain();
        let words = page.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "3: 2 Alive, 1 Suspect",
            "ALIVE a 2 1",
            "2 of 3 nodes with an agent can be asked",
            "n1 - Suspect (reported by 2 members); heartbeat request unanswered",
        ] {
            assert!(words.contains(part), "{part:?} is missing in:\n{page}");
        }
    }

    #[test]
    fn the_node_mark_delay_and_what_remains_of_it_are_shown() {
        let status = serde_json::json!({"settings": {"node-mark-delay": {"value": "40s"}}});
        let verdicts = serde_json::json!({"nodes": [{"account": {
            "health": "down", "cause": "silent", "summary": "waiting", "awaits_ms": 3_000,
        }}]});
        let status = serde_json::from_value(status).unwrap();
        let page = page_of(status, serde_json::from_value(verdicts).unwrap()).plain();
        for part in [
            "other pods 40s after",
            "down (silent host): waiting (3.0 s left)",
        ] {
            assert!(page.contains(part), "{part:?} is missing in:\n{page}");
        }
    }

    #[test]
    fn the_state_line_reports_working_paused_restricted_degraded_or_unavailable() {
        let status = |change: fn(&mut v1::Status)| {
            let mut cells = vec![("Alive", None); 3];
            cells.extend([("Unreachable", Some("node")), ("Withheld", Some("node"))]);
            let mut overview = overview(&cells);
            change(overview.discovery.aggregators[0].status.as_mut().unwrap());
            state(&overview).0
        };
        assert_eq!(status(|_| ()), "Working: 2 of 5 nodes down");
        let paused = status(|status| status.paused = Some(String::new()));
        assert!(paused.starts_with("Paused: 2 of 5"), "{paused}");
        let restricted = status(|status| status.brakes.push("share".to_owned()));
        assert!(restricted.starts_with("Restricted"), "{restricted}");
        let stale = status(|status| status.edge.nodes_fresh = false);
        assert!(stale.starts_with("Degraded"), "{stale}");
        assert!(status(|status| status.nodes.without_agent = 2).starts_with("Working"));
        let no_mesh = status(|status| status.nodes.without_agent = 3);
        assert!(no_mesh.starts_with("Degraded"), "{no_mesh}");
        let leaderless = status(|status| status.leads = false);
        assert!(
            leaderless.starts_with("Unavailable: there is no leader"),
            "{leaderless}"
        );
        let mut absent = overview(&[]);
        absent.discovery.aggregators.clear();
        assert!(state(&absent).0.starts_with("Unavailable"));
    }
}
