//! Whether the aggregators can reach the kubelets, and can receive from all agents at once.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_roles::BASELINE_WINDOW;

use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::text::{as_u64, count};
use swimlet_api::v1;

/// The share of the kubelets, in percent, that an aggregator should have reached.
const REACHED_MIN_PERCENT: u64 = 90;
/// The receive buffer that holds two small packets from a node. Linux charges 768 bytes for each,
/// against twice the granted size.
const BUFFER_BYTES_PER_NODE: u64 = 768;
/// The receive buffer that members request.
const BUFFER_BYTES_MAX: u64 = 4 * 1_024 * 1_024;

/// Returns the Ready Nodes that have the same address as another, by that address. A Node that is not
/// Ready may have passed its address on.
pub(super) fn shared_addresses(facts: &Facts) -> BTreeMap<&String, Vec<&String>> {
    let mut by_address = BTreeMap::<_, Vec<_>>::new();
    for node in facts.nodes.iter().flatten().filter(|node| node.ready) {
        if let Some(address) = &node.agent_address {
            by_address.entry(address).or_default().push(&node.name);
        }
    }
    by_address.retain(|_, nodes| nodes.len() > 1);
    by_address
}

/// Returns no check while every Node has an address of its own.
pub(super) fn addresses(facts: &Facts) -> Option<Check> {
    let shared = shared_addresses(facts);
    let (address, nodes) = shared.iter().max_by_key(|(_, nodes)| nodes.len())?;
    let others = match shared.len() - 1 {
        0 => String::new(),
        groups => format!(", and so do {}", count(as_u64(groups), "more group")),
    };
    let reason = format!(
        "{} share one InternalIP, {address}{others}, so peers cannot tell them apart: {}",
        count(as_u64(nodes.len()), "Node"),
        name_list(nodes)
    );
    let fix = "start each kubelet with --node-ip set to an address at which the others reach it";
    Some(Check::warning("node addresses", reason).next(fix))
}

pub(super) fn kubelet_ports(facts: &Facts, status: &v1::Status) -> Check {
    let name = "kubelet ports";
    if !shared_addresses(facts).is_empty() {
        let reason = "an answer on a shared address does not show which kubelet gave it";
        return Check::unknown(name, reason);
    }
    let kubelets = &status.mesh.kubelets;
    if let Some(first) = kubelets.without_address_names.first() {
        let reason = format!(
            "{} without an InternalIP or ExternalIP, which peers cannot check: {}",
            count(kubelets.without_address, "Node"),
            name_list(&kubelets.without_address_names)
        );
        let inspect = format!("kubectl get node {first} -o jsonpath='{{.status.addresses}}'");
        return Check::warning(name, reason).next(inspect);
    }
    let (reached, nodes) = (kubelets.reached, kubelets.nodes);
    if nodes == 0 {
        return Check::unknown(name, "the aggregator knows no kubelet address");
    }
    let mut text = format!(
        "{} reached {reached} of {nodes} in the last {} min",
        status.name,
        BASELINE_WINDOW.as_secs() / 60
    );
    if !kubelets.unreached_names.is_empty() {
        text = format!(
            "{text}; not reached: {}",
            name_list(&kubelets.unreached_names)
        );
    }
    // No firewall needs a change for a node that is down.
    let down = BTreeSet::from_iter(facts.down_nodes());
    let unreached = kubelets.unreached_names.iter();
    let down = as_u64(unreached.filter(|node| down.contains(node)).count());
    if down > 0 {
        text = format!("{text} ({down} down)");
    }
    if reached * 100 >= nodes.saturating_sub(down) * REACHED_MIN_PERCENT {
        return Check::ok(name, text);
    }
    let reason = format!(
        "{text}. A failed check counts only for a port that was reached before, so failures of the \
         other nodes are detected late or not at all. An answer with another node's certificate \
         does not count. An aggregator needs a minute after startup to check all ports"
    );
    Check::warning(name, reason).next("nc -vz NODE-IP 10250   # from the aggregator's host")
}

/// Checks the smallest buffer. Returns `None` if no aggregator responds.
pub(super) fn receive_buffers(facts: &Facts, status: &v1::Status) -> Option<Check> {
    let name = "receive buffers";
    let aggregators = facts.discovery.aggregators.iter();
    let buffers: Vec<_> = aggregators
        .filter_map(|pod| Some((pod.status.as_ref()?.mesh.receive_buffer_bytes, &pod.node)))
        .collect();
    let (smallest, _) = buffers.iter().min()?;
    let nodes = status.nodes.monitored;
    let needed = nodes.saturating_mul(BUFFER_BYTES_PER_NODE);
    let needed = needed.min(BUFFER_BYTES_MAX);
    let text = format!(
        "the smallest UDP receive buffer of an aggregator has {} KiB; {} KiB suffice for {}",
        smallest / 1_024,
        needed.div_ceil(1_024),
        count(nodes, "node")
    );
    let small = buffers.iter().filter(|(bytes, _)| *bytes < needed);
    let hosts: Vec<_> = small.map(|(_, host)| host).collect();
    if hosts.is_empty() {
        return Some(Check::ok(name, text));
    }
    let reason = format!(
        "{text}. In a mass failure the kernel drops packets, which delays detection. Affected \
         hosts: {}",
        name_list(&hosts)
    );
    Some(Check::warning(name, reason).next(format!(
        "sysctl -w net.core.rmem_max={BUFFER_BYTES_MAX}   # on these hosts; then restart the aggregators"
    )))
}
