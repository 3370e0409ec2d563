//! The checks, in the order in which one mends things: what a later one needs, an earlier one
//! looks at.

mod admission;
mod fencing;
mod impact;
mod leases;
mod network;
mod pod_network;
mod pods;
mod policies;
mod proof;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

pub(super) use self::impact::needs_impact;
use self::writes::{brakes, holds, mode, profile, regime};
use super::super::down::is_down;
use super::super::status::{GRANT, nobody_leads};
use super::super::text::{age, as_u64, count};
use super::facts::{Facts, NodeFacts};
use super::{Check, Health};
use swimlet_api::v1;

/// The oldest minor version of Kubernetes whose schemas the manifests are tested with; swimlet runs from 1.30 on.
const MINOR_MIN: u32 = 33;
/// Aggregators that the manifests deploy: one may be rolled while another fails.
const AGGREGATORS: usize = 3;
/// Clocks may differ by this much. Nothing of swimlet compares them but certificates, whose
/// validity begins some minutes before they are issued.
const CLOCK_AHEAD_MAX_S: i64 = 300;
/// A Ready kubelet reports its status every 5 min, spread by half; slow ones within the hour.
const CLOCK_BEHIND_MAX_S: i64 = 3_600;
/// A certificate that expires sooner should have been renewed, if it lives for days.
const CERTIFICATE_MIN_S: i64 = 24 * 3_600;
/// One that lives no longer is renewed by whoever issues it, and that may be at the last moment.
const CERTIFICATE_SHORT_S: u64 = 48 * 3_600;
/// Never the shipped manifests alone: they would take one's image and cluster-id away.
const APPLY: &str = "kubectl apply -k my-cluster   # your kustomization, or helm upgrade";
/// Names in a finding.
const NAMED: usize = 5;
const NODES: &str = "nodes";

/// Every check.
pub(super) fn all(facts: &Facts) -> Vec<Check> {
    let mut checks = vec![api_server(facts)];
    checks.extend(own_rights(facts));
    checks.push(aggregators(facts));
    checks.push(leader(facts));
    checks.push(clocks(facts));
    checks.push(pods::pending(facts));
    checks.extend(fencing::all(facts));
    let Some(status) = facts.sight.best() else {
        checks.push(agents_by_their_pods(facts));
        checks.extend(impact::check(facts));
        checks.extend(admission::checks(facts));
        checks.push(Check::unknown(
            "the rest",
            "cannot check the mesh, verdicts, circuit breakers or profile without an aggregator",
        ));
        return checks;
    };
    checks.extend([
        aggregator_rights(status),
        versions(facts),
        agents(facts, status),
        same_nodes(facts, status),
        certificates(facts),
        network::kubelet_ports(status),
        nodes(facts),
        brakes(facts, status),
        holds(facts),
        profile(facts),
        regime(status),
    ]);
    checks.extend(policies::policies(status));
    checks.extend(network::receive_buffers(facts, status));
    checks.extend(impact::check(facts));
    // A node that is down is no reason to stay in observe mode.
    let is_calm = |check: &Check| match check.name {
        NODES => check.health != Health::Unknown,
        _ => check.health == Health::Fine,
    };
    let calm = checks.iter().all(is_calm);
    // Enforce mode works without heartbeat requests, so these checks do not delay it.
    checks.push(leases::heartbeat_requests(status));
    checks.extend(admission::checks(facts));
    checks.extend(proof::checks(facts, status));
    checks.extend(pod_network::checks(facts));
    checks.push(mode(status, calm));
    checks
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
        // Somebody's own build: whether it is too old cannot be told.
        return Check::fine(name, format!("{text}, which is not a release version"));
    }
    match minor {
        Some(minor) if minor < MINOR_MIN => Check::odd(
            name,
            format!("{text}: versions older than 1.{MINOR_MIN} are untested"),
        ),
        _ => Check::fine(name, text),
    }
}

/// Said only when something is missing.
fn own_rights(facts: &Facts) -> Option<Check> {
    let missing = &facts.sight.missing_rights;
    (!missing.is_empty()).then(|| {
        let reason = format!(
            "your account is not allowed to: {}. {GRANT}",
            missing.join("; ")
        );
        Check::odd("your rights", reason)
    })
}

