//! The checks, in the order in which an operator should fix them: each may depend on the earlier
//! ones.

mod accounts;
mod admission;
mod aggregators;
mod backstop;
mod brief_outages;
mod cleaners;
mod cpu;
mod fencing;
mod heartbeats;
mod history;
mod kubeadm;
mod leader;
mod leases;
mod network;
mod pod_network;
mod pods;
mod policies;
mod proof;
mod regime;
mod replicas;
mod reverts;
mod rollouts;
mod settings;
mod spot;
mod workloads;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use self::heartbeats::Heartbeats;
pub(super) use self::leases::{NO_AGGREGATOR, unmet_requirements};
use self::writes::{holds, pause_and_breakers};
use super::facts::Facts;
use super::nodes::NodeFacts;
use super::workloads::AGENTS;
use super::{Check, Health, node_webhooks};
use crate::down::{is_cut_off, is_down};
use crate::status::GRANT_HINT;
use crate::text::{age, as_u64, count};
use swimlet_api::v1;

/// The oldest minor version of Kubernetes that `.ci/compat` tests.
const MINOR_MIN: u32 = 30;
/// The tolerated clock skew. Only certificate validation depends on wall clocks, and a certificate
/// is valid from some minutes before it is issued.
const CLOCK_AHEAD_MAX_S: i64 = 300;
/// A Ready kubelet reports its status every 5 minutes plus up to 50% jitter, and one with slow
/// settings within an hour.
const CLOCK_BEHIND_MAX_S: i64 = 3_600;
/// A long-lived certificate should be renewed before less than this remains.
const CERTIFICATE_MIN_S: i64 = 24 * 3_600;
/// A certificate with at most this lifetime has an external issuer, which may renew it just before
/// it expires.
const CERTIFICATE_SHORT_S: u64 = 48 * 3_600;
const POSSIBLE_CAUSES: &str = "Possible causes are a node that is down, an agent that does not run, \
    and a firewall that blocks the mesh's ports (by default UDP 10270 and 10271): \
    docs/operate/network-policies.md";
/// The maximum number of names in a finding.
const NAMES_MAX: usize = 5;
const NODES: &str = "nodes";

pub(super) fn all(facts: &Facts) -> Vec<Check> {
    let mut checks = vec![api_server(facts)];
    checks.extend(user_permissions(facts));
    if let Some(renamed) = workloads::names(facts) {
        // The other checks look for the objects by name, and would report them as missing.
        checks.push(renamed);
        return checks;
    }
    checks.extend(workloads::checks(facts));
    checks.extend(workloads::startup(facts));
    checks.extend(cpu::checks(facts));
    checks.extend(accounts::checks(facts));
    checks.push(aggregators::check(facts));
    let is_installed = !facts.workloads.lacks_aggregators || !facts.discovery.found_no_pods();
    checks.extend(is_installed.then(|| leader::check(facts)));
    checks.push(clocks(facts));
    checks.extend(network::addresses(facts));
    checks.extend(reverts::checks(facts));
    checks.push(pods::pending(facts));
    checks.extend(rollouts::checks(facts));
    checks.extend(settings::checks(facts));
    checks.extend(fencing::all(facts));
    checks.extend(brief_outages::status_loops(facts));
    let heartbeats = Heartbeats::new(facts);
    let overdue = heartbeats::overdue(facts, &heartbeats);
    let Some(status) = facts.discovery.best_status() else {
        checks.extend(backstop::detection(facts, &heartbeats));
        checks.push(regime::check(facts, &v1::Status::default(), &heartbeats));
        checks.extend(kubeadm::check(facts, &heartbeats));
        checks.extend(overdue);
        checks.extend((is_installed || facts.agents.is_some()).then(|| agent_pods(facts)));
        checks.extend(admission::checks(facts));
        checks.extend(node_webhooks::check(&facts.node_webhooks, &facts.namespace));
        checks.extend(facts.pod_admission.check(&facts.namespace));
        checks.push(Check::unknown(
            "the rest",
            "cannot check the mesh, verdicts, circuit breakers or profile without an aggregator",
        ));
        return checks;
    };
    add_aggregators_view(&mut checks, facts, status, &heartbeats, overdue);
    checks
}

