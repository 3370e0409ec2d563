//! Whether the aggregators respond, and are spread over hosts and zones.

use std::collections::{BTreeMap, BTreeSet};

use super::{Check, Health, workloads};
use crate::aggregators::AggregatorPod;
use crate::doctor::election::fix_for;
use crate::doctor::facts::Facts;
use crate::text::{as_u64, count};

/// The replicas in the manifests, so that one can fail while another is being updated.
const AGGREGATORS: usize = 3;

pub(super) fn check(facts: &Facts) -> Check {
    let name = "aggregators";
    let replicas = &facts.discovery.aggregators;
    let pods = format!(
        "kubectl -n {} get pods -l app.kubernetes.io/component=aggregator -o wide",
        facts.namespace
    );
    if facts.workloads.is_terminating {
        return unfinished_uninstall(&facts.namespace);
    }
    if facts.discovery.found_no_pods() {
        return no_aggregators(facts);
    }
    let unresponsive = describe_unresponsive(replicas);
    let responding = replicas.iter().filter(|pod| pod.status.is_some()).count();
    let mut errors = replicas.iter().filter_map(AggregatorPod::own_error);
    let next = errors.find_map(|error| fix_for(error, &facts.namespace, &facts.apply_command()));
    let is_starting = replicas.iter().any(AggregatorPod::may_be_starting);
    let next = next.or_else(|| is_starting.then(|| wait_for_start(&facts.namespace)));
    let next = next.unwrap_or(pods);
    if facts.discovery.is_unknown() {
        return unqueried_aggregators(facts, &unresponsive);
    }
    if responding == 0 {
        let mut reason = format!(
            "0 of {} respond. {}",
            replicas.len(),
            unresponsive.join(". ")
        );
        if !facts.discovery.errors.is_empty() {
            reason = format!("{reason}. {}", facts.discovery.errors.join(". "));
        }
        if !facts.warnings.is_empty() {
            reason = format!("{reason}. Warnings: {}", facts.warnings.join("; "));
        }
        return Check::failed(name, reason).next(next);
    }
    if !unresponsive.is_empty() {
        let reason = format!(
            "{responding} of {} respond. {}",
            replicas.len(),
            unresponsive.join(". ")
        );
        return Check::warning(name, reason).next(next);
    }
    if responding < AGGREGATORS {
        let reason = format!(
            "only {responding} of {AGGREGATORS} replicas: no standby during a rolling update"
        );
        if facts.workloads.rejects_aggregators() {
            return Check::warning(name, format!("{reason}; see `{}`", workloads::NAME));
        }
        let scale = facts
            .workloads
            .helm
            .set(&format!("aggregators={AGGREGATORS}"));
        let scale = scale.unwrap_or_else(|| {
            format!(
                "kubectl -n {} scale deployment swimlet-aggregator --replicas={AGGREGATORS}",
                facts.namespace
            )
        });
        return Check::warning(name, reason).next(scale);
    }
    check_spread(facts, responding)
}

fn wait_for_start(namespace: &str) -> String {
    format!(
        "kubectl -n {namespace} rollout status deployment swimlet-aggregator   # they may \
         be starting; then run doctor again"
    )
}

/// Names the pods that returned no status, with each distinct reason once.
fn describe_unresponsive(replicas: &[AggregatorPod]) -> Vec<String> {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for aggregator in replicas.iter().filter(|pod| pod.status.is_none()) {
        let why = (aggregator.error.as_ref()).map_or("not queried", |error| error.why.as_str());
        let (pod, state) = (&aggregator.pod, &aggregator.state);
        by_reason
            .entry(why)
            .or_default()
            .push(match aggregator.node.as_str() {
                "" => format!("{pod} ({state})"),
                node => format!("{pod} on {node} ({state})"),
            });
    }
    let reasons = by_reason.into_iter();
    reasons
        .map(|(why, pods)| format!("{}: {why}", pods.join(", ")))
        .collect()
}

/// Reports aggregators that could not be queried. It warns only if a pod is known to have failed.
fn unqueried_aggregators(facts: &Facts, pods: &[String]) -> Check {
    let discovery = &facts.discovery;
    let mut parts = vec![discovery.why_no_status()];
    parts.extend(pods.iter().chain(&discovery.errors).map(String::as_str));
    let mut pods = discovery.aggregators.iter();
    let health = if pods.all(AggregatorPod::is_unknown) {
        Health::Unknown
    } else {
        Health::Warning
    };
    Check::new("aggregators", health, parts.join(". "))
}

fn unfinished_uninstall(namespace: &str) -> Check {
    let reason = format!(
        "namespace {namespace} is being deleted, so nothing can be installed there. A pod on a \
         node that is down can keep it Terminating"
    );
    Check::failed("aggregators", reason).next(format!(
        "kubectl -n {namespace} delete pods -l app.kubernetes.io/name=swimlet --force"
    ))
}

/// Advises an installation only if the Deployment is known to be missing.
fn no_aggregators(facts: &Facts) -> Check {
    let (name, namespace) = ("aggregators", &facts.namespace);
    let mut reason = format!("there are no aggregator pods in namespace {namespace}");
    if facts.workloads.rejects_aggregators() {
        return Check::failed(name, format!("{reason}; see `{}`", workloads::NAME));
    }
    if facts.workloads.lacks_aggregators {
        let reason = format!("{reason}: swimlet is not installed there");
        return Check::failed(name, reason).next(facts.apply_command());
    }
    if !facts.warnings.is_empty() {
        reason = format!("{reason}. Warnings: {}", facts.warnings.join("; "));
    }
    let describe = format!("kubectl -n {namespace} describe deployment swimlet-aggregator");
    Check::failed(name, reason).next(describe)
}

/// Checks that no single host or zone failure takes down all aggregators.
fn check_spread(facts: &Facts, responding: usize) -> Check {
    let name = "aggregators";
    let hosts: BTreeSet<&str> = facts
        .discovery
        .aggregators
        .iter()
        .map(|pod| pod.node.as_str())
        .collect();
    let nodes = facts.nodes.as_deref().unwrap_or_default();
    let zones: BTreeSet<&str> = nodes.iter().map(|node| node.zone.as_str()).collect();
    let zone_of: BTreeMap<&str, &str> = nodes
        .iter()
        .map(|node| (node.name.as_str(), node.zone.as_str()))
        .collect();
    let aggregator_zones: BTreeSet<&str> = hosts
        .iter()
        .filter_map(|host| zone_of.get(host).copied())
        .collect();
    let summary = format!(
        "{responding} respond, on {} in {}",
        count(as_u64(hosts.len()), "host"),
        count(as_u64(aggregator_zones.len().max(1)), "zone")
    );
    if hosts.len() < responding || (aggregator_zones.len() == 1 && zones.len() > 1) {
        let reason = format!(
            "{summary}: a single failure can take them all down. {}",
            facts.fallback()
        );
        return Check::warning(name, reason).next(
            "kubectl get nodes -L topology.kubernetes.io/zone   # find other nodes to run them on",
        );
    }
    let mut pods = facts.discovery.aggregators.iter();
    let Some(forwarded) = pods.find(|pod| pod.is_forwarded) else {
        return Check::ok(name, summary);
    };
    let reason = format!(
        "{summary}, through a port-forward. For users who may not use one, allow TCP {} from the API \
         server to their nodes",
        forwarded.port
    );
    Check::ok(name, reason)
}