fn aggregators(facts: &Facts) -> Check {
    let name = "aggregators";
    let seen = &facts.sight.aggregators;
    let pods = format!(
        "kubectl -n {} get pods -l app.kubernetes.io/component=aggregator -o wide",
        facts.namespace
    );
    if seen.is_empty() {
        if facts
            .sight
            .troubles
            .iter()
            .any(|t| t.contains("cannot be listed"))
        {
            return Check::unknown(name, facts.sight.troubles.join("; "));
        }
        let reason = format!(
            "there are no aggregator pods in namespace {}",
            facts.namespace
        );
        return Check::broken(name, reason).next(APPLY);
    }
    let silent: Vec<String> = seen
        .iter()
        .filter(|seen| seen.status.is_none())
        .map(|seen| {
            let why = seen.silence.as_deref().unwrap_or("not queried");
            format!("{} on {} ({}): {why}", seen.pod, seen.node, seen.state)
        })
        .collect();
    let answering = seen.len() - silent.len();
    if answering == 0 {
        let mut reason = format!("0 of {} respond. {}", seen.len(), silent.join(". "));
        if !facts.sight.troubles.is_empty() {
            reason = format!("{reason}. {}", facts.sight.troubles.join(". "));
        }
        if !facts.warnings.is_empty() {
            reason = format!("{reason}. Warnings: {}", facts.warnings.join("; "));
        }
        return Check::broken(name, reason).next(pods);
    }
    if !silent.is_empty() {
        let reason = format!(
            "{answering} of {} respond. {}",
            seen.len(),
            silent.join(". ")
        );
        return Check::odd(name, reason).next(pods);
    }
    if answering < AGGREGATORS {
        let reason = format!(
            "only {answering} of {AGGREGATORS} replicas: no standby during a rolling update"
        );
        let scale = format!(
            "kubectl -n {} scale deployment swimlet-aggregator --replicas={AGGREGATORS}",
            facts.namespace
        );
        return Check::odd(name, reason).next(scale);
    }
    spread(facts, answering)
}

/// Whether a zone or a host can take all aggregators with it.
fn spread(facts: &Facts, answering: usize) -> Check {
    let name = "aggregators";
    let hosts: BTreeSet<&str> = facts
        .sight
        .aggregators
        .iter()
        .map(|s| s.node.as_str())
        .collect();
    let nodes = facts.nodes.as_deref().unwrap_or_default();
    let zones: BTreeSet<&str> = nodes.iter().map(|node| node.zone.as_str()).collect();
    let zone_of: BTreeMap<&str, &str> = nodes
        .iter()
        .map(|n| (n.name.as_str(), n.zone.as_str()))
        .collect();
    let theirs: BTreeSet<&str> = hosts
        .iter()
        .filter_map(|host| zone_of.get(host).copied())
        .collect();
    let all = format!(
        "{answering} respond, on {} in {}",
        count(as_u64(hosts.len()), "host"),
        count(as_u64(theirs.len().max(1)), "zone")
    );
    if hosts.len() < answering || (theirs.len() == 1 && zones.len() > 1) {
        let reason = format!(
            "{all}: a single failure can take them all down, leaving only Kubernetes' slower \
             detection"
        );
        return Check::odd(name, reason).next(
            "kubectl get nodes -L topology.kubernetes.io/zone   # find other nodes to run them on",
        );
    }
    Check::fine(name, all)
}

fn leader(facts: &Facts) -> Check {
    let name = "leader";
    let statuses = facts
        .sight
        .aggregators
        .iter()
        .filter_map(|seen| seen.status.as_ref());
    let leaders: Vec<&str> = statuses
        .filter(|s| s.leads)
        .map(|s| s.name.as_str())
        .collect();
    let look = format!(
        "kubectl -n {} get lease {} -o yaml",
        facts.namespace, facts.lease_name
    );
    let Some(lease) = &facts.sight.lease else {
        return Check::broken(
            name,
            "the leader election Lease is missing or cannot be read",
        )
        .next(look);
    };
    match (leaders.as_slice(), facts.renewed) {
        ([one], Some(true)) => Check::fine(name, format!("{one}; the Lease is being renewed")),
        ([one], _) => Check::odd(
            name,
            format!(
                "{one} reports that it is the leader, but the Lease was not renewed during this \
                 check"
            ),
        )
        .next(look),
        ([], Some(true)) => Check::odd(
            name,
            format!(
                "{} is renewing the Lease, but does not respond as the leader",
                lease.holder
            ),
        )
        .next(look),
        ([], _) => {
            let reason = format!(
                "{}. Until then, only Kubernetes' own detection is active",
                nobody_leads(lease)
            );
            Check::broken(name, reason).next(look)
        }
        (several, _) => Check::odd(
            name,
            format!(
                "{} each report being the leader. A failover may be in progress, and preconditions \
                 guard every write; run this check again",
                several.join(" and ")
            ),
        )
        .next(look),
    }
}