/// Adds the checks that need an aggregator's status. The advice on the mode depends on the earlier ones.
fn add_aggregators_view(
    checks: &mut Vec<Check>,
    facts: &Facts,
    status: &v1::Status,
    heartbeats: &Heartbeats<'_>,
    overdue: Option<Check>,
) {
    checks.extend([
        aggregator_permissions(facts, status),
        versions(facts),
        agents(facts, status),
        same_nodes(facts, status),
        certificates(facts),
        network::kubelet_ports(facts, status),
        nodes(facts, overdue.is_some()),
        pause_and_breakers(facts, status),
        holds(facts),
        history::profile(facts, status),
        regime::check(facts, status, heartbeats),
    ]);
    checks.extend(history::storage(facts));
    checks.extend(policies::policies(status));
    checks.extend(network::receive_buffers(facts, status));
    checks.extend(brief_outages::check(facts));
    // Neither a node that is down nor a late mark is a reason to stay in observe mode.
    let allows_enforce = |check: &Check| match check.name {
        NODES => check.health != Health::Unknown,
        cpu::NAME | settings::HELM => true,
        _ => check.health == Health::Ok,
    };
    let may_enforce = checks.iter().all(allows_enforce);
    // Enforce mode does not depend on these checks, so they do not delay it.
    checks.extend(backstop::detection(facts, heartbeats));
    checks.extend(backstop::liveness_source(facts, status));
    checks.extend(kubeadm::check(facts, heartbeats));
    checks.extend(overdue);
    checks.push(leases::heartbeat_requests(facts, status, heartbeats));
    checks.extend(admission::checks(facts));
    checks.extend(node_webhooks::check(&facts.node_webhooks, &facts.namespace));
    checks.extend(facts.pod_admission.check(&facts.namespace));
    checks.extend(proof::checks(facts, status));
    checks.extend(super::endpoints::check(
        facts.endpoints.as_ref(),
        &facts.apply_command(),
    ));
    checks.extend(replicas::check(facts));
    checks.extend(spot::check(facts));
    checks.extend(pod_network::checks(facts));
    checks.extend(cleaners::check(facts));
    checks.push(history::mode(facts, status, may_enforce));
}

fn api_server(facts: &Facts) -> Check {
    let name = "API server";
    let version = &facts.server_version;
    let minor = version
        .split('.')
        .nth(1)
        .and_then(|minor| minor.parse::<u32>().ok());
    let text = format!("{version} at {}", facts.server);
    if !version.starts_with("v1.") {
        // A custom build has no comparable version.
        return Check::ok(name, format!("{text}, which is not a release version"));
    }
    match minor {
        Some(minor) if minor < MINOR_MIN => Check::warning(
            name,
            format!("{text}: versions older than 1.{MINOR_MIN} are untested"),
        ),
        _ => Check::ok(name, text),
    }
}

/// Returns no check if the user has all permissions.
fn user_permissions(facts: &Facts) -> Option<Check> {
    let missing = &facts.discovery.missing_permissions;
    (!missing.is_empty()).then(|| {
        let reason = format!(
            "your account is not allowed to: {}. {GRANT_HINT}",
            missing.join("; ")
        );
        Check::unknown("your rights", reason)
    })
}

fn clocks(facts: &Facts) -> Check {
    let name = "clocks";
    if let Some(ahead) = facts
        .ahead_s
        .filter(|ahead| ahead.abs() > CLOCK_AHEAD_MAX_S)
    {
        let reason = format!(
            "the clocks of this machine and the API server differ by {}",
            describe_skew(ahead)
        );
        return Check::warning(name, reason).next("timedatectl");
    }
    let Some(nodes) = &facts.nodes else {
        return Check::unknown(name, "the Nodes cannot be listed");
    };
    if nodes.iter().all(|node| node.heartbeat.is_none()) {
        return Check::unknown(name, "no Node has reported its time");
    }
    let skewed: Vec<String> = nodes
        .iter()
        .filter_map(|node| {
            let ahead = ahead_s(node, facts.now)?;
            let skewed = ahead > CLOCK_AHEAD_MAX_S || (node.ready && ahead < -CLOCK_BEHIND_MAX_S);
            skewed.then(|| format!("{} by {}", node.name, describe_skew(ahead)))
        })
        .collect();
    if skewed.is_empty() {
        return Check::ok(name, "no clock skew is visible on the Nodes");
    }
    let reason = format!(
        "clock skew from the API server on {}: {}. Failure detection is not affected, but \
         certificate validation is",
        count(as_u64(skewed.len()), "node"),
        name_list(&skewed)
    );
    Check::warning(name, reason).next("timedatectl   # on these nodes")
}

