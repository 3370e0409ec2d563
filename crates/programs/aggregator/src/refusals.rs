//! Names the pods whose mark is refused or hangs, in `/v1` and in a gauge.

use swimlet_api::v1::RefusedPod;
use swimlet_kube_io::{Fault, KubeClientHandle, Refusal};
use swimlet_process::{NODE_SERIES_MAX, catalogue, replace_node_series};
use swimlet_protocol::NodeName;

/// Keeps each response of `/v1/live` small. `/v1/nodes/NAME` has the pod of any node.
const LISTED_MAX: usize = 64;

pub(crate) fn list(kube: &KubeClientHandle) -> Vec<RefusedPod> {
    let all = kube.refused_pods();
    all.iter().take(LISTED_MAX).map(report).collect()
}

pub(crate) fn on_node(kube: &KubeClientHandle, name: &NodeName) -> Option<RefusedPod> {
    let all = kube.refused_pods();
    all.iter().find(|(node, _)| node == name).map(report)
}

/// The error's text is no label, because a webhook can write anything there.
pub(crate) fn export(kube: &KubeClientHandle) {
    let all = kube.refused_pods();
    let named = all.iter().take(NODE_SERIES_MAX);
    let named = Vec::from_iter(named.map(|(node, it)| (node, it.pod.to_string(), kind(&it.fault))));
    let series =
        (named.iter()).map(|(node, pod, kind)| (node.as_str(), [pod.as_str(), *kind], 1.0));
    replace_node_series(catalogue::POD_REFUSED, series);
}

fn report((node, Refusal { pod, fault }): &(NodeName, Refusal)) -> RefusedPod {
    RefusedPod {
        node: node.to_string(),
        pod: pod.to_string(),
        error: fault.to_string(),
    }
}

/// A webhook or a policy chooses the status code of its denial, and a webhook that is down causes a 500.
const fn kind(fault: &Fault) -> &'static str {
    match fault {
        Fault::Forbidden { .. } | Fault::Unauthorized { .. } | Fault::Refused { .. } => "denied",
        Fault::Timeout(_) => "timeout",
        _ => "error",
    }
}