fn clocks(facts: &Facts) -> Check {
    let name = "clocks";
    if let Some(ahead) = facts
        .ahead_s
        .filter(|ahead| ahead.abs() > CLOCK_AHEAD_MAX_S)
    {
        let reason = format!(
            "the clocks of this machine and the API server differ by {}",
            gap(ahead)
        );
        return Check::odd(name, reason).next("timedatectl");
    }
    let Some(nodes) = &facts.nodes else {
        return Check::unknown(name, "the Nodes cannot be listed");
    };
    if nodes.iter().all(|node| node.heartbeat.is_none()) {
        return Check::unknown(name, "no Node has reported its time");
    }
    let wrong: Vec<String> = nodes
        .iter()
        .filter_map(|node| {
            let ahead = ahead_s(node, facts.now)?;
            let wrong = ahead > CLOCK_AHEAD_MAX_S || (node.ready && ahead < -CLOCK_BEHIND_MAX_S);
            wrong.then(|| format!("{} by {}", node.name, gap(ahead)))
        })
        .collect();
    if wrong.is_empty() {
        return Check::fine(name, "no clock skew is visible on the Nodes");
    }
    let reason = format!(
        "clock skew from the API server on {}: {}. Failure detection is not affected, but \
         certificate validation is",
        count(as_u64(wrong.len()), "node"),
        some(&wrong)
    );
    Check::odd(name, reason).next("timedatectl   # on these nodes")
}

fn ahead_s(node: &NodeFacts, now: Timestamp) -> Option<i64> {
    Some(node.heartbeat?.duration_since(now).as_secs())
}

fn gap(seconds: i64) -> String {
    let direction = if seconds > 0 { "ahead" } else { "behind" };
    format!("{} {direction}", age(seconds.unsigned_abs() * 1_000))
}

fn aggregator_rights(status: &v1::Status) -> Check {
    let name = "RBAC";
    match &status.edge.missing_rights {
        None => Check::unknown(name, "the aggregator has not checked its permissions yet"),
        Some(missing) if missing.is_empty() => {
            Check::fine(name, "the aggregators have all required permissions")
        }
        Some(missing) => {
            let reason = format!("the aggregators are not allowed to: {}", missing.join("; "));
            Check::broken(name, reason).next(APPLY)
        }
    }
}