fn ahead_s(node: &NodeFacts, now: Timestamp) -> Option<i64> {
    Some(node.heartbeat?.duration_since(now).as_secs())
}

fn describe_skew(seconds: i64) -> String {
    let direction = if seconds > 0 { "ahead" } else { "behind" };
    format!("{} {direction}", age(seconds.unsigned_abs() * 1_000))
}

fn aggregator_permissions(facts: &Facts, status: &v1::Status) -> Check {
    let name = "RBAC";
    match &status.edge.missing_rights {
        None => Check::unknown(name, "the aggregator has not checked its permissions yet"),
        Some(missing) if missing.is_empty() => {
            Check::ok(name, "the aggregators have all required permissions")
        }
        Some(missing) => {
            let reason = format!("the aggregators are not allowed to: {}", missing.join("; "));
            Check::failed(name, reason).next(facts.apply_command())
        }
    }
}

fn versions(facts: &Facts) -> Check {
    let name = "versions";
    let statuses = facts
        .discovery
        .aggregators
        .iter()
        .filter_map(|aggregator| aggregator.status.as_ref());
    let versions: BTreeSet<&str> = statuses.map(|status| status.version.as_str()).collect();
    let versions: Vec<&str> = versions.into_iter().collect();
    let cli_version = env!("CARGO_PKG_VERSION");
    match versions.as_slice() {
        [one] if *one == cli_version => Check::ok(
            name,
            format!("all aggregators and this command: {cli_version}"),
        ),
        [one] => Check::ok(
            name,
            format!("the aggregators run {one}, this command is {cli_version}"),
        ),
        several => Check::warning(
            name,
            format!(
                "the aggregators run different versions: {}",
                several.join(", ")
            ),
        )
        .next(format!(
            "kubectl -n {} rollout status deployment swimlet-aggregator",
            facts.namespace
        )),
    }
}

fn agent_pods(facts: &Facts) -> Check {
    let name = "agents";
    let inspect = format!("kubectl -n {} get daemonset swimlet-agent", facts.namespace);
    match facts.agents {
        None => Check::unknown(name, "cannot read DaemonSet swimlet-agent").next(inspect),
        Some((0, _)) => Check::warning(name, "the DaemonSet matches no Node").next(inspect),
        Some((wanted, ready)) if ready < wanted => {
            let mut reason = format!("{ready} of {wanted} pods are ready");
            let pods = facts.workloads.faulty_pods_of(AGENTS);
            let faulty = pods.filter_map(|pod| pod.node.as_ref());
            let explained = BTreeSet::from_iter(faulty.chain(facts.down_nodes()));
            let (explained, _) = with_causes(facts, explained);
            if !explained.is_empty() {
                reason = format!("{reason}; none works on {}", name_list(&explained));
            }
            reason.push_str(&agent_error(facts, &facts.workloads.unready_agents));
            if usize::try_from(wanted - ready).is_ok_and(|missing| missing > explained.len()) {
                reason = format!("{reason}. {POSSIBLE_CAUSES}");
            }
            Check::warning(name, reason).next(inspect)
        }
        Some((wanted, _)) => Check::ok(name, format!("{wanted} pods are ready")),
    }
}