fn versions(facts: &Facts) -> Check {
    let name = "versions";
    let statuses = facts
        .sight
        .aggregators
        .iter()
        .filter_map(|seen| seen.status.as_ref());
    let versions: BTreeSet<&str> = statuses.map(|status| status.version.as_str()).collect();
    let versions: Vec<&str> = versions.into_iter().collect();
    let mine = env!("CARGO_PKG_VERSION");
    match versions.as_slice() {
        [one] if *one == mine => {
            Check::fine(name, format!("all aggregators and this command: {mine}"))
        }
        [one] => Check::fine(
            name,
            format!("the aggregators run {one}, this command is {mine}"),
        ),
        several => Check::odd(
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

fn agents_by_their_pods(facts: &Facts) -> Check {
    let name = "agents";
    let look = format!("kubectl -n {} get daemonset swimlet-agent", facts.namespace);
    match facts.agents {
        None => Check::unknown(name, "cannot read DaemonSet swimlet-agent").next(look),
        Some((0, _)) => Check::odd(name, "the DaemonSet matches no Node").next(look),
        Some((wanted, ready)) if ready < wanted => {
            Check::odd(name, format!("{ready} of {wanted} pods are ready")).next(look)
        }
        Some((wanted, _)) => Check::fine(name, format!("{wanted} pods are ready")),
    }
}

fn agents(facts: &Facts, status: &v1::Status) -> Check {
    let name = "agents";
    let nodes = &status.nodes;
    if nodes.without_agent == 0 && nodes.monitored == 0 {
        let look = format!("kubectl -n {} get daemonset swimlet-agent", facts.namespace);
        return Check::odd(name, "no node has an agent").next(look);
    }
    if nodes.without_agent == 0 {
        let exempt = match nodes.agentless {
            0 => String::new(),
            some => format!("; {} excluded from running one", count(some, "node")),
        };
        return Check::fine(name, format!("every Ready node has an agent{exempt}"));
    }
    let reason = format!(
        "{} Ready without a responding agent: {}. The node lifecycle controller monitors them",
        count(nodes.without_agent, "node"),
        some(&nodes.without_agent_names)
    );
    Check::odd(name, reason).next(format!(
        "kubectl -n {} get pods -l app.kubernetes.io/component=agent -o wide | grep -v 1/1",
        facts.namespace
    ))
}

/// Whether mesh and API speak of the same machines.
fn same_nodes(facts: &Facts, status: &v1::Status) -> Check {
    let name = "same nodes";
    let config = "kubectl -n swimlet-system get configmap swimlet -o yaml   # cluster-id";
    if let (Some(nodes), Some(verdicts)) = (&facts.nodes, &facts.verdicts) {
        let uids: BTreeSet<&str> = nodes.iter().map(|node| node.uid.as_str()).collect();
        let judged = &verdicts.nodes;
        let known = judged
            .iter()
            .filter(|node| uids.contains(node.uid.as_str()))
            .count();
        if !judged.is_empty() && !uids.is_empty() && known == 0 {
            let reason = format!(
                "none of the {} that the aggregators watch matches a Node UID in this cluster; \
                 they are connected to another cluster",
                count(as_u64(judged.len()), "Node")
            );
            return Check::broken(name, reason).next(
                "kubectl -n swimlet-system get deployment swimlet-aggregator -o yaml   # SWIMLET_KUBECONFIG",
            );
        }
    }
    if facts
        .verdicts
        .as_ref()
        .is_some_and(|it| it.nodes.is_empty())
        && status.mesh.without_node.is_empty()
    {
        return Check::unknown(name, "the aggregators watch no Node");
    }
    let strangers = &status.mesh.without_node;
    if strangers.is_empty() {
        return Check::fine(name, "every agent in the mesh has a Node");
    }
    let reason = format!(
        "agents without a Node of the same name: {}. Either the Node was deleted while its kubelet \
         was running, and will not register again by itself, or an agent from elsewhere has a \
         certificate for this cluster",
        some(strangers)
    );
    let all: u32 = status.mesh.agents.values().sum();
    if status.nodes.seen_of == 0 && all > 0 {
        Check::broken(name, reason).next(config)
    } else {
        Check::odd(name, reason)
            .next("systemctl restart kubelet   # on the affected machine, to register it again")
    }
}

fn certificates(facts: &Facts) -> Check {
    let name = "certificates";
    let aggregators = facts.sight.aggregators.iter();
    let answered = aggregators.filter_map(|seen| Some((&seen.pod, seen.status.as_ref()?)));
    let first = answered.min_by_key(|(_, status)| status.certificate_expires);
    let Some((pod, status)) = first.filter(|(_, status)| status.certificate_expires > 0) else {
        return Check::unknown(name, "no aggregator reports its certificate expiry");
    };
    let expires = i64::try_from(status.certificate_expires).unwrap_or(i64::MAX);
    let left = expires.saturating_sub(facts.now.as_second());
    let look = format!(
        "kubectl -n {} logs {pod} | grep -i certificate   # find out why renewal fails",
        facts.namespace
    );
    if left <= 0 {
        let reason = format!("the certificate of aggregator {} has expired", status.name);
        return Check::broken(name, reason).next(look);
    }
    let rotation = status.ca_rotation.as_ref();
    let rotation = rotation.map(|stage| format!("; CA rotation in progress: {stage}"));
    let text = format!(
        "the first aggregator certificate expires in {} ({}){}",
        age(left.unsigned_abs() * 1_000),
        status.name,
        rotation.unwrap_or_default()
    );
    if left < CERTIFICATE_MIN_S && status.certificate_lifetime_s > CERTIFICATE_SHORT_S {
        Check::odd(name, text).next(look)
    } else {
        Check::fine(name, text)
    }
}

/// Warns of nodes that are down, marked or not.
fn nodes(facts: &Facts) -> Check {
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
        .filter(|node| is_down(&node.verdict, unknown.contains(node.uid.as_str())))
        .map(|node| node.name.as_str())
        .collect();
    let Some(first) = down.first() else {
        return Check::fine(name, "no node is down");
    };
    let reason = format!(
        "{} down: {}",
        count(as_u64(down.len()), "node"),
        some(&down)
    );
    Check::odd(name, reason).next(format!("swimlet explain {first}"))
}

fn some<T: AsRef<str>>(names: &[T]) -> String {
    let named: Vec<&str> = names.iter().take(NAMED).map(AsRef::as_ref).collect();
    let more = if names.len() > NAMED { ", …" } else { "" };
    format!("{}{more}", named.join(", "))
}