fn agents(facts: &Facts, status: &v1::Status) -> Check {
    let name = "agents";
    let nodes = &status.nodes;
    if nodes.without_agent == 0 && nodes.monitored == 0 {
        let inspect = format!("kubectl -n {} get daemonset swimlet-agent", facts.namespace);
        return Check::warning(name, "no node has an agent").next(inspect);
    }
    let ready = facts.nodes.iter().flatten().filter(|node| node.ready);
    let ready = BTreeSet::from_iter(ready.map(|node| &node.uid));
    let watched = facts.verdicts.iter().flat_map(|verdicts| &verdicts.nodes);
    let cut_off = watched.filter(|node| is_cut_off(node) && ready.contains(&node.uid));
    let mut names = Vec::from_iter(cut_off.map(|node| &node.name));
    let without_agent = nodes.without_agent.saturating_add(as_u64(names.len()));
    names.extend(&nodes.without_agent_names);
    if without_agent == 0 {
        let exempt = match nodes.agentless {
            0 => String::new(),
            excluded => format!("; {} excluded from running one", count(excluded, "node")),
        };
        return Check::ok(name, format!("every Ready node has an agent{exempt}"));
    }
    let quote = agent_error(facts, names.iter().copied());
    let (names, are_all_explained) = with_causes(facts, names);
    let mut reason = format!(
        "{} Ready without a responding agent: {}{quote}",
        count(without_agent, "node"),
        name_list(&names)
    );
    if !are_all_explained {
        reason = format!("{reason}. {POSSIBLE_CAUSES}");
    }
    Check::warning(name, format!("{reason}. {}", facts.fallback())).next(format!(
        "kubectl -n {} get pods -l app.kubernetes.io/component=agent -o wide | grep -v 1/1",
        facts.namespace
    ))
}

/// Returns a sentence to append, which quotes the first of these nodes' agents that reports an error.
fn agent_error<T: AsRef<str>>(facts: &Facts, nodes: impl IntoIterator<Item = T>) -> String {
    let mut nodes = nodes.into_iter();
    let quote = nodes.find_map(|node| facts.agent_errors.get(node.as_ref()));
    quote.map(|quote| format!(". {quote}")).unwrap_or_default()
}

/// Adds to each node's name why no agent works there, and returns whether that is known for all.
fn with_causes<'a>(
    facts: &Facts,
    nodes: impl IntoIterator<Item = &'a String>,
) -> (Vec<String>, bool) {
    let pods = facts.workloads.faulty_pods_of(AGENTS);
    let pods = pods.filter_map(|pod| Some((pod.node.as_ref()?, pod.fault.reason.as_str())));
    let down = facts.down_nodes().map(|node| (node, "down"));
    let sharing = network::shared_addresses(facts).into_values().flatten();
    let sharing = sharing.map(|node| (node, "shares its address"));
    let causes = BTreeMap::from_iter(sharing.chain(pods).chain(down));
    let mut are_all_explained = true;
    let describe = |node: &String| {
        let cause = causes.get(node);
        are_all_explained &= cause.is_some();
        cause.map_or_else(|| node.clone(), |cause| format!("{node} ({cause})"))
    };
    let names = nodes.into_iter().map(describe).collect();
    (names, are_all_explained)
}

/// Checks that the mesh and the API server have the same nodes.
fn same_nodes(facts: &Facts, status: &v1::Status) -> Check {
    let name = "same nodes";
    let namespace = &facts.namespace;
    let config = format!("kubectl -n {namespace} get configmap swimlet -o yaml   # cluster-id");
    if let (Some(nodes), Some(verdicts)) = (&facts.nodes, &facts.verdicts) {
        let uids: BTreeSet<&str> = nodes.iter().map(|node| node.uid.as_str()).collect();
        let watched = &verdicts.nodes;
        let matching = watched
            .iter()
            .filter(|node| uids.contains(node.uid.as_str()))
            .count();
        if !watched.is_empty() && !uids.is_empty() && matching == 0 {
            let reason = format!(
                "none of the {} that the aggregators watch matches a Node UID in this cluster; \
                 they may be connected to another cluster",
                count(as_u64(watched.len()), "Node")
            );
            return Check::failed(name, reason).next(format!(
                "kubectl -n {namespace} get deployment swimlet-aggregator -o yaml   # SWIMLET_KUBECONFIG"
            ));
        }
    }
    if facts
        .verdicts
        .as_ref()
        .is_some_and(|verdicts| verdicts.nodes.is_empty())
        && status.mesh.without_node.is_empty()
    {
        return Check::unknown(name, "the aggregators watch no Node");
    }
    let without_node = &status.mesh.without_node;
    if without_node.is_empty() {
        return Check::ok(name, "every agent in the mesh has a Node");
    }
    let reason = format!(
        "agents without a Node of the same name: {}. The Node may have been deleted while its \
         kubelet was running, which does not register it again, or an agent from elsewhere may have \
         a certificate for this cluster",
        name_list(without_node)
    );
    let agents: u32 = status.mesh.agents.values().sum();
    if status.nodes.seen_of == 0 && agents > 0 {
        Check::failed(name, reason).next(config)
    } else {
        Check::warning(name, reason)
            .next("systemctl restart kubelet   # on the affected machine, to register it again")
    }
}

fn certificates(facts: &Facts) -> Check {
    let name = "certificates";
    let aggregators = facts.discovery.aggregators.iter();
    let responses =
        aggregators.filter_map(|aggregator| Some((&aggregator.pod, aggregator.status.as_ref()?)));
    let first_to_expire = responses.min_by_key(|(_, status)| status.certificate_expires);
    let Some((pod, status)) = first_to_expire.filter(|(_, status)| status.certificate_expires > 0)
    else {
        return Check::unknown(name, "no aggregator reports its certificate expiry");
    };
    let expires = i64::try_from(status.certificate_expires).unwrap_or(i64::MAX);
    let remaining_s = expires.saturating_sub(facts.now.as_second());
    let inspect = format!(
        "kubectl -n {} logs {pod} | grep -i certificate   # find out why renewal fails",
        facts.namespace
    );
    if remaining_s <= 0 {
        let reason = format!("the certificate of aggregator {} has expired", status.name);
        return Check::failed(name, reason).next(inspect);
    }
    let rotation = status.ca_rotation.as_ref();
    let rotation = rotation.map(|stage| format!("; CA rotation in progress: {stage}"));
    let text = format!(
        "the first aggregator certificate expires in {} ({}){}",
        age(remaining_s.unsigned_abs() * 1_000),
        status.name,
        rotation.unwrap_or_default()
    );
    if remaining_s < CERTIFICATE_MIN_S && status.certificate_lifetime_s > CERTIFICATE_SHORT_S {
        Check::warning(name, text).next(inspect)
    } else {
        Check::ok(name, text)
    }
}

/// Warns of nodes that are down, marked or not.
fn nodes(facts: &Facts, has_overdue_heartbeats: bool) -> Check {
    let name = NODES;
    let Some(verdicts) = &facts.verdicts else {
        return Check::unknown(name, "no aggregator returned its verdicts");
    };
    if verdicts.nodes.is_empty() {
        return Check::unknown(name, "the aggregators watch no Node");
    }
    let unknown = facts.nodes.iter().flatten().filter(|node| node.unknown);
    let unknown: BTreeSet<&str> = unknown.map(|node| node.uid.as_str()).collect();
    let down: Vec<&str> = verdicts
        .nodes
        .iter()
        .filter(|node| {
            facts.is_down(&node.name) || is_down(node) || unknown.contains(node.uid.as_str())
        })
        .map(|node| node.name.as_str())
        .collect();
    let not_ready = facts
        .nodes
        .iter()
        .flatten()
        .filter(|node| !node.ready && !down.contains(&node.name.as_str()));
    let not_ready = Vec::from_iter(not_ready.map(|node| node.name.as_str()));
    let Some(first) = down.first().or(not_ready.first()) else {
        return match (&facts.nodes, &facts.down) {
            _ if has_overdue_heartbeats => {
                Check::ok(name, "swimlet finds no failure, but see `heartbeats`")
            }
            (Some(_), Some(_)) => Check::ok(name, "no node is down"),
            (_, None) => Check::unknown(name, "no aggregator returned which hosts are silent"),
            (None, _) => Check::unknown(
                name,
                "swimlet finds no failure, but the Nodes cannot be listed",
            ),
        };
    };
    let groups = [(&down, "down"), (&not_ready, "not Ready")]
        .into_iter()
        .filter(|it| !it.0.is_empty());
    let groups = groups.map(|(nodes, state)| {
        format!(
            "{} {state}: {}",
            count(as_u64(nodes.len()), "node"),
            name_list(nodes)
        )
    });
    let reason = Vec::from_iter(groups).join("; ");
    Check::warning(name, reason).next(facts.explain_command(first))
}

fn name_list<T: AsRef<str>>(names: &[T]) -> String {
    let named: Vec<&str> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    let more = if names.len() > NAMES_MAX { ", …" } else { "" };
    format!("{}{more}", named.join(", "))
}
